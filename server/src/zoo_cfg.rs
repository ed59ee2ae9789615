//! [`read`]: converts ZooKeeper's `zoo.cfg` into Quorate's settings.
//!
//! Every line of the file is accounted for. It becomes a setting, or a note says why it does not:
//! Quorate always behaves that way, does it in another way, or doesn't have it, or the key is
//! unknown. A line that restricts who may connect, and that Quorate cannot honour, is an error and
//! never only a note. The format is that of Java's properties files as far as ZooKeeper's manual
//! uses it: `key=value`, `#` and `!` begin comments, a backslash at the end continues a line.
//!
//! Not here: reading files other than `myid` and the dynamic part (the caller passes a function for
//! that), and writing `zoo.cfg`.

use std::{io, net::IpAddr, path::Path};

/// The settings in a `zoo.cfg`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// Quorate's key, value as text, and origin (`zoo.cfg:3 clientPort`).
    pub settings: Vec<(&'static str, String, String)>,
    /// One sentence for every line that did not become a setting of its own.
    pub notes: Vec<String>,
}

/// One sentence: what is wrong, where, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ZooCfgError(String);

/// How a key is handled.
enum Handling {
    /// It becomes this setting, with the same value.
    Same(&'static str),
    /// It is not needed, for this reason.
    NotNeeded(&'static str),
    /// It is an error if it is switched on, for this reason.
    Refused(&'static str),
}

/// Keys that are handled one by one. Keys that are evaluated together (ports, servers) are in
/// [`read`].
const KEY_HANDLING: &[(&str, Handling)] = &[
    ("minSessionTimeout", Handling::Same("zookeeper.min_session_timeout_ms")),
    ("maxSessionTimeout", Handling::Same("zookeeper.max_session_timeout_ms")),
    ("maxClientCnxns", Handling::Same("zookeeper.max_client_cnxns")),
    ("maxCnxns", Handling::Same("limits.connections")),
    ("jute.maxbuffer", Handling::Same("zookeeper.max_buffer_bytes")),
    ("4lw.commands.whitelist", Handling::Same("zookeeper.words")),
    ("reconfigEnabled", Handling::Same("zookeeper.reconfig_enabled")),
    ("snapCount", Handling::Same("raft.snapshot_entries")),
    (
        "dataLogDir",
        Handling::NotNeeded("the log lies in the data directory, next to the snapshots"),
    ),
    ("initLimit", Handling::NotNeeded("a follower may take as long as it needs to catch up")),
    (
        "syncLimit",
        Handling::NotNeeded(
            "raft.heartbeat_ms and raft.election_min_ms decide when a silent node is given up",
        ),
    ),
    ("electionAlg", Handling::NotNeeded("there is one way to elect a leader")),
    ("electionPortBindRetry", Handling::NotNeeded("elections have no port of their own")),
    ("cnxTimeout", Handling::NotNeeded("peers are dialled again until they answer")),
    (
        "connectToLearnerMasterLimit",
        Handling::NotNeeded("peers are dialled again until they answer"),
    ),
    ("leaderServes", Handling::NotNeeded("every node serves clients")),
    ("standaloneEnabled", Handling::NotNeeded("one server in the list is a cluster of one")),
    (
        "quorumListenOnAllIPs",
        Handling::NotNeeded(
            "set listen.peer to 0.0.0.0:PORT and listen.advertise_peer to the host",
        ),
    ),
    ("preAllocSize", Handling::NotNeeded("log segments are preallocated")),
    ("snapSizeLimitInKb", Handling::NotNeeded("raft.log_bytes bounds the log between snapshots")),
    (
        "forceSync",
        Handling::NotNeeded("every acknowledgement is synced; there is no option against it"),
    ),
    ("fsync.warningthresholdms", Handling::NotNeeded("slow syncs are in /metrics")),
    (
        "autopurge.snapRetainCount",
        Handling::NotNeeded("snapshots and logs are purged by themselves"),
    ),
    ("autopurge.purgeInterval", Handling::NotNeeded("snapshots and logs are purged by themselves")),
    ("extendedTypesEnabled", Handling::NotNeeded("container and TTL znodes are always there")),
    (
        "globalOutstandingLimit",
        Handling::NotNeeded("limits.outstanding_bytes bounds what is unanswered, in bytes"),
    ),
    ("clientPortListenBacklog", Handling::NotNeeded("the system's own backlog is used")),
    ("clientCnxnFactory", Handling::NotNeeded("there is one network layer, with TLS")),
    ("serverCnxnFactory", Handling::NotNeeded("there is one network layer, with TLS")),
    ("metricsProvider.className", Handling::NotNeeded("Prometheus reads /metrics at listen.http")),
    ("metricsProvider.httpHost", Handling::NotNeeded("Prometheus reads /metrics at listen.http")),
    ("metricsProvider.httpPort", Handling::NotNeeded("Prometheus reads /metrics at listen.http")),
    ("metricsProvider.exportJvmInfo", Handling::NotNeeded("there is no Java virtual machine")),
    ("admin.enableServer", Handling::NotNeeded("/commands/* are always there, at listen.http")),
    ("admin.commandURL", Handling::NotNeeded("commands are at /commands")),
    ("admin.idleTimeout", Handling::NotNeeded("idle HTTP connections are closed by themselves")),
    ("syncEnabled", Handling::NotNeeded("learners keep logs and snapshots too")),
    ("localSessionsEnabled", Handling::NotNeeded("every session is known to the whole cluster")),
    (
        "localSessionsUpgradingEnabled",
        Handling::NotNeeded("every session is known to the whole cluster"),
    ),
    ("enforceQuota", Handling::NotNeeded("hard limits of quotas are always enforced")),
    (
        "znode.container.checkIntervalMs",
        Handling::NotNeeded("the leader looks for empty containers by itself"),
    ),
    (
        "znode.container.maxPerMinute",
        Handling::NotNeeded("the leader looks for empty containers by itself"),
    ),
    ("tcpKeepAlive", Handling::NotNeeded("silent connections are noticed by their pings")),
    (
        "DigestAuthenticationProvider.digestAlg",
        Handling::Refused("digest identities are SHA-1 as clients expect"),
    ),
    ("skipACL", Handling::Refused("ACLs are always enforced")),
    (
        "sessionRequireClientSASLAuth",
        Handling::Refused("SASL is not offered; use TLS with client certificates (x509)"),
    ),
    (
        "enforce.auth.enabled",
        Handling::Refused("it is not offered; use TLS with client certificates (x509)"),
    ),
    ("quorum.auth.enableSasl", Handling::Refused("SASL is not offered; use TLS between nodes")),
    (
        "quorum.auth.learnerRequireSasl",
        Handling::Refused("SASL is not offered; use TLS between nodes"),
    ),
    (
        "quorum.auth.serverRequireSasl",
        Handling::Refused("SASL is not offered; use TLS between nodes"),
    ),
    (
        "readonlymode.enabled",
        Handling::NotNeeded(
            "there is no read-only mode: without a quorum no client gets in; see docs/zookeeper.md",
        ),
    ),
];

/// Prefixes of keys that are handled alike.
const FAMILIES: &[(&str, &str)] = &[
    (
        "ssl.quorum.",
        "keystores are Java's; make PEM files with `quorate cert` and set the [tls] keys for peers",
    ),
    (
        "ssl.",
        "keystores are Java's; make PEM files with `quorate cert` and set the [tls] keys for \
         clients",
    ),
    ("sslQuorum", "TLS between nodes is set by the [tls] keys for peers"),
    ("portUnification", "see docs/zookeeper.md for TLS and plain clients side by side"),
    ("authProvider.", "providers are built in: world, auth, digest, ip, x509"),
    ("group.", "quorums are plain majorities; there are no groups"),
    ("weight.", "quorums are plain majorities; there are no weights"),
    (
        "connectionMax",
        "connections are limited by limits.connections and zookeeper.max_client_cnxns",
    ),
    ("connectionTokenFillTime", "connections are limited by zookeeper.max_client_cnxns"),
    ("request_throttle", "requests are limited by limits.outstanding_bytes"),
    ("multiAddress.", "a node has one peer address; names are resolved at each connect"),
    ("snapshot.", "snapshots are always compressed and checksummed"),
    ("zookeeper.", "a Java system property; nothing here reads it"),
];

/// Reads the text of a `zoo.cfg`. `file` reads another file that it names: `myid`, the dynamic
/// part.
///
/// Errors: a line that is not `key=value`, a bad `server.N`, several servers without a matching
/// `myid`, and restrictions on who may connect that Quorate cannot honour.
pub fn read(
    name: &str,
    text: &str,
    file: &dyn Fn(&Path) -> io::Result<String>,
) -> Result<Reading, ZooCfgError> {
    let mut lines = properties(name, text)?;
    if let Some((place, path)) = remove_key(&mut lines, "dynamicConfigFile") {
        let dynamic = file(Path::new(&path)).map_err(|error| {
            ZooCfgError(format!(
                "{place}: {path} cannot be read: {error}; correct dynamicConfigFile"
            ))
        })?;
        lines.extend(properties(&path, &dynamic)?);
    }

    let mut reading = Reading::default();
    let mut set = |key, value: String, place: &str, old: &str| {
        reading.settings.push((key, value, format!("{place} {old}")));
    };
    let data = remove_key(&mut lines, "dataDir");
    if let Some((place, dir)) = &data {
        // ZooKeeper's own files stay unchanged beside Quorate's, so that going back is possible.
        set("node.data", format!("{}/quorate", dir.trim_end_matches('/')), place, "dataDir");
    }

    let servers = servers(&mut lines)?;
    let own = own(&servers, data.as_ref().map(|(_, dir)| dir.as_str()), name, file)?;
    let every_address = |host: &str| {
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    };
    let notes = servers.iter().filter(|server| every_address(&server.host)).map(|server| {
        format!(
            "{}: server.{} is at {}, where no other server reaches it: write its host name there, \
             and the same list in the file of every server",
            server.place, server.id, server.host
        )
    });
    let notes: Vec<String> = notes.collect();

    if !servers.is_empty() {
        let place = &servers[0].place;
        let join: Vec<String> =
            servers.iter().map(|server| format!("{}:{}", server.host, server.peer_port)).collect();
        set("cluster.join", join.join(","), place, "server.N");
    }
    if let Some(own) = own {
        set("listen.peer", format!("{}:{}", own.host, own.peer_port), &own.place, "server.N");
    }

    let port = remove_key(&mut lines, "clientPort");
    let address = remove_key(&mut lines, "clientPortAddress");
    let listed = own.and_then(|own| own.client.clone().map(|client| (own.place.clone(), client)));
    let client = match (port, listed) {
        (Some((place, port)), _) => {
            let host = address.map_or_else(|| "0.0.0.0".to_owned(), |(_, host)| host);
            Some((place, format!("{host}:{port}"), "clientPort"))
        }
        (None, Some((place, client))) => Some((place, client, "server.N")),
        (None, None) => None,
    };
    if let Some((place, client, old)) = client {
        set("listen.zookeeper", client, &place, old);
    }

    let admin_port = remove_key(&mut lines, "admin.serverPort");
    let admin_host = remove_key(&mut lines, "admin.serverAddress");
    if let Some((place, port)) = admin_port {
        let host = admin_host.map_or_else(|| "127.0.0.1".to_owned(), |(_, host)| host);
        set("listen.http", format!("{host}:{port}"), &place, "admin.serverPort");
    }

    if let Some((place, tick)) = remove_key(&mut lines, "tickTime") {
        // In ZooKeeper, the bounds of a session's timeout depend on the tick if they are not set.
        let tick: u64 = tick
            .parse()
            .map_err(|_| ZooCfgError(format!("{place}: tickTime={tick} is no number of ms")))?;
        for (old, ours, ticks) in [
            ("minSessionTimeout", "zookeeper.min_session_timeout_ms", 2),
            ("maxSessionTimeout", "zookeeper.max_session_timeout_ms", 20),
        ] {
            if !lines.iter().any(|(_, key, value)| key == old && value != "-1") {
                set(ours, (tick * ticks).to_string(), &place, "tickTime");
            }
        }
    }

    reading.notes = notes;
    for (place, key, value) in lines {
        convert_line(&mut reading, &place, &key, value)?;
    }
    Ok(reading)
}

/// Handles a line that does not depend on others.
fn convert_line(
    reading: &mut Reading,
    place: &str,
    key: &str,
    value: String,
) -> Result<(), ZooCfgError> {
    if key.starts_with("secureClientPort") {
        reading.notes.push(format!(
            "{place}: {key} is not taken over: listen.zookeeper takes TLS once [tls] has a \
             certificate for clients"
        ));
        return Ok(());
    }

    let handling =
        KEY_HANDLING.iter().find(|(known, _)| *known == key).map(|(_, handling)| handling);
    match handling {
        Some(Handling::Same(ours)) => {
            // In ZooKeeper, these values mean the default.
            if (key == "maxCnxns" && value == "0")
                || (key.ends_with("SessionTimeout") && value == "-1")
            {
                return Ok(());
            }
            // Java reads hexadecimal numbers where it reads system properties.
            let value = match value.strip_prefix("0x").map(|digits| u64::from_str_radix(digits, 16))
            {
                Some(Ok(number)) => number.to_string(),
                _ => value,
            };
            reading.settings.push((ours, value, format!("{place} {key}")));
        }
        Some(Handling::NotNeeded(reason)) => {
            reading.notes.push(format!("{place}: {key} is not needed: {reason}"))
        }
        Some(Handling::Refused(reason)) => {
            let off = matches!(value.as_str(), "false" | "no" | "SHA1" | "SHA-1" | "");
            if !off {
                return Err(ZooCfgError(format!(
                    "{place}: {key}={value} cannot be honoured: {reason}; remove the line"
                )));
            }
        }
        None => match FAMILIES.iter().find(|(beginning, _)| key.starts_with(beginning)) {
            Some((_, reason)) => {
                reading.notes.push(format!("{place}: {key} is not taken over: {reason}"))
            }
            None => {
                reading.notes.push(format!("{place}: {key} is not known; nothing here reads it"))
            }
        },
    }
    Ok(())
}

struct Server {
    place: String,
    id: u64,
    host: String,
    peer_port: u16,
    client: Option<String>,
}

/// Returns all `server.N`, by id.
fn servers(lines: &mut Vec<(String, String, String)>) -> Result<Vec<Server>, ZooCfgError> {
    let mut found = Vec::new();
    let mut rest = Vec::new();
    for (place, key, value) in lines.drain(..) {
        match key.strip_prefix("server.") {
            Some(id) => found.push(server(place, &key, id, &value)?),
            None => rest.push((place, key, value)),
        }
    }
    *lines = rest;
    found.sort_by_key(|server| server.id);
    if let Some(twice) = found.windows(2).find(|two| two[0].id == two[1].id) {
        let Server { place, id, .. } = &twice[1];
        return Err(ZooCfgError(format!("{place}: server.{id} is there twice; keep one")));
    }
    Ok(found)
}

/// Parses `host:2888:3888[:participant|observer][;[client address:]client port]`, also with
/// `[ipv6]`.
fn server(place: String, key: &str, id: &str, value: &str) -> Result<Server, ZooCfgError> {
    let wrong = |what: &str| {
        ZooCfgError(format!(
            "{place}: {key}={value}: {what}; expected host:port:port[:role][;[address:]port]"
        ))
    };

    let id: u64 = id.parse().map_err(|_| wrong("the number after `server.` is none"))?;
    let (peer, client) = match value.split_once(';') {
        Some((peer, client)) => (peer, Some(client)),
        None => (value, None),
    };
    if peer.contains('|') {
        return Err(wrong(
            "several addresses of one server are not taken: a node has one peer address",
        ));
    }

    let (host, ports) = match peer.strip_prefix('[').and_then(|rest| rest.split_once("]:")) {
        Some((host, ports)) => (format!("[{host}]"), ports),
        None => peer
            .split_once(':')
            .map(|(host, ports)| (host.to_owned(), ports))
            .ok_or_else(|| wrong("no port"))?,
    };
    if host.is_empty() {
        return Err(wrong("no host"));
    }

    let mut parts = ports.split(':');
    let peer_port = parts
        .next()
        .and_then(|port| port.parse().ok())
        .ok_or_else(|| wrong("the peer port is no port"))?;
    parts
        .next()
        .and_then(|port| port.parse::<u16>().ok())
        .ok_or_else(|| wrong("the election port is no port"))?;
    match parts.next() {
        None | Some("participant") => {}
        Some("observer") => {
            return Err(wrong(
                "observers are no first members: leave the line out, and `quorate member add` that \
                 node when the cluster is running",
            ));
        }
        Some(_) => return Err(wrong("the role is neither participant nor observer")),
    }

    let client = client.map(|client| {
        let address =
            if client.contains(':') { client.to_owned() } else { format!("0.0.0.0:{client}") };
        let port = address.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
        port.map(|_| address).ok_or_else(|| wrong("the client port is no port"))
    });
    let client = client.transpose()?;
    Ok(Server { place, id, host, peer_port, client })
}

/// Finds this server among all, by `myid` in the data directory.
fn own<'a>(
    servers: &'a [Server],
    data: Option<&str>,
    name: &str,
    file: &dyn Fn(&Path) -> io::Result<String>,
) -> Result<Option<&'a Server>, ZooCfgError> {
    if servers.is_empty() {
        return Ok(None);
    }
    let Some(data) = data else {
        return Err(ZooCfgError(format!(
            "{name}: there are servers and no dataDir, so that myid cannot be found"
        )));
    };

    let path = Path::new(data).join("myid");
    let file_name = path.display();
    let text = file(&path).map_err(|error| {
        ZooCfgError(format!(
            "{file_name} cannot be read: {error}; write the number of this server there, as for \
             ZooKeeper"
        ))
    })?;

    let id: u64 = text.trim().parse().map_err(|_| {
        ZooCfgError(format!(
            "{file_name}: {:?} is no number; write that of this server",
            text.trim()
        ))
    })?;

    let found = servers.iter().find(|server| server.id == id);
    found.map(Some).ok_or_else(|| {
        ZooCfgError(format!("{file_name} says {id}, and {name} has no server.{id}; correct either"))
    })
}

/// Removes all lines with a key. Returns the place and value of the last one.
fn remove_key(lines: &mut Vec<(String, String, String)>, name: &str) -> Option<(String, String)> {
    let mut found = None;
    lines.retain(|(place, key, value)| {
        let is_match = key == name;
        if is_match {
            found = Some((place.clone(), value.clone()));
        }
        !is_match
    });
    found
}

/// Returns (place, key, value) of every line that is not empty or a comment.
fn properties(name: &str, text: &str) -> Result<Vec<(String, String, String)>, ZooCfgError> {
    let mut found = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let mut line = line.trim().to_owned();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        while line.ends_with('\\') {
            line.pop();
            line += lines.next().map_or("", |(_, more)| more.trim());
        }

        let place = format!("{name}:{}", at + 1);
        let (key, value) = line.split_once('=').ok_or_else(|| {
            ZooCfgError(format!("{place}: {line:?} is no key=value; correct or remove the line"))
        })?;

        // This format has no quotes: a value that has them was copied from a shell script.
        let value = value.trim();
        let value =
            value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
        found.push((place, key.trim().to_owned(), value.to_owned()));
    }
    Ok(found)
}

#[cfg(test)]
#[path = "zoo_cfg_test.rs"]
mod tests;
