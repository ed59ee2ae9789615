// The JSON codec of both languages. It writes what `quorate-guest` writes: no spaces, sorted keys.
//
// So a script can continue with the state of a recipe in Rust, and its replies have the same bytes.
// A value that JSON can't hold exactly is an error (`complain`), and never replaced by another.

#pragma once

#include "dtoa.h"
#include "value.h"

// The same limit as in `quorate-guest`.
#define JSON_DEPTH_MAX 32

// Integers with at most so many digits fit into 64 bits.
#define DIGITS_MAX 18

// ---- reading

static const char *input;
static const char *input_start;
static const char *input_end;

static value malformed(void) {
    complain("not JSON, at byte %d", (int)(input - input_start));
    return new_null();
}

// Returns the next character that isn't white space, or 0 at the end.
static inline char peek(void) {
    for (; input < input_end; input++) {
        char next = *input;
        if (next > ' ') return next;
        if (next != ' ' && next != '\n' && next != '\r' && next != '\t') return next;
    }
    return 0;
}

static inline bool accept(char expected) {
    if (peek() != expected) return false;
    input++;
    return true;
}

static bool accept_word(text word) {
    if ((size_t)(input_end - input) < word.length) return false;
    if (memcmp(input, word.at, word.length) != 0) return false;
    input += word.length;
    return true;
}

// Reads the four digits of a `\u` escape. Returns -1 if they are missing.
static int32_t read_code_unit(void) {
    int32_t unit = 0;
    for (int count = 0; count < 4; count++, input++) {
        if (input == input_end) return -1;

        char letter = *input | 0x20;
        if (*input >= '0' && *input <= '9') unit = unit * 16 + *input - '0';
        else if (letter >= 'a' && letter <= 'f') unit = unit * 16 + letter - 'a' + 10;
        else return -1;
    }
    return unit;
}

// Reads what follows a backslash. Returns the character, or -1.
static int32_t read_escape(void) {
    if (input == input_end) return -1;

    switch (*input++) {
    case '"': return '"';
    case '\\': return '\\';
    case '/': return '/';
    case 'b': return '\b';
    case 'f': return '\f';
    case 'n': return '\n';
    case 'r': return '\r';
    case 't': return '\t';
    case 'u': break;
    default: return -1;
    }

    int32_t first = read_code_unit();
    if (first < 0xd800 || first > 0xdfff) return first;

    int32_t second = first < 0xdc00 && accept_word(LITERAL("\\u")) ? read_code_unit() : -1;
    if (second < 0xdc00 || second > 0xdfff) return -1;
    return 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
}

static char *append_character(char *to, int32_t code) {
    int following = code < 0x80 ? 0 : code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
    *to++ = following ? (0xff80 >> following) | (code >> 6 * following) : code;
    while (following--) *to++ = 0x80 | ((code >> 6 * following) & 0x3f);
    return to;
}

// Reads a string that has escapes or characters beyond ASCII.
static text read_unusual_text(void) {
    const char *end = input;
    while (end < input_end && *end != '"') end += *end == '\\' ? 2 : 1;

    char *copy = malloc(end - input);
    char *to = copy;
    while (input < input_end && *input != '"' && (uint8_t)*input >= ' ') {
        if (*input == '\\') {
            input++;
            int32_t code = read_escape();
            if (code < 0) goto wrong;
            to = append_character(to, code);
        } else {
            size_t length = character_length(input, input_end);
            if (length == 0) goto wrong;
            while (length--) *to++ = *input++;
        }
    }
    if (accept_word(LITERAL("\""))) return (text){copy, to - copy};

wrong:
    malformed();
    return LITERAL("");
}

static text read_text(void) {
    const char *start = ++input;
    const char *at = start;
    while (at < input_end && (int8_t)*at >= ' ' && *at != '"' && *at != '\\') at++;
    if (at == input_end || *at != '"') return read_unusual_text();

    input = at + 1;
    return (text){start, at - start};
}

static inline bool is_at_digit(void) {
    return input < input_end && (uint8_t)(*input - '0') < 10;
}

static bool accept_digits(void) {
    const char *start = input;
    while (is_at_digit()) input++;
    return input > start;
}

