//! [`Table`]: who owns which partition. [`to_report_json`]: reports of the assignment in the form
//! that requests have.
//!
//! Not here: the requests, which are in `requests/assignment.rs`; members, whose orders are a
//! stream of their [`Lease`].
//!
//! [`Lease`]: crate::Lease

use std::collections::BTreeMap;

use futures::stream;
use quorate_client::recipes::assignment::{Table as CoreTable, TableState, planner::layout::Entry};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    call::Call,
    client::Client,
    process::ProcessBound,
    requests::{Args, assignment},
    stream::Batches,
    values::{Failure, Result},
};

/// Fields whose contents or names were chosen by the user.
const OPAQUE: [&str; 7] = ["config", "limits", "meta", "pins", "refused", "states", "weights"];

/// Fields that are text in JSON, because many languages lose digits of large numbers.
const IDS: [&str; 2] = ["epoch", "zxid"];

/// Writes a report of the client with the names and ids that requests have: `handover_ms` instead
/// of `handover-ms`.
pub(crate) fn to_report_json(report: &impl Serialize) -> Box<RawValue> {
    renamed(to_raw_value(report).expect("reports have text as keys"))
}

fn renamed(json: Box<RawValue>) -> Box<RawValue> {
    let read = "it was written as JSON";
    let renamed = match json.get().as_bytes().first() {
        Some(b'[') => {
            let items: Vec<Box<RawValue>> = serde_json::from_str(json.get()).expect(read);
            to_raw_value(&items.into_iter().map(renamed).collect::<Vec<_>>())
        }
        Some(b'{') => {
            let fields: BTreeMap<String, Box<RawValue>> =
                serde_json::from_str(json.get()).expect(read);
            let field = |(name, value): (String, Box<RawValue>)| {
                let value = match name.as_str() {
                    name if OPAQUE.contains(&name) => value,
                    name if IDS.contains(&name) => to_raw_value(value.get().trim_matches('"'))
                        .expect("text is always serializable"),
                    _ => renamed(value),
                };
                (name.replace('-', "_"), value)
            };
            to_raw_value(&fields.into_iter().map(field).collect::<BTreeMap<_, _>>())
        }
        _ => return json,
    };

    renamed.expect("maps of text to JSON are always serializable")
}

/// The routing table of a group. It is kept up to date, and any thread may read it without waiting.
pub struct Table(ProcessBound<CoreTable>);

/// Whether two entries of a partition are the same for clients that route by them.
fn has_same_route(left: &Entry, right: &Entry) -> bool {
    left.epoch == right.epoch
        && left.holders() == right.holders()
        && left.targets() == right.targets()
}

/// The state of a stream of changes.
struct Following {
    table: CoreTable,
    resource: String,
    known: Option<Vec<Entry>>,
}

impl Following {
    /// Waits until partitions look different from before, and returns them as JSON; `None` if the
    /// client is closed.
    async fn next(&mut self) -> Result<Option<String>> {
        loop {
            if self.known.is_some() && !self.table.changed().await {
                return Ok(None);
            }
            // Refuses a resource that was deleted.
            self.table.owner(&self.resource, b"")?;

            let state = self.table.see();
            let now: Vec<Entry> = state
                .resource(&self.resource)
                .into_iter()
                .flat_map(|stored| stored.partitions())
                .collect();

            let first = self.known.is_none();
            let before = self.known.replace(now.clone()).unwrap_or_default();
            let differs = |at: &usize| {
                before.get(*at).is_none_or(|before| !has_same_route(before, &now[*at]))
            };
            let changed: Vec<_> = (0..now.len()).filter(differs).collect();
            if first || !changed.is_empty() {
                return Ok(Some(views(&state, &self.resource, changed.into_iter())));
            }
        }
    }
}

/// Partitions as JSON.
fn views(state: &TableState, resource: &str, partitions: impl Iterator<Item = usize>) -> String {
    let views = partitions
        .filter_map(|partition| state.partition(resource, u32::try_from(partition).ok()?));
    to_report_json(&views.collect::<Vec<_>>()).get().to_owned()
}

