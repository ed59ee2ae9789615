//! Formats results, answers and changes as scripts expect them.

use std::fmt::Write as _;

use bytes::Bytes;
use quorate_model::{Acl, Answer, Identity, Refusal, Reply, Stat, StepReply};
use quorate_tree::Change;

/// Escapes characters, and writes runs of more than 20 as `{x*21}`.
pub(super) fn show(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text.chars().peekable();
    while let Some(letter) = rest.next() {
        let mut run = 1;
        while rest.next_if_eq(&letter).is_some() {
            run += 1;
        }
        let escaped = letter.escape_debug().to_string();
        if run > 20 {
            let _ = write!(out, "{{{escaped}*{run}}}");
        } else {
            out.push_str(&escaped.repeat(run));
        }
    }
    out
}

fn show_data(data: &Option<Bytes>) -> String {
    data.as_ref()
        .map_or("null".into(), |data| format!("\"{}\"", show(&String::from_utf8_lossy(data))))
}

fn show_acl(acl: &[Acl]) -> String {
    acl.iter().map(Acl::to_string).collect::<Vec<_>>().join(",")
}

fn show_stat(stat: &Stat) -> String {
    let fields = [
        ("c", stat.czxid.0 as i64),
        ("m", stat.mzxid.0 as i64),
        ("p", stat.pzxid.0 as i64),
        ("v", stat.version.into()),
        ("cv", stat.cversion.into()),
        ("av", stat.aversion.into()),
        ("owner", stat.ephemeral_owner.0 as i64),
        ("len", stat.data_length.into()),
        ("kids", stat.num_children.into()),
        ("ctime", stat.ctime as i64),
        ("mtime", stat.mtime as i64),
    ];
    let set_fields = fields
        .iter()
        .filter(|(_, value)| *value != 0)
        .map(|(name, value)| format!("{name}={value}"));

    format!("[{}]", set_fields.collect::<Vec<_>>().join(" "))
}

pub(super) fn show_refusal(refusal: &Refusal) -> String {
    match refusal.step {
        Some(step) => format!("{} at step {step}", refusal.code.name()),
        None => refusal.code.name().into(),
    }
}

fn show_step(step: &StepReply) -> String {
    match step {
        StepReply::Created { path, stat } => format!("created {} {}", show(path), show_stat(stat)),
        StepReply::Existed { stat } => format!("existed {}", show_stat(stat)),
        StepReply::Deleted => "deleted".into(),
        StepReply::Kept => "kept".into(),
        StepReply::Set { stat } => format!("set {}", show_stat(stat)),
        StepReply::Checked => "checked".into(),
    }
}

pub(super) fn show_result(result: &Result<Reply, Refusal>) -> Vec<String> {
    let reply = match result {
        Ok(reply) => reply,
        Err(refusal) => return vec![show_refusal(refusal)],
    };
    let with = |first: String, steps: &[StepReply]| {
        let mut lines = vec![first];
        for run in steps.chunk_by(|one, next| one == next) {
            let step = show_step(&run[0]);
            lines.push(if run.len() > 1 { format!("{} x {step}", run.len()) } else { step });
        }
        lines
    };

    match reply {
        Reply::Created { path, stat } => {
            vec![format!("created {} {}", show(path), show_stat(stat))]
        }
        Reply::Deleted => vec!["deleted".into()],
        Reply::Set { stat } => vec![format!("set {}", show_stat(stat))],
        Reply::Multi(steps) => with(format!("multi of {}", steps.len()), steps),
        Reply::Txn { succeeded, steps } => {
            with(format!("txn {}", if *succeeded { "then" } else { "else" }), steps)
        }
        Reply::DeletedTree { deleted, more } => vec![format!("deleted {deleted}, more {more}")],
        Reply::Closed => vec!["closed".into()],
        Reply::Called(_) | Reply::Parked | Reply::Cancelled { .. } | Reply::Acknowledged => {
            vec![format!("{reply:?}")]
        }
    }
}

pub(super) fn show_change(change: &Change) -> String {
    format!("{:?} {} {}", change.kind, show(&change.path), show_stat(&change.stat))
}

pub(super) fn show_answer(answer: &Answer) -> Vec<String> {
    match answer {
        Answer::Node { data, stat } => vec![format!("{} {}", show_data(data), show_stat(stat))],
        Answer::Exists(Some(stat)) => vec![show_stat(stat)],
        Answer::Exists(None) => vec!["absent".into()],
        Answer::Children { entries, stat, more } => {
            let mut lines = vec![format!(
                "{} children{} {}",
                entries.len(),
                if *more { ", more" } else { "" },
                show_stat(stat)
            )];
            for entry in entries {
                let stat = entry
                    .stat
                    .as_ref()
                    .map(|stat| format!(" {}", show_stat(stat)))
                    .unwrap_or_default();
                let data = entry
                    .data
                    .as_ref()
                    .map(|data| format!(" {}", show_data(&Some(data.clone()))))
                    .unwrap_or_default();
                lines.push(format!("- {}{data}{stat}", show(&entry.name)));
            }

            lines
        }
        Answer::Acl { acl, stat } => vec![format!("{} {}", show_acl(acl), show_stat(stat))],
        Answer::Ephemerals(paths) => vec![format!("ephemerals: {}", paths.join(" "))],
        Answer::Count(count) => vec![format!("{count} below")],
        Answer::Quota {
            count,
            bytes,
            count_limit,
            bytes_limit,
            count_hard_limit,
            bytes_hard_limit,
        } => vec![format!(
            "count {count} of {count_limit} (hard {count_hard_limit}), bytes {bytes} of \
             {bytes_limit} (hard {bytes_hard_limit})"
        )],
        Answer::Multi(all) => all
            .iter()
            .flat_map(|result| match result {
                Ok(answer) => show_answer(answer),
                Err(refusal) => vec![show_refusal(refusal)],
            })
            .collect(),
        Answer::WhoAmI(identities) => {
            vec![format!(
                "I am: {}",
                identities.iter().map(Identity::to_string).collect::<Vec<_>>().join(" ")
            )]
        }
        Answer::Synced => vec!["synced".into()],
        Answer::Queried(answer) => vec![format!("{answer:?}")],
    }
}
