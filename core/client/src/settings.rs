//! The settings of one user, which follow the user across devices and work offline.
//!
//! ```no_run
//! use futures::StreamExt;
//! use quorate_client::Client;
//!
//! # async fn example() -> quorate_client::Result<()> {
//! let client = Client::builder().connect("https://devices.example").await?;
//! let opening = client.settings("notes").store("/var/lib/notes").default("theme", "light");
//! let settings = opening.open().await?;
//! settings.set("theme", "dark")?; // At once, also offline.
//!
//! let mut changes = Box::pin(settings.changes());
//! while let Some(keys) = changes.next().await {
//!     println!("{keys:?} have changed; the theme is {:?}", settings.get("theme"));
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A read uses no I/O. A write is in the store when its call returns, and is sent in the
//! background, exactly once. No session is needed. docs/settings.md has the rules of conflicts.
//!
//! Not here: merging, which the recipe `settings` does; feature flags (`flags.rs`).

mod endpoint;
#[doc(hidden)]
pub mod machine;
pub mod protocol;
mod store;
mod sync;
mod users;
mod values;

use std::{
    collections::BTreeSet,
    fmt,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream};
use quorate_model::{Code, Retry};
use serde_json::Value;
use tokio::sync::watch;

use crate::{
    client::Client,
    types::{
        error::{Error, Result},
        sync::lock,
    },
};
use endpoint::{Endpoint, subject_of};
pub use machine::{Conflict, Problem};
use machine::{Now, Run, State};
use protocol::{DEFAULT_USER, Refusal, check_user};
pub use protocol::{Edit, Operation, Values};
use store::Store;
pub use users::UserSettings;

/// A function that returns a fresh token, or why there is none.
type TokenSource = Arc<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

fn random() -> u64 {
    getrandom::u64().expect("the operating system has random bytes once it runs programs")
}

/// How far the settings are synchronised.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsStatus {
    /// Number of changes that the cluster hasn't confirmed.
    pub pending: usize,
    /// Whether the last request was answered, and the client isn't paused.
    pub is_online: bool,
    /// When the cluster last answered, by this device's clock.
    pub last_sync: Option<SystemTime>,
    /// Why the last request has failed. The device tries again by itself.
    pub problem: Option<Error>,
}

/// Opens the settings of an app: set options, then call [`Opening::open`].
#[must_use = "nothing happens until open"]
pub struct Opening {
    client: Client,
    app: String,
    user: Option<String>,
    folder: Option<PathBuf>,
    defaults: Values,
    local_keys: BTreeSet<String>,
    source: Option<TokenSource>,
}

impl Client {
    /// The settings of this app's user.
    pub fn settings(&self, app: &str) -> Opening {
        Opening {
            client: self.clone(),
            app: app.into(),
            user: None,
            folder: None,
            defaults: Values::new(),
            local_keys: BTreeSet::new(),
            source: None,
        }
    }
}

impl Opening {
    /// Keeps values and unsent changes in this folder. Without it they are only in memory.
    pub fn store(mut self, folder: impl Into<PathBuf>) -> Self {
        self.folder = Some(folder.into());
        self
    }

    /// Names the user. By default it is the subject of the JWT, or else `default`.
    pub fn user(mut self, user: &str) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Sets the value of a key for as long as the user has chosen none.
    pub fn default(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.defaults.insert(key.into(), value.into());
        self
    }

    /// Keeps a key on this device.
    pub fn local(mut self, key: &str) -> Self {
        self.local_keys.insert(key.into());
        self
    }

    /// Authenticates with the tokens that this function returns, instead of the client's
    /// credentials. It is called for the first request, and whenever a token is refused.
    pub fn token<F, E>(mut self, fresh: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        let source = move || fresh().map(|token| token.map_err(|why| why.to_string())).boxed();
        self.source = Some(Arc::new(source));
        self
    }

