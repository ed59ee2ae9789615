//! [`Membership`]: one member of a group, and its orders to start with partitions and to release
//! them.
//!
//! Orders are derived from the table. Whatever events were missed, the next orders are the
//! difference between what this member does and what it should do. A member whose session is lost
//! has lost everything, and its stream ends with an error.
//!
//! Not here: the work itself.

pub(super) mod consumer;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
    time::Duration,
};

use quorate_model::{Code, Zxid};
use quorate_planner::layout::Entry;
use serde::{Deserialize, Serialize};

use super::{
    Assignment, pieces,
    table::{Table, TableState},
    watchdog::{Watchdog, Watched},
};
use crate::{
    recipes::{Args, Guard, Loss, Payload, check_key, guard::Grant, payload},
    types::{
        error::{Error, Result},
        sync::lock,
    },
};

/// Maximum number of partitions that one call confirms.
const CONFIRMED_MAX: usize = 150;

/// A new member: set options, then call [`Joining::join`].
#[derive(Clone, Debug)]
pub struct Joining {
    assignment: Assignment,
    id: String,
    args: Args,
    meta: Option<Payload>,
    grace: Option<Duration>,
}

/// A member of a group, for as long as this is not dropped. One task can wait for orders while
/// others confirm them.
#[derive(Debug)]
pub struct Membership {
    pub(super) assignment: Assignment,
    id: String,
    pub(super) number: u16,
    guard: Guard,
    table: Table,
    work: Mutex<Work>,
    watchdog: Watchdog,
    returned: bool,
}

#[derive(Debug, Default)]
struct Work {
    /// The last order for each partition, by resource and partition.
    last_orders: BTreeMap<(u16, u32), LastOrder>,
    orders: VecDeque<Order>,
}

/// What a member was ordered last for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastOrder {
    role: Role,
    epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    /// The leader that was asked to release it.
    Releasing,
    /// The leader that has released it.
    Released,
    Follower,
    /// A member that is to become a follower.
    Joining,
}

/// An order to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// What to do.
    #[serde(rename = "order")]
    pub kind: OrderKind,
    /// The resource.
    pub resource: String,
    /// The partition.
    pub partition: u32,
    /// The epoch in which this holds. Writes elsewhere carry it, so that those of an earlier owner
    /// are refused.
    #[serde(serialize_with = "payload::id_as_text", deserialize_with = "id")]
    pub epoch: Zxid,
    /// The state that the member is to have, such as `leader` or `follower`; empty for the other
    /// orders.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// The id of the partition's leader, from which a follower copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
}

/// Kinds of [`Order`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OrderKind {
    /// Start with the partition, or continue with it in another state or epoch. Followers confirm
    /// when they are ready.
    Acquire,
    /// Stop, and confirm: the next owner waits for that.
    Release,
    /// The partition belongs to others already: stop at once.
    Lost,
}

fn id<'de, D: serde::Deserializer<'de>>(from: D) -> std::result::Result<Zxid, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Id {
        Number(u64),
        Text(String),
    }
    match Id::deserialize(from)? {
        Id::Number(number) => Ok(Zxid(number)),
        Id::Text(text) => text.parse().map(Zxid).map_err(serde::de::Error::custom),
    }
}

impl Joining {
    pub(super) fn new(assignment: Assignment, id: String) -> Self {
        Self { assignment, id, args: Args::default(), meta: None, grace: None }
    }

    fn with(mut self, name: &str, value: impl Into<crate::recipes::Value>) -> Self {
        self.args = self.args.with(name, value);
        self
    }

    /// The widest of its zones.
    pub fn region(self, region: &str) -> Self {
        self.with("region", region)
    }

    /// Its zone, over which replicas are spread.
    pub fn zone(self, zone: &str) -> Self {
        self.with("zone", zone)
    }

    /// The narrowest of its zones.
    pub fn rack(self, rack: &str) -> Self {
        self.with("rack", rack)
    }

