// Replacements for the parts of MicroPython that give other results than CPython without an error:
// dictionaries, sorting, text beyond ASCII, and floats. Also the limit of recursion.
//
// Not here: where they are called (`patches.toml`).

#include "compatible.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "dtoa.h"
#include "py/bc.h"
#include "py/formatfloat.h"
#include "py/objtype.h"
#include "py/unicode.h"

// ---- dictionaries

// The entries of a table are in the order of their insertion, so MicroPython's own loops over a
// table see that order. This index follows the entries in the same allocation.
typedef struct {
    // Number of entries that were ever used, including deleted ones.
    uint32_t filled;
    // The position of an entry plus one, or 0. There are twice as many slots as entries.
    uint32_t slots[];
} table_index;

static inline table_index *index_of(const mp_map_t *map) {
    return (table_index *)(map->table + map->alloc);
}

static size_t table_bytes(size_t capacity) {
    return capacity * (sizeof(mp_map_elem_t) + 2 * sizeof(uint32_t)) + sizeof(table_index);
}

mp_map_elem_t *ordered_table_new(size_t capacity) {
    return m_malloc0(table_bytes(capacity));
}

static inline uint32_t hash_of(mp_obj_t key) {
    if (mp_obj_is_qstr(key)) return qstr_hash(MP_OBJ_QSTR_VALUE(key));
    return MP_OBJ_SMALL_INT_VALUE(mp_unary_op(MP_UNARY_OP_HASH, key));
}

// Mixes the bits of the hash, and scales them to the number of slots.
static inline size_t first_slot(const mp_map_t *map, uint32_t hash) {
    return (uint64_t)(hash * 0x9e3779b1u) * (2 * map->alloc) >> 32;
}

// Appends an entry for a key that the table doesn't have. There must be space for it.
static mp_map_elem_t *append_entry(mp_map_t *map, mp_obj_t key, uint32_t hash) {
    table_index *index = index_of(map);
    size_t slot = first_slot(map, hash);
    while (index->slots[slot]) slot = slot + 1 == 2 * map->alloc ? 0 : slot + 1;

    mp_map_elem_t *entry = &map->table[index->filled++];
    index->slots[slot] = index->filled;
    entry->key = key;
    entry->value = MP_OBJ_NULL;
    map->used++;
    if (!mp_obj_is_qstr(key)) map->all_keys_are_qstrs = false;
    return entry;
}

// Moves the entries to a table with free space, without the deleted ones.
static void grow(mp_map_t *map) {
    mp_map_t grown = {.all_keys_are_qstrs = true, .alloc = map->used + map->used / 2 + 4};
    grown.table = ordered_table_new(grown.alloc);
    for (size_t at = 0; at < map->alloc; at++) {
        if (!mp_map_slot_is_filled(map, at)) continue;

        mp_map_elem_t entry = map->table[at];
        append_entry(&grown, entry.key, hash_of(entry.key))->value = entry.value;
    }

    free(map->table);
    *map = grown;
}

mp_map_elem_t *ordered_lookup(mp_map_t *map, mp_obj_t key, mp_map_lookup_kind_t action,
                              bool compares_addresses) {
    uint32_t hash = hash_of(key);
    if (map->alloc > 0) {
        const uint32_t *slots = index_of(map)->slots;
        size_t slot = first_slot(map, hash);
        for (; slots[slot]; slot = slot + 1 == 2 * map->alloc ? 0 : slot + 1) {
            mp_map_elem_t *entry = &map->table[slots[slot] - 1];
            if (entry->key != key) {
                if (compares_addresses || entry->key == MP_OBJ_SENTINEL) continue;
                if (!mp_obj_equal(entry->key, key)) continue;
            }

            // The caller still reads the value of a deleted entry.
            if (action == MP_MAP_LOOKUP_REMOVE_IF_FOUND) {
                entry->key = MP_OBJ_SENTINEL;
                map->used--;
            }
            return entry;
        }
    }

    if (action != MP_MAP_LOOKUP_ADD_IF_NOT_FOUND) return NULL;
    if (map->alloc == 0 || index_of(map)->filled == map->alloc) grow(map);
    return append_entry(map, key, hash);
}

// Copies a table to one of the same capacity. Constant tables have no index.
void ordered_copy(mp_map_t *to, const mp_map_t *from) {
    if (from->alloc == 0) return;

    size_t entries_bytes = from->alloc * sizeof(mp_map_elem_t);
    memcpy(to->table, from->table, from->is_ordered ? entries_bytes : table_bytes(from->alloc));
}

