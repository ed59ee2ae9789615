//! Looks up host names separately from connecting, so that a silent name server doesn't prevent
//! connections.
//!
//! The system's resolver waits 5 s for a name server before it asks the next one, and begins with
//! the silent one again each time. A connection attempt has less time than that. So a lookup runs
//! in a thread of its own and continues when the attempt that started it has given up. All attempts
//! that come meanwhile wait for the same lookup, and the next one finds its result. While a name is
//! looked up again, its last known addresses are used.
//!
//! Every connection attempt looks up the name again, so a host that moved is found. Numeric
//! addresses are never looked up. Not here: a resolver of its own (`/etc/hosts` and `nsswitch.conf`
//! apply as everywhere), and the time limit of a connection, which is the caller's.

use std::{
    collections::BTreeMap,
    fmt, io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

/// A name that was looked up less than this ago is not looked up again.
const FRESH: Duration = Duration::from_secs(1);

/// How long an attempt waits for a new answer if an old one is known: a working name server takes
/// less.
const ANSWER_WAIT: Duration = Duration::from_millis(200);

/// A lookup that takes longer has failed. The system asks a second name server after 5 s.
const LOOKUP_MAX: Duration = Duration::from_secs(12);

/// How long an address may be silent before the next one is tried, too.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// Maximum number of remembered names; above it, the one that was answered longest ago is dropped.
const NAMES_MAX: usize = 1_000;

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Looks up names and remembers their addresses.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<Lookup>,
    names: Arc<Mutex<BTreeMap<String, Name>>>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").field("names", &self.names.lock().len()).finish_non_exhaustive()
    }
}

struct Name {
    /// The last good answer.
    known: Option<Vec<SocketAddr>>,
    answered: Option<Instant>,
    /// The lookup under way: `None` until it has ended, then why it failed, if it did.
    running: Option<watch::Receiver<Option<Result<(), Failure>>>>,
}

/// An [`io::Error`] that can be cloned for several waiting callers.
#[derive(Clone, Debug)]
struct Failure(io::ErrorKind, String);

