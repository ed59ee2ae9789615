//! The keys of etcd's API: prefixes with their sizes, the history of a key, leases, and changes.
//!
//! Keys are any bytes. In these routes, `%` and bytes that aren't UTF-8 are written as in URLs.
//! Each request needs the same grants as on the client port. Not here: etcd's users, who can't log
//! in to the console.

use std::{fmt::Write as _, sync::Arc};

use axum::{
    Json,
    extract::{Query, State},
};
use bytes::Bytes;
use quorate_common::{error::RequestError, json};
use quorate_etcd::Backend;
use quorate_keys::{
    Caller, Compare, CompareResult, CompareTarget, DeleteRequest, Error, KeyRange, Keys, LeaseId,
    Operation, Outcome, PutRequest, RangeRequest, Rights, Rows, Txn, Version, Write,
};
use quorate_model::{Code, access::Permission};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Console, Refused, Visitor, bad_request, parse_id, writes::Change};
use crate::cluster::admin::{
    access::{self, Requester},
    guard::log_call,
};

/// Number of keys and prefixes, or of leases, in a page.
const PAGE: usize = 200;

/// Number of versions of a key that are listed.
const VERSIONS_SHOWN: usize = 50;

/// Number of keys that are listed for each lease.
const LEASE_KEYS_SHOWN: usize = 5;

/// One request adds up the sizes of at most this many keys. Further prefixes have no size.
const MEASURED_KEYS_MAX: i64 = 500_000;

fn escape(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key.utf8_chunks() {
        text += &chunk.valid().replace('%', "%25");
        for byte in chunk.invalid() {
            write!(text, "%{byte:02X}").expect("a string grows");
        }
    }
    text
}

fn unescape(text: &str) -> Result<Bytes, Refused> {
    let mut parts = text.split('%');
    let mut key = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let invalid = || bad_request(format!("{text:?}: write % in a key as %25"));
        let (digits, rest) = part.split_at_checked(2).ok_or_else(invalid)?;
        key.extend(hex::decode(digits).map_err(|_| invalid())?);
        key.extend(rest.bytes());
    }
    Ok(key.into())
}

fn lease_text(id: LeaseId) -> Option<String> {
    (id != 0).then(|| format!("{id:016x}"))
}

/// A visitor who uses the keys.
struct Client<'a> {
    console: &'a Console,
    visitor: &'a Visitor,
    requester: Requester,
    backend: Arc<dyn Backend>,
}

impl<'a> Client<'a> {
    async fn new(console: &'a Console, visitor: &'a Visitor) -> Result<Self, Refused> {
        let context = &console.context;
        let requester = access::requester(context, &visitor.caller, &visitor.headers).await?;
        let backend = context.require_active()?.keys.backend();
        Ok(Self { console, visitor, requester, backend })
    }

    fn caller(&self) -> Caller {
        Caller { identities: self.requester.logged.to_vec(), ..Caller::default() }
    }

    fn log(&self, action: &str, about: &str, refused: Option<Code>) {
        let Self { console, visitor, requester, .. } = self;
        log_call(&console.context, &visitor.caller, Some(requester), action, (about, refused));
    }

    /// Converts an error. The visitor would need these permissions for the keys with this prefix.
    fn refusal(&self, error: Error, permissions: &[Permission], prefix: &str) -> Refused {
        let code = match error {
            Error::UserEmpty | Error::PermissionDenied => {
                self.log("etcd/console", prefix, Some(Code::NoAuth));
                let identity = self.requester.identities.last();
                let identity = identity.map_or("IDENTITY".into(), ToString::to_string);
                let quoted = format!("'{}*'", prefix.replace('\'', r"'\''"));
                let grant =
                    |permission| format!("`quorate access grant {identity} {permission} {quoted}`");
                let grants: Vec<String> = permissions.iter().map(grant).collect();
                let detail = format!("this needs {}", grants.join(" and "));
                return RequestError::new(Code::NoAuth, detail).into();
            }
            Error::InvalidToken => Code::AuthFailed,
            Error::NoLeader => Code::NoLeader,
            Error::TimedOut => Code::OperationTimeout,
            Error::Stopped => Code::Closing,
            Error::NoSpace => Code::QuotaExceeded,
            Error::TooManyRequests => Code::Overloaded,
            Error::RequestTooLarge => Code::TooLarge,
            Error::NotCapable => Code::Unimplemented,
            Error::Compacted => Code::NotFound,
            _ => Code::BadArguments,
        };
        RequestError::new(code, error.to_string().trim_start_matches("etcdserver: ")).into()
    }

