//! Feature flags and settings of an app: compiled defaults, then the cache on disk, then live
//! values.
//!
//! ```no_run
//! use quorate_client::{Client, flags::Context};
//!
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Returns at once, also without a network.
//! let target = "quorates://config.example.com?ca=ca.crt";
//! let client = Client::builder().sessionless().connect_lazy(target)?;
//! let context = Context::from_json(r#"{"targetingKey": "ann"}"#)?;
//! let flags = client.flags("app").cache("/var/cache/app").context(context).open()?;
//! if flags.bool("checkout", false) {
//!     println!("the new checkout");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A flag set is the data of the znode `/flags/<set>`, in flagd's format. The client watches it and
//! reads it only when it has changed. Evaluation never fails: if a flag is missing, invalid or of
//! another type, the default in the call is used, and [`Flags::problems`] says why, once per
//! version of the document.
//!
//! Not here: publishing documents, which `quorate flags` does; evaluation itself (`core/flags`).

mod cache;
mod follow;
mod fork;
mod snapshot;

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::Stream;
pub use quorate_flags::{Context, EvaluationError, FLAGS_ROOT, FlagSet, Kind, Reason};
use quorate_flags::{SET_NAME_RULE, is_set_name};
use quorate_model::Zxid;
use serde_json::Value;
use tokio::sync::{broadcast, watch};
use tokio_stream::{
    StreamExt,
    wrappers::{BroadcastStream, WatchStream},
};

use crate::{
    client::{Client, States, cache_key::CacheKey},
    session::State,
    types::{
        error::{Error, Result},
        home,
        sync::lock,
    },
};
pub use snapshot::{Resolution, Snapshot, Source};

/// Events that wait for a slow reader. A reader that misses some gets the names of all flags.
const EVENTS_MAX: usize = 64;

/// The path of a flag set.
///
/// Errors: `BadArguments` for a name that no set can have.
pub fn flag_set_path(set: &str) -> Result<String> {
    if !is_set_name(set) {
        return Err(Error::argument(
            set,
            format!("is no name of a flag set; expected {SET_NAME_RULE}"),
        ));
    }
    Ok(format!("{FLAGS_ROOT}/{set}"))
}

/// The status of a flag set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlagStatus {
    /// Where the values come from.
    pub source: Source,
    /// How old the values may be: zero while the cluster reports every change. `None` without
    /// values from the cluster, and where this device's clock went back.
    pub age: Option<Duration>,
    /// The version of the document: the zxid of its last change.
    pub version: Option<Zxid>,
    /// What is wrong now; empty if nothing is.
    pub problem: String,
}

/// Opens a flag set: set options, then call [`Opening::open`].
#[must_use = "nothing happens until open"]
pub struct Opening {
    client: Client,
    options: Options,
    context: Context,
    /// The values of the parent, in a forked process.
    inherited: Option<Arc<Values>>,
}

/// The options that stay the same for as long as the flags are open.
#[derive(Clone, Default)]
struct Options {
    set: String,
    cache: Option<PathBuf>,
    cache_owner: Option<String>,
    defaults: Option<Bytes>,
}

impl Client {
    /// The feature flags and settings in the set `/flags/<set>`.
    pub fn flags(&self, set: &str) -> Opening {
        Opening {
            client: self.for_watch(),
            options: Options { set: set.into(), ..Options::default() },
            context: Context::default(),
            inherited: None,
        }
    }
}

impl Opening {
    /// Keeps the newest document in this folder, for starts without a network. The path may begin
    /// with `~`.
    pub fn cache(mut self, folder: impl Into<PathBuf>) -> Self {
        self.options.cache = Some(home::expanded(&folder.into()));
        self
    }

    /// Names whose cache it is, such as the app or its user. By default a cache belongs to the
    /// client's credentials, and isn't used with a new token.
    pub fn cache_owner(mut self, name: impl Into<String>) -> Self {
        self.options.cache_owner = Some(name.into());
        self
    }

