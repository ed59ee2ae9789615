//! [`Table`]: who owns which partition, kept up to date from the group's events, so that it answers
//! without a request.
//!
//! The table is read once; then each event carries the partitions that have changed. If events may
//! have been missed, it is read again. It can be a moment late. So a client that receives work
//! checks the epoch that came with it, and a sender that is refused calls [`Table::refresh`]. Not
//! here: orders for members (`member.rs`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt;
use quorate_model::{Code, Zxid};
use quorate_planner::layout::{
    DELTA_MARK, Delta, Group, PAGE_PARTITIONS, Settings, Snapshot, Stored, TimeLimits, entry_bytes,
    partition_of, plan_names,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::AbortHandle,
};

use super::{Assignment, Member};
use crate::{
    client::watches::Watch,
    recipes::payload,
    session::State,
    transport::queue::WatchItem,
    types::error::{Error, Result},
};

/// The first pause before a table whose reading has failed is read again; it doubles up to
/// [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// A table that follows the group. Clones share it.
#[derive(Clone, Debug)]
pub struct Table {
    assignment: Assignment,
    state: watch::Receiver<TableState>,
    following: Arc<Following>,
}

/// Receives the result of a requested read.
type Refreshed = oneshot::Sender<Result<()>>;

/// The task that alone writes the table.
#[derive(Debug)]
struct Following {
    refresh: mpsc::UnboundedSender<Refreshed>,
    task: AbortHandle,
}

impl Drop for Following {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The table at one moment.
#[derive(Clone, Debug, Default)]
pub struct TableState {
    /// What planners work with: the stored records and partitions. Weights are not part of it.
    pub snapshot: Snapshot,
    /// Members by their numbers.
    pub members: BTreeMap<u16, Member>,
    /// The last change that was read, by page and by member. Events that are not later are ignored.
    pages: BTreeMap<(u16, u32), Zxid>,
    joined: BTreeMap<u16, Zxid>,
    /// The token of the latest process with each member number. It is never older than the
    /// partitions.
    tokens: BTreeMap<u16, Zxid>,
    /// How long a member may leave an order unconfirmed.
    pub(super) confirm_limit: Option<Duration>,
    /// The names of the plans that partitions refer to. Only reading for planning gets them.
    plan_names: Vec<String>,
}

/// The owner of a key or a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Owner {
    /// The partition.
    pub partition: u32,
    /// The epoch of the owner. Send it along: a receiver with another epoch has lost the partition,
    /// or has a newer table.
    #[serde(serialize_with = "payload::id_as_text")]
    pub epoch: Zxid,
    /// The member.
    pub member: Member,
}

/// One partition as it is now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionView {
    /// Its number.
    pub partition: u32,
    /// The epoch of its owner; 0 if it never had one.
    pub epoch: u64,
    /// The owner's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Ids of all members that have it, the owner first.
    pub members: Vec<String>,
    /// Ids of the members that are to have it, if these differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub targets: Option<Vec<String>>,
}

impl PartitionView {
    /// Whether a member has the partition, or is to have it. The leader of replicated data waits
    /// for all such members that have begun to copy.
    pub fn names(&self, member: &str) -> bool {
        self.members.iter().chain(self.targets.iter().flatten()).any(|named| named == member)
    }
}

impl TableState {
    /// The resource of this name.
    pub fn resource(&self, name: &str) -> Option<&Stored> {
        let id = self
            .snapshot
            .group
            .resources
            .iter()
            .position(|known| known == name && !name.is_empty())?;
        self.snapshot.resources.iter().find(|stored| usize::from(stored.id) == id)
    }

    /// The name of a resource.
    pub fn name_of(&self, id: u16) -> &str {
        self.snapshot.group.resources.get(usize::from(id)).map_or("", String::as_str)
    }

    /// Returns the id of a member; its number if it has left.
    pub fn id_of(&self, number: u16) -> String {
        self.members.get(&number).map_or_else(|| format!("#{number}"), |member| member.id.clone())
    }

