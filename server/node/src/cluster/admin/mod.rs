//! The gRPC services for operators and for other nodes, and the checks of who may call them.

pub mod access;
pub(crate) mod clients;
pub mod credentials;
mod debug;
pub mod guard;
pub(crate) mod host_check;
pub(crate) mod in_process;
pub mod issuers;
mod log_stream;
mod namespaces;
pub mod recipes;
pub mod recorder;
mod request_body;
pub(crate) mod revocation;
pub mod service;
