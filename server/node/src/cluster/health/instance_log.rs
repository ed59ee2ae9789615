//! Logs when a recipe instance is suspended or degraded, and when it works again.
//!
//! The state machine can't log, so each node looks at its state once a second. Not here: the same
//! facts in the status and the metrics, which are read when a client asks for them.

use std::collections::BTreeMap;

use quorate_tree::State;

use crate::{cluster::health::warnings, node::Active, replication::leader::read_state};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::instance_log";

/// The instances with a problem that was logged, with their status and the number of hooks set
/// aside at that time.
#[derive(Debug, Default)]
pub(crate) struct InstanceLog(BTreeMap<String, (&'static str, usize)>);

impl InstanceLog {
    /// Logs what has changed since the last call.
    pub(crate) async fn update(&mut self, active: &Active) {
        let Some(problems) = read_state(&active.handle, State::instance_problems).await else {
            return;
        };
        let node = active.identity.node;

        let mut before = std::mem::take(&mut self.0);
        for problem in problems {
            let logged = (problem.status, problem.set_aside);
            if before.remove(&problem.name) != Some(logged) {
                tracing::error!(
                    target: LOG_TARGET,
                    %node,
                    instance = problem.name,
                    "{}",
                    warnings::of_instance(&problem)
                );
            }
            self.0.insert(problem.name, logged);
        }

        for instance in before.into_keys() {
            tracing::info!(
                target: LOG_TARGET,
                %node,
                instance,
                "a recipe instance is no longer suspended or degraded"
            );
        }
    }
}
