//! [`Audit`]: the log of denied requests and of administration, one JSON object per line.
//!
//! | field | |
//! |---|---|
//! | `time`, `node` | time of the request, and the node that served it |
//! | `event` | `denied`, `auth_failed`, `admin` or `write` |
//! | `identities`, `address` | identities and address of the client; of a digest only the user |
//! | `action`, `path` | the requested action and its object |
//! | `result`, `zxid` | `Ok` or the name of an error code; the zxid of the log entry, if there is one |
//!
//! Data and secrets are never logged. The last entries are kept in memory for `quorate audit tail`.
//! If a file is set, a thread appends to it. It opens the file for each batch, so that other
//! programs may rename it at any time. Not here: who may read the log.

use std::{
    collections::VecDeque,
    fmt,
    fs::OpenOptions,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
};

use parking_lot::Mutex;
use quorate_model::{Code, Identity, Zxid};
use serde_json::json;
use tokio::sync::broadcast;
use tracing_subscriber::fmt::{
    format::Writer,
    time::{FormatTime, SystemTime},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::audit";

/// Number of entries that are kept in memory.
const KEPT: usize = 1_000;

/// Maximum number of entries that wait for the file: a disk that hangs must not delay requests.
const WAITING_MAX: usize = 10_000;

/// The kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A request lacked a permission.
    Denied,
    /// A credential was wrong, revoked or expired.
    AuthFailed,
    /// An administrative action.
    Admin,
    /// A write; logged only with `audit.writes`.
    Write,
}

impl Event {
    fn name(self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::AuthFailed => "auth_failed",
            Self::Admin => "admin",
            Self::Write => "write",
        }
    }
}

/// One entry of the audit log.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The kind of the entry.
    pub event: Event,
    /// Identities of the client.
    pub identities: &'a [Identity],
    /// Address of the client.
    pub address: &'a str,
    /// The requested action.
    pub action: &'a str,
    /// The znode or other object of the action; may be empty.
    pub path: &'a str,
    /// Why the request was refused; `None` if it was carried out.
    pub refused: Option<Code>,
    /// The zxid of the resulting log entry; 0 if there is none.
    pub zxid: Zxid,
}

/// Where entries are written, besides memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Sink {
    /// Memory only.
    #[default]
    None,
    /// Standard error.
    Stderr,
    /// A file.
    File(PathBuf),
}

/// Settings of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Where entries are written.
    pub sink: Sink,
    /// Whether all writes are logged, too.
    pub writes: bool,
    /// Whether the node stops when the log can't be written.
    pub required: bool,
}

/// The audit log of one node; see the module's description.
pub struct Audit {
    node: AtomicU64,
    writes: AtomicBool,
    last: Mutex<VecDeque<Arc<str>>>,
    live: broadcast::Sender<Arc<str>>,
    file: OnceLock<File>,
}

struct File {
    lines: SyncSender<Arc<str>>,
    /// Why the last entry could not be written; `None` if it was.
    write_error: Arc<Mutex<Option<String>>>,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            node: AtomicU64::new(0),
            writes: AtomicBool::new(false),
            last: Mutex::default(),
            live: broadcast::Sender::new(KEPT),
            file: OnceLock::new(),
        }
    }
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audit").finish_non_exhaustive()
    }
}

/// Returns an identity without its secret part.
pub fn without_secret(identity: &Identity) -> String {
    match (identity.scheme.as_str(), identity.id.split_once(':')) {
        ("digest", Some((user, _))) => format!("digest:{user}"),
        ("super", _) => "super".into(),
        _ => identity.to_string(),
    }
}

