//! `cluster` and `member`: show and change the cluster and its membership.

use std::time::Duration;

use clap::Subcommand;
use quorate_common::json::{hex, known, members, status_value};
use quorate_proto::v1;
use serde_json::{Value, json};

use crate::{
    Globals, access, admin,
    exit::{Exit, Failure, Outcome},
};

/// Commands of `cluster`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Show the leader, the state of each member, and warnings.
    ///
    /// Example: quorate cluster status -o json
    Status,
    /// Create a cluster. Run it once, on one of the nodes, when all of them are running.
    ///
    /// Example: quorate cluster init --endpoints db1:2281
    Init {
        /// Create a cluster of this one node, started without --join.
        #[arg(long)]
        single: bool,
        /// Succeed if the node belongs to a cluster already. For scripts and containers that run at
        /// every start.
        #[arg(long)]
        if_new: bool,
    },
    /// Transfer leadership to another voter.
    ///
    /// Example: quorate cluster transfer 2
    Transfer {
        /// Id or name of the voter; by default the most up-to-date one.
        #[arg(value_name = "MEMBER")]
        id: Option<String>,
    },
    /// Create a one-time token with which a new node can join.
    ///
    /// Example: quorate cluster token
    Token,
}

/// Commands of `member`.
#[derive(Clone, Debug, Subcommand)]
pub enum MemberCommands {
    /// List the members.
    ///
    /// Example: quorate member ls
    Ls,
    /// Add a running, empty node as a learner.
    ///
    /// Example: quorate member add db4:2381 --voter
    Add {
        /// Peer address of the node, as host:port.
        peer: String,
        /// Make it a voter as soon as it has caught up.
        #[arg(long)]
        voter: bool,
    },
    /// Make a learner a voter.
    ///
    /// Example: quorate member promote 4
    Promote {
        /// Id or name of the member.
        #[arg(value_name = "MEMBER")]
        id: String,
    },
    /// Remove a member. Refused if the cluster would lose its quorum.
    ///
    /// Example: quorate member remove 3
    Remove {
        /// Id or name of the member.
        #[arg(value_name = "MEMBER")]
        id: String,
    },
    /// Replace a lost voter by a learner, in one step.
    ///
    /// Example: quorate member replace 3 4
    Replace {
        /// Id or name of the voter to replace.
        old: String,
        /// Id or name of the learner that becomes a voter.
        new: String,
    },
}

/// Runs a `cluster` command.
///
/// Errors: those of the cluster.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let mut admin = admin::connect_within(
        globals,
        limit_of(globals, matches!(command, Commands::Init { .. } | Commands::Transfer { .. })),
    )
    .await?;

    match command {
        Commands::Status => {
            let status =
                admin.status(v1::StatusRequest {}).await.map_err(admin::refused)?.into_inner();
            show_status(globals, &status)
        }
        Commands::Init { single, if_new } => {
            if if_new {
                let status =
                    admin.status(v1::StatusRequest {}).await.map_err(admin::refused)?.into_inner();
                if !status.cluster.is_empty() {
                    globals.output().remark("The node belongs to a cluster already. Its members:");
                    return show_cluster(globals, &status.cluster, &status.members);
                }
            }

            let reply =
                admin.init(v1::InitRequest { single }).await.map_err(admin::refused)?.into_inner();
            let recipes = access::admin(globals)?.timeout(limit_of(globals, true));
            if let Err(error) = recipes.standard_recipes().await {
                globals.output().remark(&format!(
                    "The standard recipes are still being set up ({error}); `quorate recipe list` \
                     shows those that are there."
                ));
            }

            globals.output().remark("The cluster is running. Its members:");
            show_cluster(globals, &reply.cluster, &reply.members)
        }
        Commands::Transfer { id } => {
            let id = match id {
                Some(id) => member(&mut admin, &id).await?,
                None => 0,
            };
            show_members(globals, admin.transfer_leader(v1::MemberRequest { id }).await)
        }
        Commands::Token => {
            let reply = admin
                .join_token(v1::JoinTokenRequest {})
                .await
                .map_err(admin::refused)?
                .into_inner();
            globals
                .output()
                .show(&json!({"token": reply.token, "valid_seconds": reply.valid_seconds}))
        }
    }
}

