//! [`RequestError`]: an operational failure of a request. It says nothing about the state.
//! [`OfflineError`]: a failure of work on files.
//!
//! Refusals (deterministic, same on every node) are `quorate_model::Refusal`. Not here: retries;
//! the caller decides by [`RequestError::retry`].

use quorate_model::{Code, Retry};

/// Why a request could not be carried out on this node at this time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct RequestError {
    /// The stable code.
    pub code: Code,
    /// One sentence: the object, the limit, the next step.
    pub detail: String,
}

/// The name of [`RequestError`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `RequestError`")]
pub type Trouble = RequestError;

impl RequestError {
    /// An error with its own sentence instead of the code's text.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }

    /// Returns whether and how the caller may retry.
    pub fn retry(&self) -> Retry {
        self.code.retry()
    }
}

impl From<Code> for RequestError {
    fn from(code: Code) -> Self {
        Self { code, detail: code.text().into() }
    }
}

/// Why work on a backup or on the files of a stopped node was not done, or only in part;
/// one sentence with the next step.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The directory or file can't be used as it is.
    #[error("{0}")]
    Unusable(String),
    /// The data to read are damaged.
    #[error("{0}")]
    Damaged(String),
}
