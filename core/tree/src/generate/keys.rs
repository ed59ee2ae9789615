//! Seeded random commands for the keys of etcd's API.
//!
//! Most writes have the next number of their writer, and most revisions are near the boundary or
//! the present. The others are wrong on purpose. Not here: the options of reads, which the model
//! test of `core/keys` covers.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_keys::{
    Caller, Compare, CompareResult, CompareTarget, DeleteRequest, Import, ImportedLease, KeyRange,
    KeyValue, LeaseId, Operation, Outcome, PasswordHash, Permission, PermissionKind, PutRequest,
    ROOT, RangeRequest, Revision, TTL_MAX_S, Txn, UserChange, Write, Written,
};
use quorate_model::{Identity, NodeId, Zxid};

use super::Rng;
use crate::{
    Applied, Body, FEATURE_LEVEL_KEYS, Origin,
    keys::{GrantedLease, KEY_SPACE, KeyCommand, KeyOutcome, KeyWriteId, KeyWriter},
};

const KEYS: &[&[u8]] = &[b"\0", b"/a", b"/a-b", b"/a/", b"/a/b", b"/b", b"\xff\xfe"];

/// The names of users, and also of roles.
const NAMES: &[&str] = &[ROOT, ROOT, "app"];

/// The revision of the etcd from which keys are imported.
const SOURCE_REVISION: Revision = 20;

/// Generates the commands, and learns from their results which writers and leases exist.
#[derive(Clone, Debug)]
pub(super) struct KeyGenerator {
    rng: Rng,
    writers: BTreeMap<NodeId, KeyWriter>,
    /// The last grant of each lease, which may have ended.
    grants: BTreeMap<LeaseId, Zxid>,
    revision: Revision,
    /// The last boundary that was asked for.
    boundary: Revision,
    /// The remaining steps of a migration, the next one last.
    import: Vec<Import>,
}