    /// Its size in proportion to others: a member of capacity 4 gets four times what one of
    /// capacity 1 gets.
    pub fn capacity(self, capacity: u32) -> Self {
        self.with("capacity", capacity)
    }

    /// The maximum number of replicas that it gets.
    pub fn max(self, max: u32) -> Self {
        self.with("max", max)
    }

    /// Its capacity by dimension, in the units of the partitions' weights.
    pub fn limits(self, limits: &BTreeMap<String, u64>) -> Self {
        let limits: serde_json::Map<_, _> =
            limits.iter().map(|(name, limit)| (name.clone(), (*limit).into())).collect();
        self.with("limits", limits)
    }

    /// Its tags.
    pub fn tags(self, tags: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let tags: Vec<String> = tags.into_iter().map(Into::into).collect();
        self.with("tags", tags)
    }

    /// Data for other clients, such as its address; at most 4 KiB.
    pub fn meta(mut self, meta: impl Into<Payload>) -> Self {
        self.meta = Some(meta.into());
        self
    }

    /// How long the group waits for its return after its session has ended; at most a day. A
    /// restart within this time moves nothing. A grace period implies
    /// [`takeover`](Joining::takeover), because the session of a killed process lasts for a while.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Takes over the id if another session has it; by default that is a `Conflict`.
    pub fn takeover(self) -> Self {
        self.with("takeover", true)
    }

    /// Joins. Dropping the membership leaves the group.
    ///
    /// If another process had the id and has made [fences](Membership::fence), this waits until
    /// none of them is valid any more, at most for the client's timeout.
    ///
    /// Errors: `NotFound`: there is no such group; `Conflict`: another session has the id.
    pub async fn join(self) -> Result<Membership> {
        let Self { assignment, id, args, meta, grace } = self;
        check_key("id", &id)?;
        check_key("group", &assignment.group)?;
        let args = args.with("group", assignment.group.as_str()).with("id", id.as_str());
        let args = args.with_meta("meta", &meta)?.with_ms("grace-ms", grace);
        let table = assignment.table().await?;
        let instance = assignment.instance.clone();
        let limit = Some(instance.client.inner.operation_timeout);
        let release = ("leave", assignment.args()?.with("id", id.as_str()));
        let grant =
            Grant { instance, acquire: ("join", args), release, holder: id.clone(), lease: None };
        let (guard, granted) = grant.obtain(limit).await?;
        let number = granted.number.unwrap_or_default();
        let returned = granted.returned;
        let watchdog = Watchdog::start(Watched {
            assignment: assignment.clone(),
            id: id.clone(),
            number,
            token: guard.token(),
            session: guard.session(),
            table: table.clone(),
        });
        let work = Mutex::default();
        let member = Membership { assignment, id, number, guard, table, work, watchdog, returned };

        if returned {
            member.wait_for_fences_of_predecessor().await;
        }
        Ok(member)
    }
}

impl Membership {
    /// Waits until no partition has a fence of the process that had this id before. The takeover
    /// ends all fences but those of version 1.0.0 of the recipe. Each of them ends before this
    /// member gets the partition, so giving up is safe.
    async fn wait_for_fences_of_predecessor(&self) {
        let token = self.guard.token();
        let is_old_fence = |entry: Entry| {
            entry.is_guarded() && entry.leader() == Some(self.number) && entry.epoch < token.0
        };
        let has_no_old_fence = |state: &TableState| {
            let mut partitions = state
                .snapshot
                .resources
                .iter()
                .flat_map(|stored| stored.partitions_of(self.number));
            state.token_of(self.number) >= Some(token)
                && !partitions.any(|(_, entry)| is_old_fence(entry))
        };

        let mut table = self.table.clone();
        tokio::select! {
            _ = table.wait_for(has_no_old_fence) => {}
            _ = self.guard.lost() => {}
            () = tokio::time::sleep(self.assignment.instance.client.inner.operation_timeout) => {}
        }
    }

