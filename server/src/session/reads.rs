//! [`Reads`]: executes reads. They pass the barrier in batches, wait until the earlier writes of their session are
//! answered, and are then served from the published view.
//!
//! One task takes all linearizable reads that wait, passes one barrier for them and serves them; those that arrive
//! meanwhile form the next round. Another task keeps the reads that cannot be served yet. A `session` read is served at
//! once if it doesn't have to wait for anything.
//!
//! Not here: permissions and semantics (core/tree `query.rs`), the barrier itself (`read.rs`).

use std::{
    cell::OnceCell,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use quorate_model::{Answer, Code, Read, Refusal, Zxid};
use quorate_tree::{Access, Subject, View, access::needs_of_read};
use tokio::{sync::mpsc, time::Instant};

use super::{
    handle::{Connection, READS_MAX},
    outbox::Out,
    queries::Queries,
};
use crate::{
    error::Trouble,
    meters::{Bound, Op, Outcome},
    read::Reader,
};

/// A read that cannot be served within this time gets an error with the reason.
pub const READ_DEADLINE: Duration = Duration::from_secs(10);

const DRAIN_MAX: usize = 8192;

#[derive(Debug)]
struct Job {
    connection: Arc<Connection>,
    xid: u64,
    read: Read,
    /// The session's writes up to this number have to be answered first; 0 if they are.
    after_seq: u64,
    /// The read must not show an older state than this.
    min_zxid: Zxid,
    since: Instant,
}

impl Job {
    fn deadline(&self) -> Instant {
        self.since + READ_DEADLINE
    }
}

impl Job {
    /// Whether the session's earlier writes are answered. A reply may have been sent before the view of its state was
    /// published, so the read then has to wait for that view, too.
    fn unblocked(&mut self) -> bool {
        if !self.connection.answered_through(self.after_seq) {
            return false;
        }
        self.after_seq = 0;
        self.min_zxid = self.min_zxid.max(self.connection.outbox.delivered_up_to());
        true
    }
}

/// Accepts reads.
#[derive(Clone, Debug)]
pub struct Reads {
    reader: Reader,
    queries: Queries,
    linear: mpsc::UnboundedSender<Job>,
    waiting: mpsc::UnboundedSender<Job>,
}

/// The queues of [`Reads`], for [`Reads::run`].
#[derive(Debug)]
pub struct Queues {
    linear: mpsc::UnboundedReceiver<Job>,
    waiting: mpsc::UnboundedReceiver<Job>,
}

impl Reads {
    /// Creates the service and its queues.
    pub fn new(reader: Reader, queries: Queries) -> (Self, Queues) {
        let (linear, linear_queue) = mpsc::unbounded_channel();
        let (waiting, waiting_queue) = mpsc::unbounded_channel();
        (Self { reader, queries, linear, waiting }, Queues { linear: linear_queue, waiting: waiting_queue })
    }

    /// Returns the read barrier.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Begins to admit reads that have arrived together at `since`, with no write of their session between them.
    pub fn batch<'a>(&'a self, connection: &'a Arc<Connection>, since: Instant) -> Batch<'a> {
        Batch { reads: self, connection, since, local: OnceCell::new() }
    }

    /// Admits a read; its answer is put into the connection's outbox. `local`: with `session` consistency instead of
    /// linearizable. `since`: when the read arrived. The caller wakes the outbox after the last read of a batch.
    pub fn submit(
        &self,
        connection: &Arc<Connection>,
        xid: u64,
        read: Read,
        local: bool,
        min_zxid: Zxid,
        since: Instant,
    ) {
        if connection.reads.fetch_add(1, Ordering::Relaxed) >= READS_MAX {
            connection.reads.fetch_sub(1, Ordering::Relaxed);
            connection.meters().throttle(Bound::Reads);
            let detail = format!("too many reads under way on this connection: limit {READS_MAX}");
            let op = Op::from(&read);
            connection.ended(xid, Zxid(0), op, Outcome::Trouble, Some(Code::Overloaded), Duration::ZERO);
            refuse(connection, xid, Trouble::new(Code::Overloaded, detail));
            return;
        }
        let mut job = Job {
            connection: connection.clone(),
            xid,
            read,
            after_seq: connection.submitted(),
            // A read must at least show what was applied when it arrived.
            min_zxid: min_zxid.max(self.reader.zxid()),
            since,
        };
        let queue = if !local {
            &self.linear
        } else if job.unblocked()
            && let Some(view) = self.reader.view_at(job.min_zxid)
        {
            if let Some(trouble) = self.out_of_contact(&job.connection) {
                refuse_job(&job, trouble);
            } else {
                self.serve(&view, job, None);
            }
            return;
        } else {
            &self.waiting
        };
        // Fails only while the node closes, and closing notifies the connection.
        let _ = queue.send(job);
    }

    /// Returns an error if this node has had no contact with a leader for longer than the session's timeout: on other
    /// nodes, the session may have ended and its locks may have new owners.
    fn out_of_contact(&self, connection: &Connection) -> Option<Trouble> {
        let timeout_ms = u64::from(connection.attached()?.timeout_ms);
        let age_ms = self.reader.contact().age_ms();
        (age_ms > timeout_ms).then(|| {
            Trouble::new(
                Code::NoLeader,
                format!(
                    "this node has had no contact with a leader for {age_ms} ms, longer than the session's \
                         timeout of {timeout_ms} ms"
                ),
            )
        })
    }

    /// Answers a read, or passes a query to its recipe. `now`: taken once for a batch, before its first answer.
    fn serve(&self, view: &View, job: Job, now: Option<Instant>) {
        let subject = job.connection.subject();
        let Read::Query(query) = &job.read else {
            let result = view.query(&subject, &job.read);
            return answer(job, (view.zxid(), view.access()), result, now.unwrap_or_else(Instant::now));
        };
        if let Err(what) = query.check_limits() {
            return refuse_job(&job, Trouble::new(Code::TooLarge, what));
        }
        let (query, zxid, access) = (query.clone(), view.zxid(), view.access().clone());
        self.queries.submit(view.clone(), subject, query, move |result| {
            let connection = job.connection.clone();
            match result {
                Ok(result) => answer(job, (zxid, &access), result, Instant::now()),
                Err(trouble) => refuse_job(&job, trouble),
            }
            connection.wake();
        });
    }

    /// Answers a read and then marks its connection. The order matters: another thread may wake the connection and
    /// clear its mark at any time. An answer that is queued after that would not be sent.
    fn serve_and_mark(&self, view: &View, job: Job, now: Instant, dirty: &mut Vec<Arc<Connection>>) {
        let connection = job.connection.clone();
        self.serve(view, job, Some(now));
        if connection.mark_dirty() {
            dirty.push(connection);
        }
    }

    /// Serves both queues until the node closes.
    pub async fn run(self, queues: Queues) {
        tokio::join!(self.clone().run_linear(queues.linear), self.run_waiting(queues.waiting));
    }

    async fn run_linear(self, mut queue: mpsc::UnboundedReceiver<Job>) {
        let mut jobs = Vec::new();
        let mut dirty = Vec::new();
        while queue.recv_many(&mut jobs, DRAIN_MAX).await > 0 {
            // The round ends at the earliest deadline; reads with more time left join another round.
            let deadline = jobs.iter().map(Job::deadline).min().expect("at least one");
            let view = match self.reader.barrier(deadline).await {
                Ok(()) => self.reader.view(deadline).await,
                Err(trouble) => Err(trouble),
            };
            let now = Instant::now();
            for mut job in jobs.drain(..) {
                match &view {
                    Err(trouble) if trouble.code != Code::Closing && now < job.deadline() => {
                        let _ = self.linear.send(job);
                    }
                    Err(trouble) => fail(job, trouble.clone(), &mut dirty),
                    Ok(view) if job.unblocked() && view.zxid() >= job.min_zxid => {
                        self.serve_and_mark(view, job, now, &mut dirty);
                    }
                    Ok(_) => {
                        let _ = self.waiting.send(job);
                    }
                }
            }
            wake(&mut dirty);
        }
    }

    async fn run_waiting(self, mut queue: mpsc::UnboundedReceiver<Job>) {
        let mut viewed = self.reader.viewed();
        let mut waiting: Vec<Job> = Vec::new();
        let mut dirty = Vec::new();
        let mut tick = tokio::time::interval(Duration::from_millis(100));
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! { biased;
                changed = viewed.changed(), if !waiting.is_empty() => if changed.is_err() { return; },
                count = queue.recv_many(&mut waiting, DRAIN_MAX) => {
                    if count == 0 { return; }
                }
                _ = tick.tick(), if !waiting.is_empty() => {}
            }
            let now = Instant::now();
            // Requested before the checks: an entry that is applied later then ends with a new view, which wakes this
            // task again.
            self.reader.want_view();
            for mut job in std::mem::take(&mut waiting) {
                let unblocked = job.unblocked();
                if unblocked && let Some(view) = self.reader.view_at(job.min_zxid) {
                    match self.out_of_contact(&job.connection) {
                        Some(trouble) => fail(job, trouble, &mut dirty),
                        None => {
                            self.serve_and_mark(&view, job, now, &mut dirty);
                        }
                    }
                } else if now >= job.deadline() {
                    let trouble = if unblocked {
                        Trouble::new(
                            Code::Behind,
                            format!(
                                "this node is at zxid {}, the read asks for {}; try another node",
                                self.reader.zxid(),
                                job.min_zxid
                            ),
                        )
                    } else {
                        Trouble::new(Code::OperationTimeout, "an earlier write of the session was not answered in time")
                    };
                    fail(job, trouble, &mut dirty);
                } else if !job.connection.outbox.is_closed() {
                    waiting.push(job);
                }
            }
            wake(&mut dirty);
        }
    }
}

