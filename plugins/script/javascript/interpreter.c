// QuickJS as the interpreter of a recipe.
//
// A build uses two instances. The first one removes types and compiles files to bytecode. The
// second one only loads that bytecode, so that no garbage of the parser is in its memory, which
// becomes the initial memory of the component. Not here: modules and methods (`runtime.js`).

#include "quickjs.h"

typedef JSValue value;

#include "handler.h"

// The part of the stack that is kept for functions which don't check its size.
#define STACK_RESERVE_BYTES 8192

// The stack of the instance that compiles. The loader provides a larger one.
#define COMPILER_STACK_BYTES (512 << 10)

// Reference counts free most objects. Cycles are only searched for above this size of the heap.
#define COLLECT_ABOVE_BYTES (4 << 20)

static JSContext *context;
static JSClassID plain_object_class;

// The object that scripts see as `__quorate`: the host functions, and what the runtime adds.
static value host;
static value dispatcher;

// ---- values

static value new_absent(void) { return JS_UNDEFINED; }
static value new_null(void) { return JS_NULL; }
static value new_boolean(bool flag) { return JS_NewBool(context, flag); }
static value new_integer(int64_t number) { return JS_NewInt64(context, number); }
static value new_float(double number) { return JS_NewFloat64(context, number); }
static value new_text(text utf8) { return JS_NewStringLen(context, SPLIT(utf8)); }
static value new_list(size_t count, value *items) { return JS_NewArrayFrom(context, count, items); }
static value new_object(void) { return JS_NewObject(context); }

static value new_bytes(text bytes) {
    return JS_NewUint8ArrayCopy(context, (const uint8_t *)bytes.at, bytes.length);
}

static void refuse_large_integer(text digits) {
    int shown = digits.length < 40 ? digits.length : 40;
    complain("the integer %.*s is beyond JavaScript's limit of 2^53 - 1; use a string", shown,
             digits.at);
}

static value new_large_integer(text digits) {
    refuse_large_integer(digits);
    return JS_NULL;
}

static void put_field(value object, text name, value content) {
    JSAtom atom = JS_NewAtomLen(context, SPLIT(name));
    JS_DefinePropertyValue(context, object, atom, content, JS_PROP_C_W_E);
}

static kind kind_of_object(value object) {
    if (JS_GetClassID(object) == plain_object_class) return KIND_OBJECT;
    if (JS_IsArray(object)) return KIND_LIST;
    return JS_GetTypedArrayType(object) == JS_TYPED_ARRAY_UINT8 ? KIND_BYTES : KIND_OTHER;
}

static inline kind kind_of(value any) {
    switch (JS_VALUE_GET_NORM_TAG(any)) {
    case JS_TAG_INT: return KIND_INTEGER;
    case JS_TAG_UNDEFINED: return KIND_ABSENT;
    case JS_TAG_NULL: return KIND_NULL;
    case JS_TAG_BOOL: return KIND_BOOLEAN;
    case JS_TAG_OBJECT: return kind_of_object(any);
    case JS_TAG_FLOAT64: break;
    default: return JS_IsString(any) ? KIND_TEXT : KIND_OTHER;
    }

    double number = JS_VALUE_GET_FLOAT64(any);
    if (!isfinite(number) || number != trunc(number)) return KIND_FLOAT;
    return fabs(number) <= INTEGER_MAX ? KIND_INTEGER : KIND_LARGE_INTEGER;
}

static bool as_boolean(value flag) { return JS_VALUE_GET_BOOL(flag); }
static double as_float(value number) { return JS_VALUE_GET_FLOAT64(number); }

static int64_t as_integer(value number) {
    if (JS_VALUE_GET_TAG(number) == JS_TAG_INT) return JS_VALUE_GET_INT(number);
    return JS_VALUE_GET_FLOAT64(number);
}

