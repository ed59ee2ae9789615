//! The commands that only need a client, with one module for each group of commands.
//!
//! Results go to standard output (`-o table|json`), other messages to standard error. The exit code
//! says what happened (see [`exit`]): 0 ok, 1 failed, 2 usage, 3 no quorum or unreachable, 4
//! conflict, 5 denied, 6 not found. A command that runs another program exits with the code of that
//! program. Commands have zkCli's names if zkCli has them.
//!
//! Not here: the list of all commands, and those that start nodes or read their files
//! (`server/src/cli`); special access to a node. These commands only use APIs that are open to
//! every program.

#![forbid(unsafe_code)]
// The types of nested futures are deep, and how deep the compiler recurses into them depends on
// what it has cached.
#![recursion_limit = "256"]

// Commands that run other programs need Linux's signal at the exit of a parent, and `/proc`.
#[cfg(not(target_os = "linux"))]
compile_error!(
    "the program `quorate` runs only on Linux: use a container or a virtual machine \
     (docs/installation.md)"
);

pub mod access;
pub mod acl;
pub mod admin;
pub mod audit;
mod before_init;
pub mod check;
pub mod cluster;
pub mod connect;
pub mod context;
pub mod data;
pub mod exit;
pub mod export;
pub mod files;
pub mod flags;
pub mod import;
pub mod issuers;
pub mod keys;
pub mod large_files;
pub mod namespace;
pub mod output;
pub mod parent;
pub mod part;
pub mod quota;
pub mod recipes;
pub mod session;
pub mod settings;
pub mod txn;
pub mod watch;
pub mod zkcli;

use std::{path::PathBuf, time::Duration};

use clap::Args;

use exit::{Failure, Outcome};
use output::{Format, Output};

/// Default time limit for answers of the cluster.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Flags that every command accepts; `quorate options` lists them.
#[derive(Clone, Debug, Args)]
pub struct Globals {
    /// Nodes of the cluster: host:port separated by commas, quorate://h1,h2/namespace, or with TLS
    /// quorates://h1,h2/namespace?ca=FILE [env: QUORATE_ENDPOINTS].
    #[arg(long, global = true, hide = true, value_name = "HOSTS")]
    pub endpoints: Option<String>,
    /// Use this named context; see `quorate context`.
    #[arg(long, global = true, hide = true, value_name = "NAME")]
    pub context: Option<String>,
    /// Output format: table or json. In JSON, ids and zxids are strings.
    #[arg(short, long, global = true, hide = true, value_enum, default_value_t)]
    pub output: Format,
    /// Time limit for answers of the cluster, such as 500ms, 10s or 2m; by default 10s. Commands
    /// that wait for their turn, such as `lock run`, have no limit by default.
    #[arg(long, global = true, hide = true, value_name = "TIME", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// Print only results and errors, without hints and progress.
    #[arg(short, long, global = true, hide = true)]
    pub quiet: bool,
    /// TLS: the CA (PEM file) that signed the nodes' certificates [env: QUORATE_TLS_CA].
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// TLS: a certificate (PEM file) that identifies this client [env: QUORATE_TLS_CERT].
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// TLS: the private key of the certificate (PEM file) [env: QUORATE_TLS_KEY].
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// TLS: the name in the nodes' certificates, if it differs from the endpoints [env:
    /// QUORATE_TLS_SERVER_NAME].
    #[arg(long, global = true, hide = true, value_name = "NAME")]
    pub tls_server_name: Option<String>,
    /// Credential: digest:USER:PASSWORD or token:SECRET; repeat the flag for several [env:
    /// QUORATE_AUTH, QUORATE_TOKEN].
    #[arg(long, global = true, hide = true, value_name = "SCHEME:CREDENTIAL")]
    pub auth: Vec<String>,
}

impl Globals {
    /// Returns how and where to print results.
    pub fn output(&self) -> Output {
        Output { format: self.output, quiet: self.quiet }
    }

    /// Returns the time limit for answers of the cluster.
    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }
}

/// Runs a future on this thread. The command line doesn't need more threads.
pub fn block_on<T>(command: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::failed(format!("no runtime: {error}")))?.block_on(command)
}

/// Parses a duration: `500ms`, `10s`, `2m`, `1h`, `30d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err("expected a number with its unit, such as 500ms, 10s, 2m".into()),
    };
    let number: u64 = digits
        .parse()
        .map_err(|_| "expected a whole number with its unit, such as 10s".to_owned())?;
    number.checked_mul(unit).map(Duration::from_millis).ok_or_else(|| "too long".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert!(
            duration("10").is_err()
                && duration("s").is_err()
                && duration("99999999999999999999s").is_err()
        );
        assert!(duration("18446744073709551615h").is_err());
    }
}
