//! A short torture test: three real processes are killed or drained under load.
//! `cargo xtask torture` runs longer.
//!
//! Not here: what is checked, and how nodes are started and killed (`quorate-torture`).

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate_client::{Client, State, admin::Admin};
use quorate_model::{NodeId, SessionId};
use quorate_torture::{
    Settings,
    cluster::Cluster,
    ledger::Report,
    run, storm,
    strace::{run_delay, run_error, usable},
};
use tokio::sync::Mutex;

use crate::support::until;

/// Runs one test at a time, because each needs the whole machine.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

#[tokio::test]
async fn kill_9_loses_nothing_acknowledged_and_doubles_nothing() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let dir = tempfile::tempdir().expect("a directory");
    let quorate = PathBuf::from(env!("CARGO_BIN_EXE_quorate"));
    // With this seed, single nodes and all three nodes are killed.
    let settings =
        Settings { quorate, dir: dir.path().to_path_buf(), rounds: 6, clients: 6, seed: 1 };
    match run(&settings).await {
        Ok(Report { rounds, kills, acked, .. }) => {
            assert_eq!(rounds, 6);
            assert!(kills > 6, "the seed kills all three at once in some round: {kills} kills");
            assert!(acked > 6, "{acked} acknowledged");
        }
        Err(found) => {
            let logs = dir.keep();
            panic!("{found:#}; data and logs are kept in {}", logs.display());
        }
    }
}

/// An operator stops the leader to which a client is connected. The client gets no errors.
#[tokio::test]
async fn a_leader_that_drains_loses_no_session_and_no_write() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let dir = tempfile::tempdir().expect("a directory");
    let quorate = PathBuf::from(env!("CARGO_BIN_EXE_quorate"));
    let mut cluster = Cluster::start(&quorate, dir.path()).await.expect("starts");
    let client = Client::connect(&cluster.target()).await.expect("connects");
    let session = client.session_id().expect("it has one");
    client.create("/here", "").ephemeral().await.expect("creates");
    client.create("/writes", "").await.expect("creates");

    let admin = Admin::new(&cluster.target()).expect("well formed");
    let mine = admin.sessions(SessionId(session.0 - 1), 1).await.expect("listed").sessions;
    let home = mine.first().expect("it is open").node;
    if admin.status().await.expect("answers").leader != home {
        admin.transfer_leader(Some(NodeId(home))).await.expect("hands over");
    }
    let led_by = async |condition: &dyn Fn(u64) -> bool| {
        until("the leader", async || {
            admin.status().await.is_ok_and(|status| status.leader != 0 && condition(status.leader))
        })
        .await;
    };
    led_by(&|leader| leader == home).await;

    let acked = Arc::new(Mutex::const_new(Vec::new()));
    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn({
        let client = client.clone();
        let acked = acked.clone();
        let stop = stop.clone();
        async move {
            while !stop.load(Relaxed) {
                let created =
                    client.create("/writes/w-", "").sequential().await.expect("no write fails");
                acked.lock().await.push(created.path);
            }
        }
    });
    let more = async || {
        let before = acked.lock().await.len();
        until("more writes", async || {
            acked.lock().await.len() > before + 10 || writing.is_finished()
        })
        .await;
    };
    more().await;
    let at = usize::try_from(home).expect("a small id") - 1;
    cluster.drain(at).expect("it runs");
    let mut status = None;
    until("the node exits", async || {
        status = cluster.ended(at).expect("ours");
        status.is_some()
    })
    .await;
    assert_eq!(
        status.and_then(|status| status.code()),
        Some(0),
        "{}",
        cluster.log(at).unwrap_or_default()
    );
    led_by(&|leader| leader != home).await;
    more().await;
    stop.store(true, Relaxed);
    writing.await.expect("no write fails");

    assert_eq!((client.state(), client.session_id()), (State::Connected, Some(session)));
    let other = Client::connect(&cluster.target()).await.expect("connects");
    let here = other.exists("/here").await.expect("reads").expect("the ephemeral is there");
    assert_eq!(here.ephemeral_owner, session);
    let found: Vec<String> = other.children("/writes").await.expect("reads");
    let acked = acked.lock().await;
    assert_eq!(found.len(), acked.len(), "each write is there once");
    assert!(acked.iter().all(|path| found.iter().any(|name| path.ends_with(name))));
}

/// Tests all standard recipes on three real processes. `cargo xtask torture --recipes` runs longer.
#[tokio::test]
async fn all_recipes_keep_their_promises_in_a_storm() {
    let _alone = ONE_AT_A_TIME.lock().await;
    let dir = tempfile::tempdir().expect("a directory");
    let quorate = PathBuf::from(env!("CARGO_BIN_EXE_quorate"));
    let settings =
        Settings { quorate, dir: dir.path().to_path_buf(), rounds: 4, clients: 2, seed: 1 };
    let storm = storm::run(&settings).await;
    let storm = storm.unwrap_or_else(|found| {
        panic!("{found:#}; data and logs are kept in {}", dir.keep().display())
    });
    println!("{storm:#?}");
    // The leader, a follower, and all three nodes are killed. Each fault occurs once in four
    // rounds.
    assert_eq!((storm.rounds, storm.kills, storm.transfers), (4, 5, 1), "{storm:?}");
    assert!(storm.cycles.values().all(|cycles| *cycles > 0), "{storm:?}");
    assert!(storm.guarded > 0 && storm.items > 0 && storm.installed > 0, "{storm:?}");
}

/// The same test with disk faults. `cargo xtask torture --fsync-delay 300` and `--fsync-error 60`
/// run longer.
#[tokio::test]
#[ignore = "needs strace: `cargo xtask verify disks`"]
async fn nothing_is_acknowledged_before_it_is_synced_nor_after_a_sync_failed() {
    usable().expect("strace can trace");
    let _alone = ONE_AT_A_TIME.lock().await;
    let quorate = PathBuf::from(env!("CARGO_BIN_EXE_quorate"));
    let dir = tempfile::tempdir().expect("a directory");
    let delayed = run_delay(&quorate, dir.path(), Duration::from_millis(300), 5).await;
    let delayed = delayed
        .unwrap_or_else(|found| panic!("{found:#}; logs are kept in {}", dir.keep().display()));
    assert!(delayed.acked == 5 && delayed.quickest >= Duration::from_millis(300), "{delayed:?}");
    let dir = tempfile::tempdir().expect("a directory");
    let failed = run_error(&quorate, dir.path(), 40).await;
    let failed = failed
        .unwrap_or_else(|found| panic!("{found:#}; logs are kept in {}", dir.keep().display()));
    // strace counts calls for each thread. Until the process has exited, another thread can get to
    // its own failing call.
    assert!(failed.acked > 0 && failed.injected >= 1, "{failed:?}");
}
