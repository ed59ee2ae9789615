//! Sends the same bytes to two servers in lock-step, and compares everything that they send.
//!
//! A [`Pair`] has, for every connection of a script, one socket to each server. Requests go to
//! both; what comes back is split into fields and compared at once, in order: replies, watch
//! events, the end of a connection. After each step every connection is fenced by a sync and a read
//! of the root, so that an event that a server sends too often, too late or to the wrong connection
//! is found at the step that caused it.
//!
//! Values that the servers choose themselves are related, never ignored. **Zxids** of changes (in
//! stats, events and replies to writes) must map in order (equal if equal, less if less). The zxid
//! in the header of any other reply shows how far the log has got. Quorate's log has entries that
//! ZooKeeper doesn't log (ticks, attachments), so this zxid must lie between the same two changes,
//! and never decrease. **Times** belong to the zxid of their change, on each side separately (same
//! change, same time; later change, no earlier time). **Sessions** map one to one. A **password**
//! is 16 bytes, and the tests use right and wrong ones.
//!
//! Every wait has a deadline. Not here: the requests (`tests/differential`), allowed differences.

mod compare;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    fmt::Write as _,
    io::{BufReader, ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use crate::{
    bytes::{Get, Put},
    reply::{Field, Shape, Value, fields},
    request::{self, Request},
};

/// Maximum time for a reply: it takes a millisecond, but longer on a machine that is busy with a
/// build.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The xid of a fence; scripts don't use it.
const FENCE: i32 = i32::MAX - 7;

/// Number of steps that a failure shows.
const SHOWN_STEPS: usize = 30;

/// Number of a connection in a script.
pub type Conn = usize;

/// Something that a server sent: a reply, an event, or the end of the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The kind: `reply to ...`, `event`, `connected`, `closed`.
    pub what: String,
    /// Its fields in order.
    pub fields: Vec<Field>,
}

impl Message {
    fn closed() -> Self {
        Self { what: "closed".into(), fields: Vec::new() }
    }

    /// Returns the error code of a reply.
    pub fn err(&self) -> i64 {
        self.int("err")
    }

    /// Returns a numeric field.
    pub fn int(&self, name: &str) -> i64 {
        match self.field(name) {
            Some(
                Value::Int(value)
                | Value::Zxid(value)
                | Value::Position(value)
                | Value::Session(value),
            ) => *value,
            other => panic!("{name} of {self:?} is {other:?}"),
        }
    }

    /// Returns a string field.
    pub fn text(&self, name: &str) -> &str {
        match self.field(name) {
            Some(Value::Text(Some(text))) => text,
            other => panic!("{name} of {self:?} is {other:?}"),
        }
    }

    /// Returns a field.
    pub fn field(&self, name: &str) -> Option<&Value> {
        self.fields.iter().find(|(field, _)| field == name).map(|(_, value)| value)
    }

    /// Whether the connection ended.
    pub fn is_closed(&self) -> bool {
        self.what == "closed"
    }
}

/// A session on both servers: its ids and passwords.
#[derive(Clone, Debug)]
pub struct Session {
    ids: [i64; 2],
    passwords: [Vec<u8>; 2],
}

impl Session {
    /// Returns a session that does not exist.
    #[must_use]
    pub fn with_other_ids(&self, id: i64) -> Self {
        Self { ids: [id; 2], passwords: self.passwords.clone() }
    }

    /// Returns the session with a wrong password.
    #[must_use]
    pub fn with_wrong_password(&self) -> Self {
        Self { ids: self.ids, passwords: [vec![7; 16], vec![7; 16]] }
    }
}

/// The parameters of a connect request.
#[derive(Clone, Debug)]
pub struct Hello {
    /// Protocol version; normally 0.
    pub protocol: i32,
    /// The last zxid that the client has seen, for each server.
    pub seen: [i64; 2],
    /// Requested session timeout, in ms.
    pub timeout: i32,
    /// The session to attach; `None` for a new one.
    pub session: Option<Session>,
    /// The last byte; `None` for clients that don't send it.
    pub read_only: Option<bool>,
}

