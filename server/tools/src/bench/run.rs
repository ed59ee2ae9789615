//! One run: threads that start together, send requests until the run ends, and count the results.
//!
//! Each thread has its own connections and its own runtime. During the measurement the threads
//! share only a few flags and counters. Not here: which requests are sent (`native.rs`,
//! `zookeeper.rs`, `etcd.rs`).

use std::{
    cell::{Cell, RefCell},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{Stream, StreamExt, future::pending, stream::FuturesUnordered};
use hdrhistogram::Histogram;
use quorate_cli::exit::{Failure, Outcome};
use tokio::{sync::watch, time::sleep};

use super::{Args, Load, floor::Usage};

/// Connections that one thread opens at the same time. This benchmark doesn't measure how servers
/// handle a burst of new connections.
pub(super) const CONNECTS_AT_ONCE: usize = 64;

/// How long to wait for events after the last write, and for replies after the end.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The results of a run or of one thread.
pub(super) struct Tally {
    /// Latency of each operation that succeeded, in nanoseconds.
    pub(super) latency: Histogram<u64>,
    /// Number of failed operations.
    pub(super) failed: u64,
    /// The error of the first failed operation.
    pub(super) first_error: Option<String>,
    /// When the last operation succeeded.
    last_success: Option<Instant>,
    /// The longest time for which no operation of a thread succeeded, after its first one.
    pub(super) longest_gap: Duration,
    /// Duration of the measurement, in seconds.
    pub(super) seconds: f64,
    /// CPU time of this process during the measurement, in seconds.
    pub(super) own_cpu: f64,
    /// CPU time and memory of the processes of `--pids` during the measurement.
    pub(super) processes: Vec<Usage>,
}

impl Tally {
    /// Returns an empty tally.
    pub(super) fn new() -> Outcome<Self> {
        Ok(Self {
            latency: Histogram::new(3).map_err(|error| Failure::failed(error.to_string()))?,
            failed: 0,
            first_error: None,
            last_success: None,
            longest_gap: Duration::ZERO,
            seconds: 0.0,
            own_cpu: 0.0,
            processes: Vec::new(),
        })
    }

    /// Counts an operation that succeeded.
    pub(super) fn succeeded(&mut self, started: Instant, ended: Instant) {
        // Operations that end together have no gap between them.
        if self.last_success != Some(ended) {
            self.extend_gap_to(ended);
            self.last_success = Some(ended);
        }
        let nanos =
            u64::try_from(ended.saturating_duration_since(started).as_nanos()).unwrap_or(u64::MAX);
        // The histogram resizes itself and accepts any u64 except 0.
        self.latency.record(nanos.max(1)).expect("the histogram grows");
    }

    fn extend_gap_to(&mut self, now: Instant) {
        let gap = self.last_success.map(|last| now.saturating_duration_since(last));
        self.longest_gap = self.longest_gap.max(gap.unwrap_or_default());
    }

    /// Counts an operation that failed.
    pub(super) fn failed(&mut self, why: impl ToString) {
        self.failed += 1;
        self.first_error.get_or_insert_with(|| why.to_string());
    }

    /// Adds the results of a thread whose measurement ended at `end`.
    fn add(&mut self, mut part: Self, end: Instant) -> Outcome {
        part.extend_gap_to(end);
        self.longest_gap = self.longest_gap.max(part.longest_gap);
        self.latency.add(&part.latency).map_err(|error| Failure::failed(error.to_string()))?;
        self.failed += part.failed;
        self.first_error = self.first_error.take().or(part.first_error);
        self.last_success = self.last_success.max(part.last_success);
        Ok(())
    }
}

/// What all threads share.
pub(super) struct Run<'a> {
    pub(super) args: &'a Args,
    pub(super) hosts: &'a [String],
    /// The parent of all znodes that the run creates.
    pub(super) root: String,
    /// Data of each znode.
    pub(super) data: Bytes,
    /// How long a client of ZooKeeper's protocol waits for a server before it tries the next one.
    pub(super) silence_limit: Duration,
    /// Whether operations are counted.
    measuring: AtomicBool,
    /// Whether new requests are sent.
    running: AtomicBool,
    /// Operations started that count towards `--count`.
    started: AtomicU64,
    /// Operations completed that count towards `--count`.
    done: AtomicU64,
    /// Operations started; numbers the created znodes.
    created: AtomicU64,
    /// When each set of the watched znode was sent.
    sets: Mutex<Vec<Instant>>,
    /// Runs during the measurement, and determines how long it lasts, instead of `--seconds`.
    pub(super) meanwhile: Option<&'a (dyn Fn() + Sync)>,
}

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(super) enum Phase {
    Preparing,
    Running,
    Over,
}

/// What one thread knows about the run.
pub(super) struct Part {
    number: usize,
    threads: usize,
    /// A thread sends `()` when it is prepared. If it drops the sender without sending, its
    /// preparation has failed.
    ready: Option<mpsc::Sender<()>>,
    pub(super) phase: watch::Receiver<Phase>,
}

