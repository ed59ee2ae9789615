// The functions that the changes in `patches.toml` call. `compatible.c` describes them.

#pragma once

#include "py/runtime.h"

#define IMPORT_IN_FUNCTION \
    MP_ERROR_TEXT("a recipe can't import in a function; move this to the top of the file")

struct _mp_code_state_t;

mp_map_elem_t *ordered_table_new(size_t capacity);
mp_map_elem_t *ordered_lookup(mp_map_t *map, mp_obj_t key, mp_map_lookup_kind_t action,
                              bool compares_addresses);
void ordered_copy(mp_map_t *to, const mp_map_t *from);
size_t ordered_last(const mp_map_t *map);
mp_obj_t dictionary_in(mp_obj_t any);
void check_same_size(size_t position, size_t *first_size, size_t size);
mp_obj_t operate_as_sets(mp_binary_op_t operation, mp_obj_t view, mp_obj_t other);

bool is_logical(mp_binary_op_t operation);

void require_ascii(mp_obj_t string);
size_t prefix_bytes(const char *utf8, size_t length, size_t characters);

void stable_sort(mp_obj_list_t *list, mp_obj_t key_function, bool is_reversed);

void print_shortest(const mp_print_t *print, double number);
double parse_exactly(const char *start, const char *end);
double round_exactly(double number, mp_int_t digits);

mp_vm_return_kind_t execute_within_depth(struct _mp_code_state_t *state, mp_obj_t thrown);
