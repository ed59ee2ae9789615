//! [`Joining::run`]: the loop of a member that runs one function for each partition that it owns.
//!
//! The orders for one partition are carried out one after another. So a release is confirmed only
//! when the function has ended, and two functions never run for one partition in one loop.
//!
//! Not here: copying data. Followers confirm at once; a member with replicated data carries out its
//! orders itself (`member.rs`).

use std::{collections::BTreeMap, fmt, pin::pin, sync::Arc};

use futures::{StreamExt, stream::FuturesUnordered};
use quorate_model::{Code, Zxid};
use serde::Deserialize;
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

use super::{Joining, Membership, Order, OrderKind};
use crate::{
    recipes::{Loss, assignment::Offset, queue::Outcome},
    service::{Backoff, Cancellation, Retries, Service, unless_closed},
    types::error::{Error, Result},
};

/// The beginning of the reason that a member gets when another process has joined with its id.
const TAKEN_OVER: &str = "taken over";

/// A partition that this member owns, for as long as its function isn't cancelled.
#[derive(Clone, Debug)]
pub struct ActivePartition {
    member: Arc<Membership>,
    order: Order,
    offset: Option<u64>,
}

impl ActivePartition {
    /// The resource.
    pub fn resource(&self) -> &str {
        &self.order.resource
    }

    /// The number of the partition, from 0.
    pub fn partition(&self) -> u32 {
        self.order.partition
    }

    /// The epoch of this ownership. Send it with every write, so that the store can refuse those of
    /// an earlier owner.
    pub fn epoch(&self) -> Zxid {
        self.order.epoch
    }

    /// The offset that was committed when the function began; `None` if there was none.
    pub fn offset(&self) -> Option<u64> {
        self.offset
    }

    /// The membership under which it is owned.
    pub fn member(&self) -> &Membership {
        &self.member
    }

    /// Stores how far the partition is processed. This is possible until the function ends, also
    /// after it was cancelled for a release.
    ///
    /// Errors: `StaleFence`: it has another owner; `Conflict`: the stored offset is higher.
    pub async fn commit(&self, offset: u64) -> Result<()> {
        let offsets = [(self.partition(), offset, self.epoch().0)];
        self.member.assignment.commit(self.resource(), &offsets).await
    }

    /// Reports the load of the partition, which the strategy `weighted` balances and planners see.
    pub async fn report_load(&self, load: u32) -> Result<()> {
        let loads = [(self.partition(), load)];
        self.member.report_load(self.resource(), "load", &loads).await.map(drop)
    }

    /// Returns the path and the token for [`step::guard`](crate::step::guard): see
    /// [`Membership::fence`].
    pub async fn fence(&self) -> Result<(String, Zxid)> {
        self.member.fence(self.resource(), self.partition(), self.epoch()).await
    }
}

/// The last order for a partition, which the next one interrupts and waits for.
struct Turn {
    interrupt: watch::Sender<Option<String>>,
    /// Closed when the order is carried out.
    ended: oneshot::Receiver<()>,
}

/// One membership of the loop.
struct Consumer<'a, F> {
    service: &'a Service,
    member: &'a Arc<Membership>,
    function: &'a F,
}

impl Joining {
    /// Joins, and runs `function` for each partition that this member owns, until the service is
    /// stopped. A function is cancelled when its partition is released or lost. After a loss of the
    /// membership, the member joins again. It waits while an earlier session still has its id.
    ///
    /// If a function returns `Ok`, the member keeps the partition. After `Err` it runs again, from
    /// the committed offset and after a growing pause.
    ///
    /// Errors: `NotFound`: there is no such group; `Conflict`: another process has taken over the
    /// id; those that [no loop](crate::service) continues after.
    pub async fn run<E: fmt::Display>(
        &self,
        service: &Service,
        function: impl AsyncFn(&ActivePartition) -> Result<(), E>,
    ) -> Result<()> {
        let function = &function;
        self.run_with(service, |partition, cancellation| async move {
            let about = name_of(&partition.order);
            service.drop_on_cancellation(&about, cancellation, function(&partition)).await
        })
        .await
    }

    /// As [`Joining::run`], for a function that ends when it is cancelled, and reports its own
    /// failures. It must not keep the partition after its end.
    pub async fn run_with<F: Future<Output = Outcome>>(
        &self,
        service: &Service,
        function: impl Fn(ActivePartition, Cancellation) -> F,
    ) -> Result<()> {
        let about = format!("member {} of {}", self.id, self.assignment.group);
        let client = &self.assignment.instance.client;
        let mut retries = Retries::new(service, client);

        loop {
            let joining = retries.repeat(&about, || self.clone().join());
            let member = match service.unless_stopped(joining).await {
                Some(Ok(member)) => Arc::new(member),
                Some(Err(error)) => return unless_closed(Err(error)),
                None => return Ok(()),
            };

            let consumed = Consumer { service, member: &member, function: &function }.run().await;
            let loss = member.guard.loss();
            if let Some(member) = Arc::into_inner(member) {
                service.release(&about, member.leave()).await;
            }

            match (consumed, loss) {
                // Joining again could take the id back, and the two would never stop.
                (_, Some(Loss::Taken(reason))) if reason.starts_with(TAKEN_OVER) => {
                    let detail = format!("{reason}; give each process an id of its own");
                    return Err(Error::never(Code::Conflict, about, detail));
                }
                (_, Some(loss)) if client.end_reason().is_none() => {
                    service.report(format_args!("{about}: joining again: {loss}"));
                }
                (Err(error), None) => return unless_closed(Err(error)),
                _ => {}
            }
        }
    }
}

