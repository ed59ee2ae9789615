//! `check`: checks the health of the cluster, with the exit codes of Nagios.
//!
//! Each check has a name, a verdict and, if it is not ok, advice. The worst verdict is the exit
//! code: 0 ok, 1 warning, 2 critical, 3 unknown (no node answered). Not here: hosts without a
//! cluster (`before_init.rs`), and repairs.

use std::{collections::BTreeSet, sync::Arc};

use quorate_client::{hosts::Target, tls, transport::Tcp};
use quorate_common::{
    access::LOOPBACK_WARNING,
    warnings::{KEYS, KEYS_FULL, RECIPE_INSTANCE, RELEASES_DIFFER},
};
use quorate_proto::v1;
use serde_json::{Value, json};

use crate::{Globals, admin, before_init, cluster::no_leader, context, exit::Outcome};

/// A member that lags behind by more entries gets a warning.
const LAG_WARNING: u64 = 10_000;

/// Flags of `check`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Example: quorate check --endpoints db1:2281,db2:2281,db3:2281")]
pub struct Args {
    /// Test the hosts before you create a cluster: disks, clocks, and the connections between them.
    /// Start all nodes first, and list all of them in --endpoints.
    #[arg(long)]
    before_init: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Ok = 0,
    Warning = 1,
    Critical = 2,
    Unknown = 3,
}

impl Verdict {
    fn name(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Warning => "warning",
            Verdict::Critical => "critical",
            Verdict::Unknown => "unknown",
        }
    }
}

/// The result of one check.
#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    pub(super) check: &'static str,
    pub(super) verdict: Verdict,
    pub(super) detail: String,
}

pub(super) fn finding(check: &'static str, verdict: Verdict, detail: impl Into<String>) -> Finding {
    Finding { check, verdict, detail: detail.into() }
}

/// Checks the cluster. Exits with the code of the worst verdict, unless that is ok.
///
/// Errors: Usage for invalid endpoints.
pub async fn run(globals: &Globals, args: Args) -> Outcome {
    let findings = if args.before_init {
        before_init::findings(globals).await?
    } else {
        of_cluster(globals).await?
    };

    let worst = findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Unknown);
    globals.output().show(&rows(&findings))?;
    if worst == Verdict::Ok {
        return Ok(());
    }
    std::process::exit(worst as i32)
}

/// Returns findings as JSON.
pub fn rows(findings: &[Finding]) -> Vec<Value> {
    let row = |found: &Finding| {
        json!({
            "check": found.check,
            "verdict": found.verdict.name(),
            "detail": found.detail,
        })
    };
    findings.iter().map(row).collect()
}

/// Checks the cluster at the endpoints.
///
/// Errors: Usage for invalid endpoints.
pub async fn of_cluster(globals: &Globals) -> Outcome<Vec<Finding>> {
    let Target { hosts, tls, .. } = context::target(globals)?;
    let connector = tls::connector(tls, Arc::new(Tcp))?;

    let mut answers = Vec::new();
    for host in &hosts {
        let answer = async {
            let mut admin = admin::connect_to(&connector, host, globals.timeout()).await?;
            admin
                .status(v1::StatusRequest {})
                .await
                .map(tonic::Response::into_inner)
                .map_err(admin::refused)
        };
        answers.push((host.clone(), answer.await.map_err(|failure| failure.text)));
    }
    Ok(examine(&answers))
}

/// Runs all checks on the answers of the endpoints.
fn examine(answers: &[(String, Result<v1::StatusReply, String>)]) -> Vec<Finding> {
    let mut findings: Vec<Finding> =
        answers.iter().map(|(host, answer)| check_endpoint(host, answer)).collect();

    // A node that knows the leader has better information than one that doesn't.
    let statuses: Vec<&v1::StatusReply> =
        answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
    let Some(best) = statuses
        .iter()
        .max_by_key(|status| (status.healthy, status.leader != 0, status.applied_zxid))
    else {
        let detail = "no endpoint answers; is the cluster running?";
        findings.push(finding("quorum", Verdict::Unknown, detail));
        return findings;
    };
    if best.leader == 0 {
        findings.push(finding("quorum", Verdict::Critical, no_leader(best)));
        return findings;
    }

    findings.push(check_quorum(best));
    findings.extend(check_membership(best));
    findings.push(check_digests(best));
    findings.push(check_versions(best, &statuses));
    findings.push(check_disks(best));
    findings.push(check_lag(best));
    findings.extend(check_recipes(&statuses));
    findings.extend(check_keys(&statuses));
    findings.extend(other_warnings(best));
    findings
}

