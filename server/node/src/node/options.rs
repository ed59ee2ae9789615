//! [`NodeOptions`]: the options of a node, and [`Seams`]: its interfaces to the system.
//!
//! Not here: the configuration that operators write, and its checks (`config.rs`).

use std::{path::PathBuf, sync::Arc, time::Duration};

use quorate_common::{access::Administrators, audit, traces};
use quorate_raft::{self as raft, Member};
use quorate_seam::{Clock, Disk, Net, Random, WorkerKind};

use crate::{
    config::{self, Config, is_loopback},
    protocol::zookeeper,
    recipes::signature,
};

/// Clock, randomness, network and disk: the four traits through which the node uses the system, so
/// that a simulation can replace them (rules.md 28). Also says whether workers are threads or
/// tasks.
#[derive(Clone, Debug)]
pub struct Seams {
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub random: Arc<dyn Random>,
    /// Files.
    pub disk: Arc<dyn Disk>,
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// Threads, or tasks in a simulation.
    pub lanes: WorkerKind,
}

/// A setting as text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingText {
    /// Its key.
    pub key: &'static str,
    /// Its value as TOML.
    pub value: String,
    /// Where it was set.
    pub origin: String,
}

/// The options of a node.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Display name; may be empty.
    pub name: String,
    /// Data directory; created with mode 0700 if it doesn't exist.
    pub data: PathBuf,
    /// `host:port` to listen on for clients.
    pub listen_client: String,
    /// `host:port` to listen on for peers.
    pub listen_peer: String,
    /// `host:port` to listen on for ZooKeeper's clients; empty: disabled.
    pub listen_zookeeper: String,
    /// `host:port` to listen on for devices; empty: disabled.
    pub listen_devices: String,
    /// Limits and options of that listener.
    pub devices: config::Devices,
    /// `host:port` to listen on for etcd's clients; empty: disabled.
    pub listen_etcd: String,
    /// Address that etcd's list of members shows; empty: as for `advertise_zookeeper`.
    pub advertise_etcd: String,
    /// Limits of the key space and of etcd's API.
    pub etcd: config::Etcd,
    /// Limits and options of the ZooKeeper listener.
    pub zookeeper: zookeeper::Settings,
    /// The digest identity of the super user, to whom no ACL applies; `None`: there is none.
    pub superuser: Option<quorate_model::Identity>,
    /// The clients that may administrate through this node without a grant.
    pub administrators: Administrators,
    /// Whether the network is trusted (`listen.insecure`), so that forwarded requests may
    /// administrate, too.
    pub insecure: bool,
    /// Whether reading, writing and calling need a grant; `None`: the mode that is set in the
    /// cluster.
    pub grants_required: Option<bool>,
    /// Settings of the audit log.
    pub audit: audit::Settings,
    /// Settings of traces.
    pub traces: traces::Settings,
    /// Addresses and networks from which other nodes may connect; empty: any.
    pub peer_sources: Vec<String>,
    /// Addresses that other nodes and clients are given; an empty field means the bound address.
    pub advertise: Member,
    /// Address that `/zookeeper/config` shows; empty: the bound address, with the host of the peer
    /// address if it is bound to all addresses.
    pub advertise_zookeeper: String,
    /// Peer addresses of all founding nodes, this one included; the same list on each.
    pub join: Vec<String>,
    /// Timeouts of consensus.
    pub timing: raft::Timing,
    /// When snapshots are taken and how much log is kept.
    pub snapshots: raft::SnapshotPolicy,
    /// Size of a log segment, in bytes. It limits the size of a command; smaller only in tests and
    /// simulations.
    pub log_segment_bytes: u64,
    /// Maximum size of unanswered writes on this node, in bytes; beyond it, writes get
    /// `Overloaded`.
    pub outstanding_bytes: usize,
    /// Maximum number of client connections.
    pub connections_max: usize,
    /// Maximum memory for the watches and queues of all connections, in bytes.
    pub connection_bytes: usize,
    /// Memory for znodes, in bytes, beyond which writes other than deletes are refused; 0: no
    /// limit.
    pub data_bytes_max: u64,
    /// Certificate files; none: all connections are unencrypted.
    pub tls: config::Tls,
    /// Warnings for `cluster status`, such as listeners without TLS that other machines can reach.
    pub warnings: Vec<String>,
    /// The one-time token with which an empty node joins a running cluster by itself (rules.md 6).
    pub join_token: Option<String>,
    /// Free space below which this node reports its disk as low, in bytes (rules.md 4).
    pub disk_low_bytes: u64,
    /// Whether the standard recipes are installed when the cluster is created.
    pub standard_recipes: bool,
    /// Shortest time between two plans for recipes.
    pub planning_every: Duration,
    /// Directory of compiled components; `None`: they are compiled at each start.
    pub compiled: Option<PathBuf>,
    /// Keys of which one must have signed a component that is installed through this node; empty:
    /// no signature is needed.
    pub trusted_keys: Vec<signature::PublicKey>,
    /// Origins of web pages that may read feature flags, besides those on this machine; `*`: all.
    pub flag_origins: Vec<String>,
    /// Every key of the configuration with its value and origin, for `quorate debug bundle`.
    /// Secrets are left out.
    pub settings: Vec<SettingText>,
    /// Whether the HTTP port has the web console, with its changes.
    pub console: bool,
    /// Size of the reserve file, in bytes; 0: none. It is removed when the disk is full, so that
    /// deletes can still be logged.
    pub disk_reserve_bytes: u64,
}

