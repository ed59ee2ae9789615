//! [`Failure`]: why a command failed, with the exit code for scripts.
//!
//! The mapping from [`Code`] to [`Exit`] has no default case, so that every new code needs a
//! decision. Not here: the texts of codes (in the model), retries.

use std::process::ExitCode;

use quorate_common::{
    config::ConfigError, error::OfflineError, flags::history::HistoryError, printable,
};
use quorate_model::Code;

use crate::output::Format;

/// Exit codes of commands, for scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// It failed, for a reason without an exit code of its own.
    Failed = 1,
    /// The command line, the configuration or an argument is wrong.
    Usage = 2,
    /// No node was reached in time, or there is no quorum.
    Unreachable = 3,
    /// The state isn't the expected one: something exists already, has another version or has
    /// children.
    Conflict = 4,
    /// Access is denied.
    Denied = 5,
    /// What the command asks for doesn't exist.
    NotFound = 6,
    /// The command to run can't be executed. Shells use the same exit code.
    CannotRun = 126,
    /// The command to run doesn't exist. Shells use the same exit code.
    NoCommand = 127,
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// A stable name for programs: that of the [`Code`], or that of the exit code.
    pub name: &'static str,
    /// One sentence for people, printed on standard error.
    pub text: String,
}

/// The result of every command.
pub type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    /// Returns a failure with this exit code.
    pub fn new(exit: Exit, text: impl Into<String>) -> Self {
        Self { exit, name: exit.name(), text: text.into() }
    }

    /// Returns a failure for an error code of the cluster or the client.
    pub fn coded(code: Code, text: impl Into<String>) -> Self {
        Self { exit: exit_of(code), name: code.name(), text: text.into() }
    }

    /// Returns the text for standard error: a sentence, or for programs a JSON object on one line.
    pub fn to_text(&self, format: Format) -> String {
        match format {
            Format::Table => format!("quorate: {}", printable::lines(&self.text)),
            Format::Json => {
                let error = serde_json::json!({"error": {"code": self.name, "detail": self.text}});
                printable::json(&error.to_string()).into_owned()
            }
        }
    }

    /// Returns a failure with the exit code [`Exit::Failed`].
    pub fn failed(text: impl Into<String>) -> Self {
        Self::new(Exit::Failed, text)
    }

    /// Returns a failure for invalid input of the user.
    pub fn usage(text: impl Into<String>) -> Self {
        Self::new(Exit::Usage, text)
    }
}

impl Exit {
    fn name(self) -> &'static str {
        match self {
            Exit::Failed => "Failed",
            Exit::Usage => "Usage",
            Exit::Unreachable => "Unreachable",
            Exit::Conflict => "Conflict",
            Exit::Denied => "Denied",
            Exit::NotFound => "NotFound",
            Exit::CannotRun => "CannotRun",
            Exit::NoCommand => "NoCommand",
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit as u8)
    }
}

/// Returns the exit code for an error code.
pub fn exit_of(code: Code) -> Exit {
    match code {
        Code::BadArguments
        | Code::InvalidAcl
        | Code::TooLarge
        | Code::UnknownMethod
        | Code::PluginRefused => Exit::Usage,
        Code::ConnectionLoss
        | Code::OperationTimeout
        | Code::NotReadOnly
        | Code::NoLeader
        | Code::Closing
        | Code::Behind
        | Code::NotInitialized
        | Code::DigestSplit => Exit::Unreachable,
        Code::NewConfigNoQuorum
        | Code::ReconfigInProgress
        | Code::BadVersion
        | Code::NodeExists
        | Code::NotEmpty
        | Code::WrongCluster
        | Code::GuardFailed
        | Code::StaleFence
        | Code::Conflict
        | Code::WouldBlock
        | Code::InstanceExists => Exit::Conflict,
        Code::NoAuth | Code::AuthFailed | Code::NotOwner => Exit::Denied,
        Code::UnknownSession
        | Code::NoNode
        | Code::NoWatcher
        | Code::UnknownInstance
        | Code::UnknownPlugin
        | Code::UnknownCall
        | Code::NotFound => Exit::NotFound,
        Code::DataInconsistency
        | Code::MarshallingError
        | Code::Unimplemented
        | Code::NoChildrenForEphemerals
        | Code::SessionExpired
        | Code::SessionMoved
        | Code::QuotaExceeded
        | Code::Throttled
        | Code::OutOfOrder
        | Code::Stale
        | Code::ResultTooOld
        | Code::Overloaded
        | Code::DiskLow
        | Code::Resync
        | Code::LimitExceeded
        | Code::ClientClosed
        | Code::Unsupported
        | Code::RecipeFailed
        | Code::Trapped
        | Code::OutOfFuel
        | Code::Suspended
        | Code::Inactive
        | Code::Cancelled
        | Code::DeadlinePassed
        | Code::NotCompiled
        | Code::Unknown => Exit::Failed,
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::failed(error.to_string())
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<HistoryError> for Failure {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Cluster(error) => error.into(),
            HistoryError::NoVersion(text) => Self::new(Exit::NotFound, text),
            HistoryError::NoParent(text) => Self::new(Exit::Denied, text),
            HistoryError::Invalid(text) => Self::failed(text),
        }
    }
}

impl From<OfflineError> for Failure {
    fn from(error: OfflineError) -> Self {
        match error {
            OfflineError::Unusable(text) => Self::usage(text),
            OfflineError::Damaged(text) => Self::failed(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_get_failures_as_json() {
        let failure = Failure::coded(Code::NoNode, "/a: no such \u{9b}znode");
        assert_eq!(failure.to_text(Format::Table), "quorate: /a: no such \\u{9b}znode");
        let json: serde_json::Value =
            serde_json::from_str(&failure.to_text(Format::Json)).expect("JSON");
        assert_eq!(
            json,
            serde_json::json!({"error": {"code": "NoNode", "detail": "/a: no such \u{9b}znode"}})
        );
        assert_eq!(Failure::usage("x").name, "Usage");
    }

    #[test]
    fn exit_codes_are_the_documented_ones() {
        let table = [
            (Code::NoNode, 6),
            (Code::NodeExists, 4),
            (Code::BadVersion, 4),
            (Code::NoAuth, 5),
            (Code::NoLeader, 3),
            (Code::ConnectionLoss, 3),
            (Code::BadArguments, 2),
            (Code::QuotaExceeded, 1),
        ];
        for (code, number) in table {
            assert_eq!(exit_of(code) as u8, number, "{}", code.name());
        }
    }
}
