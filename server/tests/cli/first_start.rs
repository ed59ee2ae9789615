//! Tests what a new user meets first: the README's commands, the cache that makes a new cluster
//! quick, and the notes of an unoptimised build.

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io::{BufRead, BufReader, Write},
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use quorate_server::standard::STANDARD;
use serde_json::Value;

use crate::{
    dev::{BINARY, quorate},
    support::wait,
};

const README: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md"));

/// The addresses of `quorate dev` in the README. The tests use random ports instead.
const README_ENDPOINTS: &str = "127.0.0.1:2281,127.0.0.1:2282,127.0.0.1:2283";

/// A process that is killed when the test ends for any reason.
struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A new cluster of `quorate dev`, with its prompt.
struct NewCluster {
    process: KilledOnDrop,
    endpoints: String,
    /// The cluster's temporary folder, which is inside `scratch`.
    data: PathBuf,
    scratch: tempfile::TempDir,
}

impl NewCluster {
    fn start(configure: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        let scratch = tempfile::tempdir().expect("a folder");
        let mut command = Command::new(BINARY);
        command
            .args(["dev", "--random-ports", "--commands", "-o", "json"])
            .env("TMPDIR", scratch.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(File::create(scratch.path().join("stderr")).expect("a file"));
        let mut process = KilledOnDrop(configure(&mut command).spawn().expect("dev starts"));

        let mut line = String::new();
        BufReader::new(process.0.stdout.as_mut().expect("piped"))
            .read_line(&mut line)
            .expect("a line");
        let ready: Value = serde_json::from_str(&line).unwrap_or_else(|error| {
            panic!("{error}: {line:?}; {}", read(&scratch.path().join("stderr")))
        });
        let endpoints =
            ready["endpoints"].as_array().expect("a list").iter().filter_map(Value::as_str);
        let data = ready["data"].as_str().expect("a path").into();

        Self { process, endpoints: endpoints.collect::<Vec<_>>().join(","), data, scratch }
    }

    /// Returns what `dev` has written to standard error.
    fn remarks(&self) -> String {
        read(&self.scratch.path().join("stderr"))
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let output = quorate(&self.endpoints, &[arguments, &["-o", "json"]].concat());
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        serde_json::from_slice(&output.stdout).expect("JSON")
    }
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).expect("a text file")
}

/// Returns the inode of each file. A recipe that is compiled again gets a new file.
fn inodes(folder: &Path) -> BTreeMap<PathBuf, u64> {
    let entries =
        fs::read_dir(folder).expect("the folder exists").map(|entry| entry.expect("an entry"));
    entries.map(|entry| (entry.path(), entry.metadata().expect("a file").ino())).collect()
}

#[test]
fn only_the_first_cluster_of_a_user_compiles_the_standard_recipes() {
    let home = tempfile::tempdir().expect("a folder");
    let cache = home.path().join(".cache/quorate/recipes");
    drop(NewCluster::start(|command| {
        command
            .env("HOME", home.path())
            .env_remove("XDG_CACHE_HOME")
            .env_remove("QUORATE_CACHE_DIR")
    }));
    let compiled = inodes(&cache);
    assert_eq!(compiled.len(), STANDARD.len(), "{compiled:?}");

    // Marks the files as unused, and keeps their inodes from being given to new files.
    let kept: Vec<File> = compiled.keys().map(|file| File::open(file).expect("a file")).collect();
    for file in &kept {
        file.set_modified(std::time::UNIX_EPOCH).expect("it is ours");
    }

    // The same folder, by the other variable.
    let second = NewCluster::start(|command| {
        command
            .env("XDG_CACHE_HOME", home.path().join(".cache"))
            .env_remove("HOME")
            .env_remove("QUORATE_CACHE_DIR")
    });
    assert_eq!(inodes(&cache), compiled, "nothing was compiled");
    assert!(
        kept.iter().all(|file| file.metadata().is_ok_and(|now| now.mtime() > 0)),
        "each file was loaded"
    );
    assert!(second.remarks().starts_with("Starting 3 node(s)."), "{}", second.remarks());
    assert!(!read(&second.data.join("node-1.log")).contains("not optimised"));

    // "Ready" includes the recipes. Unlike a lock, the list doesn't wait for them.
    let listed =
        String::from_utf8(quorate(&second.endpoints, &["recipe", "list"]).stdout).expect("UTF-8");
    assert!(STANDARD.iter().all(|(name, _)| listed.contains(name)), "{listed}");
}