    /// What targeting rules know about the user or device.
    pub fn context(mut self, context: Context) -> Self {
        self.context = context;
        self
    }

    /// A document that is part of the app. It is used until there is any other, and for flags that
    /// the cluster doesn't have yet.
    pub fn defaults(mut self, document: impl Into<Vec<u8>>) -> Self {
        self.options.defaults = Some(Bytes::from(document.into()));
        self
    }

    /// Returns at once, with the cached values if there are some. Must be called within a tokio
    /// runtime.
    ///
    /// Errors: `BadArguments` for a name that no set can have, and for defaults that are no flag
    /// document. A cache that can't be used is reported by [`Flags::problems`].
    pub fn open(self) -> Result<Flags> {
        let path = flag_set_path(&self.options.set)?;
        let defaults = match &self.options.defaults {
            None => None,
            Some(document) => {
                let defaults = FlagSet::parse(document);
                Some(Arc::new(
                    defaults.map_err(|problem| Error::argument("defaults", problem.to_string()))?,
                ))
            }
        };

        let now = self.client.inner.shared.clock.now_ms();
        let mut values = Values { defaults, context: Arc::new(self.context), ..Values::default() };
        let mut problem = String::new();
        let mut cached_document = None;
        let cache = self.options.cache(&path, &self.client.inner.cache_key);

        if let Some(inherited) = self.inherited.filter(|values| values.set.is_some()) {
            values = Values {
                context: values.context,
                defaults: values.defaults,
                ..inherited.copy(now)
            };
        } else if let Some(cache) = &cache {
            match cache.read() {
                Ok(None) => {}
                Ok(Some(cached)) => {
                    let cluster = cached.cluster;
                    let version = cached.version;
                    let document = cached.document;
                    values.document = document.clone();
                    cached_document = Some(follow::CachedDocument {
                        cluster,
                        version,
                        document,
                        written_at: None,
                    });

                    values.set = Some(Arc::new(cached.set));
                    values.source = Source::Cache;
                    values.version = Some((cluster, version));
                    values.confirmed = cached.age.map(|age| Confirmed::At(now, age));
                    if cached.age.is_none() {
                        problem =
                            "the age of the cached flags is unknown: this device's clock went back"
                                .into();
                    }
                }
                Err(why) => problem = why,
            }
        }

        let values = Arc::new(values);
        let shared = Arc::new(Shared {
            client: self.client,
            path,
            options: self.options,
            latest: ArcSwap::new(values.clone()),
            values: watch::Sender::new(values),
            problem: Mutex::new(problem.clone()),
            refusal: Mutex::default(),
            reported: Mutex::default(),
            changes: broadcast::Sender::new(EVENTS_MAX),
            problems: broadcast::Sender::new(EVENTS_MAX),
            first_problem: Mutex::new(Some(problem).filter(|problem| !problem.is_empty())),
        });
        let task =
            tokio::spawn(follow::follow(shared.clone(), cache, cached_document)).abort_handle();
        Ok(Flags { shared, _task: Arc::new(Task(task)) })
    }
}

impl Options {
    /// Returns the cache of the set at `path`, if the app wants one.
    fn cache(&self, path: &str, of_client: &CacheKey) -> Option<cache::Cache> {
        let mut key = of_client.clone();
        if let Some(owner) = &self.cache_owner {
            // Credentials are hex digits here, so no owner has the files of any.
            key.credentials = format!("owner:{owner}");
        }
        Some(cache::Cache::new(self.cache.clone()?, &self.set, path, &key))
    }
}

/// Ends the task that follows the cluster when the last handle is gone.
struct Task(tokio::task::AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// When the cluster last confirmed that the values are current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmed {
    /// It reports every change.
    Now,
    /// At this time of the client's clock they were so old.
    At(u64, Duration),
}

