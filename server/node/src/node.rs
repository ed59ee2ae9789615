//! [`Node`]: starts, drains and stops a node. It only creates the services and keeps the order.
//!
//! A node starts dormant: its ports are bound, it answers who it is and can promise to belong to a
//! cluster (rules.md 6). With an identity it becomes active (`node/active.rs`): log and state are
//! opened and checked before any client is served. Until then, clients get an error at once and
//! connect to another node. A node stops by draining (it hands leadership over, sends clients to
//! other nodes and closes the log), or because of an error after which it must not go on.
//!
//! Not here: what the services do, and the options of the start (`node/options.rs`).

mod active;
pub mod descriptors;
mod devices;
pub mod directory;
mod etcd;
pub mod identity;
pub mod offline;
mod options;

use std::{
    fmt, io,
    net::SocketAddr,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use quorate_common::{
    access,
    counters::Meters,
    error::RequestError,
    listener::{self, Accepted},
    tls::{self, Tls},
};
use quorate_model::{Code, NodeId};
use quorate_raft::{self as raft, Member, PeerService, Peers};
use quorate_seam::{Listener, LockGuard, Stream};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::node";

/// A process that runs only this node calls this before the start, so that clients can't guess the
/// state's hash keys.
pub use quorate_tree::set_key_seed;

pub use active::{Active, Neighbours};
pub use options::{NodeOptions, Seams, SettingText};

use crate::{
    cluster::{admin, membership, wire::Info},
    protocol::{native::plain, zookeeper},
    recipes::engine,
};
use directory::{DATA, Directory};
use identity::{Identity, IdentityStore, set_aside};

/// Handing leadership over takes a round trip and an election without waiting. If it takes longer,
/// no other node can take it over.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

/// The time for the open calls of etcd's clients when the node drains.
const LAST_CALLS_MAX: Duration = Duration::from_secs(3);

/// Why a node does not start, or stops by itself; one sentence with the next step.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A path or port cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// What is on disk is damaged (rules.md 1 and 2).
    #[error("{0}")]
    Damaged(String),
}

/// The parts of a node that exist before it belongs to a cluster, and stay when it becomes active
/// or gives up its identity.
pub struct NodeContext {
    options: NodeOptions,
    seams: Seams,
    store: IdentityStore,
    address: Member,
    zookeeper: Option<String>,
    devices: std::sync::OnceLock<String>,
    etcd: std::sync::OnceLock<String>,
    tls: Tls,
    peers: Peers,
    service: PeerService,
    active: ArcSwapOption<Active>,
    meters: Arc<Meters>,
    tasks: Mutex<JoinSet<()>>,
    closing: CancellationToken,
    fatal: watch::Sender<Option<String>>,
    removed: watch::Sender<Option<String>>,
    notice: Mutex<Option<String>>,
    identity_lock: tokio::sync::Mutex<()>,
    /// Whether the node is still reading its data.
    starting: AtomicBool,
    _lock: LockGuard,
}

/// The name of [`NodeContext`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `NodeContext`")]
pub type Shell = NodeContext;

impl fmt::Debug for NodeContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeContext").field("address", &self.address).finish_non_exhaustive()
    }
}

/// A node whose ports are bound, and which has not read its data yet. Dropping it stops the node.
#[derive(Debug)]
pub struct Starting {
    node: Node,
    identity: Option<Identity>,
    peers: Box<dyn Listener>,
}

impl Starting {
    /// Returns the part of the node that its services share.
    pub fn context(&self) -> &Arc<NodeContext> {
        &self.node.context
    }

    /// The name of [`Self::context`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `context`")]
    pub fn shell(&self) -> &Arc<NodeContext> {
        self.context()
    }

    /// Opens log and state if the node has an identity, and then accepts connections of other
    /// nodes.
    ///
    /// Errors: an unusable directory, damage: each in one sentence.
    pub async fn run(self) -> Result<Node, StartError> {
        let Self { node, identity, peers } = self;
        let context = &node.context;
        if let Some(identity) = identity {
            context.clone().resume(identity).await?;
            context.starting.store(false, Ordering::Relaxed);
        }

        let service = context.service.clone();
        let failing = Arc::downgrade(context);
        let closing = context.closing.clone();
        context.spawn(async move {
            if let Err(error) = service.serve(peers, closing.cancelled_owned()).await
                && let Some(context) = failing.upgrade()
            {
                context.fail(format!("the peer listener ended: {error}"));
            }
        });
        context.spawn(membership::joining::run(Arc::downgrade(context)));
        Ok(node)
    }
}

