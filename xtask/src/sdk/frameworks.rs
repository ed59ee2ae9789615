//! The step `frameworks`: the SDKs for Python and Node with real servers, pools, bundlers and test
//! runners, the examples `web-service` and `worker-pool`, flagd's providers, and kazoo's own tests.
//!
//! The frameworks come from PyPI and npm, with the versions and checksums of the lock files in
//! `examples/frameworks`. They are kept in `target/tools`, apart from the SDKs' own tools, so that
//! `cargo xtask test` doesn't install them. Not here: Next.js, which is too large.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::{node, python};
use crate::{
    step,
    verify::{Report, run_tests},
};

fn example(name: &str) -> PathBuf {
    step::root().join("examples").join(name)
}

/// Installs the frameworks, checks the examples' sources, and runs the tests.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    python::install_tools()?;
    node::install_tools()?;

    let folder = example("frameworks");
    let home = step::target().join("tools").join("frameworks-1");
    let interpreter = home.join("python/bin/python");
    python::install(&folder.join("requirements.txt"), &home.join("python"))?;
    node::install(&folder, &home.join("node"))?;
    node::link(&home.join("node/node_modules"), &folder)?;

    lint_python(&interpreter)?;
    let style = format!("--config-path={}", step::root().join("sdk-node").display());
    node::lint(
        &example("worker-pool"),
        &[&style, "--line-width=100", ".", "../frameworks/programs"],
    )?;

    let built = super::build()?;
    python::place_native_part(&built)?;
    node::place_native_part(&built)?;

    let args = ["-m", "pytest", "-p", "no:cacheprovider", "-rfEs"];
    let mut tests = node::command(interpreter, &folder, &args);
    tests.env("QUORATE_BIN", built.join("quorate"));
    tests.env("PYTHONPATH", step::root().join("sdk-python/python"));
    run_tests("frameworks", tests, report)
}

/// Runs the linter and the type checker with the settings of the SDK. `interpreter` has the
/// frameworks, whose types the examples use.
fn lint_python(interpreter: &Path) -> Result<()> {
    let folders = [example("web-service"), example("frameworks")];
    for check in [&["check"][..], &["format", "--check"]] {
        let mut ruff = python::tool("ruff", check);
        ruff.args(["--quiet", "--config=pyproject.toml", "--line-length=100"]).args(&folders);
        step::run(ruff)?;
    }

    // Celery and gevent come without types.
    let args = ["--no-error-summary", "--exclude=(tasks|greenlets)[.]py", "--python-executable"];
    let mut types = python::tool("mypy", &args);
    types.arg(interpreter).args(&folders).arg("benches/work.py");
    step::run(types)
}
