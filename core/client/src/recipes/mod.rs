//! Typed APIs of the standard recipes: locks, semaphores, elections, barriers, queues, counters,
//! groups.
//!
//! Each is a method of [`Client`] that names a key: `client.lock("nightly").acquire().await?`. A
//! grant is a [`Guard`] (`guard.rs`), whose token fences writes. Arguments are checked before
//! anything is sent. If the recipe refuses a call, the [`Error`] has the recipe's message.
//!
//! ```no_run
//! use std::time::Duration;
//! use quorate_client::{Client, step};
//!
//! # async fn example(client: &Client) -> quorate_client::Result<()> {
//! let guard = client.lock("nightly").timeout(Duration::from_secs(30)).acquire().await?;
//! tokio::select! {
//!     // A write that takes place only if the lock is still held, whatever this process believes.
//!     done = client.multi(vec![
//!         step::guard(guard.path(), guard.token()),
//!         step::set("/report", "done"),
//!     ]) => { done?; }
//!     loss = guard.lost() => println!("{loss}"),
//! }
//! guard.release().await
//! # }
//! ```
//!
//! **Without the token a lock is only a hint**: a paused process may wake up after its session has
//! ended. Send [`Guard::token`] to each system that is written to, and let it refuse tokens that
//! are lower than one it has seen. Within this cluster, [`step::guard`](crate::step::guard) does
//! that.
//!
//! A wait that is given up, by its timeout or by dropping the future, is cancelled in the cluster
//! too. If the grant was faster, it is released. Instances have the names of their recipes;
//! `.on("other")` uses another instance.
//!
//! Data for other clients are a [`Payload`]: JSON values come back equal, and bytes and text come
//! back byte for byte. Methods whose names end in `_as` return them as another type:
//! `queue.dead_letters_as::<Payload>()`.
//!
//! Not here: what recipes do. They run in the cluster, and without their component these calls
//! fail. `Client::call` is for recipes without a typed API.