    /// Returns whether a table means this process by its member number. It doesn't before it shows
    /// that this process has joined, and after it shows a successor. That can be known before the
    /// guard reports the loss.
    fn is_meant_by(&self, state: &TableState) -> bool {
        state.token_of(self.number) == Some(self.guard.token())
    }

    /// Returns the error for a membership that is lost.
    fn lost(&self, loss: &Loss) -> Error {
        Error::never(Code::SessionExpired, self.id.as_str(), loss.to_string())
    }

    /// Its id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether it was a member before, and has returned in time.
    pub fn returned(&self) -> bool {
        self.returned
    }

    /// The table of the group.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// The guard of the membership, with its fencing token; it reports a loss.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Returns a receiver of the number of orders that have been unconfirmed for some seconds.
    pub fn late_orders(&self) -> tokio::sync::watch::Receiver<usize> {
        self.watchdog.late()
    }

    /// Returns the next order; `None` if the client's runtime has shut down. Dropping the future
    /// loses nothing.
    ///
    /// Errors: `SessionExpired`: the membership is lost, and all partitions with it, for instance
    /// because the client was closed. Unread orders are dropped.
    pub async fn next(&self) -> Result<Option<Order>> {
        let mut table = self.table.clone();
        loop {
            let order = {
                let state = table.see();
                let mut work = lock(&self.work);
                if !self.is_meant_by(&state) {
                    work.orders.clear();
                } else if work.orders.is_empty() {
                    let new = new_orders(
                        &state,
                        (self.number, self.guard.token()),
                        &mut work.last_orders,
                    );
                    work.orders.extend(new);
                }
                work.orders.pop_front()
            };

            // After a loss, the partitions may have other owners already.
            if order.is_some() && !self.guard.is_lost() {
                return Ok(order);
            }

            tokio::select! { biased;
                loss = self.guard.lost() => return Err(self.lost(&loss)),
                changed = table.changed() => if !changed && !self.guard.is_lost() { return Ok(None) },
            }
        }
    }

    /// Confirms that an order was carried out. Returns `false` if the order is no longer valid;
    /// then another one follows. The group waits only for releases and for followers that acquire.
    /// Confirming other orders needs no request, but a member that doesn't confirm them counts as
    /// hanging, and is expelled after the group's `confirm_ms`.
    pub async fn confirm(&self, order: &Order) -> Result<bool> {
        Ok(self.confirm_all(std::slice::from_ref(order)).await? == 1)
    }

    /// Confirms several orders, in as few calls as possible. Returns how many of them were still
    /// valid.
    pub async fn confirm_all(&self, orders: &[Order]) -> Result<usize> {
        let mut valid = 0;
        let mut waited_for = BTreeMap::<u16, Vec<&Order>>::new();
        {
            let table = self.table.now();
            let work = lock(&self.work);
            for order in orders {
                let Some(id) = table.resource(&order.resource).map(|stored| stored.id) else {
                    continue;
                };
                if order.kind != OrderKind::Lost {
                    let stage = (order.epoch.0, order.kind == OrderKind::Release);
                    self.watchdog.note_confirmed((id, order.partition), stage);
                }
                match work
                    .last_orders
                    .get(&(id, order.partition))
                    .filter(|last| last.epoch == order.epoch.0)
                {
                    Some(LastOrder { role: Role::Releasing | Role::Joining, .. }) => {
                        waited_for.entry(id).or_default().push(order);
                    }
                    other => valid += usize::from(other.is_some()),
                }
            }
        }

        for (id, mut orders) in waited_for {
            orders.sort_by_key(|order| order.partition);
            let pieces =
                pieces::by_partition(orders.iter().map(|order| order.partition), CONFIRMED_MAX);
            let confirmed =
                pieces::send(pieces, |piece| self.confirm_partitions(id, &orders[piece])).await?;
            valid += confirmed.iter().sum::<usize>();
        }
        Ok(valid)
    }

