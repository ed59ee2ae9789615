//! [`Reads`]: executes reads. They pass the barrier in batches, wait until the earlier writes of
//! their session are answered, and are then served from the published view.
//!
//! One task takes all linearizable reads that wait, passes one barrier for them and serves them;
//! those that arrive meanwhile form the next round. Another task keeps the reads that cannot be
//! served yet. A `session` read is served at once if it doesn't have to wait for anything. Reads
//! that arrive in one frame take these steps together ([`Batch`]).
//!
//! Not here: permissions and semantics (core/tree `query.rs`), the barrier itself (`read.rs`).

use std::{
    borrow::Cow,
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use quorate_common::{
    counters::{Bound, Op, Outcome},
    error::RequestError,
};
use quorate_model::{Answer, Code, Query, Read, Refusal, Zxid};
use quorate_tree::{
    Access, View,
    access::{grants_for_call, needs_of_read},
};
use smallvec::SmallVec;
use tokio::{sync::mpsc, time::Instant};

use super::{
    handle::{Connection, READS_MAX},
    outbox::{Nodes, Out},
    queries::Queries,
};
use crate::replication::read::Reader;

/// A read that cannot be served within this time gets an error with the reason.
pub const READ_DEADLINE: Duration = Duration::from_secs(10);

const DRAIN_MAX: usize = 8192;

/// Maximum number of reads in one job, which bounds the size of the message that answers them.
const JOB_MAX_READS: usize = 256;

/// Number of reads for which a job with more than one reserves memory at once.
const JOB_USUAL_READS: usize = 16;

/// Memory reserved for the path of each of these reads, in bytes.
const USUAL_PATH_BYTES: usize = 32;

/// Reads with their xids. The paths of `get`s share one buffer, so that none needs an allocation.
#[derive(Debug, Default)]
struct Requests {
    reads: SmallVec<[(u64, Wanted); 1]>,
    paths: String,
}

#[derive(Debug)]
enum Wanted {
    /// A `get` of this part of [`Requests::paths`].
    Get(Range<usize>),
    Other(Box<Read>),
}

impl Requests {
    fn len(&self) -> usize {
        self.reads.len()
    }

    fn read<'a>(&self, wanted: &'a Wanted) -> Cow<'a, Read> {
        match wanted {
            Wanted::Get(path) => Cow::Owned(Read::Get(self.paths[path.clone()].into())),
            Wanted::Other(read) => Cow::Borrowed(read),
        }
    }
}

/// Reads of one connection that wait for the same things, and are answered from the same view.
#[derive(Debug)]
struct Job {
    connection: Arc<Connection>,
    requests: Requests,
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