use std::{collections::BTreeMap, fmt, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures::{Stream, future::BoxFuture, stream};
use quorate_model::{Code, EventKind, Retry, SessionId, Zxid};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::{RawValue, to_raw_value};
pub use serde_json::{Value, json};

use crate::{
    client::{
        Client,
        recipe::{Called, RecipeCall},
        watches::{Watch, Watching},
    },
    session::State,
    transport::{SessionStatus, queue::WatchItem},
    types::error::{Error, Result},
};

pub mod assignment;
pub mod barrier;
pub mod counter;
pub mod election;
pub mod group;
mod guard;
mod holders;
pub mod layout;
pub mod lock;
mod payload;
pub mod queue;
pub mod semaphore;

pub use crate::types::namespace::RECIPES_ROOT;
pub use guard::{Guard, Loss};
pub use payload::{FromPayload, JsonText, Payload};

/// Greatest length of a key, in bytes: it is one segment of a path.
pub const KEY_MAX_BYTES: usize = 200;

/// Greatest length of a holder id or candidate id, in bytes.
pub const HOLDER_MAX_BYTES: usize = 64;

/// Greatest size of metadata, encoded, in bytes.
pub const META_MAX_BYTES: usize = 4096;

/// Number of entries in one page of a listing. If a page takes more fuel than one run has
/// (`OutOfFuel`), smaller pages are requested.
const PAGE: u32 = 1_000;

/// The pause before an observer repeats a read that has failed in an outage.
const READ_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// One instance of a recipe, with helpers for its calls.
#[derive(Clone, Debug)]
pub(crate) struct Instance {
    pub(crate) client: Client,
    pub(crate) name: String,
}

impl Instance {
    pub(crate) fn new(client: &Client, name: &str) -> Self {
        Self { client: client.clone(), name: name.into() }
    }

    /// Returns the same instance for the reads of an observer, which need no session.
    pub(crate) fn for_watch(&self) -> Self {
        Self::new(&self.client.for_watch(), &self.name)
    }

    pub(crate) fn call(&self, method: &str, args: Args) -> RecipeCall {
        self.client.call(&self.name, method, args.encode())
    }

    /// Calls a method that answers at once.
    pub(crate) async fn call_as<R: DeserializeOwned>(&self, method: &str, args: Args) -> Result<R> {
        let called = self.call(method, args).await?;
        self.read(method, &called.reply)
    }

    /// Queries the recipe. Returns the answer and the zxid of the state that it shows.
    pub(crate) async fn query<R: DeserializeOwned>(
        &self,
        method: &str,
        args: Args,
    ) -> Result<(R, Zxid)> {
        let Called { zxid, reply } = self.client.query(&self.name, method, args.encode()).await?;
        Ok((self.read(method, &reply)?, zxid))
    }

    pub(crate) fn read<R: DeserializeOwned>(&self, method: &str, reply: &[u8]) -> Result<R> {
        serde_json::from_slice(reply).map_err(|why| self.unreadable(method, &why))
    }

    fn unreadable(&self, what: &str, why: &dyn fmt::Display) -> Error {
        let detail = format!(
            "the recipe's reply can't be read: {why}; is the instance another recipe, or a newer \
             one?"
        );
        Error::never(Code::MarshallingError, format!("{}.{what}", self.name), detail)
    }

    /// Returns a whole listing, read page by page. The zxid is that of the first page: later
    /// changes may be missing.
    pub(crate) async fn list<R: DeserializeOwned>(
        &self,
        method: &str,
        args: Args,
    ) -> Result<(Vec<R>, Zxid)> {
        self.pages(method, method, PAGE, args).await
    }

    /// As [`Instance::list`], for a field with another name than the method, or smaller pages.
    pub(crate) async fn pages<R: DeserializeOwned>(
        &self,
        method: &str,
        field: &str,
        limit: u32,
        args: Args,
    ) -> Result<(Vec<R>, Zxid)> {
        let mut all = Vec::new();
        let mut after = None::<String>;
        let mut first = None;
        let mut limit = limit;

        loop {
            let args = args.clone().with("after", after.clone()).with("limit", limit);
            // Kept as text, because a number in it may have more digits than a JSON value can hold.
            let (mut page, zxid): (BTreeMap<String, Box<RawValue>>, _) =
                match self.query(method, args).await {
                    Err(error) if error.code() == Code::OutOfFuel && limit > 1 => {
                        limit = (limit / 4).max(1);
                        continue;
                    }
                    answer => answer?,
                };

            if let Some(list) = page.remove(field) {
                all.extend(self.read::<Vec<R>>(method, list.get().as_bytes())?);
            }
            let first = *first.get_or_insert(zxid);

            after = match page.remove("next") {
                Some(next) => self.read::<Option<String>>(method, next.get().as_bytes())?,
                None => None,
            };
            if after.is_none() {
                return Ok((all, first));
            }
        }
    }

    /// Returns the full path of a path within the recipe's own subtree.
    pub(crate) fn path(&self, inner: &str) -> String {
        format!("{RECIPES_ROOT}/{}/{inner}", self.name)
    }

    /// Returns a holder id that no other acquire of this session has.
    pub(crate) fn new_holder_id(&self) -> String {
        format!("{:x}", self.client.inner.calls.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the session, which will own what is granted. Waits for it if necessary.
    pub(crate) async fn session(&self) -> Result<SessionId> {
        let inner = &self.client.inner;
        if self.client.session_id().is_none() {
            // The state alone doesn't say it: `Lost` may be followed by a new session at once.
            let is_settled = |now: &SessionStatus| {
                let is_ready = inner.sessionless || self.client.session_id().is_some();
                now.state == State::Connected && is_ready || self.client.end_reason().is_some()
            };
            let mut status = inner.shared.status.subscribe();
            // If it is too late or closed, there is no id below.
            drop(tokio::time::timeout(inner.operation_timeout, status.wait_for(is_settled)).await);
        }

        let name = self.name.as_str();
        self.client.session_id().ok_or_else(|| match self.client.end_reason() {
            Some(end_reason) => Error::never(Code::SessionExpired, name, end_reason.detail()),
            None if inner.sessionless && self.client.state() == State::Connected => {
                Error::argument(name, "a client without a session holds nothing; connect with one")
            }
            None => Error::not_done(Code::ConnectionLoss, name, self.client.last_failure()),
        })
    }
}

/// Arguments of a call, as all standard recipes take them: one JSON object.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Args(BTreeMap<String, Box<RawValue>>);

impl Args {
    pub(crate) fn key(key: &str) -> Result<Self> {
        check_key("key", key)?;
        Ok(Self::default().with("key", key))
    }

    /// Adds an argument; null is left out.
    pub(crate) fn with(self, name: &str, value: impl Into<Value>) -> Self {
        self.with_json(name, &value.into())
    }

    /// Adds any JSON, such as a [`Payload`], with all its digits.
    pub(crate) fn with_json(mut self, name: &str, json: &impl Serialize) -> Self {
        let json = to_raw_value(json).expect("values and payloads are always serializable");
        match json.get() {
            "null" => self.0.remove(name),
            _ => self.0.insert(name.into(), json),
        };
        self
    }

    pub(crate) fn with_ms(self, name: &str, value: Option<Duration>) -> Self {
        self.with(name, value.map(millis))
    }

    /// Adds metadata for other clients.
    pub(crate) fn with_meta(self, name: &str, payload: &Option<Payload>) -> Result<Self> {
        let Some(payload) = payload else { return Ok(self) };
        let bytes = payload.stored_len();
        if bytes > META_MAX_BYTES {
            return Err(Error::argument(
                name,
                format!("too large: {bytes} bytes, limit {META_MAX_BYTES}"),
            ));
        }
        Ok(self.with_json(name, payload))
    }

    /// Adds why a grant is revoked. The recipes require a reason, so a text stands in for null.
    pub(crate) fn with_reason(self, reason: Payload) -> Result<Self> {
        let reason = if reason.is_null() { "no reason was given".into() } else { reason };
        self.with_meta("reason", &Some(reason))
    }

    fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("maps of text to JSON are always serializable").into()
    }
}

/// Converts to whole ms, at least one, which is the unit of recipes.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).max(1)
}

/// Checks that text can be one segment of a path, as every key is.
pub(crate) fn check_key(field: &str, text: &str) -> Result<()> {
    let refused = |what: String| Err(Error::argument(field, what));
    if text.is_empty() || text == "." || text == ".." {
        return refused(format!("{text:?} is no name: not empty, not `.` or `..`"));
    }
    if text.len() > KEY_MAX_BYTES {
        return refused(format!("too long: {} bytes, limit {KEY_MAX_BYTES}", text.len()));
    }
    let bad = |c: char| {
        c == '/' || c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..='\u{ffff}')
    };
    match text.chars().find(|&c| bad(c)) {
        Some(c) => refused(format!("{text:?} contains {c:?}, which is not allowed in a name")),
        None => Ok(()),
    }
}

