//! [`Guard`]: what a recipe has granted to this session, with its fencing token, for as long as it
//! is certain.
//!
//! Guarantees:
//!
//! - A guard reports its loss before the cluster grants the same to another client because the
//!   session ended (rules.md 13: by this machine's own clock, from the send time of the last
//!   confirmed ping). Once lost it stays lost.
//! - A guard that is dropped releases what it held.
//! - No client gets a grant for which it has stopped waiting.
//! - If several guards share a grant under one id, the last of them releases it.
//!
//! Each guard has a task that waits for its loss, and another one releases the grant in the end, so
//! that dropping needs no runtime. A guard keeps its client alive. Not here: renewal of the
//! session, which the client does by itself; how a grant is revoked.

use std::{
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::FutureExt;
use quorate_model::{Code, Notice, Retry, SessionId, Zxid};
use serde::Deserialize;
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
    task::AbortHandle,
};

use super::{Args, Instance, Payload, millis};
use crate::{
    client::{
        Client, Inner, States,
        claims::{ClaimId, DropAction},
        recipe::{Called, Canceller, Notices, RecipeCall},
    },
    session::State,
    transport::Scope,
    types::{
        error::{Error, Result},
        sync::lock,
    },
};

/// How long to wait, after a wait was given up, until the cluster says whether it was granted
/// before.
const WITHDRAW_GRACE: Duration = Duration::from_secs(5);

/// First and longest pause before a release that was refused for now is tried again.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// The pause while the instance is suspended: that may last, and each try is an entry of the log.
const RETRY_SUSPENDED: Duration = Duration::from_secs(5);

/// Why a guard is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The session has ended, or may have ended, because no ping was confirmed for its timeout.
    Session,
    /// The lease has ended.
    Lease,
    /// It was revoked (`break`, `depose`, `expel`, a takeover), for this reason.
    Taken(String),
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Session => f.write_str("the session is lost, and what it held with it"),
            Loss::Lease => f.write_str("the lease is over"),
            Loss::Taken(reason) => write!(f, "taken away: {reason}"),
        }
    }
}

/// The fields that all recipes return when they grant something.
#[derive(Debug, Deserialize)]
pub(crate) struct Granted {
    pub(crate) token: Zxid,
    #[serde(default)]
    path: Option<String>,
    #[serde(default)]
    paths: Vec<String>,
    /// For a group: whether it was a member before.
    #[serde(default)]
    pub(crate) returned: bool,
    /// For an assignment: the member's number.
    #[serde(default)]
    pub(crate) number: Option<u16>,
}