/// All that an evaluation needs. Replaced as a whole.
#[derive(Clone, Debug, Default)]
pub(crate) struct Values {
    pub(crate) set: Option<Arc<FlagSet>>,
    /// The text of `set`.
    pub(crate) document: Bytes,
    pub(crate) defaults: Option<Arc<FlagSet>>,
    pub(crate) context: Arc<Context>,
    pub(crate) source: Source,
    /// The cluster, and the zxid of the document's last change.
    pub(crate) version: Option<([u8; 16], Zxid)>,
    pub(crate) confirmed: Option<Confirmed>,
}

pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) path: String,
    options: Options,
    /// Changed only by [`Shared::update`].
    pub(crate) values: watch::Sender<Arc<Values>>,
    /// The same values, for a forked process, which can't wait for a lock.
    latest: ArcSwap<Values>,
    /// What is wrong now.
    pub(crate) problem: Mutex<String>,
    /// The same, if it is a refusal by the cluster that no SDK has logged yet.
    pub(crate) refusal: Mutex<Option<String>>,
    /// Problems of flags in the current version that were reported already.
    pub(crate) reported: Mutex<std::collections::HashSet<String>>,
    /// Names of flags.
    pub(crate) changes: broadcast::Sender<Vec<String>>,
    /// Problems, as sentences for users.
    pub(crate) problems: broadcast::Sender<String>,
    /// A problem from before anything could listen.
    first_problem: Mutex<Option<String>>,
}

impl Shared {
    /// Changes the values. `change` returns whether it has changed anything, and so does this.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Values) -> bool) -> bool {
        self.values.send_if_modified(|values| {
            let is_changed = change(Arc::make_mut(values));
            self.latest.store(values.clone());
            is_changed
        })
    }

    /// Replaces what is wrong now, and reports it if it is new.
    pub(crate) fn set_problem(&self, problem: String) {
        let mut current = lock(&self.problem);
        if *current != problem {
            current.clone_from(&problem);
            drop(current);
            *lock(&self.refusal) = None;
            if !problem.is_empty() {
                tracing::warn!(flags = self.path, problem, "feature flags");
                self.send_problem(problem);
            }
        }
    }

    /// As [`Shared::set_problem`], for an error of the cluster that waiting doesn't help with.
    pub(crate) fn set_refusal(&self, why: &Error) {
        let problem = format!("the flags are not updated: {why}");
        if *lock(&self.problem) != problem {
            self.set_problem(problem.clone());
            *lock(&self.refusal) = Some(problem);
        }
    }

    /// Reports a problem of one flag, once per version of the document.
    pub(crate) fn report(&self, problem: String) {
        if lock(&self.reported).insert(problem.clone()) {
            self.send_problem(problem);
        }
    }

    fn send_problem(&self, problem: String) {
        // It fails where nothing listens.
        let _ = self.problems.send(problem);
    }

    pub(crate) fn send_changes(&self, names: Vec<String>) {
        if !names.is_empty() {
            // As above.
            let _ = self.changes.send(names);
        }
    }

    fn snapshot(self: &Arc<Self>) -> Snapshot {
        Snapshot::new(self.clone(), self.values.borrow().clone())
    }
}

/// The flags of an app. Clones share one subscription, which ends when the last one is dropped.
#[derive(Clone)]
pub struct Flags {
    shared: Arc<Shared>,
    _task: Arc<Task>,
}

impl Flags {
    /// All values as they are now: they stay the same for as long as it is kept, so that one screen
    /// is consistent.
    pub fn snapshot(&self) -> Snapshot {
        self.shared.snapshot()
    }

    /// Returns the value of a boolean flag.
    pub fn bool(&self, name: &str, default: bool) -> bool {
        self.snapshot().bool(name, default)
    }

    /// Returns the value of a text flag.
    pub fn string(&self, name: &str, default: &str) -> String {
        self.snapshot().string(name, default)
    }

    /// Returns the value of a flag with a whole number.
    pub fn integer(&self, name: &str, default: i64) -> i64 {
        self.snapshot().integer(name, default)
    }