static text as_text(value string) {
    text utf8;
    utf8.at = JS_ToCStringLen(context, &utf8.length, string);
    return utf8.at ? utf8 : LITERAL("");
}

// Such a number may have been rounded already, so it is never stored.
static text digits_of(value large_integer) {
    refuse_large_integer(as_text(large_integer));
    return LITERAL("");
}

static text as_bytes(value bytes) {
    text found;
    found.at = (const char *)JS_GetUint8Array(context, &found.length, bytes);
    return found.at ? found : LITERAL("");
}

static size_t length_of(value list) {
    int64_t length = 0;
    JS_GetLength(context, list, &length);
    return length;
}

static value item_of(value list, size_t index) {
    return JS_GetPropertyUint32(context, list, index);
}

// Properties that are `undefined` are left out, as in `JSON.stringify`.
static field *fields_of(value object, size_t *count) {
    JSPropertyEnum *names = NULL;
    uint32_t total = 0;
    JS_GetOwnPropertyNames(context, &names, &total, object, JS_GPN_STRING_MASK | JS_GPN_ENUM_ONLY);

    field *fields = malloc(total * sizeof(field));
    *count = 0;
    for (uint32_t index = 0; index < total; index++) {
        field *next = &fields[*count];
        next->content = JS_GetProperty(context, object, names[index].atom);
        next->name.at = JS_AtomToCStringLen(context, &next->name.length, names[index].atom);
        *count += !JS_IsUndefined(next->content);
    }
    return fields;
}

static const char *type_name_of(value any) {
    if (JS_IsException(any)) return "exception (a getter has thrown it)";
    if (JS_IsUndefined(any)) return "undefined";
    if (JS_IsNull(any)) return "null";

    value constructor = JS_GetPropertyStr(context, any, "constructor");
    if (!JS_IsObject(constructor)) return "Object";
    return as_text(JS_GetPropertyStr(context, constructor, "name")).at;
}

// ---- running

// Returns the pending exception with its stack.
static text thrown(void) {
    value error = JS_GetException(context);
    buffer out = {0};
    write_raw(&out, as_text(error));
    if (JS_IsError(error)) {
        write_byte(&out, '\n');
        write_raw(&out, as_text(JS_GetPropertyStr(context, error, "stack")));
    }
    return (text){out.at, out.length};
}

static void dispatch(const char *name, value *arguments) {
    value all[] = {new_text(text_of(name)), arguments[0], arguments[1], arguments[2], arguments[3]};
    if (JS_IsException(JS_Call(context, dispatcher, JS_UNDEFINED, 5, all))) {
        fail_run(CODE_INTERNAL, thrown());
    }
}

static value host_function(JSContext *_, value self, int count, value *arguments, int index) {
    value result = call_host(index, count, arguments);
    if (!problem[0]) return result;

    value exception = JS_ThrowTypeError(context, "%s", problem);
    problem[0] = 0;
    return exception;
}

// Whether a promise has a continuation to run. No recipe ever runs one.
static value has_jobs(JSContext *_, value self, int count, value *arguments) {
    return new_boolean(JS_IsJobPending(JS_GetRuntime(context)));
}

// ---- building

static void start_engine(size_t stack_bytes) {
    JSRuntime *runtime = JS_NewRuntime();
    JS_SetMaxStackSize(runtime, stack_bytes - STACK_RESERVE_BYTES);
    JS_SetGCThreshold(runtime, COLLECT_ABOVE_BYTES);

    context = JS_NewContextRaw(runtime);
    JS_AddIntrinsicBaseObjects(context);
    JS_AddIntrinsicDate(context);
    JS_AddIntrinsicEval(context);
    JS_AddIntrinsicRegExp(context);
    JS_AddIntrinsicJSON(context);
    JS_AddIntrinsicProxy(context);
    JS_AddIntrinsicMapSet(context);
    JS_AddIntrinsicTypedArrays(context);
    JS_AddIntrinsicPromise(context);

    host = new_object();
    plain_object_class = JS_GetClassID(host);
    for (size_t index = 0; index < HOST_FUNCTION_COUNT; index++) {
        value function =
            JS_NewCFunctionMagic(context, host_function, "", 0, JS_CFUNC_generic_magic, index);
        JS_SetPropertyStr(context, host, HOST_FUNCTIONS[index].name, function);
    }
    JS_SetPropertyStr(context, host, "has_jobs", JS_NewCFunction(context, has_jobs, "", 0));
    JS_SetPropertyStr(context, host, "files", new_object());

    value global = JS_GetGlobalObject(context);
    JS_SetPropertyStr(context, global, "__quorate", JS_DupValue(context, host));
}

