//! Tests all standard recipes under faults: real processes are killed, leaders change, snapshots
//! are forced, and an operator ends sessions, while clients use every recipe through its typed API.
//! In each round, a session with values and counts near the limits ends, too (`large_session.rs`).
//!
//! At the end the digests of all nodes are equal, nothing is suspended, parked or left over, and
//! the results that the clients got are consistent. Fencing tokens increase, and holders never
//! overlap, by the order of their guarded writes; a released token can't write; every item is
//! handled once or is a dead letter; sums are correct; there were never more holders than permits.
//! During the test, every recipe makes progress.
//!
//! Not here: faults below the process and exact schedules (`plugins/sim` has them, by seed).

mod evidence;
mod large_session;
mod loads;
mod observers;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures::StreamExt;
use quorate_client::{
    Client,
    admin::Admin,
    model::{Code, NodeId, SessionId},
    recipes::RECIPES_ROOT,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    evidence::{Entry, Evidence, check_log},
    large_session::LargeSession,
    loads::{HELD, KINDS, Kind, LOGS, PAUSE, PERMITS, Worker, lock_ignoring_poison},
};
use crate::{
    Settings,
    cluster::{Cluster, NODES},
    connect,
    load::Progress,
    random::Random,
};

/// Maximum time without progress of any one recipe, and for each step at the end. Elections and
/// compilations take seconds; on a busy machine they take longer. A test that hangs would never
/// end.
const STALL: Duration = Duration::from_secs(180);

/// Maximum number of cycles of each recipe per round, so that a fast machine does not fill its
/// disk.
const CYCLES_PER_ROUND: u64 = 60;

/// Small limits, so that a node that was down needs a snapshot when it returns.
const ENVIRONMENT: [(&str, &str); 2] =
    [("QUORATE_RAFT__SNAPSHOT_ENTRIES", "1000"), ("QUORATE_RAFT__KEEP_ENTRIES", "0")];

/// What happened in a test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Storm {
    /// Number of rounds.
    pub rounds: u32,
    /// Number of killed processes.
    pub kills: u32,
    /// Number of leaders that handed over.
    pub transfers: u32,
    /// Number of sessions that were ended by an operator.
    pub closed: u32,
    /// Number of snapshots that nodes installed after a restart.
    pub installed: usize,
    /// Number of completed cycles, by recipe.
    pub cycles: BTreeMap<String, u64>,
    /// Number of guarded writes whose order was checked.
    pub guarded: usize,
    /// Number of refused writes with released tokens.
    pub refused: u64,
    /// Number of items that were put.
    pub items: usize,
}

/// The clients and observers, each with its progress.
struct Load {
    tasks: JoinSet<Result<()>>,
    workers: Vec<(Kind, Arc<Progress>)>,
    observers: Vec<Arc<Progress>>,
    evidence: Arc<Mutex<Evidence>>,
    known_members: observers::KnownMembers,
}

