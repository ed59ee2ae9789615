// MicroPython as the interpreter of a recipe.
//
// A build adds the source files and imports the recipe. The memory after that becomes the initial
// memory of the component. The sources are not part of it, so nothing new can be imported later.
// Not here: methods and hooks (`quorate_recipe`).

#include "py/builtin.h"
#include "py/compile.h"
#include "py/cstack.h"
#include "py/objint.h"
#include "py/objstr.h"
#include "py/objtuple.h"
#include "py/objtype.h"
#include "py/parsenum.h"
#include "py/runtime.h"

typedef mp_obj_t value;

#include "handler.h"

// The part of the stack that is kept for functions which don't check its size.
#define STACK_RESERVE_BYTES 8192

// A failure has 1 KiB. These limits leave space for both the message and the places.
#define MESSAGE_MAX_BYTES 500
#define FRAMES_MAX 6

static value dispatcher;

// ---- values

static value new_absent(void) { return mp_const_none; }
static value new_null(void) { return mp_const_none; }
static value new_boolean(bool flag) { return mp_obj_new_bool(flag); }
static value new_integer(int64_t number) { return mp_obj_new_int(number); }
static value new_large_integer(text digits) {
    return mp_parse_num_integer(SPLIT(digits), 10, NULL);
}
static value new_float(double number) { return mp_obj_new_float(number); }
static value new_bytes(text bytes) {
    return mp_obj_new_bytes((const byte *)bytes.at, bytes.length);
}
static value new_list(size_t count, value *items) { return mp_obj_new_list(count, items); }
static value new_object(void) { return mp_obj_new_dict(4); }

// Not `mp_obj_new_str`, which searches all names of the program for this text.
static value new_text(text utf8) {
    return mp_obj_new_str_copy(&mp_type_str, (const byte *)utf8.at, utf8.length);
}

static void put_field(value object, text name, value content) {
    mp_obj_dict_store(object, new_text(name), content);
}

static kind kind_of(value any) {
    if (mp_obj_is_small_int(any)) return KIND_INTEGER;
    if (mp_obj_is_str(any)) return KIND_TEXT;
    if (any == mp_const_none) return KIND_NULL;
    if (mp_obj_is_bool(any)) return KIND_BOOLEAN;
    if (mp_obj_is_float(any)) return KIND_FLOAT;

    const mp_obj_type_t *type = mp_obj_get_type(any);
    if (type == &mp_type_list) return KIND_LIST;
    // This includes named tuples.
    if (MP_OBJ_TYPE_GET_SLOT_OR_NULL(type, iter) == mp_obj_tuple_getiter) return KIND_LIST;
    if (type == &mp_type_bytes || type == &mp_type_bytearray) return KIND_BYTES;
    if (type == &mp_type_int) {
        return fabs(mp_obj_get_float(any)) <= INTEGER_MAX ? KIND_INTEGER : KIND_LARGE_INTEGER;
    }
    return dictionary_in(any) != MP_OBJ_NULL ? KIND_OBJECT : KIND_OTHER;
}

static bool as_boolean(value flag) { return flag == mp_const_true; }
static int64_t as_integer(value number) { return mp_obj_get_int(number); }
static double as_float(value number) { return mp_obj_float_get(number); }
static const char *type_name_of(value any) { return mp_obj_get_type_str(any); }

static text as_text(value string) {
    text utf8;
    utf8.at = mp_obj_str_get_data(string, &utf8.length);
    return utf8;
}

static text digits_of(value large_integer) {
    return as_text(mp_call_function_1(MP_OBJ_FROM_PTR(&mp_type_str), large_integer));
}

static text as_bytes(value bytes) {
    mp_buffer_info_t content;
    mp_get_buffer_raise(bytes, &content, MP_BUFFER_READ);
    return (text){content.buf, content.len};
}

static inline size_t length_of(value list) {
    if (mp_obj_is_type(list, &mp_type_list)) return ((mp_obj_list_t *)MP_OBJ_TO_PTR(list))->len;
    return ((mp_obj_tuple_t *)MP_OBJ_TO_PTR(list))->len;
}

