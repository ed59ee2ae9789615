//! [`Scanner`]: reads JSON text without building values, for little fuel.
//!
//! Not here: which fields are read that way (`request.rs`).

use quorate_guest::{Failure, JSON_DEPTH_MAX};

use crate::request::List;

/// The number with a 1 in each byte.
const ONES: u64 = 0x0101_0101_0101_0101;

/// What may come next inside a value. Code compares the variants by their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Expected {
    Value,
    /// The first item of a list, or its end.
    ValueOrEnd,
    Name,
    /// The first field of an object, or its end.
    NameOrEnd,
    CommaOrEnd,
}

/// A position in JSON text. Its functions return `None` where the text is invalid. The small ones
/// are always inlined, because a call costs more fuel than they do.
pub(crate) struct Scanner<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) at: usize,
    /// Number of values and escaped characters that were skipped.
    pub(crate) items: usize,
    /// Number of skipped bytes that the shortest encoding doesn't have.
    pub(crate) padding: usize,
}

impl<'a> Scanner<'a> {
    pub(crate) fn invalid(&self) -> Failure {
        Failure::bad_arguments(format!(
            "not JSON, or deeper than {JSON_DEPTH_MAX} levels, at byte {}",
            self.at
        ))
    }

    #[inline(always)]
    pub(crate) fn peek(&self) -> u8 {
        self.bytes.get(self.at).copied().unwrap_or(0)
    }

    #[inline(always)]
    fn skip_spaces(&mut self) {
        // The first comparison alone rules out nearly all bytes.
        while self.peek() <= b' ' && matches!(self.peek(), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
            self.padding += 1;
        }
    }

    /// Skips spaces, then takes the next byte if it is this one. Returns whether it was.
    #[inline(always)]
    pub(crate) fn take(&mut self, byte: u8) -> bool {
        if self.peek() != byte {
            self.skip_spaces();
            if self.peek() != byte {
                return false;
            }
        }
        self.at += 1;
        true
    }

    /// Reads the name of a field as it is written, and moves on to its value.
    pub(crate) fn name(&mut self) -> Option<&'a [u8]> {
        self.take(b'"').then_some(())?;
        let start = self.at;
        self.skip_rest_of_text()?;
        let name = &self.bytes[start..self.at - 1];