    /// Makes one call of `confirm` for partitions of one resource. Returns how many of them the
    /// group was waiting for.
    async fn confirm_partitions(&self, resource: u16, orders: &[&Order]) -> Result<usize> {
        #[derive(Deserialize)]
        struct Confirmed {
            confirmed: usize,
        }

        let mark = |from, to| {
            orders.iter().for_each(|order| {
                self.replace_role((resource, order.partition), order.epoch, from, to)
            });
        };
        // Marked before the call: the next owner may be in the table before the answer is here.
        mark(Role::Releasing, Role::Released);

        let partitions: Vec<_> =
            orders.iter().map(|order| (order.partition, order.epoch.0)).collect();
        let args = self.assignment.of(&orders[0].resource)?.with("id", self.id.as_str());
        let instance = &self.assignment.instance;
        // Valid in this session only: what was copied under a lost session says nothing about the
        // membership after it.
        let call = instance
            .call("confirm", args.with_json("partitions", &partitions))
            .of(self.guard.session());

        match call.await.and_then(|called| instance.read("confirm", &called.reply)) {
            Ok(Confirmed { confirmed }) => Ok(confirmed),
            Err(error) if error.code() == Code::StaleFence => Ok(0),
            Err(error) => {
                mark(Role::Released, Role::Releasing);
                Err(error)
            }
        }
    }

    /// Changes the role in the last order for a partition, if it is still this order.
    fn replace_role(&self, key: (u16, u32), epoch: Zxid, from: Role, to: Role) {
        if let Some(last) = lock(&self.work).last_orders.get_mut(&key)
            && *last == (LastOrder { role: from, epoch: epoch.0 })
        {
            last.role = to;
        }
    }

    /// Returns the partitions that it owns, with their epochs. After a loss of the membership there
    /// are none; [`Membership::try_owned`] reports the loss.
    pub fn owned(&self, resource: &str) -> Vec<(u32, Zxid)> {
        self.try_owned(resource).unwrap_or_default()
    }

    /// Returns the partitions that it owns, with their epochs. These are never the epochs of
    /// another process that had or has the same id.
    ///
    /// Errors: `SessionExpired`: the membership is lost, and all partitions with it.
    pub fn try_owned(&self, resource: &str) -> Result<Vec<(u32, Zxid)>> {
        if let Some(loss) = self.guard.loss() {
            return Err(self.lost(&loss));
        }
        let state = self.table.now();
        let own = (self.number, self.guard.token());
        if state.token_of(self.number) > Some(self.guard.token()) {
            return Err(self.lost(&Loss::Taken("taken over by another session".into())));
        }

        let Some(stored) = state.resource(resource).filter(|_| self.is_meant_by(&state)) else {
            return Ok(Vec::new());
        };
        let leads =
            |entry: &Entry| matches!(role_of(entry, own), Some(Role::Leader | Role::Releasing));
        let led = stored.partitions_of(self.number).filter(|(_, entry)| leads(entry));
        Ok(led.map(|(partition, entry)| (partition, Zxid(entry.epoch))).collect())
    }

    /// Creates a znode that [`step::guard`](crate::step::guard) can check in a transaction, and
    /// returns its path and token. The transaction succeeds only if this member still owns the
    /// partition in that epoch.
    ///
    /// Errors: `StaleFence`: it does not.
    pub async fn fence(
        &self,
        resource: &str,
        partition: u32,
        epoch: Zxid,
    ) -> Result<(String, Zxid)> {
        #[derive(Deserialize)]
        struct Fence {
            path: String,
            token: Zxid,
        }
        let args = self.assignment.of(resource)?.with("id", self.id.as_str());
        let args = args.with("partition", partition).with("epoch", epoch.0);
        let Fence { path, token } = self.assignment.instance.call_as("guard", args).await?;
        Ok((self.assignment.instance.path(&path), token))
    }

    /// Leaves the group: its partitions go to other members at once. To give them up one by one,
    /// [drain](Membership::drain) it first. A member with a grace period that isn't drained keeps
    /// its place for that time, so that a restart moves nothing.
    pub async fn leave(self) -> Result<()> {
        self.guard.release().await
    }

