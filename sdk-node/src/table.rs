//! [`Table`]: the owners of partitions. Lookups don't wait for the network: they return JSON at
//! once, or an error as a value.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding as binding;

use crate::{
    client::{JsonStream, json_stream},
    results::ResultQueue,
    values::CallError,
};

/// JSON, nothing, or an error.
type Answer = Either3<String, Null, CallError>;

fn answer(answer: binding::Result<Option<String>>) -> Answer {
    match answer {
        Ok(Some(json)) => Either3::A(json),
        Ok(None) => Either3::B(Null),
        Err(failure) => Either3::C(failure.into()),
    }
}

/// The routing table of a group.
#[napi]
pub struct Table(pub(crate) binding::Table);

#[napi]
impl Table {
    /// Returns the owner of the partition for a key.
    #[napi(catch_unwind)]
    pub fn owner(&self, resource: String, key: &[u8]) -> Answer {
        answer(self.0.owner(&resource, key))
    }

    /// Returns the owner of a partition.
    #[napi(catch_unwind)]
    pub fn owner_of(&self, resource: String, partition: u32) -> Answer {
        answer(self.0.owner_of(&resource, partition))
    }

    /// Returns all partitions of a resource.
    #[napi(catch_unwind)]
    pub fn partitions(&self, resource: String) -> Answer {
        answer(self.0.partitions(&resource).map(Some))
    }

    /// Returns the members of the group.
    #[napi(catch_unwind)]
    pub fn members(&self) -> Answer {
        answer(self.0.members().map(Some))
    }

    /// Reads the table from the cluster again.
    #[napi(catch_unwind)]
    pub fn refresh(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.refresh())
    }

    /// Returns a stream with the changes of a resource's partitions.
    #[napi(catch_unwind)]
    pub fn changes(&self, resource: String) -> Either<JsonStream, CallError> {
        json_stream(self.0.changes(&resource))
    }
}
