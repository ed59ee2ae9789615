//! Watches and events.

use quorate_model::{Event, EventKind, WatchKind, WatchMode, Zxid};

use super::{Malformed, Order, WatchMessage, code, data, stat, to_data};
use crate::v1;

// ---- watches ----

impl From<EventKind> for v1::EventKind {
    fn from(kind: EventKind) -> Self {
        match kind {
            EventKind::Created => Self::Created,
            EventKind::Deleted => Self::Deleted,
            EventKind::DataChanged => Self::DataChanged,
            EventKind::ChildrenChanged => Self::ChildrenChanged,
            EventKind::AclChanged => Self::AclChanged,
            EventKind::Emitted => Self::Emitted,
        }
    }
}

impl From<v1::EventKind> for EventKind {
    fn from(kind: v1::EventKind) -> Self {
        match kind {
            v1::EventKind::Created => Self::Created,
            v1::EventKind::Deleted => Self::Deleted,
            v1::EventKind::DataChanged => Self::DataChanged,
            v1::EventKind::ChildrenChanged => Self::ChildrenChanged,
            v1::EventKind::AclChanged => Self::AclChanged,
            v1::EventKind::Emitted => Self::Emitted,
        }
    }
}

impl From<Order> for v1::WatchOrder {
    fn from(order: Order) -> Self {
        let mode = match order.mode {
            WatchMode::OneShot => v1::WatchMode::OneShot,
            WatchMode::Persistent => v1::WatchMode::Persistent,
            WatchMode::PersistentRecursive => v1::WatchMode::PersistentRecursive,
        };
        Self {
            id: order.id,
            path: order.path,
            mode: mode.into(),
            from_zxid: order.from.map(|(zxid, _)| zxid.0),
            from_index: order.from.and_then(|(_, index)| index),
            with_values: order.with_values,
            children_kind: order.kind == WatchKind::Children,
            acl_events: order.acl_events,
        }
    }
}

impl TryFrom<v1::WatchOrder> for Order {
    type Error = Malformed;
    fn try_from(order: v1::WatchOrder) -> Result<Self, Malformed> {
        let mode = match v1::WatchMode::try_from(order.mode) {
            Ok(v1::WatchMode::OneShot) => WatchMode::OneShot,
            Ok(v1::WatchMode::Persistent) => WatchMode::Persistent,
            Ok(v1::WatchMode::PersistentRecursive) => WatchMode::PersistentRecursive,
            Err(_) => return Err(Malformed::number("WatchOrder.mode", order.mode)),
        };
        if order.from_index.is_some() && order.from_zxid.is_none() {
            return Err(Malformed {
                field: "WatchOrder.from_index",
                problem: "needs from_zxid".into(),
            });
        }

        Ok(Self {
            id: order.id,
            path: order.path,
            mode,
            from: order.from_zxid.map(|zxid| (Zxid(zxid), order.from_index)),
            with_values: order.with_values,
            kind: if order.children_kind { WatchKind::Children } else { WatchKind::Data },
            acl_events: order.acl_events,
        })
    }
}

/// Encodes a message to a watch.
pub fn encode_event(watch: u64, message: WatchMessage) -> v1::WatchEvent {
    use v1::watch_event::Event as E;
    let event = match message {
        WatchMessage::Changed { event, value } => E::Changed(v1::Changed {
            zxid: event.zxid.0,
            index: event.index,
            kind: v1::EventKind::from(event.kind).into(),
            path: event.path,
            stat: Some(event.stat.into()),
            value: value
                .map(|(data, stat)| v1::Node { data: to_data(data), stat: Some(stat.into()) }),
        }),
        WatchMessage::Established(zxid) => E::Established(zxid.0),
        WatchMessage::Resync(zxid) => E::Resync(zxid.0),
        WatchMessage::Ended(code) => E::Ended(code.number()),
        WatchMessage::Progress(zxid) => E::Progress(zxid.0),
    };
    v1::WatchEvent { watch, event: Some(event) }
}

/// Decodes a message to a watch, and returns the watch's number with it.
///
/// Errors: the field without a meaning; the caller still has the event's `watch`.
pub fn decode_event(message: v1::WatchEvent) -> Result<(u64, WatchMessage), Malformed> {
    use v1::watch_event::Event as E;
    let decoded = match message.event.ok_or(Malformed::missing("WatchEvent.event"))? {
        E::Changed(changed) => {
            let kind = v1::EventKind::try_from(changed.kind)
                .map_err(|_| Malformed::number("Changed.kind", changed.kind))?
                .into();
            let event = Event {
                zxid: Zxid(changed.zxid),
                index: changed.index,
                kind,
                path: changed.path,
                stat: stat(changed.stat, "Changed.stat")?,
            };
            let value = match changed.value {
                Some(node) => Some((data(node.data), stat(node.stat, "Changed.value.stat")?)),
                None => None,
            };
            WatchMessage::Changed { event, value }
        }
        E::Established(zxid) => WatchMessage::Established(Zxid(zxid)),
        E::Resync(zxid) => WatchMessage::Resync(Zxid(zxid)),
        E::Ended(number) => WatchMessage::Ended(code(number, "WatchEvent.ended")?),
        E::Progress(zxid) => WatchMessage::Progress(Zxid(zxid)),
    };

    Ok((message.watch, decoded))
}
