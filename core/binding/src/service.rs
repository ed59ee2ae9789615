//! [`Service`]: a loop of the client whose functions an SDK runs.
//!
//! The loop is the Rust client's. The SDK reads [`Service::events`], and does three things:
//!
//! | event | the SDK |
//! |---|---|
//! | `{"event": "start", "task": 1, "input": ...}` | calls the function, and then [`Service::finish`] |
//! | `{"event": "cancel", "task": 1, "reason": "..."}` | cancels that call, in its language's way |
//! | `{"event": "problem", "text": "..."}` | logs a warning |
//!
//! The stream ends with the loop, after all its tasks. Not here: signals, and logging the failures
//! of functions, which the SDK can do with their stack traces.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures::{FutureExt, future::BoxFuture, stream};
use quorate_client::{
    Client as CoreClient,
    recipes::{
        assignment::ActivePartition,
        queue::{self, Outcome},
    },
    service::{Cancellation, Service as CoreService},
};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::{
    call::Call,
    client::Client,
    job::Job,
    lease::Lease,
    process::{ProcessBound, runtime},
    requests::{self, Args, to_json},
    stream::Batches,
    values::{Failure, Result},
};

mod planner;

/// The names that [`Client::serve`] takes.
pub const SERVICES: &[&str] = &["queue.work", "election.run", "assignment.run", "assignment.plan"];

/// A running loop. Dropping it stops the loop at once, and ends its tasks as cancelled.
pub struct Service(ProcessBound<Handle>);

struct Handle {
    core: CoreService,
    tasks: Arc<Tasks>,
    events: Mutex<Option<mpsc::UnboundedReceiver<Result<String>>>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.core.stop_now();
        self.tasks.abandon();
    }
}

/// What a task works on.
enum Subject {
    Job(Job),
    Lease(Lease),
    Partition(ActivePartition, Cancellation),
    Plan,
}

struct Task {
    subject: Subject,
    /// Receives how the function has ended, and what it has returned.
    finish: oneshot::Sender<(Outcome, String)>,
}

#[derive(Default)]
struct Running {
    last_id: u32,
    by_id: HashMap<u32, Task>,
    is_abandoned: bool,
}

/// The tasks that the SDK runs.
struct Tasks {
    running: Mutex<Running>,
    /// Limited by the number of tasks, and by the pauses between problems. Closed when the loop
    /// ends.
    events: mpsc::WeakUnboundedSender<Result<String>>,
}

