//! [`Migration`]: copies keys, changes and leases from etcd, and compares both sides.
//!
//! Not here: the steps that users run (`../etcd.rs`), and what the cluster accepts (`core/keys`).

use std::collections::VecDeque;

use quorate_cli::{
    exit::{Exit, Outcome},
    keys::{COMPACTED, Connection, Pages, Watch, batches},
    output::Output,
};
use quorate_etcd_proto::{
    migration::{
        ImportRequest, ImportResponse, ImportedLease, ImportedLeases, Versions,
        import_request::Step,
    },
    mvccpb::{Event, KeyValue},
};
use quorate_keys::{KeyRange, Revision, VERSION_OVERHEAD_BYTES};
use serde_json::json;

use super::conflict;

/// Number of keys or leases in one step. It bounds the work in apply.
const STEP_ENTRIES: usize = 2000;

/// How often a copy is begun, if the source compacts the revision that is being read.
const ATTEMPTS: usize = 3;

/// Applies one step to the cluster.
pub(super) async fn import(target: &Connection, step: Step) -> Outcome {
    let request = ImportRequest { step: Some(step) };
    target.call::<_, ImportResponse>("/quorate.keys.Migration/Import", request).await.map(drop)
}

/// Both sides of a migration.
pub(super) struct Migration {
    pub(super) source: Connection,
    pub(super) target: Connection,
    pub(super) output: Output,
}

/// The keys of one side, one after another.
struct Cursor<'a> {
    pages: Pages<'a>,
    page: VecDeque<KeyValue>,
}

impl<'a> Cursor<'a> {
    fn new(connection: &'a Connection, revision: Revision) -> Self {
        Self { pages: Pages::new(connection, &KeyRange::all(), revision), page: VecDeque::new() }
    }

    async fn next(&mut self) -> Outcome<Option<KeyValue>> {
        if self.page.is_empty() {
            self.page = self.pages.next().await?.unwrap_or_default().into();
        }
        Ok(self.page.pop_front())
    }
}

/// Whether a client has made this change. The end of a lease needs none.
fn is_by_client(event: &Event) -> bool {
    let is_deletion = event.kv.as_ref().is_some_and(|version| version.version == 0);
    !is_deletion || event.prev_kv.as_ref().is_some_and(|previous| previous.lease == 0)
}

impl Migration {
    /// Returns whether a copy has been begun, or else checks that one can be.
    pub(super) async fn check_target(&self) -> Outcome<bool> {
        match import(&self.target, Step::Changes(Versions::default())).await {
            Ok(()) => return Ok(true),
            Err(failure) if failure.text.contains("no migration is under way") => {}
            Err(failure) => return Err(failure),
        }

        let (revision, keys) = self.target.revision_and_count().await?;
        if revision > 1 {
            return Err(conflict(format!(
                "this cluster has {keys} keys at revision {revision}, from a finished migration or \
                 from clients; etcd's revisions can only be kept in an unused key space"
            )));
        }
        Ok(false)
    }

    /// Prints the revision and the number of keys of the copy.
    pub(super) async fn show_target(&self) -> Outcome {
        let (revision, keys) = self.target.revision_and_count().await?;
        self.output.show(&json!({"revision": revision.to_string(), "keys": keys}))
    }

    /// Returns what the source's keys will count towards the quota, in bytes.
    pub(super) async fn measure_source(&self, revision: Revision) -> Outcome<u64> {
        let mut bytes = 0;
        let mut keys = Cursor::new(&self.source, revision);
        while let Some(version) = keys.next().await? {
            bytes += (version.key.len() + version.value.len()) as u64 + VERSION_OVERHEAD_BYTES;
        }
        Ok(bytes)
    }

    /// Brings the copy up to the source's present revision, and returns the revision that it has
    /// then.
    pub(super) async fn copy(&self) -> Outcome<Revision> {
        let mut attempt = 1;
        loop {
            match self.try_copy().await {
                Err(failure) if failure.name == COMPACTED && attempt < ATTEMPTS => attempt += 1,
                ended => return ended,
            }
            self.output.remark("etcd has compacted the revision that was being read.");
        }
    }

    async fn try_copy(&self) -> Outcome<Revision> {
        let copied = match self.continuable_revision().await? {
            Some(revision) => revision,
            None => self.copy_keys().await?,
        };

        let (now, _) = self.source.revision_and_count().await?;
        Ok(self.catch_up(copied, now).await?.0)
    }

