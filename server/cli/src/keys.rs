//! `key`: reads, writes and watches the keys of etcd's API.
//!
//! The commands call etcd's services, which the client port serves too, so they work without
//! `listen.etcd`. Keys are any bytes, and are not znodes. Not here: the migration from etcd
//! (`server/tools`), and etcd's users, which `etcdctl` manages.

mod connection;
mod etcd;
mod export;
mod reading;
mod watch;

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

use bytes::Bytes;
use clap::{Args, Subcommand};
use quorate_etcd_proto::{
    etcdserverpb::{
        CompactionRequest, CompactionResponse, Compare, DeleteRangeRequest, PutRequest,
        RangeRequest, RequestOp, TxnRequest, TxnResponse, compare, request_op, response_op,
    },
    mvccpb::KeyValue,
};
use quorate_keys::{KeyRange, LeaseId, Revision};
use serde_json::{Value, json};

pub use connection::{COMPACTED, Connection, EXISTS, revision_of};
pub use etcd::EtcdAccess;
pub use reading::{Pages, Watch};

use crate::{
    Globals,
    data::Data,
    exit::{Exit, Failure, Outcome},
    output,
};

/// Size of the keys and values in one request with several of them, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Commands of `key`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Print the value of a key.
    ///
    /// Example: quorate key get /config/db
    Get {
        /// The key.
        key: OsString,
        /// Read the key as it was at this revision.
        #[arg(long, value_parser = revision)]
        revision: Option<Revision>,
    },
    /// Set the value of a key.
    ///
    /// Example: quorate key put /config/db postgres://db1
    Put(PutArgs),
    /// Delete a key, or all keys with a prefix.
    ///
    /// Example: quorate key delete --prefix /config/
    #[command(visible_alias = "rm")]
    Delete {
        /// The key.
        key: OsString,
        /// Delete all keys that begin like this.
        #[arg(long)]
        prefix: bool,
        /// Delete it only if this revision has last written it.
        #[arg(long, value_name = "REVISION", value_parser = revision, conflicts_with = "prefix")]
        if_revision: Option<Revision>,
    },
    /// List the keys with a prefix. JSON output has their values too.
    ///
    /// Example: quorate key list /registry/
    #[command(visible_alias = "ls")]
    List {
        /// The beginning of the keys. By default all keys are listed.
        prefix: Option<OsString>,
        /// List the keys as they were at this revision.
        #[arg(long, value_parser = revision)]
        revision: Option<Revision>,
    },
    /// Print every change of the keys with a prefix, until interrupted.
    ///
    /// Example: quorate key watch /registry/pods/
    Watch {
        /// The beginning of the keys. By default all keys are watched.
        prefix: Option<OsString>,
        /// Begin with the changes of this revision.
        #[arg(long, value_name = "REVISION", value_parser = revision)]
        from: Option<Revision>,
    },
    /// List the leases, with their remaining time and the number of their keys.
    ///
    /// Example: quorate key leases
    Leases,
    /// Drop the history before a revision, and free its memory.
    ///
    /// Example: quorate key compact
    Compact {
        /// The oldest revision that stays readable. By default the current one.
        #[arg(value_parser = revision)]
        revision: Option<Revision>,
    },
    /// Copy all keys and leases into an empty etcd, to move back to it.
    ///
    /// Stop the clients first. etcd must be at a higher revision than this cluster; the command
    /// says how to start such an etcd.
    ///
    /// Example: quorate key export --to-etcd e1:2379
    Export {
        /// Servers of etcd as HOST:PORT, separated by commas.
        #[arg(long, value_name = "SERVERS")]
        to_etcd: String,
        /// How to connect to etcd.
        #[command(flatten)]
        access: EtcdAccess,
    },
}

/// Arguments of `key put`.
#[derive(Clone, Debug, Args)]
pub struct PutArgs {
    /// The key.
    key: OsString,
    #[command(flatten)]
    value: Data,
    /// Delete the key when this lease ends. The id is hexadecimal, as etcdctl prints it.
    #[arg(long, value_name = "ID", value_parser = lease_id)]
    lease: Option<LeaseId>,
    /// Keep the lease that the key has. By default a write detaches it.
    #[arg(long, conflicts_with = "lease")]
    keep_lease: bool,
    /// Write only if this revision has last written the key; 0: only if the key doesn't exist.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(0..))]
    if_revision: Option<Revision>,
}