/// Runs the test: as [`crate::run`], with that many clients for each recipe.
///
/// Errors: the first contradiction; the nodes' logs stay in `dir`.
pub async fn run(settings: &Settings) -> Result<Storm> {
    ensure!(
        settings.clients >= 2,
        "clients: {} given, two at least: barriers are for two",
        settings.clients
    );

    let mut random = Random::new(settings.seed);
    let dir = &settings.dir;
    let mut cluster =
        Cluster::start_with(&settings.quorate, dir, NODES, &[None; NODES], STALL, &ENVIRONMENT)
            .await?;
    let admin = Admin::new(&cluster.target())?.timeout(STALL);
    admin.standard_recipes().await.context("the standard recipes were not installed")?;
    let members = member_ids(&admin).await?;

    let client = connect(&cluster.target()).await?;
    loads::prepare(&client).await?;
    large_session::prepare(&client).await?;
    client.close().await;

    let mut load = Load::start(settings, &cluster.target())?;
    let mut storm = Storm::default();
    for round in 0..settings.rounds {
        let what = format!("round {round}");
        load.workers.iter().for_each(|(_, progress)| progress.allow(CYCLES_PER_ROUND));
        load.wait_for_progress(1 + random.below(4))
            .await
            .with_context(|| format!("{what}, all nodes are up"))?;
        close_one(&cluster, &mut random, &mut storm).await?;

        let large = LargeSession::fill_and_end(&cluster.target(), round)
            .await
            .with_context(|| format!("{what}, the large session"))?;
        fault(&mut cluster, &mut load, &mut random, round, &mut storm)
            .await
            .context(what.clone())?;
        large
            .check()
            .await
            .with_context(|| format!("{what}, the large session after the fault"))?;

        cluster.check_alive()?;
        storm.rounds += 1;
    }

    load.wait_for_progress(2).await.context("after the last round, all nodes are up")?;
    let known_members = load.known_members.clone();
    let (watching, evidence) = load.stop(&mut storm).await?;

    let client = connect(&cluster.target()).await?;
    finish(&client, &evidence, &mut storm).await?;
    settled(&client, &known_members).await?;
    client.close().await;
    watching.stop().await?;

    same_everywhere(&admin, &members).await?;
    nothing_is_left(&admin, &cluster.target()).await?;
    cluster.check_alive()?;

    for node in 0..NODES {
        let log = cluster.log(node)?;
        ensure!(
            !log.contains("the state was dumped"),
            "node {} found that its state differs; see its log",
            node + 1
        );
        let failing = log
            .lines()
            .find(|line| line.contains(" is suspended: ") || line.contains(" is degraded: "));
        ensure!(failing.is_none(), "node {}: {}", node + 1, failing.unwrap_or_default());
        storm.installed += installed(&log);
    }
    Ok(storm)
}

impl Load {
    fn start(settings: &Settings, target: &str) -> Result<Self> {
        let evidence = Arc::new(Mutex::new(Evidence::default()));
        let mut load = Self {
            tasks: JoinSet::new(),
            workers: Vec::new(),
            observers: Vec::new(),
            evidence: evidence.clone(),
            known_members: Default::default(),
        };

        let client = |id: u32| {
            // Some session timeouts are shorter than a restart of all nodes, others are longer.
            let timeout = Duration::from_secs(if id.is_multiple_of(2) { 5 } else { 30 });
            Client::builder()
                .reopen()
                .operation_timeout(Duration::from_secs(5))
                .timeout(timeout)
                .connect_lazy(target)
        };

        let mut id = 0;
        for kind in KINDS {
            let progress = Arc::new(Progress::default());
            for _ in 0..settings.clients {
                id += 1;
                let progress = progress.clone();
                let evidence = evidence.clone();
                let random = Random::new(settings.seed ^ (u64::from(id) << 8));
                let worker =
                    Worker { kind, id, client: client(id)?, random, progress, evidence, count: 0 };
                load.tasks.spawn(worker.run());
            }
            load.workers.push((kind, progress));
        }

        let mut observer = || {
            let progress = Arc::new(Progress::default());
            load.observers.push(progress.clone());
            progress
        };
        let semaphore = observer();
        let election = observer();
        let group = observer();
        load.tasks.spawn(observers::semaphore(client(id + 1)?, semaphore));
        load.tasks.spawn(observers::election(client(id + 2)?, election));
        load.tasks.spawn(observers::group(client(id + 3)?, group, load.known_members.clone()));
        Ok(load)
    }

    /// Waits until every recipe has made this much progress. If a task ends, it has found an error.
    async fn wait_for_progress(&mut self, more: u64) -> Result<()> {
        let deadline = Instant::now() + STALL;
        for (kind, progress) in &self.workers {
            tokio::select! {
                reached = tokio::time::timeout_at(deadline, progress.reach(more)) => {
                    reached.with_context(|| {
                        let seconds = STALL.as_secs();
                        let cycles = progress.acked();
                        format!("the {kind:?} made no progress within {seconds} s: {cycles} cycles")
                    })?;
                }
                Some(ended) = self.tasks.join_next() => {
                    ended.context("a client panicked")??;
                    bail!("a client ended early");
                }
            }
        }
        Ok(())
    }

