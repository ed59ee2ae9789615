//! `cargo xtask compare`: measures what a change of the code or of a setting has gained or lost.
//!
//! Two clusters run the same load at the same time, so changes of the machine's speed affect both
//! alike. That shows differences of a few percent. Each round has new clusters, and the side that
//! starts first alternates.
//!
//! Not here: absolute rates and latencies, which need a machine for each cluster (`peers.rs`).

use std::{collections::BTreeMap, fs, path::PathBuf, thread};

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{
    clusters::Cluster,
    loads::{LOADS, Load, Part},
    tables::{client_cpu_us, figure, servers_cpu_us},
};
use crate::step;

/// Arguments of `cargo xtask compare`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Measure this binary of Quorate instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The binary to compare with; by default the same one.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// A setting that the baseline doesn't get, such as `traces.percent=0`. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = variable)]
    set: Vec<(String, String)>,
    /// Run only loads whose name contains this text, such as "watch" or "native: write".
    #[arg(long, default_value = "")]
    only: String,
    /// Number of rounds. Four times as many halve the error.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=999))]
    rounds: u32,
}

/// Returns the environment variable for a setting, and its value.
fn variable(setting: &str) -> Result<(String, String), &'static str> {
    let (key, value) =
        setting.split_once('=').ok_or("expected KEY=VALUE, such as traces.percent=0")?;
    Ok((format!("QUORATE_{}", key.to_uppercase().replace('.', "__")), value.into()))
}

/// Returns the loads of `cargo xtask peers` whose name contains `text`: name, protocol and load.
fn loads(text: &str) -> Vec<(String, &'static str, &'static Load)> {
    let mut loads = Vec::new();
    for load in LOADS {
        for (part, protocol) in
            [(Part::Port, "zookeeper"), (Part::Native, "native"), (Part::Locks, "native")]
        {
            let name = format!("{protocol}: {}", load.name);
            if load.target(part).is_some() && name.contains(text) {
                loads.push((name, protocol, load));
            }
        }
    }
    loads
}

/// Runs all rounds and prints the table.
pub(crate) fn run(args: &Args) -> Result<()> {
    let chosen = loads(&args.only);
    let names = loads("").into_iter().map(|(name, ..)| name).collect::<Vec<_>>();
    ensure!(
        !chosen.is_empty(),
        "no load's name contains {:?}. The loads are:\n{}",
        args.only,
        names.join("\n")
    );

    let binary = args.binary.clone().map_or_else(step::shipped, Ok)?;
    let sides = [(&binary, &args.set[..]), (args.baseline.as_ref().unwrap_or(&binary), &[])];
    let home = step::target().join("compare");
    let start = |side: usize| {
        Cluster::quorate(sides[side].0, &home.join(side.to_string()), 3, sides[side].1)
    };

    let mut ratios: BTreeMap<&str, (Vec<f64>, Vec<f64>)> = BTreeMap::new();
    let mut order = [0, 1];
    for round in 1..=args.rounds {
        println!("round {round} of {}", args.rounds);
        let clusters = [start(order[0])?, start(order[1])?];
        for (name, protocol, load) in &chosen {
            let reports = measure_together(&clusters, protocol, load)?;
            let [ours, baseline] = order.map(|at| &reports[at]);
            let (speeds, costs) = ratios.entry(name).or_default();
            let speed = figure(load, ours) / figure(load, baseline);
            speeds.push(if load.is_latency() { speed.recip() } else { speed });
            let cpu_us = |report| servers_cpu_us(report) + client_cpu_us(report);
            costs.push(cpu_us(ours) / cpu_us(baseline));
        }
        order.reverse();
    }

    println!(
        "\n| compared with the baseline (standard error) | speed | CPU time of one operation |\n|---|--:|--:|"
    );
    for (name, (speeds, costs)) in &ratios {
        println!("| {name} | {} | {} |", mean_with_error(speeds), mean_with_error(costs));
    }

    // Nodes that are just ending may still write there. The next run deletes the rest.
    let _ = fs::remove_dir_all(home);
    Ok(())
}

/// Runs a load on both clusters at once, and returns their reports.
fn measure_together(clusters: &[Cluster; 2], protocol: &str, load: &Load) -> Result<Vec<Value>> {
    clusters.iter().try_for_each(Cluster::wait_until_idle)?;
    let flags = format!("{} --seconds 2 --warm-up 300ms --keep", load.flags);
    let measure = |cluster: &Cluster| {
        let report = cluster.bench(protocol, &flags)?;
        ensure!(
            report["failed"] == 0,
            "operations of `quorate bench {flags}` have failed: {report}"
        );
        Ok(report)
    };
    thread::scope(|scope| {
        let runs = clusters.each_ref().map(|cluster| scope.spawn(|| measure(cluster)));
        runs.into_iter().map(|run| run.join().expect("measuring doesn't panic")).collect()
    })
}

/// Returns the geometric mean of at least two ratios, with its standard error.
fn mean_with_error(ratios: &[f64]) -> String {
    let count = ratios.len() as f64;
    let mean = ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / count;
    let variance =
        ratios.iter().map(|ratio| (ratio.ln() - mean).powi(2)).sum::<f64>() / (count - 1.0);
    format!("{:.3}x ({:.3})", mean.exp(), mean.exp() * (variance / count).sqrt())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_and_twice_the_speed_cancel_out() {
        assert_eq!(mean_with_error(&[0.5, 2.0]), "1.000x (0.693)");
        assert_eq!(mean_with_error(&[1.1, 1.1, 1.1]), "1.100x (0.000)");
    }

    #[test]
    fn settings_become_variables() {
        assert_eq!(
            variable("log.level=a.b=debug"),
            Ok(("QUORATE_LOG__LEVEL".into(), "a.b=debug".into()))
        );
        assert!(variable("log.level").is_err());
    }

    #[test]
    fn loads_are_chosen_by_name_and_protocol() {
        let protocols =
            |text| loads(text).into_iter().map(|(_, protocol, _)| protocol).collect::<Vec<_>>();
        assert_eq!(protocols("watch"), ["zookeeper", "native"]);
        assert_eq!(protocols("native: watch"), ["native"]);
    }
}