impl Default for Hello {
    fn default() -> Self {
        Self { protocol: 0, seen: [0; 2], timeout: 30_000, session: None, read_only: Some(false) }
    }
}

impl Hello {
    fn bytes(&self, side: usize) -> Put {
        let put = Put::new().int(self.protocol).long(self.seen[side]).int(self.timeout);
        let put = match &self.session {
            None => put.long(0).data(Some(&[0; 16])),
            Some(session) => put.long(session.ids[side]).data(Some(&session.passwords[side])),
        };
        match self.read_only {
            None => put,
            Some(read_only) => put.byte(u8::from(read_only)),
        }
    }
}

/// A request without an answer yet.
#[derive(Clone, Debug)]
struct Open {
    xid: i32,
    shape: Shape,
    description: String,
    /// Whether it goes through the log.
    writes: bool,
}

/// One connection: a socket to each server.
#[derive(Debug)]
struct Link {
    sockets: [BufReader<TcpStream>; 2],
    /// Data to send before the next read: many small writes would cost more than the requests.
    unsent: [Vec<u8>; 2],
    next_xid: i32,
    /// The open requests, in the order in which they were sent.
    open: VecDeque<Open>,
    hello: Option<Hello>,
    session: Option<Session>,
    closed: bool,
    /// Whether the session was closed.
    ended: bool,
    /// Greatest zxid in a reply, for each server.
    seen: [i64; 2],
}

/// Two servers, the connections of one script, and the relation between their values.
#[derive(Debug)]
pub struct Pair {
    addresses: [SocketAddr; 2],
    links: Vec<Link>,
    zxids: BTreeMap<i64, i64>,
    /// For each position of the left log, the least and the greatest one of the right log.
    positions: BTreeMap<i64, (i64, i64)>,
    times: [BTreeMap<i64, i64>; 2],
    sessions: [HashMap<i64, i64>; 2],
    steps: VecDeque<String>,
    compared: u64,
    /// The connection that sent the last request.
    last: Conn,
    /// Whether runs of events are sorted before the comparison.
    unordered: bool,
}

impl Pair {
    /// Starts a script. `left` is the reference server.
    pub fn new(left: SocketAddr, right: SocketAddr) -> Self {
        Self {
            addresses: [left, right],
            links: Vec::new(),
            zxids: BTreeMap::new(),
            positions: BTreeMap::new(),
            times: [BTreeMap::new(), BTreeMap::new()],
            sessions: [HashMap::new(), HashMap::new()],
            steps: VecDeque::new(),
            compared: 0,
            last: 0,
            unordered: false,
        }
    }

    /// Returns how many replies, events and ends were compared.
    pub fn compared(&self) -> u64 {
        self.compared
    }

    /// Opens sockets without sending anything.
    pub fn dial(&mut self) -> Conn {
        let sockets = self.addresses.map(|address| {
            let socket = TcpStream::connect(address).expect("a server listens");
            socket.set_nodelay(true).expect("a socket takes it");
            socket.set_read_timeout(Some(TIMEOUT)).expect("a socket takes it");
            BufReader::new(socket)
        });
        self.links.push(Link {
            sockets,
            unsent: [Vec::new(), Vec::new()],
            next_xid: 1,
            open: VecDeque::new(),
            hello: None,
            session: None,
            closed: false,
            ended: false,
            seen: [0; 2],
        });
        self.links.len() - 1
    }

    /// Opens a connection with a new session.
    pub fn open(&mut self) -> Conn {
        let conn = self.connect(&Hello::default());
        assert!(!self.links[conn].closed, "a new session is refused{}", self.transcript());
        conn
    }

