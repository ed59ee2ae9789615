//! The loads over ZooKeeper's protocol. Each connection has one buffer per direction and a queue of
//! open requests, but no task or timer per request, so that the client costs little.
//!
//! Each connection always has the same number of open requests: every read of the socket takes all
//! replies that have arrived, and the next write sends as many new requests. Replies are matched by
//! order and xid. After a lost connection, or `--timeout` without a reply, its open requests count
//! as failed, and the client connects to the next server with the same session. Not here: decoding
//! of records that aren't used.

use std::{
    cell::RefCell,
    collections::VecDeque,
    io,
    time::{Duration, Instant},
};

use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream::FuturesUnordered};
use quorate_cli::{
    Globals, block_on, connect,
    exit::{Exit, Failure, Outcome},
};
use quorate_jute::{
    Request,
    codes::{add_watch, create, op, xid},
    put,
};
use quorate_model::{Acl, path};
use tokio::time::{sleep, timeout};

use super::{
    Args, Load, contend, hosts,
    pace::Pace,
    run::{CONNECTS_AT_ONCE, Part, Phase, REPLY_TIMEOUT, Run, Tally, until},
};
use crate::zookeeper::{Client, Connection, Session, Target, error_text};

/// Requested session timeout, in ms. It is longer than any pause of a server under load.
const SESSION_TIMEOUT_MS: i32 = 30_000;

/// The same for the load `hold`: its first session sends nothing until the last one is open.
const HELD_TIMEOUT_MS: i32 = 300_000;

/// Number of deletes in one multi.
const DELETES: usize = 100;

/// Runs a load.
///
/// Errors: Usage without a target; Unreachable.
pub(super) fn run(globals: &Globals, args: &Args) -> Outcome<Tally> {
    let target = args.target.as_deref().ok_or_else(|| {
        Failure::usage("ZooKeeper's protocol needs --target HOST:PORT, several servers with commas")
    })?;
    let mut target = Target::parse(target)?;
    target.hosts = hosts::reachable(globals, &target.hosts)?;

    // Ten thousand connections need more files than the usual limit of a thousand.
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit { current: limit.maximum, ..limit };
    // If the limit can't be raised, connecting fails with a clear error.
    let _ = rustix::process::setrlimit(rustix::process::Resource::Nofile, raised);

    let root = path::join(&target.root, &format!("bench-{}", std::process::id()));
    let mut run = Run::new(args, &target.hosts, root);
    run.silence_limit = globals.timeout();
    let run = &run;
    block_on(prepare(globals, &target, run))?;
    let tally = run.measure(|part| block_on(work(run, part)));
    hosts::clean_up(globals, run, async |host| {
        let at_host = Target { hosts: vec![run.host(host).to_owned()], ..target.clone() };
        clean_up(globals, &at_host, &run.root).await
    });
    tally
}

async fn admin(globals: &Globals, target: &Target) -> Outcome<Client> {
    let credentials = connect::credentials(globals)?;
    Client::connect(
        target.clone(),
        credentials,
        globals.timeout().max(REPLY_TIMEOUT),
        globals.timeout(),
    )
    .await
}

/// Creates the znodes that all connections share.
async fn prepare(globals: &Globals, target: &Target, run: &Run<'_>) -> Outcome {
    let mut client = admin(globals, target).await?;
    let mut paths = vec![run.root.clone()];
    match run.args.load {
        Load::Create => paths.extend((0..run.args.parents).map(|number| run.parent(number.into()))),
        Load::Watch => paths.push(run.watched()),
        Load::Lock => {
            paths.extend((0..run.args.keys as usize).map(|number| contend::folder(run, number)))
        }
        Load::Put | Load::Get | Load::Mixed | Load::Session | Load::Hold => {}
        // These loads were refused earlier.
        Load::Elect | Load::Queue | Load::Call => {}
    }
    let requests: Vec<Request> = paths.iter().map(|path| create_request(path, &run.data)).collect();
    for (path, answer) in paths.iter().zip(client.request(&requests).await?) {
        answer.map_err(|error| Failure::failed(format!("{path}: {}", error_text(error))))?;
    }
    client.close().await;
    Ok(())
}

