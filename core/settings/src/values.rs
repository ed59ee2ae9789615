//! The edits that depend on the present value: lists and counters, as canonical JSON.
//!
//! Equal values have equal bytes, so nothing is decoded but the borders of a list's elements.

use std::ops::Range;

use crate::{COUNTER_MAX, Outcome, bytes::compare};

/// Returns the list with this element at its end; `None` if it has the element already.
pub(crate) fn add(list: &[u8], element: &[u8]) -> Result<Option<Vec<u8>>, Outcome> {
    let elements = elements(list)?;
    if find(elements, element, 0).is_some() {
        return Ok(None);
    }
    let comma: &[u8] = if elements.is_empty() { b"" } else { b"," };
    Ok(Some([b"[", elements, comma, element, b"]"].concat()))
}

/// Returns the list without this element; `None` if it doesn't have it.
pub(crate) fn discard(list: &[u8], element: &[u8]) -> Result<Option<Vec<u8>>, Outcome> {
    let elements = elements(list)?;
    let mut found = find(elements, element, 0);
    if found.is_none() {
        return Ok(None);
    }

    // A list that was set as a whole can have an element several times.
    let mut rest = Vec::with_capacity(list.len());
    rest.push(b'[');
    let mut from = 0;
    while let Some(range) = found {
        if from < range.start {
            rest.extend_from_slice(&elements[from..range.start]);
        }
        from = elements.len().min(range.end + 1);
        found = find(elements, element, from);
    }
    rest.extend_from_slice(&elements[from..]);

    if rest.last() == Some(&b',') {
        rest.pop();
    }
    rest.push(b']');
    Ok(Some(rest))
}

/// Returns the sum of two whole numbers.
pub(crate) fn increment(number: &[u8], by: &[u8]) -> Result<Vec<u8>, Outcome> {
    let start = if number.is_empty() { 0 } else { whole(number)? };
    let sum = start.checked_add(whole(by)?);
    let sum = sum.filter(|sum| (-COUNTER_MAX..=COUNTER_MAX).contains(sum)).ok_or(Outcome::Limit)?;
    Ok(sum.to_string().into_bytes())
}

fn whole(json: &[u8]) -> Result<i64, Outcome> {
    // The length is checked first, because a long value would cost much fuel.
    let text = std::str::from_utf8(if json.len() <= 20 { json } else { b"" });
    text.ok().and_then(|text| text.parse().ok()).ok_or(Outcome::Invalid)
}

/// Returns a list without its brackets. No bytes are an empty list.
fn elements(list: &[u8]) -> Result<&[u8], Outcome> {
    match list {
        [] => Ok(list),
        [b'[', elements @ .., b']'] => Ok(elements),
        _ => Err(Outcome::Invalid),
    }
}

/// Returns the place of the first equal element that begins at `start` or later.
fn find(elements: &[u8], wanted: &[u8], mut start: usize) -> Option<Range<usize>> {
    while start < elements.len() {
        let end = end_of_element(elements, start);
        let is_candidate =
            end - start == wanted.len() && elements[end - 1] == wanted[end - 1 - start];
        if is_candidate && (wanted.len() == 1 || compare(&elements[start..end], wanted).is_eq()) {
            return Some(start..end);
        }
        start = end + 1;
    }
    None
}

/// Returns the position of the comma after an element, or the end of the list.
#[inline(always)]
fn end_of_element(elements: &[u8], mut at: usize) -> usize {
    let mut depth = 0i32;
    while let Some(&byte) = elements.get(at) {
        if byte == b',' && depth == 0 {
            return at;
        }
        at += 1;

        if byte == b'"' {
            while let Some(&byte) = elements.get(at) {
                at += if byte == b'\\' { 2 } else { 1 };
                if byte == b'"' {
                    break;
                }
            }
        } else if byte | 0x20 == b'{' {
            // This bit is the only difference between brackets and braces.
            depth += 1;
        } else if byte | 0x20 == b'}' {
            depth -= 1;
        }
    }
    elements.len()
}
