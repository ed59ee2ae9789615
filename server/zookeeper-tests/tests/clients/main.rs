//! Tests the ZooKeeper port with real clients: kazoo with all its recipes, Curator with its own,
//! Debian's zkCli.sh with every command, the C client's `cli_mt`. Each runs against one server;
//! those that hold locks or ephemerals also against three, one of which is stopped meanwhile.
//!
//! The output of zkCli is compared with its output against a real ZooKeeper server. With
//! `QUORATE_JUDGE_ITSELF=1` a second real server replaces Quorate: if a test fails then, the test
//! itself is wrong.
//!
//! Not here: the wire protocol (`tests/differential`).

#[path = "../ours.rs"]
mod ours;
mod program;
mod servers;
mod zk_cli;

use std::{path::Path, process::Command, sync::Arc};

use libtest_mimic::{Arguments, Failed, Trial};
use quorate_zookeeper_tests::tools::Tools;

use crate::{program::Program, servers::Servers};

/// The checks that the kazoo program reports, besides `lose`.
const KAZOO: &[&str] = &[
    "basics",
    "one_shot_watches",
    "transactions",
    "identities",
    "lock",
    "read_and_write_lock",
    "semaphore",
    "election",
    "party",
    "barrier",
    "double_barrier",
    "counter",
    "queues",
    "partitioner",
    "data_watch",
    "children_watch",
    "tree_cache",
    "lease",
    "chroot",
    "session_end",
];

/// The checks that the Curator program reports, besides `lose`.
const CURATOR: &[&str] = &[
    "basics",
    "plain_client",
    "mutex",
    "semaphore_mutex",
    "multi_lock",
    "read_write_lock",
    "semaphore",
    "leader_latch",
    "leader_selector",
    "barriers",
    "shared",
    "atomic",
    "cache",
    "nodes",
    "persistent_watcher",
    "queues",
];

fn main() {
    let mut args = Arguments::from_args();
    // One after the other: Java needs both of two cores.
    args.test_threads = Some(1);
    let tools = if args.list { None } else { Tools::find(env!("CARGO_TARGET_TMPDIR")) };
    let here = tools.is_some();
    let tools = tools.map(Arc::new);
    let trial =
        |name: &'static str, nodes: usize, test: fn(&Tools, &mut Servers) -> Result<(), Failed>| {
            let tools = tools.clone();
            let run = move || {
                let tools = tools.ok_or("genuine ZooKeeper and its clients are missing")?;
                let mut servers = Servers::start(&tools, nodes)?;
                test(&tools, &mut servers)
            };
            Trial::test(name, run).with_ignored_flag(!here)
        };

    let mut trials = vec![
        trial("kazoo::one_node", 1, kazoo),
        trial("curator::one_node", 1, curator),
        trial("zk_cli::every_command", 1, zk_cli::every_command),
        trial("cli_mt::one_node", 1, cli_mt),
    ];
    if !servers::tests_reference() {
        trials.extend([
            trial("kazoo::three_nodes_one_lost", 3, kazoo_loses),
            trial("curator::three_nodes_one_lost", 3, curator_loses),
            trial("cli_mt::three_nodes_one_lost", 3, cli_mt_loses),
        ]);
    }

    libtest_mimic::run(&args, trials).exit();
}

fn source(name: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name)
}

fn kazoo(tools: &Tools, servers: &mut Servers) -> Result<(), Failed> {
    recipes(python(tools, servers), servers, KAZOO, false)
}

fn kazoo_loses(tools: &Tools, servers: &mut Servers) -> Result<(), Failed> {
    recipes(python(tools, servers), servers, KAZOO, true)
}

fn curator(tools: &Tools, servers: &mut Servers) -> Result<(), Failed> {
    recipes(java(tools, servers)?, servers, CURATOR, false)
}

fn curator_loses(tools: &Tools, servers: &mut Servers) -> Result<(), Failed> {
    recipes(java(tools, servers)?, servers, CURATOR, true)
}

fn python(tools: &Tools, servers: &Servers) -> Command {
    let mut command = tools.python();
    command.arg(source("kazoo_recipes.py")).arg(servers.hosts());
    command
}