    /// Lets the clients finish their current cycle; the observers continue.
    async fn stop(self, storm: &mut Storm) -> Result<(Watching, Arc<Mutex<Evidence>>)> {
        let Self { mut tasks, workers, observers, evidence, .. } = self;
        for (kind, progress) in &workers {
            progress.stop();
            storm.cycles.insert(format!("{kind:?}").to_lowercase(), progress.acked());
        }
        let ended = async {
            while tasks.len() > observers.len() {
                tasks
                    .join_next()
                    .await
                    .context("as many tasks as were begun")?
                    .context("a client panicked")??;
            }
            anyhow::Ok(())
        };
        timeout(STALL, ended).await.context("the clients did not finish with all nodes up")??;
        Ok((Watching { tasks, observers }, evidence))
    }
}

/// The observers, after the clients have ended.
struct Watching {
    tasks: JoinSet<Result<()>>,
    observers: Vec<Arc<Progress>>,
}

impl Watching {
    async fn stop(mut self) -> Result<()> {
        for (at, progress) in self.observers.iter().enumerate() {
            progress.stop();
            ensure!(progress.acked() > 0, "observer {at} has seen nothing");
        }
        let ended = async {
            while let Some(ended) = self.tasks.join_next().await {
                ended.context("an observer panicked")??;
            }
            anyhow::Ok(())
        };
        timeout(STALL, ended).await.context("the observers did not finish with all nodes up")?
    }
}

/// Causes the fault of a round: first each kind once, then random ones.
async fn fault(
    cluster: &mut Cluster,
    load: &mut Load,
    random: &mut Random,
    round: u32,
    storm: &mut Storm,
) -> Result<()> {
    let kind = if round < 4 { u64::from(round) } else { random.below(4) };
    let leader = leader(cluster).await?;
    let other = (leader + 1 + random.below(2) as usize) % NODES;

    match kind {
        0 | 1 => {
            let down = if kind == 0 { leader } else { other };
            cluster.kill(down)?;
            storm.kills += 1;
            let two = || format!("node {} is killed; the other two must continue", down + 1);
            load.wait_for_progress(1 + random.below(3)).await.with_context(two)?;
            // This also purges the log, so that the third node needs a snapshot when it returns.
            for up in (0..NODES).filter(|up| *up != down) {
                force_snapshot(cluster, up).await?;
            }
            load.wait_for_progress(1).await.with_context(two)?;
            cluster.restart_killed()?;
        }
        2 => {
            hand_over(cluster, leader, other).await?;
            storm.transfers += 1;
            force_snapshot(cluster, leader).await?;
        }
        _ => {
            cluster.kill_all()?;
            storm.kills += NODES as u32;
            cluster.restart_killed()?;
        }
    }
    Ok(())
}

/// Returns how many snapshots of other nodes a node has installed, by its log. One that it loads at
/// its start is its own.
fn installed(log: &str) -> usize {
    let index_of = |line: &str| line.split(" index=").nth(1)?.split(' ').next().map(str::to_owned);
    let indices = |what: &str| {
        log.lines().filter(|line| line.contains(what)).filter_map(index_of).collect::<Vec<_>>()
    };
    let written = indices("snapshot written");
    indices("snapshot installed").iter().filter(|index| !written.contains(index)).count()
}

