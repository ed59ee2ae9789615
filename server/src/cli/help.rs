//! The first page of `quorate --help`: all commands, in groups.
//!
//! The groups also order the command reference, `docs/reference/commands.md`. The texts are those
//! of the commands.

use clap::{Command, CommandFactory};

use super::Cli;

/// The groups with their commands, in the order of the page.
pub const GROUPS: &[(&str, &[&str])] = &[
    ("Start a cluster", &["dev", "serve"]),
    (
        "Read and write data",
        &[
            "get",
            "set",
            "create",
            "rm",
            "deleteall",
            "ls",
            "tree",
            "stat",
            "watch",
            "txn",
            "sync",
            "getEphemerals",
            "getAllChildrenNumber",
            "flags",
            "settings",
            "key",
        ],
    ),
    (
        "Locks, elections, queues and groups",
        &["lock", "semaphore", "elect", "queue", "barrier", "counter", "group", "part"],
    ),
    (
        "Access control and TLS",
        &["whoami", "acl", "access", "role", "token", "audit", "quota", "namespace", "cert"],
    ),
    (
        "Operate a cluster",
        &[
            "cluster",
            "member",
            "session",
            "check",
            "snapshot",
            "recover",
            "monitoring",
            "debug",
            "bench",
        ],
    ),
    ("Move data in and out", &["import", "export", "migrate", "config"]),
    ("Write your own recipes", &["recipe", "call", "query"]),
    ("This program", &["context", "options", "completion", "man", "version", "help"]),
];

/// The command line, with its commands in groups on the first help page.
pub fn command() -> Command {
    let command = Cli::command();
    let mut page = String::new();
    for (title, names) in GROUPS {
        page += &format!("{title}:\n");
        for name in *names {
            page += &format!("  {name:<21} {}\n", about(&command, name));
        }
        page.push('\n');
    }
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{page}Options:\n{{options}}{{after-help}}"
    ))
}

/// What a command does, in one line.
fn about(command: &Command, name: &str) -> String {
    // clap adds `help` itself, later.
    let Some(found) = command.find_subcommand(name) else {
        return "Print the help of a command: quorate help lock run".into();
    };
    let about = found.get_about().map(ToString::to_string).unwrap_or_default();
    let aliases: Vec<&str> = found.get_visible_aliases().collect();
    if aliases.is_empty() { about } else { format!("{about} [alias: {}]", aliases.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let command = Cli::command();
        let visible = command
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(Command::get_name);
        let mut expected: Vec<&str> = visible.chain(["help"]).collect();
        let mut listed: Vec<&str> =
            GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        expected.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, expected);
    }

    #[test]
    fn the_first_page_is_readable() {
        let page = command().render_help().to_string();
        for line in page.lines() {
            assert!(line.len() <= 100, "{} columns, at most 100: {line}", line.len());
        }
        assert!(page.contains("Usage: quorate <COMMAND>") && page.contains("--version"), "{page}");
        let other = command().find_subcommand_mut("lock").expect("there").render_help().to_string();
        assert!(other.contains("break") && !other.contains("Start a cluster"), "{other}");
    }
}
