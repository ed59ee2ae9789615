//! [`KEYS`]: every key of the configuration, with its type, unit, default and limits, and why one
//! would change it.
//!
//! The configuration file, the environment, the flags, `quorate options` and
//! docs/reference/configuration.md use this table. Not here: reading values (`values.rs`).

use quorate_model::limits;

use crate::protocol::zookeeper::words;

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// `host:port`; with port 0 the system chooses a free one.
    Address,
    /// `host:port`, or empty for the address that the node listens on.
    Advertised,
    /// A list of `host:port`; separated by commas in the environment and in flags.
    Addresses,
    /// A list of `scheme:id`; separated by semicolons in the environment and in flags, because
    /// names in certificates have commas.
    Identities,
    /// A list of IP addresses and blocks; separated by commas in the environment and in flags.
    Blocks,
    /// A list of origins of web pages (`https://app.example`), or `*`; separated by commas in the
    /// environment and in flags.
    Origins,
    /// A list of host names without ports; separated by commas in the environment and in flags.
    Hosts,
    /// true or false.
    Flag,
    /// A whole number.
    Number {
        /// Unit in errors and in the documentation. `bytes` also accepts `64MiB` and the like.
        unit: &'static str,
        /// Smallest value.
        min: u64,
        /// Largest value.
        max: u64,
    },
    /// One of these words.
    OneOf(&'static [&'static str]),
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// `section.key`.
    pub name: &'static str,
    /// The type of its value.
    pub kind: Kind,
    /// The default, as it would be written in the environment.
    pub default: &'static str,
    /// What it does and why one would change it.
    pub about: &'static str,
}

pub(super) const KIB: u64 = 1024;

pub(super) const MIB: u64 = 1024 * KIB;

pub(super) const GIB: u64 = 1024 * MIB;

pub(super) const fn key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    about: &'static str,
) -> Key {
    Key { name, kind, default, about }
}

const fn ms(min: u64, max: u64) -> Kind {
    Kind::Number { unit: "ms", min, max }
}

pub(super) const fn bytes(min: u64, max: u64) -> Kind {
    Kind::Number { unit: "bytes", min, max }
}

const fn count(unit: &'static str, min: u64, max: u64) -> Kind {
    Kind::Number { unit, min, max }
}

