//! [`Active`]: the subsystems of a node that belongs to a cluster, started in the order in which a
//! write passes them.
//!
//! Not here: logic. Each subsystem has a module of its own.

use std::{
    sync::{Arc, Weak, atomic::AtomicBool},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_model::{Code, NodeId, SessionId};
use quorate_raft::{self as raft, Peers};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{NodeContext, Seams, StartError};
use crate::{
    cluster::{
        admin::{self, credentials, issuers},
        health,
        membership::{self, members::Admission},
    },
    http::{flags::Sets, settings},
    keys::{self, KeyService},
    node::identity::Identity,
    protocol::{
        AdapterServices,
        native::Native,
        zookeeper::{self, ZooKeeperService},
    },
    recipes::{
        engine,
        plan_failures::PlanFailures,
        planning::{self, Planner},
        usage::Usage,
    },
    replication::{
        leader,
        peer::{self, Relay},
        propose::{self, Proposer, Route, Stamper, Ticks},
        read::{Contact, Reader},
    },
    session::{
        connection_memory,
        deliver::{self, Delivery},
        documents::Waiting,
        expiry::Expiry,
        handle::Connection,
        points::Points,
        queries::Queries,
        reads::{Queues, Reads},
        registry::Registry,
        tokens::JwtCache,
        watches::Watches,
    },
};

/// Time between two progress events for watches without other events.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// The subsystems of a node that belongs to a cluster.
pub struct Active {
    /// Ids of the node and its cluster.
    pub identity: Identity,
    /// The interface to consensus.
    pub handle: raft::Handle,
    /// Calls to the other members.
    pub peers: Peers,
    /// The native session service.
    pub native: Native,
    /// The ZooKeeper adapter.
    pub zookeeper: Arc<ZooKeeperService>,
    /// The keys and etcd's API.
    pub keys: KeyService,
    /// Client connections and sessions.
    pub registry: Arc<Registry>,
    /// Watches.
    pub watches: Arc<Mutex<Watches>>,
    /// Adds time and seed to commands that this node proposes as the leader.
    pub stamper: Arc<Stamper>,
    /// Executes read barriers.
    pub reader: Reader,
    /// Reports active sessions to the leader.
    pub relay: Arc<Relay>,
    /// Feature flags for OpenFeature clients.
    pub flags: Arc<Sets>,
    /// Writes the settings of users.
    pub settings: settings::Service,
    /// The devices that wait for changes of settings.
    pub waiting: Arc<Waiting>,
    /// The JWTs of requests that were verified already.
    pub jwts: JwtCache,
    /// When the keys of a JWT's issuer were last fetched.
    pub last_key_fetch: issuers::LastFetch,
    /// Alarms for operators: shown in the status as long as they apply.
    pub alarms: Mutex<Vec<String>>,
    /// The groups for which this node, as the leader, can't make a plan.
    pub plan_failures: PlanFailures,
    /// The runs, the fuel and the failures of each instance.
    pub usage: Arc<Usage>,
    /// Digests of the points that this node has passed (rules.md 26).
    pub points: Arc<Points>,
    /// Whether this node's disk is low (rules.md 4).
    pub disk_low: AtomicBool,
    /// The last answers of the other members.
    pub neighbours: Mutex<Neighbours>,
    /// Locks for changes of membership, and join tokens; used while this node leads.
    pub admission: Admission,
    /// When these subsystems were started.
    pub started: Instant,
    /// Fires when these subsystems stop, which may be before the node does.
    pub(super) closing: CancellationToken,
    pub(super) tasks: Mutex<JoinSet<()>>,
}

/// The other members as this node saw them a second ago.
#[derive(Clone, Debug, Default)]
pub struct Neighbours {
    /// The members that answered, and how long each took.
    pub answered: Vec<(NodeId, Duration)>,
    /// How many voters, this node included, may still be lost before writes stop; negative: they
    /// have stopped.
    pub fault_margin: i64,
}

/// The parts of the path of a write that exist before consensus is opened.
struct WritePath {
    stamper: Arc<Stamper>,
    registry: Arc<Registry>,
    watches: Arc<Mutex<Watches>>,
    expiry: Arc<Expiry>,
    points: Arc<Points>,
    flag_changes: watch::Sender<deliver::FlagChanges>,
    delivery: Delivery,
    channels: Channels,
}

/// The ends of the write path's channels that its tasks use.
struct Channels {
    route_changes: watch::Sender<Route>,
    routes: watch::Receiver<Route>,
    /// Admitted commands.
    queue: mpsc::UnboundedReceiver<Bytes>,
    /// Sessions whose writes have skipped a number in the log.
    gaps: mpsc::UnboundedReceiver<SessionId>,
    /// Connections with something to send.
    to_wake: mpsc::UnboundedReceiver<Vec<Arc<Connection>>>,
}

/// Returns the error for a thread that the system has refused.
fn no_thread(purpose: &str) -> impl FnOnce(std::io::Error) -> StartError {
    move |error| {
        StartError::Unusable(format!("the thread for {purpose} cannot be started: {error}"))
    }
}

impl NodeContext {
    /// Opens log and state and starts the subsystems, in the order in which a write passes them.
    pub(super) async fn activate(
        self: Arc<Self>,
        mut identity: Identity,
    ) -> Result<(), StartError> {
        if !identity.opened {
            self.create_log(&mut identity).await?;
        }

        self.meters.audit.set_node(identity.node.0);
        let closing = self.closing.child_token();

        let node = identity.node;

        // Steps 4, 5 and 9: admission, the way to the leader, and the delivery of results.
        let WritePath {
            stamper,
            registry,
            watches,
            expiry,
            points,
            flag_changes,
            delivery,
            channels,
        } = self.create_write_path(node)?;
        let waiting = delivery.waiting();
        let lease_ms = self.options.timing.election_max_ms;
        let (delivery, key_results) =
            keys::with_keys(delivery, node, self.seams.clock.clone(), lease_ms);

        // Steps 6 to 8: log, replication, apply.
        let recipes = self.start_engine()?;
        let usage = Arc::new(Usage::new(recipes.clone()));
        // Boxed, so that callers need no higher `recursion_limit` for its deeply nested type.
        let handle = Box::pin(self.open_consensus(&identity, delivery, usage.clone())).await?;

        let contact = Arc::new(Contact::new(self.seams.clock.clone()));
        let reader =
            Reader::new(node, handle.clone(), registry.proposer().clone(), contact.clone());
        let lanes = &self.seams.lanes;
        let queries = Queries::spawn(lanes, recipes.clone()).map_err(no_thread("queries"))?;
        let (reads, read_queues) = Reads::new(reader.clone(), queries);
        let planner = Planner::spawn(lanes, recipes).map_err(no_thread("the planner"))?;
        let relay = Arc::new(Relay::new(
            node,
            handle.clone(),
            expiry.clone(),
            registry.clone(),
            contact,
            Duration::from_millis(lease_ms),
        ));

        // Steps 3 and 11: the protocol adapters.
        let services = AdapterServices {
            registry: registry.clone(),
            reads,
            watches: watches.clone(),
            expiry,
            handle: handle.clone(),
            clock: self.seams.clock.clone(),
            random: self.seams.random.clone(),
            closing: closing.clone(),
        };

        let native = Native::new(services.clone());
        let zookeeper = self.create_zookeeper_adapter(services.clone());

        let flags = Arc::new(Sets::new(&self, reader.clone(), flag_changes, closing.clone()));
        let consensus = keys::Consensus::new(&handle, &reader, registry.proposer(), &stamper);
        let (keys, key_tasks) = KeyService::new(&self, consensus, key_results, closing.clone());

        let active = Active {
            identity,
            peers: handle.peers(),
            handle,
            settings: settings::Service::new(native.clone(), closing.clone()),
            waiting,
            jwts: JwtCache::default(),
            last_key_fetch: issuers::LastFetch::default(),
            native,
            zookeeper,
            keys,
            registry,
            watches,
            stamper,
            reader,
            relay,
            flags,
            alarms: Mutex::default(),
            plan_failures: PlanFailures::default(),
            usage,
            points,
            disk_low: AtomicBool::new(false),
            neighbours: Mutex::default(),
            admission: Admission::default(),
            started: Instant::now(),
            closing,
            tasks: Mutex::default(),
        };
        let mut tasks: JoinSet<()> =
            key_tasks.into_iter().map(|task| self.fail_on_panic(task)).collect();
        self.spawn_request_tasks(&mut tasks, &active, services, channels, read_queues);
        self.spawn_maintenance_tasks(&mut tasks, &active, planner);
        *active.tasks.lock() = tasks;

        self.set_notice(None);
        self.active.store(Some(Arc::new(active)));
        Ok(())
    }

    fn create_zookeeper_adapter(
        self: &Arc<Self>,
        services: AdapterServices,
    ) -> Arc<ZooKeeperService> {
        Arc::new(ZooKeeperService::new(
            services,
            self.options.zookeeper.clone(),
            zookeeper::About {
                address: self.zookeeper.clone().unwrap_or_default(),
                data: self.options.data.display().to_string(),
            },
            Box::new(membership::reconfig::ReconfigForwarder::new(Arc::downgrade(self))),
        ))
    }

    /// Starts the engine that runs recipes.
    fn start_engine(&self) -> Result<Arc<dyn quorate_tree::recipe::Recipes>, StartError> {
        let host = engine::host().map_err(StartError::Unusable)?;
        if let Some(dir) = &self.options.compiled {
            host.keep_compiled(Arc::new(engine::Compiled::new(self.seams.disk.clone(), dir)));
        }
        Ok(Arc::new(host))
    }

    /// Creates the log, and records that in the identity: from then on a missing log is damage.
    async fn create_log(self: &Arc<Self>, identity: &mut Identity) -> Result<(), StartError> {
        let prepared =
            self.on_disk(|Self { seams: Seams { disk, random, .. }, options, .. }| {
                raft::prepare(
                    disk.clone(),
                    &options.data,
                    random.clone(),
                    options.log_segment_bytes,
                )
            });
        prepared.await.map_err(start_error)?;

        identity.opened = true;
        self.save(identity).await.map_err(|error| {
            StartError::Unusable(format!("the identity cannot be stored: {error}"))
        })
    }

    /// Creates the parts that consensus needs before it is opened, because it applies entries at
    /// once.
    fn create_write_path(&self, node: NodeId) -> Result<WritePath, StartError> {
        let clock = &self.seams.clock;

        // Admitted commands go to the leader.
        let (route_changes, routes) = watch::channel(Route::default());
        let (proposer, queue) = Proposer::new(routes.clone(), self.options.outstanding_bytes);
        let split = self.store.split();
        if split
            .map_err(|error| StartError::Unusable(format!("the identity cannot be read: {error}")))?
            .is_some()
        {
            proposer.refuse_writes(Some(Code::DigestSplit));
        }
        let ticks = Arc::new(Ticks::new(clock.clone()));
        let stamper = Arc::new(Stamper::new(clock.clone(), ticks.clone(), &*self.seams.random));

        // Connections and sessions, and the delivery of results.
        let first = self.seams.random.next_u64() >> 16;
        let meters = &self.meters;
        let superuser = self.options.superuser.clone();
        let (registry, gaps) = Registry::new(
            node,
            proposer,
            superuser,
            first,
            self.options.connections_max,
            meters.clone(),
        );
        let watches = Arc::new(Mutex::new(Watches::new(meters.clone())));
        let expiry = Arc::new(Expiry::new(clock.clone(), self.options.timing.election_max_ms));
        let points = Arc::new(Points::default());
        let (concerned, to_wake) = mpsc::unbounded_channel();
        let flag_changes = watch::Sender::default();
        let delivery = Delivery::new(
            registry.clone(),
            watches.clone(),
            expiry.clone(),
            ticks,
            points.clone(),
            concerned,
            flag_changes.clone(),
        );

        let channels = Channels { route_changes, routes, queue, gaps, to_wake };
        Ok(WritePath {
            stamper,
            registry,
            watches,
            expiry,
            points,
            flag_changes,
            delivery,
            channels,
        })
    }

    /// Opens log and state and starts consensus. A founder also creates the cluster.
    async fn open_consensus(
        &self,
        identity: &Identity,
        deliver: Box<dyn raft::Deliver>,
        recipes: Arc<dyn quorate_tree::recipe::Recipes>,
    ) -> Result<raft::Handle, StartError> {
        let handle = raft::open(raft::Options {
            identity: raft::Identity { cluster: identity.cluster, id: identity.node },
            dir: self.options.data.clone(),
            disk: self.seams.disk.clone(),
            random: self.seams.random.clone(),
            net: self.seams.net.clone(),
            log_segment_bytes: self.options.log_segment_bytes,
            log_lane: self.seams.lanes.clone(),
            apply_lane: self.seams.lanes.clone(),
            background_lane: self.seams.lanes.clone(),
            deliver,
            recipes,
            timing: self.options.timing,
            snapshots: self.options.snapshots,
            service: self.service.clone(),
            meters: self.meters.clone(),
            log_expected: true,
        })
        .await
        .map_err(start_error)?;

        if identity.founder {
            match handle.initialize(identity.members.iter().cloned().collect()).await {
                // `Refused`: this founder has restarted, and has created the cluster before.
                Ok(()) | Err(raft::Error::Refused(_)) => {}
                Err(error) => {
                    return Err(StartError::Unusable(format!(
                        "the cluster cannot be initialised: {error}"
                    )));
                }
            }
        }

        Ok(handle)
    }

    /// Starts the tasks that carry requests to the leader and their results back.
    fn spawn_request_tasks(
        self: &Arc<Self>,
        tasks: &mut JoinSet<()>,
        active: &Active,
        services: AdapterServices,
        channels: Channels,
        read_queues: Queues,
    ) {
        let Active { identity, handle, peers, registry, stamper, relay, .. } = active;
        let Channels { route_changes, routes, queue, gaps, to_wake } = channels;
        let node = identity.node;
        let reads = services.reads.clone();
        let expiry = services.expiry.clone();
        tasks.spawn(self.fail_on_panic(services.close_when_draining()));

        let proposing = propose::run(node, handle.clone(), stamper.clone(), routes, queue);
        tasks.spawn(self.fail_on_panic(proposing));
        let link =
            peer::run_link(node, handle.clone(), peers.clone(), route_changes, relay.clone());
        tasks.spawn(self.fail_on_panic(link));
        tasks.spawn(self.fail_on_panic(relay.clone().run(registry.proposer().clone())));
        tasks.spawn(self.fail_on_panic(registry.clone().run(gaps, handle.lost())));

        tasks.spawn(self.fail_on_panic(reads.run(read_queues)));
        tasks.spawn(self.fail_on_panic(deliver::wake_writers(to_wake)));

        let leading = leader::run(handle.clone(), expiry, stamper.clone(), identity.cluster);
        tasks.spawn(self.fail_on_panic(leading));
    }

    /// Starts the periodic checks and the other tasks that no request waits for.
    fn spawn_maintenance_tasks(
        self: &Arc<Self>,
        tasks: &mut JoinSet<()>,
        active: &Active,
        planner: Planner,
    ) {
        let Active { handle, registry, watches, flags, .. } = active;
        let context = || Arc::downgrade(self);

        tasks.spawn(self.fail_on_panic(health::rounds::run(context())));
        tasks.spawn(self.fail_on_panic(membership::moving::run(context())));
        let plans = planning::run(context(), planner, self.options.planning_every);
        tasks.spawn(self.fail_on_panic(plans));
        if self.options.standard_recipes {
            tasks.spawn(self.fail_on_panic(admin::recipes::standard(context())));
        }

        let limit = self.options.connection_bytes;
        let memory_check = connection_memory::run(registry.clone(), watches.clone(), limit);
        tasks.spawn(self.fail_on_panic(memory_check));
        tasks.spawn(self.fail_on_panic(send_progress(handle.clone(), watches.clone())));
        tasks.spawn(self.fail_on_panic(flags.clone().run()));
        tasks.spawn(self.fail_on_panic(credentials::run(context(), registry.clone())));
        tasks.spawn(self.fail_on_panic(issuers::run(context())));
        tasks.spawn(fail_with_consensus(context(), handle.clone()));
    }
}

fn start_error(error: raft::OpenError) -> StartError {
    match error {
        raft::OpenError::Damaged(why) => StartError::Damaged(why),
        other => StartError::Unusable(other.to_string()),
    }
}

/// Stops the node when consensus reports a fatal error.
async fn fail_with_consensus(context: Weak<NodeContext>, handle: raft::Handle) {
    let mut fatal = handle.fatal();
    let reason = fatal.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    if let (Some(context), Some(reason)) = (context.upgrade(), reason) {
        context.fail(reason);
    }
}

/// Sends watches without recent events the zxid up to which they are complete.
async fn send_progress(handle: raft::Handle, watches: Arc<Mutex<Watches>>) {
    let mut tick = tokio::time::interval(PROGRESS_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let watches = watches.clone();
        handle.on_state(Box::new(move |state| {
            let mut dirty = Vec::new();
            watches.lock().progress(state, &mut dirty);
            for connection in dirty {
                connection.wake();
            }
        }));
    }
}
