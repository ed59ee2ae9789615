//! [`Losses`]: when values of one key were replaced by edits that hadn't seen them.
//!
//! A device asks whether its own value was among them, and may ask much later. So a key keeps its
//! latest losses, and the oldest of them stands for all earlier ones. A device therefore never
//! misses a conflict; after many of them on one key it may report one that wasn't its own.

use std::borrow::Cow;

use crate::{Malformed, bytes::Reader};

/// Losses that a key remembers.
const LOSSES_MAX: usize = 3;

/// Size of a stored loss: its version, and its run.
const LOSS_BYTES: usize = 12;

/// A value that was replaced by an edit that hadn't seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The version of the document that has replaced it.
    pub version: u64,
    /// The low half of the id of the run that had made it; 0 if that may be any run.
    pub run: u32,
}

/// The latest losses of one key in their stored form, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses<'a>(pub(crate) Cow<'a, [u8]>);

impl<'a> Losses<'a> {
    #[inline(always)]
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.bytes(LOSSES_MAX * LOSS_BYTES).map(|bytes| Self(bytes.into()))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Loss> {
        self.0.chunks_exact(LOSS_BYTES).filter_map(|record| {
            let mut reader = Reader(record);
            Some(Loss { version: reader.u64().ok()?, run: reader.u32().ok()? })
        })
    }

    /// Returns these losses and a later one.
    pub(crate) fn with(&self, loss: Loss) -> Self {
        let is_full = self.0.len() == LOSSES_MAX * LOSS_BYTES;
        let kept = if is_full { &self.0[LOSS_BYTES..] } else { &self.0[..] };

        let mut bytes = [kept, &loss.version.to_le_bytes(), &loss.run.to_le_bytes()].concat();
        if is_full {
            // The oldest one that is left now stands for the dropped one, too.
            bytes[size_of::<u64>()..LOSS_BYTES].fill(0);
        }
        Self(bytes.into())
    }
}
