//! Work that doesn't fit into the run that causes it. Groups take turns with it, so that none keeps
//! another waiting.
//!
//! A group with such work has the folder `g/<group>/q`, and a turn in the folder `w`. In its turn
//! it uses one run, and then goes to the end of the line. Items of the agenda that are due are only
//! moved into their group's folder, so a thousand deadlines of one group are one turn at a time for
//! the others. Not here: the work itself.

use quorate_guest::{Child, Failure, Lifetime, TreeError, agenda, context, timers, tree};

use crate::{
    due::{self, Due},
    external, handover, loads, loss, removal,
    store::{self, Cost, Store},
    sweep,
};

/// The folder of turns. It exists only while it has some.
const TURNS: &str = "w";

/// The timers that serve turns. Each fires once in an entry of the log, and an entry has fuel for
/// five runs.
const TIMERS: [&str; 4] = ["w1", "w2", "w3", "w4"];

/// What a run needs to end a turn and to set its timer.
const ENDING_TURN: Cost = Cost { fuel: 40_000, writes: 6 };

/// What moving one item of the agenda needs at most.
const MOVING_ITEM: Cost = Cost { fuel: 80_000, writes: 8 };

/// What reading one item of a group needs at most, and handling it if it is about a member.
const HANDLING_ITEM: Cost = Cost { fuel: 150_000, writes: 10 };

/// In one of this many turns, the sweep comes last. Otherwise members that keep changing would
/// delay all other work.
const SWEEP_LAST_EVERY: u64 = 4;

/// The kinds of items in a group's folder. Their names begin with the letter of their kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Member,
    Release,
    Removal,
}

impl Kind {
    fn of(what: &Due) -> Kind {
        match what {
            Due::Grace { .. } | Due::Sweep { .. } | Due::StepIn { .. } => Kind::Member,
            Due::Release { .. } => Kind::Release,
            Due::Removal { .. } => Kind::Removal,
        }
    }

    fn letter(self) -> &'static str {
        match self {
            Kind::Member => "m",
            Kind::Release => "r",
            Kind::Removal => "x",
        }
    }
}

/// Gives a group turns until it has no work left.
pub(crate) fn schedule(group: &str) -> Result<(), Failure> {
    let folder = format!("g/{group}/q");
    if tree::exists(&folder)?.is_some() {
        return Ok(());
    }

    tree::create(&folder, b"", Lifetime::Persistent)?;
    add_turn(group)
}

/// Adds a turn at the end of the line.
pub(crate) fn add_turn(group: &str) -> Result<(), Failure> {
    if tree::exists(TURNS)?.is_none() {
        tree::create(TURNS, b"", Lifetime::Persistent)?;
        let now = context::now_ms();
        TIMERS.into_iter().try_for_each(|timer| timers::set(timer, now, b""))?;
    }

    tree::create_seq(&format!("{TURNS}/t"), group.as_bytes(), Lifetime::Persistent)?;
    Ok(())
}

/// Adds an item to the work of its group, under a name that no other item of its kind has.
pub(crate) fn add_item(name: &str, what: &Due) -> Result<(), Failure> {
    schedule(what.group())?;
    store::put(&format!("g/{}/q/{}{name}", what.group(), Kind::of(what).letter()), &what.encode())
}

/// Handles a timer.
pub(crate) fn timer(name: &str) -> Result<(), Failure> {
    if !TIMERS.contains(&name) {
        move_due_items()?;
        return take_affordable_turns();
    }

    // The first turn has the whole run, so even the largest group makes progress.
    if let Some(turn) = first_child(TURNS, None)? {
        take_turn(&turn)?;
        take_affordable_turns()?;
    }
    if tree::exists(TURNS)?.is_some() {
        timers::set(name, context::now_ms(), b"")?;
    }
    Ok(())
}

/// Returns the first child of a folder that may be missing.
fn first_child(folder: &str, after: Option<&str>) -> Result<Option<Child>, Failure> {
    match tree::scan(folder, after, 1) {
        Err(TreeError::NoNode) => Ok(None),
        found => Ok(found?.pop()),
    }
}

