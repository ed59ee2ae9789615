//! [`Batch`]: admits the writes of one frame together.
//!
//! Writes with consecutive numbers share one buffer and one check of the limits. If that check
//! fails, they are admitted one by one, so each gets the result that it would get alone.
//!
//! Step 4 in the path of a write. Not here: the checks, and the writes that wait for their answers
//! (`handle.rs`).

use std::sync::Arc;

use bytes::Bytes;
use quorate_common::error::RequestError;
use quorate_model::{Code, Identity, Write};
use quorate_tree::command;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::{
    handle::{Connection, Encoded, no_session},
    reads::refuse,
};
use crate::replication::propose::Proposer;

/// A batch is admitted when its commands have this many bytes. Its buffer is freed only when its
/// last write is answered, so this also limits the memory that a connection holds for answered
/// writes.
const FULL_BYTES: usize = 16 * 1024;

/// Space for the commands of a typical frame, in bytes.
const TYPICAL_BYTES: usize = 4096;

/// Writes of one connection that arrived together. Call [`Batch::flush`] after adding the last one.
#[derive(Debug)]
pub struct Batch<'a> {
    connection: &'a Connection,
    proposer: &'a Proposer,
    acked: u64,
    since: Instant,
    /// The client's identities; read for the first write.
    identities: Option<Arc<[Identity]>>,
    writes: SmallVec<[Encoded; 16]>,
    /// The commands of `writes`, one after another.
    commands: Vec<u8>,
}

impl<'a> Batch<'a> {
    /// Begins a batch for a frame that arrived at `since`. The client has the replies to all writes
    /// up to `acked`.
    pub fn new(
        connection: &'a Connection,
        proposer: &'a Proposer,
        acked: u64,
        since: Instant,
    ) -> Self {
        Self {
            connection,
            proposer,
            acked,
            since,
            identities: None,
            writes: SmallVec::new(),
            commands: Vec::new(),
        }
    }

    /// Adds a write. If it is refused, the refusal is put into the connection's outbox.
    ///
    /// Errors: `TooLarge` beyond a limit. The connection has to be closed then, as after
    /// [`Connection::submit`].
    pub fn add(&mut self, xid: u64, seq: u64, write: &Write) -> Result<(), RequestError> {
        let Some(attached) = self.connection.attached() else {
            self.refuse(&Encoded::new(xid, seq, write, 0), no_session());
            return Ok(());
        };
        write.check_limits().map_err(|what| RequestError::new(Code::TooLarge, what))?;

        if self.commands.len() >= FULL_BYTES
            || self.writes.last().is_some_and(|last| last.next_seq() != Some(seq))
        {
            self.flush();
        }
        let identities = self.identities.get_or_insert_with(|| {
            self.commands.reserve(TYPICAL_BYTES);
            self.connection.logged()
        });

        let start = self.commands.len();
        command::put_write(
            attached.session,
            attached.generation,
            seq,
            self.acked,
            identities,
            write,
            &mut self.commands,
        );
        self.writes.push(Encoded::new(xid, seq, write, self.commands.len() - start));
        Ok(())
    }

    /// Admits the writes that were added.
    #[inline]
    pub fn flush(&mut self) {
        if !self.writes.is_empty() {
            self.admit();
            self.writes.clear();
            self.commands.clear();
        }
    }

    fn admit(&self) {
        let connection = self.connection;
        let mut commands = &self.commands[..];
        // Each copy has the exact size, which is what the limit for unanswered bytes counts.
        if self.writes.len() > 1
            && connection
                .admit_all(
                    self.proposer,
                    &self.writes,
                    Bytes::copy_from_slice(commands),
                    self.since,
                )
                .is_ok()
        {
            return;
        }

        for write in &self.writes {
            let command;
            (command, commands) = commands.split_at(write.bytes);
            if let Err(error) =
                connection.admit(self.proposer, *write, Bytes::copy_from_slice(command), self.since)
            {
                self.refuse(write, error);
            }
        }
    }

