//! The part `footprint`: the memory of a node, and the latency of writes at a fixed rate while
//! snapshots are taken.
//!
//! Each system has its usual settings, and is measured once, because filling it takes minutes.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};

use super::{
    Comparison,
    clusters::Cluster,
    loads::{Part, Side},
    rss,
    tables::median,
};

/// Number of znodes while the latency is measured.
const ZNODES_FOR_LATENCY: u32 = 100_000;

/// All three systems take a snapshot after 100,000 writes at the latest; these are 120,000.
const STEADY_WRITES: &str = "put --clients 64 --rate 2000 --seconds 60 --keep";

/// Time without load before the memory is read.
const SETTLING: Duration = Duration::from_secs(10);

impl Comparison<'_> {
    /// Measures each system, and returns the table.
    pub(super) fn footprint(&self) -> Result<String> {
        let mut table = format!(
            "\n| footprint | empty node, MB | with {} znodes, MB | at 2,000 writes/s: p50, ms | p99 \
             | p99.9 |\n|---|--:|--:|--:|--:|--:|\n",
            self.args.znodes
        );
        for &side in Part::Footprint.sides().iter().filter(|side| self.has(**side)) {
            table += &self.footprint_row(side)?;
        }
        Ok(table)
    }

    fn footprint_row(&self, side: Side) -> Result<String> {
        let cluster = self.start(side.system(), 3)?;
        let empty_mb = settled_mb(&cluster)?;

        self.create(&cluster, side, ZNODES_FOR_LATENCY)?;
        thread::sleep(SETTLING);
        let begun = SystemTime::now();
        let steady = cluster.bench(side.protocol(), STEADY_WRITES)?;
        self.store(side, 3, STEADY_WRITES, &steady)?;
        ensure!(
            has_snapshot_since(cluster.data(), begun)?,
            "{} has taken no snapshot during `quorate bench {STEADY_WRITES}`",
            side.name()
        );

        self.create(&cluster, side, self.args.znodes - ZNODES_FOR_LATENCY)?;
        let full_mb = settled_mb(&cluster)?;

        let ms = |field: &str| steady[field].as_f64().map(|us| us / 1e3).context("no latency");
        Ok(format!(
            "| {} | {empty_mb:.0} | {full_mb:.0} | {:.1} | {:.1} | {:.1} |\n",
            side.name(),
            ms("p50_us")?,
            ms("p99_us")?,
            ms("p999_us")?
        ))
    }

    fn create(&self, cluster: &Cluster, side: Side, count: u32) -> Result<()> {
        let flags = format!("create --clients 64 --outstanding 16 --count {count} --keep");
        let report = cluster.bench(side.protocol(), &flags)?;
        self.store(side, 3, &flags, &report)
    }
}

/// Returns the median of the nodes' resident memory after a time without load, in MB.
fn settled_mb(cluster: &Cluster) -> Result<f64> {
    thread::sleep(SETTLING);
    let sizes = cluster.nodes.iter().map(|node| Ok(rss(node.pid)? as f64 / 1e6));
    Ok(median(sizes.collect::<Result<Vec<_>>>()?))
}

/// Whether any of the three systems has written a snapshot below `dir` after `time`.
fn has_snapshot_since(dir: &Path, time: SystemTime) -> Result<bool> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        // Old snapshots and segments are deleted meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };

        let is_snapshot = dir.ends_with("snapshots")
            || path.extension().is_some_and(|extension| extension == "snap")
            || path.file_stem().is_some_and(|stem| stem == "snapshot");
        let found = if metadata.is_dir() {
            has_snapshot_since(&path, time)?
        } else {
            is_snapshot && metadata.modified()? > time
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}
