//! What the recipe notes in a member's seat beside its description: its token, and whether its
//! partitions are up to date. Version 1.0.0 of the recipe leaves these bytes at 0.
//!
//! Not here: the description ([`Seat`](super::Seat)), and updating the partitions.

use super::SEAT_BYTES;

/// The offset of the byte with the [`Backlog`].
pub(super) const BACKLOG_AT: usize = 1;

/// The offset of the token, which ends the seat.
pub(super) const TOKEN_AT: usize = 56;

/// The bit that is set with [`Backlog::replaced`].
const REPLACED: u8 = 4;

/// A member whose partitions don't all show yet that it has left, is away or has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// Whether the current pass over all partitions began after the change, and so completes it.
    pub in_pass: bool,
    /// Whether the partitions may still name an earlier process with the member's id.
    pub replaced: bool,
}

/// Returns the backlog of a member, or `None` if its partitions are up to date.
#[must_use]
#[inline]
pub fn backlog(roster: &[u8], number: u16) -> Option<Backlog> {
    let byte = *roster.get(usize::from(number) * SEAT_BYTES + BACKLOG_AT)?;
    (byte != 0).then_some(Backlog { in_pass: byte & 2 != 0, replaced: byte & REPLACED != 0 })
}

/// Sets the backlog of a member.
pub fn set_backlog(roster: &mut [u8], number: u16, backlog: Option<Backlog>) {
    let encode = |backlog: Backlog| {
        1 | (u8::from(backlog.in_pass) << 1) | (u8::from(backlog.replaced) * REPLACED)
    };
    if let Some(byte) = roster.get_mut(usize::from(number) * SEAT_BYTES + BACKLOG_AT) {
        *byte = backlog.map_or(0, encode);
    }
}

/// Returns the zxid at which a member's current process joined, or 0 if it isn't known. Lower
/// epochs aren't its own.
#[must_use]
#[inline]
pub fn token(roster: &[u8], number: u16) -> u64 {
    let rest = roster.get(usize::from(number) * SEAT_BYTES + TOKEN_AT..);
    rest.and_then(<[u8]>::first_chunk).map_or(0, |eight| u64::from_le_bytes(*eight))
}

/// Sets the token of a member.
pub fn set_token(roster: &mut [u8], number: u16, token: u64) {
    let rest = roster.get_mut(usize::from(number) * SEAT_BYTES + TOKEN_AT..);
    if let Some(eight) = rest.and_then(<[u8]>::first_chunk_mut) {
        *eight = token.to_le_bytes();
    }
}