impl Table {
    /// Returns the owner of a key's partition as JSON: `partition`, `epoch` and `member`. `None`:
    /// it has none.
    ///
    /// Errors: `NotFound`: there is no such resource.
    pub fn owner(&self, resource: &str, key: &[u8]) -> Result<Option<String>> {
        let owner = self.0.get()?.owner(resource, key)?;
        Ok(owner.map(|owner| to_report_json(&owner).get().to_owned()))
    }

    /// Returns the owner of a partition in the same form.
    ///
    /// Errors: `NotFound`: there is no such resource or partition.
    pub fn owner_of(&self, resource: &str, partition: u32) -> Result<Option<String>> {
        let table = self.0.get()?;
        table.owner(resource, b"")?;
        let state = table.now();
        let partitions = state.resource(resource).map_or(0, |stored| stored.settings.partitions);
        if partition >= partitions {
            let limit = format!(
                "`{resource}` has the partitions 0 to {}, and not {partition}",
                partitions - 1
            );
            return Err(Failure::argument("partition", &limit));
        }
        Ok(state.owner_of(resource, partition).map(|owner| to_report_json(&owner).get().to_owned()))
    }

    /// Returns all partitions of a resource as JSON.
    ///
    /// Errors: `NotFound`: there is no such resource.
    pub fn partitions(&self, resource: &str) -> Result<String> {
        let table = self.0.get()?;
        table.owner(resource, b"")?;
        let state = table.now();
        let count =
            state.resource(resource).map_or(0, |stored| stored.settings.partitions as usize);
        Ok(views(&state, resource, 0..count))
    }

    /// Returns the members as JSON, in order of their numbers.
    pub fn members(&self) -> Result<String> {
        let members: Vec<_> = self.0.get()?.now().members.values().cloned().collect();
        Ok(to_report_json(&members).get().to_owned())
    }

    /// Reads the table again, for instance after a receiver has refused an epoch.
    pub fn refresh(&self) -> Call<()> {
        let table = self.0.get().cloned();
        Call::start(async move { Ok(table?.refresh().await?) })
    }

    /// Follows a resource: the first item has all partitions, and each other one those that have
    /// changed. Items are JSON.
    ///
    /// Errors: `NotFound`: there is no such resource.
    pub fn changes(&self, resource: &str) -> Result<Batches<String>> {
        let table = self.0.get()?.clone();
        table.owner(resource, b"")?;
        let following = Following { table, resource: resource.into(), known: None };
        Ok(Batches::new(stream::unfold(Some(following), |following| async move {
            let mut following = following?;
            match following.next().await {
                Ok(item) => item.map(|item| (Ok(item), Some(following))),
                Err(failure) => Some((Err(failure), None)),
            }
        })))
    }
}

impl Client {
    /// Reads the routing table of a group, and keeps it up to date until it is dropped. `args` are
    /// `group` and `instance`.
    ///
    /// Errors: `NotFound`: there is no such group.
    pub fn table(&self, args: &str) -> Call<Table> {
        self.start(|core| {
            let assignment = assignment(core, &Args::read(args)?)?;
            Ok(async move { Ok(Table(ProcessBound::new(assignment.table().await?))) })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_have_the_names_of_requests_and_keep_the_data_of_users() {
        let report = r#"[{"grace-ms":5,"meta":{"a-b":1.10},"plans":[{"at-ms":1,"zxid":18446744073709551615}],"epoch":"7"}]"#;
        let report: Box<RawValue> = serde_json::from_str(report).expect("JSON");
        let expected = r#"[{"epoch":"7","grace_ms":5,"meta":{"a-b":1.10},"plans":[{"at_ms":1,"zxid":"18446744073709551615"}]}]"#;
        assert_eq!(to_report_json(&report).get(), expected);
    }
}
