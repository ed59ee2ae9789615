//! [`lock`]: locks a mutex, also after a panic elsewhere.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The values in these locks are consistent between any two statements, so a panic elsewhere
    // does no harm.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
