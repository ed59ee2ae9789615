//! The repository's rules as tables: which crates may depend on each other, which names are
//! forbidden where, and the exceptions with their reasons.
//!
//! `ARCHITECTURE.md` explains the crates, and these tables enforce their boundaries. Each forbidden
//! name has a replacement. An exception that no code needs any more is reported, so that the list
//! stays up to date. Not here: the checks (`../tidy.rs`), the modules of the node (`modules.rs`).

/// A crate of this repository, and what it may depend on, except in tests.
pub(super) struct Crate {
    pub(super) name: &'static str,
    /// The crates of this repository that it may import.
    pub(super) internal: &'static [&'static str],
    /// The only external crates that it may import; `None` if there is no restriction.
    pub(super) external: Option<&'static [&'static str]>,
    /// Crates that it must not depend on, not even indirectly.
    pub(super) never: &'static [&'static str],
}

const ALL: &[&str] = &[
    "quorate-flags",
    "quorate-model",
    "quorate-planner",
    "quorate-settings",
    "quorate-keys",
    "quorate-tree",
    "quorate-proto",
    "quorate-jute",
    "quorate-etcd-proto",
    "quorate-etcd",
    "quorate-client",
    "quorate-binding",
    "quorate-resolver",
    "quorate-seam",
    "quorate-wal",
    "quorate-plugin-host",
    "quorate-recipe-build",
    "quorate-recipe-sim",
    "quorate-common",
    "quorate-raft",
    "quorate-node",
    "quorate-cli",
    "quorate-tools",
    "quorate-server",
    "quorate-torture",
];

/// What only a node needs.
const NO_NODE: &[&str] = &["quorate-tree", "openraft", "wasmtime", "redb"];