    /// Returns the revision of an earlier copy, if it is complete and the source still has it.
    async fn continuable_revision(&self) -> Outcome<Option<Revision>> {
        if !self.check_target().await? {
            return Ok(None);
        }

        let (revision, _) = self.target.revision_and_count().await?;
        if revision > self.source.revision_and_count().await?.0 {
            return Ok(None);
        }
        match self.first_difference(revision).await {
            Ok(difference) => Ok(difference.is_none().then_some(revision)),
            Err(failure) if failure.name == COMPACTED => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Begins again with the source's current keys. Returns their revision.
    async fn copy_keys(&self) -> Outcome<Revision> {
        let (revision, count) = self.source.revision_and_count().await?;
        self.output.remark(&format!("Copying {count} keys at revision {revision}."));
        import(&self.target, Step::Begin(revision)).await?;

        let mut pages = Pages::new(&self.source, &KeyRange::all(), revision);
        while let Some(page) = pages.next().await? {
            for batch in batches(&page, STEP_ENTRIES) {
                import(&self.target, Step::Keys(Versions { versions: batch.to_vec() })).await?;
            }
        }
        Ok(revision)
    }

    /// Applies the source's changes after `copied`, at least up to `until`. Returns the revision
    /// that is reached, and whether a client has made any of them.
    pub(super) async fn catch_up(
        &self,
        copied: Revision,
        until: Revision,
    ) -> Outcome<(Revision, bool)> {
        if copied >= until {
            return Ok((copied, false));
        }

        let mut was_written = false;
        let mut watch = Watch::open(&self.source, &KeyRange::all(), copied + 1).await?;
        while watch.reached() < until {
            let events = watch.next().await?;
            was_written |= events.iter().any(is_by_client);

            let changes: Vec<KeyValue> = events.into_iter().filter_map(|event| event.kv).collect();
            for batch in batches(&changes, STEP_ENTRIES) {
                import(&self.target, Step::Changes(Versions { versions: batch.to_vec() })).await?;
            }
        }
        Ok((watch.reached(), was_written))
    }

    /// Applies the source's changes after `copied`, and returns the revision that is reached.
    ///
    /// Errors: Conflict if a client has written since then.
    pub(super) async fn catch_up_unless_written(&self, copied: Revision) -> Outcome<Revision> {
        let (now, _) = self.source.revision_and_count().await?;
        let (reached, was_written) = self.catch_up(copied, now).await?;
        if was_written {
            return Err(conflict(format!(
                "clients still write to etcd, from revision {copied} to {reached}; stop them, and \
                 repeat the cutover"
            )));
        }
        Ok(reached)
    }

    /// Gives the copy all leases of the source, with their remaining time.
    pub(super) async fn copy_leases(&self) -> Outcome {
        for part in self.source.leases(false).await?.chunks(STEP_ENTRIES) {
            let leases = part
                .iter()
                .map(|it| ImportedLease { id: it.id, ttl: it.granted_ttl, remaining: it.ttl })
                .collect();
            import(&self.target, Step::Leases(ImportedLeases { leases })).await?;
        }
        Ok(())
    }

    /// Checks that both sides have the same keys, values, revisions and lease ids at a revision.
    pub(super) async fn require_equal(&self, revision: Revision) -> Outcome {
        let difference = match self.first_difference(revision).await {
            Ok(None) => return Ok(()),
            Ok(Some(key)) => format!("the key {key:?} differs at revision {revision}"),
            Err(failure) if matches!(failure.exit, Exit::NotFound | Exit::Usage) => {
                format!("revision {revision} can't be compared: {failure}")
            }
            Err(failure) => return Err(failure),
        };
        Err(conflict(format!("{difference}; --copy brings the copy up to date")))
    }

    /// Returns the first key that isn't the same on both sides.
    async fn first_difference(&self, revision: Revision) -> Outcome<Option<String>> {
        let mut source = Cursor::new(&self.source, revision);
        let mut target = Cursor::new(&self.target, revision);
        loop {
            let pair = [source.next().await?, target.next().await?];
            if pair[0] != pair[1] {
                let key = pair.iter().flatten().map(|version| &version.key).min();
                return Ok(key.map(|key| String::from_utf8_lossy(key).into_owned()));
            }
            if pair[0].is_none() {
                return Ok(None);
            }
        }
    }
}
