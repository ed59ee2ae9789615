//! `cargo xtask recipe-bench`: measures the same rate limiter in Rust, TypeScript and Python.
//!
//! The scripts are the templates of `quorate recipe new`. Each recipe runs in a test bench
//! (`quorate recipe bench`), which times `State::apply` for each call, as on a node's apply thread.
//! The languages take turns in each round. Not here: a network and a log, which cost the same for
//! all three.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::{interpreters, step};

/// Arguments of `cargo xtask recipe-bench`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Measure this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Number of rounds.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Calls of each recipe in a round.
    #[arg(long, default_value_t = 4_000)]
    calls: u32,
}

/// A recipe in its bench.
struct Measured {
    language: &'static str,
    bytes: u64,
    /// How long `recipe build` took with an empty cache, in seconds.
    build_seconds: Option<f64>,
    process: Child,
    answers: BufReader<ChildStdout>,
    /// The median time of a call in each round, in nanoseconds.
    rounds: Vec<u64>,
    fuel: u64,
}

impl Measured {
    fn ask(&mut self, request: &Value) -> Result<Value> {
        writeln!(self.process.stdin.as_ref().context("the bench has an input")?, "{request}")?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;

        let answer: Value = serde_json::from_str(&line).context("the bench has exited")?;
        ensure!(answer["error"].is_null(), "{}: {}", self.language, answer["error"]);
        Ok(answer["result"].clone())
    }

    fn median_nanos(&self) -> u64 {
        let mut sorted = self.rounds.clone();
        sorted.sort_unstable();
        sorted[sorted.len() / 2]
    }
}

/// Runs the benchmark, and prints its table.
pub(crate) fn run(args: &Args) -> Result<()> {
    let interpreters = interpreters::build()?;
    let binary =
        args.binary.as_deref().map_or_else(step::shipped, |file| Ok(file.canonicalize()?))?;
    let work = step::target().join("recipe-bench");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    fs::create_dir_all(&work)?;

    let quorate = |arguments: &[&str]| {
        let mut command = Command::new(&binary);
        command.arg("recipe").args(arguments).current_dir(&work);
        command.env("QUORATE_INTERPRETERS", &interpreters);
        command.env("QUORATE_CACHE_DIR", work.join("cache"));
        command
    };

    let rust = step::root().join("examples/rate-limiter/rate-limiter.wasm");
    let mut all = vec![start("Rust", quorate(&["bench"]), &rust, None)?];
    for (language, name) in [("TypeScript", "ts"), ("Python", "py")] {
        step::read(quorate(&["new", name, "--lang", name]))?;
        let since = Instant::now();
        step::read(quorate(&["build", name]))?;
        let seconds = since.elapsed().as_secs_f64();

        let component = work.join(format!("{name}/{name}.wasm"));
        all.push(start(language, quorate(&["bench"]), &component, Some(seconds))?);
    }

    // A call comes every 200 ms, so a key has five hits in its window, and every call writes.
    let measure = json!({
        "op": "measure",
        "method": "hit",
        "args": hex::encode(r#"{"key":"ann","limit":10,"window-ms":1000}"#),
        "times": args.calls,
        "ms": 200,
    });
    let request = json!({"op": "run", "bench": 0, "step": measure});
    for _ in 0..args.rounds {
        for recipe in &mut all {
            let result = recipe.ask(&request)?;
            recipe.rounds.push(result["nanos"].as_u64().context("a time")?);
            recipe.fuel = result["fuel"].as_u64().context("fuel")?;
        }
    }

    print_table(&all);
    for mut recipe in all {
        drop(recipe.process.stdin.take());
        recipe.process.wait()?;
    }
    Ok(fs::remove_dir_all(&work)?)
}

fn start(
    language: &'static str,
    mut bench: Command,
    component: &Path,
    build_seconds: Option<f64>,
) -> Result<Measured> {
    let mut process = bench.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let answers = BufReader::new(process.stdout.take().context("the bench has an output")?);
    let bytes = component.metadata()?.len();
    let mut recipe =
        Measured { language, bytes, build_seconds, process, answers, rounds: Vec::new(), fuel: 0 };
    recipe.ask(&json!({"op": "start", "recipe": component}))?;
    Ok(recipe)
}

fn print_table(all: &[Measured]) {
    println!("| language | component | first build | fuel of a call | time in apply | ratio |");
    println!("|---|--:|--:|--:|--:|--:|");
    for recipe in all {
        let nanos = recipe.median_nanos() as f64;
        println!(
            "| {} | {} KB | {} | {} | {:.0} µs | {:.1} |",
            recipe.language,
            recipe.bytes / 1000,
            recipe.build_seconds.map_or_else(String::new, |seconds| format!("{seconds:.1} s")),
            recipe.fuel,
            nanos / 1000.0,
            nanos / all[0].median_nanos() as f64,
        );
    }
}