static inline value item_of(value list, size_t index) {
    void *object = MP_OBJ_TO_PTR(list);
    if (mp_obj_is_type(list, &mp_type_list)) return ((mp_obj_list_t *)object)->items[index];
    return ((mp_obj_tuple_t *)object)->items[index];
}

static field *fields_of(value object, size_t *count) {
    mp_map_t *map = mp_obj_dict_get_map(dictionary_in(object));
    field *fields = malloc(map->used * sizeof(field));
    *count = 0;
    for (size_t at = 0; at < map->alloc; at++) {
        if (!mp_map_slot_is_filled(map, at)) continue;

        // CPython would convert the key, which then couldn't be found after reading.
        value key = map->table[at].key;
        if (mp_obj_is_str(key)) fields[(*count)++] = (field){as_text(key), map->table[at].value};
        else complain("a key of the type %s is not JSON; use a string", type_name_of(key));
    }
    return fields;
}

// ---- running

// Returns an exception with its places in the author's files, the innermost one first.
static text describe_exception(value exception) {
    vstr_t out;
    mp_print_t print;
    vstr_init_print(&out, 200, &print);
    mp_obj_print_helper(&print, exception, PRINT_EXC);
    if (out.len > MESSAGE_MAX_BYTES) out.len = MESSAGE_MAX_BYTES;

    // Each frame is a file, a line and a function.
    size_t count;
    size_t *frames;
    mp_obj_exception_get_traceback(exception, &count, &frames);
    for (size_t at = 0, shown = 0; at < count && shown < FRAMES_MAX; at += 3) {
        const char *file = qstr_str(frames[at]);
        if (strncmp(file, "quorate_recipe/", strlen("quorate_recipe/")) == 0) continue;

        const char *function = frames[at + 2] ? qstr_str(frames[at + 2]) : "<module>";
        mp_printf(&print, "\n    at %s (%s:%d)", function, file, (int)frames[at + 1]);
        shown++;
    }
    return (text){out.buf, out.len};
}

// Calls a function. Returns its exception, or `MP_OBJ_NULL`.
__attribute__((noinline)) static value attempt(void (*function)(void *), void *argument) {
    nlr_buf_t handler;
    if (nlr_push(&handler)) return MP_OBJ_FROM_PTR(handler.ret_val);

    function(argument);
    nlr_pop();
    return MP_OBJ_NULL;
}

static void call_dispatcher(void *arguments) {
    mp_call_function_n_kw(dispatcher, 5, 0, arguments);
}

static void dispatch(const char *name, value *arguments) {
    value all[] = {new_text(text_of(name)), arguments[0], arguments[1], arguments[2], arguments[3]};
    value exception = attempt(call_dispatcher, all);
    if (exception != MP_OBJ_NULL) fail_run(CODE_INTERNAL, describe_exception(exception));
}

typedef struct {
    mp_obj_base_t base;
    size_t index;
} host_function;

static value call_host_function(value self, size_t count, size_t named, const value *arguments) {
    value result = call_host(((host_function *)MP_OBJ_TO_PTR(self))->index, count, arguments);
    if (!problem[0]) return result;

    value message = new_text(text_of(problem));
    problem[0] = 0;
    mp_raise_type_arg(&mp_type_ValueError, message);
}

static MP_DEFINE_CONST_OBJ_TYPE(host_function_type, MP_QSTR_function, MP_TYPE_FLAG_NONE,
                                call, call_host_function);

// Collects the pieces of a line.
void print_to_log(const char *characters, unsigned long length) {
    static buffer line;
    if (!is_sealed) return;

    write_raw(&line, (text){characters, length});
    if (line.length > 0 && line.at[line.length - 1] == '\n') {
        context_log(2, SPLIT(repaired((text){line.at, line.length - 1})));
        line.length = 0;
    }
}

