//! Options as records with public fields. `None` selects the client's default.

use std::{ops::RangeInclusive, time::Duration};

use quorate_client::{
    Builder, Client, Watching,
    model::{Acl, CreateMode, Identity, Permissions, Zxid, limits},
    tls,
};

use crate::values::{Failure, Result};

/// The session timeouts that a cluster allows.
const SESSION_TIMEOUT_MS: RangeInclusive<u64> =
    limits::SESSION_TIMEOUT_MIN_MS as u64..=limits::SESSION_TIMEOUT_MAX_MS as u64;

/// Certificates and the private key, as files or as PEM text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// Path of the CA's certificate.
    pub ca_file: Option<String>,
    /// The CA's certificate as PEM text.
    pub ca_pem: Option<Vec<u8>>,
    /// Path of the client's certificate.
    pub cert_file: Option<String>,
    /// The client's certificate as PEM text; needs `key_pem`.
    pub cert_pem: Option<Vec<u8>>,
    /// Path of the client's private key.
    pub key_file: Option<String>,
    /// The client's private key as PEM text; needs `cert_pem`.
    pub key_pem: Option<Vec<u8>>,
    /// The name that the nodes' certificates must have, if it isn't the host's.
    pub server_name: Option<String>,
}

impl TlsOptions {
    pub(crate) fn into_tls(self) -> Result<tls::Tls> {
        let mut tls = tls::Tls::new();
        if let Some(path) = self.ca_file {
            tls = tls.ca_file(path);
        }
        if let Some(pem) = self.ca_pem {
            tls = tls.ca_pem(pem);
        }

        if let Some(path) = self.cert_file {
            tls = tls.cert_file(path);
        }
        if let Some(path) = self.key_file {
            tls = tls.key_file(path);
        }
        tls = match (self.cert_pem, self.key_pem) {
            (Some(cert), Some(key)) => tls.identity_pem(cert, key),
            (None, None) => tls,
            _ => {
                return Err(Failure::argument(
                    "tls",
                    "cert_pem and key_pem belong together, and one is missing",
                ));
            }
        };

        Ok(match self.server_name {
            Some(name) => tls.server_name(&name),
            None => tls,
        })
    }
}

/// How to connect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectOptions {
    /// Name of a context of the command line, for a call without a connection string.
    pub context: Option<String>,
    /// Session timeout.
    pub timeout_ms: Option<u64>,
    /// How long a call may take.
    pub operation_timeout_ms: Option<u64>,
    /// How long to try to connect. `None`: connecting fails as soon as no address could be reached.
    pub connect_timeout_ms: Option<u64>,
    /// Connects without a session, for reads and watches only.
    pub sessionless: bool,
    /// Opens a new session after each loss. By default that happens unless the old one had created
    /// ephemeral znodes.
    pub reopen: bool,
    /// Opens no new session without a request.
    pub never_reopen: bool,
    /// Connects in the background instead of waiting for the session.
    pub background: bool,
    /// Credentials: scheme and secret.
    pub credentials: Vec<(String, Vec<u8>)>,
    /// The only cluster that is accepted: an id of 16 bytes.
    pub cluster: Option<Vec<u8>>,
    /// Overrides what the connection string says about TLS.
    pub tls: Option<TlsOptions>,
}

impl ConnectOptions {
    pub(crate) fn into_builder(self) -> Result<Builder> {
        let mut builder = Client::builder();
        if let Some(ms) = self.timeout_ms {
            // The cluster would silently grant the nearest timeout that it allows.
            if !SESSION_TIMEOUT_MS.contains(&ms) {
                let seconds = Duration::from_millis(ms).as_secs_f64();
                return Err(Failure::argument(
                    "session timeout",
                    &format!("is 1 s to 5 min, not {seconds} s"),
                ));
            }
            builder = builder.timeout(Duration::from_millis(ms));
        }
        if let Some(ms) = self.operation_timeout_ms {
            builder = builder.operation_timeout(Duration::from_millis(ms));
        }
        builder = match self.connect_timeout_ms {
            Some(ms) => builder.connect_timeout(Duration::from_millis(ms)),
            None => builder.fail_fast(),
        };

        if self.sessionless {
            builder = builder.sessionless();
        }
        if self.reopen {
            builder = builder.reopen();
        }
        if self.never_reopen {
            builder = builder.never_reopen();
        }

        for (scheme, secret) in self.credentials {
            builder = builder.credential(&scheme, secret);
        }
        if let Some(id) = self.cluster {
            let id =
                id.try_into().map_err(|_| Failure::argument("cluster", "an id has 16 bytes"))?;
            builder = builder.cluster(id);
        }
        if let Some(tls) = self.tls {
            builder = builder.tls(tls.into_tls()?);
        }
        Ok(builder)
    }
}

/// How to create a znode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateOptions {
    /// `persistent` (also if empty), `ephemeral`, `container` or `ttl`.
    pub mode: String,
    /// For the mode `ttl`.
    pub ttl_ms: u64,
    /// Appends a number to the name.
    pub sequential: bool,
    /// Entries in the form `scheme:id:cdrwa`. Without any, every client may do everything.
    pub acl: Vec<String>,
}

