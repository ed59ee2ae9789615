//! Keeps the settings of a device in step with the cluster: sends the outbox, and otherwise waits
//! for changes with a long poll.
//!
//! The poll has a connection of its own, so that an edit doesn't have to close it. While the client
//! is paused there is no connection. Not here: what requests and responses mean (`machine.rs`).

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use quorate_model::Code;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    Shared, TokenSource,
    endpoint::{Call, Kept},
    protocol::{SyncRequest, SyncResponse},
    random,
};
use crate::{
    client::devices::Activity,
    types::{
        error::{Error, Result},
        hosts::Jitter,
    },
};

/// How long a poll waits. Proxies and carriers close connections that are silent for a minute.
const POLL_WAIT: Duration = Duration::from_secs(45);

/// The first and the longest wait after a failure, in ms. Half of each is random.
const RETRY_MIN_MS: u64 = 100;
const RETRY_MAX_MS: u64 = 30_000;

/// The shortest wait after the node has throttled the device.
const THROTTLED_WAIT: Duration = Duration::from_secs(1);

/// Time for the app's function to return a token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);

type Poll = BoxFuture<'static, (Kept, Result<SyncResponse>)>;

/// The task of one handle.
pub(super) struct Synchroniser {
    shared: Arc<Shared>,
    source: Option<TokenSource>,
    token: Option<String>,
    /// Whether the last token was refused, and no request with the next one was answered yet.
    has_new_token: bool,
    requests: watch::Receiver<u64>,
    /// The host, as an index that wraps around.
    host: usize,
    /// Failures since the last response.
    failures: usize,
    jitter: Jitter,
    sending: Kept,
    waiting: Kept,
    poll: Option<Poll>,
}

impl Synchroniser {
    pub(super) fn new(
        shared: Arc<Shared>,
        source: Option<TokenSource>,
        token: Option<String>,
    ) -> Self {
        let mut jitter = Jitter::new(random());
        Self {
            requests: shared.flushes.subscribe(),
            shared,
            source,
            token,
            has_new_token: false,
            host: jitter.below(1 << 16) as usize,
            failures: 0,
            jitter,
            sending: None,
            waiting: None,
            poll: None,
        }
    }

    /// Runs until the client is closed.
    pub(super) async fn run(mut self) {
        let mut activity = self.shared.endpoint.client.inner.devices.activity.subscribe();
        loop {
            let next = activity.wait_for(|now| *now != Activity::Paused).await.map(|now| *now);
            if !matches!(next, Ok(Activity::Running)) {
                return self.shared.close();
            }

            tokio::select! {
                biased;
                _ = activity.wait_for(|now| *now != Activity::Running) => {}
                () = self.follow() => {}
            }
            self.disconnect();
            self.failures = 0;
            self.shared.progress.send_modify(|progress| progress.is_online = false);
        }
    }

    fn disconnect(&mut self) {
        self.sending = None;
        self.waiting = None;
        self.poll = None;
    }

    async fn follow(&mut self) {
        loop {
            let flush = *self.requests.borrow_and_update();
            if let Err(error) = self.step(flush).await {
                self.back_off(flush, error).await;
            }
        }
    }

    /// Sends one request, or waits for a change on either side.
    async fn step(&mut self, flush: u64) -> Result<()> {
        let request =
            self.shared.update_async(|run, state, now| Ok(run.request(state, now))).await?;
        let first = request.changes.first().map(|change| change.number);
        let must_ask = {
            let progress = self.shared.progress.borrow();
            first.is_some() || self.has_new_token || !progress.is_online || progress.flushed < flush
        };

        let response = if must_ask {
            let call = self.call(request.clone(), Duration::ZERO).await?;
            self.shared.endpoint.send(&mut self.sending, &call).await?
        } else {
            let Some(response) = self.poll(request.clone()).await? else { return Ok(()) };
            response
        };

        let next = self.shared.update_async(move |run, state, now| {
            run.receive(state, &response, now);
            Ok(run.request(state, now))
        });
        let next = next.await?;
        let key = |request: &SyncRequest| {
            let first = request.changes.first().map(|change| (change.number, change.checked));
            (request.version, request.cluster.clone(), first)
        };
        if first.is_some() && key(&next) == key(&request) {
            return Err(Error::not_done(Code::Behind, "", "the node has not taken the changes"));
        }

        self.failures = 0;
        self.has_new_token = false;
        self.shared.progress.send_modify(|progress| {
            progress.is_online = true;
            progress.problem = None;
            if must_ask && next.changes.is_empty() {
                progress.flushed = flush;
            }
        });
        Ok(())
    }

    /// Waits for another version. Returns `None` if the app has something to send first; the poll
    /// stays open then.
    async fn poll(&mut self, request: SyncRequest) -> Result<Option<SyncResponse>> {
        let mut poll = match self.poll.take() {
            Some(poll) => poll,
            None => {
                let call = self.call(request, POLL_WAIT).await?;
                let endpoint = self.shared.endpoint.clone();
                let mut kept = self.waiting.take();
                let polling = async move {
                    let response = endpoint.send(&mut kept, &call).await;
                    (kept, response)
                };
                polling.boxed()
            }
        };

        tokio::select! {
            biased;
            _ = self.requests.changed() => {
                self.poll = Some(poll);
                Ok(None)
            }
            (kept, response) = &mut poll => {
                self.waiting = kept;
                response.map(Some)
            }
        }
    }

    async fn call(&mut self, mut request: SyncRequest, wait: Duration) -> Result<Call> {
        if let (Some(source), None) = (&self.source, &self.token) {
            self.token = Some(fetch_token(source).await?);
        }
        request.user = Some(self.shared.user.clone());
        request.wait_ms = wait.as_millis() as u64;

        let hosts = &self.shared.endpoint.client.inner.devices.hosts;
        Ok(Call {
            host: hosts[self.host % hosts.len()].clone(),
            action: "sync",
            body: serde_json::to_string(&request).expect("texts, numbers and JSON"),
            token: self.token.clone(),
            wait,
        })
    }

    async fn back_off(&mut self, flush: u64, error: Error) {
        let code = error.code();
        self.failures += 1;
        if matches!(code, Code::AuthFailed | Code::NoAuth) {
            // Tokens expire all the time. That is no problem if the next one works.
            let had_token = self.token.take().is_some();
            if had_token && !self.has_new_token && code == Code::AuthFailed {
                self.poll = None;
                self.has_new_token = true;
                return;
            }
        }

        self.shared.progress.send_modify(|progress| {
            progress.is_online = false;
            progress.problem = Some((flush, error));
        });
        if code == Code::Throttled {
            sleep(THROTTLED_WAIT).await;
        } else {
            self.disconnect();
            self.host += 1;
        }

        let rounds = self.failures / self.shared.endpoint.client.inner.devices.hosts.len();
        let full = (RETRY_MIN_MS << rounds.min(16)).min(RETRY_MAX_MS);
        let wait = Duration::from_millis(full / 2 + self.jitter.below(full / 2 + 1));
        // An edit or a flush ends the wait, because the network may be back.
        let _ = timeout(wait, self.requests.changed()).await;
    }
}

/// Calls the app's function.
///
/// Errors: `AuthFailed` with what the function has reported.
pub(super) async fn fetch_token(source: &TokenSource) -> Result<String> {
    let token = timeout(TOKEN_TIMEOUT, source()).await;
    token.unwrap_or_else(|_| Err("it did not return within 30 s".into())).map_err(|why| {
        Error::not_done(Code::AuthFailed, "token", format!("the app's function failed: {why}"))
    })
}
