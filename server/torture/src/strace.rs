//! Tests slow and failing disks: strace changes the effect of `fdatasync` on a node.
//!
//! There are two tests. [`run_delay`]: on two of three nodes every fdatasync takes a given time
//! longer; each write needs one of them, so none may be acknowledged sooner. [`run_error`]: the
//! n-th fdatasync of the log fails once. The node must exit with a failure, acknowledge nothing
//! after it, and have everything that it acknowledged when it is started again.
//!
//! strace runs as a grandchild (`-D`), so that a node stays a direct child, with its own exit
//! status. The injected faults are counted in its output: a run without any counts as failed. Not
//! here: other system calls, torn writes (`server/sim` has them).

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::Client;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, NODES, WITHOUT_RECIPES};

/// Maximum time of a start on a busy machine, where every sync takes a third of a second longer.
const TIMEOUT: Duration = Duration::from_secs(180);

const VALUE: &str = "/torture-disk";

/// A fault of fdatasync on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It takes this much longer.
    Delay(Duration),
    /// The n-th call of each thread fails with EIO, once.
    Error(u32),
}

impl Fault {
    /// Returns strace's arguments before the program.
    fn arguments(self, seen: &Path) -> Vec<OsString> {
        let inject = match self {
            Self::Delay(time) => format!("inject=fdatasync:delay_enter={}", time.as_micros()),
            Self::Error(nth) => format!("inject=fdatasync:error=EIO:when={nth}"),
        };
        let mut all: Vec<OsString> =
            ["-D", "-f", "-qq", "-e", "trace=fdatasync", "-e", &inject, "-o"]
                .map(Into::into)
                .into();
        all.push(seen.into());
        all
    }

    /// Returns the text with which strace marks a changed call.
    fn mark(self) -> &'static str {
        match self {
            Self::Delay(_) => "(DELAYED)",
            Self::Error(_) => "(INJECTED)",
        }
    }

    /// Returns a command that runs a program with this fault; strace writes its output to `seen`.
    pub(crate) fn command(self, program: &Path, seen: &Path) -> Command {
        let mut command = Command::new(program_of_strace());
        command.args(self.arguments(seen)).arg(program);
        command
    }
}

/// Returns the strace that `cargo xtask tools` has installed, if it did: in `tools` of the target
/// directory, where this program is, too. Otherwise the system's.
fn program_of_strace() -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    let installed = own
        .ancestors()
        .map(|folder| folder.join("tools/strace-1/bin/strace"))
        .find(|path| path.is_file());
    installed.unwrap_or_else(|| "strace".into())
}

/// Checks with a small program whether strace is installed and permitted.
///
/// Errors: what is missing, and what to do.
pub fn usable() -> Result<()> {
    let seen = tempfile::NamedTempFile::new()?;
    let mut tried = Fault::Delay(Duration::from_micros(1)).command(Path::new("true"), seen.path());
    match tried.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() && output.stderr.is_empty() => Ok(()),
        Ok(output) => bail!(
            "strace may not trace here: {}; allow ptrace (kernel.yama.ptrace_scope, the \
             container's capability SYS_PTRACE)",
            String::from_utf8_lossy(&output.stderr).trim()
        ),
        Err(error) => bail!("strace does not run: {error}; `cargo xtask tools` installs it"),
    }
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Number of acknowledged writes.
    pub acked: u32,
    /// Duration of the fastest write.
    pub quickest: Duration,
    /// Number of calls that strace has changed.
    pub injected: usize,
}

/// Sends writes one after the other, while each fdatasync on two of three nodes takes `delay`
/// longer.
///
/// Errors: a write was acknowledged sooner; the nodes do not start.
pub async fn run_delay(quorate: &Path, dir: &Path, delay: Duration, writes: u32) -> Result<Seen> {
    usable()?;
    let faults = [Some(Fault::Delay(delay)), Some(Fault::Delay(delay)), None];
    let cluster =
        Cluster::start_with(quorate, dir, NODES, &faults, TIMEOUT, &WITHOUT_RECIPES).await?;

    let builder = Client::builder()
        .never_reopen()
        .operation_timeout(TIMEOUT)
        .timeout(Duration::from_secs(60));
    let client = builder.connect(&cluster.target()).await.context("cannot connect")?;
    client.create(VALUE, "").await?;

    let mut quickest = Duration::MAX;
    for number in 0..writes {
        let sent = Instant::now();
        client.set(VALUE, number.to_string()).await.with_context(|| format!("write {number}"))?;
        let took = sent.elapsed();
        ensure!(
            took >= delay,
            "write {number} was acknowledged after {took:?}, and no majority can have synced it \
             before {delay:?}"
        );
        quickest = quickest.min(took);
    }
    client.close().await;

    let injected = count(&cluster.seen(0), faults[0])? + count(&cluster.seen(1), faults[1])?;
    ensure!(
        injected >= writes as usize,
        "strace delayed {injected} calls only, for {writes} writes"
    );
    Ok(Seen { acked: writes, quickest, injected })
}

