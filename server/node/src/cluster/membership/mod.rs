//! Who belongs to the cluster: creating it, joining, changes of members and their addresses, and
//! the feature level that all members support.

pub mod config;
pub mod init;
pub mod joining;
pub(crate) mod levels;
pub mod members;
pub mod moving;
pub mod reconfig;
