//! Overwrites the header `:authority` in the bytes that an HTTP/2 client sends.
//!
//! etcd's Go client 3.5.0 puts its list of endpoints there, such as `#initially=[a:2379;b:2379]`,
//! and the HTTP/2 library refuses that. No service reads the header, so each literal value becomes
//! as many plain letters as it had encoded bytes. Clients compress a value only if it gets shorter.
//! So our table of headers drops no entry before the client's does, and all indexes stay valid. Not
//! here: any check of the frames, which the library does afterwards.

/// The length of the text with which a client begins a connection.
const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// The position of `:authority` in the static table of HPACK.
const AUTHORITY_INDEX: u8 = 1;

/// Follows the frames of one connection, wherever the reads cut them.
pub(crate) struct AuthorityFilter {
    head: Vec<u8>,
    /// The next byte is the length of the frame's padding.
    padded: bool,
    /// What remains of the frame: bytes before the header fields, the fields, and bytes after them.
    before: usize,
    fields: usize,
    after: usize,
    field: Field,
}

/// What the next byte of a block of headers is.
#[derive(Clone, Copy)]
enum Field {
    Start,
    /// A further byte of an index, which is followed by a value or by nothing.
    Index {
        has_value: bool,
    },
    Length(Text),
    LongLength {
        text: Text,
        length: usize,
        shift: u32,
    },
    Content {
        text: Text,
        left: usize,
    },
}

#[derive(Clone, Copy, PartialEq)]
enum Text {
    Name,
    Value,
    Authority,
}

impl AuthorityFilter {
    pub(crate) fn new() -> Self {
        Self {
            head: Vec::with_capacity(FRAME_HEAD_BYTES),
            padded: false,
            before: PREFACE_BYTES,
            fields: 0,
            after: 0,
            field: Field::Start,
        }
    }

    /// Rewrites the next bytes of the connection in place.
    pub(crate) fn rewrite(&mut self, bytes: &mut [u8]) {
        let mut at = 0;
        while at < bytes.len() {
            let available = bytes.len() - at;
            if self.padded {
                self.padded = false;
                self.after = usize::from(bytes[at]).min(self.fields);
                self.fields -= self.after;
                at += 1;
            } else if self.before > 0 {
                let skipped = self.before.min(available);
                self.before -= skipped;
                at += skipped;
            } else if self.fields > 0 {
                self.field = self.field.after(&mut bytes[at]);
                self.fields -= 1;
                at += 1;
            } else if self.after > 0 {
                let skipped = self.after.min(available);
                self.after -= skipped;
                at += skipped;
            } else {
                self.push_head(bytes[at]);
                at += 1;
            }
        }
    }

    fn push_head(&mut self, byte: u8) {
        self.head.push(byte);
        let [high, middle, low, kind, flags, _, _, _, _] = self.head[..] else { return };
        self.head.clear();

        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        match kind {
            HEADERS => {
                self.padded = flags & PADDED != 0 && length > 0;
                let rest = length - usize::from(self.padded);
                self.before = if flags & PRIORITY != 0 { PRIORITY_BYTES.min(rest) } else { 0 };
                self.fields = rest - self.before;
                self.field = Field::Start;
            }
            CONTINUATION => self.fields = length,
            _ => self.after = length,
        }
    }
}

impl Field {
    /// Returns the state after this byte, and overwrites the byte if it belongs to the authority.
    fn after(self, byte: &mut u8) -> Field {
        let continues = *byte & 0x80 != 0;
        let low_bits = usize::from(*byte & 0x7f);
        match self {
            Field::Start => Field::first(*byte),
            Field::Index { .. } if continues => self,
            Field::Index { has_value: true } => Field::Length(Text::Value),
            Field::Index { has_value: false } => Field::Start,
            Field::Length(text) => {
                if text == Text::Authority {
                    // The highest bit would announce Huffman's code.
                    *byte &= 0x7f;
                }
                match low_bits {
                    0x7f => Field::LongLength { text, length: low_bits, shift: 0 },
                    length => Field::content(text, length),
                }
            }
            Field::LongLength { text, length, shift } => {
                let length = length.saturating_add(low_bits << shift);
                if continues {
                    Field::LongLength { text, length, shift: (shift + 7).min(21) }
                } else {
                    Field::content(text, length)
                }
            }
            Field::Content { text, left } => {
                if text == Text::Authority {
                    *byte = b'x';
                }
                Field::content(text, left - 1)
            }
        }
    }

    /// Returns the state after the first byte of a field (RFC 7541, section 6).
    fn first(byte: u8) -> Field {
        let (mask, has_value) = match byte {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        match byte & mask {
            index if index == mask => Field::Index { has_value },
            _ if !has_value => Field::Start,
            0 => Field::Length(Text::Name),
            AUTHORITY_INDEX => Field::Length(Text::Authority),
            _ => Field::Length(Text::Value),
        }
    }

    fn content(text: Text, left: usize) -> Field {
        match (left, text) {
            (0, Text::Name) => Field::Length(Text::Value),
            (0, _) => Field::Start,
            _ => Field::Content { text, left },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(authority: &[u8]) -> Vec<u8> {
        let frame = |kind: u8, flags: u8, payload: &[u8]| {
            [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1], payload].concat()
        };
        let lookalike = b"\x41\x02##";
        let fields =
            [b"\x83\x40\x01a\x04", &lookalike[..], b"\x7f\x01\x01#\x41", authority].concat();
        let (first, second) = fields.split_at(fields.len() - 2);
        let padded = [b"\x04\x41\x41\x41\x41\x41", first, lookalike].concat();
        [
            vec![0x41; PREFACE_BYTES],
            frame(0, 0, lookalike),
            frame(HEADERS, PADDED | PRIORITY, &padded),
            frame(CONTINUATION, 4, second),
            frame(0, 0, lookalike),
        ]
        .concat()
    }

    #[test]
    fn only_the_authority_changes_wherever_the_reads_end() {
        for step in 1..100 {
            let mut bytes = connection(b"\x84#[;]");
            let mut filter = AuthorityFilter::new();
            bytes.chunks_mut(step).for_each(|chunk| filter.rewrite(chunk));
            assert_eq!(bytes, connection(b"\x04xxxx"), "reads of {step} bytes");
        }
    }
}
