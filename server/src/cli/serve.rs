//! `serve`: runs one node of a cluster, from reading its configuration to draining it.
//!
//! A wrong configuration, a port in use or an unusable directory causes an error of one sentence
//! and exit code 2, before anything runs. `--check-config` stops at that point, and shows every key
//! with its value and origin. With `cluster.single` the first start creates the cluster. SIGTERM
//! and SIGINT drain the node; SIGHUP reloads the certificates. Not here: the node itself
//! (`server/node/src/node.rs`).

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_cli::{
    Globals, admin,
    exit::{Failure, Outcome},
    parent::{PARENT_VARIABLE, die_with_parent},
};
use quorate_client::{admin::Admin, text_file};
use quorate_common::tls::Tls;
use quorate_node::{
    config::{Config, Layers, Setting},
    node::{
        Node, NodeContext, NodeOptions, Seams, SettingText, StartError, descriptors,
        offline::Member, set_key_seed,
    },
};
use quorate_proto::v1;
use quorate_seam::{Random, SystemClock, SystemDisk, SystemNet, SystemRandom, WorkerKind};
use serde_json::json;
use tokio::{
    net::TcpListener,
    signal::unix::{Signal, SignalKind, signal},
    time::timeout,
};

use super::{
    config::read_zoo,
    dev::{Stop, TEMPORARY_VARIABLE},
    logs, ports, systemd,
};
use crate::zoo_cfg::Reading;

/// Flags of `serve`. Each one sets a key of the configuration.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(
    after_help = "On every node of a cluster the same list, then once `quorate cluster init`:
Example: quorate serve --data /var/lib/quorate --join db1:2381,db2:2381,db3:2381 --listen db1:2281 --peer-listen db1:2381 --insecure"
)]
pub struct Args {
    /// Configuration file (TOML).
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Configuration file of a ZooKeeper server. All other settings override it. Lines that have no
    /// equivalent are reported in the log.
    #[arg(long, value_name = "FILE")]
    pub zoo_cfg: Option<PathBuf>,
    /// Data directory.
    #[arg(long, value_name = "DIR")]
    pub data: Option<String>,
    /// Peer addresses of all first members, including this one.
    #[arg(long, value_name = "HOST:PORT,...")]
    pub join: Option<String>,
    /// One-time token of `quorate cluster token`. It lets an empty node join the running cluster at
    /// --join.
    #[arg(long, env = "QUORATE_JOIN_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    pub join_token: Option<String>,
    /// Address for clients.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// Address for other nodes.
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_listen: Option<String>,
    /// Address for ZooKeeper clients; an empty one disables their protocol.
    #[arg(long, value_name = "HOST:PORT")]
    pub zookeeper_listen: Option<String>,
    /// Address for etcd clients, usually with port 2379; by default there is none.
    #[arg(long, value_name = "HOST:PORT")]
    pub etcd_listen: Option<String>,
    /// Address for health checks, metrics and the JSON API.
    #[arg(long, value_name = "HOST:PORT")]
    pub http_listen: Option<String>,
    /// Accept connections without TLS from other machines. Not needed with certificates
    /// (`quorate cert`).
    #[arg(long)]
    pub insecure: bool,
    /// Set any key of the configuration; repeat the flag for several.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Check and show the configuration, then exit.
    #[arg(long)]
    pub check_config: bool,
}

