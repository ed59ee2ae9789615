//! The linters, type checkers and tests of recipes in TypeScript and Python.
//!
//! The tests are in `plugins/script/tests`. They use the program as an author does, and the tools
//! of the two SDKs. Not here: building the interpreters.

use std::process::Command;

use anyhow::Result;

use super::script;
use crate::{
    sdk::{self, node, python},
    step,
    verify::{Report, run_tests},
};

/// Runs all of them. The interpreters must have been built.
pub(super) fn run(report: &mut Report) -> Result<()> {
    let mut tests = python::pytest()?;
    node::install_tools()?;
    node::place_native_part(&sdk::build()?)?;
    node::link(&node::tools().join("node_modules"), &step::root().join("sdk-node"))?;

    lint_python()?;
    let style = format!("--config-path={}", step::root().join("sdk-node").display());
    let sources = ["javascript/tools/transform.js", "tests", "../build/template-ts"];
    node::lint(&script(), &[&[&style, "--line-width=100"], &sources[..]].concat())?;

    tests.current_dir(script());
    step::use_test_cache(&mut tests);
    run_tests("scripts", tests, report)
}

fn lint_python() -> Result<()> {
    let tool = |name, arguments: &[&str]| -> Command {
        let mut command = python::tool(name, arguments);
        command.current_dir(script());
        command
    };

    step::run(tool("ruff", &["check", "--quiet"]))?;
    step::run(tool("ruff", &["format", "--check", "--quiet"]))?;
    step::run(tool("mypy", &["--no-error-summary"]))
}