/// Sends writes one after the other to a single node until the `nth` fdatasync of its log fails;
/// then checks the node.
///
/// Errors: the node continues, or exits without a failure; an acknowledged write is lost.
pub async fn run_error(quorate: &Path, dir: &Path, nth: u32) -> Result<Seen> {
    usable()?;
    ensure!(
        nth >= 20,
        "--fsync-error {nth}: 20 at least, since a node syncs some times before it takes a write"
    );

    let fault = Fault::Error(nth);
    let mut cluster =
        Cluster::start_with(quorate, dir, 1, &[Some(fault)], TIMEOUT, &WITHOUT_RECIPES).await?;
    let builder = Client::builder().never_reopen().operation_timeout(Duration::from_secs(5));
    let client = builder.connect(&cluster.target()).await.context("cannot connect")?;
    client.create(VALUE, "").await?;

    let mut acked = 0;
    let mut sent = 0;
    let mut quickest = Duration::MAX;
    let status = loop {
        if let Some(status) = cluster.ended(0)? {
            break status;
        }
        // Each write needs a sync of its own, so there can't be more of them.
        ensure!(
            sent <= 2 * nth,
            "{acked} of {sent} writes were acknowledged, and the node continues after sync {nth}"
        );
        sent += 1;
        let begun = Instant::now();
        if client.set(VALUE, sent.to_string()).await.is_ok() {
            acked = sent;
            quickest = quickest.min(begun.elapsed());
        } else {
            let end = async {
                loop {
                    match cluster.ended(0)? {
                        Some(status) => return anyhow::Ok(status),
                        None => sleep(Duration::from_millis(20)).await,
                    }
                }
            };
            break timeout(TIMEOUT, end)
                .await
                .context("a write failed, but the node continues")??;
        }
    };

    drop(client);
    ensure!(!status.success(), "the node exited without an error: {status}");
    let injected = count(&cluster.seen(0), Some(fault))?;
    ensure!(injected > 0, "strace made no call fail: the node synced less than {nth} times");
    let synced = ok_before_failure(&cluster.seen(0))?;
    ensure!(
        (acked as usize) < synced,
        "{acked} writes were acknowledged with {synced} successful syncs before the failure"
    );

    cluster.clear_faults();
    cluster.restart_killed()?;
    let client = Client::builder()
        .never_reopen()
        .operation_timeout(TIMEOUT)
        .connect(&cluster.target())
        .await
        .context("cannot connect")?;
    let found = client.get(VALUE).await?;
    let found: u32 = std::str::from_utf8(found.bytes())?.parse().unwrap_or(0);
    ensure!(
        (acked..=sent).contains(&found),
        "write {acked} of {sent} was acknowledged, write {found} is what is there"
    );
    client.close().await;
    Ok(Seen { acked, quickest, injected })
}

fn lines(seen: &Path) -> Result<String> {
    std::fs::read_to_string(seen)
        .with_context(|| format!("what strace saw in {} cannot be read", seen.display()))
}

/// Returns the number of changed calls.
fn count(seen: &Path, fault: Option<Fault>) -> Result<usize> {
    let Some(fault) = fault else { return Ok(0) };
    Ok(lines(seen)?.matches(fault.mark()).count())
}

/// Returns the number of successful calls before the first failed one.
fn ok_before_failure(seen: &Path) -> Result<usize> {
    let text = lines(seen)?;
    let before = text.lines().take_while(|line| !line.contains("(INJECTED)"));
    Ok(before.filter(|line| line.contains("fdatasync") && line.contains("= 0")).count())
}
