//! `check --before-init`: checks whether hosts are suitable for a cluster, before there is one.
//!
//! Every node measures its own disk and its connections to the other nodes of `--join`. The clocks
//! are compared here. Not here: the measurements (`server/node/src/cluster/admin/host_check.rs`).

use std::{collections::BTreeSet, sync::Arc, time::Instant};

use futures::future::join_all;
use quorate_client::{hosts::Target, tls, transport::Tcp};
use quorate_proto::v1;
use quorate_seam::{Clock, SystemClock};

use crate::{
    Globals, admin,
    check::{Finding, Verdict, finding},
    connect::credentials,
    context,
    exit::Outcome,
};

/// Every write waits for a sync of the disk. A disk that is slower than this is a warning or
/// critical, in us.
const SYNC_WARNING_US: u32 = 20_000;
const SYNC_CRITICAL_US: u32 = 500_000;

/// Every write also waits for a round trip. The default time between heartbeats is the limit, in
/// us.
const ROUND_TRIP_WARNING_US: u32 = 20_000;
const ROUND_TRIP_CRITICAL_US: u32 = 100_000;

/// Tokens, certificates and times in znodes depend on the clocks, in ms.
const CLOCK_WARNING_MS: i64 = 1_000;

/// The answer of a host.
struct Tested {
    reply: v1::TestHostReply,
    /// By how much its clock is ahead of this machine's, in ms, and how far off this value may be.
    clock_ahead_ms: i64,
    uncertain_ms: i64,
}

/// Tests all endpoints.
///
/// Errors: Usage for invalid endpoints.
pub(super) async fn findings(globals: &Globals) -> Outcome<Vec<Finding>> {
    let Target { hosts, tls, .. } = context::target(globals)?;
    let connector = tls::connector(tls, Arc::new(Tcp))?;
    let credentials = credentials(globals)?;

    let test = async |host: &String| {
        let mut node = admin::connect_as(&connector, host, &credentials, globals.timeout()).await?;
        let reply =
            node.test_host(v1::TestHostRequest {}).await.map_err(admin::refused)?.into_inner();

        // The test takes time, so the clock is read with a call that takes none.
        let start = Instant::now();
        let sent_ms = SystemClock.wall_ms();
        let time_ms =
            node.clock(v1::ClockRequest {}).await.map_err(admin::refused)?.into_inner().time_ms;
        let trip_ms = i64::try_from(start.elapsed().as_millis()).unwrap_or(i64::MAX);
        let here_ms = i64::try_from(sent_ms).unwrap_or_default().saturating_add(trip_ms / 2);
        let clock_ahead_ms = i64::try_from(time_ms).unwrap_or_default().saturating_sub(here_ms);
        Outcome::Ok(Tested { reply, clock_ahead_ms, uncertain_ms: trip_ms / 2 + 1 })
    };

    let answers = join_all(hosts.iter().map(test)).await;
    let answers = answers.into_iter().map(|answer| answer.map_err(|failure| failure.text));
    Ok(examine(&hosts.into_iter().zip(answers).collect::<Vec<_>>()))
}

