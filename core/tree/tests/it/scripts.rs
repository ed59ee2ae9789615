//! Golden scripts: `tests/scripts/<topic>/<subject_condition>`. Each has a comment with its goal,
//! one command per line, `---`, and the expected output.
//!
//! `REWRITE=1 cargo test -p quorate-tree --test it scripts` regenerates the expected parts; read
//! the difference before committing it. `SCRIPT=part-of-a-name` runs only some.
//!
//! Output: each command, numbered by its zxid if it made an entry; below it the answer; `!` a
//! change with its stat, `>` an event for a watcher, `~` a change of a session. Stats are
//! `[c m p: zxids; v cv av: versions; owner, len, kids, times]` without what is zero. In commands
//! and output, `{x*9}` stands for nine x in any word, and `\0` and `\u{1}` for characters.
//!
//! `invariants()` holds after every entry. The commands are described where they are parsed, in
//! `Runner::line` and the methods that it calls.

mod parse;
mod show;

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_model::{Create, Identity, NodeId, SessionId, Step, WatchKind, WatchMode, Zxid};
use quorate_tree::{
    Applied, Body, Caller, Command, Origin, OriginReply, SessionNews, Stamp, State, Subject,
    Verdict, WatchRequest, WatchTable,
    command::{Attach, OpenSession},
    recipe::NoRecipes,
    snapshot, watch,
};

use parse::{Args, expand, identity, number, read, step, watcher, write};
use show::{show, show_answer, show_change, show_refusal, show_result};

const SCRIPTS_MIN: usize = 60;

/// Changes of the history that are shown one by one.
const SHOWN_CHANGES: usize = 12;

struct Client {
    session: SessionId,
    generation: u32,
    seq: u64,
    secret: u8,
    identities: Vec<Identity>,
}

struct Runner {
    state: State,
    clients: BTreeMap<String, Client>,
    watches: WatchTable,
    stamp: Stamp,
    term: u64,
    out: String,
}

impl Runner {
    fn new() -> Self {
        Self {
            state: State::new(),
            clients: BTreeMap::new(),
            watches: WatchTable::new(),
            stamp: Stamp::default(),
            term: 1,
            out: String::new(),
        }
    }

    fn print(&mut self, line: impl AsRef<str>) {
        let _ = writeln!(self.out, "  {}", line.as_ref());
    }

