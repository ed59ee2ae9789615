//! [`Delivery`]: the time for which a taken item belongs to this session. It reports the loss, and
//! extends the time.
//!
//! The cluster counts the visibility timeout from a moment a little before the item arrives here,
//! so the first deadline is an estimate, which the recipe's notice corrects. Later ones count from
//! when the extension was sent, and are certain. Not here: how an attempt ends (`job.rs`).

use std::{sync::Arc, time::Duration};

use quorate_model::{Code, Notice, SessionId, Zxid};
use serde::Deserialize;
use tokio::{sync::watch, time::sleep};

use super::Queue;
use crate::{
    client::{
        Client,
        recipe::{Notices, RecipeCall},
    },
    recipes::{Args, Loss, millis},
    session::State,
    types::error::Result,
};

/// If the taker has named no visibility timeout, the queue is asked for its own after so many ms.
/// Jobs that are done sooner cost no further request.
const QUERY_VISIBILITY_AFTER_MS: u64 = 100;

/// The pause before a request that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The deadline while it isn't known.
const UNKNOWN: u64 = u64::MAX;

/// One attempt at an item.
pub(super) struct Delivery {
    pub(super) queue: Arc<Queue>,
    pub(super) session: SessionId,
    pub(super) id: String,
    pub(super) token: Zxid,
    /// When the item arrived, by the client's clock, in ms.
    arrived_at: u64,
    /// The end of the visibility timeout by the same clock, or [`UNKNOWN`].
    deadline: watch::Sender<u64>,
    pub(super) lost: watch::Sender<Option<Loss>>,
}

impl Delivery {
    pub(super) fn new(queue: Arc<Queue>, session: SessionId, id: String, token: Zxid) -> Self {
        let arrived_at = queue.instance.client.inner.shared.clock.now_ms();
        let deadline = watch::Sender::new(deadline_after(arrived_at, queue.visibility));
        Self { queue, session, id, token, arrived_at, deadline, lost: watch::Sender::new(None) }
    }

    fn client(&self) -> &Client {
        &self.queue.instance.client
    }

    fn now_ms(&self) -> u64 {
        self.client().inner.shared.clock.now_ms()
    }

    /// Returns the time until a moment of the client's clock.
    fn time_until(&self, at_ms: u64) -> Duration {
        Duration::from_millis(at_ms.saturating_sub(self.now_ms()))
    }

    /// Returns the arguments that name this attempt.
    pub(super) fn args(&self) -> Args {
        Args::default().with("id", self.id.as_str()).with("token", self.token.0)
    }

    /// Returns a call to the item's queue, which is valid in the item's session only.
    pub(super) fn call(&self, method: &str, args: Args) -> RecipeCall {
        self.queue.instance.call(method, args.with("key", self.queue.key.as_str())).of(self.session)
    }

    /// Checks the session and the clock, and returns why the item is lost, if it is. Once lost it
    /// stays lost.
    pub(super) fn check_loss(&self) -> Option<Loss> {
        // The state first: if another session has replaced this one, the id shows it by then.
        let is_over = matches!(self.client().state(), State::Lost | State::Closed);
        if is_over || self.client().session_id() != Some(self.session) {
            self.record_loss(Loss::Session);
        } else if self.now_ms() >= *self.deadline.borrow() {
            self.record_loss(Loss::Lease);
        }
        self.lost.borrow().clone()
    }

    /// Records a loss; the first reason stays.
    fn record_loss(&self, loss: Loss) {
        self.lost.send_if_modified(|lost| {
            let is_first = lost.is_none();
            lost.get_or_insert(loss);
            is_first
        });
    }

    pub(super) fn time_left(&self) -> Duration {
        if self.check_loss().is_some() {
            return Duration::ZERO;
        }
        let deadline = *self.deadline.borrow();
        self.client().time_left().unwrap_or_default().min(self.time_until(deadline))
    }

    /// Runs until the item is lost, and records that.
    pub(super) async fn watch_for_loss(self: Arc<Self>, mut notices: Notices) {
        let mut states = self.client().states();
        let mut deadlines = self.deadline.subscribe();

        while self.check_loss().is_none() {
            let deadline = *deadlines.borrow_and_update();
            tokio::select! {
                _ = states.next() => {}
                _ = deadlines.changed() => {}
                () = sleep(self.time_until(deadline)), if deadline != UNKNOWN => {}
                Some(notice) = notices.next() => if self.is_lost_by(&notice) {
                    self.record_loss(Loss::Lease);
                },
            }
        }
    }

    /// Whether a notice says that the visibility timeout of this attempt is over.
    fn is_lost_by(&self, notice: &Notice) -> bool {
        #[derive(Deserialize)]
        struct TimedOut {
            id: String,
            token: Zxid,
        }

        let payload =
            notice.payload.as_ref().filter(|_| notice.instance == self.queue.instance.name);
        let timed_out =
            payload.and_then(|payload| serde_json::from_slice::<TimedOut>(payload).ok());
        timed_out.is_some_and(|attempt| attempt.id == self.id && attempt.token == self.token)
    }

    /// Restarts the visibility timeout; without one, that of the queue.
    pub(super) async fn extend(&self, visibility: Option<Duration>) -> Result<()> {
        let sent_at = self.now_ms();
        match self.call("extend", self.args().with_ms("visibility-ms", visibility)).await {
            Ok(_) => {
                // An extension by an unknown time says nothing about a deadline that is known.
                if visibility.is_some() {
                    self.deadline.send_replace(deadline_after(sent_at, visibility));
                }
                Ok(())
            }
            Err(error) => {
                if error.code() == Code::StaleFence {
                    self.record_loss(Loss::Lease);
                }
                Err(error)
            }
        }
    }

    /// Extends the visibility timeout until the item is lost, or the queue's time limit is over.
    pub(super) async fn keep_alive(self: Arc<Self>) {
        let Some(limit) = self.queue.time_limit else { return self.extend_until_lost().await };
        if tokio::time::timeout(limit, self.extend_until_lost()).await.is_err() {
            self.record_loss(Loss::Taken(format!("its time limit of {limit:?} is over")));
        }
    }

    async fn extend_until_lost(&self) {
        let Some(visibility) = self.visibility().await else { return };
        // Two thirds of the time are left for an extension to get through.
        let margin_ms = millis(visibility) * 2 / 3;

        loop {
            // Without a deadline the first extension is due at once: the take may have had an older
            // setting.
            let deadline = *self.deadline.borrow();
            if deadline != UNKNOWN {
                sleep(self.time_until(deadline.saturating_sub(margin_ms))).await;
            }
            if self.check_loss().is_some() {
                return;
            }

            if let Err(error) = self.extend(Some(visibility)).await {
                tracing::debug!(%error, "a job was not extended");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Returns the visibility timeout of the taker, or else that of the queue; `None` if the item
    /// is lost first.
    async fn visibility(&self) -> Option<Duration> {
        if self.queue.visibility.is_some() {
            return self.queue.visibility;
        }

        sleep(self.time_until(self.arrived_at.saturating_add(QUERY_VISIBILITY_AFTER_MS))).await;
        while self.check_loss().is_none() {
            match self.queue.stats().await {
                Ok(stats) => return Some(Duration::from_millis(stats.settings.visibility_ms)),
                Err(error) => {
                    tracing::debug!(%error, "the visibility timeout of a job is not known yet")
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        None
    }
}

fn deadline_after(from_ms: u64, visibility: Option<Duration>) -> u64 {
    visibility.map_or(UNKNOWN, |visibility| from_ms.saturating_add(millis(visibility)))
}