impl Part {
    /// Whether this thread only sets the znode that the other threads watch. It has no connections
    /// of the load, because a thread that receives events of a thousand connections would rarely
    /// get to writing.
    pub(super) fn is_writer(&self) -> bool {
        self.number == self.threads
    }

    /// Returns the numbers of the connections that belong to this thread.
    pub(super) fn connections(&self, args: &Args) -> impl Iterator<Item = usize> + use<> {
        let all = if self.is_writer() { 0 } else { args.clients as usize };
        (self.number..all).step_by(self.threads)
    }

    /// Signals that this thread is prepared, and waits for the others.
    pub(super) async fn begin(&mut self) {
        if let Some(ready) = self.ready.take() {
            let _ = ready.send(());
        }
        until(&mut self.phase, Phase::Running).await;
    }
}

/// Waits until this phase or a later one is reached.
pub(super) async fn until(phase: &mut watch::Receiver<Phase>, target: Phase) {
    // The sender exists until all threads have finished.
    let _ = phase.wait_for(|phase| *phase >= target).await;
}

impl<'a> Run<'a> {
    pub(super) fn new(args: &'a Args, hosts: &'a [String], root: String) -> Self {
        Self {
            args,
            hosts,
            root,
            data: vec![b'x'; args.size as usize].into(),
            silence_limit: REPLY_TIMEOUT,
            measuring: AtomicBool::new(false),
            running: AtomicBool::new(true),
            started: AtomicU64::new(0),
            done: AtomicU64::new(0),
            created: AtomicU64::new(0),
            sets: Mutex::new(Vec::new()),
            meanwhile: None,
        }
    }

    /// The server for a connection.
    pub(super) fn host(&self, connection: usize) -> &str {
        &self.hosts[connection % self.hosts.len()]
    }

    /// The parent of a created znode.
    pub(super) fn parent(&self, number: u64) -> String {
        format!("{}/p{}", self.root, number % u64::from(self.args.parents))
    }

    /// Returns the path of the next znode to create.
    pub(super) fn next_path(&self) -> String {
        let created = self.created.fetch_add(1, Relaxed);
        format!("{}/n{created}", self.parent(created))
    }

    /// The znode that one of the open requests of a connection reads and sets.
    pub(super) fn slot(&self, connection: usize, slot: u32) -> String {
        format!("{}/{connection}-{slot}", self.root)
    }

    /// The znode that all clients watch.
    pub(super) fn watched(&self) -> String {
        format!("{}/watched", self.root)
    }

    pub(super) fn measuring(&self) -> bool {
        self.measuring.load(Relaxed)
    }

    pub(super) fn running(&self) -> bool {
        self.running.load(Relaxed)
    }

    /// Whether to start another operation. After the warm-up the operation counts towards
    /// `--count`.
    pub(super) fn next(&self) -> bool {
        let is_within_limit =
            |count| !self.measuring() || self.started.fetch_add(1, Relaxed) < count;
        self.running() && self.args.count.is_none_or(is_within_limit)
    }

    /// Counts completed operations towards `--count`.
    pub(super) fn count(&self, done: u64) {
        if self.args.count.is_some() {
            self.done.fetch_add(done, Relaxed);
        }
    }

    /// Counts an operation that has just ended, unless this is the warm-up. Returns the time of its
    /// end.
    pub(super) fn record(
        &self,
        done: Result<(), impl ToString>,
        started: Instant,
        tally: &RefCell<Tally>,
    ) -> Instant {
        let ended = Instant::now();
        if self.measuring() {
            self.count(1);
            match done {
                Ok(()) => tally.borrow_mut().succeeded(started, ended),
                Err(error) => tally.borrow_mut().failed(error),
            }
        }
        ended
    }

    /// Records that the watched znode is being set.
    pub(super) fn set(&self) {
        self.sets.lock().expect("no one panics with it").push(Instant::now());
    }

    /// Number of sets so far.
    pub(super) fn sets(&self) -> usize {
        self.sets.lock().expect("no one panics with it").len()
    }

    /// Counts `more` events of a connection that had already received `before` events. Returns
    /// `false` if that is more than the number of sets.
    pub(super) fn count_events(&self, before: usize, more: usize, tally: &mut Tally) -> bool {
        let now = Instant::now();
        let sets = self.sets.lock().expect("no one panics with it");
        let Some(sent) = sets.get(before..before + more) else { return false };
        sent.iter().for_each(|at| tally.succeeded(*at, now));
        drop(sets);
        self.count(more as u64);
        true
    }