    /// Runs one command for client `a`, or for the client named before a colon: `b: get /x`.
    fn line(&mut self, line: &str) {
        let (name, line) = match line.split_once(": ") {
            Some((name, rest)) if name.chars().all(char::is_alphanumeric) => (name, rest),
            _ => ("a", line),
        };
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let args = Args::parse(rest);

        match command {
            "open" => self.open(name, &args),
            "attach" => self.attach(name, &args),
            // `auth digest:joe:h x509:CN=q` sets the client's identities; none makes it anonymous.
            "auth" => {
                let identities: Vec<Identity> =
                    args.plain.iter().map(|arg| identity(arg)).collect();
                self.client(name).identities = identities;
            }
            "create" | "delete" | "set" | "setacl" | "deltree" | "multi" | "txn" | "close" => {
                self.write(name, &Args::parse(""), line);
            }
            "write" => self.write_with_numbers(name, rest),
            "repeat" => self.repeat(name, rest),
            "expire" => self.expire(name, &args),
            // `kill` ends the session as an operator does.
            "kill" => {
                let session = self.clients[name].session;
                self.apply_and_print(Body::Kill { session, origin: Origin::default() });
            }
            // `tick 100` advances the replicated time by this many ms.
            "tick" => {
                self.stamp.tick_ms += number::<u64>(&args.arg(0));
                self.apply_and_print(Body::Tick);
            }
            // `wall 5000` sets the wall clock of the next entries, in ms.
            "wall" => self.stamp.wall_ms = number(&args.arg(0)),
            // `term 2` sets the term of the next entries.
            "term" => self.term = number(&args.arg(0)),
            "reap" => self.reap(&args),
            // `due` lists the containers and TTL znodes that the sweep would find.
            "due" => {
                let due = self.state.due(usize::MAX).join(" ");
                self.print(format!("due: {due}"));
            }
            // `feature 2` raises the feature level.
            "feature" => {
                let level = number(&args.arg(0));
                self.apply_and_print(Body::SetFeature { level, origin: Origin::default() });
            }
            // `skip 5` skips this many entries without a command.
            "skip" => {
                let to = self.state.last_zxid().0 + number::<u64>(&args.arg(0));
                self.state.skip(Zxid(to));
            }
            "get" | "exists" | "getacl" | "ephemerals" | "count" | "quota" | "whoami" | "sync"
            | "ls" | "multiread" => self.read(name, line),
            "watch" => self.watch(name, &args),
            // `unwatch 1.0` removes a watcher, and `unwatch 1` all those of a connection.
            "unwatch" => match args.arg(0).as_str() {
                id if id.contains('.') => {
                    let was = self.watches.remove(watcher(id));
                    self.print(if was { "gone" } else { "NoWatcher" });
                }
                all => self.watches.remove_connection(number(all)),
            },
            "watches" => self.print_watches(),
            "history" => self.print_history(&args),
            // `recorded 3` shows what is kept of the answer to the client's write 3.
            "recorded" => {
                let verdict = self.state.recorded(self.clients[name].session, number(&args.arg(0)));
                match verdict {
                    Some(verdict) => self.print_verdict(&verdict),
                    None => self.print("nothing"),
                }
            }
            "session" => self.print_session(name),
            // `force /a created=2147483647 version=2147483647` puts counters near their end.
            "force" => {
                let created = args.number("created");
                let version = args.number("version");
                let done = self.state.force(&args.arg(0), created, version);
                assert!(done, "no such znode");
            }
            "snapshot" => self.reload_from_snapshot(),
            other => panic!("no such command: {other:?}"),
        }

        self.state.invariants().unwrap_or_else(|wrong| panic!("after {line:?}: {wrong}"));
    }

    /// `open` opens the client's session. Options: `timeout=` in ms, `nonce=`, `secret=`, `node=`.
    fn open(&mut self, name: &str, args: &Args<'_>) {
        let secret = args.number("secret").unwrap_or(name.as_bytes()[0]);
        let body = Body::Open(OpenSession {
            nonce: args.number("nonce").unwrap_or(name.as_bytes()[0].into()),
            secret_hash: [secret; 32],
            timeout_ms: args.number("timeout").unwrap_or(10_000),
            origin: Origin { node: NodeId(args.number("node").unwrap_or(1)), ticket: 0 },
        });
        let applied = self.apply(body);

        if let [(_, OriginReply::Opened { session, generation, last_seq, .. })] =
            applied.origins[..]
        {
            let client =
                Client { session, generation, seq: last_seq, secret, identities: Vec::new() };
            self.clients.insert(name.into(), client);
        }

        self.print_effects(&applied);
    }

    /// `attach` attaches the session. `secret=` sends another secret; `late` ignores the answer.
    fn attach(&mut self, name: &str, args: &Args<'_>) {
        let Client { session, secret, .. } = self.clients[name];
        let secret = args.number("secret").unwrap_or(secret);
        let origin = Origin { node: NodeId(args.number("node").unwrap_or(1)), ticket: 0 };
        let applied =
            self.apply(Body::Attach(vec![Attach { session, secret_hash: [secret; 32], origin }]));

        if let [(_, OriginReply::Attached { generation, last_seq, .. })] = applied.origins[..]
            && !args.flag("late")
        {
            let client = self.clients.get_mut(name).expect("looked up above");
            (client.generation, client.seq) = (generation, last_seq);
        }

        self.print_effects(&applied);
    }

    /// `write seq=3 gen=1 acked=2 create /a` sends a write with other numbers than the client's
    /// own.
    fn write_with_numbers(&mut self, name: &str, rest: &str) {
        let known = |arg: &&str| ["seq=", "gen=", "acked="].iter().any(|key| arg.starts_with(key));
        let count = rest.split(' ').take_while(known).count();
        let at = rest.split_inclusive(' ').take(count).map(str::len).sum();
        let (numbers, line) = rest.split_at(at);
        self.write(name, &Args::parse(numbers), line);
    }

