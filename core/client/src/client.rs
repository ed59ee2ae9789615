//! [`Client`]: a handle to one session, with one method per operation.
//!
//! Handles are cheap to clone and share one session, which ends when the last one is dropped.
//! Methods return calls (`calls.rs`) that do nothing until they are awaited. Dropping a call that
//! is under way never breaks the session: a write that was not sent yet is withdrawn; one that was
//! sent may still happen, and its result is ignored.
//!
//! After [`State::Lost`] the client opens a new session. What the old one held (locks, leadership,
//! jobs) stays lost, and its guards report that. An ephemeral znode has no guard, so a client whose
//! session had created one stays lost: its calls fail with `SessionExpired` until
//! [`Client::reopen`]. [`Builder::reopen`] and [`Builder::never_reopen`] replace this rule.
//! Watches, observers, routing tables and flags continue in any case.
//!
//! Not here: retries of writes whose outcome is unknown. The session repeats them safely as long as
//! it is open.

#[cfg(feature = "admin")]
pub mod admin;
pub(crate) mod awaited;
pub(crate) mod cache_key;
pub(crate) mod calls;
pub(crate) mod claims;
mod credentials;
pub(crate) mod devices;
#[cfg(feature = "environment")]
pub mod environment;
mod namespace;
pub(crate) mod recipe;
pub(crate) mod watches;

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use quorate_model::{
    Answer, Code, Read, Reply, SessionId, Write, Zxid,
    limits::{NOTICES_MAX, SESSION_TIMEOUT_DEFAULT_MS},
    path::{self, PathError},
};
use tokio::sync::{broadcast, mpsc, watch};
use tokio_stream::wrappers::WatchStream;

use crate::{
    client::{
        awaited::{Awaited, task_ended},
        cache_key::CacheKey,
        calls::{ReadCall, WriteCall},
        claims::Claims,
        devices::{Activity, DeviceAccess, SETTINGS_ONLY, settings_only},
        watches::Watching,
    },
    session::{Config, Entropy, Reopen, State},
    transport::{BootClock, Clock, Command, Driver, Scope, SessionStatus, Shared, Tcp},
    types::{
        connect::Connect,
        error::{Error, Result},
        hosts::{self, Hosts, TOKEN, Target, TokenFile},
        namespace::Namespace,
        sync::lock,
        tls::{self, Tls},
        trace::TraceParent,
    },
};

/// How long a call may take by default.
pub const OPERATION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Which state a read is answered from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// A state with everything that was acknowledged to any client before the read was sent.
    #[default]
    Linearizable,
    /// The node's own state: never older than what this client has seen, but perhaps older than
    /// what other clients have seen. Faster, and possible without a leader.
    Local,
}

/// The options of a new client.
#[must_use = "nothing happens until connect"]
pub struct Builder {
    timeout_ms: Option<u32>,
    operation_timeout: Duration,
    connect_timeout: Option<Duration>,
    fail_fast: bool,
    sessionless: bool,
    reopen: Reopen,
    credentials: Vec<(String, Bytes)>,
    cluster: Bytes,
    tls: Option<Tls>,
    connector: Arc<dyn Connect>,
    clock: Arc<dyn Clock>,
    entropy: Entropy,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            timeout_ms: None,
            operation_timeout: OPERATION_TIMEOUT_DEFAULT,
            connect_timeout: None,
            fail_fast: false,
            sessionless: false,
            reopen: Reopen::UnlessEphemerals,
            credentials: Vec::new(),
            cluster: Bytes::new(),
            tls: None,
            connector: Arc::new(Tcp),
            clock: Arc::new(BootClock),
            entropy: Box::new(|bytes| {
                getrandom::fill(bytes)
                    .expect("the operating system has random bytes once it runs programs");
            }),
        }
    }
}

