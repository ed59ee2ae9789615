//! A seeded simulation of whole clusters, with the same code that is released.
//!
//! Real nodes (consensus, log, sessions, gRPC) run on simulated disks, clocks and network beside
//! real clients, all in one thread under tokio's paused time, so that a simulated second costs some
//! ten ms. A run has four phases: creating the cluster; load under faults; removing the faults,
//! after which everything must recover; checking all observations. README.md lists the faults and
//! properties, what is drawn from the seed, and how to repeat a run.
//!
//! Start reading at [`simulate`], then `cluster.rs` (stops and disturbs nodes), `faults.rs` (when),
//! `workload.rs` (the clients), `oracle.rs` (observations), `invariants` (the checks). [`keys`]
//! runs the same faults with clients of etcd's API.
//!
//! Not here: real processes (server/torture), the log alone under faults (server/wal), the state
//! machine alone (core/tree).

#![forbid(unsafe_code)]

pub mod cluster;
pub mod faults;
pub mod invariants;
pub mod keys;
pub mod oracle;
pub mod workload;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use quorate_model::{Create, Write, Zxid};
use quorate_tree::State;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    cluster::Cluster,
    faults::Mix,
    oracle::{Oracle, Run},
    workload::World,
};

/// Time between two observations of the nodes.
const OBSERVE_EVERY: Duration = Duration::from_millis(20);

/// Maximum simulated time until a write succeeds after all faults are removed: restart, elections
/// with retries, and the client's reconnect.
pub const LIVENESS: Duration = Duration::from_secs(20);

/// Maximum time until sessions of stopped clients have ended: the longest timeout of the workload
/// and two elections.
const EXPIRY: Duration = Duration::from_secs(10);

/// The parameters of a simulation.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed for everything that is random.
    pub seed: u64,
    /// The kinds of faults.
    pub mix: Mix,
    /// Approximate number of operations after which the clients stop.
    pub ops: usize,
    /// Number of clients with a session.
    pub workers: usize,
    /// Whether disks acknowledge syncs without writing. No system survives that; it shows that the
    /// checks detect it.
    pub lying_disks: bool,
}

impl Plan {
    /// Returns the parameters for a seed.
    pub fn of(seed: u64) -> Self {
        Self { seed, mix: Mix::of(seed), ops: 400, workers: 5, lying_disks: false }
    }

    /// Returns the number of nodes: three, in one of four runs five.
    pub fn nodes(&self) -> usize {
        if (self.seed / 8).is_multiple_of(4) { 5 } else { 3 }
    }
}

/// The result of a simulation.
#[derive(Debug)]
pub struct Verdict {
    /// The violations, each with the name of its property; empty if there are none.
    pub violations: Vec<String>,
    /// A hash of the run: equal for equal runs.
    pub trace: u64,
    /// What was done, in numbers.
    pub summary: String,
    /// The faults of the run, in order.
    pub faults: Vec<String>,
}

/// Runs one simulation in a runtime of its own.
pub fn simulate(plan: &Plan) -> Verdict {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime without I/O needs nothing of the system");
    let (run, nodes, simulated) = runtime.block_on(run_phases(plan));
    // Stops all tasks that are still running.
    drop(runtime);

    let violations = invariants::check(&run);
    let summary = format!(
        "{} nodes, {} ops, {} entries, {} watch items, {} terms, {} faults, {:.1} s simulated",
        nodes,
        run.records.len(),
        run.log.len(),
        run.watches.iter().map(|watch| watch.items.len()).sum::<usize>(),
        run.leaders.len(),
        run.faults.len(),
        simulated.as_secs_f64()
    );
    Verdict { violations, trace: run.trace(), summary, faults: run.faults }
}

async fn run_phases(plan: &Plan) -> (Run, usize, Duration) {
    let begun = Instant::now();
    let cluster = Arc::new(Cluster::new(plan.seed, plan.nodes()));
    let oracle = Arc::new(Oracle::default());
    let world = Arc::new(World {
        cluster: cluster.clone(),
        oracle: oracle.clone(),
        stop: false.into(),
        last: parking_lot::Mutex::default(),
        seed: plan.seed,
    });
    if matches!(plan.mix, Mix::Clock | Mix::All | Mix::Leader) {
        // 5 % in either direction; a client's own clock is correct.
        oracle.allow_drift(6);
    }

    let observer = tokio::spawn(observe_nodes(world.clone()));
    if let Err(message) = prepare_cluster(&world, plan).await {
        oracle.stuck(format!("creating the cluster: {message}"));
    } else {
        load(&world, plan).await;
    }
    observer.abort();
    let _ = observer.await;

    // All faults are removed and there is no load: nodes have written the entries that they
    // applied, or will soon.
    let applied = world
        .cluster
        .alive()
        .iter()
        .map(|(_, active)| *active.handle.applied().borrow())
        .max()
        .unwrap_or(0);
    let deadline = Instant::now() + Duration::from_secs(2);
    while !world.oracle.knows(applied) && Instant::now() < deadline {
        gather(&world, applied);
        sleep(Duration::from_millis(50)).await;
    }

    let run = oracle.run(cluster.complaints());
    for at in 0..cluster.len() {
        cluster.end(at, cluster::End::Kill).await;
    }
    (run, plan.nodes(), begun.elapsed())
}