/// The dependencies of every crate of the workspace.
pub(super) const CRATES: &[Crate] = &[
    Crate {
        name: "quorate-model",
        internal: &[],
        external: Some(&["bytes", "serde", "thiserror"]),
        never: &["tokio", "futures", "openraft", "wasmtime"],
    },
    Crate {
        name: "quorate-tree",
        internal: &["quorate-keys", "quorate-model"],
        external: Some(&[
            "bytes",
            "crc32c",
            "rand_xoshiro",
            "imbl",
            "postcard",
            // Only for checking signatures, which is a pure function.
            "ring",
            "serde",
            "sha1",
            "sha2",
            "smallvec",
            "thiserror",
            "triomphe",
            "xxhash-rust",
            "zstd",
        ]),
        never: &["tokio", "futures", "openraft", "wasmtime", "tracing", "log"],
    },
    Crate {
        name: "quorate-keys",
        internal: &["quorate-model"],
        external: Some(&[
            "bytes",
            "imbl",
            "postcard",
            "serde",
            "thiserror",
            "triomphe",
            "xxhash-rust",
        ]),
        never: &["tokio", "futures", "openraft", "wasmtime", "tracing", "log"],
    },
    // Flags are also evaluated on devices: no I/O and no clock.
    Crate {
        name: "quorate-flags",
        internal: &[],
        external: Some(&[
            "ciborium",
            "datalogic-rs",
            "murmur3",
            "semver",
            "serde",
            "serde_json",
            "strsim",
        ]),
        never: &["tokio", "futures", "openraft", "wasmtime", "tracing", "log"],
    },
    Crate {
        name: "quorate-proto",
        internal: &["quorate-model"],
        external: None,
        never: &["openraft", "wasmtime", "redb"],
    },
    Crate {
        name: "quorate-jute",
        internal: &["quorate-model"],
        external: Some(&["bytes", "thiserror"]),
        never: &["tokio", "openraft", "wasmtime", "redb"],
    },
    Crate {
        name: "quorate-etcd-proto",
        internal: &["quorate-keys"],
        external: None,
        never: &["tokio", "quorate-tree", "openraft", "wasmtime", "redb"],
    },
    Crate {
        name: "quorate-etcd",
        internal: &["quorate-etcd-proto", "quorate-keys", "quorate-seam"],
        external: None,
        never: NO_NODE,
    },
    Crate {
        name: "quorate-client",
        internal: &[
            "quorate-flags",
            "quorate-model",
            "quorate-planner",
            "quorate-proto",
            "quorate-resolver",
            "quorate-settings",
        ],
        external: None,
        never: &["quorate-tree", "openraft", "wasmtime", "redb"],
    },
    // The shared part of the SDKs. Rust programs don't need it.
    Crate {
        name: "quorate-binding",
        internal: &["quorate-client"],
        external: Some(&["bytes", "futures", "serde", "serde_json", "tokio"]),
        never: &["quorate-tree", "openraft", "wasmtime", "redb"],
    },
    sdk("sdk-python"),
    sdk("sdk-node"),
    sdk("sdk-swift"),
    Crate {
        name: "quorate-resolver",
        internal: &[],
        external: Some(&["parking_lot", "tokio", "tracing"]),
        never: &["openraft", "wasmtime", "redb"],
    },
    Crate {
        name: "quorate-seam",
        internal: &["quorate-resolver"],
        external: None,
        never: &["openraft", "wasmtime", "redb"],
    },
    // In `server/raft/no-histograms`.
    Crate { name: "base2histogram", internal: &[], external: Some(&[]), never: &[] },
    Crate {
        name: "quorate-wal",
        internal: &["quorate-seam"],
        external: None,
        never: &["openraft", "wasmtime", "redb"],
    },
    Crate {
        name: "quorate-plugin-host",
        internal: &["quorate-model", "quorate-tree"],
        external: Some(&[
            "bytes",
            "parking_lot",
            "rustix",
            "sha2",
            "thiserror",
            "wasm-encoder",
            "wasmparser",
            "wasmtime",
        ]),
        never: &["tokio", "openraft", "redb"],
    },
    // Everything to simulate a recipe, without sockets and without a server.
    Crate {
        name: "quorate-recipe-sim",
        internal: &[
            "quorate-model",
            "quorate-tree",
            "quorate-proto",
            "quorate-client",
            "quorate-plugin-host",
        ],
        external: Some(&["bytes", "rand_xoshiro", "serde", "serde_json", "thiserror", "toml"]),
        never: &["openraft", "redb"],
    },
    Crate {
        name: "quorate-common",
        // From the client: its JSON formats, and the texts of TLS errors.
        internal: &[
            "quorate-client",
            "quorate-flags",
            "quorate-model",
            "quorate-proto",
            "quorate-seam",
        ],
        external: None,
        never: NO_NODE,
    },
    Crate {
        name: "quorate-raft",
        internal: &[
            "quorate-common",
            "quorate-model",
            "quorate-proto",
            "quorate-seam",
            "quorate-tree",
            "quorate-wal",
        ],
        external: None,
        never: &["wasmtime"],
    },
    Crate {
        name: "quorate-node",
        internal: &[
            "quorate-client",
            "quorate-common",
            "quorate-etcd",
            "quorate-keys",
            "quorate-flags",
            "quorate-jute",
            "quorate-model",
            "quorate-planner",
            "quorate-plugin-host",
            "quorate-proto",
            "quorate-raft",
            "quorate-seam",
            "quorate-settings",
            "quorate-tree",
        ],
        external: None,
        never: &["quorate-cli", "clap"],
    },
    // The command line is a client like any other.
    Crate {
        name: "quorate-cli",
        internal: &[
            "quorate-client",
            "quorate-common",
            "quorate-etcd-proto",
            "quorate-flags",
            "quorate-keys",
            "quorate-model",
            "quorate-proto",
            "quorate-seam",
        ],
        external: None,
        never: NO_NODE,
    },
    Crate {
        name: "quorate-tools",
        internal: &[
            "quorate-cli",
            "quorate-client",
            "quorate-etcd-proto",
            "quorate-jute",
            "quorate-keys",
            "quorate-model",
            "quorate-resolver",
        ],
        external: None,
        never: NO_NODE,
    },
    Crate { name: "quorate-server", internal: ALL, external: None, never: &[] },
    Crate { name: "quorate-sim", internal: ALL, external: None, never: &[] },
    Crate {
        name: "quorate-torture",
        internal: &["quorate-client", "quorate-model", "quorate-seam"],
        external: None,
        never: &["quorate-tree", "openraft", "redb"],
    },
    Crate {
        name: "quorate-zookeeper-tests",
        internal: &["quorate-seam"],
        external: None,
        never: &["quorate-tree", "quorate-jute", "openraft", "redb"],
    },
    // The library of all recipes has no dependencies, so it builds within seconds and without a
    // network.
    Crate { name: "quorate-guest", internal: &[], external: Some(&[]), never: &[] },
    // Used in a recipe, and in the client, which shows plans.
    Crate { name: "quorate-planner", internal: &[], external: Some(&[]), never: &[] },
    // Used in a recipe, in the node, and for its limits in the client.
    Crate { name: "quorate-settings", internal: &[], external: Some(&[]), never: &[] },
    Crate {
        name: "quorate-recipe-settings",
        internal: &["quorate-guest", "quorate-settings"],
        external: Some(&[]),
        never: &[],
    },
    Crate {
        name: "quorate-recipe-build",
        internal: &[],
        external: Some(&[
            "anyhow",
            "hex",
            "serde",
            "serde_json",
            "sha2",
            "wasm-encoder",
            "wasmparser",
            "wit-component",
            "wit-parser",
        ]),
        never: &["wasmtime", "tokio"],
    },
    recipe("quorate-recipe-barrier"),
    recipe("quorate-recipe-broken-lock"),
    recipe("quorate-recipe-counter"),
    recipe("quorate-recipe-election"),
    recipe("quorate-recipe-group"),
    recipe("quorate-recipe-lock"),
    recipe("quorate-recipe-queue"),
    recipe("quorate-recipe-semaphore"),
    recipe("example-rate-limiter"),
    // A recipe that contains the planner.
    Crate {
        name: "quorate-recipe-assignment",
        internal: &["quorate-guest", "quorate-planner"],
        external: Some(&[]),
        never: &[],
    },
    Crate {
        name: "example-broker-cluster",
        internal: &["quorate-client", "quorate-model"],
        external: None,
        never: &["quorate-tree", "openraft"],
    },
    Crate {
        name: "example-config-watch",
        internal: &["quorate-client", "quorate-model"],
        external: None,
        never: &["quorate-tree", "openraft"],
    },
    Crate {
        name: "example-cron-once",
        internal: &["quorate-client", "quorate-model"],
        external: None,
        never: &["quorate-tree", "openraft"],
    },
    Crate {
        name: "example-service-registry",
        internal: &["quorate-client", "quorate-model"],
        external: None,
        never: &["quorate-tree", "openraft"],
    },
    Crate { name: "shared-features", internal: ALL, external: None, never: &[] },
    Crate { name: "xtask", internal: &[], external: None, never: &["quorate-model"] },
];

