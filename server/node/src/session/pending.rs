//! [`PendingWrites`]: the unanswered writes of one attached session, in the order of their numbers.
//!
//! A write is proposed when it is added, unless it is a call for which its client has no place in
//! the log. Such a call is held back, and so are all later writes of the session, so that they stay
//! in order.
//!
//! Not here: admission and answers (`handle.rs`), how many places a client has (`pacing.rs`).

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_common::counters::Op;
use tokio::time::Instant;

use super::pacing::Client;
use crate::replication::propose::Proposer;

/// A write that is not answered yet.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) seq: u64,
    pub(super) xid: u64,
    pub(super) op: Op,
    pub(super) since: Instant,
    pub(super) body: Bytes,
    /// Whether it is a call that has one of its client's places in the log.
    pub(super) has_place: bool,
}

/// The writes of one attached session.
#[derive(Debug)]
pub(super) struct PendingWrites {
    /// Sorted by their numbers.
    unanswered: VecDeque<Pending>,
    /// Number of writes at the end of `unanswered` that are held back.
    held: usize,
    /// Whether the session waits for its turn at its client.
    is_waiting: bool,
    /// `None`: calls are not paced.
    client: Option<Arc<Client>>,
    this: Weak<Mutex<Self>>,
    /// The highest number of a write that was sent on this connection.
    pub(super) submitted: u64,
    /// When the oldest unanswered write was last proposed, or the last answer came.
    pub(super) progress: Option<Instant>,
}

impl PendingWrites {
    /// Creates an empty list.
    pub(super) fn new(client: Option<Arc<Client>>) -> Arc<Mutex<Self>> {
        Arc::new_cyclic(|this| {
            Mutex::new(Self {
                unanswered: VecDeque::new(),
                held: 0,
                is_waiting: false,
                client,
                this: this.clone(),
                submitted: 0,
                progress: None,
            })
        })
    }

    /// Returns the unanswered writes, sorted by their numbers.
    pub(super) fn unanswered(&self) -> &VecDeque<Pending> {
        &self.unanswered
    }

    /// Returns the index of the first unanswered write with this number or a higher one.
    pub(super) fn index_from(&self, seq: u64) -> usize {
        // Nearly always, a new write is the last one and an answered write is the first one.
        match (self.unanswered.front(), self.unanswered.back()) {
            (Some(first), _) if seq <= first.seq => 0,
            (_, Some(last)) if seq <= last.seq => {
                self.unanswered.partition_point(|pending| pending.seq < seq)
            }
            _ => self.unanswered.len(),
        }
    }

    /// Returns the index of the unanswered write with this number.
    pub(super) fn index_of(&self, seq: u64) -> Option<usize> {
        let index = self.index_from(seq);
        (self.unanswered.get(index)?.seq == seq).then_some(index)
    }

    /// Adds a write at the index of its number, and proposes it unless it has to wait.
    pub(super) fn insert(&mut self, proposer: &Proposer, index: usize, pending: Pending) {
        if index < self.first_held() {
            // A later write is in the log already, and can't be applied before this one.
            proposer.send(pending.body.clone());
            self.unanswered.insert(index, pending);
            return;
        }

        self.unanswered.insert(index, pending);
        self.held += 1;
        if !self.is_waiting {
            self.propose_held(proposer, false);
        }
    }

    /// Removes the write with this number. If it has a place in the log, the caller must free that.
    pub(super) fn remove(&mut self, seq: u64) -> Option<Pending> {
        let index = self.index_of(seq)?;
        if index >= self.first_held() {
            // The copy that the session's previous connection proposed has been applied.
            self.held -= 1;
        }
        self.unanswered.remove(index)
    }

    /// Continues with a place in the log that the client has taken for this session. Returns
    /// whether a call has used it.
    pub(super) fn resume(&mut self, proposer: &Proposer) -> bool {
        if self.client.is_none() {
            // The connection was closed while it waited. The session's next connection sends these
            // writes again.
            return false;
        }
        self.is_waiting = false;
        !self.propose_held(proposer, true)
    }

    /// Proposes all writes again that were proposed before, in order.
    pub(super) fn propose_again(&self, proposer: &Proposer) {
        for pending in self.unanswered.range(..self.first_held()) {
            proposer.send(pending.body.clone());
        }
    }

    /// Ends the pacing of a connection that gets no more answers. Returns the numbers of the calls
    /// that have a place in the log; the caller must free these.
    pub(super) fn stop_pacing(&mut self) -> Vec<u64> {
        self.client = None;
        let take_place =
            |pending: &mut Pending| std::mem::take(&mut pending.has_place).then_some(pending.seq);
        self.unanswered.iter_mut().filter_map(take_place).collect()
    }

    /// Removes all writes, after [`PendingWrites::stop_pacing`].
    pub(super) fn take_all(&mut self) -> VecDeque<Pending> {
        self.held = 0;
        std::mem::take(&mut self.unanswered)
    }

    fn first_held(&self) -> usize {
        self.unanswered.len() - self.held
    }

    /// Proposes held writes up to the first call that gets no place. Returns whether the spare
    /// place is still unused.
    fn propose_held(&mut self, proposer: &Proposer, mut has_spare_place: bool) -> bool {
        while self.held > 0 {
            let index = self.first_held();
            let pending = &mut self.unanswered[index];
            if let Some(client) = self.client.as_ref().filter(|_| pending.op == Op::Call) {
                pending.has_place =
                    std::mem::take(&mut has_spare_place) || client.enter_or_wait(&self.this);
                if !pending.has_place {
                    self.is_waiting = true;
                    break;
                }
            }

            proposer.send(pending.body.clone());
            self.held -= 1;
        }
        has_spare_place
    }
}
