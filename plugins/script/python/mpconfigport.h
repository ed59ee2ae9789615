// The configuration of MicroPython for recipes.
//
// There is no garbage collector: it couldn't see WebAssembly's locals, and the memory is discarded
// after each run. There are no files, no clock and no threads.

#pragma once

#include <alloca.h>
#include <stdint.h>

// Floats and integers of 47 bits need no allocation. With 31 bits, every time in ms would.
#define MICROPY_OBJ_REPR MICROPY_OBJ_REPR_D
typedef int64_t mp_int_t;
typedef uint64_t mp_uint_t;
typedef long mp_off_t;
#define UINT_FMT "%llu"
#define INT_FMT "%lld"
#define MP_SSIZE_MAX 0x7fffffff

#define MICROPY_CONFIG_ROM_LEVEL MICROPY_CONFIG_ROM_LEVEL_EXTRA_FEATURES
#define MICROPY_FLOAT_IMPL MICROPY_FLOAT_IMPL_DOUBLE
#define MICROPY_LONGINT_IMPL MICROPY_LONGINT_IMPL_MPZ
#define MICROPY_ERROR_REPORTING MICROPY_ERROR_REPORTING_DETAILED
#define MICROPY_NLR_SETJMP 1
#define MICROPY_MPHALPORT_H <stddef.h>
#define MICROPY_PY_SYS_PLATFORM "quorate"

// These make more operations behave as in CPython.
#define MICROPY_FLOAT_HIGH_QUALITY_HASH 1
#define MICROPY_PY_ALL_INPLACE_SPECIAL_METHODS 1
#define MICROPY_PY_BUILTINS_NEXT2 1
#define MICROPY_PY_BUILTINS_RANGE_BINOP 1
#define MICROPY_PY_COLLECTIONS_NAMEDTUPLE__ASDICT 1

#define MICROPY_ENABLE_FINALISER 0
#define MICROPY_ENABLE_GC 0
#define MICROPY_ENABLE_SCHEDULER 0
#define MICROPY_HELPER_REPL 0
#define MICROPY_KBD_EXCEPTION 0
#define MICROPY_PY_BINASCII_CRC32 0
#define MICROPY_PY_BUILTINS_COMPLEX 0
#define MICROPY_PY_BUILTINS_EXECFILE 0
#define MICROPY_PY_BUILTINS_HELP 0
#define MICROPY_PY_BUILTINS_INPUT 0
#define MICROPY_PY_CMATH 0
#define MICROPY_PY_ERRNO 0
#define MICROPY_PY_GC 0
#define MICROPY_PY_JSON 0
#define MICROPY_PY_MICROPYTHON 0
#define MICROPY_PY_SYS_ARGV 0
#define MICROPY_PY_SYS_PS1_PS2 0
#define MICROPY_PY_SYS_STDFILES 0
#define MICROPY_PY_UCTYPES 0

// `print` writes to the log of the node.
void print_to_log(const char *characters, unsigned long length);
#define MP_PLAT_PRINT_STRN(characters, length) print_to_log(characters, length)

// The patched compiler calls this for each annotated name in a class, which `dataclass` needs.
extern const struct _mp_obj_fun_builtin_fixed_t annotate_function;
#define MICROPY_PORT_BUILTINS \
    {MP_ROM_QSTR(MP_QSTR___annotate_name__), MP_ROM_PTR(&annotate_function)},
