//! `propose`: applies a piece of a plan, and completes the plan after its last piece.
//!
//! A proposal is checked partition by partition. Partitions that have changed since, or would break
//! a hard rule, stay as they are. So a wrong, old or foreign plan can be poor, but never unsafe.
//! What one call can't afford counts as outdated, and is planned again. Not here: making plans
//! (`plan.rs`), and the rules (`rules.rs`, `loads.rs`).

use quorate_guest::{Failure, Json, context, object, tree};
use quorate_planner::{
    Rule,
    layout::{
        Maintenance, PAGE_PARTITIONS, PLANNER_MARK, PROPOSAL_CHANGES_MAX, Proposal, Retarget,
        change_fuel,
    },
};

use crate::{
    external,
    loads::{self, Loads, Move},
    origins,
    page::Page,
    parts::{self, PartEnd},
    rules,
    store::{self, CHANGE, Cost, Held, Lookup, Store},
    together,
};

/// Number of plans that are stored for people to read.
const PLANS_MAX: usize = 16;

/// Maximum length of a stored cause, in bytes.
const CAUSE_MAX_BYTES: usize = 512;

/// Maximum size of a proposal, in bytes. The largest changes need 29 bytes each.
const PROPOSAL_MAX_BYTES: usize = 16 * 1024;

/// What completing a plan needs at most.
const COMPLETING: Cost = Cost { fuel: 200_000, writes: 4 };

/// What checking one change needs at most.
const CHECKING: Cost = Cost { fuel: 40_000, writes: 0 };

/// What finding and reading the anchor of a resource needs at most.
const READING_ANCHOR: Cost = Cost { fuel: 200_000, writes: 0 };

/// Fuel for writing a page beside its bytes, for deleting a guard, and for passing over a pin.
const PAGE_FUEL: usize = 3_000;
const GUARD_FUEL: usize = 5_000;
const PIN_FUEL: usize = 80;

/// Length of [`Group::tally`](quorate_planner::layout::Group).
pub(crate) const TALLY_LENGTH: usize = 2 + Rule::ALL.len();

/// The result of a proposal: partitions that were changed, that had changed before, and that were
/// refused, by rule.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) applied: u32,
    pub(crate) outdated: u32,
    pub(crate) refused: [u32; Rule::ALL.len()],
}

/// The changes of one resource that keep the rules about single partitions, with their pages.
struct Accepted<'a> {
    held: Held,
    pages: Vec<(Page, Vec<&'a Retarget>)>,
}

/// A proposal while its changes are checked.
struct Checking<'s, 'a> {
    store: &'s Store,
    /// The loads of members, and what the accepted changes do to them, if a rule limits them.
    loads: Option<Loads>,
    moves: Vec<Move>,
    accepted: Vec<Accepted<'a>>,
    refused: [u32; Rule::ALL.len()],
    /// What applying the accepted changes will need.
    owed: Cost,
}

pub(crate) fn propose(bytes: &[u8]) -> Result<Json, Failure> {
    if bytes.len() > PROPOSAL_MAX_BYTES {
        return Err(Failure::limit(format!(
            "a proposal of {} bytes: limit {PROPOSAL_MAX_BYTES}; send pieces of {PROPOSAL_CHANGES_MAX} partitions",
            bytes.len()
        )));
    }
    let (token, bytes) = match bytes.split_first_chunk::<9>() {
        Some((&[PLANNER_MARK, ref token @ ..], rest)) => (Some(u64::from_le_bytes(*token)), rest),
        _ => (None, bytes),
    };
    let (part_end, bytes) = PartEnd::split_off(bytes);
    let wrong = |_| {
        Failure::bad_arguments(
            "no proposal of this version; docs/recipes/assignment.md has the layout",
        )
    };
    let mut proposal = Proposal::decode(bytes).map_err(wrong)?;
    proposal.changes.sort_unstable_by_key(|change| (change.resource, change.partition));
    proposal.changes.dedup_by_key(|change| (change.resource, change.partition));

    let mut store = Store::open(&proposal.group)?;
    if proposal.last || store.record.head.has_together {
        store.reserved = COMPLETING;
    }
    let origin = origin(&store, token, &proposal)?;
    let outcome = apply(&mut store, &proposal.changes, origin)?;

    // The elected planner adds up its pieces itself, because those of the built-in one can arrive
    // in between.
    if token.is_none() {
        store.record.head.more |= proposal.more;
        outcome.add_to(&mut store.record.head.tally);
        if proposal.last {
            complete(&mut store, &proposal, part_end.unwrap_or_default())?;
        }
    }
    if store.record.head.has_together && outcome.applied > 0 {
        store.want_built_in_plan("resources are kept together")?;
    }
    store.save()?;
    Ok(outcome.shown())
}

