//! Measures the cost of devices that watch a flag set: runs a load alone, and again while thousands
//! of devices receive new versions.
//!
//! Each device is a connection without a session, like that of an app, and watches the set. All
//! devices are in this process. They don't evaluate flags, because that would take CPU time from
//! the server. Not here: other loads at the same time.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use futures::StreamExt;
use hdrhistogram::Histogram;
use quorate_cli::{
    Globals, block_on, connect, context,
    exit::{Failure, Outcome},
};
use quorate_client::{Client, WatchItem, flags::flag_set_path};
use serde_json::{Map, json};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Args,
    floor::Usage,
    native, rounded,
    run::{CONNECTS_AT_ONCE, REPLY_TIMEOUT, Tally},
};

/// Size of the flag set, in bytes.
const DOCUMENT_BYTES: usize = 20_000;

/// Time between two new versions.
const INTERVAL: Duration = Duration::from_secs(2);

/// Session timeout. Phones use a long one, so that their radio can sleep.
const DEVICE_TIMEOUT: Duration = Duration::from_secs(300);

/// What the devices have received.
struct Received {
    /// Time from the write of a version to its arrival at each device, in microseconds.
    delays: Histogram<u64>,
    versions: usize,
    missed: usize,
    /// Memory of the processes of `--pids`, in bytes: without the devices, and with them.
    memory: [u64; 2],
}

/// Runs the measurement and removes the flag set.
///
/// Errors: those of the load; Failed if the devices can't connect.
pub(super) fn run(globals: &Globals, args: &Args, count: u32) -> Outcome {
    let unloaded = native::run_during(
        globals,
        args,
        Some(&|| thread::sleep(Duration::from_secs(args.seconds))),
    )?;

    let (ready, connected) = mpsc::channel();
    let (begin, begun) = mpsc::channel();
    let (end, ended) = mpsc::channel();
    let (loaded, received) = thread::scope(|scope| {
        let devices =
            scope.spawn(move || block_on(follow(globals, args, count, ready, begun, end)));
        // This fails if the devices couldn't connect. Then the error of the devices is the one to
        // report.
        let loaded = connected.recv().map(|()| {
            let begin = Mutex::new(begin);
            let ended = Mutex::new(ended);
            let meanwhile = || {
                let _ = begin.lock().expect("nothing panics with it").send(());
                let _ = ended.lock().expect("nothing panics with it").recv();
            };
            native::run_during(globals, args, Some(&meanwhile))
        });
        (loaded, devices.join().expect("it doesn't panic"))
    });
    let received = received?;
    let loaded = loaded.map_err(|_| Failure::failed("the devices were disconnected"))??;

    let millis = |quantile| rounded(received.delays.value_at_quantile(quantile) as f64 / 1e3);
    let p99 = |tally: &Tally| rounded(tally.latency.value_at_quantile(0.99) as f64 / 1e3);
    let rate = |tally: &Tally| rounded(tally.latency.len() as f64 / tally.seconds);
    let mut report = json!({
        "devices": count,
        "document_bytes": document(0).len(),
        "versions": received.versions,
        "missed": received.missed,
        "p50_ms": millis(0.5),
        "p99_ms": millis(0.99),
        "max_ms": rounded(received.delays.max() as f64 / 1e3),
        "other_p99_us_alone": p99(&unloaded),
        "other_p99_us_with_devices": p99(&loaded),
        "other_ops_per_second_alone": rate(&unloaded),
        "other_ops_per_second_with_devices": rate(&loaded),
    });

    if !args.pids.is_empty() {
        let [before, after] = received.memory;
        report["memory_of_devices_bytes"] = json!(after.saturating_sub(before));
    }
    globals.output().show(&report)
}