/// A running node. Dropping it stops its tasks at once, as a crash would; [`Node::drain`] stops it
/// cleanly.
#[derive(Debug)]
pub struct Node {
    context: Arc<NodeContext>,
}

impl Node {
    /// Binds the ports, and opens log and state if the node has an identity.
    ///
    /// Errors: a busy port, an unusable directory, damage: each in one sentence.
    pub async fn start(options: NodeOptions, seams: Seams) -> Result<Self, StartError> {
        Self::bind(options, seams).await?.run().await
    }

    /// Binds the ports. From then on the node answers clients with the reason why it can't serve
    /// them yet.
    ///
    /// Errors: a busy port, an unusable directory: each in one sentence.
    pub async fn bind(options: NodeOptions, seams: Seams) -> Result<Starting, StartError> {
        let tls =
            Tls::load(&options.tls).map_err(|error| StartError::Unusable(error.to_string()))?;

        let own = [&options.listen_peer, &options.advertise.peer];
        let others = options.join.iter().any(|peer| !own.contains(&peer));
        let disk = seams.disk.clone();
        let dir = options.data.clone();
        let opened = seams.lanes.blocking(move || Directory::open(&*disk, &dir, others)).await;
        let Directory { lock, store, identity } = opened?;

        let Listeners { clients, peers, zookeeper_listener } =
            Listeners::bind(&options, &seams).await?;
        let address = Member {
            peer: advertised_or_bound(&options.advertise.peer, peers.local_addr()),
            client: advertised_or_bound(&options.advertise.client, clients.local_addr()),
            http: options.advertise.http.clone(),
        };
        let link =
            identity.as_ref().map_or(raft::Identity { cluster: 0, id: NodeId(0) }, |identity| {
                raft::Identity { cluster: identity.cluster, id: identity.node }
            });
        if let Some(identity) = identity.as_ref().filter(|identity| identity.lost.is_none()) {
            check_peer_certificate(&tls, identity.node).map_err(StartError::Unusable)?;
        }

        let context = Arc::new_cyclic(|context: &std::sync::Weak<NodeContext>| NodeContext {
            service: PeerService::new(
                Arc::new(admin::service::PeerCalls::new(context.clone())),
                tls.peer(),
            )
            .only_from(&options.peer_sources),
            peers: Peers::new(link, seams.net.clone(), tls.peer()),
            tls,
            options,
            seams,
            store,
            address,
            zookeeper: zookeeper_listener.as_ref().map(|listener| listener.local_addr()),
            devices: std::sync::OnceLock::new(),
            etcd: std::sync::OnceLock::new(),
            active: ArcSwapOption::empty(),
            meters: Arc::default(),
            tasks: Mutex::new(JoinSet::new()),
            closing: CancellationToken::new(),
            fatal: watch::Sender::new(None),
            removed: watch::Sender::new(None),
            notice: Mutex::default(),
            identity_lock: tokio::sync::Mutex::default(),
            starting: AtomicBool::new(identity.is_some()),
            _lock: lock,
        });

        context.start_audit_and_traces()?;
        context.serve_native(clients).await;
        context.serve_devices().await?;
        context.serve_etcd().await?;
        if let Some(listener) = zookeeper_listener {
            context.serve_zookeeper(listener);
        }

        if context.tls.is_on() {
            let watched = context.clone();
            context.spawn(async move { watched.tls.watch().await });
        }
        Ok(Starting { node: Self { context }, identity, peers })
    }

    /// Returns the part of the node that its services share.
    pub fn context(&self) -> &Arc<NodeContext> {
        &self.context
    }

    /// The name of [`Self::context`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `context`")]
    pub fn shell(&self) -> &Arc<NodeContext> {
        self.context()
    }

