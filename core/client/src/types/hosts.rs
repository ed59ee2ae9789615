//! [`Target`]: a parsed connection string. `Hosts`: which host to try next, and how long to wait
//! before.
//!
//! `quorate://h1[:port],h2,h3/namespace?timeout=10s`, or `unix:/path/to/admin.sock` for the socket
//! in a node's data directory, or `quorates://h1,h2/namespace?ca=ca.crt&cert=me.crt&key=me.key` for
//! TLS (any of `ca`, `cert`, `key`, `server_name` means TLS, also with the plain scheme).
//! `token=qt_...` authenticates the client, and `namespace=prod` selects an isolated namespace.
//! `token_file=PATH` names a file with a token, which is read again for each connection.
//! Names are resolved at each connect, so a host that
//! moved is found again. The order is random, so that a thousand clients don't all begin with the
//! first host. The first round through all hosts is immediate, because a failed node must cost
//! little time. Then each round waits longer, 50 ms to 2 s, half of it at random.
//!
//! Not here: sockets, name resolution, clocks. Randomness comes from a seed that the caller gives.

use quorate_model::namespace::{check_name, root};

use crate::types::{
    error::{Error, Result},
    text_file,
    tls::Tls,
};

/// The port of native clients.
pub const DEFAULT_PORT: u16 = 2281;

/// Shortest wait between two rounds through the hosts, in ms.
pub const BACKOFF_MIN_MS: u64 = 50;

/// Longest wait between two rounds through the hosts, in ms.
pub const BACKOFF_MAX_MS: u64 = 2_000;

/// Prefix of the path of a Unix socket, in the place of a host.
pub const UNIX: &str = "unix:";

/// The scheme of a token, as a credential and as a parameter of connection strings.
pub const TOKEN: &str = "token";

/// Why a client with a token doesn't connect.
pub const UNSAFE_TOKEN: &str = "a token isn't sent to another machine without encryption; connect \
    with quorates:// and ?ca=FILE";

/// Whether a host is this machine, so that no other machine can read what is sent. Names other than
/// `localhost` may be those of other machines.
pub fn is_local(host: &str) -> bool {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_matches(['[', ']']);
    host.starts_with(UNIX)
        || name.eq_ignore_ascii_case("localhost")
        || name
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.to_canonical().is_loopback())
}

/// The token of a connection string, if it has one.
pub fn token_of(target: &str) -> Option<&str> {
    let (_, query) = target.split_once('?')?;
    query.split('&').find_map(|pair| pair.strip_prefix("token=")).filter(|token| !token.is_empty())
}

/// A file with a token that is replaced from time to time, such as that of a service account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenFile(pub std::path::PathBuf);

impl TokenFile {
    /// Returns the file that a connection string names, if it names one.
    pub fn of(target: &str) -> Option<Self> {
        let (_, query) = target.split_once('?')?;
        let file = query.split('&').find_map(|pair| pair.strip_prefix("token_file="))?;
        Some(Self(file.into()))
    }

    /// Returns the token that the file has now.
    ///
    /// Errors: `BadArguments` if it can't be read.
    pub fn read(&self) -> Result<String> {
        let text = text_file::read(&self.0).map_err(|error| {
            Error::argument(self.0.display().to_string(), format!("no token can be read: {error}"))
        })?;
        Ok(text.trim().to_owned())
    }
}

/// Parses the address of a listener for devices: `https://h1,h2:8443` or `http://localhost:9181`,
/// with the options of a connection string. Returns `None` for other schemes. Without `ca`, the
/// CAs are those that browsers trust.
///
/// Errors: as [`Target::parse`].
pub fn http_target(text: &str) -> Option<Result<Target>> {
    let (scheme, port, rest) = match text.split_once("://")? {
        ("https", rest) => ("quorates", 443, rest),
        ("http", rest) => ("quorate", 80, rest),
        _ => return None,
    };

    let (hosts, options) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let with_port = |host: &str| match host.rsplit_once(':') {
        Some((_, port)) if !port.ends_with(']') => host.to_owned(),
        _ => format!("{host}:{port}"),
    };
    let hosts = hosts.split(',').map(with_port).collect::<Vec<_>>().join(",");
    let target = Target::parse(&format!("{scheme}://{hosts}{options}"));
    Some(target.map(|target| Target { tls: target.tls.map(Tls::public_cas), ..target }))
}

