//! [`GroupRecord`] and [`SettingsRecord`]: the records of a group and of a resource, with their
//! long lists left encoded.
//!
//! A call needs few of a thousand names, and decoding all would use up its fuel. The bytes are
//! those of [`Group`] and [`Settings`]. Not here: limits on the lists, which the recipe checks.

use core::{cell::OnceCell, ops::Range};

use super::{
    Group, Settings,
    codec::{Malformed, Reader, Writer},
};

/// One of the lists of names in a group's record, in the order in which they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Names {
    /// [`Group::resources`]
    Resources,
    /// [`Group::zones`]
    Zones,
    /// [`Group::tags`]
    Tags,
    /// [`Group::dimensions`]
    Dimensions,
}

impl Names {
    const ALL: [Names; 4] = [Names::Resources, Names::Zones, Names::Tags, Names::Dimensions];
}

/// The record of a group.
#[derive(Debug)]
pub struct GroupRecord {
    /// The group without its lists of names.
    pub head: Group,
    bytes: Vec<u8>,
    head_bytes: usize,
    /// For each list, where its names begin and where the list ends. A list is indexed when it is
    /// first used.
    offsets: [OnceCell<Vec<usize>>; 4],
    are_names_changed: bool,
}

/// Returns the number at an offset, or 0 if the bytes end before it.
fn word_at(bytes: &[u8], at: usize) -> usize {
    bytes
        .get(at..)
        .and_then(<[u8]>::first_chunk)
        .map_or(0, |four| u32::from_le_bytes(*four) as usize)
}

/// Returns the eight bytes at an offset as a number, or 0 if the bytes end before.
#[inline(always)]
fn long_at(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..at + 8).and_then(|eight| eight.try_into().ok()).map_or(0, u64::from_le_bytes)
}

/// Returns whether two names are equal. It compares many bytes at a time, and the end first, where
/// names usually differ. In WebAssembly, `==` compares single bytes.
#[inline(always)]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() {
        return false;
    }
    let Some(last) = one.len().checked_sub(8) else {
        return one.iter().zip(other).all(|(a, b)| a == b);
    };

    let difference = |one: &[u8], other: &[u8], at: usize| long_at(one, at) ^ long_at(other, at);
    let is_same_block = |(a, b): (&[u8], &[u8])| {
        difference(a, b, 0) | difference(a, b, 8) | difference(a, b, 16) | difference(a, b, 24) == 0
    };
    difference(one, other, last) == 0
        && one.chunks_exact(32).zip(other.chunks_exact(32)).all(is_same_block)
        && (one.len() / 32 * 4..one.len() / 8).all(|word| difference(one, other, 8 * word) == 0)
}

/// Returns a hash of all bytes of a name.
#[inline(always)]
fn hash(name: &[u8]) -> u64 {
    let mix =
        |hash: u64, word: u64| (hash.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let last = match name.len().checked_sub(8) {
        Some(last) => long_at(name, last),
        None => name.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte)),
    };
    mix(name.chunks_exact(8).fold(0, |hash, eight| mix(hash, long_at(eight, 0))), last)
}

impl GroupRecord {
    /// Decodes everything except the names.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn decode(bytes: Vec<u8>) -> Result<GroupRecord, Malformed> {
        let mut from = Reader(&bytes);
        let head = Group::read_head(&mut from)?;
        let head_bytes = bytes.len() - from.0.len();

