//! Offsets: how far members have processed each partition, fenced by its epoch, and where the
//! partition ends.
//!
//! State: `o/<page>` below a resource, with 16 bytes for each partition: the offset and the end.
//! Both are stored plus one, so that 0 means none. Not here: what an offset counts.

use std::collections::{BTreeMap, btree_map};

use quorate_guest::{Args, Failure, Json, Lifetime, context, object, tree};
use quorate_planner::layout::{Entry, OFFSET_BYTES, PAGE_PARTITIONS};

use crate::{
    handover::check_epoch,
    listing::Listing,
    members::{self, shown_path},
    page::{Page, page_path},
    request::List,
    resources::check_partition,
    store::{Cost, Held, Store},
    views::decoded_id,
};

/// Maximum number of offsets in one call.
const OFFSETS_MAX: usize = 500;

/// The offsets in one `commit`, and in one `ends`.
pub(crate) const COMMITTED: List = List {
    field: "offsets",
    row: Some(3),
    limit: OFFSETS_MAX,
    content: "[partition, offset, epoch]",
};
pub(crate) const ENDS: List =
    List { field: "offsets", row: Some(2), limit: OFFSETS_MAX, content: "[partition, end]" };

/// The offsets in one `set-offsets`. Each may begin a new epoch.
pub(crate) const SET: List =
    List { field: "offsets", row: Some(2), limit: 150, content: "[partition, offset]" };

/// Fuel for the pages of some partitions, and for each of these partitions.
const PAGES_FUEL: usize = 60_000;
const PARTITION_FUEL: usize = 500;

/// One of the two numbers of a partition, as its offset in the partition's data.
#[derive(Clone, Copy, Debug)]
enum Field {
    Offset = 0,
    End = 8,
}

/// The offsets and ends of 256 partitions.
struct OffsetPage {
    path: String,
    bytes: Vec<u8>,
    is_stored: bool,
}

impl OffsetPage {
    fn read(held: &Held, number: u32) -> Result<OffsetPage, Failure> {
        let path = page_path(held, 'o', number);
        let node = tree::find(&path)?;
        Ok(OffsetPage {
            path,
            is_stored: node.is_some(),
            bytes: node.map(|node| node.data).unwrap_or_default(),
        })
    }

    fn get(&self, partition: u32, field: Field) -> Option<u64> {
        let start = (partition % PAGE_PARTITIONS) as usize * OFFSET_BYTES + field as usize;
        u64::from_le_bytes(*self.bytes.get(start..)?.first_chunk()?).checked_sub(1)
    }

    fn set(&mut self, partition: u32, field: Field, number: u64) {
        let start = (partition % PAGE_PARTITIONS) as usize * OFFSET_BYTES;
        if self.bytes.len() < start + OFFSET_BYTES {
            self.bytes.resize(start + OFFSET_BYTES, 0);
        }
        self.bytes[start + field as usize..][..8].copy_from_slice(&(number + 1).to_le_bytes());
    }

    fn write(self) -> Result<(), Failure> {
        if self.is_stored {
            tree::set(&self.path, &self.bytes, None)?;
        } else {
            tree::create(&self.path, &self.bytes, Lifetime::Persistent)?;
        }
        Ok(())
    }
}