impl Builder {
    /// The requested session timeout: 1 s to 5 min, 10 s by default; the cluster decides. Overrides
    /// that of the connection string.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = Some(timeout.as_millis().try_into().unwrap_or(u32::MAX));
        self
    }

    /// How long a call may take if it sets no timeout of its own: 30 s by default. Every timeout
    /// starts when the client's task receives the call, which is at once unless the runtime is
    /// blocked.
    pub fn operation_timeout(mut self, timeout: Duration) -> Self {
        self.operation_timeout = timeout;
        self
    }

    /// How long [`Builder::connect`] tries to connect. By default as long as an operation may take.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// Lets [`Builder::connect`] fail as soon as every host was tried once and none answered. By
    /// default it keeps trying, for programs that start before the cluster does.
    pub fn fail_fast(mut self) -> Self {
        self.fail_fast = true;
        self
    }

    /// Adds the identity `digest:user:...`.
    pub fn digest(self, user: &str, password: &str) -> Self {
        self.credential("digest", format!("{user}:{password}"))
    }

    /// Adds the identity `token:...`: the secret that `quorate token create` shows. It is sent to
    /// other machines with TLS only.
    pub fn token(self, secret: &str) -> Self {
        self.credential(TOKEN, secret.to_owned())
    }

    /// Adds an identity by scheme and secret.
    pub fn credential(mut self, scheme: &str, auth: impl Into<Bytes>) -> Self {
        let auth = auth.into();
        // A token that was read from a file ends with a newline.
        let auth = if scheme == TOKEN { auth.slice_ref(auth.trim_ascii()) } else { auth };
        self.credentials.push((scheme.into(), auth));
        self
    }

    /// Refuses any cluster but this one.
    pub fn cluster(mut self, id: [u8; 16]) -> Self {
        self.cluster = Bytes::copy_from_slice(&id);
        self
    }

    /// Reads and watches only: no session is opened, nothing is kept for this client in the
    /// cluster, and it is never [`State::Lost`]. For phones and dashboards.
    pub fn sessionless(mut self) -> Self {
        self.sessionless = true;
        self
    }

    /// Opens a new session after each loss, even if the old one had created ephemeral znodes. For
    /// programs that follow [`Client::states`], and create them again.
    pub fn reopen(mut self) -> Self {
        self.reopen = Reopen::Always;
        self
    }

    /// Stays [`State::Lost`] after a loss, so that calls fail with `SessionExpired` until
    /// [`Client::reopen`].
    pub fn never_reopen(mut self) -> Self {
        self.reopen = Reopen::Never;
        self
    }

    /// Encrypts connections; overrides the TLS options of the connection string.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Connects through this connector instead of TCP. If TLS is enabled, it is used on top.
    pub fn connector(mut self, connector: Arc<dyn Connect>) -> Self {
        self.connector = connector;
        self
    }

    /// Measures time by another clock; for simulations.
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Uses this source of randomness instead of the operating system's; for simulations.
    pub fn entropy(mut self, fill: impl FnMut(&mut [u8]) + Send + 'static) -> Self {
        self.entropy = Box::new(fill);
        self
    }

    /// Connects and waits until the session is open.
    ///
    /// An address with the scheme `https` or `http` is that of a listener for devices. Such a
    /// client has only [settings](crate::settings), and is returned at once.
    ///
    /// Errors: `BadArguments` for a bad connection string, and for certificates that cannot be
    /// used; why the cluster refuses this client (`AuthFailed`, `WrongCluster`, `NotInitialized`);
    /// `ConnectionLoss` with the last failure when the time is over; `NotFound` for an isolated
    /// namespace that doesn't exist.
    pub async fn connect(self, target: &str) -> Result<Client> {
        let timeout = self.connect_timeout.unwrap_or(self.operation_timeout);
        let fail_fast = self.fail_fast;
        let client = self.connect_lazy(target)?;
        if client.inner.devices.is_http_only {
            return Ok(client);
        }

        let shared = &client.inner.shared;
        let mut status = shared.status.subscribe();
        let mut unreachable = shared.unreachable.subscribe();
        let settled = async {
            tokio::select! {
                biased;
                now = status.wait_for(|now| !matches!(now.state, State::Connecting | State::Suspended)) => {
                    now.map_or(State::Closed, |now| now.state)
                }
                _ = unreachable.wait_for(|&unreachable| unreachable && fail_fast) => State::Connecting,
            }
        };

        if tokio::time::timeout(timeout, settled).await == Ok(State::Connected) {
            client.check_namespace().await?;
            return Ok(client);
        }
        let (last_failure, end_reason) = lock(&shared.last_failure).clone();
        Err(end_reason.unwrap_or_else(|| {
            Error::not_done(Code::ConnectionLoss, hosts::without_token(target), last_failure)
        }))
    }

    /// Connects in the background: calls wait until the session is open. Must be called within a
    /// tokio runtime.
    ///
    /// Errors: `BadArguments` for a bad connection string, for certificates that cannot be used,
    /// and for a token that would be sent to another machine without TLS.
    pub fn connect_lazy(mut self, target: &str) -> Result<Client> {
        let token = hosts::token_of(target).map(str::to_owned);
        let token_file = TokenFile::of(target);
        let http_target = hosts::http_target(target);
        let is_http_only = http_target.is_some();
        let mut target = http_target.unwrap_or_else(|| Target::parse(target))?;
        if let Some(token) = token_file.as_ref().map(TokenFile::read).transpose()?.or(token) {
            self = self.token(&token);
        }

        credentials::check_count(self.credentials.len())?;
        target.tls = self.tls.or(target.tls);
        let mut connector = tls::connector(target.tls.clone(), self.connector)?;
        if self.credentials.iter().any(|(scheme, _)| scheme == TOKEN) {
            if !connector.is_encrypted()
                && let Some(remote) = target.hosts.iter().find(|host| !hosts::is_local(host))
            {
                return Err(hosts::unsafe_token(remote));
            }
            connector = tls::for_token(connector);
        }

        let devices = DeviceAccess {
            hosts: target.hosts.clone(),
            connector: connector.clone(),
            credentials: self.credentials.clone(),
            token_file: token_file.clone(),
            is_http_only,
            activity: watch::Sender::new(Activity::Running),
        };
        let certificate = target.tls.as_ref().map(Tls::certificate_name).unwrap_or_default();
        let cache_key = CacheKey::new(&target, &self.cluster, &self.credentials, &certificate);
        let config = Config {
            timeout_ms: self.timeout_ms.or(target.timeout_ms).unwrap_or(SESSION_TIMEOUT_DEFAULT_MS),
            sessionless: self.sessionless,
            reopen: self.reopen,
            credentials: self.credentials,
            cluster: self.cluster,
        };

        let mut seed = [0; 8];
        (self.entropy)(&mut seed);
        let host_count = target.hosts.len();
        let hosts = Hosts::new(target.hosts, u64::from_le_bytes(seed));
        let namespace = Namespace::new(&target.namespace);

        let (commands, task_end) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            status: watch::Sender::new(SessionStatus { state: State::Connecting, losses: 0 }),
            reader_status: watch::Sender::new(SessionStatus {
                state: State::Connecting,
                losses: 0,
            }),
            last_zxid: AtomicU64::new(0),
            session: AtomicU64::new(0),
            cluster: Mutex::default(),
            timeout_ms: AtomicU64::new(config.timeout_ms.into()),
            deadline: AtomicU64::new(u64::MAX),
            notices: broadcast::Sender::new(NOTICES_MAX),
            last_failure: Mutex::default(),
            clock: self.clock,
            unreachable: watch::Sender::new(false),
        });

        let driver = Driver {
            config,
            entropy: self.entropy,
            shared: shared.clone(),
            commands: task_end,
            connector,
            namespace: namespace.clone(),
            hosts,
            host_count,
            token_file,
        };
        if is_http_only {
            lock(&shared.last_failure).0 = SETTINGS_ONLY.into();
            tokio::spawn(driver.idle());
        } else {
            tokio::spawn(driver.run());
        }

        let inner = Inner {
            commands,
            shared,
            namespace,
            has_warned: AtomicBool::new(false),
            operation_timeout: self.operation_timeout,
            watches: AtomicU64::new(1),
            calls: AtomicU64::new(1),
            claims: Claims::default(),
            sessionless: self.sessionless,
            cache_key,
            devices,
        };
        Ok(Client { inner: Arc::new(inner), trace: None, scope: Scope::Current })
    }
}

