//! Counts the watches and changes that loops visit, so that a test can bound the work without a
//! clock.
//!
//! The counter exists only in tests. Not here: the work inside the table of watches (core/tree).

#[cfg(test)]
thread_local! {
    static VISITS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Counts visited entries. Outside tests it does nothing.
#[inline]
pub(super) fn count_visits(_entries: usize) {
    #[cfg(test)]
    VISITS.set(VISITS.get() + _entries);
}

/// Returns the number of entries that this thread has visited.
#[cfg(test)]
pub(super) fn visits() -> usize {
    VISITS.get()
}