/// Returns the number under which partitions remember a plan, and checks the token of an elected
/// planner.
fn origin(store: &Store, token: Option<u64>, proposal: &Proposal) -> Result<u8, Failure> {
    if let Some(token) = token {
        let name = external::own_name(store, token)?;
        return origins::number_of(store, &name, origins::PLANNERS_MAX);
    }

    // The cluster's leader proposes without a session.
    if proposal.changes.is_empty() || context::session().is_err() {
        return Ok(0);
    }
    origins::number_of(store, &proposal.cause, origins::CAUSES_MAX)
}

/// Applies the changes that keep the rules, as far as the run can afford it. They must be sorted.
fn apply(store: &mut Store, changes: &[Retarget], origin: u8) -> Result<Outcome, Failure> {
    let mut outcome = Outcome { outdated: changes.len() as u32, ..Outcome::default() };
    let needs_loads = store.record.head.limited && !changes.is_empty();
    let loads = if needs_loads { loads::counted(store)? } else { None };
    if needs_loads && loads.is_none() {
        return Ok(outcome);
    }

    let owed = loads.as_ref().map(Loads::saving_cost).unwrap_or_default();
    let mut checking = Checking {
        store,
        loads,
        moves: Vec::new(),
        accepted: Vec::new(),
        refused: outcome.refused,
        owed,
    };
    for changes in changes.chunk_by(|a, b| a.resource == b.resource) {
        if !checking.check_resource(changes)? {
            break;
        }
    }
    let verdicts = checking.check_loads()?;
    outcome.refused = checking.refused;

    let accepted = checking.accepted;
    if !carry_out(store, accepted, verdicts, origin, &mut outcome)? {
        // The loads include the changes that were left out.
        loads::discard(store)?;
    }
    outcome.outdated -= outcome.applied + outcome.refused.iter().sum::<u32>();
    Ok(outcome)
}

/// Applies the accepted changes, except those whose verdict is a broken rule. Returns whether the
/// run could afford all. It can unless they need much more than usual.
fn carry_out(
    store: &mut Store,
    accepted: Vec<Accepted<'_>>,
    verdicts: Vec<Option<Rule>>,
    origin: u8,
    outcome: &mut Outcome,
) -> Result<bool, Failure> {
    let mut verdicts = verdicts.into_iter();
    for Accepted { held, pages } in accepted {
        for (mut page, changes) in pages {
            for change in changes {
                if let Some(rule) = verdicts.next().flatten() {
                    outcome.refused[rule as usize] += 1;
                    continue;
                }
                if !store.affords(CHANGE) {
                    return page.write().map(|()| false);
                }

                store.change(&held, &mut page, change.partition, |store, entry| {
                    entry.origin = origin;
                    entry.retarget(&change.targets);
                    entry.advance(&store.presence(), store.zxid);
                })?;
                outcome.applied += 1;
            }
            page.write()?;
        }
    }
    Ok(true)
}

