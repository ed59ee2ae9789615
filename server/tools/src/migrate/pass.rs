//! [`Pass`]: compares the source with the cluster, and optionally removes the differences.
//!
//! It compares data (null and empty are distinct), ACLs, children in both directions, and the
//! counters of sequential children, which must not be lower than in the source. Ephemeral znodes
//! belong to sessions and are ignored on both sides. A pass reads a limited number of znodes at a
//! time, and keeps only the zxids and versions of each in memory. So the next comparison needs one
//! request for each znode, and reads only those that have changed.
//!
//! Promises: a pass can be interrupted at any point and started again. Not here: a consistent copy
//! of a source that changes at the same time. For that, wait until it doesn't change any more
//! (`cutover.rs`).

use std::collections::{BTreeMap, BTreeSet};

use indicatif::ProgressBar;
use quorate_cli::exit::{Exit, Failure, Outcome};
use quorate_client::Client;
use quorate_model::{Create, Stat, Step, Zxid, path};
use serde::Serialize;

use super::{
    Job,
    source::{Found, Source, Znode, created},
    target::{self, TargetZnode, Writer},
};

/// Znodes that are compared together. There can't be many more, because each value can have a MiB.
const CHUNK: usize = 256;

/// Stats that are requested together.
pub(super) const STATS: usize = 4096;

/// The parts of a stat that show whether a znode has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    czxid: Zxid,
    mzxid: Zxid,
    pzxid: Zxid,
    cversion: i32,
    aversion: i32,
}

impl From<&Stat> for Seen {
    fn from(stat: &Stat) -> Self {
        let Stat { czxid, mzxid, pzxid, cversion, aversion, .. } = *stat;
        Self { czxid, mzxid, pzxid, cversion, aversion }
    }
}

impl Seen {
    /// Whether a znode is unchanged. With `children`, its list of children must be unchanged, too.
    pub(super) fn is_unchanged(&self, stat: &Stat, children: bool) -> bool {
        let now = Self::from(stat);
        let same = |seen: &Self| (seen.czxid, seen.mzxid, seen.aversion);
        if children { *self == now } else { same(self) == same(&now) }
    }
}

/// A znode that differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Difference {
    /// The kind of difference: missing, extra, data, acl or counter.
    pub(super) what: &'static str,
    /// Path in the source.
    pub(super) path: String,
    /// Value in the source.
    pub(super) source: String,
    /// Value in this cluster.
    pub(super) cluster: String,
}

/// The results of a pass.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// Number of znodes in the source, without ephemeral ones.
    pub(super) znodes: u64,
    /// Size of their data, in bytes.
    pub(super) bytes: u64,
    /// Number of znodes that were created, changed or deleted in the cluster.
    pub(super) changed: u64,
    /// Paths that can't be copied, and why.
    pub(super) stuck: BTreeMap<String, String>,
    /// Paths that can't be read, and why.
    pub(super) unreadable: BTreeMap<String, String>,
    /// The first differences. Empty if the pass removes differences.
    pub(super) differences: Vec<Difference>,
    /// Number of differences.
    pub(super) different: u64,
}

impl Findings {
    /// Checks that everything could be copied.
    ///
    /// Errors: Denied for znodes that can't be read, Conflict for those that this cluster can't
    /// store, naming the first.
    pub(super) fn check_all_copied(&self) -> Outcome {
        if let Some((path, why)) = self.unreadable.first_key_value() {
            let text = format!(
                "{} znodes of the source cannot be read, the first is {path}: {why}; add --auth \
                 with a credential that may read them, or leave them out with --skip",
                self.unreadable.len()
            );
            return Err(Failure::new(Exit::Denied, text));
        }
        match self.stuck.first_key_value() {
            None => Ok(()),
            Some((path, why)) => Err(Failure::new(
                Exit::Conflict,
                format!(
                    "{} znodes of the source cannot be stored in this cluster, the first is \
                     {path}: {why}; change them there, or leave them out with --skip",
                    self.stuck.len()
                ),
            )),
        }
    }
}

/// Which children of a znode to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Below {
    All,
    /// Only those that weren't seen yet. The others have events of their own.
    New,
}

/// Both sides, and the znodes that were compared so far.
pub(super) struct Pass<'a> {
    pub(super) job: &'a Job,
    pub(super) source: &'a mut Source,
    pub(super) client: &'a Client,
    pub(super) bar: &'a ProgressBar,
    /// Znodes of the source that are the same in the cluster.
    pub(super) seen: BTreeMap<String, Seen>,
    /// Whether to remove differences.
    pub(super) write: bool,
    /// Maximum number of differences to keep.
    pub(super) differences_max: usize,
}