    /// One partition.
    pub fn partition(&self, resource: &str, partition: u32) -> Option<PartitionView> {
        let stored =
            self.resource(resource).filter(|stored| partition < stored.settings.partitions)?;
        Some(self.view_of(stored, partition))
    }

    /// Returns the name of the plan with an [origin](quorate_planner::layout::Entry::origin), if
    /// this state is from [`Assignment::read_for_planning`] and the group has stored the name.
    pub fn plan_name(&self, origin: u8) -> Option<&str> {
        self.plan_names.get(usize::from(origin).checked_sub(1)?).map(String::as_str)
    }

    pub(super) fn view_of(&self, stored: &Stored, partition: u32) -> PartitionView {
        let entry = stored.entry(partition);
        let ids = |numbers: &[u16]| {
            numbers
                .iter()
                .filter(|number| **number != 0)
                .map(|number| self.id_of(*number))
                .collect::<Vec<_>>()
        };
        PartitionView {
            partition,
            epoch: entry.epoch,
            leader: entry.leader().map(|leader| self.id_of(leader)),
            members: ids(entry.holders()),
            targets: (!entry.is_settled()).then(|| ids(entry.targets())),
        }
    }

    /// The owner of a partition.
    pub fn owner_of(&self, resource: &str, partition: u32) -> Option<Owner> {
        let stored =
            self.resource(resource).filter(|stored| partition < stored.settings.partitions)?;
        let entry = stored.entry(partition);
        let member = self.members.get(&entry.leader()?)?.clone();
        Some(Owner { partition, epoch: Zxid(entry.epoch), member })
    }

    /// Returns the token of the latest process that has a member number.
    pub(super) fn token_of(&self, number: u16) -> Option<Zxid> {
        self.tokens.get(&number).copied()
    }

    /// Applies an event. Returns `false` if the group has to be read again.
    fn apply_event(&mut self, zxid: Zxid, payload: &[u8]) -> bool {
        if payload.first() == Some(&DELTA_MARK) {
            return Delta::decode(payload).is_ok_and(|delta| self.apply(zxid, &delta));
        }

        let Ok(GroupEvent { event, number, token }) = serde_json::from_slice(payload) else {
            return false;
        };

        let is_old = self.joined.get(&number).is_some_and(|joined| zxid <= *joined);
        match event.as_str() {
            _ if is_old => {}
            // Version 1.0.0 of the recipe doesn't say whether this is a takeover. The member's
            // znode does.
            "joined"
                if token.is_none()
                    && self.members.get(&number).is_some_and(|known| known.present) =>
            {
                return false;
            }
            "joined" => match serde_json::from_slice::<Member>(payload) {
                Ok(member) => {
                    let known = self.tokens.entry(number).or_default();
                    *known = token.unwrap_or(zxid).max(*known);
                    self.joined.insert(number, zxid);
                    self.members.insert(number, member);
                }
                Err(_) => return false,
            },
            "away" => {
                if let Some(member) = self.members.get_mut(&number) {
                    member.present = false;
                }
            }
            "left" => drop(self.members.remove(&number)),
            // Settings have changed, or it is an event of a newer recipe.
            _ => return false,
        }
        true
    }

    fn apply(&mut self, zxid: Zxid, delta: &Delta) -> bool {
        let Some(stored) =
            self.snapshot.resources.iter_mut().find(|stored| stored.id == delta.resource)
        else {
            return false;
        };

        let length = entry_bytes(delta.replicas);
        if stored.settings.replicas != delta.replicas {
            return false;
        }

        for (partition, entry) in &delta.entries {
            let start = *partition as usize * length;
            if *partition >= stored.settings.partitions {
                return false;
            }
            if self
                .pages
                .get(&(delta.resource, partition / PAGE_PARTITIONS))
                .is_some_and(|read| zxid <= *read)
            {
                continue;
            }

            if stored.entries.len() < start + length {
                stored.entries.resize(start + length, 0);
            }
            entry.write(&mut stored.entries[start..start + length]);
        }
        true
    }
}

