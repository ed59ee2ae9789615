//! [`Request`]: the arguments of the recipe's method `sync`, and their binary format.
//!
//! JSON would cost more fuel than a call has. The format is frozen; its first byte is its version.

use crate::{
    EDITS_MAX, KEY_MAX_BYTES, Malformed, REQUEST_MAX_BYTES, VALUE_MAX_BYTES,
    bytes::{Reader, put_bytes},
};

const FORMAT: u8 = 1;

/// Greatest length of the name of an app's or a user's znode, in bytes.
const NAME_MAX_BYTES: usize = 1024;

/// What an edit does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Replaces the value.
    Set = 0,
    /// Removes the key.
    Remove = 1,
    /// Appends the value to a list, unless the list has it.
    Add = 2,
    /// Removes the value from a list.
    Discard = 3,
    /// Adds the value to a whole number.
    Increment = 4,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Set, Self::Remove, Self::Add, Self::Discard, Self::Increment];
}

/// Why a change was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Another device has edited one of its keys later.
    Conflict = 1,
    /// A value, the document or the change itself would be beyond a limit.
    Limit = 2,
    /// The key's value is no list or no whole number, or the change is malformed.
    Invalid = 3,
    /// The schema or the app's recipe has refused a value.
    Refused = 4,
}

impl Outcome {
    /// Returns the outcome with this number in the formats.
    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        let all = [Self::Conflict, Self::Limit, Self::Invalid, Self::Refused];
        all.into_iter().find(|outcome| *outcome as u8 == byte)
    }
}

/// An edit of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edit<'a> {
    /// What it does.
    pub kind: Kind,
    /// The key, in UTF-8.
    pub key: &'a [u8],
    /// Canonical JSON; empty for `Remove`.
    pub value: &'a [u8],
    /// The list or number to begin with if the key has no value; empty for `[]` or 0.
    pub initial: &'a [u8],
}

/// Edits that are applied together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change<'a> {
    /// Greater than the number of each earlier change of the device.
    pub number: u64,
    /// The version of the document that the device had when the user made the change.
    pub base: u64,
    /// A version of the document that certainly didn't contain the change; at least `base`.
    pub checked: u64,
    /// When the user made the change, in the cluster's replicated time.
    pub time_ms: i64,
    /// Set if the node has refused the change. Then only this outcome is recorded.
    pub refused: Option<Outcome>,
    /// The edits, in order.
    pub edits: Vec<Edit<'a>>,
}

/// The changes that one run of an app has made on a device, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request<'a> {
    /// The name of the app's znode.
    pub app: &'a str,
    /// The name of the user's znode.
    pub user: &'a str,
    /// The version of the document that the device has; 0 if it has none.
    pub version: u64,
    /// If set, nothing is merged unless the document has this version.
    pub expected: Option<u64>,
    /// The id of the device's store.
    pub device: u64,
    /// The id that the device drew when the app opened the store. Copies of a store share only the
    /// changes of runs before the copy, so equal numbers of one run are the same change.
    pub run: u64,
    /// The changes.
    pub changes: Vec<Change<'a>>,
}

impl<'a> Request<'a> {
    /// Whether the device's document was erased. `created` is the version at which the present
    /// document was created; `None` if there is none.
    pub fn is_erased(&self, created: Option<u64>) -> bool {
        self.version != 0 && created.is_none_or(|created| created > self.version)
    }

    /// Returns the bytes of a request that is within the limits.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT, u8::from(self.expected.is_some()), self.changes.len() as u8];
        put_bytes(&mut out, self.app.as_bytes());
        put_bytes(&mut out, self.user.as_bytes());
        for number in [self.version, self.expected.unwrap_or(0), self.device, self.run] {
            out.extend_from_slice(&number.to_le_bytes());
        }

        for change in &self.changes {
            for number in [change.number, change.base, change.checked] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            out.extend_from_slice(&change.time_ms.to_le_bytes());
            out.push(change.refused.map_or(0, |outcome| outcome as u8));
            out.push(change.edits.len() as u8);

            for edit in &change.edits {
                out.push(edit.kind as u8);
                for bytes in [edit.key, edit.value, edit.initial] {
                    put_bytes(&mut out, bytes);
                }
            }
        }
        out
    }

    /// Decodes a request.
    ///
    /// Errors: another format, or a request beyond the limits.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        if reader.u8()? != FORMAT {
            return Err(Malformed);
        }
        let has_expected = reader.u8()? != 0;
        let count = usize::from(reader.u8()?);
        let mut name = || std::str::from_utf8(reader.bytes(NAME_MAX_BYTES)?).or(Err(Malformed));

        let mut request = Self {
            app: name()?,
            user: name()?,
            version: reader.u64()?,
            expected: Some(reader.u64()?).filter(|_| has_expected),
            device: reader.u64()?,
            run: reader.u64()?,
            changes: Vec::with_capacity(count),
        };

        let mut edits_left = EDITS_MAX;
        for _ in 0..count {
            request.changes.push(change(&mut reader, &mut edits_left)?);
        }
        reader.finish()?;

        let edits = request.changes.iter().flat_map(|change| &change.edits);
        let size: usize =
            edits.map(|edit| edit.key.len() + edit.value.len() + edit.initial.len()).sum();
        if count > EDITS_MAX || size > REQUEST_MAX_BYTES { Err(Malformed) } else { Ok(request) }
    }
}

fn change<'a>(reader: &mut Reader<'a>, edits_left: &mut usize) -> Result<Change<'a>, Malformed> {
    let mut change = Change {
        number: reader.u64()?,
        base: reader.u64()?,
        checked: reader.u64()?,
        time_ms: reader.i64()?,
        refused: Outcome::from_byte(reader.u8()?),
        edits: Vec::new(),
    };

    let count = usize::from(reader.u8()?);
    *edits_left = edits_left.checked_sub(count).ok_or(Malformed)?;
    change.edits.reserve_exact(count);
    for _ in 0..count {
        let edit = Edit {
            kind: *Kind::ALL.get(usize::from(reader.u8()?)).ok_or(Malformed)?,
            key: reader.bytes(KEY_MAX_BYTES)?,
            value: reader.bytes(VALUE_MAX_BYTES)?,
            initial: reader.bytes(VALUE_MAX_BYTES)?,
        };
        if edit.key.is_empty() || edit.value.is_empty() != (edit.kind == Kind::Remove) {
            return Err(Malformed);
        }
        change.edits.push(edit);
    }
    Ok(change)
}