/// Reads of one connection that have arrived together. The local ones share one view, and the checks before it.
pub struct Batch<'a> {
    reads: &'a Reads,
    connection: &'a Arc<Connection>,
    since: Instant,
    /// `None` if local reads have to wait, or are refused.
    local: OnceCell<Option<LocalView>>,
}

struct LocalView {
    view: arc_swap::Guard<Arc<View>>,
    subject: Subject,
    /// The time until the first answer, which is recorded for all.
    took: Duration,
}

impl Batch<'_> {
    /// As [`Reads::submit`], which also gets all reads that don't succeed at once.
    pub fn submit(&self, xid: u64, read: Read, local: bool, min_zxid: Zxid) {
        let connection = self.connection;
        if local
            && matches!(read, Read::Get(_) | Read::Exists(_))
            && let Some(LocalView { view, subject, took }) = self.local.get_or_init(|| self.local_view())
            && view.zxid() >= min_zxid.max(connection.outbox.delivered_up_to())
            && let result @ Ok(_) = view.query(subject, &read)
        {
            connection.ended(xid, view.zxid(), Op::from(&read), Outcome::Done, None, *took);
            connection.outbox.push(Out::Answered { xid, zxid: view.zxid(), result, detail: String::new() });
        } else {
            self.reads.submit(connection, xid, read, local, min_zxid, self.since);
        }
    }

    fn local_view(&self) -> Option<LocalView> {
        let Self { reads, connection, since, .. } = self;
        if !connection.answered_through(connection.submitted()) || reads.out_of_contact(connection).is_some() {
            return None;
        }
        let view = reads.reader.view_at(reads.reader.zxid())?;
        Some(LocalView { view, subject: connection.subject(), took: since.elapsed() })
    }
}

