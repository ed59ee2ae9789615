//! [`Queue`]: the items of one watch between the driver, which adds them, and the reader.

use std::{collections::VecDeque, task::Waker};

use bytes::Bytes;
use quorate_model::{Event, Stat, Zxid};

use crate::{
    session::{Position, WatchUpdate},
    types::{error::Result, namespace::Namespace, sync::lock},
};

/// Items that wait for a slow reader before its watch is halted.
pub const QUEUE_MAX_ITEMS: usize = 4096;

/// Bytes of paths and values that wait for a slow reader before its watch is halted.
pub const QUEUE_MAX_BYTES: usize = 4 * 1024 * 1024;

/// An item of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
// Nearly all of them are events, so a box would cost an allocation for each.
#[allow(clippy::large_enum_variant)]
pub enum WatchItem {
    /// Something changed.
    Event {
        /// The change and its path.
        event: Event,
        /// Data and stat as of delivery, if the watch asked for values and the znode exists then.
        /// The stat says which change the data belong to: it may be a later one than this event's.
        value: Option<(Option<Bytes>, Stat)>,
    },
    /// Changes up to `zxid` may have been missed, so read the data again. The watch continues after
    /// it.
    Resync {
        /// The last change that may have been missed.
        zxid: Zxid,
    },
}

/// The queue between the driver, which adds items, and the reader, which removes them.
#[derive(Default)]
pub(crate) struct Queue(pub(crate) std::sync::Mutex<Inner>);

#[derive(Default)]
pub(crate) struct Inner {
    pub(crate) items: VecDeque<Result<WatchItem>>,
    pub(crate) bytes: usize,
    pub(crate) waker: Option<Waker>,
    pub(crate) established: Option<Zxid>,
    /// The position of the last item that was added.
    pub(crate) position: Option<Position>,
    /// The queue was full. Nothing is added until the watch is ordered again.
    pub(crate) halted: bool,
    /// The reader has asked for that order.
    pub(crate) resuming: bool,
    pub(crate) ended: bool,
}

pub(crate) fn weight(item: &Result<WatchItem>) -> usize {
    match item {
        Ok(WatchItem::Event { event, value }) => {
            let data = value.as_ref().and_then(|(data, _)| data.as_ref()).map_or(0, Bytes::len);
            size_of::<WatchItem>() + event.path.len() + data
        }
        _ => size_of::<WatchItem>(),
    }
}

impl Queue {
    pub(crate) fn new(from: Option<Position>) -> Self {
        Self(std::sync::Mutex::new(Inner { position: from, ..Inner::default() }))
    }

    /// Adds an item. Returns `false` if there is no room, so that the watch must be halted.
    pub(crate) fn push(&self, update: WatchUpdate, namespace: &Namespace) -> bool {
        let mut inner = lock(&self.0);
        let (item, position) = match update {
            _ if inner.halted || inner.ended => return true,
            WatchUpdate::Established(zxid) => {
                inner.established.get_or_insert(zxid);
                inner.position.get_or_insert((zxid, u32::MAX));
                inner.wake();
                return true;
            }
            WatchUpdate::Ended => {
                inner.ended = true;
                inner.wake();
                return true;
            }
            WatchUpdate::Failed(error) => {
                inner.ended = true;
                inner.items.push_back(Err(error.map_about(|about| namespace.short(about))));
                inner.wake();
                return true;
            }
            WatchUpdate::Event { mut event, value } => {
                namespace.leave(&mut event.path);
                let position = (event.zxid, event.index);
                (Ok(WatchItem::Event { event, value }), position)
            }
            WatchUpdate::Resync(zxid) => (Ok(WatchItem::Resync { zxid }), (zxid, u32::MAX)),
        };

        let bytes = weight(&item);
        if inner.items.len() >= QUEUE_MAX_ITEMS
            || (!inner.items.is_empty() && inner.bytes + bytes > QUEUE_MAX_BYTES)
        {
            inner.halted = true;
            return false;
        }

        inner.bytes += bytes;
        inner.position = Some(position);
        inner.items.push_back(item);
        inner.wake();
        true
    }

    /// Accepts items again, and returns the position from which the watch must be ordered.
    pub(crate) fn resume(&self) -> Option<Position> {
        let mut inner = lock(&self.0);
        inner.halted = false;
        inner.resuming = false;
        inner.position
    }
}

impl Inner {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
