//! Runs the whole example: starts brokers and consumers as processes, produces records, kills and
//! pauses processes at the same time, and then checks that every acknowledged record was consumed,
//! in order.
//!
//! Not here: killing nodes of Quorate. You can do that at the prompt of `quorate dev`; the test
//! does it with its own nodes.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::{
    Client,
    model::Code,
    recipes::assignment::{ResourceSettings, Table, TableState},
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use crate::{
    BROKERS, REPORT, SESSION, TOPICS,
    consumer::Consumed,
    log::Record,
    wire::{Place, Reply, Request, ask},
};

const TOPIC: &str = "payments";
const PARTITIONS: u32 = 6;
const PRODUCERS: u32 = 3;

/// Longest accepted time without progress.
const DEADLINE: Duration = Duration::from_secs(120);

/// Longest time until a killed broker is started again.
const DOWN_MAX: Duration = Duration::from_secs(20);

/// Acknowledged records, by partition and offset.
type Acknowledged = Arc<Mutex<BTreeMap<(u32, u64), Record>>>;
type Read = Arc<Mutex<Vec<Consumed>>>;

pub(crate) async fn run(target: &str, faults: u32) -> Result<()> {
    let dir = std::env::temp_dir().join(format!("broker-cluster-{}", std::process::id()));
    let client = Client::builder().operation_timeout(DEADLINE).connect(target).await?;
    create_topic(&client).await?;
    let mut brokers = BTreeMap::new();
    for id in ["b1", "b2", "b3"] {
        brokers.insert(id.to_owned(), broker(target, id, &dir)?);
    }
    let read = Read::default();
    let mut consumers =
        vec![consumer(target, "c0", read.clone())?, consumer(target, "c1", read.clone())?];
    let mut table = client.assignment(BROKERS).table().await?;
    all_in_sync(&mut table).await?;
    println!("{PARTITIONS} partitions on 3 brokers; {PRODUCERS} producers and 2 consumers begin");

    let stop = Arc::new(AtomicBool::new(false));
    let acknowledged = Acknowledged::default();
    let producers: Vec<JoinHandle<Result<()>>> = (0..PRODUCERS)
        .map(|producer| {
            tokio::spawn(produce(producer, table.clone(), acknowledged.clone(), stop.clone()))
        })
        .collect();
    progress(&acknowledged, &read, 100).await?;
    for fault in 0..faults {
        let owner = table.now().owner_of(TOPIC, fault % PARTITIONS).map(|owner| owner.member.id);
        let victim = owner.context("a partition has no leader")?;
        match fault % 3 {
            0 => {
                println!(
                    "kill {victim}, which leads partition {}, and start it again later",
                    fault % PARTITIONS
                );
                end(brokers.remove(&victim).context("it runs")?).await?;
                // The other replicas continue, unless a failure of Quorate has made their brokers
                // fall behind. Then this broker has the only complete log, and they wait for it.
                let _ = timeout(DOWN_MAX, progress(&acknowledged, &read, 100)).await;
                brokers.insert(victim.clone(), broker(target, &victim, &dir)?);
            }
            1 => {
                println!("pause {victim} until its session is over: it wakes up as a stale leader");
                signal(&brokers[&victim], Signal::STOP)?;
                sleep(2 * SESSION).await;
                signal(&brokers[&victim], Signal::CONT)?;
            }
            _ => {
                println!("kill a consumer, and start another");
                end(consumers.remove(0)).await?;
                consumers.push(consumer(target, &format!("c{}", fault + 2), read.clone())?);
            }
        }
        progress(&acknowledged, &read, 100).await?;
        // Waits before the next fault. Otherwise a partition could stop until the broker with its
        // data is started.
        all_in_sync(&mut table).await?;
    }
    stop.store(true, Relaxed);
    for producer in producers {
        producer.await??;
    }
    everything_is_read(&acknowledged, &read).await?;
    let (records, consumed) =
        check(&acknowledged.lock().expect("whole"), &read.lock().expect("whole"))?;
    println!(
        "{records} records were acknowledged, and all of them consumed in order ({consumed} with repetitions)"
    );
    for process in brokers.into_values().chain(consumers) {
        end(process).await?;
    }
    std::fs::remove_dir_all(&dir)?;
    Ok(())
}

/// The controller creates the partitions. The consumer group has the same number.
async fn create_topic(client: &Client) -> Result<()> {
    let settings = |replicas| ResourceSettings {
        partitions: Some(PARTITIONS),
        replicas,
        ..Default::default()
    };
    for (path, data) in [
        (TOPICS.to_owned(), Vec::new()),
        (format!("{TOPICS}/{TOPIC}"), serde_json::to_vec(&settings(Some(2)))?),
    ] {
        match client.create(path, data).await {
            Err(error) if error.code() != Code::NodeExists => return Err(error.into()),
            _ => {}
        }
    }

    // A group is created together with its first resource.
    for (group, replicas) in [(BROKERS, Some(2)), (REPORT, None)] {
        match client.assignment(group).create(TOPIC, &settings(replicas)).await {
            Err(error) if error.code() != Code::Conflict => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

fn start(arguments: &[&str]) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    Ok(command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?)
}

fn broker(target: &str, id: &str, dir: &Path) -> Result<Child> {
    let dir: PathBuf = dir.join(id);
    start(&["broker", target, id, &dir.to_string_lossy()])
}

/// Starts a consumer, and collects its records.
fn consumer(target: &str, id: &str, read: Read) -> Result<Child> {
    let mut process = start(&["consumer", target, id])?;
    let mut lines = BufReader::new(process.stdout.take().context("piped")?).lines();
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_line().await {
            // If a consumer was killed, its last line may be incomplete.
            if let Ok(consumed) = serde_json::from_str(&line) {
                read.lock().expect("whole").push(consumed);
            }
        }
    });
    Ok(process)
}

