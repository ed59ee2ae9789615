//! [`Lease`]: what a session holds. Several owners may share one, and releasing it a second time
//! does nothing.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use futures::stream;
use quorate_client::recipes::{Guard, assignment::Membership};
use tokio::sync::{RwLock, mpsc, watch};

use crate::{
    call::Call,
    process::{ProcessBound, runtime},
    requests::to_json,
    stream::Batches,
    values::{Failure, Result},
};

/// A lock, a permit, a leadership, a place at a barrier or a membership that the session holds.
pub struct Lease(ProcessBound<Arc<LeaseState>>);

/// How many orders a stream reads ahead, so that a batch has many.
const ORDERS_AHEAD: usize = 64;

enum Grant {
    Guard(Guard),
    /// A member of an assignment, which gets orders.
    Member(Box<Membership>),
    /// A leadership that belongs to a loop, which releases it.
    Lent(Arc<Guard>),
}

struct LeaseState {
    /// `None` once it is released. Requests borrow it; releasing waits for them.
    grant: RwLock<Option<Grant>>,
    token: u64,
    paths: Vec<String>,
    holder: String,
    session: u64,
    rejoined: bool,
    released: watch::Sender<bool>,
    is_lent: bool,
    /// Why the loop that has lent it has cancelled its function.
    revoked: watch::Sender<Option<String>>,
}

type Borrowed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

impl Lease {
    pub(crate) fn new(guard: Guard, rejoined: bool) -> Self {
        Self::of(Grant::Guard(guard), rejoined)
    }

    pub(crate) fn of_member(member: Membership) -> Self {
        let rejoined = member.returned();
        Self::of(Grant::Member(Box::new(member)), rejoined)
    }

    /// Lends the leadership of a loop to one call of its function.
    pub(crate) fn of_loop(guard: Arc<Guard>) -> Self {
        Self::of(Grant::Lent(guard), false)
    }

    /// Ends the loan when the function has ended.
    pub(crate) async fn return_to_loop(&self) {
        let Ok(state) = self.state() else { return };
        state.released.send_replace(true);
        state.grant.write().await.take();
    }

    /// Returns another owner of the same lease.
    pub(crate) fn share(&self) -> Self {
        Self(self.0.clone())
    }

    /// Lets it appear lost, because its function has to end.
    pub(crate) fn revoke(&self, reason: &str) {
        if let Ok(state) = self.state() {
            state.revoked.send_replace(Some(reason.into()));
        }
    }

    /// Returns the state of a lease that its user may release or keep.
    fn own_state(&self) -> Result<Arc<LeaseState>> {
        let state = self.state()?;
        if state.is_lent {
            return Err(Failure::argument("lease", "belongs to `run`; stop that to resign"));
        }
        Ok(Arc::clone(state))
    }

    fn of(grant: Grant, rejoined: bool) -> Self {
        let guard = grant.guard();
        let token = guard.token().0;
        let paths = guard.paths().to_vec();
        let session = guard.session().0;
        let holder = guard.holder().to_owned();
        let is_lent = matches!(grant, Grant::Lent(_));
        let grant = RwLock::new(Some(grant));
        let released = watch::Sender::new(false);
        Self(ProcessBound::new(Arc::new(LeaseState {
            grant,
            token,
            paths,
            holder,
            session,
            rejoined,
            released,
            is_lent,
            revoked: watch::Sender::new(None),
        })))
    }

    fn state(&self) -> Result<&Arc<LeaseState>> {
        self.0.get()
    }

    /// The fencing token; 0 in a forked process.
    pub fn token(&self) -> u64 {
        self.state().map_or(0, |state| state.token)
    }

    /// The znode of the grant, for the step `guard` of a transaction. With several keys that of the
    /// first.
    pub fn path(&self) -> String {
        self.paths().into_iter().next().unwrap_or_default()
    }

    /// The znodes of the grant, one for each key.
    pub fn paths(&self) -> Vec<String> {
        self.state().map_or_else(|_| Vec::new(), |state| state.paths.clone())
    }

    /// The id under which the session holds it.
    pub fn holder(&self) -> String {
        self.state().map_or_else(|_| String::new(), |state| state.holder.clone())
    }

    /// The session that holds it.
    pub fn session(&self) -> u64 {
        self.state().map_or(0, |state| state.session)
    }

    /// For a member of a group: whether it was a member before and came back within its grace
    /// period.
    pub fn rejoined(&self) -> bool {
        self.state().is_ok_and(|state| state.rejoined)
    }

    fn with_guard<T>(&self, read: impl FnOnce(&Guard) -> T) -> Option<T> {
        // The lock is taken only while it is being released.
        self.state().ok()?.grant.try_read().ok()?.as_ref().map(|grant| read(grant.guard()))
    }

    /// Whether it is still held. This asks the clock, so it is right even before the loss was
    /// reported.
    pub fn is_held(&self) -> bool {
        let is_revoked = self.state().is_ok_and(|state| state.revoked.borrow().is_some());
        !is_revoked && self.with_guard(|guard| !guard.is_lost()).unwrap_or(false)
    }

    /// How long it is certainly held without any further contact to the cluster, in ms.
    pub fn time_left_ms(&self) -> u64 {
        self.with_guard(Guard::time_left).unwrap_or(Duration::ZERO).as_millis() as u64
    }