impl<'a> Checking<'_, 'a> {
    /// Returns whether the run can afford a step, and then apply all that was accepted.
    fn affords(&self, step: Cost) -> bool {
        self.store.affords_with_events(step + self.owed, self.accepted.len() + 1)
    }

    /// Checks the changes of one resource. Returns whether the run could afford all of them.
    fn check_resource(&mut self, changes: &'a [Retarget]) -> Result<bool, Failure> {
        let held = match self.store.look_up(changes[0].resource, self.owed)? {
            Lookup::Found(held) => held,
            Lookup::Missing => return Ok(true),
            Lookup::Later => return Ok(false),
        };
        let Some(weights) = self.prepare_loads(&held)? else { return Ok(false) };
        if !self.affords(Cost::fuel(PIN_FUEL * held.record.pin_count())) {
            return Ok(false);
        }
        let pins: Vec<(u32, &[u8])> = held.record.pins().collect();

        let settings = held.settings();
        if settings.follows && !self.affords(READING_ANCHOR) {
            return Ok(false);
        }
        let anchor = together::anchor(self.store, &held)?;
        let mut anchor_page = None;

        let applying = change_fuel(settings.replicas, self.loads.is_some(), settings.apart.len());
        let mut pages: Vec<(Page, Vec<&Retarget>)> = Vec::new();
        let mut is_complete = true;
        for change in changes.iter().take_while(|change| change.partition < settings.partitions) {
            let number = change.partition / PAGE_PARTITIONS;
            let writing = Cost { fuel: PAGE_FUEL + 2 * held.page_bytes(number), writes: 1 };
            if !self.affords(CHECKING + Page::READING + writing + CHANGE) {
                is_complete = false;
                break;
            }
            if pages.last().is_none_or(|(page, _)| page.number != number) {
                pages.push((Page::read(&held, number)?, Vec::new()));
                anchor_page = anchor.as_ref().map(|held| Page::read(held, number)).transpose()?;
                self.owed = self.owed + writing;
            }
            let Some((page, accepted)) = pages.last_mut() else { continue };

            let entry = page.entry(change.partition);
            if entry.epoch != change.epoch {
                continue;
            }
            let pin = rules::pinned_member(self.store, &pins, change.partition)?;
            let roster = self.store.roster();
            if let Err(rule) = rules::check(roster, settings, pin, &change.targets, &entry) {
                self.refused[rule as usize] += 1;
                continue;
            }
            let anchor = anchor_page.as_ref().map(|page| page.entry(change.partition));
            if anchor.is_some_and(|anchor| !together::is_kept(roster, &anchor, &change.targets)) {
                self.refused[Rule::Together as usize] += 1;
                continue;
            }

            accepted.push(change);
            let guards = usize::from(entry.is_guarded());
            self.owed = self.owed + Cost { fuel: applying + guards * GUARD_FUEL, writes: guards };
            if self.loads.is_some() {
                self.moves.push(Move::new(
                    self.store.roster(),
                    change,
                    &entry,
                    weights.of(change.partition),
                ));
            }
        }

        self.accepted.push(Accepted { held, pages });
        Ok(is_complete)
    }

    /// Reads what the limits on members need for changes of a resource. Returns `None` if the run
    /// can't afford it.
    fn prepare_loads(&mut self, held: &Held) -> Result<Option<loads::Weights>, Failure> {
        let Some(loads) = &self.loads else { return Ok(Some(loads::Weights::default())) };
        let writing = loads::counts_cost(self.store);
        if !self.affords(loads.preparing_cost(self.store, held)? + writing) {
            return Ok(None);
        }

        self.owed = self.owed + writing;
        self.loads.as_mut().map(|loads| loads.prepare(self.store, held)).transpose()
    }

    /// Returns for each accepted change the limit on members that it would break, and stores the
    /// loads with the others.
    fn check_loads(&mut self) -> Result<Vec<Option<Rule>>, Failure> {
        let Some(mut loads) = self.loads.take() else { return Ok(Vec::new()) };
        let verdicts = loads.admit(self.store.roster(), &self.moves);
        loads.save(self.store)?;
        Ok(verdicts)
    }
}

