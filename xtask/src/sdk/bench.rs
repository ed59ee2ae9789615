//! `cargo xtask sdk-bench`: the Python and Node SDKs beside the Rust client and the usual clients
//! of both languages.
//!
//! One node each of Quorate, ZooKeeper and etcd runs on loopback. In every round all clients are
//! measured, one at a time, and each figure is the best of three. Every other round has the reverse
//! order, because the speed of a machine changes by the minute. Figures are compared within a
//! round, and the tables have the medians of the rounds. The first round isn't counted, because a
//! JVM that has just started is slow.
//!
//! A read is answered by the node itself, in etcd's words "serializable". Every server syncs a
//! write to the disk before it answers.
//!
//! Not here: the loads (`sdk-python/bench.py`, `sdk-node/bench.js` and the folders `benches` beside
//! them), clusters of several nodes (`cargo xtask peers`), and other systems than Debian, whose
//! packages the servers are.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use crate::{etcd, step, zookeeper};

/// How long a server may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How many times as fast as the usual clients the SDKs should be.
const TARGET: f64 = 3.0;

/// The package etcd3 and its checksum on PyPI. It has no wheel, so it is installed after those of
/// `requirements.txt`.
const ETCD3: &str = "etcd3==0.12.0 --hash=sha256:89a704cb389bf0a010a1fa050ce19342d23bf6371ebda1c21cfe8ff3ed488726\n";

/// What is measured: the names in the programs' output, and those in the tables.
const CALLS: [(&str, &str); 4] = [
    ("get", "`get`, one after another"),
    ("set", "`set`, one after another"),
    ("get_64", "`get`, 64 at once"),
    ("set_64", "`set`, 64 at once"),
];

/// Microseconds per call, in the order of [`CALLS`].
type Times = [f64; CALLS.len()];

/// The results of every client, round by round.
type Results = BTreeMap<Client, Vec<Times>>;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Rounds that are counted; each has all clients and takes two minutes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// Use the release builds in this folder (`quorate`, `libsdk_python.so`, `libsdk_node.so`)
    /// instead of making them.
    #[arg(long, value_name = "FOLDER")]
    built: Option<PathBuf>,
}

/// The measured clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    Rust,
    Python,
    Node,
    Kazoo,
    PythonEtcd3,
    NodeEtcd3,
}

impl Client {
    const ALL: [Self; 6] =
        [Self::Rust, Self::Python, Self::Node, Self::Kazoo, Self::PythonEtcd3, Self::NodeEtcd3];

    /// The SDKs, each with a usual client of its language.
    const COMPARED: [(Self, Self); 3] = [
        (Self::Python, Self::Kazoo),
        (Self::Python, Self::PythonEtcd3),
        (Self::Node, Self::NodeEtcd3),
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Rust => "Rust",
            Self::Python => "Python",
            Self::Node => "Node",
            Self::Kazoo => "kazoo",
            Self::PythonEtcd3 => "etcd3 for Python",
            Self::NodeEtcd3 => "etcd3 for Node",
        }
    }
}

/// A server with one node, which is killed when this value is dropped.
struct Server {
    process: Child,
    /// HOST:PORT for clients.
    address: String,
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have exited by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Everything that the measured programs need.
struct Setup {
    /// The release build of the server, which also measures the Rust client.
    quorate_binary: PathBuf,
    /// Copies of the SDKs with their release builds.
    sdks: PathBuf,
    python: PathBuf,
    node_modules: PathBuf,
    quorate: Server,
    zookeeper: Server,
    etcd: Server,
}

/// Measures all clients and prints the tables.
pub(crate) fn run(args: &Args) -> Result<()> {
    ensure!(
        step::has("node") && step::has("npm"),
        "`node` or `npm` is missing: the Node SDK is measured, too"
    );
    zookeeper::install()?;
    let etcd = etcd::install()?;
    let python = install_python_clients()?;
    let node_modules = install_node_clients()?;
    let built = args.built.clone().map_or_else(build, |folder| Ok(folder.canonicalize()?))?;

    let home = step::target().join("sdk-bench");
    if home.exists() {
        fs::remove_dir_all(&home)?;
    }
    fs::create_dir_all(&home)?;
    let quorate_binary = built.join("quorate");
    let setup = Setup {
        sdks: copy_sdks(&built, &home)?,
        quorate: start_quorate(&quorate_binary, &home)?,
        zookeeper: start_zookeeper(&home)?,
        etcd: start_etcd(&etcd, &home)?,
        quorate_binary,
        python,
        node_modules,
    };

    let mut log = fs::File::create(home.join("results.jsonl"))?;
    let mut results = Results::new();
    for round in 0..=args.rounds {
        let mut clients = Client::ALL;
        if round % 2 == 1 {
            clients.reverse();
        }
        for client in clients {
            let times =
                setup.best(client).with_context(|| format!("can't measure {}", client.name()))?;
            let line = json!({"round": round, "client": client.name(), "microseconds": times});
            println!("{line}");
            writeln!(log, "{line}")?;
            if round > 0 {
                results.entry(client).or_default().push(times);
            }
        }
    }
    print!("\n{}", tables(&results));
    Ok(())
}

impl Setup {
    /// Returns the best of three measurements for each call.
    fn best(&self, client: Client) -> Result<Times> {
        let mut best = self.measure(client)?;
        // The programs in Python measure three times themselves.
        let more =
            if matches!(client, Client::Rust | Client::Node | Client::NodeEtcd3) { 2 } else { 0 };
        for _ in 0..more {
            for (best, time) in best.iter_mut().zip(self.measure(client)?) {
                *best = best.min(time);
            }
        }
        Ok(best)
    }

