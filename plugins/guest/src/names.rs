//! Names that are used as segments of paths: keys, and the owners of grants.
//!
//! An owner is a session with a holder id. The client chooses a new id for each acquire, so two
//! threads of one client are two owners, and a repeated acquire can be identified.

use crate::{
    json::{write_number, NUMBER_MAX_DIGITS},
    Failure, SessionId, HOLDER_MAX_BYTES, KEY_MAX_BYTES,
};

/// Checks that text can be one segment of a path.
///
/// # Errors
/// `BadArguments` if it is empty, longer than 200 bytes, `.` or `..`, or contains `/` or a control
/// character.
pub fn key(field: &str, text: &str) -> Result<(), Failure> {
    let bad = |what: String| Err(Failure::bad_arguments(format!("`{field}` {what}")));
    if text.is_empty() || text == "." || text == ".." {
        return bad("is a name, not empty and not `.` or `..`".into());
    }
    if text.len() > KEY_MAX_BYTES {
        return bad(format!("too long: {} bytes, limit {KEY_MAX_BYTES}", text.len()));
    }
    // Most names are printable ASCII, which is checked with much less fuel.
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'/') {
        return Ok(());
    }

    // ZooKeeper allows these characters in no path either.
    let refused = |c: char| {
        c == '/' || c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..='\u{ffff}')
    };
    match text.chars().find(|c| refused(*c)) {
        Some(c) => bad(format!("contains {c:?}, which is not allowed in a name")),
        None => Ok(()),
    }
}

/// The owner of a grant, or of a place in a line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// The session.
    pub session: SessionId,
    /// The holder id.
    pub holder: String,
}

impl Owner {
    /// Creates an owner, and checks the holder id.
    ///
    /// # Errors
    /// `BadArguments` if the id isn't 1 to 64 letters, digits, `-`, `_`, `.` or `:`.
    pub fn new(session: SessionId, holder: &str) -> Result<Owner, Failure> {
        let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':');
        if holder.is_empty() || holder.len() > HOLDER_MAX_BYTES || !holder.chars().all(good) {
            return Err(Failure::bad_arguments(format!(
                "`holder` is 1 to {HOLDER_MAX_BYTES} letters, digits, `-`, `_`, `.` or `:`"
            )));
        }
        Ok(Owner { session, holder: holder.into() })
    }

    /// Returns `<session>.<holder>`, which is used in the names of znodes.
    #[must_use]
    pub fn name(&self) -> String {
        [&digits(self.session, 1), ".", &self.holder].concat()
    }

    /// Parses a name that [`name`](Owner::name) returned.
    #[must_use]
    pub fn parse(name: &str) -> Option<Owner> {
        let (session, holder) = name.split_once('.')?;
        Some(Owner { session: session.parse().ok()?, holder: holder.into() })
    }
}

/// Returns a number in decimal, with leading zeros up to this width. Every call creates names, and
/// `format!` needs ten times as much fuel.
pub(crate) fn digits(number: u64, width: usize) -> String {
    let mut digits = Vec::with_capacity(NUMBER_MAX_DIGITS);
    write_number(number, width, &mut digits);
    // The digits are ASCII.
    String::from_utf8(digits).unwrap_or_default()
}