fn revision(text: &str) -> Result<Revision, String> {
    let parsed = text.parse().ok().filter(|revision| *revision > 0);
    parsed.ok_or_else(|| "expected a revision, which is a number from 1 on".into())
}

fn lease_id(text: &str) -> Result<LeaseId, String> {
    let parsed = u64::from_str_radix(text, 16).map(u64::cast_signed);
    parsed.map_err(|_| "expected up to 16 hexadecimal digits, as `key leases` prints them".into())
}

fn bytes_of(argument: &OsString) -> Bytes {
    Bytes::copy_from_slice(argument.as_bytes())
}

fn range_of(prefix: Option<&OsString>) -> KeyRange {
    KeyRange::prefix(prefix.map_or(&[], |prefix| prefix.as_bytes()))
}

fn range_request(range: &KeyRange) -> RangeRequest {
    RangeRequest { key: range.key.clone(), range_end: range.end.clone(), ..RangeRequest::default() }
}

/// Splits versions into parts that each fit into one request and have at most `keys_max` keys.
pub fn batches(mut versions: &[KeyValue], keys_max: usize) -> impl Iterator<Item = &[KeyValue]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = versions.iter().take(keys_max).take_while(|version| {
            bytes += prost::Message::encoded_len(*version);
            bytes <= BATCH_BYTES
        });
        let count = fitting.count().max(1);
        versions.split_off(..count)
    })
}

/// Runs a command.
///
/// Errors: NotFound for a missing key or a compacted revision; Conflict if `--if-revision` doesn't
/// hold; Denied, Unreachable, Usage.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::Get { key, revision } => get(globals, &key, revision.unwrap_or(0)).await,
        Commands::Put(args) => put(globals, args).await,
        Commands::Delete { key, prefix, if_revision } => {
            if prefix && key.is_empty() {
                return Err(Failure::usage("the prefix is empty, which would delete all keys"));
            }
            let range =
                if prefix { range_of(Some(&key)) } else { KeyRange::single(bytes_of(&key)) };
            delete(globals, range, if_revision).await
        }
        Commands::List { prefix, revision } => {
            list(globals, &range_of(prefix.as_ref()), revision.unwrap_or(0)).await
        }
        Commands::Watch { prefix, from } => {
            watch::run(globals, &range_of(prefix.as_ref()), from.unwrap_or(0)).await
        }
        Commands::Leases => leases(globals).await,
        Commands::Compact { revision } => compact(globals, revision).await,
        Commands::Export { to_etcd, access } => export::run(globals, &to_etcd, &access).await,
    }
}

fn lease_text(id: LeaseId) -> Option<String> {
    (id != 0).then(|| format!("{id:016x}"))
}

/// Returns a version as JSON. Keys and values that aren't UTF-8 are in base64.
fn to_json(version: &KeyValue) -> Value {
    let (key, key_encoding) = output::data(Some(&version.key));
    let (value, encoding) = output::data(Some(&version.value));
    json!({
        "key": key,
        "key_encoding": key_encoding,
        "value": value,
        "encoding": encoding,
        "version": version.version,
        "create_revision": version.create_revision.to_string(),
        "mod_revision": version.mod_revision.to_string(),
        "lease": lease_text(version.lease),
    })
}

fn no_such_key(key: &[u8]) -> Failure {
    Failure::new(Exit::NotFound, format!("{}: no such key", String::from_utf8_lossy(key)))
}

async fn get(globals: &Globals, key: &OsString, revision: Revision) -> Outcome {
    let request = RangeRequest { key: bytes_of(key), revision, ..RangeRequest::default() };
    let answer = Connection::to_cluster(globals, 0).await?.range(request).await?;
    let version = answer.kvs.first().ok_or_else(|| no_such_key(key.as_bytes()))?;

    let output = globals.output();
    if output.is_json() { output.show(&to_json(version)) } else { output.data(&version.value) }
}

