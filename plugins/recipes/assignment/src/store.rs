//! [`Store`]: one group during a run: its record, its roster, the changes of its partitions, and
//! what the run can still afford.
//!
//! Whatever can grow asks [`Store::affords`] before each step, and leaves the rest to a later run.
//! Events under the group's topic report the changes. Not here: decisions about single partitions
//! (`quorate_planner::layout`).

use std::collections::BTreeMap;

use quorate_guest::{Failure, Json, Lifetime, Zxid, context, events, tree};
use quorate_planner::layout::{
    Entry, GroupRecord, Malformed, Names, PAGE_PARTITIONS, Presence, Settings, SettingsRecord,
    TimeLimits, delta_head, entry_bytes, presence,
};

use crate::{
    due::{self, Due},
    external, guards,
    page::Page,
    sweep::{self, Position},
    work,
};

/// Size at which a run stops changing partitions, in bytes of its events. One event can have 64
/// KiB.
const DELTAS_MAX_BYTES: usize = 48 * 1024;

/// What saving a group needs, beside the bytes of its records and events.
const SAVING: Cost = Cost { fuel: 120_000, writes: 20 };

/// Events that a run may send after its last step.
const SPARE_EVENTS: usize = 4;

/// Fuel for sending one event, and for noting the deadline of one release.
const EVENT_FUEL: usize = 2_000;
const RELEASE_FUEL: usize = 200;

/// Fuel for finding a resource, beside the bytes of its record.
const RESOURCE_FUEL: usize = 20_000;

/// What changing one partition needs at most, and writing its page afterwards.
pub(crate) const CHANGE: Cost = Cost { fuel: 50_000, writes: 2 };

/// Room that records get when they are read. Growing later would copy them, at one unit of fuel for
/// each byte.
const GROWTH_BYTES: usize = 4 * 1024;

/// What a step needs of the limits of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    pub(crate) fuel: usize,
    /// Znodes that it creates, changes or deletes.
    pub(crate) writes: usize,
}

impl Cost {
    /// Returns the cost of a step that writes nothing.
    pub(crate) fn fuel(fuel: usize) -> Cost {
        Cost { fuel, writes: 0 }
    }

    /// Returns whether this run has that much left, and some events.
    pub(crate) fn is_affordable(self) -> bool {
        self.is_affordable_with(0)
    }

    fn is_affordable_with(self, events: usize) -> bool {
        let left = context::remaining();
        left.fuel >= self.fuel as u64
            && left.writes as usize >= self.writes
            && left.events as usize > events + SPARE_EVENTS
    }
}

impl std::ops::Add for Cost {
    type Output = Cost;

    fn add(self, other: Cost) -> Cost {
        Cost { fuel: self.fuel + other.fuel, writes: self.writes + other.writes }
    }
}

/// One group.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) name: String,
    pub(crate) path: String,
    pub(crate) zxid: Zxid,
    pub(crate) record: GroupRecord,
    roster: Vec<u8>,
    is_roster_changed: bool,
    /// Where the sweep continues, now and when the group was read. `None` if all partitions are up
    /// to date.
    pub(crate) sweep: Option<Position>,
    pub(crate) stored_sweep: Option<Position>,
    /// What the run needs for other things after this group.
    pub(crate) reserved: Cost,
    /// Partitions that have changed, by resource, as they are encoded in events.
    changed: BTreeMap<u16, Vec<u8>>,
    changed_bytes: usize,
    /// Leaders that were asked to release a partition: resource, partition, epoch.
    revoked: Vec<(u16, u32, u64)>,
}

/// One resource.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub(crate) id: u16,
    pub(crate) path: String,
    pub(crate) record: SettingsRecord,
}

impl Held {
    /// Returns the settings without pins, states and config.
    pub(crate) fn settings(&self) -> &Settings {
        &self.record.head
    }

    /// Returns the number of pages, including those that aren't stored yet.
    pub(crate) fn pages(&self) -> u32 {
        self.settings().partitions.div_ceil(PAGE_PARTITIONS)
    }