/// How a grant is acquired and released.
pub(crate) struct Grant {
    pub(crate) instance: Instance,
    /// Method and arguments that acquire it.
    pub(crate) acquire: (&'static str, Args),
    /// Method and arguments that release it.
    pub(crate) release: (&'static str, Args),
    /// The id under which the session holds it.
    pub(crate) holder: String,
    /// The duration of the lease, counted from the request.
    pub(crate) lease: Option<Duration>,
}

impl Grant {
    /// Acquires the grant, and waits no longer than `limit`. Dropping the future cancels the call.
    pub(crate) async fn obtain(self, limit: Option<Duration>) -> Result<(Guard, Granted)> {
        let session = self.instance.session().await?;
        let client = self.instance.client.clone();

        // Subscribed before the call, so that a revocation right after the grant isn't missed.
        let notices = client.notices();
        let states = client.states();

        let call = self
            .instance
            .call(self.acquire.0, self.acquire.1.clone())
            .timeout(Duration::MAX)
            .of(session);
        let about = format!("{}.{}", self.instance.name, self.acquire.0);
        let lease_until =
            self.lease.map_or(u64::MAX, |lease| now_ms(&client).saturating_add(millis(lease)));

        let mut hold = Hold::new(&self.instance, session, self.release);
        obtain(call, about, limit, move |called| {
            hold.on_drop = DropAction::Release;
            let granted: Granted = self.instance.read(self.acquire.0, &called.reply)?;
            let inner = granted.path.iter().chain(&granted.paths);
            let shared = Arc::new(Shared {
                client,
                session,
                token: granted.token,
                holder: self.holder,
                paths: inner.map(|path| self.instance.path(path)).collect(),
                instance: self.instance,
                lease_until: AtomicU64::new(lease_until),
                lost: watch::Sender::new(None),
            });
            let watching =
                tokio::spawn(watch_for_loss(shared.clone(), notices, states)).abort_handle();
            Ok((Guard { shared, hold: Some(hold), watching }, granted))
        })
        .await
    }
}

/// Runs a call that may acquire something, in a task of its own. If the caller stops waiting, the
/// call is cancelled. If it was granted nevertheless, the result is dropped, which releases it.
pub(crate) async fn obtain<T: Send + 'static>(
    mut call: RecipeCall,
    about: String,
    limit: Option<Duration>,
    make: impl FnOnce(Called) -> Result<T> + Send + 'static,
) -> Result<T> {
    /// Cancels the call when it is dropped.
    struct Withdraw(Option<Canceller>);
    impl Drop for Withdraw {
        fn drop(&mut self) {
            self.0.iter().for_each(Canceller::cancel);
        }
    }

    let mut withdraw = Withdraw(Some(call.canceller()));
    // Sent right here, to keep the order of the calls, and before it can be cancelled.
    if let Poll::Ready(answered) =
        std::future::poll_fn(|context| Poll::Ready(call.poll_unpin(context))).await
    {
        return answered.and_then(make);
    }

    let (sender, mut receiver) = oneshot::channel();
    tokio::spawn(async move {
        let result = call.await.and_then(make);
        drop(sender.send(result));
    });
    let flattened = |answered: Result<Result<T>, oneshot::error::RecvError>| {
        answered.unwrap_or_else(|_| {
            Err(Error::unknown(Code::ConnectionLoss, "", "the client's runtime has ended"))
        })
    };

    let in_time = match limit {
        None => Ok((&mut receiver).await),
        Some(limit) => tokio::time::timeout(limit, &mut receiver).await,
    };
    if let Ok(answered) = in_time {
        withdraw.0 = None;
        return flattened(answered);
    }

    drop(withdraw);
    match tokio::time::timeout(WITHDRAW_GRACE, receiver).await.map(flattened) {
        Ok(Err(error)) if error.code() == Code::Cancelled => {
            Err(Error::not_done(Code::OperationTimeout, about, ""))
        }
        Ok(answered) => answered,
        Err(_) => Err(Error::unknown(
            Code::OperationTimeout,
            about,
            "if it is still granted, it is released",
        )),
    }
}

fn now_ms(client: &Client) -> u64 {
    client.inner.shared.clock.now_ms()
}

struct Shared {
    client: Client,
    instance: Instance,
    session: SessionId,
    token: Zxid,
    holder: String,
    paths: Vec<String>,
    /// The end of the lease by the client's clock, in ms; `u64::MAX` if it lasts as long as the
    /// session.
    lease_until: AtomicU64,
    lost: watch::Sender<Option<Loss>>,
}

impl Shared {
    /// Checks the session and the clock, and returns why the guard is lost, if it is. A loss that
    /// was recorded before stays.
    fn check_loss(&self) -> Option<Loss> {
        if self.lost.borrow().is_none() {
            // The state first: if another session has replaced this one, the id shows it by then.
            let over = matches!(self.client.state(), State::Lost | State::Closed);
            if over || self.client.session_id() != Some(self.session) {
                self.record_loss(Loss::Session);
            } else if now_ms(&self.client) >= self.lease_until.load(Ordering::Acquire) {
                self.record_loss(Loss::Lease);
            }
        }
        self.lost.borrow().clone()
    }

    /// Records a loss; the first reason stays.
    fn record_loss(&self, loss: Loss) {
        self.lost.send_if_modified(|lost| {
            let first = lost.is_none();
            lost.get_or_insert(loss);
            first
        });
    }

