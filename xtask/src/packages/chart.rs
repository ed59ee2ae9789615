//! Checks the Helm chart and the compose file: their versions, and that the chart's objects match
//! the schemas of Kubernetes.
//!
//! Helm has no package in Debian. It is taken from the search path, or installed from conda-forge
//! with micromamba. Not here: running Kubernetes.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Result, ensure};

use super::{Place, quiet};
use crate::{
    dist::VERSION,
    step::{self, Missing},
    verify::Report,
};

const HELM: &str = "kubernetes-helm=4.2.0";

/// The package on PyPI that has the schemas.
const VALIDATOR: &str = "kubernetes-validate==1.37.0";

/// The oldest version that the chart supports, and the newest one with schemas.
const KUBERNETES: [&str; 2] = ["1.28", "1.37"];

fn tools() -> PathBuf {
    step::target().join("tools/chart-1")
}

fn validator() -> PathBuf {
    tools().join("python/bin/kubernetes-validate")
}

fn find_helm() -> Option<PathBuf> {
    let runs = |helm: &PathBuf| {
        Command::new(helm).arg("version").output().is_ok_and(|output| output.status.success())
    };
    [tools().join("helm/bin/helm"), "helm".into()].into_iter().find(runs)
}

/// Installs Helm and the schemas into `target/tools`, unless they are there. Returns Helm; `None`
/// if it can't be installed here.
pub(super) fn install() -> Result<Option<PathBuf>> {
    if find_helm().is_none() && step::has("micromamba") {
        let mut create = Command::new("micromamba");
        create
            .args(["create", "--yes", "--channel", "conda-forge", HELM, "--prefix"])
            .arg(tools().join("helm"));
        quiet(create)?;
    }
    let Some(helm) = find_helm() else { return Ok(None) };
    if !validator().is_file() {
        let mut venv = Command::new("python3");
        venv.args(["-m", "venv", "--clear"]).arg(tools().join("python"));
        quiet(venv)?;
        let mut pip = Command::new(tools().join("python/bin/pip"));
        pip.args(["install", "--no-input", "--only-binary=:all:", VALIDATOR]);
        quiet(pip)?;
    }
    Ok(Some(helm))
}

/// Values that change which objects the chart contains.
const VARIANTS: [&str; 3] = ["replicas=3", "replicas=1", "tls.secret=certificates"];

/// Values that the chart must refuse.
const WRONG: [&str; 3] = ["replicas=2", "replica=3", "httpNames={flags.example:443}"];

/// Checks the chart in the package.
pub(super) fn check(place: &Place, report: &mut Report) -> Result<()> {
    let chart = "packaging/helm/quorate/Chart.yaml";
    let compose = "packaging/compose.yaml";
    for (file, expected) in [
        (chart, format!("\nversion: {VERSION}\n")),
        (chart, format!("\nappVersion: \"{VERSION}\"\n")),
        (compose, format!(" image: quorate:{VERSION}\n")),
    ] {
        let text = fs::read_to_string(step::root().join(file))?;
        ensure!(
            text.contains(&expected),
            "{file} is of another version; it needs `{}`",
            expected.trim()
        );
    }

    let Some(helm) = install()? else {
        let missing =
            Missing::new("`helm` is missing: install it, or micromamba, which then installs it");
        return report.skip_outside_ci("rendering the chart", &missing);
    };

    let package = place.package("quorate-helm-", ".tgz")?;
    let template = |flag: &str, value: &str| {
        let mut template = Command::new(&helm);
        template.args(["template", "test"]).arg(&package).args([
            "--kube-version",
            "1.31.0",
            "--namespace=default",
            flag,
            value,
        ]);
        quiet(template)
    };

    let objects =
        VARIANTS.iter().map(|value| template("--set", value)).collect::<Result<String>>()?;
    ensure!(
        objects.matches("kind: StatefulSet").count() == VARIANTS.len(),
        "a variant of the chart has no nodes"
    );

    let file = place.folder("chart")?.join("objects.yaml");
    fs::write(&file, &objects)?;
    for version in KUBERNETES {
        let mut validate = Command::new(validator());
        validate.args(["--strict", "--kubernetes-version", version]).arg(&file);
        // An unknown kind of object is only a warning.
        let results = quiet(validate)?;
        ensure!(
            results.matches(" passed ").count() == objects.matches("\nkind: ").count(),
            "{results}"
        );
    }

    for value in WRONG {
        ensure!(template("--set", value).is_err(), "the chart accepts {value}");
    }

    let objects = template(
        "--set-json",
        r#"settings={"a.large":100000000,"a.part":0.5,"a.on":true,"a.text":"1 GiB"}"#,
    )?;
    for setting in ["a.large=100000000", "a.part=0.5", "a.on=true", "a.text=1 GiB"] {
        ensure!(
            objects.contains(&format!("- \"--set={setting}\"\n")),
            "the chart doesn't pass on {setting}"
        );
    }

    let objects = template("--is-upgrade", "--set=nodeSelector.disk=ssd")?;
    let job = objects.split("\n---\n").find(|object| object.contains("\nkind: Job\n"));
    for part in ["name: test-quorate-init-1\n", "--if-new", "disk: ssd"] {
        ensure!(job.is_some_and(|job| job.contains(part)), "an upgrade has no job with {part:?}");
    }

    let objects = template("--set", "httpNames={flags.example}")?;
    let names = objects.lines().find_map(|line| line.split_once("--set=listen.http_names="));
    let names = names.map_or("", |(_, names)| names);
    for name in [
        "test-quorate.default.svc",
        "test-quorate.default.svc.cluster.local",
        "$(POD).test-quorate-nodes.default.svc.cluster.local",
        "flags.example",
    ] {
        ensure!(names.split(',').any(|known| known == name), "the pods refuse the host {name}");
    }

    let mut lint = Command::new(helm);
    lint.args(["lint", "--strict"]).arg(step::root().join("packaging/helm/quorate"));
    quiet(lint).map(drop)
}