    /// Returns the value of a flag with any number.
    pub fn float(&self, name: &str, default: f64) -> f64 {
        self.snapshot().float(name, default)
    }

    /// Returns the value of a flag with an object or an array.
    pub fn object(&self, name: &str, default: Value) -> Value {
        self.snapshot().object(name, default)
    }

    /// Replaces what targeting rules know about the user or device, for example after a login.
    pub fn set_context(&self, context: Context) {
        let before = self.snapshot();
        self.shared.update(|values| {
            values.context = Arc::new(context);
            true
        });
        self.shared.send_changes(self.snapshot().differences(&before));
    }

    /// Where the values come from, how old they may be, and what is wrong.
    pub fn status(&self) -> FlagStatus {
        let values = self.shared.values.borrow().clone();
        let age = Snapshot::new(self.shared.clone(), values.clone()).age();
        let mut problem = lock(&self.shared.problem).clone();
        let is_connected =
            self.shared.client.inner.shared.reader_status.borrow().state == State::Connected;
        if problem.is_empty() && !is_connected {
            problem = format!("not connected; {}", self.shared.client.last_failure());
        }
        FlagStatus {
            source: values.source,
            age,
            version: values.version.map(|(_, version)| version),
            problem,
        }
    }

    /// Waits until the values come from the cluster. `false`: not within this time.
    pub async fn wait_until_live(&self, timeout: Duration) -> bool {
        let mut values = self.shared.values.subscribe();
        let live = values.wait_for(|values| values.source == Source::Live);
        matches!(tokio::time::timeout(timeout, live).await, Ok(Ok(_)))
    }

    /// The names of flags that are new, gone, or may have another value, after each change from now
    /// on. It ends when the client is closed.
    pub fn changes(&self) -> impl Stream<Item = Vec<String>> + Send + 'static + use<> {
        let changes = BroadcastStream::new(self.shared.changes.subscribe());
        // The stream must not keep the subscription going.
        let shared = Arc::downgrade(&self.shared);
        let changes = changes.map_while(move |names| match names {
            Ok(names) => Some(names),
            // The reader was too slow: anything may have changed.
            Err(_) => Some(shared.upgrade()?.snapshot().names()),
        });
        until_closed(changes, self.shared.client.states())
    }

    /// Returns `true` when live values no longer follow the cluster, and `false` when they do
    /// again. It ends when the client is closed.
    pub fn staleness(&self) -> impl Stream<Item = bool> + Send + 'static + use<> {
        let mut was_stale = false;
        let changes = WatchStream::new(self.shared.values.subscribe()).filter_map(move |values| {
            let is_stale =
                values.source == Source::Live && values.confirmed != Some(Confirmed::Now);
            (std::mem::replace(&mut was_stale, is_stale) != is_stale).then_some(is_stale)
        });
        until_closed(changes, self.shared.client.states())
    }

    /// The problems that occur from now on, as messages for users. The app continues with the
    /// values that it has. A problem that was there when the flags were opened comes first.
    pub fn problems(&self) -> impl Stream<Item = String> + Send + 'static + use<> {
        let problems = BroadcastStream::new(self.shared.problems.subscribe());
        let first = lock(&self.shared.first_problem).take();
        // The reader was too slow: what is still wrong is in the status.
        tokio_stream::iter(first)
            .chain(until_closed(problems.filter_map(Result::ok), self.shared.client.states()))
    }
}

/// Ends a stream when the client is closed: a program that reads it would wait forever.
fn until_closed<T>(stream: impl Stream<Item = T>, mut states: States) -> impl Stream<Item = T> {
    futures::StreamExt::take_until(stream, async move {
        while states.next().await.is_some_and(|state| state != State::Closed) {}
    })
}

impl std::fmt::Debug for Flags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Flags")
            .field("path", &self.shared.path)
            .field("status", &self.status())
            .finish()
    }
}
