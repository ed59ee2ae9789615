//! Converts errors between the WIT, the model and the engine.
//!
//! The most important decision is whether the guest or this node has caused an error. Errors of the
//! guest are the same on every node and are recorded. Errors of the node are never recorded
//! (rules.md 25): the node stops. A guest must not be able to cause one, because it would stop
//! every node, at every restart. These are all of them:
//!
//! | fault of the node | why no guest can cause it |
//! |---|---|
//! | a memory or table can't grow | growth beyond any limit, also the module's own, is refused before as a trap |
//! | no instance can be created | admission has created one, and a start function can't read the state |
//! | the component doesn't compile | admission has compiled the same bytes with the same settings |
//! | the engine interrupts the run or fails an assertion | interruptions are off, and the assertions test the engine |

use quorate_model::{Code, Failure};
use quorate_tree::recipe::{NodeFault, Stop, TreeError};
use wasmtime::{Error, Trap};

use crate::bindings::quorate::recipe::types;

/// The run exceeded a limit of its scope.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the run went beyond a limit")]
pub(crate) struct Over;

/// A memory or table would have exceeded its limit.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("memory or table beyond its cap")]
pub(crate) struct Capped;

/// The machine has less memory than the limit allows.
#[derive(Clone, Debug, thiserror::Error)]
#[error("this machine has no memory for it: {0}")]
pub(crate) struct NoMemory(pub(crate) String);

/// The part of a run in which an error occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Creating the instance. Only traps of its start function are caused by the guest.
    Instantiate,
    /// Calling the export. Errors other than traps mean that the guest has returned an invalid
    /// value.
    Call,
}

/// Decides whether the guest or this node has caused an error.
pub(crate) fn classify(error: &Error, part: Part) -> Result<Stop, NodeFault> {
    if error.downcast_ref::<Over>().is_some() {
        return Ok(Stop::Limit);
    }
    if error.downcast_ref::<Capped>().is_some() {
        return Ok(Stop::Trap);
    }
    if let Some(no_memory) = error.downcast_ref::<NoMemory>() {
        return Err(NodeFault(no_memory.to_string()));
    }

    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => Ok(Stop::Fuel),
        Some(
            trap @ (Trap::Interrupt
            | Trap::DisabledOpcode
            | Trap::DebugAssertStringEncodingFinished
            | Trap::DebugAssertEqualCodeUnits
            | Trap::DebugAssertPointerAligned
            | Trap::DebugAssertUpperBitsUnset),
        ) => Err(NodeFault(format!("the engine stopped: {trap}"))),
        // This includes an overflow of the native stack. The depth counter ends ordinary recursion
        // long before, but the compiler may keep more values in a frame than admission can count
        // (docs/decisions/0034).
        Some(_) => Ok(Stop::Trap),
        None if part == Part::Call => Ok(Stop::Trap),
        None => Err(NodeFault(format!("the component cannot be instantiated: {error}"))),
    }
}

pub(crate) fn code(code: types::FailureCode) -> Code {
    match code {
        types::FailureCode::UnknownMethod => Code::UnknownMethod,
        types::FailureCode::BadArguments => Code::BadArguments,
        types::FailureCode::NotFound => Code::NotFound,
        types::FailureCode::NotOwner => Code::NotOwner,
        types::FailureCode::StaleFence => Code::StaleFence,
        types::FailureCode::Conflict => Code::Conflict,
        types::FailureCode::WouldBlock => Code::WouldBlock,
        types::FailureCode::Limit => Code::LimitExceeded,
        types::FailureCode::Unsupported => Code::Unsupported,
        types::FailureCode::Internal => Code::RecipeFailed,
    }
}

pub(crate) fn failure(failure: types::Failure) -> Stop {
    Stop::Failure(Failure { code: code(failure.code), detail: failure.detail })
}

pub(crate) fn tree(error: TreeError) -> types::TreeError {
    match error {
        TreeError::NoNode => types::TreeError::NoNode,
        TreeError::NodeExists => types::TreeError::NodeExists,
        TreeError::BadVersion => types::TreeError::BadVersion,
        TreeError::NotEmpty => types::TreeError::NotEmpty,
        TreeError::NoChildrenForEphemerals => types::TreeError::NoChildrenForEphemerals,
        TreeError::NoSession => types::TreeError::NoSession,
        TreeError::BadPath => types::TreeError::BadPath,
        TreeError::OutOfScope => types::TreeError::OutOfScope,
        TreeError::ReadOnly => types::TreeError::ReadOnly,
        TreeError::TooLarge => types::TreeError::TooLarge,
        TreeError::Quota => types::TreeError::Quota,
    }
}