/// Runs one operation, if `if_revision` is that of the key's last write.
async fn write(
    globals: &Globals,
    key: Bytes,
    if_revision: Option<Revision>,
    operation: request_op::Request,
) -> Outcome<TxnResponse> {
    let condition = if_revision.map(|revision| Compare {
        key: key.clone(),
        target: compare::CompareTarget::Mod.into(),
        target_union: Some(compare::TargetUnion::ModRevision(revision)),
        ..Compare::default()
    });
    let txn = TxnRequest {
        compare: condition.into_iter().collect(),
        success: vec![RequestOp { request: Some(operation) }],
        failure: Vec::new(),
    };

    let cluster = Connection::to_cluster(globals, 0).await?;
    let answer: TxnResponse = cluster.call("/etcdserverpb.KV/Txn", txn).await?;
    if answer.succeeded {
        return Ok(answer);
    }

    let key = String::from_utf8_lossy(&key);
    let why = match if_revision {
        Some(0) | None => "exists already".to_owned(),
        Some(revision) => format!("was not last written by revision {revision}"),
    };
    Err(Failure::new(Exit::Conflict, format!("{key} {why}; nothing was changed")))
}

async fn put(globals: &Globals, args: PutArgs) -> Outcome {
    let key = bytes_of(&args.key);
    let put = request_op::Request::RequestPut(PutRequest {
        key: key.clone(),
        value: args.value.read()?.unwrap_or_default(),
        lease: args.lease.unwrap_or(0),
        ignore_lease: args.keep_lease,
        ..PutRequest::default()
    });

    let answer = write(globals, key, args.if_revision, put).await?;
    globals.output().show(&json!({"revision": revision_of(answer.header).to_string()}))
}

async fn delete(globals: &Globals, range: KeyRange, if_revision: Option<Revision>) -> Outcome {
    let request =
        DeleteRangeRequest { key: range.key.clone(), range_end: range.end.clone(), prev_kv: false };
    let operation = request_op::Request::RequestDeleteRange(request);
    let answer = write(globals, range.key.clone(), if_revision, operation).await?;

    let deleted = match answer.responses.first().and_then(|first| first.response.as_ref()) {
        Some(response_op::Response::ResponseDeleteRange(response)) => response.deleted,
        _ => 0,
    };
    if deleted == 0 && range.is_single() {
        return Err(no_such_key(&range.key));
    }
    let revision = revision_of(answer.header).to_string();
    globals.output().show(&json!({"deleted": deleted, "revision": revision}))
}

async fn list(globals: &Globals, range: &KeyRange, revision: Revision) -> Outcome {
    let output = globals.output();
    let row = |version: &KeyValue| match output.is_json() {
        true => to_json(version),
        false => json!({
            "key": String::from_utf8_lossy(&version.key),
            "bytes": version.value.len(),
            "version": version.version,
            "revision": version.mod_revision,
            "lease": lease_text(version.lease),
        }),
    };

    let cluster = Connection::to_cluster(globals, 0).await?;
    let mut pages = Pages::new(&cluster, range, revision);
    let mut rows = Vec::new();
    while let Some(page) = pages.next().await? {
        rows.extend(page.iter().map(row));
    }
    output.show(&rows)
}

async fn leases(globals: &Globals) -> Outcome {
    let leases = Connection::to_cluster(globals, 0).await?.leases(true).await?;
    let rows = leases.iter().map(|lease| {
        json!({
            "lease": lease_text(lease.id),
            "ttl_s": lease.granted_ttl,
            "remaining_s": lease.ttl,
            "keys": lease.keys.len(),
        })
    });
    globals.output().show(&rows.collect::<Vec<_>>())
}

async fn compact(globals: &Globals, requested: Option<Revision>) -> Outcome {
    let cluster = Connection::to_cluster(globals, 0).await?;
    let revision = match requested {
        Some(revision) => revision,
        None => cluster.revision_and_count().await?.0,
    };

    let request = CompactionRequest { revision, physical: false };
    match cluster.call::<_, CompactionResponse>("/etcdserverpb.KV/Compact", request).await {
        // The history before it is gone already, which is what the user wants.
        Err(failure) if failure.name == COMPACTED => {}
        other => drop(other?),
    }
    globals.output().show(&json!({"compacted": revision.to_string()}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_a_limited_size_but_at_least_one_key() {
        let of_size = |bytes| KeyValue { value: vec![0; bytes].into(), ..KeyValue::default() };
        let versions = [1, 1, 1, 2 << 20, 600_000, 600_000, 1].map(of_size);

        let sizes: Vec<usize> = batches(&versions, 2).map(<[_]>::len).collect();
        assert_eq!(sizes, [2, 1, 1, 1, 2]);
        assert_eq!(batches(&[], 2).count(), 0);
    }
}
