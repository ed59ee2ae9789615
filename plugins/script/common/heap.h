// The allocator's interface besides `malloc`: the change from building a recipe to running it.

#pragma once

#include <stdbool.h>
#include <stdint.h>

// False while `quorate recipe build` loads the script, and true in the component.
extern bool is_sealed;

// Prepares the heap for the snapshot, and returns the end of the used memory.
uintptr_t seal_heap(void);