pub(crate) struct Inner {
    commands: mpsc::UnboundedSender<Command>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) namespace: Namespace,
    /// Whether the warning about a plain prefix was returned.
    has_warned: AtomicBool,
    pub(crate) operation_timeout: Duration,
    /// The next watch's number.
    pub(crate) watches: AtomicU64,
    /// The next recipe call's handle.
    pub(crate) calls: AtomicU64,
    pub(crate) claims: Claims,
    pub(crate) sessionless: bool,
    /// Identifies the cluster and the client, for values that are cached on disk.
    pub(crate) cache_key: CacheKey,
    pub(crate) devices: DeviceAccess,
}

/// A handle to a session.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
    pub(crate) trace: Option<TraceParent>,
    /// The sessions in which the calls of this handle are valid, unless a call names one.
    pub(crate) scope: Scope,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("session", &self.session_id())
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

// Programs rely on these traits, which the calls get from their fields.
const _: () = {
    const fn is_thread_safe<T: Send + Sync + Unpin>() {}
    is_thread_safe::<(ReadCall<()>, WriteCall<()>, recipe::RecipeCall)>();
};

impl Client {
    /// Connects with all defaults: [`Builder::connect`].
    pub async fn connect(target: &str) -> Result<Self> {
        Self::builder().connect(target).await
    }

    /// Returns the options for a new client.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns a handle to the same session whose requests belong to a distributed trace: `parent`
    /// is W3C's header `traceparent` of the calling span. Nodes with `traces.endpoint` record a
    /// span for each of these requests.
    ///
    /// Errors: `BadArguments` for another format.
    pub fn traced(&self, parent: &str) -> Result<Self> {
        Ok(Self { trace: Some(parent.parse()?), ..self.clone() })
    }

