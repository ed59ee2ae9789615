//! A simulation of etcd's API: the same nodes and faults as for znodes, with clients of keys.
//!
//! The clients use gRPC on the etcd port. After the faults, a write must succeed, all leases must
//! end, and all nodes must have the same keys. Not here: compaction, so that the history at the end
//! is complete, and transactions, which `core/keys` tests against a model.

mod checks;
pub mod client;
mod workload;

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_etcd_proto::mvccpb::KeyValue;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    checks::{Observations, Watched},
    workload::Client,
};
use crate::{
    LIVENESS, OBSERVE_EVERY, Plan, Verdict, cluster::Cluster, faults, read_state, workload::World,
};

/// The clients besides the writers.
const HOLDERS: usize = 3;
const WATCHERS: usize = 3;

type Seen = Arc<Mutex<Observations>>;

/// Runs one simulation in a runtime of its own.
pub fn simulate(plan: &Plan) -> Verdict {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O needs nothing of the system").block_on(run(plan))
}

async fn run(plan: &Plan) -> Verdict {
    let cluster = Arc::new(Cluster::new(plan.seed, plan.nodes()));
    let world = Arc::new(World {
        cluster: cluster.clone(),
        oracle: Arc::default(),
        stop: false.into(),
        last: Mutex::default(),
        seed: plan.seed,
    });
    let seen = Seen::default();

    let restarting = async {
        loop {
            sleep(OBSERVE_EVERY).await;
            cluster.restart_exited().await;
        }
    };
    let history = tokio::select! { biased;
        history = load(&world, &seen, plan) => history,
        never = restarting => never,
    };

    let seen = seen.lock();
    let mut violations = match &history {
        Ok(history) => checks::check(&seen, history),
        Err(message) => vec![format!("recovery: {message}")],
    };
    violations.extend(cluster.complaints().iter().map(|text| format!("node_state: {text}")));

    let history = history.unwrap_or_default();
    let mut trace = DefaultHasher::new();
    history.hash(&mut trace);
    let faults = world.oracle.run(Vec::new()).faults;
    let summary = format!(
        "{} nodes, {} ops, {} changes, {} leases, {} watch items, {} faults",
        plan.nodes(),
        seen.operations.len(),
        history.len(),
        seen.deadlines.len(),
        seen.watches.values().map(Vec::len).sum::<usize>(),
        faults.len(),
    );
    Verdict { violations, trace: trace.finish(), summary, faults }
}

/// Runs the clients under faults, removes the faults, and returns the history.
async fn load(world: &Arc<World>, seen: &Seen, plan: &Plan) -> Result<Vec<KeyValue>, String> {
    let cluster = &world.cluster;
    cluster.begin().await?;
    (0..cluster.len()).for_each(|at| cluster.disk(at).set_lying(plan.lying_disks));

    let mut numbers = 0..;
    let mut client = || Client::new(world, seen, numbers.next().unwrap_or_default());
    let mut workers = JoinSet::new();
    for _ in 0..plan.workers {
        workers.spawn(client().work());
    }
    for _ in 0..HOLDERS {
        workers.spawn(client().hold_leases());
    }
    let mut watchers = JoinSet::new();
    for _ in 0..WATCHERS {
        watchers.spawn(client().watch());
    }

    let faults = tokio::spawn(faults::run(world.clone(), plan.mix, plan.workers));
    let longest = Instant::now() + Duration::from_millis(60 * plan.ops as u64);
    while seen.lock().operations.len() < plan.ops && Instant::now() < longest {
        sleep(Duration::from_millis(50)).await;
    }
    world.stop.store(true, Ordering::Relaxed);
    let _ = faults.await;

    cluster.heal();
    cluster.start_all().await?;
    workers.join_all().await;

    let mut last = client();
    let writing = async {
        for attempt in 0.. {
            if last.put("last".into(), format!("last-{attempt}").into(), 0).await {
                break;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(LIVENESS, writing).await.or(Err("no write succeeds after everything was healed"))?;

    wait_until_settled(cluster, seen).await
}

/// Waits until all leases have ended, all nodes have the same keys, and the watchers have reached
/// them. Returns the history.
async fn wait_until_settled(cluster: &Cluster, seen: &Seen) -> Result<Vec<KeyValue>, String> {
    let deadline = Instant::now() + LIVENESS;
    loop {
        let mut all = Vec::new();
        for (_, active) in cluster.alive() {
            all.extend(read_state(&active.handle, |state| state.keys().clone()).await);
        }

        let is_settled = all.len() == cluster.len()
            && all.iter().all(|keys| keys.leases().len() == 0 && keys.digest() == all[0].digest());
        let is_late = Instant::now() >= deadline;
        // Watchers that never arrive are reported by the checks, with what they have missed.
        if is_settled && (is_late || have_reached(&seen.lock(), all[0].revision())) {
            let changes = all[0].changes_from(1).map_err(|error| error.to_string())?;
            return Ok(changes.map(|change| (&change.version).into()).collect());
        }
        if is_late {
            let states: Vec<_> =
                all.iter().map(|keys| (keys.revision(), keys.leases().len())).collect();
            return Err(format!("the nodes differ or keep leases; (revision, leases): {states:?}"));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn have_reached(seen: &Observations, revision: i64) -> bool {
    let has_reached = |watched: &&Vec<Watched>| match watched.last() {
        Some(Watched::Event(change, _)) => change.mod_revision >= revision,
        Some(Watched::Progress(reported)) => *reported >= revision,
        None => false,
    };
    seen.watches.values().filter(has_reached).count() == WATCHERS
}