    /// Returns the latest keys and the visitor's rights, if those pass a check.
    async fn read(
        &self,
        prefix: &str,
        check: impl FnOnce(&Rights) -> Result<(), Error>,
    ) -> Result<(Keys, Rights), Refused> {
        let reading = async {
            self.backend.barrier().await?;
            let rights = self.backend.rights(&self.caller())?;
            check(&rights)?;
            Ok((self.backend.keys(), rights))
        };
        reading.await.map_err(|error| self.refusal(error, &[Permission::ReadKeys], prefix))
    }

    /// Runs one operation on a key, if `mod_revision` is that of its last write.
    async fn write(&self, key: Bytes, mod_revision: &str, operation: Operation) -> Answer {
        let name = escape(&key);
        let seen = parse_id(mod_revision, "a revision")?.cast_signed();
        let compare = Compare {
            range: KeyRange::single(key),
            result: CompareResult::Equal,
            target: CompareTarget::Mod(seen),
        };
        let write = Write::Txn(Txn { compares: vec![compare], ..Txn::of(operation) });

        let writing = async {
            write.validate()?;
            self.backend.write(self.caller(), write).await
        };
        let written =
            writing.await.map_err(|error| self.refusal(error, &Permission::FOR_KEYS, &name))?;

        if !matches!(written.outcome, Outcome::Txn(result) if result.succeeded) {
            let why = if seen == 0 { "exists already" } else { "has changed meanwhile" };
            let detail = format!("{name} {why}; nothing was changed");
            return Err(RequestError::new(Code::BadVersion, detail).into());
        }
        if self.console.context.options().audit.writes {
            self.log("etcd/Txn", &name, None);
        }
        Ok(Json(json!({"key": name, "revision": written.revision.to_string()})))
    }
}

fn rows(keys: &Keys, range: KeyRange) -> Rows {
    keys.range(&RangeRequest::of(range), &Rights::all()).unwrap_or_default()
}

fn summary(version: &Version) -> Value {
    json!({
        "key": escape(version.key()),
        "bytes": version.value().len(),
        "version": version.version(),
        "create_revision": version.create_revision().to_string(),
        "mod_revision": version.mod_revision().to_string(),
        "lease": lease_text(version.lease()),
    })
}

#[derive(Deserialize)]
pub(super) struct ListQuery {
    #[serde(default)]
    prefix: String,
    /// The `next` of the page before.
    #[serde(default)]
    from: String,
}

/// Lists the keys with a prefix. Those with a further `/` are summed up by their prefix up to it.
pub(super) async fn list(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<ListQuery>,
) -> Answer {
    let prefix = unescape(&query.prefix)?;
    let from = unescape(&query.from)?;
    let range = KeyRange::prefix(&prefix);

    let client = Client::new(&console, &visitor).await?;
    let (keys, _) = client.read(&query.prefix, |rights| rights.check_read(&range)).await?;

    let mut answer = json!({
        "revision": keys.revision().to_string(),
        "compacted": keys.boundary().max(0).to_string(),
        "bytes": keys.bytes(),
        "live_bytes": keys.live_bytes(),
        "quota_bytes": client.backend.status().quota_bytes,
        "is_importing": keys.is_importing(),
        "keys": rows(&keys, range).count(),
    });
    let (entries, next) = console.compute(move || page(&keys, &prefix, from)).await;
    answer["entries"] = entries.into();
    answer["next"] = next.map(|next| escape(&next)).into();
    Ok(Json(answer))
}

