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
//! `Runner::line`.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use quorate_model::{
    Acl, Answer, Compare, Create, CreateMode, Identity, ListChildren, NodeId, Permissions, Read,
    Refusal, Reply, SessionId, Stat, Step, StepReply, WatchKind, WatchMode, Write, Zxid,
};
use quorate_tree::{
    Applied, Body, Caller, Change, Command, Origin, OriginReply, SessionNews, Stamp, State,
    Subject, Verdict, WatchRequest, WatchTable, WatcherId,
    command::{Attach, OpenSession},
    recipe::NoRecipes,
    snapshot, watch,
};

const FEWEST_SCRIPTS: usize = 60;

/// Changes of the history that are shown one by one.
const SHOWN_CHANGES: usize = 12;

/// Words of a command: in order, and by key.
struct Args<'a> {
    plain: Vec<&'a str>,
    keyed: BTreeMap<&'a str, &'a str>,
}

impl<'a> Args<'a> {
    /// Keys are those of this list; any other word with `=` in it is plain (a path may have one).
    fn parse(text: &'a str) -> Self {
        const KEYS: &[&str] = &[
            "version", "acl", "ttl", "timeout", "nonce", "secret", "seq", "gen", "acked", "after",
            "limit", "prefix", "since", "created", "term", "node",
        ];
        let mut plain = Vec::new();
        let mut keyed = BTreeMap::new();
        for arg in text.split_whitespace() {
            match arg.split_once('=') {
                Some((key, value)) if KEYS.contains(&key) => {
                    keyed.insert(key, value);
                }
                _ => plain.push(arg),
            }
        }
        Self { plain, keyed }
    }

    fn arg(&self, at: usize) -> String {
        expand(self.plain.get(at).unwrap_or_else(|| panic!("word {at} is missing")))
    }

    fn flag(&self, flag: &str) -> bool {
        self.plain.contains(&flag)
    }

    fn number<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.keyed.get(key).map(|text| number(text))
    }
}

fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is no number here"))
}

/// `{x*9}` is nine x, `\0` a NUL, `\u{1}` a character; `""` is nothing.
fn expand(arg: &str) -> String {
    if arg == "\"\"" {
        return String::new();
    }
    let mut text = arg.replace("\\0", "\0");
    while let Some(at) = text.find("\\u{") {
        let end = at + text[at..].find('}').expect("\\u{ ends with }");
        let code = u32::from_str_radix(&text[at + 3..end], 16).expect("hexadecimal digits");
        text.replace_range(at..=end, &char::from_u32(code).expect("a character").to_string());
    }
    while let Some(star) = text.find('*') {
        let from = text[..star].rfind('{').expect("{ before *");
        let end = star + text[star..].find('}').expect("} after *");
        let run = text[from + 1..star].repeat(number(&text[star + 1..end]));
        text.replace_range(from..=end, &run);
    }
    text
}

/// The other way: escapes, and runs of more than 20 as `{x*21}`.
fn show(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text.chars().peekable();
    while let Some(letter) = rest.next() {
        let mut run = 1;
        while rest.next_if_eq(&letter).is_some() {
            run += 1;
        }
        let escaped = letter.escape_debug().to_string();
        if run > 20 {
            let _ = write!(out, "{{{escaped}*{run}}}");
        } else {
            out.push_str(&escaped.repeat(run));
        }
    }
    out
}

fn data(arg: &str) -> Option<Bytes> {
    (arg != "null").then(|| Bytes::from(expand(arg)))
}

fn show_data(data: &Option<Bytes>) -> String {
    data.as_ref()
        .map_or("null".into(), |data| format!("\"{}\"", show(&String::from_utf8_lossy(data))))
}

fn identity(arg: &str) -> Identity {
    let (scheme, id) = arg.split_once(':').unwrap_or((arg, ""));
    Identity::new(scheme, id)
}

/// `world:anyone:r,digest:joe:h:cdrwa`; `none` is an empty list, `?` as permissions an unknown bit.
fn acl(text: &str) -> Vec<Acl> {
    if text == "none" {
        return Vec::new();
    }
    let entry = |text: &str| {
        let (who, letters) = text.rsplit_once(':').expect("an ACL is scheme:id:permissions");
        let permissions = if letters == "?" {
            Permissions(32)
        } else {
            Permissions::parse(letters).expect("cdrwa")
        };
        Acl { permissions, identity: identity(who) }
    };
    text.split(',').map(entry).collect()
}

