//! Finds the real ZooKeeper server and the real clients, which `cargo xtask tools` installs.
//!
//! Not here: downloading (xtask/src/zookeeper.rs).

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The directory in which `cargo xtask tools` installs them.
const HOME: &str = "zookeeper-3.9-1";

/// The installed tools.
#[derive(Clone, Debug)]
pub struct Tools {
    home: PathBuf,
}

impl Tools {
    /// Finds the tools. If they are missing, returns `None` and prints the reason on stderr; in CI
    /// it panics instead, because no test may be skipped.
    ///
    /// `scratch` is cargo's folder for tests' files (`env!("CARGO_TARGET_TMPDIR")`), beside
    /// the folder of the tools.
    pub fn find(scratch: &str) -> Option<Self> {
        let home =
            Path::new(scratch).parent().unwrap_or(Path::new("target")).join("tools").join(HOME);
        if home.join("packages.txt").is_file() {
            return Some(Self { home });
        }
        let why =
            format!("{} is missing: run `cargo xtask tools`, which installs it", home.display());
        assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true" || ci == "1"), "{why}");
        eprintln!("not run: {why}");
        None
    }

    /// Returns Java's class path: the server, its client, Curator, and their dependencies.
    pub fn class_path(&self) -> String {
        self.home.join("jars").join("*").display().to_string()
    }

    /// Returns a `java` command with this class path and `also`, with options for little memory and
    /// a fast start on two cores.
    pub fn java(&self, also: Option<&Path>) -> Command {
        let mut path = self.class_path();
        if let Some(also) = also {
            path = format!("{}:{path}", also.display());
        }
        let mut java = Command::new("java");
        java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp"]).arg(path);
        java.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
        java
    }

    /// Returns the path of Debian's zkCli.sh.
    pub fn zk_cli(&self) -> PathBuf {
        self.home.join("usr/share/zookeeper/bin/zkCli.sh")
    }

    /// Returns the command of the C client's command line, with its library.
    pub fn cli_mt(&self) -> Command {
        let mut command = Command::new(self.home.join("usr/lib/zookeeper/bin/cli_mt"));
        let libraries: Vec<_> =
            std::fs::read_dir(self.home.join("usr/lib")).into_iter().flatten().flatten().collect();
        let folder = libraries
            .iter()
            .map(std::fs::DirEntry::path)
            .find(|path| path.join("libzookeeper_mt.so.2").exists());
        command.env("LD_LIBRARY_PATH", folder.unwrap_or_default());
        command
    }

    /// Returns a Python command with kazoo.
    pub fn python(&self) -> Command {
        Command::new(self.home.join("python/bin/python"))
    }
}