/// Returns a connection string without its token, to show it to users.
pub fn without_token(target: &str) -> String {
    match token_of(target) {
        Some(token) => target.replace(token, "..."),
        None => target.to_owned(),
    }
}

pub(crate) fn unsafe_token(host: &str) -> Error {
    Error::argument(host, UNSAFE_TOKEN)
}

/// Maximum number of hosts that are learnt from the cluster and kept beside the given ones.
const LEARNT_MAX: usize = 16;

/// A connection string, parsed and checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// `host:port`, at least one, in the order given.
    pub hosts: Vec<String>,
    /// Prefix of every path: `/` for none. In an isolated namespace, it begins with the root of
    /// that.
    pub namespace: String,
    /// Session timeout in ms, if the string has one.
    pub timeout_ms: Option<u32>,
    /// The TLS options; `None` for unencrypted connections.
    pub tls: Option<Tls>,
}

impl Target {
    /// Parses a connection string. The scheme may be left out.
    ///
    /// Errors: `BadArguments` that names the part that is wrong.
    pub fn parse(text: &str) -> Result<Self> {
        let wrong = |what: String| Error::argument(without_token(text), what);
        let (mut tls, rest) = match text.split_once("://") {
            Some(("quorate", rest)) => (None, rest),
            Some(("quorates", rest)) => (Some(Tls::new()), rest),
            Some((scheme, _)) => {
                return Err(wrong(format!(
                    "the scheme is \"{scheme}\", expected \"quorate\" or \"quorates\""
                )));
            }
            None => (None, text),
        };

        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        if let Some(path) = rest.strip_prefix(UNIX) {
            if path.is_empty() {
                return Err(wrong("a Unix socket has the form unix:/path/to/admin.sock".into()));
            }
            if query.split('&').any(|pair| pair.starts_with("namespace=")) {
                return Err(wrong("a Unix socket has no namespace; connect to a port".into()));
            }
            // A socket leads to one node, and its path has slashes, so there is no list of hosts
            // and no namespace.
            return Ok(Self {
                hosts: vec![rest.into()],
                namespace: "/".into(),
                timeout_ms: None,
                tls: None,
            });
        }

        let (hosts, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
        let namespace = if path.is_empty() { "/" } else { path };
        quorate_model::path::validate(namespace)
            .map_err(|error| wrong(format!("the namespace: {error}")))?;

        let mut namespace = namespace.to_owned();
        let mut timeout_ms = None;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=') {
                Some(("timeout", value)) => {
                    timeout_ms = Some(duration_ms(value).ok_or_else(|| {
                        wrong(format!(
                            "timeout is \"{value}\", expected a number with its unit, such as \
                             500ms, 10s, 2m"
                        ))
                    })?);
                }
                Some(("namespace", name)) => {
                    check_name(name).map_err(wrong)?;
                    namespace = format!("{}{}", root(name), path.trim_end_matches('/'));
                }
                // Not part of the target: see [`token_of`].
                Some((TOKEN | "token_file", token)) if !token.is_empty() => {}
                Some(("ca", file)) => tls = Some(tls.unwrap_or_default().ca_file(file)),
                Some(("cert", file)) => tls = Some(tls.unwrap_or_default().cert_file(file)),
                Some(("key", file)) => tls = Some(tls.unwrap_or_default().key_file(file)),
                Some(("server_name", name)) => {
                    tls = Some(tls.unwrap_or_default().server_name(name))
                }
                _ => {
                    return Err(wrong(format!(
                        "\"{pair}\" is not known; there are timeout=10s, namespace, token, \
                         token_file, and for TLS ca, cert, key and server_name"
                    )));
                }
            }
        }

        let hosts =
            hosts.split(',').map(|host| with_port(host).ok_or(host)).collect::<Result<Vec<_>, _>>();
        let hosts = hosts.map_err(|host| {
            wrong(format!("\"{host}\" is not a host; expected name, name:port or [ipv6]:port"))
        })?;
        Ok(Self { hosts, namespace, timeout_ms, tls })
    }
}