    /// Reads the store, and doesn't wait for the cluster. If no user is named, it waits for the
    /// first token, to learn the user.
    ///
    /// Errors: `BadArguments` for the name of the app or the user, and for a store that can't be
    /// used; `AuthFailed` if the function for tokens fails.
    pub async fn open(self) -> Result<Settings> {
        let endpoint = Endpoint::new(&self.client, &self.app)?;
        let mut token = None;
        let user = match (self.user, &self.source) {
            (Some(user), _) => Some(user),
            (None, Some(source)) => subject_of(token.insert(sync::fetch_token(source).await?)),
            (None, None) => endpoint.own_token()?.as_deref().and_then(subject_of),
        };
        let user = user.unwrap_or_else(|| DEFAULT_USER.into());
        check_user(&user).map_err(|(_, text)| Error::argument("user", text))?;

        let store = self.folder.map(|folder| Store::new(&folder, &endpoint.app, &user));
        let run = Run::new([random(), random()], self.defaults, self.local_keys);
        let shared = Arc::new(Shared {
            endpoint,
            user,
            has_store: store.is_some(),
            device: Mutex::new(Device { store, state: State::default(), run }),
            values: watch::Sender::default(),
            progress: watch::Sender::default(),
            flushes: watch::Sender::new(0),
        });
        shared.update_async(|_, _, _| Ok(())).await?;

        let synchroniser = sync::Synchroniser::new(shared.clone(), self.source, token);
        let task = tokio::spawn(synchroniser.run()).abort_handle();
        Ok(Settings(Arc::new(Handle { shared, task })))
    }
}

/// The state machine with its store.
struct Device {
    store: Option<Store>,
    state: State,
    run: Run,
}

/// What handles wait for.
#[derive(Clone, Debug, Default)]
struct Progress {
    pending: usize,
    last_sync_ms: Option<i64>,
    /// Numbers of unread conflicts and problems.
    unread: [usize; 2],
    is_online: bool,
    is_closed: bool,
    /// The last flush after which the cluster has answered, and had all changes.
    flushed: u64,
    /// The last failure, and the last flush before its request.
    problem: Option<(u64, Error)>,
}

impl Progress {
    fn status(&self) -> SettingsStatus {
        let since_1970 = self.last_sync_ms.and_then(|ms| u64::try_from(ms).ok());
        SettingsStatus {
            pending: self.pending,
            is_online: self.is_online,
            last_sync: since_1970.map(|ms| UNIX_EPOCH + Duration::from_millis(ms)),
            problem: self.problem.as_ref().map(|(_, error)| error.clone()),
        }
    }
}

struct Shared {
    endpoint: Endpoint,
    user: String,
    has_store: bool,
    device: Mutex<Device>,
    values: watch::Sender<Arc<Values>>,
    progress: watch::Sender<Progress>,
    /// Counts the flushes. Edits notify it, too.
    flushes: watch::Sender<u64>,
}

impl Shared {
    /// Makes one step of the state machine, on the newest state of the store. If the step or the
    /// store fails, nothing has changed.
    fn update<T>(
        &self,
        step: impl FnOnce(&mut Run, &mut State, Now) -> Result<T, Refusal>,
    ) -> Result<T> {
        let mut device = lock(&self.device);
        let Device { store, state, run } = &mut *device;
        let name = store.as_ref().map(|store| store.file().display().to_string());
        let unusable = |error: std::io::Error| {
            Error::argument(
                name.as_deref().unwrap_or(""),
                format!("the store can't be used: {error}"),
            )
        };

        let _lock = store.as_ref().map(Store::lock).transpose().map_err(unusable)?;
        store.as_mut().map_or(Ok(()), |store| store.load(state)).map_err(unusable)?;

        let mut next = state.clone();
        let result = step(run, &mut next, self.now());
        if result.is_ok() && next != *state {
            store.as_mut().map_or(Ok(()), |store| store.save(&next)).map_err(unusable)?;
            *state = next;
        }

        let values = run.values(state);
        if **self.values.borrow() != values {
            self.values.send_replace(Arc::new(values));
        }
        self.progress.send_modify(|progress| {
            progress.pending = state.pending();
            progress.last_sync_ms = run.last_sync_ms(state);
            progress.unread = state.unread();
        });
        result.map_err(|(code, text)| Error::never(code, "", text))
    }