impl Resolver {
    /// The machine's resolver. All callers in this process share its lookups.
    pub fn system() -> &'static Self {
        Self::of_process(std::process::id())
    }

    /// A forked child gets a resolver of its own. It would otherwise wait for a lookup whose thread
    /// exists only in its parent.
    fn of_process(pid: u32) -> &'static Self {
        struct OfProcess {
            pid: u32,
            resolver: Resolver,
            child: OnceLock<Box<Self>>,
        }
        static FIRST: OnceLock<OfProcess> = OnceLock::new();

        let new = || {
            let resolver = Resolver::new(|host| host.to_socket_addrs().map(Iterator::collect));
            OfProcess { pid, resolver, child: OnceLock::new() }
        };
        let mut process = FIRST.get_or_init(new);
        while process.pid != pid {
            process = process.child.get_or_init(|| Box::new(new()));
        }
        &process.resolver
    }

    /// Creates a separate resolver around a function that may block.
    pub fn new(
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self { lookup: Arc::new(lookup), names: Arc::default() }
    }

    /// Returns the addresses of `host:port`. The lookup continues if this future is dropped.
    ///
    /// Errors: the system's, if no earlier answer is known; no name server has answered within 12
    /// s.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![address]);
        }

        let (mut running, known) = self.lookup_or_known(host)?;
        let Some(running) = &mut running else { return Ok(known.unwrap_or_default()) };
        let answered = running.wait_for(Option::is_some);
        if let Some(known) = known {
            // Only the newest known answer matters, so a timeout is no error.
            let _ = timeout(ANSWER_WAIT, answered).await;
            return Ok(self.known(host).unwrap_or(known));
        }

        let outcome = match timeout(LOOKUP_MAX, answered).await {
            Ok(outcome) => outcome.ok().and_then(|outcome| outcome.clone()),
            Err(_) => return Err(io::Error::other(format!("no name server answers for {host}"))),
        };
        match outcome {
            Some(Ok(())) => Ok(self.known(host).unwrap_or_default()),
            Some(Err(Failure(kind, text))) => Err(io::Error::new(kind, text)),
            None => Err(io::Error::other(format!("the lookup of {host} ended without an answer"))),
        }
    }

    /// Connects to the first address of `host:port` that answers. If one is silent for 250 ms, the
    /// next one is tried beside it (RFC 8305).
    ///
    /// Errors: those of [`Resolver::resolve`], and that of the attempt that failed last.
    pub async fn connect(&self, host: &str) -> io::Result<TcpStream> {
        let addresses = self.resolve(host).await?;
        if let [only] = addresses[..] {
            return TcpStream::connect(only).await;
        }

        let mut untried = alternating_families(addresses).into_iter();
        // Dropping the set cancels the attempts that are still under way.
        let mut attempts = JoinSet::new();
        let mut last_error =
            io::Error::new(io::ErrorKind::NotFound, format!("{host} has no address"));
        loop {
            if let Some(address) = untried.next() {
                attempts.spawn(TcpStream::connect(address));
            }

            tokio::select! {
                ended = attempts.join_next() => match ended {
                    Some(Ok(Ok(stream))) => return Ok(stream),
                    Some(Ok(Err(error))) => last_error = error,
                    Some(Err(error)) => last_error = error.into(),
                    None => return Err(last_error),
                },
                () = sleep(NEXT_ADDRESS_AFTER), if untried.len() > 0 => {}
            }
        }
    }

    fn known(&self, host: &str) -> Option<Vec<SocketAddr>> {
        self.names.lock().get(host)?.known.clone()
    }

    /// Returns the lookup to wait for, which is started if none is under way, and the last known
    /// addresses. Without a lookup these addresses are fresh.
    #[allow(clippy::type_complexity)]
    fn lookup_or_known(
        &self,
        host: &str,
    ) -> io::Result<(Option<watch::Receiver<Option<Result<(), Failure>>>>, Option<Vec<SocketAddr>>)>
    {
        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let oldest =
                names.iter().min_by_key(|(_, name)| name.answered).map(|(host, _)| host.clone());
            oldest.map(|host| names.remove(&host));
        }

        let name = names.entry(host.to_owned()).or_insert(Name {
            known: None,
            answered: None,
            running: None,
        });
        if name.known.is_some() && name.answered.is_some_and(|at| at.elapsed() < FRESH) {
            return Ok((None, name.known.clone()));
        }
        if let Some(running) = &name.running {
            return Ok((Some(running.clone()), name.known.clone()));
        }

        let (done, running) = watch::channel(None);
        let resolver = self.clone();
        let name_and_port = host.to_owned();
        // Not a thread of the runtime, because the runtime would wait for the name server when it
        // shuts down.
        let started = std::thread::Builder::new().name("resolver".into()).spawn(move || {
            let answer = (resolver.lookup)(&name_and_port);
            let outcome = resolver.store_answer(&name_and_port, answer);
            done.send_replace(Some(outcome));
        });

        match (started, &name.known) {
            (Ok(_), _) => {
                name.running = Some(running.clone());
                Ok((Some(running), name.known.clone()))
            }
            // No thread could be started, so the known addresses are used.
            (Err(_), Some(known)) => Ok((None, Some(known.clone()))),
            (Err(error), None) => {
                Err(io::Error::new(error.kind(), format!("{host} cannot be looked up: {error}")))
            }
        }
    }

    fn store_answer(&self, host: &str, answer: io::Result<Vec<SocketAddr>>) -> Result<(), Failure> {
        let mut names = self.names.lock();
        // The name may have been dropped meanwhile.
        let name = names.entry(host.to_owned()).or_insert(Name {
            known: None,
            answered: None,
            running: None,
        });
        name.running = None;

        match answer {
            Ok(addresses) if !addresses.is_empty() => {
                name.answered = Some(Instant::now());
                name.known = Some(addresses);
                Ok(())
            }
            answer => {
                let failure = match answer {
                    Err(error) => {
                        Failure(error.kind(), format!("{host} cannot be looked up: {error}"))
                    }
                    Ok(_) => Failure(io::ErrorKind::NotFound, format!("{host} has no address")),
                };
                if name.known.is_some() {
                    tracing::debug!(host, reason = failure.1, "the last known addresses are used");
                }
                Err(failure)
            }
        }
    }
}