    /// Opens a connection and reads the answer to the connect request.
    pub fn connect(&mut self, hello: &Hello) -> Conn {
        let conn = self.dial();
        self.step(format!("{conn}: connect {hello:?}"));
        self.hello(conn, hello);
        self.read_until(conn, |message| message.what == "connected");
        self.settle();
        conn
    }

    /// Sends a connect request on a dialled connection, without waiting.
    pub fn hello(&mut self, conn: Conn, hello: &Hello) {
        for side in 0..2 {
            self.write(conn, side, &hello.bytes(side).frame());
        }
        self.links[conn].hello = Some(hello.clone());
    }

    /// Returns the session of a connection.
    pub fn session(&self, conn: Conn) -> Session {
        self.links[conn].session.clone().expect("the connection has a session")
    }

    /// Returns the greatest zxids that a connection has seen, for each server.
    pub fn seen(&self, conn: Conn) -> [i64; 2] {
        self.links[conn].seen
    }

    /// Whether the servers have closed this connection.
    pub fn is_closed(&self, conn: Conn) -> bool {
        self.links[conn].closed
    }

    /// Sends bytes unchanged.
    pub fn send_raw(&mut self, conn: Conn, bytes: &[u8]) {
        self.step(format!("{conn}: {} bytes as they are", bytes.len()));
        for side in 0..2 {
            self.write(conn, side, bytes);
        }
        self.flush(conn);
    }

    /// Sends a request without waiting.
    pub fn send(&mut self, conn: Conn, request: &Request) {
        let link = &mut self.links[conn];
        let xid = request.xid.unwrap_or(link.next_xid);
        if request.xid.is_none() {
            link.next_xid += 1;
        }
        link.open.push_back(Open {
            xid,
            shape: request.shape,
            description: request.description.clone(),
            writes: request.writes(),
        });
        self.step(format!("{conn}: {}", request.description));
        self.write_request(conn, xid, request);
    }

    fn write_request(&mut self, conn: Conn, xid: i32, request: &Request) {
        self.last = conn;
        for side in 0..2 {
            let frame = Put::new().int(xid).int(request.op).raw(&request.bodies[side].0).frame();
            self.write(conn, side, &frame);
        }
    }

    /// Sends a request, settles, and returns the left server's reply (or the end of the
    /// connection).
    pub fn call(&mut self, conn: Conn, request: &Request) -> Message {
        self.send(conn, request);
        let what = format!("reply to {}", request.description);
        let messages = self.settle_from(conn);
        messages
            .iter()
            .rev()
            .find(|message| message.what == what || message.is_closed())
            .cloned()
            .unwrap_or_else(|| panic!("no reply to {}{}", request.description, self.transcript()))
    }

    /// Sends a request that ends the connection. Compares everything until both servers have closed
    /// it, and returns what the left one sent.
    pub fn call_to_end(&mut self, conn: Conn, request: &Request) -> Vec<Message> {
        // Without a fence: if a server closes with unread data, the bytes that it has sent may be
        // lost.
        self.send(conn, request);
        let messages = self.read_until(conn, Message::is_closed);
        self.settle();
        messages
    }

    /// Closes the session.
    pub fn close(&mut self, conn: Conn) {
        let messages = self.call_to_end(conn, &request::close_session());
        assert!(
            messages.iter().any(|message| message.what == "reply to closeSession"),
            "{messages:?}{}",
            self.transcript()
        );
        self.links[conn].ended = true;
    }

    /// Closes the session. The resulting events are compared as a set, because ZooKeeper deletes
    /// the ephemerals of a session in the order of a hash table.
    pub fn close_unordered(&mut self, conn: Conn) {
        self.unordered = true;
        self.close(conn);
        self.unordered = false;
    }

    /// Adds a line to the steps that a failure shows.
    pub fn note(&mut self, line: &str) {
        self.step(line.to_owned());
    }