/// Calls `update` for each page that rows refer to, with its number and its rows, and stores the
/// page. A row begins with its partition. Of several rows for one partition, the last one counts.
fn update_pages(
    held: &Held,
    list: &List,
    numbers: &[u64],
    mut update: impl FnMut(u32, &mut OffsetPage, &[&[u64]]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if numbers.contains(&u64::MAX) {
        return Err(list.wrong());
    }
    let rows: Vec<&[u64]> = numbers.chunks_exact(list.row.unwrap_or(1)).collect();
    for row in &rows {
        check_partition(held, u32::try_from(row[0]).unwrap_or(u32::MAX))?;
    }

    // Single integers are sorted with the least fuel. Each has the partition, then the row's
    // distance from the end.
    let mut order: Vec<u64> =
        rows.iter().rev().zip(0..).map(|(row, from_end)| row[0] << 32 | from_end).collect();
    order.sort_unstable();
    order.dedup_by_key(|key| *key >> 32);
    let rows: Vec<&[u64]> =
        order.iter().map(|key| rows[rows.len() - 1 - *key as u32 as usize]).collect();

    tree::ensure(&format!("{}/o", held.path))?;
    let page_of = |row: &[u64]| row[0] as u32 / PAGE_PARTITIONS;
    for rows in rows.chunk_by(|a, b| page_of(a) == page_of(b)) {
        if !(Cost { fuel: PAGES_FUEL + PARTITION_FUEL * rows.len(), writes: 1 }).is_affordable() {
            return Err(Failure::limit(
                "the partitions of this call are too far apart: limit 16 pages of 256 partitions; sort them, and send \
                 them in several calls",
            ));
        }
        let mut page = OffsetPage::read(held, page_of(rows[0]))?;
        update(page_of(rows[0]), &mut page, rows)?;
        page.write()?;
    }
    Ok(())
}

pub(crate) fn commit(mut store: Store, args: &mut Args, numbers: &[u64]) -> Result<Json, Failure> {
    let held = store.resource(&args.key("resource")?)?;
    let rewind = args.flag("rewind")?;

    // A former owner must learn that it is one, so a low offset is reported only if all epochs are
    // right.
    let mut first_low = None;
    let mut rewound = Vec::new();
    update_pages(&held, &COMMITTED, numbers, |number, offsets, rows| {
        let partitions = Page::read(&held, number)?;
        for row in rows {
            let partition = row[0] as u32;
            check_epoch(&store, partitions.raw(partition), None, row[2])?;

            let higher = offsets.get(partition, Field::Offset).filter(|known| *known > row[1]);
            if rewind {
                rewound.push((partition, Entry::epoch_and_leader(partitions.raw(partition)).1));
            } else {
                first_low = first_low.or(higher.map(|known| (partition, known, row[1])));
            }
            offsets.set(partition, Field::Offset, row[1]);
        }
        Ok(())
    })?;

    match first_low {
        None if rewound.is_empty() => Ok(object([])),
        None => {
            let partitions = led_by_others(&store, &rewound)?;
            begin_epochs(&mut store, &held, &partitions)?;
            store.save().map(|()| object([]))
        }
        Some((partition, known, offset)) => Err(Failure::conflict(format!(
            "partition {partition} is at offset {known}, and {offset} is before it; `rewind` goes back"
        ))),
    }
}

/// Returns those of some partitions, given with their leaders, that the caller doesn't lead.
fn led_by_others(store: &Store, partitions: &[(u32, Option<u16>)]) -> Result<Vec<u32>, Failure> {
    let session = context::session()?;
    let mut is_own = BTreeMap::new();
    let mut others = Vec::new();

    for (partition, leader) in partitions {
        let Some(leader) = *leader else { continue };
        if let btree_map::Entry::Vacant(place) = is_own.entry(leader) {
            if !store.affords(Cost::fuel(PAGES_FUEL)) {
                return Err(too_many_epochs());
            }
            let id = decoded_id(&tree::get(&shown_path(store, leader))?.data);
            place.insert(members::find(store, &id)? == Some((leader, Some(session))));
        }
        others.extend((!is_own[&leader]).then_some(*partition));
    }
    Ok(others)
}

/// Begins new epochs for sorted partitions whose offsets were changed behind their owners. The
/// owners can't commit what they have processed from the earlier offsets, and start again.
fn begin_epochs(store: &mut Store, held: &Held, partitions: &[u32]) -> Result<(), Failure> {
    let done = store
        .edit(held, partitions, |store, _, entry| entry.renew(&store.presence(), store.zxid))?;
    if done < partitions.len() { Err(too_many_epochs()) } else { Ok(()) }
}

fn too_many_epochs() -> Failure {
    Failure::limit(
        "too many offsets to set in one call of this group: limit 50 partitions on 16 pages of \
         256; sort them, and send them in several calls",
    )
}

/// Sets offsets for an operator, whether the partitions have owners or not.
pub(crate) fn set(mut store: Store, args: &mut Args, numbers: &[u64]) -> Result<Json, Failure> {
    let held = store.resource(&args.key("resource")?)?;

    let mut owned = Vec::new();
    update_pages(&held, &SET, numbers, |number, offsets, rows| {
        let partitions = Page::read(&held, number)?;
        for row in rows {
            let partition = row[0] as u32;
            offsets.set(partition, Field::Offset, row[1]);
            owned.extend(Entry::epoch_and_leader(partitions.raw(partition)).1.map(|_| partition));
        }
        Ok(())
    })?;

    begin_epochs(&mut store, &held, &owned)?;
    store.save().map(|()| object([]))
}

pub(crate) fn ends(store: &Store, args: &mut Args, numbers: &[u64]) -> Result<Json, Failure> {
    let held = store.resource(&args.key("resource")?)?;
    let reset = args.flag("reset")?;

    update_pages(&held, &ENDS, numbers, |_, offsets, rows| {
        for row in rows {
            // Reports from several sources can overtake each other. So an end goes back only by
            // `reset`.
            let known = offsets.get(row[0] as u32, Field::End).filter(|_| !reset).unwrap_or(0);
            offsets.set(row[0] as u32, Field::End, known.max(row[1]));
        }
        Ok(())
    })?;
    Ok(object([]))
}

pub(crate) fn list(store: &Store, args: &mut Args) -> Result<Json, Failure> {
    let held = store.resource(&args.key("resource")?)?;
    let first = crate::views::first(args)?;
    let limit = args.number("limit", 1..=1000)?.unwrap_or(100) as u32;
    let end = first.saturating_add(limit).min(held.settings().partitions);

    let mut listing = Listing::new("offsets");
    let mut page = OffsetPage::read(&held, first.min(end) / PAGE_PARTITIONS)?;
    let mut partition = first;
    while partition < end && listing.has_room_for(PAGES_FUEL) {
        if partition > first && partition % PAGE_PARTITIONS == 0 {
            page = OffsetPage::read(&held, partition / PAGE_PARTITIONS)?;
        }
        let offset = page.get(partition, Field::Offset);
        let end = page.get(partition, Field::End);
        let lag = end.map(|end| end.saturating_sub(offset.unwrap_or_default()));

        listing.push_numbers([
            ("end", end),
            ("lag", lag),
            ("offset", offset),
            ("partition", Some(partition.into())),
        ]);
        partition += 1;
    }

    Ok(listing
        .finish((partition < held.settings().partitions).then(|| (partition - 1).to_string())))
}