impl NodeOptions {
    /// Creates the options of a node on loopback, on ports that the system chooses, without a disk
    /// reserve, without the ZooKeeper port and without the standard recipes; everything else has
    /// its default.
    pub fn new(data: impl Into<PathBuf>) -> Self {
        Self {
            name: String::new(),
            data: data.into(),
            listen_client: "127.0.0.1:0".into(),
            listen_peer: "127.0.0.1:0".into(),
            listen_zookeeper: String::new(),
            listen_devices: String::new(),
            devices: config::Devices::default(),
            listen_etcd: String::new(),
            advertise_etcd: String::new(),
            etcd: config::Etcd::default(),
            zookeeper: zookeeper::Settings::default(),
            superuser: None,
            administrators: Administrators {
                everybody: true,
                identities: Vec::new(),
                socket: PathBuf::new(),
            },
            insecure: false,
            grants_required: None,
            audit: audit::Settings::default(),
            traces: traces::Settings::default(),
            peer_sources: Vec::new(),
            advertise: Member::default(),
            advertise_zookeeper: String::new(),
            join: Vec::new(),
            timing: raft::Timing::default(),
            snapshots: raft::SnapshotPolicy::default(),
            log_segment_bytes: raft::LOG_SEGMENT_BYTES,
            outstanding_bytes: 64 << 20,
            connections_max: 20_000,
            connection_bytes: 2 << 30,
            data_bytes_max: 0,
            tls: config::Tls::default(),
            warnings: Vec::new(),
            join_token: None,
            disk_low_bytes: 256 << 20,
            standard_recipes: false,
            planning_every: Duration::from_millis(100),
            compiled: None,
            trusted_keys: Vec::new(),
            flag_origins: Vec::new(),
            settings: Vec::new(),
            console: true,
            disk_reserve_bytes: 0,
        }
    }
}

