//! [`Client`]: sends many requests at a time, and reconnects after a lost connection.
//!
//! Only reads are repeated automatically. Watches are lost with their connection;
//! [`Client::connections`] shows that the connection has changed. Not here: requests from several
//! places at the same time, because the client has a single owner.

use std::{
    collections::VecDeque,
    io,
    time::{Duration, Instant},
};

use quorate_cli::exit::{Exit, Failure, Outcome};
use quorate_jute::{
    Reader, ReplyHeader, Request, Response, WatcherEvent,
    codes::{op, xid},
};
use quorate_model::Code;
use tokio::time::{sleep, timeout, timeout_at};

use super::{
    Target,
    connection::{Connection, Session, invalid},
};

/// Maximum number of requests in flight: enough to keep a server busy, and below its limit of
/// outstanding requests (1000).
const WINDOW: usize = 256;

/// The requested session timeout, in ms. A server may change it to its own limits.
const SESSION_TIMEOUT_MS: i32 = 30_000;

/// Time limit for one server to accept a connection and the session.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// Pause after all servers were tried.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// A session with a server, which can change its connection.
pub(crate) struct Client {
    target: Target,
    /// Pairs of scheme and secret.
    credentials: Vec<(String, String)>,
    /// Time limit for one call.
    timeout: Duration,
    /// Time limit for reconnecting.
    reconnect_timeout: Duration,
    session: Session,
    connection: Option<Connection>,
    connections: u64,
    host: usize,
    xid: i32,
    last_contact: Instant,
    events: VecDeque<WatcherEvent>,
}

/// The result of one request: the record, or ZooKeeper's error code.
pub(crate) type Answer = Result<Response, i32>;

impl Client {
    /// Connects to one of the servers, and authenticates.
    ///
    /// Errors: Unreachable; Denied if the server refuses a credential.
    pub(crate) async fn connect(
        target: Target,
        credentials: Vec<(String, String)>,
        timeout: Duration,
        reconnect_timeout: Duration,
    ) -> Outcome<Self> {
        let mut client = Self {
            target,
            credentials,
            timeout,
            reconnect_timeout: timeout,
            session: Session { timeout_ms: SESSION_TIMEOUT_MS, ..Session::default() },
            connection: None,
            connections: 0,
            host: 0,
            xid: 0,
            last_contact: Instant::now(),
            events: VecDeque::new(),
        };
        client.reconnect().await?;
        client.reconnect_timeout = reconnect_timeout;
        Ok(client)
    }

    /// Number of connections so far. A new connection has no watches.
    pub(crate) fn connections(&self) -> u64 {
        self.connections
    }

    /// Sends requests, and returns the answers in the same order. After a lost connection, all
    /// requests are repeated.
    ///
    /// Errors: Unreachable if no server is found within the time limit.
    pub(crate) async fn request(&mut self, requests: &[Request]) -> Outcome<Vec<Answer>> {
        let started = Instant::now();
        loop {
            match self.try_request(requests).await {
                Ok(answers) => return Ok(answers),
                Err(error) if started.elapsed() > self.reconnect_timeout.max(self.timeout) => {
                    return Err(self.lost(&error));
                }
                Err(_) => self.reconnect().await?,
            }
        }
    }

    /// Sends one request.
    ///
    /// Errors: as [`Client::request`].
    pub(crate) async fn request_one(&mut self, request: Request) -> Outcome<Answer> {
        let mut answers = self.request(&[request]).await?;
        Ok(answers.pop().expect("one answer for one request"))
    }

    /// Like [`Client::request`], but without repeating anything. After a lost connection, it is
    /// unknown which requests have taken effect.
    ///
    /// Errors: the connection is lost, or an answer didn't arrive in time.
    pub(crate) async fn try_request(&mut self, requests: &[Request]) -> io::Result<Vec<Answer>> {
        let done = self.exchange_all(requests).await;
        if done.is_err() {
            self.connection = None;
        }
        done
    }

    async fn exchange_all(&mut self, requests: &[Request]) -> io::Result<Vec<Answer>> {
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let mut answers = Vec::with_capacity(requests.len());
        let mut sent = 0;
        let first = self.xid;

        while answers.len() < requests.len() {
            while sent < requests.len() && sent - answers.len() < WINDOW {
                self.xid = if self.xid == i32::MAX { 1 } else { self.xid + 1 };
                let request = &requests[sent];
                connection.push(self.xid, request.op(), |out| request.encode(out));
                sent += 1;
            }

            timeout(self.timeout, connection.exchange()).await??;
            self.last_contact = Instant::now();
            while let Some(frame) = connection.next_frame()? {
                let mut reader = Reader::new(&frame);
                let header = ReplyHeader::decode(&mut reader).map_err(invalid)?;
                match header.xid {
                    xid::NOTIFICATION => {
                        self.events.push_back(WatcherEvent::decode(&mut reader).map_err(invalid)?);
                        continue;
                    }
                    xid::PING => continue,
                    _ => {}
                }

                let request = requests.get(answers.len()).filter(|_| answers.len() < sent);
                let request = request.filter(|_| header.xid == nth_after(first, answers.len() + 1));
                let request =
                    request.ok_or_else(|| invalid("a reply arrived without a request"))?;

                self.session.last_zxid = self.session.last_zxid.max(header.zxid);
                answers.push(match header.error {
                    0 => Ok(Response::decode(request.op(), &mut reader).map_err(invalid)?),
                    error => Err(error),
                });
            }
        }
        Ok(answers)
    }

