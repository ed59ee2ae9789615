//! [`Document::merge`]: applies the changes of a request, each at most once.
//!
//! A `set` or `remove` wins if its device had seen the key's present value, or has made that value
//! itself. Otherwise the later edit wins. The other edits never conflict. A change that loses or is
//! refused changes no key, and its outcome is recorded for the device. A value that is replaced
//! by an edit that hasn't seen it is recorded as a loss of its key.

use std::borrow::Cow;

use crate::{
    Change, DOCUMENT_MAX_BYTES, Document, Edit, Entry, KEYS_MAX, Kind, Loss, Moment, Outcome,
    Request, SEARCHED_MAX_BYTES, VALUE_MAX_BYTES, bytes::compare, values,
};

/// By how much the ages of two edits of one device may be wrong, in ms, if the app was restarted
/// between them. An edit that is older by more comes from a copy of the store.
const SAME_DEVICE_TOLERANCE_MS: i64 = 60_000;

/// A value that a change is about to store. Values are canonical JSON.
#[derive(Clone, Copy, Debug)]
pub struct Proposal<'a> {
    /// The number of the change.
    pub number: u64,
    /// The key, in UTF-8.
    pub key: &'a [u8],
    /// The present value, if there is one.
    pub present: Option<&'a [u8]>,
    /// The new value; `None` if the key is removed.
    pub value: Option<&'a [u8]>,
}

/// What an app's rules say about a [`Proposal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The value is stored.
    Accept,
    /// The whole change is refused.
    Refuse,
    /// This canonical JSON is stored instead.
    Replace(Vec<u8>),
}

/// Why an edit ends its change.
enum Stop {
    Outcome(Outcome),
    /// The call may search no more lists.
    Budget,
}

impl From<Outcome> for Stop {
    fn from(outcome: Outcome) -> Self {
        Self::Outcome(outcome)
    }
}

/// How to take back one edit.
enum Undo<'a> {
    Replaced(usize, Entry<'a>),
    Inserted { position: usize },
}

/// The state of one merge.
struct Merge<'m, 'a> {
    document: &'m mut Document<'a>,
    review: &'m mut dyn FnMut(Proposal<'_>) -> Verdict,
    version: u64,
    run: u32,
    device: u32,
    /// Number and size of the keys that have a value.
    keys: usize,
    bytes: usize,
    searchable_bytes: usize,
    undo: Vec<Undo<'a>>,
}

impl<'a> Document<'a> {
    /// Applies the changes that the document hasn't handled yet, as many as fit into one call, and
    /// at least one. `review` sees each new value. Returns whether the document has changed.
    pub fn merge(
        &mut self,
        request: &Request<'a>,
        now: Moment,
        review: &mut dyn FnMut(Proposal<'_>) -> Verdict,
    ) -> bool {
        if self.uncertain(request).is_some() {
            return false;
        }
        let mut last = self.last_number(request).unwrap_or(0);

        let mut merge = Merge {
            document: self,
            review,
            version: now.version,
            run: request.run as u32,
            device: request.device as u32,
            keys: 0,
            bytes: 0,
            searchable_bytes: SEARCHED_MAX_BYTES,
            undo: Vec::new(),
        };
        merge.measure();

        let mut handled = Vec::new();
        for change in &request.changes {
            if change.number <= last {
                continue;
            }
            let outcome = match merge.change(change) {
                Ok(()) => None,
                Err(Stop::Outcome(outcome)) => Some(outcome),
                Err(Stop::Budget) if handled.is_empty() => Some(Outcome::Limit),
                // The device sends it again.
                Err(Stop::Budget) => break,
            };
            handled.push((change.number, outcome));
            last = change.number;
        }

        if handled.is_empty() {
            return false;
        }
        self.record(request, &handled, now);
        self.prune();
        true
    }
}

impl<'a> Merge<'_, 'a> {
    fn measure(&mut self) {
        for entry in self.document.entries.iter().filter(|entry| !entry.value.is_empty()) {
            self.keys += 1;
            self.bytes += entry.key.len() + entry.value.len();
        }
    }

    /// Applies all edits of a change, or none.
    fn change(&mut self, change: &Change<'a>) -> Result<(), Stop> {
        if let Some(outcome) = change.refused {
            return Err(outcome.into());
        }
        let size_before = (self.keys, self.bytes);
        self.undo.clear();

        let mut result = change.edits.iter().try_for_each(|edit| self.edit(change, edit));
        if result.is_ok() && (self.keys > KEYS_MAX || self.bytes > DOCUMENT_MAX_BYTES) {
            result = Err(Outcome::Limit.into());
        }

        if result.is_err() {
            (self.keys, self.bytes) = size_before;
            while let Some(undo) = self.undo.pop() {
                match undo {
                    Undo::Replaced(index, entry) => self.document.entries[index] = entry,
                    Undo::Inserted { position } => {
                        self.document.order.remove(position);
                        self.document.entries.pop();
                    }
                }
            }
        }
        result
    }

