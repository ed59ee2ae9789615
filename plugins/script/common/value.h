// What the shared code needs from an interpreter: making and reading its values.
//
// The including file defines the type `value` before this header, and these functions after it.
// Nothing that crosses this boundary is freed, because the memory is discarded after each run.

#pragma once

#include <math.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "heap.h"

// A string or a list of the canonical ABI. It has no terminating zero.
typedef struct {
    const char *at;
    size_t length;
} text;

#define LITERAL(characters) ((text){characters, sizeof characters - 1})

typedef struct {
    text name;
    value content;
} field;

typedef enum {
    // JavaScript's `undefined`. Python has no such value.
    KIND_ABSENT,
    KIND_NULL,
    KIND_BOOLEAN,
    KIND_INTEGER,
    // An integer that `as_integer` can't return exactly.
    KIND_LARGE_INTEGER,
    KIND_FLOAT,
    KIND_TEXT,
    KIND_BYTES,
    KIND_LIST,
    KIND_OBJECT,
    KIND_OTHER,
} kind;

// Every integer up to this one is exact in both languages.
#define INTEGER_MAX ((1LL << 53) - 1)

static value new_absent(void);
static value new_null(void);
static value new_boolean(bool flag);
static value new_integer(int64_t number);
static value new_large_integer(text digits);
static value new_float(double number);
static value new_text(text utf8);
static value new_bytes(text bytes);
static value new_list(size_t count, value *items);
static value new_object(void);
static void put_field(value object, text name, value content);

static kind kind_of(value any);
static bool as_boolean(value flag);
static int64_t as_integer(value number);
static text digits_of(value large_integer);
static double as_float(value number);
static text as_text(value string);
static text as_bytes(value bytes);
static size_t length_of(value list);
static value item_of(value list, size_t index);
static field *fields_of(value object, size_t *count);
static const char *type_name_of(value any);

// Calls a function of the language's runtime by its name, with four arguments.
static void dispatch(const char *name, value *arguments);

#define LIST(...) new_list(sizeof((value[]){__VA_ARGS__}) / sizeof(value), (value[]){__VA_ARGS__})

// The first error of a host function. The interpreter throws it when that function returns.
static char problem[200];

__attribute__((cold, noinline, format(printf, 1, 2)))
static void complain(const char *format, ...) {
    if (problem[0]) return;

    va_list arguments;
    va_start(arguments, format);
    vsnprintf(problem, sizeof problem, format, arguments);
    va_end(arguments);
}

static text text_of(const char *terminated) {
    return (text){terminated, strlen(terminated)};
}

// Returns the length of the UTF-8 character at `at`, or 0 if it is malformed or a surrogate.
static size_t character_length(const char *at, const char *end) {
    uint8_t first = *at;
    if (first < 0x80) return 1;

    size_t length = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : 2;
    if (first < 0xc2 || first > 0xf4 || (size_t)(end - at) < length) return 0;

    uint32_t code = first & (0x7f >> length);
    for (size_t index = 1; index < length; index++) {
        if ((at[index] & 0xc0) != 0x80) return 0;
        code = code << 6 | (at[index] & 0x3f);
    }

    uint32_t least = length == 4 ? 0x10000 : length == 3 ? 0x800 : 0x80;
    bool is_surrogate = code >= 0xd800 && code <= 0xdfff;
    return code < least || code > 0x10ffff || is_surrogate ? 0 : length;
}

static bool is_utf8(text bytes) {
    const char *end = bytes.at + bytes.length;
    for (const char *at = bytes.at; at < end;) {
        size_t length = (uint8_t)*at < 0x80 ? 1 : character_length(at, end);
        if (length == 0) return false;
        at += length;
    }
    return true;
}
