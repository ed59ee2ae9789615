//! What the generated bindings need: allocation of memory for the host, static constructors, and
//! flags.
//!
//! This is a small replacement for wit-bindgen's own runtime, so that a recipe has no dependency.
//! Not here: resources and async, which the contract doesn't use.

use std::alloc::{alloc, Layout};

/// The bindings expect the macro at this path.
pub mod bitflags {
    pub use crate::bitflags_macro as bitflags;
}

/// Defines flags as a struct that contains bits.
#[doc(hidden)]
#[macro_export]
macro_rules! bitflags_macro {
    (
        $(#[$attr:meta])*
        $vis:vis struct $name:ident : $repr:ty {
            $($(#[$flag_attr:meta])* const $flag:ident = $val:expr;)*
        }
    ) => {
        $(#[$attr])*
        $vis struct $name {
            bits: $repr,
        }

        impl $name {
            $($(#[$flag_attr])* $vis const $flag: Self = Self { bits: $val };)*
            $vis fn empty() -> Self {
                Self { bits: 0 }
            }

            $vis fn bits(&self) -> $repr {
                self.bits
            }
        }

        impl core::ops::BitOr<$name> for $name {
            type Output = Self;
            fn bitor(self, rhs: $name) -> $name {
                Self { bits: self.bits | rhs.bits }
            }
        }
    };
}

/// Allocates memory of this component for the host, or enlarges such an allocation.
///
/// # Safety
/// The canonical ABI guarantees that `old` was allocated here with `old_size` bytes, or that
/// `old_size` is 0.
#[export_name = "cabi_realloc"]
pub unsafe extern "C" fn cabi_realloc(
    old: *mut u8,
    old_size: usize,
    align: usize,
    size: usize,
) -> *mut u8 {
    if size == 0 {
        return align as *mut u8;
    }
    let layout =
        Layout::from_size_align_unchecked(if old_size == 0 { size } else { old_size }, align);
    let found = if old_size == 0 { alloc(layout) } else { std::alloc::realloc(old, layout, size) };
    if found.is_null() {
        core::arch::wasm32::unreachable();
    }
    found
}

/// Does nothing. The bindings use it so that the linker keeps `cabi_realloc`, which the host calls.
pub fn maybe_link_cabi_realloc() {
    #[used]
    static KEEP: unsafe extern "C" fn(*mut u8, usize, usize, usize) -> *mut u8 = cabi_realloc;
}

/// Runs the static constructors that the linker has collected. The bindings call it before each
/// export.
pub fn run_ctors_once() {
    extern "C" {
        fn __wasm_call_ctors();
    }
    static mut RUN: bool = false;
    // SAFETY: a component has one thread, and the linker defines this function.
    unsafe {
        if !RUN {
            RUN = true;
            __wasm_call_ctors();
        }
    }
}

/// Memory for a value that is passed to the host. It is never freed, because all memory is reset
/// after the call.
pub struct Cleanup;

impl Cleanup {
    /// Allocates memory with this layout.
    pub fn new(layout: Layout) -> (*mut u8, Option<Cleanup>) {
        if layout.size() == 0 {
            return (layout.align() as *mut u8, None);
        }
        // SAFETY: the size is not 0.
        let found = unsafe { alloc(layout) };
        if found.is_null() {
            core::arch::wasm32::unreachable();
        }
        (found, Some(Cleanup))
    }

    /// Does nothing, because the memory is never freed.
    pub fn forget(self) {}
}
