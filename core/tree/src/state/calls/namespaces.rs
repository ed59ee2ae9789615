//! Isolated namespaces in the state: their roots, and the calls that their quota refuses.
//!
//! Not here: their instances, which are created and removed like all others (`commands.rs`), and
//! how their usage is counted (`znodes/quota.rs`).

use quorate_model::{
    Call, Code, Failure, limits,
    namespace::{self, NAMESPACES_ROOT},
};

use super::ApplyContext;
use crate::{
    state::{State, query::View},
    types::recipe::failed,
    znodes::{access::names, quota::QUOTA_ROOT},
};

/// The methods of the standard recipes that add something which stays. The others are needed to
/// finish work and to clean up, so they run even in a full namespace.
const ADDING_METHODS: [&str; 17] = [
    "acquire",
    "add",
    "campaign",
    "close",
    "compare-and-set",
    "configure",
    "create",
    "enter",
    "ids",
    "join",
    "latch-set",
    "pin",
    "put",
    "resize",
    "set",
    "value-set",
    "weigh",
];

impl State {
    /// Creates the root of a namespace, unless it exists.
    pub(super) fn create_namespace(
        &mut self,
        name: &str,
        context: &mut ApplyContext<'_>,
    ) -> Result<(), Failure> {
        namespace::check_name(name).map_err(|why| failed(Code::BadArguments, why))?;

        let root = namespace::root(name);
        let created = self.edit_as_server(context, |edit| {
            for path in ["/quorate", NAMESPACES_ROOT] {
                if !edit.has(path) {
                    edit.create_for_server(path, &[])?;
                }
            }
            if edit.has(&root) { Ok(()) } else { edit.create_for_clients(&root) }
        });
        created.map_err(|code| failed(code, format!("{root} cannot be made")))
    }

    /// Removes a limited number of a namespace's znodes: first those of its quotas, last its root.
    pub(super) fn remove_namespace(
        &mut self,
        name: &str,
        context: &mut ApplyContext<'_>,
    ) -> Result<(), Failure> {
        namespace::check_name(name).map_err(|why| failed(Code::BadArguments, why))?;

        let root = namespace::root(name);
        let quotas = format!("{QUOTA_ROOT}{root}");
        self.edit_as_server(context, |edit| {
            edit.remove_part_of_tree(&quotas, limits::DELETE_TREE_MAX as usize);
            if !edit.has(&quotas) {
                edit.remove_part_of_tree(&root, limits::DELETE_TREE_MAX as usize);
            }
        });
        Ok(())
    }

    /// Refuses a call of a standard recipe that would add to a namespace whose quota is used up.
    pub(super) fn check_namespace_quota(&self, call: &Call) -> Result<(), Code> {
        let (recipe, Some(space)) = namespace::split_instance(&call.instance) else {
            return Ok(());
        };

        // Each rate limit of `counter` is a znode, unlike a take from a queue.
        let adds = ADDING_METHODS.contains(&call.method.as_str())
            || (recipe, call.method.as_str()) == ("counter", "take");
        let is_full = || {
            let size = i64::try_from(call.args.len()).unwrap_or(0);
            self.tree.quota(&namespace::root(space)).is_some_and(|quota| quota.refuses(1, size))
        };
        if adds && names::permission_of(recipe).is_some() && is_full() {
            return Err(Code::QuotaExceeded);
        }
        Ok(())
    }
}

impl View {
    /// Whether the root of an isolated namespace exists.
    pub fn has_namespace(&self, name: &str) -> bool {
        self.tree.get(&namespace::root(name)).is_some()
    }
}
