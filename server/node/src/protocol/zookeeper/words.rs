//! Four-letter words: if the first four bytes of a connection are one, it is answered with text and
//! closed.
//!
//! Every word is longer than any frame when read as a length, so the two cannot be confused. Only
//! words that the operator has set (`zookeeper.words`) are answered. The default leaves out those
//! that list sessions, connections or watches, that reset something, or that are rarely used. With
//! the default, `stat` and `conf` leave out the addresses of clients and servers, and the data
//! directory. The text has ZooKeeper's layout, for tools that parse it. Source: ZooKeeper
//! server/command/FourLetterCommands.java, StatCommand.java, MonitorCommand.java, ConfCommand.java.

use std::{collections::BTreeMap, fmt::Write as _, sync::atomic::Ordering::Relaxed};

use quorate_common::auth::Caller;
use quorate_model::{SessionId, Zxid, access::Permission};
use tokio::{sync::oneshot, time::timeout};

use super::{
    ZooKeeperService, commands,
    monitor::{ConnectionStats, STATE_DEADLINE, VERSION},
};

/// All words that can be allowed.
pub const WORDS: &[&str] = &[
    "conf", "cons", "crst", "dirs", "dump", "envi", "hash", "isro", "mntr", "ruok", "srst", "srvr",
    "stat", "wchc", "wchp", "wchs",
];

/// Words that are allowed by default.
pub const WORDS_DEFAULT: &str = "conf,envi,isro,mntr,ruok,srvr,stat,wchs";

/// Words that are answered even if the server serves no requests.
const ALWAYS: &[&str] = &["envi", "isro", "ruok"];

/// The text by which ZooKeeper's monitors recognise a server without a quorum.
pub(super) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// Returns the answer to the first bytes of a connection; `None`: they are not a known word.
pub(super) async fn answer(
    word: [u8; 4],
    service: &ZooKeeperService,
    caller: &Caller,
) -> Option<String> {
    let word = std::str::from_utf8(&word).ok()?;
    let known = WORDS.iter().find(|known| **known == word)?;

    if !service.settings.words.iter().any(|allowed| allowed == word || allowed == "*") {
        return Some(format!("{word} is not executed because it is not in the whitelist.\n"));
    }
    if commands::is_private(word) && !may_see_clients(service, caller) {
        return Some(format!("{word} is not executed because it needs the permission sessions.\n"));
    }
    let in_service = service.in_service();
    if !in_service && !ALWAYS.contains(known) {
        return Some(format!("{NOT_SERVING}\n"));
    }

    Some(match *known {
        "conf" => conf(service).await,
        "cons" => {
            service.traffic.lines().iter().fold(String::new(), |text, line| text + &full(line))
                + "\n"
        }
        "crst" => {
            service.traffic.reset();
            "Connection stats reset.\n".into()
        }
        "srst" => {
            service.traffic.reset();
            "Server stats reset.\n".into()
        }
        "dirs" => {
            let bytes = service.services.handle.metrics().log_bytes;
            format!("datadir_size: {}\nlogdir_size: {bytes}\n", service.facts().await.data_bytes)
        }
        "dump" => dump(service).await,
        "envi" => environment().iter().fold("Environment:\n".to_owned(), |text, (key, value)| {
            text + &format!("{key}={value}\n")
        }),
        "hash" => {
            let (zxid, digest) = digest(service).await?;
            format!("{:x}: {digest}\n", zxid.0)
        }
        "isro" => if in_service { "rw" } else { "null" }.into(),
        "mntr" => service
            .facts()
            .await
            .monitor()
            .iter()
            .fold(String::new(), |text, (key, value)| text + &format!("{key}\t{value}\n")),
        "ruok" => "imok".into(),
        "srvr" => server(service).await,
        "stat" => {
            let lines = if is_customized(service) { service.traffic.lines() } else { Vec::new() };
            let lines = lines.iter().fold(String::new(), |text, line| text + &short(line));
            let (version, rest) = server(service)
                .await
                .split_once('\n')
                .map(|(a, b)| (a.to_owned(), b.to_owned()))?;
            format!("{version}\nClients:\n{lines}\n{rest}")
        }
        "wchs" => {
            let watches = service.services.watches.lock();
            let connections = watches.connections();
            let paths = watches.paths();
            format!(
                "{connections} connections watching {paths} paths\nTotal watches:{}\n",
                watches.count()
            )
        }
        "wchc" => by_session(service).iter().fold(String::new(), |text, (session, paths)| {
            paths.iter().fold(text + &format!("0x{:x}\n", session.0), |text, path| {
                text + &format!("\t{path}\n")
            })
        }),
        "wchp" => by_path(service).iter().fold(String::new(), |text, (path, sessions)| {
            sessions.iter().fold(text + &format!("{path}\n"), |text, session| {
                text + &format!("\t0x{:x}\n", session.0)
            })
        }),
        _ => return None,
    })
}

