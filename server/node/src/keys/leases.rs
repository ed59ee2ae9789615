//! Keep-alives and the expiry of leases.
//!
//! Each node sends the requests that wait to the leader in one call. The leader answers after a
//! quorum round, and only while a quorum has acknowledged it recently (rules.md 13). It proposes an
//! expiry only after a quorum round, with its term (rules.md 15). So a former leader neither
//! confirms nor ends a lease.
//!
//! Not here: the deadlines themselves (`deadlines.rs`).

use std::{sync::Arc, time::Duration};

use quorate_keys::{Error, LeaseId};
use quorate_raft as raft;
use quorate_tree::{command::encode_body, keys::KeyCommand};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::{
    Consensus, KeyService, REQUEST_DEADLINE, backend::NodeBackend, body, deadlines::Deadlines,
};
use crate::{
    cluster::wire::{self, LeaseAnswers, LeaseRequest},
    replication::leader::{propose, read_state},
};

/// Maximum number of requests that wait for the next call.
const WAITING_MAX: usize = 65_536;

/// A call to the leader that takes longer is repeated. An older answer would promise too much.
const CALL_DEADLINE: Duration = Duration::from_secs(1);

/// Pause between two calls that have failed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Time between two checks of the deadlines.
const CHECK_EVERY: Duration = Duration::from_millis(100);

type Waiter = (LeaseRequest, oneshot::Sender<Option<i64>>);

/// The leases, as one node sees them.
pub(super) struct Leases {
    consensus: Consensus,
    deadlines: Arc<Deadlines>,
    requests: mpsc::Sender<Waiter>,
}

impl Leases {
    pub(super) fn new(
        consensus: &Consensus,
        deadlines: Arc<Deadlines>,
    ) -> (Self, mpsc::Receiver<Waiter>) {
        let (requests, receiver) = mpsc::channel(WAITING_MAX);
        (Self { consensus: consensus.clone(), deadlines, requests }, receiver)
    }

    /// Returns the leader's answer in seconds; `None` if the lease has ended.
    pub(super) async fn ask(&self, request: LeaseRequest) -> Result<Option<i64>, Error> {
        let (waiter, answer) = oneshot::channel();
        self.requests.try_send((request, waiter)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::TooManyRequests,
            mpsc::error::TrySendError::Closed(_) => Error::Stopped,
        })?;

        let answer = timeout(REQUEST_DEADLINE, answer).await.map_err(|_| Error::TimedOut)?;
        answer.map_err(|_| Error::Stopped)
    }

    async fn call_leader(&self, requests: &[LeaseRequest]) -> LeaseAnswers {
        let handle = &self.consensus.handle;
        let leader = handle.leadership().borrow().leader?;
        if leader == handle.id() {
            return timeout(CALL_DEADLINE, self.answer(requests)).await.ok()?;
        }

        let peers = handle.peers();
        let answer = peers.call(leader, wire::LEASES, wire::encode(&requests), CALL_DEADLINE).await;
        wire::decode(&answer.ok()?).ok()?
    }

    /// Answers as the leader.
    async fn answer(&self, requests: &[LeaseRequest]) -> LeaseAnswers {
        let Consensus { handle, reader, stamper, .. } = &self.consensus;
        let term = self.deadlines.term()?;

        // The leases are renewed a first time, so that none ends during the quorum round.
        let renew = |id: LeaseId| self.deadlines.renew(id);
        let renewals = || {
            requests.iter().filter_map(|request| match request {
                LeaseRequest::Renew(id) => renew(*id),
                LeaseRequest::SecondsLeft(_) => None,
            })
        };
        renewals().for_each(drop);

        // After this round, the deadlines have every grant and revocation that was acknowledged.
        let index = handle.read_index().await.ok()?;
        reader.applied(index, Instant::now() + CALL_DEADLINE).await.ok()?;

        let to_log: Vec<_> = renewals().filter_map(|renewed| renewed.to_log).collect();
        if !to_log.is_empty() {
            let command = encode_body(&body(KeyCommand::Renew(to_log))).freeze();
            handle.propose_wait(stamper.stamped(&command)).await.ok()?;
        }

        let answers = requests.iter().map(|request| match request {
            LeaseRequest::Renew(id) => renew(*id).map(|renewed| renewed.ttl_seconds),
            LeaseRequest::SecondsLeft(id) => self.deadlines.seconds_left(*id),
        });
        let answers = answers.collect();

        let is_confirmed = self.deadlines.term() == Some(term)
            && handle.leadership().borrow().term == term
            && has_quorum(handle);
        is_confirmed.then_some(answers)
    }
}

/// Returns whether a quorum has acknowledged this leader so recently that there is no other one.
fn has_quorum(handle: &raft::Handle) -> bool {
    handle.quorum_ack_age().is_some_and(|age| age < handle.longest_election())
}

impl KeyService {
    /// Answers the call [`wire::LEASES`] of another node.
    pub(crate) async fn answer_about_leases(&self, requests: &[LeaseRequest]) -> LeaseAnswers {
        self.backend.leases.answer(requests).await
    }
}

/// Takes requests to the leader until they are answered, or their clients stop waiting.
pub(super) async fn relay(backend: Arc<NodeBackend>, mut queue: mpsc::Receiver<Waiter>) {
    let mut routes = backend.consensus.proposer.routes();
    let mut waiting: Vec<Waiter> = Vec::new();

    loop {
        waiting.retain(|(_, waiter)| !waiter.is_closed());
        if waiting.is_empty() && queue.recv_many(&mut waiting, WAITING_MAX).await == 0 {
            return;
        }
        let room = WAITING_MAX - waiting.len();
        waiting.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));

        let requests: Vec<_> = waiting.iter().map(|(request, _)| *request).collect();
        routes.mark_unchanged();
        let answers = tokio::select! { biased;
            answers = backend.leases.call_leader(&requests) => answers,
            _ = routes.changed() => None,
        };

        let Some(answers) = answers else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        for ((_, waiter), answer) in waiting.drain(..).zip(answers) {
            // The client may have cancelled its call.
            let _ = waiter.send(answer);
        }
    }
}

/// Ends leases while this node leads. Without a quorum no client can renew its lease, so a leader
/// that gets its quorum back begins like a new one.
pub(super) async fn expire(backend: Arc<NodeBackend>) {
    let Leases { consensus: Consensus { handle, stamper, .. }, deadlines, .. } = &backend.leases;
    let mut leadership = handle.leadership();
    let mut check = interval(CHECK_EVERY);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let is_leading = deadlines.term().is_some();
        let now = *leadership.borrow_and_update();
        let term = now.term;

        if !now.is_leader || !has_quorum(handle) {
            if is_leading {
                deadlines.follow();
            }
        } else if deadlines.term() != Some(term) {
            let deadlines = deadlines.clone();
            read_state(handle, move |state| deadlines.lead(term, state.keys())).await;
        } else if deadlines.check() {
            // If the round fails, the next turn finds out whether there is still a quorum.
            let round = timeout(handle.longest_election(), handle.read_index()).await;
            let leases = if let Ok(Ok(_)) = round { deadlines.begin_expiry() } else { Vec::new() };
            if !leases.is_empty() {
                propose(handle, stamper, term, &body(KeyCommand::Expire { term, leases }));
            }
        } else if deadlines.take_tick() {
            propose(handle, stamper, term, &body(KeyCommand::Tick));
        }

        tokio::select! { biased;
            changed = leadership.changed() => if changed.is_err() { return },
            _ = check.tick(), if now.is_leader => {}
        }
    }
}