    fn measure(&self, client: Client) -> Result<Times> {
        let python = step::root().join("sdk-python");
        let node = step::root().join("sdk-node");
        let (program, script, server) = match client {
            Client::Rust => return self.measure_rust(),
            Client::Python => (self.python.as_path(), python.join("bench.py"), &self.quorate),
            Client::Node => (Path::new("node"), self.sdks.join("node/bench.js"), &self.quorate),
            Client::Kazoo => {
                (self.python.as_path(), python.join("benches/zookeeper.py"), &self.zookeeper)
            }
            Client::PythonEtcd3 => {
                (self.python.as_path(), python.join("benches/etcd.py"), &self.etcd)
            }
            Client::NodeEtcd3 => (Path::new("node"), node.join("benches/etcd.js"), &self.etcd),
        };

        let mut command = Command::new(program);
        command.arg(script).arg(&server.address);
        command.env("PYTHONPATH", self.sdks.join("python")).env("PYTHONDONTWRITEBYTECODE", "1");
        command.env("NODE_PATH", &self.node_modules);
        let result = json_output(command)?;

        let mut times = Times::default();
        for (time, (name, _)) in times.iter_mut().zip(CALLS) {
            *time = result[name].as_f64().with_context(|| format!("no {name} in {result}"))?;
        }
        Ok(times)
    }

    /// Measures the Rust client with `quorate bench`: the median one after another, and the mean
    /// with 64 at once.
    fn measure_rust(&self) -> Result<Times> {
        let measure = |load: &str, at_once: &str, figure: &str| -> Result<f64> {
            let mut bench = Command::new(&self.quorate_binary);
            bench.arg("bench").args(load.split(' ')).args([
                "--clients",
                "1",
                "--outstanding",
                at_once,
            ]);
            bench.args(["--seconds", "1", "--output", "json", "--target", &self.quorate.address]);
            bench.arg("--dir").arg(step::target());
            let result = json_output(bench)?;
            ensure!(result["failed"] == 0, "calls have failed: {result}");
            result[figure].as_f64().with_context(|| format!("no {figure} in {result}"))
        };

        Ok([
            measure("get --local", "1", "p50_us")?,
            measure("put", "1", "p50_us")?,
            1e6 / measure("get --local", "64", "ops_per_second")?,
            1e6 / measure("put", "64", "ops_per_second")?,
        ])
    }
}

/// Runs a program that prints one line of JSON.
fn json_output(mut command: Command) -> Result<Value> {
    let command_line = step::show(&command);
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("can't start `{command_line}`"))?;
    ensure!(output.status.success(), "`{command_line}` failed: {}", output.status);
    serde_json::from_slice(&output.stdout)
        .with_context(|| format!("`{command_line}` printed no JSON"))
}