/// Moves the items of the agenda that are due to their groups, as far as the run can afford it.
fn move_due_items() -> Result<(), Failure> {
    let now = context::now_ms();
    let is_due = |item: &Child| {
        item.name.get(..20).and_then(|at| at.parse().ok()).is_none_or(|at: u64| at <= now)
    };

    while (MOVING_ITEM + ENDING_TURN).is_affordable() {
        let Some(item) = first_child(due::FOLDER, None)?.filter(is_due) else { break };
        agenda::strike(due::FOLDER, &item.name)?;

        let Some(what) = Due::decode(&item.node.data) else { continue };
        if store::group_exists(what.group())? {
            add_item(&item.name, &what)?;
        }
    }
    agenda::arm(due::FOLDER)
}

/// Serves turns for as long as the rest of the run is enough for the next group to get something
/// done.
fn take_affordable_turns() -> Result<(), Failure> {
    let useful = ENDING_TURN + HANDLING_ITEM + Cost { fuel: 250_000, writes: 20 };

    while useful.is_affordable() {
        let Some(turn) = first_child(TURNS, None)? else { break };
        let opening = store::opening_cost(&String::from_utf8_lossy(&turn.node.data))?;
        if !(useful + opening).is_affordable() || !take_turn(&turn)? {
            break;
        }
    }
    Ok(())
}

/// Does work of a group. Returns whether all is done; if not, the group has another turn.
fn take_turn(turn: &Child) -> Result<bool, Failure> {
    let group = String::from_utf8_lossy(&turn.node.data);
    let is_done = if store::group_exists(&group)? {
        work_on(&group)?
    } else {
        removal::continue_group(&group, ENDING_TURN)?
    };

    if !is_done {
        add_turn(&group)?;
    }
    tree::delete(&format!("{TURNS}/{}", turn.name), None)?;
    if first_child(TURNS, None)?.is_none() {
        tree::delete(TURNS, None)?;
    }
    Ok(is_done)
}

/// Does the work of a group as far as the run can afford it, the most urgent first. Returns whether
/// all is done.
fn work_on(group: &str) -> Result<bool, Failure> {
    let mut store = Store::open(group)?;
    store.reserved = ENDING_TURN;

    handle_items(&mut store, Kind::Member)?;
    if context::random() % SWEEP_LAST_EVERY != 0 {
        sweep::run(&mut store)?;
    }
    let is_counted = loads::continue_count(&store)?;
    handle_items(&mut store, Kind::Release)?;
    handle_items(&mut store, Kind::Removal)?;
    sweep::run(&mut store)?;

    let folder = format!("{}/q", store.path);
    let is_done = is_counted
        && store.sweep.is_none()
        && tree::exists(&folder)?.is_none_or(|q| q.num_children == 0);
    store.save()?;
    if is_done {
        store::discard(&folder)?;
    }
    Ok(is_done)
}

/// Handles a group's items of one kind, the oldest first, as far as the run can afford it.
fn handle_items(store: &mut Store, kind: Kind) -> Result<(), Failure> {
    let folder = format!("{}/q", store.path);

    while store.affords(HANDLING_ITEM) {
        let Some(item) = first_child(&folder, Some(kind.letter()))? else { break };
        let Some(name) = item.name.strip_prefix(kind.letter()) else { break };
        let path = format!("{folder}/{}", item.name);

        match Due::decode(&item.node.data) {
            Some(Due::Grace { id, .. }) => loss::time_is_over(store, &id, name)?,
            Some(Due::Sweep { number, renewed, .. }) => loss::adopt_sweep(store, number, renewed),
            Some(Due::StepIn { .. }) => external::time_is_over(store, name)?,
            Some(Due::Release { group, partitions }) => {
                let partitions = handover::overdue(store, partitions)?;
                if !partitions.is_empty() {
                    return store::put(&path, &Due::Release { group, partitions }.encode());
                }
            }
            Some(Due::Removal { resource, .. })
                if !removal::continue_resource(store, &resource)? =>
            {
                break;
            }
            Some(Due::Removal { .. }) | None => {}
        }
        tree::delete(&path, None)?;
    }
    Ok(())
}
