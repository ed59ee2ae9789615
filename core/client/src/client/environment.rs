//! Which cluster to connect to when a program doesn't say: environment variables and the contexts
//! of the command line.
//!
//! [`target`] uses the first of these: a connection string, a context by name, `QUORATE_ENDPOINTS`,
//! the context in use, and a cluster that `quorate dev` runs on this machine. `QUORATE_TLS_CA`,
//! `_CERT`, `_KEY` and `_SERVER_NAME` add what the connection string leaves out about TLS.
//! [`credentials`] reads `QUORATE_TOKEN` and `QUORATE_AUTH`.
//!
//! Not here: changing contexts from a program; `quorate context` does that.

use std::{
    collections::BTreeMap,
    env, fmt, io,
    net::TcpStream,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_model::Code;
use serde::{Deserialize, Serialize};

use crate::types::{
    error::{Error, Result},
    hosts::{TOKEN, Target, http_target},
    text_file,
    tls::Tls,
};

/// The nodes that `quorate dev` starts. A single node has the first address.
const DEV_ENDPOINTS: [&str; 3] = ["127.0.0.1:2281", "127.0.0.1:2282", "127.0.0.1:2283"];

/// How long to look for one of them.
const DEV_CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// The parameters of TLS in a connection string. In upper case they end the names of the variables.
pub const TLS_PARAMETERS: [&str; 4] = ["ca", "cert", "key", "server_name"];

/// The file of contexts: clusters by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// The context in use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// All contexts, by name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Context>,
}

/// How to connect to one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// Its connection string.
    pub endpoints: String,
}

/// Why there is no connection string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoTarget {
    /// There is no context of this name; the text names those that exist.
    UnknownContext(String),
    /// The file of contexts can't be read, or there is no place for it.
    Unreadable(String),
}

impl fmt::Display for NoTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownContext(text) | Self::Unreadable(text) => f.write_str(text),
        }
    }
}

impl From<NoTarget> for Error {
    fn from(why: NoTarget) -> Self {
        match why {
            NoTarget::UnknownContext(text) => Self::never(Code::NotFound, "context", text),
            NoTarget::Unreadable(text) => Self::argument("context", text),
        }
    }
}

impl Contexts {
    /// Where the file is: `quorate/contexts.toml` in `XDG_CONFIG_HOME`, or in `~/.config`.
    ///
    /// Errors: neither variable is set.
    pub fn file() -> Result<PathBuf, NoTarget> {
        let variable =
            |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let folder =
            variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        let missing = "neither XDG_CONFIG_HOME nor HOME is set, so there is no place for contexts";
        Ok(folder
            .ok_or_else(|| NoTarget::Unreadable(missing.into()))?
            .join("quorate/contexts.toml"))
    }

    /// Reads the file. There are no contexts if it doesn't exist.
    ///
    /// Errors: it can't be read, or isn't a file of contexts.
    pub fn read(file: &Path) -> Result<Self, NoTarget> {
        let unreadable = |why: String| NoTarget::Unreadable(format!("{}: {why}", file.display()));
        match text_file::read(file) {
            Ok(text) => {
                toml::from_str(&text).map_err(|why| unreadable(why.message().replace('\n', ", ")))
            }
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(why) => Err(unreadable(why.to_string())),
        }
    }

    /// The context of this name.
    ///
    /// Errors: there is none.
    pub fn named(&self, name: &str) -> Result<&Context, NoTarget> {
        self.contexts.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
            let known = if known.is_empty() {
                "there are none".into()
            } else {
                format!("known: {}", known.join(", "))
            };
            NoTarget::UnknownContext(format!(
                "no context {name:?}; {known}; add it with `quorate context add`"
            ))
        })
    }
}

/// The connection string for a program that was given `endpoints`, the name of a `context`, or
/// neither.
///
/// Errors: the context is unknown, the file of contexts is unreadable, or the connection string is
/// malformed.
pub fn target(endpoints: Option<&str>, context: Option<&str>) -> Result<String> {
    let endpoints = without_tls_variables(endpoints, context)?;
    if let Some(target) = http_target(&endpoints) {
        return target.map(|_| endpoints);
    }

    let tls = Target::parse(&endpoints)?.tls;
    // Variables are for connection strings that name no file.
    let variables =
        if tls.is_some_and(|tls| tls != Tls::new()) { Vec::new() } else { tls_variables() };
    Ok(with_parameters(&endpoints, &variables))
}