// Reads the fraction and the exponent of the number that begins at `start`.
static value read_float(const char *start) {
    if (accept_word(LITERAL(".")) && !accept_digits()) return malformed();
    if (input < input_end && (*input | 0x20) == 'e') {
        input++;
        if (!accept_word(LITERAL("+"))) accept_word(LITERAL("-"));
        if (!accept_digits()) return malformed();
    }

    JSATODTempMem scratch;
    double number = js_atod(strndup(start, input - start), NULL, 10, 0, &scratch);
    if (!isfinite(number)) complain("a number is too large for a float");
    return new_float(number);
}

static value read_number(void) {
    const char *start = input;
    bool is_negative = *input == '-';
    input += is_negative;

    const char *digits = input;
    uint64_t number = 0;
    while (is_at_digit()) number = number * 10 + (*input++ - '0');

    size_t count = input - digits;
    if (count == 0 || (count > 1 && *digits == '0')) return malformed();
    if (input < input_end && (*input == '.' || (*input | 0x20) == 'e')) return read_float(start);
    if (count > DIGITS_MAX || number > INTEGER_MAX) {
        return new_large_integer((text){start, input - start});
    }
    return new_integer(is_negative ? -(int64_t)number : (int64_t)number);
}

static value read_value(int depth);

static value read_list(int depth) {
    if (accept(']')) return new_list(0, NULL);

    size_t count = 0;
    size_t capacity = 16;
    value *items = malloc(capacity * sizeof(value));
    do {
        if (count == capacity) items = realloc(items, (capacity *= 2) * sizeof(value));
        items[count++] = read_value(depth);
    } while (!problem[0] && accept(','));

    value list = accept(']') ? new_list(count, items) : malformed();
    free(items);
    return list;
}

static value read_object(int depth) {
    value object = new_object();
    if (accept('}')) return object;

    do {
        if (peek() != '"') return malformed();
        text name = read_text();
        if (!accept(':')) return malformed();
        put_field(object, name, read_value(depth));
    } while (!problem[0] && accept(','));
    return accept('}') ? object : malformed();
}

static value read_value(int depth) {
    char first = peek();
    if (first == '"') return new_text(read_text());
    if (first == '-' || (first >= '0' && first <= '9')) return read_number();

    if (first == '[' || first == '{') {
        if (depth == JSON_DEPTH_MAX) {
            complain("JSON is nested too deeply: limit %d", JSON_DEPTH_MAX);
            return new_null();
        }
        input++;
        return first == '[' ? read_list(depth + 1) : read_object(depth + 1);
    }

    if (accept_word(LITERAL("true"))) return new_boolean(true);
    if (accept_word(LITERAL("false"))) return new_boolean(false);
    return accept_word(LITERAL("null")) ? new_null() : malformed();
}

// Empty data have no value.
static value decode(text json) {
    if (json.length == 0) return new_absent();

    input = input_start = json.at;
    input_end = json.at + json.length;
    value decoded = read_value(0);
    peek();
    return input == input_end ? decoded : malformed();
}

// ---- writing

// Not global, because a getter in JavaScript can encode a value while another one is encoded.
typedef struct {
    char *at;
    size_t length;
    size_t capacity;
} buffer;

// Returns the place for up to `count` more bytes.
static inline char *reserve(buffer *out, size_t count) {
    if (out->length + count > out->capacity) {
        out->capacity = 2 * (out->length + count) + 120;
        out->at = realloc(out->at, out->capacity);
        if (!out->at) __builtin_trap();
    }
    return out->at + out->length;
}

static inline void write_byte(buffer *out, char byte) {
    *reserve(out, 1) = byte;
    out->length++;
}

static void write_raw(buffer *out, text bytes) {
    memcpy(reserve(out, bytes.length), bytes.at, bytes.length);
    out->length += bytes.length;
}

static void write_escape(buffer *out, uint8_t byte) {
    char letter = byte == '\n' ? 'n' : byte == '\r' ? 'r' : byte == '\t' ? 't' : byte;
    write_byte(out, '\\');
    if (letter >= ' ') return write_byte(out, letter);

    write_raw(out, LITERAL("u00"));
    write_byte(out, '0' + byte / 16);
    write_byte(out, "0123456789abcdef"[byte % 16]);
}