/// The events of the group other than changed partitions.
#[derive(Deserialize)]
struct GroupEvent {
    #[serde(default)]
    event: String,
    #[serde(default)]
    number: u16,
    #[serde(default)]
    token: Option<Zxid>,
}

impl Table {
    pub(super) async fn follow(assignment: Assignment) -> Result<Self> {
        let assignment = Assignment { instance: assignment.instance.for_watch(), ..assignment };
        // The watch is armed before the table is read, so that no change is missed in between.
        let watch = events(&assignment).await?;
        let first = read(&assignment).await?;
        let (state, receiver) = watch::channel(first);
        let (refresh, requests) = mpsc::unbounded_channel();
        let task =
            tokio::spawn(keep_updated(assignment.clone(), state, watch, requests)).abort_handle();
        Ok(Self { assignment, state: receiver, following: Arc::new(Following { refresh, task }) })
    }

    /// Returns the table as it is now. Drop the result before you wait for something, because it
    /// blocks updates.
    pub fn now(&self) -> watch::Ref<'_, TableState> {
        self.state.borrow()
    }

    /// The owner of a key's partition; `None` while it has none. Keys belong to the partitions that
    /// Kafka's Java producer chooses for them.
    ///
    /// Errors: `NotFound`: there is no such resource.
    pub fn owner(&self, resource: &str, key: &[u8]) -> Result<Option<Owner>> {
        let state = self.now();
        let stored = state.resource(resource).ok_or_else(|| {
            let detail =
                format!("the group `{}` has no resource `{resource}`", self.assignment.group);
            Error::never(Code::NotFound, resource, detail)
        })?;
        Ok(state.owner_of(resource, partition_of(key, stored.settings.partitions)))
    }

    /// Waits until the table has changed since this clone last looked at it. Returns `false` if the
    /// client is closed.
    pub async fn changed(&mut self) -> bool {
        self.state.changed().await.is_ok()
    }

    /// Marks what is there now as seen, for [`Table::changed`].
    pub fn see(&mut self) -> watch::Ref<'_, TableState> {
        self.state.borrow_and_update()
    }

    /// Reads the table again, for instance after a receiver has refused an epoch. Afterwards it
    /// contains every change that was committed before this call.
    pub async fn refresh(&self) -> Result<()> {
        let (reply, result) = oneshot::channel();
        let is_running = self.following.refresh.send(reply).is_ok();
        let closed = || Error::never(Code::ClientClosed, self.assignment.group.as_str(), "");
        if is_running { result.await.unwrap_or_else(|_| Err(closed())) } else { Err(closed()) }
    }

    /// Waits until a condition holds.
    ///
    /// Errors: `ClientClosed`.
    pub async fn wait_for(&mut self, condition: impl FnMut(&TableState) -> bool) -> Result<()> {
        let waited = self.state.wait_for(condition).await.map(drop);
        waited.map_err(|_| Error::never(Code::ClientClosed, self.assignment.group.as_str(), ""))
    }
}

/// Keeps the table up to date until its last clone is dropped. Only this task writes it, so a read
/// never replaces newer changes: events that arrived meanwhile are applied afterwards.
async fn keep_updated(
    assignment: Assignment,
    state: watch::Sender<TableState>,
    mut watch: Watch,
    mut requests: mpsc::UnboundedReceiver<Refreshed>,
) {
    let mut waiting: Vec<Refreshed> = Vec::new();
    // Whether the watch reports every change since the table was read.
    let mut is_followed = true;
    let mut wait = RETRY_MIN;

    while assignment.instance.client.state() != State::Closed {
        if is_followed && waiting.is_empty() {
            tokio::select! {
                Some(request) = requests.recv() => waiting.push(request),
                () = apply_all(&mut watch, &state) => is_followed = false,
            }
            continue;
        }

        waiting.extend(std::iter::from_fn(|| requests.try_recv().ok()));
        let reload = async {
            if !is_followed {
                watch = events(&assignment).await?;
            }
            state.send_replace(read(&assignment).await?);
            Ok(())
        };
        let done: Result<()> = reload.await;
        is_followed |= done.is_ok();

        for request in waiting.drain(..) {
            // The caller may have stopped waiting.
            let _ = request.send(done.clone());
        }

        if is_followed {
            wait = RETRY_MIN;
            continue;
        }
        tokio::select! {
            Some(request) = requests.recv() => waiting.push(request),
            () = tokio::time::sleep(wait) => wait = (2 * wait).min(RETRY_MAX),
        }
    }
}

