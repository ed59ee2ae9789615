//! Keeps the flags of an app current: watches the znode, and reads the document when it has
//! changed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_flags::{FlagSet, MAX_BYTES};
use quorate_model::{Code, EventKind, Retry, Stat, Zxid};
use tokio::time::sleep;

use super::{Confirmed, Shared, Source, cache::Cache};
use crate::{
    session::State,
    transport::{Command, queue::WatchItem},
    types::{
        error::{Error, Result},
        sync::lock,
    },
};

/// The first and the longest wait after the cluster has refused the flags. Permissions may be
/// granted later.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// How often the time of confirmation is written to the cache, at most.
const CONFIRM_INTERVAL_MS: u64 = 60_000;

/// The document as it was read last, for the cache.
pub(super) struct CachedDocument {
    pub(super) cluster: [u8; 16],
    pub(super) version: Zxid,
    pub(super) document: Bytes,
    /// When this app has written it, by the client's clock.
    pub(super) written_at: Option<u64>,
}

/// Follows the flag set for as long as a handle exists. `cached` is what the cache had.
pub(super) async fn follow(
    shared: Arc<Shared>,
    cache: Option<Cache>,
    cached: Option<CachedDocument>,
) {
    let mut follower = Follower { shared, cache, cached_document: cached, wait: RETRY_MIN };
    while follower.connected().await {
        let followed = follower.watch().await;
        follower.unconfirmed().await;
        match followed {
            Ok(()) => {}
            Err(error) if error.retry() == Retry::Safe => {}
            Err(error) => {
                follower.shared.set_refusal(&error);
                follower.back_off().await;
            }
        }
    }
}

struct Follower {
    shared: Arc<Shared>,
    cache: Option<Cache>,
    cached_document: Option<CachedDocument>,
    /// The wait before the next attempt after the cluster has refused the flags.
    wait: Duration,
}

impl Follower {
    /// Waits for a connection. `false`: there will be none.
    async fn connected(&mut self) -> bool {
        let client = self.shared.client.clone();
        let mut states = client.reader_states();
        while let Some(state) = states.next().await {
            match (state, client.end_reason()) {
                (State::Connected, _) => return true,
                (State::Closed, Some(why)) => {
                    self.shared.set_problem(format!("the flags are not updated: {why}"));
                    return false;
                }
                (State::Lost, Some(why)) => self.connect_again(&why).await,
                _ => {}
            }
        }
        false
    }

    /// Asks for a connection after the client has given up its own. The next state reports the
    /// result.
    async fn connect_again(&mut self, why: &Error) {
        if why.code() == Code::AuthFailed {
            self.shared.set_refusal(why);
            // The credentials may be valid again later.
            self.back_off().await;
        }

        // Flags need no session. Whether a new one is opened is up to the program.
        let client = &self.shared.client;
        let command =
            if client.inner.sessionless { Command::Reopen } else { Command::ConnectForReaders };
        // An error means that the client's task has ended.
        let _ = client.send(command);
    }

    /// Waits longer each time, and not as long as other devices do.
    async fn back_off(&mut self) {
        let mut random = [0];
        // Without a random number the wait is a little shorter.
        let _ = getrandom::fill(&mut random);
        sleep(self.wait.mul_f64(0.5 + f64::from(random[0]) / 512.0)).await;
        self.wait = (self.wait * 2).min(RETRY_MAX);
    }

    /// Returns when the client was closed.
    ///
    /// Errors: the cluster refuses the watch or the document.
    async fn watch(&mut self) -> Result<()> {
        let client = self.shared.client.clone();
        let mut changes = client.watch(&self.shared.path).with_values().await?;
        let mut states = client.reader_states();

        self.read().await?;
        self.wait = RETRY_MIN;

        loop {
            tokio::select! {
                biased;
                change = changes.next() => match change {
                    None => return Ok(()),
                    Some(change) => match change? {
                        WatchItem::Event { value: Some((data, stat)), .. } => {
                            self.apply_document(data, stat).await;
                        }
                        WatchItem::Event { event, value: None }
                            if event.kind == EventKind::Deleted => self.deleted().await,
                        WatchItem::Event { .. } => {}
                        WatchItem::Resync { .. } => self.read().await?,
                    },
                },
                Some(state) = states.next() => match state {
                    State::Connected
                        if self.shared.values.borrow().confirmed != Some(Confirmed::Now) =>
                    {
                        self.read().await?;
                    }
                    State::Connected => {}
                    _ => self.unconfirmed().await,
                },
            }
        }
    }

