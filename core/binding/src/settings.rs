//! [`Settings`]: the settings of a user for the SDKs. Options, values and events are JSON texts.
//!
//! There are no callbacks into other languages. An app's function for tokens is served by a loop in
//! the SDK, which reads the stream `token_requests` and answers with the request `token`.

use std::{
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::{Duration, UNIX_EPOCH},
};

use futures::{Stream, StreamExt, stream};
use quorate_client::settings::{Opening, Settings as CoreSettings, SettingsStatus, Values};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use crate::{
    call::Call,
    client::Client,
    process::ProcessBound,
    stream::Batches,
    values::{Failure, Result},
};

#[derive(Deserialize)]
struct Options {
    store: Option<String>,
    user: Option<String>,
    defaults: Option<Values>,
    local: Option<Vec<String>>,
    /// Whether the app has a function for tokens.
    has_token: bool,
}

/// Receives a token, or why there is none.
type TokenReply = Arc<Mutex<Option<oneshot::Sender<std::result::Result<String, String>>>>>;

struct Inner {
    opening: Mutex<Option<Opening>>,
    settings: OnceLock<CoreSettings>,
    token_requests: Mutex<Option<mpsc::Receiver<()>>>,
    token_reply: TokenReply,
}

/// The settings of one user. They can be used after [`Settings::open`].
pub struct Settings(ProcessBound<Arc<Inner>>);

fn take<T>(slot: &Mutex<Option<T>>) -> Option<T> {
    slot.lock().unwrap_or_else(PoisonError::into_inner).take()
}

fn read<T: DeserializeOwned>(name: &str, json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|why| Failure::argument(name, &why.to_string()))
}

fn batches(items: impl Stream<Item = Value> + Send + 'static) -> Batches<String> {
    Batches::new(items.map(|item| Ok(item.to_string())))
}

/// Reading a conflict or a problem removes it from the store.
fn reports(items: impl Stream<Item = Value> + Send + 'static) -> Batches<String> {
    Batches::one_by_one(items.map(|item| Ok(item.to_string())))
}

fn status_json(status: SettingsStatus) -> Value {
    let since_1970 = status.last_sync.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let problem = |error: quorate_client::Error| {
        let message = error.to_string();
        json!({"code": error.code().name(), "message": message, "edits": []})
    };
    json!({
        "pending": status.pending,
        "online": status.is_online,
        "last_sync_ms": since_1970.map(|time| time.as_millis() as u64),
        "problem": status.problem.map(problem),
    })
}

impl Client {
    /// Prepares the settings of an app. `options` is a JSON object with `store`, `user`,
    /// `defaults`, `local` and `has_token`.
    ///
    /// Errors: `BadArguments`.
    pub fn settings(&self, app: &str, options: &str) -> Result<Settings> {
        let Options { store, user, defaults, local, has_token } = read("options", options)?;
        let mut opening = self.connection()?.settings(app);
        opening = store.into_iter().fold(opening, Opening::store);
        opening = user.iter().fold(opening, |opening, user| opening.user(user));
        opening = local.iter().flatten().fold(opening, |opening, key| opening.local(key));
        for (key, value) in defaults.unwrap_or_default() {
            opening = opening.default(&key, value);
        }

        let (requests, token_requests) = mpsc::channel(1);
        let token_reply = TokenReply::default();
        if has_token {
            let token_reply = token_reply.clone();
            opening = opening.token(move || {
                let (reply, token) = oneshot::channel();
                *token_reply.lock().unwrap_or_else(PoisonError::into_inner) = Some(reply);
                // If a request is waiting already, its answer serves this one.
                let _ = requests.try_send(());
                async move { token.await.unwrap_or_else(|_| Err("it was cancelled".into())) }
            });
        }

        Ok(Settings(ProcessBound::new(Arc::new(Inner {
            opening: Mutex::new(Some(opening)),
            settings: OnceLock::new(),
            token_requests: Mutex::new(Some(token_requests)),
            token_reply,
        }))))
    }
}

impl Settings {
    /// Reads the store, and starts to synchronise. Returns the user.
    pub fn open(&self) -> Call<String> {
        let inner = self.0.get().cloned();
        Call::start(async move {
            let inner = inner?;
            let opening = take(&inner.opening);
            let opening = opening.ok_or_else(|| Failure::argument("settings", "they are open"))?;
            let settings = opening.open().await?;
            Ok(inner.settings.get_or_init(|| settings).user().to_owned())
        })
    }

    fn opened(&self) -> Result<&CoreSettings> {
        self.0
            .get()?
            .settings
            .get()
            .ok_or_else(|| Failure::argument("settings", "they aren't open"))
    }

    /// Makes a request that doesn't wait for the network, and returns JSON.
    ///
    /// | name | argument | result |
    /// |---|---|---|
    /// | `get` | a key, not as JSON | a list with its value, or an empty one |
    /// | `values`, `status`, `close` | | an object; nothing for `close` |
    /// | `update` | a list of edits | |
    /// | `token`, `token_failed` | a token, or why there is none, not as JSON | |
    ///
    /// Errors: those of an update; `Forked`.
    pub fn request(&self, name: &str, argument: &str) -> Result<String> {
        let result = match name {
            "get" => json!(Vec::from_iter(self.opened()?.get(argument))),
            "values" => json!(*self.opened()?.values()),
            "status" => status_json(self.opened()?.status()),
            "update" => json!(self.opened()?.update(read("edits", argument)?)?),
            "close" => json!(self.opened()?.close()),
            "token" | "token_failed" => {
                let text = argument.to_owned();
                let token = if name == "token" { Ok(text) } else { Err(text) };
                json!(
                    take(&self.0.get()?.token_reply).is_some_and(|reply| reply.send(token).is_ok())
                )
            }
            _ => return Err(Failure::argument(name, "is no request of settings")),
        };
        Ok(result.to_string())
    }

    /// Returns a stream: `changes`, `conflicts`, `problems`, `statuses`, or once `token_requests`.
    ///
    /// Errors: `BadArguments`; `Forked`.
    pub fn stream(&self, name: &str) -> Result<Batches<String>> {
        Ok(match name {
            "changes" => batches(self.opened()?.changes().map(|keys| json!(keys))),
            "conflicts" => reports(self.opened()?.conflicts().map(|conflict| json!(conflict))),
            "problems" => reports(self.opened()?.problems().map(|problem| json!(problem))),
            "statuses" => batches(self.opened()?.statuses().map(status_json)),
            "token_requests" => {
                let requests = take(&self.0.get()?.token_requests);
                batches(stream::unfold(requests, async |mut requests| {
                    requests.as_mut()?.recv().await?;
                    Some((json!(true), requests))
                }))
            }
            _ => return Err(Failure::argument(name, "is no stream of settings")),
        })
    }

    /// Waits until the cluster has handled all changes, and this device has the cluster's values.
    pub fn flush(&self, timeout_ms: u64) -> Call<()> {
        let settings = self.opened().cloned();
        Call::start(async move { Ok(settings?.flush(Duration::from_millis(timeout_ms)).await?) })
    }
}