#[test]
fn a_cluster_starts_without_a_usable_cache_and_says_why() {
    let open_to_all = tempfile::tempdir().expect("a folder");
    fs::set_permissions(open_to_all.path(), Permissions::from_mode(0o777)).expect("it is ours");

    for (folder, reason) in
        [(open_to_all.path(), "other users can write"), (Path::new(""), "HOME is not set")]
    {
        let cluster = NewCluster::start(|command| {
            command
                .env("QUORATE_CACHE_DIR", folder)
                .env_remove("HOME")
                .env_remove("XDG_CACHE_HOME");
            command.env("QUORATE_RECIPES__STANDARD", "false").args(["--nodes", "1"])
        });
        let remarks = cluster.remarks();
        assert!(remarks.contains(reason) && remarks.contains("QUORATE_CACHE_DIR"), "{remarks}");
    }
}

#[test]
fn a_temporary_node_preallocates_only_small_files() {
    let cluster = NewCluster::start(|command| {
        command.env("QUORATE_RECIPES__STANDARD", "false").args(["--nodes", "1"])
    });

    let files = inodes(&cluster.data.join("node-1/log"))
        .into_keys()
        .chain([cluster.data.join("node-1/reserve")]);
    let largest = files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).max();
    assert_eq!(largest, Some(8 << 20));
}

#[test]
fn serve_and_bench_say_whether_their_build_is_unoptimised() {
    let folder = tempfile::tempdir().expect("a folder");
    let log = folder.path().join("log");
    let mut serve = Command::new(BINARY);
    serve.args(["serve", "--data"]).arg(folder.path().join("data"));
    for key in ["client", "peer", "zookeeper", "http"] {
        serve.args(["--set", &format!("listen.{key}=127.0.0.1:0")]);
    }
    let _node = KilledOnDrop(
        serve.stderr(File::create(&log).expect("a file")).spawn().expect("a node starts"),
    );

    wait("the node serves", || read(&log).contains("belongs to no cluster yet"));
    assert_eq!(
        read(&log).contains("cargo build --release"),
        cfg!(debug_assertions),
        "{}",
        read(&log)
    );

    // These arguments are refused before anything is connected.
    let bench = quorate("127.0.0.1:1", &["bench", "hold"]);
    assert_eq!(
        String::from_utf8_lossy(&bench.stderr).contains("--profile dist"),
        cfg!(debug_assertions)
    );
}

/// Returns the README's blocks of shell commands.
fn readme_blocks() -> Vec<&'static str> {
    README
        .split("```sh\n")
        .skip(1)
        .map(|rest| rest.split_once("```").expect("the block ends").0)
        .collect()
}

#[test]
fn the_readmes_tour_works_while_the_leader_is_killed() {
    let [start, lock, test, look_around, watch, back_up] = readme_blocks()[..] else {
        panic!("the README has other blocks of commands than this test knows");
    };
    assert_eq!([start, test], ["cargo run --bin quorate -- dev\n", "cargo xtask test\n"]);

    // What the tour needs of a clone after the first command.
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let clone = tempfile::tempdir().expect("a folder");
    let copied =
        Command::new("cp").arg("-R").arg(repository.join("docs")).arg(clone.path()).status();
    assert!(copied.expect("cp runs").success());
    fs::create_dir_all(clone.path().join("target/debug")).expect("a folder");
    symlink(BINARY, clone.path().join("target/debug/quorate")).expect("a link");

    let mut cluster = NewCluster::start(|command| command);
    let (exports, lock) =
        lock.split_at(lock.find("quorate lock").expect("a lock follows the exports"));
    assert!(exports.contains(README_ENDPOINTS), "{exports}");
    let exports = exports.replace(README_ENDPOINTS, &cluster.endpoints);
    let terminal = |commands: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{exports}{commands}")]).current_dir(clone.path());
        shell.env_clear().env("PATH", "/usr/bin:/bin").stdin(Stdio::null());
        shell
    };
    let run = |commands: &str| {
        let output = terminal(commands).output().expect("a shell runs");
        assert!(output.status.success(), "{commands}{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };

    let report = run(lock);
    let token = report.trim().strip_prefix("writing the report with token ");
    assert!(token.is_some_and(|token| token.parse::<u64>().is_ok()), "{report}");
    assert!(run(look_around).contains(read(&repository.join("docs/concepts.md")).trim()));

    let events = clone.path().join("events");
    let watching =
        terminal(&format!("exec {watch}")).stdout(File::create(&events).expect("a file")).spawn();
    let _watch = KilledOnDrop(watching.expect("a shell runs"));
    wait("the watch has begun", || {
        run("quorate create /probe; quorate rm /probe");
        read(&events).contains("/probe")
    });

    let leader = cluster.json(&["cluster", "status"])["leader"].clone();
    writeln!(cluster.process.0.stdin.as_mut().expect("piped"), "kill {leader}")
        .expect("the prompt reads");
    let exited = format!("node {leader} has exited");
    wait("the leader is killed", || cluster.remarks().contains(&exited));

    run(back_up);
    wait("the watch continues", || read(&events).contains("/hello"));
    assert_ne!(cluster.json(&["cluster", "status"])["leader"], leader);
}
