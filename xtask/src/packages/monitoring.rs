//! Checks the files for monitoring systems with Prometheus' own program, `promtool`: the alert
//! rules, a case for each of them, and the metrics of a node.
//!
//! Not here: Grafana, which has no package in Debian. The server's tests check the dashboard's
//! structure.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use super::{Place, quiet};
use crate::{debian, step};

/// Raise the number to install `promtool` again.
const HOME: &str = "promtool-1";

fn promtool() -> PathBuf {
    step::target().join("tools").join(HOME).join("root/usr/bin/promtool")
}

/// Installs `promtool` into `target/tools`, unless it is there.
pub(super) fn install() -> Result<()> {
    let home = step::target().join("tools").join(HOME);
    debian::install(&home, "promtool", |root| debian::unpack(&home, root, &["promtool"])).map(drop)
}

/// Checks what the program prints, and the `metrics` of a node.
pub(super) fn check(place: &Place, program: &Path) -> Result<()> {
    install()?;
    let folder = place.folder("monitoring")?;
    let mut print = Command::new(program);
    print.args(["monitoring", "alerts"]);
    fs::write(folder.join("alerts.yaml"), quiet(print)?)?;
    fs::copy(step::root().join("packaging/monitoring/alerts_test.yaml"), folder.join("test.yaml"))?;
    for arguments in [["check", "rules", "alerts.yaml"], ["test", "rules", "test.yaml"]] {
        let mut check = Command::new(promtool());
        check.args(arguments).current_dir(&folder);
        quiet(check)?;
    }
    Ok(())
}

/// Has `promtool` read the page `/metrics` of a node.
pub(super) fn check_metrics(page: &str) -> Result<()> {
    let mut check = Command::new(promtool());
    check
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut check = check.spawn().context("cannot start promtool")?;
    // Dropped after this statement, which ends the input.
    check.stdin.take().context("it has a pipe")?.write_all(page.as_bytes())?;
    let output = check.wait_with_output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "promtool complains about /metrics:\n{errors}");
    Ok(())
}
