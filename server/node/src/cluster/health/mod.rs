//! The checks that every node repeats, such as those of its disk and its digest, and the status and
//! the numbers that report their results.

pub mod digests;
pub(crate) mod disk;
pub(crate) mod history;
mod instance_log;
pub(crate) mod memory;
pub mod numbers;
pub mod rounds;
pub mod status;
pub mod warnings;