fn create_request(path: &str, data: &Bytes) -> Request {
    Request::Create(quorate_jute::CreateRequest {
        path: path.to_owned(),
        data: Some(data.clone()),
        acl: Acl::open(),
        flags: create::PERSISTENT,
        ttl_ms: 0,
    })
}

/// Deletes all created znodes, children first.
async fn clean_up(globals: &Globals, target: &Target, root: &str) -> Outcome {
    let mut client = admin(globals, target).await?;
    let mut paths = vec![root.to_owned()];
    let mut from = 0;
    while from < paths.len() {
        let to = paths.len().min(from + 1000);
        let requests: Vec<Request> = paths[from..to]
            .iter()
            .map(|path| Request::GetChildren { path: path.clone(), watch: false })
            .collect();
        let answers = client.request(&requests).await?;
        for (at, answer) in answers.into_iter().enumerate() {
            if let Ok(quorate_jute::Response::Names(names)) = answer {
                let parent = paths[from + at].clone();
                paths.extend(names.iter().map(|name| path::join(&parent, name)));
            }
        }
        from = to;
    }

    paths.reverse();
    let deletes: Vec<Request> = paths
        .chunks(DELETES)
        .map(|some| {
            Request::Multi(
                some.iter()
                    .map(|path| Request::Delete { path: path.clone(), version: -1 })
                    .collect(),
            )
        })
        .collect();
    for some in deletes.chunks(16) {
        client.request(some).await?;
    }

    client.close().await;
    Ok(())
}

/// Runs one thread: opens its connections and runs their loops.
async fn work(run: &Run<'_>, mut part: Part) -> Outcome<Tally> {
    let tally = RefCell::new(Tally::new()?);
    let args = run.args;
    let mine = part.connections(args);
    if args.load == Load::Session {
        part.begin().await;
        let loops: FuturesUnordered<_> = mine
            .flat_map(|client| std::iter::repeat_n(client, args.outstanding as usize))
            .map(|client| sessions(run, client, &tally))
            .collect();
        loops.count().await;
        return Ok(tally.into_inner());
    }

    if args.load == Load::Lock {
        let opening = mine
            .map(|number| async move { Ok((number, contend::connect(run.hosts, number).await?)) });
        let opened: Vec<_> =
            futures::stream::iter(opening).buffered(CONNECTS_AT_ONCE).collect().await;
        let mut contenders = opened.into_iter().collect::<Outcome<Vec<_>>>()?;
        part.begin().await;
        let loops: FuturesUnordered<_> = contenders
            .iter_mut()
            .map(|(number, client)| contend::run(run, *number, client, &tally))
            .collect();
        loops.count().await;
        let closing: FuturesUnordered<_> = contenders
            .into_iter()
            .map(|(_, client)| timeout(REPLY_TIMEOUT, client.close()))
            .collect();
        closing.count().await;
        return Ok(tally.into_inner());
    }

    let opening = mine.map(|client| LoadClient::open(run, client, &tally));
    let opened: Vec<Outcome<LoadClient<'_>>> =
        futures::stream::iter(opening).buffered(CONNECTS_AT_ONCE).collect().await;
    let mut clients = opened.into_iter().collect::<Outcome<Vec<_>>>()?;
    let writer = match args.load {
        Load::Watch if part.is_writer() => Some(LoadClient::connect(run, 0, &tally).await?),
        _ => None,
    };

    part.begin().await;
    let timed_out = async {
        until(&mut part.phase, Phase::Over).await;
        // Sessions that are only held have no open requests to wait for.
        sleep(if args.load == Load::Hold { Duration::ZERO } else { REPLY_TIMEOUT }).await;
    };
    {
        let loops: FuturesUnordered<_> = clients.iter_mut().map(LoadClient::run).collect();
        let writing = async {
            if let Some(mut writer) = writer {
                writer.drive().await;
                // The result doesn't matter: the server closes the session after its timeout.
                let _ = timeout(REPLY_TIMEOUT, writer.close()).await;
            }
        };
        tokio::select! {
            _ = async { tokio::join!(loops.count(), writing) } => {}
            () = timed_out => {}
        }
    }

    clients.iter().for_each(LoadClient::count_missing);
    // Requests may still be open here. If a session can't be closed, the server closes it after its
    // timeout.
    let closing: FuturesUnordered<_> =
        clients.iter_mut().map(|client| timeout(REPLY_TIMEOUT, client.close())).collect();
    closing.count().await;
    Ok(tally.into_inner())
}

