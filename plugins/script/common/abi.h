// The types and imports of plugins/wit/recipe.wit, as the canonical ABI lays them out.

#pragma once

#include "value.h"

#define IMPORT(interface, name) \
    __attribute__((import_module("quorate:recipe/" interface "@1.0.0"), import_name(name)))
#define EXPORT(name) __attribute__((export_name("quorate:recipe/handler@1.0.0#" name)))

// A string or list is two parameters of a function.
#define TEXT(name) const char *name##_at, size_t name##_length
#define JOIN(name) ((text){name##_at, name##_length})
#define SPLIT(whole) (whole).at, (whole).length

typedef struct {
    bool is_some;
    uint64_t number;
} optional;

typedef struct {
    uint64_t czxid, mzxid, pzxid;
    uint32_t version, cversion, children, length;
    optional owner;
} znode_stat;

typedef struct {
    text data;
    znode_stat stat;
} znode;

typedef struct {
    text name;
    znode node;
} child;

typedef struct {
    uint64_t id, session;
    text tag;
    optional deadline;
    text note;
} parked_call;

typedef struct {
    uint64_t id, session;
    text tag, note;
    uint8_t reason;
} lost_call;

typedef struct {
    bool is_some;
    uint64_t session;
    bool has_principal;
    text principal;
    uint64_t cxid;
} caller;

typedef struct {
    uint64_t fuel;
    uint32_t writes, events, completions;
} remaining;

// A `result` has its content at the alignment of its widest case: 8, 4 or 1 bytes.
typedef struct {
    bool failed;
    union {
        uint8_t error;
        znode node;
        znode_stat stat;
        struct {
            bool exists;
            znode_stat stat;
        } found;
    };
} result8;

typedef struct {
    bool failed;
    union {
        uint8_t error;
        text list;
        uint32_t count;
    };
} result4;

typedef struct {
    bool failed;
    uint8_t error;
} result1;

typedef struct {
    uint8_t code;
    text detail;
} failure;

typedef struct {
    text name;
    bool read_only, may_park;
    text doc;
} method;

typedef struct {
    text name;
    uint8_t rights;
    text doc;
} want;

typedef struct {
    text name, version;
    uint32_t state_version, min_state_version;
    text methods, wants;
    bool has_session_hook;
    uint8_t interest;
} descriptor;

IMPORT("context", "now-ms") uint64_t context_now_ms(void);
IMPORT("context", "current-zxid") uint64_t context_zxid(void);
IMPORT("context", "get-caller") void context_caller(caller *);
IMPORT("context", "instance") void context_instance(text *);
IMPORT("context", "config") void context_config(text *);
IMPORT("context", "session-alive") bool context_session_alive(uint64_t session);
IMPORT("context", "random") uint64_t context_random(void);
IMPORT("context", "log") void context_log(int level, TEXT(line));

IMPORT("tree", "get") void tree_get(TEXT(path), result8 *);
IMPORT("tree", "exists") void tree_exists(TEXT(path), result8 *);
IMPORT("tree", "create") void tree_create(TEXT(path), TEXT(data), int life, uint64_t, result8 *);
IMPORT("tree", "create-seq") void tree_append(TEXT(path), TEXT(data), int, uint64_t, result4 *);
IMPORT("tree", "set") void tree_set(TEXT(path), TEXT(data), int has_version, uint32_t, result8 *);
IMPORT("tree", "delete") void tree_delete(TEXT(path), int has_version, uint32_t, result1 *);
IMPORT("tree", "delete-tree") void tree_delete_tree(TEXT(path), result4 *);
IMPORT("tree", "children") void tree_children(TEXT(path), int, TEXT(after), uint32_t, result4 *);
IMPORT("tree", "scan") void tree_scan(TEXT(path), int, TEXT(after), uint32_t limit, result4 *);

// The answer is a reply (address, length, 0) or a failure (code, address, length).
IMPORT("calls", "complete") bool calls_complete(uint64_t id, int failed, size_t, size_t, size_t);
IMPORT("calls", "list-parked") void calls_list(int, TEXT(tag), int, uint64_t, uint32_t, text *);

IMPORT("timers", "set") void timers_set(TEXT(name), uint64_t at_ms, TEXT(payload), result1 *);
IMPORT("timers", "cancel") bool timers_cancel(TEXT(name));

IMPORT("events", "emit") void events_emit(TEXT(topic), TEXT(payload));
IMPORT("events", "notify") void events_notify(uint64_t session, TEXT(payload));

IMPORT("budget", "left") void budget_left(remaining *);