/// Converts the configuration to options.
impl From<&Config> for NodeOptions {
    fn from(config: &Config) -> Self {
        let Config { node, listen, cluster, raft: consensus, limits, disk, auth, recipes, .. } =
            config;

        Self {
            name: node.name.clone(),
            data: node.data.clone(),
            listen_client: listen.client.clone(),
            listen_peer: listen.peer.clone(),
            listen_zookeeper: listen.zookeeper.clone(),
            listen_devices: listen.devices.clone(),
            devices: config.devices.clone(),
            listen_etcd: listen.etcd.clone(),
            advertise_etcd: listen.advertise_etcd.clone(),
            etcd: config.etcd.clone(),
            zookeeper: zookeeper_settings(&config.zookeeper),
            superuser: (!auth.super_digest.is_empty())
                .then(|| quorate_model::Identity::new("digest", &auth.super_digest)),
            administrators: config.administrators(),
            insecure: listen.insecure,
            grants_required: (!config.access.mode.is_empty())
                .then(|| config.access.mode == "granted"),
            peer_sources: listen.peer_sources.clone(),
            traces: traces::Settings {
                endpoint: config.traces.endpoint.clone(),
                percent: config.traces.percent,
            },
            audit: audit_settings(&config.audit),
            advertise: raft::Member {
                peer: listen.advertise_peer.clone(),
                client: listen.advertise_client.clone(),
                http: listen.advertise_http.clone(),
            },
            advertise_zookeeper: listen.advertise_zookeeper.clone(),
            join: cluster.join.clone(),
            timing: raft::Timing {
                heartbeat_ms: consensus.heartbeat_ms,
                election_min_ms: consensus.election_min_ms,
                election_max_ms: consensus.election_max_ms,
            },
            snapshots: raft::SnapshotPolicy {
                entries: consensus.snapshot_entries,
                bytes: consensus.log_bytes,
                keep_entries: consensus.keep_entries,
                keep_bytes: consensus.keep_bytes,
                ..raft::SnapshotPolicy::default()
            },
            log_segment_bytes: raft::LOG_SEGMENT_BYTES,
            tls: config.tls.clone(),
            outstanding_bytes: usize::try_from(limits.outstanding_bytes).unwrap_or(usize::MAX),
            connections_max: usize::try_from(limits.connections).unwrap_or(usize::MAX),
            connection_bytes: usize::try_from(limits.connection_bytes).unwrap_or(usize::MAX),
            data_bytes_max: limits.data_bytes,
            warnings: plain_text_warnings(config),
            join_token: None,
            disk_low_bytes: disk.low_bytes,
            standard_recipes: recipes.standard,
            planning_every: Duration::from_millis(recipes.planning_ms),
            compiled: Some(match &recipes.compiled_dir {
                dir if dir.as_os_str().is_empty() => node.data.join("compiled"),
                dir => dir.clone(),
            }),
            // Can't fail: it was checked when the configuration was loaded.
            trusted_keys: signature::keys(&recipes.trusted_keys).unwrap_or_default(),
            flag_origins: config.flags.origins.clone(),
            settings: Vec::new(),
            console: listen.console,
            disk_reserve_bytes: disk.reserve_bytes,
        }
    }
}

/// Returns a warning for each listener without TLS that other machines can reach.
fn plain_text_warnings(config: &Config) -> Vec<String> {
    let listen = &config.listen;
    let mut warnings = Vec::new();
    let listeners = [
        ("client", &listen.client),
        ("peer", &listen.peer),
        ("zookeeper", &listen.zookeeper),
        ("etcd", &listen.etcd),
        ("http", &listen.http),
    ];
    for (name, address) in listeners {
        if !address.is_empty()
            && !is_loopback(address)
            && !config.encrypted(&format!("listen.{name}"))
        {
            warnings.push(format!("insecure: {name} connections on {address} are not encrypted"));
        }
    }
    warnings
}

fn zookeeper_settings(section: &config::ZooKeeper) -> zookeeper::Settings {
    zookeeper::Settings {
        max_buffer_bytes: section.max_buffer_bytes,
        max_client_cnxns: section.max_client_cnxns,
        min_session_timeout_ms: section.min_session_timeout_ms,
        max_session_timeout_ms: section.max_session_timeout_ms,
        words: section.words.split(',').map(|word| word.trim().to_owned()).collect(),
        reconfig_enabled: section.reconfig_enabled,
    }
}

fn audit_settings(section: &config::Audit) -> audit::Settings {
    audit::Settings {
        sink: match section.file.as_str() {
            "" => audit::Sink::None,
            "stderr" => audit::Sink::Stderr,
            path => audit::Sink::File(path.into()),
        },
        writes: section.writes,
        required: section.required,
    }
}