/// Checks an id that a caller chose for itself.
pub(crate) fn check_holder(field: &str, id: &str) -> Result<()> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':');
    if id.is_empty() || id.len() > HOLDER_MAX_BYTES || !id.chars().all(is_allowed) {
        let limit =
            format!("is 1 to {HOLDER_MAX_BYTES} letters, digits, `-`, `_`, `.` or `:`, not {id:?}");
        return Err(Error::argument(field, limit));
    }
    Ok(())
}

/// Checks a number against its range.
pub(crate) fn check_range(
    field: &str,
    number: u64,
    range: std::ops::RangeInclusive<u64>,
) -> Result<()> {
    if range.contains(&number) {
        return Ok(());
    }
    Err(Error::argument(field, format!("is {} to {}, not {number}", range.start(), range.end())))
}

/// A holder of something, or one that waits for it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(bound(deserialize = "D: FromPayload"))]
pub struct Holder<D = Value> {
    /// Its session.
    #[serde(serialize_with = "payload::id_as_text")]
    pub session: SessionId,
    /// The id of the acquire within its session.
    pub holder: String,
    /// The fencing token; `None` while it waits.
    #[serde(default, serialize_with = "payload::id_as_text")]
    pub token: Option<Zxid>,
    /// Its metadata for other clients.
    #[serde(default, deserialize_with = "payload::read_some")]
    pub meta: Option<D>,
    /// For a lock: `exclusive` or `shared`.
    #[serde(default)]
    pub mode: Option<String>,
    /// For a semaphore: the number of permits.
    #[serde(default)]
    pub permits: Option<u64>,
}

/// What an observer does with an event.
pub(crate) enum EventAction<T> {
    Report(T),
    /// Something has changed: read the current state.
    ReadState,
    Skip,
}

type ReadState<T> = Box<dyn Fn() -> BoxFuture<'static, Result<(T, Zxid)>> + Send + Sync>;
/// The last argument is the payload of an event that a recipe emitted.
type EventHandler<T> =
    Box<dyn Fn(EventKind, &str, Option<Bytes>) -> Result<EventAction<T>> + Send + Sync>;