fn show_acl(acl: &[Acl]) -> String {
    acl.iter().map(Acl::to_string).collect::<Vec<_>>().join(",")
}

fn show_stat(stat: &Stat) -> String {
    let fields = [
        ("c", stat.czxid.0 as i64),
        ("m", stat.mzxid.0 as i64),
        ("p", stat.pzxid.0 as i64),
        ("v", stat.version.into()),
        ("cv", stat.cversion.into()),
        ("av", stat.aversion.into()),
        ("owner", stat.ephemeral_owner.0 as i64),
        ("len", stat.data_length.into()),
        ("kids", stat.num_children.into()),
        ("ctime", stat.ctime as i64),
        ("mtime", stat.mtime as i64),
    ];
    let set_fields = fields
        .iter()
        .filter(|(_, value)| *value != 0)
        .map(|(name, value)| format!("{name}={value}"));

    format!("[{}]", set_fields.collect::<Vec<_>>().join(" "))
}

fn show_refusal(refusal: &Refusal) -> String {
    match refusal.step {
        Some(step) => format!("{} at step {step}", refusal.code.name()),
        None => refusal.code.name().into(),
    }
}

fn show_step(step: &StepReply) -> String {
    match step {
        StepReply::Created { path, stat } => format!("created {} {}", show(path), show_stat(stat)),
        StepReply::Existed { stat } => format!("existed {}", show_stat(stat)),
        StepReply::Deleted => "deleted".into(),
        StepReply::Kept => "kept".into(),
        StepReply::Set { stat } => format!("set {}", show_stat(stat)),
        StepReply::Checked => "checked".into(),
    }
}

fn show_result(result: &Result<Reply, Refusal>) -> Vec<String> {
    let reply = match result {
        Ok(reply) => reply,
        Err(refusal) => return vec![show_refusal(refusal)],
    };
    let with = |first: String, steps: &[StepReply]| {
        let mut lines = vec![first];
        for run in steps.chunk_by(|one, next| one == next) {
            let step = show_step(&run[0]);
            lines.push(if run.len() > 1 { format!("{} x {step}", run.len()) } else { step });
        }
        lines
    };

    match reply {
        Reply::Created { path, stat } => {
            vec![format!("created {} {}", show(path), show_stat(stat))]
        }
        Reply::Deleted => vec!["deleted".into()],
        Reply::Set { stat } => vec![format!("set {}", show_stat(stat))],
        Reply::Multi(steps) => with(format!("multi of {}", steps.len()), steps),
        Reply::Txn { succeeded, steps } => {
            with(format!("txn {}", if *succeeded { "then" } else { "else" }), steps)
        }
        Reply::DeletedTree { deleted, more } => vec![format!("deleted {deleted}, more {more}")],
        Reply::Closed => vec!["closed".into()],
        Reply::Called(_) | Reply::Parked | Reply::Cancelled { .. } | Reply::Acknowledged => {
            vec![format!("{reply:?}")]
        }
    }
}