/// Opens and closes sessions.
async fn sessions(run: &Run<'_>, number: usize, tally: &RefCell<Tally>) {
    while run.next() {
        let started = Instant::now();
        let done = timeout(REPLY_TIMEOUT, async {
            let mut session = Session { timeout_ms: SESSION_TIMEOUT_MS, ..Session::default() };
            let mut connection = Connection::open(run.host(number), &mut session).await?;
            connection.push(1, op::CLOSE_SESSION, |_| {});
            loop {
                connection.exchange().await?;
                if connection.take_header()?.is_some() {
                    return Ok::<(), io::Error>(());
                }
            }
        });
        let done = done.await.unwrap_or_else(|timed_out| Err(timed_out.into()));
        run.record(done, started, tally);
    }
}

/// An open request.
struct Sent {
    xid: i32,
    at: Instant,
    /// Whether the request is an operation of its own. The sync before a read is a part of that
    /// read.
    counts: bool,
}

/// A connection with its open requests.
struct LoadClient<'a> {
    run: &'a Run<'a>,
    tally: &'a RefCell<Tally>,
    number: usize,
    host: usize,
    session: Session,
    connection: Connection,
    /// The znodes that the open requests read and set.
    slots: Vec<String>,
    sent: VecDeque<Sent>,
    xid: i32,
    turn: usize,
    /// The error code of the sync that precedes the next read; 0 if it succeeded.
    sync_error: i32,
    /// Number of received events.
    events_received: usize,
    pace: Option<Pace>,
}

impl<'a> LoadClient<'a> {
    /// Connects with a new session.
    async fn connect(run: &'a Run<'a>, number: usize, tally: &'a RefCell<Tally>) -> Outcome<Self> {
        let host = number % run.hosts.len();
        let timeout_ms =
            if run.args.load == Load::Hold { HELD_TIMEOUT_MS } else { SESSION_TIMEOUT_MS };
        let mut session = Session { timeout_ms, ..Session::default() };

        let named = |error: io::Error| {
            Failure::new(
                Exit::Unreachable,
                format!("{}: connection {number}: {error}", run.hosts[host]),
            )
        };
        let opened = timeout(3 * REPLY_TIMEOUT, Connection::open(&run.hosts[host], &mut session));
        let connection =
            opened.await.unwrap_or_else(|timed_out| Err(timed_out.into())).map_err(named)?;

        let sent = VecDeque::new();
        let slots = Vec::new();
        Ok(Self {
            run,
            tally,
            number,
            host,
            session,
            connection,
            slots,
            sent,
            xid: 0,
            turn: 0,
            sync_error: 0,
            events_received: 0,
            pace: Pace::of(run.args, number),
        })
    }

