//! [`Config`]: all settings of a node, read once at the start.
//!
//! There are five layers, of which the later ones win: default, a ZooKeeper server's `zoo.cfg`
//! (`server/src/zoo_cfg.rs`), TOML file, environment (`QUORATE_SECTION__KEY`), flags. [`KEYS`] is
//! the one table of keys: type, unit, default, limits, and why one would change it; the file, the
//! environment, the flags and the manual all follow it. An unknown key is an error that names its
//! place and the nearest key, so that a typo never leaves the default in force unnoticed. Every
//! error is one sentence that ends with what to do.
//!
//! Not here: limits that decide whether a command is accepted (core/model limits.rs; they must be
//! the same on every node), and reloading (except of certificates, `server/common/src/tls/`). There
//! is no option to turn off fsync.

mod check;
mod keys;
pub mod log_filter;
mod values;

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;
use toml::{Table, Value};

use values::{find, from_text, read_file, variable};

pub use keys::{KEYS, Key, Kind};
pub use quorate_common::config::{ConfigError, Tls, TlsClient, TlsPeer, is_loopback};

/// Settings of the process.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Node {
    /// Data directory, mode 0700.
    pub data: PathBuf,
    /// Display name; may be empty.
    pub name: String,
    /// Maximum duration of a drain, in ms.
    pub drain_timeout_ms: u64,
}

/// Addresses of the node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Listen {
    /// Address for the native protocol.
    pub client: String,
    /// Address for the other nodes.
    pub peer: String,
    /// Address for ZooKeeper's protocol; empty: disabled.
    pub zookeeper: String,
    /// Address for health, metrics and JSON.
    pub http: String,
    /// Address for devices on the internet; empty: disabled.
    pub devices: String,
    /// Address for etcd's API; empty: disabled.
    pub etcd: String,
    /// Further names that the Host header of HTTP requests may have.
    pub http_names: Vec<String>,
    /// Whether the HTTP port has the web console.
    pub console: bool,
    /// Address that clients connect to; empty: the one that is bound.
    pub advertise_client: String,
    /// Address that other nodes connect to; empty: the one that is bound.
    pub advertise_peer: String,
    /// Address that is shown for health and metrics; empty: the one that is bound.
    pub advertise_http: String,
    /// Address that `/zookeeper/config` shows; empty: the one that is bound, with the host of the
    /// peer address if it is bound to all addresses.
    pub advertise_zookeeper: String,
    /// Address that etcd's list of members shows; empty: as for `advertise_zookeeper`.
    pub advertise_etcd: String,
    /// Whether unencrypted connections from other machines are accepted.
    pub insecure: bool,
    /// Addresses and networks from which other nodes may connect; empty: any.
    pub peer_sources: Vec<String>,
}

/// The first members.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Cluster {
    /// Peer addresses of all first members; empty: a cluster of one node.
    pub join: Vec<String>,
    /// Whether the node creates a cluster of its own at its first start.
    pub single: bool,
}

/// Settings of consensus.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Raft {
    /// Time between two heartbeats of the leader, in ms.
    pub heartbeat_ms: u64,
    /// Shortest election timeout, in ms.
    pub election_min_ms: u64,
    /// Longest election timeout, in ms.
    pub election_max_ms: u64,
    /// Number of log entries between snapshots.
    pub snapshot_entries: u64,
    /// Number of entries that are kept after a snapshot covers them.
    pub keep_entries: u64,
    /// Size of the log that is kept after a snapshot covers it, in bytes.
    pub keep_bytes: u64,
    /// Size of the log that causes a snapshot, in bytes.
    pub log_bytes: u64,
}

/// Limits of one process.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Limits {
    /// Maximum size of all unanswered writes, in bytes.
    pub outstanding_bytes: u64,
    /// Maximum number of client connections.
    pub connections: u64,
    /// Maximum memory for the watches and queues of all connections, in bytes.
    pub connection_bytes: u64,
    /// Maximum memory for znodes, in bytes; 0: no limit.
    pub data_bytes: u64,
}

