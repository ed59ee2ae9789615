//! Finds out early that the connected node has gone silent, as when its machine or network fails.
//!
//! Pings would show that only after two thirds of the session timeout. Here a client that waits for
//! an answer first asks its node for an echo. If nothing comes, it opens new connections without a
//! session, to that node and to others. It moves if another node answers and its own doesn't.
//!
//! Guarantees: a slow commit or an election causes no new connections, because the node still sends
//! echoes. A slow or busy link causes no move, because the comparison doesn't use the connection
//! that is in doubt, and allows for the time that the other node took.
//!
//! Not here: pings, and the move itself (`session/connection.rs`).

use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::BytesMut;
use futures::{
    StreamExt,
    future::{self, BoxFuture},
};
use quorate_proto::{
    PROTOCOL,
    frame::{self, Frames},
    v1,
};
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout},
};
use tokio_util::codec::FramedRead;

use super::Connect;
use crate::{session::CLIENT_NAME, types::hosts::Hosts};

/// Time without any frame after which an echo is requested, in ms.
const ECHO_AFTER_MS: u64 = 300;

/// How long the client waits for the echo before it compares its node with others, in ms.
const ECHO_WAIT_MS: u64 = 300;

/// The node gets twice the time that another one took to answer, and this much more.
const GRACE: Duration = Duration::from_millis(400);

/// A comparison in which no node answers ends after this time.
const COMPARISON_MAX: Duration = Duration::from_secs(3);

/// Time between two comparisons while the connection stays silent, in ms.
const COMPARISON_PAUSE_MS: u64 = 2_000;

/// Number of other hosts in a comparison. One of them may be another name of the silent node.
const OTHER_HOSTS: usize = 2;

/// How far the check of the connected node has come.
#[derive(Default)]
pub(super) enum SilenceCheck {
    /// The client waits for nothing, or has just received a frame.
    #[default]
    Idle,
    EchoAt(u64),
    CompareAt(u64),
    /// Resolves to the host to move to, if there is one.
    Comparing(BoxFuture<'static, Option<String>>),
}

impl SilenceCheck {
    /// Takes the next step if it is due, while the client waits for an answer. `output` is the
    /// buffer of the connection.
    pub(super) fn advance(
        &mut self,
        now: u64,
        output: &mut BytesMut,
        hosts: &Hosts,
        connector: &Arc<dyn Connect>,
    ) {
        match *self {
            Self::Idle => *self = Self::EchoAt(now.saturating_add(ECHO_AFTER_MS)),
            Self::EchoAt(at) if now >= at => {
                frame::put(&v1::ClientFrame { echo: true, ..Default::default() }, output);
                *self = Self::CompareAt(now.saturating_add(ECHO_WAIT_MS));
            }
            Self::CompareAt(at) if now >= at => {
                let current = hosts.current().to_owned();
                let others = hosts.others().take(OTHER_HOSTS).map(str::to_owned).collect();
                *self = Self::Comparing(Box::pin(compare(connector.clone(), current, others)));
            }
            _ => {}
        }
    }

    /// The time of the next step; `u64::MAX` if there is none.
    pub(super) fn wake_at(&self) -> u64 {
        match self {
            Self::EchoAt(at) | Self::CompareAt(at) => *at,
            Self::Idle | Self::Comparing(_) => u64::MAX,
        }
    }

    /// Continues the comparison. When it is ready, call [`SilenceCheck::compared`].
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<String>> {
        let Self::Comparing(comparison) = self else { return Poll::Pending };
        comparison.as_mut().poll(context)
    }

    /// Ends a comparison.
    pub(super) fn compared(&mut self, now: u64) {
        *self = Self::CompareAt(now.saturating_add(COMPARISON_PAUSE_MS));
    }
}

/// Returns one of `others` if it accepts a new connection, and `current` doesn't answer one.
async fn compare(
    connector: Arc<dyn Connect>,
    current: String,
    others: Vec<String>,
) -> Option<String> {
    if others.is_empty() {
        return None;
    }
    let connector = &*connector;
    let started = Instant::now();

    let current_answers = async {
        if greet(connector, &current).await.is_err() {
            future::pending::<()>().await;
        }
    };
    let accepts = |host: String| {
        Box::pin(async move {
            let answer = greet(connector, &host).await.map_err(drop)?;
            answer.welcome.map(|_| host).ok_or(())
        })
    };
    let other_is_better = async {
        let first = future::select_ok(others.into_iter().map(accepts));
        let (other, _) = timeout(COMPARISON_MAX, first).await.ok()?.ok()?;
        sleep(started.elapsed() + GRACE).await;
        Some(other)
    };

    tokio::select! { biased;
        () = current_answers => None,
        other = other_is_better => other,
    }
}

/// Connects without a session or credentials, and returns the first frame of the node.
async fn greet(connector: &dyn Connect, host: &str) -> io::Result<v1::ServerFrame> {
    let hello = v1::Hello {
        protocol: PROTOCOL,
        client: CLIENT_NAME.into(),
        kind: Some(v1::hello::Kind::Sessionless(true)),
        ..Default::default()
    };
    let mut bytes = BytesMut::new();
    frame::put(&v1::ClientFrame { hello: Some(hello), ..Default::default() }, &mut bytes);

    let mut io = connector.connect(host).await?;
    io.write_all(&bytes).await?;
    io.flush().await?;

    let answer = FramedRead::new(io, Frames::default()).next().await;
    answer.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))
}
