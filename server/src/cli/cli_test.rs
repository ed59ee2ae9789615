//! Tests of the command line's structure: commands, help texts and flags.

use std::time::Duration;

use clap::CommandFactory;
use quorate_cli::output::Format;

use super::*;

#[test]
fn the_command_line_is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn every_command_exists_and_has_an_example_in_its_help() {
    let command = Cli::command();
    let names: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
    for expected in [
        "dev",
        "serve",
        "cluster",
        "member",
        "session",
        "get",
        "set",
        "create",
        "rm",
        "deleteall",
        "ls",
        "tree",
        "stat",
        "watch",
        "sync",
        "txn",
        "acl",
        "quota",
        "getEphemerals",
        "getAllChildrenNumber",
        "getAcl",
        "setAcl",
        "listquota",
        "setquota",
        "delquota",
        "whoami",
        "flags",
        "import",
        "export",
        "migrate",
        "check",
        "cert",
        "context",
        "snapshot",
        "recover",
        "lock",
        "semaphore",
        "elect",
        "queue",
        "barrier",
        "counter",
        "group",
        "recipe",
        "call",
        "query",
        "bench",
        "completion",
        "man",
        "version",
        "options",
    ] {
        assert!(names.contains(&expected), "{expected} is missing");
    }

    let mut leaves: Vec<clap::Command> = command.get_subcommands().cloned().collect();
    while let Some(mut leaf) = leaves.pop() {
        if leaf.has_subcommands() {
            leaves.extend(leaf.get_subcommands().cloned());
            continue;
        }
        let help = leaf.render_long_help().to_string();
        let plain = ["version", "options"].contains(&leaf.get_name());
        assert!(
            plain || help.contains("Example: quorate"),
            "{} has no example:\n{help}",
            leaf.get_name()
        );
    }
}

#[test]
fn global_flags_stay_out_of_help() {
    let mut command = Cli::command();
    assert!(!command.render_long_help().to_string().contains("--endpoints"));
    let parsed = Cli::try_parse_from([
        "quorate",
        "ls",
        "/a",
        "--endpoints",
        "h:1",
        "-o",
        "json",
        "--timeout",
        "2s",
    ]);
    let globals = parsed.expect("well-formed").globals;
    assert_eq!(globals.endpoints.as_deref(), Some("h:1"));
    assert_eq!((globals.output, globals.timeout()), (Format::Json, Duration::from_secs(2)));
}
