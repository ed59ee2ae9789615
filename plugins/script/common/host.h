// The functions that the library of a language calls: the contract's imports, and a run's result.
//
// Data from the host are passed as a *handle*, the address of their `text`. They are converted only
// if the script asks for them, which saves fuel. A function of the tree or the timers that fails
// returns the negative number -1 - error. Not here: names of errors and classes for authors.

#pragma once

#include "abi.h"
#include "json.h"

#define ARGUMENTS_MAX 4

// An argument after it was checked and converted.
typedef struct {
    bool is_given;
    uint64_t number;
    text bytes;
} argument;

// What the running export is going to return.
static struct {
    enum { REPLIED, FAILED, PARKED, CONTINUES } how;
    // The reply, the detail of the failure, the note of the parked call, or the cursor.
    text data;
    uint8_t code;
    text tag;
    optional deadline;
} outcome;

static value new_unsigned(uint64_t number) {
    if (number <= INTEGER_MAX) return new_integer(number);

    char digits[24];
    return new_large_integer((text){digits, snprintf(digits, sizeof digits, "%llu", number)});
}

static value new_optional(optional maybe) {
    return maybe.is_some ? new_unsigned(maybe.number) : new_absent();
}

static value new_handle(const void *data) {
    return new_integer((uintptr_t)data);
}

static value new_error(uint8_t error) {
    return new_integer(-1 - error);
}

// Returns the handle of a copy.
static value keep_text(text data) {
    text *kept = malloc(sizeof(text));
    *kept = data;
    return new_handle(kept);
}

static value keep_stat(znode_stat stat) {
    znode *kept = malloc(sizeof(znode));
    kept->stat = stat;
    return new_handle(kept);
}

// Converts a list of the host, whose items have `size` bytes.
static value convert_list(text list, size_t size, value (*convert)(const void *item)) {
    value *items = malloc(list.length * sizeof(value));
    for (size_t index = 0; index < list.length; index++) {
        items[index] = convert(list.at + index * size);
    }

    value converted = new_list(list.length, items);
    free(items);
    return converted;
}

static value convert_name(const void *name) {
    return new_text(*(const text *)name);
}

static value convert_child(const void *item) {
    const child *found = item;
    return LIST(new_text(found->name), new_handle(&found->node));
}

static value convert_parked(const void *item) {
    const parked_call *call = item;
    return LIST(new_unsigned(call->id), new_unsigned(call->session), new_text(call->tag),
                new_handle(&call->note), new_optional(call->deadline));
}

static value convert_lost(const void *item) {
    const lost_call *call = item;
    return LIST(new_unsigned(call->id), new_unsigned(call->session), new_text(call->tag),
                new_handle(&call->note), new_integer(call->reason));
}

// Returns a copy that is valid UTF-8, for a message that must not be lost.
static text repaired(text message) {
    char *copy = memcpy(malloc(message.length), message.at, message.length);
    char *end = copy + message.length;
    for (char *at = copy; at < end;) {
        size_t length = character_length(at, end);
        if (length == 0) *at = '?';
        at += length;
    }
    return (text){copy, message.length};
}

static void fail_run(uint8_t code, text detail) {
    outcome.how = FAILED;
    outcome.code = code;
    outcome.data = repaired(detail);
}

#define HOST(name) static value host_##name(const argument *given)
#define DATA_OF(handle) (*(const text *)(uintptr_t)(handle).number)

// ---- data

HOST(json) { return decode(DATA_OF(given[0])); }
HOST(bytes) { return new_bytes(DATA_OF(given[0])); }
HOST(encode) { return new_bytes(given[0].bytes); }
HOST(decode) { return decode(given[0].bytes); }

HOST(stat) {
    const znode_stat *stat = &((const znode *)(uintptr_t)given[0].number)->stat;
    return LIST(new_unsigned(stat->czxid), new_unsigned(stat->mzxid), new_unsigned(stat->pzxid),
                new_integer(stat->version), new_integer(stat->cversion),
                new_integer(stat->children), new_integer(stat->length), new_optional(stat->owner));
}

// Whether text can be one segment of a path, by the rules of `quorate_guest::key`.
HOST(is_key) {
    text key = given[0].bytes;
    const uint8_t *bytes = (const uint8_t *)key.at;
    bool is_dots = key.length <= 2 && bytes[0] == '.' && bytes[key.length - 1] == '.';
    if (key.length == 0 || key.length > 200 || is_dots) return new_boolean(false);

    for (const uint8_t *at = bytes; at < bytes + key.length; at++) {
        if (*at >= ' ' && *at < 0x7f && *at != '/') continue;

        bool is_control = *at < 0x80 || (*at == 0xc2 && at[1] < 0xa0);
        bool is_private = *at == 0xee || (*at == 0xef && at[1] < 0xa4);
        bool is_special = *at == 0xef && at[1] == 0xbf && at[2] >= 0xb0;
        if (is_control || is_private || is_special) return new_boolean(false);
    }
    return new_boolean(true);
}