    /// `repeat 500 set /a x` sends a write this many times, and shows the output of the last one.
    fn repeat(&mut self, name: &str, rest: &str) {
        let (count, line) = rest.split_once(' ').expect("repeat COUNT WRITE");
        for _ in 1..number::<u64>(count) {
            let caller = self.caller(name, &Args::parse(""));
            let command =
                Command { stamp: self.stamp, body: Body::Write { caller, write: write(line) } };
            self.state.apply(self.state.last_zxid().next(), self.term, &command, &NoRecipes);
        }

        self.write(name, &Args::parse(""), line);
    }

    /// `expire` ends the session as the leader does after a timeout. `term=` and `gen=` send wrong
    /// values.
    fn expire(&mut self, name: &str, args: &Args<'_>) {
        let Client { session, generation, .. } = self.clients[name];
        let generation = args.number("gen").unwrap_or(generation);
        let term = args.number("term").unwrap_or(self.term);
        self.apply_and_print(Body::Expire { term, sessions: vec![(session, generation)] });
    }

    /// `reap /a /b` removes these znodes if they are due, as the sweep does. By default it removes
    /// those that `due` lists.
    fn reap(&mut self, args: &Args<'_>) {
        let paths = match args.plain[..] {
            [] => self.state.due(usize::MAX),
            ref paths => paths.iter().map(|path| expand(path)).collect(),
        };
        self.apply_and_print(Body::Reap(paths));
    }

    /// Runs a read:
    ///
    /// - `get /a`, `exists /a`, `getacl /a`, `ephemerals /`, `count /a`, `quota /a`, `whoami`,
    ///   `sync`
    /// - `ls /a`, with `after=x`, `limit=2`, `prefix=y`, `stat` and `data`
    /// - `multiread get /a ; ls /b`
    fn read(&mut self, name: &str, line: &str) {
        let client = self.clients.get(name);
        let subject = Subject {
            session: client.map(|client| client.session),
            identities: client.map_or(Arc::default(), |client| client.identities.clone().into()),
        };
        let lines = match self.state.view().query(&subject, &read(line)) {
            Ok(answer) => show_answer(&answer),
            Err(refusal) => vec![show_refusal(&refusal)],
        };
        lines.iter().for_each(|line| self.print(line));
    }

    /// `watch 1.0 data /a` adds watch 0 of connection 1, with the client's identities. The kinds
    /// are `data`, `children`, `persistent` and `recursive`. `acls` asks for `AclChanged`. `since=`
    /// is a zxid; by default the last one.
    fn watch(&mut self, name: &str, args: &Args<'_>) {
        let (mode, kind) = match args.arg(1).as_str() {
            "data" => (WatchMode::OneShot, WatchKind::Data),
            "children" => (WatchMode::OneShot, WatchKind::Children),
            "persistent" => (WatchMode::Persistent, WatchKind::Data),
            "recursive" => (WatchMode::PersistentRecursive, WatchKind::Data),
            other => panic!("no watch is {other:?}"),
        };
        let since = args.number("since").map_or(self.state.last_zxid(), Zxid);
        let path = args.arg(2).into();
        let request = WatchRequest { path, mode, kind, acl_events: args.flag("acls"), since };
        let identities = self
            .clients
            .get(name)
            .map_or(Arc::default(), |client| client.identities.clone().into());

        self.watches.add(watcher(&args.arg(0)), request, &Subject { session: None, identities });
    }

    /// `watches` shows the number of watches, and the most watched paths.
    fn print_watches(&mut self) {
        let counts = format!("{:?}", self.watches.counts());
        let hottest: Vec<_> =
            self.watches.hottest(3).iter().map(|(path, count)| format!("{path} {count}")).collect();
        self.print(counts);
        self.print(format!("hottest: {}", hottest.join(", ")));
    }

    /// `history after=5` shows the horizon, and the first changes above a zxid.
    fn print_history(&mut self, args: &Args<'_>) {
        let history = self.state.history().clone();
        let after = Zxid(args.number("after").unwrap_or(0));
        let complete = after >= history.horizon();
        self.print(format!(
            "horizon {}, {}",
            history.horizon(),
            if complete { "complete" } else { "Resync" }
        ));

        if complete {
            for change in history.after(after).take(SHOWN_CHANGES) {
                self.print(format!("{}.{} {}", change.zxid, change.index, show_change(change)));
            }
            let left = history.after(after).skip(SHOWN_CHANGES).count();
            if left > 0 {
                self.print(format!("and {left} more"));
            }
        }
    }