/// The connection string without what `QUORATE_TLS_...` would add to it.
///
/// Errors: the context is unknown, or the file of contexts is unreadable.
pub fn without_tls_variables(
    endpoints: Option<&str>,
    context: Option<&str>,
) -> Result<String, NoTarget> {
    if let Some(endpoints) = endpoints {
        return Ok(endpoints.into());
    }
    if let Some(name) = context {
        return Ok(Contexts::read(&Contexts::file()?)?.named(name)?.endpoints.clone());
    }

    if let Some(endpoints) = variable("QUORATE_ENDPOINTS") {
        return Ok(endpoints);
    }

    if let Ok(file) = Contexts::file() {
        let all = Contexts::read(&file)?;
        if let Some(name) = &all.current {
            return Ok(all.named(name)?.endpoints.clone());
        }
    }

    Ok(first_listening(&DEV_ENDPOINTS).into())
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|text| !text.is_empty())
}

/// Returns what the variables `QUORATE_TLS_...` set, as parameters of a connection string.
pub fn tls_variables() -> Vec<(&'static str, String)> {
    let value = |parameter: &'static str| {
        Some((parameter, variable(&format!("QUORATE_TLS_{}", parameter.to_uppercase()))?))
    };
    TLS_PARAMETERS.into_iter().filter_map(value).collect()
}

/// Adds parameters to a connection string. If a name occurs twice, the later value counts.
pub fn with_parameters(endpoints: &str, parameters: &[(&str, String)]) -> String {
    parameters.iter().fold(endpoints.to_owned(), |endpoints, (name, value)| {
        let separator = if endpoints.contains('?') { '&' } else { '?' };
        format!("{endpoints}{separator}{name}={value}")
    })
}

/// The token in `QUORATE_TOKEN` and the credential in `QUORATE_AUTH`, such as
/// `digest:USER:PASSWORD`: schemes and secrets.
///
/// Errors: `BadArguments`, without the text, which is a secret.
pub fn credentials() -> Result<Vec<(String, String)>> {
    let token =
        variable("QUORATE_TOKEN").map(|secret| Ok((TOKEN.to_owned(), secret.trim().to_owned())));
    token.into_iter().chain(variable("QUORATE_AUTH").iter().map(|text| credential(text))).collect()
}

/// Splits a credential into scheme and secret.
///
/// Errors: `BadArguments`, without the text, which is a secret.
pub fn credential(text: &str) -> Result<(String, String)> {
    match text.split_once(':') {
        Some((scheme, secret)) if !scheme.is_empty() => Ok((scheme.into(), secret.into())),
        _ => Err(Error::argument(
            "credentials",
            "a credential has the form digest:USER:PASSWORD or token:SECRET",
        )),
    }
}

/// The first of these addresses that accepts connections, so that one failed node does no harm: the
/// client learns the other addresses from it. If none does, the first, which the error then names.
fn first_listening<'a>(addresses: &[&'a str]) -> &'a str {
    let listens = |address: &&&str| {
        address
            .parse()
            .is_ok_and(|address| TcpStream::connect_timeout(&address, DEV_CONNECT_TIMEOUT).is_ok())
    };
    addresses.iter().find(listens).or(addresses.first()).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_does_not_listen_is_skipped() {
        let listening = || std::net::TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        let first = listening();
        let second = listening();
        let addresses =
            [&first, &second].map(|socket| socket.local_addr().expect("bound").to_string());
        let addresses = [addresses[0].as_str(), addresses[1].as_str()];
        assert_eq!(first_listening(&addresses), addresses[0]);
        drop(first);
        assert_eq!(first_listening(&addresses), addresses[1]);
        drop(second);
        assert_eq!(first_listening(&addresses), addresses[0], "the error names the first");
    }

    #[test]
    fn unknown_contexts_are_named_with_the_known_ones() {
        let all: Contexts = toml::from_str("current = \"a\"\n[contexts.a]\nendpoints = \"h:1\"\n")
            .expect("well-formed");
        assert_eq!(all.named("a").expect("it exists").endpoints, "h:1");
        let why = all.named("b").expect_err("it doesn't exist");
        assert!(
            matches!(&why, NoTarget::UnknownContext(text) if text.contains("known: a")),
            "{why}"
        );
        let text = toml::to_string(&all).expect("serializable");
        assert_eq!(toml::from_str::<Contexts>(&text).expect("as written"), all);
    }

    #[test]
    fn parameters_follow_those_that_are_there() {
        let ca = [("ca", "/a".to_owned())];
        assert_eq!(with_parameters("quorates://h", &ca), "quorates://h?ca=/a");
        assert_eq!(
            with_parameters("quorates://h?timeout=5s", &ca),
            "quorates://h?timeout=5s&ca=/a"
        );
    }
}
