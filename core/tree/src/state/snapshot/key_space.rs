//! The last part of a snapshot from version 6 on: the writers, and the records of the keys.
//!
//! Not here: what the records contain, and their checks (core/keys).

use std::io;

use quorate_keys::{Loader, RECORD_MAX_BYTES};
use quorate_model::{NodeId, Zxid};

use super::{
    SnapshotError,
    block::{BlockReader, BlockWriter},
};
use crate::{
    state::key_space::KeySpace,
    types::keys::{KEY_SPACE, KeyWriter},
};

pub(super) fn write(space: &KeySpace, out: &mut BlockWriter<'_>) -> io::Result<()> {
    out.numbers([KEY_SPACE.into(), space.writers.len() as u64])?;
    for (node, writer) in &space.writers {
        out.numbers([node.0, writer.incarnation.0, writer.nonce, writer.last])?;
    }

    let mut bytes = Vec::new();
    for record in space.keys.records() {
        bytes.clear();
        postcard::to_io(&record, &mut bytes).map_err(io::Error::other)?;
        out.sized(&bytes)?;
    }

    // No record is empty, so this marks the end.
    out.sized(&[])
}

pub(super) fn read(input: &mut BlockReader<'_>) -> Result<KeySpace, SnapshotError> {
    let number = input.number32()?;
    if number != KEY_SPACE {
        return Err(SnapshotError::Content(format!("key space {number} is not known")));
    }

    let mut space = KeySpace::default();
    for _ in 0..input.number()? {
        let node = NodeId(input.number()?);
        let incarnation = Zxid(input.number()?);
        let writer = KeyWriter { incarnation, nonce: input.number()?, last: input.number()? };
        if space.writers.insert(node, writer).is_some() {
            return Err(SnapshotError::Content(format!("node {node} has two writers")));
        }
    }

    let mut loader = Loader::default();
    loop {
        let bytes = input.sized("record of keys", RECORD_MAX_BYTES)?;
        if bytes.is_empty() {
            break;
        }
        let Ok((record, [])) = postcard::take_from_bytes(bytes) else {
            return Err(SnapshotError::Content("a record of keys can't be decoded".into()));
        };
        loader.add(record).map_err(SnapshotError::Content)?;
    }

    space.keys = loader.finish().map_err(SnapshotError::Content)?;
    Ok(space)
}