/// Returns the results as Markdown, for `docs/performance-clients.md`, and what misses the target.
fn tables(results: &Results) -> String {
    let times = |client: Client, call: usize| results[&client].iter().map(move |times| times[call]);
    let compared = |left: Client, right: Client, call: usize, compare: fn(f64, f64) -> f64| {
        median(
            times(left, call)
                .zip(times(right, call))
                .map(|(left, right)| compare(left, right))
                .collect(),
        )
    };

    let names = Client::ALL.map(Client::name).join(" | ");
    let mut text =
        format!("| microseconds per call | {names} |\n|---|{}\n", "--:|".repeat(Client::ALL.len()));
    for (call, (_, name)) in CALLS.iter().enumerate() {
        let medians =
            Client::ALL.map(|client| format!("{:.0}", median(times(client, call).collect())));
        text += &format!("| {name} | {} |\n", medians.join(" | "));
    }

    let pairs = Client::COMPARED
        .map(|(sdk, usual)| format!("{} to {}", sdk.name(), usual.name()))
        .join(" | ");
    text += &format!(
        "\n| | Python over Rust, us | Node over Rust, us | {pairs} |\n|---|--:|--:|--:|--:|--:|\n"
    );
    let mut missed = String::new();
    for (call, (_, name)) in CALLS.iter().enumerate() {
        text += &format!("| {name} |");
        for sdk in [Client::Python, Client::Node] {
            text +=
                &format!(" {:+.0} |", compared(sdk, Client::Rust, call, |sdk, rust| sdk - rust));
        }
        for (sdk, usual) in Client::COMPARED {
            let ratio = compared(sdk, usual, call, |sdk, usual| usual / sdk);
            let verdict = if ratio < TARGET { " **missed**" } else { "" };
            text += &format!(" {ratio:.2}x{verdict} |");
            if ratio < TARGET {
                missed += &format!(
                    "- {name}: {} is {ratio:.2}x as fast as {}\n",
                    sdk.name(),
                    usual.name()
                );
            }
        }
        text += "\n";
    }
    text += &if missed.is_empty() {
        format!("\nThe SDKs are at least {TARGET}x as fast as the usual clients.\n")
    } else {
        format!("\nThe target of {TARGET}x is missed:\n{missed}")
    };
    text
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    let middle = figures.len() / 2;
    if figures.len() % 2 == 1 {
        figures[middle]
    } else {
        f64::midpoint(figures[middle - 1], figures[middle])
    }
}

/// Builds the server and the native parts of the SDKs as they are released, and returns the folder
/// that has them.
fn build() -> Result<PathBuf> {
    let packages =
        ["--package", "quorate-server", "--package", "sdk-python", "--package", "sdk-node"];
    let mut build = step::cargo_command(&["build", "--locked", "--profile", "dist"]);
    build.args(packages);
    step::run(build)?;
    Ok(step::target().join("dist"))
}

/// Copies the SDKs into `home` and adds their release builds. Those in the checkout are for its
/// tests.
fn copy_sdks(built: &Path, home: &Path) -> Result<PathBuf> {
    let sdks = home.join("sdks");
    let root = step::root();
    let python = sdks.join("python");
    let node = sdks.join("node");
    fs::create_dir_all(&python)?;
    fs::create_dir_all(&node)?;

    let mut copy = Command::new("cp");
    copy.arg("-R").arg(root.join("sdk-python/python/quorate")).arg(&python);
    step::run(copy)?;
    let mut copy = Command::new("cp");
    copy.arg("-R")
        .args(
            ["index.js", "lib", "bench.js", "benches"].map(|name| root.join("sdk-node").join(name)),
        )
        .arg(&node);
    step::run(copy)?;

    fs::copy(built.join("libsdk_python.so"), python.join("quorate/_native.abi3.so"))?;
    fs::copy(built.join("libsdk_node.so"), node.join("quorate.node"))?;
    Ok(sdks)
}

/// Installs kazoo and etcd3 into an environment of their own, and returns its Python.
fn install_python_clients() -> Result<PathBuf> {
    let home = step::target().join("tools/python-bench-1");
    let wanted = step::root().join("sdk-python/benches/requirements.txt");
    let python = home.join("bin/python");
    let installed = home.join("installed.txt");
    let requirements = fs::read_to_string(&wanted)? + ETCD3;
    if fs::read_to_string(&installed).is_ok_and(|present| present == requirements) {
        return Ok(python);
    }

    println!("installing kazoo and etcd3 for Python into {}", home.display());
    let mut venv = Command::new("python3");
    venv.args(["-m", "venv", "--clear"]).arg(&home);
    step::run(venv)?;

    let etcd3 = home.join("etcd3.txt");
    fs::write(&etcd3, ETCD3)?;
    // etcd3 is built with the setuptools that are among the others.
    for (file, kind) in [(&wanted, "--only-binary=:all:"), (&etcd3, "--no-build-isolation")] {
        let mut install = Command::new(&python);
        install.args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
            "--no-input",
            "--no-deps",
        ]);
        install.args(["--require-hashes", kind, "-r"]).arg(file);
        step::run(install)
            .context("can't install the usual clients for Python; pip needs PyPI once")?;
    }
    fs::write(installed, requirements)?;
    Ok(python)
}

