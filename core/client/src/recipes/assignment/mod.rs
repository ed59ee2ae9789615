//! [`Assignment`]: partitions, replicas and leaders, shared among the members of a group.
//!
//! ```no_run
//! use quorate_client::recipes::assignment::{OrderKind, ResourceSettings};
//!
//! # async fn example(client: &quorate_client::Client) -> quorate_client::Result<()> {
//! let orders = client.assignment("orders");
//! let settings = ResourceSettings { partitions: Some(64), ..Default::default() };
//! orders.create("orders", &settings).await?;
//! let worker = orders.member("w1").zone("a").join().await?;
//! while let Some(order) = worker.next().await? {
//!     match order.kind {
//!         OrderKind::Acquire => println!("begin {}, epoch {}", order.partition, order.epoch),
//!         OrderKind::Release | OrderKind::Lost => println!("stop working on {}", order.partition),
//!     }
//!     worker.confirm(&order).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Clients that send work to partitions use a [`Table`] (`table.rs`); members get [`Order`]s
//! (`member.rs`); [`Assignment::plan_with`] runs a planner of your own (`planning.rs`). Not here:
//! what a partition means to the application.

mod difference;
mod member;
mod operations;
mod pieces;
mod planning;
mod problem;
mod settings;
mod table;
mod watchdog;

use std::{collections::BTreeMap, ops::Range, time::Duration};

use quorate_model::Code;
use quorate_planner::layout::Proposal;
use serde::{Deserialize, Serialize};

use super::{Args, Instance, Value, check_key, payload::Payload};
use crate::{
    client::{Client, recipe::RecipeCall},
    types::error::{Error, Result},
};

pub use member::{Joining, Membership, Order, OrderKind, consumer::ActivePartition};
pub use planning::{PlannerError, PlannerOptions};
pub use problem::{Placement, Plan, Problem, ResourceProblem};
/// What planners work with: the stored layout, problems and plans.
pub use quorate_planner as planner;
pub use settings::{GroupSettings, Offset, PlanRecord, ResourceInfo, ResourceSettings};
pub use table::{Owner, PartitionView, Table, TableState};

/// Maximum number of offsets in one call.
const OFFSETS_MAX: usize = 500;

/// Number of offsets, and of weights, in one call of a longer list. Version 1.0.0 of the recipe has
/// fuel for these too.
const OFFSETS_PIECE: usize = 250;
const WEIGHTS_PIECE: usize = 2_048;

/// The pause before `create` is tried again, while the resource or group that had the name is still
/// being deleted.
const DELETION_PAUSE: Duration = Duration::from_millis(100);

/// A group of members that share partitions.
#[derive(Clone, Debug)]
pub struct Assignment {
    instance: Instance,
    group: String,
}

/// A member as the group knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Member {
    /// Its id.
    pub id: String,
    /// Its number in the group, by which partitions name it.
    pub number: u16,
    /// Whether its session is open; `false` during its grace period.
    #[serde(default = "default_true")]
    pub present: bool,
    /// Whether it gives its partitions to others.
    #[serde(default)]
    pub drained: bool,
    /// The widest of its zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Its zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The narrowest of its zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Its size in proportion to others; `None`: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u32>,
    /// The maximum number of replicas that it gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// Its capacity by dimension.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, u64>,
    /// Its tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Data for other clients, such as its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<Payload>,
    /// How long the group waits for its return after its session has ended, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_ms: Option<u64>,
    /// Number of orders that it has left unconfirmed for some seconds. A [`Table`] doesn't have it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unconfirmed: u64,
}