async fn prepare_cluster(world: &Arc<World>, plan: &Plan) -> Result<(), String> {
    world.cluster.begin().await?;
    world.prepare().await?;
    if plan.lying_disks {
        (0..world.cluster.len()).for_each(|at| world.cluster.disk(at).set_lying(true));
    }
    Ok(())
}

/// Runs the clients under faults, then removes the faults.
async fn load(world: &Arc<World>, plan: &Plan) {
    let cluster = &world.cluster;
    let oracle = &world.oracle;
    let mut workers = JoinSet::new();
    for number in 0..plan.workers {
        workers.spawn(workload::work(world.clone(), number));
    }
    let mut watchers = JoinSet::new();
    for number in 0..3 {
        watchers.spawn(workload::listen(world.clone(), number));
    }

    let faults = tokio::spawn(faults::run(world.clone(), plan.mix, plan.workers));
    let longest = Instant::now() + Duration::from_millis(60 * plan.ops as u64);
    while oracle.ended() < plan.ops && Instant::now() < longest {
        sleep(Duration::from_millis(50)).await;
    }

    world.stop.store(true, Ordering::Relaxed);
    let _ = faults.await;

    oracle.note("everything heals".into());
    cluster.heal();
    let healed = Instant::now();
    if let Err(message) = cluster.start_all().await {
        oracle.stuck(message);
        return;
    }

    if timeout(LIVENESS, async { while workers.join_next().await.is_some() {} }).await.is_err() {
        oracle.stuck(format!(
            "workers have not ended {} s after everything was healed",
            LIVENESS.as_secs()
        ));
        workers.abort_all();
    }

    let last = match timeout(LIVENESS, last_write(world)).await {
        Ok(Ok(last)) => last,
        Ok(Err(error)) => return oracle.stuck(format!("the last write: {error}")),
        Err(_) => {
            return oracle.stuck(format!(
                "no write within {} s after everything was healed",
                LIVENESS.as_secs()
            ));
        }
    };
    oracle.note(format!("a write succeeds {} ms later", healed.elapsed().as_millis()));
    *world.last.lock() = Some((last, Instant::now()));

    while let Some(ended) = watchers.join_next().await {
        if let Ok(Err(message)) = ended {
            oracle.stuck(message);
        }
    }
    wait_until_settled(world, last).await;
}

/// Writes once with a new client.
async fn last_write(world: &World) -> Result<Zxid, String> {
    let target = world.cluster.target(0..world.cluster.len());
    let builder = world.builder("last", 1).operation_timeout(LIVENESS);
    let client = builder.connect_lazy(&target).map_err(|error| error.to_string())?;
    let create = Create {
        path: format!("{}/z-", workload::QUEUE),
        acl: quorate_model::Acl::open(),
        sequential: true,
        ..Create::default()
    };
    let (_, zxid) =
        client.submit_write(Write::Create(create)).await.map_err(|error| error.to_string())?;
    client.close().await;
    Ok(zxid)
}

/// Waits until there are no sessions and all nodes have the same zxid.
async fn wait_until_settled(world: &Arc<World>, last: Zxid) {
    let cluster = &world.cluster;
    let oracle = &world.oracle;
    let deadline = Instant::now() + LIVENESS + EXPIRY;
    loop {
        let mut sessions = 0;
        for (at, active) in cluster.alive() {
            let oracle = oracle.clone();
            sessions += read_state(&active.handle, move |state| {
                oracle.finish(at, state);
                state.sessions().count()
            })
            .await
            .unwrap_or(usize::MAX / 8);
        }

        let finals = oracle.finals();
        let together =
            finals.len() == cluster.len() && finals.iter().all(|at| at.zxid == finals[0].zxid);
        if together && sessions == 0 && finals[0].zxid >= last {
            return;
        }

        if Instant::now() >= deadline {
            let positions: Vec<String> =
                finals.iter().map(|at| format!("n{} at {}", at.node, at.zxid)).collect();
            return oracle.stuck(format!(
                "{} s after the last write: {sessions} sessions remain, counted over all nodes; {}",
                (LIVENESS + EXPIRY).as_secs(),
                positions.join(", ")
            ));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn read_state<T: Send + 'static>(
    handle: &quorate_raft::Handle,
    question: impl FnOnce(&State) -> T + Send + 'static,
) -> Option<T> {
    let (sender, answer) = oneshot::channel();
    handle.on_state(Box::new(move |state| {
        let _ = sender.send(question(state));
    }));
    timeout(Duration::from_secs(5), answer).await.ok()?.ok()
}

/// Observes all nodes during the whole simulation.
async fn observe_nodes(world: Arc<World>) {
    let mut gathered = 0;
    loop {
        sleep(OBSERVE_EVERY).await;
        world.cluster.restart_exited().await;

        let mut ahead = 0;
        for (at, active) in world.cluster.alive() {
            let leadership = *active.handle.leadership().borrow();
            if leadership.is_leader {
                world.oracle.add_leader(leadership.term, at);
            }
            ahead = ahead.max(*active.handle.applied().borrow());
            let oracle = world.oracle.clone();
            active.handle.on_state(Box::new(move |state| oracle.observe_state(at, state)));
        }

        if ahead >= gathered + 60 || ahead < gathered {
            gather(&world, ahead);
            gathered = ahead;
        }
    }
}

/// Reads the committed entries from the disks of all nodes, even of those that are not running.
fn gather(world: &World, applied: u64) {
    let logs: Vec<_> = (0..world.cluster.len()).map(|at| world.cluster.log(at)).collect();
    world.oracle.add_committed(&logs, applied);
}