    /// As [`Shared::update`], without blocking the runtime's thread.
    async fn update_async<T: Send + 'static>(
        self: &Arc<Self>,
        step: impl FnOnce(&mut Run, &mut State, Now) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T> {
        if !self.has_store {
            return self.update(step);
        }
        let shared = self.clone();
        let updated = tokio::task::spawn_blocking(move || shared.update(step)).await;
        updated.unwrap_or_else(|_| Err(closed()))
    }

    fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let steady_ms = self.endpoint.client.inner.shared.clock.now_ms();
        Now { wall_ms: wall.as_millis() as i64, steady_ms }
    }

    fn close(&self) {
        self.progress.send_modify(|progress| {
            progress.is_closed = true;
            progress.is_online = false;
        });
    }
}

fn closed() -> Error {
    Error::never(Code::ClientClosed, "settings", "")
}

/// Ends the synchronisation when the last clone of the settings is dropped.
struct Handle {
    shared: Arc<Shared>,
    task: tokio::task::AbortHandle,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.close();
    }
}

/// The settings of one user. Clones share them. All streams end when they are closed.
#[derive(Clone)]
pub struct Settings(Arc<Handle>);

impl Settings {
    /// Returns the user whose settings these are.
    pub fn user(&self) -> &str {
        &self.0.shared.user
    }

    /// Returns the value of a key, or its default.
    pub fn get(&self, key: &str) -> Option<Value> {
        self.0.shared.values.borrow().get(key).cloned()
    }

    /// Returns all values as they are now, with the defaults.
    pub fn values(&self) -> Arc<Values> {
        self.0.shared.values.borrow().clone()
    }

    /// Replaces the value of a key. Errors: as [`Settings::update`].
    pub fn set(&self, key: &str, value: impl Into<Value>) -> Result<()> {
        self.update(vec![Edit::set(key, value)])
    }

    /// Removes a key, so that its default counts again. Errors: as [`Settings::update`].
    pub fn remove(&self, key: &str) -> Result<()> {
        self.update(vec![Edit::remove(key)])
    }

    /// Adds an element to a list, unless the list has it. Errors: as [`Settings::update`].
    pub fn add(&self, key: &str, element: impl Into<Value>) -> Result<()> {
        self.update(vec![Edit::add(key, element)])
    }

    /// Removes an element from a list. Errors: as [`Settings::update`].
    pub fn discard(&self, key: &str, element: impl Into<Value>) -> Result<()> {
        self.update(vec![Edit::discard(key, element)])
    }

    /// Adds to a whole number. Errors: as [`Settings::update`].
    pub fn increment(&self, key: &str, by: i64) -> Result<()> {
        self.update(vec![Edit::increment(key, by)])
    }

    /// Makes several edits that are applied together or not at all. Blocks until the store has
    /// them.
    ///
    /// Errors: `BadArguments` for a value of the wrong type or against the schema, and for a store
    /// that can't be written; `TooLarge`; `LimitExceeded`; `ClientClosed`. Nothing has changed
    /// then.
    pub fn update(&self, edits: Vec<Edit>) -> Result<()> {
        let shared = &self.0.shared;
        if shared.progress.borrow().is_closed {
            return Err(closed());
        }
        shared.update(|run, state, now| run.edit(state, edits, now))?;
        shared.flushes.send_modify(|_| {});
        Ok(())
    }

