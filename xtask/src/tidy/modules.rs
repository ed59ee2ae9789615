//! Which modules of the node (`server/node`) may import each other, and the check of it.
//!
//! Not here: the dependencies between crates, and the exceptions with their reasons (`rules.rs`).

use super::{has_word, within};

/// The sources of the node.
const NODE: &str = "server/node/src/";

/// A module of the node, and what it may import.
struct Module {
    /// The beginning of the paths of its files, below [`NODE`]. The longest match is used.
    place: &'static str,
    /// Modules or items of the node that it may import, beside its own. `*` allows everything.
    may: &'static [&'static str],
    /// Crates that it must not use.
    never: &'static [&'static str],
}

/// Modules that every other module may import: values and settings without behaviour.
const SHARED_MODULES: &[&str] = &["config", "metrics"];

/// For modules that know neither the network protocols nor the store of the identity.
const NO_PROTOCOL: &[&str] = &["quorate_proto", "quorate_client", "redb", "tonic"];

/// For modules that don't know the state either.
const NO_STATE: &[&str] = &["quorate_tree", "quorate_proto", "quorate_client", "redb", "tonic"];

/// The modules of the node. Every file belongs to one of them.
const MODULES: &[Module] = &[
    Module {
        place: "protocol/",
        may: &["session"],
        never: &["quorate_tree", "quorate_raft", "quorate_client", "redb"],
    },
    Module {
        place: "session/",
        may: &["replication::propose", "replication::read", "recipes::engine::STACK_BYTES"],
        never: &["quorate_raft", "quorate_proto", "quorate_client", "redb", "tonic"],
    },
    Module {
        place: "replication/",
        may: &["replication::peer", "replication::propose"],
        never: NO_PROTOCOL,
    },
    Module {
        place: "replication/peer",
        may: &["replication", "session::expiry", "session::registry"],
        never: &["quorate_client", "redb"],
    },
    Module {
        place: "replication/leader",
        may: &["replication::propose", "session::expiry"],
        never: NO_PROTOCOL,
    },
    // From the ZooKeeper listener only the trait with which it requests a change of the membership.
    Module {
        place: "cluster/",
        may: &[
            "http::flags::SyncService",
            "keys::Mount",
            "node",
            "protocol::zookeeper",
            "recent_log",
            "recipes",
            "replication::leader",
            "replication::peer",
            "session::points",
            "session::registry",
            "session::tokens",
        ],
        never: &["quorate_client", "redb"],
    },
    // Connects the services of etcd's API with consensus and the cluster's administration.
    Module {
        place: "keys/",
        may: &["cluster", "node", "replication", "session::tokens"],
        never: &["quorate_client", "redb"],
    },
    Module {
        place: "config",
        may: &["protocol::zookeeper::words", "recipes::signature"],
        never: NO_STATE,
    },
    Module {
        place: "metrics",
        may: &["recipes::partitions::GroupCount", "recipes::backlogs"],
        never: NO_STATE,
    },
    Module { place: "recent_log", may: &[], never: NO_STATE },
    Module {
        place: "http/",
        may: &["cluster", "node", "protocol::zookeeper"],
        never: &["quorate_client", "redb", "tonic"],
    },
    Module { place: "http/server", may: &[], never: NO_STATE },
    // A client like any other, connected inside the process. Only what gRPC guards by a permission
    // uses the cluster.
    Module {
        place: "http/console/",
        may: &["cluster", "http::refuse", "node::NodeContext", "protocol::native"],
        never: &["quorate_tree", "quorate_raft", "redb", "tonic"],
    },
    // Writes for devices through a client inside the process, and shares its protocol's types.
    Module {
        place: "http/settings/",
        may: &["cluster", "http::refuse", "node", "protocol::native"],
        never: &["quorate_raft", "redb", "tonic"],
    },
    // Serves flag sets to OpenFeature clients, over gRPC and HTTP.
    Module {
        place: "http/flags/",
        may: &[
            "cluster",
            "node::NodeContext",
            "replication::read",
            "session::deliver::FlagChanges",
        ],
        never: &["quorate_client", "redb"],
    },
    Module { place: "recipes/", may: &[], never: NO_PROTOCOL },
    // The only module that knows the engine for recipes.
    Module { place: "recipes/engine", may: &[], never: NO_STATE },
    Module {
        place: "recipes/plan",
        may: &[
            "cluster::admin::recipes::propose_command",
            "cluster::wire",
            "node",
            "recipes",
            "replication::leader",
        ],
        never: NO_PROTOCOL,
    },
    Module { place: "node/descriptors", may: &["node::NodeOptions"], never: NO_STATE },
    Module {
        place: "node/directory",
        may: &["node::identity", "node::StartError"],
        never: NO_STATE,
    },
    Module {
        place: "node/identity",
        may: &[],
        never: &["quorate_tree", "quorate_proto", "quorate_client", "tonic"],
    },
    // Works on the files of stopped nodes.
    Module {
        place: "node/offline",
        may: &["node::directory::DATA", "node::identity", "recipes::engine"],
        never: NO_PROTOCOL,
    },
    // A cluster for tests, which needs a cargo feature.
    Module { place: "testing", may: &["*"], never: &[] },
    // These connect the other modules, and make no decisions.
    Module { place: "node", may: &["*"], never: &[] },
    Module { place: "lib.rs", may: &["*"], never: &[] },
];

/// Checks what a file of the node imports. `excused` says whether there is an exception for a name.
pub(super) fn check_imports(
    file: &str,
    code: &str,
    paths: &[(usize, String)],
    excused: &mut dyn FnMut(&str) -> bool,
    complain: &mut dyn FnMut(usize, String),
) {
    let Some(inside) = file.strip_prefix(NODE).filter(|_| !code.trim().is_empty()) else { return };
    let matching = MODULES.iter().filter(|module| inside.starts_with(module.place));
    let Some(module) = matching.max_by_key(|module| module.place.len()) else {
        return complain(1, "this file is in no row of xtask/src/tidy/modules.rs: add one".into());
    };

    let place = module.place;
    let own = place.trim_end_matches('/').replace('/', "::");
    for (line, path) in paths {
        if within(path, "super::super") {
            complain(
                *line,
                format!("`{path}`: write `crate::`, so that imports between modules can be seen"),
            );
        }

        let Some(path) = absolute_path(inside, path) else { continue };
        let may = |name: &&str| *name == "*" || within(&path, name);
        let is_allowed = within(&path, &own) || module.may.iter().chain(SHARED_MODULES).any(may);
        if !is_allowed && !excused(&path) {
            complain(
                *line,
                format!(
                    "{NODE}{place} may not import `crate::{path}`: see \"Dependencies\" in ARCHITECTURE.md"
                ),
            );
        }
    }

    for name in module.never {
        if let Some(at) = code.lines().position(|line| has_word(line, name))
            && !excused(name)
        {
            complain(
                at + 1,
                format!(
                    "{NODE}{place} may not name `{name}`: see \"Dependencies\" in ARCHITECTURE.md"
                ),
            );
        }
    }
}

/// Returns a path of the node from its root, without `crate::`; `None` for a path of another crate,
/// or a local one.
fn absolute_path(file: &str, path: &str) -> Option<String> {
    if let Some(path) = path.strip_prefix("crate::") {
        return Some(path.to_owned());
    }

    let relative = path.strip_prefix("super::")?;
    let mut segments: Vec<&str> =
        file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    segments.pop();
    segments.push(relative);
    Some(segments.join("::"))
}