impl CreateOptions {
    pub(crate) fn mode(&self) -> Result<CreateMode> {
        Ok(match self.mode.as_str() {
            "" | "persistent" => CreateMode::Persistent,
            "ephemeral" => CreateMode::Ephemeral,
            "container" => CreateMode::Container,
            "ttl" => CreateMode::Ttl(self.ttl_ms),
            other => {
                let expected = "expected persistent, ephemeral, container or ttl";
                return Err(Failure::argument(
                    "mode",
                    &format!("{other:?} is unknown; {expected}"),
                ));
            }
        })
    }
}

pub(crate) fn acl_from_lines(lines: &[String]) -> Result<Vec<Acl>> {
    let entry = |line: &String| {
        let (scheme, rest) = line.split_once(':')?;
        let (id, permissions) = rest.rsplit_once(':')?;
        let permissions = Permissions::parse(permissions)?;
        (!scheme.is_empty()).then(|| Acl { permissions, identity: Identity::new(scheme, id) })
    };
    let refused = |line: &String| {
        Failure::argument(
            "acl",
            &format!("{line:?} is not scheme:id:cdrwa, for example world:anyone:r"),
        )
    };
    lines.iter().map(|line| entry(line).ok_or_else(|| refused(line))).collect()
}

pub(crate) fn acl_to_lines(acl: &[Acl]) -> Vec<String> {
    let line = |entry: &Acl| {
        format!("{}:{}:{}", entry.identity.scheme, entry.identity.id, entry.permissions)
    };
    acl.iter().map(line).collect()
}

/// Which children to list, and what to return of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChildrenOptions {
    /// Only names that begin with this.
    pub prefix: Option<String>,
    /// Only names that sort after this one: the last name of the page before.
    pub after: Option<String>,
    /// Greatest number of children in one page.
    pub page_size: Option<u32>,
    /// Returns each child's stat.
    pub with_stat: bool,
    /// Returns each child's data.
    pub with_data: bool,
    /// Reads the connected node's own state, which may be a little older.
    pub local: bool,
}

/// What to watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchOptions {
    /// Watches the whole subtree.
    pub recursive: bool,
    /// Ends after the first change of `data` or `children`. Empty: reports all changes.
    pub one_shot: String,
    /// Reports every change after this zxid.
    pub since: Option<u64>,
    /// With `since`: skips the changes of that zxid up to this index.
    pub since_index: Option<u32>,
    /// Returns data and stat with each change.
    pub with_values: bool,
    /// Reports changes of ACLs too.
    pub acl_changes: bool,
}

impl WatchOptions {
    pub(crate) fn apply_to(self, mut watch: Watching) -> Result<Watching> {
        if self.recursive {
            watch = watch.recursive();
        }
        watch = match self.one_shot.as_str() {
            "" => watch,
            "data" => watch.one_shot(),
            "children" => watch.one_shot_children(),
            other => {
                return Err(Failure::argument(
                    "one_shot",
                    &format!("{other:?} is unknown; expected data or children"),
                ));
            }
        };

        if let Some(zxid) = self.since {
            watch = watch.from_position((Zxid(zxid), self.since_index));
        }
        if self.with_values {
            watch = watch.with_values();
        }
        Ok(if self.acl_changes { watch.acl_events() } else { watch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_reads_as_it_is_written() {
        let lines =
            ["world:anyone:r", "digest:ann:h=:cdrwa", "x509:CN=a,O=b:cd"].map(str::to_owned);
        assert_eq!(acl_to_lines(&acl_from_lines(&lines).expect("well-formed")), lines);
        for wrong in ["", "world", "world:anyone", "world:anyone:x", ":a:r"] {
            let failure = acl_from_lines(&[wrong.to_owned()]).expect_err(wrong);
            assert_eq!(
                (failure.code.as_str(), failure.subject.as_str()),
                ("BadArguments", "acl"),
                "{wrong}"
            );
        }
    }

    #[test]
    fn a_session_timeout_that_no_cluster_grants_is_refused() {
        let with = |timeout_ms| ConnectOptions {
            timeout_ms: Some(timeout_ms),
            ..ConnectOptions::default()
        };
        for good in [1_000, 300_000] {
            assert!(with(good).into_builder().is_ok(), "{good}");
        }
        for (bad, named) in [(0, "not 0 s"), (999, "not 0.999 s"), (10_000_000, "not 10000 s")] {
            assert!(
                with(bad).into_builder().err().expect("out of range").message.contains(named),
                "{bad}"
            );
        }
    }

    #[test]
    fn half_a_certificate_is_refused() {
        let tls = TlsOptions { cert_pem: Some(vec![1]), ..TlsOptions::default() };
        let options = ConnectOptions { tls: Some(tls), ..ConnectOptions::default() };
        assert!(options.into_builder().err().expect("no key").message.contains("belong together"));
    }
}
