//! `config`: converts configuration files, without starting a node.
//!
//! `from-zoo` reads a ZooKeeper server's `zoo.cfg` and writes the same configuration for Quorate to
//! standard output, as TOML. Lines without an equivalent setting are reported on standard error.
//! Not here: showing the settings of a node (`serve --check-config`).

use std::path::{Path, PathBuf};

use clap::Subcommand;
use quorate_cli::{
    Globals,
    exit::{Failure, Outcome},
};
use quorate_client::text_file;
use quorate_node::config::Layers;
use serde_json::json;
use toml::{Table, Value};

use crate::zoo_cfg::{self, Reading};

/// Commands of `config`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Convert the configuration of a ZooKeeper server to TOML for Quorate.
    ///
    /// Example: quorate config from-zoo /etc/zookeeper/conf/zoo.cfg > quorate.toml
    FromZoo {
        /// ZooKeeper's configuration file. The files that it refers to (`myid`, the dynamic part)
        /// are read too.
        file: PathBuf,
    },
}

/// Runs a `config` command.
///
/// Errors: Usage for a file that can't be read or converted.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    let Commands::FromZoo { file } = command;
    let reading = read_zoo(&file)?;

    // Each value is checked as in `serve`. Contradictions between values are left to
    // `serve --check-config`.
    let layers = Layers { zoo: reading.settings.clone(), ..Layers::default() };
    let settings = layers.settings()?;

    let mut table = Table::new();
    for (name, ..) in &reading.settings {
        let (section, key) = name.split_once('.').expect("every key of the table has a section");
        let section = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
        section
            .as_table_mut()
            .expect("made as a table")
            .insert(key.into(), settings[name].value.clone());
    }

    let output = globals.output();
    if output.is_json() {
        let mapped: Vec<_> = reading
            .settings
            .iter()
            .map(|(key, _, origin)| {
                json!({
                    "key": key,
                    "value": settings[key].value,
                    "origin": origin,
                })
            })
            .collect();
        return output.show(&json!({"settings": mapped, "notes": reading.notes}));
    }

    for note in &reading.notes {
        output.remark(note);
    }
    let text =
        toml::to_string(&table).map_err(|error| Failure::failed(format!("no TOML: {error}")))?;
    output.line(text.trim_end())?;

    if let Err(error) = layers.load() {
        output.remark(&format!("Not ready to serve yet: {error}."));
    }
    Ok(())
}

/// Reads a `zoo.cfg` and the files that it refers to.
///
/// Errors: Usage, with the file and what to do.
pub fn read_zoo(file: &Path) -> Outcome<Reading> {
    let name = file.display().to_string();
    let text = text_file::read(file).map_err(|error| {
        Failure::usage(format!("{name} cannot be read: {error}; give the path of a zoo.cfg"))
    })?;
    zoo_cfg::read(&name, &text, &text_file::read).map_err(|error| Failure::usage(error.to_string()))
}
