//! [`Error`]: why a call failed, and what can be done about it.
//!
//! [`Error::retry`] returns one of three kinds: the call certainly did not happen and can be
//! repeated ([`Retry::Safe`]), it may have happened ([`Retry::Unknown`]), or the same request will
//! be refused again ([`Retry::Never`]). A write that the cluster refused is never `Unknown`. The
//! text is one sentence that names the path or host that it is about.
//!
//! Not here: secrets, request data, anything else that must not be logged.

use std::{borrow::Cow, fmt};

use quorate_model::{Code, Refusal, Retry};

/// Why a call failed.
#[derive(Clone)]
pub struct Error(Box<Inner>);

/// The result of a call of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, PartialEq, Eq)]
struct Inner {
    code: Code,
    retry: Retry,
    about: String,
    step: Option<u32>,
    detail: String,
}

impl Error {
    fn new(code: Code, retry: Retry, about: String, detail: String) -> Self {
        Self(Box::new(Inner { code, retry, about, step: None, detail }))
    }

    /// The cluster refused it, by a rule that is the same on every node; nothing of the request was
    /// done.
    pub(crate) fn refused(refusal: Refusal, about: String, detail: String) -> Self {
        let Refusal { code, step } = refusal;
        Self(Box::new(Inner { code, retry: code.retry(), about, step, detail }))
    }

    /// It certainly did not happen.
    pub(crate) fn not_done(
        code: Code,
        about: impl Into<String>,
        detail: impl Into<String>,
    ) -> Self {
        Self::new(code, Retry::Safe, about.into(), detail.into())
    }

    /// It may have happened.
    pub(crate) fn unknown(code: Code, about: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(code, Retry::Unknown, about.into(), detail.into())
    }

    /// Repeating it doesn't help.
    pub(crate) fn never(code: Code, about: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::new(code, Retry::Never, about.into(), detail.into())
    }

    /// An argument is wrong; nothing was sent.
    pub(crate) fn argument(about: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::never(Code::BadArguments, about, detail)
    }

    /// The reason: a stable code, the same in every language.
    pub fn code(&self) -> Code {
        self.0.code
    }

    /// Whether it may have happened, and whether repeating it helps.
    pub fn retry(&self) -> Retry {
        self.0.retry
    }

    /// The path or the host that this is about; empty if there is none.
    pub fn about(&self) -> &str {
        &self.0.about
    }

    /// The index of the refused step of a multi, or of the chosen branch of a transaction; from 0.
    pub fn step(&self) -> Option<u32> {
        self.0.step
    }

    /// Details beyond the code; for users, may be empty.
    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// Adds a clause to the details.
    pub(crate) fn with_remark(mut self, remark: &str) -> Self {
        if !self.0.detail.is_empty() {
            self.0.detail += "; ";
        }
        self.0.detail += remark;
        self
    }

    /// Replaces the path or host that the error is about, for example by the path without the
    /// namespace.
    pub(crate) fn map_about(mut self, map: impl FnOnce(&str) -> Option<String>) -> Self {
        if let Some(about) = map(&self.0.about) {
            self.0.about = about;
        }
        self
    }
}

/// What the user can do next; empty if the code's own text says it.
fn next_step(code: Code, retry: Retry) -> &'static str {
    match (code, retry) {
        (Code::NoNode, _) => "check the path",
        (Code::NodeExists, _) => "set it, or create it sequential",
        (Code::BadVersion, _) => "read it again, then decide",
        (Code::NotEmpty, _) => "delete the children first, or the whole tree",
        (Code::NoAuth, _) => "connect with credentials that the ACL names",
        (Code::SessionExpired | Code::UnknownSession, _) => {
            "what it held is gone; continue in a new session"
        }
        (Code::AuthFailed, _) => "check the credentials",
        (Code::ClientClosed, _) => "connect again",
        (Code::ConnectionLoss, Retry::Safe) => "check that the hosts are up, then ask again",
        (Code::OperationTimeout, Retry::Safe) => "ask again, or allow more time",
        (_, Retry::Unknown) => "read to learn whether it happened",
        _ => "",
    }
}

