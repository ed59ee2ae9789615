//! Protobuf's fields: their sizes, and how they are written and read in a known order.
//!
//! Not here: which fields a message has.

use bytes::{Bytes, BytesMut};

/// Returns the key of a field that is a number.
pub(super) const fn number_key(field: u8) -> u8 {
    field << 3
}

/// Returns the key of a field that begins with its length.
pub(super) const fn length_key(field: u8) -> u8 {
    field << 3 | 2
}

/// The only field of the message `Data`.
const DATA_BYTES: u8 = length_key(1);

pub(super) fn to_zigzag(number: i32) -> u64 {
    ((number << 1) ^ (number >> 31)).cast_unsigned().into()
}

/// Returns `None` if the number has more than 32 bits.
pub(super) fn from_zigzag(number: u64) -> Option<i32> {
    u32::try_from(number)
        .ok()
        .map(|number| (number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}

fn varint_size(number: u64) -> usize {
    // The same as `ilog2 / 7 + 1`, without a division.
    ((number | 1).ilog2() as usize * 9 + 73) / 64
}

/// Returns the size of a field with this number.
pub(super) fn number_size(number: u64) -> usize {
    if number == 0 { 0 } else { 1 + varint_size(number) }
}

/// Returns the size of a field whose content has this size.
pub(super) fn field_size(content: usize) -> usize {
    1 + varint_size(content as u64) + content
}

/// Returns the size of a field that is an optional `Data`.
pub(super) fn data_size(data: Option<&[u8]>) -> usize {
    data.map_or(0, |data| field_size(if data.is_empty() { 0 } else { field_size(data.len()) }))
}

/// Writes fields into space of their exact size. The methods are always inlined, so that the
/// position stays in a register.
pub(super) struct Writer<'a> {
    space: &'a mut [u8],
    at: usize,
}

impl<'a> Writer<'a> {
    /// Appends a field whose content has this size, and returns the writer of that content.
    #[inline(always)]
    pub(super) fn append(key: u8, content: usize, out: &'a mut BytesMut) -> Self {
        let at = out.len();
        out.resize(at + field_size(content), 0);
        let mut writer = Self { space: out, at };
        writer.length(key, content);
        writer
    }

    #[inline(always)]
    fn put(&mut self, key: u8, mut number: u64) {
        self.byte(key);
        while number >= 0x80 {
            self.byte(number as u8 | 0x80);
            number >>= 7;
        }
        self.byte(number as u8);
    }

    #[inline(always)]
    fn byte(&mut self, byte: u8) {
        self.space[self.at] = byte;
        self.at += 1;
    }

    /// Adds a number. Protobuf leaves out zeros.
    #[inline(always)]
    pub(super) fn number(&mut self, key: u8, number: u64) {
        if number != 0 {
            self.put(key, number);
        }
    }

    /// Begins a field whose content follows.
    #[inline(always)]
    pub(super) fn length(&mut self, key: u8, length: usize) {
        self.put(key, length as u64);
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self, key: u8, bytes: &[u8]) {
        self.length(key, bytes.len());
        self.space[self.at..][..bytes.len()].copy_from_slice(bytes);
        self.at += bytes.len();
    }

    /// Adds an optional `Data`.
    #[inline(always)]
    pub(super) fn data(&mut self, key: u8, data: Option<&[u8]>) {
        match data {
            None => {}
            Some([]) => self.length(key, 0),
            Some(data) => {
                self.length(key, field_size(data.len()));
                self.bytes(DATA_BYTES, data);
            }
        }
    }
}

/// Reads fields in the expected order. `None`: the bytes are something else. The methods are always
/// inlined, so that the position stays in registers.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn is_at(&self, key: u8) -> bool {
        self.0.first() == Some(&key)
    }

    /// Reads the number after the next key. It has at most 63 bits, so it can't overflow.
    #[inline(always)]
    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        let mut rest = self.0.get(1..)?;
        for at in 0..9 {
            let byte = *rest.split_off_first()?;
            number |= u64::from(byte & 0x7f) << (7 * at);
            if byte < 0x80 {
                self.0 = rest;
                return Some(number);
            }
        }
        None
    }

    /// Reads a number; 0 if another field is next.
    #[inline(always)]
    pub(super) fn number(&mut self, key: u8) -> Option<u64> {
        if self.is_at(key) { self.varint() } else { Some(0) }
    }

    #[inline(always)]
    pub(super) fn field(&mut self, key: u8) -> Option<Self> {
        let length = self.is_at(key).then(|| self.varint())??;
        let (content, rest) = self.0.split_at_checked(length.try_into().ok()?)?;
        self.0 = rest;
        Some(Self(content))
    }

    #[inline(always)]
    pub(super) fn last_field(mut self, key: u8) -> Option<Self> {
        self.field(key).filter(|_| self.0.is_empty())
    }

    /// Reads an optional `Data`, and copies its bytes.
    #[inline(always)]
    pub(super) fn data(&mut self, key: u8) -> Option<Option<Bytes>> {
        if !self.is_at(key) {
            return Some(None);
        }
        Some(Some(match self.field(key)? {
            Reader([]) => Bytes::new(),
            field => Bytes::copy_from_slice(field.last_field(DATA_BYTES)?.0),
        }))
    }

    /// Returns `None` if more fields follow.
    pub(super) fn end(self) -> Option<()> {
        self.0.is_empty().then_some(())
    }

    pub(super) fn into_text(self) -> Option<&'a str> {
        str::from_utf8(self.0).ok()
    }
}

/// Reads the items at the beginning of a frame, as long as they have this key and `read` accepts
/// them. Returns them, and the rest of the frame.
#[inline]
pub(super) fn read_first<'a, T>(
    frame: &'a [u8],
    key: u8,
    read: impl Fn(Reader<'a>) -> Option<T>,
) -> (Vec<T>, &'a [u8]) {
    let mut items = Vec::new();
    let mut rest = frame;
    let mut reader = Reader(frame);
    while let Some(item) = reader.field(key).and_then(&read) {
        if items.is_empty() {
            // Items in a frame tend to have the same size. A wrong estimate must not take much
            // memory.
            items.reserve_exact((frame.len() / (frame.len() - reader.0.len()) + 1).min(256));
        }
        items.push(item);
        rest = reader.0;
    }
    (items, rest)
}
