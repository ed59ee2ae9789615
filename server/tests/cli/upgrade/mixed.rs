//! Every command of this version in a cluster whose other nodes run a released one. A command may
//! be refused, but it must get an answer, and no node may stop.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Result, ensure};
use quorate_client::{Client, admin::Admin};
use quorate_torture::cluster::{Cluster, NODES};
use tokio::time::{Instant, sleep};

use super::{NEW, unpack};
use crate::support::TIMEOUT;

/// The commands that use a cluster and end by themselves, in an order in which most of them
/// succeed.
const COMMANDS: &str = include_str!("commands.txt");

/// Commands that follow changes until they are stopped.
const FOLLOWERS: [&str; 4] = ["watch /", "key watch /", "elect observe e", "group observe g"];

/// Commands that don't talk to a running cluster.
const LOCAL: [&str; 33] = [
    "cert ca",
    "cert client",
    "cert node",
    "cert revoke",
    "cert show",
    "completion",
    "config from-zoo",
    "context add",
    "context ls",
    "context rm",
    "context use",
    "debug precompile",
    "dev",
    "man",
    "monitoring alerts",
    "monitoring dashboard",
    "options",
    "part simulate",
    "recipe bench",
    "recipe build",
    "recipe check",
    "recipe inspect",
    "recipe keygen",
    "recipe new",
    "recipe replay",
    "recipe sign",
    "recipe sim",
    "recipe stubs",
    "recipe test",
    "recover",
    "serve",
    "snapshot restore",
    "snapshot verify",
];

/// Returns the visible commands below this one that have no subcommands, as they are typed.
fn leaves(command: &clap::Command, typed: &str) -> Vec<String> {
    if !command.has_subcommands() {
        return vec![typed.trim().to_owned()];
    }
    let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    visible
        .flat_map(|command| leaves(command, &format!("{typed} {}", command.get_name())))
        .collect()
}

#[test]
fn every_command_is_tried_or_needs_no_cluster() {
    let lines: BTreeSet<&str> = COMMANDS.lines().chain(FOLLOWERS).chain(LOCAL).collect();
    let is_listed = |name: &String| {
        lines.iter().any(|line| format!("{line} ").starts_with(&format!("{name} ")))
    };

    let mut missing = leaves(&quorate_server::cli::help::command(), "");
    missing.retain(|name| !is_listed(name));
    assert!(missing.is_empty(), "add these to commands.txt: {missing:?}");
}

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn no_command_stops_nodes_of_0e1b707() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = mixed_cluster("0e1b707", dir.path()).await?;

    for leader in ["1", "2"] {
        succeed(&cluster, dir.path(), &format!("cluster transfer {leader}")).await?;
        try_all_commands(&mut cluster, dir.path())?;

        let refused = error_of(&cluster, dir.path(), "token create phone")?;
        ensure!(
            refused.contains("no grants yet: node 2 runs an older release, node 3"),
            "{refused}"
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn no_command_stops_nodes_of_05db317() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = mixed_cluster("05db317", dir.path()).await?;

    for leader in ["1", "2"] {
        succeed(&cluster, dir.path(), &format!("cluster transfer {leader}")).await?;
        try_all_commands(&mut cluster, dir.path())?;

        let refused = error_of(&cluster, dir.path(), "recipe install --standard lock")?;
        ensure!(refused.contains("node 2 runs an older release"), "{refused}");

        for line in ["namespace create prod", "token create by-name --grant lock:a"] {
            let refused = error_of(&cluster, dir.path(), line)?;
            ensure!(refused.contains("no isolated namespaces and no grants by name"), "{refused}");
        }
        for line in ["access issuer rm shop", "token create app --grant evaluate:/flags/app"] {
            let refused = error_of(&cluster, dir.path(), line)?;
            ensure!(refused.contains("no issuers of JWTs and no grants for devices"), "{refused}");
        }
    }

    let check = String::from_utf8(run(&cluster, dir.path(), "check")?.stdout)?;
    ensure!(check.contains("finish the upgrade"), "{check}");

    // Only an upgraded node sends its log, but the others may be old.
    let shadow = "recipe shadow lock basic.wasm --duration 1ms";
    let mut at_old_node = Command::new(NEW);
    at_old_node.args(["--endpoints", &cluster.endpoint(1)]).args(shadow.split(' '));
    let refused = String::from_utf8(at_old_node.current_dir(dir.path()).output()?.stderr)?;
    ensure!(refused.contains("this node's version has no shadow runs"), "{refused}");
    succeed(&cluster, dir.path(), shadow).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn a_silent_leader_is_replaced_whichever_nodes_run_05db317() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = mixed_cluster("05db317", dir.path()).await?;

    // The followers are an old and a new node, and then two old ones.
    for leader in [2, 0] {
        write_while_leader_is_silent(&cluster, dir.path(), leader).await?;
    }

    // Two new nodes follow an old one.
    cluster.kill(1)?;
    cluster.set_binary(1, Path::new(NEW));
    cluster.restart_killed()?;
    write_while_leader_is_silent(&cluster, dir.path(), 2).await?;
    cluster.check_alive()
}

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn a_client_of_05db317_is_refused_in_an_isolated_namespace() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let old = unpack("05db317", dir.path())?;
    let cluster = Cluster::start_with(Path::new(NEW), dir.path(), 1, &[None], TIMEOUT, &[]).await?;
    succeed(&cluster, dir.path(), "namespace create prod").await?;

    for (suffix, reason) in [
        ("?namespace=prod", "\"namespace=prod\" is not known"),
        ("/quorate/namespaces/prod", "this client is too old"),
    ] {
        let endpoints = format!("{}{suffix}", cluster.target());
        let output =
            Command::new(&old).args(["--endpoints", &endpoints, "create", "/a"]).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && error.contains(reason), "{suffix}: {error}");
    }

    let client = Client::connect(&format!("{}?namespace=prod", cluster.target())).await?;
    ensure!(client.exists("/a").await?.is_none(), "the old client has written");
    Ok(())
}

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn keys_can_be_written_when_no_node_runs_05db317_any_more() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = mixed_cluster("05db317", dir.path()).await?;

    for leader in ["1", "2"] {
        succeed(&cluster, dir.path(), &format!("cluster transfer {leader}")).await?;
        let refused = put_key(&cluster).await.expect_err("old nodes don't know keys");
        ensure!(refused.to_string().contains("etcdserver: not capable"), "{refused}");
    }
    cluster.check_alive()?;

    for node in 1..NODES {
        cluster.kill(node)?;
        cluster.set_binary(node, Path::new(NEW));
    }
    cluster.restart_killed()?;

    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = put_key(&cluster).await {
        ensure!(Instant::now() < deadline, "{error}");
        sleep(Duration::from_millis(50)).await;
    }
    cluster.check_alive()
}