    /// Stays a member until the session ends, when its grace period begins.
    pub fn keep(self) {
        self.guard.keep();
    }
}

/// Returns the role of a member for a partition, from the partition's entry. A partition that was
/// led under the member's id before it joined was led by another process; the table may still show
/// that for a moment.
pub(super) fn role_of(entry: &Entry, (number, token): (u16, Zxid)) -> Option<Role> {
    if entry.leader() == Some(number) {
        if entry.epoch < token.0 {
            return None;
        }
        return Some(if entry.is_revoked() { Role::Releasing } else { Role::Leader });
    }
    if entry.leader().is_some() && entry.is_held_by(number) {
        return Some(Role::Follower);
    }
    let joins = entry.leader().is_some() && entry.joining().any(|joining| joining == number);
    joins.then_some(Role::Joining)
}

/// Returns the orders that lead from what a member was ordered last to what the table says.
fn new_orders(
    state: &TableState,
    own: (u16, Zxid),
    last_orders: &mut BTreeMap<(u16, u32), LastOrder>,
) -> Vec<Order> {
    let number = own.0;
    let mut orders = Vec::new();
    let mut seen = BTreeMap::new();

    for stored in &state.snapshot.resources {
        for (partition, entry) in stored.partitions_of(number) {
            let Some(role) = role_of(&entry, own) else { continue };
            let key = (stored.id, partition);
            let now = LastOrder { role, epoch: entry.epoch };
            let before = last_orders.remove(&key);
            let order = |kind, epoch: u64| {
                let place =
                    entry.targets().iter().position(|target| *target == number).unwrap_or(1).max(1);
                let state_name =
                    stored.settings.state(if role == Role::Leader { 0 } else { place });
                Order {
                    kind,
                    resource: state.name_of(stored.id).to_owned(),
                    partition,
                    epoch: Zxid(epoch),
                    state: if kind == OrderKind::Acquire {
                        state_name.to_owned()
                    } else {
                        String::new()
                    },
                    leader: entry
                        .leader()
                        .filter(|leader| *leader != number)
                        .map(|leader| state.id_of(leader)),
                }
            };

            match (before, role) {
                (Some(before), _) if before == now => {}
                // It has confirmed the release, but the table doesn't show that yet.
                (Some(before), Role::Releasing)
                    if before.role == Role::Released && before.epoch == now.epoch =>
                {
                    seen.insert(key, before);
                    continue;
                }
                (Some(before), Role::Releasing)
                    if before.role == Role::Leader && before.epoch == now.epoch =>
                {
                    orders.push(order(OrderKind::Release, now.epoch));
                }
                // It was never ordered to start, so there is nothing to stop, but the release must
                // be confirmed.
                (None, Role::Releasing) => orders.push(order(OrderKind::Release, now.epoch)),
                // It is ready: nothing changes for it.
                (Some(LastOrder { role: Role::Joining, epoch }), Role::Follower)
                    if epoch == now.epoch => {}
                (before, role) => {
                    // Another member may have had it in between.
                    let led = before
                        .filter(|before| matches!(before.role, Role::Leader | Role::Releasing));
                    orders.extend(led.map(|before| order(OrderKind::Lost, before.epoch)));
                    if role == Role::Releasing {
                        orders.push(order(OrderKind::Release, now.epoch));
                    } else {
                        orders.push(order(OrderKind::Acquire, now.epoch));
                    }
                }
            }
            seen.insert(key, now);
        }
    }

    // The member no longer has the partitions that are left over from the last call.
    for ((resource, partition), before) in std::mem::replace(last_orders, seen) {
        if before.role != Role::Released {
            orders.push(Order {
                kind: OrderKind::Lost,
                resource: state.name_of(resource).to_owned(),
                partition,
                epoch: Zxid(before.epoch),
                state: String::new(),
                leader: None,
            });
        }
    }
    orders
}
