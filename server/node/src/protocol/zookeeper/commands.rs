//! The HTTP commands of ZooKeeper's AdminServer, as JSON under its names.
//!
//! Every answer has `command` and `error` (null, or a sentence). All commands only read: nothing
//! here changes or resets anything, and lists of sessions or watches are bounded by what the node
//! has. Sizes are in bytes, times in ms; session ids are printed as by the four-letter words. Not
//! here: HTTP itself (`http/mod.rs`), `snapshot`, `restore` and `shed_connections`
//! (`quorate snapshot` and `quorate member drain` do that with permissions). Source: ZooKeeper
//! server/admin/Commands.java.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use serde_json::{Map, Value, json};

use super::{
    ZooKeeperService,
    monitor::{ConnectionStats, VERSION},
    words,
};

/// All commands, in the order of their list.
pub const COMMANDS: &[&str] = &[
    "configuration",
    "connections",
    "dirs",
    "dump",
    "environment",
    "hash",
    "is_read_only",
    "last_snapshot",
    "leader",
    "monitor",
    "observers",
    "ruok",
    "server_stats",
    "stats",
    "voting_view",
    "watch_summary",
    "watches",
    "watches_by_path",
];

/// Other names that ZooKeeper accepts.
const ALIASES: &[(&str, &str)] = &[
    ("conf", "configuration"),
    ("config", "configuration"),
    ("cons", "connections"),
    ("env", "environment"),
    ("envi", "environment"),
    ("isro", "is_read_only"),
    ("lead", "leader"),
    ("lsnp", "last_snapshot"),
    ("mntr", "monitor"),
    ("obsr", "observers"),
    ("srvr", "server_stats"),
    ("stat", "stats"),
    ("wchc", "watches"),
    ("wchp", "watches_by_path"),
    ("wchs", "watch_summary"),
];

/// Commands that return clients, their sessions, or znodes that ACLs may hide.
const PRIVATE: &[&str] = &["connections", "dump", "watches", "watches_by_path"];

/// Whether a command needs the permission to administrate.
pub fn is_private(name: &str) -> bool {
    PRIVATE.contains(&full_name(name))
}

fn full_name(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, full)| full)
}

/// Runs a command; `None`: it doesn't exist. Without `permitted`, clients are left out of `stats`.
pub async fn answer(service: &ZooKeeperService, name: &str, permitted: bool) -> Option<Value> {
    let name = full_name(name);
    let known = COMMANDS.iter().find(|known| **known == name)?;
    if !service.in_service() && *known != "environment" {
        return Some(json!({"command": known, "error": words::NOT_SERVING}));
    }

    let mut answer = match *known {
        "configuration" => configuration(service).await,
        "connections" => json!({"connections": connections(service), "secure_connections": []}),
        "dirs" => json!({
            "datadir_size": service.facts().await.data_bytes,
            "logdir_size": service.services.handle.metrics().log_bytes,
        }),
        "dump" => match words::sessions(service).await {
            Some(sessions) => {
                let owned: BTreeMap<String, Vec<String>> = sessions
                    .into_iter()
                    .map(|(id, paths)| (format!("0x{:x}", id.0), paths))
                    .collect();
                json!({"session_id_to_ephemeral_paths": owned})
            }
            None => json!({"error": "the node is stopping"}),
        },
        "environment" => {
            words::environment().into_iter().map(|(key, value)| (key, Value::from(value))).collect()
        }
        "hash" => match words::digest(service).await {
            Some((zxid, digest)) => json!({"digests": [{"zxid": zxid.0, "digest": digest}]}),
            None => json!({"error": "the node is stopping"}),
        },
        "is_read_only" => json!({"read_only": false}),
        "last_snapshot" => {
            json!({"zxid": format!("0x{:x}", service.services.handle.metrics().snapshot)})
        }
        "leader" => leader(service).await,
        "monitor" => monitor(service).await,
        "observers" => observers(service),
        "ruok" => json!({}),
        "server_stats" => {
            json!({
                "version": VERSION,
                "read_only": false,
                "server_stats": server_stats(service).await,
            })
        }
        "stats" => json!({
            "version": VERSION,
            "read_only": false,
            "server_stats": server_stats(service).await,
            "node_count": service.facts().await.znodes,
            "connections": if permitted { connections(service) } else { Vec::new() },
            "secure_connections": [],
        }),
        "voting_view" => voting_view(service),
        "watch_summary" => watch_summary(service),
        "watches" => {
            let found: BTreeMap<String, Vec<String>> = words::by_session(service)
                .into_iter()
                .map(|(id, paths)| (format!("0x{:x}", id.0), paths))
                .collect();
            json!({"session_id_to_watched_paths": found})
        }
        "watches_by_path" => {
            let hex = |ids: Vec<quorate_model::SessionId>| {
                ids.into_iter().map(|id| format!("0x{:x}", id.0)).collect()
            };
            let found: BTreeMap<String, Vec<String>> =
                words::by_path(service).into_iter().map(|(path, ids)| (path, hex(ids))).collect();
            json!({"path_to_session_ids": found})
        }
        _ => return None,
    };

    let fields = answer.as_object_mut()?;
    fields.insert("command".into(), (*known).into());
    fields.entry("error").or_insert(Value::Null);
    Some(answer)
}