    /// Returns a handle for the reads that belong to a watch. They are answered even while the
    /// client stays lost.
    pub(crate) fn for_watch(&self) -> Self {
        Self { scope: Scope::Watch, ..self.clone() }
    }

    /// The current state. It is [`State::Lost`] from the exact ms of the deadline, whatever else
    /// the program is busy with. After a pause, check this before you rely on a lock.
    pub fn state(&self) -> State {
        let status = *self.inner.shared.status.borrow();
        let live = matches!(status.state, State::Connected | State::Suspended);
        if live
            && self.inner.shared.clock.now_ms()
                >= self.inner.shared.deadline.load(Ordering::Acquire)
        {
            return State::Lost;
        }
        status.state
    }

    /// Returns the current state and each later one. A slow reader gets only the newest state, but
    /// never misses a loss.
    pub fn states(&self) -> States {
        let receiver = self.inner.shared.status.subscribe();
        let losses = receiver.borrow().losses;
        States { changes: WatchStream::new(receiver), losses, next: None }
    }

    /// As [`Client::states`], for readers that need no session: `Connected` whenever their reads
    /// can be answered.
    pub(crate) fn reader_states(&self) -> States {
        States {
            changes: WatchStream::new(self.inner.shared.reader_status.subscribe()),
            losses: 0,
            next: None,
        }
    }

    /// Returns the error that all calls get because the client is closed or stays lost, if that is
    /// so.
    pub(crate) fn end_reason(&self) -> Option<Error> {
        lock(&self.inner.shared.last_failure).1.clone()
    }

    /// The id of the session, once there is one.
    pub fn session_id(&self) -> Option<SessionId> {
        Some(self.inner.shared.session.load(Ordering::Acquire)).filter(|&id| id != 0).map(SessionId)
    }

    /// The session timeout: first the requested one, then the negotiated one.
    pub fn session_timeout(&self) -> Duration {
        Duration::from_millis(self.inner.shared.timeout_ms.load(Ordering::Acquire))
    }

    /// How long the session certainly stays open if no further ping is acknowledged; `None` without
    /// a session.
    pub fn time_left(&self) -> Option<Duration> {
        let deadline = self.inner.shared.deadline.load(Ordering::Acquire);
        let left = deadline.saturating_sub(self.inner.shared.clock.now_ms());
        (deadline != u64::MAX).then(|| Duration::from_millis(left))
    }

    /// The newest zxid seen in any reply or event. Local reads are never older than this.
    pub fn last_zxid(&self) -> Zxid {
        Zxid(self.inner.shared.last_zxid.load(Ordering::Acquire))
    }

    /// The id of the cluster that the last connection was to; zeros before the first one.
    pub fn cluster_id(&self) -> [u8; 16] {
        *lock(&self.inner.shared.cluster)
    }

    /// Closes the connection until [`Client::resume`], for an app in the background. Calls wait
    /// meanwhile, and watches report afterwards what they missed. A session ends if the pause is
    /// longer than its timeout.
    pub fn pause(&self) {
        self.inner.devices.set_activity(Activity::Paused);
        // A closed client has no connection.
        let _ = self.send(Command::Pause);
    }

    /// Connects again after [`Client::pause`].
    pub fn resume(&self) {
        self.inner.devices.set_activity(Activity::Running);
        let _ = self.send(Command::Resume);
    }

    /// Why the last connection, or attempt at one, failed; for users. Empty if none did.
    pub fn last_failure(&self) -> String {
        lock(&self.inner.shared.last_failure).0.clone()
    }

    /// The name of [`Self::last_failure`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `last_failure`")]
    pub fn last_trouble(&self) -> String {
        self.last_failure()
    }

    /// Opens a new session after [`State::Lost`], unless the client does that by itself, and waits
    /// for it. What the old one held is gone. Does nothing while the session is open.
    ///
    /// Errors: `ClientClosed`; `ConnectionLoss` when the operation timeout is over.
    pub async fn reopen(&self) -> Result<()> {
        let mut status = self.inner.shared.status.subscribe();
        self.send(Command::Reopen)?;
        // The loss itself may not have been reported yet, so only later states count.
        let settled = status.wait_for(|now| matches!(now.state, State::Connected | State::Closed));
        match tokio::time::timeout(self.inner.operation_timeout, settled)
            .await
            .map(|now| now.map(|now| now.state))
        {
            Ok(Ok(State::Connected)) => Ok(()),
            Ok(_) => Err(Error::never(Code::ClientClosed, "", "")),
            Err(_) => Err(Error::not_done(Code::ConnectionLoss, "", self.last_failure())),
        }
    }

