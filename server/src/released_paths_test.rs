//! Every public module of 0.1.0. The tests of this crate don't compile if one of them is no longer
//! at its path.

#![expect(unused_imports, reason = "the imports are the check")]
#![allow(deprecated, reason = "a renamed module keeps its old path")]

use crate::{
    access as _, audit as _, auth as _,
    cli::{
        access as _, acl as _, admin as _, audit as _, bench as _, cert as _, check as _,
        cluster as _, config as _, connect as _, context as _, data as _, debug as _, dev as _,
        exit as _, export as _, files as _, flags as _, help as _, import as _, logs as _,
        migrate as _, monitoring as _, output as _,
        part::{
            create as _, join as _, member as _, offsets as _, operate as _, plan as _, show as _,
            simulate as _, why as _, worker as _,
        },
        parts as _, quota as _,
        recipes::{
            author as _, barrier as _, call as _, counter as _, elect as _, group as _,
            keeper as _, lock as _, queue as _, recipe as _, replay as _, semaphore as _,
            sign as _,
        },
        serve as _, session as _, snapshot as _, txn as _, watch as _, zkcli as _,
    },
    cluster::{
        access as _, config as _, credentials as _, digests as _, guard as _, init as _,
        joining as _, members as _, moving as _, numbers as _, planning as _, recipes as _,
        reconfig as _, recorder as _, rounds as _, service as _, status as _, wire as _,
    },
    config as _, descriptors as _, directory as _,
    engine::precompiled as _,
    error as _,
    flags::ofrep as _,
    http as _, identity as _,
    json::partitions as _,
    leader as _, listener as _, log_filter as _, meters as _, metrics as _,
    monitoring::{alerts as _, dashboard as _},
    node as _, offline as _, partial as _, partitions as _, peer as _, printable as _,
    propose as _,
    protocol::{
        native::plain as _,
        zookeeper::{commands as _, words as _},
    },
    raft as _, read as _, recent_log as _, recording as _, replay as _,
    session::{
        connection_memory as _, deliver as _, expiry as _, handle as _, outbox as _, queries as _,
        reads as _, registry as _, tokens as _, watches as _, writes as _,
    },
    signature as _, standard as _, testing as _, tls as _, traces as _, zoo_cfg as _,
};

// The variants of renamed enums can still be imported through the old names.
use {quorate_seam::LaneKind::Thread as _, quorate_tree::RecipeOrder::Suspend as _};
