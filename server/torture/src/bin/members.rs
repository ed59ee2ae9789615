//! `members`: a process with many members of an assignment, for `torture --members`. Not a tool for
//! users.
//!
//! Arguments: the cluster, the number of the first member, and how many. It prints `ready` when all
//! are connected, and they join when it reads a line. Members confirm every change of their
//! partitions at once, and changes that arrive together with one call.

use std::io::Write;

use anyhow::{Context, Result};
use futures::FutureExt;
use quorate_client::Client;
use quorate_torture::members::GROUP;
use tokio::{
    io::{AsyncBufReadExt, BufReader, stdin},
    task::JoinSet,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [target, first, count] = &arguments[..] else {
        anyhow::bail!("usage: members TARGET FIRST COUNT")
    };
    let first: u32 = first.parse()?;
    let count: u32 = count.parse()?;

    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Client::builder().never_reopen().connect(target).await?);
    }

    println!("ready");
    std::io::stdout().flush()?;
    BufReader::new(stdin()).read_line(&mut String::new()).await?;

    let mut members = JoinSet::new();
    for (number, client) in (first..).zip(clients) {
        members.spawn(follow_orders(client, format!("m{number}")));
    }
    while let Some(ended) = members.join_next().await {
        ended??;
    }
    Ok(())
}

async fn follow_orders(client: Client, id: String) -> Result<()> {
    let member = client
        .assignment(GROUP)
        .member(&id)
        .join()
        .await
        .with_context(|| format!("{id} cannot join"))?;
    while let Some(order) = member.next().await? {
        let mut orders = vec![order];
        while let Some(Ok(Some(more))) = member.next().now_or_never() {
            orders.push(more);
        }
        member.confirm_all(&orders).await?;
    }
    Ok(())
}