/// Calls etcd's Put on the client port of the upgraded node.
async fn put_key(cluster: &Cluster) -> Result<()> {
    let endpoint = cluster.endpoint(0).replace("quorate://", "");
    let channel = tonic::transport::Endpoint::new(format!("http://{endpoint}"))?.connect().await?;
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await?;

    // A string is encoded as the first field of a message, which is the key.
    let request = tonic::Request::new("key".to_owned());
    let codec = tonic_prost::ProstCodec::<String, ()>::default();
    grpc.unary(request, "/etcdserverpb.KV/Put".parse()?, codec).await?;
    Ok(())
}

/// Lets a node lead, stops it, and writes through the next one.
async fn write_while_leader_is_silent(cluster: &Cluster, dir: &Path, leader: usize) -> Result<()> {
    succeed(cluster, dir, &format!("cluster transfer {}", leader + 1)).await?;
    let builder = Client::builder().timeout(TIMEOUT).operation_timeout(TIMEOUT);
    let client = builder.connect(&cluster.endpoint((leader + 1) % NODES)).await?;
    client.ensure_path("/written").await?;

    cluster.pause(leader)?;
    let written = client.set("/written", "while the leader is silent").await;
    cluster.resume(leader)?;

    written?;
    client.close().await;
    Ok(())
}

/// Starts three nodes of a release, and upgrades the first one.
async fn mixed_cluster(release: &str, dir: &Path) -> Result<Cluster> {
    let old = unpack(release, dir)?;
    let mut cluster = Cluster::start_with(&old, dir, NODES, &[None; NODES], TIMEOUT, &[]).await?;
    Admin::new(&cluster.target())?.timeout(TIMEOUT).standard_recipes().await?;

    cluster.kill(0)?;
    cluster.set_binary(0, Path::new(NEW));
    cluster.restart_killed()?;
    succeed(&cluster, dir, "ls /").await?;

    let flags =
        r#"{"flags":{"on":{"state":"ENABLED","variants":{"yes":true},"defaultVariant":"yes"}}}"#;
    fs::write(dir.join("flags.json"), flags)?;
    fs::create_dir(dir.join("files"))?;
    fs::write(dir.join("files/a"), "a")?;
    fs::copy(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/host/tests/guests/basic.wasm"),
        dir.join("basic.wasm"),
    )?;
    Ok(cluster)
}

/// Runs all commands against the upgraded node.
fn try_all_commands(cluster: &mut Cluster, dir: &Path) -> Result<()> {
    let follow = |line| {
        command(cluster, dir, line)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map(Follower)
    };
    let _followers: Vec<Follower> = FOLLOWERS.into_iter().map(follow).collect::<Result<_, _>>()?;

    for line in COMMANDS.lines() {
        let output = run(cluster, dir, line)?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(
            !error.contains("Usage:") && !error.contains("try '--help'"),
            "`{line}` is no valid command: {error}"
        );
        ensure!(!error.contains("may have happened"), "`{line}` got no answer: {error}");
        cluster.check_alive().map_err(|error| error.context(format!("after `{line}`")))?;
    }

    // A node that stops at an entry may not have applied it yet.
    for node in 0..NODES {
        super::output(Path::new(NEW), cluster, node, &["ls", "/"])?;
    }
    cluster.check_alive()
}

/// A command that is stopped when the test has no more use for it.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command(cluster: &Cluster, dir: &Path, line: &str) -> Command {
    let line = line.replace("ZOOKEEPER", cluster.zookeeper(0));
    let mut command = Command::new(NEW);
    command.args(["--endpoints", &cluster.endpoint(0), "--timeout", "60s"]).args(line.split(' '));
    command
        .current_dir(dir)
        .stdin(Stdio::null())
        .env_remove("QUORATE_AUTH")
        .env_remove("QUORATE_TOKEN");
    command
}

fn run(cluster: &Cluster, dir: &Path, line: &str) -> Result<Output> {
    Ok(command(cluster, dir, line).output()?)
}

/// Repeats a command until it succeeds.
async fn succeed(cluster: &Cluster, dir: &Path, line: &str) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let output = run(cluster, dir, line)?;
        if output.status.success() {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "`{line}`: {output:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Runs a command that must fail, and returns its error.
fn error_of(cluster: &Cluster, dir: &Path, line: &str) -> Result<String> {
    let output = run(cluster, dir, line)?;
    ensure!(!output.status.success(), "`{line}` has succeeded");
    Ok(String::from_utf8(output.stderr)?)
}