// Returns the position of the newest entry of a table that isn't empty.
size_t ordered_last(const mp_map_t *map) {
    size_t at = map->is_ordered ? map->used - 1 : index_of(map)->filled - 1;
    while (!mp_map_slot_is_filled(map, at)) at--;
    return at;
}

// Returns the dictionary in an instance of `dict` or of a subclass, or `MP_OBJ_NULL`.
mp_obj_t dictionary_in(mp_obj_t any) {
    if (mp_obj_is_dict_or_ordereddict(any)) return any;
    if (!mp_obj_is_instance_type(mp_obj_get_type(any))) return MP_OBJ_NULL;

    mp_obj_t base = mp_obj_cast_to_native_base(any, MP_OBJ_FROM_PTR(&mp_type_dict));
    return base != MP_OBJ_NULL && mp_obj_is_dict_or_ordereddict(base) ? base : MP_OBJ_NULL;
}

// Called before each step of a loop over a dictionary or a set. The first step is at position 0.
void check_same_size(size_t position, size_t *first_size, size_t size) {
    if (position == 0) *first_size = size;
    if (*first_size != size) {
        mp_raise_msg(&mp_type_RuntimeError, MP_ERROR_TEXT("size changed during iteration"));
    }
}

// Applies an operator to the keys or items of a dictionary, and to another such view or a set.
mp_obj_t operate_as_sets(mp_binary_op_t operation, mp_obj_t view, mp_obj_t other) {
    const mp_obj_type_t *type = mp_obj_get_type(other);
    bool is_set = type == &mp_type_set || type == &mp_type_frozenset;
    if (!is_set && type != mp_obj_get_type(view)) return MP_OBJ_NULL;

    mp_obj_t set = MP_OBJ_FROM_PTR(&mp_type_set);
    return mp_binary_op(operation, mp_call_function_1(set, view), mp_call_function_1(set, other));
}

// ---- booleans

bool is_logical(mp_binary_op_t operation) {
    return (operation >= MP_BINARY_OP_OR && operation <= MP_BINARY_OP_AND) ||
           (operation >= MP_BINARY_OP_INPLACE_OR && operation <= MP_BINARY_OP_INPLACE_AND);
}

// ---- text

// Raises an exception for a string with other characters. Bytes are accepted.
void require_ascii(mp_obj_t string) {
    if (!mp_obj_is_str(string)) return;

    size_t length;
    const char *utf8 = mp_obj_str_get_data(string, &length);
    if (utf8_charlen((const byte *)utf8, length) != length) {
        mp_raise_NotImplementedError(MP_ERROR_TEXT("this method supports only ASCII text"));
    }
}

// Returns the size of the first characters of a string, in bytes.
size_t prefix_bytes(const char *utf8, size_t length, size_t characters) {
    for (size_t at = 0; at < length; at++) {
        if (!UTF8_IS_CONT(utf8[at]) && characters-- == 0) return at;
    }
    return length;
}

// ---- sorting

typedef struct {
    mp_obj_t key;
    mp_obj_t item;
} keyed;

static inline bool is_less(mp_obj_t left, mp_obj_t right) {
    if (mp_obj_is_small_int(left) && mp_obj_is_small_int(right)) {
        return MP_OBJ_SMALL_INT_VALUE(left) < MP_OBJ_SMALL_INT_VALUE(right);
    }
    return mp_obj_is_true(mp_binary_op(MP_BINARY_OP_LESS, left, right));
}

// Merges the sorted runs before and after `middle`. Of equal items, the left one comes first.
static void merge(const keyed *from, keyed *to, size_t start, size_t middle, size_t end) {
    size_t left = start;
    size_t right = middle;
    for (size_t at = start; at < end; at++) {
        bool takes_right =
            left == middle || (right < end && is_less(from[right].key, from[left].key));
        to[at] = from[takes_right ? right++ : left++];
    }
}