impl Tasks {
    fn running(&self) -> MutexGuard<'_, Running> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, event: String) {
        // Without a reader the service is dropped, too.
        drop(self.events.upgrade().map(|events| events.send(Ok(event))));
    }

    fn report(&self, problem: &str) {
        self.send(json!({"event": "problem", "text": problem}).to_string());
    }

    fn abandon(&self) {
        let mut running = self.running();
        running.is_abandoned = true;
        running.by_id.clear();
    }

    /// Lets the SDK start a function; `input` is JSON. Returns the task's id and its end.
    fn start(&self, subject: Subject, input: &str) -> (u32, oneshot::Receiver<(Outcome, String)>) {
        let (finish, finished) = oneshot::channel();
        let mut running = self.running();
        running.last_id = running.last_id.wrapping_add(1);
        let id = running.last_id;

        if !running.is_abandoned {
            running.by_id.insert(id, Task { subject, finish });
            self.send(format!(r#"{{"event":"start","task":{id},"input":{input}}}"#));
        }
        (id, finished)
    }

    /// Cancels a task, unless it has ended. Its job or lease counts as lost from now on, which is
    /// how a function in a thread learns of it.
    fn cancel(&self, id: u32, reason: &str) {
        let running = self.running();
        let Some(task) = running.by_id.get(&id) else { return };
        match &task.subject {
            Subject::Job(job) => job.revoke(reason),
            Subject::Lease(lease) => lease.revoke(reason),
            Subject::Partition(..) | Subject::Plan => {}
        }
        self.send(json!({"event": "cancel", "task": id, "reason": reason}).to_string());
    }

    /// Runs a function to its end, and cancels it if `cancelled` returns before.
    async fn run(
        &self,
        subject: Subject,
        input: &str,
        cancelled: impl Future<Output = String>,
    ) -> Outcome {
        let (id, mut finished) = self.start(subject, input);
        tokio::select! {
            biased;
            ended = &mut finished => return ended.map_or(Outcome::Cancelled, |(outcome, _)| outcome),
            reason = cancelled => self.cancel(id, &reason),
        }

        // An exception is how most functions react to a cancellation.
        match finished.await {
            Ok((Outcome::Done, _)) => Outcome::Done,
            _ => Outcome::Cancelled,
        }
    }

    /// Runs the function for a job, and settles the job.
    async fn run_job(&self, key: &str, job: queue::Job, cancellation: Cancellation) {
        let job = Job::new(job);
        let lost = job.lost().into_future();
        let cancelled = async {
            tokio::select! {
                Ok(Some(loss)) = lost => loss,
                reason = cancellation.cancelled() => reason,
            }
        };

        let outcome = match job.keep_alive() {
            None => self.run(Subject::Job(job.share()), "null", cancelled).await,
            Some(_) => Outcome::Cancelled,
        };
        let problem = match job.settle(outcome).await {
            Ok(None) => return,
            Ok(Some(loss)) => loss,
            Err(failure) => failure.message,
        };
        self.report(&format!("queue {key}, item {} may be done again: {problem}", job.id()));
    }
}

/// Returns the loop of this name, which hasn't begun yet.
fn loop_of(
    name: &str,
    client: &CoreClient,
    args: &Args,
    (core, tasks): (CoreService, Arc<Tasks>),
) -> Result<BoxFuture<'static, quorate_client::Result<()>>> {
    Ok(match name {
        "queue.work" => {
            let queue = requests::queue(client, args)?;
            let key = args.text("key")?;
            let concurrency = args.optional_number("concurrency")?.unwrap_or(1);
            let concurrency = usize::try_from(concurrency).unwrap_or(usize::MAX);

            async move {
                let run = |job, cancellation| tasks.run_job(&key, job, cancellation);
                queue.work_with(&core, concurrency, run).await
            }
            .boxed()
        }
        "election.run" => {
            let mut election = requests::election(client, args)?;
            if let Some(period) = args.duration("every_ms")? {
                election = election.every(period);
            }

            async move {
                let tasks = &*tasks;
                let run = |guard, cancellation: Cancellation| async move {
                    let lease = Lease::of_loop(guard);
                    let subject = Subject::Lease(lease.share());
                    let outcome = tasks.run(subject, "null", cancellation.cancelled()).await;
                    lease.return_to_loop().await;
                    outcome
                };
                election.run_with(&core, run).await
            }
            .boxed()
        }
        "assignment.run" => {
            let member = requests::joining(client, args)?;
            async move {
                let tasks = &*tasks;
                let run = |partition: ActivePartition, cancellation: Cancellation| async move {
                    let input = partition_json(&partition);
                    let subject = Subject::Partition(partition, cancellation.clone());
                    tasks.run(subject, &input, cancellation.cancelled()).await
                };
                member.run_with(&core, run).await
            }
            .boxed()
        }
        "assignment.plan" => planner::plan(client, args, core, tasks)?,
        _ => return Err(requests::unknown(name, SERVICES)),
    })
}

fn partition_json(partition: &ActivePartition) -> String {
    to_json(&json!({
        "resource": partition.resource(),
        "partition": partition.partition(),
        "epoch": partition.epoch().0.to_string(),
        "offset": partition.offset().map(|offset| offset.to_string()),
    }))
}

impl Client {
    /// Starts a loop by its name in [`SERVICES`]. Its arguments are those of its recipe, and
    /// `stop_grace_ms`; for a queue also `concurrency`, and for an election `every_ms`.
    ///
    /// Errors: `BadArguments`.
    pub fn serve(&self, name: &str, args: &str) -> Result<Service> {
        let _runtime = runtime().enter();
        let args = Args::read(args)?;
        let (sender, events) = mpsc::unbounded_channel();
        let tasks = Arc::new(Tasks { running: Mutex::default(), events: sender.downgrade() });

        let reporter = Arc::clone(&tasks);
        let mut core = CoreService::new().on_problem(move |problem| reporter.report(problem));
        if let Some(grace) = args.duration("stop_grace_ms")? {
            core = core.grace(grace);
        }

        let running = loop_of(name, self.connection()?, &args, (core.clone(), Arc::clone(&tasks)))?;
        // It begins on the runtime's thread, where all its later steps run, too.
        let started = async move {
            tokio::task::yield_now().await;
            Ok(running.await?)
        };
        drop(Call::start(started).on_done(move |ended| {
            drop(ended.map_err(|failure| sender.send(Err(failure))));
        }));

        Ok(Service(ProcessBound::new(Handle { core, tasks, events: Mutex::new(Some(events)) })))
    }
}