/// Settings of the ZooKeeper port.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ZooKeeper {
    /// Longest frame, bytes.
    pub max_buffer_bytes: usize,
    /// Maximum number of connections from one address; 0: no limit.
    pub max_client_cnxns: usize,
    /// Shortest session timeout, in ms.
    pub min_session_timeout_ms: u32,
    /// Longest session timeout, in ms.
    pub max_session_timeout_ms: u32,
    /// Four-letter words that are answered, separated by commas.
    pub words: String,
    /// Whether clients may change the members by reconfig.
    pub reconfig_enabled: bool,
}

/// Settings of authentication.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Auth {
    /// `user:hash` of the super user; empty: there is none.
    pub super_digest: String,
}

/// Settings of access control besides ACLs.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Access {
    /// `open`, `granted`, or empty for the mode that is set in the cluster.
    pub mode: String,
    /// Identities that may administrate.
    pub admins: Vec<String>,
    /// Whether local clients may administrate a node that listens on loopback only.
    pub trust_loopback: bool,
}

/// Settings of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Audit {
    /// Path of the audit log, `stderr`, or empty for none.
    pub file: String,
    /// Whether writes are logged, too.
    pub writes: bool,
    /// Whether the node stops when the audit log can't be written.
    pub required: bool,
}

/// Settings of recipes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Recipes {
    /// Whether the standard recipes are installed when the cluster is created.
    pub standard: bool,
    /// Shortest time between two plans, in ms.
    pub planning_ms: u64,
    /// Public keys, separated by commas, of which one must have signed a component; empty: no
    /// signature is needed.
    pub trusted_keys: String,
    /// Directory of compiled recipes; empty: `compiled` in the data directory.
    pub compiled_dir: PathBuf,
}

/// Settings of feature flags.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Flags {
    /// Origins of web pages that may read feature flags, besides pages on this machine.
    pub origins: Vec<String>,
}

/// Settings of the listener for devices.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Devices {
    /// Its certificate with the chain; empty: no TLS.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
    /// Whether a proxy in front of it does TLS.
    pub behind_proxy: bool,
    /// Origins of web pages that may use it, besides pages on this machine.
    pub origins: Vec<String>,
    /// Requests per second of one identity.
    pub user_rate: u32,
    /// Requests per second of all devices.
    pub total_rate: u32,
    /// Maximum number of connections.
    pub connections: usize,
}

impl Default for Devices {
    fn default() -> Self {
        Self {
            cert: PathBuf::new(),
            key: PathBuf::new(),
            behind_proxy: false,
            origins: Vec::new(),
            user_rate: 20,
            total_rate: 5_000,
            connections: 20_000,
        }
    }
}

/// Settings of the key space and of etcd's API.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Etcd {
    /// Maximum size of the keys with their history, in bytes.
    pub quota_bytes: u64,
    /// The leader compacts history that is older, in ms; 0: never.
    pub history: u64,
    /// Maximum size of a request, in bytes.
    pub request_bytes: usize,
    /// Time between two progress notifications of an idle watch, in ms.
    pub progress_interval: u64,
    /// History of this age stays when the quota causes a compaction, in ms. Shorter only in tests.
    #[serde(skip, default = "protected_history_ms")]
    pub protected_history_ms: u64,
}

/// A minute, so that clients can finish a list in pages and start a watch after it.
fn protected_history_ms() -> u64 {
    60_000
}

impl Default for Etcd {
    fn default() -> Self {
        Self {
            quota_bytes: 2 << 30,
            history: 0,
            request_bytes: 1536 << 10,
            progress_interval: 5_000,
            protected_history_ms: protected_history_ms(),
        }
    }
}

/// Settings of traces.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Traces {
    /// Address of an OpenTelemetry collector; empty: no traces.
    pub endpoint: String,
    /// Percentage of the writes without a trace context that begin a trace.
    pub percent: u32,
}

/// Thresholds of free disk space.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Disk {
    /// Size of the reserve file, bytes.
    pub reserve_bytes: u64,
    /// Free space below which the disk is reported as low, in bytes.
    pub low_bytes: u64,
}

/// Settings of the log output.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Log {
    /// A filter in the syntax of `tracing`.
    pub level: String,
    /// `pretty` or `json`.
    pub format: String,
}

