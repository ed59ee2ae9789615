//! What a group stores for its operation: time limits, the names of plans, and offsets.
//!
//! These have znodes of their own, because released clients refuse longer records. Not here: what
//! happens when a time is over.

/// Size of the offset and the end of one partition in a page of offsets, in bytes.
pub const OFFSET_BYTES: usize = 16;

/// The [origin](super::Entry::origin) of a plan for whose name the group had no room.
pub const ORIGIN_OTHER: u8 = u8::MAX;

/// The time limits of a group, in its znode `times`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLimits {
    /// How long partitions without an owner wait for an external planner, in ms.
    pub step_in_ms: u64,
    /// How long a member may leave an order unconfirmed, in ms; 0: no limit.
    pub confirm_ms: u64,
}

impl Default for TimeLimits {
    fn default() -> TimeLimits {
        TimeLimits { step_in_ms: 10_000, confirm_ms: 0 }
    }
}

impl TimeLimits {
    /// Encodes the limits.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        [self.step_in_ms, self.confirm_ms].map(u64::to_le_bytes).concat()
    }

    /// Decodes the limits. Missing ones have their defaults, and further bytes are ignored.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> TimeLimits {
        let defaults = TimeLimits::default();
        TimeLimits {
            step_in_ms: long_at(bytes, 0).unwrap_or(defaults.step_in_ms),
            confirm_ms: long_at(bytes, 8).unwrap_or(defaults.confirm_ms),
        }
    }
}

fn long_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|eight| u64::from_le_bytes(*eight))
}

/// Returns the names in a group's znode `origins`, each of which is stored after its length (one
/// byte). The first one has the [origin](super::Entry::origin) 1.
pub fn plan_names(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        let (length, rest) = bytes.split_first()?;
        let (name, rest) = rest.split_at_checked(usize::from(*length))?;
        bytes = rest;
        Some(name)
    })
}

/// Returns the sum of the lags in a page of offsets.
#[must_use]
pub fn lag(page: &[u8]) -> u64 {
    // Offsets and ends are stored plus one, so that 0 means none.
    let number = |bytes: &[u8], at: usize| long_at(bytes, at).unwrap_or(0).saturating_sub(1);
    page.chunks_exact(OFFSET_BYTES)
        .map(|bytes| number(bytes, 8).saturating_sub(number(bytes, 0)))
        .fold(0, u64::saturating_add)
}
