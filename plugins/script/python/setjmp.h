// `setjmp` for LLVM's lowering without exceptions of WebAssembly. `longjmp.c` has the rest.

#pragma once

typedef unsigned long jmp_buf[4];

int setjmp(jmp_buf) __attribute__((returns_twice));
_Noreturn void longjmp(jmp_buf, int);