/// Runs a `member` command.
///
/// Errors: those of the cluster.
pub async fn run_member(globals: &Globals, command: MemberCommands) -> Outcome {
    let mut admin =
        admin::connect_within(globals, limit_of(globals, !matches!(command, MemberCommands::Ls)))
            .await?;

    let reply = match command {
        MemberCommands::Ls => {
            let status =
                admin.status(v1::StatusRequest {}).await.map_err(admin::refused)?.into_inner();
            let members_json = if globals.output().is_json() {
                members(&status.members)
            } else {
                member_table(&status.members)
            };
            return globals.output().show(&members_json);
        }
        MemberCommands::Add { peer, voter } => {
            admin.add_member(v1::AddMemberRequest { peer_address: peer, voter }).await
        }
        MemberCommands::Promote { id } => {
            let id = member(&mut admin, &id).await?;
            admin.promote_member(v1::MemberRequest { id }).await
        }
        MemberCommands::Remove { id } => {
            let id = member(&mut admin, &id).await?;
            admin.remove_member(v1::MemberRequest { id }).await
        }
        MemberCommands::Replace { old, new } => {
            let old = member(&mut admin, &old).await?;
            let new = member(&mut admin, &new).await?;
            admin.replace_member(v1::ReplaceMemberRequest { old, new }).await
        }
    };

    show_members(globals, reply)
}

/// Time limit for a change of the membership, which may have to wait until a node has caught up.
/// The server gives up after a minute.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(70);

/// Returns the time limit for an answer.
fn limit_of(globals: &Globals, is_change: bool) -> Duration {
    if is_change { globals.timeout.unwrap_or(CHANGE_TIMEOUT) } else { globals.timeout() }
}

/// Returns the id of a member that is given by id or name.
///
/// Errors: NotFound and Usage, naming the members.
async fn member(admin: &mut admin::Admin, name: &str) -> Outcome<u64> {
    if let Ok(id) = name.parse() {
        return Ok(id);
    }
    let status = admin.status(v1::StatusRequest {}).await.map_err(admin::refused)?.into_inner();
    id_of(&status.members, name)
}

fn id_of(members: &[v1::Member], name: &str) -> Outcome<u64> {
    let found: Vec<u64> =
        members.iter().filter(|member| member.name == name).map(|member| member.id).collect();
    match found[..] {
        [id] => Ok(id),
        [] => {
            let known = members.iter().map(|member| match member.name.as_str() {
                "" => member.id.to_string(),
                name => format!("{} ({name})", member.id),
            });
            let known: Vec<String> = known.collect();
            let text =
                format!("no member has the name {name:?}; the members are {}", known.join(", "));
            Err(Failure::new(Exit::NotFound, text))
        }
        _ => Err(Failure::usage(format!("several members have the name {name:?}; give an id"))),
    }
}

fn show_cluster(globals: &Globals, cluster: &[u8], listed: &[v1::Member]) -> Outcome {
    if globals.output().is_json() {
        return globals
            .output()
            .show(&json!({"cluster": hex(cluster), "members": members(listed)}));
    }
    globals.output().show(&member_table(listed))
}

fn show_members(
    globals: &Globals,
    reply: Result<tonic::Response<v1::MemberReply>, tonic::Status>,
) -> Outcome {
    let reply = reply.map_err(admin::refused)?.into_inner();
    if globals.output().is_json() {
        return globals
            .output()
            .show(&json!({"leader": known(reply.leader), "members": members(&reply.members)}));
    }
    globals.output().show(&member_table(&reply.members))
}

/// Returns the members as a table for people. Names appear if any member has one. An unreachable
/// node has no numbers, because it can't have reported them.
pub fn member_table(all: &[v1::Member]) -> Value {
    let has_names = all.iter().any(|member| !member.name.is_empty());
    let mut rows = members(all);
    for row in rows.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        let name = row.shift_remove("name").filter(|_| has_names);
        if row["reachable"] == false {
            for unknown in ["applied_zxid", "lag_entries", "version", "disk_low"] {
                row[unknown] = Value::Null;
            }
        }
        if let Some(name) = name {
            row.shift_insert(1, "name".into(), name);
        }
    }
    rows
}

