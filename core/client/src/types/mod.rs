//! The first layer: errors, addresses, TLS and other values that all layers share. It uses no other
//! layer.

pub(crate) mod connect;
pub mod error;
pub(crate) mod home;
pub mod hosts;
pub mod json;
pub(crate) mod namespace;
pub(crate) mod sync;
pub mod text_file;
pub mod tls;
pub(crate) mod trace;