static void write_text(buffer *out, text string) {
    write_byte(out, '"');
    const char *end = string.at + string.length;
    for (const char *at = string.at;;) {
        const char *plain = at;
        while (at < end && (int8_t)*at >= ' ' && *at != '"' && *at != '\\') at++;
        write_raw(out, (text){plain, at - plain});
        if (at == end) break;

        size_t length = character_length(at, end);
        if (length == 0) return complain("a string has half of a surrogate pair");
        if (length == 1) write_escape(out, *at);
        else write_raw(out, (text){at, length});
        at += length;
    }
    write_byte(out, '"');
}

static void write_integer(buffer *out, int64_t number) {
    char digits[20];
    char *end = digits + sizeof digits;
    char *at = end;
    uint64_t rest = number < 0 ? -(uint64_t)number : (uint64_t)number;
    do *--at = '0' + rest % 10;
    while (rest /= 10);

    if (number < 0) *--at = '-';
    write_raw(out, (text){at, end - at});
}

static void write_float(buffer *out, double number) {
    if (!isfinite(number)) return complain("NaN and infinity are not JSON");

    char digits[32];
    JSDTOATempMem scratch;
    size_t length = js_dtoa(digits, number, 10, 0, JS_DTOA_MINUS_ZERO, &scratch);
    write_raw(out, (text){digits, length});

    // Otherwise Python would read it as an integer.
    digits[length] = 0;
    if (!strpbrk(digits, ".e")) write_raw(out, LITERAL(".0"));
}

static int compare_fields(const void *left_field, const void *right_field) {
    text left = ((const field *)left_field)->name;
    text right = ((const field *)right_field)->name;
    for (size_t at = 0; at < left.length && at < right.length; at++) {
        if (left.at[at] != right.at[at]) return (uint8_t)left.at[at] - (uint8_t)right.at[at];
    }
    return (int)left.length - (int)right.length;
}

static void sort_fields(field *fields, size_t count) {
    // Below this size, sorting by insertion needs less fuel.
    if (count > 24) return qsort(fields, count, sizeof(field), compare_fields);

    for (size_t next = 1; next < count; next++) {
        field moved = fields[next];
        size_t at = next;
        for (; at > 0 && compare_fields(&fields[at - 1], &moved) > 0; at--) {
            fields[at] = fields[at - 1];
        }
        fields[at] = moved;
    }
}

static void write_value(buffer *out, value any, int depth);

static void write_list(buffer *out, value list, int depth) {
    size_t count = length_of(list);
    write_byte(out, '[');
    for (size_t index = 0; index < count && !problem[0]; index++) {
        if (index > 0) write_byte(out, ',');
        write_value(out, item_of(list, index), depth);
    }
    write_byte(out, ']');
}

static void write_object(buffer *out, value object, int depth) {
    size_t count;
    field *fields = fields_of(object, &count);
    sort_fields(fields, count);

    write_byte(out, '{');
    for (size_t index = 0; index < count && !problem[0]; index++) {
        if (index > 0) write_byte(out, ',');
        write_text(out, fields[index].name);
        write_byte(out, ':');
        write_value(out, fields[index].content, depth);
    }
    write_byte(out, '}');
    free(fields);
}

static void write_value(buffer *out, value any, int depth) {
    kind found = kind_of(any);
    if ((found == KIND_LIST || found == KIND_OBJECT) && depth == JSON_DEPTH_MAX) {
        return complain("a value contains itself, or is nested too deeply: limit %d", depth);
    }

    switch (found) {
    case KIND_ABSENT:
    case KIND_NULL: return write_raw(out, LITERAL("null"));
    case KIND_BOOLEAN: return write_raw(out, as_boolean(any) ? LITERAL("true") : LITERAL("false"));
    case KIND_INTEGER: return write_integer(out, as_integer(any));
    case KIND_LARGE_INTEGER: return write_raw(out, digits_of(any));
    case KIND_FLOAT: return write_float(out, as_float(any));
    case KIND_TEXT: return write_text(out, as_text(any));
    case KIND_LIST: return write_list(out, any, depth + 1);
    case KIND_OBJECT: return write_object(out, any, depth + 1);
    case KIND_BYTES:
    case KIND_OTHER: return complain("a value of the type %s is not JSON", type_name_of(any));
    }
}

// Returns bytes as they are, no value as empty data, and everything else as JSON.
static text encode(value any) {
    kind found = kind_of(any);
    if (found == KIND_ABSENT) return LITERAL("");

    buffer out = {0};
    if (found == KIND_BYTES) write_raw(&out, as_bytes(any));
    else write_value(&out, any, 0);
    return (text){out.at, out.length};
}
