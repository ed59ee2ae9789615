//! Watches: each continues after a reconnect from the last change that it reported, and reports no
//! change twice.
//!
//! Not here: queues of changes for readers (`../watch.rs`).

use std::collections::{BTreeMap, HashMap, VecDeque};

use quorate_model::{Refusal, Retry, WatchMode};
use quorate_proto::{
    convert::{self, Order, WatchMessage},
    v1,
};

use super::{
    Call, Session,
    connection::Link,
    types::{Output, Position, WatchRequest, WatchUpdate, after_entry},
};
use crate::types::error::Error;

/// The watches of a session.
#[derive(Default)]
pub(super) struct Watches {
    pub(super) all: BTreeMap<u64, Watching>,
    /// Which watch an order on the wire belongs to.
    pub(super) wires: HashMap<u64, u64>,
    pub(super) last_wire: u64,
    /// Watches that are still to be requested from the node.
    pub(super) orders: VecDeque<u64>,
    /// Orders to be taken back.
    pub(super) unwatch: Vec<u64>,
    /// Watches that were refused for now.
    pub(super) rewatch: Vec<u64>,
}

pub(super) struct Watching {
    pub(super) request: WatchRequest,
    /// The number of the order that is on the wire; events of earlier orders are ignored.
    pub(super) wire: Option<u64>,
    /// The last change that was reported.
    pub(super) position: Option<Position>,
    /// Its reader is behind, so the watch is not requested again until the reader asks.
    pub(super) halted: bool,
}

impl<C: Call> Session<C> {
    /// Begins a watch; the number `watch` must be new.
    pub(crate) fn watch(&mut self, watch: u64, request: WatchRequest) {
        if let Some(end_reason) = self.admit_reader() {
            let update = WatchUpdate::Failed(end_reason);
            self.outputs.push_back(Output::WatchUpdate { watch, update });
            return;
        }
        let position = request.from;
        self.watches.all.insert(watch, Watching { request, wire: None, position, halted: false });
        self.watches.orders.push_back(watch);
    }

    /// Ends a watch.
    pub(crate) fn end_watch(&mut self, watch: u64) {
        self.cancel_order(watch);
        self.watches.all.remove(&watch);
    }

    /// Halts a watch until [`Session::resume_watch`].
    pub(crate) fn halt_watch(&mut self, watch: u64) {
        self.cancel_order(watch);
        if let Some(watching) = self.watches.all.get_mut(&watch) {
            watching.halted = true;
        }
    }

    /// Cancels the order that the node has for a watch, if there is one.
    fn cancel_order(&mut self, watch: u64) {
        let Some(wire) = self.watches.all.get_mut(&watch).and_then(|watching| watching.wire.take())
        else {
            return;
        };
        self.watches.wires.remove(&wire);
        if matches!(self.connection.link, Link::Up(_)) {
            self.watches.unwatch.push(wire);
        }
    }

    /// Continues a halted watch, after the last change that its reader has.
    pub(crate) fn resume_watch(&mut self, watch: u64, position: Option<Position>) {
        if let Some(watching) = self.watches.all.get_mut(&watch) {
            watching.position = position;
            watching.halted = false;
            self.watches.orders.push_back(watch);
        }
    }

    /// Returns a new order for a watch, from its current position, under a number of its own.
    pub(super) fn order(&mut self, watch: u64) -> Option<v1::WatchOrder> {
        let watching = self.watches.all.get_mut(&watch)?;
        if watching.halted
            || watching.wire.is_some_and(|wire| self.watches.wires.contains_key(&wire))
        {
            return None;
        }

        self.watches.last_wire += 1;
        watching.wire = Some(self.watches.last_wire);
        self.watches.wires.insert(self.watches.last_wire, watch);

        let from =
            watching.position.map(|(zxid, index)| (zxid, (index != u32::MAX).then_some(index)));
        let request = watching.request.clone();
        let order = Order {
            id: self.watches.last_wire,
            path: request.path,
            mode: request.mode,
            from,
            with_values: request.with_values,
            kind: request.kind,
            acl_events: request.acl_events,
        };
        Some(order.into())
    }

    pub(super) fn event(&mut self, now: u64, message: v1::WatchEvent) {
        let wire = message.watch;
        let Some(&watch) = self.watches.wires.get(&wire) else { return };
        let Some(watching) = self.watches.all.get_mut(&watch) else { return };

        let decoded = match convert::decode_event(message) {
            Ok((_, decoded)) => decoded,
            Err(malformed) => {
                let error = Error::never(
                    malformed.code(),
                    watching.request.path.clone(),
                    malformed.to_string(),
                );
                self.end_watch(watch);
                self.outputs
                    .push_back(Output::WatchUpdate { watch, update: WatchUpdate::Failed(error) });
                return;
            }
        };

        let mut ended = false;
        let update = match decoded {
            WatchMessage::Changed { event, value } => {
                let at = (event.zxid, event.index);
                self.last_zxid = self.last_zxid.max(event.zxid);
                if watching.position.is_some_and(|position| at <= position) {
                    return;
                }
                watching.position = Some(at);
                ended = watching.request.mode == WatchMode::OneShot;
                WatchUpdate::Event { event, value }
            }
            WatchMessage::Established(zxid) => {
                watching.position.get_or_insert(after_entry(zxid));
                WatchUpdate::Established(zxid)
            }
            WatchMessage::Resync(zxid) => {
                watching.position = Some(after_entry(zxid));
                WatchUpdate::Resync(zxid)
            }
            WatchMessage::Progress(zxid) => {
                watching.position = watching.position.max(Some(after_entry(zxid)));
                return;
            }
            WatchMessage::Ended(code) if code.retry() == Retry::Safe => {
                watching.wire = None;
                self.watches.wires.remove(&wire);
                self.watches.rewatch.push(watch);
                if self.calls.retry_at.is_none() {
                    let wait = self.connection.hosts.jitter().backoff(self.calls.retry_round + 1);
                    self.calls.retry_at = Some(now.saturating_add(wait));
                }
                return;
            }
            WatchMessage::Ended(code) => {
                ended = true;
                WatchUpdate::Failed(Error::refused(
                    Refusal::from(code),
                    watching.request.path.clone(),
                    String::new(),
                ))
            }
        };

        let one_shot_fired = ended && matches!(update, WatchUpdate::Event { .. });
        self.outputs.push_back(Output::WatchUpdate { watch, update });
        if ended {
            self.watches.wires.remove(&wire);
            self.watches.all.remove(&watch);
        }
        if one_shot_fired {
            self.outputs.push_back(Output::WatchUpdate { watch, update: WatchUpdate::Ended });
        }
    }
}