    /// Resolves with a sentence when the node must not go on: the process then exits with a
    /// failure.
    pub async fn failed(&self) -> String {
        wait_for_reason(self.context.fatal.subscribe()).await
    }

    /// Resolves with a sentence when the cluster has removed this node: it may then be drained.
    pub async fn removed(&self) -> String {
        wait_for_reason(self.context.removed.subscribe()).await
    }

    /// Stops the node cleanly: it hands leadership over, sends clients to other nodes, and flushes
    /// the log.
    pub async fn drain(self, limit: Duration) {
        let deadline = Instant::now() + limit;
        if let Some(active) = self.context.active() {
            let leadership = active.handle.leadership();
            let leads = leadership.borrow().leader == Some(active.identity.node);
            if leads && let Some(successor) = membership::members::successor(&active) {
                let limit = deadline.min(Instant::now() + HAND_OVER_MAX);
                let _ = timeout_at(limit, async {
                    tokio::select! {
                        _ = active.handle.transfer_leader(successor) => {}
                        () = membership::members::wait_until_unavailable(&active, successor) => {}
                    }
                })
                .await;
            }

            // etcd's clients don't repeat writes, and an answer needs the peers until it is sent.
            let limit = deadline.min(Instant::now() + LAST_CALLS_MAX);
            let _ = timeout_at(limit, active.keys.drain()).await;

            self.context.closing.cancel();
            // Each connection is notified and closes itself; wait for them, but not beyond the
            // deadline.
            while active.registry.count() > 0 && Instant::now() < deadline {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let _ = timeout_at(deadline, active.handle.shutdown()).await;
        }
        self.context.end().await;
    }
}

impl Node {
    /// Stops the node at once: leadership is not handed over, and connections are cut. For tests,
    /// and for a process that must not go on.
    pub async fn stop(self) {
        self.context.end().await;
        if let Some(active) = self.context.active() {
            active.handle.shutdown().await;
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.context.abort();
    }
}

async fn wait_for_reason(mut reason: watch::Receiver<Option<String>>) -> String {
    loop {
        if let Some(reason) = reason.borrow_and_update().clone() {
            return reason;
        }
        if reason.changed().await.is_err() {
            return "the node ended".into();
        }
    }
}

/// The bound ports of a node.
struct Listeners {
    clients: Box<dyn Listener>,
    peers: Box<dyn Listener>,
    /// `None` if the ZooKeeper port is turned off.
    zookeeper_listener: Option<Box<dyn Listener>>,
}

impl Listeners {
    async fn bind(options: &NodeOptions, seams: &Seams) -> Result<Self, StartError> {
        let clients = seams.net.listen(&options.listen_client).await.map_err(unusable(format!(
            "client address {} cannot be bound; is the port taken?",
            options.listen_client
        )))?;
        let mut peers = seams.net.listen(&options.listen_peer).await.map_err(unusable(format!(
            "peer address {} cannot be bound; is the port taken?",
            options.listen_peer
        )))?;
        peers.keep_free(descriptors::reserved_from_peers(options));

        let zookeeper_listener = match options.listen_zookeeper.as_str() {
            "" => None,
            address => Some(seams.net.listen(address).await.map_err(unusable(format!(
                "ZooKeeper address {address} cannot be bound; is the port taken? (listen.zookeeper \
                 = \"\" turns this port off)"
            )))?),
        };

        Ok(Self { clients, peers, zookeeper_listener })
    }
}

/// Returns the conversion of an I/O error to a [`StartError`] that begins with `what`.
fn unusable(what: String) -> impl FnOnce(io::Error) -> StartError {
    move |error| StartError::Unusable(format!("{what}: {error}"))
}

impl NodeContext {
    /// Opens the audit log, and starts the export of traces if a collector is set.
    fn start_audit_and_traces(self: &Arc<Self>) -> Result<(), StartError> {
        let failing = Arc::downgrade(self);
        let failed = move |why| {
            if let Some(context) = failing.upgrade() {
                context.fail(why);
            }
        };
        let audit = self.meters.audit.open(&self.options.audit, failed);
        audit.map_err(unusable("the audit log can't be written (audit.file)".into()))?;

        let traces = self.meters.traces.start(&self.options.traces, self.address.client.clone());
        if let Some(exporter) = traces
            .map_err(|why| StartError::Unusable(format!("traces.endpoint can't be used: {why}")))?
        {
            self.spawn(exporter.run());
        }

        Ok(())
    }

