//! The loops of a long-running service: [`Queue::work`], [`Election::run`] and [`Joining::run`].
//!
//! Each runs a function for what the session holds, cancels it when that is lost, and continues in
//! the next session after an outage. A [`Service`] stops any number of them in order.
//!
//! ```no_run
//! use quorate_client::{Client, service::Service};
//!
//! # async fn send(_: &quorate_client::recipes::Value) -> std::io::Result<()> { Ok(()) }
//! # async fn schedule(_: quorate_client::model::Zxid) -> std::io::Result<()> { Ok(()) }
//! # async fn example(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
//! let service = Service::until_terminated()?;
//! let mails = client.queue("mails");
//! let cron = client.election("cron");
//! let member = client.assignment("shop").member("w1");
//!
//! tokio::try_join!(
//!     mails.work(&service, 8, async |job| send(job.data()).await),
//!     cron.run(&service, async |leader| schedule(leader.token()).await),
//!     member.run(&service, async |partition| {
//!         let next = partition.offset().unwrap_or(0) + 1;
//!         partition.commit(next).await
//!     }),
//! )?;
//! # Ok(())
//! # }
//! ```
//!
//! These methods cancel a function by dropping its future. Their variants that end in `_with` pass
//! it a [`Cancellation`] instead, and wait until it has ended.
//!
//! A loop ends with an error only if trying again can't help: a wrong argument, a missing grant, a
//! client that stays lost. It ends without one when its service is stopped or its client closed.
//!
//! Not here: threads. The functions of one loop run in the task that awaits it.
//!
//! [`Queue::work`]: crate::recipes::queue::Queue::work
//! [`Election::run`]: crate::recipes::election::Election::run
//! [`Joining::run`]: crate::recipes::assignment::Joining::run

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use quorate_model::Code;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    client::Client,
    types::{
        error::{Error, Result},
        hosts::Jitter,
    },
};

/// How the work on a job has ended, for [`Job::finish`](crate::recipes::queue::Job::finish).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is done, and the item is deleted.
    Done,
    /// It has failed for this reason. The item is tried again after the queue's retry delay, or is
    /// a dead letter.
    Failed(String),
    /// It was cancelled, as for a shutdown. The item can be taken again at once, and the attempt
    /// doesn't count.
    Cancelled,
}

/// How long jobs may continue after a stop by default. Kubernetes kills a pod after 30 s.
pub const GRACE_DEFAULT: Duration = Duration::from_secs(20);

/// The first and the longest pause before a request is repeated.
const REQUEST_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// The first and the longest pause before a function that has failed runs again.
const FAILURE_PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A function that hasn't ended so long after its cancellation is reported.
const SLOW_CANCELLATION: Duration = Duration::from_secs(10);

/// How long a loop that stops waits for the cluster to confirm a release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

const STOPPING: &str = "the service is stopping";

/// Stops loops, and receives their problems. Clones stop the same loops.
#[derive(Clone)]
pub struct Service {
    stopping: CancellationToken,
    hurrying: CancellationToken,
    grace: Duration,
    on_problem: Arc<dyn Fn(&str) + Send + Sync>,
}

impl Default for Service {
    fn default() -> Self {
        Self {
            stopping: CancellationToken::new(),
            hurrying: CancellationToken::new(),
            grace: GRACE_DEFAULT,
            on_problem: Arc::new(|problem| tracing::warn!("{problem}")),
        }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").field("is_stopping", &self.is_stopping()).finish_non_exhaustive()
    }
}