fn name_of(order: &Order) -> String {
    format!("partition {} of {}", order.partition, order.resource)
}

impl<F, Running> Consumer<'_, F>
where
    F: Fn(ActivePartition, Cancellation) -> Running,
    Running: Future<Output = Outcome>,
{
    /// Carries out orders until the membership is lost or the service is stopped, and waits until
    /// all functions have ended.
    async fn run(&self) -> Result<()> {
        let mut turns = BTreeMap::<(String, u32), Turn>::new();
        let mut running = FuturesUnordered::new();

        let (reason, ended) = loop {
            let order = tokio::select! {
                biased;
                reason = self.service.stop_reason() => break (reason, Ok(())),
                Some(carried_out) = running.next() => match carried_out {
                    Ok(()) => continue,
                    Err(error) => break (format!("the loop has failed: {error}"), Err(error)),
                },
                order = self.member.next() => match order {
                    Ok(Some(order)) => order,
                    Ok(None) => break ("the client has ended".into(), Ok(())),
                    Err(loss) => break (loss.detail().to_owned(), Ok(())),
                },
            };

            let (interrupt, interruption) = watch::channel(None);
            let (end, ended) = oneshot::channel();
            let key = (order.resource.clone(), order.partition);
            let previous = turns.insert(key, Turn { interrupt, ended });
            running.push(self.carry_out(order, previous, interruption, end));
        };

        for turn in turns.values() {
            turn.interrupt.send_replace(Some(reason.clone()));
        }
        while running.next().await.is_some() {}
        ended
    }

    /// Carries out an order after the previous one for its partition. `_end` is dropped last.
    async fn carry_out(
        &self,
        order: Order,
        previous: Option<Turn>,
        interruption: watch::Receiver<Option<String>>,
        _end: oneshot::Sender<()>,
    ) -> Result<()> {
        if let Some(Turn { interrupt, ended }) = previous {
            let reason = match order.kind {
                OrderKind::Release => "the partition moves to another member",
                OrderKind::Lost | OrderKind::Acquire => "the epoch of the partition is over",
            };
            interrupt.send_replace(Some(reason.into()));
            drop(ended.await);
        }

        let about = name_of(&order);
        let mut retries = Retries::new(self.service, &self.member.assignment.instance.client);
        let confirmation = retries.repeat(&about, || self.member.confirm(&order));
        let is_valid = tokio::select! {
            biased;
            _ = interrupted(&interruption) => return Ok(()),
            is_valid = confirmation => is_valid,
        };

        let is_owner = order.kind == OrderKind::Acquire && order.leader.is_none();
        match is_valid {
            Ok(true) if is_owner => self.own(&order, &interruption).await,
            // The resource was deleted.
            Err(error) if error.code() == Code::NotFound => Ok(()),
            confirmed => confirmed.map(drop),
        }
    }

    /// Runs the function for a partition, and again after each failure.
    async fn own(
        &self,
        order: &Order,
        interruption: &watch::Receiver<Option<String>>,
    ) -> Result<()> {
        let about = name_of(order);
        let client = &self.member.assignment.instance.client;
        let mut retries = Retries::new(self.service, client);
        let mut failures = Backoff::for_failures(client);
        let mut cancelled = pin!(interrupted(interruption));

        loop {
            let offset = tokio::select! {
                biased;
                _ = &mut cancelled => return Ok(()),
                offset = retries.repeat(&about, || self.committed_offset(order)) => match offset {
                    Err(error) if error.code() == Code::NotFound => return Ok(()),
                    offset => offset?,
                },
            };
            if self.member.guard.is_lost() {
                return Ok(());
            }

            let partition =
                ActivePartition { member: Arc::clone(self.member), order: order.clone(), offset };
            let start = |cancellation| (self.function)(partition, cancellation);
            let outcome = self.service.supervise(&about, interrupted(interruption), start).await;
            if !matches!(outcome, Outcome::Failed(_)) {
                return Ok(());
            }

            tokio::select! {
                _ = &mut cancelled => return Ok(()),
                () = sleep(failures.next_pause()) => {}
            }
        }
    }

    async fn committed_offset(&self, order: &Order) -> Result<Option<u64>> {
        #[derive(Deserialize)]
        struct Page {
            #[serde(default)]
            offsets: Vec<Offset>,
        }

        let assignment = &self.member.assignment;
        let after = order.partition.checked_sub(1).map(|before| before.to_string());
        let args = assignment.of(&order.resource)?.with("after", after).with("limit", 1);
        let (Page { offsets }, _) = assignment.instance.query("offsets", args).await?;

        let own = offsets.iter().find(|offset| offset.partition == order.partition);
        Ok(own.and_then(|own| own.offset))
    }
}

/// Waits until a turn is interrupted, and returns why.
async fn interrupted(interruption: &watch::Receiver<Option<String>>) -> String {
    let mut interruption = interruption.clone();
    let reason = interruption.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
    reason.unwrap_or_default()
}