/// The rules for a recipe, or an example of one.
const fn recipe(name: &'static str) -> Crate {
    Crate { name, internal: &["quorate-guest"], external: Some(&[]), never: &[] }
}

/// The rules for the native part of an SDK. It only converts values, and uses the client through
/// the shared crate.
const fn sdk(name: &'static str) -> Crate {
    Crate {
        name,
        internal: &["quorate-binding"],
        external: None,
        never: &["quorate-tree", "openraft", "wasmtime", "redb"],
    }
}

/// Generated source files. A test compares them with the output of the generator.
pub(super) const GENERATED: &[&str] = &["plugins/guest/src/bindings.rs"];

/// A forbidden name.
pub(super) struct Ban {
    /// A word, or the beginning of a path if it contains `::`.
    pub(super) name: &'static str,
    /// Where it is forbidden, as beginnings of file paths. The empty string means everywhere.
    pub(super) below: &'static [&'static str],
    /// Where it is allowed nevertheless.
    pub(super) but: &'static [&'static str],
    /// Whether this is also checked in tests.
    pub(super) tests: bool,
    /// What to do instead.
    pub(super) instead: &'static str,
}

/// Folders of a crate that are its layers, the lowest one first. A file uses only its own layer and
/// lower ones.
pub(super) const LAYERS: &[(&str, &[&str])] = &[
    ("core/tree/src/", &["types", "znodes", "recipes", "state"]),
    (
        "core/client/src/",
        &["types", "session", "transport", "client", "service", "recipes", "flags", "settings"],
    ),
];

/// Modules that also run in the simulation: everything between the listeners and the disk of a
/// server.
const SIMULATED: &[&str] = &[
    "server/raft/src/",
    "server/node/src/session/",
    "server/node/src/protocol/",
    "server/node/src/replication/",
    "server/wal/src/",
];
const PURE: &[&str] = &["core/tree/src/", "core/model/src/"];
const TREE: &[&str] = &["core/tree/src/"];
const ASK_SEAM: &str = "use quorate_seam, so that the simulation can control it";
const ASK_COMMAND: &str = "the state machine uses only the command and the state";

