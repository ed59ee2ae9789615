//! Tests which writes reach the log, with a node that applies them one by one and a clock that
//! stands still.

use bytes::Bytes;
use quorate_common::counters::Proto;
use quorate_model::{Acks, Call, NodeId, Reply, Write, Zxid};
use quorate_tree::{Access, Body, Command, Verdict};
use tokio::sync::{mpsc, watch};

use super::*;
use crate::session::{handle::Connection, registry::Registry};

const CHEAP_FUEL: u64 = 10_000;

struct Node {
    registry: Arc<Registry>,
    proposed: mpsc::UnboundedReceiver<Bytes>,
    /// Session and number of the writes that are proposed and not applied.
    log: VecDeque<(u64, u64)>,
}

impl Node {
    fn new() -> Self {
        let (proposer, proposed) = Proposer::new(watch::channel(Default::default()).1, 1 << 30);
        let (registry, _) = Registry::new(NodeId(1), proposer, None, 1, 1_000, Arc::default());
        Self { registry, proposed, log: VecDeque::new() }
    }

    fn connect(&self, address: &str, session: u64) -> Arc<Connection> {
        let identities = vec![
            Identity::new("ip", address),
            Identity::new("digest", format!("user-{session}:hash")),
        ];
        let connection = self
            .registry
            .connect(Proto::Native, String::new(), String::new(), identities)
            .expect("fits");
        connection.attach(SessionId(session), 1, 10_000, 0);
        self.registry.attach(SessionId(session), &connection);
        connection
    }

    fn submit(&self, connection: &Connection, write: &Write) {
        let seq = connection.submitted() + 1;
        connection.submit(self.registry.proposer(), seq, seq, 0, write).expect("admitted");
    }

    fn call(&self, connection: &Connection, count: usize) {
        let call = Call {
            instance: "it".into(),
            method: "run".into(),
            args: Bytes::new(),
            acks: Acks::default(),
        };
        (0..count).for_each(|_| self.submit(connection, &Write::Call(call.clone())));
    }

    fn in_log(&mut self) -> usize {
        while let Ok(body) = self.proposed.try_recv() {
            let Ok(Command { body: Body::Write { caller, .. }, .. }) = Command::decode(&body)
            else {
                panic!("no write")
            };
            self.log.push_back((caller.session.0, caller.seq));
        }
        self.log.len()
    }

    /// Applies the oldest write in the log, and returns its session and number.
    fn apply(&mut self, fuel: u64) -> Option<(u64, u64)> {
        self.in_log();
        let (session, seq) = self.log.pop_front()?;
        match self.registry.holder(SessionId(session)) {
            Some(connection) => {
                connection.count_fuel(fuel);
                let verdict = Verdict::Answered { zxid: Zxid(1), result: Ok(Reply::Parked) };
                connection.answer(
                    self.registry.proposer(),
                    seq,
                    verdict,
                    (Zxid(1), &Access::default()),
                );
            }
            None => self.registry.applied_without_connection(SessionId(session), seq, fuel),
        }
        Some((session, seq))
    }

    fn apply_all(&mut self, fuel: u64) -> Vec<(u64, u64)> {
        std::iter::from_fn(|| self.apply(fuel)).collect()
    }
}

fn delete() -> Write {
    Write::Delete { path: "/a".into(), version: -1 }
}

#[tokio::test(start_paused = true)]
async fn expensive_calls_enter_the_log_one_at_a_time_until_they_are_paid_for() {
    for fuel in [RUN_FUEL, RUN_FUEL / 2] {
        let mut node = Node::new();
        let connection = node.connect("10.0.0.1", 1);
        node.call(&connection, 128);
        for applied in 0..128 {
            assert!(
                (1..=if applied < 40 { 16 } else { 1 }).contains(&node.in_log()),
                "after {applied} calls"
            );
            node.apply(fuel);
        }

        // Cheap calls don't pay the debt; time does.
        node.call(&connection, 128);
        node.apply_all(CHEAP_FUEL);
        node.call(&connection, 128);
        assert_eq!(node.in_log(), 1);
        tokio::time::advance(DEBT_MAX).await;
        node.apply(CHEAP_FUEL);
        assert_eq!(node.in_log(), 127);
    }
}

#[tokio::test(start_paused = true)]
async fn writes_stay_in_order_behind_a_held_call_and_only_those_in_the_log_are_repeated() {
    let mut node = Node::new();
    let connection = node.connect("10.0.0.1", 1);
    for _ in 0..64 {
        node.call(&connection, 1);
        node.submit(&connection, &delete());
    }
    assert_eq!(node.in_log(), 16);

    let lost = std::mem::take(&mut node.log);
    connection.propose_again(node.registry.proposer(), None);
    node.in_log();
    assert_eq!(node.log, lost);
    assert_eq!(node.apply_all(RUN_FUEL), Vec::from_iter((1..=128).map(|seq| (1, seq))));
}

#[tokio::test(start_paused = true)]
async fn sessions_of_one_client_share_its_places_and_others_are_not_held() {
    let mut node = Node::new();
    let many: Vec<_> = (1..=50).map(|session| node.connect("10.0.0.1", session)).collect();
    many.iter().for_each(|connection| node.call(connection, 10));
    assert_eq!(node.in_log(), 8);

    node.call(&node.connect("10.0.0.2", 51), 1);
    node.submit(&node.connect("10.0.0.1", 52), &delete());
    assert_eq!(node.in_log(), 10);

    // Another session of the same client waits for one call of each session, not for all of them.
    node.call(&node.connect("10.0.0.1", 53), 1);
    let applied = node.apply_all(RUN_FUEL);
    assert_eq!((applied.len(), applied[60]), (503, (53, 1)));
}

#[tokio::test(start_paused = true)]
async fn calls_of_closed_connections_count_until_they_are_applied_or_lost() {
    let mut node = Node::new();
    for session in 1..=20 {
        let connection = node.connect("10.0.0.1", session);
        node.call(&connection, 20);
        node.registry.disconnect(&connection);
    }
    assert_eq!(node.apply_all(RUN_FUEL).len(), 8);

    let closed = node.connect("10.0.0.1", 21);
    node.call(&closed, 8);
    node.registry.disconnect(&closed);
    node.call(&node.connect("10.0.0.1", 22), 1);
    assert_eq!(node.in_log(), 8);

    node.log.clear();
    tokio::time::advance(ABANDONED_FOR).await;
    node.registry.sweep_pacing();
    assert_eq!(node.apply_all(RUN_FUEL), [(22, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_held_call_can_be_answered_by_its_earlier_copy() {
    let mut node = Node::new();
    let first = node.connect("10.0.0.1", 1);
    node.call(&first, 8);
    let second = node.connect("10.0.0.1", 2);
    node.call(&second, 1);
    node.submit(&second, &delete());

    node.log.push_back((2, 1));
    assert_eq!(node.apply_all(RUN_FUEL).last(), Some(&(2, 2)));
    assert_eq!((first.unanswered(), second.unanswered()), (vec![], vec![]));
}