/// Returns a flag set of typical size. Each version differs from the others.
fn document(version: usize) -> String {
    let mut flags = Map::new();
    while flags.len() * 200 < DOCUMENT_BYTES {
        let targeting = json!({"if": [{"==": [{"var": "plan"}, "pro"]}, "on", null]});
        let variants = json!({"on": true, "off": false});
        let flag = json!({
            "state": "ENABLED",
            "variants": variants,
            "defaultVariant": "off",
            "targeting": targeting,
            "metadata": {"version": version, "note": "a flag of a benchmark, as long"},
        });
        flags.insert(format!("flag-{:03}", flags.len()), flag);
    }
    json!({"flags": flags}).to_string()
}

fn memory(args: &Args) -> u64 {
    args.pids.iter().map(|&pid| Usage::of(pid).rss_bytes).sum()
}

/// Connects the devices and signals `ready`. From `begin` on, publishes new versions for as long as
/// the load is measured.
async fn follow(
    globals: &Globals,
    args: &Args,
    count: u32,
    ready: mpsc::Sender<()>,
    begin: mpsc::Receiver<()>,
    end: mpsc::Sender<()>,
) -> Outcome<Received> {
    let path = flag_set_path(&format!("bench-{}", std::process::id()))?;
    let publisher = connect::writer(globals).await?;
    publisher.ensure_path(quorate_client::flags::FLAGS_ROOT).await?;
    publisher.create(path.as_str(), document(0)).await?;

    let before = memory(args);
    let written = Arc::new(Mutex::new(Instant::now()));
    let delays = Arc::new(Mutex::new(
        Histogram::new(3).map_err(|error| Failure::failed(error.to_string()))?,
    ));
    let arrived = Arc::new(AtomicUsize::new(0));

    let hosts = super::hosts::reachable(globals, &context::target(globals)?.hosts)?;
    let devices = (0..count as usize).map(|number| {
        let host = &hosts[number % hosts.len()];
        let path = path.as_str();
        async move {
            let builder =
                connect::builder(globals, globals.timeout())?.sessionless().timeout(DEVICE_TIMEOUT);
            let device: Client = builder.connect(host).await?;
            Ok(device.watch(path).with_values().await?)
        }
    });
    let devices: Vec<_> = futures::stream::iter(devices).buffered(CONNECTS_AT_ONCE).collect().await;

    let mut following = tokio::task::JoinSet::new();
    for device in devices.into_iter().collect::<Outcome<Vec<_>>>()? {
        let written = written.clone();
        let delays = delays.clone();
        let arrived = arrived.clone();
        let mut device = device;
        following.spawn(async move {
            while let Some(Ok(item)) = device.next().await {
                if matches!(item, WatchItem::Event { value: Some(_), .. }) {
                    let delay = written.lock().expect("nothing panics with it").elapsed();
                    let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX).max(1);
                    delays
                        .lock()
                        .expect("nothing panics with it")
                        .record(micros)
                        .expect("the histogram grows");
                    arrived.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    }
    let connected = memory(args);

    // The receiver exists until both sides have finished.
    let _ = ready.send(());
    let begun = tokio::task::spawn_blocking(move || begin.recv());
    let _ = begun.await;

    let ending = Instant::now() + Duration::from_secs(args.seconds);
    let mut versions = 0;
    while Instant::now() < ending {
        versions += 1;
        *written.lock().expect("nothing panics with it") = Instant::now();
        publisher.set(path.as_str(), document(versions)).await?;
        let all = async {
            while arrived.load(Ordering::Relaxed) < versions * count as usize {
                sleep(Duration::from_millis(5)).await;
            }
        };
        // Versions that haven't arrived are counted as missed.
        let _ = timeout(REPLY_TIMEOUT, all).await;
        sleep(INTERVAL).await;
    }
    let _ = end.send(());

    let memory = [before, connected.max(memory(args))];
    following.shutdown().await;
    publisher.delete(path.as_str()).await?;
    publisher.close().await;

    let delays = delays.lock().expect("nothing panics with it").clone();
    let missed = (versions * count as usize).saturating_sub(arrived.load(Ordering::Relaxed));
    Ok(Received { delays, versions, missed, memory })
}
