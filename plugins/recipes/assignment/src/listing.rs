//! [`Listing`]: one page of a query's answer, which ends early if the fuel or the size of an answer
//! requires it.
//!
//! Items are encoded when they are added, so finishing the answer costs only its bytes. Not here:
//! the items.

use quorate_guest::{Json, context};

use crate::scanner::is_plain;

/// Size at which a listing takes no further item, in bytes. An answer can have 1 MiB.
const LISTING_MAX_BYTES: usize = 256 * 1024;

/// Fuel for finishing the answer, beside its bytes, which are copied a few times.
const FINISHING_FUEL: usize = 60_000;

/// A list under construction.
#[derive(Debug)]
pub(crate) struct Listing {
    field: &'static str,
    /// The list without its closing bracket.
    bytes: Vec<u8>,
}

/// Appends a name without control characters as JSON text, for little fuel even if it consists of
/// quotes.
pub(crate) fn write_name(name: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let plain = name.chunks_exact(8).take_while(|eight| is_plain(eight)).count() * 8;
    out.extend_from_slice(&name[..plain]);

    // The rest is written over backslashes, and leaves one before each byte that needs it.
    let mut end = out.len();
    out.resize(end + 2 * (name.len() - plain), b'\\');
    let room = out.as_mut_slice();
    for byte in &name[plain..] {
        end += usize::from((*byte == b'"') | (*byte == b'\\'));
        room[end] = *byte;
        end += 1;
    }
    out.truncate(end);
    out.push(b'"');
}

/// Appends a number in decimal. `write!` needs several times the fuel.
pub(crate) fn write_number(mut number: u64, out: &mut Vec<u8>) {
    let mut digits = [0; 20];
    let mut start = digits.len();
    while number > 0 || start == digits.len() {
        start -= 1;
        digits[start] = b'0' + (number % 10) as u8;
        number /= 10;
    }
    out.extend_from_slice(&digits[start..]);
}

impl Listing {
    /// Begins the list that is this field of the answer.
    pub(crate) fn new(field: &'static str) -> Listing {
        Listing { field, bytes: vec![b'['] }
    }

    fn is_empty(&self) -> bool {
        self.bytes.len() == 1
    }

    /// Returns whether an item that needs this much fuel can be added. The first one always can.
    pub(crate) fn has_room_for(&self, fuel: usize) -> bool {
        let needed = fuel + FINISHING_FUEL + 4 * self.bytes.len();
        self.is_empty()
            || (self.bytes.len() < LISTING_MAX_BYTES && context::fuel_left() >= needed as u64)
    }

    /// Returns the bytes to which the next item is appended.
    fn next_item(&mut self) -> &mut Vec<u8> {
        if !self.is_empty() {
            self.bytes.push(b',');
        }
        &mut self.bytes
    }

    pub(crate) fn push(&mut self, item: &Json) {
        self.next_item().extend_from_slice(&item.encode());
    }

    pub(crate) fn push_name(&mut self, name: &str) {
        write_name(name.as_bytes(), self.next_item());
    }

    /// Adds an object with those of these numbers that are given. At least one must be.
    pub(crate) fn push_numbers<const N: usize>(&mut self, fields: [(&str, Option<u64>); N]) {
        let out = self.next_item();
        let mut separator = b'{';
        for (name, number) in fields {
            if let Some(number) = number {
                out.extend_from_slice(&[separator, b'"']);
                out.extend_from_slice(name.as_bytes());
                out.extend_from_slice(b"\":");
                write_number(number, out);
                separator = b',';
            }
        }
        out.push(b'}');
    }

    /// Returns the answer. `next` is what the next page begins after, if there is one.
    pub(crate) fn finish(mut self, next: Option<String>) -> Json {
        self.bytes.push(b']');
        let mut answer = Json::Object(Vec::new());
        answer.set(self.field, Json::Raw(self.bytes));
        answer.set("next", next);
        answer
    }
}
