// The exports of an interpreter: those of the contract, and the last step of a build.
//
// Exports that begin with `build:` take two strings and return a `step_result`. They are removed
// from the component. plugins/build/src/script.rs calls them, and has the same version.

#pragma once

#include "host.h"

#define STEP(name) __attribute__((export_name("build:1:" name)))

#define CODE_INTERNAL 9

typedef struct {
    uint32_t failed;
    text data;
} step_result;

static step_result *end_step(bool failed, text data) {
    static step_result result;
    result = (step_result){failed, data};
    return &result;
}

__attribute__((export_name("cabi_realloc")))
void *cabi_realloc(void *old, size_t old_size, size_t alignment, size_t size) {
    return realloc(old, size);
}

static descriptor description;

static text text_at(value list, size_t index) { return as_text(item_of(list, index)); }
static uint32_t number_at(value list, size_t index) { return as_integer(item_of(list, index)); }

// Stores the descriptor, which comes as nested lists in the order of the contract's fields. Returns
// the end of the used memory as the length of its result.
STEP("seal") step_result *seal(TEXT(json), TEXT(unused)) {
    value all = decode(JOIN(json));
    description.name = text_at(all, 0);
    description.version = text_at(all, 1);
    description.state_version = number_at(all, 2);
    description.min_state_version = number_at(all, 3);

    value listed = item_of(all, 4);
    method *methods = calloc(length_of(listed), sizeof(method));
    for (size_t index = 0; index < length_of(listed); index++) {
        value row = item_of(listed, index);
        methods[index] =
            (method){text_at(row, 0), number_at(row, 1), number_at(row, 2), text_at(row, 3)};
    }
    description.methods = (text){(char *)methods, length_of(listed)};

    listed = item_of(all, 5);
    want *wants = calloc(length_of(listed), sizeof(want));
    for (size_t index = 0; index < length_of(listed); index++) {
        value row = item_of(listed, index);
        wants[index] = (want){text_at(row, 0), number_at(row, 1), text_at(row, 2)};
    }
    description.wants = (text){(char *)wants, length_of(listed)};

    description.has_session_hook = number_at(all, 6);
    description.interest = number_at(all, 7);
    return end_step(false, (text){NULL, seal_heap()});
}

EXPORT("describe") descriptor *describe(void) {
    return &description;
}

// Runs a function of the runtime, and returns its outcome as the result of any export but `call`.
static void *run(const char *name, value first, value second, value third, value fourth) {
    static struct {
        bool failed;
        union {
            text reply;
            failure failure;
            struct {
                bool continues;
                text cursor;
            } progress;
        };
    } result;

    if (problem[0]) fail_run(CODE_INTERNAL, text_of(problem));
    else dispatch(name, (value[]){first, second, third, fourth});

    result.failed = outcome.how == FAILED;
    if (result.failed) {
        result.failure = (failure){outcome.code, outcome.data};
    } else if (outcome.how == CONTINUES) {
        result.progress.continues = true;
        result.progress.cursor = outcome.data;
    } else {
        // Without a reply, these bytes are zero, which is also the progress `done`.
        result.reply = outcome.data;
    }
    return &result;
}

#define NONE new_absent()

EXPORT("call") void *call(TEXT(name), TEXT(arguments)) {
    static struct {
        bool failed;
        union {
            failure failure;
            struct {
                bool is_parked;
                union {
                    text reply;
                    struct {
                        text tag;
                        optional deadline;
                        text note;
                    };
                };
            };
        };
    } result;

    run("call", new_text(JOIN(name)), keep_text(JOIN(arguments)), NONE, NONE);

    result.failed = outcome.how == FAILED;
    if (result.failed) {
        result.failure = (failure){outcome.code, outcome.data};
    } else if (outcome.how == PARKED) {
        result.is_parked = true;
        result.tag = outcome.tag;
        result.deadline = outcome.deadline;
        result.note = outcome.data;
    } else {
        result.reply = outcome.data;
    }
    return &result;
}

EXPORT("query") void *query(TEXT(name), TEXT(arguments)) {
    return run("query", new_text(JOIN(name)), keep_text(JOIN(arguments)), NONE, NONE);
}

EXPORT("init") void *init(void) {
    return run("init", NONE, NONE, NONE, NONE);
}

EXPORT("on-session-closed")
void *on_session_closed(uint64_t session, int reason, TEXT(removed), TEXT(lost)) {
    value znodes = convert_list(JOIN(removed), sizeof(child), convert_child);
    value calls = convert_list(JOIN(lost), sizeof(lost_call), convert_lost);
    return run("closed", new_unsigned(session), new_integer(reason), znodes, calls);
}

EXPORT("on-call-lost")
void *on_call_lost(uint64_t id, uint64_t session, TEXT(tag), TEXT(note), int reason) {
    static lost_call lost;
    lost = (lost_call){id, session, JOIN(tag), JOIN(note), reason};
    return run("lost", convert_lost(&lost), NONE, NONE, NONE);
}

EXPORT("on-timer") void *on_timer(TEXT(name), TEXT(payload)) {
    return run("timer", new_text(JOIN(name)), keep_text(JOIN(payload)), NONE, NONE);
}

EXPORT("migrate") void *migrate(uint32_t from, int has_cursor, TEXT(cursor)) {
    value handle = has_cursor ? keep_text(JOIN(cursor)) : NONE;
    return run("migrate", new_integer(from), handle, NONE, NONE);
}