    /// Returns the loss that a notice reports, if it is about this grant.
    fn loss_in(&self, notice: &Notice) -> Option<Loss> {
        let payload = notice.payload.as_ref().filter(|_| notice.instance == self.instance.name)?;
        #[derive(Deserialize)]
        struct Revocation {
            token: Zxid,
            #[serde(alias = "id")]
            holder: String,
            #[serde(default)]
            reason: Payload,
        }
        let Revocation { token, holder, reason } = serde_json::from_slice(payload).ok()?;
        let is_this_grant = token == self.token && holder == self.holder;
        is_this_grant.then(|| Loss::Taken(String::from_utf8_lossy(&reason.to_bytes()).into_owned()))
    }

    /// Checks whether the grant still exists, after notices were lost. If that is not possible, the
    /// session's state decides.
    async fn still_exists(&self) -> bool {
        for path in &self.paths {
            match self.client.exists(path).await {
                Ok(Some(stat)) if stat.czxid == self.token => {}
                Ok(_) => return false,
                Err(_) => {}
            }
        }
        true
    }

    async fn wait_for_loss(&self, notices: &mut Notices, states: &mut States) -> Loss {
        loop {
            if let Some(loss) = self.check_loss() {
                return loss;
            }

            let lease_until = self.lease_until.load(Ordering::Acquire);
            let left_ms = lease_until.saturating_sub(now_ms(&self.client)).min(u32::MAX.into());
            tokio::select! {
                // The stream ends when the client is closed.
                state = states.next() => if state.is_none() { return Loss::Session },
                notice = notices.next() => match notice {
                    None => return Loss::Session,
                    Some(Notice { payload: None, .. }) => {
                        if !self.still_exists().await {
                            return Loss::Taken("the notice with the reason was missed".into());
                        }
                    }
                    Some(notice) => if let Some(loss) = self.loss_in(&notice) {
                        return loss;
                    },
                },
                () = tokio::time::sleep(Duration::from_millis(left_ms)), if lease_until != u64::MAX => {}
            }
        }
    }
}

async fn watch_for_loss(shared: Arc<Shared>, mut notices: Notices, mut states: States) {
    let loss = shared.wait_for_loss(&mut notices, &mut states).await;
    shared.record_loss(loss);
}

type ProgressSender = mpsc::UnboundedSender<ReleaseProgress>;

/// The progress of a release, for a caller that waits for it.
enum ReleaseProgress {
    /// It was refused for now, and is tried again.
    NotYet(Error),
    Done(Result<()>),
}

/// An acquire under way, or a guard. An acquire under an id that has a grant already gets that same
/// grant, and its guard gets no notice when the grant is released. So the release happens when the
/// last one that may rely on the grant is dropped. This also holds if the answer to an acquire that
/// was given up comes after that of the next one.
///
/// A release under way is one too, but nothing relies on it. If it is refused for now, it leaves
/// the grant to an acquire that was made under the id meanwhile, or to another release.
struct Hold {
    /// A weak reference: when the program drops the client the session ends, and with it whatever
    /// could not be released.
    client: Weak<Inner>,
    id: ClaimId,
    /// The method that releases the grant.
    release: &'static str,
    runtime: Handle,
    /// For a release: the pause before the next try.
    retry_pause: Option<Duration>,
    on_drop: DropAction,
    /// Gets the result of the release.
    progress: Option<ProgressSender>,
}

impl Hold {
    /// Must be created before the acquire is sent.
    fn new(instance: &Instance, session: SessionId, (release, args): (&'static str, Args)) -> Self {
        let inner = &instance.client.inner;
        let id = (session, instance.name.clone(), args.encode());
        lock(&inner.claims).entry(id.clone()).or_default().users += 1;
        let client = Arc::downgrade(inner);
        let runtime = Handle::current();
        Self {
            client,
            id,
            release,
            runtime,
            retry_pause: None,
            on_drop: DropAction::Nothing,
            progress: None,
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let progress = self.progress.take();
        let Some(inner) = self.client.upgrade() else { return };
        let client = Client { inner, trace: None, scope: Scope::Current };

        let mut claims = lock(&client.inner.claims);
        let claim = claims.entry(self.id.clone()).or_default();
        match self.retry_pause {
            None => claim.users -= 1,
            Some(_) => claim.releases -= 1,
        }
        claim.on_drop = claim.on_drop.max(self.on_drop);
        if claim.users > 0 || claim.on_drop != DropAction::Release {
            if claim.users + claim.releases == 0 {
                claims.remove(&self.id);
            }
            return report_result(Ok(()), progress);
        }

        claim.on_drop = DropAction::Nothing;
        claim.releases += 1;
        // It has no timeout. Otherwise a grant that could not be released during an outage would be
        // held until the session ends.
        let (session, instance, args) = &self.id;
        let mut call =
            client.call(instance, self.release, args.clone()).timeout(Duration::MAX).of(*session);
        // Sent right here, before another acquire under this id can be sent, because it would
        // release that grant.
        let first_poll = call.poll_unpin(&mut Context::from_waker(Waker::noop()));
        drop(claims);

        let pause = self.retry_pause.unwrap_or(RETRY_MIN);
        let mut hold = Hold {
            client: self.client.clone(),
            id: self.id.clone(),
            release: self.release,
            runtime: self.runtime.clone(),
            retry_pause: Some(RETRY_MAX.min(2 * pause)),
            on_drop: DropAction::Nothing,
            progress: None,
        };

        self.runtime.spawn(async move {
            let done = match first_poll {
                Poll::Ready(done) => done,
                Poll::Pending => call.await,
            };
            match done {
                Err(error) if error.retry() == Retry::Safe => {
                    tracing::debug!(%error, "not released yet; it is tried again");
                    if let Some(progress) = &progress {
                        let _ = progress.send(ReleaseProgress::NotYet(error));
                    }
                    tokio::time::sleep(pause).await;
                    (hold.on_drop, hold.progress) = (DropAction::Release, progress);
                }
                // The waiting caller gets the error at once. The release is still tried again, or
                // the grant would be held until the session ends.
                Err(error) if matches!(error.code(), Code::Suspended | Code::Inactive) => {
                    report_result(Err(error), progress);
                    tokio::time::sleep(RETRY_SUSPENDED).await;
                    hold.on_drop = DropAction::Release;
                }
                done => report_result(done.map(drop), progress),
            }
            drop(hold);
        });
    }
}

/// Reports the result of a release.
fn report_result(done: Result<()>, progress: Option<ProgressSender>) {
    match (progress, done) {
        // An error means that the caller has stopped waiting.
        (Some(progress), done) => drop(progress.send(ReleaseProgress::Done(done))),
        (None, Err(error)) => tracing::debug!(%error, "a dropped guard was not released"),
        (None, Ok(())) => {}
    }
}

/// Something that this session holds. Dropping it releases it as soon as that is possible;
/// [`Guard::release`] waits for it. If one client has several guards under one id of a member or a
/// candidate, they share the grant, and the last one releases it.
#[must_use = "it is released when it is dropped"]
pub struct Guard {
    shared: Arc<Shared>,
    /// Releases the grant when it is dropped; `None` after that.
    hold: Option<Hold>,
    watching: AbortHandle,
}

impl Guard {
    /// The fencing token: the zxid of the grant. Every later grant has a higher one, also after a
    /// restore from a backup.
    pub fn token(&self) -> Zxid {
        self.shared.token
    }

    /// The znode of the grant, for [`step::guard`](crate::step::guard); that of the first key if
    /// there are several.
    pub fn path(&self) -> &str {
        self.shared.paths.first().map_or("", String::as_str)
    }

    /// The znodes of the grant, one for each key.
    pub fn paths(&self) -> &[String] {
        &self.shared.paths
    }

    /// The session that holds it.
    pub fn session(&self) -> SessionId {
        self.shared.session
    }

    /// The id under which the session holds it.
    pub fn holder(&self) -> &str {
        &self.shared.holder
    }

    /// Whether it is lost, so that you must not rely on it any more. Checks the clock each time, so
    /// the result is right after a pause of the process, even before any event arrives.
    pub fn is_lost(&self) -> bool {
        self.shared.check_loss().is_some()
    }

    /// Why it is lost; `None` if it isn't.
    pub fn loss(&self) -> Option<Loss> {
        self.shared.check_loss()
    }

    /// How long it is certainly held without any further contact to the cluster; zero once it is
    /// lost.
    pub fn time_left(&self) -> Duration {
        if self.is_lost() {
            return Duration::ZERO;
        }
        let session = self.shared.client.time_left().unwrap_or_default();
        let lease = self
            .shared
            .lease_until
            .load(Ordering::Acquire)
            .saturating_sub(now_ms(&self.shared.client));
        session.min(Duration::from_millis(lease))
    }

    /// Waits until it is lost, and returns why.
    pub async fn lost(&self) -> Loss {
        let mut lost = self.shared.lost.subscribe();
        let loss = lost.wait_for(Option::is_some).await.map(|loss| loss.clone());
        // The sender lives as long as this guard.
        loss.ok().flatten().unwrap_or(Loss::Session)
    }

    /// As [`Guard::lost`], without borrowing the guard. Returns `None` if the guard is released
    /// first.
    pub fn ended(&self) -> impl Future<Output = Option<Loss>> + Send + 'static + use<> {
        let mut lost = self.shared.lost.subscribe();
        // The sender is dropped with the last guard.
        async move { lost.wait_for(Option::is_some).await.ok().and_then(|loss| loss.clone()) }
    }

    /// Releases it, and waits until that is done. If another guard shares the grant, that one keeps
    /// it.
    ///
    /// Errors: `NotOwner` if it was lost before; `OperationTimeout`: it is released as soon as the
    /// cluster can be reached and accepts it, at the latest when the session ends; `Suspended`,
    /// `Inactive`: it is released when the recipe is active again; `ConnectionLoss`: it is released
    /// when the session ends.
    pub async fn release(mut self) -> Result<()> {
        let (sender, mut progress) = mpsc::unbounded_channel();
        self.end_hold(Some(sender));

        let about = self.shared.instance.name.as_str();
        let mut detail = "it is released as soon as that is possible".to_owned();
        let done = async {
            loop {
                match progress.recv().await {
                    Some(ReleaseProgress::Done(done)) => return done,
                    Some(ReleaseProgress::NotYet(error)) => {
                        detail = format!(
                            "it is released as soon as that is possible; refused until now: {error}"
                        );
                    }
                    None => {
                        return Err(Error::unknown(
                            Code::ConnectionLoss,
                            about,
                            "the client's runtime has ended",
                        ));
                    }
                }
            }
        };

        let in_time = tokio::time::timeout(self.shared.client.inner.operation_timeout, done).await;
        in_time.unwrap_or_else(|_| Err(Error::unknown(Code::OperationTimeout, about, detail)))
    }

    /// Releases the grant if it is not lost, and reports the result to `progress`.
    fn end_hold(&mut self, progress: Option<ProgressSender>) {
        let Some(mut hold) = self.hold.take() else { return };
        let Some(loss) = self.shared.check_loss() else {
            hold.progress = progress;
            return;
        };
        // If one of several keys was revoked, the others are still held.
        if !matches!(loss, Loss::Taken(_)) || self.shared.paths.len() < 2 {
            hold.on_drop = DropAction::Nothing;
        }
        report_result(
            Err(Error::never(Code::NotOwner, self.shared.instance.name.as_str(), loss.to_string())),
            progress,
        );
    }

    /// Keeps it until the session ends.
    pub fn keep(mut self) {
        if let Some(mut hold) = self.hold.take() {
            hold.on_drop = DropAction::Keep;
        }
    }

    /// Extends the lease after it was renewed by a call that was sent at this time.
    pub(crate) fn renewed(&self, sent_ms: u64, lease: Duration) {
        self.shared.lease_until.store(sent_ms.saturating_add(millis(lease)), Ordering::Release);
    }

    /// Marks it as lost after this session has handed it over to another.
    pub(crate) fn handed_over(&self) {
        self.shared.record_loss(Loss::Taken("handed over".into()));
    }

    pub(crate) fn now_ms(&self) -> u64 {
        now_ms(&self.shared.client)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.watching.abort();
        self.end_hold(None);
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { instance, session, token, holder, .. } = &*self.shared;
        f.debug_struct("Guard")
            .field("instance", &instance.name)
            .field("session", session)
            .field("holder", holder)
            .field("token", token)
            .finish_non_exhaustive()
    }
}
