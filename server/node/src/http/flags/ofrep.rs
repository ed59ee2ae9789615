//! OFREP on the HTTP port: evaluates flags on the server, for browsers and other clients that can't
//! do it themselves.
//!
//! `POST /flags/{set}/ofrep/v1/evaluate/flags/{key}` evaluates one flag, without the key all of
//! them, with an ETag by which a client learns that nothing has changed for it. Without
//! `/flags/{set}`, the only set is used. A request needs the permission `evaluate` or `read` for
//! the set's znode, and its ACL. Claims of a JWT can replace fields of the context.
//!
//! Not here: OFREP's optional parts (its configuration endpoint, event streams).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{ConnectInfo, Path, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    middleware,
    response::{IntoResponse, Response},
    routing::post,
};
use quorate_common::{auth::Caller, error::RequestError};
use quorate_flags::{Budget, Context, EvaluationError, FlagSet, Kind};
use quorate_model::Code;
use serde_json::{Map, Value, json};
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_128;

use super::{origins, reading::Reading};
use crate::node::NodeContext;

/// Maximum size of a request, in bytes: a context has a few attributes.
const REQUEST_MAX_BYTES: usize = 64 * 1024;

/// Maximum size of the values and metadata in the answer for all flags, in bytes.
const ANSWER_MAX_BYTES: usize = 16 * 1024 * 1024;

/// Maximum time for a request to arrive.
const REQUEST_DEADLINE: Duration = Duration::from_secs(10);

/// Returns the routes, for a router of any state.
pub fn router<S: Clone + Send + Sync + 'static>(node: Arc<NodeContext>) -> Router<S> {
    routes(node.clone()).layer(middleware::from_fn_with_state(node, origins::answer))
}

/// Returns the routes without the headers for web pages.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>(node: Arc<NodeContext>) -> Router<S> {
    Router::new()
        .route("/flags/{set}/ofrep/v1/evaluate/flags", post(evaluate))
        .route("/flags/{set}/ofrep/v1/evaluate/flags/{*key}", post(evaluate))
        .route("/ofrep/v1/evaluate/flags", post(evaluate))
        .route("/ofrep/v1/evaluate/flags/{*key}", post(evaluate))
        .with_state(node)
}

/// Why there is no value, and the response for it.
struct Refused {
    status: StatusCode,
    code: &'static str,
    details: String,
}

impl Refused {
    fn context(details: String) -> Self {
        Self { status: StatusCode::BAD_REQUEST, code: "INVALID_CONTEXT", details }
    }
}

impl From<RequestError> for Refused {
    fn from(RequestError { code, detail }: RequestError) -> Self {
        let (status, name) = match code {
            Code::AuthFailed => (StatusCode::UNAUTHORIZED, "GENERAL"),
            Code::NoAuth => (StatusCode::FORBIDDEN, "GENERAL"),
            Code::NoNode => (StatusCode::NOT_FOUND, "FLAG_NOT_FOUND"),
            Code::BadArguments => (StatusCode::BAD_REQUEST, "GENERAL"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "GENERAL"),
        };
        Self { status, code: name, details: detail }
    }
}

impl From<EvaluationError> for Refused {
    fn from(error: EvaluationError) -> Self {
        let status = match error {
            EvaluationError::FlagNotFound => StatusCode::NOT_FOUND,
            _ => StatusCode::BAD_REQUEST,
        };
        Self { status, code: error.code(), details: error.to_string() }
    }
}