impl Args {
    /// Returns the layers of the configuration: file, environment, these flags.
    ///
    /// Errors: Usage for a file that can't be read, or a `--set` without `=`.
    pub fn layers(
        &self,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Outcome<Layers> {
        let zoo = self.zoo()?.settings;
        let file = match &self.config {
            None => None,
            Some(path) => {
                let name = path.display().to_string();
                let text = text_file::read(path).map_err(|error| {
                    Failure::usage(format!(
                        "the configuration {name} cannot be read: {error}; check --config"
                    ))
                })?;
                Some((name, text))
            }
        };

        let named = [
            ("node.data", "--data", self.data.clone()),
            ("cluster.join", "--join", self.join.clone()),
            ("listen.client", "--listen", self.listen.clone()),
            ("listen.peer", "--peer-listen", self.peer_listen.clone()),
            ("listen.zookeeper", "--zookeeper-listen", self.zookeeper_listen.clone()),
            ("listen.etcd", "--etcd-listen", self.etcd_listen.clone()),
            ("listen.http", "--http-listen", self.http_listen.clone()),
            ("listen.insecure", "--insecure", self.insecure.then(|| "true".to_owned())),
        ];
        let mut flags: Vec<_> = named
            .into_iter()
            .filter_map(|(key, flag, value)| Some((key.to_owned(), value?, flag.to_owned())))
            .collect();

        for pair in &self.set {
            let (key, value) = pair.split_once('=').ok_or_else(|| {
                Failure::usage(format!(
                    "--set {pair}: expected KEY=VALUE, such as raft.heartbeat_ms=100"
                ))
            })?;
            flags.push((key.into(), value.into(), format!("--set {key}")));
        }

        Ok(Layers { zoo, file, environment: environment.into_iter().collect(), flags })
    }

    fn zoo(&self) -> Outcome<Reading> {
        self.zoo_cfg.as_deref().map_or_else(|| Ok(Reading::default()), read_zoo)
    }
}

/// Runs a node until it is stopped.
///
/// Errors: Usage for problems that the operator can solve; Failed if the node must not continue.
pub fn run(globals: &Globals, args: Args) -> Outcome {
    // Variables that aren't valid UTF-8 can't be settings of Quorate.
    let environment = env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let layers = args.layers(environment)?;
    let mut config = layers.load()?;
    if let Some(folder) = args.config.as_deref().and_then(Path::parent) {
        config.tls.look_in(folder);
    }

    if args.check_config {
        for note in args.zoo()?.notes {
            globals.output().remark(&note);
        }
        Tls::load(&config.tls).map_err(|error| Failure::usage(error.to_string()))?;
        return show(globals, &layers.settings()?);
    }

    die_with_parent()?;
    logs::start(&config.log)?;
    for note in args.zoo()?.notes.into_iter().chain(descriptors::limit_connections(&mut config)) {
        tracing::warn!("{note}");
    }
    serve(&config, args.join_token, without_secrets(&layers.settings()?))
}

/// Keys whose values could help somebody to log in.
const SECRETS: [&str; 1] = ["auth.super_digest"];

fn without_secrets(settings: &BTreeMap<&'static str, Setting>) -> Vec<SettingText> {
    let text = |(key, setting): (&&'static str, &Setting)| {
        let is_secret = SECRETS.contains(key) && setting.origin != "default";
        let value = if is_secret { "(not shown)".into() } else { setting.value.to_string() };
        SettingText { key, value, origin: setting.origin.clone() }
    };
    settings.iter().map(text).collect()
}

fn show(globals: &Globals, settings: &BTreeMap<&'static str, Setting>) -> Outcome {
    let rows: Vec<_> = settings
        .iter()
        .map(|(key, setting)| json!({"key": key, "value": setting.value, "origin": setting.origin}))
        .collect();
    globals.output().show(&rows)?;
    globals.output().remark("The configuration is good.");
    Ok(())
}

/// Size of a log segment of a node whose data are temporary: enough for the largest command, and
/// quick to preallocate.
const TEMPORARY_SEGMENT_BYTES: u64 = 8 << 20;

/// Threads for rare work that may block: resolving host names, and writing the disk's reserve.
const BLOCKING_THREADS: usize = 16;

/// A year. The threads for blocking work are never stopped while they are idle.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_secs(365 * 86_400);

/// Runs the node on a runtime of its own, until it has stopped.
fn serve(config: &Config, join_token: Option<String>, settings: Vec<SettingText>) -> Outcome {
    set_key_seed(SystemRandom.next_u64());

    // One thread for the network and consensus. On small machines more threads cost more than they
    // gain, and the log and the state machine have their own threads.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS)
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE)
        .build()?;
    // Starts the first of these threads now, and it stays. If there were none, and the system
    // refused a new thread, tokio would panic.
    runtime.spawn_blocking(|| ());

    let outcome = runtime.block_on(run_node(config, join_token, settings));
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}

