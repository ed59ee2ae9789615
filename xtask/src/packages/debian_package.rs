//! Tests the Debian package from its installation to its removal, and the unit in it.
//!
//! The service is started with the command and the user of its unit, and its notifications for
//! systemd are received. Not here: the restrictions of the unit, which only systemd can apply.

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use super::{
    Place, copy, quiet,
    running::{Notifications, Root, Running, expect_value, free_ports, try_value},
};
use crate::{dist::base, step, verify::Report};

const UNIT: &str = "usr/lib/systemd/system/quorate.service";
const DATA: &str = "var/lib/quorate";
const CONFIGURATION: &str = "etc/quorate/quorate.toml";

/// Installs the package, runs its service, upgrades, removes and purges it.
pub(super) fn check(place: &Place) -> Result<()> {
    let root = Root { path: place.work.join("debian"), read_only: false };
    copy(&base::install()?, &root.path)?;
    fs::copy(place.package("quorate_", ".deb")?, root.path.join("quorate.deb"))?;
    let exists = |path: &str| root.path.join(path).exists();
    // Without waiting for the disk after each file.
    let install = || root.run(&["dpkg", "--force-unsafe-io", "--install", "/quorate.deb"]);
    let has_user = || root.run(&["getent", "passwd", "quorate"]).is_ok();

    install()?;
    ensure!(has_user() && exists(DATA), "the package has created no user or no folder for data");
    ensure!(!exists(&format!("{DATA}/identity.redb")), "the package has started a node");
    quiet(root.command("quorate:quorate", &["quorate", "--version"]))?;
    let service = Service { root: &root, ports: free_ports()? };
    service
        .run(&place.work.join("service.log"), |endpoint, command| try_value(endpoint, command))?;
    ensure!(
        !exists(&format!("{DATA}/compiled")),
        "the node has compiled recipes, although the program contains them"
    );

    let changed = format!("{}\n# changed\n", fs::read_to_string(root.path.join(CONFIGURATION))?);
    fs::write(root.path.join(CONFIGURATION), &changed)?;
    // Installing the same version again runs the same scripts as an upgrade.
    install()?;
    ensure!(
        fs::read_to_string(root.path.join(CONFIGURATION))? == changed,
        "an upgrade has changed the configuration"
    );
    service.run(&place.work.join("upgraded.log"), |endpoint, command| {
        expect_value(endpoint, command)
    })?;

    root.run(&["dpkg", "--remove", "quorate"])?;
    ensure!(!exists("usr/bin/quorate") && !exists(UNIT), "the removal has left the program");
    ensure!(has_user() && exists(&format!("{DATA}/identity.redb")), "the removal has deleted data");
    let messages = root.run(&["dpkg", "--purge", "quorate"])?;
    ensure!(
        messages.contains("deleting the data"),
        "purge doesn't say what it deletes: {messages}"
    );
    ensure!(!has_user() && !exists(DATA) && !exists("etc/quorate"), "purge has left something");
    Ok(())
}

/// The installed service.
struct Service<'a> {
    root: &'a Root,
    /// For clients, other nodes, HTTP and ZooKeeper's clients.
    ports: [String; 4],
}

impl Service<'_> {
    /// Starts the service as its unit says, reloads it, uses it, and stops it.
    fn run(
        &self,
        log: &Path,
        using: impl FnOnce(&str, &dyn Fn(&[&str]) -> Command) -> Result<()>,
    ) -> Result<()> {
        let unit = settings(&fs::read_to_string(self.root.path.join(UNIT))?);
        let setting = |key: &str| {
            unit.get(key).map(String::as_str).with_context(|| format!("the unit has no {key}"))
        };

        let program: Vec<&str> = setting("ExecStart")?.split(' ').collect();
        let mut notifications = Notifications::listen(&self.root.path.join("run/notify"))?;
        let mut command =
            self.root.command(&format!("{}:{}", setting("User")?, setting("Group")?), &program);
        command.env("NOTIFY_SOCKET", "/run/notify").env("WATCHDOG_USEC", "300000");
        for (key, port) in ["CLIENT", "PEER", "HTTP", "ZOOKEEPER"].iter().zip(&self.ports) {
            command.env(format!("QUORATE_LISTEN__{key}"), port);
        }

        let service = Running::start(command, log)?;
        notifications.wait_for("READY=1", &service)?;
        self.root.run(&[
            "sh",
            "-c",
            &format!("export MAINPID={}; {}", service.pid(), setting("ExecReload")?),
        ])?;

        // An ordinary user of the machine, with the installed command line.
        using(&self.ports[0], &|arguments| {
            self.root.command("nobody:nogroup", &[&["quorate"], arguments].concat())
        })
        .with_context(|| service.messages())?;

        notifications.wait_for("WATCHDOG=1", &service)?;
        service.terminate()?;
        notifications.wait_for("STOPPING=1", &service)?;
        service.wait()
    }
}

/// Returns the settings of a unit. If a setting is repeated, the last value is kept.
fn settings(unit: &str) -> BTreeMap<String, String> {
    let pairs =
        unit.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Has systemd check the unit, if this machine has systemd.
pub(super) fn check_unit(place: &Place, report: &mut Report) -> Result<()> {
    if !step::has("systemd-analyze") {
        return report.skip_outside_ci(
            "checking the unit",
            &step::Missing::new("`systemd-analyze` is missing"),
        );
    }

    let unit = fs::read_to_string(step::root().join("packaging/systemd/quorate.service"))?;
    let file = place.folder("unit")?.join("quorate.service");
    // The program has to exist.
    fs::write(&file, unit.replace("/usr/bin/quorate", "/bin/true"))?;

    let mut verify = Command::new("systemd-analyze");
    verify.args(["verify", "--man=no"]).arg(&file);
    let output = verify.output()?;

    // It also reports problems of this machine's own units.
    let messages = String::from_utf8_lossy(&output.stderr);
    let ours: Vec<&str> =
        messages.lines().filter(|line| line.contains("quorate.service")).collect();
    ensure!(ours.is_empty(), "packaging/systemd/quorate.service: {}", ours.join("\n"));
    Ok(())
}