/// Everything that changes in the group from now on.
async fn events(assignment: &Assignment) -> Result<Watch> {
    let events = assignment.instance.path(&format!("events/{}", assignment.group));
    assignment.instance.client.watch(&events).await
}

/// Applies events to the table until one says that it has to be read again, or the watch has ended.
async fn apply_all(watch: &mut Watch, state: &watch::Sender<TableState>) {
    while let Some(Ok(WatchItem::Event { event, value })) = watch.next().await {
        let payload = value.and_then(|(data, _)| data).unwrap_or_default();
        let mut is_known = true;
        state.send_modify(|state| is_known = state.apply_event(event.zxid, &payload));
        if !is_known {
            return;
        }
    }
}

impl Assignment {
    /// The group with the weights of its partitions: all that a planner needs.
    ///
    /// Errors: `NotFound`.
    pub async fn read_for_planning(&self) -> Result<TableState> {
        let mut state = read(self).await?;
        let names = state.snapshot.group.resources.clone();
        for stored in &mut state.snapshot.resources {
            for dimension in 0..quorate_planner::layout::DIMENSIONS_MAX {
                let path = self.path(&format!("/r/{}/w{dimension}", names[usize::from(stored.id)]));
                let bytes = data(self, &path).await?.map(|(data, _)| data).unwrap_or_default();
                let weights = bytes
                    .chunks_exact(4)
                    .map(|four| u32::from_le_bytes([four[0], four[1], four[2], four[3]]));
                stored.weights.push(weights.collect());
            }
        }

        let origins = data(self, &self.path("/origins")).await?.unwrap_or_default().0;
        let names = plan_names(&origins).map(|name| String::from_utf8_lossy(name).into_owned());
        state.plan_names = names.collect();
        read_unconfirmed(self, &mut state).await?;
        Ok(state)
    }
}

/// Reads how many orders the members have reported as unconfirmed.
async fn read_unconfirmed(assignment: &Assignment, state: &mut TableState) -> Result<()> {
    let mut reports = BTreeMap::new();
    let mut listed =
        assignment.instance.client.children(assignment.path("/u")).with_data().stream();
    while let Some(child) = listed.next().await {
        let child = match child {
            Err(error) if error.code() == Code::NoNode => break,
            child => child?,
        };
        let orders = child.data.as_deref().and_then(<[u8]>::first_chunk).copied();
        reports.insert(child.name, orders.map_or(0, u64::from_le_bytes));
    }

    for member in state.members.values_mut() {
        member.unconfirmed = reports.get(&member.id).copied().unwrap_or(0);
    }
    Ok(())
}

/// Returns the data of a znode and its last change; `None` if there is no such znode.
async fn data(assignment: &Assignment, path: &str) -> Result<Option<(Bytes, Zxid)>> {
    match assignment.instance.client.get(path).await {
        Ok(node) => Ok(Some((node.data.unwrap_or_default(), node.stat.mzxid))),
        Err(error) if error.code() == Code::NoNode => Ok(None),
        Err(error) => Err(error),
    }
}

fn damaged(path: &str) -> Error {
    let detail =
        "the group's state does not read: it is damaged, or this client is older than the recipe";
    Error::never(Code::MarshallingError, path, detail)
}