fn check_endpoint(host: &str, answer: &Result<v1::StatusReply, String>) -> Finding {
    match answer {
        // The check of the quorum reports a node that belongs to no cluster yet, or has no leader.
        Ok(status) if !status.healthy && status.leader != 0 => {
            let detail = format!(
                "{host}: node {} can't serve reads: it has no contact with a leader that has a \
                 quorum; check its connection to the other nodes",
                status.node
            );
            finding("endpoint", Verdict::Warning, detail)
        }
        Ok(status) => finding("endpoint", Verdict::Ok, format!("{host}: node {}", status.node)),
        Err(text) if text.contains(host) => finding("endpoint", Verdict::Warning, text.clone()),
        Err(text) => finding("endpoint", Verdict::Warning, format!("{host}: {text}")),
    }
}

fn voters(status: &v1::StatusReply) -> impl Iterator<Item = &v1::Member> {
    status.members.iter().filter(|member| member.role != "learner")
}

/// Returns `node N` for each member that meets a condition.
fn nodes_where(status: &v1::StatusReply, condition: impl Fn(&v1::Member) -> bool) -> Vec<String> {
    let members = status.members.iter().filter(|member| condition(member));
    members.map(|member| format!("node {}", member.id)).collect()
}

fn check_quorum(status: &v1::StatusReply) -> Finding {
    let leader = status.leader;
    let unreachable = nodes_where(status, |member| !member.reachable).join(", ");
    let up = voters(status).filter(|member| member.reachable).count();
    let majority = voters(status).count() / 2 + 1;
    let margin = status.fault_margin.unwrap_or(up as i64 - majority as i64);

    let (verdict, detail) = if margin < 0 {
        (Verdict::Critical, format!("{unreachable} cannot be reached"))
    } else if !status.healthy {
        (Verdict::Critical, format!("no quorum confirms that node {leader} leads"))
    } else if !unreachable.is_empty() {
        let detail =
            format!("leader {leader}; {unreachable} cannot be reached; can lose {margin} more");
        (Verdict::Warning, detail)
    } else {
        (Verdict::Ok, format!("leader {leader}, can lose {margin}"))
    };
    finding("quorum", verdict, detail)
}

fn check_membership(status: &v1::StatusReply) -> Option<Finding> {
    let detail = "the voters are changing: the old and the new ones both need a majority; the \
                  change completes by itself";
    status.joint.then(|| finding("membership", Verdict::Warning, detail))
}

/// Compares the digests of the members that have reported one for the same zxid.
fn check_digests(status: &v1::StatusReply) -> Finding {
    let reported =
        status.members.iter().filter(|member| member.digest_zxid != 0 && !member.digest.is_empty());
    let mut digests: Vec<(u64, &str, u64)> =
        reported.map(|member| (member.digest_zxid, member.digest.as_str(), member.id)).collect();
    digests.sort_unstable();

    match digests.windows(2).find(|pair| pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1) {
        Some(pair) => {
            let detail = format!(
                "nodes {} and {} differ at zxid {}; see rules for digests in the docs",
                pair[0].2, pair[1].2, pair[0].0
            );
            finding("digest", Verdict::Critical, detail)
        }
        None => {
            finding("digest", Verdict::Ok, format!("{} nodes compared, none differ", digests.len()))
        }
    }
}

fn check_versions(best: &v1::StatusReply, statuses: &[&v1::StatusReply]) -> Finding {
    let versions = best.members.iter().map(|member| member.version.as_str());
    let versions: BTreeSet<&str> = versions.filter(|version| !version.is_empty()).collect();
    let versions: Vec<&str> = versions.into_iter().collect();

    // A node with an older release doesn't report this, so all answers are searched.
    let releases_differ = warnings_of_kind(statuses, RELEASES_DIFFER).pop_first();
    match (versions.len(), releases_differ) {
        (0 | 1, None) => {
            let version = versions.first().copied().unwrap_or(best.version.as_str());
            finding("version", Verdict::Ok, version)
        }
        (0 | 1, Some(warning)) => finding("version", Verdict::Warning, warning),
        _ => {
            let detail = format!("{}; finish the upgrade", versions.join(" and "));
            finding("version", Verdict::Warning, detail)
        }
    }
}

fn check_disks(status: &v1::StatusReply) -> Finding {
    let low = nodes_where(status, |member| member.disk_low);
    let names = low.join(", ");
    if low.len() > voters(status).count() / 2 {
        let detail = format!("low on {names}: only deletes are accepted; free space");
        finding("disk", Verdict::Critical, detail)
    } else if !low.is_empty() {
        finding("disk", Verdict::Warning, format!("low on {names}; free space there"))
    } else {
        finding("disk", Verdict::Ok, "enough on every node")
    }
}

fn check_lag(status: &v1::StatusReply) -> Finding {
    let slow: Vec<String> = status
        .members
        .iter()
        .filter(|member| member.lag_entries > LAG_WARNING)
        .map(|member| format!("node {} by {} entries", member.id, member.lag_entries))
        .collect();
    if slow.is_empty() {
        finding("lag", Verdict::Ok, format!("nobody is more than {LAG_WARNING} entries behind"))
    } else {
        finding("lag", Verdict::Warning, slow.join(", "))
    }
}

