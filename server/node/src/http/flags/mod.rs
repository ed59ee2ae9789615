//! [`Sets`]: the flag sets of this node, for OpenFeature clients: flagd's providers (`sync.rs`) and
//! those of OFREP (`ofrep.rs`).
//!
//! A flag set `app` is the data of the znode `/flags/app`. Each version of it is read, parsed and
//! encoded once, however many clients follow it, and they are woken only by changes. A missing set
//! counts as an empty one. An invalid document is never served: the version before it stays, and
//! the log says why.
//!
//! Not here: writing and checking documents, evaluation (`core/flags`). Nothing of this is in the
//! replicated state.

pub mod ofrep;
pub(super) mod origins;
mod reading;
mod sync;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use arc_swap::Guard;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_common::{counters::Meters, tls::TlsEndpoint};
use quorate_flags::{FLAGS_ROOT, FlagSet, Problem};
use quorate_model::{Acl, Answer, Identity, Read, Zxid};
use quorate_seam::{Clock, WorkerKind};
use quorate_tree::{Subject, View};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::{node::NodeContext, replication::read::Reader, session::deliver::FlagChanges};
pub use sync::SyncService;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::flags";

/// Documents that no stream follows stay in memory up to this size in bytes; beyond it, they are
/// read again when needed.
const UNUSED_MAX_BYTES: usize = 64 * 1024 * 1024;

/// Maximum number of requests that are evaluated at the same time. Each may use a processor and
/// some 100 MB.
const EVALUATIONS_MAX: usize = 4;

/// What clients of a missing set receive.
static EMPTY: LazyLock<Arc<Document>> = LazyLock::new(|| {
    Arc::new(Document::parse(br#"{"flags":{}}"#).expect("an empty set is well-formed"))
});

/// One version of a flag set.
#[derive(Debug)]
struct Document {
    /// The parsed flags, ready to be evaluated.
    flags: FlagSet,
    /// The document as a gRPC message of flagd's protocol, including its header.
    message: Bytes,
}

impl Document {
    /// Parses a document.
    ///
    /// Errors: why it cannot be used.
    fn parse(data: &[u8]) -> Result<Self, Problem> {
        let flags = FlagSet::parse(data)?;
        let message =
            sync::document_message(&flags.text_for_providers(&quorate_flags::text(data)?));
        Ok(Self { flags, message })
    }
}

/// The latest known version of a flag set.
#[derive(Clone, Debug, Default)]
struct Version {
    /// Zxid of the entry that wrote the data, or of the state in which the set was missing; 0: not
    /// read yet.
    since: Zxid,
    /// Version of the znode's ACL, and number of changes of credentials: when one of them changes,
    /// the clients of the set are checked again.
    permission_version: (i32, u64),
    /// The document to serve; `None`: there was no valid one since this node began to read the set.
    document: Option<Arc<Document>>,
    /// Whether `document` is the current data; it is not if the current data are invalid.
    is_present: bool,
    /// The ACL that the znode had when `document` was its current data.
    acl: Arc<[Acl]>,
    exists: bool,
}

/// The flag sets that clients have requested.
pub struct Sets {
    reader: Reader,
    clock: Arc<dyn Clock>,
    lanes: WorkerKind,
    tls_endpoint: Option<Arc<TlsEndpoint>>,
    meters: Arc<Meters>,
    closing: CancellationToken,
    changes: watch::Sender<FlagChanges>,
    /// Wakes [`Sets::run`] when a client requests another set.
    added: Notify,
    sets: Mutex<BTreeMap<String, watch::Sender<Version>>>,
    /// Limits the number of open streams.
    streams: Arc<Semaphore>,
    /// Limits the number of requests that are being evaluated.
    evaluations: Arc<Semaphore>,
}

impl std::fmt::Debug for Sets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sets").field("sets", &self.sets.lock().len()).finish_non_exhaustive()
    }
}

impl Sets {
    /// Starts without sets. `changes` notifies of changes in the state; streams end when `closing`
    /// fires.
    pub fn new(
        context: &NodeContext,
        reader: Reader,
        changes: watch::Sender<FlagChanges>,
        closing: CancellationToken,
    ) -> Self {
        Self {
            reader,
            clock: context.seams().clock.clone(),
            lanes: context.seams().lanes.clone(),
            tls_endpoint: context.tls().client(),
            meters: context.meters().clone(),
            closing,
            changes,
            added: Notify::new(),
            sets: Mutex::default(),
            streams: Arc::new(Semaphore::new(
                context.options().connections_max.min(Semaphore::MAX_PERMITS),
            )),
            evaluations: Arc::new(Semaphore::new(EVALUATIONS_MAX)),
        }
    }