/// Orders addresses so that IPv6 and IPv4 take turns, because a network often drops all of one
/// family.
fn alternating_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0, 0];
    let mut ranked = Vec::with_capacity(addresses.len());
    for address in addresses {
        let count = &mut counts[usize::from(address.is_ipv6())];
        ranked.push((*count, address));
        *count += 1;
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Condvar, Mutex as StdMutex,
        atomic::{AtomicU32, Ordering},
    };

    use super::*;

    #[test]
    fn each_process_has_a_resolver_of_its_own() {
        let own = Resolver::system();
        let child = Resolver::of_process(std::process::id() + 1);
        assert!(Arc::ptr_eq(&own.names, &Resolver::system().names));
        assert!(!Arc::ptr_eq(&own.names, &child.names));
    }

    /// A name server that answers when the test lets it.
    #[derive(Default)]
    struct Server {
        answers: StdMutex<u32>,
        answered: Condvar,
        lookups: AtomicU32,
    }

    impl Server {
        fn resolver(self: &Arc<Self>) -> Resolver {
            let server = self.clone();
            Resolver::new(move |_| {
                let lookups = server.lookups.fetch_add(1, Ordering::SeqCst) + 1;
                let mut answers = server.answers.lock().expect("no test panics here");
                while *answers < lookups {
                    answers = server.answered.wait(answers).expect("no test panics here");
                }
                Ok(vec![SocketAddr::from(([10, 0, 0, lookups as u8], 1))])
            })
        }

        fn answer(&self) {
            *self.answers.lock().expect("no test panics here") += 1;
            self.answered.notify_all();
        }
    }

    #[tokio::test]
    async fn a_lookup_outlives_the_attempt_that_began_it_and_serves_the_next() {
        let server = Arc::new(Server::default());
        let resolver = server.resolver();
        for _ in 0..3 {
            // An attempt gives up while the name server is silent.
            assert!(timeout(Duration::from_millis(10), resolver.resolve("db1:1")).await.is_err());
        }
        server.answer();
        let found = resolver.resolve("db1:1").await.expect("answered");
        assert_eq!(found, ["10.0.0.1:1".parse().expect("an address")]);
        assert_eq!(server.lookups.load(Ordering::SeqCst), 1, "one lookup serves all attempts");
    }

    #[tokio::test]
    async fn the_last_known_address_is_used_while_the_name_server_is_silent() {
        let server = Arc::new(Server::default());
        let resolver = server.resolver();
        server.answer();
        let first = resolver.resolve("db1:1").await.expect("answered");
        resolver.names.lock().get_mut("db1:1").expect("known").answered = None;
        assert_eq!(resolver.resolve("db1:1").await.expect("known"), first);

        server.answer();
        let new_address = async {
            loop {
                let now = resolver.resolve("db1:1").await.expect("known");
                if now != first {
                    return now;
                }
                tokio::task::yield_now().await;
            }
        };
        let new_address = timeout(Duration::from_secs(30), new_address)
            .await
            .expect("the new address is taken over");
        assert_eq!(new_address, ["10.0.0.2:1".parse().expect("an address")]);
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next_one() {
        // A listener whose backlog is full drops further attempts without an answer.
        let silent = tokio::net::TcpSocket::new_v4().expect("a socket");
        silent.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
        let silent = silent.listen(1).expect("listens");
        let silent_address = silent.local_addr().expect("bound");
        let mut backlog = Vec::new();
        while let Ok(stream) =
            timeout(Duration::from_millis(500), TcpStream::connect(silent_address)).await
        {
            backlog.push(stream.expect("connected"));
        }

        let working = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let working_address = working.local_addr().expect("bound");
        let resolver = Resolver::new(move |_| Ok(vec![silent_address, working_address]));

        let stream =
            timeout(Duration::from_secs(20), resolver.connect("db:1")).await.expect("in time");
        assert_eq!(stream.expect("connected").peer_addr().expect("has a peer"), working_address);
    }

    #[test]
    fn families_of_addresses_take_turns() {
        let parsed =
            |texts: [&str; 4]| texts.map(|text| text.parse().expect("an address")).to_vec();
        let ordered =
            alternating_families(parsed(["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"]));
        assert_eq!(ordered, parsed(["[::1]:1", "127.0.0.1:4", "[::1]:2", "[::1]:3"]));
    }

    #[tokio::test]
    async fn an_unknown_name_says_which_one_it_is_and_digits_are_no_name() {
        let resolver =
            Resolver::new(|_| Err(io::Error::new(io::ErrorKind::NotFound, "no such host")));
        let error = resolver.resolve("nowhere:1").await.expect_err("unknown");
        assert_eq!(error.to_string(), "nowhere:1 cannot be looked up: no such host");
        assert_eq!(
            resolver.resolve("127.0.0.1:7").await.expect("digits"),
            ["127.0.0.1:7".parse().expect("an address")]
        );
        assert_eq!(
            resolver.resolve("[::1]:7").await.expect("digits"),
            ["[::1]:7".parse().expect("an address")]
        );
    }
}
