//! The part `failover`: the longest time without an acknowledged write when the leader fails.
//!
//! One client writes all the time, on a new cluster for each measurement. All systems have their
//! usual timeouts.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    Comparison,
    clusters::signal,
    loads::{Part, Side, System},
    tables,
};

/// Time from the start of the client until the leader fails.
const FAILURE_AFTER: Duration = Duration::from_secs(3);

/// How the leader fails, and where the client is connected.
struct Failure {
    name: &'static str,
    signal: &'static str,
    through_leader: bool,
}

const FAILURES: [Failure; 3] = [
    Failure { name: "the leader is killed", signal: "KILL", through_leader: false },
    Failure { name: "the leader goes silent", signal: "STOP", through_leader: false },
    Failure { name: "the same, with the client on it", signal: "STOP", through_leader: true },
];

impl Failure {
    /// Returns the arguments of `quorate bench`.
    fn flags(&self, side: Side) -> String {
        let timeout = match side {
            // etcd answers a write that was forwarded to the failed leader only after its own
            // timeout of seconds.
            Side::Etcd => "200ms",
            // ZooKeeper's client leaves a server after two thirds of its session timeout. Quorate's
            // session has 10 s.
            Side::ZooKeeper if self.through_leader => "6667ms",
            _ => "60s",
        };
        let seconds = match side {
            Side::ZooKeeper if self.signal == "STOP" => 19,
            _ => 7,
        };
        format!("put --clients 1 --warm-up 200ms --seconds {seconds} --keep --timeout {timeout}")
    }
}

impl Comparison<'_> {
    /// Measures all kinds of failure, and returns their table.
    pub(super) fn failover(&self) -> Result<String> {
        let mut sides: Vec<Side> =
            Part::Failover.sides().iter().copied().filter(|side| self.has(*side)).collect();
        let mut rows = Vec::new();

        for failure in &FAILURES {
            let mut gaps: BTreeMap<Side, Vec<f64>> = BTreeMap::new();
            for _ in 0..self.args.rounds {
                for &side in &sides {
                    gaps.entry(side).or_default().push(self.gap_ms(failure, side)?);
                }
                sides.reverse();
            }
            rows.push((failure.name, gaps));
        }

        Ok(tables::gaps(&rows))
    }

    fn gap_ms(&self, failure: &Failure, side: Side) -> Result<f64> {
        let mut cluster = self.start(side.system(), 3)?;
        if side.system() >= System::Quorate {
            cluster.wait_until_idle()?;
        }
        let leader = cluster.aim_clients(failure.through_leader)?;
        let flags = failure.flags(side);

        let started = Instant::now();
        let (report, failed) = thread::scope(|scope| {
            let bench = scope.spawn(|| cluster.bench(side.protocol(), &flags));
            thread::sleep(FAILURE_AFTER);
            let failed = signal(failure.signal, leader);
            (bench.join().expect("measuring doesn't panic"), failed)
        });
        let elapsed = started.elapsed().as_secs_f64();
        if failure.signal == "STOP" {
            signal("KILL", leader)?;
        }
        let report = failed.and(report)?;
        self.store(side, 3, &format!("{}: {flags}", failure.name), &report)?;

        let seconds = report["seconds"].as_f64().context("no duration")?;
        let gap = report["longest_gap_us"].as_f64().context("this binary reports no gaps")? / 1e6;
        // Everything but the measurement could have come before it.
        ensure!(
            elapsed - seconds < FAILURE_AFTER.as_secs_f64(),
            "the leader may have failed before the measurement began"
        );
        ensure!(
            gap < seconds - FAILURE_AFTER.as_secs_f64(),
            "{} may not have recovered before the measurement ended",
            side.name()
        );
        Ok(gap * 1e3)
    }
}