        self.take(b':').then_some(())?;
        self.skip_spaces();
        Some(name)
    }

    /// Skips the value of an argument. It is one loop over local variables: a recursion would need
    /// several times the fuel.
    pub(crate) fn skip_value(&mut self) -> Option<()> {
        // Below a leading 1, there is a bit for each open level: 1 for an object, 0 for a list.
        let mut levels = 1_u64;
        let mut expected = Expected::Value;
        let bytes = self.bytes;
        let mut at = self.at;
        let mut items = 0;

        loop {
            // The arguments themselves are one level.
            let may_be_value = expected <= Expected::ValueOrEnd && levels >> JSON_DEPTH_MAX == 0;
            match *bytes.get(at)? {
                b'[' if may_be_value => {
                    (levels, expected, at) = (levels << 1, Expected::ValueOrEnd, at + 1);
                    items += 1;
                    continue;
                }
                b'{' if may_be_value => {
                    (levels, expected, at) = ((levels << 1) | 1, Expected::NameOrEnd, at + 1);
                    items += 1;
                    continue;
                }
                b',' if expected == Expected::CommaOrEnd => {
                    expected = if levels & 1 == 1 { Expected::Name } else { Expected::Value };
                    at += 1;
                    continue;
                }
                b']' if levels & 1 == 0 && expected != Expected::Value => {
                    (levels, at) = (levels >> 1, at + 1)
                }
                b'}' if levels & 1 == 1 && expected >= Expected::NameOrEnd => {
                    (levels, at) = (levels >> 1, at + 1)
                }
                // Single digits are the most values that fit into a given size, so they have a
                // short cut.
                b'0'..=b'9' if may_be_value && matches!(bytes.get(at + 1), Some(b',' | b']')) => {
                    at += 1;
                    items += 1;
                }
                b' ' | b'\t' | b'\n' | b'\r' => {
                    at += 1;
                    self.padding += 1;
                    continue;
                }
                b'"' if matches!(expected, Expected::Name | Expected::NameOrEnd) => {
                    self.at = at;
                    self.name()?;
                    (expected, at) = (Expected::Value, self.at);
                    continue;
                }
                _ if may_be_value => {
                    self.at = at;
                    self.skip_simple_value()?;
                    at = self.at;
                    items += 1;
                }
                _ => {
                    self.at = at;
                    return None;
                }
            }

            if levels == 1 {
                self.at = at;
                self.items += items;
                return Some(());
            }
            expected = Expected::CommaOrEnd;
        }
    }

    #[inline(always)]
    fn skip_simple_value(&mut self) -> Option<()> {
        match self.peek() {
            b'"' => {
                self.at += 1;
                self.skip_rest_of_text()
            }
            b't' => self.skip_word(b"true"),
            b'f' => self.skip_word(b"false"),
            b'n' => self.skip_word(b"null"),
            _ => self.skip_number(),
        }
    }

    fn skip_word(&mut self, word: &[u8]) -> Option<()> {
        self.bytes[self.at..].starts_with(word).then(|| self.at += word.len())
    }

    #[inline(always)]
    fn skip_digits(&mut self) -> Option<()> {
        let count = self.bytes[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        (count > 0).then_some(())
    }

    #[inline(always)]
    fn skip_number(&mut self) -> Option<()> {
        self.at += usize::from(self.peek() == b'-');
        match self.peek() {
            b'0' => self.at += 1,
            _ => self.skip_digits()?,
        }

        if self.peek() == b'.' {
            self.at += 1;
            self.skip_digits()?;
        }
        if matches!(self.peek(), b'e' | b'E') {
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), b'+' | b'-'));
            self.skip_digits()?;
        }
        Some(())
    }

    /// Skips text after its opening quote.
    fn skip_rest_of_text(&mut self) -> Option<()> {
        loop {
            // Long text is skipped in pieces of eight bytes.
            while self.peek() > b'"' && self.bytes.get(self.at..self.at + 8).is_some_and(is_plain) {
                self.at += 8;
            }
            let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..=0x1f);
            self.at += self.bytes[self.at..].iter().position(is_special)? + 1;
            match self.bytes[self.at - 1] {
                b'"' => return Some(()),
                b'\\' => self.skip_escape()?,
                _ => return None,
            }
        }
    }

    /// Skips an escaped character after its backslash.
    fn skip_escape(&mut self) -> Option<()> {
        self.items += 1;
        if self.peek() != b'u' {
            return matches!(self.peek(), b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't')
                .then(|| self.at += 1);
        }

        self.at += 1;
        let unit = self.code_unit()?;
        if (0xd800..0xdc00).contains(&unit) {
            self.skip_word(b"\\u")?;
            self.padding += 8;
            return (0xdc00..0xe000).contains(&self.code_unit()?).then_some(());
        }
        let character = char::from_u32(unit)?;
        self.padding += if unit < 0x20 { 0 } else { 6 - character.len_utf8() };
        Some(())
    }

    /// Reads four hexadecimal digits.
    fn code_unit(&mut self) -> Option<u32> {
        let digits = self.bytes.get(self.at..self.at + 4)?;
        self.at += 4;
        digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
    }

    /// Reads up to eight digits at once. Returns their value and their number.
    #[inline(always)]
    fn digits(&mut self) -> (u64, usize) {
        let word = match self.bytes.get(self.at..self.at + 8) {
            Some(eight) => u64::from_le_bytes(eight.try_into().unwrap_or_default()),
            None => self.last_bytes(),
        };
        // Digits become 0 to 9. Any other byte has its highest bit set, before or after the
        // addition.
        let values = word ^ (ONES * 0x30);
        let others = (values | values.wrapping_add(ONES * 0x76)) & (ONES * 0x80);
        let count = others.trailing_zeros() as usize / 8;
        if count == 0 {
            return (0, 0);
        }
        self.at += count;

        // Neighbours are combined three times: to numbers of two, four and eight digits.
        let ones = values << (64 - 8 * count);
        let twos = ones.wrapping_mul(10).wrapping_add(ones >> 8) & 0x00ff_00ff_00ff_00ff;
        let fours = twos.wrapping_mul(100).wrapping_add(twos >> 16) & 0x0000_ffff_0000_ffff;
        (fours.wrapping_mul(10_000).wrapping_add(fours >> 32) & 0xffff_ffff, count)
    }

    /// Returns the last bytes of the text, which are fewer than eight, as a little-endian number.
    #[cold]
    fn last_bytes(&self) -> u64 {
        self.bytes[self.at..].iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))
    }

    /// Reads an integer that isn't negative.
    #[inline(always)]
    fn integer(&mut self) -> Option<u64> {
        const POWERS: [u64; 9] =
            [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];

        let (mut number, mut count) = self.digits();
        if count == 0 {
            self.skip_spaces();
            (number, count) = self.digits();
        }
        let has_leading_zero = count > 1 && number < POWERS[count - 1];
        if count == 0 || has_leading_zero {
            return None;
        }
        if count < 8 {
            return Some(number);
        }

        let (middle, count) = self.digits();
        let number = number * POWERS[count] + middle;
        if count < 8 {
            return Some(number);
        }

        // Only the last part can overflow. `checked_mul` would need a multiplication of 128 bits.
        let (last, count) = self.digits();
        (number <= u64::MAX / POWERS[count]).then(|| number * POWERS[count])?.checked_add(last)
    }

    /// Appends the integers of a row.
    fn row(&mut self, length: usize, numbers: &mut Vec<u64>) -> Option<()> {
        for at in 0..length {
            self.take(if at == 0 { b'[' } else { b',' }).then_some(())?;
            numbers.push(self.integer()?);
        }
        self.take(b']').then_some(())
    }

    pub(crate) fn list(&mut self, list: &List) -> Result<Vec<u64>, Failure> {
        if !self.take(b'[') {
            return Err(list.wrong());
        }
        let mut numbers =
            Vec::with_capacity((list.limit * list.row.unwrap_or(1)).min(self.bytes.len() / 2));
        if self.take(b']') {
            return Ok(numbers);
        }

        for _ in 0..list.limit {
            let read = match list.row {
                Some(length) => self.row(length, &mut numbers),
                None => self.integer().map(|number| numbers.push(number)),
            };
            read.ok_or_else(|| list.wrong())?;
            if !self.take(b',') {
                return if self.take(b']') { Ok(numbers) } else { Err(list.wrong()) };
            }
        }

        let List { field, limit, .. } = list;
        Err(Failure::limit(format!(
            "too many {field} in one call: limit {limit}; send them in several calls"
        )))
    }
}

/// Returns whether eight bytes have no quote, backslash or control character (Hacker's Delight
/// 6-1).
#[inline(always)]
pub(crate) fn is_plain(eight: &[u8]) -> bool {
    let word = u64::from_le_bytes(eight.try_into().unwrap_or_default());
    let below = |word: u64, bound: u64| word.wrapping_sub(ONES * bound) & !word;
    (below(word, 0x20) | below(word ^ (ONES * 0x22), 1) | below(word ^ (ONES * 0x5c), 1))
        & (ONES * 0x80)
        == 0
}