    /// Connects, and creates the znodes or sets the watches of the connection.
    async fn open(run: &'a Run<'a>, number: usize, tally: &'a RefCell<Tally>) -> Outcome<Self> {
        let started = Instant::now();
        let mut client = Self::connect(run, number, tally).await?;
        let args = run.args;
        match args.load {
            Load::Put | Load::Get | Load::Mixed => {
                client.slots = (0..args.outstanding).map(|slot| run.slot(number, slot)).collect();
                for slot in 0..client.slots.len() {
                    let path = client.slots[slot].clone();
                    client.push(op::CREATE, started, true, |out| {
                        create_record(out, &path, &run.data)
                    });
                }
            }
            Load::Watch => client.push(op::ADD_WATCH, started, true, |out| {
                put::text(out, &run.watched());
                out.put_i32(add_watch::PERSISTENT);
            }),
            Load::Hold => {
                tally.borrow_mut().succeeded(started, Instant::now());
                for watch in 0..args.watches {
                    let name = (number as u64 * u64::from(args.watches) + u64::from(watch))
                        % u64::from(args.parents);
                    let path = format!("{}/{name}", run.root);
                    client.push(op::EXISTS, Instant::now(), true, |out| {
                        put::text(out, &path);
                        put::bool(out, true);
                    });
                }
            }
            Load::Create | Load::Session | Load::Lock | Load::Elect | Load::Queue | Load::Call => {}
        }

        let prepared = timeout(3 * REPLY_TIMEOUT, async {
            while !client.sent.is_empty() {
                client.connection.exchange().await?;
                while let Some(header) = client.connection.take_header()? {
                    let sent = client.expected(header.xid)?;
                    // A watch also works if its znode doesn't exist yet.
                    if header.error != 0 && args.load != Load::Hold {
                        return Err(io::Error::other(error_text(header.error)));
                    }
                    if args.load == Load::Hold {
                        tally.borrow_mut().succeeded(sent.at, Instant::now());
                    }
                }
            }
            Ok(())
        });
        prepared.await.unwrap_or_else(|timed_out| Err(timed_out.into())).map_err(|error| {
            Failure::failed(format!(
                "{}: connection {number} cannot be prepared: {error}",
                run.hosts[client.host]
            ))
        })?;

        Ok(client)
    }

    fn push(&mut self, op: i32, at: Instant, counts: bool, body: impl FnOnce(&mut BytesMut)) {
        self.xid = if self.xid == i32::MAX { 1 } else { self.xid + 1 };
        self.connection.push(self.xid, op, body);
        self.sent.push_back(Sent { xid: self.xid, at, counts });
    }

