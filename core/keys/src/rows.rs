//! [`Rows`]: the keys that a Range returns, found only when they are needed.
//!
//! It holds a clone of the index and the request. So apply makes one in constant time on every
//! node, and only the node with the client walks the keys. Not here: permissions and the check of
//! the revision (`txn.rs`).

use std::{
    cmp::Ordering,
    fmt,
    sync::{Arc, OnceLock},
};

use crate::{RangeRequest, Revision, SortOrder, SortTarget, Version, index::Index};

/// The answer to a Range. It keeps that state of the key space in memory until it is dropped.
#[derive(Clone, Default)]
pub struct Rows(Option<Arc<Source>>);

struct Source {
    index: Index,
    request: RangeRequest,
    revision: Revision,
    count: OnceLock<u64>,
    /// Only for a request with sorting or filters.
    selection: OnceLock<Selection>,
}

struct Selection {
    versions: Arc<[Version]>,
    has_more: bool,
}

impl Source {
    fn count(&self) -> u64 {
        *self.count.get_or_init(|| self.index.count(&self.request.range, self.revision))
    }

    fn limit(&self) -> usize {
        usize::try_from(self.request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    fn selection(&self) -> Option<&Selection> {
        let is_needed = self.request.is_sorted() || self.request.is_filtered();
        is_needed.then(|| self.selection.get_or_init(|| self.select()))
    }

    /// Filters, sorts and applies the limit.
    fn select(&self) -> Selection {
        let request = &self.request;
        let limit = self.limit();
        let scan = self.index.scan(&request.range, self.revision);
        let matching = scan.filter(|version| passes_filters(request, version));

        let needed = if request.is_sorted() { usize::MAX } else { limit.saturating_add(1) };
        let mut versions: Vec<Version> = matching.take(needed).collect();

        // Locks ask for the first key in some order, so only what is returned is sorted.
        let has_more = versions.len() > limit;
        if has_more {
            versions.select_nth_unstable_by(limit, |left, right| order(request, left, right));
            versions.truncate(limit);
        }
        versions.sort_unstable_by(|left, right| order(request, left, right));
        Selection { versions: versions.into(), has_more }
    }
}

fn passes_filters(request: &RangeRequest, version: &Version) -> bool {
    let is_within = |revision: Revision, min: Revision, max: Revision| {
        revision >= min && (max == 0 || revision <= max)
    };
    is_within(version.mod_revision(), request.min_mod_revision, request.max_mod_revision)
        && is_within(
            version.create_revision(),
            request.min_create_revision,
            request.max_create_revision,
        )
}

/// Compares two versions as the request asks. Ties are in the order of the keys.
fn order(request: &RangeRequest, left: &Version, right: &Version) -> Ordering {
    let ascending = match request.sort_target {
        SortTarget::Key => left.key().cmp(right.key()),
        SortTarget::Version => left.version().cmp(&right.version()),
        SortTarget::Create => left.create_revision().cmp(&right.create_revision()),
        SortTarget::Mod => left.mod_revision().cmp(&right.mod_revision()),
        SortTarget::Value => left.value().cmp(right.value()),
    };
    let requested = match request.sort_order {
        SortOrder::Descend => ascending.reverse(),
        SortOrder::None | SortOrder::Ascend => ascending,
    };
    requested.then_with(|| left.key().cmp(right.key()))
}

impl Rows {
    pub(crate) fn new(index: &Index, request: &RangeRequest, revision: Revision) -> Self {
        Self(Some(Arc::new(Source {
            index: index.clone(),
            request: request.clone(),
            revision,
            count: OnceLock::new(),
            selection: OnceLock::new(),
        })))
    }

    /// The source, if the answer has keys and not only their number.
    fn listed(&self) -> Option<&Source> {
        self.0.as_deref().filter(|source| !source.request.count_only)
    }

    /// The number of keys in the whole range, without regard to the limit and the filters.
    pub fn count(&self) -> i64 {
        self.0.as_ref().map_or(0, |source| source.count() as i64)
    }

    /// Whether the limit has left out keys.
    pub fn more(&self) -> bool {
        self.listed().is_some_and(|source| match source.selection() {
            Some(selection) => selection.has_more,
            None => source.count() > source.limit() as u64,
        })
    }

    /// Whether the request asked to leave out the values. The versions still have them.
    pub fn keys_only(&self) -> bool {
        self.0.as_ref().is_some_and(|source| source.request.keys_only)
    }

    /// Whether the first call of [`more`](Self::more) or [`iter`](Self::iter) walks the whole
    /// range, because of sorting or filters. Clones share that work, so another thread can do it.
    pub fn walks_whole_range(&self) -> bool {
        self.listed()
            .is_some_and(|source| source.request.is_sorted() || source.request.is_filtered())
    }

    /// Returns the versions in the requested order, up to the limit.
    pub fn iter(&self) -> RowsIter {
        let Some(source) = self.listed() else { return RowsIter(Box::new(std::iter::empty())) };

        RowsIter(match source.selection() {
            Some(selection) => {
                let versions = Arc::clone(&selection.versions);
                Box::new((0..versions.len()).map(move |at| versions[at].clone()))
            }
            None => {
                let scan = source.index.scan(&source.request.range, source.revision);
                Box::new(scan.take(source.limit()))
            }
        })
    }
}

/// The versions of [`Rows`]. It borrows nothing.
pub struct RowsIter(Box<dyn Iterator<Item = Version> + Send + Sync>);

impl Iterator for RowsIter {
    type Item = Version;

    fn next(&mut self) -> Option<Version> {
        self.0.next()
    }
}

impl PartialEq for Rows {
    fn eq(&self, other: &Self) -> bool {
        self.count() == other.count() && self.more() == other.more() && self.iter().eq(other.iter())
    }
}

impl Eq for Rows {}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Rows({} keys)", self.count())
    }
}