impl Service {
    /// Creates a service that runs until [`Service::stop`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a service that SIGTERM or Ctrl-C stops. A second signal ends the grace period. Must
    /// be called within a tokio runtime.
    ///
    /// Errors: the handlers can't be installed.
    #[cfg(unix)]
    pub fn until_terminated() -> std::io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};

        let mut terminations = signal(SignalKind::terminate())?;
        let mut interruptions = signal(SignalKind::interrupt())?;
        let service = Self::new();

        let signalled = service.clone();
        tokio::spawn(async move {
            for stop in [Self::stop, Self::stop_now] {
                tokio::select! {
                    _ = terminations.recv() => stop(&signalled),
                    _ = interruptions.recv() => stop(&signalled),
                }
            }
        });
        Ok(service)
    }

    /// How long jobs and periodic calls that have begun may continue after a stop;
    /// [`GRACE_DEFAULT`] by default. Functions that run as long as they lead or own a partition are
    /// cancelled at once.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Receives a sentence for each problem that a loop continues after. By default it is logged as
    /// a warning.
    pub fn on_problem(mut self, receive: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.on_problem = Arc::new(receive);
        self
    }

    /// Stops the loops in order: they begin nothing new, end what they run, and release what they
    /// hold. Then they return.
    pub fn stop(&self) {
        self.stopping.cancel();
    }

    /// As [`Service::stop`], without the grace period.
    pub fn stop_now(&self) {
        self.stopping.cancel();
        self.hurrying.cancel();
    }

    /// Whether it was stopped.
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Waits until it is stopped.
    pub async fn stopping(&self) {
        self.stopping.cancelled().await;
    }

    /// Waits until it is stopped, and returns the reason for cancellations.
    pub(crate) async fn stop_reason(&self) -> String {
        self.stopping().await;
        STOPPING.into()
    }

    /// As [`Service::stop_reason`], but only after the grace period.
    pub(crate) async fn end_of_grace(&self) -> String {
        self.stopping().await;
        drop(timeout(self.grace, self.hurrying.cancelled()).await);
        STOPPING.into()
    }

    pub(crate) fn report(&self, problem: impl fmt::Display) {
        (self.on_problem)(&problem.to_string());
    }

    /// Runs a future unless the service is stopped first.
    pub(crate) async fn unless_stopped<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stopping() => None,
            output = future => Some(output),
        }
    }

    /// Runs a function to its end. If `interruption` returns a reason before, the function is
    /// cancelled for it.
    pub(crate) async fn supervise<F: Future<Output = Outcome>>(
        &self,
        about: &str,
        interruption: impl Future<Output = String>,
        start: impl FnOnce(Cancellation) -> F,
    ) -> Outcome {
        let (reason, cancellation) = watch::channel(None);
        let mut running = pin!(start(Cancellation(cancellation)));

        tokio::select! {
            biased;
            why = interruption => drop(reason.send_replace(Some(why))),
            outcome = &mut running => return outcome,
        }

        if let Ok(outcome) = timeout(SLOW_CANCELLATION, &mut running).await {
            return outcome;
        }
        self.report(format_args!(
            "{about}: the function still runs {SLOW_CANCELLATION:?} after it was cancelled, and \
             the loop waits for it"
        ));
        running.await
    }

    /// Runs a function that knows no [`Cancellation`]: drops it when it is cancelled, and reports
    /// its failure.
    pub(crate) async fn drop_on_cancellation<E: fmt::Display>(
        &self,
        about: &str,
        cancellation: Cancellation,
        running: impl Future<Output = Result<(), E>>,
    ) -> Outcome {
        let result = tokio::select! {
            biased;
            _ = cancellation.cancelled() => return Outcome::Cancelled,
            result = running => result,
        };

        let Err(failure) = result else { return Outcome::Done };
        self.report(format_args!("{about}: the function has failed: {failure}"));
        Outcome::Failed(failure.to_string())
    }

    /// Waits for a release, but not for the whole of an outage: the end of the session releases
    /// everything, too.
    pub(crate) async fn release(&self, about: &str, release: impl Future<Output = Result<()>>) {
        if timeout(RELEASE_TIMEOUT, release).await.is_err() {
            self.report(format_args!(
                "{about}: the cluster hasn't confirmed the release; it happens when the session \
                 ends at the latest"
            ));
        }
    }
}