impl KeyGenerator {
    /// One of three seeds begins with a migration, which needs an unused key space.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(!seed),
            writers: BTreeMap::new(),
            grants: BTreeMap::new(),
            revision: 1,
            boundary: 0,
            import: if seed.is_multiple_of(3) { migration() } else { Vec::new() },
        }
    }

    /// Returns a command for an entry in this term.
    pub(super) fn body(&mut self, term: u64) -> Body {
        // Until then, the commands have no effect.
        if self.writers.is_empty() && self.rng.chance(30) {
            return Body::SetFeature { level: FEATURE_LEVEL_KEYS, origin: Origin::default() };
        }

        let command = match self.rng.below(100) {
            0..=74 => self.numbered_write(),
            75..=79 => self.open(),
            80..=85 => {
                let term = term - u64::from(self.rng.chance(30));
                KeyCommand::Expire { term, leases: self.granted_leases() }
            }
            86..=90 => KeyCommand::Renew(self.granted_leases()),
            91..=93 => KeyCommand::Tick,
            94..=96 => KeyCommand::Compact(self.next_boundary()),
            _ => return Body::Wake,
        };
        Body::Keys { space: KEY_SPACE + u32::from(self.rng.chance(1)), command }
    }

    pub(super) fn learn(&mut self, applied: &Applied) {
        match &applied.keys {
            Some(KeyOutcome::Opened { node, writer }) => {
                self.writers.insert(*node, *writer);
            }
            Some(KeyOutcome::Written { id, result, .. }) => {
                self.writers.entry(id.node).or_default().last = id.number;
                let Ok(Written { revision, outcome }) = &**result else { return };
                self.revision = *revision;
                if let Outcome::Granted { id, .. } = outcome {
                    self.grants.insert(*id, applied.zxid);
                }

                // During a migration only its steps succeed.
                self.import.pop();
            }
            _ => {}
        }
    }

    fn writer(&mut self) -> (NodeId, KeyWriter) {
        let node = NodeId(1 + self.rng.below(3) as u64);
        (node, self.writers.get(&node).copied().unwrap_or_default())
    }

    /// Returns the zxid, or sometimes an older one.
    fn mostly(&mut self, zxid: Zxid) -> Zxid {
        Zxid(zxid.0.saturating_sub(u64::from(self.rng.chance(10))))
    }

    fn open(&mut self) -> KeyCommand {
        let (node, writer) = self.writer();
        KeyCommand::Open { node, replaces: self.mostly(writer.incarnation), nonce: self.rng.bits() }
    }

    fn numbered_write(&mut self) -> KeyCommand {
        let (node, writer) = self.writer();
        if writer.incarnation == Zxid(0) && self.rng.chance(70) {
            return self.open();
        }

        let number = match self.rng.below(30) {
            0 => writer.last,
            1 => writer.last + 2,
            2 => self.rng.pick(&[0, u64::MAX]),
            _ => writer.last + 1,
        };
        KeyCommand::Write {
            id: KeyWriteId { node, incarnation: self.mostly(writer.incarnation), number },
            caller: self.caller(),
            quota_bytes: if self.rng.chance(5) { 500 } else { 1 << 30 },
            write: self.write(),
        }
    }

    fn caller(&mut self) -> Caller {
        if self.rng.chance(70) {
            return Caller { identities: vec![Identity::new("super", "")], ..Caller::default() };
        }
        Caller { user: self.rng.chance(70).then(|| self.name()), ..Caller::default() }
    }

    fn write(&mut self) -> Write {
        if let Some(step) = self.import.last().cloned() {
            let is_early = self.revision == SOURCE_REVISION && self.rng.chance(30);
            return if is_early { Write::Txn(self.txn(0)) } else { Write::Import(step) };
        }

        match self.rng.below(100) {
            0..=29 => Write::Txn(Txn::of(Operation::Put(self.put()))),
            30..=59 => Write::Txn(self.txn(1)),
            60..=71 => {
                let ttl = self.rng.pick(&[0, 10, 600, 600, TTL_MAX_S]);
                Write::Grant { id: self.lease(), ttl }
            }
            72..=75 => Write::Revoke { id: self.lease() },
            76..=81 => Write::Compact { revision: self.next_boundary() },
            _ => Write::Users(self.user_change()),
        }
    }

    fn lease(&mut self) -> LeaseId {
        self.rng.pick(&[0, 1, 2, -1])
    }

    fn granted_leases(&mut self) -> Vec<GrantedLease> {
        let mut leases = Vec::new();
        for (id, granted) in self.grants.clone() {
            if self.rng.chance(40) {
                leases.push((id, self.mostly(granted)));
            }
        }
        leases
    }

    fn some_revision(&mut self) -> Revision {
        let centre = self.rng.pick(&[self.boundary, self.revision, self.revision - 3]);
        (centre + self.rng.below(3) as Revision - 1).max(0)
    }

    fn next_boundary(&mut self) -> Revision {
        let revision = self.some_revision();
        self.boundary = self.boundary.max(revision.min(self.revision));
        revision
    }

    fn key(&mut self) -> Bytes {
        Bytes::from_static(self.rng.pick(KEYS))
    }

    fn range(&mut self) -> KeyRange {
        match self.rng.below(6) {
            0 => KeyRange::all(),
            1 => KeyRange::prefix(b"/a"),
            2 => KeyRange { key: self.key(), end: self.key() },
            _ => KeyRange::single(self.key()),
        }
    }

    fn put(&mut self) -> PutRequest {
        let ignore_value = self.rng.chance(8);
        let ignore_lease = self.rng.chance(8);
        let length = if ignore_value { 0 } else { self.rng.pick(&[0, 1, 40]) };
        PutRequest {
            key: self.key(),
            value: vec![self.rng.bits() as u8; length].into(),
            lease: if ignore_lease || self.rng.chance(50) { 0 } else { self.lease() },
            prev_kv: self.rng.chance(30),
            ignore_value,
            ignore_lease,
        }
    }

    /// Returns a transaction that a node would admit, with at most `depth` levels inside it.
    fn txn(&mut self, depth: usize) -> Txn {
        loop {
            let txn = Txn {
                compares: (0..self.rng.below(2)).map(|_| self.compare()).collect(),
                success: (0..self.rng.below(4)).map(|_| self.operation(depth)).collect(),
                failure: (0..self.rng.below(3)).map(|_| self.operation(depth)).collect(),
            };
            if txn.validate().is_ok() {
                return txn;
            }
        }
    }

    fn compare(&mut self) -> Compare {
        let target = match self.rng.below(3) {
            0 => CompareTarget::Mod(self.some_revision()),
            1 => CompareTarget::Version(self.rng.below(2) as i64),
            _ => CompareTarget::Lease(self.lease()),
        };
        let result = self.rng.pick(&[CompareResult::Equal, CompareResult::Less]);
        Compare { range: self.range(), result, target }
    }

    fn operation(&mut self, depth: usize) -> Operation {
        match self.rng.below(10) {
            0 if depth > 0 => Operation::Txn(self.txn(depth - 1)),
            0..=4 => Operation::Put(self.put()),
            5..=6 => Operation::Delete(DeleteRequest {
                range: self.range(),
                prev_kv: self.rng.chance(50),
            }),
            _ => {
                let revision = if self.rng.chance(60) { self.some_revision() } else { 0 };
                Operation::Range(RangeRequest { revision, ..RangeRequest::of(self.range()) })
            }
        }
    }

    fn name(&mut self) -> String {
        self.rng.pick(NAMES).to_owned()
    }

    fn user_change(&mut self) -> UserChange {
        let name = self.name();
        let password =
            PasswordHash { iterations: 1, salt: [1; 16], hash: [self.rng.bits() as u8; 32] };
        match self.rng.below(16) {
            0..=2 => {
                UserChange::AddUser { name, password: self.rng.chance(70).then_some(password) }
            }
            3..=4 => UserChange::AddRole { name },
            5..=8 => UserChange::GrantRole { user: name, role: self.name() },
            9..=11 => UserChange::Enable,
            12 => {
                let permission =
                    Permission { kind: PermissionKind::ReadWrite, range: self.range() };
                UserChange::GrantPermission { role: name, permission }
            }
            13 => UserChange::ChangePassword { name, password },
            14 => UserChange::DeleteRole { name },
            _ => UserChange::DeleteUser { name },
        }
    }
}

/// Returns the steps of a migration with one key, one later change and a long lease, in reverse.
fn migration() -> Vec<Import> {
    let version = |mod_revision, version| KeyValue {
        key: Bytes::from_static(b"/a"),
        value: Bytes::from_static(b"imported"),
        create_revision: 2,
        mod_revision,
        version,
        lease: 1,
    };
    vec![
        Import::Finish { revision: SOURCE_REVISION + 3 },
        Import::Leases(vec![ImportedLease { id: 1, ttl: 600, remaining: 100 }]),
        Import::Changes(vec![version(SOURCE_REVISION + 2, 4)]),
        Import::Keys(vec![version(SOURCE_REVISION - 1, 3)]),
        Import::Begin { revision: SOURCE_REVISION },
    ]
}
