//! [`Reader`]: the read barrier. After it, this node's own state has everything that was committed
//! when the barrier began.
//!
//! On the leader, a quorum confirms the leadership (ReadIndex); other nodes ask the leader on the
//! forward link. The caller starts a barrier only for reads that have already arrived, so a read
//! never joins a round that had already begun (rules.md 14). Leases are not used: a leader that was
//! paused must not answer with old data.
//!
//! Not here: batching (`session/reads.rs`), the read itself (core/tree).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId, Zxid};
use quorate_raft as raft;
use quorate_seam::Clock;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::replication::propose::Proposer;

/// A round that takes longer is repeated: a lost forward frame must not block reads for ever.
const ROUND_MAX: Duration = Duration::from_millis(2_000);

/// A node that has had no contact with a leader that has a quorum for this long, or for the longest
/// election timeout if that is more, is out of service. A successful election takes less time.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Time between two checks whether the node has gone out of service.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Executes read barriers.
#[derive(Clone, Debug)]
pub struct Reader {
    node: NodeId,
    handle: raft::Handle,
    proposer: Proposer,
    contact: Arc<Contact>,
}

/// The time of the last contact with a leader that has a quorum.
#[derive(Debug)]
pub struct Contact {
    clock: Arc<dyn Clock>,
    last_boot_ms: AtomicU64,
}

impl Contact {
    /// Starts with the current time as the last contact.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let last_boot_ms = AtomicU64::new(clock.boot_ms());
        Self { clock, last_boot_ms }
    }

    /// Records a contact with a leader that has a quorum.
    pub fn confirm(&self) {
        self.last_boot_ms.fetch_max(self.clock.boot_ms(), Ordering::Relaxed);
    }

    /// Returns the time since the last contact, in ms.
    pub fn age_ms(&self) -> u64 {
        self.clock.boot_ms().saturating_sub(self.last_boot_ms.load(Ordering::Relaxed))
    }
}

impl Reader {
    /// Creates the reader of one node.
    pub fn new(
        node: NodeId,
        handle: raft::Handle,
        proposer: Proposer,
        contact: Arc<Contact>,
    ) -> Self {
        Self { node, handle, proposer, contact }
    }

    /// Returns the record of contacts with a leader.
    pub fn contact(&self) -> &Contact {
        &self.contact
    }

    /// Whether there was recent contact with a leader that has a quorum. A node that has just
    /// started counts as in service until an election could have ended.
    pub fn in_service(&self) -> bool {
        self.contact.age_ms() < self.silence_max().as_millis() as u64
    }

    fn silence_max(&self) -> Duration {
        SILENCE_MAX.max(self.handle.longest_election())
    }

    /// Resolves when this node is out of service.
    pub async fn out_of_service(&self) {
        while self.in_service() {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Whether a linearizable read that arrives now would be answered by `deadline`. Returns
    /// `false` at once if this node is out of service.
    pub async fn would_answer(&self, deadline: Instant) -> bool {
        self.in_service() && self.barrier(deadline).await.is_ok()
    }

    /// Waits for one quorum round, and then until this node has applied the resulting index.
    ///
    /// Errors: `NoLeader` at the deadline; `Closing` if this node stops.
    pub async fn barrier(&self, deadline: Instant) -> Result<(), RequestError> {
        #[cfg(feature = "mutants")]
        if quorate_tree::mutants::is_on(quorate_tree::mutants::Mutant::StaleRead) {
            return Ok(());
        }

        let mut routes = self.proposer.routes();
        self.handle.want_view();
        loop {
            let round = (Instant::now() + ROUND_MAX).min(deadline);
            let (leader, link) = {
                let route = routes.borrow_and_update();
                (route.leader, route.link.clone())
            };

            let index = if leader == Some(self.node) {
                timeout_at(round, self.handle.read_index()).await.ok().and_then(Result::ok)
            } else if let Some(link) = link {
                timeout_at(round, link.barrier()).await.ok().flatten()
            } else {
                None
            };

            if let Some(index) = index {
                self.contact.confirm();
                return self.applied(index, deadline).await;
            }
            if Instant::now() >= deadline {
                return Err(self.proposer.no_leader());
            }

            // Wait for another route, but not for long: the same leader may answer the next round.
            let pause = (Instant::now() + Duration::from_millis(20)).min(deadline);
            if let Ok(Err(_)) = timeout_at(pause, routes.changed()).await {
                // Consensus has stopped, so there will be no leader, and trying again would loop
                // without end.
                return Err(RequestError::from(Code::Closing));
            }
        }
    }

    /// Waits until this node has applied a log index.
    ///
    /// Errors: `Behind` at the deadline.
    pub async fn applied(&self, index: u64, deadline: Instant) -> Result<(), RequestError> {
        let mut applied = self.handle.applied();
        match timeout_at(deadline, applied.wait_for(|&now| now >= index)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(RequestError::from(Code::Closing)),
            Err(_) => Err(RequestError::new(
                Code::Behind,
                "this node is behind the leader and did not catch up in time; try another node"
                    .to_owned(),
            )),
        }
    }

    /// Returns the zxid of the newest view, and its changes.
    pub fn viewed(&self) -> watch::Receiver<Zxid> {
        self.handle.viewed()
    }

    /// Requests a view of the entries that are applied next, because a read waits for it.
    pub fn want_view(&self) {
        self.handle.want_view();
    }

    /// Returns the zxid of the last entry that was applied here.
    pub fn zxid(&self) -> Zxid {
        self.handle.zxid()
    }

    /// Returns the state at `zxid` or later, if there is a view of it; otherwise wait for
    /// [`Reader::viewed`] to change.
    pub fn view_at(&self, zxid: Zxid) -> Option<arc_swap::Guard<Arc<quorate_tree::View>>> {
        self.handle.view(zxid)
    }

    /// Returns the state to read from: at least everything that was applied when this was called.
    ///
    /// Errors: `Behind` at the deadline; `Closing` if this node stops.
    pub async fn view(&self, deadline: Instant) -> Result<Arc<quorate_tree::View>, RequestError> {
        let mut viewed = self.handle.viewed();
        let now = self.handle.zxid();

        loop {
            viewed.mark_unchanged();
            if let Some(view) = self.handle.view(now) {
                return Ok(arc_swap::Guard::into_inner(view));
            }
            match timeout_at(deadline, viewed.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(RequestError::from(Code::Closing)),
                Err(_) => {
                    return Err(RequestError::new(
                        Code::Behind,
                        "this node is too busy to read from; try another node",
                    ));
                }
            }
        }
    }
}
