//! Records the result, the fuel and the effects of each run as a line of text.

use std::{
    fmt::Write as _,
    ops::RangeInclusive,
    sync::{Arc, Mutex},
};

use quorate_model::PluginId;
use quorate_plugin_host::Host;
use quorate_tree::recipe::{Export, NodeFault, Ran, Recipes, Scope};

/// Runs recipes on the host and records the results.
pub(crate) struct Recorder {
    pub(crate) host: Host,
    pub(crate) lines: Mutex<String>,
}

impl Recipes for Recorder {
    fn epochs(&self) -> RangeInclusive<u32> {
        self.host.epochs()
    }
    fn prepare(&self, plugin: PluginId, component: &Arc<[u8]>) {
        self.host.prepare(plugin, component);
    }
    fn forget(&self, plugin: PluginId) {
        self.host.forget(plugin);
    }
    fn run(
        &self,
        plugin: PluginId,
        bytes: &Arc<[u8]>,
        export: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        let (scope, ran) = self.host.run(plugin, bytes, export, scope);
        let outcome = ran.as_ref().expect("the node has no fault");
        let mut lines = self.lines.lock().expect("one thread");
        let what = match export {
            Export::Call { method, args } => format!("call {method}({})", args.len()),
            Export::Query { method, .. } | Export::Plan { method, .. } => format!("query {method}"),
            Export::SessionClosed { session, removed, lost, .. } => {
                format!("session {session} closed, {} removed, {} lost", removed.len(), lost.len())
            }
            Export::CallLost(lost) => format!("lost {} {:?}", lost.id, lost.reason),
            Export::Timer { name, .. } => format!("timer {name}"),
            Export::Init | Export::Migrate { .. } => format!("{export:?}"),
        };

        writeln!(
            lines,
            "{what}: {:?}, fuel {}, {:?}",
            outcome.result,
            outcome.fuel,
            scope.effects()
        )
        .expect("memory");
        drop(lines);
        (scope, ran)
    }
}