fn show_status(globals: &Globals, status: &v1::StatusReply) -> Outcome {
    let output = globals.output();
    let value = status_value(status);

    if output.is_json() {
        output.show(&value)?;
    } else {
        let mut head = value.clone();
        if status.healthy && status.members.iter().any(|member| !member.reachable) {
            head["healthy"] = "degraded".into();
        }
        let rest = head.as_object_mut().map(|fields| {
            (
                fields.shift_remove("members").unwrap_or_default(),
                fields.shift_remove("warnings").unwrap_or_default(),
            )
        });

        output.show(&head)?;
        if let Some((_, warnings)) = rest {
            output.line("")?;
            output.show(&member_table(&status.members))?;
            for warning in warnings.as_array().into_iter().flatten().filter_map(Value::as_str) {
                output.record(&format!("warning: {warning}"))?;
            }
        }
    }

    if status.leader == 0 {
        return Err(Failure::new(Exit::Unreachable, no_leader(status)));
    }
    Ok(())
}

/// Explains in one sentence why there is no leader, and which nodes are missing.
pub fn no_leader(status: &v1::StatusReply) -> String {
    if status.cluster.is_empty() {
        return "the cluster is not initialised: run `quorate cluster init`".into();
    }

    let missing: Vec<String> = status
        .members
        .iter()
        .filter(|member| !member.reachable && member.id != status.node)
        .map(|member| format!("node {} ({})", member.id, member.peer_address))
        .collect();
    if missing.is_empty() {
        "no leader: an election is under way".into()
    } else {
        format!("no quorum: {} cannot be reached", missing.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_has_its_documented_shape() {
        let status = v1::StatusReply {
            cluster: vec![0xab; 16].into(),
            leader: 2,
            node: 1,
            applied_zxid: 1 << 60,
            members: vec![v1::Member { id: 1, role: "follower".into(), ..Default::default() }],
            ..Default::default()
        };
        let value = status_value(&status);
        assert_eq!(value["leader"], 2);
        assert_eq!(value["applied_zxid"], "1152921504606846976");
        assert_eq!(value["cluster"], "ab".repeat(16));
        assert_eq!(value["members"][0]["id"], 1);
        assert_eq!(status_value(&v1::StatusReply::default())["leader"], Value::Null);
    }

    #[test]
    fn an_unreachable_member_is_shown_without_numbers() {
        let up = v1::Member {
            id: 1,
            name: "db1".into(),
            reachable: true,
            version: "1".into(),
            ..Default::default()
        };
        let table = member_table(&[up, v1::Member { id: 2, ..Default::default() }]);
        let names: Vec<&String> = table[0].as_object().expect("a row").keys().take(3).collect();
        assert_eq!(names, ["id", "name", "role"]);
        assert_eq!((&table[0]["version"], &table[1]["version"]), (&json!("1"), &Value::Null));
        assert!(
            member_table(&[v1::Member::default()])[0].get("name").is_none(),
            "no member has a name"
        );
    }

    #[test]
    fn members_are_found_by_name() {
        let member = |id, name: &str| v1::Member { id, name: name.into(), ..Default::default() };
        let members = [member(1, "db1"), member(2, "twin"), member(3, "twin"), member(4, "")];
        assert_eq!(id_of(&members, "db1").expect("one"), 1);
        assert_eq!(id_of(&members, "twin").expect_err("two").exit, Exit::Usage);
        let unknown = id_of(&members, "db9").expect_err("none");
        assert!(
            unknown.text.ends_with("the members are 1 (db1), 2 (twin), 3 (twin), 4"),
            "{unknown}"
        );
    }

    #[test]
    fn a_missing_quorum_says_who_is_missing() {
        let mut status =
            v1::StatusReply { cluster: vec![1; 16].into(), node: 1, ..Default::default() };
        for id in 1..=3 {
            let peer_address = format!("h{id}:2381");
            status.members.push(v1::Member {
                id,
                peer_address,
                reachable: id == 1,
                ..Default::default()
            });
        }
        assert_eq!(
            no_leader(&status),
            "no quorum: node 2 (h2:2381), node 3 (h3:2381) cannot be reached"
        );
        status.cluster = Vec::new().into();
        assert!(no_leader(&status).contains("cluster init"));
    }
}
