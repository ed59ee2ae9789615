//! Reads and writes the fields of the binary formats: little-endian numbers, and byte strings after
//! their length. Also compares byte strings with little fuel.

use std::cmp::Ordering;

use crate::{Malformed, Moment};

/// The bytes that are not read yet.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (first, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*first)
    }

    #[inline(always)]
    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_le_bytes)
    }

    #[inline(always)]
    pub(crate) fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_le_bytes)
    }

    #[inline(always)]
    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_le_bytes)
    }

    #[inline(always)]
    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_le_bytes)
    }

    #[inline(always)]
    pub(crate) fn i64(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_le_bytes)
    }

    #[inline(always)]
    pub(crate) fn moment(&mut self) -> Result<Moment, Malformed> {
        Ok(Moment { version: self.u64()?, time_ms: self.i64()? })
    }

    /// Reads a byte string of at most `limit` bytes.
    #[inline(always)]
    pub(crate) fn bytes(&mut self, limit: usize) -> Result<&'a [u8], Malformed> {
        let length = usize::from(self.u16()?);
        let (first, rest) =
            self.0.split_at_checked(length).filter(|_| length <= limit).ok_or(Malformed)?;
        self.0 = rest;
        Ok(first)
    }

    /// Checks that everything was read.
    pub(crate) fn finish(self) -> Result<(), Malformed> {
        if self.0.is_empty() { Ok(()) } else { Err(Malformed) }
    }
}

/// Appends a byte string. The limits of the formats keep it below 64 KiB.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u16).to_le_bytes());
    out.extend_from_slice(bytes);
}

pub(crate) fn put_moment(out: &mut Vec<u8>, moment: Moment) {
    out.extend_from_slice(&moment.version.to_le_bytes());
    out.extend_from_slice(&moment.time_ms.to_le_bytes());
}

/// Orders byte strings by their length, then by words. In WebAssembly, the usual comparison takes
/// one byte at a time.
pub(crate) fn compare(mut left: &[u8], mut right: &[u8]) -> Ordering {
    if left.len() != right.len() {
        return left.len().cmp(&right.len());
    }

    while let (Some(one), Some(other)) = (left.split_first_chunk(), right.split_first_chunk()) {
        let order = u64::from_le_bytes(*one.0).cmp(&u64::from_le_bytes(*other.0));
        if order.is_ne() {
            return order;
        }
        left = one.1;
        right = other.1;
    }
    left.cmp(right)
}
