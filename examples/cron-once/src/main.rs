//! A job that runs on exactly one host: cron starts this program on every host at the same minute,
//! and one of them does the work.
//!
//! The host that gets the lock checks whether the run is already recorded. If not, it does the
//! work, and records the run in a transaction that is guarded by the lock's fencing token. So a
//! host that was paused, has lost the lock and continues later can't record anything. If a host
//! fails during the work, another one waits until its session has ended, and does the work again.
//! That is why the work itself gets the token (`QUORATE_FENCING_TOKEN`), and should pass it to
//! everything that it writes to.
//!
//! Usage: `example-cron-once TARGET JOB RUN COMMAND [ARGUMENT]...`, where RUN names the run, such
//! as `2026-11-21`.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, Result, bail};
use quorate_client::{Client, model::Code, step};
use tokio::process::Command;

/// Session timeout: after a host has failed, another one does the work after this time.
const TIMEOUT: Duration = Duration::from_secs(3);

const USAGE: &str = "usage: example-cron-once TARGET JOB RUN COMMAND [ARGUMENT]...";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [target, job, run, command @ ..] = &arguments[..] else { bail!(USAGE) };
    let [program, rest @ ..] = command else { bail!(USAGE) };
    let client = Client::builder().timeout(TIMEOUT).connect(target).await?;
    let done = once(&client, job, run, Command::new(program).args(rest)).await;
    client.close().await;
    println!("{}", done?);
    Ok(ExitCode::SUCCESS)
}

async fn once(client: &Client, job: &str, run: &str, command: &mut Command) -> Result<String> {
    let folder = format!("/cron/{job}");
    let record = format!("{folder}/{run}");
    client.ensure_path(&folder).await?;

    let guard = client.lock(format!("cron-{job}")).meta(run).acquire().await?;
    if let Some(stat) = client.exists(&record).await? {
        guard.release().await?;
        return Ok(format!("{job} {run} was done with token {}", stat.czxid));
    }

    let token = guard.token();
    let mut work =
        command.env("QUORATE_FENCING_TOKEN", token.to_string()).kill_on_drop(true).spawn()?;
    let status = tokio::select! {
        status = work.wait() => status?,
        // Dropping the future of the work kills its process.
        loss = guard.lost() => bail!("{job} {run} was stopped: {loss}"),
    };
    if !status.success() {
        bail!("{job} {run} failed: {status}; it is not on record, so the next host tries");
    }

    let recorded = client
        .multi(vec![step::guard(guard.path(), token), step::create(record, token.to_string())])
        .await;
    match recorded {
        Err(error) if error.code() == Code::GuardFailed => {
            bail!("{job} {run}: the lock was lost; another host has it")
        }
        recorded => recorded.context("the run could not be recorded")?,
    };

    guard.release().await?;
    Ok(format!("{job} {run} done with token {token}"))
}
