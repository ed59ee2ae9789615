//! `recipe bench`: the process behind the test benches of Node and Python.
//!
//! Each line of standard input is a request in JSON, and gets one line: `{"result": ...}` or
//! `{"error": {"code", "message"}}`. Data are hexadecimal. A recipe is built once for all its
//! benches. The recipe's log goes to standard error. Not here: the bench (`quorate_recipe_sim`).

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io::{self, BufRead as _, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use bytes::Bytes;
use quorate_cli::exit::{Failure, Outcome};
use quorate_model::{Code, SessionId, Zxid};
use quorate_plugin_host::{Admitted, Host};
use quorate_recipe_sim::{Bench, BenchError, Called};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{author, script};

/// A line of input. `start` and `upgrade` name a recipe's folder or a component.
#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Request {
    Start {
        recipe: PathBuf,
        #[serde(default)]
        config: Data,
    },
    Upgrade {
        bench: usize,
        recipe: PathBuf,
    },
    Run {
        bench: usize,
        step: Step,
    },
}

/// An operation of a bench that exists.
#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Step {
    Session,
    Call {
        session: u64,
        method: String,
        args: Data,
    },
    Query {
        method: String,
        args: Data,
    },
    Answer {
        call: u64,
    },
    Cancel {
        call: u64,
    },
    Close {
        session: u64,
    },
    Expire {
        session: u64,
    },
    Advance {
        ms: u64,
    },
    Now,
    Get {
        path: String,
    },
    Paths,
    Events,
    Notices,
    Cost,
    /// Makes a call every `ms`, and returns the median time and the fuel of the last one.
    Measure {
        method: String,
        args: Data,
        times: u32,
        ms: u64,
    },
}

#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "String")]
struct Data(Bytes);

impl TryFrom<String> for Data {
    type Error = hex::FromHexError;

    fn try_from(digits: String) -> Result<Self, Self::Error> {
        hex::decode(digits).map(|bytes| Self(bytes.into()))
    }
}

struct Benches {
    host: Host,
    /// Each recipe that was named, with a bench in which it is only installed.
    loaded: BTreeMap<PathBuf, (Admitted, Bench)>,
    started: Vec<Bench>,
}

/// Answers requests until standard input ends.
///
/// Errors: Failed if this machine can't run recipes, or a pipe breaks.
pub(super) fn run() -> Outcome {
    script::with_large_stack(|| {
        let host = author::host_with_log(Arc::new(|instance, _, text| {
            let _ = writeln!(io::stderr(), "{instance}: {text}");
        }))?;
        let mut benches = Benches { host, loaded: BTreeMap::new(), started: Vec::new() };

        for line in io::stdin().lock().lines() {
            let request = serde_json::from_str(line?.trim_start_matches('\u{feff}'));
            let request =
                request.map_err(|error| BenchError::Other(format!("the request: {error}")));
            let answer = match request.and_then(|request| benches.handle(request)) {
                Ok(result) => json!({ "result": result }),
                Err(error) => json!({ "error": describe(&error) }),
            };
            writeln!(io::stdout(), "{answer}")?;
        }
        Ok(())
    })
}

impl Benches {
    fn handle(&mut self, request: Request) -> Result<Value, BenchError> {
        match request {
            Request::Start { recipe, config } => {
                let (admitted, mut bench) = self.load(recipe)?;
                bench.activate(&admitted, config.0)?;
                self.started.push(bench);
                Ok(json!(self.started.len() - 1))
            }
            Request::Upgrade { bench, recipe } => {
                let (admitted, _) = self.load(recipe)?;
                self.find(bench)?.activate(&admitted, Bytes::new()).map(|()| Value::Null)
            }
            Request::Run { bench, step } => run_step(self.find(bench)?, step),
        }
    }

    fn find(&mut self, bench: usize) -> Result<&mut Bench, BenchError> {
        let missing = || BenchError::Other(format!("no bench {bench} was started"));
        self.started.get_mut(bench).ok_or_else(missing)
    }