// Sorts by merging, and calls the key function once for each item. Equal items keep their order,
// also in a reversed sort.
void stable_sort(mp_obj_list_t *list, mp_obj_t key_function, bool is_reversed) {
    size_t count = list->len;
    keyed *allocated = m_new(keyed, 2 * count);
    keyed *from = allocated;
    keyed *to = allocated + count;
    for (size_t at = 0; at < count && list->len == count; at++) {
        mp_obj_t item = list->items[at];
        mp_obj_t key =
            key_function == mp_const_none ? item : mp_call_function_1(key_function, item);
        from[is_reversed ? count - 1 - at : at] = (keyed){key, item};
    }

    for (size_t width = 1; width < count && list->len == count; width *= 2) {
        for (size_t start = 0; start < count; start += 2 * width) {
            merge(from, to, start, MIN(start + width, count), MIN(start + 2 * width, count));
        }
        keyed *merged = to;
        to = from;
        from = merged;
    }

    if (list->len != count) mp_raise_ValueError(MP_ERROR_TEXT("list modified during sort"));
    for (size_t at = 0; at < count; at++) {
        list->items[is_reversed ? count - 1 - at : at] = from[at].item;
    }
    free(allocated);
}

// ---- floats

// Writes the shortest digits that give the same float again, like `repr`. Needs 32 bytes.
static int format_shortest(double number, char *out) {
    if (!isfinite(number)) {
        return sprintf(out, "%s", isnan(number) ? "nan" : number < 0 ? "-inf" : "inf");
    }

    JSDTOATempMem scratch;
    bool has_exponent = number != 0 && (fabs(number) < 1e-4 || fabs(number) >= 1e16);
    int notation = has_exponent ? JS_DTOA_EXP_ENABLED : JS_DTOA_EXP_DISABLED;
    int length = js_dtoa(out, number, 10, 0, notation | JS_DTOA_MINUS_ZERO, &scratch);
    out[length] = 0;

    // An exponent has at least two digits, and a number without one has a point.
    if (has_exponent && out[length - 2] == '-') {
        out[length] = out[length - 1];
        out[length - 1] = '0';
        out[++length] = 0;
    } else if (!has_exponent && !strchr(out, '.')) {
        strcpy(out + length, ".0");
        length += 2;
    }
    return length;
}

void print_shortest(const mp_print_t *print, double number) {
    char digits[32];
    format_shortest(number, digits);
    mp_print_str(print, digits);
}

// Besides the formats of `printf`, there is `r` for that of `repr`.
int mp_format_float(double number, char *out, size_t size, char format, int precision, char sign) {
    int length = 0;
    if (sign && (!signbit(number) || isnan(number))) out[length++] = sign;
    if (format == 'r') return length + format_shortest(number, out + length);

    char pattern[] = {'%', '.', '*', format, 0};
    double shown = isnan(number) ? NAN : number;
    length += snprintf(out + length, size - length, pattern, precision < 0 ? 6 : precision, shown);
    if ((size_t)length >= size) mp_raise_ValueError(MP_ERROR_TEXT("formatted float too long"));
    return length;
}

// Returns the float that is nearest to a decimal number without a sign.
double parse_exactly(const char *start, const char *end) {
    char *digits = m_new(char, end - start + 1);
    char *to = digits;
    for (; start < end; start++) {
        if (*start != '_') *to++ = *start;
    }
    *to = 0;

    JSATODTempMem scratch;
    double number = js_atod(digits, NULL, 10, 0, &scratch);
    free(digits);
    return number;
}

// Rounds to decimal digits by the exact value of the float, and a tie to the even digit.
double round_exactly(double number, mp_int_t digits) {
    if (!isfinite(number) || digits > 323) return number;
    if (digits < -308) return copysign(0, number);

    if (digits < 0) {
        double unit = pow(10, -digits);
        return copysign(number - remainder(number, unit), number);
    }

    char decimal[640];
    int length = snprintf(decimal, sizeof decimal, "%.*f", (int)digits, fabs(number));
    return copysign(parse_exactly(decimal, decimal + length), number);
}

// ---- recursion

// A call of Python nests up to twelve functions of WebAssembly if a built-in makes it. This limit
// is reached before the host's 512, which would end the run without a traceback.
#define DEPTH_MAX 40

mp_vm_return_kind_t execute_within_depth(mp_code_state_t *state, mp_obj_t thrown) {
    static int depth;
    if (depth == DEPTH_MAX) {
        state->state[0] = mp_obj_new_exception_msg(
            &mp_type_RuntimeError, MP_ERROR_TEXT("maximum recursion depth exceeded: limit 40"));
        return MP_VM_RETURN_EXCEPTION;
    }

    // It returns exceptions instead of throwing them.
    depth++;
    mp_vm_return_kind_t result = mp_execute_bytecode(state, thrown);
    depth--;
    return result;
}
