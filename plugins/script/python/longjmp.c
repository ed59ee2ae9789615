// `longjmp`, with which MicroPython throws exceptions, for a host without WebAssembly's exceptions.
//
// LLVM makes a function that uses `setjmp` call others through `invoke_*`, and look at `__THREW__`
// afterwards. `longjmp` sets the global `unwinding`. After linking, each call gets a check that
// returns at once while it is set (plugins/build/src/unwind.rs), until an `invoke_*` clears it.

#include <stdint.h>

__asm__(".globaltype unwinding, i32\n"
        ".globl unwinding\n"
        "unwinding:\n"
        ".globaltype __stack_pointer, i32\n");

#define GET(global, variable) \
    __asm__ volatile("global.get " #global "\nlocal.set %0" : "=r"(variable))
#define SET(global, number) __asm__ volatile("local.get %0\nglobal.set " #global : : "r"(number))

typedef struct {
    void *frame;
    uint32_t label;
} jump_target;

// LLVM's code expects these names.
uintptr_t __THREW__;
int __threwValue;
static int second_result;

void setTempRet0(int result) { second_result = result; }
int getTempRet0(void) { return second_result; }

void __wasm_setjmp(jump_target *target, uint32_t label, void *frame) {
    *target = (jump_target){frame, label};
}

uint32_t __wasm_setjmp_test(jump_target *target, void *frame) {
    return target->frame == frame ? target->label : 0;
}

void emscripten_longjmp(uintptr_t target, int result) {
    __THREW__ = target;
    __threwValue = result ? result : 1;
    SET(unwinding, 1);
}

// Functions that were left early haven't restored the stack pointer.
#define CATCH(call) \
    uint32_t stack; \
    GET(__stack_pointer, stack); \
    call; \
    SET(unwinding, 0); \
    SET(__stack_pointer, stack)

// The letters in a name are the types of the result and the parameters.
typedef uint32_t i;
typedef uint64_t j;

#define UNPACK(...) __VA_ARGS__
#define PROCEDURE(name, parameters, arguments) \
    void invoke_v##name(void (*function)(UNPACK parameters), UNPACK parameters) { \
        CATCH(function arguments); \
    }
#define FUNCTION(type, name, parameters, arguments) \
    type invoke_##type##name(type (*function)(UNPACK parameters), UNPACK parameters) { \
        CATCH(type result = function arguments); \
        return result; \
    }

void invoke_v(void (*function)(void)) { CATCH(function()); }

j invoke_j(j (*function)(void)) {
    CATCH(j result = function());
    return result;
}

// The linker names those that are missing.
FUNCTION(i, i, (i a), (a))
FUNCTION(i, iji, (i a, j b, i c), (a, b, c))
FUNCTION(i, j, (j a), (a))
FUNCTION(i, jj, (j a, j b), (a, b))
FUNCTION(i, jjji, (j a, j b, j c, i d), (a, b, c, d))
FUNCTION(j, i, (i a), (a))
FUNCTION(j, ii, (i a, i b), (a, b))
FUNCTION(j, iii, (i a, i b, i c), (a, b, c))
FUNCTION(j, iiji, (i a, i b, j c, i d), (a, b, c, d))
FUNCTION(j, ij, (i a, j b), (a, b))
FUNCTION(j, ijj, (i a, j b, j c), (a, b, c))
FUNCTION(j, j, (j a), (a))
FUNCTION(j, ji, (j a, i b), (a, b))
FUNCTION(j, jiii, (j a, i b, i c, i d), (a, b, c, d))
FUNCTION(j, jj, (j a, j b), (a, b))
FUNCTION(j, jjj, (j a, j b, j c), (a, b, c))
PROCEDURE(i, (i a), (a))
PROCEDURE(ii, (i a, i b), (a, b))
PROCEDURE(iii, (i a, i b, i c), (a, b, c))
PROCEDURE(ij, (i a, j b), (a, b))
PROCEDURE(j, (j a), (a))
PROCEDURE(jii, (j a, i b, i c), (a, b, c))
PROCEDURE(jiii, (j a, i b, i c, i d), (a, b, c, d))
PROCEDURE(jij, (j a, i b, j c), (a, b, c))
PROCEDURE(jj, (j a, j b), (a, b))
