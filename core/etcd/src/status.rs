//! The result of a failed call, and the table of gRPC's codes for etcd's errors.
//!
//! Not here: the texts, which `quorate_keys::Error` has.

use std::{borrow::Cow, fmt};

use quorate_keys::Error;

/// The codes of gRPC that the services use, with gRPC's names and numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Code {
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    /// Returns the status with which the JSON gateway answers.
    pub fn http_status(self) -> u16 {
        match self {
            Code::Ok => 200,
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
            Code::Unauthenticated => 401,
            Code::PermissionDenied => 403,
            Code::NotFound => 404,
            Code::ResourceExhausted => 429,
            Code::Canceled => 499,
            Code::Unknown | Code::Internal | Code::DataLoss => 500,
            Code::Unimplemented => 501,
            Code::Unavailable => 503,
            Code::DeadlineExceeded => 504,
        }
    }

    /// Returns the code that etcd gives an error.
    pub fn of(error: &Error) -> Code {
        match error {
            Error::EmptyKey
            | Error::KeyNotFound
            | Error::ValueProvided
            | Error::LeaseProvided
            | Error::TooManyOperations
            | Error::DuplicateKey
            | Error::InvalidSortOption
            | Error::RequestTooLarge
            | Error::UserEmpty
            | Error::RoleEmpty
            | Error::AuthFailed
            | Error::PermissionNotGiven
            | Error::InvalidAuthManagement => Code::InvalidArgument,
            Error::LeaseExists
            | Error::RootUserMissing
            | Error::RootRoleMissing
            | Error::UserExists
            | Error::UserNotFound
            | Error::RoleExists
            | Error::RoleNotFound
            | Error::RoleNotGranted
            | Error::PermissionNotGranted
            | Error::AuthNotEnabled
            | Error::NotLeader
            | Error::BadLeaderTransferee
            | Error::NotCapable
            | Error::Refused(_) => Code::FailedPrecondition,
            Error::Compacted | Error::FutureRevision | Error::TtlTooLarge => Code::OutOfRange,
            Error::NoSpace | Error::TooManyRequests => Code::ResourceExhausted,
            Error::NoLeader | Error::Stopped | Error::TimedOut => Code::Unavailable,
            Error::LeaseNotFound => Code::NotFound,
            Error::PermissionDenied => Code::PermissionDenied,
            Error::InvalidToken => Code::Unauthenticated,
            Error::Corrupt => Code::DataLoss,
            Error::NoPasswordUser => Code::Unknown,
        }
    }
}

/// Why a call has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The kind of the error.
    pub code: Code,
    /// The text. etcd's clients recognise an error by it.
    pub message: Cow<'static, str>,
}

impl Status {
    /// Returns a status that isn't one of etcd's own errors.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Status {
        Status { code, message: message.into() }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        Status::new(Code::of(&error), error.to_string())
    }
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Status {}
