//! Named contexts: the cluster that commands use when no endpoints are given.
//!
//! They are stored in `~/.config/quorate/contexts.toml` (or under `XDG_CONFIG_HOME`). The order of
//! precedence is `--endpoints`, `--context`, `QUORATE_ENDPOINTS`, the context in use, and last the
//! ports of `quorate dev` on this machine. A given context that doesn't exist is an error; there is
//! no silent default. TLS parameters are part of the endpoints
//! (`quorates://h1,h2?ca=FILE&cert=FILE&key=FILE`). The flags `--tls-...` override them, and the
//! variables `QUORATE_TLS_...` are used for parameters that the endpoints leave out. Not here:
//! credentials, which don't belong in this file.

use std::{fs, io, path};

use clap::Subcommand;
use quorate_client::{
    environment::{self, Context, Contexts, NoTarget, with_parameters},
    hosts::{self, Target},
};
use serde_json::json;

use crate::{
    Globals,
    exit::{Exit, Failure, Outcome},
};

/// Commands of `context`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Save a cluster under a name. The first one is used from now on.
    ///
    /// The files of --tls-ca, --tls-cert and --tls-key are saved, too.
    ///
    /// Example: quorate context add staging db1:2281,db2:2281,db3:2281
    Add {
        /// A name of your choice.
        name: String,
        /// Endpoints as host:port, separated by commas, or a quorate:// address.
        endpoints: String,
    },
    /// List the contexts; the one in use is marked.
    ///
    /// Example: quorate context ls
    Ls,
    /// Use a context from now on.
    ///
    /// Example: quorate context use staging
    Use {
        /// Name of the context.
        name: String,
    },
    /// Remove a context.
    ///
    /// Example: quorate context rm staging
    Rm {
        /// Name of the context.
        name: String,
    },
}

impl From<NoTarget> for Failure {
    fn from(why: NoTarget) -> Self {
        let exit =
            if matches!(why, NoTarget::UnknownContext(_)) { Exit::NotFound } else { Exit::Usage };
        Self::new(exit, why.to_string())
    }
}

/// Runs a `context` command.
///
/// Errors: NotFound for an unknown name; a file that can't be read or written.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    let file = Contexts::file()?;
    let mut all = Contexts::read(&file)?;

    match command {
        Commands::Add { name, endpoints } => {
            let endpoints = with_parameters(&endpoints, &flags(globals)?);
            Target::parse(&endpoints)?;
            if hosts::token_of(&endpoints).is_some() {
                let text = "a token doesn't belong in the file of contexts; leave it out, and set \
                            QUORATE_TOKEN";
                return Err(Failure::usage(text));
            }

            if all.contexts.is_empty() {
                all.current = Some(name.clone());
                globals.output().remark(&format!(
                    "{name} is the first context, so every command goes there now; \
                     QUORATE_ENDPOINTS and --endpoints go before it."
                ));
            }
            all.contexts.insert(name, Context { endpoints });
        }
        Commands::Use { name } => {
            let endpoints = &all.named(&name)?.endpoints;
            globals.output().remark(&format!("Commands go to {name} now: {endpoints}"));
            all.current = Some(name);
        }
        Commands::Rm { name } => {
            all.named(&name)?;
            all.contexts.remove(&name);
            if all.current.as_ref() == Some(&name) {
                all.current = None;
            }
        }
        Commands::Ls => {
            let rows: Vec<_> = all
                .contexts
                .iter()
                .map(|(name, context)| {
                    json!({
                        "name": name,
                        "endpoints": context.endpoints,
                        "current": all.current.as_ref() == Some(name),
                    })
                })
                .collect();
            return globals.output().show(&rows);
        }
    }

    let text = toml::to_string(&all).map_err(|error| Failure::failed(error.to_string()))?;
    let write = || {
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        // Renamed into place, so that no reader sees an incomplete file.
        let fresh = file.with_extension("toml.new");
        fs::write(&fresh, text)?;
        fs::rename(fresh, &file)
    };
    write().map_err(|error: io::Error| Failure::failed(format!("{}: {error}", file.display())))
}

/// Returns the result of [`endpoints`], parsed.
///
/// Errors: as there; Usage for invalid endpoints.
pub fn target(globals: &Globals) -> Outcome<Target> {
    Ok(Target::parse(&endpoints(globals)?)?)
}

/// Returns the endpoints to use, by the order of precedence, with the TLS parameters of flags and
/// variables.
///
/// Errors: an unknown context, an unreadable file.
pub fn endpoints(globals: &Globals) -> Outcome<String> {
    let endpoints = environment::without_tls_variables(
        globals.endpoints.as_deref(),
        globals.context.as_deref(),
    )?;
    let endpoints = environment::target(Some(&endpoints), None)?;
    Ok(with_parameters(&endpoints, &flags(globals)?))
}

/// Returns the TLS parameters of the flags. Paths are absolute, because a saved context is also
/// used in other directories.
fn flags(globals: &Globals) -> Outcome<Vec<(&'static str, String)>> {
    let mut parameters = Vec::new();
    let files = [("ca", &globals.tls_ca), ("cert", &globals.tls_cert), ("key", &globals.tls_key)];
    for (parameter, file) in files {
        if let Some(file) = file {
            parameters.push((parameter, path::absolute(file)?.display().to_string()));
        }
    }

    parameters.extend(globals.tls_server_name.iter().map(|name| ("server_name", name.clone())));
    match parameters.iter().find(|(_, value)| value.contains(['&', '?'])) {
        Some((parameter, value)) => Err(Failure::usage(format!(
            "--tls-{} is {value}: a connection string cannot hold & or ?; rename it",
            parameter.replace('_', "-")
        ))),
        None => Ok(parameters),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use quorate_client::Tls;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        globals: Globals,
    }

    #[test]
    fn flags_of_tls_become_part_of_the_endpoints() {
        let globals = |flags: &[&str]| {
            let line = [&["quorate", "--endpoints", "quorates://h:1/n?ca=/a"], flags].concat();
            Flags::try_parse_from(line).expect("well-formed").globals
        };
        assert_eq!(endpoints(&globals(&[])).expect("good"), "quorates://h:1/n?ca=/a");
        let target = target(&globals(&["--tls-ca", "/b", "--tls-cert", "/c", "--tls-key", "/k"]))
            .expect("good");
        assert_eq!(target.tls, Some(Tls::new().ca_file("/b").cert_file("/c").key_file("/k")));
        assert_eq!(target.namespace, "/n");
        assert_eq!(
            endpoints(&globals(&["--tls-ca", "/a&b"])).expect_err("cannot be written").exit,
            Exit::Usage
        );
    }
}