/// All keys, in the order of the documentation.
pub const KEYS: &[Key] = &[
    key(
        "node.data",
        Kind::Text,
        "quorate-data",
        "data directory, created with mode 0700; one node, one directory",
    ),
    key("node.name", Kind::Text, "", "name in logs and status; empty: the id"),
    key(
        "node.drain_timeout_ms",
        ms(0, 600_000),
        "10000",
        "time for handing over leadership and sessions after SIGTERM",
    ),
    key("listen.client", Kind::Address, "127.0.0.1:2281", "native protocol for clients"),
    key(
        "listen.peer",
        Kind::Address,
        "127.0.0.1:2381",
        "consensus between nodes; keep it inside the cluster's network",
    ),
    key(
        "listen.zookeeper",
        Kind::Advertised,
        "127.0.0.1:2181",
        "port for ZooKeeper's clients; empty: off",
    ),
    key(
        "listen.etcd",
        Kind::Advertised,
        "",
        "port for etcd's clients, usually 2379, with the certificates of tls.client; empty: off",
    ),
    key(
        "listen.http",
        Kind::Address,
        "127.0.0.1:9181",
        "health, metrics, the JSON read API and the web console",
    ),
    key(
        "listen.devices",
        Kind::Advertised,
        "",
        "settings and OFREP for devices on the internet, and nothing else; empty: off",
    ),
    key(
        "listen.http_names",
        Kind::Hosts,
        "",
        "further names of this node in the Host header of HTTP requests, such as that of a load \
         balancer",
    ),
    key(
        "listen.console",
        Kind::Flag,
        "true",
        "the web console on the HTTP port, with which users can also change what their permissions \
         allow",
    ),
    key(
        "listen.advertise_client",
        Kind::Advertised,
        "",
        "address reported to clients; set it behind NAT or with 0.0.0.0",
    ),
    key(
        "listen.advertise_peer",
        Kind::Advertised,
        "",
        "address that other nodes connect to; set it behind NAT or with 0.0.0.0",
    ),
    key(
        "listen.advertise_http",
        Kind::Advertised,
        "",
        "address shown for health and metrics; its host is also accepted in the Host header",
    ),
    key(
        "listen.advertise_zookeeper",
        Kind::Advertised,
        "",
        "address of this node in /zookeeper/config, for ZooKeeper's clients; set it behind NAT",
    ),
    key(
        "listen.advertise_etcd",
        Kind::Advertised,
        "",
        "address of this node in etcd's list of members; set it behind NAT",
    ),
    key(
        "listen.insecure",
        Kind::Flag,
        "false",
        "accept connections without TLS from other machines; every client that reaches the port \
         can then administer the cluster",
    ),
    key(
        "listen.peer_sources",
        Kind::Blocks,
        "",
        "addresses and blocks from which other nodes may connect, such as 10.0.1.0/24; empty: \
         anywhere. For peers without TLS",
    ),
    key(
        "tls.client.cert",
        Kind::Text,
        "",
        "this node's certificate for clients, with its chain (PEM); empty: plain text",
    ),
    key("tls.client.key", Kind::Text, "", "its private key (PEM, mode 0600)"),
    key(
        "tls.client.ca",
        Kind::Text,
        "",
        "CA of the clients' certificates (PEM); a client with one is x509:SUBJECT in ACLs and \
         grants; empty: clients are not asked for one",
    ),
    key(
        "tls.client.crl",
        Kind::Text,
        "",
        "list of revoked clients' certificates (PEM), as `quorate cert revoke` writes it; also \
         ends open connections",
    ),
    key(
        "tls.client.require_client_cert",
        Kind::Flag,
        "false",
        "accept only clients with a certificate of that CA",
    ),
    key(
        "tls.client.min_version",
        Kind::OneOf(&["1.2", "1.3"]),
        "1.3",
        "oldest accepted version of TLS; 1.2 for Java clients of ZooKeeper before 3.9",
    ),
    key(
        "tls.client.plain_too",
        Kind::Flag,
        "false",
        "also accept connections without TLS on the same ports, while clients move to TLS; from \
         other machines only with listen.insecure",
    ),
    key(
        "tls.peer.cert",
        Kind::Text,
        "",
        "this node's certificate for the other nodes, with its member number (PEM); empty: plain \
         text",
    ),
    key("tls.peer.key", Kind::Text, "", "its private key (PEM, mode 0600)"),
    key(
        "tls.peer.ca",
        Kind::Text,
        "",
        "CA of the nodes' certificates (PEM), not the one of the clients",
    ),
    key("tls.peer.crl", Kind::Text, "", "list of revoked peers' certificates (PEM)"),
    key(
        "tls.http",
        Kind::Flag,
        "false",
        "use TLS on the HTTP port, too, with the certificate of tls.client",
    ),
    key(
        "tls.reload_ms",
        ms(100, 86_400_000),
        "10000",
        "how often the certificate files are read again; SIGHUP reads them at once",
    ),
    key(
        "cluster.join",
        Kind::Addresses,
        "",
        "peer addresses of all initial members, this node included; the same on every node",
    ),
    key(
        "cluster.single",
        Kind::Flag,
        "false",
        "create a cluster of this one node when it starts on an empty data directory; for several \
         nodes use cluster.join",
    ),
    key(
        "raft.heartbeat_ms",
        ms(10, 10_000),
        "150",
        "leader's heartbeat; raise on links slower than 50 ms",
    ),
    key(
        "raft.election_min_ms",
        ms(50, 60_000),
        "600",
        "a leader is replaced when a majority has not heard from it for this long",
    ),
    key(
        "raft.election_max_ms",
        ms(50, 60_000),
        "1200",
        "lease of a leader that still answers; also the longest election timeout",
    ),
    key(
        "raft.snapshot_entries",
        count("entries", 1_000, 100_000_000),
        "100000",
        "log entries between snapshots; fewer: shorter restart, more disk writes",
    ),
    key(
        "raft.keep_entries",
        count("entries", 0, 100_000_000),
        "50000",
        "log entries kept after a snapshot, so that a node that was briefly unavailable needs no \
         snapshot",
    ),
    key(
        "raft.keep_bytes",
        bytes(MIB, 64 * GIB),
        "64MiB",
        "memory for log entries kept after a snapshot, approximately; older ones are deleted",
    ),
    key(
        "raft.log_bytes",
        bytes(8 * MIB, 64 * GIB),
        "64MiB",
        "log size that also causes a snapshot; bounds disk use under large values",
    ),
    key(
        "limits.outstanding_bytes",
        bytes(4 * MIB, 16 * GIB),
        "64MiB",
        "bytes of unanswered writes on this node before `Overloaded`",
    ),
    key(
        "limits.connections",
        count("connections", 10, 1_000_000),
        "20000",
        "client connections; each needs about 50 KiB and one file descriptor",
    ),
    key(
        "limits.connection_bytes",
        bytes(64 * MIB, 1024 * GIB),
        "2GiB",
        "memory for the watches and queues of all connections; at the limit, the connection that \
         uses most is closed",
    ),
    key(
        "limits.data_bytes",
        bytes(0, 1024 * GIB),
        "0",
        "memory for znodes (their data and 300 bytes each); at the limit, only deletes are \
         accepted; 0: no limit",
    ),
    key(
        "zookeeper.max_buffer_bytes",
        bytes(64 * KIB, 64 * MIB),
        "1048575",
        "longest request on the ZooKeeper port (jute.maxbuffer); the same on servers and clients",
    ),
    key(
        "zookeeper.max_client_cnxns",
        count("connections", 0, 1_000_000),
        "60",
        "connections of one address on the ZooKeeper port (maxClientCnxns); 0: no limit",
    ),
    key(
        "zookeeper.min_session_timeout_ms",
        ms(limits::SESSION_TIMEOUT_MIN_MS as u64, limits::SESSION_TIMEOUT_MAX_MS as u64),
        "4000",
        "shortest session timeout of ZooKeeper's clients (minSessionTimeout)",
    ),
    key(
        "zookeeper.max_session_timeout_ms",
        ms(limits::SESSION_TIMEOUT_MIN_MS as u64, limits::SESSION_TIMEOUT_MAX_MS as u64),
        "40000",
        "longest session timeout of ZooKeeper's clients (maxSessionTimeout)",
    ),
    key(
        "zookeeper.words",
        Kind::Text,
        words::WORDS_DEFAULT,
        "four-letter words that are answered, separated by commas; * for all \
         (4lw.commands.whitelist)",
    ),
    key(
        "zookeeper.reconfig_enabled",
        Kind::Flag,
        "false",
        "allow ZooKeeper's clients to change the members by reconfig, if they have the permission \
         (reconfigEnabled)",
    ),
    key(
        "etcd.quota_bytes",
        bytes(MIB, 1024 * GIB),
        "2GiB",
        "memory for keys and their history; from 80 % on, old history is compacted, and at the \
         limit puts are refused. The same on every node",
    ),
    key(
        "etcd.history",
        ms(0, 30 * 86_400_000),
        "0",
        "age from which the history of keys is compacted; 0: only clients and the quota compact it",
    ),
    key(
        "etcd.request_bytes",
        bytes(KIB, 4 * MIB),
        "1536KiB",
        "largest request of an etcd client (--max-request-bytes)",
    ),
    key(
        "etcd.progress_interval",
        ms(100, 3_600_000),
        "5000",
        "time between two progress notifications for idle watches that ask for them",
    ),
    key(
        "auth.super_digest",
        Kind::Text,
        "",
        "user:hash of the super user, who bypasses all ACLs \
         (DigestAuthenticationProvider.superDigest); empty: none",
    ),
    key(
        "access.mode",
        Kind::OneOf(&["", "open", "granted"]),
        "",
        "open: every client may read, write and call recipes, as far as ACLs allow; granted: only \
         clients with a grant. The same on every node; empty: as `quorate access mode` says, at \
         first open",
    ),
    key(
        "access.admins",
        Kind::Identities,
        "",
        "administrators besides the super user, such as x509:CN=ann,O=Example or digest:ann:HASH; \
         `quorate whoami` shows your identities",
    ),
    key(
        "access.trust_loopback",
        Kind::Flag,
        "true",
        "clients on this machine may administer a node that listens on loopback only; set it to \
         false if a proxy, a tunnel or a sidecar leads to the node",
    ),
    key(
        "audit.file",
        Kind::Text,
        "",
        "file to which denied requests and administration are appended, as JSON lines; stderr: \
         standard error; empty: none",
    ),
    key("audit.writes", Kind::Flag, "false", "also log all writes"),
    key(
        "audit.required",
        Kind::Flag,
        "false",
        "stop this node if its audit log can't be written; by default it only warns",
    ),
    key(
        "recipes.standard",
        Kind::Flag,
        "true",
        "install the standard recipes below /quorate/recipes when the cluster is created; no \
         effect later",
    ),
    key(
        "recipes.planning_ms",
        ms(10, 60_000),
        "100",
        "shortest time between two plans of the leader for recipes that assign partitions",
    ),
    key(
        "recipes.trusted_keys",
        Kind::Text,
        "",
        "public keys, separated by commas; only components signed with one of them can be \
         installed; the same on every node",
    ),
    key(
        "recipes.compiled_dir",
        Kind::Text,
        "",
        "cache of compiled recipes, a directory that only this node can write to; empty: \
         `compiled` below node.data",
    ),
    key(
        "flags.origins",
        Kind::Origins,
        "",
        "web pages that may read feature flags by OFREP, such as https://app.example; *: all. \
         Pages on this machine always may",
    ),
    key("devices.cert", Kind::Text, "", "certificate of listen.devices, with its chain (PEM)"),
    key("devices.key", Kind::Text, "", "its private key (PEM, mode 0600)"),
    key(
        "devices.behind_proxy",
        Kind::Flag,
        "false",
        "a proxy does TLS for listen.devices, so it needs no certificate",
    ),
    key(
        "devices.origins",
        Kind::Origins,
        "",
        "web pages that may use settings, and flags on listen.devices, such as \
         https://app.example; *: all. Pages on this machine always may",
    ),
    key(
        "devices.user_rate",
        count("requests per second", 1, 1_000_000),
        "20",
        "requests of one user on listen.devices; those of five seconds may come at once",
    ),
    key(
        "devices.total_rate",
        count("requests per second", 1, 1_000_000),
        "5000",
        "requests of all users on listen.devices",
    ),
    key(
        "devices.connections",
        count("connections", 10, 1_000_000),
        "20000",
        "connections on listen.devices; each needs a file descriptor",
    ),
    key(
        "disk.reserve_bytes",
        bytes(0, 16 * GIB),
        "64MiB",
        "size of a file that is deleted when the disk is full, so that deletes and a clean stop \
         still work",
    ),
    key(
        "disk.low_bytes",
        bytes(MIB, 1024 * GIB),
        "256MiB",
        "free space below which this node reports its disk as low",
    ),
    key(
        "log.level",
        Kind::Text,
        "info,openraft=error",
        "error, warn, info, debug or trace, also per module: `info,quorate_server::session=debug`",
    ),
    key(
        "log.format",
        Kind::OneOf(&["pretty", "json"]),
        "pretty",
        "json for machines: one object per line, on standard error",
    ),
    key(
        "traces.endpoint",
        Kind::Text,
        "",
        "OpenTelemetry collector that gets traces over gRPC, such as http://127.0.0.1:4317; empty: \
         no traces",
    ),
    key(
        "traces.percent",
        count("percent", 0, 100),
        "100",
        "how many of the writes that carry no trace context begin a trace; lower it on a busy \
         cluster",
    ),
];