    /// Sends a request and requires this error code of both servers.
    pub fn expect(&mut self, conn: Conn, request: &Request, err: i64) -> Message {
        let message = self.call(conn, request);
        assert_eq!(message.err(), err, "{message:?}{}", self.transcript());
        message
    }

    /// Fences every connection by a sync (other sessions may see a change later than the client
    /// that got an event for it) and a read, and compares everything before it, and its answer.
    /// (Not by a ping: Quorate answers it only after the leader has received it, which takes up to
    /// 100 ms.)
    ///
    /// Starts with the connection that has sent the last request, so that it is finished before the
    /// others read.
    pub fn settle(&mut self) {
        self.settle_from(self.last);
    }

    /// As [`Pair::settle`], starting with `first`; returns what that connection received.
    pub fn settle_from(&mut self, first: Conn) -> Vec<Message> {
        let mut messages = Vec::new();
        let count = self.links.len();
        let last = self.last;

        for conn in (0..count).map(|at| (first + at) % count) {
            if self.links[conn].closed || self.links[conn].session.is_none() {
                continue;
            }
            let fence =
                Open { xid: FENCE, shape: Shape::Stat, description: "fence".into(), writes: false };
            let level = Open {
                xid: FENCE + 1,
                shape: Shape::Path,
                description: "sync".into(),
                writes: false,
            };
            self.links[conn].open.extend([level, fence]);
            self.write_request(conn, FENCE + 1, &request::sync("/"));
            self.write_request(conn, FENCE, &request::exists("/", false));
            let received = self.read_until(conn, |message| message.what == "reply to fence");
            if conn == first {
                messages = received;
            }
        }

        self.last = last;
        messages
    }

    /// Reads the answer to a connect request that was sent before, and compares it.
    pub fn expect_connected(&mut self, conn: Conn) {
        self.read_until(conn, |message| message.what == "connected");
        self.settle();
    }

    /// Sends a ping and reads its reply, which may come after those to later requests.
    pub fn ping(&mut self, conn: Conn) {
        self.send(conn, &request::ping());
        self.read_until(conn, |message| message.what == "reply to ping");
    }

    /// Records that a request was sent as bytes; its reply is read later.
    pub fn expect_reply(&mut self, conn: Conn, xid: i32, shape: Shape) {
        let description = format!("bytes with xid {xid}");
        self.links[conn].open.push_back(Open { xid, shape, description, writes: false });
    }

    /// Returns the addresses of the two servers.
    pub fn addresses(&self) -> [SocketAddr; 2] {
        self.addresses
    }

    /// Reads on a connection until both servers have closed it.
    pub fn expect_end(&mut self, conn: Conn) {
        self.read_until(conn, Message::is_closed);
    }

    /// Reads until an event of this kind on this path, at most 60 s: for changes that a server
    /// makes by itself.
    pub fn expect_event(&mut self, conn: Conn, kind: i64, path: &str) {
        self.read_until(conn, |message| {
            message.what == "event" && message.int("type") == kind && message.text("path") == path
        });
    }

    /// Closes a connection without closing its session, as when a client crashes.
    pub fn cut(&mut self, conn: Conn) {
        self.step(format!("{conn}: cut"));
        self.flush(conn);
        for socket in &self.links[conn].sockets {
            // Fails if the server has already closed the connection.
            let _ = socket.get_ref().shutdown(std::net::Shutdown::Both);
        }
        self.links[conn].closed = true;
    }

    /// Compares two texts that were not received through a connection of the pair.
    pub fn same(&mut self, what: &str, left: &str, right: &str) {
        self.compared += 1;
        assert_eq!(left, right, "{what}{}", self.transcript());
    }

    fn step(&mut self, step: String) {
        if self.steps.len() == SHOWN_STEPS {
            self.steps.pop_front();
        }
        self.steps.push_back(step);
    }