/// Completes a plan. No further plan is necessary, unless something has changed since this one was
/// made, it has left out partitions, or it was only for a part of the group.
fn complete(store: &mut Store, proposal: &Proposal, end: PartEnd) -> Result<(), Failure> {
    // The tally keeps its length, because otherwise all names in the record would have to move.
    let whole = Outcome::of(&store.record.head.tally);
    store.record.head.tally.fill(0);
    if !whole.is_empty() {
        remember(store, &proposal.cause, &whole.shown())?;
    }

    // An unfinished plan that has changed nothing would be the same the next time.
    let has_left_out = whole.outdated > 0 || (end.is_unfinished && whole.applied > 0);
    let planned_inputs =
        parts::advance(store, end.next, (!has_left_out).then_some(proposal.inputs))?;
    if planned_inputs != Some(store.record.head.inputs) {
        return Ok(());
    }

    if store.record.head.maintenance == Maintenance::Off {
        store.record.head.lost = 0;
    }
    if store.record.head.has_external {
        store::discard(&store.child("step-in"))?;
    }
    store::discard(&format!("planning/{}", store.name))
}

impl Outcome {
    fn of(tally: &[u32]) -> Outcome {
        let count = |at: usize| tally.get(at).copied().unwrap_or_default();
        Outcome {
            applied: count(0),
            outdated: count(1),
            refused: std::array::from_fn(|at| count(2 + at)),
        }
    }

    fn add_to(&self, tally: &mut Vec<u32>) {
        tally.resize(TALLY_LENGTH, 0);
        for (sum, count) in
            tally.iter_mut().zip([self.applied, self.outdated].iter().chain(&self.refused))
        {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns whether the plan had no changes.
    pub(crate) fn is_empty(&self) -> bool {
        self.applied == 0 && self.outdated == 0 && self.refused.iter().all(|count| *count == 0)
    }

    pub(crate) fn shown(&self) -> Json {
        let refused = Rule::ALL.iter().zip(self.refused).filter(|(_, count)| *count > 0);
        let mut refused: Vec<(String, Json)> = refused
            .map(|(rule, count)| (rule.name().to_owned(), u64::from(count).into()))
            .collect();
        refused.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        object([
            ("applied", u64::from(self.applied).into()),
            ("outdated", u64::from(self.outdated).into()),
            ("refused", if refused.is_empty() { Json::Null } else { Json::Object(refused) }),
        ])
    }
}

/// Stores the result of the plan, with its cause, before those of earlier ones.
pub(crate) fn remember(store: &Store, cause: &str, outcome: &Json) -> Result<(), Failure> {
    let mut plan = outcome.clone();
    plan.set("cause", shortened(cause));
    plan.set("zxid", store.zxid);
    plan.set("at-ms", context::now_ms());

    let path = format!("{}/plans", store.path);
    let earlier = tree::find(&path)?.map(|node| node.data).unwrap_or_default();
    let earlier = newest_plans(&earlier);
    let comma: &[u8] = if earlier.is_empty() { b"" } else { b"," };
    store::put(&path, &[b"[", &plan.encode()[..], comma, earlier, b"]"].concat())
}

/// Returns as much of a cause as fits into [`CAUSE_MAX_BYTES`] when it is encoded.
pub(crate) fn shortened(cause: &str) -> &str {
    let mut bytes = 0;
    let is_beyond = |(_, character): &(usize, char)| {
        bytes += if matches!(character, '"' | '\\' | '\0'..='\u{1f}') {
            6
        } else {
            character.len_utf8()
        };
        bytes > CAUSE_MAX_BYTES
    };
    cause.char_indices().find(is_beyond).map_or(cause, |(end, _)| &cause[..end])
}

/// Returns the plans of a stored list that stay when one is added, without the brackets and without
/// decoding them.
fn newest_plans(list: &[u8]) -> &[u8] {
    /// Every plan begins with this. No text can contain it, because quotes are escaped there.
    const START: &[u8] = b"{\"applied\":";

    let plans = list.get(1..list.len().saturating_sub(1)).unwrap_or_default();
    let searched = &plans[..plans.len().min(PLANS_MAX * (CAUSE_MAX_BYTES + 128))];
    let starts = searched
        .iter()
        .enumerate()
        .filter(|(at, byte)| **byte == b'{' && plans[*at..].starts_with(START));
    let (count, last_start) =
        starts.take(PLANS_MAX).fold((0, 0), |(count, _), (at, _)| (count + 1, at));

    if count < PLANS_MAX && searched.len() == plans.len() {
        plans
    } else {
        &plans[..last_start.saturating_sub(1)]
    }
}