    fn load(&mut self, recipe: PathBuf) -> Result<(Admitted, Bench), BenchError> {
        match self.loaded.entry(recipe) {
            Entry::Occupied(known) => Ok(known.get().clone()),
            Entry::Vacant(place) => {
                let admitted = build_and_admit(&self.host, place.key());
                let admitted = admitted.map_err(|failure| BenchError::Other(failure.text))?;
                let bench = Bench::new(&self.host, &admitted)?;
                Ok(place.insert((admitted, bench)).clone())
            }
        }
    }
}

fn build_and_admit(host: &Host, recipe: &Path) -> Result<Admitted, Failure> {
    let bytes = if recipe.is_dir() { author::compile(recipe) } else { author::read(recipe) };
    author::admit_on(host, &bytes?)
}

fn run_step(bench: &mut Bench, step: Step) -> Result<Value, BenchError> {
    let nothing = |()| Value::Null;
    Ok(match step {
        Step::Session => json!(bench.session()?.0),
        Step::Call { session, method, args } => {
            match bench.call(SessionId(session), &method, args.0)? {
                Called::Reply(reply) => json!({ "reply": hex::encode(reply) }),
                Called::Waiting(call) => json!({ "call": call.0 }),
            }
        }
        Step::Query { method, args } => json!(hex::encode(bench.query(&method, args.0)?)),
        Step::Answer { call } => json!(bench.answer(Zxid(call))?.map(hex::encode)),
        Step::Cancel { call } => bench.cancel(Zxid(call)).map(nothing)?,
        Step::Close { session } => bench.close(SessionId(session)).map(nothing)?,
        Step::Expire { session } => bench.expire(SessionId(session)).map(nothing)?,
        Step::Advance { ms } => bench.advance(ms).map(nothing)?,
        Step::Now => json!(bench.now_ms()),
        Step::Get { path } => json!(bench.data(&path).map(hex::encode)),
        Step::Paths => json!(bench.paths()),
        Step::Events => {
            let events = bench.take_events().into_iter();
            events.map(|(topic, payload)| json!([topic, hex::encode(payload)])).collect()
        }
        Step::Notices => {
            let notices = bench.take_notices().into_iter();
            notices.map(|(session, payload)| json!([session.0, hex::encode(payload)])).collect()
        }
        Step::Cost => {
            let usage = bench.usage();
            json!({"export": usage.export, "fuel": usage.fuel, "host_calls": usage.host_calls})
        }
        Step::Measure { method, args, times, ms } => measure(bench, &method, &args.0, times, ms)?,
    })
}

fn measure(
    bench: &mut Bench,
    method: &str,
    args: &Bytes,
    times: u32,
    ms: u64,
) -> Result<Value, BenchError> {
    let session = bench.session()?;
    let mut durations = Vec::new();
    for _ in 0..times {
        bench.advance(ms)?;
        let since = Instant::now();
        bench.call(session, method, args.clone())?;
        durations.push(since.elapsed());
    }

    durations.sort_unstable();
    let median = durations.get(durations.len() / 2).copied().unwrap_or_default();
    Ok(json!({"nanos": median.as_nanos() as u64, "fuel": bench.usage().fuel}))
}

fn describe(error: &BenchError) -> Value {
    let explain = |failure: &quorate_model::Failure| match failure.detail.as_str() {
        "" if failure.code == Code::Trapped => format!(
            "{}; it has crashed, needed more than 16 MiB, or nested more than 512 calls",
            failure.code.text()
        ),
        "" => failure.code.text().to_owned(),
        detail => detail.to_owned(),
    };

    let (code, message) = match error {
        BenchError::Refused(failure) => (name_in_contract(failure.code), explain(failure)),
        BenchError::Hook { export, failure } => {
            ("hook-failed".to_owned(), format!("{export}: {}", explain(failure)))
        }
        BenchError::Other(message) => ("bench".to_owned(), message.clone()),
    };
    json!({"code": code, "message": message})
}

/// Returns the name under which authors know a code, such as `bad-arguments`.
fn name_in_contract(code: Code) -> String {
    match code {
        Code::LimitExceeded => return "limit".into(),
        Code::RecipeFailed => return "internal".into(),
        _ => {}
    }

    let mut name = String::new();
    for letter in code.name().chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