// ---- context

HOST(now) { return new_unsigned(context_now_ms()); }
HOST(zxid) { return new_unsigned(context_zxid()); }
HOST(is_alive) { return new_boolean(context_session_alive(given[0].number)); }
HOST(random) { return new_float((context_random() >> 11) * 0x1p-53); }

HOST(caller) {
    caller found;
    context_caller(&found);
    if (!found.is_some) return new_absent();

    value principal = found.has_principal ? new_text(found.principal) : new_absent();
    return LIST(new_unsigned(found.session), principal, new_unsigned(found.cxid));
}

HOST(instance) {
    text name;
    context_instance(&name);
    return new_text(name);
}

HOST(config) {
    text config;
    context_config(&config);
    return keep_text(config);
}

HOST(log) {
    if (is_sealed) context_log(given[0].number, SPLIT(repaired(given[1].bytes)));
    return new_absent();
}

HOST(budget) {
    remaining left;
    budget_left(&left);
    return LIST(new_unsigned(left.fuel), new_integer(left.writes), new_integer(left.events),
                new_integer(left.completions));
}

// ---- tree

HOST(get) {
    result8 *result = malloc(sizeof(result8));
    tree_get(SPLIT(given[0].bytes), result);
    return result->failed ? new_error(result->error) : new_handle(&result->node);
}

HOST(exists) {
    result8 result;
    tree_exists(SPLIT(given[0].bytes), &result);
    if (result.failed) return new_error(result.error);
    return result.found.exists ? keep_stat(result.found.stat) : new_error(0);
}

// The arguments after the path and the data are a session and a time to live.
#define LIFETIME(given) \
    given[2].is_given ? 1 : given[3].is_given ? 2 : 0, given[given[2].is_given ? 2 : 3].number

static bool has_one_lifetime(const argument *given) {
    if (given[2].is_given && given[3].is_given) {
        complain("a znode belongs to a session or has a time to live, but not both");
    }
    return !problem[0];
}

HOST(create) {
    if (!has_one_lifetime(given)) return new_absent();

    result8 result;
    tree_create(SPLIT(given[0].bytes), SPLIT(given[1].bytes), LIFETIME(given), &result);
    return result.failed ? new_error(result.error) : new_integer(0);
}

HOST(append) {
    if (!has_one_lifetime(given)) return new_absent();

    result4 result;
    tree_append(SPLIT(given[0].bytes), SPLIT(given[1].bytes), LIFETIME(given), &result);
    return result.failed ? new_error(result.error) : new_text(result.list);
}

HOST(set) {
    result8 result;
    tree_set(SPLIT(given[0].bytes), SPLIT(given[1].bytes), given[2].is_given, given[2].number,
             &result);
    return result.failed ? new_error(result.error) : new_integer(0);
}

HOST(delete) {
    result1 result;
    tree_delete(SPLIT(given[0].bytes), given[1].is_given, given[1].number, &result);
    return result.failed ? new_error(result.error) : new_integer(0);
}

HOST(delete_tree) {
    result4 result;
    tree_delete_tree(SPLIT(given[0].bytes), &result);
    return result.failed ? new_error(result.error) : new_integer(result.count);
}

#define PAGE(given) SPLIT(given[0].bytes), given[1].is_given, SPLIT(given[1].bytes), given[2].number

HOST(children) {
    result4 result;
    tree_children(PAGE(given), &result);
    if (result.failed) return new_error(result.error);
    return convert_list(result.list, sizeof(text), convert_name);
}

HOST(scan) {
    result4 result;
    tree_scan(PAGE(given), &result);
    if (result.failed) return new_error(result.error);
    return convert_list(result.list, sizeof(child), convert_child);
}

// ---- calls, timers and events

HOST(complete) {
    text reply = given[1].bytes;
    return new_boolean(calls_complete(given[0].number, false, (size_t)reply.at, reply.length, 0));
}

HOST(refuse) {
    text detail = repaired(given[2].bytes);
    uint64_t id = given[0].number;
    return new_boolean(calls_complete(id, true, given[1].number, (size_t)detail.at, detail.length));
}

HOST(waiting) {
    text list;
    calls_list(given[0].is_given, SPLIT(given[0].bytes), given[1].is_given, given[1].number,
               given[2].number, &list);
    return convert_list(list, sizeof(parked_call), convert_parked);
}

HOST(set_timer) {
    result1 result;
    timers_set(SPLIT(given[0].bytes), given[1].number, SPLIT(given[2].bytes), &result);
    return result.failed ? new_error(result.error) : new_integer(0);
}