    /// Returns the size of a complete page in bytes.
    pub(crate) fn page_bytes(&self, page: u32) -> usize {
        let entries =
            self.settings().partitions.saturating_sub(page * PAGE_PARTITIONS).min(PAGE_PARTITIONS);
        entries as usize * entry_bytes(self.settings().replicas)
    }
}

/// The result of looking for a resource in a run that may be near its end.
#[derive(Debug)]
pub(crate) enum Lookup {
    Found(Held),
    /// No resource has this id.
    Missing,
    /// The run can't afford to read it.
    Later,
}

pub(crate) fn damaged(_: Malformed) -> Failure {
    Failure::internal("the group's state is damaged, or was written by a newer component")
}

/// Writes a persistent znode, whether it exists or not.
pub(crate) fn put(path: &str, data: &[u8]) -> Result<(), Failure> {
    match tree::exists(path)? {
        Some(_) => tree::set(path, data, None)?,
        None => tree::create(path, data, Lifetime::Persistent)?,
    };
    Ok(())
}

/// Deletes a znode without children, if it exists.
pub(crate) fn discard(path: &str) -> Result<(), Failure> {
    if tree::exists(path)?.is_some() {
        tree::delete(path, None)?;
    }
    Ok(())
}

/// Returns the data of a znode, which are empty if it doesn't exist.
pub(crate) fn data_of(path: &str) -> Result<Vec<u8>, Failure> {
    Ok(tree::find(path)?.map(|node| node.data).unwrap_or_default())
}

/// Returns the size of a znode's data, or 0 if it doesn't exist.
pub(crate) fn size_of(path: &str) -> Result<usize, Failure> {
    Ok(tree::exists(path)?.map_or(0, |stat| stat.data_length as usize))
}

/// Returns whether a group exists. One that is being deleted has an empty record.
pub(crate) fn group_exists(name: &str) -> Result<bool, Failure> {
    Ok(size_of(&format!("g/{name}"))? > 0)
}

/// Returns what it costs to read a group, make a small change, and save it.
pub(crate) fn opening_cost(name: &str) -> Result<Cost, Failure> {
    let bytes = size_of(&format!("g/{name}"))? + size_of(&format!("g/{name}/roster"))?;
    Ok(SAVING + Cost { fuel: 150_000 + 3 * bytes, writes: 12 })
}

impl Store {
    /// Reads a group.
    pub(crate) fn open(name: &str) -> Result<Store, Failure> {
        let mut store = Store::open_without_roster(name)?;
        store.roster = tree::get(&format!("{}/roster", store.path))?.data;
        store.roster.reserve_exact(GROWTH_BYTES);

        store.sweep = sweep::read_position(&store.path)?;
        store.stored_sweep = store.sweep;
        Ok(store)
    }

    /// Reads a group for a run that uses neither members nor partitions.
    pub(crate) fn open_without_roster(name: &str) -> Result<Store, Failure> {
        let path = format!("g/{name}");
        let Some(mut node) = tree::find(&path)?.filter(|node| !node.data.is_empty()) else {
            return Err(Failure::not_found(format!(
                "there is no group `{name}`; `create` makes one"
            )));
        };
        node.data.reserve_exact(GROWTH_BYTES);

        Ok(Store {
            name: name.into(),
            path,
            zxid: context::zxid(),
            record: GroupRecord::decode(node.data).map_err(damaged)?,
            roster: Vec::new(),
            is_roster_changed: false,
            sweep: None,
            stored_sweep: None,
            reserved: Cost::default(),
            changed: BTreeMap::new(),
            changed_bytes: 0,
            revoked: Vec::new(),
        })
    }

    /// Returns whether the run can make a step, and still save the group afterwards.
    pub(crate) fn affords(&self, step: Cost) -> bool {
        self.affords_with_events(step, 0)
    }