    /// Waits for the next event of a watch, and keeps the session alive. Returns `None` after
    /// `wait`.
    ///
    /// Errors: the connection is lost.
    pub(crate) async fn event(&mut self, wait: Duration) -> io::Result<Option<WatcherEvent>> {
        let done = self.wait_for_event(wait).await;
        if done.is_err() {
            self.connection = None;
        }
        done
    }

    async fn wait_for_event(&mut self, wait: Duration) -> io::Result<Option<WatcherEvent>> {
        let until = tokio::time::Instant::now() + wait;
        let connection = self.connection.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let ping_interval =
            Duration::from_millis(u64::from(self.session.timeout_ms.unsigned_abs()) / 3);
        let mut pinged = None;
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }

            if self.last_contact.elapsed() >= ping_interval
                && pinged.is_none_or(|at: Instant| at.elapsed() >= ping_interval)
            {
                if pinged.is_some() {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "a ping was not answered"));
                }
                connection.push(xid::PING, op::PING, |_| {});
                pinged = Some(Instant::now());
            }

            let next_ping = pinged.unwrap_or(self.last_contact) + ping_interval;
            let deadline = until.min(next_ping.into());
            match timeout_at(deadline, connection.exchange()).await {
                Ok(exchanged) => exchanged?,
                Err(_) if tokio::time::Instant::now() >= until => return Ok(None),
                Err(_) => continue,
            }

            (self.last_contact, pinged) = (Instant::now(), None);
            while let Some(frame) = connection.next_frame()? {
                let mut reader = Reader::new(&frame);
                let header = ReplyHeader::decode(&mut reader).map_err(invalid)?;
                if header.xid == xid::NOTIFICATION {
                    self.events.push_back(WatcherEvent::decode(&mut reader).map_err(invalid)?);
                }
            }
        }
    }

    /// Reconnects to any server. If the session has expired, opens a new one.
    ///
    /// Errors: Unreachable if no server is found within the time limit; Denied if a credential is
    /// refused.
    pub(crate) async fn reconnect(&mut self) -> Outcome {
        let started = Instant::now();
        self.connection = None;
        self.events.clear();
        let mut tried = 0;
        loop {
            let host = self.target.hosts[self.host % self.target.hosts.len()].clone();
            let opened = timeout(CONNECT_DEADLINE, self.open(&host)).await;
            let error =
                match opened.unwrap_or_else(|elapsed| Err(ConnectError::Lost(elapsed.into()))) {
                    Ok(()) => return Ok(()),
                    Err(ConnectError::Denied(failure)) => return Err(failure),
                    Err(ConnectError::Lost(error)) => error,
                };

            if error.kind() == io::ErrorKind::NotConnected {
                // The session has expired during the interruption. Nothing of it is needed, so a
                // new one is opened.
                self.session.id = 0;
            }

            self.host += 1;
            tried += 1;
            if tried >= self.target.hosts.len() && started.elapsed() >= self.reconnect_timeout {
                return Err(self.lost(&error));
            }
            if tried % self.target.hosts.len() == 0 {
                sleep(ROUND_PAUSE).await;
            }
        }
    }

    async fn open(&mut self, host: &str) -> Result<(), ConnectError> {
        let mut connection = Connection::open(host, &mut self.session).await?;
        for (scheme, secret) in &self.credentials {
            let request =
                Request::Auth { kind: 0, scheme: scheme.clone(), auth: secret.clone().into() };
            connection.push(xid::AUTH, op::AUTH, |out| request.encode(out));
        }

        let mut left = self.credentials.len();
        while left > 0 {
            let Some(header) = connection.take_header()? else {
                connection.exchange().await?;
                continue;
            };
            if header.xid != xid::AUTH {
                continue;
            }
            if header.error != 0 {
                let text =
                    format!("{host} does not accept the credential: {}", error_text(header.error));
                return Err(ConnectError::Denied(Failure::new(Exit::Denied, text)));
            }
            left -= 1;
        }

        (self.connection, self.last_contact) = (Some(connection), Instant::now());
        self.connections += 1;
        Ok(())
    }

    /// Closes the session.
    pub(crate) async fn close(mut self) {
        // If the request doesn't arrive, the session ends after its timeout.
        let _ = self.try_request(&[Request::CloseSession]).await;
    }

    fn lost(&self, error: &io::Error) -> Failure {
        let why = match error.kind() {
            io::ErrorKind::UnexpectedEof => "it closed the connection".to_owned(),
            io::ErrorKind::TimedOut => "no answer in time".to_owned(),
            _ => error.to_string(),
        };
        Failure::new(
            Exit::Unreachable,
            format!("no ZooKeeper server can be reached at {}: {why}", self.target),
        )
    }
}

enum ConnectError {
    Lost(io::Error),
    Denied(Failure),
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        Self::Lost(error)
    }
}

/// Returns the n-th xid after this one. They go from 1 to the maximum, and then start again.
fn nth_after(xid: i32, n: usize) -> i32 {
    let span = i64::from(i32::MAX);
    ((i64::from(xid) + n as i64 - 1) % span + 1) as i32
}

/// Returns ZooKeeper's error code with its meaning, if that is known.
pub(crate) fn error_text(number: i32) -> String {
    match Code::from_number(number) {
        Some(code) => format!("{} ({number})", code.text()),
        None => format!("error {number}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xids_begin_again() {
        assert_eq!((nth_after(0, 1), nth_after(7, 2)), (1, 9));
        assert_eq!((nth_after(i32::MAX, 1), nth_after(i32::MAX - 1, 3)), (1, 2));
    }
}