/// Reports to a function that it has to end.
#[derive(Clone, Debug)]
pub struct Cancellation(watch::Receiver<Option<String>>);

impl Cancellation {
    /// Why the function is cancelled; `None` if it isn't.
    pub fn reason(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Waits until the function is cancelled or its loop is gone, and returns why.
    pub async fn cancelled(&self) -> String {
        let mut reason = self.0.clone();
        let reason = reason.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(|| STOPPING.into())
    }
}

/// Pauses that double, with jitter. After a long time without one, they begin short again.
pub(crate) struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
    last_end: Instant,
    jitter: Jitter,
}

impl Backoff {
    fn new(client: &Client, (first, longest): (Duration, Duration)) -> Self {
        // Clients differ in their sessions, so they don't repeat their requests at the same time.
        let seed = client.session_id().map_or(0, |id| id.0) ^ client.inner.shared.clock.now_ms();
        Self { first, longest, next: first, last_end: Instant::now(), jitter: Jitter::new(seed) }
    }

    /// For a function that has failed.
    pub(crate) fn for_failures(client: &Client) -> Self {
        Self::new(client, FAILURE_PAUSES)
    }

    pub(crate) fn next_pause(&mut self) -> Duration {
        if self.last_end.elapsed() > 2 * self.longest {
            self.next = self.first;
        }

        let extra = self.next.mul_f64(self.jitter.below(256) as f64 / 1024.0);
        let pause = self.next + extra;
        self.next = self.longest.min(2 * self.next);
        self.last_end = Instant::now() + pause;
        pause
    }
}

/// Decides what follows a request of a loop that has failed.
pub(crate) struct Retries<'a> {
    service: &'a Service,
    client: &'a Client,
    backoff: Backoff,
    /// The code that was reported last. An outage is reported once, not with each attempt.
    reported: Option<Code>,
}

impl<'a> Retries<'a> {
    pub(crate) fn new(service: &'a Service, client: &'a Client) -> Self {
        Self { service, client, backoff: Backoff::new(client, REQUEST_PAUSES), reported: None }
    }

    /// Returns the pause before the request is repeated.
    ///
    /// Errors: the request's own, if repeating it can't help.
    pub(crate) fn pause_after(&mut self, about: &str, error: Error) -> Result<Duration> {
        let is_permanent = matches!(
            error.code(),
            Code::AuthFailed
                | Code::BadArguments
                | Code::ClientClosed
                | Code::MarshallingError
                | Code::NoAuth
                | Code::NotFound
                | Code::TooLarge
                | Code::Unimplemented
                | Code::UnknownInstance
                | Code::UnknownMethod
                | Code::Unsupported
        );
        if is_permanent {
            return Err(error);
        }
        if let Some(end_reason) = self.client.end_reason() {
            return Err(end_reason);
        }

        if self.reported.replace(error.code()) != Some(error.code()) {
            self.service.report(format_args!("{about}: trying again after an error: {error}"));
        }
        Ok(self.backoff.next_pause())
    }

    pub(crate) fn succeeded(&mut self) {
        self.reported = None;
        self.backoff.next = self.backoff.first;
    }

    /// Repeats a request until it succeeds.
    ///
    /// Errors: as [`Retries::pause_after`].
    pub(crate) async fn repeat<T, F: Future<Output = Result<T>>>(
        &mut self,
        about: &str,
        request: impl Fn() -> F,
    ) -> Result<T> {
        loop {
            match request().await {
                Ok(value) => {
                    self.succeeded();
                    return Ok(value);
                }
                Err(error) => sleep(self.pause_after(about, error)?).await,
            }
        }
    }
}

/// Returns the result of a loop that has ended like this. Closing the client is a way to stop it.
pub(crate) fn unless_closed(ended: Result<()>) -> Result<()> {
    ended.or_else(|error| if error.code() == Code::ClientClosed { Ok(()) } else { Err(error) })
}