    fn refuse(&self, write: &Encoded, error: RequestError) {
        self.connection.count_refused(write.xid, write.op, &error);
        refuse(self.connection, write.xid, error);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::VecDeque,
        iter,
        task::{Context, Waker},
    };

    use quorate_model::{NodeId, Reply, SessionId, Zxid, limits::SESSION_WINDOW};
    use quorate_tree::{Access, Verdict};
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::session::outbox::Out;
    use quorate_common::counters::Proto;

    /// The number of the last write that was applied before the session was attached.
    const APPLIED: u64 = 2;

    /// A connection of a node that applies nothing.
    struct Node {
        connection: Connection,
        proposer: Proposer,
        queue: mpsc::UnboundedReceiver<Bytes>,
    }

    /// Everything that admission changes.
    #[derive(Debug, PartialEq)]
    struct Admitted {
        proposed: Vec<Bytes>,
        unanswered: Vec<u64>,
        submitted: u64,
        /// Xid, code and details.
        refusals: Vec<(u64, Code, String)>,
        throttled: Vec<u64>,
    }

    impl Node {
        fn new(limit_bytes: usize) -> Self {
            let (proposer, queue) =
                Proposer::new(watch::channel(Default::default()).1, limit_bytes);
            let ann = vec![Identity::new("digest", "ann:hash")];
            let connection = Connection::new(
                1,
                NodeId(1),
                Proto::Native,
                String::new(),
                String::new(),
                ann,
                Arc::default(),
            );
            connection.attach(SessionId(1), 2, 10_000, APPLIED);
            Self { connection, proposer, queue }
        }

        fn submit_together(&mut self, writes: &[(u64, Write)]) -> Admitted {
            let mut batch = Batch::new(&self.connection, &self.proposer, 1, Instant::now());
            for (xid, (seq, write)) in (0..).zip(writes) {
                batch.add(xid, *seq, write).expect("is not too large");
            }
            batch.flush();
            self.admitted()
        }

        fn submit_singly(&mut self, writes: &[(u64, Write)]) -> Admitted {
            for (xid, (seq, write)) in (0..).zip(writes) {
                if let Err(error) = self.connection.submit(&self.proposer, xid, *seq, 1, write) {
                    refuse(&self.connection, xid, error);
                }
            }
            self.admitted()
        }

        fn admitted(&mut self) -> Admitted {
            let mut messages = VecDeque::new();
            let _ = self
                .connection
                .outbox
                .poll_drain(&mut Context::from_waker(Waker::noop()), &mut messages);
            let refusal = |out| match out {
                Out::Answered { xid, result: Err(refusal), detail, .. } => {
                    Some((xid, refusal.code, detail))
                }
                _ => None,
            };

            Admitted {
                proposed: iter::from_fn(|| self.queue.try_recv().ok()).collect(),
                unanswered: self.connection.unanswered(),
                submitted: self.connection.submitted(),
                refusals: messages.into_iter().filter_map(refusal).collect(),
                throttled: self.connection.meters().throttled().map(|(_, count)| count).collect(),
            }
        }
    }

    fn set(seq: u64, bytes: usize) -> (u64, Write) {
        (
            seq,
            Write::Set {
                path: "/a".into(),
                data: Some(vec![seq as u8; bytes].into()),
                version: -1,
            },
        )
    }

    /// Checks that a batch has the same effect as single writes, and returns that effect.
    fn admitted_alike(node: impl Fn() -> Node, writes: &[(u64, Write)]) -> Admitted {
        let together = node().submit_together(writes);
        assert_eq!(together, node().submit_singly(writes), "{writes:?}");
        together
    }

    fn codes(admitted: &Admitted) -> Vec<(u64, Code)> {
        admitted.refusals.iter().map(|(xid, code, _)| (*xid, *code)).collect()
    }

