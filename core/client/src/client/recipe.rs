//! Calls of recipes: [`Client::call`], [`Client::query`], and notices from recipes to this session.
//!
//! A call is one write of the session, so it happens at most once. The recipe answers at once, or
//! parks the call and answers later. The future hides the difference, also across a reconnect to
//! another node.
//!
//! The outcome of a call that is no longer wanted is always known: at its timeout, and after
//! [`Canceller::cancel`], the cluster is asked to cancel it. If the answer was faster, the call
//! returns that answer. Dropping the future cancels the call too, but then an answer that was
//! faster is not seen. If the call may have acquired something (a lock, a job), cancel it and check
//! its result instead.
//!
//! Not here: what arguments and answers mean; each recipe documents its own.

use std::{
    future::Future,
    pin::Pin,
    sync::atomic::Ordering,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use quorate_model::{Answer, Call, Notice, Query, Read, Reply, SessionId, Write, Zxid};
use tokio::sync::broadcast::{Receiver, error::RecvError};

use crate::{
    client::{
        Client, Consistency,
        awaited::{Awaited, Options},
        calls::ReadCall,
    },
    session::mismatch,
    transport::Command,
    types::error::{Error, Result},
};

/// The answer of a recipe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Called {
    /// The entry that answered; for a parked call not the one that made it. For a query, the state
    /// that the answer shows.
    pub zxid: Zxid,
    /// The reply, in the form that the recipe documents.
    pub reply: Bytes,
}

/// A call of a recipe; nothing is sent until it is awaited.
#[must_use = "nothing is sent until this is awaited"]
pub struct RecipeCall {
    awaited: Awaited,
    about: String,
    /// `None` after the first poll.
    call: Option<Box<Call>>,
    options: Options,
}

/// Cancels a call from another part of the program.
#[derive(Clone)]
pub struct Canceller {
    client: Client,
    handle: u64,
}

impl Canceller {
    /// Asks the cluster to cancel the call. Its future then returns `Cancelled`, or the answer if
    /// that was faster. Does nothing to a call that is answered, or that was not awaited yet.
    pub fn cancel(&self) {
        // An error means that the client is closed, and then all calls are over.
        let _ = self.client.send(Command::Withdraw(self.handle));
    }
}

impl RecipeCall {
    /// How long to wait, parked or not; by default the client's operation timeout. When it is over
    /// the call is cancelled: `OperationTimeout` with [`Retry::Safe`](crate::model::Retry) means
    /// that it was not answered and never will be.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// Makes the call valid in this session only. It fails with `SessionExpired` if the client has
    /// another one by then.
    pub(crate) fn of(mut self, session: SessionId) -> Self {
        self.options.session = Some(session);
        self
    }

    /// Returns a handle that cancels this call.
    pub fn canceller(&self) -> Canceller {
        Canceller { client: self.awaited.client.clone(), handle: self.options.handle }
    }
}

impl Future for RecipeCall {
    type Output = Result<Called>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<Called>> {
        let this = &mut *self;
        if let Some(call) = this.call.take() {
            this.awaited.start_write(Write::Call(*call), this.options)?;
        }

        let done = ready!(this.awaited.poll_done(context)).and_then(|done| done.write());
        Poll::Ready(match done.map_err(|error| this.awaited.client.in_namespace(error))? {
            (Reply::Called(answer), zxid) => {
                called(answer, &this.about).map(|reply| Called { zxid, reply })
            }
            _ => Err(mismatch()),
        })
    }
}

impl Drop for RecipeCall {
    fn drop(&mut self) {
        if self.awaited.is_under_way() {
            self.canceller().cancel();
        }
    }
}

fn called(answer: quorate_model::CallAnswer, about: &str) -> Result<Bytes> {
    answer.map_err(|failure| Error::refused(failure.code.into(), about.into(), failure.detail))
}

/// A query to a recipe; nothing is sent until it is awaited.
#[must_use = "nothing is sent until this is awaited"]
pub struct QueryCall {
    client: Client,
    query: Query,
    consistency: Consistency,
    timeout: Duration,
}

impl QueryCall {
    /// Reads from the node's own state: [`Consistency::Local`].
    pub fn local(mut self) -> Self {
        self.consistency = Consistency::Local;
        self
    }

    /// How long to wait; by default the client's operation timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl std::future::IntoFuture for QueryCall {
    type Output = Result<Called>;
    type IntoFuture = futures::future::BoxFuture<'static, Result<Called>>;

    /// Returns the answer and the zxid of the state that it shows.
    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let about = format!("{}.{}", self.query.instance, self.query.method);
            let call = ReadCall::new(&self.client, Read::Query(self.query), |answer, zxid| {
                Some((answer, zxid))
            });
            let answered = call.consistency(self.consistency).timeout(self.timeout).await;
            match answered.map_err(|error| self.client.in_namespace(error))? {
                (Answer::Queried(answer), zxid) => {
                    called(answer, &about).map(|reply| Called { zxid, reply })
                }
                _ => Err(mismatch()),
            }
        })
    }
}

/// Notices from recipes to this session, in order.
pub struct Notices(Receiver<Notice>);

impl Notices {
    /// Returns the next notice; `None` after the client's task has ended. A notice without a
    /// payload means that earlier ones were lost, here or in the cluster: read the current state
    /// again.
    pub async fn next(&mut self) -> Option<Notice> {
        match self.0.recv().await {
            Ok(notice) => Some(notice),
            Err(RecvError::Lagged(_)) => {
                Some(Notice { zxid: Zxid(0), index: 0, instance: String::new(), payload: None })
            }
            Err(RecvError::Closed) => None,
        }
    }
}

impl Client {
    /// Calls a method of a recipe instance; [`RecipeCall`] has the options.
    ///
    /// Errors: `UnknownInstance`, `Inactive`, `Suspended`; what the recipe itself refuses
    /// (`UnknownMethod`, `BadArguments`, `NotOwner`, `StaleFence`, `Conflict`, `WouldBlock`,
    /// `LimitExceeded`, `Unsupported`, `RecipeFailed`), with its message as detail; `Trapped` and
    /// `OutOfFuel`; for a parked call `DeadlinePassed` and `Cancelled`. In all of these cases
    /// nothing was changed.
    pub fn call(&self, instance: &str, method: &str, args: impl Into<Bytes>) -> RecipeCall {
        let call = Call {
            instance: self.full_instance(instance),
            method: method.into(),
            args: args.into(),
            ..Call::default()
        };
        RecipeCall {
            awaited: Awaited::new(self.clone()),
            about: [instance, ".", method].concat(),
            call: Some(Box::new(call)),
            options: Options {
                handle: self.inner.calls.fetch_add(1, Ordering::Relaxed),
                ..self.inner.operation_timeout.into()
            },
        }
    }

    /// Queries a recipe instance, outside of the log; linearizable by default.
    ///
    /// Errors: as [`Client::call`].
    pub fn query(&self, instance: &str, method: &str, args: impl Into<Bytes>) -> QueryCall {
        let query = Query {
            instance: self.full_instance(instance),
            method: method.into(),
            args: args.into(),
        };
        QueryCall {
            client: self.clone(),
            query,
            consistency: Consistency::Linearizable,
            timeout: self.inner.operation_timeout,
        }
    }

    /// Returns notices from recipes to this session from now on. At most
    /// [`quorate_model::limits::NOTICES_MAX`] wait for a slow reader.
    pub fn notices(&self) -> Notices {
        Notices(self.inner.shared.notices.subscribe())
    }
}
