//! [`open`]: builds log, state machine, snapshots and network, and starts consensus on them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use quorate_model::NodeId;
use quorate_seam::{Disk, Random, WorkerKind};
use quorate_wal::{Recovered, Wal};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::{
    Consensus, Options, Peers, SnapshotPolicy, Timing, driver,
    handle::{Handle, Inner},
    log_store::{Log, LogStore},
    membership, network, server,
    snapshot_store::{Found, Store},
    snapshots::Snapshots,
    state_machine::{self, ApplyWorker, Published, StateMachine},
    status::Leadership,
    types::{Seeded, Types},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::opening";

/// Creates the log of a new node, durably, and closes it again; an existing one is not changed.
/// Before the node first votes, the caller can record that its log exists: from then on,
/// [`Options::log_expected`] distinguishes a deleted log from a new one.
///
/// Errors: as [`open`].
pub fn prepare(
    disk: Arc<dyn Disk>,
    dir: &Path,
    random: Arc<dyn Random>,
    segment_bytes: u64,
) -> Result<(), OpenError> {
    // A thread also in a simulation: this function waits for it, so the log is closed when it
    // returns.
    let options = quorate_wal::Options {
        segment_bytes,
        lane: WorkerKind::Thread,
        random,
        ..Default::default()
    };
    Wal::open(disk, &dir.join("log"), options).map(drop).map_err(log_refused)
}

fn log_refused(error: quorate_wal::OpenError) -> OpenError {
    match error {
        quorate_wal::OpenError::Damaged(_) => OpenError::Damaged(error.to_string()),
        quorate_wal::OpenError::Locked(_) => OpenError::Locked(error.to_string()),
        quorate_wal::OpenError::Io(error) => OpenError::Io(error),
        other => OpenError::Options(other.to_string()),
    }
}

/// Why [`open`] fails.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Acknowledged data are missing: the node must not be used again (rules.md 1).
    #[error(
        "{0}; this node must not use its id again: remove its data and let it join as a new node"
    )]
    Damaged(String),
    /// The data belongs to another cluster.
    #[error("{0}")]
    WrongCluster(String),
    /// Another process has the directory open.
    #[error("{0}")]
    Locked(String),
    /// The data are intact, but this build cannot use them.
    #[error("consensus cannot start: {0}")]
    Stopped(String),
    /// An option is out of its limits.
    #[error("bad consensus option: {0}")]
    Options(String),
    /// An I/O error that says nothing about the data.
    #[error("cannot open the node's data: {0}")]
    Io(#[from] io::Error),
}