impl Audit {
    /// Starts writing to the configured sink. `failed` is called with the reason if a required log
    /// can't be written.
    ///
    /// Errors: the file can't be written, or no thread can be started for it.
    pub fn open(
        &self,
        settings: &Settings,
        failed: impl Fn(String) + Send + 'static,
    ) -> io::Result<()> {
        self.writes.store(settings.writes, Ordering::Relaxed);
        if settings.sink == Sink::None {
            return Ok(());
        }

        write(&settings.sink, &[])?;
        let (lines, waiting) = sync_channel(WAITING_MAX);
        let write_error = Arc::<Mutex<Option<String>>>::default();
        let sink = settings.sink.clone();
        let required = settings.required;
        let noted = write_error.clone();

        thread::Builder::new().name("audit".into()).spawn(move || {
            write_all(&sink, &waiting, |why| {
                if let Some(why) = why.filter(|_| required) {
                    failed(format!("{why}; audit.required is set, so this node stops"));
                }
                let before = std::mem::replace(&mut *noted.lock(), why.map(str::to_owned));
                if let Some(why) = why.filter(|why| before.as_deref() != Some(why)) {
                    tracing::warn!(target: LOG_TARGET, "{why}");
                }
            });
        })?;

        // This can't fail: the node opens its log only once.
        let _ = self.file.set(File { lines, write_error });
        Ok(())
    }

    /// Sets the node id that entries have from now on.
    pub fn set_node(&self, node: u64) {
        self.node.store(node, Ordering::Relaxed);
    }

    /// Whether writes are logged, too.
    pub fn has_writes(&self) -> bool {
        self.writes.load(Ordering::Relaxed)
    }

    /// Returns why the log can't be written, as a notice for operators.
    pub fn write_error(&self) -> Option<String> {
        self.file.get().and_then(|file| file.write_error.lock().clone())
    }

    /// The name of [`Self::write_error`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `write_error`")]
    pub fn trouble(&self) -> Option<String> {
        self.write_error()
    }

    /// Logs an entry.
    pub fn log(&self, entry: Entry<'_>) {
        let mut time = String::new();
        let _ = SystemTime.format_time(&mut Writer::new(&mut time));
        let identities: Vec<String> = entry.identities.iter().map(without_secret).collect();
        let line: Arc<str> = json!({
            "time": time,
            "node": self.node.load(Ordering::Relaxed).to_string(),
            "event": entry.event.name(),
            "identities": identities,
            "address": entry.address,
            "action": entry.action,
            "path": entry.path,
            "result": entry.refused.map_or("Ok", Code::name),
            "zxid": entry.zxid.0.to_string(),
        })
        .to_string()
        .into();

        let mut last = self.last.lock();
        if last.len() == KEPT {
            last.pop_front();
        }
        last.push_back(line.clone());
        // Sent under the lock, so that a new follower misses no entry. It fails if there are no
        // followers.
        let _ = self.live.send(line.clone());
        drop(last);

        if let Some(file) = self.file.get()
            && file.lines.try_send(line).is_err()
        {
            let why = format!(
                "more than {WAITING_MAX} entries of the audit log wait to be written: some are lost"
            );
            *file.write_error.lock() = Some(why);
        }
    }

    /// Returns the last `count` entries, oldest first, and a receiver for the entries after them.
    pub fn follow(&self, count: usize) -> (Vec<Arc<str>>, broadcast::Receiver<Arc<str>>) {
        let last = self.last.lock();
        let skipped = last.len().saturating_sub(count);
        (last.iter().skip(skipped).cloned().collect(), self.live.subscribe())
    }
}

/// Writes entries until the log is dropped. Calls `report` with the error of each batch, or `None`.
fn write_all(sink: &Sink, waiting: &Receiver<Arc<str>>, report: impl Fn(Option<&str>)) {
    while let Ok(first) = waiting.recv() {
        let lines: Vec<Arc<str>> =
            std::iter::once(first).chain(waiting.try_iter().take(WAITING_MAX)).collect();
        match write(sink, &lines) {
            Ok(()) => report(None),
            Err(error) => report(Some(&format!("the audit log can't be written: {error}"))),
        }
    }
}

