//! Measures how long an app with 1,000 feature flags takes to start from its cache.
//!
//! `cargo run --profile dist -p quorate-client --example flags_start -- HOST:PORT`, with a running
//! `quorate dev`. It creates the flag set `flags-start` and deletes it at the end.

use std::time::{Duration, Instant};

use quorate_client::{Client, flags::Source};
use serde_json::{Map, json};

/// How often the app starts.
const STARTS: usize = 101;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let target = std::env::args().nth(1).ok_or("usage: flags_start HOST:PORT")?;
    let flags: Map<_, _> = (0..1_000)
        .map(|number| {
            let rule = json!({"if": [{"==": [{"var": "plan"}, "pro"]}, "on", {"fractional": [["on", 10], ["off", 90]]}]});
            let flag = json!({
                "state": "ENABLED",
                "variants": {"on": true, "off": false},
                "defaultVariant": "off",
                "targeting": rule,
            });
            (format!("flag-{number}"), flag)
        })
        .collect();
    let document = json!({"flags": flags}).to_string();

    let publisher = Client::connect(&target).await?;
    publisher.ensure_path("/flags").await?;
    publisher.create("/flags/flags-start", document.clone()).await?;

    let cache = std::env::temp_dir().join(format!("flags-start-{}", std::process::id()));
    let client = Client::builder().sessionless().connect(&target).await?;
    let first = client.flags("flags-start").cache(&cache).open()?;
    let is_live = first.wait_until_live(Duration::from_secs(10)).await;

    let mut times = Vec::new();
    while is_live && times.len() < STARTS {
        let begin = Instant::now();
        let flags = client.flags("flags-start").cache(&cache).open()?;
        let value = flags.bool("flag-500", false);
        let took = begin.elapsed();
        if flags.snapshot().source() == Source::Cache {
            times.push((took, value));
        }
        tokio::task::yield_now().await;
    }

    publisher.delete("/flags/flags-start").await?;
    std::fs::remove_dir_all(cache)?;

    times.sort_unstable();
    let (median, _) = times.get(times.len() / 2).ok_or("the flags didn't arrive")?;
    println!(
        "{} bytes, median of {STARTS} starts until the first value: {median:?}",
        document.len()
    );
    Ok(())
}