    /// Returns the last steps, for a failure.
    pub fn transcript(&self) -> String {
        self.steps.iter().fold("\nafter these steps:".into(), |mut transcript, step| {
            // Writing to a string can't fail.
            let _ = write!(transcript, "\n  {step}");
            transcript
        })
    }

    fn write(&mut self, conn: Conn, side: usize, bytes: &[u8]) {
        self.links[conn].unsent[side].extend(bytes);
    }

    fn flush(&mut self, conn: Conn) {
        let link = &mut self.links[conn];
        for (socket, unsent) in link.sockets.iter_mut().zip(&mut link.unsent) {
            if !unsent.is_empty() {
                // The server may have closed the connection; reading shows that.
                let _ = socket.get_mut().write_all(unsent);
                unsent.clear();
            }
        }
    }

    /// Reads from both servers until each has sent what `last` selects, or has closed the
    /// connection; compares all of it.
    fn read_until(&mut self, conn: Conn, last: impl Fn(&Message) -> bool) -> Vec<Message> {
        (0..self.links.len()).for_each(|conn| self.flush(conn));
        let mut both = [Vec::new(), Vec::new()];
        for (side, messages) in both.iter_mut().enumerate() {
            let mut open = self.links[conn].open.clone();
            loop {
                let message = self.read(conn, side, &mut open);
                let done = last(&message) || message.is_closed();
                messages.push(message);
                if done {
                    break;
                }
            }
            if side == 1 {
                self.links[conn].open = open;
            }
        }

        if self.unordered {
            for messages in &mut both {
                for run in messages.chunk_by_mut(|a, b| a.what == "event" && b.what == "event") {
                    run.sort_by_cached_key(|message| {
                        (
                            message.what.clone(),
                            message.field("path").map(|path| format!("{path:?}")),
                            message.field("type").map(|kind| format!("{kind:?}")),
                        )
                    });
                }
            }
        }

        let [left, right] = both;
        self.compare(conn, &left, &right);
        if left.last().is_some_and(Message::is_closed) {
            self.links[conn].closed = true;
        }
        left
    }

    /// Returns the next message of one server on a connection.
    fn read(&mut self, conn: Conn, side: usize, open: &mut VecDeque<Open>) -> Message {
        let Some(frame) = self.frame(conn, side) else { return Message::closed() };
        if self.links[conn]
            .session
            .as_ref()
            .is_none_or(|session| session.passwords[side].is_empty())
        {
            return self.connected(conn, side, &frame);
        }

        let mut get = Get(&frame);
        let (Some(xid), Some(zxid), Some(err)) = (get.int(), get.long(), get.int()) else {
            return Message {
                what: "no header".into(),
                fields: vec![("bytes".into(), Value::Data(Some(frame)))],
            };
        };

        let seen = &mut self.links[conn].seen[side];
        *seen = (*seen).max(zxid);
        let at = open.iter().position(|open| open.xid == xid);
        let change = at.map_or(xid == -1, |at| err == 0 && open[at].writes);
        let header = if change { Value::Zxid(zxid) } else { Value::Position(zxid) };
        let mut values = vec![("zxid".into(), header), ("err".into(), Value::Int(err.into()))];

        if xid == -1 && at.is_none() {
            let mut event = || {
                Some([
                    ("type".to_owned(), Value::Int(get.int()?.into())),
                    ("state".to_owned(), Value::Int(get.int()?.into())),
                    ("path".to_owned(), Value::Text(get.text()?)),
                ])
            };
            match event() {
                Some(fields) if get.0.is_empty() => values.extend(fields),
                _ => values.push(("bytes".into(), Value::Data(Some(frame.clone())))),
            }
            return Message { what: "event".into(), fields: values };
        }

        if xid == -2 && at.is_none() {
            values.push(("body".into(), Value::Data(Some(get.0.to_vec()))));
            return Message { what: "ping".into(), fields: values };
        }

        let Some(Open { shape, description, .. }) = at.and_then(|at| open.remove(at)) else {
            values.push(("xid".into(), Value::Int(xid.into())));
            values.push(("body".into(), Value::Data(Some(get.0.to_vec()))));
            return Message { what: "reply to nothing".into(), fields: values };
        };
        let shape = if err == 0 { shape } else { Shape::Rest };
        match fields(shape, get.0) {
            Some(fields) => values.extend(fields),
            None => values.push(("undecodable".into(), Value::Data(Some(get.0.to_vec())))),
        }
        Message { what: format!("reply to {description}"), fields: values }
    }