    /// `session` shows what the state has of the client's session.
    fn print_session(&mut self, name: &str) {
        match self.state.session(self.clients[name].session) {
            Some(session) => {
                let (count, _) = session.recorded();
                let line = format!(
                    "generation {}, node {}, last seq {}, acked {}, {count} answers",
                    session.generation, session.node, session.last_seq, session.acked
                );
                self.print(line);
            }
            None => self.print("none"),
        }
    }

    /// `snapshot` writes a snapshot, and continues with the state that is read from it.
    fn reload_from_snapshot(&mut self) {
        let mut bytes = Vec::new();
        snapshot::write(&self.state, b"", &mut bytes, &mut |_| {}).expect("memory");
        let (state, _, _) = snapshot::read(&mut bytes.as_slice()).expect("just written");
        let same = state.digest() == self.state.digest();
        self.state = state;
        self.print(if same { "same digest" } else { "another digest" });
    }

    fn client(&mut self, name: &str) -> &mut Client {
        self.clients.get_mut(name).unwrap_or_else(|| panic!("client {name} has no session"))
    }

    fn caller(&mut self, name: &str, args: &Args<'_>) -> Caller {
        let client = self.client(name);
        let seq = args.number("seq").unwrap_or(client.seq + 1);
        if !args.keyed.contains_key("seq") {
            client.seq = seq;
        }
        Caller {
            session: client.session,
            generation: args.number("gen").unwrap_or(client.generation),
            seq,
            acked: args.number("acked").unwrap_or(0),
            identities: client.identities.clone().into(),
        }
    }

    /// Runs a write:
    ///
    /// - `create /a hello`, with `ephemeral`, `container`, `ttl=100`, `sequential` and
    ///   `acl=world:anyone:r`; the data may be `null`
    /// - `delete /a`, `set /a hello` and `setacl /a world:anyone:r`, each with `version=3`
    /// - `deltree /a`, with `limit=10`
    /// - `multi check /a ; create /b x ; delete /c`; further steps are `set`, `createifabsent`,
    ///   `deleteif /a 7` (mzxid), `checkabsent /a`, `guard /a 7` (czxid) and `raise /a 7` (counter)
    /// - `txn version /a 3 ; absent /b ? create /b x : set /a y`; further comparisons are `exists`,
    ///   `mzxid`, `czxid`, `data` and `kids`; a branch may be empty
    /// - `close`, which ends the session
    fn write(&mut self, name: &str, args: &Args<'_>, line: &str) {
        let caller = self.caller(name, args);
        let applied = self.apply(Body::Write { caller, write: write(line) });
        self.print_effects(&applied);
        // A write that was not considered consumed no number.
        let last = self.state.session(self.clients[name].session).map(|session| session.last_seq);
        self.client(name).seq = last.unwrap_or(0);
    }

    fn apply(&mut self, body: Body) -> Applied {
        let zxid = self.state.last_zxid().next();
        self.state.apply(zxid, self.term, &Command { stamp: self.stamp, body }, &NoRecipes)
    }

    fn apply_and_print(&mut self, body: Body) {
        let applied = self.apply(body);
        self.print_effects(&applied);
    }

    fn print_verdict(&mut self, verdict: &Verdict) {
        match verdict {
            Verdict::Ignored(code) => self.print(format!("ignored: {}", code.name())),
            Verdict::Answered { zxid, result } => {
                let again = *zxid != self.state.last_zxid();
                let lines = show_result(result);
                let first =
                    if again { format!("as of {zxid}: {}", lines[0]) } else { lines[0].clone() };
                self.print(first);
                lines[1..].iter().for_each(|line| self.print(format!("  {line}")));
            }
        }
    }