/// Reads the whole group, in several steps. For each page and each member it stores the last change
/// that it shows.
async fn read(assignment: &Assignment) -> Result<TableState> {
    let path = assignment.path("");
    // The record of a group that is being deleted is empty.
    let record = data(assignment, &path).await?.filter(|(bytes, _)| !bytes.is_empty());
    let (bytes, _) = record.ok_or_else(|| assignment.missing())?;

    let mut state = TableState::default();
    state.snapshot.group = Group::decode(&bytes).map_err(|_| damaged(&path))?;

    let times = data(assignment, &assignment.path("/times")).await?.unwrap_or_default().0;
    let confirm_ms = TimeLimits::decode(&times).confirm_ms;
    state.confirm_limit = (confirm_ms > 0).then(|| Duration::from_millis(confirm_ms));

    // Members come last. So if a partition shows the epoch of a successor, the members show the
    // takeover.
    read_resources(assignment, &mut state).await?;
    read_members(assignment, &mut state).await?;
    read_tokens(assignment, &mut state).await?;
    Ok(state)
}

async fn read_resources(assignment: &Assignment, state: &mut TableState) -> Result<()> {
    let Snapshot { group, resources, .. } = &mut state.snapshot;
    for (id, name) in group.resources.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
        let path = assignment.path(&format!("/r/{name}"));
        // It was deleted meanwhile. An event reports that, and the group is read again.
        let Some((bytes, _)) = data(assignment, &path).await? else { continue };
        let settings = Settings::decode(&bytes).map_err(|_| damaged(&path))?;

        let mut entries =
            Vec::with_capacity(settings.partitions as usize * entry_bytes(settings.replicas));
        let mut pages = assignment
            .instance
            .client
            .children(format!("{path}/p"))
            .with_stat()
            .with_data()
            .stream();
        while let Some(page) = pages.next().await {
            let page = page?;
            let number: u32 = page.name.parse().map_err(|_| damaged(&path))?;
            state
                .pages
                .insert((id as u16, number), page.stat.map(|stat| stat.mzxid).unwrap_or_default());
            // Pages that no plan has changed don't exist.
            let start = (number * PAGE_PARTITIONS) as usize * entry_bytes(settings.replicas);
            entries.resize(start.max(entries.len()), 0);
            entries.extend_from_slice(&page.data.unwrap_or_default());
        }

        let mut together = None;
        if settings.follows {
            let anchor = data(assignment, &format!("{path}/together")).await?.unwrap_or_default().0;
            let is_anchor = |name: &String| !name.is_empty() && name.as_bytes() == anchor;
            together =
                Some(group.resources.iter().position(is_anchor).map_or(u16::MAX, |id| id as u16));
        }
        resources.push(Stored { id: id as u16, settings, entries, weights: Vec::new(), together });
    }
    Ok(())
}

async fn read_members(assignment: &Assignment, state: &mut TableState) -> Result<()> {
    let roster = data(assignment, &assignment.path("/roster")).await?;
    state.snapshot.roster = roster.map(|(data, _)| data.to_vec()).unwrap_or_default();

    let path = assignment.path("/n");
    let mut listed = assignment.instance.client.children(&path).with_stat().with_data().stream();
    while let Some(child) = listed.next().await {
        let child = child?;
        let mut member: Member =
            serde_json::from_slice(&child.data.unwrap_or_default()).map_err(|_| damaged(&path))?;
        let seat = quorate_planner::layout::Seat::read(&state.snapshot.roster, member.number);
        member.present = !seat.away;
        member.drained = seat.standing == Some(quorate_planner::Standing::Drained);

        state.joined.insert(member.number, child.stat.map(|stat| stat.mzxid).unwrap_or_default());
        state.members.insert(member.number, member);
    }

    state.snapshot.members =
        state.members.values().map(|member| (member.id.clone(), member.number)).collect();
    Ok(())
}

/// Reads the tokens of the members that have a session. Each has a znode with its number, whose
/// czxid is the token.
async fn read_tokens(assignment: &Assignment, state: &mut TableState) -> Result<()> {
    let path = assignment.path("/m");
    let mut listed = assignment.instance.client.children(&path).with_stat().with_data().stream();
    while let Some(child) = listed.next().await {
        let child = child?;
        let number =
            child.data.as_deref().and_then(<[u8]>::first_chunk).ok_or_else(|| damaged(&path))?;
        state.tokens.insert(
            u16::from_le_bytes(*number),
            child.stat.map(|stat| stat.czxid).unwrap_or_default(),
        );
    }
    Ok(())
}