// Adds a name to `__annotations__` of the class that is being defined. Types aren't evaluated.
static value annotate(value name) {
    value key = MP_OBJ_NEW_QSTR(MP_QSTR___annotations__);
    mp_map_elem_t *entry =
        mp_map_lookup(&mp_locals_get()->map, key, MP_MAP_LOOKUP_ADD_IF_NOT_FOUND);
    if (entry->value == MP_OBJ_NULL) entry->value = new_object();
    return mp_obj_dict_store(entry->value, name, mp_const_none);
}
MP_DEFINE_CONST_FUN_OBJ_1(annotate_function, annotate);

static value refuse_to_open(size_t count, const value *arguments, mp_map_t *named) {
    mp_raise_msg(&mp_type_OSError, MP_ERROR_TEXT("a recipe has no files; use the tree"));
}
MP_DEFINE_CONST_FUN_OBJ_KW(mp_builtin_open_obj, 1, refuse_to_open);

void nlr_jump_fail(void *exception) {
    __builtin_trap();
}

// ---- building

typedef struct source_file {
    text path;
    text source;
    struct source_file *next;
} source_file;

static source_file *files;

static source_file *find_file(const char *path, char following) {
    size_t length = strlen(path);
    for (source_file *file = files; file; file = file->next) {
        if (strncmp(file->path.at, path, length) == 0 && file->path.at[length] == following) {
            return file;
        }
    }
    return NULL;
}

mp_import_stat_t mp_import_stat(const char *path) {
    if (find_file(path, 0)) return MP_IMPORT_STAT_FILE;
    return find_file(path, '/') ? MP_IMPORT_STAT_DIR : MP_IMPORT_STAT_NO_EXIST;
}

mp_lexer_t *mp_lexer_new_from_file(qstr path) {
    source_file *file = find_file(qstr_str(path), 0);
    if (!file) mp_raise_msg(&mp_type_ImportError, MP_ERROR_TEXT("no such file"));
    return mp_lexer_new_from_str_len(path, SPLIT(file->source), 0);
}

// Makes a file available to `import`.
STEP("add") step_result *add(TEXT(path), TEXT(source)) {
    source_file *file = malloc(sizeof(source_file));
    *file = (source_file){JOIN(path), JOIN(source), files};
    files = file;
    return end_step(false, LITERAL(""));
}

// Replaces the path of the recipe's file by the manifest.
static void load(void *path_then_manifest) {
    static host_function functions[HOST_FUNCTION_COUNT];
    value host = mp_obj_new_module(MP_QSTR__quorate);
    for (size_t index = 0; index < HOST_FUNCTION_COUNT; index++) {
        functions[index] = (host_function){{&host_function_type}, index};
        qstr name = qstr_from_str(HOST_FUNCTIONS[index].name);
        mp_store_attr(host, name, MP_OBJ_FROM_PTR(&functions[index]));
    }

    text *passed = path_then_manifest;
    mp_lexer_t *lexer = mp_lexer_new_from_file(qstr_from_str(passed->at));
    mp_parse_compile_execute(lexer, MP_PARSE_FILE_INPUT, mp_globals_get(), mp_globals_get());

    value library = mp_import_name(MP_QSTR_quorate_recipe, mp_const_none, MP_OBJ_NEW_SMALL_INT(0));
    dispatcher = mp_load_attr(library, MP_QSTR__dispatch);
    *passed = as_bytes(mp_call_function_0(mp_load_attr(library, MP_QSTR__manifest)));
}

// Runs the recipe's file, and returns the manifest.
STEP("start") step_result *start(TEXT(entry), TEXT(unused)) {
    mp_cstack_init_with_top((void *)STACK_BYTES, STACK_BYTES - STACK_RESERVE_BYTES);
    mp_init();

    text passed = JOIN(entry);
    value exception = attempt(load, &passed);
    files = NULL;
    if (exception != MP_OBJ_NULL) return end_step(true, describe_exception(exception));
    return end_step(false, passed);
}
