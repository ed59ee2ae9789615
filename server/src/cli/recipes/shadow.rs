//! `recipe shadow`: follows the log of a cluster, and reports where another component would answer
//! differently from the active one.
//!
//! It begins with a recording, and continues with the log. Not here: getting that from a node
//! (`shadow/log.rs`), and the comparison (`crate::replay::shadow`).

mod log;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use quorate_cli::{
    Globals, admin, block_on,
    exit::{Exit, Failure, Outcome},
    output::id,
};
use quorate_model::Zxid;
use quorate_node::recipes::recording::Entry;
use quorate_proto::v1;
use quorate_recipe_sim::Cost;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use self::log::Log;
use super::{
    author::{self, read},
    replay::{diverged, lines},
    script::with_large_stack,
};
use crate::replay::{
    Divergence,
    shadow::{Shadow, ShadowError},
};

/// Number of differences that are printed for one method. Later ones are only counted, because a
/// new field in an answer makes every call differ.
const PRINTED_MAX: u64 = 10;

/// Arguments of `recipe shadow`.
#[derive(Clone, Debug, clap::Args)]
pub struct ShadowArgs {
    /// The instance whose calls are compared.
    name: String,
    /// The component to compare with the active one.
    file: PathBuf,
    /// End after this time, such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = quorate_cli::duration)]
    duration: Option<Duration>,
    /// End after this number of calls.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    calls: Option<u64>,
}

impl From<ShadowError> for Failure {
    fn from(error: ShadowError) -> Self {
        let is_unknown = matches!(error, ShadowError::NoInstance { .. });
        Self::new(if is_unknown { Exit::NotFound } else { Exit::Failed }, error.to_string())
    }
}

pub(super) fn run(globals: &Globals, args: &ShadowArgs) -> Outcome {
    with_large_stack(|| block_on(shadow(globals, args)))
}

async fn shadow(globals: &Globals, args: &ShadowArgs) -> Outcome {
    let host = author::host()?;
    let against = host.admit(&read(&args.file)?).map_err(|why| {
        Failure::usage(format!("{}: a node would refuse it: {why}", args.file.display()))
    })?;

    let shadow = Shadow::after(&download(globals).await?, &args.name, &against, Arc::new(host))?;
    let log = Log::open(globals, shadow.cluster(), shadow.next_index()).await?;
    let mut run =
        Run { globals, args, after: shadow.last_zxid(), shadow, differences: BTreeMap::new() };

    // Until here, a signal ends the process as usual: there is nothing to report yet.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    globals.output().remark(&format!(
        "comparing the calls of {} after entry {}; Ctrl-C shows the result",
        args.name, run.after
    ));

    let ended = tokio::select! {
        ended = run.follow(log) => ended,
        () = tokio::time::sleep(args.duration.unwrap_or(Duration::MAX)) => Ok(()),
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    };
    run.show_summary()?;
    ended?;
    run.verdict()
}

/// Returns a recording. It stays in memory, because it has all data of the cluster.
async fn download(globals: &Globals) -> Outcome<Vec<u8>> {
    let mut admin = admin::connect(globals).await?;
    let mut chunks = admin.record(v1::RecordRequest {}).await.map_err(admin::refused)?.into_inner();

    let mut recording = Vec::new();
    while let Some(chunk) = chunks.message().await.map_err(admin::refused)? {
        recording.extend_from_slice(&chunk.data);
    }
    Ok(recording)
}

/// A shadow run and its findings.
struct Run<'a> {
    globals: &'a Globals,
    args: &'a ShadowArgs,
    shadow: Shadow<'a>,
    /// The last entry that wasn't compared.
    after: Zxid,
    /// Number of entries that differ, by their kind, such as `call acquire` or `wake`.
    differences: BTreeMap<String, u64>,
}

impl Run<'_> {
    /// Compares entries until there are enough calls.
    async fn follow(&mut self, mut log: Log<'_>) -> Outcome {
        while !self.has_enough_calls() {
            self.compare(log.next_batch().await?)?;
            // A stream that is always ready would hide signals and the end of the duration.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn has_enough_calls(&self) -> bool {
        self.args.calls.is_some_and(|calls| self.shadow.calls() >= calls)
    }

    fn compare(&mut self, batch: v1::LogBatch) -> Outcome {
        for v1::LogEntry { index, term, command } in batch.entries {
            if self.has_enough_calls() {
                return Ok(());
            }
            if let Some(divergence) = self.shadow.compare(&Entry { index, term, command })? {
                self.report(&divergence)?;
            }
        }

        if !batch.digest.is_empty() {
            self.shadow.check_digest(&batch.digest)?;
        }
        Ok(())
    }

    fn report(&mut self, divergence: &Divergence) -> Outcome {
        let kind = match &divergence.call {
            Some((method, _)) => format!("call {method}"),
            None => divergence.what.to_owned(),
        };
        let count = self.differences.entry(kind.clone()).or_default();
        *count += 1;

        let output = self.globals.output();
        if *count == PRINTED_MAX + 1 {
            output.remark(&format!("further differences in {kind} are only counted"));
        }
        if *count > PRINTED_MAX {
            return Ok(());
        }

        if output.is_json() {
            return output.show(&json!({"divergence": diverged(divergence)}));
        }
        let lines = lines(divergence, "entry that differs", ["active", "shadow"]);
        lines.iter().try_for_each(|line| output.record(line))
    }

    fn show_summary(&self) -> Outcome {
        let mut summary = json!({
            "instance": self.args.name,
            "after": id(self.after.0),
            "to": id(self.shadow.last_zxid().0),
            "calls": self.shadow.calls(),
            "differences": self.differences.values().sum::<u64>(),
        });

        let output = self.globals.output();
        if output.is_json() {
            summary["functions"] = self.functions().into();
            return output.show(&summary);
        }
        output.show(&summary)?;
        output.line("")?;
        output.show(&self.functions())
    }

    /// Returns a row for each function that has run, and for each other kind of entry that differs.
    fn functions(&self) -> Vec<Value> {
        let (active, shadow) = self.shadow.costs();
        let names: BTreeSet<&String> =
            active.0.keys().chain(shadow.0.keys()).chain(self.differences.keys()).collect();

        let mean = |cost: &Cost| cost.fuel.0 / cost.runs.max(1);
        let most = |cost: &Cost| cost.fuel.1;
        let row = |name: &String| {
            let active = active.0.get(name);
            let shadow = shadow.0.get(name);
            json!({
                "function": name,
                "runs": active.map_or(0, |cost| cost.runs),
                "differences": self.differences.get(name).copied().unwrap_or(0),
                "active_fuel": active.map(mean),
                "shadow_fuel": shadow.map(mean),
                "active_most": active.map(most),
                "shadow_most": shadow.map(most),
            })
        };
        names.into_iter().map(row).collect()
    }

    fn verdict(&self) -> Outcome {
        let name = &self.args.name;
        let differences: u64 = self.differences.values().sum();
        if differences > 0 {
            return Err(Failure::failed(format!(
                "{name} would have answered differently; entries that differ: {differences}"
            )));
        }

        if self.shadow.calls() == 0 {
            let remark = format!("quorate: there was no call of {name}: nothing was compared");
            self.globals.output().remark(&remark);
        }
        Ok(())
    }
}
