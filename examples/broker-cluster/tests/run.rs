//! Checks that the example does what its README says, also when the leader of the Quorate cluster
//! fails.

use std::{process::Stdio, time::Duration};

use quorate_node::{node::NodeOptions, testing::LocalCluster};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

fn with_recipes(options: &mut NodeOptions) {
    options.standard_recipes = true;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_record_is_lost_whoever_is_killed() {
    let mut cluster = LocalCluster::start_with(3, with_recipes).await.expect("starts");
    cluster.standard_recipes().await.expect("they come");
    let mut program = Command::new(env!("CARGO_BIN_EXE_example-broker-cluster"))
        .args([cluster.target().as_str(), "3"])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("runs");
    let mut lines = BufReader::new(program.stdout.take().expect("piped")).lines();
    let mut said = Vec::new();
    let mut killed = false;

    while let Some(line) =
        timeout(Duration::from_secs(300), lines.next_line()).await.expect("in time").expect("text")
    {
        if line.starts_with("pause ") && !killed {
            let leader = cluster.leader().await.expect("one leads");
            cluster.stop(leader).await;
            cluster.restart(leader).await.expect("starts again");
            killed = true;
        }
        said.push(line);
    }
    assert!(program.wait().await.expect("ends").success(), "{said:#?}");
    assert!(
        killed && said.last().is_some_and(|last| last.contains("all of them consumed in order")),
        "{said:#?}"
    );
}