    /// Whether the session's earlier writes are answered. A reply may have been sent before the
    /// view of its state was published, so the read then has to wait for that view, too.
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
        (
            Self { reader, queries, linear, waiting },
            Queues { linear: linear_queue, waiting: waiting_queue },
        )
    }

    /// Returns the read barrier.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Begins to admit reads that have arrived together at `since`.
    pub fn batch<'a>(&'a self, connection: &'a Arc<Connection>, since: Instant) -> Batch<'a> {
        Batch {
            reads: self,
            connection,
            since,
            requests: Requests::default(),
            consistency: (false, Zxid(0)),
        }
    }

    /// Admits a read; its answer is put into the connection's outbox. `local`: with `session`
    /// consistency instead of linearizable. `since`: when the read arrived. The caller wakes the
    /// outbox after the last read of a batch.
    pub fn submit(
        &self,
        connection: &Arc<Connection>,
        xid: u64,
        read: Read,
        local: bool,
        min_zxid: Zxid,
        since: Instant,
    ) {
        self.batch(connection, since).add(xid, read, local, min_zxid);
    }

    #[inline]
    fn admit(
        &self,
        connection: &Arc<Connection>,
        requests: Requests,
        (local, min_zxid): (bool, Zxid),
        since: Instant,
    ) {
        let count = requests.len() as u64;
        let mut job = Job {
            connection: connection.clone(),
            requests,
            after_seq: connection.submitted(),
            // A read must at least show what was applied when it arrived.
            min_zxid: min_zxid.max(self.reader.zxid()),
            since,
        };

        if connection.reads.fetch_add(count, Ordering::Relaxed) + count > READS_MAX {
            connection.meters().throttle(Bound::Reads);
            let detail = format!("too many reads under way on this connection: limit {READS_MAX}");
            return refuse_job(&job, RequestError::new(Code::Overloaded, detail));
        }

        let queue = if !local {
            &self.linear
        } else if job.unblocked()
            && let Some(view) = self.reader.view_at(job.min_zxid)
        {
            if let Some(error) = self.out_of_contact(&job.connection) {
                refuse_job(&job, error);
            } else {
                self.serve(&view, &job, Instant::now());
            }
            return;
        } else {
            &self.waiting
        };

        // Fails only while the node closes, and closing notifies the connection.
        let _ = queue.send(job);
    }

    /// Returns an error if this node has had no contact with a leader for longer than the session's
    /// timeout: on other nodes, the session may have ended and its locks may have new owners.
    fn out_of_contact(&self, connection: &Connection) -> Option<RequestError> {
        let timeout_ms = u64::from(connection.attached()?.timeout_ms);
        let age_ms = self.reader.contact().age_ms();
        (age_ms > timeout_ms).then(|| {
            RequestError::new(
                Code::NoLeader,
                format!(
                    "this node has had no contact with a leader for {age_ms} ms, longer than the \
                     session's timeout of {timeout_ms} ms"
                ),
            )
        })
    }

    /// Answers the reads of a job, and passes queries to their recipes. `now` is recorded as the
    /// end of all these reads.
    fn serve(&self, view: &View, job: &Job, now: Instant) {
        let Job { connection, requests, since, .. } = job;
        let subject = connection.subject();
        let took = now - *since;
        let mut nodes = Nodes::new(view.zxid(), requests.len());

        for (xid, wanted) in &requests.reads {
            if let Wanted::Get(path) = wanted
                && requests.len() > 1
                && view.with_data(&subject, &requests.paths[path.clone()], |data, stat| {
                    nodes.add(*xid, data, stat)
                }) == Ok(true)
            {
                continue;
            }
            // The answers keep the order of the reads.
            answer_gets(connection, &mut nodes, took);
            match &*requests.read(wanted) {
                Read::Query(query) => self.query(view, job, *xid, query),
                read => answer(
                    connection,
                    (*xid, read),
                    (view.zxid(), view.access()),
                    view.query(&subject, read),
                    took,
                ),
            }
        }
        answer_gets(connection, &mut nodes, took);
    }

    /// Passes a query to its recipe, which answers on another thread.
    fn query(&self, view: &View, job: &Job, xid: u64, query: &Query) {
        let connection = job.connection.clone();
        let read = Read::Query(query.clone());
        let since = job.since;
        if let Err(what) = query.check_limits() {
            return refuse_read(
                &connection,
                (xid, &read),
                RequestError::new(Code::TooLarge, what),
                since.elapsed(),
            );
        }

        let zxid = view.zxid();
        let access = view.access().clone();
        self.queries.submit(view.clone(), connection.subject(), query.clone(), move |result| {
            match result {
                Ok(result) => {
                    answer(&connection, (xid, &read), (zxid, &access), result, since.elapsed())
                }
                Err(error) => refuse_read(&connection, (xid, &read), error, since.elapsed()),
            }
            connection.wake();
        });
    }

    /// Answers a job and then marks its connection. The order matters: another thread may wake the
    /// connection and clear its mark at any time. An answer that is queued after that would not be
    /// sent.
    fn serve_and_mark(
        &self,
        view: &View,
        job: Job,
        now: Instant,
        dirty: &mut Vec<Arc<Connection>>,
    ) {
        self.serve(view, &job, now);
        if job.connection.mark_dirty() {
            dirty.push(job.connection);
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
            // The round ends at the earliest deadline; reads with more time left join another
            // round.
            let deadline = jobs.iter().map(Job::deadline).min().expect("at least one");
            let view = match self.reader.barrier(deadline).await {
                Ok(()) => self.reader.view(deadline).await,
                Err(error) => Err(error),
            };

            let now = Instant::now();
            for mut job in jobs.drain(..) {
                match &view {
                    Err(error) if error.code != Code::Closing && now < job.deadline() => {
                        let _ = self.linear.send(job);
                    }
                    Err(error) => fail(job, error.clone(), &mut dirty),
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
                changed = viewed.changed(), if !waiting.is_empty() => {
                    if changed.is_err() { return; }
                }
                count = queue.recv_many(&mut waiting, DRAIN_MAX) => {
                    if count == 0 { return; }
                }
                _ = tick.tick(), if !waiting.is_empty() => {}
            }

            let now = Instant::now();
            // Requested before the checks: an entry that is applied later then ends with a new
            // view, which wakes this task again.
            self.reader.want_view();
            for mut job in std::mem::take(&mut waiting) {
                let unblocked = job.unblocked();
                if unblocked && let Some(view) = self.reader.view_at(job.min_zxid) {
                    match self.out_of_contact(&job.connection) {
                        Some(error) => fail(job, error, &mut dirty),
                        None => {
                            self.serve_and_mark(&view, job, now, &mut dirty);
                        }
                    }
                } else if now >= job.deadline() {
                    let error = if unblocked {
                        RequestError::new(
                            Code::Behind,
                            format!(
                                "this node is at zxid {}, the read asks for {}; try another node",
                                self.reader.zxid(),
                                job.min_zxid
                            ),
                        )
                    } else {
                        RequestError::new(
                            Code::OperationTimeout,
                            "an earlier write of the session was not answered in time",
                        )
                    };
                    fail(job, error, &mut dirty);
                } else if !job.connection.outbox.is_closed() {
                    waiting.push(job);
                }
            }

            wake(&mut dirty);
        }
    }
}

