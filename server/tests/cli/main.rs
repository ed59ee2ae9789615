//! The program `quorate` as real processes. Nodes inside the test's process are tested by
//! `tests/cluster`.

mod access_cli;
mod basics;
mod cert;
mod conformance;
mod dev;
mod diagnosis;
mod disk_full;
mod etcd;
mod first_start;
mod flags_cli;
mod keys_cli;
mod keys_torture;
mod log_names;
mod migrate;
mod one_down;
mod parts_cli;
mod recipes_cli;
mod released;
mod resources;
mod restore;
mod serve;
mod shell;
mod stopped_recipes;
mod subcommands;
#[path = "../support/mod.rs"]
mod support;
mod torture;
mod upgrade;