async fn member_ids(admin: &Admin) -> Result<Vec<u64>> {
    let mut ids: Vec<u64> =
        admin.status().await?.members.into_iter().map(|member| member.id).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Returns the leader, from 0. It is found by its client address, because the cluster chooses the
/// ids.
async fn leader(cluster: &Cluster) -> Result<usize> {
    let deadline = Instant::now() + STALL;
    loop {
        if let Ok(status) =
            Admin::new(&cluster.target())?.timeout(Duration::from_secs(5)).status().await
            && let Some(leader) = status.members.iter().find(|member| member.id == status.leader)
            && let Some(at) =
                (0..NODES).find(|at| cluster.endpoint(*at).ends_with(&leader.client_address))
        {
            return Ok(at);
        }
        ensure!(Instant::now() < deadline, "no node leads within {} s", STALL.as_secs());
        sleep(PAUSE).await;
    }
}

async fn hand_over(cluster: &Cluster, from: usize, to: usize) -> Result<()> {
    let admin = Admin::new(&cluster.endpoint(from))?.timeout(STALL);
    let status = admin.status().await?;
    let successor =
        status.members.iter().find(|member| cluster.endpoint(to).ends_with(&member.client_address));
    let successor = NodeId(successor.context("the successor is not a member")?.id);
    // There may already be a new leader, or the successor may lag too much: then there is one
    // change of leader less.
    if let Err(error) = admin.transfer_leader(Some(successor)).await {
        ensure!(error.code() != Code::BadArguments, "leadership could not be handed over: {error}");
    }
    Ok(())
}

async fn force_snapshot(cluster: &Cluster, node: usize) -> Result<()> {
    let admin = Admin::new(&cluster.endpoint(node))?.timeout(STALL);
    let saved = async {
        let mut chunks = admin.save_snapshot().await?;
        while let Some(chunk) = chunks.next().await {
            chunk?;
        }
        quorate_client::Result::<()>::Ok(())
    };
    timeout(STALL, saved)
        .await
        .context("no snapshot came")?
        .with_context(|| format!("a snapshot of node {}", node + 1))
}

/// Ends the session of a random client.
async fn close_one(cluster: &Cluster, random: &mut Random, storm: &mut Storm) -> Result<()> {
    let admin = Admin::new(&cluster.target())?.timeout(STALL);
    let sessions = admin.sessions(SessionId(0), 0).await?.sessions;
    if let Some(session) = sessions.get(random.below(sessions.len().max(1) as u64) as usize) {
        // The session may have ended by itself.
        if admin.close_session(SessionId(session.id)).await.is_ok() {
            storm.closed += 1;
        }
    }
    Ok(())
}

/// Reads back what was written, empties the queue, and compares everything with the results that
/// clients got.
async fn finish(client: &Client, evidence: &Mutex<Evidence>, storm: &mut Storm) -> Result<()> {
    let mut logs = BTreeMap::new();
    for name in HELD {
        let mut log: Vec<Entry> = Vec::new();
        let mut children =
            client.children(format!("{LOGS}/{name}")).with_stat().with_data().stream();
        let mut last = None;
        while let Some(child) = children.next().await {
            let child = child?;
            let created = child.stat.map(|stat| stat.czxid);
            ensure!(created > last, "{name}: {} is older than the entry before it", child.name);
            last = created;
            log.push(std::str::from_utf8(&child.data.unwrap_or_default())?.parse()?);
        }

        let limit = match name {
            "semaphore" => PERMITS,
            "barrier" => 2,
            _ => u64::MAX,
        };
        check_log(&log, limit).with_context(|| format!("the guarded writes of the {name}"))?;
        storm.guarded += log.len();
        logs.insert(name.to_owned(), log);
    }

    drain(client, evidence).await?;
    let number = client.counter("n").get().await?.unwrap_or(0);
    let value =
        client.shared_value("v").get().await?.value.and_then(|value| value.as_i64()).unwrap_or(0);
    let dead_letters: Vec<String> = client
        .queue("q")
        .dead_letters()
        .await?
        .iter()
        .map(|letter| name_of(&letter.data))
        .collect();

    let evidence = lock_ignoring_poison(evidence);
    evidence.check(&logs)?;
    evidence.check_sum("number", number)?;
    evidence.check_sum("value", value)?;
    evidence.check_items(&dead_letters)?;
    storm.refused = evidence.refused;
    storm.items = evidence.items.len();
    Ok(())
}

fn name_of(data: &quorate_client::recipes::Value) -> String {
    data.as_str().map_or_else(|| data.to_string(), str::to_owned)
}

/// Takes and acknowledges the remaining items, until the queue has only dead letters.
async fn drain(client: &Client, evidence: &Mutex<Evidence>) -> Result<()> {
    let deadline = Instant::now() + STALL;
    let queue = client.queue("q").visibility(STALL);
    loop {
        for job in queue.try_take(24).await? {
            let name = name_of(job.data());
            let id = job.id().to_owned();
            job.ack().await?;
            let mut evidence = lock_ignoring_poison(evidence);
            let item = evidence
                .items
                .get_mut(&name)
                .with_context(|| format!("item {name} was never put"))?;
            item.ids.insert(id);
            item.acked += 1;
        }

        let stats = queue.stats().await?;
        if stats.ready + stats.delayed + stats.in_flight == 0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the queue does not become empty: {stats:?}");
        sleep(PAUSE).await;
    }
}

/// Waits until the group's observer has the same members as the cluster.
async fn settled(client: &Client, known_members: &observers::KnownMembers) -> Result<()> {
    let deadline = Instant::now() + STALL;
    loop {
        let members = client.group("g").members().await?;
        let known = lock_ignoring_poison(known_members).clone();
        if members.iter().map(|member| &member.id).eq(known.iter()) {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "an observer of the group has {known:?}, but there are {members:?}"
        );
        sleep(PAUSE).await;
    }
}

/// Waits until all nodes have applied the same entries, and compares their digests.
async fn same_everywhere(admin: &Admin, members: &[u64]) -> Result<()> {
    let deadline = Instant::now() + STALL;
    loop {
        let status = admin.status().await?;
        let split = status.warnings.iter().find(|warning| warning.contains("digest"));
        ensure!(split.is_none(), "{}", split.expect("looked at"));
        let all: Vec<_> = status
            .members
            .iter()
            .map(|member| (member.digest_zxid, member.digest.as_str()))
            .collect();

        if status.members.iter().all(|member| member.reachable)
            && all.windows(2).all(|two| two[0].0 == two[1].0)
        {
            ensure!(
                all.windows(2).all(|two| two[0] == two[1]),
                "the nodes' digests differ: {all:?}"
            );
            // A node whose state differed from the majority's would have come back under another
            // id.
            ensure!(member_ids(admin).await? == members, "the members are others than at first");
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the nodes are never equally far: {all:?}");
        sleep(PAUSE).await;
    }
}

/// Waits until nothing is left of the ended sessions: no parked call, no holder, no notice.
async fn nothing_is_left(admin: &Admin, target: &str) -> Result<()> {
    let deadline = Instant::now() + STALL;
    let client = connect(target).await?;
    loop {
        let instances = admin.list_recipes(None).await?.instances;
        // Only the large session uses the assignment, and none uses the settings.
        ensure!(instances.len() == KINDS.len() + 2, "{} instances", instances.len());
        for instance in &instances {
            ensure!(
                instance.status == "active",
                "{} is {}: {}",
                instance.name,
                instance.status,
                instance.last_fault
            );
            ensure!(
                instance.last_fault.is_empty(),
                "a hook of {} has failed: {}",
                instance.name,
                instance.last_fault
            );
        }

        let busy = instances
            .iter()
            .find(|instance| instance.parked + instance.pending > 0)
            .map(|instance| instance.name.clone());
        let mut left = Vec::new();
        for (name, folder) in [("lock", "k"), ("election", "k"), ("group", "g")] {
            match client.children(format!("{RECIPES_ROOT}/{name}/{folder}")).page().await {
                Ok(page) => left
                    .extend(page.entries.into_iter().map(|child| format!("{name}/{}", child.name))),
                Err(error) if error.code() == Code::NoNode => {}
                Err(error) => return Err(error.into()),
            }
        }

        if busy.is_none() && left.is_empty() {
            client.close().await;
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "all clients have gone; parked or pending in {busy:?}, left are {left:?}"
        );
        sleep(PAUSE).await;
    }
}
