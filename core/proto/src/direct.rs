//! Encodes and decodes the two most frequent requests, `get` and `set`, and their replies without
//! the generated code.
//!
//! Generated code builds up to four nested messages for each of them, and computes their sizes
//! again on each level. The bytes are the same here. Whatever differs from what this module writes
//! is left to the generated code, so it alone decides what is malformed. Not here: all other
//! requests and replies (`convert.rs`).

mod fields;
mod replies;
mod requests;

pub use replies::{Answered, Frequent, Received, put_reply};
pub use requests::{FrequentOp, Requested, put_request};
