//! A simulation of etcd's API: the same nodes and faults as for znodes, with clients of keys.
//!
//! The clients use gRPC on the etcd port. After the faults, a write must succeed, all leases must
//! end, and all nodes must have the same keys. Not here: the options of requests, which `core/keys`
//! tests against a model.

mod checks;
pub mod client;
mod history;
mod model;
mod observations;
pub mod requests;
mod workload;

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_keys::KeyRange;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    observations::Observations,
    workload::{Client, LEASED},
};
use crate::{LIVENESS, OBSERVE_EVERY, Plan, Verdict, cluster::Cluster, faults, workload::World};

/// The number of clients that hold leases.
const HOLDERS: usize = 3;

/// The number of clients that compact. Two of them also get in each other's way.
const COMPACTORS: usize = 2;

type Seen = Arc<Mutex<Observations>>;

/// How often each case has occurred in a run, such as a conflict or a cancelled watch.
pub type Cases = BTreeMap<&'static str, usize>;

/// Runs one simulation in a runtime of its own.
pub fn simulate(plan: &Plan) -> Verdict {
    simulate_and_count(plan).0
}

/// The same, and also returns the cases that have occurred.
pub fn simulate_and_count(plan: &Plan) -> (Verdict, Cases) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O needs nothing of the system").block_on(run(plan))
}

async fn run(plan: &Plan) -> (Verdict, Cases) {
    let cluster = Arc::new(Cluster::new(plan.seed, plan.nodes()));
    let world = Arc::new(World {
        cluster: cluster.clone(),
        oracle: Arc::default(),
        stop: false.into(),
        last: Mutex::default(),
        seed: plan.seed,
    });
    let seen = Seen::default();

    let observing = async {
        loop {
            sleep(OBSERVE_EVERY).await;
            seen.lock().history.update(&cluster);
            cluster.restart_exited().await;
        }
    };
    let recovery = tokio::select! { biased;
        recovery = load(&world, &seen, plan) => recovery,
        never = observing => never,
    };

    let mut seen = seen.lock();
    seen.history.update(&cluster);
    let mut violations = checks::check(&seen);
    violations.extend(recovery.err().map(|message| format!("recovery: {message}")));
    violations.extend(cluster.complaints().iter().map(|text| format!("node_state: {text}")));

    let mut trace = DefaultHasher::new();
    seen.history.iter().for_each(|(_, revision)| revision.changes.hash(&mut trace));
    let faults = world.oracle.run(Vec::new()).faults;
    let cases = seen.cases();
    let counts: String = cases.iter().map(|(case, count)| format!("{count} {case}, ")).collect();
    let summary = format!(
        "{} nodes, {} ops, {} revisions, {counts}{} faults",
        plan.nodes(),
        seen.answered(),
        seen.history.newest(),
        faults.len(),
    );
    (Verdict { violations, trace: trace.finish(), summary, faults }, cases)
}

/// Runs the clients under faults, removes the faults, and waits until everything has recovered.
async fn load(world: &Arc<World>, seen: &Seen, plan: &Plan) -> Result<(), String> {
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
    for _ in 0..COMPACTORS {
        workers.spawn(client().compact());
    }

    // The last watch is idle while most revisions and compactions pass.
    let mut watchers = JoinSet::new();
    for range in [KeyRange::all(), KeyRange::all(), KeyRange::prefix(LEASED.as_bytes())] {
        watchers.spawn(client().watch(range));
    }

    let faults = tokio::spawn(faults::run(world.clone(), plan.mix, plan.workers));
    let longest = Instant::now() + Duration::from_millis(60 * plan.ops as u64);
    while seen.lock().answered() < plan.ops && Instant::now() < longest {
        sleep(Duration::from_millis(50)).await;
    }
    world.stop.store(true, Ordering::Relaxed);
    let injected = faults.await;

    // The checks need every call, so the workers finish even if the nodes don't recover.
    cluster.heal();
    let started = cluster.start_all().await;
    workers.join_all().await;
    injected.map_err(|panic| panic.to_string())?;
    started?;

    let written = timeout(LIVENESS, client().write_once()).await;
    written.or(Err("no write succeeds after everything was healed"))?;
    wait_until_settled(cluster, seen).await
}

/// Waits until all leases have ended, all nodes have the same keys, and the watchers have reached
/// them.
async fn wait_until_settled(cluster: &Cluster, seen: &Seen) -> Result<(), String> {
    let deadline = Instant::now() + LIVENESS;
    loop {
        let nodes = cluster.alive().into_iter();
        let all: Vec<_> = nodes.map(|(_, node)| node.handle.newest_view().keys().clone()).collect();
        let needed: Vec<_> = seen.lock().watchers.values().map(|it| it.next_revision()).collect();

        let is_settled = all.len() == cluster.len()
            && all.iter().all(|keys| keys.leases().len() == 0 && keys.digest() == all[0].digest())
            && needed.iter().all(|next| *next > all[0].revision());
        if is_settled {
            return Ok(());
        }

        if Instant::now() >= deadline {
            let states: Vec<_> =
                all.iter().map(|keys| (keys.revision(), keys.leases().len())).collect();
            return Err(format!(
                "nodes differ, leases remain or watchers lag; the nodes have (revision, leases) \
                 {states:?}, and the watchers need {needed:?}"
            ));
        }
        sleep(Duration::from_millis(100)).await;
    }
}