/// Installs etcd3 for Node, and returns the folder of its modules.
fn install_node_clients() -> Result<PathBuf> {
    let home = step::target().join("tools/node-bench-1");
    let wanted = step::root().join("sdk-node/benches");
    let modules = home.join("node_modules");
    let lock = fs::read(wanted.join("package-lock.json"))?;
    // npm writes this file at the end of an installation.
    let installed = modules.join(".package-lock.json").is_file();
    if installed && fs::read(home.join("package-lock.json")).is_ok_and(|present| present == lock) {
        return Ok(modules);
    }

    println!("installing etcd3 for Node into {}", home.display());
    fs::create_dir_all(&home)?;
    fs::copy(wanted.join("package.json"), home.join("package.json"))?;
    fs::write(home.join("package-lock.json"), lock)?;

    let mut install = Command::new("npm");
    install
        .args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"])
        .current_dir(&home);
    step::run(install).context("can't install etcd3 for Node; npm needs its registry once")?;
    Ok(modules)
}

fn start_quorate(program: &Path, home: &Path) -> Result<Server> {
    let mut command = Command::new(program);
    command
        .args(["dev", "--nodes", "1", "--random-ports", "--output", "json", "--data"])
        .arg(home.join("quorate"));
    let log = fs::File::create(home.join("quorate.log"))?;
    let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn();
    let mut server =
        Server { process: process.context("can't start Quorate")?, address: String::new() };
    // The first line is printed when the node is ready.
    let mut line = String::new();
    BufReader::new(server.process.stdout.take().context("no output")?).read_line(&mut line)?;
    let ready: Value =
        serde_json::from_str(&line).with_context(|| format!("`quorate dev` printed {line:?}"))?;
    server.address = ready["endpoints"][0].as_str().context("no endpoint")?.to_owned();
    Ok(server)
}

fn start_zookeeper(home: &Path) -> Result<Server> {
    let data = home.join("zookeeper");
    let address = free_address()?;
    fs::create_dir_all(&data)?;
    let (host, port) = address.split_once(':').context("no port")?;
    let config = format!(
        "tickTime=2000\ndataDir={}\nclientPort={port}\nclientPortAddress={host}\nadmin.enableServer=false\n",
        data.display()
    );
    fs::write(data.join("zoo.cfg"), config)?;
    let mut command = Command::new("java");
    command
        .args(["-Xmx2g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"])
        .arg(zookeeper::class_path());
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(data.join("zoo.cfg"));
    start(command, address, &home.join("zookeeper.log"))
}

fn start_etcd(program: &Path, home: &Path) -> Result<Server> {
    let address = free_address()?;
    let command = etcd::command(program, &home.join("etcd"), &address, &[free_address()?], 0);
    start(command, address, &home.join("etcd.log"))
}

/// Returns an address on loopback whose port is free.
fn free_address() -> Result<String> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// Starts a server and waits until it accepts connections.
fn start(mut command: Command, address: String, log: &Path) -> Result<Server> {
    let output = fs::File::create(log)?;
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    let process =
        command.spawn().with_context(|| format!("can't start `{}`", step::show(&command)))?;
    let mut server = Server { process, address };
    let deadline = Instant::now() + START_TIMEOUT;
    while TcpStream::connect(&server.address).is_err() {
        if server.process.try_wait()?.is_some() || Instant::now() > deadline {
            bail!("the server on {} doesn't start; its log is {}", server.address, log.display());
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_compared_within_a_round_and_misses_are_named() {
        let rounds = |times: [f64; 3]| times.map(|time| [time; CALLS.len()]).to_vec();
        let results = Results::from([
            (Client::Rust, rounds([10.0, 20.0, 30.0])),
            (Client::Python, rounds([100.0, 200.0, 300.0])),
            (Client::Node, rounds([100.0, 200.0, 300.0])),
            (Client::Kazoo, rounds([400.0, 800.0, 900.0])),
            (Client::PythonEtcd3, rounds([290.0, 580.0, 900.0])),
            (Client::NodeEtcd3, rounds([300.0, 600.0, 900.0])),
        ]);

        let text = tables(&results);
        assert!(
            text.contains("| `get`, one after another | 20 | 200 | 200 | 800 | 580 | 600 |\n"),
            "{text}"
        );
        assert!(
            text.contains(
                "| `get`, 64 at once | +180 | +180 | 4.00x | 2.90x **missed** | 3.00x |\n"
            ),
            "{text}"
        );
        assert!(text.contains(
            "missed:\n- `get`, one after another: Python is 2.90x as fast as etcd3 for Python\n"
        ));
    }
}