/// Returns whether this node leads, and the id and address of the leader.
async fn leader(service: &ZooKeeperService) -> Value {
    let facts = service.facts().await;
    let members = service.services.handle.membership().members;
    let leader = facts.leader.and_then(|id| members.into_iter().find(|seen| seen.id == id));
    json!({
        "is_leader": matches!(facts.mode, "leader" | "standalone"),
        "leader_id": leader.as_ref().map(|seen| seen.id.0),
        "leader_ip": leader.map(|seen| seen.member.peer),
    })
}

/// Returns the peer addresses of the learners.
fn observers(service: &ZooKeeperService) -> Value {
    let members = service.services.handle.membership().members;
    let peers: Vec<_> =
        members.into_iter().filter(|seen| !seen.voter).map(|seen| seen.member.peer).collect();
    json!({"synced_observers": peers.len(), "observers": peers})
}

/// Returns the peer addresses of the voters, by id.
fn voting_view(service: &ZooKeeperService) -> Value {
    let members = service.services.handle.membership().members;
    let voters: BTreeMap<String, Value> = members
        .into_iter()
        .filter(|seen| seen.voter)
        .map(|seen| (seen.id.to_string(), json!({"server_addresses": [seen.member.peer]})))
        .collect();
    json!({"current_config": voters})
}

/// Returns the numbers of watches, of their paths and of their connections.
fn watch_summary(service: &ZooKeeperService) -> Value {
    let watches = service.services.watches.lock();
    json!({
        "num_connections": watches.connections(),
        "num_paths": watches.paths(),
        "num_total_watches": watches.count(),
    })
}

/// Converts names like `dataDirSize` to `data_dir_size`, and numbers from text.
async fn configuration(service: &ZooKeeperService) -> Value {
    let mut fields = Map::new();
    for (key, value) in words::configuration(service).await {
        let mut name = String::new();
        for c in key.chars() {
            if c.is_ascii_uppercase() {
                name.push('_');
            }
            name.push(c.to_ascii_lowercase());
        }
        fields.insert(name, number_or_text(value));
    }
    Value::Object(fields)
}

async fn monitor(service: &ZooKeeperService) -> Value {
    let values = service.facts().await.monitor();
    // The four-letter word has the prefix `zk_`, this command doesn't.
    values
        .into_iter()
        .map(|(key, value)| (key.trim_start_matches("zk_"), number_or_text(value)))
        .collect()
}

fn number_or_text(text: String) -> Value {
    match (text.parse::<i64>(), text.parse::<f64>()) {
        (Ok(number), _) => number.into(),
        (_, Ok(number)) => number.into(),
        _ => text.into(),
    }
}

fn connections(service: &ZooKeeperService) -> Vec<Value> {
    let to_json = |line: &ConnectionStats| {
        let (min, mean, max) = line.latency.lock().ms();
        json!({
            "remote_socket_address": line.peer,
            "outstanding_requests": line.queued.load(Relaxed),
            "packets_received": line.received.load(Relaxed),
            "packets_sent": line.sent.load(Relaxed),
            "session_id": format!("0x{:x}", line.session.0),
            "session_timeout": line.timeout_ms,
            "last_cxid": format!("0x{:x}", line.last_xid.load(Relaxed)),
            "last_zxid": format!("0x{:x}", line.last_zxid.load(Relaxed)),
            "min_latency": min,
            "avg_latency": mean,
            "max_latency": max,
        })
    };
    service.traffic.lines().iter().map(|line| to_json(line)).collect()
}

async fn server_stats(service: &ZooKeeperService) -> Value {
    let facts = service.facts().await;
    let (min, mean, max) = facts.traffic.latency.ms();
    json!({
        "packets_sent": facts.traffic.sent,
        "packets_received": facts.traffic.received,
        "data_dir_size": facts.data_bytes,
        "log_dir_size": service.services.handle.metrics().log_bytes,
        "last_processed_zxid": facts.zxid,
        "outstanding_requests": facts.traffic.queued,
        "server_state": facts.mode,
        "avg_latency": mean,
        "max_latency": max,
        "min_latency": min,
        "num_alive_client_connections": facts.connections,
        "uptime": facts.uptime.as_millis() as u64,
    })
}
