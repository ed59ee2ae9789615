//! etcd's v3 protocol: its protobuf messages, their JSON form, and their conversion to and from the
//! key space.
//!
//! The `.proto` files are our own. Their packages, names, numbers and types are equal to those of
//! etcd 3.7. Not here: sockets, waiting, and what a request does (`quorate-keys`).

mod answer;
mod fields;
mod requests;
mod responses;
mod status;
mod wire;

pub use answer::{Answer, Step};
pub use quorate::migration;
pub use responses::{Events, LeaseState, RangeEnd, event_len};
pub use status::{Code, Status};
pub use wire::{FRAME_HEAD_BYTES, Format, from_json, to_json};

/// The encoded `FileDescriptorSet` of all messages and services.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd.bin"));

/// The services KV, Watch, Lease, Cluster, Maintenance and Auth.
#[allow(missing_docs, clippy::all)]
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

/// Versions of keys, and events.
#[allow(missing_docs, clippy::all)]
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}

/// Permissions.
#[allow(missing_docs, clippy::all)]
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
}

/// The service Lock.
#[allow(missing_docs, clippy::all)]
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// The service Election.
#[allow(missing_docs, clippy::all)]
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

/// The health check of gRPC.
#[allow(missing_docs, clippy::all)]
pub mod health {
    include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
}

// The generated code expects a module for each part of its package's name.
mod quorate {
    /// Quorate's own service for the migration from etcd.
    #[allow(missing_docs, clippy::all)]
    pub mod migration {
        include!(concat!(env!("OUT_DIR"), "/quorate.keys.rs"));
    }
}
