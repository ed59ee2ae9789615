//! [`Permit`]: ends a call of administration when its sender loses the credential or the permission
//! that it began with.
//!
//! The sender is checked again before each part of a body is passed on, and twice a second while
//! none arrives. That uses the state that this node has applied, so a backup continues while the
//! cluster has no leader.
//!
//! Not here: the first check (`guard.rs`), sessions (`credentials.rs`), streams of feature flags
//! (`flags/reading.rs`).

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use hyper::body::{Body as _, Frame};
use quorate_common::{auth::Caller, error::RequestError};
use quorate_model::access::Permission;
use quorate_tree::access::{JWT, TOKEN};
use tokio::time::{Instant, timeout};
use tonic::{Status, body::Body};

use super::{
    access::{Requester, check_certificate},
    guard::log_call,
    service::status,
};
use crate::node::NodeContext;

/// Time between two checks of a body without data.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Maximum time that a check waits for the apply thread.
const VIEW_DEADLINE: Duration = Duration::from_secs(60);

/// A call that was allowed, and to whom.
pub(crate) struct Permit {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) caller: Caller,
    pub(crate) sender: Requester,
    pub(crate) call: String,
    pub(crate) permission: Permission,
}

impl Permit {
    /// Returns the body of the request. It fails if the sender holds it back until the permit has
    /// ended.
    pub(crate) fn guard_request(self: Arc<Self>, body: Body) -> Body {
        Body::new(Frames(self.frames(body)))
    }

    /// Returns the body of a streamed response. It ends with the reason when the permit has ended.
    pub(crate) fn guard_response(self: Arc<Self>, body: Body) -> Body {
        let to_trailers = |status: Status| {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        };
        Body::new(Frames(self.frames(body).map(move |frame| frame.or_else(to_trailers)).boxed()))
    }

    fn frames(self: Arc<Self>, body: Body) -> BoxStream<'static, Result<Frame<Bytes>, Status>> {
        let frames = stream::try_unfold((self, body), |(permit, mut body)| async move {
            let frame = permit.next_frame(&mut body).await?;
            Ok::<_, Status>(frame.map(|frame| (frame, (permit, body))))
        });
        frames.fuse().boxed()
    }

    async fn next_frame(&self, body: &mut Body) -> Result<Option<Frame<Bytes>>, Status> {
        loop {
            let next =
                timeout(CHECK_EVERY, poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx))).await;

            if let Err(error) = self.check().await {
                log_call(
                    &self.context,
                    &self.caller,
                    Some(&self.sender),
                    &self.call,
                    ("", Some(error.code)),
                );
                return Err(status(error));
            }
            if let Ok(frame) = next {
                return frame.transpose();
            }
        }
    }

    /// Errors: `AuthFailed` for a credential that is no longer valid, `NoAuth` without the
    /// permission.
    async fn check(&self) -> Result<(), RequestError> {
        let Self { context, caller, sender, permission, .. } = self;
        check_certificate(context, caller)?;

        let has_token =
            sender.logged.iter().any(|identity| [TOKEN, JWT].contains(&&*identity.scheme));
        if sender.is_administrator && !has_token {
            return Ok(());
        }

        let view = context.require_active()?.reader.view(Instant::now() + VIEW_DEADLINE).await?;
        sender.check_credentials(view.access(), context.seams().clock.wall_ms())?;
        if !sender.is_administrator && !view.access().allows(&sender.identities, *permission, "/") {
            return Err(context.options().administrators.refusal(&sender.identities, *permission));
        }
        Ok(())
    }
}

/// A stream of frames as a body.
struct Frames(BoxStream<'static, Result<Frame<Bytes>, Status>>);

impl hyper::body::Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.0.poll_next_unpin(cx)
    }
}