fn check_recipes(statuses: &[&v1::StatusReply]) -> Vec<Finding> {
    let instances = warnings_of_kind(statuses, RECIPE_INSTANCE);
    if instances.is_empty() {
        return vec![finding("recipes", Verdict::Ok, "no instance is suspended or degraded")];
    }
    instances.into_iter().map(|warning| finding("recipes", Verdict::Critical, warning)).collect()
}

/// Reports the quota of the keys, stuck writes and compactions, and lagging watches.
fn check_keys(statuses: &[&v1::StatusReply]) -> Vec<Finding> {
    let convert = |warning: &str| {
        let verdict =
            if warning.starts_with(KEYS_FULL) { Verdict::Critical } else { Verdict::Warning };
        finding("keys", verdict, warning.trim_start_matches(KEYS))
    };
    warnings_of_kind(statuses, KEYS).into_iter().map(convert).collect()
}

/// Returns the warnings of a node that no other check reports.
fn other_warnings(status: &v1::StatusReply) -> impl Iterator<Item = Finding> {
    let other = status.warnings.iter().filter(|warning| {
        ![RELEASES_DIFFER, RECIPE_INSTANCE, KEYS].iter().any(|kind| warning.starts_with(kind))
    });
    other.map(|warning| match warning.as_str() {
        // This is a choice of the operator and no fault. It must not page anybody after an upgrade.
        LOOPBACK_WARNING => finding("access", Verdict::Ok, warning.clone()),
        _ => finding("warning", Verdict::Warning, warning.clone()),
    })
}

/// Returns the warnings of all nodes that begin with `kind`, each of them once.
fn warnings_of_kind<'a>(statuses: &[&'a v1::StatusReply], kind: &str) -> BTreeSet<&'a str> {
    let warnings = statuses.iter().flat_map(|status| &status.warnings);
    warnings.map(String::as_str).filter(|warning| warning.starts_with(kind)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> v1::StatusReply {
        let member = |id: u64| v1::Member {
            id,
            role: if id == 1 { "leader" } else { "follower" }.into(),
            reachable: true,
            version: "1".into(),
            digest: "d".into(),
            digest_zxid: 9,
            ..Default::default()
        };
        v1::StatusReply {
            leader: 1,
            node: 1,
            healthy: true,
            members: (1..=3).map(member).collect(),
            ..Default::default()
        }
    }

    fn worst(status: v1::StatusReply) -> (Verdict, &'static str) {
        let found = examine(&[("h:1".into(), Ok(status))]);
        let worst =
            found.into_iter().max_by_key(|finding| finding.verdict).expect("there are findings");
        (worst.verdict, worst.check)
    }

    #[test]
    fn verdicts_follow_the_worst_finding() {
        assert_eq!(worst(status()).0, Verdict::Ok);
        let mut one_down = status();
        one_down.members[2].reachable = false;
        assert_eq!(worst(one_down.clone()), (Verdict::Warning, "quorum"));

        one_down.members[1].reachable = false;
        assert_eq!(worst(one_down), (Verdict::Critical, "quorum"));
        let mut unhealthy = status();
        unhealthy.healthy = false;
        assert_eq!(worst(unhealthy), (Verdict::Critical, "quorum"));

        let mut changing = status();
        (changing.joint, changing.fault_margin) = (true, Some(0));
        assert_eq!(worst(changing.clone()), (Verdict::Warning, "membership"));
        changing.fault_margin = Some(-1);
        assert_eq!(worst(changing), (Verdict::Critical, "quorum"));

        let mut split = status();
        split.members[1].digest = "e".into();
        assert_eq!(worst(split), (Verdict::Critical, "digest"));
        let mut low = status();
        low.members[1].disk_low = true;
        assert_eq!(worst(low), (Verdict::Warning, "disk"));

        let mut mixed = status();
        mixed.members[1].version = "2".into();
        assert_eq!(worst(mixed), (Verdict::Warning, "version"));
        let warned =
            |warning: &str| worst(v1::StatusReply { warnings: vec![warning.into()], ..status() });
        assert_eq!(warned("recipe instance lock is suspended"), (Verdict::Critical, "recipes"));
        assert_eq!(warned(KEYS), (Verdict::Warning, "keys"));
        assert_eq!(warned(KEYS_FULL), (Verdict::Critical, "keys"));
        assert_eq!(warned(RELEASES_DIFFER), (Verdict::Warning, "version"));
        assert_eq!(warned(LOOPBACK_WARNING).0, Verdict::Ok);
        assert_eq!(worst(v1::StatusReply::default()), (Verdict::Critical, "quorum"));

        let unanswered = examine(&[("h:1".into(), Err("refused".into()))]);
        assert_eq!(unanswered.iter().map(|finding| finding.verdict).max(), Some(Verdict::Unknown));
    }
}