/// The longest path that is printed whole, in bytes.
const SHOWN_MAX: usize = 200;

/// Shortens a very long path to its beginning and its length.
fn shortened(about: &str) -> Cow<'_, str> {
    if about.len() <= SHOWN_MAX {
        return about.into();
    }
    let begin = &about[..about.floor_char_boundary(SHOWN_MAX / 2)];
    format!("{begin}... ({} bytes)", about.len()).into()
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { code, retry, about, step, detail } = &*self.0;
        if !about.is_empty() {
            write!(f, "{}: ", shortened(about))?;
        }

        let text = match (code, retry) {
            // The code's own text says that it may have happened, and here that is known to be
            // wrong.
            (Code::ConnectionLoss, Retry::Safe | Retry::Never) => "no connection",
            (Code::OperationTimeout, Retry::Safe | Retry::Never) => "not done in time",
            _ => code.text(),
        };
        // The host is named already.
        let detail = detail
            .strip_prefix(about.as_str())
            .and_then(|rest| rest.strip_prefix(": "))
            .unwrap_or(detail);
        // Some details say in full what is wrong: those of recipes and of arguments, and those that
        // repeat the code's text.
        let is_complete = matches!(code, Code::NotFound | Code::Conflict | Code::BadArguments)
            || detail.contains(text);

        if detail.is_empty() || !is_complete {
            f.write_str(text)?;
        }
        if let Some(step) = step {
            write!(f, " (step {step})")?;
        }
        match detail {
            "" => {}
            detail if is_complete => f.write_str(detail)?,
            detail => write!(f, ": {detail}")?,
        }

        match next_step(*code, *retry) {
            // The next step has been named.
            _ if matches!(code, Code::NoAuth | Code::NoNode) && !detail.is_empty() => Ok(()),
            "" => Ok(()),
            next => write!(f, "; {next}"),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error")
            .field("code", &self.0.code)
            .field("retry", &self.0.retry)
            .field("text", &self.to_string())
            .finish()
    }
}

impl Eq for Error {}

impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_names_the_thing_and_the_next_step() {
        let refused = Error::refused(
            Refusal { code: Code::NoNode, step: Some(2) },
            "/a/b".into(),
            String::new(),
        );
        assert_eq!(refused.to_string(), "/a/b: no such znode (step 2); check the path");
        assert_eq!(
            (refused.code(), refused.retry(), refused.about()),
            (Code::NoNode, Retry::Never, "/a/b")
        );

        let full = Error::refused(
            Refusal { code: Code::DiskLow, step: None },
            "/a".into(),
            Code::DiskLow.text().into(),
        );
        assert_eq!(
            full.to_string(),
            format!("/a: {}", Code::DiskLow.text()),
            "the text is not repeated"
        );

        let recipe =
            Error::refused(Code::NotFound.into(), "lock.break".into(), "nobody holds `a`".into());
        assert_eq!(recipe.to_string(), "lock.break: nobody holds `a`");
        let refused = Error::not_done(Code::ConnectionLoss, "h:1", "h:1: connection refused");
        assert_eq!(
            refused.to_string(),
            "h:1: no connection: connection refused; check that the hosts are up, then ask again"
        );

        let long =
            Error::refused(Code::NoNode.into(), format!("/{}", "ä".repeat(2_500)), String::new())
                .to_string();
        assert!(long.len() < 200 && long.contains("... (5001 bytes): no such znode"), "{long}");
    }

    #[test]
    fn a_call_that_was_never_sent_does_not_say_it_may_have_happened() {
        for code in [Code::ConnectionLoss, Code::OperationTimeout] {
            let error = Error::not_done(code, "/a", "");
            assert_eq!(error.retry(), Retry::Safe);
            assert!(!error.to_string().contains("may have"), "{error}");
            assert!(Error::unknown(code, "/a", "").to_string().contains("may have happened"));
        }
    }
}