    fn print_effects(&mut self, applied: &Applied) {
        for (_, reply) in &applied.origins {
            self.print(match reply {
                OriginReply::Failed(failure) => format!("failed {failure}"),
                OriginReply::Opened { session, generation, timeout_ms, last_seq } => {
                    format!(
                        "opened {session}, generation {generation}, timeout {timeout_ms} ms, \
                        last seq {last_seq}"
                    )
                }
                OriginReply::Attached { session, generation, timeout_ms, last_seq } => {
                    format!(
                        "attached {session}, generation {generation}, timeout {timeout_ms} \
                        ms, last seq {last_seq}"
                    )
                }
                OriginReply::Done => "done".into(),
                OriginReply::Refused(code) => format!("refused: {}", code.name()),
            });
        }

        if let Some((_, _, verdict)) = &applied.reply {
            self.print_verdict(verdict);
        }
        for change in &applied.changes {
            self.print(format!("! {}", show_change(change)));
            let mut events = Vec::new();
            self.watches.matches(change, self.state.access(), &mut events);
            for (id, kind) in events {
                let path = show(watch::event_path(change, kind));
                self.print(format!("> {}.{} {kind:?} {path}", id.connection, id.watch));
            }
        }

        for change in &applied.sessions {
            self.print(match change {
                SessionNews::Attached { session, generation, node, .. } => {
                    format!("~ session {session} attached to node {node}, generation {generation}")
                }
                SessionNews::Ended { session, expired: true } => {
                    format!("~ session {session} expired")
                }
                SessionNews::Ended { session, expired: false } => {
                    format!("~ session {session} closed")
                }
            });
        }
    }
}

/// Runs a script's commands and returns its full expected text.
fn run(script: &str) -> String {
    let mut runner = Runner::new();
    let commands = script.split("\n---\n").next().unwrap_or_default();
    for line in
        commands.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let before = runner.state.last_zxid();
        let at = runner.out.len();
        runner.line(line);
        let after = runner.state.last_zxid();
        let head = if after == before { format!("{line}\n") } else { format!("{after} {line}\n") };
        runner.out.insert_str(at, &head);
    }
    format!("{}\n---\n{}", commands.trim_end(), runner.out)
}

fn files(under: &Path, found: &mut Vec<PathBuf>) {
    let mut entries: Vec<PathBuf> = std::fs::read_dir(under)
        .expect("the scripts' folder")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    entries.sort();
    for path in entries {
        if path.is_dir() { files(&path, found) } else { found.push(path) }
    }
}

#[test]
fn scripts_give_what_they_say() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let rewrite = std::env::var_os("REWRITE").is_some();
    let only = std::env::var("SCRIPT").unwrap_or_default();
    let mut all = Vec::new();
    files(&root, &mut all);
    assert!(all.len() >= SCRIPTS_MIN, "only {} scripts found", all.len());

    let mut wrong = Vec::new();
    for path in all.iter().filter(|path| path.to_string_lossy().contains(&only)) {
        let name = path.strip_prefix(&root).unwrap_or(path).display().to_string();
        let script = std::fs::read_to_string(path).expect("a readable script");
        assert!(script.starts_with("# "), "{name} does not begin with its goal");
        let now = match std::panic::catch_unwind(|| run(&script)) {
            Ok(now) => now,
            Err(_) => panic!("{name} broke, see above"),
        };
        if now == script {
            continue;
        }
        if rewrite {
            std::fs::write(path, now).expect("a writable script");
        } else {
            let lines = now.lines().zip(script.lines().chain(std::iter::repeat("")));
            let first = lines
                .filter(|(now, then)| now != then)
                .map(|(now, then)| format!("now:      {now}\nexpected: {then}"));
            wrong.push(format!("== {name}\n{}", first.take(3).collect::<Vec<_>>().join("\n")));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} scripts differ (REWRITE=1 to accept)\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

#[test]
fn words_are_read_as_they_are_shown() {
    let long = format!("/{}b\0\u{1}", "a".repeat(30));
    assert_eq!(expand("/{a*30}b\\0\\u{1}"), long);
    assert_eq!(expand(&show(&long)), long);
    assert_eq!(show(&"a".repeat(20)), "a".repeat(20));
    assert!(matches!(step("create /a"), Step::Create(Create { sequential: false, .. })));
}