/// Starts the node, lets it serve until a signal comes or it can't continue, and drains it.
async fn run_node(
    config: &Config,
    join_token: Option<String>,
    settings: Vec<SettingText>,
) -> Outcome {
    let mut stop = Stop::without_hangup()?;
    let hang_up = signal(SignalKind::hangup())?;

    // HTTP is served before the node reads its data, which can take minutes. Until then, health
    // checks must not consider the node dead.
    let http = bind_http(&config.listen.http).await?;
    let options = node_options(config, join_token, settings, &http)?;
    let refused = |error| start_failure(config, error);
    let starting = Node::bind(options, system_seams()).await.map_err(refused)?;
    let address = starting.context().address();
    spawn_http(starting.context(), http, &address.http, &config.listen.http_names);

    let node = tokio::select! {
        started = systemd::while_starting(starting.run()) => started.map_err(refused)?,
        () = stop.wait() => {
            tracing::info!("stopped by a signal while it was starting");
            return Ok(());
        }
    };
    let context = node.context();
    log_start(config, context, &address);
    spawn_readiness(config, context);
    context.spawn(report_dropped_events(context.clone()));
    context.spawn(reload_certificates(context.clone(), hang_up));

    tokio::select! {
        () = stop.wait() => {}
        reason = node.failed() => {
            node.stop().await;
            return Err(Failure::failed(reason));
        }
        reason = node.removed() => {
            let data = config.node.data.display();
            tracing::warn!(
                "{reason}; it stops, and its data stay in {data}: remove them before it joins again"
            );
        }
    }

    tracing::info!("draining");
    let limit = Duration::from_millis(config.node.drain_timeout_ms);
    systemd::stopping(limit);
    tokio::select! {
        () = node.drain(limit) => tracing::info!("drained"),
        () = stop.wait() => tracing::warn!("second signal: the node stops without draining"),
    }
    Ok(())
}

fn system_seams() -> Seams {
    Seams {
        clock: Arc::new(SystemClock),
        random: Arc::new(SystemRandom),
        disk: Arc::new(SystemDisk),
        net: Arc::new(SystemNet),
        lanes: WorkerKind::Thread,
    }
}

async fn bind_http(address: &str) -> Outcome<TcpListener> {
    TcpListener::bind(address).await.map_err(|error| {
        let text = format!("HTTP address {address} cannot be bound: {error}; is the port taken?");
        Failure::usage(ports::with_holder(text, address))
    })
}

/// Returns the options of the node, and logs their warnings.
fn node_options(
    config: &Config,
    join_token: Option<String>,
    settings: Vec<SettingText>,
    http: &TcpListener,
) -> Outcome<NodeOptions> {
    let mut options = NodeOptions { join_token, settings, ..NodeOptions::from(config) };
    if env::var_os(TEMPORARY_VARIABLE).is_some() {
        options.log_segment_bytes = TEMPORARY_SEGMENT_BYTES;
    }
    if options.advertise.http.is_empty() {
        options.advertise.http = http.local_addr()?.to_string();
    }

    for warning in &options.warnings {
        tracing::warn!("{warning}");
    }
    Ok(options)
}

/// Converts an error of the start. If a port is taken, the text names the process that has it.
fn start_failure(config: &Config, error: StartError) -> Failure {
    match error {
        StartError::Unusable(text) => {
            let listen = &config.listen;
            let addresses = [&listen.client, &listen.peer, &listen.zookeeper, &listen.etcd];
            let occupied =
                addresses.into_iter().find(|at| !at.is_empty() && text.contains(at.as_str()));
            Failure::usage(match occupied.filter(|_| text.contains("cannot be bound")) {
                Some(address) => ports::with_holder(text, address),
                None => text,
            })
        }
        StartError::Damaged(text) => Failure::failed(text),
    }
}

/// Serves HTTP in the background. If the listener ends, the node fails.
fn spawn_http(context: &Arc<NodeContext>, listener: TcpListener, address: &str, names: &[String]) {
    let mut names = names.to_vec();
    names.extend(address.rsplit_once(':').map(|(host, _)| host.to_owned()));

    let own = context.clone();
    context.spawn(async move {
        if let Err(error) = quorate_node::http::serve(listener, own.clone(), names).await {
            own.fail(format!("the HTTP listener ended: {error}"));
        }
    });
}

fn log_start(config: &Config, context: &NodeContext, address: &Member) {
    let Member { client, peer, http } = address;
    let zookeeper = context.zookeeper_address().unwrap_or_default();
    tracing::info!(name = config.node.name, client, peer, zookeeper, http, "serving");

    // The nodes of `dev` are for trying things out, so their speed is no concern.
    if cfg!(debug_assertions) && env::var_os(PARENT_VARIABLE).is_none() {
        tracing::warn!(
            "this build is not optimised, and is several times slower; for real use, build it with \
             `cargo build --release --bin quorate` and run target/release/quorate"
        );
    }
}

