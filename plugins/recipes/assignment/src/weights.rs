//! The weights of partitions: `weigh` sets them for a resource, and `report` for the partitions
//! that a member leads.
//!
//! Not here: what the planner does with them, and their sums (`loads.rs`).

use quorate_guest::{Args, Failure, Json, object};
use quorate_planner::layout::{Entry, PAGE_PARTITIONS};

use crate::{
    loads,
    members::own,
    names,
    page::Page,
    request::List,
    resources::{PARTITIONS_MAX, changed, check_partition},
    store::{self, Cost, Held, Store},
};

/// The weights in one `weigh`.
pub(crate) const WEIGHTS: List = List {
    field: "weights",
    row: None,
    limit: 4_096,
    content: "integers up to 4294967295, one for each partition",
};

/// The loads in one `report`.
pub(crate) const LOADS: List = List {
    field: "loads",
    row: Some(2),
    limit: 500,
    content: "[partition, load], with loads up to 4294967295",
};

/// A report is stored only if a load has changed by more than one part in this many. Otherwise
/// regular reports would keep the planners busy.
const NOISE: u32 = 10;

/// The weights of all partitions of a resource in one dimension.
struct Weights {
    dimension: usize,
    path: String,
    bytes: Vec<u8>,
}

impl Weights {
    /// Reads the weights in the dimension that the arguments name.
    fn read(store: &mut Store, held: &Held, args: &mut Args) -> Result<Weights, Failure> {
        let dimension = args.text("dimension")?.unwrap_or_else(|| "load".into());
        let dimension = names::dimension(store, &dimension)?;
        let path = loads::weights_path(held, dimension);

        // Partitions without a given weight keep the weight that they had without a list.
        let mut bytes = store::data_of(&path)?;
        let missing = (held.settings().partitions as usize).saturating_sub(bytes.len() / 4);
        let defaults = u32::from(dimension == 0).to_le_bytes().repeat(missing);
        if bytes.is_empty() {
            bytes = defaults;
        } else {
            bytes.extend_from_slice(&defaults);
        }
        Ok(Weights { dimension, path, bytes })
    }

    /// Stores the weights, and requests a plan.
    fn write(self, store: &mut Store, resource: &str) -> Result<(), Failure> {
        store::put(&self.path, &self.bytes)?;
        loads::discard_dimension(store, self.dimension)?;
        store.want_plan(&format!("{resource} has other weights"))
    }
}

pub(crate) fn weigh(mut store: Store, args: &mut Args, given: &[u64]) -> Result<Json, Failure> {
    let name = args.key("resource")?;
    let held = store.resource(&name)?;
    let mut weights = Weights::read(&mut store, &held, args)?;
    let first = args.number("first", 0..=PARTITIONS_MAX)?.unwrap_or_default() as usize;
    if first + given.len() > held.settings().partitions as usize {
        check_partition(&held, (first + given.len() - 1) as u32)?;
    }

    for (stored, weight) in weights.bytes.chunks_exact_mut(4).skip(first).zip(given) {
        stored.copy_from_slice(&u32::try_from(*weight).map_err(|_| WEIGHTS.wrong())?.to_le_bytes());
    }
    weights.write(&mut store, &name)?;
    changed(store, &name)
}

/// Stores the loads of the partitions that the caller leads. Others are ignored, because they may
/// just have moved.
pub(crate) fn report(mut store: Store, args: &mut Args, rows: &[u64]) -> Result<Json, Failure> {
    let number = own(&store, &args.key("id")?)?;
    let name = args.key("resource")?;
    let held = store.resource(&name)?;
    let mut weights = Weights::read(&mut store, &held, args)?;
    let finishing = Cost::fuel(200_000 + weights.bytes.len());

    let mut has_changed = false;
    let mut page = Page::read(&held, 0)?;
    for row in rows.chunks_exact(2) {
        let partition = u32::try_from(row[0]).unwrap_or(u32::MAX);
        let load = u32::try_from(row[1]).map_err(|_| LOADS.wrong())?;
        check_partition(&held, partition)?;
        if page.number != partition / PAGE_PARTITIONS {
            if !store.affords(finishing + Page::READING) {
                return Err(Failure::limit(
                    "the partitions of this call are too far apart: limit 16 pages of 256 \
                     partitions; sort them, and send them in several calls",
                ));
            }
            page = Page::read(&held, partition / PAGE_PARTITIONS)?;
        }

        let is_own = Entry::epoch_and_leader(page.raw(partition)).1 == Some(number);
        let stored = weights.bytes[4 * partition as usize..].first_chunk_mut().filter(|_| is_own);
        if let Some(stored) = stored {
            let before = u32::from_le_bytes(std::mem::replace(stored, load.to_le_bytes()));
            has_changed |= before.abs_diff(load) > before / NOISE;
        }
    }

    // No event is sent: routing tables have no weights, and would all be read again.
    if has_changed {
        weights.write(&mut store, &name)?;
        store.save()?;
    }
    Ok(object([("stored", has_changed.into())]))
}