    /// Returns the request for this reply: the oldest open one.
    fn expected(&mut self, xid: i32) -> io::Result<Sent> {
        let sent = self.sent.pop_front().filter(|sent| sent.xid == xid);
        sent.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, format!("xid {xid} comes out of order"))
        })
    }

    async fn run(&mut self) {
        match self.run.args.load {
            Load::Watch => self.listen().await,
            Load::Hold => self.keep_alive().await,
            _ => self.drive().await,
        }
    }

    /// Sends requests until the run ends. Reconnects after a lost connection.
    async fn drive(&mut self) {
        while let Err(error) = self.keep_requests_open().await {
            if self.run.measuring() {
                let mut tally = self.tally.borrow_mut();
                self.sent.iter().filter(|sent| sent.counts).for_each(|_| tally.failed(&error));
            }
            self.sent.clear();
            if !self.reconnect().await {
                return;
            }
        }
    }

    /// Connects to the next server with the same session. Returns `false` when the run has ended.
    async fn reconnect(&mut self) -> bool {
        while self.run.running() {
            self.host = (self.host + 1) % self.run.hosts.len();
            // ZooKeeper's own client has the same proportion with three servers.
            let limit = self.run.silence_limit / 2;
            let opening = Connection::open(&self.run.hosts[self.host], &mut self.session);
            match timeout(limit, opening).await {
                Ok(Ok(connection)) => {
                    self.connection = connection;
                    return true;
                }
                Ok(Err(error)) if error.kind() == io::ErrorKind::NotConnected => {
                    self.session.id = 0
                }
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
        false
    }

    async fn keep_requests_open(&mut self) -> io::Result<()> {
        while let Some(pace) = self.pace.as_mut().filter(|_| self.run.next()) {
            let started = pace.wait().await;
            self.send_request(started);
            self.wait_for_replies().await?;
        }

        let now = Instant::now();
        for _ in 0..self.run.args.outstanding {
            if self.sends_more() {
                self.send_request(now);
            }
        }
        self.wait_for_replies().await
    }

    /// Exchanges requests and replies until no request is open.
    async fn wait_for_replies(&mut self) -> io::Result<()> {
        while !self.sent.is_empty() {
            timeout(self.run.silence_limit, self.connection.exchange()).await??;
            self.take_replies(Instant::now())?;
        }
        Ok(())
    }

    /// Reads all replies that have arrived, and sends a new request for each.
    fn take_replies(&mut self, now: Instant) -> io::Result<()> {
        let measuring = self.run.measuring();
        let mut counted = 0;
        while let Some(header) = self.connection.take_header()? {
            if header.xid == xid::NOTIFICATION || header.xid == xid::PING {
                continue;
            }

            let sent = self.expected(header.xid)?;
            self.session.last_zxid = self.session.last_zxid.max(header.zxid);
            if !sent.counts {
                self.sync_error = header.error;
                continue;
            }

            if measuring {
                counted += 1;
                let mut tally = self.tally.borrow_mut();
                match if header.error == 0 { self.sync_error } else { header.error } {
                    // Setting a watched znode isn't an operation; its events are.
                    0 if self.run.args.load == Load::Watch => {}
                    0 => tally.succeeded(sent.at, now),
                    error => tally.failed(error_text(error)),
                }
            }

            self.sync_error = 0;
            if self.sends_more() {
                self.send_request(now);
            }
        }

        if counted > 0 && self.run.args.load != Load::Watch {
            self.run.count(counted);
        }
        Ok(())
    }

    /// Whether to send another request. Setting a watched znode isn't an operation, so it doesn't
    /// count towards `--count`. Under `--rate`, requests follow the schedule instead.
    fn sends_more(&self) -> bool {
        if self.pace.is_some() {
            return false;
        }
        if self.run.args.load == Load::Watch { self.run.running() } else { self.run.next() }
    }

    /// Sends the request for one operation.
    fn send_request(&mut self, now: Instant) {
        let run = self.run;
        let turn = self.turn;
        self.turn = turn.wrapping_add(1);
        match run.args.load {
            Load::Put => self.set(turn, now),
            Load::Mixed if turn % 10 == 9 => self.set(turn, now),
            Load::Get | Load::Mixed => self.get(turn, now),
            Load::Create => {
                let path = run.next_path();
                self.push(op::CREATE, now, true, |out| create_record(out, &path, &run.data));
            }
            Load::Watch => {
                run.set();
                self.push(op::SET_DATA, now, true, |out| {
                    set_record(out, &run.watched(), &run.data)
                });
            }
            Load::Session | Load::Hold | Load::Lock | Load::Elect | Load::Queue | Load::Call => {}
        }
    }

    fn set(&mut self, turn: usize, now: Instant) {
        let path = std::mem::take(&mut self.slots[turn % self.run.args.outstanding as usize]);
        let data = &self.run.data;
        self.push(op::SET_DATA, now, true, |out| set_record(out, &path, data));
        let slots = self.slots.len();
        self.slots[turn % slots] = path;
    }

    fn get(&mut self, turn: usize, now: Instant) {
        let at = turn % self.slots.len();
        let path = std::mem::take(&mut self.slots[at]);
        if self.run.args.linearizable {
            self.push(op::SYNC, now, false, |out| put::text(out, &path));
        }
        self.push(op::GET_DATA, now, true, |out| {
            put::text(out, &path);
            put::bool(out, false);
        });
        self.slots[at] = path;
    }

    /// Counts events. The n-th event belongs to the n-th set.
    async fn listen(&mut self) {
        loop {
            if !self.run.running() && self.events_received >= self.run.sets() {
                return;
            }
            // Short enough to notice the end of the run, and long enough to cost nothing.
            let Ok(exchanged) = timeout(
                self.ping_interval().min(Duration::from_secs(1)),
                self.connection.exchange(),
            )
            .await
            else {
                self.connection.push(xid::PING, op::PING, |_| {});
                continue;
            };
            if exchanged.and_then(|()| self.take_events()).is_err() {
                // The missing events of this connection count as failed.
                return;
            }
        }
    }

    fn take_events(&mut self) -> io::Result<()> {
        let before = self.events_received;
        while let Some(header) = self.connection.take_header()? {
            self.events_received += usize::from(header.xid == xid::NOTIFICATION);
        }
        let known = self.run.count_events(
            before,
            self.events_received - before,
            &mut self.tally.borrow_mut(),
        );
        if known { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }

    /// Keeps the session alive until the run ends.
    async fn keep_alive(&mut self) {
        self.connection.push(xid::PING, op::PING, |_| {});
        loop {
            match timeout(self.ping_interval(), self.connection.exchange()).await {
                Ok(Ok(())) => while let Ok(Some(_)) = self.connection.take_header() {},
                Ok(Err(error)) => return self.tally.borrow_mut().failed(error),
                Err(_) => self.connection.push(xid::PING, op::PING, |_| {}),
            }
        }
    }

    /// A third of the session timeout, the interval at which an idle session sends pings.
    fn ping_interval(&self) -> Duration {
        Duration::from_millis(u64::from(self.session.timeout_ms.unsigned_abs()) / 3)
    }

    /// Closes the session.
    async fn close(&mut self) -> io::Result<()> {
        self.push(op::CLOSE_SESSION, Instant::now(), false, |_| {});
        loop {
            self.connection.exchange().await?;
            while let Some(header) = self.connection.take_header()? {
                if header.xid == self.xid {
                    return Ok(());
                }
            }
        }
    }

    /// Counts missing events and replies as failed.
    fn count_missing(&self) {
        let missing = match self.run.args.load {
            Load::Watch => self.run.sets().saturating_sub(self.events_received),
            _ => self.sent.iter().filter(|sent| sent.counts).count(),
        };
        (0..missing).for_each(|_| {
            self.tally.borrow_mut().failed(format!("connection {}: no reply in time", self.number))
        });
    }
}

fn create_record(out: &mut BytesMut, path: &str, data: &[u8]) {
    put::text(out, path);
    put::buffer(out, Some(data));
    // The open ACL, encoded directly: building a list for each znode would cost an allocation.
    out.put_i32(1);
    out.put_i32(31);
    put::text(out, "world");
    put::text(out, "anyone");
    out.put_i32(create::PERSISTENT);
}

fn set_record(out: &mut BytesMut, path: &str, data: &[u8]) {
    put::text(out, path);
    put::buffer(out, Some(data));
    out.put_i32(-1);
}

#[cfg(test)]
mod tests {
    use quorate_jute::Reader;

    use super::*;

    #[test]
    fn records_written_by_hand_are_those_of_the_codec() {
        let mut out = BytesMut::new();
        create_record(&mut out, "/a", b"x");
        let frame = out.freeze();
        let read = Request::decode(op::CREATE, &mut Reader::new(&frame)).expect("a create");
        assert_eq!(read, create_request("/a", &Bytes::from_static(b"x")));
        let mut out = BytesMut::new();
        set_record(&mut out, "/a", b"x");
        let frame = out.freeze();
        let expected = Request::SetData {
            path: "/a".into(),
            data: Some(Bytes::from_static(b"x")),
            version: -1,
        };
        assert_eq!(Request::decode(op::SET_DATA, &mut Reader::new(&frame)), Ok(expected));
    }
}