    #[test]
    fn numbers_in_any_order_are_admitted_as_single_writes_would_be() {
        for combination in 0..6_u64.pow(4) {
            let writes: Vec<_> =
                (0..4).map(|place| set(combination / 6_u64.pow(place) % 6 + 1, 3)).collect();
            let admitted = admitted_alike(|| Node::new(1 << 20), &writes);
            assert!(admitted.unanswered.is_sorted_by(|a, b| a < b), "{admitted:?}");
            assert_eq!(admitted.proposed.len(), admitted.unanswered.len());
        }
        let admitted = admitted_alike(
            || Node::new(1 << 20),
            &[3, 4, 1, 4, 5, u64::MAX, 0].map(|seq| set(seq, 3)),
        );
        assert_eq!(
            (codes(&admitted), admitted.unanswered),
            (vec![(5, Code::OutOfOrder)], vec![0, 1, 3, 4, 5])
        );
    }

    #[test]
    fn only_the_writes_beyond_a_limit_are_refused() {
        let window = SESSION_WINDOW as u64;
        let writes: Vec<_> = (1..=window + 2).map(|more| set(APPLIED + more, 3)).collect();
        for count in [SESSION_WINDOW, SESSION_WINDOW + 1] {
            assert_eq!(
                admitted_alike(|| Node::new(1 << 20), &writes[..count]).proposed.len(),
                SESSION_WINDOW
            );
        }
        let admitted = admitted_alike(|| Node::new(1 << 20), &writes);
        assert_eq!(codes(&admitted), [(window, Code::Overloaded), (window + 1, Code::OutOfOrder)]);

        let writes = [3, 4, 5].map(|seq| set(seq, 1000));
        assert_eq!(codes(&admitted_alike(|| Node::new(2500), &writes)), [(2, Code::Overloaded)]);
    }

    #[test]
    fn a_node_without_space_still_admits_the_deletes_of_a_batch() {
        let writes = [
            (3, Write::Delete { path: "/a".into(), version: -1 }),
            set(4, 3),
            (5, Write::CloseSession),
        ];

        for (refusal, first_refused) in [
            (Some(Code::DiskLow), (1, Code::DiskLow)),
            (Some(Code::DigestSplit), (0, Code::DigestSplit)),
            (None, (1, Code::LimitExceeded)),
        ] {
            let full = || {
                let node = Node::new(1 << 20);
                node.proposer.refuse_writes(refusal);
                node.proposer.set_full(Some("the state is too large".into()));
                node
            };
            assert_eq!(codes(&admitted_alike(full, &writes))[0], first_refused);
        }
    }

    #[test]
    fn answers_in_any_order_free_exactly_what_was_reserved() {
        let sizes = [0, 100, FULL_BYTES, 5, 3 * FULL_BYTES, FULL_BYTES - 200, 300, 1];
        let writes_from =
            |first| Vec::from_iter((first..).zip(sizes).map(|(seq, bytes)| set(seq, bytes)));
        let needed = admitted_alike(|| Node::new(1 << 20), &writes_from(3))
            .proposed
            .iter()
            .map(Bytes::len)
            .sum();
        let mut node = Node::new(needed);
        assert_eq!(codes(&node.submit_together(&writes_from(3))), []);

        for seq in [6, 10, 3, 4, 9, 5, 8, 7] {
            assert!(!node.connection.answered_through(seq));
            let verdict = Verdict::Answered { zxid: Zxid(seq), result: Ok(Reply::Deleted) };
            node.connection.answer(&node.proposer, seq, verdict, (Zxid(seq), &Access::default()));
            assert!(!node.connection.unanswered().contains(&seq));
        }
        assert!(node.connection.answered_through(10));
        assert_eq!(codes(&node.submit_together(&writes_from(11))), []);
        assert!(node.proposer.reserve(1).is_err());
    }
}
