//! `elect`: runs a command while this candidate leads, shows leaders, and makes them resign.

use std::{ffi::OsString, time::Duration};

use clap::Subcommand;
use futures::StreamExt;
use quorate_client::{
    Client,
    recipes::{
        Payload,
        election::{Candidate, Election, Leader},
        layout::KEYS_FOLDER,
    },
};
use quorate_model::Zxid;

use super::{
    Instance, Session, names,
    values::{self, Row},
    waited,
};
use crate::{
    Globals, connect,
    exit::{Failure, Outcome},
    output::{Output, id},
};

/// Commands of `elect`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Wait until this candidate is elected, run a command as the leader, and resign.
    ///
    /// Environment, signals and exit codes are those of `quorate lock run`.
    ///
    /// Example: quorate elect run web --data host-1 -- ./serve.sh
    Run {
        /// Name of the election.
        key: String,
        /// Data that other clients see, such as an address: JSON or text; by default the host,
        /// process id and command.
        #[arg(long)]
        data: Option<OsString>,
        /// Priority, 0 to 999; the highest is elected first.
        #[arg(long, default_value_t = 0)]
        priority: u64,
        /// Id of this candidate for other clients; random by default.
        #[arg(long)]
        id: Option<String>,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
        /// The command.
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// Print who leads, now and after each change.
    ///
    /// Example: quorate elect observe web -o json
    Observe {
        /// Name of the election.
        key: String,
        /// Exit after this many lines.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// List the elections, and how many candidates each has.
    ///
    /// Example: quorate elect ls
    Ls {
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Show the leader and the other candidates, in the order in which they will lead.
    ///
    /// Example: quorate elect show web
    Show {
        /// Name of the election.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Make the leader resign. It is notified with the reason, and the next candidate leads.
    ///
    /// Example: quorate elect resign web --reason 'host-1 goes for repair'
    Resign {
        /// Name of the election.
        key: String,
        /// The reason, for the leader.
        #[arg(long)]
        reason: OsString,
        /// Only if the leader has this fencing token.
        #[arg(long)]
        token: Option<u64>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Runs an `elect` command.
///
/// Errors: NotFound if there is no leader; Conflict if the leader has another token; Failed if not
/// elected in time.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Run { key, data, priority, id, session, command } => {
            let data = values::holder_meta(globals, &data, &command)?;
            let request = async |client: &Client, time_left: Option<Duration>| {
                let mut election = client
                    .election(&key)
                    .on(session.name("election"))
                    .priority(priority)
                    .data(data);
                if let Some(id) = id {
                    election = election.id(id);
                }
                if let Some(time_left) = time_left {
                    election = election.timeout(time_left);
                }
                let next = "`quorate elect show` names who leads";
                waited(election.campaign().await, globals, &key, next)
            };

            session.acquire(globals, request).await?.run(globals, &key, &command).await
        }
        Commands::Observe { key, count, instance } => {
            let client = connect::reader(globals).await?;
            let mut updates = election(&client, &key, &instance).observe_as::<Payload>();
            let mut remaining = count;
            while remaining != Some(0) {
                let update = tokio::select! {
                    update = updates.next() => update,
                    _ = tokio::signal::ctrl_c() => return Ok(()),
                };
                let update = update.ok_or_else(|| Failure::failed("the watch has ended"))??;

                if output.is_json() {
                    let row = Row::new(output).with(
                        "leader",
                        update.leader.as_ref().map(|leader| leader_row(output, leader)),
                    );
                    output.line(&row.with_payload("reason", update.reason.as_ref()).to_line())?;
                } else {
                    let why = update
                        .reason
                        .map(|why| format!("  ({})", values::text(&why)))
                        .unwrap_or_default();
                    let who =
                        update.leader.as_ref().map_or_else(|| "nobody leads".into(), describe);
                    output.record(&format!("{who}{why}"))?;
                }

                remaining = remaining.map(|remaining| remaining - 1);
            }
            Ok(())
        }
        Commands::Ls { instance } => {
            names::show_counted(globals, instance.name("election"), KEYS_FOLDER, "candidates").await
        }
        Commands::Show { key, instance } => {
            let election = election(&connect::reader(globals).await?, &key, &instance);
            let leader = election.leader_as().await?;
            let candidates = election.candidates_as().await?;
            let candidates = candidates.iter().map(|waiting| candidate(output, waiting));
            let rows: Vec<Row> =
                leader.iter().map(|leader| leader_row(output, leader)).chain(candidates).collect();
            output.show(&rows)
        }
        Commands::Resign { key, reason, token, instance } => {
            let reason = values::meta(globals, &reason)?;
            let client = connect::writer(globals).await?;
            let deposed =
                election(&client, &key, &instance).depose_as(reason, token.map(Zxid)).await;
            client.close().await;
            output.show(&leader_row(output, &deposed?))
        }
    }
}

fn election(client: &Client, key: &str, instance: &Instance) -> Election {
    client.election(key).on(instance.name("election"))
}

fn leader_row(output: Output, leader: &Leader<Payload>) -> Row {
    let row = Row::new(output).with("state", "leads").with("id", &leader.holder);
    let row = row.with("session", id(leader.session.0)).with("token", id(leader.token.0));
    row.with("ordinal", leader.ordinal).with_payload("data", leader.data.as_ref())
}

fn candidate(output: Output, candidate: &Candidate<Payload>) -> Row {
    let row = Row::new(output).with("state", "waits").with("id", &candidate.holder);
    let row = row.with("session", id(candidate.session.0)).with("token", ()).with("ordinal", ());
    row.with_payload("data", candidate.data.as_ref()).with("priority", candidate.priority)
}

fn describe(leader: &Leader<Payload>) -> String {
    let data =
        leader.data.as_ref().map(|data| format!(" {}", values::text(data))).unwrap_or_default();
    format!("{} leads{data}  token {}", leader.holder, leader.token)
}