/// Returns the entries of one page, and the key with which the next page begins.
fn page(keys: &Keys, prefix: &[u8], from: Bytes) -> (Vec<Value>, Option<Bytes>) {
    let KeyRange { key: first, end } = KeyRange::prefix(prefix);
    let mut next = Some(first.max(from));
    let mut entries = Vec::new();
    let mut measurable = MEASURED_KEYS_MAX;

    while let Some(key) = next.take()
        && let Some(version) = rows(keys, KeyRange { key, end: end.clone() }).iter().next()
    {
        let key = version.key();
        if entries.len() == PAGE {
            return (entries, Some(Bytes::copy_from_slice(key)));
        }

        // A slash directly after the prefix doesn't end a part, so `/registry/` is one step.
        let slash = key.iter().enumerate().skip(prefix.len() + 1).find(|(_, byte)| **byte == b'/');
        let Some((slash, _)) = slash else {
            entries.push(summary(&version));
            next = KeyRange::single(Bytes::copy_from_slice(key)).upper_limit();
            continue;
        };

        let folder = KeyRange::prefix(&key[..=slash]);
        let inside = rows(keys, folder.clone());
        let bytes = (inside.count() <= measurable).then(|| {
            measurable -= inside.count();
            inside.iter().map(|version| version.value().len()).sum::<usize>()
        });
        entries
            .push(json!({"prefix": escape(&folder.key), "keys": inside.count(), "bytes": bytes}));
        next = folder.upper_limit();
    }
    (entries, None)
}

#[derive(Deserialize)]
pub(super) struct KeyQuery {
    key: String,
    revision: Option<i64>,
}

/// Returns the versions of a key that aren't compacted, and the value of one: the newest by
/// default.
pub(super) async fn one(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<KeyQuery>,
) -> Answer {
    let key = unescape(&query.key)?;
    let client = Client::new(&console, &visitor).await?;
    let (keys, _) = client.read(&query.key, |rights| rights.check_read_key(&key)).await?;

    let until = query.revision.unwrap_or(i64::MAX);
    let Some(shown) = keys.history(&key).find(|version| version.mod_revision() <= until) else {
        let detail = format!("{} doesn't exist, or that version is compacted", query.key);
        return Err(RequestError::new(Code::NotFound, detail).into());
    };

    let mut answer = summary(shown);
    (answer["data"], answer["encoding"]) = json::data(Some(shown.value()));
    answer["history"] = keys.history(&key).take(VERSIONS_SHOWN).map(summary).collect();
    answer["more"] = keys.history(&key).nth(VERSIONS_SHOWN).is_some().into();
    Ok(Json(answer))
}

#[derive(Deserialize)]
pub(super) struct LeasesQuery {
    /// The `next` of the page before.
    from: Option<String>,
}

/// Lists leases with their remaining time. Of their keys, only readable ones are named.
pub(super) async fn leases(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<LeasesQuery>,
) -> Answer {
    let from = query.from.map(|text| u64::from_str_radix(&text, 16)).transpose();
    let from = from.map_err(|_| bad_request("from is no id of a lease"))?;
    let from = from.map_or(LeaseId::MIN, u64::cast_signed);

    let client = Client::new(&console, &visitor).await?;
    let (keys, rights) = client.read("", Rights::check_authenticated).await?;
    let mut later = keys.leases_from(from);

    let described = later.by_ref().take(PAGE).map(async |(id, lease)| {
        let remaining = client.backend.time_to_live(id).await?;
        let first = lease.keys().take(LEASE_KEYS_SHOWN).map(Version::key);
        let readable = first.filter(|key| rights.check_read_key(key).is_ok());
        Ok(json!({
            "id": lease_text(id),
            "ttl_s": lease.ttl(),
            "remaining_s": remaining,
            "keys": lease.keys().len(),
            "first_keys": readable.map(escape).collect::<Value>(),
        }))
    });
    let described: Vec<_> = described.collect();
    let next = later.next().and_then(|(id, _)| lease_text(id));

    let leases = futures::future::try_join_all(described).await;
    let leases = leases.map_err(|error| client.refusal(error, &[Permission::ReadKeys], ""))?;
    Ok(Json(json!({"leases": leases, "count": keys.leases().len(), "next": next})))
}

