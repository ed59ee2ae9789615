// `malloc` with one free list for each size class, and the functions that libc expects from WASI.
//
// It needs little fuel, and never merges blocks or returns memory: a run is short, and its memory
// is discarded afterwards.

#include "heap.h"

#include <string.h>

#define PAGE_BYTES 65536

// While a recipe is built, its sources are above this address (plugins/host/src/loader.rs).
#define HEAP_END (256 << 20)

// A block begins with the number of its class. The data after it are aligned to 8 bytes.
#define HEADER_BYTES 4

// Up to this size, classes are 8 bytes apart. Above it, there are four for each power of two.
#define SMALL_BYTES 512
#define SMALL_CLASSES (SMALL_BYTES / 8)
#define CLASSES (SMALL_CLASSES + 4 * 20)

extern char __heap_base;

bool is_sealed;
static uintptr_t top = (uintptr_t)&__heap_base + HEADER_BYTES;
static void *free_lists[CLASSES];

static inline size_t class_of(size_t block_bytes) {
    if (block_bytes <= SMALL_BYTES) return (block_bytes + 7) / 8;

    size_t power = 31 - __builtin_clz(block_bytes - 1);
    size_t quarter = ((block_bytes - 1) >> (power - 2)) & 3;
    return SMALL_CLASSES + 1 + (power - 9) * 4 + quarter;
}

static inline size_t bytes_of(size_t class) {
    if (class <= SMALL_CLASSES) return class * 8;

    size_t step = class - SMALL_CLASSES - 1;
    return (5 + step % 4) << (7 + step / 4);
}

void *malloc(size_t size) {
    if (size >= HEAP_END) return NULL;

    size_t class = class_of(size + HEADER_BYTES);
    void **reused = free_lists[class];
    if (reused) {
        free_lists[class] = *reused;
        return reused;
    }

    uintptr_t block = top;
    uintptr_t end = block + bytes_of(class);
    if (end > HEAP_END) return NULL;

    // The host ends a run whose memory would grow beyond its limit.
    uintptr_t memory_end = __builtin_wasm_memory_size(0) * PAGE_BYTES;
    if (end > memory_end) {
        __builtin_wasm_memory_grow(0, (end - memory_end + PAGE_BYTES - 1) / PAGE_BYTES);
    }

    top = end;
    *(uint32_t *)block = class;
    return (void *)(block + HEADER_BYTES);
}

size_t malloc_usable_size(const void *data) {
    return data ? bytes_of(((const uint32_t *)data)[-1]) - HEADER_BYTES : 0;
}

void free(void *data) {
    if (!data) return;

    void **list = &free_lists[((uint32_t *)data)[-1]];
    *(void **)data = *list;
    *list = data;
}

void *calloc(size_t count, size_t size) {
    uint64_t total = (uint64_t)count * size;
    void *data = total < HEAP_END ? malloc(total) : NULL;
    return data ? memset(data, 0, total) : NULL;
}

void *realloc(void *data, size_t size) {
    if (!data) return malloc(size);

    size_t usable = malloc_usable_size(data);
    if (size <= usable) return data;

    void *moved = malloc(size);
    if (!moved) return NULL;
    memcpy(moved, data, usable);
    free(data);
    return moved;
}

// Free blocks are forgotten, so that a run allocates from adjacent pages and changes few of them.
uintptr_t seal_heap(void) {
    for (size_t class = 0; class < CLASSES; class++) {
        while (free_lists[class]) {
            void **block = free_lists[class];
            free_lists[class] = *block;
            memset(block, 0, bytes_of(class) - HEADER_BYTES);
        }
    }

    is_sealed = true;
    return top;
}

// ---- WASI. With these definitions, the module imports nothing but the contract.

#define WASI(name) int32_t __imported_wasi_snapshot_preview1_##name
#define BAD_FILE 8

__attribute__((import_module("quorate:recipe/context@1.0.0"), import_name("now-ms")))
uint64_t context_now_ms(void);

// Libraries read the clock while they load, so that must not fail.
WASI(clock_time_get)(int32_t clock, int64_t precision, uint64_t *nanoseconds) {
    *nanoseconds = is_sealed ? context_now_ms() * 1000000 : 0;
    return 0;
}

// Only seeds of hash tables come from here. Scripts get their random numbers from the host.
WASI(random_get)(void *bytes, size_t length) {
    memset(bytes, 0x5a, length);
    return 0;
}

WASI(fd_write)(int32_t file, int32_t vectors, int32_t count, int32_t written) { return BAD_FILE; }
WASI(fd_close)(int32_t file) { return BAD_FILE; }
WASI(fd_seek)(int32_t file, int64_t offset, int32_t from, int32_t result) { return BAD_FILE; }
WASI(fd_fdstat_get)(int32_t file, int32_t result) { return BAD_FILE; }
