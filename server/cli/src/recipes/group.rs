//! `group`: joins a group for as long as a process is running, and shows members and changes.

use std::{ffi::OsString, time::Duration};

use clap::Subcommand;
use futures::StreamExt;
use quorate_client::{
    Client,
    recipes::{
        Payload,
        group::{Change, Group, Member},
        json,
    },
};

use super::{
    Instance, Session, names,
    values::{self, Row},
};
use crate::{
    Globals, connect, duration,
    exit::{Failure, Outcome},
    output::{Output, id},
};

/// Commands of `group`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Join a group until this is interrupted or the given command exits, then leave.
    ///
    /// Exit code: that of the command, 0 without one; 1 the membership was lost; 4 another session
    /// has the id. Environment and signals of a command are those of `quorate lock run`.
    ///
    /// Example: quorate group join workers --id w1 --meta '{"zone":"a"}'
    Join {
        /// Name of the group.
        group: String,
        /// Name of the member.
        #[arg(long)]
        id: String,
        /// Description of the member for other clients: JSON or text.
        #[arg(long)]
        meta: Option<OsString>,
        /// Tag by which clients can find the member.
        #[arg(long, value_name = "TAG")]
        tag: Vec<String>,
        /// How long the member stays visible after it was lost.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        grace: Option<Duration>,
        /// Take over the id if another session has it.
        #[arg(long)]
        takeover: bool,
        /// Session and instance.
        #[command(flatten)]
        session: Session,
        /// The command to run. Without one, this waits for Ctrl-C.
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// Print the members of a group, then every change.
    ///
    /// Example: quorate group observe workers
    Observe {
        /// Name of the group.
        group: String,
        /// Exit after this many lines.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// List the groups, and how many members each has.
    ///
    /// Example: quorate group ls
    Ls {
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Show the members of a group.
    ///
    /// Example: quorate group show workers --tag blue
    Show {
        /// Name of the group.
        group: String,
        /// Show only members with this tag.
        #[arg(long)]
        tag: Option<String>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Remove a member from a group. It is notified with the reason.
    ///
    /// Example: quorate group expel workers w1 --reason 'replaced by w2'
    Expel {
        /// Name of the group.
        group: String,
        /// Name of the member.
        id: String,
        /// The reason, for the member.
        #[arg(long)]
        reason: OsString,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Runs a `group` command.
///
/// Errors: Conflict if another session has the id; NotFound for an unknown member; Failed if the
/// membership was lost.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Join { group, id: member, meta, tag, grace, takeover, session, command } => {
            let meta = values::optional_meta(globals, &meta)?;
            let mut returned = false;
            let request = async |client: &Client, _: Option<Duration>| {
                let mut joining = client.group(&group).on(session.name("group")).member(&member);
                if let Some(meta) = meta {
                    joining = joining.meta(meta);
                }
                if !tag.is_empty() {
                    joining = joining.tags(tag);
                }
                if let Some(grace) = grace {
                    joining = joining.grace(grace);
                }
                if takeover {
                    joining = joining.takeover();
                }
                let (guard, has_returned) = joining.join().await?;
                returned = has_returned;
                Outcome::Ok(guard)
            };
            let held = session.acquire(globals, request).await?;

            let what = format!("membership of {member} in {group}");
            if !command.is_empty() {
                return held.run(globals, &what, &command).await;
            }

            let token = held.guard.token();
            let joined =
                json!({"group": group, "id": member, "token": id(token.0), "returned": returned});
            if output.is_json() {
                output.line(&joined.to_string())?;
            } else {
                output.line(&format!("{member} joined {group}  token {token}"))?;
            }
            output.remark("It is a member until this is interrupted (Ctrl-C).");
            held.until_signal(globals, &what).await
        }
        Commands::Observe { group, count, instance } => {
            let client = connect::reader(globals).await?;
            let mut changes = on(&client, &group, &instance).observe_as::<Payload>();
            let mut remaining = count;
            while remaining != Some(0) {
                let change = tokio::select! {
                    change = changes.next() => change,
                    _ = tokio::signal::ctrl_c() => return Ok(()),
                };
                let change = change.ok_or_else(|| Failure::failed("the watch has ended"))??;

                let line = if output.is_json() {
                    change_row(output, &change).to_line()
                } else {
                    describe(&change)
                };
                output.record(&line)?;
                remaining = remaining.map(|remaining| remaining - 1);
            }
            Ok(())
        }
        Commands::Ls { instance } => {
            names::show_counted(globals, instance.name("group"), "g", "members").await
        }
        Commands::Show { group, tag, instance } => {
            let group = on(&connect::reader(globals).await?, &group, &instance);
            let members = match tag {
                Some(tag) => group.members_with_as(&tag).await?,
                None => group.members_as().await?,
            };
            output.show(&members.iter().map(|member| row(output, member)).collect::<Vec<_>>())
        }
        Commands::Expel { group, id, reason, instance } => {
            let reason = values::meta(globals, &reason)?;
            let client = connect::writer(globals).await?;
            let expelled = on(&client, &group, &instance).expel(&id, reason).await;
            client.close().await;
            Ok(expelled?)
        }
    }
}

fn on(client: &Client, group: &str, instance: &Instance) -> Group {
    client.group(group).on(instance.name("group"))
}

fn row(output: Output, member: &Member<Payload>) -> Row {
    let row = Row::new(output).with("id", &member.id).with("present", member.present);
    let row = row
        .with("session", member.session.map(|session| id(session.0)))
        .with("token", id(member.token.0));
    row.with("tags", &member.tags).with_payload("meta", member.meta.as_ref())
}

fn change_row(output: Output, change: &Change<Payload>) -> Row {
    let event = |event: &str, member| {
        Row::new(output).with("event", event).with("member", row(output, member))
    };
    match change {
        Change::Members(members) => {
            let members: Vec<Row> = members.iter().map(|member| row(output, member)).collect();
            Row::new(output).with("event", "members").with("members", members)
        }
        Change::Joined(member) => event("joined", member),
        Change::Updated(member) => event("updated", member),
        Change::Left(member, reason) => event("left", member).with_payload("reason", Some(reason)),
    }
}

fn describe(change: &Change<Payload>) -> String {
    let member_text = |member: &Member<Payload>| {
        let meta = member
            .meta
            .as_ref()
            .map(|meta| format!("  {}", values::text(meta)))
            .unwrap_or_default();
        format!("{}{meta}", member.id)
    };
    match change {
        Change::Members(members) => {
            let ids: Vec<&str> = members.iter().map(|member| member.id.as_str()).collect();
            format!("members  {}", if ids.is_empty() { "none".into() } else { ids.join(", ") })
        }
        Change::Joined(member) => format!("joined   {}", member_text(member)),
        Change::Updated(member) => format!("updated  {}", member_text(member)),
        Change::Left(member, reason) => {
            format!("left     {}  ({})", member.id, values::text(reason))
        }
    }
}
