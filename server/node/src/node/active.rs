//! [`Active`]: the subsystems of a node that belongs to a cluster, started in the order in which a write passes them.
//!
//! Not here: logic. Each subsystem has a module of its own.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_model::{Code, NodeId};
use quorate_raft::{self as raft, Peers};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use super::{NodeContext, Seams, StartError};
use crate::{
    cluster::{
        admin::{self, credentials},
        health,
        membership::{self, members::Admission},
    },
    http::flags::Sets,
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
        expiry::Expiry,
        points::Points,
        queries::Queries,
        reads::Reads,
        registry::Registry,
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
    /// Alarms for operators: shown in the status as long as they apply.
    pub alarms: Mutex<Vec<String>>,
    /// The groups for which this node, as the leader, can't make a plan.
    pub plan_failures: PlanFailures,
    /// Digests of the points that this node has passed (rules.md 26).
    pub points: Arc<Points>,
    /// Whether this node's disk is low (rules.md 4).
    pub disk_low: AtomicBool,
    /// The last answers of the other members.
    pub neighbours: Mutex<Neighbours>,
    /// Locks for changes of membership, and join tokens; used while this node leads.
    pub admission: Admission,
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

impl NodeContext {
    /// Opens log and state and starts the subsystems, in the order in which a write passes them.
    pub(super) async fn activate(
        self: Arc<Self>,
        mut identity: Identity,
    ) -> Result<(), StartError> {
        let refused = |error: raft::OpenError| match error {
            raft::OpenError::Damaged(why) => StartError::Damaged(why),
            other => StartError::Unusable(other.to_string()),
        };
        if !identity.opened {
            let prepared =
                self.on_disk(|Self { seams: Seams { disk, random, .. }, options, .. }| {
                    raft::prepare(
                        disk.clone(),
                        &options.data,
                        random.clone(),
                        options.log_segment_bytes,
                    )
                });
            prepared.await.map_err(refused)?;
            identity.opened = true;
            self.save(&identity).await.map_err(|error| {
                StartError::Unusable(format!("the identity cannot be stored: {error}"))
            })?;
        }

        self.meters.audit.set_node(identity.node.0);
        let closing = self.closing.child_token();
        let mut tasks = JoinSet::new();
        let node = identity.node;
        let clock = self.seams.clock.clone();

        // Step 5: admitted commands go to the leader.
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

        // Steps 4 and 9: connections and sessions, and the delivery of results.
        let first = self.seams.random.next_u64() >> 16;
        let meters = &self.meters;
        let superuser = self.options.superuser.clone();
        let (registry, gaps) = Registry::new(
            node,
            proposer.clone(),
            superuser,
            first,
            self.options.connections_max,
            meters.clone(),
        );
        let watches = Arc::new(Mutex::new(Watches::new(meters.clone())));
        let lease = Duration::from_millis(self.options.timing.election_max_ms);
        let expiry = Arc::new(Expiry::new(clock.clone(), self.options.timing.election_max_ms));
        let points = Arc::new(Points::default());
        let (concerned, to_wake) = mpsc::unbounded_channel();
        let flag_news = watch::Sender::default();
        let delivery = Delivery::new(
            registry.clone(),
            watches.clone(),
            expiry.clone(),
            ticks,
            points.clone(),
            concerned,
            flag_news.clone(),
        );

        // Steps 6 to 8: log, replication, apply.
        let host = engine::host().map_err(StartError::Unusable)?;
        if let Some(dir) = &self.options.compiled {
            host.keep_compiled(Arc::new(engine::Compiled::new(self.seams.disk.clone(), dir)));
        }
        let recipes: Arc<dyn quorate_tree::recipe::Recipes> = Arc::new(host);
        let handle = raft::open(raft::Options {
            identity: raft::Identity { cluster: identity.cluster, id: node },
            dir: self.options.data.clone(),
            disk: self.seams.disk.clone(),
            random: self.seams.random.clone(),
            net: self.seams.net.clone(),
            log_segment_bytes: self.options.log_segment_bytes,
            log_lane: self.seams.lanes.clone(),
            apply_lane: self.seams.lanes.clone(),
            background_lane: self.seams.lanes.clone(),
            deliver: Box::new(delivery),
            recipes: recipes.clone(),
            timing: self.options.timing,
            snapshots: self.options.snapshots,
            service: self.service.clone(),
            meters: meters.clone(),
            log_expected: true,
        })
        .await
        .map_err(refused)?;

        let peers = handle.peers();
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

        let contact = Arc::new(Contact::new(clock));
        let reader = Reader::new(node, handle.clone(), proposer.clone(), contact.clone());
        let planners = recipes.clone();
        let queries = Queries::spawn(&self.seams.lanes, recipes).map_err(|error| {
            StartError::Unusable(format!("the query thread cannot be started: {error}"))
        })?;
        let (reads, read_queues) = Reads::new(reader.clone(), queries);
        let planner = Planner::spawn(&self.seams.lanes, planners).map_err(|error| {
            StartError::Unusable(format!("the planner's thread cannot be started: {error}"))
        })?;
        let relay = Arc::new(Relay::new(
            node,
            handle.clone(),
            expiry.clone(),
            registry.clone(),
            contact,
            lease,
        ));

        // Steps 3 and 11: the protocol adapters.
        let services = AdapterServices {
            registry: registry.clone(),
            reads: reads.clone(),
            watches: watches.clone(),
            expiry: expiry.clone(),
            handle: handle.clone(),
            clock: self.seams.clock.clone(),
            random: self.seams.random.clone(),
            closing: closing.clone(),
        };
        tasks.spawn(self.fail_on_panic(services.clone().close_when_draining()));
        let native = Native::new(services.clone());
        let zookeeper = Arc::new(ZooKeeperService::new(
            services,
            self.options.zookeeper.clone(),
            zookeeper::About {
                address: self.zookeeper.clone().unwrap_or_default(),
                data: self.options.data.display().to_string(),
            },
            Box::new(membership::reconfig::ReconfigForwarder::new(Arc::downgrade(&self))),
        ));

        tasks.spawn(self.fail_on_panic(propose::run(
            node,
            handle.clone(),
            stamper.clone(),
            routes,
            queue,
        )));
        tasks.spawn(self.fail_on_panic(peer::run_link(
            node,
            handle.clone(),
            peers.clone(),
            route_changes,
            relay.clone(),
        )));
        tasks.spawn(self.fail_on_panic(relay.clone().run(proposer)));
        tasks.spawn(self.fail_on_panic(registry.clone().run(gaps, handle.lost())));
        tasks.spawn(self.fail_on_panic(reads.run(read_queues)));
        tasks.spawn(self.fail_on_panic(deliver::wake_writers(to_wake)));
        tasks.spawn(self.fail_on_panic(leader::run(
            handle.clone(),
            expiry,
            stamper.clone(),
            identity.cluster,
        )));
        tasks.spawn(self.fail_on_panic(health::rounds::run(Arc::downgrade(&self))));
        tasks.spawn(self.fail_on_panic(membership::moving::run(Arc::downgrade(&self))));
        tasks.spawn(self.fail_on_panic(planning::run(
            Arc::downgrade(&self),
            planner,
            self.options.planning_every,
        )));
        if self.options.standard_recipes {
            tasks.spawn(self.fail_on_panic(admin::recipes::standard(Arc::downgrade(&self))));
        }
        tasks.spawn(self.fail_on_panic(connection_memory::run(
            registry.clone(),
            watches.clone(),
            self.options.connection_bytes,
        )));
        tasks.spawn(self.fail_on_panic(send_progress(handle.clone(), watches.clone())));
        let flags = Arc::new(Sets::new(&self, reader.clone(), flag_news, closing.clone()));
        tasks.spawn(self.fail_on_panic(flags.clone().run()));
        tasks.spawn(self.fail_on_panic(credentials::run(Arc::downgrade(&self), registry.clone())));

        let context = Arc::downgrade(&self);
        let failing = handle.clone();
        tasks.spawn(async move {
            let mut fatal = failing.fatal();
            let sentence =
                fatal.wait_for(Option::is_some).await.ok().and_then(|sentence| sentence.clone());
            if let (Some(context), Some(sentence)) = (context.upgrade(), sentence) {
                context.fail(sentence);
            }
        });

        let active = Active {
            identity,
            handle,
            peers,
            native,
            zookeeper,
            registry,
            watches,
            stamper,
            reader,
            relay,
            flags,
            alarms: Mutex::default(),
            plan_failures: PlanFailures::default(),
            points,
            disk_low: AtomicBool::new(false),
            neighbours: Mutex::default(),
            admission: Admission::default(),
            closing,
            tasks: Mutex::new(tasks),
        };
        self.set_notice(None);
        self.active.store(Some(Arc::new(active)));
        Ok(())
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