    /// Does the same for a step that changes partitions of this many more resources.
    pub(crate) fn affords_with_events(&self, step: Cost, resources: usize) -> bool {
        let events = self.changed.len() + resources;
        let roster = if self.is_roster_changed { self.roster.len() } else { 0 };
        let bytes = self.record.size() + roster + 2 * self.changed_bytes;
        let saving =
            SAVING + Cost::fuel(bytes + EVENT_FUEL * events + RELEASE_FUEL * self.revoked.len());

        self.changed_bytes < DELTAS_MAX_BYTES
            && (step + saving + self.reserved).is_affordable_with(events)
    }

    pub(crate) fn roster(&self) -> &[u8] {
        &self.roster
    }

    /// Returns the roster for a change.
    pub(crate) fn roster_mut(&mut self) -> &mut Vec<u8> {
        self.is_roster_changed = true;
        &mut self.roster
    }

    /// Returns a function that says whether a member is available, by its number.
    pub(crate) fn presence(&self) -> impl Fn(u16) -> Presence + '_ {
        |number| presence(&self.roster, number)
    }

    /// Returns the id of the resource with this name.
    pub(crate) fn resource_id(&self, name: &str) -> Result<u16, Failure> {
        let id = self.record.position(Names::Resources, name).filter(|_| !name.is_empty());
        let missing =
            || Failure::not_found(format!("the group `{}` has no resource `{name}`", self.name));
        id.map(|id| id as u16).ok_or_else(missing)
    }

    /// Returns the resource with this name.
    pub(crate) fn resource(&self, name: &str) -> Result<Held, Failure> {
        read_resource(self.resource_id(name)?, format!("{}/r/{name}", self.path))
    }

    /// Returns the lowest id that is above those of all resources.
    pub(crate) fn resource_ids(&self) -> u16 {
        self.record.count(Names::Resources) as u16
    }

    /// Returns the path of the resource with this id, if there is one.
    pub(crate) fn resource_path(&self, id: u16) -> Option<String> {
        let name = self.record.name(Names::Resources, usize::from(id));
        (!name.is_empty()).then(|| [&self.path, "/r/", name].concat())
    }

    /// Reads the resource with this id, if the run can afford that and a step afterwards.
    pub(crate) fn look_up(&self, id: u16, step: Cost) -> Result<Lookup, Failure> {
        let Some(path) = self.resource_path(id) else { return Ok(Lookup::Missing) };
        if !self.affords(step + Cost::fuel(RESOURCE_FUEL + size_of(&path)?)) {
            return Ok(Lookup::Later);
        }
        read_resource(id, path).map(Lookup::Found)
    }

    /// Requests a plan because members or rules have changed. Plans for the earlier state don't
    /// complete the request.
    pub(crate) fn want_plan(&mut self, cause: &str) -> Result<(), Failure> {
        if self.record.head.has_external {
            external::request(self, cause)?;
        }
        self.want_built_in_plan(cause)
    }

    /// Does the same without a request to the external planner.
    pub(crate) fn want_built_in_plan(&mut self, cause: &str) -> Result<(), Failure> {
        self.record.head.inputs = self.zxid;
        self.mark(cause)
    }

    /// Requests the next plan if the last one has left out moves.
    pub(crate) fn plan_remaining_moves(&mut self) -> Result<(), Failure> {
        if std::mem::take(&mut self.record.head.more) {
            self.mark("moves are done")
        } else {
            Ok(())
        }
    }

    /// Requests another plan for the same members and rules.
    fn mark(&mut self, cause: &str) -> Result<(), Failure> {
        let path = format!("planning/{}", self.name);
        match tree::find(&path)? {
            None => tree::create(&path, cause.as_bytes(), Lifetime::Persistent)?,
            Some(node) => {
                let known = String::from_utf8_lossy(&node.data);
                let first = known.split(" (and ").next().unwrap_or_default();
                let more = known
                    .rsplit_once(" (and ")
                    .and_then(|(_, rest)| rest.split(' ').next()?.parse::<u32>().ok());
                let both = format!("{first} (and {} more)", more.unwrap_or_default() + 1);
                tree::set(&path, both.as_bytes(), None)?
            }
        };
        Ok(())
    }

    /// Changes partitions, which must be sorted, as far as the run can afford it. `change` gets the
    /// position in the list. Returns how many were handled.
    pub(crate) fn edit(
        &mut self,
        held: &Held,
        partitions: &[u32],
        mut change: impl FnMut(&Store, usize, &mut Entry),
    ) -> Result<usize, Failure> {
        let mut done = 0;
        for partitions in partitions.chunk_by(|a, b| a / PAGE_PARTITIONS == b / PAGE_PARTITIONS) {
            if !self.affords(CHANGE + Page::READING) {
                break;
            }

            let mut page = Page::read(held, partitions[0] / PAGE_PARTITIONS)?;
            for partition in partitions {
                if !self.affords(CHANGE) {
                    return page.write().map(|()| done);
                }
                self.change(held, &mut page, *partition, |store, entry| {
                    change(store, done, entry)
                })?;
                done += 1;
            }
            page.write()?;
        }
        Ok(done)
    }

    /// Changes one partition in its page, and records what to report or do later. If the partition
    /// still names a process that was replaced, that process loses it first.
    pub(crate) fn change(
        &mut self,
        held: &Held,
        page: &mut Page,
        partition: u32,
        change: impl FnOnce(&Store, &mut Entry),
    ) -> Result<(), Failure> {
        let before = page.entry(partition);
        let mut entry = before;
        sweep::fence_replaced(self, (held.id, partition), &mut entry);
        change(self, &mut entry);

        if entry.is_revoked() && (!before.is_revoked() || entry.epoch != before.epoch) {
            self.revoked.push((held.id, partition, entry.epoch));
        }
        if before.is_guarded() && (entry.epoch != before.epoch || entry.leader().is_none()) {
            entry.set_guarded(false);
            guards::delete(held, partition)?;
        }

        if let Some(raw) = page.update(partition, &entry) {
            let event = self
                .changed
                .entry(held.id)
                .or_insert_with(|| delta_head(held.id, held.settings().replicas));
            event.extend_from_slice(&partition.to_le_bytes());
            event.extend_from_slice(raw);
            self.changed_bytes += 4 + raw.len();
        }
        Ok(())
    }

    /// Writes the group, reports the changes, and sets the deadlines.
    pub(crate) fn save(mut self) -> Result<(), Failure> {
        for event in std::mem::take(&mut self.changed).into_values() {
            self.emit(&Json::Raw(event));
        }
        if !self.revoked.is_empty() {
            let at = context::now_ms().saturating_add(self.record.head.handover_ms);
            let what = Due::Release {
                group: self.name.clone(),
                partitions: std::mem::take(&mut self.revoked),
            };
            due::add(at, &what)?;
        }

        if self.sweep != self.stored_sweep {
            sweep::write_position(&self.path, self.sweep)?;
        }
        if self.sweep.is_some() {
            work::schedule(&self.name)?;
        }

        if self.is_roster_changed {
            tree::set(&format!("{}/roster", self.path), &self.roster, None)?;
        }
        if let Some(record) = self.record.into_changed() {
            tree::set(&self.path, &record, None)?;
        }
        Ok(())
    }

    /// Returns the path of one of the group's znodes.
    pub(crate) fn child(&self, name: &str) -> String {
        [&self.path, "/", name].concat()
    }

    /// Returns the time limits of the group.
    pub(crate) fn time_limits(&self) -> Result<TimeLimits, Failure> {
        Ok(TimeLimits::decode(&data_of(&self.child("times"))?))
    }

    /// Sends an event to the group's clients.
    pub(crate) fn emit(&self, event: &Json) {
        events::emit(&self.name, event);
    }
}

/// Reads the record of a resource.
pub(crate) fn read_resource(id: u16, path: String) -> Result<Held, Failure> {
    let record = SettingsRecord::decode(tree::get(&path)?.data).map_err(damaged)?;
    Ok(Held { id, path, record })
}