    /// Serves plain frames and gRPC on the client port and on the admin socket.
    async fn serve_native(self: &Arc<Self>, clients: Box<dyn Listener>) {
        let reserved = descriptors::reserved_from_clients(&self.options);
        let accepted = listener::connections(
            clients,
            self.tls.client(),
            tls::ApplicationProtocol::Http2,
            self.meters.clone(),
            reserved,
        );

        let socket = self.options.data.join(access::SOCKET);
        let operators = match self.seams.net.listen_local(&socket).await {
            Ok(operators) => listener::connections(
                operators,
                None,
                tls::ApplicationProtocol::Http2,
                self.meters.clone(),
                0,
            )
            .map(|accepted| accepted.map(Accepted::from_admin_socket))
            .boxed(),
            Err(error) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    socket = %socket.display(),
                    %error,
                    "there is no socket for administration on this machine"
                );
                futures::stream::empty().boxed()
            }
        };

        let accepted = futures::stream::select(Box::pin(accepted), operators);
        let (split, splitting) = listener::split(accepted, Some(self.serve_settings()));
        self.spawn(splitting);
        let weak = Arc::downgrade(self);
        self.spawn(plain::serve(split.frames, move || {
            let context = weak.upgrade().ok_or(Code::Closing)?;
            Ok(context.require_active()?.native.clone())
        }));
        self.spawn(admin::service::serve_clients(self.clone(), split.others));
    }

    /// Serves the ZooKeeper port.
    fn serve_zookeeper(self: &Arc<Self>, listener: Box<dyn Listener>) {
        let reserved = descriptors::reserved_from_clients(&self.options);
        let limit = self.options.zookeeper.max_client_cnxns;
        let weak = Arc::downgrade(self);
        let service = move || Some(weak.upgrade()?.active()?.zookeeper.clone());
        let accepted = listener::connections(
            listener,
            self.tls.client(),
            tls::ApplicationProtocol::ZooKeeper,
            self.meters.clone(),
            reserved,
        );
        let accepted = accepted
            .map(|accepted| accepted.map(|one| (one.caller.clone(), Box::new(one) as Stream)));
        self.spawn(zookeeper::serve(accepted, limit, service));
    }
}

/// Why a node gives up its identity.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Withdrawal {
    /// Its state differs from that of the others. The second time, the node stops.
    StateDiffers,
    /// The cluster does not know this node.
    NotAMember,
}

/// Checks that the other nodes will accept this node's certificate for that member. The error says
/// why not.
fn check_peer_certificate(tls: &Tls, node: NodeId) -> Result<(), String> {
    let Some(certificate) = tls.peer().map(|endpoint| endpoint.certificate()) else {
        return Ok(());
    };
    if certificate.is_valid_for(node) {
        return Ok(());
    }
    Err(format!(
        "tls.peer.cert is for {}, and this is node {node}: make one with `quorate cert node --id \
         {}`",
        tls::members(&certificate),
        node.0 % tls::MEMBERS_MAX
    ))
}

fn advertised_or_bound(advertised: &str, bound: String) -> String {
    if advertised.is_empty() { bound } else { advertised.to_owned() }
}

/// Returns the address that others can use: `advertised` if it is set, else the bound address. If
/// that is unspecified (such as 0.0.0.0), the host of `reached` replaces it.
fn reachable_address(advertised: &str, bound: &str, reached: &str) -> String {
    let nowhere = bound.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified());
    match (nowhere, bound.rsplit_once(':'), reached.rsplit_once(':')) {
        _ if !advertised.is_empty() => advertised.to_owned(),
        (true, Some((_, port)), Some((host, _))) => format!("{host}:{port}"),
        _ => bound.to_owned(),
    }
}

impl NodeContext {
    /// The options that the node was started with.
    pub fn options(&self) -> &NodeOptions {
        &self.options
    }