/// Whether the operator has changed the list of words; then `stat` and `conf` show everything.
fn is_customized(service: &ZooKeeperService) -> bool {
    !service.settings.words.iter().map(String::as_str).eq(WORDS_DEFAULT.split(','))
}

/// Whether a client may see other clients, their sessions and paths. If grants are required, it
/// needs one for that.
fn may_see_clients(service: &ZooKeeperService, caller: &Caller) -> bool {
    let view = service.services.handle.newest_view();
    let identities = caller.identities().unwrap_or_default();
    !view.access().is_required() || view.access().allows(&identities, Permission::Sessions, "/")
}

fn short(line: &ConnectionStats) -> String {
    format!(
        " /{}[1](queued={},recved={},sent={})\n",
        line.peer,
        line.queued.load(Relaxed),
        line.received.load(Relaxed),
        line.sent.load(Relaxed)
    )
}

fn full(line: &ConnectionStats) -> String {
    let latency = *line.latency.lock();
    let (min, mean, max) = latency.ms();
    format!(
        " /{}[1](queued={},recved={},sent={},sid=0x{:x},to={},lcxid=0x{:x},lzxid=0x{:x},\
         minlat={min},avglat={mean},maxlat={max})\n",
        line.peer,
        line.queued.load(Relaxed),
        line.received.load(Relaxed),
        line.sent.load(Relaxed),
        line.session.0,
        line.timeout_ms,
        line.last_xid.load(Relaxed),
        line.last_zxid.load(Relaxed),
    )
}

async fn server(service: &ZooKeeperService) -> String {
    let facts = service.facts().await;
    let (min, mean, max) = facts.traffic.latency.ms();
    format!(
        "Zookeeper version: {VERSION}\nLatency min/avg/max: {min}/{mean}/{max}\nReceived: {}\n\
         Sent: {}\nConnections: {}\nOutstanding: {}\nZxid: 0x{:x}\nMode: {}\nNode count: {}\n",
        facts.traffic.received,
        facts.traffic.sent,
        facts.connections,
        facts.traffic.queued,
        facts.zxid,
        facts.mode,
        facts.znodes,
    )
}

/// Returns the values of `conf`, and of `/commands/configuration`.
pub(super) async fn configuration(service: &ZooKeeperService) -> Vec<(&'static str, String)> {
    let about = &service.about;
    let settings = &service.settings;
    let port = about.address.rsplit(':').next().unwrap_or_default();
    let data = if is_customized(service) { &about.data } else { "" };

    vec![
        ("clientPort", port.to_owned()),
        ("secureClientPort", "-1".to_owned()),
        ("dataDir", data.to_owned()),
        ("dataDirSize", service.facts().await.data_bytes.to_string()),
        ("dataLogDir", data.to_owned()),
        ("dataLogSize", service.services.handle.metrics().log_bytes.to_string()),
        ("tickTime", (settings.min_session_timeout_ms / 2).to_string()),
        ("maxClientCnxns", settings.max_client_cnxns.to_string()),
        ("minSessionTimeout", settings.min_session_timeout_ms.to_string()),
        ("maxSessionTimeout", settings.max_session_timeout_ms.to_string()),
        ("clientPortListenBacklog", "-1".to_owned()),
        ("serverId", service.services.registry.node().to_string()),
    ]
}