    fn edit(&mut self, change: &Change<'a>, edit: &Edit<'a>) -> Result<(), Stop> {
        let position = self.document.position(edit.key);
        // A key without an entry may have been removed long ago.
        let absent = Entry { edited: self.document.pruned, ..Entry::default() };
        let present = match position {
            Ok(position) => &self.document.entries[usize::from(self.document.order[position])],
            Err(_) => &absent,
        };

        let Moment { version, time_ms } = present.edited;
        let has_seen = version <= change.base || present.run != 0 && present.run == self.run;
        // An earlier run of this device has made the value, or else a copy of its store.
        let follows_own = present.device != 0
            && present.device == self.device
            && change.time_ms.saturating_add(SAME_DEVICE_TOLERANCE_MS) >= time_ms;
        let replaces = matches!(edit.kind, Kind::Set | Kind::Remove);

        let mut losses = present.losses.clone();
        let mut is_author = has_seen || replaces;
        if replaces && !has_seen {
            let is_older = change.time_ms < time_ms && !follows_own;
            match (is_older, compare(&present.value, edit.value).is_eq()) {
                (true, false) => return Err(Outcome::Conflict.into()),
                (false, false) => {
                    losses = losses.with(Loss { version: self.version, run: present.run });
                }
                // Two runs have chosen this value, so its loss concerns both.
                (false, true) => is_author = false,
                (true, true) => {
                    let shared = Entry { key: edit.key, run: 0, ..present.clone() };
                    self.store(position, shared);
                    return Ok(());
                }
            }
        }

        let mut value = new_value(&present.value, edit, &mut self.searchable_bytes)?;
        let proposal = Proposal {
            number: change.number,
            key: edit.key,
            present: Some(&*present.value).filter(|value| !value.is_empty()),
            value: Some(&*value).filter(|value| !value.is_empty()),
        };
        match (self.review)(proposal) {
            Verdict::Accept => {}
            Verdict::Refuse => return Err(Outcome::Refused.into()),
            Verdict::Replace(other) => value = other.into(),
        }
        if value.len() > VALUE_MAX_BYTES {
            return Err(Outcome::Limit.into());
        }

        // A value that has parts of other devices must not count as this device's own.
        let time_ms = if version == 0 { change.time_ms } else { change.time_ms.max(time_ms) };
        let entry = Entry {
            key: edit.key,
            value,
            edited: Moment { version: self.version, time_ms },
            run: if is_author { self.run } else { 0 },
            device: if is_author || replaces || follows_own { self.device } else { 0 },
            losses,
        };
        self.store(position, entry);
        Ok(())
    }

    fn store(&mut self, position: Result<usize, usize>, entry: Entry<'a>) {
        if !entry.value.is_empty() {
            self.keys += 1;
            self.bytes += entry.key.len() + entry.value.len();
        }

        match position {
            Ok(position) => {
                let index = usize::from(self.document.order[position]);
                let old = std::mem::replace(&mut self.document.entries[index], entry);
                if !old.value.is_empty() {
                    self.keys -= 1;
                    self.bytes -= old.key.len() + old.value.len();
                }
                self.undo.push(Undo::Replaced(index, old));
            }
            Err(position) => {
                self.document.order.insert(position, self.document.entries.len() as u16);
                self.document.entries.push(entry);
                self.undo.push(Undo::Inserted { position });
            }
        }
    }
}

/// Returns the value of a key after an edit; no bytes if it has none.
fn new_value<'a>(
    present: &[u8],
    edit: &Edit<'a>,
    searchable_bytes: &mut usize,
) -> Result<Cow<'a, [u8]>, Stop> {
    let start = if present.is_empty() { edit.initial } else { present };
    let change_list = match edit.kind {
        Kind::Set | Kind::Remove => return Ok(edit.value.into()),
        Kind::Increment => return Ok(values::increment(start, edit.value)?.into()),
        Kind::Add => values::add,
        Kind::Discard => values::discard,
    };

    *searchable_bytes = searchable_bytes.checked_sub(start.len()).ok_or(Stop::Budget)?;
    let unchanged = || if start.is_empty() { b"[]".to_vec() } else { start.to_vec() };
    Ok(change_list(start, edit.value)?.unwrap_or_else(unchanged).into())
}