async fn evaluate(
    State(node): State<Arc<NodeContext>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Path(parameters): Path<BTreeMap<String, String>>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let key = parameters.get("key").cloned();
    let set = parameters.get("set").map_or("", String::as_str);

    match answer(&node, caller, &headers, set, key.clone(), body).await {
        Ok(answer) => {
            answered(answer, key.is_none().then(|| headers.get(header::IF_NONE_MATCH)).flatten())
        }
        Err(mut refused) => {
            if refused.status == StatusCode::FORBIDDEN
                && !headers.contains_key(header::AUTHORIZATION)
            {
                refused.status = StatusCode::UNAUTHORIZED;
            }

            let status = refused.status;
            let mut response =
                (status, axum::Json(failure(key.as_deref(), refused))).into_response();
            if status == StatusCode::UNAUTHORIZED {
                response
                    .headers_mut()
                    .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            response
        }
    }
}

/// Returns the answer with its ETag, or `Not Modified` if the client already has it.
fn answered(text: String, known: Option<&HeaderValue>) -> Response {
    let etag = format!("\"{:032x}\"", xxh3_128(text.as_bytes()));
    let known = known.and_then(|known| known.to_str().ok()).unwrap_or_default();
    // A proxy that compresses answers marks their ETags as weak.
    let is_known = known.split(',').any(|known| known.trim().trim_start_matches("W/") == etag);
    let headers = [(header::ETAG, etag), (header::CACHE_CONTROL, "no-cache".into())];
    if is_known {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

async fn answer(
    node: &NodeContext,
    caller: Caller,
    headers: &HeaderMap,
    set: &str,
    key: Option<String>,
    body: Body,
) -> Result<String, Refused> {
    let mut reading = Reading::begin(node, caller, headers, set, "ofrep").await?;
    let mut context = context(body).await?;
    for (field, claim) in reading.fixed_context(headers) {
        match claim {
            Some(claim) => context.insert(field, claim),
            None => context.remove(&field),
        };
    }
    let context = Context::from(context);

    // A request whose client leaves while it waits here is never evaluated.
    let evaluations = node.require_active()?.flags.evaluations.clone();
    let place = evaluations.acquire_owned().await.map_err(|_| RequestError::from(Code::Closing))?;
    let Some(document) = reading.current().await? else {
        let details = "the flag set is invalid; `quorate flags check` shows why".into();
        return Err(Refused {
            status: StatusCode::INTERNAL_SERVER_ERROR,
            code: "PARSE_ERROR",
            details,
        });
    };

    let unix_time = node.seams().clock.wall_ms() / 1_000;
    // Evaluated on another thread, because rules can be long and the network's thread serves other
    // clients.
    let evaluated = node.seams().lanes.blocking(move || {
        let _place = place;
        match key {
            Some(key) => {
                Ok(value(&document.flags, &key, &context, unix_time, &mut Budget::default())?)
            }
            None => Ok(values(&document.flags, &context, unix_time)),
        }
    });
    evaluated.await
}

/// Parses the evaluation context in the body of a request.
async fn context(body: Body) -> Result<Map<String, Value>, Refused> {
    let timeout_error = |_| Refused::context("the request did not arrive within 10 s".into());
    let read = timeout(REQUEST_DEADLINE, to_bytes(body, REQUEST_MAX_BYTES))
        .await
        .map_err(timeout_error)?;
    let body = read.map_err(|error| {
        Refused::context(format!(
            "the request can't be read: {error}; it has at most {REQUEST_MAX_BYTES} bytes"
        ))
    })?;

    let form = "expected a JSON object such as {\"context\": {\"targetingKey\": \"ann\"}}";
    let mut request: Map<String, Value> = serde_json::from_slice(&body)
        .map_err(|error| Refused::context(format!("{form}: {error}")))?;
    match request.remove("context") {
        Some(Value::Object(context)) => Ok(context),
        None | Some(Value::Null) => Ok(Map::new()),
        Some(_) => Err(Refused::context(form.into())),
    }
}

/// Returns OFREP's form of a flag's value, as JSON. It has no value if the app's own default
/// applies.
fn value(
    flags: &FlagSet,
    key: &str,
    context: &Context,
    unix_time: u64,
    budget: &mut Budget,
) -> Result<String, EvaluationError> {
    let found = flags.evaluate_within(key, Kind::Any, context, unix_time, budget)?;

    let mut answer = Map::new();
    answer.insert("key".into(), key.into());
    answer.insert("reason".into(), found.reason.name().into());
    answer.extend(found.variant.map(|variant| ("variant".into(), variant.into())));
    answer.extend(found.value.map(|value| ("value".into(), value.clone())));

    let metadata = flags.merged_metadata(found.metadata);
    if !metadata.is_empty() {
        answer.insert("metadata".into(), metadata.into());
    }
    Ok(Value::from(answer).to_string())
}

/// Returns the answer for all flags, as JSON. They share one budget of steps and bytes; the flags
/// beyond it have errors.
fn values(flags: &FlagSet, context: &Context, unix_time: u64) -> String {
    let mut budget = Budget::default();
    let mut bytes = 0;
    let too_large = || {
        let text = format!(
            "the answer is too large, limit {ANSWER_MAX_BYTES} bytes; ask for this flag alone"
        );
        EvaluationError::Failed(text)
    };

    let mut evaluate = |key| {
        if bytes > ANSWER_MAX_BYTES {
            return Err(too_large());
        }
        let value = value(flags, key, context, unix_time, &mut budget)?;
        bytes += value.len();
        if bytes > ANSWER_MAX_BYTES { Err(too_large()) } else { Ok(value) }
    };
    let entry =
        |key| evaluate(key).unwrap_or_else(|error| failure(Some(key), error.into()).to_string());
    let entries: Vec<String> = flags.names().map(entry).collect();

    format!(r#"{{"flags":[{}],"metadata":{}}}"#, entries.join(","), json!(flags.metadata()))
}

fn failure(key: Option<&str>, Refused { code, details, .. }: Refused) -> Value {
    let mut failure = json!({"errorCode": code, "errorDetails": details});
    if let Some(key) = key {
        failure["key"] = key.into();
    }
    failure
}