fn write(sink: &Sink, lines: &[Arc<str>]) -> io::Result<()> {
    let text = lines.iter().fold(String::new(), |text, line| text + line + "\n");
    match sink {
        Sink::None => Ok(()),
        Sink::Stderr => io::stderr().write_all(text.as_bytes()),
        Sink::File(path) => {
            let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path);
            let named = |error: io::Error| {
                io::Error::new(error.kind(), format!("{}: {error}", path.display()))
            };
            file.map_err(named)?.write_all(text.as_bytes()).map_err(named)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        sync::mpsc,
        time::{Duration, Instant},
    };

    use super::*;

    fn entry<'a>(identities: &'a [Identity], path: &'a str) -> Entry<'a> {
        let event = Event::Denied;
        let refused = Some(Code::NoAuth);
        Entry {
            event,
            identities,
            address: "10.0.0.1:5",
            action: "set",
            path,
            refused,
            zxid: Zxid(7),
        }
    }

    fn eventually(what: &str, done: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while !done() {
            assert!(Instant::now() < deadline, "{what}");
            thread::yield_now();
        }
    }

    #[test]
    fn entries_are_lines_of_json_without_secrets() {
        let audit = Audit::default();
        audit.set_node(3);
        let who = [
            Identity::new("digest", "ann:xQJmxLMiHGwaqBvst5y6rkB6HQs="),
            Identity::new("ip", "10.0.0.1"),
        ];
        audit.log(entry(&who, "/a"));
        audit.log(entry(&who, "/b"));

        let (last, mut live) = audit.follow(1);
        let value: serde_json::Value = serde_json::from_str(&last[0]).expect("JSON");
        assert_eq!(
            (last.len(), value["path"].as_str(), value["node"].as_str()),
            (1, Some("/b"), Some("3"))
        );
        assert_eq!(value["identities"], json!(["digest:ann", "ip:10.0.0.1"]));
        assert_eq!(
            (value["result"].as_str(), value["event"].as_str()),
            (Some("NoAuth"), Some("denied"))
        );

        audit.log(entry(&who, "/c"));
        assert!(live.try_recv().expect("follows").contains("/c"));
    }

    #[test]
    fn the_example_of_the_manual_is_a_real_entry() {
        let audit = Audit::default();
        audit.set_node(1);
        let identities = [Identity::new("ip", "10.0.0.5"), Identity::new("token", "phone")];
        let denied = entry(&identities, "/orders");
        audit.log(Entry { address: "10.0.0.5:40312", zxid: Zxid(1042), ..denied });

        let (lines, _) = audit.follow(1);
        let logged: serde_json::Value = serde_json::from_str(&lines[0]).expect("JSON");
        let time = logged["time"].as_str().expect("a time");
        let line = lines[0].replace(time, "2026-12-20T08:24:17.123456Z");
        assert!(include_str!("../../../docs/security.md").contains(&line), "{line}");
    }

    #[test]
    fn a_file_may_be_renamed_and_a_failed_write_is_reported() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log");
        let renamed = dir.path().join("audit.log.1");
        let audit = Audit::default();
        let (failed, failures) = mpsc::channel();
        let settings = Settings { sink: Sink::File(path.clone()), writes: true, required: true };
        audit.open(&settings, move |why| drop(failed.send(why))).expect("writable");
        assert!(audit.has_writes());

        let has = |path: &PathBuf, text: &str| {
            fs::read_to_string(path).is_ok_and(|found| found.contains(text))
        };
        audit.log(entry(&[], "/first"));
        eventually("the first entry is there", || has(&path, "/first"));

        fs::rename(&path, &renamed).expect("renamed");
        audit.log(entry(&[], "/second"));
        eventually("the second entry is in a new file", || {
            has(&path, "/second") && !has(&path, "/first")
        });

        fs::remove_file(&path).expect("there");
        fs::create_dir(&path).expect("free");
        audit.log(entry(&[], "/third"));
        let why = failures.recv_timeout(Duration::from_secs(20)).expect("the node is notified");
        assert!(why.contains("audit.log") && why.contains("audit.required"), "{why}");
        eventually("it is shown", || audit.write_error().is_some());

        let nowhere =
            Settings { sink: Sink::File(dir.path().join("no/such/audit.log")), ..settings };
        assert!(Audit::default().open(&nowhere, drop).is_err());
    }
}