HOST(cancel_timer) { return new_boolean(timers_cancel(SPLIT(given[0].bytes))); }

HOST(emit) {
    events_emit(SPLIT(given[0].bytes), SPLIT(given[1].bytes));
    return new_absent();
}

HOST(notify) {
    events_notify(given[0].number, SPLIT(given[1].bytes));
    return new_absent();
}

// ---- the result of a run

HOST(reply) {
    outcome.data = given[0].bytes;
    return new_absent();
}

HOST(fail) {
    fail_run(given[0].number, given[1].bytes);
    return new_absent();
}

HOST(park) {
    outcome.how = PARKED;
    outcome.tag = given[0].bytes;
    outcome.deadline = (optional){given[1].is_given, given[1].number};
    outcome.data = given[2].bytes;
    return new_absent();
}

HOST(more) {
    outcome.how = CONTINUES;
    outcome.data = given[0].bytes;
    return new_absent();
}

// The parameters have one letter each: t is text, m a message (text that may be malformed), d data,
// n a number, and c a count (32 bits). Capitals are optional. `!` marks a function that needs a
// cluster, and so can't be used while the recipe is built.
#define FUNCTION(name, parameters) {#name, parameters, host_##name}
static const struct {
    const char *name;
    const char *parameters;
    value (*run)(const argument *given);
} HOST_FUNCTIONS[] = {
    FUNCTION(json, "c"),          FUNCTION(bytes, "c"),         FUNCTION(stat, "c"),
    FUNCTION(encode, "d"),        FUNCTION(decode, "d"),        FUNCTION(is_key, "t"),
    FUNCTION(now, "!"),           FUNCTION(zxid, "!"),          FUNCTION(is_alive, "!n"),
    FUNCTION(random, "!"),        FUNCTION(caller, "!"),        FUNCTION(instance, "!"),
    FUNCTION(config, "!"),        FUNCTION(log, "cm"),          FUNCTION(budget, "!"),
    FUNCTION(get, "!t"),          FUNCTION(exists, "!t"),       FUNCTION(create, "!tdNN"),
    FUNCTION(append, "!tdNN"),    FUNCTION(set, "!tdC"),        FUNCTION(delete, "!tC"),
    FUNCTION(delete_tree, "!t"),  FUNCTION(children, "!tTc"),   FUNCTION(scan, "!tTc"),
    FUNCTION(complete, "!nd"),    FUNCTION(refuse, "!ncm"),     FUNCTION(waiting, "!TNc"),
    FUNCTION(set_timer, "!tnd"),  FUNCTION(cancel_timer, "!t"), FUNCTION(emit, "!td"),
    FUNCTION(notify, "!nd"),      FUNCTION(reply, "!d"),        FUNCTION(fail, "!cm"),
    FUNCTION(park, "!tNd"),       FUNCTION(more, "!d"),
};
#define HOST_FUNCTION_COUNT (sizeof HOST_FUNCTIONS / sizeof *HOST_FUNCTIONS)

static inline argument convert_argument(char parameter, value any) {
    if (parameter == 'd') return (argument){true, 0, encode(any)};

    kind found = kind_of(any);
    if (parameter < 'a' && found <= KIND_NULL) return (argument){false, 0, LITERAL("")};

    parameter |= 0x20;
    if (parameter == 'n' || parameter == 'c') {
        int64_t most = parameter == 'n' ? INTEGER_MAX : UINT32_MAX;
        int64_t number = found == KIND_INTEGER ? as_integer(any) : -1;
        if (number < 0 || number > most) complain("expected an integer from 0 to %lld", most);
        return (argument){true, number, LITERAL("")};
    }

    if (found != KIND_TEXT) {
        complain("expected a string, not a value of the type %s", type_name_of(any));
        return (argument){0};
    }
    text string = as_text(any);
    if (parameter == 't' && !is_utf8(string)) complain("a string has half of a surrogate pair");
    return (argument){true, 0, string};
}

// Calls a host function. Afterwards, the interpreter must throw `problem` if there is one.
static value call_host(size_t index, size_t count, const value *arguments) {
    problem[0] = 0;
    const char *parameter = HOST_FUNCTIONS[index].parameters;
    if (*parameter == '!') {
        parameter++;
        if (!is_sealed) {
            complain("the top level of a file runs when the recipe is built, without a cluster; "
                     "move this into a method or a hook");
        }
    }

    argument given[ARGUMENTS_MAX];
    for (size_t at = 0; parameter[at]; at++) {
        given[at] = convert_argument(parameter[at], at < count ? arguments[at] : new_absent());
    }
    return problem[0] ? new_absent() : HOST_FUNCTIONS[index].run(given);
}