        Ok(GroupRecord {
            head,
            bytes,
            head_bytes,
            offsets: Default::default(),
            are_names_changed: false,
        })
    }

    /// Returns the size of the record in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the offset of the number with which a list begins.
    fn start(&self, list: Names) -> usize {
        match (list as usize).checked_sub(1) {
            None => self.head_bytes,
            Some(previous) => {
                self.offsets(Names::ALL[previous]).last().copied().unwrap_or_default()
            }
        }
    }

    fn offsets(&self, list: Names) -> &[usize] {
        self.offsets[list as usize].get_or_init(|| {
            let start = self.start(list);
            let count = word_at(&self.bytes, start).min(self.bytes.len() / 4);

            let mut at = start + 4;
            let mut offsets = Vec::with_capacity(count + 8);
            offsets.push(at);
            offsets.extend((0..count).map(|_| {
                at = at
                    .saturating_add(word_at(&self.bytes, at))
                    .saturating_add(4)
                    .min(self.bytes.len());
                at
            }));
            offsets
        })
    }

    /// Returns the number of names in a list, including empty ones.
    #[must_use]
    pub fn count(&self, list: Names) -> usize {
        self.offsets(list).len() - 1
    }

    /// Returns the length of all names in a list together, in bytes.
    #[must_use]
    pub fn name_bytes(&self, list: Names) -> usize {
        let offsets = self.offsets(list);
        (offsets[offsets.len() - 1] - offsets[0]).saturating_sub(4 * self.count(list))
    }

    /// Returns the name at a position, or an empty one if there is none.
    #[must_use]
    pub fn name(&self, list: Names, position: usize) -> &str {
        let bytes = match self.offsets(list).get(position..) {
            Some([start, end, ..]) => self.bytes.get(start + 4..*end),
            _ => None,
        };
        bytes.and_then(|bytes| core::str::from_utf8(bytes).ok()).unwrap_or_default()
    }

    /// Returns the position of the first name that equals this one.
    #[must_use]
    pub fn position(&self, list: Names, name: &str) -> Option<usize> {
        self.position_from(list, 0, name)
    }

    /// Does the same for the names from a position on.
    #[must_use]
    pub fn position_from(&self, list: Names, first: usize, name: &str) -> Option<usize> {
        let length = name.len() + 4;
        let found = self.offsets(list).get(first..)?.windows(2).position(|ends| {
            ends[1] - ends[0] == length
                && is_same(&self.bytes[ends[0] + 4..ends[1]], name.as_bytes())
        });
        found.map(|found| first + found)
    }

    /// Returns the positions of several names, in a single pass over the list.
    #[must_use]
    pub fn positions(&self, list: Names, names: &[&str]) -> Vec<Option<usize>> {
        let mut positions = vec![None; names.len()];
        if names.is_empty() {
            return positions;
        }

        // The first bits of its hash rule out most names of the list.
        let hashes: Vec<u64> = names.iter().map(|name| hash(name.as_bytes())).collect();
        let mut is_wanted = [false; 1024];
        hashes.iter().for_each(|hash| is_wanted[(hash >> 54) as usize] = true);

        for (position, ends) in self.offsets(list).windows(2).enumerate() {
            let known = self.bytes.get(ends[0] + 4..ends[1]).unwrap_or_default();
            let known_hash = hash(known);
            if !is_wanted[(known_hash >> 54) as usize] {
                continue;
            }
            for (at, _) in hashes.iter().enumerate().filter(|(_, hash)| **hash == known_hash) {
                if positions[at].is_none() && is_same(names[at].as_bytes(), known) {
                    positions[at] = Some(position);
                }
            }
        }
        positions
    }

    /// Replaces the name at a position. If the list ends before it, the name is appended.
    pub fn set_name(&mut self, list: Names, position: usize, name: &str) {
        let start = self.start(list);
        let count = self.count(list);
        let position = position.min(count);
        let begin = self.offsets(list)[position];
        let end = self.offsets(list).get(position + 1).copied().unwrap_or(begin);

        let mut encoded = Writer::default();
        encoded.text(name);
        replace(&mut self.bytes, begin..end, &encoded.0);
        let count = count.max(position + 1) as u32;
        self.bytes[start..start + 4].copy_from_slice(&count.to_le_bytes());
        self.are_names_changed = true;

        // What follows the name has moved.
        let new_end = begin + encoded.0.len();
        if let Some(offsets) = self.offsets[list as usize].get_mut() {
            if position + 1 == offsets.len() {
                offsets.push(end);
            }
            offsets[position + 1..].iter_mut().for_each(|offset| *offset = *offset - end + new_end);
        }
        for later in &mut self.offsets[list as usize + 1..] {
            later.take();
        }
    }

    /// Returns the encoded record, or `None` if nothing has changed.
    #[must_use]
    pub fn into_changed(mut self) -> Option<Vec<u8>> {
        let mut head = Writer::default();
        self.head.write_head(&mut head);
        if !self.are_names_changed && is_same(&head.0, &self.bytes[..self.head_bytes]) {
            return None;
        }

        replace(&mut self.bytes, 0..self.head_bytes, &head.0);
        Some(self.bytes)
    }
}

/// Replaces a range of bytes. `Vec::splice` would do it byte by byte.
fn replace(bytes: &mut Vec<u8>, range: Range<usize>, with: &[u8]) {
    let old_length = bytes.len();
    let new_length = old_length - range.len() + with.len();
    if new_length != old_length {
        bytes.resize(old_length.max(new_length), 0);
        bytes.copy_within(range.end..old_length, range.start + with.len());
        bytes.truncate(new_length);
    }

    bytes[range.start..range.start + with.len()].copy_from_slice(with);
}

/// The record of a resource.
#[derive(Clone, Debug)]
pub struct SettingsRecord {
    /// The settings without pins, states and config.
    pub head: Settings,
    bytes: Vec<u8>,
    pins_at: usize,
}

impl SettingsRecord {
    /// Decodes everything before the pins.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn decode(bytes: Vec<u8>) -> Result<SettingsRecord, Malformed> {
        let mut from = Reader(&bytes);
        let head = Settings::read_head(&mut from)?;
        let pins_at = bytes.len() - from.0.len();
        from.word()?;