    /// Waits until the cluster has handled all changes, and this device has the cluster's values.
    ///
    /// Errors: the cluster refuses this device, such as `AuthFailed` or `NoAuth`;
    /// `OperationTimeout` with the last failure; `ClientClosed`. The changes stay in the outbox.
    pub async fn flush(&self, timeout: Duration) -> Result<()> {
        let shared = &self.0.shared;
        let mut flush = 0;
        shared.flushes.send_modify(|count| {
            *count += 1;
            flush = *count;
        });

        let result = |progress: &Progress| match &progress.problem {
            _ if progress.flushed >= flush => Some(Ok(())),
            _ if progress.is_closed => Some(Err(closed())),
            Some((after, error)) if *after >= flush && error.retry() == Retry::Never => {
                Some(Err(error.clone()))
            }
            _ => None,
        };
        let mut progress = shared.progress.subscribe();
        let ended = progress.wait_for(|progress| result(progress).is_some());
        if let Ok(Ok(progress)) = tokio::time::timeout(timeout, ended).await {
            return result(&progress).unwrap_or(Ok(()));
        }

        let why = self.status().problem.map(|error| error.to_string()).unwrap_or_default();
        Err(Error::not_done(Code::OperationTimeout, "settings", why))
    }

    /// Returns how far the settings are synchronised.
    pub fn status(&self) -> SettingsStatus {
        self.0.shared.progress.borrow().status()
    }

    /// Returns the status, and then each other one. A slow reader gets only the newest.
    pub fn statuses(&self) -> impl Stream<Item = SettingsStatus> + Send + 'static + use<> {
        let progress = self.0.shared.progress.subscribe();
        stream::unfold((progress, None), |(mut progress, last)| async move {
            let is_news = |now: &Progress| now.is_closed || Some(now.status()) != last;
            let now = progress.wait_for(is_news).await.ok()?.clone();
            (!now.is_closed).then(|| (now.status(), (progress, Some(now.status()))))
        })
    }

    /// Returns the keys whose values have changed, by this device or another, from now on. A slow
    /// reader gets several changes in one item.
    pub fn changes(&self) -> impl Stream<Item = Vec<String>> + Send + 'static + use<> {
        let mut values = self.0.shared.values.subscribe();
        let known = values.borrow_and_update().clone();
        let changes = stream::unfold((values, known), |(mut values, known)| async move {
            let new = values.wait_for(|new| *new != known).await.ok()?.clone();
            let keys: BTreeSet<_> = known.keys().chain(new.keys()).collect();
            let changed = keys.into_iter().filter(|key| known.get(*key) != new.get(*key));
            Some((changed.cloned().collect(), (values, new)))
        });

        let mut progress = self.0.shared.progress.subscribe();
        changes.take_until(async move {
            let _ = progress.wait_for(|progress| progress.is_closed).await;
        })
    }

    /// Returns the edits of this device that have lost against later ones. The store keeps each
    /// conflict until one reader has got it.
    pub fn conflicts(&self) -> impl Stream<Item = Conflict> + Send + 'static + use<> {
        self.reports(0, State::take_conflict)
    }

    /// Returns changes that were dropped, and what has happened to the store. The store keeps each
    /// problem until one reader has got it.
    pub fn problems(&self) -> impl Stream<Item = Problem> + Send + 'static + use<> {
        self.reports(1, State::take_problem)
    }

    fn reports<T: Send + 'static>(
        &self,
        kind: usize,
        take: fn(&mut State) -> Option<T>,
    ) -> impl Stream<Item = T> + Send + 'static + use<T> {
        // The stream must not keep the client open.
        let shared = Arc::downgrade(&self.0.shared);
        let progress = self.0.shared.progress.subscribe();
        stream::unfold((shared, progress), move |(shared, mut progress)| async move {
            loop {
                let has_news = |now: &Progress| now.is_closed || now.unread[kind] > 0;
                if progress.wait_for(has_news).await.ok()?.is_closed {
                    return None;
                }

                // Nothing is awaited between taking a report and returning it, so none is lost.
                let taken = shared.upgrade()?.update(|_, state, _| Ok(take(state)));
                match taken {
                    Ok(Some(report)) => return Some((report, (shared, progress))),
                    Ok(None) => {}
                    // The store can't be written now. The report stays in it.
                    Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
                }
            }
        })
    }

    /// Stops synchronising, and ends all streams. Unsent changes stay in the store, and values can
    /// still be read.
    pub fn close(&self) {
        self.0.task.abort();
        self.0.shared.close();
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let app = &self.0.shared.endpoint.app;
        f.debug_struct("Settings").field("app", app).field("status", &self.status()).finish()
    }
}