    /// The interfaces to clock, randomness, disk and network.
    pub fn seams(&self) -> &Seams {
        &self.seams
    }

    /// The addresses that the other nodes and the clients use.
    pub fn address(&self) -> Member {
        self.address.clone()
    }

    /// The address that the ZooKeeper port is bound to, if there is one.
    pub fn zookeeper_address(&self) -> Option<&str> {
        self.zookeeper.as_deref()
    }

    /// The address of the ZooKeeper port that clients are given, if there is one.
    pub fn zookeeper_advertised(&self) -> Option<String> {
        let bound = self.zookeeper.as_deref()?;
        Some(reachable_address(&self.options.advertise_zookeeper, bound, &self.address.peer))
    }

    /// The TLS certificates.
    pub fn tls(&self) -> &Tls {
        &self.tls
    }

    /// Calls to nodes by address, before there is a membership.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The node's services, once it belongs to a cluster.
    pub fn active(&self) -> Option<Arc<Active>> {
        self.active.load_full()
    }

    /// Returns the node's services.
    ///
    /// Errors: `NotInitialized` for a node that belongs to no cluster; `Behind` for one that is
    /// starting or waits to be added: its clients connect to another node meanwhile.
    pub fn require_active(&self) -> Result<Arc<Active>, RequestError> {
        self.active().ok_or_else(|| match self.waits_for() {
            Some(what) => RequestError::new(Code::Behind, what),
            None => Code::NotInitialized.into(),
        })
    }

    /// Returns what a node that belongs to a cluster, but is not active, does or waits for.
    pub fn waits_for(&self) -> Option<String> {
        if !self.is_starting() {
            return self.notice();
        }
        Some(match self.meters.log_replay.percent() {
            _ if engine::is_compiling() => "this node is starting: it compiles recipes".into(),
            None => "this node is starting: it reads its data".into(),
            Some(percent) => format!("this node is starting: it reads its log, {percent} % done"),
        })
    }

    /// Whether the node is still reading its data, and so is not active yet.
    pub fn is_starting(&self) -> bool {
        self.starting.load(Ordering::Relaxed)
    }

    /// The counters and timings of the node. They go on when it becomes active again.
    pub fn meters(&self) -> &Arc<Meters> {
        &self.meters
    }

    /// Fires when the node drains.
    pub fn closing(&self) -> &CancellationToken {
        &self.closing
    }