    /// Counts the events of all watches, until each has received one for every set. Missing events
    /// count as failed. The items of a watch are numbers of events.
    pub(super) async fn listen(
        &self,
        part: &mut Part,
        mut watches: Vec<impl Stream<Item = usize> + Unpin>,
        tally: &RefCell<Tally>,
    ) {
        let watch_count = watches.len();
        let events_received = Cell::new(0);

        let listening: FuturesUnordered<_> = watches
            .iter_mut()
            .map(|watch| async {
                let mut received = 0;
                while let Some(more) = watch.next().await {
                    if more > 0 && self.count_events(received, more, &mut tally.borrow_mut()) {
                        received += more;
                        events_received.set(events_received.get() + more);
                    }
                }
            })
            .collect();

        let ending = async {
            until(&mut part.phase, Phase::Over).await;
            let deadline = Instant::now() + REPLY_TIMEOUT;
            // Polls rarely enough to cost nothing. The event of the last set may still be on its
            // way.
            while events_received.get() < self.sets() * watch_count && Instant::now() < deadline {
                sleep(Duration::from_millis(5)).await;
            }
        };

        tokio::select! {
            // If all watches end early, wait for the end of the run anyway: the sets that follow
            // are counted as missed.
            () = async { listening.count().await; pending().await } => {}
            () = ending => {}
        }

        tally.borrow_mut().failed +=
            (self.sets() * watch_count).saturating_sub(events_received.get()) as u64;
    }

    /// Starts the threads, begins and ends the measurement, and adds up the results. `work` runs in
    /// each thread.
    pub(super) fn measure(&self, work: impl Fn(Part) -> Outcome<Tally> + Sync) -> Outcome<Tally> {
        let args = self.args;
        let threads = args.threads.min(args.clients) as usize;
        let (phase, _) = watch::channel(Phase::Preparing);
        thread::scope(|scope| {
            let (ready, prepared) = mpsc::channel();
            let opening = Instant::now();
            let workers: Vec<_> = (0..threads + usize::from(args.load == Load::Watch))
                .map(|number| {
                    let part = Part {
                        number,
                        threads,
                        ready: Some(ready.clone()),
                        phase: phase.subscribe(),
                    };
                    let work = &work;
                    scope.spawn(move || work(part))
                })
                .collect();
            drop(ready);

            // A thread that can't prepare returns, and drops its sender.
            let all_ready = prepared.iter().count() == workers.len();
            let opened = opening.elapsed();

            let mut tally = Tally::new()?;
            let mut started = Instant::now();
            if all_ready {
                let warm_up = if matches!(args.load, Load::Watch | Load::Hold) {
                    Duration::ZERO
                } else {
                    args.warm_up()
                };
                if !warm_up.is_zero() {
                    let _ = phase.send(Phase::Running);
                    thread::sleep(warm_up);
                }

                let own = Usage::of(std::process::id());
                let before: Vec<Usage> = args.pids.iter().map(|&pid| Usage::of(pid)).collect();
                started = Instant::now();
                self.measuring.store(true, Relaxed);
                let _ = phase.send(Phase::Running);

                match (self.meanwhile, args.count.filter(|_| args.load != Load::Hold)) {
                    (Some(work), _) => work(),
                    (None, None) => thread::sleep(Duration::from_secs(args.seconds)),
                    (None, Some(count)) => {
                        while self.done.load(Relaxed) < count
                            && !workers.iter().all(|worker| worker.is_finished())
                        {
                            thread::sleep(Duration::from_millis(5));
                        }
                    }
                }

                tally.seconds = started.elapsed().as_secs_f64();
                // Events that are still on their way are counted, too.
                self.measuring.store(args.load == Load::Watch, Relaxed);
                tally.own_cpu = Usage::of(own.pid).since(own).cpu_seconds;
                tally.processes =
                    before.iter().map(|&before| Usage::of(before.pid).since(before)).collect();
                if args.load == Load::Hold {
                    tally.seconds = opened.as_secs_f64();
                }
            }

            let end = Instant::now();
            self.running.store(false, Relaxed);
            let _ = phase.send(Phase::Over);
            for worker in workers {
                let part = worker
                    .join()
                    .map_err(|_| Failure::failed("a thread of the benchmark ended early"))??;
                tally.add(part, end)?;
            }

            if let Some(last) = tally.last_success.filter(|_| args.load == Load::Watch) {
                tally.seconds = last.saturating_duration_since(started).as_secs_f64();
            }
            Ok(tally)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the longest gap of a run of one second, in ms. Each thread has successes at these
    /// times.
    fn longest_gap(threads: &[&[u64]]) -> Outcome<u128> {
        let start = Instant::now();
        let mut all = Tally::new()?;
        for successes in threads {
            let mut part = Tally::new()?;
            successes
                .iter()
                .for_each(|ms| part.succeeded(start, start + Duration::from_millis(*ms)));
            all.add(part, start + Duration::from_secs(1))?;
        }
        Ok(all.longest_gap.as_millis())
    }

    #[test]
    fn a_gap_lasts_from_a_success_to_the_next_one_or_to_the_end() {
        assert_eq!(longest_gap(&[&[600, 600, 900, 990]]).ok(), Some(300));
        assert_eq!(longest_gap(&[&[10, 20]]).ok(), Some(980), "the cluster has never recovered");
        assert_eq!(longest_gap(&[&[100, 900], &[500, 990]]).ok(), Some(800));
    }
}