/// Opens the node's data and starts consensus. When it returns, everything that the node knew to be
/// committed is applied; what the cluster has committed since follows (see [`Handle::recovered`]).
/// A new node waits for [`Handle::initialize`] or for a leader.
pub async fn open(options: Options) -> Result<Handle, OpenError> {
    let identity = options.identity;
    let timing = options.timing;
    let config = Arc::new(config(timing).map_err(|e| OpenError::Options(e.to_string()))?);
    if identity.cluster == 0 || identity.id.0 == 0 {
        return Err(OpenError::Options(format!("identity {identity:?}; neither number may be 0")));
    }

    // Reading the files must not block the network's thread.
    let read = storage_reader(&options);
    let (wal, found) = options.background_lane.blocking(read).await;

    let found = found.map_err(|e| match e.kind() {
        io::ErrorKind::InvalidData => OpenError::WrongCluster(e.to_string()),
        _ => OpenError::Io(e),
    })?;
    let store = found.store;
    store.disk_space().set_log_reserve(options.log_segment_bytes);

    let (wal, recovered) = wal.map_err(log_refused)?;
    check_recovered(&recovered, &options)?;

    let Options { random, net, snapshots: policy, service, .. } = options;
    let (closed_tx, closed) = watch::channel(());
    let tail = wal.last().map(|(index, _)| index);
    let log = Arc::new(Log { wal, _closed: closed_tx });
    let weak = Arc::downgrade(&log);

    let snapshot = store.newest().map_or(0, |newest| newest.last().index);
    options.meters.log_replay.begin(snapshot, tail.unwrap_or(0));
    let published = Published::new(identity.id, options.meters);
    let deliver = options.deliver;
    let recipes = options.recipes;
    let apply_worker = ApplyWorker::spawn(
        &options.apply_lane,
        identity,
        published.clone(),
        deliver,
        recipes,
        store.clone(),
    )?;

    let peers = Peers::new(identity, net, service.tls_endpoint());
    let log = LogStore::new(log, published.clone());
    let machine = StateMachine::new(apply_worker.clone(), store.clone(), published.clone());
    let factory = network::Factory { peers: peers.clone() };
    let raft = Seeded::scope(
        random.next_u64(),
        Consensus::new(identity.id, config, factory, log, machine),
    )
    .await;
    let raft = match raft {
        Ok(raft) => raft,
        Err(fatal) => return Err(refused_to_start(&published, &found.damaged, fatal)),
    };

    published.open.store(true, Relaxed);
    for reason in found.damaged {
        tracing::error!(
            target: LOG_TARGET,
            "{reason}; an older snapshot and the log were sufficient"
        );
    }

    let node = Arc::new(server::Node::new(
        raft.clone(),
        peers.clone(),
        store.clone(),
        published.clone(),
        random.next_u64(),
    ));
    service.attach(node.clone());

    let (leadership_tx, leadership) = watch::channel(Leadership::default());
    let lost = watch::Sender::new(0);
    let changes = Arc::default();
    let snapshots = Snapshots::new(raft.clone(), store.clone(), published.clone());
    let inner = Inner {
        identity,
        raft,
        apply_worker,
        published,
        store,
        snapshots,
        peers,
        service,
        log: weak,
        tail,
        closed,
        leadership,
        lost,
        changes,
        tasks: Mutex::default(),
    };
    let mut tasks = spawn_tasks(&inner, leadership_tx, policy);
    tasks.push(tokio::spawn(node.watch_leader(timing)));
    *inner.tasks.lock() = tasks;
    Ok(Handle { inner: Arc::new(inner) })
}

/// The log and the snapshots, each opened or with its own error.
type Storage = (Result<(Wal, Recovered), quorate_wal::OpenError>, io::Result<Found>);

/// Returns the blocking work that opens the log and the snapshots. A restart waits only for these
/// two, and neither depends on the other, so they are opened in parallel.
fn storage_reader(options: &Options) -> impl FnOnce() -> Storage + Send + use<> {
    let log_dir = options.dir.join("log");
    let snapshot_dir = options.dir.join("snapshots");
    let wal_options = quorate_wal::Options {
        segment_bytes: options.log_segment_bytes,
        lane: options.log_lane.clone(),
        random: options.random.clone(),
        ..quorate_wal::Options::default()
    };
    let workers = options.background_lane.clone();
    let disk = options.disk.clone();
    let cluster = options.identity.cluster;
    let keep = options.snapshots.keep_snapshots;

    move || {
        workers.both(
            || Wal::open(disk.clone(), &log_dir, wal_options),
            || Store::open(disk.clone(), snapshot_dir, cluster, keep, &workers),
        )
    }
}

/// Refuses a log that was deleted, and logs if the torn end of one was removed.
fn check_recovered(recovered: &Recovered, options: &Options) -> Result<(), OpenError> {
    if recovered.fresh && options.log_expected {
        let log = options.dir.join("log");
        return Err(OpenError::Damaged(format!("the log in {} is missing", log.display())));
    }
    if let Some(place) = &recovered.cut {
        let node = options.identity.id;
        tracing::warn!(
            target: LOG_TARGET,
            %node,
            %place,
            "the last write to the log was interrupted by a crash; the incomplete end, which was \
             never acknowledged, is removed"
        );
    }

    Ok(())
}

/// Starts the tasks that run beside openraft until [`Handle::shutdown`].
fn spawn_tasks(
    inner: &Inner,
    leadership: watch::Sender<Leadership>,
    policy: SnapshotPolicy,
) -> Vec<JoinHandle<()>> {
    let Inner { identity, raft, published, store, snapshots, peers, log, changes, .. } = inner;
    vec![
        tokio::spawn(follow(
            raft.clone(),
            identity.id,
            published.clone(),
            peers.clone(),
            leadership,
        )),
        tokio::spawn(driver::run(
            raft.clone(),
            log.clone(),
            store.clone(),
            snapshots.clone(),
            policy,
        )),
        tokio::spawn(snapshots.clone().run()),
        tokio::spawn(membership::complete_joint_memberships(
            raft.clone(),
            identity.id,
            changes.clone(),
        )),
    ]
}