/// Creates the cluster if `cluster.single` asks for it, and notifies systemd, in the background.
fn spawn_readiness(config: &Config, context: &Arc<NodeContext>) {
    let is_new = matches!(context.identity(), Ok(None)) && context.options().join_token.is_none();
    let creates = is_new && config.cluster.single;
    let awaits_init = is_new && !creates;
    if awaits_init {
        tracing::info!(
            "this node belongs to no cluster yet: when all nodes of --join run, `quorate cluster \
             init` makes one"
        );
    }

    let own = context.clone();
    context.spawn(async move {
        if let Err(failure) = systemd::while_starting(become_ready(&own, creates)).await {
            return own.fail(failure.text);
        }
        systemd::ready(if awaits_init { "belongs to no cluster yet" } else { "serving" });
        systemd::stay_alive().await;
    });
}

/// Logs every ten seconds how many log events and spans of traces were dropped, if any.
async fn report_dropped_events(context: Arc<NodeContext>) {
    let mut tick = tokio::time::interval(Duration::from_secs(10));
    loop {
        tick.tick().await;
        match logs::held_back() {
            0 => {}
            events => tracing::warn!(events, "log events were left out: too many of one kind"),
        }
        match context.meters().traces.dropped() {
            0 => {}
            spans => tracing::warn!(
                spans,
                "traces are lost: the collector is too slow; lower traces.percent"
            ),
        }
    }
}

/// Reads the certificates again after each SIGHUP.
async fn reload_certificates(context: Arc<NodeContext>, mut hang_up: Signal) {
    while hang_up.recv().await.is_some() {
        tracing::info!("SIGHUP: the certificates are read again");
        context.tls().reload();
    }
}

/// Maximum time for creating a cluster of one node, including its log and the standard recipes.
const CREATION_DEADLINE: Duration = Duration::from_secs(60);

/// A node is ready without a leader after this time: the other nodes may be started later.
const LEADER_DEADLINE: Duration = Duration::from_secs(5);

/// Creates a cluster of this node if it is to do so, and waits for a leader.
///
/// Errors: Failed if the cluster can't be created.
async fn become_ready(context: &NodeContext, creates: bool) -> Outcome {
    if creates {
        create_cluster(context).await.map_err(|failure| {
            let text = format!(
                "the cluster of this one node can't be created (cluster.single): {}; remove the \
                 setting and run `quorate cluster init --single` to try it by hand",
                failure.text
            );
            Failure::failed(text)
        })?;
    }

    if let Some(active) = context.active() {
        let mut leadership = active.handle.leadership();
        // Without a leader the node is running all the same, and reports what it lacks.
        let _ = timeout(LEADER_DEADLINE, leadership.wait_for(|now| now.leader.is_some())).await;
    }
    Ok(())
}

/// Does what `quorate cluster init --single` does, through the socket for administration, which
/// needs no certificate.
async fn create_cluster(context: &NodeContext) -> Outcome {
    let socket = format!("unix:{}", context.options().administrators.socket.display());
    let mut node = admin::connect_to(&admin::plain(), &socket, CREATION_DEADLINE).await?;
    node.init(v1::InitRequest { single: true }).await.map_err(admin::refused)?;
    tracing::info!("created a cluster of this one node (cluster.single)");
    Ok(Admin::new(&socket)?.timeout(CREATION_DEADLINE).standard_recipes().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_win_over_the_file_and_set_reaches_every_key() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("q.toml");
        std::fs::write(&file, "[node]\ndata = \"from-file\"\nname = \"n\"\n").expect("a file");
        let args = Args {
            config: Some(file.clone()),
            data: Some("from-flag".into()),
            set: vec!["raft.heartbeat_ms=99".into()],
            ..Args::default()
        };
        let config = args.layers([]).expect("readable").load().expect("good");
        assert_eq!(
            (config.node.data, config.node.name.as_str()),
            (PathBuf::from("from-flag"), "n")
        );
        assert_eq!(config.raft.heartbeat_ms, 99);

        let bad = Args { set: vec!["raft".into()], ..Args::default() };
        assert!(bad.layers([]).expect_err("no pair").text.contains("KEY=VALUE"));
        let missing = Args { config: Some(dir.path().join("gone")), ..Args::default() };
        assert!(missing.layers([]).expect_err("no file").text.contains("cannot be read"));
    }
}