        Ok(SettingsRecord { head, bytes, pins_at })
    }

    /// Returns the size of the record in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of pins.
    #[must_use]
    pub fn pin_count(&self) -> usize {
        word_at(&self.bytes, self.pins_at)
    }

    /// Returns the pins in order: the partition and the member's id.
    pub fn pins(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut from = Reader(&self.bytes[self.pins_at + 4..]);
        (0..self.pin_count()).map_while(move |_| Some((from.word().ok()?, from.bytes().ok()?)))
    }

    /// Returns the offset after the pins of all partitions below this one.
    fn end_of_pins_below(&self, partition: u64) -> usize {
        let before = self.pins().take_while(|(pinned, _)| u64::from(*pinned) < partition);
        self.pins_at + 4 + before.map(|(_, id)| 8 + id.len()).sum::<usize>()
    }

    /// Returns all settings except the pins.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn without_pins(&self) -> Result<Settings, Malformed> {
        let mut settings = self.head.clone();
        settings.read_tail(&mut Reader(&self.bytes[self.end_of_pins_below(u64::MAX)..]))?;
        Ok(settings)
    }

    /// Encodes other settings with the pins of this record.
    #[must_use]
    pub fn encode_with(&self, settings: &Settings) -> Vec<u8> {
        let mut out = Writer(Vec::with_capacity(self.bytes.len() + settings.config.len() + 2048));
        settings.write_head(&mut out);
        out.0.extend_from_slice(&self.bytes[self.pins_at..self.end_of_pins_below(u64::MAX)]);
        settings.write_tail(&mut out);
        out.0
    }

    /// Encodes the record with a partition pinned to a member, or to none.
    #[must_use]
    pub fn encode_with_pin(&self, partition: u32, id: Option<&str>) -> Vec<u8> {
        let begin = self.end_of_pins_below(u64::from(partition));
        let end = self.end_of_pins_below(u64::from(partition) + 1);
        let count = self.pin_count() - usize::from(begin < end) + usize::from(id.is_some());

        let mut out = Writer(Vec::with_capacity(self.bytes.len() + 256));
        out.0.extend_from_slice(&self.bytes[..self.pins_at]);
        out.word(count as u32);
        out.0.extend_from_slice(&self.bytes[self.pins_at + 4..begin]);
        if let Some(id) = id {
            out.word(partition);
            out.text(id);
        }
        out.0.extend_from_slice(&self.bytes[end..]);
        out.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::tests::Random;

    #[test]
    fn names_that_are_changed_in_place_give_the_bytes_of_the_decoded_group() {
        for seed in 0..200 {
            let mut random = Random(seed);
            let mut group = Group::default();
            let mut record = GroupRecord::decode(group.encode()).expect("a group");
            for step in 0..30 {
                let list = Names::ALL[random.below(4) as usize];
                let mut name = "n".repeat([0, 3, 8, 13, 32, 45, 70][random.below(7) as usize]);
                if random.below(2) == 0 {
                    name.insert(random.below(name.len() as u64 + 1) as usize, '0');
                }
                let names = match list {
                    Names::Resources => &mut group.resources,
                    Names::Zones => &mut group.zones,
                    Names::Tags => &mut group.tags,
                    Names::Dimensions => &mut group.dimensions,
                };
                let known = names.iter().position(|known| *known == name);
                assert_eq!(
                    (record.position(list, &name), record.positions(list, &["?", &name])),
                    (known, vec![None, known])
                );

                let position = random.below(names.len() as u64 + 1) as usize;
                names.resize(names.len().max(position + 1), String::new());
                names[position].clone_from(&name);
                record.set_name(list, position, &name);
                assert_eq!(record.name(list, position), name, "seed {seed}, step {step}");
                assert_eq!(record.name_bytes(list), names.iter().map(String::len).sum::<usize>());
            }

            group.tally = vec![7; random.below(10) as usize];
            record.head.tally.clone_from(&group.tally);
            assert_eq!(record.into_changed(), Some(group.encode()));
            assert_eq!(GroupRecord::decode(group.encode()).expect("a group").into_changed(), None);
        }
    }

    #[test]
    fn pins_that_are_changed_in_place_give_the_bytes_of_the_decoded_settings() {
        let mut random = Random(1);
        let mut settings = Settings {
            states: vec![("leader".into(), 1)],
            config: b"{}".into(),
            ..Settings::default()
        };
        for _ in 0..300 {
            let record = SettingsRecord::decode(settings.encode()).expect("settings");
            assert_eq!(
                record.encode_with(&record.without_pins().expect("settings")),
                settings.encode()
            );

            let partition = random.below(12) as u32;
            let id = Some("m".repeat(random.below(4) as usize)).filter(|id| !id.is_empty());
            settings.pins.retain(|(pinned, _)| *pinned != partition);
            settings.pins.extend(id.clone().map(|id| (partition, id)));
            settings.pins.sort();
            assert_eq!(record.encode_with_pin(partition, id.as_deref()), settings.encode());
        }
    }
}
