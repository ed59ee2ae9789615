//! `dev`: runs a real cluster on this machine, with a process for each node. It is ready within
//! seconds.
//!
//! The nodes are `serve` processes with the ids 1 to n, on consecutive or random ports. Their
//! addresses are saved with the data, so that the next start continues the same cluster. On a
//! terminal there is a prompt to kill, pause and restart nodes. Ctrl-C drains the nodes, and a
//! second Ctrl-C kills them. The system kills the nodes when this process exits for any reason, so
//! none is left behind. Without `--data`, all data are in a temporary folder, which is deleted at
//! the end.
//!
//! Not here: behaviour that differs from other nodes. The server has no development mode; temporary
//! nodes only preallocate smaller files.

mod demo;
mod layout;

use std::{
    fs::{self, File},
    io::{self, BufRead, IsTerminal, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use quorate_cli::{
    Globals, admin, block_on, cluster,
    exit::{Failure, Outcome},
    parent::PARENT_VARIABLE,
};
use quorate_plugin_host::UserCache;
use quorate_proto::v1;
use rustix::{
    process::{Pid, Signal, getpgrp, kill_process},
    termios::tcgetpgrp,
};
use serde_json::json;
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    time::{Instant, sleep, timeout, timeout_at},
};

use layout::{Layout, layout_file, load_or_create_layout, save};

pub use quorate_cli::parent::die_with_parent;

/// Configures where nodes store compiled recipes.
const COMPILED_VARIABLE: &str = "QUORATE_RECIPES__COMPILED_DIR";

/// Set for the nodes of a cluster whose data are temporary. They preallocate smaller log files.
pub(super) const TEMPORARY_VARIABLE: &str = "QUORATE_TEMPORARY";

/// Configures the size of the file that a node deletes when its disk is full.
const RESERVE_VARIABLE: &str = "QUORATE_DISK__RESERVE_BYTES";

/// If a cluster isn't ready after this time, waiting longer won't help. It includes compiling the
/// standard recipes in an unoptimised build on a busy machine.
const READY_DEADLINE: Duration = Duration::from_secs(180);

/// Time limit for draining a node, in ms; then it exits anyway.
const DRAIN_MS: u64 = 3_000;

/// How often to choose random ports. Another program may bind a port between the choice and the
/// start of the node.
const RANDOM_ATTEMPTS: u32 = 5;

/// Flags of `dev`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Example: quorate dev --data ./q")]
pub struct Args {
    /// Number of nodes; by default 3.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// Directory for the data. An existing cluster in it is continued. By default the data are
    /// temporary.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Use random free ports instead of 2181, 2281, 2379, 2381, 9181 and those after them.
    #[arg(long)]
    random_ports: bool,
    /// Read commands from standard input even if it isn't a terminal, and exit at its end. Useful
    /// for tests.
    ///
    /// The commands are those of the prompt: kill 1, restart 1, pause 1, resume 1, leader, status,
    /// quit.
    #[arg(long)]
    commands: bool,
    /// Add example data and run a few workers, so that the web console has something to show.
    #[arg(long)]
    demo: bool,
}

/// One node and its process.
struct Member {
    id: usize,
    pid: Option<u32>,
    paused: bool,
    /// Signals for its process. The task that waits for the process sends them, so that no signal
    /// reaches another process that has got the same id.
    signals: mpsc::UnboundedSender<Signal>,
}

struct Dev {
    dir: PathBuf,
    /// Whether `dir` is deleted at the end.
    is_temporary: bool,
    /// The user's cache of compiled recipes, if it can be used.
    cache: Option<PathBuf>,
    layout: Layout,
    members: Vec<Member>,
    ended: mpsc::UnboundedSender<(usize, u32, io::Result<ExitStatus>)>,
}

/// Runs the cluster until a signal or `quit`.
///
/// Errors: Usage for ports in use, or data of a cluster with another number of nodes; Failed if the
/// cluster doesn't become ready.
pub fn run(globals: &Globals, args: Args) -> Outcome {
    let (dir, temporary) = match &args.data {
        Some(dir) => (dir.clone(), false),
        None => (std::env::temp_dir().join(format!("quorate-dev-{}", std::process::id())), true),
    };
    let made = fs::DirBuilder::new().recursive(!temporary).mode(0o700).create(&dir);
    made.map_err(|error| {
        Failure::usage(format!("data directory {} cannot be made: {error}", dir.display()))
    })?;

    let dir = dir.canonicalize()?;
    let outcome = block_on(run_in(globals, &args, &dir));
    if temporary {
        // Best effort: anything left is in the system's temporary folder.
        let _ = fs::remove_dir_all(&dir);
    }
    outcome
}

async fn run_in(globals: &Globals, args: &Args, dir: &Path) -> Outcome {
    let started = Instant::now();
    let mut stop = Stop::new()?;
    let (ended, mut exits) = mpsc::unbounded_channel();
    let mut layout = load_or_create_layout(globals, args, dir)?;

    // On standard error, because programs expect the addresses in the first line of standard
    // output.
    let nodes = layout.ports.len();
    globals.output().remark(&format!(
        "Starting {nodes} node(s). The first start on a machine compiles the recipes."
    ));
    let cache = user_cache(globals);

    let mut attempt = 1;
    let mut dev = loop {
        let fresh = !layout.initialised;
        let mut dev = Dev {
            dir: dir.to_path_buf(),
            is_temporary: args.data.is_none(),
            cache: cache.clone(),
            layout,
            members: Vec::new(),
            ended: ended.clone(),
        };
        let ready = tokio::select! {
            ready = dev.start(&mut exits) => ready,
            () = stop.wait() => Err(Failure::failed("interrupted")),
        };
        match ready {
            Ok(()) => break dev,
            Err(failure) => {
                dev.stop_all(&mut stop, &mut exits, true).await;
                let port_taken = failure.text.contains("is the port taken");
                if !(port_taken && fresh && args.random_ports && attempt < RANDOM_ATTEMPTS) {
                    return Err(failure);
                }
                attempt += 1;
                for id in 1..=dev.layout.ports.len() {
                    fs::remove_dir_all(dir.join(format!("node-{id}")))?;
                }
                fs::remove_file(layout_file(dir))?;
                layout = load_or_create_layout(globals, args, dir)?;
            }
        }
    };

    let target = dev.endpoints().join(",");
    if args.demo
        && let Err(failure) = demo::add_data(globals, &target).await
    {
        dev.stop_all(&mut stop, &mut exits, true).await;
        return Err(failure);
    }
    let workers = async {
        if args.demo {
            demo::run_workers(globals, &target).await;
        }
        std::future::pending::<()>().await;
    };
    let mut workers = Box::pin(workers);

    dev.announce(globals, started.elapsed())?;
    // In the background, as with `quorate dev &`, the shell would stop this process when it reads
    // from the terminal.
    let is_foreground = tcgetpgrp(io::stdin()).is_ok_and(|group| group == getpgrp());
    let interactive = !globals.output().is_json() && io::stdin().is_terminal() && is_foreground;
    let mut lines = (interactive || args.commands).then(read_commands);
    if interactive {
        println!("Here: kill N, restart N, pause N, resume N, leader, status, quit.");
        prompt();
    }

    loop {
        tokio::select! {
            () = stop.wait() => break,
            () = &mut workers => {}
            Some((id, pid, status)) = exits.recv() => dev.handle_exit(globals, id, pid, &status),
            line = next_line(&mut lines) => match line {
                None => break,
                Some(line) => {
                    if !dev.run_command(globals, line.trim()).await? {
                        break;
                    }
                    if interactive {
                        prompt();
                    }
                }
            },
        }
    }

    drop(workers);
    globals.output().remark("Draining; Ctrl-C again stops it at once.");
    dev.stop_all(&mut stop, &mut exits, false).await;
    Ok(())
}

/// Returns the folder of the user's cache of compiled recipes, or says why there is none.
fn user_cache(globals: &Globals) -> Option<PathBuf> {
    let problem = match UserCache::folder() {
        None => "HOME is not set".to_owned(),
        Some(folder) => match UserCache::open(&folder) {
            Ok(_) => return Some(folder),
            Err(error) => format!("{}: {error}", folder.display()),
        },
    };

    globals.output().remark(&format!(
        "There is no cache for compiled recipes, so each new cluster compiles them: {problem}; \
         name a folder of your own in {}.",
        UserCache::VARIABLE
    ));
    None
}

/// Returns the folder of this program if the command `quorate` doesn't start it, as after
/// `cargo run`.
fn folder_missing_in_path() -> Option<PathBuf> {
    let program = std::env::current_exe().ok().filter(|program| program.ends_with("quorate"))?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found =
        std::env::split_paths(&path).find_map(|folder| folder.join("quorate").canonicalize().ok());

    if found.as_ref() == Some(&program) { None } else { program.parent().map(Path::to_owned) }
}

impl Dev {
    fn address(&self, id: usize, listener: usize) -> String {
        format!("127.0.0.1:{}", self.layout.ports[id - 1][listener])
    }

    fn endpoints(&self) -> Vec<String> {
        self.addresses(0)
    }

    fn addresses(&self, listener: usize) -> Vec<String> {
        (1..=self.layout.ports.len()).map(|id| self.address(id, listener)).collect()
    }

    fn etcd_addresses(&self) -> Vec<String> {
        self.layout.etcd_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    fn log(&self, id: usize) -> PathBuf {
        self.dir.join(format!("node-{id}.log"))
    }

    /// Starts all nodes, and waits until each of them knows a leader and the standard recipes are
    /// installed.
    async fn start(
        &mut self,
        exits: &mut mpsc::UnboundedReceiver<(usize, u32, io::Result<ExitStatus>)>,
    ) -> Outcome {
        for id in 1..=self.layout.ports.len() {
            let member = self.spawn(id)?;
            self.members.push(member);
        }

        let ended = async {
            match exits.recv().await {
                Some((id, _, _)) => id,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            ready = timeout(READY_DEADLINE, self.become_ready()) => match ready {
                Ok(ready) => ready?,
                Err(_) => {
                    let seconds = READY_DEADLINE.as_secs();
                    let text = format!("not ready after {seconds} s{}", self.last_lines());
                    return Err(Failure::failed(text));
                }
            },
            id = ended => {
                if let Some(member) = self.members.iter_mut().find(|member| member.id == id) {
                    member.pid = None;
                }
                let log = self.log(id);
                let text = format!("node {id} ended: {}; see {}", last_line(&log), log.display());
                return Err(Failure::failed(text));
            }
        }

        self.layout.initialised = true;
        save(&self.dir, &self.layout)
    }

    /// Quotes the end of each node's log, because temporary logs are deleted before the user can
    /// read them.
    fn last_lines(&self) -> String {
        let quoted = self
            .members
            .iter()
            .map(|member| format!("; node {}: {}", member.id, last_line(&self.log(member.id))));
        format!(
            "{}; see the logs in {} (--data keeps them)",
            quoted.collect::<String>(),
            self.dir.display()
        )
    }

    async fn become_ready(&self) -> Outcome {
        let endpoints = self.endpoints();
        let short = Duration::from_secs(2);
        for endpoint in &endpoints {
            while admin::connect_to(&admin::plain(), endpoint, short).await.is_err() {
                sleep(Duration::from_millis(20)).await;
            }
        }

        if !self.layout.initialised {
            let mut first =
                admin::connect_to(&admin::plain(), &endpoints[0], READY_DEADLINE).await?;
            let single = endpoints.len() == 1;
            let initialized = first.init(v1::InitRequest { single }).await.map_err(admin::refused);
            // An earlier start may have initialized the cluster before it was interrupted.
            if let Err(failure) = initialized
                && !failure.text.contains("already")
            {
                return Err(failure);
            }
        }

        for endpoint in &endpoints {
            let mut node = admin::connect_to(&admin::plain(), endpoint, short).await?;
            loop {
                match node.status(v1::StatusRequest {}).await {
                    Ok(status) if status.get_ref().leader != 0 => break,
                    _ => sleep(Duration::from_millis(20)).await,
                }
            }
        }

        let recipes =
            quorate_client::admin::Admin::new(&endpoints.join(","))?.timeout(READY_DEADLINE);
        Ok(recipes.standard_recipes().await?)
    }

    fn spawn(&self, id: usize) -> Outcome<Member> {
        let log = self.log(id);
        let out = File::options().create(true).append(true).open(&log);
        let out = out.map_err(|error| Failure::usage(format!("{}: {error}", log.display())))?;

        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("serve")
            .arg("--data")
            .arg(self.dir.join(format!("node-{id}")))
            .args(["--listen", &self.address(id, 0), "--peer-listen", &self.address(id, 1)])
            .args([
                "--http-listen",
                &self.address(id, 2),
                "--zookeeper-listen",
                &self.address(id, 3),
            ])
            .args(["--etcd-listen", &self.etcd_addresses()[id - 1]])
            .args([
                "--set",
                &format!("node.drain_timeout_ms={DRAIN_MS}"),
                "--set",
                &format!("node.name=dev-{id}"),
            ])
            .env_remove("QUORATE_CONFIG")
            .env(PARENT_VARIABLE, std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(out.try_clone()?)
            .stderr(out)
            // A separate process group, because the terminal's Ctrl-C should only reach this
            // process, which then drains the nodes.
            .process_group(0);

        if self.layout.ports.len() > 1 {
            command.args(["--join", &self.addresses(1).join(",")]);
        }

        // The nodes share this directory, so that each recipe is compiled once and not once for
        // each node.
        if std::env::var_os(COMPILED_VARIABLE).is_none() {
            command.env(COMPILED_VARIABLE, self.dir.join("compiled"));
        }

        // Otherwise each node writes 192 MiB of zeros first, which is much of the time that a new
        // cluster needs.
        if self.is_temporary {
            command.env(TEMPORARY_VARIABLE, "true");
            command.env(
                RESERVE_VARIABLE,
                std::env::var_os(RESERVE_VARIABLE).unwrap_or_else(|| "4MiB".into()),
            );
        }

        match &self.cache {
            Some(folder) => command.env(UserCache::VARIABLE, folder),
            None => command.env_remove(UserCache::VARIABLE),
        };

        let mut child = command
            .spawn()
            .map_err(|error| Failure::failed(format!("node {id} cannot be started: {error}")))?;
        let pid = child.id().ok_or_else(|| {
            Failure::failed(format!("node {id} exited at once; see {}", log.display()))
        })?;

        let (signals, mut requested) = mpsc::unbounded_channel();
        let ended = self.ended.clone();
        tokio::spawn(async move {
            let status = loop {
                tokio::select! {
                    status = child.wait() => break status,
                    Some(signal) = requested.recv() => {
                        let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
                        if let Some(pid) = pid.and_then(Pid::from_raw) {
                            // The process may have exited just now; then no signal is needed.
                            let _ = kill_process(pid, signal);
                        }
                    }
                }
            };
            let _ = ended.send((id, pid, status));
        });

        Ok(Member { id, pid: Some(pid), paused: false, signals })
    }

    fn announce(&self, globals: &Globals, took: Duration) -> Outcome {
        let endpoints = self.endpoints();
        let output = globals.output();
        if output.is_json() {
            let pids: Vec<_> = self.members.iter().map(|member| member.pid).collect();
            let line = json!({
                "endpoints": endpoints,
                "zookeeper": self.addresses(3),
                "etcd": self.etcd_addresses(),
                "http": self.addresses(2),
                "pids": pids,
                "data": self.dir.display().to_string(),
            });
            return output.line(&line.to_string());
        }

        let mut text = format!(
            "{} node(s), ready in {:.1} s. Data and logs: {}\n\n",
            endpoints.len(),
            took.as_secs_f64(),
            self.dir.display()
        );
        for member in &self.members {
            let id = member.id;
            let pid = member.pid.unwrap_or_default();
            let [client, http, zookeeper] = [0, 2, 3].map(|listener| self.address(id, listener));
            text += &format!(
                "  node {id}  clients {client}  zookeeper {zookeeper}  http://{http}  pid {pid}\n"
            );
        }

        text += &format!("\nWeb console: http://{}/\n", self.address(1, 2));
        text += &format!("etcd's clients: {}\n", self.etcd_addresses().join(","));
        text += "\nIn another terminal:\n\n";
        if let Some(folder) = folder_missing_in_path() {
            let quoted = folder.display().to_string().replace('\'', r"'\''");
            text += &format!("  export PATH='{quoted}':$PATH\n");
        }
        text += &format!("  export QUORATE_ENDPOINTS={}\n", endpoints.join(","));
        text += "  quorate create /hello world\n  quorate watch / --recursive\n  quorate cluster \
                 status\n";
        output.line(&text)
    }

    fn handle_exit(
        &mut self,
        globals: &Globals,
        id: usize,
        pid: u32,
        status: &io::Result<ExitStatus>,
    ) {
        let Some(member) =
            self.members.iter_mut().find(|member| member.id == id && member.pid == Some(pid))
        else {
            return;
        };
        member.pid = None;
        member.paused = false;
        let how = status.as_ref().map_or_else(ToString::to_string, ToString::to_string);
        globals
            .output()
            .remark(&format!("node {id} has exited ({how}); `restart {id}` starts it again"));
    }

    /// Runs one command of the prompt. Returns `false` for `quit`.
    async fn run_command(&mut self, globals: &Globals, line: &str) -> Outcome<bool> {
        let output = globals.output();
        let (command, argument) = line.split_once(' ').unwrap_or((line, ""));
        let known = argument
            .trim()
            .parse::<usize>()
            .ok()
            .filter(|id| (1..=self.members.len()).contains(id));

        match (command, known) {
            ("", _) => {}
            ("quit" | "exit" | "q", _) => return Ok(false),
            ("leader", _) => match self.status().await {
                Some(status) if status.leader != 0 => {
                    output.line(&format!("node {} leads, term {}", status.leader, status.term))?
                }
                Some(status) => output.line(&cluster::no_leader(&status))?,
                None => output.line("no node answers")?,
            },
            ("status", _) => match self.status().await {
                Some(status) => output.show(&cluster::member_table(&status.members))?,
                None => output.line("no node answers")?,
            },
            ("kill" | "pause" | "resume" | "restart", Some(id)) => {
                let member = &mut self.members[id - 1];
                match (command, member.pid) {
                    ("restart", pid) => {
                        if pid.is_some() {
                            self.kill_one(id).await;
                        }
                        self.members[id - 1] = self.spawn(id)?;
                        output.line(&format!("node {id} is starting"))?;
                    }
                    (_, None) => output.line(&format!(
                        "node {id} is not running; `restart {id}` starts it again"
                    ))?,
                    (command, Some(_)) => {
                        let signal = match command {
                            "kill" => Signal::KILL,
                            "pause" => Signal::STOP,
                            _ => Signal::CONT,
                        };
                        member.paused = command == "pause";
                        let _ = member.signals.send(signal);
                    }
                }
            }
            _ => output.line(&format!(
                "kill N, restart N, pause N, resume N (N from 1 to {}), leader, status, quit",
                self.members.len()
            ))?,
        }
        Ok(true)
    }

    /// Kills one node and waits until its ports are free.
    async fn kill_one(&mut self, id: usize) {
        let member = &mut self.members[id - 1];
        let _ = member.signals.send(Signal::KILL);
        // The task that waits for the process drops its receiver when the process has exited.
        member.signals.closed().await;
        member.pid = None;
    }

    async fn status(&self) -> Option<v1::StatusReply> {
        let mut best: Option<v1::StatusReply> = None;
        for member in self.members.iter().filter(|member| member.pid.is_some() && !member.paused) {
            let answer = async {
                let mut admin = admin::connect_to(
                    &admin::plain(),
                    &self.address(member.id, 0),
                    Duration::from_secs(2),
                )
                .await
                .ok()?;
                admin.status(v1::StatusRequest {}).await.ok()
            };

            if let Some(status) = answer.await.map(tonic::Response::into_inner) {
                if status.leader != 0 {
                    return Some(status);
                }
                best = Some(status);
            }
        }
        best
    }

    /// Stops all nodes. Drains them first, unless `at_once` is set or another interruption arrives.
    async fn stop_all(
        &mut self,
        stop: &mut Stop,
        exits: &mut mpsc::UnboundedReceiver<(usize, u32, io::Result<ExitStatus>)>,
        at_once: bool,
    ) {
        let signal_all = |members: &[Member], signal: Signal| {
            for member in members.iter().filter(|member| member.pid.is_some()) {
                let _ = member.signals.send(signal);
                // A paused process handles the signal only after it continues.
                let _ = member.signals.send(Signal::CONT);
            }
        };

        signal_all(&self.members, if at_once { Signal::KILL } else { Signal::TERM });
        let mut deadline =
            Instant::now() + Duration::from_millis(DRAIN_MS) + Duration::from_secs(2);
        let mut killed = at_once;

        while self.members.iter().any(|member| member.pid.is_some()) {
            let ended = tokio::select! {
                ended = timeout_at(deadline, exits.recv()) => ended.ok().flatten(),
                () = stop.wait(), if !killed => None,
            };
            match ended {
                Some((id, pid, _)) => self.forget(id, pid),
                // A process that survives SIGKILL hangs in the kernel, so waiting longer is
                // useless.
                None if killed => break,
                None => {
                    killed = true;
                    deadline = Instant::now() + Duration::from_secs(10);
                    signal_all(&self.members, Signal::KILL);
                }
            }
        }
    }

    fn forget(&mut self, id: usize, pid: u32) {
        for member in
            self.members.iter_mut().filter(|member| member.id == id && member.pid == Some(pid))
        {
            member.pid = None;
        }
    }
}

/// Waits for the signals that stop this process.
pub struct Stop {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hang_up: Option<tokio::signal::unix::Signal>,
}

impl Stop {
    /// Handles SIGINT, SIGTERM and SIGHUP from now on.
    ///
    /// Errors: Failed if the system refuses.
    pub fn new() -> Outcome<Self> {
        Ok(Self { hang_up: Some(signal(SignalKind::hangup())?), ..Self::without_hangup()? })
    }

    /// Handles only SIGINT and SIGTERM, for processes in which SIGHUP has another meaning.
    ///
    /// Errors: Failed if the system refuses.
    pub fn without_hangup() -> Outcome<Self> {
        let interrupt = signal(SignalKind::interrupt())?;
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { interrupt, terminate, hang_up: None })
    }

    /// Waits for the next of these signals.
    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(_) = async {
                match &mut self.hang_up {
                    Some(hang_up) => hang_up.recv().await,
                    None => std::future::pending().await,
                }
            } => {}
        }
    }
}

/// Reads lines from standard input.
fn read_commands() -> mpsc::UnboundedReceiver<String> {
    let (sender, lines) = mpsc::unbounded_channel();
    // A thread, because reading standard input blocks. It exits with the process.
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines() {
            let Ok(line) = line else { break };
            if sender.send(line).is_err() {
                break;
            }
        }
    });
    lines
}

fn prompt() {
    print!("quorate dev> ");
    let _ = io::stdout().flush();
}

/// Returns the next line, or `None` at the end of the input. If no commands are read, it never
/// returns.
async fn next_line(lines: &mut Option<mpsc::UnboundedReceiver<String>>) -> Option<String> {
    match lines {
        Some(lines) => lines.recv().await,
        None => std::future::pending().await,
    }
}

fn last_line(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    text.lines()
        .rev()
        .map(str::trim)
        .find(|line| !line.is_empty())
        .unwrap_or("without any output")
        .to_owned()
}