/// Returns a stream that begins with the current state and continues with each change. If changes
/// may have been missed, it returns the current state again. It ends after an error, but once it
/// has begun, an outage is no error. If `read_state` takes several reads, it returns the zxid of
/// the first one. A change in between may then be in the state and be reported too, but none is
/// missed.
pub(crate) fn observe<T: Send + 'static>(
    watching: Watching,
    read_state: ReadState<T>,
    on_event: EventHandler<T>,
) -> impl Stream<Item = Result<T>> + Send + Unpin + 'static {
    enum ObserverState {
        Start(Box<Watching>),
        Watching(Watch, Zxid),
        Ended,
    }

    let begin = (ObserverState::Start(Box::new(watching)), read_state, on_event);
    Box::pin(stream::unfold(begin, |(state, read_state, on_event)| async move {
        let step = async {
            let (mut watch, seen) = match state {
                ObserverState::Ended => return Ok(None),
                ObserverState::Start(watching) => {
                    let watch = watching.into_future().await?;
                    let (now, zxid) = read_state().await?;
                    return Ok(Some((now, ObserverState::Watching(watch, zxid))));
                }
                ObserverState::Watching(watch, seen) => (watch, seen),
            };

            loop {
                let item = match watch.next().await {
                    None => return Ok(None),
                    Some(item) => item?,
                };
                let action = match item {
                    WatchItem::Resync { .. } => EventAction::ReadState,
                    // The state that was read shows it already.
                    WatchItem::Event { event, .. } if event.zxid <= seen => EventAction::Skip,
                    WatchItem::Event { event, value } => {
                        let data = value
                            .and_then(|(data, _)| data)
                            .filter(|_| event.kind == EventKind::Emitted);
                        on_event(event.kind, &event.path, data)?
                    }
                };
                match action {
                    EventAction::Skip => {}
                    EventAction::Report(change) => {
                        return Ok(Some((change, ObserverState::Watching(watch, seen))));
                    }
                    EventAction::ReadState => {
                        let (now, zxid) = read_despite_outage(&read_state).await?;
                        return Ok(Some((now, ObserverState::Watching(watch, zxid))));
                    }
                }
            }
        };

        match step.await {
            Ok(Some((change, state))) => Some((Ok(change), (state, read_state, on_event))),
            Ok(None) => None,
            Err(error) => Some((Err(error), (ObserverState::Ended, read_state, on_event))),
        }
    }))
}

/// Reads the state for an observer, as often as the cluster is unavailable.
async fn read_despite_outage<T>(read_state: &ReadState<T>) -> Result<(T, Zxid)> {
    loop {
        match read_state().await {
            Err(error) if error.retry() == Retry::Safe => {
                tokio::time::sleep(READ_RETRY_PAUSE).await
            }
            read => return read,
        }
    }
}

/// Returns `None` if the call would have had to wait.
pub(crate) fn or_none<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(got) => Ok(Some(got)),
        Err(error) if error.code() == Code::WouldBlock => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_checked_as_the_recipes_check_them() {
        for is_allowed in ["a", "nightly", "ä b", &"k".repeat(200)] {
            assert!(check_key("key", is_allowed).is_ok(), "{is_allowed}");
        }
        for bad in ["", ".", "..", "a/b", "a\nb", &"k".repeat(201), "\u{e000}"] {
            let error = check_key("key", bad).expect_err(bad);
            assert_eq!((error.code(), error.about()), (Code::BadArguments, "key"), "{bad}");
        }
        assert!(check_holder("id", "host-1.a:b_c").is_ok());
        for bad in ["", "a b", "ä", &"h".repeat(65)] {
            assert!(check_holder("id", bad).is_err(), "{bad}");
        }
        assert_eq!(check_range("n", 3, 1..=2).expect_err("too much").detail(), "is 1 to 2, not 3");
    }

    #[test]
    fn arguments_omit_options_that_are_not_set() {
        let args = Args::key("a")
            .expect("good")
            .with("mode", Value::Null)
            .with_ms("wait-ms", Some(Duration::ZERO));
        assert_eq!(args.encode(), r#"{"key":"a","wait-ms":1}"#);
        let large = Some("x".repeat(META_MAX_BYTES).into());
        let error = Args::default().with_meta("meta", &large).expect_err("too large");
        assert_eq!((error.about(), error.detail()), ("meta", "too large: 4098 bytes, limit 4096"));
    }
}
