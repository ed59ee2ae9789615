//! [`TraceParent`]: the place of a request in a distributed trace, as in W3C's header
//! `traceparent`.

use std::{fmt, str::FromStr};

use bytes::Bytes;

use super::error::Error;

/// Length of a trace id and of a span id, in bytes.
const TRACE_ID: usize = 16;
const SPAN_ID: usize = 8;

/// Trace id, id of the calling span, and flags.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct TraceParent([u8; TRACE_ID + SPAN_ID + 1]);

impl TraceParent {
    /// Returns the bytes that requests carry.
    pub(crate) fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }
}

impl fmt::Debug for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trace, rest) = self.0.split_at(TRACE_ID);
        let (span, flags) = rest.split_at(SPAN_ID);
        let [trace, span, flags] = [trace, span, flags].map(hex::encode);
        write!(f, "TraceParent(00-{trace}-{span}-{flags})")
    }
}

impl FromStr for TraceParent {
    type Err = Error;

    /// Parses `VERSION-TRACE_ID-SPAN_ID-FLAGS`. Later versions may have more fields, which are
    /// ignored.
    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let mut fields = text.trim().split('-');
            let version = fields.next().filter(|version| version.len() == 2 && *version != "ff")?;
            u8::from_str_radix(version, 16).ok()?;
            let [trace, span, flags] = [fields.next()?, fields.next()?, fields.next()?];
            if [trace.len(), span.len(), flags.len()] != [2 * TRACE_ID, 2 * SPAN_ID, 2]
                || (version == "00" && fields.next().is_some())
            {
                return None;
            }

            let mut bytes = [0; TRACE_ID + SPAN_ID + 1];
            hex::decode_to_slice([trace, span, flags].concat(), &mut bytes).ok()?;

            let is_zero = |part: &[u8]| part.iter().all(|byte| *byte == 0);
            let (trace, rest) = bytes.split_at(TRACE_ID);
            (!is_zero(trace) && !is_zero(&rest[..SPAN_ID])).then_some(Self(bytes))
        };

        parse().ok_or_else(|| {
            let expected = "expected a traceparent such as \
                00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
            Error::argument("", format!("{text:?}: {expected}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn headers_are_parsed_as_w3c_says() {
        let parent: TraceParent = GOOD.parse().expect("valid");
        assert_eq!(format!("{parent:?}"), format!("TraceParent({GOOD})"));
        assert_eq!(parent.to_bytes()[16..], [0, 0xf0, 0x67, 0xaa, 0x0b, 0xa9, 0x02, 0xb7, 1]);
        assert_eq!(
            format!("01{}-later", &GOOD[2..]).parse::<TraceParent>().expect("a later version"),
            parent
        );

        for wrong in [
            "",
            "00",
            &GOOD[..54],
            &format!("{GOOD}-more"),
            &GOOD.replace("00-", "ff-"),
            &GOOD.replace("4bf9", "+bf9"),
            &GOOD.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            &GOOD.replace("00f067aa0ba902b7", &"0".repeat(16)),
        ] {
            assert!(wrong.parse::<TraceParent>().is_err(), "{wrong}");
        }
    }
}
