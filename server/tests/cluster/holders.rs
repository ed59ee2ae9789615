//! Tests what other clients learn about a holder, on a node with the standard recipes.

use std::time::Duration;

use anyhow::Result;
use quorate_client::{
    Client, Error,
    model::{Code, Retry},
    recipes::{Guard, Value},
};
use quorate_server::testing::LocalCluster;

use crate::support::until;

const SHORT: Duration = Duration::from_millis(20);

/// Repeats a wait until its timeout has this text. On a slow machine the holder may be left out.
async fn times_out_with(text: &str, wait: impl AsyncFn() -> Result<Guard, Error>) {
    until(text, async || {
        let error = wait().await.expect_err("it is held");
        assert_eq!(error.code(), Code::OperationTimeout);
        error.retry() == Retry::Safe && error.to_string().contains(text)
    })
    .await;
}

#[tokio::test]
async fn holders_name_their_process_and_a_timeout_names_the_holder() -> Result<()> {
    let cluster = LocalCluster::start_with(1, |options| options.standard_recipes = true).await?;
    cluster.standard_recipes().await?;
    let holder = Client::connect(&cluster.target()).await?;
    let waiter = Client::connect(&cluster.target()).await?;
    let session = holder.session_id().expect("it is connected");

    let _lock = holder.lock("l").acquire().await?;
    let _permit = holder.semaphore("s").limit(1).acquire().await?;
    let _lead = holder.election("e").id("ann").campaign().await?;
    let _bare = holder.lock("bare").meta(Value::Null).acquire().await?;
    let _shared = holder.lock("shared").shared().acquire().await?;

    let meta = waiter.lock("l").holders().await?.remove(0).meta.expect("the default");
    assert_eq!(meta["pid"], std::process::id());
    assert!(meta["program"].as_str().is_some_and(|name| name.starts_with("cluster-")), "{meta}");
    assert_eq!(waiter.lock("bare").holders().await?[0].meta, None);
    assert_eq!(waiter.lock("shared").holders().await?[0].meta, None, "old recipes can't afford it");

    let process = format!("session {session} (host {}, process {})", meta["host"], meta["pid"]);
    let both = waiter.lock_all(["free", "l"]).timeout(SHORT);
    times_out_with(&format!("\"l\" is held by {process}"), async || both.acquire().await).await;

    let again = holder.lock("l").timeout(SHORT);
    times_out_with("\"l\" is held by this client", async || again.acquire().await).await;

    let permit = waiter.semaphore("s").timeout(SHORT);
    times_out_with(&format!("\"s\" is held by {process}"), async || permit.acquire().await).await;

    let election = waiter.election("e").timeout(SHORT);
    let leader = format!("the leader of \"e\" is \"ann\" of session {session}");
    times_out_with(&leader, async || election.campaign().await).await;
    Ok(())
}
