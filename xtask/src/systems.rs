//! `cargo xtask systems`: installs programs that were made for etcd into `target/tools`, and runs
//! them on three nodes. It takes too long for CI.
//!
//! Not here: what is done with them (the Go module `tests/systems`).

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::{
    debian, etcd_api, step,
    verify::{Report, run_tests},
};

/// Arguments of `cargo xtask systems`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run only these systems. By default all run, except `compare`.
    #[arg(value_enum)]
    names: Vec<System>,
    /// Use this binary of Quorate instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum System {
    /// etcdctl 3.7, and that of Debian.
    Etcdctl,
    /// CoreDNS with its plugin for etcd.
    Coredns,
    /// Patroni with PostgreSQL, which must be installed from Debian's package.
    Patroni,
    /// Kubernetes' own tests of its storage layer.
    Storage,
    /// A control plane with TLS, through a rolling restart and a restore.
    Kubernetes,
    /// A control plane that moves from etcd to Quorate and back.
    Migration,
    /// A control plane and ZooKeeper's clients while the key space is full.
    Full,
    /// Measures a control plane on Quorate and on etcd. It needs an optimised `--binary`.
    Compare,
}

impl System {
    /// Returns the package and the name of the system's test.
    fn test(self) -> (&'static str, &'static str) {
        match self {
            Self::Etcdctl => (".", "TestEtcdctl"),
            Self::Coredns => (".", "TestCoreDNS"),
            Self::Patroni => (".", "TestPatroni"),
            Self::Storage => ("./storage", "TestStorage"),
            Self::Kubernetes => (".", "TestKubernetesWithTLS"),
            Self::Migration => (".", "TestKubernetesMovesFromEtcdAndBack"),
            Self::Full => (".", "TestKubernetesAndZooKeeperWithAFullKeySpace"),
            Self::Compare => (".", "TestKubernetesIsMeasuredOnQuorateAndEtcd"),
        }
    }

    /// Installs the system, and returns the variables by which its test finds the programs.
    fn install(self) -> Result<Vec<(&'static str, PathBuf)>> {
        Ok(match self {
            Self::Etcdctl => [etcd_tools()?, vec![("DEBIAN_ETCDCTL", debian_etcdctl()?)]].concat(),
            Self::Coredns => {
                vec![("COREDNS", conda("coredns", &["coredns=1.8.4"])?.join("coredns"))]
            }
            Self::Patroni => vec![("POSTGRESQL_BIN", postgresql()?), ("PATRONI_HOME", patroni()?)],
            Self::Storage => Vec::new(),
            Self::Kubernetes | Self::Full | Self::Compare => kubernetes()?,
            Self::Migration => [kubernetes()?, etcd_tools()?].concat(),
        })
    }
}

/// Runs the systems that were named, or all that check something, also after a failure.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut systems = args.names.clone();
    if systems.is_empty() {
        systems.extend(System::value_variants().iter().filter(|it| **it != System::Compare));
    }

    let mut report = Report::default();
    let mut result = Ok(());
    for system in systems {
        let outcome = run_system(system, args.binary.as_deref(), &mut report);
        if let Err(why) = &outcome {
            println!("{system:?}: {why:#}");
        }
        result = result.and(outcome);
    }

    print!("{report}");
    result
}

fn run_system(system: System, binary: Option<&Path>, report: &mut Report) -> Result<()> {
    let (package, name) = system.test();
    let mut test = etcd_api::go_test("tests/systems");
    test.arg(format!("-run=^{name}$")).arg(package).envs(system.install()?);
    etcd_api::provide_servers(&mut test, binary)?;
    run_tests(&format!("{system:?}"), test, report)
}

fn home(name: &str) -> PathBuf {
    step::target().join("tools").join(name)
}

fn etcd_tools() -> Result<Vec<(&'static str, PathBuf)>> {
    let folder = etcd_api::build("tool")?;
    Ok(vec![("ETCDCTL", folder.join("etcdctl")), ("ETCDUTL", folder.join("etcdutl"))])
}

fn debian_etcdctl() -> Result<PathBuf> {
    let home = home("etcdctl-1");
    let unpack = |root: &Path| debian::unpack(&home, root, &["etcd-client"]);
    Ok(debian::install(&home, "etcdctl", unpack)?.join("usr/bin/etcdctl"))
}

fn kubernetes() -> Result<Vec<(&'static str, PathBuf)>> {
    let packages = ["kubernetes-server=1.34", "kubernetes-client=1.34"];
    Ok(vec![("KUBERNETES_BIN", conda("kubernetes-1.34", &packages)?)])
}

/// Has `install` fill a folder, unless that has succeeded before with the same packages. An
/// interrupted installation begins again.
fn install_once(
    home: &Path,
    packages: &[&str],
    install: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let record = home.join("packages.txt");
    let list = packages.join(" ");
    if fs::read_to_string(&record).is_ok_and(|installed| installed == list) {
        return Ok(());
    }

    println!("installing {list} into {}", home.display());
    if home.exists() {
        fs::remove_dir_all(home)?;
    }
    install().with_context(|| format!("can't install {list}"))?;
    Ok(fs::write(record, list)?)
}

/// Installs packages of conda-forge, and returns the folder of the programs.
fn conda(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let home = home(name);
    install_once(&home, packages, || {
        step::require(step::has("micromamba"), "micromamba is needed to install it")?;
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--override-channels"]);
        create.args(["--channel", "conda-forge", "--prefix"]).arg(&home).args(packages);
        step::run(create)
    })?;
    Ok(home.join("bin"))
}

/// Installs Patroni for the system's Python, which a user without privileges can run, too.
fn patroni() -> Result<PathBuf> {
    let home = home("patroni-4.1");
    let packages = ["patroni[etcd3,psycopg3]==4.1.5"];
    install_once(&home, &packages, || {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "--python", "/usr/bin/python3", "install", "--quiet", "--target"]);
        pip.arg(&home).args(packages).env("PIP_ROOT_USER_ACTION", "ignore");
        step::run(pip)
    })?;
    Ok(home)
}

fn postgresql() -> Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let folders = versions.map(|version| version.path().join("bin"));
    let newest = folders.filter(|folder| folder.join("initdb").is_file()).max();
    newest.context("PostgreSQL is missing: run `apt-get install postgresql`")
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn only_a_finished_installation_of_the_same_packages_is_kept() {
        let home = std::env::temp_dir().join(format!("quorate-tool-{}", std::process::id()));
        let finish = || Ok(fs::create_dir(&home)?);
        let fail_halfway = || {
            fs::create_dir_all(home.join("bin"))?;
            bail!("interrupted")
        };

        install_once(&home, &["tool=1"], fail_halfway).expect_err("it is interrupted");
        install_once(&home, &["tool=1"], finish).expect("it begins again");
        assert!(!home.join("bin").exists());

        install_once(&home, &["tool=1"], fail_halfway).expect("it is installed already");
        install_once(&home, &["tool=2"], fail_halfway).expect_err("another version is installed");
        fs::remove_dir_all(&home).expect("the folder exists");
    }
}