fn default_true() -> bool {
    true
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Adds the remedy to an error about something that an older version of the recipe doesn't have.
fn explain_old_recipe(error: Error) -> Error {
    let is_unknown = error.code() == Code::UnknownMethod
        || error.detail().contains("unknown argument")
        || error.detail().contains("no strategy `external`");
    if is_unknown {
        return error.with_remark("this version of the recipe is too old; upgrade its instance");
    }
    error
}

impl Client {
    /// The group of this name, whose members share partitions.
    pub fn assignment(&self, group: impl Into<String>) -> Assignment {
        Assignment { instance: Instance::new(self, "assignment"), group: group.into() }
    }
}

impl Assignment {
    /// Uses another instance of the recipe.
    pub fn on(mut self, instance: &str) -> Self {
        self.instance.name = instance.into();
        self
    }

    /// The group's name.
    pub fn group(&self) -> &str {
        &self.group
    }

    fn args(&self) -> Result<Args> {
        check_key("group", &self.group)?;
        Ok(Args::default().with("group", self.group.as_str()))
    }

    fn of(&self, resource: &str) -> Result<Args> {
        check_key("resource", resource)?;
        Ok(self.args()?.with("resource", resource))
    }

    fn path(&self, inner: &str) -> String {
        self.instance.path(&format!("g/{}{inner}", self.group))
    }

    async fn call(&self, method: &str, args: Args) -> Result<()> {
        self.instance.call(method, args).await.map(drop).map_err(explain_old_recipe)
    }

    /// Names of all groups.
    pub async fn groups(&self) -> Result<Vec<String>> {
        Ok(self.instance.list("groups", Args::default()).await?.0)
    }

    /// Returns a new member: set options, then join.
    pub fn member(&self, id: impl Into<String>) -> Joining {
        Joining::new(self.clone(), id.into())
    }

    /// All members, in order of their numbers.
    pub async fn members(&self) -> Result<Vec<Member>> {
        Ok(self.instance.list("members", self.args()?).await?.0)
    }

    /// Creates a resource, and the group if it is the first.
    ///
    /// Errors: `Conflict`: there is one already; `WouldBlock`: the deletion of an earlier one with
    /// this name has taken longer than the client's timeout.
    pub async fn create(&self, resource: &str, settings: &ResourceSettings) -> Result<()> {
        let args = settings.add_to(self.of(resource)?);
        let begun = tokio::time::Instant::now();
        let is_in_time = || begun.elapsed() < self.instance.client.inner.operation_timeout;

        loop {
            match self.call("create", args.clone()).await {
                Err(error) if error.code() == Code::WouldBlock && is_in_time() => {
                    tokio::time::sleep(DELETION_PAUSE).await;
                }
                created => return created,
            }
        }
    }

    /// Changes settings of a resource; those that are `None` stay.
    ///
    /// Errors: `NotFound`; `Conflict` for fewer partitions than there are.
    pub async fn configure(&self, resource: &str, settings: &ResourceSettings) -> Result<()> {
        self.call("configure", settings.add_to(self.of(resource)?)).await
    }

    /// Changes settings of the group; those that are `None` stay.
    pub async fn configure_group(&self, settings: &GroupSettings) -> Result<()> {
        self.call("configure", settings.add_to(self.args()?)).await
    }

    /// Sets the weights of partitions in a dimension, from the first partition on. The strategy
    /// `weighted` balances the dimension `load`.
    pub async fn weigh(&self, resource: &str, dimension: &str, weights: &[u32]) -> Result<()> {
        let args = self.of(resource)?.with("dimension", dimension);
        let firsts = (0..weights.len()).step_by(WEIGHTS_PIECE);
        let pieces = firsts.map(|first| first..weights.len().min(first + WEIGHTS_PIECE)).collect();

        let sent = pieces::send(pieces, |piece| {
            self.call(
                "weigh",
                args.clone().with("first", piece.start).with_json("weights", &&weights[piece]),
            )
        });
        sent.await.map(drop)
    }

    /// Deletes a resource with its partitions and offsets.
    pub async fn delete(&self, resource: &str) -> Result<()> {
        self.call("delete", self.of(resource)?).await
    }

    /// Deletes the group with all its resources.
    ///
    /// Errors: `Conflict`: it has members.
    pub async fn delete_group(&self) -> Result<()> {
        self.call("delete", self.args()?).await
    }

    /// Settings of a resource.
    ///
    /// Errors: `NotFound`.
    pub async fn resource(&self, resource: &str) -> Result<ResourceInfo> {
        Ok(self.instance.query("resource", self.of(resource)?).await?.0)
    }

    /// Settings of the group, and its latest plans.
    ///
    /// Errors: `NotFound`.
    pub async fn info(&self) -> Result<GroupSettings> {
        #[derive(Deserialize)]
        struct Page {
            #[serde(flatten)]
            group: GroupSettings,
            next: Option<String>,
        }

        let (Page { mut group, mut next }, _) = self.instance.query("group", self.args()?).await?;
        while let Some(after) = next {
            let (page, _): (Page, _) =
                self.instance.query("group", self.args()?.with("after", after)).await?;
            group.resources.extend(page.group.resources);
            next = page.next;
        }
        Ok(group)
    }

    /// Moves the partitions of a member to others, one after the other; it stays a member without
    /// any.
    pub async fn drain(&self, id: &str) -> Result<()> {
        self.call("drain", self.args()?.with("id", id)).await
    }

    /// Lets a member that was drained get partitions again.
    pub async fn undrain(&self, id: &str) -> Result<()> {
        self.call("drain", self.args()?.with("id", id).with("undo", true)).await
    }

    /// Makes this member lead a partition whenever it is present; `None` removes the pin.
    pub async fn pin(&self, resource: &str, partition: u32, id: Option<&str>) -> Result<()> {
        self.call("pin", self.of(resource)?.with("partition", partition).with("id", id)).await
    }

    /// Stops the rebalancing of a resource (`None`: of the whole group), or resumes it.
    pub async fn freeze(&self, resource: Option<&str>, frozen: bool) -> Result<()> {
        self.call("freeze", self.args()?.with("resource", resource).with("undo", !frozen)).await
    }

    /// Switches maintenance on or off. During maintenance only partitions without an owner are
    /// assigned.
    pub async fn maintenance(&self, on: bool) -> Result<()> {
        self.call("maintenance", self.args()?.with("undo", !on)).await
    }

    /// Proposes a piece of a plan, from any planner. Returns what was done with it: an object with
    /// `applied`, `outdated`, and `refused` by rule.
    pub async fn propose(&self, proposal: &Proposal) -> Result<Value> {
        let call: RecipeCall =
            self.instance.client.call(&self.instance.name, "propose", proposal.encode());
        self.instance.read("propose", &call.await?.reply)
    }

    /// Stores how far partitions were processed: partition, offset, and the epoch in which that was
    /// done.
    ///
    /// Up to 500 offsets are stored together, or none of them, if the recipe can do that in one
    /// call: it can if they are on at most 16 pages of 256 partitions. Other lists are stored in
    /// pieces, in the order of the partitions.
    ///
    /// Errors: `StaleFence`: a partition has another owner by now; `Conflict`: an offset is lower
    /// than the stored one.
    pub async fn commit(&self, resource: &str, offsets: &[(u32, u64, u64)]) -> Result<()> {
        self.commit_with(self.of(resource)?, offsets).await
    }

    /// As [`Assignment::commit`], but also accepts lower offsets. If this client isn't the owner,
    /// the partitions get new epochs, as with [`Assignment::set_offsets`].
    pub async fn rewind(&self, resource: &str, offsets: &[(u32, u64, u64)]) -> Result<()> {
        self.commit_with(self.of(resource)?.with("rewind", true), offsets).await
    }

    async fn commit_with(&self, args: Args, offsets: &[(u32, u64, u64)]) -> Result<()> {
        let mut offsets = offsets.to_vec();
        offsets.sort_by_key(|(partition, ..)| *partition);
        let pieces = match offsets.len() {
            count @ 1..=OFFSETS_MAX => std::iter::once(0..count).collect(),
            _ => pieces::by_partition(
                offsets.iter().map(|(partition, ..)| *partition),
                OFFSETS_PIECE,
            ),
        };

        let commit = |piece: Range<usize>| {
            self.call("commit", args.clone().with_json("offsets", &&offsets[piece]))
        };
        pieces::send(pieces, commit).await.map(drop)
    }

    /// Stores the end offsets of partitions, from which the lag is computed. An end offset never
    /// goes back.
    pub async fn ends(&self, resource: &str, ends: &[(u32, u64)]) -> Result<()> {
        self.send_pairs(("ends", "offsets"), self.of(resource)?, ends, OFFSETS_PIECE).await
    }

    /// Offsets of all partitions.
    pub async fn offsets(&self, resource: &str) -> Result<Vec<Offset>> {
        Ok(self.instance.list("offsets", self.of(resource)?).await?.0)
    }

    /// The table of partitions and owners, kept up to date as long as it is not dropped.
    ///
    /// Errors: `NotFound`: there is no such group.
    pub async fn table(&self) -> Result<Table> {
        Table::follow(self.clone()).await
    }

    fn missing(&self) -> Error {
        let detail = format!("there is no group `{}`; create a resource to make it", self.group);
        Error::never(Code::NotFound, self.group.as_str(), detail)
    }
}