/// All settings, checked.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Config {
    /// The process.
    pub node: Node,
    /// Addresses.
    pub listen: Listen,
    /// Certificates.
    pub tls: Tls,
    /// The first members.
    pub cluster: Cluster,
    /// Consensus.
    pub raft: Raft,
    /// Limits of the process.
    pub limits: Limits,
    /// The ZooKeeper port.
    pub zookeeper: ZooKeeper,
    /// The key space and etcd's API.
    pub etcd: Etcd,
    /// Authentication.
    pub auth: Auth,
    /// Access control besides ACLs.
    pub access: Access,
    /// The audit log.
    pub audit: Audit,
    /// Recipes.
    pub recipes: Recipes,
    /// Feature flags.
    pub flags: Flags,
    /// The listener for devices.
    pub devices: Devices,
    /// Free disk space.
    pub disk: Disk,
    /// Traces.
    pub traces: Traces,
    /// Log output.
    pub log: Log,
}

/// The layers above the defaults.
#[derive(Clone, Debug, Default)]
pub struct Layers {
    /// Settings from a `zoo.cfg`: key, value, and place in the file.
    pub zoo: Vec<(&'static str, String, String)>,
    /// A TOML file: its name and text.
    pub file: Option<(String, String)>,
    /// The environment. Names that are not `QUORATE_SECTION__KEY` are ignored, but a key with too
    /// few underscores is an error.
    pub environment: Vec<(String, String)>,
    /// Flags: key, value, and the flag as the user typed it.
    pub flags: Vec<(String, String, String)>,
}

/// A value and its origin.
#[derive(Clone, Debug, PartialEq)]
pub struct Setting {
    /// The value as TOML.
    pub value: Value,
    /// `default`, `quorate.toml:3`, `QUORATE_RAFT__HEARTBEAT_MS`, `--data`.
    pub origin: String,
}

impl Layers {
    /// Returns every key with its value and origin, each checked by itself.
    ///
    /// Errors: an unknown key, a value of another type or beyond its limits, a file that is not
    /// TOML.
    pub fn settings(&self) -> Result<BTreeMap<&'static str, Setting>, ConfigError> {
        let mut settings = BTreeMap::new();
        for key in KEYS {
            let value = from_text(key, key.default, "default")?;
            settings.insert(key.name, Setting { value, origin: "default".into() });
        }

        for (name, text, origin) in &self.zoo {
            let key = find(name, origin, str::to_owned)?;
            settings.insert(
                key.name,
                Setting { value: from_text(key, text, origin)?, origin: origin.clone() },
            );
        }

        if let Some((name, text)) = &self.file {
            read_file(name, text, &mut settings)?;
        }

        for (name, text) in &self.environment {
            let Some(rest) = name.strip_prefix("QUORATE_") else { continue };
            if !rest.contains("__") {
                // Other variables have this prefix too (QUORATE_ENDPOINTS), but none of them looks
                // like a key.
                match KEYS.iter().find(|key| key.name.replace('.', "_").eq_ignore_ascii_case(rest))
                {
                    Some(key) => {
                        return Err(ConfigError(format!(
                            "unknown key {name}; did you mean {}?",
                            variable(key.name)
                        )));
                    }
                    None => continue,
                }
            }
            let key = find(&rest.replace("__", ".").to_lowercase(), name, variable)?;
            let value = from_text(key, text, name)?;
            settings.insert(key.name, Setting { value, origin: name.clone() });
        }

        for (name, text, flag) in &self.flags {
            let key = find(name, flag, str::to_owned)?;
            settings.insert(
                key.name,
                Setting { value: from_text(key, text, flag)?, origin: flag.clone() },
            );
        }
        Ok(settings)
    }

    /// Returns the configuration, checked as a whole.
    ///
    /// Errors: as [`Self::settings`], and settings that contradict each other.
    pub fn load(&self) -> Result<Config, ConfigError> {
        let mut table = Table::new();
        for (name, setting) in self.settings()? {
            let (sections, key) =
                name.rsplit_once('.').expect("every key of the table has a section");
            let mut table = &mut table;
            for section in sections.split('.') {
                let inner = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
                table = inner.as_table_mut().expect("made as a table");
            }
            table.insert(key.into(), setting.value);
        }

        let config: Config = table
            .try_into()
            .map_err(|error: toml::de::Error| ConfigError(error.message().into()))?;
        config.check()?;
        Ok(config)
    }
}

#[cfg(test)]
#[path = "config_test.rs"]
mod tests;
