//! The native protocol: protobuf messages generated from `proto/quorate/v1`, and their conversion
//! to the model.
//!
//! Client and server both use it. [`convert`] handles every message: what a peer sends becomes a
//! model value, or an error that names the field. [`frame`] puts messages on a connection.
//! Generated code is in [`v1`]; [`DESCRIPTORS`] is for gRPC reflection.
//!
//! Not here: sockets, sessions, retries; the tree and the server.

#![forbid(unsafe_code)]

pub mod convert;
pub mod direct;
pub mod frame;

/// Messages and services as generated from the .proto files, where their documentation is.
#[allow(missing_docs, clippy::all, unreachable_pub)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/quorate.v1.rs"));
}

/// flagd's protocol for reading feature flags, generated likewise.
#[allow(missing_docs, clippy::all, unreachable_pub)]
pub mod flagd {
    include!(concat!(env!("OUT_DIR"), "/flagd.sync.v1.rs"));
}

/// The encoded descriptor set of all .proto files.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/quorate.bin"));

/// The protocol version that Hello carries.
pub const PROTOCOL: u32 = 1;

/// Greatest frame that either side accepts, in bytes: a full multi-read page with room to spare.
/// Both ends set it as their decode limit; it is checked before memory is spent.
pub const FRAME_MAX_BYTES: usize = 16 * 1024 * 1024;

/// Greatest frame that a server accepts from a client, in bytes: a full command and as much again
/// for others. This is less than in the other direction, since the smallest requests take many
/// times their bytes in memory.
pub const CLIENT_FRAME_MAX_BYTES: usize = 4 * 1024 * 1024;

/// Greatest first frame of a plain connection, in bytes. It is small because the sender is not
/// authenticated yet.
pub const HELLO_MAX_BYTES: usize = 64 * 1024;