    /// Reads the document, unless it is the one that we have.
    async fn read(&mut self) -> Result<()> {
        let client = self.shared.client.clone();
        let Some(stat) = client.exists(&*self.shared.path).local().await? else {
            self.deleted().await;
            return Ok(());
        };
        if self.shared.values.borrow().version == Some((client.cluster_id(), stat.mzxid)) {
            self.shared.set_problem(String::new());
            self.confirm().await;
            return Ok(());
        }
        match client.get(&*self.shared.path).local().await {
            Ok(node) => self.apply_document(node.data, node.stat).await,
            Err(error) if error.code() == Code::NoNode => self.deleted().await,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The app keeps the values that it has: a set is deleted by mistake more often than on
    /// purpose.
    async fn deleted(&mut self) {
        self.shared
            .set_problem(format!("there is no flag set {} in the cluster", self.shared.path));
    }

    /// Uses a document from the cluster, if it is valid.
    async fn apply_document(&mut self, data: Option<Bytes>, stat: Stat) {
        let version = Some((self.shared.client.cluster_id(), stat.mzxid));
        if self.shared.values.borrow().version == version {
            return self.confirm().await;
        }

        let document = data.unwrap_or_default();
        let parsed = match document.len() {
            0..=MAX_BYTES => FlagSet::parse(&document).map_err(|problem| problem.to_string()),
            length => Err(format!("it has {length} bytes; expected at most {MAX_BYTES}")),
        };
        let set = match parsed {
            Ok(set) => Arc::new(set),
            Err(why) => {
                let problem =
                    format!("the new version of {} can't be used: {why}", self.shared.path);
                return self.shared.set_problem(problem);
            }
        };

        let mut changed = Vec::new();
        lock(&self.shared.reported).clear();
        self.shared.update(|values| {
            let before = values.set.as_ref().or(values.defaults.as_ref());
            changed = set.changed_since(before.unwrap_or(&Arc::default()));
            (values.set, values.source, values.version) = (Some(set), Source::Live, version);
            values.document = document.clone();
            values.confirmed = Some(Confirmed::Now);
            true
        });
        self.shared.set_problem(String::new());
        self.shared.send_changes(changed);

        if let Some((cluster, version)) = version {
            self.cached_document =
                Some(CachedDocument { cluster, version, document, written_at: None });
            self.write().await;
        }
    }

    /// The cluster has the values that we have, and reports changes from now on.
    async fn confirm(&mut self) {
        self.shared.update(|values| {
            let changed = values.confirmed != Some(Confirmed::Now) || values.source != Source::Live;
            (values.confirmed, values.source) = (Some(Confirmed::Now), Source::Live);
            changed
        });
        if self
            .cached_document
            .as_ref()
            .is_some_and(|cached_document| cached_document.written_at.is_none())
        {
            self.write().await;
        }
    }

    /// Changes are not reported any more: the values begin to age.
    async fn unconfirmed(&mut self) {
        let now = self.shared.client.inner.shared.clock.now_ms();
        let aged = self.shared.update(|values| {
            let current = values.confirmed == Some(Confirmed::Now);
            if current {
                values.confirmed = Some(Confirmed::At(now, Duration::ZERO));
            }
            current
        });
        if aged
            && self
                .cached_document
                .as_ref()
                .and_then(|cached_document| cached_document.written_at)
                .is_some_and(|at| now.saturating_sub(at) >= CONFIRM_INTERVAL_MS)
        {
            self.write().await;
        }
    }

    /// Writes the cache, outside of the runtime's threads.
    async fn write(&mut self) {
        let (Some(cache), Some(cached_document)) = (&self.cache, &mut self.cached_document) else {
            return;
        };
        cached_document.written_at = Some(self.shared.client.inner.shared.clock.now_ms());
        let cache = cache.clone();
        let cluster = cached_document.cluster;
        let version = cached_document.version;
        let document = cached_document.document.clone();
        let written =
            tokio::task::spawn_blocking(move || cache.write(cluster, version, &document)).await;
        if let Ok(Err(problem)) = written {
            self.shared.set_problem(problem);
        }
    }
}