impl Pass<'_> {
    /// Compares everything.
    ///
    /// Errors: a side can't be reached, or refuses a request; NotFound if the source's root doesn't
    /// exist any more.
    pub(super) async fn all(&mut self) -> Outcome<Findings> {
        self.seen.clear();
        self.compare(vec![self.job.source.root.clone()], Below::All).await
    }

    /// Requests the stat of every known znode, and compares those that have changed.
    ///
    /// Errors: as [`Pass::all`].
    pub(super) async fn sweep(&mut self) -> Outcome<Findings> {
        let paths: Vec<String> = self.seen.keys().cloned().collect();
        self.refresh(paths).await
    }

    /// Requests the stats of these paths, and compares those that have changed. The paths must be
    /// sorted, so that parents come first.
    ///
    /// Errors: as [`Pass::all`].
    pub(super) async fn refresh(&mut self, paths: Vec<String>) -> Outcome<Findings> {
        let mut all = Findings::default();
        for some in paths.chunks(STATS) {
            let stats = self.source.stats(some).await?;
            let mut changed = BTreeSet::new();
            let mut deleted = Vec::new();
            for (path, stat) in some.iter().zip(&stats) {
                if self.job.left_out(path) || self.job.target_path(path).is_none() {
                    continue;
                }
                match (
                    stat.as_ref().filter(|stat| stat.ephemeral_owner.0 == 0),
                    self.seen.get(path),
                ) {
                    (None, None) => {}
                    (None, Some(_)) => deleted.push(path),
                    (Some(stat), Some(seen)) if Seen::from(stat) == *seen => {}
                    (Some(_), _) => {
                        changed.insert(self.topmost_unseen(path));
                    }
                }
            }

            let mut removed = 0;
            for path in deleted {
                removed += u64::from(self.remove(path).await?);
            }
            let found = self.compare(changed.into_iter().rev().collect(), Below::New).await?;
            all.changed += found.changed + removed;
            all.stuck.extend(found.stuck);
            all.unreadable.extend(found.unreadable);
        }

        all.znodes = self.seen.len() as u64;
        Ok(all)
    }

    /// Returns the highest ancestor of a path that wasn't seen yet, or the path itself. Nothing can
    /// be created below an ancestor that is missing.
    fn topmost_unseen(&self, path: &str) -> String {
        let mut top = path;
        while let Some(parent) = path::parent_of(top) {
            if top == self.job.source.root || self.seen.contains_key(parent) {
                break;
            }
            top = parent;
        }
        top.to_owned()
    }

    /// Deletes a znode that the source no longer has. Returns whether it was known.
    async fn remove(&mut self, path: &str) -> Outcome<bool> {
        if path == self.job.source.root {
            return Err(Failure::new(Exit::NotFound, format!("{path} is gone from the source")));
        }
        if self.seen.remove(path).is_none() {
            return Ok(false);
        }

        // The range ends at `0`, the character after `/`.
        let below: Vec<String> = self
            .seen
            .range(format!("{path}/")..format!("{path}0"))
            .map(|(path, _)| path.clone())
            .collect();
        for path in &below {
            self.seen.remove(path);
        }

        if let Some(target_path) = self.job.target_path(path) {
            Writer::new(self.client).delete_tree(&target_path).await?;
        }
        Ok(true)
    }

    /// Compares these znodes and everything below them. `waiting` is processed from its end.
    async fn compare(&mut self, waiting: Vec<String>, below: Below) -> Outcome<Findings> {
        let mut findings = Findings::default();
        let mut writer = Writer::new(self.client);
        let mut counters = Vec::new();
        // For each path, whether the cluster is known not to have it.
        let mut waiting: Vec<(String, bool)> =
            waiting.into_iter().map(|path| (path, false)).collect();

        while !waiting.is_empty() {
            let chunk = waiting.split_off(waiting.len().saturating_sub(CHUNK));
            let paths: Vec<String> = chunk.iter().map(|(path, _)| path.clone()).collect();
            let found = self.source.read(self.job, &paths).await?;

            let target_paths: Vec<String> =
                paths.iter().map(|path| self.job.target_path(path).unwrap_or_default()).collect();
            let present: Vec<String> = chunk
                .iter()
                .zip(&target_paths)
                .filter(|((_, absent), _)| !absent)
                .map(|(_, target_path)| target_path.clone())
                .collect();
            let mut existing = target::read(self.client, &present).await?.into_iter();

            for (((path, absent), target_path), found) in
                chunk.into_iter().zip(&target_paths).zip(found)
            {
                let existing = if absent { None } else { existing.next().flatten() };
                let znode = match found {
                    Found::Present(znode) => znode,
                    Found::Unreadable(why) => {
                        findings.unreadable.insert(path, why);
                        continue;
                    }
                    Found::Gone | Found::Ephemeral => {
                        if path == self.job.source.root {
                            return Err(Failure::new(
                                Exit::NotFound,
                                format!("{path} is gone from the source"),
                            ));
                        }
                        if existing.is_some_and(|existing| existing.stat.ephemeral_owner.0 == 0) {
                            self.extra(&path, target_path, &mut writer, &mut findings).await?;
                        }
                        continue;
                    }
                };

                if let Some(why) = znode.obstacle(target_path) {
                    findings.stuck.insert(path, why);
                    continue;
                }
                findings.znodes += 1;
                findings.bytes += znode.data.as_ref().map_or(0, |data| data.len() as u64);
                self.compare_one(
                    &path,
                    target_path,
                    &znode,
                    existing.as_ref(),
                    &mut writer,
                    &mut findings,
                )
                .await?;

                let counted = existing.as_ref().map_or(0, |existing| created(&existing.stat));
                if znode.created()
                    > counted.max(if self.write { znode.children.len() as u32 } else { 0 })
                {
                    counters.push((path.clone(), target_path.clone(), znode.created(), counted));
                }

                let absent = existing.is_none();
                for name in znode.children.iter().rev() {
                    let child = path::join(&path, name);
                    if below == Below::All || !self.seen.contains_key(&child) {
                        waiting.push((child, absent));
                    }
                }
                self.seen.insert(path, Seen::from(&znode.stat));
            }
            self.bar.inc(paths.len() as u64);
        }

        // After the children, because creating a child raises the counter, too.
        for (path, target_path, source, cluster) in counters {
            if self.write {
                writer
                    .step(
                        &target_path,
                        Step::RaiseCounter { path: target_path.clone(), created: source },
                    )
                    .await?;
            } else {
                self.differs(
                    &mut findings,
                    "counter",
                    &path,
                    source.to_string(),
                    cluster.to_string(),
                );
            }
        }
        writer.finish().await?;
        Ok(findings)
    }

    /// Compares one znode.
    async fn compare_one(
        &self,
        path: &str,
        target_path: &str,
        znode: &Znode,
        existing: Option<&TargetZnode>,
        writer: &mut Writer<'_>,
        findings: &mut Findings,
    ) -> Outcome {
        let Some(existing) = existing else {
            if !self.write {
                self.differs(
                    findings,
                    "missing",
                    path,
                    describe_data(znode.data.as_deref()),
                    "-".into(),
                );
                return Ok(());
            }
            findings.changed += 1;
            let create = Create {
                path: target_path.to_owned(),
                data: znode.data.clone(),
                acl: znode.acl.clone(),
                mode: self.job.record.mode(path),
                sequential: false,
            };
            return writer.step(target_path, Step::Create(create)).await;
        };

        let mut changed = false;
        if existing.data != znode.data {
            changed = true;
            if self.write {
                let set = Step::Set {
                    path: target_path.to_owned(),
                    data: znode.data.clone(),
                    version: -1,
                };
                writer.step(target_path, set).await?;
            } else {
                self.differs(
                    findings,
                    "data",
                    path,
                    describe_data(znode.data.as_deref()),
                    describe_data(existing.data.as_deref()),
                );
            }
        }

        if existing.acl != znode.acl {
            changed = true;
            if self.write {
                writer.set_acl(target_path, znode.acl.clone()).await?;
            } else {
                let list = |acl: &[quorate_model::Acl]| {
                    acl.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
                };
                self.differs(findings, "acl", path, list(&znode.acl), list(&existing.acl));
            }
        }
        findings.changed += u64::from(changed && self.write);

        for name in &existing.children {
            // The names include ephemeral znodes of the source. Those are handled when they are
            // read.
            if znode.children.binary_search(name).is_err() {
                self.extra(
                    &path::join(path, name),
                    &path::join(target_path, name),
                    writer,
                    findings,
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Handles a znode of the cluster that the source doesn't have.
    async fn extra(
        &self,
        path: &str,
        target_path: &str,
        writer: &mut Writer<'_>,
        findings: &mut Findings,
    ) -> Outcome {
        let ours = path::is_under(target_path, "/zookeeper") || self.job.left_out(path);
        if ours || (self.job.record.merge && !self.seen.contains_key(path)) {
            return Ok(());
        }
        if !self.write {
            self.differs(findings, "extra", path, "-".into(), target_path.to_owned());
            return Ok(());
        }
        findings.changed += 1;
        writer.delete_tree(target_path).await
    }

    fn differs(
        &self,
        findings: &mut Findings,
        what: &'static str,
        path: &str,
        source: String,
        cluster: String,
    ) {
        findings.different += 1;
        if findings.differences.len() < self.differences_max {
            findings.differences.push(Difference { what, path: path.to_owned(), source, cluster });
        }
    }
}

/// Describes data by size and checksum.
fn describe_data(data: Option<&[u8]>) -> String {
    match data {
        None => "null".into(),
        Some(data) => format!("{} bytes, crc32c {:08x}", data.len(), crc32c::crc32c(data)),
    }
}
