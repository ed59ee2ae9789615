//! The allocator of a recipe: a pointer that only moves forward.
//!
//! Nothing in memory outlives a call, so freeing memory is useless. There is no set-up either: the
//! first block is zeroed memory of the module (`.bss`), which needs no `memory.grow`. This halves
//! the time of a call, compared with Rust's usual allocator. The newest allocation can grow and
//! shrink in place, so a growing vector doesn't leave its old copies behind. A call that needs more
//! memory gets more pages, up to the host's limit. Beyond the limit, the call traps.
//!
//! Not here: support for threads, because a component has only one.

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::UnsafeCell,
};

/// Size of the first block of memory. It is sufficient for nearly every call. It is small because
/// the host overwrites the whole memory after each call, to use the instance again.
const ARENA_BYTES: usize = 40 * 1024;
const PAGE_BYTES: usize = 65536;
/// Minimum number of pages that are requested at a time.
const GROW_PAGES: usize = 16;

#[repr(C, align(16))]
struct Arena {
    memory: UnsafeCell<[u8; ARENA_BYTES]>,
    /// Addresses in the module's memory: the next free byte, and the end of the usable memory. 0
    /// before the first use.
    next: UnsafeCell<usize>,
    end: UnsafeCell<usize>,
}

// SAFETY: a component has one thread.
unsafe impl Sync for Arena {}

#[global_allocator]
static ARENA: Arena = Arena {
    memory: UnsafeCell::new([0; ARENA_BYTES]),
    next: UnsafeCell::new(0),
    end: UnsafeCell::new(0),
};

// SAFETY: every block is inside the arena or in pages added for it, is aligned as requested, and
// has one owner.
unsafe impl GlobalAlloc for Arena {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let next = &mut *self.next.get();
        let end = &mut *self.end.get();
        if *end == 0 {
            *next = self.memory.get() as usize;
            *end = *next + ARENA_BYTES;
        }

        let mut start = (*next + layout.align() - 1) & !(layout.align() - 1);
        if start.checked_add(layout.size()).is_none_or(|stop| stop > *end) {
            // Pages have a larger alignment than any layout requests.
            let pages = layout.size().div_ceil(PAGE_BYTES).max(GROW_PAGES);
            let before = core::arch::wasm32::memory_grow::<0>(pages);
            if before == usize::MAX {
                return std::ptr::null_mut();
            }
            start = before * PAGE_BYTES;
            *end = start + pages * PAGE_BYTES;
        }

        *next = start + layout.size();
        start as *mut u8
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let next = &mut *self.next.get();
        if block as usize + layout.size() == *next {
            *next = block as usize;
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let next = &mut *self.next.get();
        let start = block as usize;
        if start + layout.size() == *next
            && start.checked_add(size).is_some_and(|stop| stop <= *self.end.get())
        {
            *next = start + size;
            return block;
        }

        if size <= layout.size() {
            return block;
        }
        let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
        if !moved.is_null() {
            std::ptr::copy_nonoverlapping(block, moved, layout.size());
        }
        moved
    }
}