// Calls a function with two strings, and returns its result as text.
static step_result *call_script(value function, text first, text second) {
    value arguments[] = {new_text(first), new_text(second)};
    value result = JS_Call(context, function, JS_UNDEFINED, 2, arguments);
    JS_FreeValue(context, arguments[0]);
    JS_FreeValue(context, arguments[1]);
    return JS_IsException(result) ? end_step(true, thrown()) : end_step(false, as_text(result));
}

// In the first instance: runs the script that defines `__quorate.transform`.
STEP("prepare") step_result *prepare(TEXT(path), TEXT(source)) {
    start_engine(COMPILER_STACK_BYTES);
    value result = JS_Eval(context, source_at, source_length, path_at, JS_EVAL_TYPE_GLOBAL);
    return JS_IsException(result) ? end_step(true, thrown()) : end_step(false, LITERAL(""));
}

// In the first instance: converts a file to plain JavaScript.
STEP("transform") step_result *transform(TEXT(path), TEXT(source)) {
    return call_script(JS_GetPropertyStr(context, host, "transform"), JOIN(path), JOIN(source));
}

// In the first instance: compiles an expression to bytecode.
STEP("compile") step_result *compile(TEXT(path), TEXT(source)) {
    value code = JS_Eval(context, source_at, source_length, path_at, JS_EVAL_FLAG_COMPILE_ONLY);
    if (JS_IsException(code)) return end_step(true, thrown());

    text bytecode;
    int flags = JS_WRITE_OBJ_BYTECODE | JS_WRITE_OBJ_STRIP_SOURCE;
    bytecode.at = (const char *)JS_WriteObject(context, &bytecode.length, code, flags);
    return bytecode.at ? end_step(false, bytecode) : end_step(true, thrown());
}

// In the second instance: stores the function of a file in `__quorate.files`.
STEP("add") step_result *add(TEXT(path), TEXT(bytecode)) {
    if (!context) start_engine(STACK_BYTES);

    const uint8_t *bytes = (const uint8_t *)bytecode_at;
    value code = JS_ReadObject(context, bytes, bytecode_length, JS_READ_OBJ_BYTECODE);
    value function = JS_IsException(code) ? code : JS_EvalFunction(context, code);
    if (JS_IsException(function)) return end_step(true, thrown());

    value files = JS_GetPropertyStr(context, host, "files");
    put_field(files, JOIN(path), function);
    JS_FreeValue(context, files);
    return end_step(false, LITERAL(""));
}

// In the second instance: has the runtime load the recipe, and returns the manifest.
STEP("start") step_result *start(TEXT(entry), TEXT(imports)) {
    value files = JS_GetPropertyStr(context, host, "files");
    value runtime = JS_GetPropertyStr(context, files, "quorate/runtime");
    JS_FreeValue(context, files);

    step_result *result = call_script(runtime, JOIN(entry), JOIN(imports));
    JS_FreeValue(context, runtime);
    dispatcher = JS_GetPropertyStr(context, host, "dispatch");

    // A collection during the load may have changed the threshold.
    JS_RunGC(JS_GetRuntime(context));
    JS_SetGCThreshold(JS_GetRuntime(context), COLLECT_ABOVE_BYTES);
    return result;
}