fn duration_ms(text: &str) -> Option<u32> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        _ => return None,
    };
    digits.parse::<u32>().ok()?.checked_mul(unit)
}

/// Returns `host` with its port; `None` if it is no valid host.
fn with_port(host: &str) -> Option<String> {
    let (name, port) = match host.rsplit_once(':') {
        Some((name, port)) if !name.contains(':') || name.ends_with(']') => (name, Some(port)),
        _ => (host, None),
    };
    let bare = name.strip_prefix('[').and_then(|inner| inner.strip_suffix(']'));
    let is_valid = match bare {
        Some(inner) => inner.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-._".contains(c)),
    };
    let port = match port {
        Some(port) => port.parse::<u16>().ok().filter(|&port| port != 0)?,
        None => DEFAULT_PORT,
    };
    is_valid.then(|| format!("{name}:{port}"))
}

/// A small generator for order and jitter (splitmix64). Not for secrets.
#[derive(Clone, Debug)]
pub(crate) struct Jitter(u64);

impl Jitter {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, which must not be 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns the wait before round `round` (1, 2, ...), in ms. It doubles each time, and half of
    /// it is random.
    pub(crate) fn backoff(&mut self, round: u32) -> u64 {
        let full = (BACKOFF_MIN_MS << round.saturating_sub(1).min(16)).min(BACKOFF_MAX_MS);
        full / 2 + self.below(full / 2 + 1)
    }
}

/// The hosts of a cluster, and which one is tried now.
#[derive(Clone, Debug)]
pub(crate) struct Hosts {
    all: Vec<String>,
    learnt: usize,
    at: usize,
    /// Failures since the last success.
    failures: usize,
    jitter: Jitter,
}

impl Hosts {
    /// `hosts` must not be empty.
    pub(crate) fn new(mut hosts: Vec<String>, seed: u64) -> Self {
        let mut jitter = Jitter::new(seed);
        for last in (1..hosts.len()).rev() {
            let other = jitter.below(last as u64 + 1) as usize;
            hosts.swap(last, other);
        }
        Self { all: hosts, learnt: 0, at: 0, failures: 0, jitter }
    }

    pub(crate) fn jitter(&mut self) -> &mut Jitter {
        &mut self.jitter
    }

    /// The host to connect to now.
    pub(crate) fn current(&self) -> &str {
        &self.all[self.at % self.all.len()]
    }

    /// The other hosts, in the order in which they would be tried.
    pub(crate) fn others(&self) -> impl Iterator<Item = &str> {
        (1..self.all.len()).map(|step| self.all[(self.at + step) % self.all.len()].as_str())
    }

    /// Makes this host the current one.
    pub(crate) fn select(&mut self, host: &str) {
        self.at = self.all.iter().position(|known| known == host).unwrap_or(self.at);
    }

    /// Resets the count of failures after a connection worked.
    pub(crate) fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// How often all hosts have failed since a connection last worked.
    pub(crate) fn failed_rounds(&self) -> usize {
        self.failures / self.all.len()
    }

    /// Moves on to the next host after the current one failed. Returns how long to wait before
    /// trying it, in ms.
    pub(crate) fn failed(&mut self) -> u64 {
        self.at = (self.at + 1) % self.all.len();
        self.failures += 1;
        let rounds = self.failed_rounds();
        if rounds == 0 { 0 } else { self.jitter.backoff(rounds.try_into().unwrap_or(u32::MAX)) }
    }

