//! [`Worker`]: handles the jobs of a queue in order. It is a thread in the server, and
//! a task in a simulation.
//!
//! Guarantees: jobs are handled in the order in which they were sent; all waiting jobs are passed
//! at once, at most 4096, so that a group commit happens without further code; the worker handles
//! every job that was sent before it was dropped. Not here: a limit of the queue (the senders
//! have their own), priorities, waiting for more jobs, replies.

use std::fmt;
use std::io;
use std::panic::resume_unwind;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Maximum number of jobs that `work` gets at once: limits the buffer of one round, far above what
/// 1024 open requests cause.
const JOBS_MAX: usize = 4096;

/// Whether a worker is a thread or a task.
#[derive(Clone, Default)]
pub enum WorkerKind {
    /// A std thread that blocks on the queue.
    #[default]
    Thread,
    /// A tokio task of the runtime in which `spawn` is called. It sleeps `delay()` before each
    /// round, which is how a simulation models a slow disk under paused time.
    Task {
        /// Returns the time to sleep before the next round; called for each round.
        delay: Arc<dyn Fn() -> Duration + Send + Sync>,
    },
}

impl WorkerKind {
    /// Returns a task that never sleeps.
    pub fn task() -> WorkerKind {
        WorkerKind::Task { delay: Arc::new(|| Duration::ZERO) }
    }

    /// Runs two functions and waits for both: in parallel if workers are threads, one after the
    /// other in a simulation, which must not depend on the system's scheduler. If one of them
    /// panics, this call panics.
    pub fn both<A: Send, B>(
        &self,
        aside: impl FnOnce() -> A + Send,
        here: impl FnOnce() -> B,
    ) -> (A, B) {
        match self {
            WorkerKind::Thread => thread::scope(|scope| {
                let aside = scope.spawn(aside);
                let here = here();
                (aside.join().unwrap_or_else(|panic| resume_unwind(panic)), here)
            }),
            WorkerKind::Task { .. } => (aside(), here()),
        }
    }

    /// Runs blocking work while the caller's thread continues with other tasks: on a thread that
    /// may block, or, in a simulation, after the worker's delay. Work that has begun is finished
    /// even if the caller stops waiting for it. If it panics, this call panics.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        match self {
            WorkerKind::Thread => match tokio::task::spawn_blocking(work).await {
                Ok(done) => done,
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => resume_unwind(panic),
                    // The runtime is shutting down, which ends this task, too.
                    Err(_) => std::future::pending().await,
                },
            },
            WorkerKind::Task { delay } => {
                let pause = delay();
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
                work()
            }
        }
    }
}

impl fmt::Debug for WorkerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WorkerKind::Thread => "Thread",
            WorkerKind::Task { .. } => "Task",
        })
    }
}

/// The worker has ended (it panicked, or its runtime has shut down); contains the job that was not
/// sent.
#[derive(Debug)]
pub struct Closed<J>(pub J);

impl<J> fmt::Display for Closed<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the worker has ended")
    }
}

/// A queue and its worker. After a drop, the worker finishes the queued jobs and ends; `join` also
/// waits for that.
pub struct Worker<J> {
    sender: Sender<J>,
    thread: Option<JoinHandle<()>>,
}

enum Sender<J> {
    Thread(mpsc::Sender<J>),
    Task(tokio::sync::mpsc::UnboundedSender<J>),
}

