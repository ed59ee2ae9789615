//! The crate for authors of recipes: typed access to the host, one codec for arguments and replies,
//! a test bench.
//!
//! A recipe implements [`Recipe`] and is exported with [`export!`]. On `wasm32`, this macro creates
//! the exports of the contract `plugins/wit/recipe.wit`, and the functions of [`tree`], [`calls`],
//! [`timers`], [`events`] and [`context`] call the host. On other targets, they use a
//! [`testing::Bench`]: ordinary unit tests run the same code there, and control sessions, time and
//! parked calls.
//!
//! Promises: no dependencies, so a recipe builds in seconds and without a network; no state between
//! calls, because each call runs in a fresh instance. Not here: clocks and randomness, which come
//! only from the host; threads; floats, which are passed on as text and never computed with.

pub mod agenda;
#[cfg(target_arch = "wasm32")]
mod arena;
mod args;
#[cfg(target_arch = "wasm32")]
#[rustfmt::skip]
#[doc(hidden)]
pub mod bindings;
pub mod budget;
pub mod dispatch;
#[cfg(target_arch = "wasm32")]
#[path = "wasm.rs"]
pub mod host;
#[cfg(not(target_arch = "wasm32"))]
#[path = "native.rs"]
mod host;
mod imports;
mod json;
pub mod line;
mod names;
mod opaque;
pub mod page;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod runtime;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
mod types;

pub use args::Args;
pub use imports::{calls, context, events, timers, tree};
pub use json::{object, Json, Opaque};
pub use names::{key, Owner};
pub use types::*;

/// Maximum depth of lists and objects in arguments. Deeper values are refused.
pub const JSON_DEPTH_MAX: usize = 32;

/// Maximum length of a key, such as the name of a lock or a queue, in bytes. A key is one segment
/// of a path, and a part of tags and of the names of timers.
pub const KEY_MAX_BYTES: usize = 200;

/// Maximum length of a holder id, in bytes.
pub const HOLDER_MAX_BYTES: usize = 64;

/// Maximum size of a grant's metadata, encoded, in bytes. It is small because one call serves and
/// lists many grants.
pub const META_MAX_BYTES: usize = 4096;

/// Maximum wait that a caller can request, in ms: 30 days. Without a requested maximum, a call can
/// wait longer.
pub const WAIT_MAX_MS: u64 = 30 * 24 * 3600 * 1000;

/// Maximum number of waiters that one call serves; a timer serves the others in later entries. The
/// host allows 64 completed calls and 256 written znodes, so this leaves room for the call's other
/// changes. Large waiters use up the fuel before that: see [`budget`].
pub const SERVED_MAX: usize = 40;

/// A recipe. Each function except [`describe`](Recipe::describe) and [`query`](Recipe::query) runs
/// in one transaction: if it fails, everything that it did is undone.
pub trait Recipe {
    /// Returns name, version and methods. Called at installation, when the host refuses all
    /// functions except `log`.
    fn describe() -> Descriptor;

    /// Prepares a new instance. Called once, when the instance is created.
    ///
    /// # Errors
    /// Any failure. The instance isn't created then.
    fn init() -> Result<(), Failure> {
        Ok(())
    }

    /// Handles a client's call, in one log entry. If it leaves fields in `args`, the call is
    /// refused and undone.
    ///
    /// # Errors
    /// Any failure. The caller receives it.
    fn call(method: &str, args: &mut Args) -> Result<Outcome, Failure>;

    /// Returns the fields in the arguments of a method that it only stores, such as metadata. It
    /// gets them as [`Json::Raw`].
    fn opaque(_method: &str) -> Opaque {
        &[]
    }

    /// Handles a call whose arguments are too large to be sent as JSON, with the bytes that the
    /// caller sent. Returns `None` if [`call`](Recipe::call) handles the method.
    fn call_bytes(_method: &str, _args: &[u8]) -> Option<Result<Json, Failure>> {
        None
    }

    /// Answers a read-only request, on one node and outside the log. It can't write.
    ///
    /// # Errors
    /// Any failure. The caller receives it.
    fn query(method: &str, _args: &mut Args) -> Result<Json, Failure> {
        Err(Failure::unknown_method(method))
    }

    /// Handles the end of a session. The server has already removed its ephemeral znodes and parked
    /// calls.
    ///
    /// # Errors
    /// Any failure. The host tries again later, and marks the instance as degraded.
    fn session_closed(_closed: &Closed) -> Result<(), Failure> {
        Ok(())
    }

    /// Handles the loss of a parked call, whose deadline has passed or which was cancelled.
    ///
    /// # Errors
    /// The same as for [`session_closed`](Recipe::session_closed).
    fn call_lost(_lost: &LostCall) -> Result<(), Failure> {
        Ok(())
    }

    /// Handles a timer that has fired.
    ///
    /// # Errors
    /// The same as for [`session_closed`](Recipe::session_closed).
    fn timer(_name: &str, _payload: &[u8]) -> Result<(), Failure> {
        Ok(())
    }

    /// Converts the state from an older or newer layout to this version's layout, one portion per
    /// run.
    ///
    /// # Errors
    /// Any failure. The other version stays active then.
    fn migrate(from_state: u32, _cursor: Option<&[u8]>) -> Result<Progress, Failure> {
        Err(Failure::unsupported(format!(
            "this recipe cannot take over state of layout {from_state}"
        )))
    }
}

/// Exports a type that implements [`Recipe`] as the recipe of this component. Use it once in a
/// crate.
#[macro_export]
macro_rules! export {
    ($recipe:ty) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            type Exported = $crate::host::Guest<$recipe>;
    $crate::bindings::export!(Exported with_types_in $crate::bindings);
        };
    };
}