fn show_change(change: &Change) -> String {
    format!("{:?} {} {}", change.kind, show(&change.path), show_stat(&change.stat))
}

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
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let args = Args::parse(rest);
        match verb {
            // open                       opens the client's session; timeout= (ms), nonce=,
            // secret=, node= may be set
            "open" => {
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
                    let client = Client {
                        session,
                        generation,
                        seq: last_seq,
                        secret,
                        identities: Vec::new(),
                    };
                    self.clients.insert(name.into(), client);
                }

                self.print_effects(&applied);
            }
            // attach                     attaches the session; secret= another one; `late`: the
            // answer is ignored
            "attach" => {
                let Client { session, secret, .. } = self.clients[name];
                let secret = args.number("secret").unwrap_or(secret);
                let origin = Origin { node: NodeId(args.number("node").unwrap_or(1)), ticket: 0 };
                let applied = self.apply(Body::Attach(vec![Attach {
                    session,
                    secret_hash: [secret; 32],
                    origin,
                }]));

                if let [(_, OriginReply::Attached { generation, last_seq, .. })] =
                    applied.origins[..]
                    && !args.flag("late")
                {
                    let client = self.clients.get_mut(name).expect("looked up above");
                    (client.generation, client.seq) = (generation, last_seq);
                }

                self.print_effects(&applied);
            }
            // auth digest:joe:h x509:CN=q    sets the client's identities; none makes it anonymous
            "auth" => {
                let identities: Vec<Identity> =
                    args.plain.iter().map(|arg| identity(arg)).collect();
                self.client(name).identities = identities;
            }
            // create /a hello            mode: ephemeral, container, ttl=100; sequential;
            // acl=world:anyone:r; data `null` delete /a                  version=3 set /a hello
            // version=3 setacl /a world:anyone:r   version=3 deltree /a                 limit=10
            // multi check /a ; create /b x ; delete /c      steps: the above, and createifabsent,
            // deleteif /a 7 (mzxid),
            //                            check /a, checkabsent /a, guard /a 7 (czxid), raise /a 7 (counter)
            // txn version /a 3 ; absent /b ? create /b x : set /a y     comparisons: exists,
            // absent, version, mzxid,
            //                            czxid, data, kids; a branch may be empty
            // close                      ends the session before any of them: seq=3 gen=1 acked=2
            // (`write seq=3 create /a`) where they are not the next and current
            "create" | "delete" | "set" | "setacl" | "deltree" | "multi" | "txn" | "close" => {
                self.write(name, &Args::parse(""), line);
            }
            "write" => {
                let known =
                    |arg: &&str| ["seq=", "gen=", "acked="].iter().any(|key| arg.starts_with(key));
                let count = rest.split(' ').take_while(known).count();
                let at = rest.split_inclusive(' ').take(count).map(str::len).sum();
                let (numbers, line) = rest.split_at(at);
                self.write(name, &Args::parse(numbers), line);
            }
            // repeat 500 set /a x        the same write this many times, with the output of the
            // last one only
            "repeat" => {
                let (count, line) = rest.split_once(' ').expect("repeat COUNT WRITE");
                for _ in 1..number::<u64>(count) {
                    let caller = self.caller(name, &Args::parse(""));
                    let command = Command {
                        stamp: self.stamp,
                        body: Body::Write { caller, write: write(line) },
                    };
                    self.state.apply(
                        self.state.last_zxid().next(),
                        self.term,
                        &command,
                        &NoRecipes,
                    );
                }

                self.write(name, &Args::parse(""), line);
            }
            // expire                     ends the session, as the leader does after a timeout;
            // term=, gen= wrong ones
            "expire" => {
                let Client { session, generation, .. } = self.clients[name];
                let generation = args.number("gen").unwrap_or(generation);
                let term = args.number("term").unwrap_or(self.term);
                let applied =
                    self.apply(Body::Expire { term, sessions: vec![(session, generation)] });
                self.print_effects(&applied);
            }
            // kill                       ends the session as an operator does
            "kill" => {
                let session = self.clients[name].session;
                let applied = self.apply(Body::Kill { session, origin: Origin::default() });
                self.print_effects(&applied);
            }
            // tick 100                   advances the replicated time by this many ms
            "tick" => {
                self.stamp.tick_ms += number::<u64>(&args.arg(0));
                let applied = self.apply(Body::Tick);
                self.print_effects(&applied);
            }
            // wall 5000                  the wall clock of the next entries, ms
            "wall" => self.stamp.wall_ms = number(&args.arg(0)),
            // term 2                     the term of the next entries
            "term" => self.term = number(&args.arg(0)),
            // reap /a /b                 removes these if they are due, as the sweep does; by
            // default what `due` lists
            "reap" => {
                let paths = match args.plain[..] {
                    [] => self.state.due(usize::MAX),
                    ref paths => paths.iter().map(|path| expand(path)).collect(),
                };
                let applied = self.apply(Body::Reap(paths));
                self.print_effects(&applied);
            }
            // due                        containers and TTL znodes that the sweep would find
            "due" => {
                let due = self.state.due(usize::MAX).join(" ");
                self.print(format!("due: {due}"));
            }
            // feature 2                  raises the feature level
            "feature" => {
                let applied = self.apply(Body::SetFeature {
                    level: number(&args.arg(0)),
                    origin: Origin::default(),
                });
                self.print_effects(&applied);
            }
            // skip 5                     this many entries without a command
            "skip" => {
                let to = self.state.last_zxid().0 + number::<u64>(&args.arg(0));
                self.state.skip(Zxid(to));
            }
            // get /a, exists /a, getacl /a, ephemerals /, count /a, quota /a, whoami, sync
            // ls /a                      after=x limit=2 prefix=y, with `stat` and `data`
            // multiread get /a ; ls /b
            "get" | "exists" | "getacl" | "ephemerals" | "count" | "quota" | "whoami" | "sync"
            | "ls" | "multiread" => {
                let client = self.clients.get(name);
                let subject = Subject {
                    session: client.map(|client| client.session),
                    identities: client
                        .map_or(Arc::default(), |client| client.identities.clone().into()),
                };
                let lines = match self.state.view().query(&subject, &read(line)) {
                    Ok(answer) => show_answer(&answer),
                    Err(refusal) => vec![show_refusal(&refusal)],
                };
                lines.iter().for_each(|line| self.print(line));
            }
            // watch 1.0 data /a          connection 1, watch 0; data, children, persistent,
            // recursive; `acls` for
            //                            AclChanged; since= a zxid, else now; as whom: the identities of the client
            "watch" => {
                let (mode, kind) = match args.arg(1).as_str() {
                    "data" => (WatchMode::OneShot, WatchKind::Data),
                    "children" => (WatchMode::OneShot, WatchKind::Children),
                    "persistent" => (WatchMode::Persistent, WatchKind::Data),
                    "recursive" => (WatchMode::PersistentRecursive, WatchKind::Data),
                    other => panic!("no watch is {other:?}"),
                };
                let since = args.number("since").map_or(self.state.last_zxid(), Zxid);
                let path = args.arg(2).into();
                let request =
                    WatchRequest { path, mode, kind, acl_events: args.flag("acls"), since };
                let identities = self
                    .clients
                    .get(name)
                    .map_or(Arc::default(), |client| client.identities.clone().into());

                self.watches.add(
                    watcher(&args.arg(0)),
                    request,
                    &Subject { session: None, identities },
                );
            }
            // unwatch 1.0 | unwatch 1    removes a watcher, or all of a connection
            "unwatch" => match args.arg(0).as_str() {
                id if id.contains('.') => {
                    let was = self.watches.remove(watcher(id));
                    self.print(if was { "gone" } else { "NoWatcher" });
                }
                all => self.watches.remove_connection(number(all)),
            },
            // watches                    how many there are, and the hottest paths
            "watches" => {
                let counts = format!("{:?}", self.watches.counts());
                let hottest: Vec<_> = self
                    .watches
                    .hottest(3)
                    .iter()
                    .map(|(path, count)| format!("{path} {count}"))
                    .collect();
                self.print(counts);
                self.print(format!("hottest: {}", hottest.join(", ")));
            }
            // history after=5            the horizon, and the first changes above a zxid
            "history" => {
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
                        self.print(format!(
                            "{}.{} {}",
                            change.zxid,
                            change.index,
                            show_change(change)
                        ));
                    }
                    let left = history.after(after).skip(SHOWN_CHANGES).count();
                    if left > 0 {
                        self.print(format!("and {left} more"));
                    }
                }
            }
            // recorded 3                 what is kept of the answer to the client's write 3
            "recorded" => {
                let verdict = self.state.recorded(self.clients[name].session, number(&args.arg(0)));
                match verdict {
                    Some(verdict) => self.print_verdict(&verdict),
                    None => self.print("nothing"),
                }
            }
            // session                    what is known of the client's session
            "session" => match self.state.session(self.clients[name].session) {
                Some(session) => {
                    let (count, _) = session.recorded();
                    let line = format!(
                        "generation {}, node {}, last seq {}, acked {}, {count} answers",
                        session.generation, session.node, session.last_seq, session.acked
                    );
                    self.print(line);
                }
                None => self.print("none"),
            },
            // force /a created=2147483647 version=2147483647      puts counters near their end
            "force" => {
                let created = args.number("created");
                let version = args.number("version");
                let done = self.state.force(&args.arg(0), created, version);
                assert!(done, "no such znode");
            }
            // snapshot                   writes a snapshot and continues with the state read from
            // it
            "snapshot" => {
                let mut bytes = Vec::new();
                snapshot::write(&self.state, b"", &mut bytes, &mut |_| {}).expect("memory");
                let (state, _, _) = snapshot::read(&mut bytes.as_slice()).expect("just written");
                let same = state.digest() == self.state.digest();
                self.state = state;
                self.print(if same { "same digest" } else { "another digest" });
            }
            other => panic!("no such command: {other:?}"),
        }

        self.state.invariants().unwrap_or_else(|wrong| panic!("after {line:?}: {wrong}"));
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
                    format!("opened {session}, generation {generation}, timeout {timeout_ms} ms, last seq {last_seq}")
                }
                OriginReply::Attached { session, generation, timeout_ms, last_seq } => {
                    format!("attached {session}, generation {generation}, timeout {timeout_ms} ms, last seq {last_seq}")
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

        for news in &applied.sessions {
            self.print(match news {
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

fn watcher(text: &str) -> WatcherId {
    let (connection, watch) = text.split_once('.').expect("CONNECTION.WATCH");
    WatcherId { connection: number(connection), watch: number(watch) }
}

fn create(args: &Args<'_>) -> Create {
    let mode = match args.number("ttl") {
        Some(ms) => CreateMode::Ttl(ms),
        None if args.flag("ephemeral") => CreateMode::Ephemeral,
        None if args.flag("container") => CreateMode::Container,
        None => CreateMode::Persistent,
    };
    let value =
        args.plain.get(1).filter(|arg| !["ephemeral", "container", "sequential"].contains(arg));
    Create {
        path: args.arg(0),
        data: data(value.unwrap_or(&"x")),
        acl: args.keyed.get("acl").map_or_else(Acl::open, |text| acl(text)),
        mode,
        sequential: args.flag("sequential"),
    }
}

fn steps(text: &str) -> Vec<Step> {
    text.split(" ; ").map(str::trim).filter(|step| !step.is_empty()).map(step).collect()
}

fn step(text: &str) -> Step {
    let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
    let args = Args::parse(rest);
    let version = args.number("version").unwrap_or(-1);
    match verb {
        "create" => Step::Create(create(&args)),
        "createifabsent" => Step::CreateIfAbsent(create(&args)),
        "delete" => Step::Delete { path: args.arg(0), version },
        "deleteif" => {
            Step::DeleteIfUnchanged { path: args.arg(0), mzxid: Zxid(number(&args.arg(1))) }
        }
        "set" => Step::Set { path: args.arg(0), data: data(args.plain[1]), version },
        "check" => Step::Check { path: args.arg(0), version },
        "checkabsent" => Step::CheckAbsent { path: args.arg(0) },
        "guard" => Step::Guard { path: args.arg(0), token: Zxid(number(&args.arg(1))) },
        "raise" => Step::RaiseCounter { path: args.arg(0), created: number(&args.arg(1)) },
        other => panic!("no such step: {other:?}"),
    }
}

fn compare(text: &str) -> Compare {
    let args = Args::parse(text);
    let path = args.arg(1);
    match args.plain[0] {
        "exists" => Compare::Exists(path),
        "absent" => Compare::Absent(path),
        "version" => Compare::Version(path, number(&args.arg(2))),
        "mzxid" => Compare::Mzxid(path, Zxid(number(&args.arg(2)))),
        "czxid" => Compare::Czxid(path, Zxid(number(&args.arg(2)))),
        "data" => Compare::Data(path, Bytes::from(args.arg(2))),
        "kids" => Compare::NumChildren(path, number(&args.arg(2))),
        other => panic!("no such comparison: {other:?}"),
    }
}

fn write(line: &str) -> Write {
    let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
    let args = Args::parse(rest);
    let version = args.number("version").unwrap_or(-1);

    match verb {
        "create" => Write::Create(create(&args)),
        "delete" => Write::Delete { path: args.arg(0), version },
        "set" => Write::Set { path: args.arg(0), data: data(args.plain[1]), version },
        "setacl" => Write::SetAcl { path: args.arg(0), acl: acl(args.plain[1]), version },
        "deltree" => {
            Write::DeleteTree { path: args.arg(0), limit: args.number("limit").unwrap_or(10_000) }
        }
        // `multi 3 check /` repeats one step
        "multi" => {
            match rest.split_once(' ').and_then(|(count, text)| Some((count.parse().ok()?, text))) {
                Some((count, text)) => Write::Multi(vec![step(text); count]),
                None => Write::Multi(steps(rest)),
            }
        }
        "txn" => {
            let (compares, branches) = rest.split_once('?').expect("txn COMPARE ? STEPS : STEPS");
            let (then, or_else) = branches.split_once(" :").unwrap_or((branches, ""));
            let compares = compares.split(" ; ").map(str::trim).filter(|text| !text.is_empty());
            Write::Txn {
                compare: compares.map(compare).collect(),
                then: steps(then),
                or_else: steps(or_else),
            }
        }
        "close" => Write::CloseSession,
        other => panic!("no such write: {other:?}"),
    }
}

fn read(line: &str) -> Read {
    let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
    let args = Args::parse(rest);

    match verb {
        "get" => Read::Get(args.arg(0)),
        "exists" => Read::Exists(args.arg(0)),
        "getacl" => Read::GetAcl(args.arg(0)),
        "ephemerals" => Read::Ephemerals(args.arg(0)),
        "count" => Read::CountDescendants(args.arg(0)),
        "quota" => Read::Quota(args.arg(0)),
        "whoami" => Read::WhoAmI,
        "sync" => Read::Sync,
        "multiread" => {
            Read::Multi(rest.split(" ; ").filter(|text| !text.is_empty()).map(read).collect())
        }
        "ls" => Read::Children(ListChildren {
            path: args.arg(0),
            after: args.keyed.get("after").map(|text| expand(text)),
            limit: args.number("limit").unwrap_or(0),
            prefix: args.keyed.get("prefix").map(|text| expand(text)),
            with_stat: args.flag("stat"),
            with_data: args.flag("data"),
        }),
        other => panic!("no such read: {other:?}"),
    }
}

fn show_answer(answer: &Answer) -> Vec<String> {
    match answer {
        Answer::Node { data, stat } => vec![format!("{} {}", show_data(data), show_stat(stat))],
        Answer::Exists(Some(stat)) => vec![show_stat(stat)],
        Answer::Exists(None) => vec!["absent".into()],
        Answer::Children { entries, stat, more } => {
            let mut lines = vec![format!(
                "{} children{} {}",
                entries.len(),
                if *more { ", more" } else { "" },
                show_stat(stat)
            )];
            for entry in entries {
                let stat = entry
                    .stat
                    .as_ref()
                    .map(|stat| format!(" {}", show_stat(stat)))
                    .unwrap_or_default();
                let data = entry
                    .data
                    .as_ref()
                    .map(|data| format!(" {}", show_data(&Some(data.clone()))))
                    .unwrap_or_default();
                lines.push(format!("- {}{data}{stat}", show(&entry.name)));
            }

            lines
        }
        Answer::Acl { acl, stat } => vec![format!("{} {}", show_acl(acl), show_stat(stat))],
        Answer::Ephemerals(paths) => vec![format!("ephemerals: {}", paths.join(" "))],
        Answer::Count(count) => vec![format!("{count} below")],
        Answer::Quota {
            count,
            bytes,
            count_limit,
            bytes_limit,
            count_hard_limit,
            bytes_hard_limit,
        } => vec![format!(
            "count {count} of {count_limit} (hard {count_hard_limit}), bytes {bytes} of {bytes_limit} (hard {bytes_hard_limit})"
        )],
        Answer::Multi(all) => all
            .iter()
            .flat_map(|result| match result {
                Ok(answer) => show_answer(answer),
                Err(refusal) => vec![show_refusal(refusal)],
            })
            .collect(),
        Answer::WhoAmI(identities) => {
            vec![format!(
                "I am: {}",
                identities.iter().map(Identity::to_string).collect::<Vec<_>>().join(" ")
            )]
        }
        Answer::Synced => vec!["synced".into()],
        Answer::Queried(answer) => vec![format!("{answer:?}")],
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
    assert!(all.len() >= FEWEST_SCRIPTS, "only {} scripts found", all.len());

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
