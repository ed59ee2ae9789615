//! [`Election::run`]: the loop of a candidate that campaigns again after each loss.
//!
//! A function has ended before its leadership is given up, and before the next campaign begins. Not
//! here: the election itself (`election.rs`).

use std::{fmt, sync::Arc, time::Duration};

use tokio::time::{MissedTickBehavior, interval, sleep};

use super::Election;
use crate::{
    recipes::{Guard, queue::Outcome},
    service::{Backoff, Cancellation, Retries, Service, unless_closed},
    types::error::{Error, Result},
};

impl Election {
    /// Makes [`Election::run`] call its function once in each such period, beginning when it is
    /// elected. A call that takes longer delays the next one.
    pub fn every(mut self, period: Duration) -> Self {
        self.period = Some(period);
        self
    }

    /// Runs `function` whenever this candidate leads, until the service is stopped. The function is
    /// cancelled when the leadership is lost, and the candidate campaigns again.
    ///
    /// If the function returns `Ok`, the candidate stays the leader. After `Err` it resigns, so
    /// that another one can try, and campaigns again after a growing pause.
    ///
    /// Errors: those that [no loop](crate::service) continues after.
    pub async fn run<E: fmt::Display>(
        &self,
        service: &Service,
        function: impl AsyncFn(&Guard) -> Result<(), E>,
    ) -> Result<()> {
        let about = &format!("election {}", self.key);
        let function = &function;
        self.run_with(service, |guard, cancellation| async move {
            service.drop_on_cancellation(about, cancellation, function(&guard)).await
        })
        .await
    }

    /// As [`Election::run`], for a function that ends when it is cancelled, and reports its own
    /// failures. It must not keep the guard after its end.
    pub async fn run_with<F: Future<Output = Outcome>>(
        &self,
        service: &Service,
        function: impl Fn(Arc<Guard>, Cancellation) -> F,
    ) -> Result<()> {
        if self.period == Some(Duration::ZERO) {
            return Err(Error::argument("every", "is 0; give a period of at least 1 ms"));
        }

        let about = format!("election {}", self.key);
        let candidate = Self { timeout: None, ..self.clone() };
        let mut retries = Retries::new(service, &self.instance.client);
        let mut failures = Backoff::for_failures(&self.instance.client);

        loop {
            let campaign = retries.repeat(&about, || candidate.campaign());
            let guard = match service.unless_stopped(campaign).await {
                Some(Ok(guard)) => Arc::new(guard),
                Some(Err(error)) => return unless_closed(Err(error)),
                None => return Ok(()),
            };

            let outcome = self.lead(service, &about, &guard, &function).await;
            if let Some(loss) = guard.loss().filter(|_| self.instance.client.end_reason().is_none())
            {
                service.report(format_args!("{about}: no longer the leader: {loss}"));
            }
            if let Some(guard) = Arc::into_inner(guard) {
                service.release(&about, guard.release()).await;
            }

            if matches!(outcome, Outcome::Failed(_)) {
                service.unless_stopped(sleep(failures.next_pause())).await;
            }
        }
    }

    /// Leads until the leadership is lost, the service is stopped or the function fails.
    async fn lead<F: Future<Output = Outcome>>(
        &self,
        service: &Service,
        about: &str,
        guard: &Arc<Guard>,
        function: &impl Fn(Arc<Guard>, Cancellation) -> F,
    ) -> Outcome {
        let mut ticks = self.period.map(|period| {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            // The first call doesn't wait for a tick.
            ticks.reset();
            ticks
        });

        while !guard.is_lost() {
            let interruption = async {
                tokio::select! {
                    loss = guard.lost() => loss.to_string(),
                    reason = service.end_of_grace() => reason,
                    reason = service.stop_reason(), if self.period.is_none() => reason,
                }
            };
            let start = |cancellation| function(Arc::clone(guard), cancellation);
            let outcome = service.supervise(about, interruption, start).await;
            if outcome != Outcome::Done {
                return outcome;
            }

            tokio::select! {
                biased;
                _ = guard.lost() => break,
                () = service.stopping() => break,
                Some(_) = async { Some(ticks.as_mut()?.tick().await) } => {}
            }
        }
        Outcome::Done
    }
}