fn answer(job: Job, (zxid, access): (Zxid, &Access), result: Result<Answer, Refusal>, now: Instant) {
    job.connection.reads.fetch_sub(1, Ordering::Relaxed);
    let (outcome, code) = match &result {
        Ok(_) => (Outcome::Done, None),
        Err(refusal) => (Outcome::Refused, Some(refusal.code)),
    };
    let took = now - job.since;
    job.connection.ended(job.xid, zxid, Op::from(&job.read), outcome, code, took);
    let detail = match code {
        Some(Code::NoAuth) => job.connection.refused(Op::from(&job.read), &needs_of_read(&job.read), access, zxid),
        _ => String::new(),
    };
    job.connection.outbox.push(Out::Answered { xid: job.xid, zxid, result, detail });
}

fn refuse_job(job: &Job, trouble: Trouble) {
    job.connection.reads.fetch_sub(1, Ordering::Relaxed);
    let (op, took) = (Op::from(&job.read), job.since.elapsed());
    job.connection.ended(job.xid, Zxid(0), op, Outcome::Trouble, Some(trouble.code), took);
    refuse(&job.connection, job.xid, trouble);
}

fn fail(job: Job, trouble: Trouble, dirty: &mut Vec<Arc<Connection>>) {
    refuse_job(&job, trouble);
    if job.connection.mark_dirty() {
        dirty.push(job.connection);
    }
}

fn wake(dirty: &mut Vec<Arc<Connection>>) {
    for connection in dirty.drain(..) {
        connection.wake();
    }
}

/// Answers any request with an error.
pub fn refuse(connection: &Connection, xid: u64, trouble: Trouble) {
    connection.outbox.push(Out::Answered {
        xid,
        zxid: Zxid(0),
        result: Err(Refusal::from(trouble.code)),
        detail: trouble.detail,
    });
}
