//! Makes text from clients and recipes safe for terminals and logs.
//!
//! A name or a value can hold control characters that change what an operator sees, or that begin a
//! new line of the log. Everything that the command line prints passes through here, except data
//! that the user requested unchanged.

use std::borrow::Cow;

use time::OffsetDateTime;

/// Whether a terminal interprets this character instead of showing it; some change the order of
/// others.
fn is_interpreted(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{200e}' | '\u{200f}')
        || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escaped(text: &str, is_kept: fn(char) -> bool) -> Cow<'_, str> {
    let is_unsafe = |letter: char| is_interpreted(letter) && !is_kept(letter);
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        if is_unsafe(letter) { out.extend(letter.escape_default()) } else { out.push(letter) }
    }
    out.into()
}

/// Escapes text that may have several lines: newlines and tabs stay, other control characters are
/// escaped.
pub fn lines(text: &str) -> Cow<'_, str> {
    escaped(text, |letter| matches!(letter, '\n' | '\t'))
}

/// Escapes text for one line, such as a cell of a table: newlines and tabs are escaped, too.
pub fn line(text: &str) -> Cow<'_, str> {
    escaped(text, |_| false)
}

/// Escapes the remaining control characters in JSON as JSON does: its writers only escape those
/// below U+0020.
pub fn json(text: &str) -> Cow<'_, str> {
    let is_unsafe = |letter: char| is_interpreted(letter) && letter != '\n';
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let escaped = |letter| {
        if is_unsafe(letter) { format!("\\u{:04x}", letter as u32) } else { letter.into() }
    };
    text.chars().map(escaped).collect::<String>().into()
}

/// Formats a time in ms since 1970, such as `2026-12-20 16:24:09 UTC`.
pub fn time(ms: i64) -> String {
    let Ok(time) = OffsetDateTime::from_unix_timestamp(ms.div_euclid(1_000)) else {
        return format!("{ms} ms after 1970");
    };

    format!("{} {:02}:{:02}:{:02} UTC", time.date(), time.hour(), time.minute(), time.second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_terminal_interprets_is_escaped() {
        let title = "a\u{1b}]0;owned\u{7}b\nc\u{202e}d\u{9b}1m";
        assert_eq!(lines(title), "a\\u{1b}]0;owned\\u{7}b\nc\\u{202e}d\\u{9b}1m");
        assert_eq!(line("a\tb\r\n"), "a\\tb\\r\\n");
        assert_eq!(json("{\"a\":\"\u{9b}\"}\n"), "{\"a\":\"\\u009b\"}\n");
        for plain in ["ä€😀 │ ├──", ""] {
            assert!(matches!(lines(plain), Cow::Borrowed(_)), "{plain}");
        }
    }

    #[test]
    fn times_are_dates() {
        assert_eq!(time(1_797_783_849_692), "2026-12-20 16:24:09 UTC");
        assert_eq!(time(i64::MAX), format!("{} ms after 1970", i64::MAX));
    }
}
