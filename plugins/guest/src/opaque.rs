//! Finds the end of a JSON value without decoding it, for values that a recipe only stores.
//!
//! Decoding costs up to 500 fuel for each byte, and a scanner with branches 100. This is an
//! automaton with a table, which costs about 30, and 50 for brackets. It checks the same syntax as
//! the decoder in `json.rs`.
//!
//! Not here: error messages, UTF-8, and fields that are given twice.

mod automaton;

use crate::json::plain;
use automaton::{Context, Expect, CLOSE, OPEN_LIST, OPEN_OBJECT, TEXT_ENDS};

/// Maximum nesting that [`scan`] can follow.
pub(crate) const DEPTH_MAX: usize = 62;

/// Number of bytes that are scanned without a loop. The loop's instructions would cost as much as
/// the automaton.
const CHUNK_BYTES: usize = 16;

/// Scans the list, object or text that begins at `at`. It may have `depth_max` levels of lists and
/// objects. Returns the position after it.
///
/// Errors: the position of the first byte that is wrong.
pub(crate) fn scan(bytes: &[u8], mut at: usize, depth_max: usize) -> Result<usize, usize> {
    let mut scanner = Scanner {
        state: automaton::state(Expect::Value, Context::Top),
        containers: 1,
        containers_limit: 1 << depth_max.min(DEPTH_MAX),
    };

    while let Some(chunk) = bytes[at..].first_chunk::<CHUNK_BYTES>() {
        macro_rules! take {
            ($($offset:literal)*) => {$(
                if let Some(is_valid) = scanner.take(chunk[$offset]) {
                    return outcome(is_valid, at + $offset);
                }
            )*};
        }
        take!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
        at += CHUNK_BYTES;

        // Long text is skipped by words, which is cheaper still. Short text wouldn't pay for the
        // call.
        if automaton::is_in_text(scanner.state)
            && bytes.get(at..at + 8).is_some_and(|next| plain(next) == 8)
        {
            at += plain(&bytes[at..]);
        }
    }

    for (at, byte) in bytes.iter().enumerate().skip(at) {
        if let Some(is_valid) = scanner.take(*byte) {
            return outcome(is_valid, at);
        }
    }
    Err(bytes.len())
}

/// Returns the result of a scan that has ended with the byte at `last`.
fn outcome(is_valid: bool, last: usize) -> Result<usize, usize> {
    if is_valid {
        Ok(last + 1)
    } else {
        Err(last)
    }
}

struct Scanner {
    state: u8,
    /// A leading 1, then one bit for each open container, the innermost last: 1 for an object, 0
    /// for a list.
    containers: u64,
    /// From this value of `containers` on, no further container may be opened.
    containers_limit: u64,
}

impl Scanner {
    /// Takes the next byte. If the scan ends with it, returns whether the value is valid.
    #[inline(always)]
    fn take(&mut self, byte: u8) -> Option<bool> {
        self.state = automaton::next(self.state, byte);
        if self.state < automaton::FIRST_ACTION {
            return None;
        }

        if self.state == CLOSE {
            self.containers >>= 1;
            if self.containers == 1 {
                return Some(true);
            }
            let context = if self.containers & 1 == 1 { Context::Object } else { Context::List };
            self.state = automaton::state(Expect::AfterValue, context);
        } else if self.state > OPEN_OBJECT || self.containers >= self.containers_limit {
            return Some(self.state == TEXT_ENDS);
        } else if self.state == OPEN_LIST {
            self.containers <<= 1;
            self.state = automaton::state(Expect::ValueOrClose, Context::List);
        } else {
            self.containers = self.containers << 1 | 1;
            self.state = automaton::state(Expect::ValueOrClose, Context::Name);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{testing::Rng, Json};

    #[test]
    fn the_scanner_accepts_what_the_decoder_accepts() {
        let pieces = r#"[ ] { } , : " "a": ,"a": ,"b": "" 0 1 9 - . e E + true false null nul \ \n \/ \b \u001f \x
            \u00E4 \ud7ff \ud83d \uDBFF \ude00 \uDC00 \u00 ä abcdefghijklmnopqrstuvwxyz0123456789 [] {} {"a":1, "x""#;
        let pieces: Vec<&str> = pieces.split_whitespace().chain([" ", "\n", "\u{1}"]).collect();

        let mut rng = Rng::new(1);
        for _ in 0..100_000 {
            let inner: String =
                (0..1 + rng.below(6)).filter_map(|_| rng.pick(&pieces).copied()).collect();
            for (before, after) in
                [("[", "]"), ("\"", "\""), ("{\"a\":", "}"), ("{", "}"), ("[[\"", "\"],1]")]
            {
                let text = format!("{before}{inner}{after}");
                let is_json = Json::decode(text.as_bytes())
                    .map_or_else(|why| why.detail.contains("twice"), |_| true);
                let is_scanned = scan(text.as_bytes(), 0, DEPTH_MAX) == Ok(text.len());
                // The decoder stops at a field that is given twice, and doesn't see later errors.
                assert!(
                    is_scanned == is_json || is_json && Json::decode(text.as_bytes()).is_err(),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn the_depth_is_limited() {
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert_eq!(scan(nested(32).as_bytes(), 0, 32), Ok(64));
        assert_eq!(scan(nested(33).as_bytes(), 0, 32), Err(32));
        assert_eq!(scan(nested(100).as_bytes(), 0, 1000), Err(DEPTH_MAX));
    }
}