fn examine(answers: &[(String, Result<Tested, String>)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut tested = Vec::new();
    for (host, answer) in answers {
        match answer {
            Ok(answer) => {
                tested.push(answer);
                findings.extend([of_membership(host, &answer.reply), of_disk(host, &answer.reply)]);
                findings.extend(answer.reply.peers.iter().map(|peer| of_connection(host, peer)));
            }
            Err(why) => {
                let why = if why.contains(host.as_str()) {
                    why.clone()
                } else {
                    format!("{host}: {why}")
                };
                findings.push(finding(
                    "host",
                    Verdict::Critical,
                    format!("{why}; start `quorate serve` there"),
                ));
            }
        }
    }

    findings.extend(of_clocks(&tested));
    findings.extend(of_lists(&tested));
    findings
}

fn of_membership(host: &str, reply: &v1::TestHostReply) -> Finding {
    if reply.cluster.is_empty() {
        return finding(
            "host",
            Verdict::Ok,
            format!("{host} is running and belongs to no cluster"),
        );
    }
    let detail =
        format!("{host} belongs to cluster {} already; it can't join a new one", reply.cluster);
    finding("host", Verdict::Warning, detail)
}

/// Returns which of two limits a value exceeds.
fn verdict(value: u32, warning: u32, critical: u32) -> Verdict {
    match value {
        value if value >= critical => Verdict::Critical,
        value if value >= warning => Verdict::Warning,
        _ => Verdict::Ok,
    }
}

fn milliseconds(us: u32) -> String {
    format!("{:.1} ms", f64::from(us) / 1_000.0)
}

fn of_disk(host: &str, reply: &v1::TestHostReply) -> Finding {
    if !reply.disk_error.is_empty() {
        return finding(
            "disk",
            Verdict::Critical,
            format!("{host} can't write its data: {}", reply.disk_error),
        );
    }

    if reply.free_bytes < reply.low_bytes {
        let detail = format!(
            "{host} has {} MiB free; below {} MiB it accepts only deletes",
            reply.free_bytes >> 20,
            reply.low_bytes >> 20
        );
        return finding("disk", Verdict::Critical, detail);
    }

    let typical = reply.sync_us.get(reply.sync_us.len() / 2).copied().unwrap_or_default();
    let slowest = reply.sync_us.last().copied().unwrap_or_default();
    let found = verdict(typical, SYNC_WARNING_US, SYNC_CRITICAL_US).max(verdict(
        slowest,
        SYNC_CRITICAL_US,
        u32::MAX,
    ));
    let advice = if found == Verdict::Ok {
        ""
    } else {
        "; use a faster disk, or one that nothing else writes to"
    };

    let typical = milliseconds(typical);
    let slowest = milliseconds(slowest);
    finding(
        "disk",
        found,
        format!("{host} syncs a write in {typical}, at worst in {slowest}{advice}"),
    )
}

fn of_connection(host: &str, peer: &v1::PeerTest) -> Finding {
    if !peer.error.is_empty() {
        return finding(
            "network",
            Verdict::Critical,
            format!("{host} can't reach {}: {}", peer.address, peer.error),
        );
    }

    let found = verdict(peer.round_trip_us, ROUND_TRIP_WARNING_US, ROUND_TRIP_CRITICAL_US);
    let advice = match found {
        Verdict::Ok => "",
        _ => "; every write waits for this, so place the nodes closer together",
    };
    let time = milliseconds(peer.round_trip_us);
    finding(
        "network",
        found,
        format!("{host} gets an answer from {} in {time}{advice}", peer.address),
    )
}

fn of_clocks(tested: &[&Tested]) -> Option<Finding> {
    let earliest = tested.iter().min_by_key(|host| host.clock_ahead_ms)?;
    let latest = tested.iter().max_by_key(|host| host.clock_ahead_ms)?;
    let differ_ms = latest.clock_ahead_ms - earliest.clock_ahead_ms;
    let certain_ms = differ_ms - latest.uncertain_ms - earliest.uncertain_ms;

    if certain_ms < CLOCK_WARNING_MS {
        return Some(finding(
            "clock",
            Verdict::Ok,
            format!("the clocks differ by {differ_ms} ms or less"),
        ));
    }

    let ahead = &latest.reply.peer_address;
    let behind = &earliest.reply.peer_address;
    let detail = format!(
        "{ahead} is {differ_ms} ms ahead of {behind}; synchronise the clocks, for example with \
         chrony"
    );
    Some(finding("clock", Verdict::Warning, detail))
}

fn of_lists(tested: &[&Tested]) -> Option<Finding> {
    let lists: BTreeSet<BTreeSet<&String>> =
        tested.iter().map(|host| host.reply.join.iter().collect()).collect();
    let first = lists.first()?;

    if lists.len() > 1 {
        let text = "the nodes were started with different lists in --join; use the same list for \
                    all of them";
        return Some(finding("join", Verdict::Critical, text));
    }
    if first.len() > tested.len() {
        let text = format!(
            "{} nodes are in --join, but only {} were tested: list all of them",
            first.len(),
            tested.len()
        );
        return Some(finding("join", Verdict::Warning, text));
    }
    Some(finding("join", Verdict::Ok, format!("all nodes have the same list of {}", first.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tested(name: &str) -> Tested {
        let join = vec!["a:1".to_owned(), "b:1".to_owned()];
        let peers = join.iter().filter(|address| *address != name);
        let peers = peers.map(|address| v1::PeerTest {
            address: address.clone(),
            round_trip_us: 300,
            ..Default::default()
        });
        let reply = v1::TestHostReply {
            peer_address: name.into(),
            sync_us: vec![900, 1_000, 4_000],
            free_bytes: 2,
            low_bytes: 1,
            peers: peers.collect(),
            join: join.clone(),
            ..Default::default()
        };
        Tested { reply, clock_ahead_ms: 0, uncertain_ms: 1 }
    }

    fn worst(change: impl FnOnce(&mut Tested)) -> (Verdict, &'static str) {
        let mut first = tested("a:1");
        change(&mut first);
        let findings = examine(&[("a:2".into(), Ok(first)), ("b:2".into(), Ok(tested("b:1")))]);
        let worst =
            findings.into_iter().max_by_key(|finding| finding.verdict).expect("there are findings");
        (worst.verdict, worst.check)
    }

    #[test]
    fn each_problem_has_its_verdict() {
        assert_eq!(worst(|_| {}).0, Verdict::Ok);
        assert_eq!(worst(|host| host.reply.sync_us = vec![30_000; 3]), (Verdict::Warning, "disk"));
        assert_eq!(
            worst(|host| host.reply.sync_us = vec![900, 1_000, 600_000]),
            (Verdict::Warning, "disk")
        );
        assert_eq!(worst(|host| host.reply.free_bytes = 0), (Verdict::Critical, "disk"));
        assert_eq!(
            worst(|host| host.reply.disk_error = "read-only".into()),
            (Verdict::Critical, "disk")
        );
        assert_eq!(
            worst(|host| host.reply.peers[0].error = "refused".into()),
            (Verdict::Critical, "network")
        );
        assert_eq!(
            worst(|host| host.reply.peers[0].round_trip_us = 50_000),
            (Verdict::Warning, "network")
        );
        assert_eq!(worst(|host| host.clock_ahead_ms = 1_500), (Verdict::Warning, "clock"));
        assert_eq!(worst(|host| host.reply.cluster = "12".into()), (Verdict::Warning, "host"));
        assert_eq!(worst(|host| host.reply.join.truncate(1)), (Verdict::Critical, "join"));

        let findings = examine(&[
            ("a:2".into(), Ok(tested("a:1"))),
            ("b:2".into(), Err("b:2: refused".into())),
        ]);
        assert!(
            findings
                .iter()
                .any(|found| found.verdict == Verdict::Critical && found.detail.contains("b:2"))
        );
    }
}