async fn conf(service: &ZooKeeperService) -> String {
    let mut text = configuration(service)
        .await
        .iter()
        .fold(String::new(), |text, (key, value)| text + &format!("{key}={value}\n"));
    let members = service.services.handle.membership().members;
    if members.len() > 1 && is_customized(service) {
        text += "membership: \n";
        for seen in members {
            let role = if seen.voter { "participant" } else { "observer" };
            let _ = writeln!(text, "server.{}={}:{role}", seen.id, seen.member.peer);
        }
    }
    text
}

/// Returns the values of `envi`.
pub(super) fn environment() -> Vec<(&'static str, String)> {
    vec![
        ("zookeeper.version", VERSION.to_owned()),
        ("host.name", rustix::system::uname().nodename().to_string_lossy().into_owned()),
        ("os.name", rustix::system::uname().sysname().to_string_lossy().into_owned()),
        ("os.arch", std::env::consts::ARCH.to_owned()),
        ("os.version", rustix::system::uname().release().to_string_lossy().into_owned()),
    ]
}

/// Returns the state's digest and its zxid; `None` if the node is stopping.
pub(super) async fn digest(service: &ZooKeeperService) -> Option<(Zxid, String)> {
    on_state(service, |state| (state.last_zxid(), state.digest().to_string())).await
}

/// Returns all sessions with their ephemerals.
pub(super) async fn sessions(
    service: &ZooKeeperService,
) -> Option<BTreeMap<SessionId, Vec<String>>> {
    on_state(service, |state| {
        state.sessions().map(|(id, _)| (id, state.ephemeral_paths(id))).collect()
    })
    .await
}

async fn dump(service: &ZooKeeperService) -> String {
    let Some(sessions) = sessions(service).await else { return "the node is stopping\n".into() };
    let mut text = format!("SessionTracker dump:\nGlobal Sessions({}):\n", sessions.len());
    for session in sessions.keys() {
        let _ = writeln!(text, "0x{:x}", session.0);
    }

    let owners: Vec<_> = sessions.iter().filter(|(_, paths)| !paths.is_empty()).collect();
    let _ = writeln!(text, "ephemeral nodes dump:\nSessions with Ephemerals ({}):", owners.len());
    for (session, paths) in owners {
        let _ = writeln!(text, "0x{:x}:", session.0);
        for path in paths {
            let _ = writeln!(text, "\t{path}");
        }
    }

    text + "Connections dump:\n"
        + &service.traffic.lines().iter().fold(String::new(), |text, line| text + &short(line))
}

/// Returns the watched paths of ZooKeeper's sessions.
pub(super) fn by_session(service: &ZooKeeperService) -> BTreeMap<SessionId, Vec<String>> {
    let mut found: BTreeMap<SessionId, Vec<String>> = BTreeMap::new();
    for (path, sessions) in by_path(service) {
        for session in sessions {
            found.entry(session).or_default().push(path.clone());
        }
    }
    found
}

/// Returns the sessions that watch each path. Native watches without a session are left out.
pub(super) fn by_path(service: &ZooKeeperService) -> BTreeMap<String, Vec<SessionId>> {
    let sessions: BTreeMap<u64, SessionId> = service
        .services
        .registry
        .attached()
        .into_iter()
        .map(|(session, connection)| (connection.id, session))
        .collect();

    let mut found: BTreeMap<String, Vec<SessionId>> = BTreeMap::new();
    service.services.watches.lock().each(&mut |path, connection| {
        if let Some(session) = sessions.get(&connection) {
            let watching = found.entry(path.to_owned()).or_default();
            if !watching.contains(session) {
                watching.push(*session);
            }
        }
    });
    found
}

/// Runs a function on the state between two batches; `None` if the node is stopping.
async fn on_state<T: Send + 'static>(
    service: &ZooKeeperService,
    read: impl FnOnce(&quorate_tree::State) -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    service.services.handle.on_state(Box::new(move |state| {
        // Fails only if the caller has stopped waiting.
        let _ = sender.send(read(state));
    }));
    timeout(STATE_DEADLINE, receiver).await.ok()?.ok()
}