    /// Adds the addresses that the cluster reports; the given ones stay.
    pub(crate) fn learn(&mut self, endpoints: Vec<String>) {
        // A Unix socket gives permissions that no other address gives, so the client must stay with
        // it.
        if self.all.iter().any(|host| host.starts_with(UNIX)) {
            return;
        }
        for endpoint in endpoints {
            let Some(endpoint) = with_port(&endpoint) else { continue };
            if self.learnt < LEARNT_MAX && !self.all.contains(&endpoint) {
                self.all.push(endpoint);
                self.learnt += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_strings_are_taken_apart() {
        let target = Target::parse("quorate://a,b:1,[::1]:2,[::2]/app/x?timeout=1500ms").unwrap();
        assert_eq!(target.hosts, ["a:2281", "b:1", "[::1]:2", "[::2]:2281"]);
        assert_eq!((target.namespace.as_str(), target.timeout_ms), ("/app/x", Some(1500)));
        let plain = Target::parse("localhost").unwrap();
        assert_eq!(
            (plain.hosts, plain.namespace.as_str(), plain.timeout_ms),
            (vec!["localhost:2281".into()], "/", None)
        );
        assert_eq!(Target::parse("h?timeout=2m").unwrap().timeout_ms, Some(120_000));
        assert_eq!(Target::parse("h/").unwrap().namespace, "/");
        assert_eq!(
            (target.tls, Target::parse("quorates://h").unwrap().tls),
            (None, Some(Tls::new()))
        );

        let secure =
            Target::parse("quorates://h/n?ca=/a/ca.crt&cert=c&key=k&server_name=db&timeout=1s")
                .unwrap();
        let wanted = Tls::new().ca_file("/a/ca.crt").cert_file("c").key_file("k").server_name("db");
        assert_eq!((secure.tls, secure.namespace.as_str()), (Some(wanted), "/n"));

        // A CA enables TLS by itself, so that a forgotten `s` in the scheme never leads to plain
        // text.
        assert_eq!(Target::parse("quorate://h?ca=x").unwrap().tls, Some(Tls::new().ca_file("x")));
    }

    #[test]
    fn a_unix_socket_is_one_host() {
        let target = Target::parse("unix:/var/lib/quorate/admin.sock").unwrap();
        assert_eq!(
            (target.hosts, target.namespace.as_str()),
            (vec!["unix:/var/lib/quorate/admin.sock".into()], "/")
        );
        assert!(Target::parse("unix:").unwrap_err().to_string().contains("admin.sock"));
        let mut hosts = Hosts::new(vec!["unix:/a".into()], 1);
        hosts.learn(vec!["b:1".into()]);
        assert_eq!(hosts.all, ["unix:/a"]);
    }

    #[test]
    fn bad_connection_strings_say_which_part() {
        for (text, part) in [
            ("http://a", "http"),
            ("", "host"),
            ("a,,b", "host"),
            ("a:0", "a:0"),
            ("a:x", "a:x"),
            ("[zz]:1", "zz"),
            ("a b", "a b"),
            ("a/x//y", "namespace"),
            ("a/x/", "namespace"),
            ("a?timeout=10", "unit"),
            ("a?timeout=4294968s", "unit"),
            ("a?time=1s", "time=1s"),
        ] {
            let error = Target::parse(text).expect_err(text);
            assert_eq!(error.code(), quorate_model::Code::BadArguments);
            assert!(error.detail().contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn every_host_is_tried_at_once_then_with_growing_waits() {
        let mut hosts = Hosts::new(vec!["a:1".into(), "b:1".into(), "c:1".into()], 7);
        let mut first = vec![hosts.current().to_owned()];
        for _ in 0..2 {
            assert_eq!(hosts.failed(), 0);
            first.push(hosts.current().to_owned());
        }
        first.sort();
        assert_eq!(first, ["a:1", "b:1", "c:1"]);
        for round in 1..20 {
            let full = (BACKOFF_MIN_MS << (round - 1).min(16)).min(BACKOFF_MAX_MS);
            for _ in 0..3 {
                let wait = hosts.failed();
                assert!((full / 2..=full).contains(&wait), "round {round}: {wait}");
            }
        }
        hosts.succeeded();
        assert_eq!(hosts.failed(), 0);
    }

    #[test]
    fn the_first_host_differs_between_clients() {
        let hosts: Vec<String> = ["a:1", "b:1", "c:1"].map(String::from).into();
        let firsts: std::collections::BTreeSet<_> =
            (0..50).map(|seed| Hosts::new(hosts.clone(), seed).current().to_owned()).collect();
        assert_eq!(firsts.len(), 3);
    }

    #[test]
    fn learnt_hosts_are_bounded_and_never_replace_the_given() {
        let mut hosts = Hosts::new(vec!["a:1".into()], 1);
        hosts.learn(
            (0..100).map(|n| format!("h{n}:9")).chain(["a:1".into(), "no host".into()]).collect(),
        );
        assert_eq!(hosts.all.len(), 1 + LEARNT_MAX);
        assert_eq!(hosts.all[0], "a:1");
    }
}