fn refused_to_start(published: &Published, damaged: &[String], fatal: Fatal<Types>) -> OpenError {
    let cause = published.fatal.borrow().clone().unwrap_or_else(|| fatal.to_string());
    if cause.contains(state_machine::WRONG_CLUSTER) {
        return OpenError::WrongCluster(cause);
    }

    // openraft has no error code for purged entries that are needed, or for a snapshot that
    // contradicts the log.
    let contradiction =
        ["Cannot re-apply logs", "inverted log order"].iter().any(|text| cause.contains(text));
    if damaged.is_empty() && !contradiction {
        return OpenError::Stopped(cause);
    }
    OpenError::Damaged(
        damaged.iter().map(String::as_str).chain([cause.as_str()]).collect::<Vec<_>>().join("; "),
    )
}

fn config(timing: Timing) -> Result<openraft::Config, openraft::ConfigError> {
    openraft::Config {
        cluster_name: "quorate".into(),
        heartbeat_interval: timing.heartbeat_ms,
        heartbeat_min_interval: Some((timing.heartbeat_ms * 2 / 3).min(100)),
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        install_snapshot_timeout: 30_000,
        max_payload_entries: 4096,
        // `driver.rs` has its own policy.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // A restarted leader must be elected again like any other node: its state may be older than
        // what it had confirmed.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    }
    .validate()
}

/// Keeps leadership and addresses up to date, and notices when openraft stops.
async fn follow(
    raft: Consensus,
    id: NodeId,
    published: Arc<Published>,
    peers: Peers,
    leadership: watch::Sender<Leadership>,
) {
    let mut server = raft.server_metrics();
    let mut term = published.term.subscribe();
    let mut members = None;
    let mut last_leader = None;
    let mut lost_at = None;

    loop {
        let applied_term = *term.borrow_and_update();
        {
            let now = server.borrow_and_update();
            let vote_term = now.vote.leader_id().term;
            let new = Leadership {
                term: vote_term,
                leader: now.current_leader,
                is_leader: now.state == ServerState::Leader
                    && now.current_leader == Some(id)
                    && applied_term == vote_term,
            };

            let meters = &published.meters;
            leadership.send_if_modified(|old| std::mem::replace(old, new) != new);
            match new.leader.map(|leader| (leader, new.term)) {
                None if last_leader.is_some() => {
                    lost_at.get_or_insert_with(Instant::now);
                    last_leader = None;
                    published.lead(false);
                    tracing::warn!(target: LOG_TARGET, node = %id, term = new.term, "leader lost");
                }
                Some((leader, term)) if last_leader != new.leader.map(|leader| (leader, term)) => {
                    last_leader = Some((leader, term));
                    published.lead(leader == id);
                    meters.leader_changes.fetch_add(1, Relaxed);
                    if let Some(at) = lost_at.take() {
                        meters.election.time(at.elapsed());
                    }
                    tracing::info!(target: LOG_TARGET, node = %id, term, %leader, "leader known");
                }
                _ => {}
            }

            if members.as_ref() != Some(&now.membership_config) {
                let voters = listed(now.membership_config.voter_ids());
                let learners = listed(now.membership_config.membership().learner_ids());
                let index = now.membership_config.log_id().map_or(0, |id| id.index);
                tracing::info!(
                    target: LOG_TARGET,
                    node = %id,
                    index,
                    voters,
                    learners,
                    "membership"
                );
                let nodes = now.membership_config.nodes().map(|(&id, m)| (id, m.clone())).collect();
                peers.set_members(nodes);
                members = Some(now.membership_config.clone());
            }
        }

        tokio::select! {
            biased;
            changed = server.changed() => if changed.is_err() { break },
            changed = term.changed() => if changed.is_err() { break },
        }
    }

    leadership.send_if_modified(|old| std::mem::replace(&mut old.is_leader, false));
    let cause = match &raft.metrics().borrow_watched().running_state {
        Err(fatal) => format!("consensus has stopped: {fatal}"),
        Ok(()) => "consensus has stopped without an error".to_owned(),
    };
    published.fail(cause);
}

fn listed(ids: impl Iterator<Item = NodeId>) -> String {
    ids.map(|id| id.to_string()).collect::<Vec<_>>().join(",")
}
