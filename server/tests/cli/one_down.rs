//! One of three nodes is down while the others write: the leader's log doesn't fill up with
//! messages about it.
//!
//! Not here: how often the leader tries to reconnect (server/raft/src), the cost for other members
//! (`cargo xtask gaps`).

use quorate_client::{Client, admin::Admin};

use crate::serve::Three;

const WRITES: u32 = 1_000;

#[tokio::test]
async fn a_failed_member_is_reported_once_in_the_leaders_log() {
    let mut cluster = Three::start(|_| "true".into(), &[]);
    cluster.nodes[0].succeeds(&["cluster", "init"]);
    let admin = Admin::new(&format!("quorate://{}", cluster.nodes[0].client)).expect("well-formed");
    let status = admin.status().await.expect("answers");
    let leads = status
        .members
        .iter()
        .find(|member| member.id == status.leader)
        .expect("it leads")
        .client_address
        .clone();
    let down = cluster.nodes.iter().position(|node| node.client != leads).expect("two follow");

    drop(cluster.nodes.remove(down));
    let target: Vec<&str> = cluster.nodes.iter().map(|node| &*node.client).collect();
    let client =
        Client::connect(&format!("quorate://{}", target.join(","))).await.expect("connects");
    let leader = cluster.nodes.iter_mut().find(|node| node.client == leads).expect("it runs");
    client.create("/k", "").await.expect("creates");
    leader.wait_for("peer lost");
    let before = leader.log().len();

    for _ in 0..WRITES {
        client.set("/k", "v").await.expect("two of three are enough");
    }
    let after = leader.log();
    let about =
        after.iter().filter(|line| line.contains("peer") || line.contains("openraft")).count();
    assert!(after.len() - before < 10 && about < 10, "{:#?}", &after[before..]);
}
