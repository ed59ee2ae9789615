//! `debug bundle`: one archive with what is needed to find a fault. `debug precompile`: a step of
//! packaging.
//!
//! A bundle has the state of the cluster, and of each node the settings, the newest events of its
//! log and its metrics. It has no data, credentials or keys. Not here: collecting this on a node
//! (`server/node/src/cluster/admin/debug.rs`).

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Subcommand;
use flate2::{Compression, write::GzEncoder};
use quorate_cli::{
    Globals, admin, check,
    connect::credentials,
    context,
    exit::{Exit, Failure, Outcome},
};
use quorate_client::{hosts::Target, tls, transport::Tcp};
use quorate_common::json::status_value;
use quorate_node::recipes::{engine::precompiled, standard::STANDARD};
use quorate_proto::v1;
use quorate_seam::{Clock, SystemClock};
use serde_json::{Value, json};

/// Commands of `debug`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Write an archive with the state, the settings, the newest log events and the metrics of all
    /// nodes.
    ///
    /// It has no data and no secrets, but addresses, paths of znodes and names of users. Needs the
    /// permission members.
    ///
    /// Example: quorate debug bundle
    Bundle {
        /// The archive; by default quorate-debug-TIME.tar.gz in this folder.
        file: Option<PathBuf>,
    },
    /// Write a copy of this program that contains the standard recipes as machine code.
    ///
    /// Its nodes need not compile them at their first start. The program in Quorate's packages is
    /// such a copy. Run `strip` before this command, because it removes the code again.
    ///
    /// Example: quorate debug precompile quorate-packaged
    Precompile {
        /// The new program.
        file: PathBuf,
    },
}

/// Runs a `debug` command.
///
/// Errors: Unreachable if no node answers; Denied; Conflict if the file exists.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::Bundle { file } => bundle(globals, file).await,
        Commands::Precompile { file } => {
            precompile(&file).map_err(|error| write_failure(&file, &error))?;
            globals
                .output()
                .show(&json!({"file": file.display().to_string(), "recipes": STANDARD.len()}))
        }
    }
}

fn write_failure(file: &Path, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::new(
            Exit::Conflict,
            format!("{}: {error}; choose another name", file.display()),
        ),
        _ => Failure::failed(format!("{}: {error}", file.display())),
    }
}

fn precompile(file: &Path) -> io::Result<()> {
    let mut program = File::options().write(true).create_new(true).mode(0o755).open(file)?;
    let written =
        precompiled::write_program(&mut program, STANDARD.iter().map(|(_, component)| *component));
    written.inspect_err(|_| drop(std::fs::remove_file(file)))
}

async fn bundle(globals: &Globals, file: Option<PathBuf>) -> Outcome {
    let now_ms = SystemClock.wall_ms();
    let file = file.unwrap_or_else(|| format!("quorate-debug-{}.tar.gz", now_ms / 1_000).into());
    let nodes = collect(globals).await?;
    let findings = check::rows(&check::of_cluster(globals).await?);
    let written = write_archive(&file, now_ms / 1_000, &nodes, &findings);
    written.map_err(|error| write_failure(&file, &error))?;
    let answered = nodes.iter().filter(|(_, report)| report.is_ok()).count();
    globals.output().show(
        &json!({"file": file.display().to_string(), "nodes": answered, "asked": nodes.len()}),
    )?;
    globals.output().remark(
        "Read it before you send it to somebody: it has addresses, paths of znodes and names \
         of users.",
    );
    Ok(())
}

/// What a node says about itself.
struct Report {
    status: Value,
    debug: v1::DebugReply,
}

/// Asks the endpoints, and all members that they name.
///
/// Errors: that of the first node if none has answered.
async fn collect(globals: &Globals) -> Outcome<Vec<(String, Outcome<Report>)>> {
    let Target { hosts, tls, .. } = context::target(globals)?;
    let connector = tls::connector(tls, Arc::new(Tcp))?;
    let credentials = credentials(globals)?;

    let mut waiting = hosts;
    let mut asked = BTreeSet::new();
    let mut reports = Vec::new();
    while let Some(host) = waiting.pop() {
        if !asked.insert(host.clone()) {
            continue;
        }

        let report = async {
            let mut node =
                admin::connect_as(&connector, &host, &credentials, globals.timeout()).await?;
            let status =
                node.status(v1::StatusRequest {}).await.map_err(admin::refused)?.into_inner();
            let debug = node.debug(v1::DebugRequest {}).await.map_err(admin::refused)?.into_inner();
            Outcome::Ok((status, debug))
        };
        let report = report.await.map(|(status, debug)| {
            waiting.extend(status.members.iter().map(|member| member.client_address.clone()));
            Report { status: status_value(&status), debug }
        });
        reports.push((host, report));
    }

    if reports.iter().all(|(_, report)| report.is_err())
        && let Some((_, Err(failure))) = reports.pop()
    {
        return Err(failure);
    }

    reports.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(reports)
}

fn write_archive(
    path: &PathBuf,
    time: u64,
    nodes: &[(String, Outcome<Report>)],
    findings: &[Value],
) -> io::Result<()> {
    let mut archive =
        tar::Builder::new(GzEncoder::new(File::create_new(path)?, Compression::default()));
    let mut add = |name: String, text: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(time);
        archive.append_data(&mut header, format!("quorate-debug/{name}"), text.as_bytes())
    };

    add("check.json".into(), &format!("{:#}\n", Value::from(findings)))?;
    for (host, report) in nodes {
        // Colons aren't allowed in the names of files on all systems.
        let folder =
            host.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.', "-");
        let Report { status, debug } = match report {
            Ok(report) => report,
            Err(failure) => {
                add(format!("{folder}/error.txt"), &format!("{}\n", failure.text))?;
                continue;
            }
        };

        let setting = |setting: &v1::Setting| {
            json!({
                "key": setting.key,
                "value": setting.value,
                "origin": setting.origin,
            })
        };
        let settings: Value = debug.settings.iter().map(setting).collect();
        add(format!("{folder}/status.json"), &format!("{status:#}\n"))?;
        add(format!("{folder}/settings.json"), &format!("{settings:#}\n"))?;
        add(format!("{folder}/log.ndjson"), &debug.log)?;
        add(format!("{folder}/warnings.ndjson"), &debug.warnings)?;
        add(format!("{folder}/metrics.txt"), &debug.metrics)?;
    }

    archive.into_inner()?.finish()?.flush()
}