/// Collects the reads of one connection that have arrived together. Reads in a row with the same
/// consistency share one view, the checks before it, and one place in the queues. Dropping the
/// batch admits the reads that are left.
pub struct Batch<'a> {
    reads: &'a Reads,
    connection: &'a Arc<Connection>,
    since: Instant,
    requests: Requests,
    /// `local` and `min_zxid` of all these requests.
    consistency: (bool, Zxid),
}

impl Batch<'_> {
    /// Adds a read; the arguments are those of [`Reads::submit`].
    pub fn add(&mut self, xid: u64, read: Read, local: bool, min_zxid: Zxid) {
        if let Read::Get(path) = &read {
            return self.add_get(xid, path, local, min_zxid);
        }
        self.make_room(local, min_zxid);
        self.requests.reads.push((xid, Wanted::Other(Box::new(read))));
    }

    /// As [`Batch::add`], for a `get`.
    #[inline]
    pub fn add_get(&mut self, xid: u64, path: &str, local: bool, min_zxid: Zxid) {
        self.make_room(local, min_zxid);
        let Requests { reads, paths } = &mut self.requests;
        let start = paths.len();
        paths.push_str(path);
        reads.push((xid, Wanted::Get(start..paths.len())));
    }

    /// Prepares for one more read, and admits the earlier ones if it can't join them.
    #[inline]
    fn make_room(&mut self, local: bool, min_zxid: Zxid) {
        // A job is admitted as a whole, so it ends at the connection's limit. Reads beyond that are
        // refused one by one.
        let is_at_limit =
            self.requests.len() as u64 + self.connection.reads.load(Ordering::Relaxed) >= READS_MAX;
        if self.consistency != (local, min_zxid)
            || self.requests.len() == JOB_MAX_READS
            || is_at_limit
        {
            self.flush();
            self.consistency = (local, min_zxid);
        }
        if self.requests.len() == 1 {
            self.requests.reads.reserve(JOB_USUAL_READS - 1);
            self.requests.paths.reserve(JOB_USUAL_READS * USUAL_PATH_BYTES);
        }
    }

    /// Admits the reads that were added. Call it before a write of the session is admitted, because
    /// a read waits for all writes that were admitted before it.
    pub fn flush(&mut self) {
        if !self.requests.reads.is_empty() {
            self.reads.admit(
                self.connection,
                std::mem::take(&mut self.requests),
                self.consistency,
                self.since,
            );
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Answers one read. `took`: the time since it arrived.
fn answer(
    connection: &Connection,
    (xid, read): (u64, &Read),
    (zxid, access): (Zxid, &Access),
    result: Result<Answer, Refusal>,
    took: Duration,
) {
    connection.reads.fetch_sub(1, Ordering::Relaxed);
    let (outcome, code) = match &result {
        Ok(_) => (Outcome::Done, None),
        Err(refusal) => (Outcome::Refused, Some(refusal.code)),
    };
    connection.ended(xid, zxid, Op::from(read), outcome, code, took);

    let detail = match code {
        Some(Code::NoAuth) => {
            let by_name = match read {
                Read::Query(query) => grants_for_call(&query.instance, &query.method, &query.args),
                _ => Vec::new(),
            };
            connection.refused_call(Op::from(read), &needs_of_read(read), by_name, access, zxid)
        }
        _ => String::new(),
    };
    connection.outbox.push(Out::Answered { xid, zxid, result, detail });
}

/// Answers the `get`s that were collected with one message, and leaves the list empty.
fn answer_gets(connection: &Connection, nodes: &mut Nodes, took: Duration) {
    if nodes.count() > 0 {
        let nodes = std::mem::replace(nodes, Nodes::new(nodes.zxid, 0));
        connection.reads.fetch_sub(nodes.count() as u64, Ordering::Relaxed);
        nodes.iter().for_each(|(xid, ..)| {
            connection.ended(xid, nodes.zxid, Op::Get, Outcome::Done, None, took)
        });
        connection.outbox.push(Out::Nodes(nodes));
    }
}

fn refuse_read(
    connection: &Connection,
    (xid, read): (u64, &Read),
    error: RequestError,
    took: Duration,
) {
    connection.reads.fetch_sub(1, Ordering::Relaxed);
    connection.ended(xid, Zxid(0), Op::from(read), Outcome::Trouble, Some(error.code), took);
    refuse(connection, xid, error);
}

fn refuse_job(job: &Job, error: RequestError) {
    let took = job.since.elapsed();
    for (xid, wanted) in &job.requests.reads {
        refuse_read(&job.connection, (*xid, &job.requests.read(wanted)), error.clone(), took);
    }
}

fn fail(job: Job, error: RequestError, dirty: &mut Vec<Arc<Connection>>) {
    refuse_job(&job, error);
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
pub fn refuse(connection: &Connection, xid: u64, error: RequestError) {
    connection.outbox.push(Out::Answered {
        xid,
        zxid: Zxid(0),
        result: Err(Refusal::from(error.code)),
        detail: error.detail,
    });
}
