//! [`Watch`]: an ordered stream of changes that survives reconnects.
//!
//! Each change is reported once, in the order of its (zxid, index), from the place where the watch
//! began. Changes that were missed while disconnected are read from the cluster's history after the
//! reconnect. If the history no longer has them, the stream returns [`WatchItem::Resync`] instead
//! of skipping them silently. For a slow reader, at most [`QUEUE_MAX_ITEMS`] items or
//! [`QUEUE_MAX_BYTES`] are kept here. Then the watch is halted at the cluster, and continues from
//! the same place when half of them are read. So a slow reader costs other clients nothing.
//!
//! Not here: what changed data are for; see `examples/`.

use std::{
    future::IntoFuture,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, future::BoxFuture};
use quorate_model::{Code, WatchKind, WatchMode, Zxid};

use crate::{
    client::Client,
    session::WatchRequest,
    transport::{
        Command,
        queue::{QUEUE_MAX_BYTES, QUEUE_MAX_ITEMS, Queue, WatchItem, weight},
    },
    types::{
        error::{Error, Result},
        sync::lock,
    },
};

/// A new watch: set options, then await it.
#[must_use = "nothing is watched until this is awaited"]
pub struct Watching {
    client: Client,
    request: WatchRequest,
    timeout: Duration,
}

impl Watching {
    pub(crate) fn new(client: Client, path: String, timeout: Duration) -> Self {
        let request = WatchRequest {
            path,
            mode: WatchMode::Persistent,
            kind: WatchKind::Data,
            from: None,
            with_values: false,
            acl_events: false,
        };
        Self { client, request, timeout }
    }

    /// Also reports changes of everything below the znode. Then there is no `ChildrenChanged`,
    /// because the changes of the children themselves are reported.
    pub fn recursive(mut self) -> Self {
        self.request.mode = WatchMode::PersistentRecursive;
        self
    }

    /// Reports only the first change of the znode itself: created, deleted or its data set.
    pub fn one_shot(mut self) -> Self {
        self.request.mode = WatchMode::OneShot;
        self
    }

    /// Reports only the first change of the list of children, or the znode's deletion.
    pub fn one_shot_children(mut self) -> Self {
        self.request.mode = WatchMode::OneShot;
        self.request.kind = WatchKind::Children;
        self
    }

    /// Reports every change after `zxid`: that of a read ([`Client::last_zxid`]), or of the last
    /// event that was processed.
    pub fn from(mut self, zxid: Zxid) -> Self {
        self.request.from = Some((zxid, u32::MAX));
        self
    }

    /// Reports every change after this position, since one entry may have made several changes. An
    /// index of `None` means all changes of the entry.
    pub fn from_position(mut self, (zxid, index): (Zxid, Option<u32>)) -> Self {
        self.request.from = Some((zxid, index.unwrap_or(u32::MAX)));
        self
    }

    /// Adds the data as of delivery to each event.
    pub fn with_values(mut self) -> Self {
        self.request.with_values = true;
        self
    }

    /// Also reports changes of ACLs.
    pub fn acl_events(mut self) -> Self {
        self.request.acl_events = true;
        self
    }

    /// How long to wait until the watch is armed; by default the client's operation timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl IntoFuture for Watching {
    type Output = Result<Watch>;
    type IntoFuture = BoxFuture<'static, Result<Watch>>;

    /// Returns when the watch is armed: every later change is reported.
    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { client, mut request, timeout } = self;
            let path = request.path.clone();
            client.check_path(&path, false)?;
            request.path = client.inner.namespace.full(&path);

            let id = client.inner.watches.fetch_add(1, Ordering::Relaxed);
            let queue = Arc::new(Queue::new(request.from));
            let command = Command::Watch { id, request: Box::new(request), queue: queue.clone() };
            client
                .send(command)
                .map_err(|_| Error::never(Code::ClientClosed, path.as_str(), ""))?;

            let watch = Watch { queue, id, client };
            let armed = std::future::poll_fn(|context| {
                let mut inner = lock(&watch.queue.0);
                if inner.established.is_some() || inner.ended || !inner.items.is_empty() {
                    return Poll::Ready(());
                }
                inner.waker = Some(context.waker().clone());
                Poll::Pending
            });

            match tokio::time::timeout(timeout, armed).await {
                Err(_) => Err(Error::not_done(
                    Code::OperationTimeout,
                    path,
                    "the watch could not be armed",
                )),
                Ok(()) => {
                    let failed = {
                        let mut inner = lock(&watch.queue.0);
                        match inner.items.front() {
                            Some(Err(_)) if inner.established.is_none() => inner.items.pop_front(),
                            _ => None,
                        }
                    };
                    match failed {
                        Some(Err(error)) => Err(error),
                        _ => Ok(watch),
                    }
                }
            }
        })
    }
}

/// An active watch. Dropping it ends it.
#[must_use = "a watch ends when it is dropped"]
pub struct Watch {
    queue: Arc<Queue>,
    id: u64,
    /// A watch keeps its client alive.
    client: Client,
}

impl Watch {
    /// Returns the next item. `None`: the watch is over, because the client was closed or a
    /// one-shot watch has reported its change. After an error there is only `None`.
    pub async fn next(&mut self) -> Option<Result<WatchItem>> {
        std::future::poll_fn(|context| self.poll(context)).await
    }

    /// Every change after this zxid is reported. A read that follows is at least as new, so nothing
    /// is missed between the two.
    pub fn established(&self) -> Zxid {
        let inner = lock(&self.queue.0);
        inner.established.or(inner.position.map(|(zxid, _)| zxid)).unwrap_or_default()
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<Option<Result<WatchItem>>> {
        let mut inner = lock(&self.queue.0);
        let Some(item) = inner.items.pop_front() else {
            if inner.ended {
                return Poll::Ready(None);
            }
            inner.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        inner.bytes -= weight(&item).min(inner.bytes);
        let roomy = inner.items.len() <= QUEUE_MAX_ITEMS / 2 && inner.bytes <= QUEUE_MAX_BYTES / 2;
        if inner.halted && !inner.resuming && roomy {
            inner.resuming = true;
            // An error means that the driver has ended, and with it all watches.
            let _ = self.client.send(Command::ResumeWatch(self.id));
        }
        Poll::Ready(Some(item))
    }
}

impl Stream for Watch {
    type Item = Result<WatchItem>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(context)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.client.send(Command::Unwatch(self.id));
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("id", &self.id).finish_non_exhaustive()
    }
}