    /// Returns 128 random bits.
    pub fn random_u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.seams.random.fill(&mut bytes);
        u128::from_be_bytes(bytes)
    }

    /// Returns the stored identity.
    ///
    /// Errors: `DataInconsistency` if it cannot be read.
    pub fn identity(&self) -> Result<Option<Identity>, RequestError> {
        self.store.load().map_err(|error| {
            RequestError::new(Code::DataInconsistency, format!("identity: {error}"))
        })
    }

    /// Stores an identity and becomes active with it.
    ///
    /// Errors: disk I/O; `BadArguments` if the node's certificate is for another member. Then
    /// nothing was promised.
    pub async fn promise(self: &Arc<Self>, identity: Identity) -> Result<(), RequestError> {
        check_peer_certificate(&self.tls, identity.node)
            .map_err(|why| RequestError::new(Code::BadArguments, why))?;
        self.save(&identity).await.map_err(|error| {
            RequestError::new(
                Code::DataInconsistency,
                format!("the membership could not be stored: {error}"),
            )
        })?;
        self.clone()
            .activate(identity)
            .await
            .map_err(|error| RequestError::new(Code::DataInconsistency, error.to_string()))
    }

    /// Returns why an inactive node waits, and for what, as a notice for operators.
    pub fn notice(&self) -> Option<String> {
        self.notice.lock().clone()
    }

    /// Sets why the node waits; logged if the sentence is new.
    pub fn set_notice(&self, reason: Option<String>) {
        let mut notice = self.notice.lock();
        if *notice != reason {
            if let Some(reason) = &reason {
                tracing::warn!(target: LOG_TARGET, "{reason}");
            }
            *notice = reason;
        }
    }

    /// Locked while this node takes or gives up an identity, so that two promises cannot overlap.
    pub fn identity_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.identity_lock
    }

    /// The name of [`Self::identity_lock`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `identity_lock`")]
    pub fn becoming(&self) -> &tokio::sync::Mutex<()> {
        self.identity_lock()
    }

    /// Runs work that must not be left half done, even if the caller stops waiting. Only the end of
    /// the node stops it.
    ///
    /// Errors: those of the work; `Closing` if the node stopped first.
    pub async fn run_to_completion<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl Future<Output = Result<T, RequestError>> + Send + 'static,
    ) -> Result<T, RequestError> {
        let (done, outcome) = oneshot::channel();
        self.spawn(async move {
            let _ = done.send(work.await);
        });
        outcome.await.unwrap_or_else(|_| Err(Code::Closing.into()))
    }

    /// Runs work on the data directory on another thread than the network's. The directory stays
    /// locked until it is done.
    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let context = self.clone();
        self.seams.lanes.blocking(move || work(&context)).await
    }

    async fn save(self: &Arc<Self>, identity: &Identity) -> io::Result<()> {
        let identity = identity.clone();
        self.on_disk(move |context| context.store.save(&identity)).await
    }

    /// Stores the current members: the node asks them to add it again if its own data are lost.
    ///
    /// Errors: disk I/O.
    pub async fn keep_members(
        self: &Arc<Self>,
        node: NodeId,
        members: Vec<(NodeId, Member)>,
    ) -> io::Result<()> {
        self.on_disk(move |context| context.store.keep_members(node, members)).await
    }

    /// Starts with a stored identity. The node becomes active, or stays dormant if its data are
    /// marked as lost or turn out to be damaged (rules.md 1).
    ///
    /// Errors: all that is not damage; damage of a node that knows no other member.
    async fn resume(self: Arc<Self>, identity: Identity) -> Result<(), StartError> {
        if identity.lost.is_some() {
            return self.set_data_aside(identity).await;
        }
        match self.clone().activate(identity.clone()).await {
            Err(StartError::Damaged(why))
                if identity.members.iter().any(|(node, _)| *node != identity.node) =>
            {
                self.set_data_aside(Identity { lost: Some(why), ..identity }).await
            }
            Err(StartError::Damaged(why)) => Err(StartError::Damaged(format!(
                "{why}; it has no other member to ask: `quorate snapshot restore` makes a new \
                 cluster from a backup"
            ))),
            done => done,
        }
    }

    /// Marks the identity as lost, then sets the files aside: in this order, so that no crash
    /// leaves a node that votes without its log.
    async fn set_data_aside(self: &Arc<Self>, identity: Identity) -> Result<(), StartError> {
        let unusable = |error: io::Error| {
            StartError::Unusable(format!(
                "node {} lost its data ({}), and what is left in {} cannot be set aside: {error}",
                identity.node,
                identity.lost.as_deref().unwrap_or("no reason was stored"),
                self.options.data.display()
            ))
        };

        self.save(&identity).await.map_err(unusable)?;
        let aside = |context: &Self| {
            set_aside(&*context.seams.disk, &context.options.data, "damaged", &DATA[1..])
        };
        self.on_disk(aside).await.map_err(unusable)?;
        self.set_notice(Some(membership::joining::waiting(&identity)));
        Ok(())
    }

    /// Returns the zxid at which the nodes' states were found to differ without a majority. It is
    /// stored until they agree again, also over restarts (rules.md 26).
    ///
    /// Errors: disk I/O.
    pub fn split(&self) -> io::Result<Option<u64>> {
        self.store.split()
    }

    /// Stores the zxid that [`Self::split`] returns, or removes it.
    ///
    /// Errors: disk I/O.
    pub fn note_split(&self, zxid: Option<u64>) -> io::Result<()> {
        self.store.note_split(zxid)
    }

    /// Reports that the cluster has removed this node.
    pub fn leave(&self, reason: String) {
        self.removed.send_replace(Some(reason));
    }

    /// Stops the services and gives the identity up, because this node's state differs from that of
    /// the others (rules.md 26). The node then waits until the cluster adds it under a new id;
    /// after the second time it stops.
    pub async fn give_up(self: &Arc<Self>, why: String) {
        self.withdraw(why, Withdrawal::StateDiffers).await;
    }

    /// Stops the services and gives the identity up, because the cluster that this node was to join
    /// does not know it.
    pub async fn abandon_join(self: &Arc<Self>, why: String) {
        self.withdraw(why, Withdrawal::NotAMember).await;
    }

    async fn withdraw(self: &Arc<Self>, why: String, reason: Withdrawal) {
        let _identity_lock = self.identity_lock.lock().await;
        let Some(active) = self.active.swap(None) else { return };

        active.closing.cancel();
        let deadline = Instant::now() + Duration::from_secs(1);
        while active.registry.count() > 0 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        active.tasks.lock().abort_all();
        active.handle.shutdown().await;

        let differs = reason == Withdrawal::StateDiffers;
        let mismatches = active.identity.mismatches.saturating_add(u8::from(differs));
        // The identity on disk has the latest members.
        let stored = self.identity().ok().flatten().unwrap_or_else(|| active.identity.clone());
        let lost = Identity { lost: Some(why.clone()), mismatches, ..stored };
        if let Err(error) = self.set_data_aside(lost).await {
            self.fail(error.to_string());
        } else if differs && mismatches > 1 {
            self.fail(format!(
                "{why}; the node was replaced before for the same reason: check this machine's \
                 memory and disk"
            ));
        }
    }

    /// Stops all tasks and waits until they have ended.
    async fn end(&self) {
        self.abort();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        if let Some(active) = self.active() {
            let mut tasks = std::mem::take(&mut *active.tasks.lock());
            tasks.shutdown().await;
        }
    }

    fn abort(&self) {
        self.closing.cancel();
        self.tasks.lock().abort_all();
        if let Some(active) = self.active() {
            active.tasks.lock().abort_all();
        }
    }

    /// Returns what the node answers to other nodes that ask who it is.
    pub async fn info(&self) -> Info {
        let identity = self.identity().ok().flatten();
        let active = self.active();

        let alive = active.as_ref().is_some_and(|active| {
            active.handle.leadership().borrow().leader.is_some() || active.handle.zxid().0 > 0
        });
        let known: Vec<_> = active.as_ref().map_or_else(Vec::new, |active| {
            active
                .handle
                .membership()
                .members
                .into_iter()
                .map(|seen| (seen.id, seen.member))
                .collect()
        });
        let promised = identity.as_ref().map_or_else(Vec::new, |identity| identity.members.clone());

        Info {
            cluster: identity.as_ref().map(|identity| identity.cluster),
            node: identity.as_ref().map(|identity| identity.node),
            members: if known.is_empty() { promised } else { known },
            dormant: active.is_none() && identity.is_none_or(|identity| identity.lost.is_some()),
            alive,
            address: self.address(),
            join: self.options.join.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
        }
    }

    /// Runs a task that is stopped with the node.
    pub fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().spawn(self.fail_on_panic(task));
    }

    /// Wraps a task that the node needs. If it panics, the node stops, because it could otherwise
    /// lead or look healthy without doing anything.
    fn fail_on_panic<T: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        task: T,
    ) -> impl Future<Output = ()> + use<T> {
        let context = Arc::downgrade(self);
        async move {
            if AssertUnwindSafe(task).catch_unwind().await.is_err()
                && let Some(context) = context.upgrade()
            {
                context.fail(
                    "a task that the node needs has panicked; start the node again, and report \
                     what it printed"
                        .into(),
                );
            }
        }
    }

    /// Stops the node: the process exits with this sentence.
    pub fn fail(&self, reason: String) {
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            if first {
                *fatal = Some(reason);
            }
            first
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zookeepers_clients_get_an_address_that_they_can_reach() {
        assert_eq!(reachable_address("", "127.0.0.1:2181", "db1:2381"), "127.0.0.1:2181");
        assert_eq!(reachable_address("", "0.0.0.0:2181", "db1:2381"), "db1:2181");
        assert_eq!(reachable_address("", "[::]:2181", "[fd00::1]:2381"), "[fd00::1]:2181");
        assert_eq!(reachable_address("gate:99", "0.0.0.0:2181", "db1:2381"), "gate:99");
    }
}
