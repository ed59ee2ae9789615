//! Follows the configuration of a program: prints the current settings, and then every change.
//!
//! Each child of a znode is one setting. The program needs no session. It misses no change when
//! connections are lost or leaders fail, because the watch continues where it was. It only reads
//! everything again if the cluster reports `Resync`.
//!
//! Usage: `example-config-watch TARGET PATH [CHANGES]`, for example
//! `quorate://127.0.0.1:2281 /config`. With CHANGES it exits after that many.

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use anyhow::{Context, Result};
use futures::StreamExt;
use quorate_client::{
    Client, WatchItem,
    model::{EventKind, path},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    match follow().await {
        // The reader of the output has closed the pipe, which is no error.
        Err(error)
            if error
                .downcast_ref::<io::Error>()
                .is_some_and(|e| e.kind() == io::ErrorKind::BrokenPipe) =>
        {
            Ok(())
        }
        done => done,
    }
}

/// Prints a line. Unlike `println!`, this returns an error for a closed pipe, and doesn't panic.
fn say(line: &str) -> io::Result<()> {
    writeln!(io::stdout(), "{line}")
}

async fn follow() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let target = arguments.next().context("usage: example-config-watch TARGET PATH [CHANGES]")?;
    let root = arguments.next().unwrap_or_else(|| "/config".into());
    let mut left: Option<u64> = arguments.next().map(|count| count.parse()).transpose()?;

    let client = Client::builder().sessionless().connect(&target).await?;
    // Watch first, then read. A change in between is reported twice, which does no harm here. The
    // other order would miss it.
    let mut watch = client.watch(&root).recursive().with_values().await?;
    let mut settings = read(&client, &root).await?;
    for (name, value) in &settings {
        say(&format!("{name} = {value}"))?;
    }
    say(&format!("watching {root}"))?;

    while left != Some(0) {
        match watch.next().await.context("the watch is over")?? {
            WatchItem::Resync { .. } => {
                settings = read(&client, &root).await?;
                println!("read again: {} settings", settings.len());
            }
            WatchItem::Event { event, value } => {
                let name = path::name_of(&event.path).to_owned();
                match (event.kind, value) {
                    (EventKind::Deleted, _) => {
                        settings.remove(&name);
                        say(&format!("{name} is gone"))?;
                    }
                    (_, Some((data, _))) if event.path != root => {
                        let text = String::from_utf8_lossy(data.as_deref().unwrap_or_default())
                            .into_owned();
                        // After two changes in quick succession, both events have the later value.
                        if settings.insert(name.clone(), text.clone()) == Some(text.clone()) {
                            continue;
                        }
                        say(&format!("{name} = {text}"))?;
                    }
                    _ => continue,
                }
                left = left.map(|left| left - 1);
            }
        }
    }
    Ok(())
}

async fn read(client: &Client, root: &str) -> Result<BTreeMap<String, String>> {
    let mut settings = BTreeMap::new();
    let mut children = client.children(root).with_data().stream();
    while let Some(child) = children.next().await {
        let child = child?;
        let data = child.data.unwrap_or_default();
        settings.insert(child.name, String::from_utf8_lossy(&data).into_owned());
    }
    Ok(settings)
}