    /// Ends the session after all earlier calls, so that its ephemeral znodes are deleted now and
    /// not at its timeout. Watches end, and later calls are refused. Without a connection it waits
    /// at most 5 s; then the cluster ends the session by its timeout.
    pub async fn close(&self) {
        self.inner.devices.set_activity(Activity::Closed);
        let mut done = Awaited::new(self.clone());
        if done.start_close(self.inner.operation_timeout.min(Duration::from_secs(5))).is_ok() {
            // An error means that it is closed, or being closed by another handle.
            let _ = done.await;
        }
    }

    /// Watches a znode; [`Watching`] has the options.
    pub fn watch(&self, path: &str) -> Watching {
        Watching::new(self.clone(), path.into(), self.inner.operation_timeout)
    }

    /// Sends any write; the namespace applies. The typed methods do the same.
    ///
    /// Errors: see [`Error::retry`]. An invalid path or a write beyond the limits is refused here,
    /// before it is sent.
    pub async fn submit_write(&self, write: Write) -> Result<(Reply, Zxid)> {
        WriteCall::new(self, write, |reply, zxid| Some((reply, zxid))).await
    }

    /// Sends any read; the namespace applies. The typed methods do the same.
    ///
    /// Errors: as [`Client::submit_write`]; a read that failed never changed anything.
    pub async fn submit_read(
        &self,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Answer, Zxid)> {
        ReadCall::new(self, read, |answer, zxid| Some((answer, zxid)))
            .consistency(consistency)
            .await
    }

    /// Passes a command that has no result to the client's task.
    pub(crate) fn send(&self, command: Command) -> Result<()> {
        if self.inner.devices.is_http_only && !matches!(command, Command::Close { .. }) {
            return Err(settings_only());
        }
        self.inner.commands.send(command).map_err(|_| task_ended())
    }

    /// Refuses a path that no node could accept, with the reason.
    pub(crate) fn check_path(&self, path: &str, sequential: bool) -> Result<()> {
        // A sequential name may be empty before its number: `/queue/` makes `/queue/0000000000`.
        let checked = match path.strip_suffix('/') {
            Some("") => "/",
            Some(parent) if sequential => parent,
            _ => path,
        };
        path::validate(checked).map_err(|error| match error {
            PathError::TooLong(_) => Error::never(Code::TooLarge, path, error.to_string()),
            _ => Error::argument(path, error.to_string()),
        })
    }

    fn check_write(&self, write: &Write) -> Result<()> {
        match write {
            Write::Create(create) => self.check_path(&create.path, create.sequential),
            Write::Delete { path, .. }
            | Write::Set { path, .. }
            | Write::SetAcl { path, .. }
            | Write::DeleteTree { path, .. } => self.check_path(path, false),
            Write::Multi(_) | Write::Txn { .. } | Write::Call(_) => Ok(()),
            Write::CloseSession => Err(Error::argument("", "a session is ended by close()")),
            Write::Cancel { .. } | Write::Acknowledge(_) => Err(Error::argument(
                "",
                "the session itself withdraws and acknowledges calls; see call()",
            )),
        }
    }

    fn check_read(&self, read: &Read) -> Result<()> {
        match read {
            Read::Get(path)
            | Read::Exists(path)
            | Read::GetAcl(path)
            | Read::Ephemerals(path)
            | Read::CountDescendants(path)
            | Read::Quota(path) => self.check_path(path, false),
            Read::Children(list) => self.check_path(&list.path, false),
            Read::Multi(_) | Read::Query(_) | Read::WhoAmI | Read::Sync => Ok(()),
        }
    }
}

/// Changes of state, as a stream.
pub struct States {
    changes: WatchStream<SessionStatus>,
    losses: u64,
    next: Option<State>,
}

impl States {
    /// Returns the next change; `None` after the client's task has ended.
    pub async fn next(&mut self) -> Option<State> {
        futures::StreamExt::next(self).await
    }
}

impl Stream for States {
    type Item = State;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<State>> {
        if let Some(state) = self.next.take() {
            return Poll::Ready(Some(state));
        }
        let Poll::Ready(change) = Pin::new(&mut self.changes).poll_next(context) else {
            return Poll::Pending;
        };
        Poll::Ready(change.map(|now| {
            if now.losses > self.losses && now.state != State::Lost {
                self.next = Some(now.state);
                self.losses = now.losses;
                return State::Lost;
            }
            self.losses = now.losses;
            now.state
        }))
    }
}