    /// Checks the permissions of all open streams again, for example after a certificate was
    /// revoked.
    pub fn check_credentials(&self) {
        self.changes.send_modify(|changes| changes.credentials += 1);
    }

    /// Reads new versions until the node closes.
    pub async fn run(self: Arc<Self>) {
        let mut changes = self.changes.subscribe();
        loop {
            let FlagChanges { zxid, credentials } = *changes.borrow_and_update();
            let Some(view) = self.view_at(zxid).await else { return };
            self.refresh(&view, credentials).await;
            drop(view);
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.added.notified() => {}
            }
        }
    }

    /// Returns a view that shows `zxid`; `None`: the node closes.
    async fn view_at(&self, zxid: Zxid) -> Option<Arc<View>> {
        let mut viewed = self.reader.viewed();
        loop {
            viewed.mark_unchanged();
            if let Some(view) = self.reader.view_at(zxid) {
                return Some(Guard::into_inner(view));
            }
            viewed.changed().await.ok()?;
        }
    }

    /// Returns a receiver for the versions of a set. If no other client has requested the set, its
    /// first version follows soon.
    fn follow(&self, name: &str) -> watch::Receiver<Version> {
        let mut sets = self.sets.lock();
        if let Some(set) = sets.get(name) {
            return set.subscribe();
        }
        let (set, versions) = watch::channel(Version::default());
        sets.insert(name.to_owned(), set);
        self.added.notify_one();
        versions
    }

    async fn refresh(&self, view: &View, credentials: u64) {
        let known: Vec<_> = self
            .sets
            .lock()
            .iter()
            .map(|(name, set)| (name.clone(), set.borrow().clone()))
            .collect();

        for (name, before) in known {
            let since = before.since;
            let permission_version = before.permission_version;
            let version = self.version(view, &name, before, credentials).await;
            if (since, permission_version) != (version.since, version.permission_version)
                && let Some(set) = self.sets.lock().get(&name)
            {
                set.send_replace(version);
            }
        }

        let mut sets = self.sets.lock();
        let size = |version: &Version| {
            version.document.as_ref().map_or(0, |document| document.message.len())
        };
        let unused = sets.values().filter(|set| set.receiver_count() == 0);
        let is_full = unused.map(|set| size(&set.borrow())).sum::<usize>() > UNUSED_MAX_BYTES;
        sets.retain(|_, set| set.receiver_count() > 0 || !is_full && set.borrow().exists);
    }

    /// Returns the version of a set in a view. `before`: the latest version that was known.
    async fn version(&self, view: &View, name: &str, before: Version, credentials: u64) -> Version {
        let path = format!("{FLAGS_ROOT}/{name}");
        let Some(stat) = view.peek(&path) else {
            let is_known = before.since > Zxid(0) && !before.exists;
            let since = if is_known { before.since } else { view.zxid() };
            let document = Some(EMPTY.clone());
            let permission_version = (0, credentials);
            return Version {
                since,
                permission_version,
                document,
                is_present: true,
                acl: Acl::open().into(),
                exists: false,
            };
        };

        let permission_version = (stat.aversion, credentials);
        if before.since == stat.mzxid {
            let acl = if before.is_present { acl(view, path) } else { before.acl };
            return Version { permission_version, acl, ..before };
        }

        let data = match view.query(&super_user(), &Read::Get(path.clone())) {
            Ok(Answer::Node { data, .. }) => data.unwrap_or_default(),
            _ => Bytes::new(),
        };
        let parsed = self.lanes.blocking(move || Document::parse(&data)).await;
        let since = stat.mzxid;
        let exists = true;

        match parsed {
            Ok(document) => {
                // If the bytes are the same, keep the old document, so that clients don't receive
                // it again.
                let same = before.document.filter(|old| old.message == document.message);
                let document = Some(same.unwrap_or_else(|| Arc::new(document)));
                Version {
                    since,
                    permission_version,
                    document,
                    is_present: true,
                    acl: acl(view, path),
                    exists,
                }
            }
            Err(problem) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    set = name,
                    %problem,
                    "an invalid flag set is not served; `quorate flags check` shows all problems"
                );
                Version { since, permission_version, is_present: false, exists, ..before }
            }
        }
    }
}

/// Returns a subject with permission to read everything.
fn super_user() -> Subject {
    Subject { session: None, identities: [Identity::new("super", "")].into() }
}

fn acl(view: &View, path: String) -> Arc<[Acl]> {
    match view.query(&super_user(), &Read::GetAcl(path)) {
        Ok(Answer::Acl { acl, .. }) => acl.into(),
        _ => [].into(),
    }
}
