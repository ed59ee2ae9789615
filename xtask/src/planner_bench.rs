//! `cargo xtask planner-bench`: the partition planner beside the assignor of Kafka's group
//! coordinator.
//!
//! Both get the same groups and events, and each plan is repeated until it is fast before it is
//! measured. The programs run one after the other, in alternating order, and the tables have the
//! medians of the rounds.
//!
//! Kafka assigns partitions without replicas, weights, zones or limits, so only that can be
//! compared. A second table has the planner's times for three replicas in three zones. The
//! measurements themselves are in `core/planner`: `examples/measure.rs` and `benches/kafka`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::step;

/// Topics, partitions of each, and members. The largest group is the one for which Kafka's
/// developers published a time.
const GROUPS: [[&str; 3]; 3] =
    [["1", "10000", "200"], ["100", "100", "200"], ["100", "2500", "5000"]];

/// The measured events: the names in the programs' output, and those in the tables.
const EVENTS: [(&str, &str); 4] = [
    ("first", "first assignment"),
    ("again", "nothing changed"),
    ("lost", "a member lost"),
    ("joined", "a member joined"),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of rounds; each takes a minute.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
}

/// One plan: its time, what moves, and the greatest difference between members afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Measured {
    microseconds: u64,
    moves: u64,
    difference: u64,
}

/// The results by group and event, of all rounds.
type Results = BTreeMap<String, Vec<Measured>>;

/// Measures both and prints the tables.
pub(crate) fn run(args: &Args) -> Result<()> {
    let kafka = install_kafka()?;
    let quorate = build()?;
    let groups = GROUPS.as_flattened();

    let mut ours = Results::new();
    let mut theirs = Results::new();
    let mut replicated = Results::new();
    for round in 0..args.rounds {
        let mut java = Command::new("java");
        java.arg("-Xmx2g").arg("-cp").arg(&kafka).arg("MeasureKafka").args(groups);
        let mut native = Command::new(&quorate);
        native.args(groups);
        if round % 2 == 0 {
            measure(java, &mut theirs)?;
            measure(native, &mut ours)?;
        } else {
            measure(native, &mut ours)?;
            measure(java, &mut theirs)?;
        }
        measure(Command::new(&quorate), &mut replicated)?;
    }

    print!("{}", tables(&ours, &theirs, &replicated)?);
    Ok(())
}

fn build() -> Result<PathBuf> {
    let arguments = [
        "build",
        "--locked",
        "--profile",
        "dist",
        "--package",
        "quorate-planner",
        "--example",
        "measure",
    ];
    step::run(step::cargo_command(&arguments))?;
    Ok(step::target().join("dist/examples/measure"))
}

/// Installs Kafka's libraries in `target/tools` unless they are there, compiles the measurement,
/// and returns the class path.
fn install_kafka() -> Result<String> {
    ensure!(
        step::has("mvn") && step::has("javac"),
        "`mvn` or `javac` is missing: Kafka's assignor needs Maven and a JDK"
    );

    let source = step::root().join("core/planner/benches/kafka");
    let home = step::target().join("tools/kafka");
    let jars = home.join("jars");
    let classes = home.join("classes");
    let wanted = fs::read_to_string(source.join("pom.xml"))?;

    // This copy is written last, so it shows which libraries were installed completely.
    let installed = home.join("pom.xml");
    if fs::read_to_string(&installed).ok().as_ref() != Some(&wanted) {
        if home.exists() {
            fs::remove_dir_all(&home)?;
        }
        fs::create_dir_all(&classes)?;
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "--file"]).arg(source.join("pom.xml"));
        maven.args(["dependency:copy-dependencies", "-DincludeScope=runtime"]);
        maven.arg(format!("-DoutputDirectory={}", jars.display()));
        step::run(maven)
            .context("can't install Kafka's libraries; Maven needs its repository once")?;
        fs::write(&installed, wanted)?;
    }

    let all = jars.join("*").display().to_string();
    let mut compile = Command::new("javac");
    compile.arg("-d").arg(&classes).args(["-cp", &all]).arg(source.join("MeasureKafka.java"));
    step::run(compile)?;
    Ok(format!("{}:{all}", classes.display()))
}

/// Runs a program and adds what it prints.
fn measure(mut program: Command, results: &mut Results) -> Result<()> {
    let name = Path::new(program.get_program()).display().to_string();
    let output = program.output().with_context(|| format!("can't start {name}"))?;
    ensure!(
        output.status.success(),
        "{name} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    for line in String::from_utf8(output.stdout)?.lines() {
        println!("{line}");
        let (name, measured) = parse(line).with_context(|| format!("{name} printed {line:?}"))?;
        results.entry(name).or_default().push(measured);
    }
    Ok(())
}

/// Parses a line: a group, an event, and three numbers.
fn parse(line: &str) -> Option<(String, Measured)> {
    let mut fields = line.rsplitn(4, ' ');
    let mut number = || fields.next()?.parse().ok();
    let difference = number()?;
    let moves = number()?;
    let microseconds = number()?;
    Some((fields.next()?.to_owned(), Measured { microseconds, moves, difference }))
}

fn tables(ours: &Results, theirs: &Results, replicated: &Results) -> Result<String> {
    let median = |results: &Results, name: &str| {
        let mut all =
            results.get(name).cloned().with_context(|| format!("no result for {name}"))?;
        all.sort();
        Ok::<_, anyhow::Error>(all[all.len() / 2])
    };

    let mut text = String::from(
        "\n| topics x partitions, members | event | Quorate | Kafka | moves | greatest minus least |\n|---|---|---|---|---|---|\n",
    );
    for [topics, partitions, members] in GROUPS {
        for (event, title) in EVENTS {
            let name = format!("{topics} {partitions} {members} {event}");
            let our = median(ours, &name)?;
            let their = median(theirs, &name)?;
            text += &format!(
                "| {topics} x {partitions}, {members} | {title} | {} | {} | {}, {} | {}, {} |\n",
                milliseconds(our),
                milliseconds(their),
                our.moves,
                their.moves,
                our.difference,
                their.difference,
            );
        }
    }

    text += "\n10,000 partitions with 3 replicas over 200 members in 3 zones:\n\n";
    text += "| event | by count | moves | by weight | moves |\n|---|---|---|---|---|\n";
    for (event, title) in EVENTS {
        let count = median(replicated, &format!("count {event}"))?;
        let weight = median(replicated, &format!("weight {event}"))?;
        let count_time = milliseconds(count);
        let weight_time = milliseconds(weight);
        text += &format!(
            "| {title} | {count_time} | {} | {weight_time} | {} |\n",
            count.moves, weight.moves
        );
    }
    Ok(text)
}

fn milliseconds(measured: Measured) -> String {
    format!("{}.{:02} ms", measured.microseconds / 1_000, measured.microseconds % 1_000 / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_both_programs_are_read() {
        let (name, measured) =
            parse("100 2500 5000 first 10494 250000 1").expect("the line is right");
        assert_eq!(name, "100 2500 5000 first");
        assert_eq!(measured, Measured { microseconds: 10_494, moves: 250_000, difference: 1 });
        assert_eq!(milliseconds(measured), "10.49 ms");
        assert_eq!(parse("SLF4J: no logger"), None);
    }
}