    /// Parses the answer to the connect request.
    fn connected(&mut self, conn: Conn, side: usize, frame: &[u8]) -> Message {
        let mut get = Get(frame);
        let read =
            |get: &mut Get<'_>| Some((get.int()?, get.int()?, get.long()?, get.data()??.to_vec()));
        let Some((protocol, timeout, id, password)) = read(&mut get) else {
            return Message {
                what: "no answer".into(),
                fields: vec![("bytes".into(), Value::Data(Some(frame.to_vec())))],
            };
        };

        let zeros = password.iter().all(|byte| *byte == 0);
        let values = vec![
            ("protocol".into(), Value::Int(protocol.into())),
            ("timeout".into(), Value::Int(timeout.into())),
            ("session".into(), Value::Session(id)),
            ("password length".into(), Value::Int(i64::try_from(password.len()).unwrap_or(-1))),
            ("password zeros".into(), Value::Int(zeros.into())),
            ("rest".into(), Value::Data(Some(get.0.to_vec()))),
        ];

        let link = &mut self.links[conn];
        let session = link
            .session
            .get_or_insert_with(|| Session { ids: [0; 2], passwords: [Vec::new(), Vec::new()] });
        session.ids[side] = id;
        session.passwords[side] = password;
        Message { what: "connected".into(), fields: values }
    }

    /// Returns the next frame; `None` if the connection has ended.
    fn frame(&mut self, conn: Conn, side: usize) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.exactly(conn, side, &mut length)?;
        let length =
            usize::try_from(i32::from_be_bytes(length)).ok().filter(|length| *length < 64 << 20);
        let Some(length) = length else {
            panic!("side {side} sends no frame{}", self.transcript())
        };
        let mut frame = vec![0; length];
        self.exactly(conn, side, &mut frame)?;
        Some(frame)
    }

    fn exactly(&mut self, conn: Conn, side: usize, into: &mut [u8]) -> Option<()> {
        match self.links[conn].sockets[side].read_exact(into) {
            Ok(()) => Some(()),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                let name = ["left", "right"][side];
                panic!(
                    "the {name} server sends nothing on connection {conn} for {TIMEOUT:?}{}",
                    self.transcript()
                )
            }
            Err(_) => None,
        }
    }
}

/// Closes the sessions of a script: if they expired later, that would write between the requests of
/// another script.
impl Drop for Pair {
    fn drop(&mut self) {
        for link in std::mem::take(&mut self.links) {
            for socket in &link.sockets {
                // The server may already have closed it.
                let _ = socket.get_ref().shutdown(std::net::Shutdown::Both);
            }
            let Some(session) = link.session.filter(|_| !link.ended) else { continue };
            for (side, address) in self.addresses.into_iter().enumerate() {
                // An error means that the session doesn't exist any more.
                let _ = end_session(address, &session, side);
            }
        }
    }
}

/// Attaches a session on one server, closes it, and waits for the end of the connection.
fn end_session(address: SocketAddr, session: &Session, side: usize) -> std::io::Result<()> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let hello = Hello { session: Some(session.clone()), ..Hello::default() };
    socket.write_all(&hello.bytes(side).frame())?;
    socket.write_all(&Put::new().int(1).int(-11).frame())?;
    let mut rest = Vec::new();
    socket.read_to_end(&mut rest)?;
    Ok(())
}
