//! [`PlanFailures`]: the groups for which the leader can't make a plan, and why.
//!
//! Only the leader knows them, so other nodes ask it for their status. Not here: planning
//! (`planning.rs`).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_common::{error::RequestError, json::partitions};
use quorate_model::Code;
use tokio::time::Instant;

use crate::{cluster::wire, node::Active};

/// A failure that goes on for the same reason is logged again after this time.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// Maximum number of groups that the status names.
const WARNINGS_MAX: usize = 100;

/// The name of a recipe's instance, and that of a group.
pub type GroupKey = (String, String);

/// The groups whose last plan has failed.
#[derive(Debug, Default)]
pub struct PlanFailures(Mutex<BTreeMap<GroupKey, Failure>>);

#[derive(Debug)]
struct Failure {
    reason: String,
    logged: Instant,
}

/// Returns why a plan has failed, with the next step if there is a usual one.
pub(crate) fn reason_of(error: &RequestError) -> String {
    let detail = if error.detail.is_empty() { error.code.text() } else { &error.detail };
    match error.code {
        Code::OutOfFuel | Code::Trapped | Code::LimitExceeded => format!(
            "{detail}; the group may be too large for this version of the recipe: activate the \
             newest one (docs/recipes/upgrade.md), or delete resources"
        ),
        _ => detail.to_owned(),
    }
}

impl PlanFailures {
    /// Records that a plan has failed. Returns whether to log it: it is new, or wasn't logged for a
    /// long time.
    pub(crate) fn record(&self, group: &GroupKey, reason: &str) -> bool {
        let mut failures = self.0.lock();
        let is_known =
            |known: &Failure| known.reason == reason && known.logged.elapsed() < LOG_AGAIN_AFTER;
        if failures.get(group).is_some_and(is_known) {
            return false;
        }

        failures
            .insert(group.clone(), Failure { reason: reason.to_owned(), logged: Instant::now() });
        true
    }

    /// Records that a plan has succeeded. Returns whether the one before had failed.
    pub(crate) fn remove(&self, group: &GroupKey) -> bool {
        self.0.lock().remove(group).is_some()
    }

    /// Forgets the groups that no longer need a plan from this node.
    pub(crate) fn retain(&self, needs_plan: impl Fn(&GroupKey) -> bool) {
        self.0.lock().retain(|group, _| needs_plan(group));
    }

    /// Returns the groups.
    pub fn groups(&self) -> Vec<GroupKey> {
        self.0.lock().keys().cloned().collect()
    }

    /// Returns the warnings for the status.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let failures = self.0.lock();
        let warning = |((instance, group), failure): (&GroupKey, &Failure)| {
            partitions::no_plan_warning(instance, group) + &failure.reason
        };

        let mut warnings: Vec<String> = failures.iter().take(WARNINGS_MAX).map(warning).collect();
        if failures.len() > WARNINGS_MAX {
            warnings.push(format!(
                "{} more groups have no plan; the leader's log names them",
                failures.len() - WARNINGS_MAX
            ));
        }
        warnings
    }
}

/// Returns the leader's warnings about groups without a plan. There are none if it doesn't answer
/// within `deadline`, or has an older version.
pub(crate) async fn warnings_of_leader(active: &Active, deadline: Duration) -> Vec<String> {
    let leader = active.handle.leadership().borrow().leader;
    match leader {
        Some(leader) if leader != active.identity.node => {
            let answer =
                active.peers.call(leader, wire::PLAN_FAILURES, Bytes::new(), deadline).await;
            answer.ok().and_then(|warnings| wire::decode(&warnings).ok()).unwrap_or_default()
        }
        _ => active.plan_failures.warnings(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_a_reason_and_is_logged_once_for_each() {
        let trapped = reason_of(&RequestError::new(Code::Trapped, ""));
        assert!(
            trapped.starts_with(Code::Trapped.text()) && trapped.contains("activate"),
            "{trapped}"
        );

        let failures = PlanFailures::default();
        let group = ("assignment".to_owned(), "g".to_owned());
        let logged = [trapped.as_str(), trapped.as_str(), "another", "another"]
            .map(|reason| failures.record(&group, reason));
        assert_eq!(logged, [true, false, true, false]);
        assert_eq!(
            failures.warnings(),
            ["the group `g` of the recipe `assignment` has no plan: another"]
        );

        assert_eq!([failures.remove(&group), failures.remove(&group)], [true, false]);
    }
}
