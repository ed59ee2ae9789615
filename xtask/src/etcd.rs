//! etcd, for the benchmarks that compare Quorate with it: Debian's package, unpacked into
//! `target/tools`.
//!
//! Not here: the loads (`peers.rs`, `sdk/bench.rs`).

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::{debian, step};

/// Installs etcd, unless it is there, and returns the program.
pub(crate) fn install() -> Result<PathBuf> {
    step::require(
        step::has("apt-get"),
        "etcd is installed with apt, which this machine doesn't have",
    )?;
    let home = step::target().join("tools/etcd-2");
    let root =
        debian::install(&home, "etcd", |root| debian::unpack(&home, root, &["etcd-server"]))?;
    Ok(root.join("usr/bin/etcd"))
}

/// Returns the command for one node of a new cluster. `peers` has the addresses of all nodes for
/// each other, and `number` is the position of this one.
pub(crate) fn command(
    program: &Path,
    data: &Path,
    address: &str,
    peers: &[String],
    number: usize,
) -> Command {
    let clients = format!("http://{address}");
    let peer = format!("http://{}", peers[number]);
    let all: Vec<_> = peers
        .iter()
        .enumerate()
        .map(|(number, peer)| format!("node{number}=http://{peer}"))
        .collect();

    let mut command = Command::new(program);
    command
        .args(["--name", &format!("node{number}"), "--log-level", "error", "--data-dir"])
        .arg(data);
    command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    // etcd keeps all versions of a key, and a long run would exceed its default limit of 2 GiB.
    command.args(["--initial-cluster", &all.join(","), "--quota-backend-bytes", "8000000000"]);
    command
}