async fn end(mut process: Child) -> Result<()> {
    process.kill().await.context("it was ours")
}

fn signal(process: &Child, signal: Signal) -> Result<()> {
    let pid = process.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).context("it runs")?;
    Ok(kill_process(pid, signal)?)
}

/// Sends records one after the other, and repeats each until it is acknowledged.
async fn produce(
    producer: u32,
    table: Table,
    acknowledged: Acknowledged,
    stop: Arc<AtomicBool>,
) -> Result<()> {
    let mut sequence = 0;
    while !stop.load(Relaxed) {
        sequence += 1;
        let key = format!("customer-{}", (sequence * 7 + u64::from(producer)) % 40);
        let record =
            Record { epoch: 0, producer, sequence, value: format!("{key} pays {sequence}") };

        let begun = Instant::now();
        loop {
            if let Some(owner) = table.owner(TOPIC, key.as_bytes())? {
                let place =
                    Place { topic: TOPIC.into(), partition: owner.partition, epoch: owner.epoch.0 };
                let request = Request::Produce { place, record: record.clone() };
                if let Ok(Reply::Done { offset }) =
                    ask(&crate::address_of(&owner.member), &request).await
                {
                    acknowledged
                        .lock()
                        .expect("whole")
                        .insert((owner.partition, offset as u64), record);
                    break;
                }
            }

            ensure!(begun.elapsed() < DEADLINE, "nobody takes {record:?}");
            sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

/// Waits until all replicas of all partitions have copied everything, and the planned members lead.
async fn all_in_sync(table: &mut Table) -> Result<()> {
    let in_sync = |table: &TableState| {
        table
            .resource(TOPIC)
            .is_some_and(|topic| topic.partitions().all(|partition| partition.is_complete()))
    };
    timeout(DEADLINE, table.wait_for(in_sync)).await.context("replicas are missing")??;
    Ok(())
}

/// Waits until this many more records are acknowledged, and some more are consumed.
async fn progress(acknowledged: &Acknowledged, read: &Read, more: usize) -> Result<()> {
    let now = || (acknowledged.lock().expect("whole").len(), read.lock().expect("whole").len());
    let before = now();
    let begun = Instant::now();
    while now().0 < before.0 + more || now().1 <= before.1 {
        ensure!(begun.elapsed() < DEADLINE, "no progress: {:?} acknowledged and consumed", now());
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn everything_is_read(acknowledged: &Acknowledged, read: &Read) -> Result<()> {
    let begun = Instant::now();
    loop {
        let missing = {
            let read = read.lock().expect("whole");
            let seen: std::collections::BTreeSet<(u32, u64)> =
                read.iter().map(|one| (one.partition, one.offset)).collect();
            acknowledged.lock().expect("whole").keys().filter(|place| !seen.contains(place)).count()
        };
        if missing == 0 {
            return Ok(());
        }
        ensure!(begun.elapsed() < DEADLINE, "{missing} acknowledged records were not consumed");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Returns how many records were acknowledged, and how many were consumed, including repetitions.
fn check(acknowledged: &BTreeMap<(u32, u64), Record>, read: &[Consumed]) -> Result<(usize, usize)> {
    let mut known: BTreeMap<(u32, u64), &Record> = BTreeMap::new();
    let mut last: BTreeMap<(&str, u64, u32), u64> = BTreeMap::new();
    for one in read {
        let before = known.insert((one.partition, one.offset), &one.record);
        ensure!(
            before.is_none_or(|before| *before == one.record),
            "two records have one offset: {before:?}, {one:?}"
        );
        let before = last.insert((&one.consumer, one.epoch, one.partition), one.offset);
        ensure!(
            before.is_none_or(|before| one.offset == before + 1),
            "out of order, after {before:?}: {one:?}"
        );
    }

    // Each acknowledged record must have been consumed, in the order of its producer.
    let mut sent: BTreeMap<(u32, u32), u64> = BTreeMap::new();
    for ((partition, offset), record) in acknowledged {
        let Some(read) = known.get(&(*partition, *offset)) else { bail!("{record:?} was lost") };
        let same = (read.producer, read.sequence, &read.value)
            == (record.producer, record.sequence, &record.value);
        ensure!(
            same,
            "at offset {offset} of partition {partition} was {record:?}, and {read:?} was consumed"
        );
        let before = sent.insert((*partition, record.producer), record.sequence);
        ensure!(
            before.is_none_or(|before| before < record.sequence),
            "{record:?} overtook number {before:?}"
        );
    }

    Ok((acknowledged.len(), read.len()))
}