impl Service {
    /// Returns the events. Call this once.
    ///
    /// Errors: `Forked`; `BadArguments` the second time.
    pub fn events(&self) -> Result<Batches<String>> {
        let events = self.0.get()?.events.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut events = events.ok_or_else(|| Failure::argument("events", "are being read"))?;
        Ok(Batches::new(stream::poll_fn(move |context| events.poll_recv(context))))
    }

    fn with_subject<T>(&self, task: u32, read: impl FnOnce(&Subject) -> Option<T>) -> Option<T> {
        read(&self.0.get().ok()?.tasks.running().by_id.get(&task)?.subject)
    }

    /// Returns the job of a task of `queue.work`; `None` after its end.
    pub fn job(&self, task: u32) -> Option<Job> {
        self.with_subject(task, |subject| match subject {
            Subject::Job(job) => Some(job.share()),
            _ => None,
        })
    }

    /// Returns the leadership of a task of `election.run`; `None` after its end.
    pub fn lease(&self, task: u32) -> Option<Lease> {
        self.with_subject(task, |subject| match subject {
            Subject::Lease(lease) => Some(lease.share()),
            _ => None,
        })
    }

    /// Whether a task of `assignment.run` may continue. This asks the clock, so it is right even
    /// before a loss was reported.
    pub fn owns(&self, task: u32) -> bool {
        let owns = |subject: &Subject| match subject {
            Subject::Partition(partition, cancellation) => {
                Some(cancellation.reason().is_none() && !partition.member().guard().is_lost())
            }
            _ => None,
        };
        self.with_subject(task, owns).unwrap_or(false)
    }

    /// Makes a request for the partition of a task: `commit` with `offset`, `report_load` with
    /// `load`, or `fence`. Returns JSON.
    pub fn request(&self, task: u32, name: &str, args: &str) -> Call<String> {
        let partition = self.with_subject(task, |subject| match subject {
            Subject::Partition(partition, _) => Some(partition.clone()),
            _ => None,
        });
        let name = name.to_owned();
        let args = Args::read(args);

        Call::start(async move {
            let ended = || Failure::lost("partition", "its function has ended");
            let partition = partition.ok_or_else(ended)?;
            match name.as_str() {
                "commit" => Ok(to_json(&partition.commit(args?.number("offset")?).await?)),
                "report_load" => {
                    let load = u32::try_from(args?.number("load")?);
                    let load = load.map_err(|_| Failure::argument("load", "is above 2^32 - 1"))?;
                    Ok(to_json(&partition.report_load(load).await?))
                }
                "fence" => {
                    let (path, token) = partition.fence().await?;
                    Ok(to_json(&json!({"path": path, "token": token.0.to_string()})))
                }
                _ => Err(requests::unknown(&name, &["commit", "fence", "report_load"])),
            }
        })
    }

    /// Reports the end of a function. `outcome` is `done` with its result as JSON in `detail`,
    /// `failed` with a reason, or `cancelled`.
    pub fn finish(&self, task: u32, outcome: &str, detail: String) {
        let Ok(handle) = self.0.get() else { return };
        let Some(Task { subject, finish }) = handle.tasks.running().by_id.remove(&task) else {
            return;
        };
        drop(subject);

        let ended = match outcome {
            "done" => (Outcome::Done, detail),
            "cancelled" => (Outcome::Cancelled, String::new()),
            _ => (Outcome::Failed(detail), String::new()),
        };
        // The loop doesn't wait for a planner that it has cancelled.
        drop(finish.send(ended));
    }

    /// Stops the loop in order; with `now`, without the grace period.
    pub fn stop(&self, now: bool) {
        match self.0.get() {
            Ok(handle) if now => handle.core.stop_now(),
            Ok(handle) => handle.core.stop(),
            Err(_) => {}
        }
    }
}