    /// Waits until it is lost, and returns the reason; `None` if it is released first.
    pub fn lost(&self) -> Call<Option<String>> {
        let (Some(ended), Ok(state)) = (self.with_guard(Guard::ended), self.state()) else {
            return Call::finished(Ok(None));
        };
        let mut released = state.released.subscribe();
        let mut revoked = state.revoked.subscribe();
        Call::start(async move {
            tokio::select! {
                biased;
                Ok(reason) = revoked.wait_for(Option::is_some) => Ok(reason.clone()),
                _ = released.wait_for(|&released| released) => Ok(None),
                loss = ended => Ok(loss.map(|loss| loss.to_string())),
            }
        })
    }

    /// Holds it, and its session, until it is released or lost, even if this object is dropped.
    /// Call it when the application gets the lease: until then, dropping must release it, because
    /// its caller may have been cancelled.
    pub fn retain(&self) {
        let Ok(state) = self.state().cloned() else { return };
        drop(self.lost().on_done(move |_| drop(state)));
    }

    /// Runs a request that needs the guard.
    pub(crate) fn request(
        &self,
        request: impl for<'a> FnOnce(&'a Guard) -> Borrowed<'a, quorate_client::Result<()>>
        + Send
        + 'static,
    ) -> Call<String> {
        let state = self.state().cloned();
        Call::start(async move {
            let state = state?;
            let grant = state.grant.read().await;
            let grant = grant.as_ref().ok_or_else(Failure::released)?;
            if matches!(grant, Grant::Member(_)) {
                return Err(Failure::argument("lease", "is the membership of an assignment"));
            }
            request(grant.guard()).await?;
            Ok("null".into())
        })
    }

    /// Runs a request of a member of an assignment. Returns JSON; `released` says what happens
    /// after the release.
    pub(crate) fn member_request(
        &self,
        released: fn() -> Result<String>,
        request: impl for<'a> FnOnce(&'a Membership) -> Borrowed<'a, quorate_client::Result<String>>
        + Send
        + 'static,
    ) -> Call<String> {
        let state = self.state().cloned();
        Call::start(async move {
            let state = state?;
            let grant = state.grant.read().await;
            let Some(grant) = grant.as_ref() else { return released() };
            Ok(request(grant.member()?).await?)
        })
    }

    /// Returns the orders of a member of an assignment as JSON. The stream ends when the lease is
    /// released. If it is lost, the stream ends with the error `LeaseLost`.
    ///
    /// Call this once: orders that a stream has read ahead are lost with it. The lease can be lost
    /// while orders are buffered, so check [`Lease::is_held`] before you pass one to the
    /// application.
    pub fn orders(&self) -> Result<Batches<String>> {
        let state = self.state()?.clone();
        let (sender, orders) = mpsc::channel(ORDERS_AHEAD);
        // A task reads them, because a stream that waits for its reader would keep the lease from
        // being released.
        runtime().spawn(async move { state.send_orders(sender).await });
        Ok(Batches::new(stream::unfold(orders, |mut orders| async move {
            Some((orders.recv().await?, orders))
        })))
    }

    /// Releases it and waits until the cluster has done so. The second time this does nothing.
    pub fn release(&self) -> Call<()> {
        let state = self.own_state();
        Call::start(async move {
            let state = state?;
            state.released.send_replace(true);
            let grant = state.grant.write().await.take();
            match grant {
                Some(Grant::Guard(guard)) => Ok(guard.release().await?),
                Some(Grant::Member(member)) => Ok(member.leave().await?),
                Some(Grant::Lent(_)) | None => Ok(()),
            }
        })
    }

    /// Leaves it with the session: it is released when the session ends, and not when this object
    /// is dropped.
    pub fn keep(&self) -> Call<()> {
        let state = self.own_state();
        Call::start(async move {
            let state = state?;
            state.released.send_replace(true);
            let grant = state.grant.write().await.take();
            match grant.ok_or_else(Failure::released)? {
                Grant::Guard(guard) => guard.keep(),
                Grant::Member(member) => member.keep(),
                Grant::Lent(_) => {}
            }
            Ok(())
        })
    }
}

impl Grant {
    fn guard(&self) -> &Guard {
        match self {
            Self::Guard(guard) => guard,
            Self::Lent(guard) => guard,
            Self::Member(member) => member.guard(),
        }
    }

    fn member(&self) -> Result<&Membership> {
        match self {
            Self::Member(member) => Ok(member),
            Self::Guard(_) | Self::Lent(_) => {
                Err(Failure::argument("lease", "isn't the membership of an assignment"))
            }
        }
    }
}

impl LeaseState {
    /// Sends orders as JSON, until the lease is released or lost, or until the stream is dropped.
    async fn send_orders(&self, sender: mpsc::Sender<Result<String>>) {
        let mut released = self.released.subscribe();
        let send = async {
            let grant = self.grant.read().await;
            let Some(grant) = grant.as_ref() else { return };
            while let Ok(place) = sender.reserve().await {
                let order = match grant.member() {
                    Ok(member) => member
                        .next()
                        .await
                        .map_err(|error| Failure::lost(grant.guard().path(), error.detail())),
                    Err(failure) => Err(failure),
                };
                match order {
                    Ok(Some(order)) => place.send(Ok(to_json(&order))),
                    Ok(None) => return,
                    Err(failure) => return place.send(Err(failure)),
                }
            }
        };

        tokio::select! {
            biased;
            _ = released.wait_for(|&released| released) => {}
            () = sender.closed() => {}
            () = send => {}
        }
    }
}