impl<J: Send + 'static> Worker<J> {
    /// Starts the worker. `work` gets all waiting jobs and empties the vector; jobs that it leaves
    /// are dropped.
    ///
    /// Units:  `stack_bytes` of the thread; a task has its runtime's stack. Before: for
    /// `WorkerKind::Task`, a tokio runtime is entered (panics otherwise, as `tokio::spawn` does).
    /// Errors: the system can't start a thread.
    pub fn spawn(
        kind: &WorkerKind,
        name: &str,
        stack_bytes: usize,
        mut work: impl FnMut(&mut Vec<J>) + Send + 'static,
    ) -> io::Result<Worker<J>> {
        match kind {
            WorkerKind::Thread => {
                let (sender, queue) = mpsc::channel();
                let run = move || {
                    let mut jobs = Vec::new();
                    while let Ok(job) = queue.recv() {
                        jobs.push(job);
                        jobs.extend(queue.try_iter().take(JOBS_MAX - 1));
                        work(&mut jobs);
                        jobs.clear();
                    }
                };

                let thread = thread::Builder::new()
                    .name(name.to_owned())
                    .stack_size(stack_bytes)
                    .spawn(run)?;
                Ok(Worker { sender: Sender::Thread(sender), thread: Some(thread) })
            }
            WorkerKind::Task { delay } => {
                let (sender, mut queue) = tokio::sync::mpsc::unbounded_channel();
                let delay = delay.clone();

                tokio::spawn(async move {
                    let mut jobs = Vec::new();
                    while queue.recv_many(&mut jobs, JOBS_MAX).await > 0 {
                        let pause = delay();
                        if !pause.is_zero() {
                            tokio::time::sleep(pause).await;
                        }
                        work(&mut jobs);
                        jobs.clear();
                    }
                });
                Ok(Worker { sender: Sender::Task(sender), thread: None })
            }
        }
    }

    /// Queues one job; never blocks.
    pub fn send(&self, job: J) -> Result<(), Closed<J>> {
        match &self.sender {
            Sender::Thread(s) => s.send(job).map_err(|e| Closed(e.0)),
            Sender::Task(s) => s.send(job).map_err(|e| Closed(e.0)),
        }
    }

    /// Closes the queue: the worker finishes the queued jobs, and this call waits for it if it is a
    /// thread. A task ends later by itself. If the last owner is dropped inside a job, the thread
    /// does not wait for itself.
    pub fn join(self) {
        let Worker { sender, thread } = self;
        drop(sender);
        if let Some(thread) = thread
            && thread.thread().id() != thread::current().id()
        {
            // A panic of the worker was already printed; the senders got `Closed`.
            let _ = thread.join();
        }
    }
}

impl<J> fmt::Debug for Worker<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("thread", &self.thread.as_ref().map(|t| t.thread().name().map(str::to_owned)))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;

    #[test]
    fn both_are_done_at_once_by_threads_and_in_order_in_a_simulation() {
        // Each function waits for the other: one after the other, they would never end.
        let meeting = std::sync::Barrier::new(2);
        let done =
            WorkerKind::Thread.both(|| meeting.wait().is_leader(), || meeting.wait().is_leader());
        assert_ne!(done.0, done.1);
        let order = Mutex::new(Vec::new());
        WorkerKind::task().both(|| order.lock().push(1), || order.lock().push(2));
        assert_eq!(*order.lock(), [1, 2]);
    }

    #[tokio::test]
    async fn blocking_work_leaves_the_thread_to_others() {
        let (sender, receiver) = mpsc::channel();
        // There is only one thread: it must be free to send what the work waits for.
        let work =
            WorkerKind::Thread.blocking(move || receiver.recv_timeout(Duration::from_secs(30)));
        let (received, sent) = tokio::join!(work, async move { sender.send(7) });
        assert_eq!((received, sent), (Ok(7), Ok(())));
    }

    #[test]
    fn thread_works_everything_in_order_then_ends() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let sink = seen.clone();
        let worker =
            Worker::spawn(&WorkerKind::Thread, "test", 256 << 10, move |jobs: &mut Vec<u32>| {
                assert!(jobs.len() <= JOBS_MAX);
                sink.lock().append(jobs);
            })
            .unwrap();
        (0..10_000).for_each(|n| worker.send(n).unwrap());
        worker.join();
        assert_eq!(*seen.lock(), (0..10_000).collect::<Vec<_>>());
    }

    #[test]
    fn thread_panic_closes_the_queue() {
        let worker =
            Worker::spawn(&WorkerKind::Thread, "test-panic", 256 << 10, |_: &mut Vec<u32>| {
                panic!("on purpose")
            })
            .unwrap();
        let deadline = std::time::Instant::now() + Duration::from_secs(10);
        while worker.send(1).is_ok() {
            assert!(std::time::Instant::now() < deadline, "sends still succeed");
            thread::yield_now();
        }
        assert_eq!(worker.send(7).unwrap_err().0, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn task_waits_its_delay_and_batches() {
        let rounds = Arc::new(Mutex::new(Vec::new()));
        let sink = rounds.clone();
        let start = tokio::time::Instant::now();
        let kind = WorkerKind::Task { delay: Arc::new(|| Duration::from_millis(40)) };
        let worker = Worker::spawn(&kind, "test", 0, move |jobs: &mut Vec<u32>| {
            sink.lock().push((start.elapsed().as_millis(), std::mem::take(jobs)));
        })
        .unwrap();
        (0..3).for_each(|n| worker.send(n).unwrap());
        tokio::time::sleep(Duration::from_millis(50)).await;
        worker.send(3).unwrap();
        worker.join();
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(*rounds.lock(), [(40, vec![0, 1, 2]), (90, vec![3])]);
    }
}