#[derive(Deserialize)]
pub(super) struct Put {
    key: String,
    value: String,
    /// That of the version which the user has seen; 0 for a new key.
    mod_revision: String,
}

/// Creates a key, or sets its value and keeps its lease.
pub(super) async fn put(change: Change<Put>) -> Answer {
    let Put { key, value, mod_revision } = &change.request;
    let key = unescape(key)?;

    let bytes = key.len() + value.len();
    let limit = change.console.context.options().etcd.request_bytes;
    if bytes > limit {
        let detail =
            format!("key and value have {bytes} bytes, limit {limit} (etcd.request_bytes)");
        return Err(RequestError::new(Code::TooLarge, detail).into());
    }

    let put = Operation::Put(PutRequest {
        key: key.clone(),
        value: value.clone().into(),
        ignore_lease: mod_revision != "0",
        ..PutRequest::default()
    });
    Client::new(&change.console, &change.visitor).await?.write(key, mod_revision, put).await
}

#[derive(Deserialize)]
pub(super) struct Delete {
    key: String,
    /// That of the version which the user has seen.
    mod_revision: String,
}

/// Deletes a key.
pub(super) async fn delete(change: Change<Delete>) -> Answer {
    let key = unescape(&change.request.key)?;
    let delete = DeleteRequest { range: KeyRange::single(key.clone()), prev_kv: false };

    let client = Client::new(&change.console, &change.visitor).await?;
    client.write(key, &change.request.mod_revision, Operation::Delete(delete)).await
}

#[cfg(test)]
mod tests {
    use quorate_keys::Context;

    use super::*;

    #[test]
    fn any_key_survives_being_written_as_text() {
        for key in [&b"/a b"[..], b"100%", b"%41", b"\xff\0\xc3", "é".as_bytes()] {
            assert_eq!(unescape(&escape(key)).ok().as_deref(), Some(key));
        }
        assert!(unescape("100%").is_err() && unescape("%zz").is_err() && unescape("%é1").is_err());
    }

    #[test]
    fn pages_sum_up_prefixes_and_miss_no_key() {
        let many = (0..PAGE + 1).map(|number| format!("/many/{number:03}"));
        let mut keys = Keys::new();
        for key in
            ["/a", "/a-b", "/a/", "/a/b/c", "plain"].map(String::from).into_iter().chain(many)
        {
            let put = PutRequest { key: key.into(), value: "xy".into(), ..PutRequest::default() };
            let context = Context { zxid: 1, rights: &Rights::all(), quota_bytes: u64::MAX };
            keys.write(&Write::Txn(Txn::of(Operation::Put(put))), &context).expect("a valid put");
        }

        let (top, next) = page(&keys, b"", Bytes::new());
        let name = |entry: &Value| entry.get("prefix").unwrap_or(&entry["key"]).clone();
        assert_eq!(
            top.iter().map(name).collect::<Value>(),
            json!(["/a", "/a-b", "/a/", "/many/", "plain"])
        );
        assert_eq!(top[2], json!({"prefix": "/a/", "keys": 2, "bytes": 4}));
        assert_eq!(next, None);

        let (first, next) = page(&keys, b"/many/", Bytes::new());
        assert_eq!(first.len(), PAGE);
        let (second, next) = page(&keys, b"/many/", next.expect("a second page"));
        assert_eq!(second.iter().map(name).collect::<Value>(), json!(["/many/200"]));
        assert_eq!(next, None);
    }
}
