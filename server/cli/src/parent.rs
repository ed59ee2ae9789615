//! Ends a process together with the one that started it, even if that one is killed.
//!
//! The parent asks for it by setting [`PARENT_VARIABLE`]. `dev` does so for its nodes, and
//! `lock run` for its keeper.

use rustix::process::Signal;

use crate::exit::{Failure, Outcome};

/// The id of the process with which this one must exit.
pub const PARENT_VARIABLE: &str = "QUORATE_PARENT";

/// Has the system kill this process when its parent exits, if the parent asked for that. `serve`
/// calls this first.
///
/// Errors: Failed if the parent has exited already.
pub fn die_with_parent() -> Outcome {
    signal_on_parent_exit(Signal::KILL)
}

/// Has the system send this process a signal when its parent exits, if the parent asked for that.
///
/// Errors: Failed if the parent has exited already.
pub(crate) fn signal_on_parent_exit(signal: Signal) -> Outcome {
    // Another starter may have set a signal of its own, which stays.
    if parent().is_none() {
        return Ok(());
    }

    rustix::process::set_parent_process_death_signal(Some(signal))
        .map_err(|error| Failure::failed(error.to_string()))?;
    // The parent may have exited before the call above.
    if parent_is_gone() {
        Err(Failure::failed("the process that started this one is gone"))
    } else {
        Ok(())
    }
}

/// Whether the process that set [`PARENT_VARIABLE`] has exited.
pub(crate) fn parent_is_gone() -> bool {
    let now = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get());
    parent().is_some_and(|parent| now != Some(parent))
}

fn parent() -> Option<i32> {
    std::env::var(PARENT_VARIABLE).ok()?.parse().ok()
}