fn java(tools: &Tools, servers: &Servers) -> Result<Command, Failed> {
    let classes = Path::new(env!("CARGO_TARGET_TMPDIR")).join("curator-classes");
    let mut compiler = Command::new("javac");
    compiler
        .args(["-nowarn", "-cp", &tools.class_path(), "-d"])
        .arg(&classes)
        .arg(source("CuratorRecipes.java"));
    let output = compiler.output()?;
    if !output.status.success() {
        return Err(format!("javac: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let mut command = tools.java(Some(&classes));
    command
        .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "CuratorRecipes"])
        .arg(servers.hosts());
    Ok(command)
}

/// Runs a program with recipes to its end; it has to report every check.
fn recipes(
    mut command: Command,
    servers: &mut Servers,
    checks: &[&str],
    lose: bool,
) -> Result<(), Failed> {
    if lose {
        command.arg("lose");
    }
    let mut program = Program::start(command)?;
    if lose {
        let line = program.line_with("attached ")?;
        let port =
            line.rsplit(' ').next().and_then(|port| port.parse().ok()).ok_or("it prints a port")?;
        servers.stop(port)?;
        program.send_line("gone")?;
        program.line_with("ok lose")?;
    }

    for check in checks {
        program.line_with(&format!("ok {check}"))?;
    }
    program.line_with("done")?;
    program.end()
}

/// Input for `cli_mt`, and the expected output after each line. It treats everything that it reads
/// at once as one command, so the next line is sent only after the expected output.
const CLI_MT: &[(&str, &str)] = &[
    ("create /cli", "[/cli]: rc = 0"),
    ("create +e /cli/e", "[/cli/e]: rc = 0"),
    ("create +s /cli/s", "name = /cli/s0000000001"),
    ("create2 +es /cli/n", "name = /cli/n0000000002"),
    ("create +c /cli/c", "[/cli/c]: rc = 0"),
    ("create +t=3600000 /cli/t", "[/cli/t]: rc = 0"),
    ("create /cli", "rc = -110"),
    ("set /cli two", "/cli: rc = 0"),
    ("get /cli", "value_len = 3"),
    ("aget /cli", "value_len = 3"),
    ("ls /cli", "s0000000001"),
    ("ls2 /cli", "ephemeralOwner = 0"),
    ("exists /cli", "Sending request"),
    ("exists /none", "Error -101 for /none"),
    ("wexists /cli/later", "Error -101 for /cli/later"),
    ("create /cli/later", "CREATED_EVENT"),
    ("sync /cli", "[/cli]: rc = 0"),
    ("addauth digest ann:secret", "digest succeeded"),
    ("config", "/zookeeper/config: rc = 0"),
    ("delete /cli", "rc = -111"),
    ("delete /cli/later", "/cli/later: rc = 0"),
    ("delete /cli/none", "rc = -101"),
];

fn typed(program: &mut Program, commands: &[(&str, &str)]) -> Result<(), Failed> {
    for (command, answer) in commands {
        program.send_line(command)?;
        program
            .line_with(answer)
            .map_err(|error| format!("`{command}`: {}", error.message().unwrap_or_default()))?;
    }
    Ok(())
}

fn cli_mt_program(tools: &Tools, servers: &Servers) -> Result<(Program, u16), Failed> {
    let mut command = tools.cli_mt();
    command.args(["-d", "-h", &servers.hosts()]);
    let mut program = Program::start(command)?;
    let line = program.line_with("session establishment complete on server ")?;
    let place = line.split("on server ").nth(1).and_then(|rest| rest.split([',', ' ']).next());
    let port = place.and_then(|place| place.rsplit(':').next()?.parse().ok());
    let port = port.ok_or_else(|| format!("a port in `{line}`"))?;
    Ok((program, port))
}

fn cli_mt(tools: &Tools, servers: &mut Servers) -> Result<(), Failed> {
    let (mut program, _) = cli_mt_program(tools, servers)?;
    typed(&mut program, CLI_MT)?;
    program.send_line("quit")?;
    program.end()
}

fn cli_mt_loses(tools: &Tools, servers: &mut Servers) -> Result<(), Failed> {
    let (mut program, port) = cli_mt_program(tools, servers)?;
    typed(&mut program, CLI_MT)?;
    servers.stop(port)?;
    program.line_with("session establishment complete on server ")?;
    // The ephemeral znode and its session still exist after their server has stopped. While the
    // others elect a leader, a connection may be lost once more (-4): repeat the request.
    let mut answer = String::new();
    while !answer.contains("rc = 0") {
        if !answer.is_empty() && !answer.contains("rc = -4") {
            return Err(format!("`get /cli/e`: {answer}").into());
        }
        program.send_line("get /cli/e")?;
        answer = program.line_with("/cli/e: rc = ")?;
    }
    typed(&mut program, &[("delete /cli/e", "/cli/e: rc = 0"), ("create /cli/after", "rc = 0")])?;
    program.send_line("quit")?;
    program.end()
}
