//! Turns the reports of `quorate bench` into tables.
//!
//! A figure is the median of the rounds. A ratio is the median of the rounds' ratios. Not here:
//! measuring.

use std::collections::BTreeMap;

use serde_json::Value;

use super::loads::{LOADS, Load, Part, Side};

/// The reports by name of the load and side, one for each round.
pub(super) type Reports = BTreeMap<(&'static str, Side), Vec<Value>>;

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

/// Returns the rate or latency in a report.
pub(super) fn figure(load: &Load, report: &Value) -> f64 {
    number(&report[if load.is_latency() { "p50_us" } else { "ops_per_second" }])
}

/// Returns the CPU time of all nodes for one operation, in microseconds.
pub(super) fn servers_cpu_us(report: &Value) -> f64 {
    let nodes = report["processes"].as_array().into_iter().flatten();
    1e6 * nodes.map(|node| number(&node["cpu_seconds"])).sum::<f64>() / number(&report["ops"])
}

/// Returns the CPU time of the client for one operation, in microseconds.
pub(super) fn client_cpu_us(report: &Value) -> f64 {
    1e6 * number(&report["bench_cpu_seconds"]) / number(&report["ops"])
}

/// Returns the table of a part; empty if none of its loads was measured.
pub(super) fn comparison(part: Part, reports: &Reports) -> String {
    let mut table = String::new();
    for load in LOADS {
        let figures = |side: &Side| -> Option<(Side, Vec<f64>)> {
            Some((
                *side,
                reports
                    .get(&(load.name, *side))?
                    .iter()
                    .map(|report| figure(load, report))
                    .collect(),
            ))
        };
        let sides: Vec<_> = part.sides().iter().filter_map(figures).collect();
        let (Some(target), [(_, ours), others @ ..]) = (load.target(part), &sides[..]) else {
            continue;
        };

        if table.is_empty() {
            let names: Vec<_> = sides.iter().map(|(side, _)| side.name()).collect();
            table = format!(
                "\n| {part:?} | {} | target |\n|---|{}\n",
                names.join(" | "),
                "--:|".repeat(names.len() + 1)
            );
        }

        let ratio = |theirs: &[f64]| {
            median(ours.iter().zip(theirs).map(|(ours, theirs)| {
                if load.is_latency() { theirs / ours } else { ours / theirs }
            }))
        };
        table += &format!("| {} | {:.0} |", load.name, median(ours.clone()));
        for (_, theirs) in others {
            table += &format!(" {:.0} ({:.2}x) |", median(theirs.clone()), ratio(theirs));
        }

        let (unit, is_missed) = if load.targets_are_rates {
            ("/s", median(ours.clone()) < target)
        } else {
            (
                "x",
                others
                    .iter()
                    .any(|(side, theirs)| *side == part.sides()[1] && ratio(theirs) < target),
            )
        };
        table += &format!(" {target}{unit}{} |\n", if is_missed { " **missed**" } else { "" });
    }
    table
}

/// Returns a table of the CPU time that one operation takes with each protocol of Quorate.
pub(super) fn cpu_times(part: Part, reports: &Reports) -> String {
    let mut table =
        "\n| CPU time of one operation, us | side | nodes | client |\n|---|---|--:|--:|\n"
            .to_owned();
    for load in LOADS.iter().filter(|load| load.target(part).is_some()) {
        for side in [Side::Native, Side::Port] {
            let Some(rounds) = reports.get(&(load.name, side)) else { continue };
            let nodes = median(rounds.iter().map(servers_cpu_us));
            let client = median(rounds.iter().map(client_cpu_us));
            table += &format!("| {} | {} | {nodes:.2} | {client:.2} |\n", load.name, side.name());
        }
    }
    table
}

/// Returns a table of the gaps in each round, in ms, with a row for each kind of failure.
pub(super) fn gaps(failures: &[(&str, BTreeMap<Side, Vec<f64>>)]) -> String {
    let cell = |rounds: &Vec<f64>| {
        let [shortest, longest] =
            [f64::min, f64::max].map(|pick| rounds.iter().copied().fold(f64::NAN, pick));
        format!(" {:.0} ({shortest:.0} to {longest:.0}) |", median(rounds.clone()))
    };

    let sides = failures.iter().take(1).flat_map(|(_, gaps)| gaps.keys());
    let names: Vec<_> = sides.map(|side| side.name()).collect();
    let mut table = format!(
        "\n| gap in ms, median and range | {} |\n|---|{}\n",
        names.join(" | "),
        "--:|".repeat(names.len())
    );
    for (name, gaps) in failures {
        table += &format!("| {name} |{}\n", gaps.values().map(cell).collect::<String>());
    }
    table
}

pub(super) fn median(figures: impl IntoIterator<Item = f64>) -> f64 {
    let mut figures: Vec<f64> = figures.into_iter().collect();
    figures.sort_by(f64::total_cmp);
    match figures.len() {
        0 => f64::NAN,
        odd if odd % 2 == 1 => figures[odd / 2],
        even => (figures[even / 2 - 1] + figures[even / 2]) / 2.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_in_the_middle() {
        assert!((median(vec![3.0, 1.0, 2.0]) - 2.0).abs() < 1e-9);
        assert!((median(vec![4.0, 1.0]) - 2.5).abs() < 1e-9);
        assert!(median(Vec::new()).is_nan());
    }

    #[test]
    fn gaps_are_shown_with_their_range() {
        let table = gaps(&[("killed", [(Side::Etcd, vec![1200.0, 900.0, 1800.4])].into())]);
        assert!(
            table.ends_with("| etcd |\n|---|--:|\n| killed | 1200 (900 to 1800) |\n"),
            "{table}"
        );
    }

    #[test]
    fn the_target_for_many_locks_is_a_rate() {
        for (rate, end) in [(7799, " 7800/s **missed** |\n"), (7800, " 7800/s |\n")] {
            let rounds = vec![serde_json::json!({"ops_per_second": rate})];
            let table = comparison(
                Part::Locks,
                &[(("64 locks, 64 clients, cycles/s", Side::Native), rounds)].into(),
            );
            assert!(table.ends_with(end), "{table}");
        }
    }

    #[test]
    fn a_lower_latency_is_better_and_the_target_refers_to_the_second_side() {
        let rounds =
            |figures: [u32; 3]| figures.map(|us| serde_json::json!({"p50_us": us})).to_vec();
        let sides = [
            (Side::Native, [100, 200, 400]),
            (Side::ZooKeeper, [50, 100, 900]),
            (Side::Etcd, [300, 600, 900]),
        ];
        let reports = sides.map(|(side, figures)| ((LOADS[0].name, side), rounds(figures))).into();
        assert_eq!(
            comparison(Part::Native, &reports),
            "\n| Native | Quorate | ZooKeeper | etcd | target |\n|---|--:|--:|--:|--:|\n\
             | write 1x1, p50 us | 200 | 100 (0.50x) | 600 (3.00x) | 1x **missed** |\n"
        );
        assert_eq!(comparison(Part::Locks, &reports), "");
    }
}