const fn ban(name: &'static str, below: &'static [&'static str], instead: &'static str) -> Ban {
    Ban { name, below, but: &[], tests: false, instead }
}

/// All forbidden names.
pub(super) const BANS: &[Ban] = &[
    Ban {
        name: "openraft",
        below: &[""],
        but: &["server/raft/src/"],
        tests: true,
        instead: "use it only in server/raft/src, behind types of this project",
    },
    Ban {
        name: "wasmtime",
        below: &[""],
        but: &["plugins/host/"],
        tests: true,
        instead: "use the trait `Recipes` of core/tree",
    },
    ban("std::fs", PURE, ASK_COMMAND),
    ban("std::net", PURE, ASK_COMMAND),
    ban("std::thread", PURE, ASK_COMMAND),
    ban("std::process", PURE, ASK_COMMAND),
    ban("std::env", PURE, ASK_COMMAND),
    ban("std::time::SystemTime", PURE, ASK_COMMAND),
    ban("std::time::Instant", PURE, ASK_COMMAND),
    ban("SystemTime", PURE, ASK_COMMAND),
    ban("std::collections::HashMap", TREE, "use BTreeMap, or imbl's map for look-up by key only"),
    ban("std::collections::HashSet", TREE, "use BTreeSet, or imbl's set for look-up by key only"),
    ban("f32", TREE, "use integers: rounding differs between machines"),
    ban("f64", TREE, "use integers: rounding differs between machines"),
    ban("println", TREE, "return the text; the state machine has no output"),
    ban("thread_local", TREE, "keep it in State: there are no globals"),
    ban("std::fs", SIMULATED, ASK_SEAM),
    ban("std::net::TcpStream", SIMULATED, ASK_SEAM),
    ban("std::net::TcpListener", SIMULATED, ASK_SEAM),
    ban("std::time::SystemTime", SIMULATED, ASK_SEAM),
    ban("std::time::Instant", SIMULATED, ASK_SEAM),
    ban("tokio::fs", SIMULATED, ASK_SEAM),
    ban("tokio::net", SIMULATED, ASK_SEAM),
    ban("unsafe", &["core/", "server/", "examples/", "xtask/"], "write it without `unsafe`"),
];

/// An exception from a rule, with its reason.
pub(super) struct Exception {
    pub(super) file: &'static str,
    /// The forbidden name, the name of the crate, or the path without `crate::`.
    pub(super) name: &'static str,
    pub(super) why: &'static str,
}

/// All exceptions.
pub(super) const EXCEPTIONS: &[Exception] = &[
    Exception {
        file: "core/tree/src/znodes/watch.rs",
        name: "std::collections::HashMap",
        why: "the table is local to a node and never replicated; it is looked up by key, and its only list is sorted",
    },
    Exception {
        file: "core/tree/src/types/mutants.rs",
        name: "thread_local",
        why: "injected bugs are switched on for one simulation, and are compiled only for its test",
    },
    Exception {
        file: "server/node/src/protocol/mod.rs",
        name: "quorate_raft",
        why: "only the handle: a listener waits until this node has applied what the client has seen",
    },
    Exception {
        file: "server/node/src/protocol/mod.rs",
        name: "quorate_tree",
        why: "the commands that open and attach a session belong to no session yet, so the listeners create them",
    },
    Exception {
        file: "server/node/src/protocol/zookeeper/connection.rs",
        name: "quorate_tree",
        why: "a read is answered from the published view without leaving the connection's task",
    },
    Exception {
        file: "server/node/src/protocol/zookeeper/connection/replies.rs",
        name: "quorate_tree",
        why: "a read is answered from the published view without leaving the connection's task",
    },
    Exception {
        file: "server/node/src/protocol/zookeeper/connection/requests.rs",
        name: "quorate_tree",
        why: "a read is answered from the published view without leaving the connection's task",
    },
    Exception {
        file: "server/node/src/protocol/zookeeper/words.rs",
        name: "quorate_tree",
        why: "`dump` and `hash` look at the state between two batches",
    },
    Exception {
        file: "server/node/src/protocol/zookeeper/reads.rs",
        name: "quorate_tree",
        why: "a read is answered from the published view without leaving the connection's task",
    },
    Exception {
        file: "server/node/src/protocol/native.rs",
        name: "quorate_raft",
        why: "only the handle: the listener waits until this node has applied what the client has seen, and registers watches there",
    },
    Exception {
        file: "server/node/src/protocol/native.rs",
        name: "quorate_tree",
        why: "the commands that open and attach a session belong to no session yet, so the listener creates them",
    },
    Exception {
        file: "server/node/src/session/deliver.rs",
        name: "quorate_raft",
        why: "only the trait `Deliver`, through which applied entries reach the sessions",
    },
    Exception {
        file: "server/wal/src/writer.rs",
        name: "std::time::Instant",
        why: "measures how long a sync took, for the metric; nothing is decided by it",
    },
];
