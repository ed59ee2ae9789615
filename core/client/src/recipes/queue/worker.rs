//! [`Queue::work`]: the loop of a worker, with several jobs at a time.
//!
//! It takes only as many items as it can begin at once, so that idle workers get the others. Not
//! here: extending and settling a job (`job.rs`), and the delay of a retry, which is the queue's.

use std::{fmt, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use quorate_model::Code;
use tokio::time::sleep;

use super::{BATCH_MAX, Job, Outcome, Queue};
use crate::{
    recipes::check_range,
    service::{Cancellation, Retries, Service, unless_closed},
    types::error::Result,
};

/// Greatest number of jobs that one loop runs at a time.
pub const CONCURRENCY_MAX: usize = 1_024;

/// Number of takes that may be under way. With only one, a place that becomes free would wait for
/// the answer to that take before its own is sent.
const TAKES_MAX: usize = 8;

impl Queue {
    /// Runs `function` for each item, for up to `concurrency` items at a time, until the service is
    /// stopped. Each item is extended while its function runs, as by [`Job::run`]. `Ok` removes it;
    /// after `Err` it is tried again with the queue's growing delay, until it is a dead letter.
    ///
    /// After a stop, running jobs have the service's grace period. Those that aren't done by then
    /// are cancelled and given back, without counting the attempt.
    ///
    /// Errors: those that [no loop](crate::service) continues after.
    pub async fn work<E: fmt::Display>(
        &self,
        service: &Service,
        concurrency: usize,
        function: impl AsyncFn(&Job) -> Result<(), E>,
    ) -> Result<()> {
        let function = &function;
        self.work_with(service, concurrency, |job, cancellation| async move {
            let about = format!("queue {}, item {}", self.key, job.id());
            let result = tokio::select! {
                biased;
                _ = cancellation.cancelled() => return,
                result = job.run(function) => result,
            };

            match result {
                Ok(Ok(())) => {}
                Ok(Err(failure)) => {
                    service.report(format_args!("{about}: the function has failed: {failure}"));
                }
                Err(error) => service.report(format_args!("{about} may be done again: {error}")),
            }
        })
        .await
    }

    /// As [`Queue::work`], for a function that extends and settles its job itself, and ends when it
    /// is cancelled. A job that it drops is given back without counting the attempt.
    pub async fn work_with<F: Future<Output = ()>>(
        &self,
        service: &Service,
        concurrency: usize,
        function: impl Fn(Job, Cancellation) -> F,
    ) -> Result<()> {
        check_range("concurrency", concurrency as u64, 1..=CONCURRENCY_MAX as u64)?;
        let about = format!("queue {}", self.key);
        let mut retries = Retries::new(service, &self.instance.client);

        let run = |mut job: Job| {
            job.give_back_on_drop();
            let function = &function;
            service.supervise(&about, service.end_of_grace(), move |cancellation| async move {
                function(job, cancellation).await;
                Outcome::Done
            })
        };

        let mut running = FuturesUnordered::new();
        let mut takes = FuturesUnordered::new();
        let mut requested = 0;
        let mut pause = Duration::ZERO;

        let ended = loop {
            while running.len() + requested < concurrency && takes.len() < TAKES_MAX {
                let count = BATCH_MAX.min(concurrency - running.len() - requested);
                takes.push(self.take_after(pause, count));
                requested += count;
            }

            let (count, taken) = tokio::select! {
                biased;
                () = service.stopping() => break Ok(()),
                Some(taken) = takes.next() => taken,
                Some(_) = running.next() => continue,
            };
            requested -= count;

            match taken {
                Ok(jobs) => {
                    retries.succeeded();
                    pause = Duration::ZERO;
                    running.extend(jobs.into_iter().map(run));
                }
                Err(error) => match retries.pause_after(&about, error) {
                    Ok(next) => pause = next,
                    Err(error) => break Err(error),
                },
            }
        };

        drop(takes);
        while running.next().await.is_some() {}
        unless_closed(ended)
    }

    /// Waits for up to `count` items, after a pause. Returns `count` with them.
    async fn take_after(&self, pause: Duration, count: usize) -> (usize, Result<Vec<Job>>) {
        if !pause.is_zero() {
            sleep(pause).await;
        }

        match self.take_once(count, None, None).await {
            // The cluster has ended the wait, which isn't a problem of the worker.
            Err(error) if error.code() == Code::DeadlinePassed => (count, Ok(Vec::new())),
            taken => (count, taken),
        }
    }
}
