//! Feature flags and settings: flagd's definition format, checked and evaluated.
//!
//! ```
//! use quorate_flags::{Context, FlagSet, Kind};
//!
//! let document = br#"{"flags": {"checkout": {
//!     "state": "ENABLED",
//!     "variants": {"old": "v1", "new": "v2"},
//!     "defaultVariant": "old",
//!     "targeting": {"if": [{"==": [{"var": "plan"}, "pro"]}, "new", null]}
//! }}}"#;
//! let flags = FlagSet::parse(document).expect("well-formed");
//! let user = r#"{"targetingKey": "ann", "plan": "pro"}"#;
//! let context = Context::from_json(user).expect("an object");
//! let checkout = flags.evaluate("checkout", Kind::String, &context, 0).expect("it is defined");
//! assert_eq!(checkout.value.and_then(|value| value.as_str()), Some("v2"));
//! ```
//!
//! [`FlagSet::parse`] accepts what an app can use: one broken flag doesn't spoil the others.
//! [`check`] reports everything that is wrong, with line, JSON pointer and what was expected, and
//! is for publishing a document.
//!
//! An evaluation has a limited number of steps and bytes, so that no rule and no context can
//! exhaust a process.
//!
//! The crate does no I/O and reads no clock: the time for `$flagd.timestamp` is an argument.

#![forbid(unsafe_code)]

mod budget;
mod cbor;
mod check;
mod comparisons;
mod context;
mod evaluate;
mod explain;
mod fractional;
mod metering;
mod names;
mod operators;
mod providers;
mod references;
mod rules;
mod set;
mod text;

pub use budget::{ANSWER_MAX_STEPS, Budget, EVALUATION_MAX_BYTES, EVALUATION_MAX_STEPS};
pub use check::check;
pub use context::Context;
pub use evaluate::{Evaluation, EvaluationError, Kind, Reason};
pub use explain::Decision;
pub use names::{FLAGS_ROOT, SET_NAME_RULE, is_set_name};
pub use set::FlagSet;
pub use text::{Problem, text};

/// The greatest size of a document in bytes: that of a znode's data.
pub const MAX_BYTES: usize = 1024 * 1024;
