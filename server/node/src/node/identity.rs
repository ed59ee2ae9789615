//! [`IdentityStore`]: the node's identity in redb, synced with two-phase commit before any other
//! node learns of it.
//!
//! An identity is created once, when the node promises to belong to a cluster (rules.md 6). It is
//! replaced only when the node becomes a new one after damage (rules.md 1): first it is marked as
//! lost, then its files are set aside, so that a crash in between never leaves a node that votes
//! without its log. redb holds only this small record; log and vote are in the write-ahead log
//! (docs/log-format.md).
//!
//! Damage is found before the identity is used: the record ends with a checksum, and redb compares
//! the pages of the file with its own checksums each time the file is opened, which covers records
//! that were written without one. A node whose identity is damaged must not guess which member it
//! was.
//!
//! Not here: what the other nodes know of this one (that is the membership, in the log).

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_model::NodeId;
use quorate_raft::Member;
use quorate_seam::{Disk, File, Open};
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
};
use serde::{Deserialize, Serialize};

const TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("identity");
const KEY: &str = "self";
const SPLIT_KEY: &str = "digest-split";
const FORMAT: u8 = 1;

/// Every record ends with these two bytes and the CRC-32C of everything before them. A build
/// without checksums reads such a record too, since it ignores what follows the last field, and
/// writes one without it. Neither byte can be part of a text or a flag, so a damaged length cannot
/// make the end look like fields.
const CHECKSUM_MARK: [u8; 2] = [0xff, 0xff];
const CHECKSUM_BYTES: usize = CHECKSUM_MARK.len() + size_of::<u32>();

/// Name of the file in the data directory.
pub const FILE: &str = "identity.redb";

/// The database has only a few pages; a large cache would waste memory.
const CACHE_BYTES: usize = 1024 * 1024;

/// The identity of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster that the node promised to belong to.
    pub cluster: u128,
    /// Its id in the cluster; never reused.
    pub node: NodeId,
    /// The last members that it knew: it asks them to add it again when its own log is lost.
    pub members: Vec<(NodeId, Member)>,
    /// Whether this node has to create the cluster (it received `cluster init`).
    pub founder: bool,
    /// Whether it joins a running cluster as a learner, rather than founding it.
    pub joiner: bool,
    /// Whether a joining node becomes a voter once it has caught up.
    pub votes: bool,
    /// The member that a joining node replaces.
    pub replaces: Option<NodeId>,
    /// Whether its log was created: from then on a missing log is damage (rules.md 1).
    pub opened: bool,
    /// Why this node must not use this identity again: it waits until the cluster adds it under a
    /// new id.
    pub lost: Option<String>,
    /// How often its state differed from the majority's (rules.md 26); after the second time it
    /// stops for good.
    pub mismatches: u8,
}

/// Moves the files with these names into the first free `<reason>-<n>` of the directory, durably.
/// Returns `None` if none of them exists.
///
/// Errors: disk I/O; then some of them may have moved.
pub fn set_aside(
    disk: &dyn Disk,
    dir: &Path,
    reason: &str,
    names: &[&str],
) -> io::Result<Option<PathBuf>> {
    let mut found = Vec::new();
    for name in names {
        if disk.exists(&dir.join(name))? {
            found.push(name);
        }
    }
    if found.is_empty() {
        return Ok(None);
    }

    let mut number = 1;
    let aside = loop {
        let aside = dir.join(format!("{reason}-{number}"));
        if !disk.exists(&aside)? {
            break aside;
        }
        number += 1;
    };

    disk.create_dir_synced(&aside)?;
    for name in found {
        disk.rename(&dir.join(name), &aside.join(name))?;
    }
    disk.sync_dir(&aside)?;
    disk.sync_dir(dir)?;
    Ok(Some(aside))
}

/// The small database that holds the identity.
#[derive(Debug)]
pub struct IdentityStore {
    database: Database,
}

/// Lets redb use the server's own file interface, so that the simulation sees its writes and syncs
/// too.
#[derive(Debug)]
struct Backend(Arc<dyn File>);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, io::Error> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), io::Error> {
        self.0.read_exact_at(out, offset)
    }
    fn set_len(&self, len: u64) -> Result<(), io::Error> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> Result<(), io::Error> {
        self.0.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), io::Error> {
        self.0.write_all_at(data, offset)
    }
}

impl IdentityStore {
    /// Opens [`FILE`] in a directory, and creates it if it doesn't exist.
    ///
    /// Errors: `InvalidData` if it is damaged; disk I/O. The caller names the file.
    pub fn open(disk: &dyn Disk, dir: &Path) -> io::Result<Self> {
        let file = disk.open(&dir.join(FILE), Open::CreateOrOpen)?;
        disk.sync_dir(dir)?;
        // redb panics on some kinds of damage.
        let opened = catch_unwind(AssertUnwindSafe(|| Self::checked(Backend(file))));
        opened.unwrap_or_else(|_| Err(damaged("its pages contradict each other")))
    }

    fn checked(file: Backend) -> io::Result<Self> {
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(file)
            .map_err(failed)?;
        let mut store = Self { database };
        let before = store.records()?;
        let clean = store.database.check_integrity().map_err(failed)?;
        // A repair falls back to an earlier commit, which may hold another identity. If the records
        // are the same, only redb's own lists were repaired.
        if !clean && store.records()? != before {
            return Err(damaged("a page does not match its checksum"));
        }
        Ok(store)
    }

    /// Returns the identity, if the node has one.
    ///
    /// Errors: `InvalidData` if it is damaged, `Unsupported` if a newer build wrote it.
    pub fn load(&self) -> io::Result<Option<Identity>> {
        self.read(KEY)?.map(|record| decode(&record).map(|(identity, _)| identity)).transpose()
    }

    /// Adds the checksum to a record that an older build wrote without one; on return it is on
    /// disk.
    ///
    /// Errors: as [`IdentityStore::load`]; disk I/O.
    pub fn add_checksum(&self) -> io::Result<()> {
        match self.read(KEY)?.map(|record| decode(&record)).transpose()? {
            Some((identity, false)) => self.save(&identity),
            _ => Ok(()),
        }
    }

    /// Writes the identity; on return it is on disk.
    pub fn save(&self, identity: &Identity) -> io::Result<()> {
        self.write(KEY, |_| Some(Some(encode(identity))))
    }

    /// Stores the current members, in case the log is lost later; on return they are on disk. Does
    /// nothing if the node has another identity by now, or has lost its data.
    ///
    /// Errors: as [`IdentityStore::load`]; disk I/O.
    pub fn keep_members(&self, node: NodeId, members: Vec<(NodeId, Member)>) -> io::Result<()> {
        self.write(KEY, |record| {
            let (identity, _) = decode(record?).ok()?;
            let current =
                identity.node == node && identity.lost.is_none() && identity.members != members;
            current.then(|| Some(encode(&Identity { members, ..identity })))
        })
    }

    /// Returns the zxid that [`IdentityStore::note_split`] stored last.
    ///
    /// Errors: disk I/O.
    pub fn split(&self) -> io::Result<Option<u64>> {
        // A value that does not decode still says that the states differed.
        Ok(self.read(SPLIT_KEY)?.map(|bytes| bytes.try_into().map_or(u64::MAX, u64::from_le_bytes)))
    }

    /// Stores the zxid at which the nodes' states differed without a majority, or removes it; on
    /// return the change is on disk.
    ///
    /// Errors: disk I/O.
    pub fn note_split(&self, zxid: Option<u64>) -> io::Result<()> {
        self.write(SPLIT_KEY, |_| Some(zxid.map(|zxid| zxid.to_le_bytes().to_vec())))
    }

    fn records(&self) -> io::Result<[Option<Vec<u8>>; 2]> {
        Ok([self.read(KEY)?, self.read(SPLIT_KEY)?])
    }

    fn read(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        let read = self.database.begin_read().map_err(failed)?;
        let table = match read.open_table(TABLE) {
            Ok(table) => table,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        Ok(table.get(key).map_err(failed)?.map(|found| found.value().to_vec()))
    }

    /// Replaces a record by the result of `change`; `None` leaves it as it is, `Some(None)` removes
    /// it.
    fn write(
        &self,
        key: &str,
        change: impl FnOnce(Option<&[u8]>) -> Option<Option<Vec<u8>>>,
    ) -> io::Result<()> {
        let mut write = self.database.begin_write().map_err(failed)?;
        // After an unclean stop, one-phase commit can silently fall back to the previous commit
        // (rules.md 2).
        write.set_two_phase_commit(true);
        write.set_durability(Durability::Immediate).map_err(failed)?;

        {
            let mut table = write.open_table(TABLE).map_err(failed)?;
            let before = table.get(key).map_err(failed)?.map(|found| found.value().to_vec());
            match change(before.as_deref()) {
                None => return Ok(()),
                Some(Some(value)) => table.insert(key, &value[..]).map(drop),
                Some(None) => table.remove(key).map(drop),
            }
            .map_err(failed)?;
        }

        write.commit().map_err(failed)
    }
}

fn encode(identity: &Identity) -> Vec<u8> {
    let mut record = vec![FORMAT];
    record.extend(postcard::to_stdvec(identity).expect("writing into memory cannot fail"));
    let sum = crc32c::crc32c(&record);
    record.extend(CHECKSUM_MARK);
    record.extend(sum.to_le_bytes());
    record
}

/// Returns the identity in a record, and whether the record has a checksum.
fn decode(record: &[u8]) -> io::Result<(Identity, bool)> {
    let sealed = record.split_last_chunk::<CHECKSUM_BYTES>().and_then(|(record, checksum)| {
        let sum = checksum.strip_prefix(&CHECKSUM_MARK)?;
        (sum == crc32c::crc32c(record).to_le_bytes()).then_some(record)
    });

    match (sealed.unwrap_or(record).split_first(), sealed.is_some()) {
        (Some((&FORMAT, body)), sealed) => match postcard::take_from_bytes(body) {
            Ok((identity, rest)) if sealed || rest.is_empty() => Ok((identity, sealed)),
            _ => Err(damaged("the record does not match its checksum")),
        },
        (Some((format, _)), true) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!(
                "format {format} is not known, this build knows {FORMAT}; start the version that \
                 wrote it, or a newer one"
            ),
        )),
        _ => Err(damaged("the record does not match its checksum")),
    }
}

fn damaged(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Converts an error of redb: damage becomes `InvalidData`, other errors stay I/O errors.
fn failed(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Corrupted(why) => damaged(&why),
        // The file ends where redb expects a page.
        redb::Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            damaged("the file is cut off")
        }
        redb::Error::Io(error) => error,
        other => io::Error::other(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_seam::SystemDisk;

    use super::*;

    #[test]
    fn identity_survives_reopening() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let identity = Identity {
            cluster: 7,
            node: NodeId(2),
            members: vec![(NodeId(2), Member { peer: "127.0.0.1:1".into(), ..Member::default() })],
            founder: true,
            ..Identity::default()
        };
        let store = IdentityStore::open(&SystemDisk, dir.path()).expect("opens");
        assert_eq!(store.load().expect("reads"), None);

        store.save(&identity).expect("writes");
        drop(store);
        let store = IdentityStore::open(&SystemDisk, dir.path()).expect("opens again");
        assert_eq!(store.load().expect("reads"), Some(identity.clone()));
        assert_eq!(store.split().expect("reads"), None);

        store.note_split(Some(77)).expect("writes");
        drop(store);
        let store = IdentityStore::open(&SystemDisk, dir.path()).expect("opens again");
        assert_eq!(store.split().expect("reads"), Some(77));

        store.note_split(None).expect("writes");
        assert_eq!(store.split().expect("reads"), None);
        assert_eq!(store.load().expect("reads"), Some(identity));
    }

    fn sample() -> Identity {
        Identity {
            cluster: 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef,
            node: NodeId(2),
            members: (1..4)
                .map(|id| {
                    (NodeId(id), Member { peer: format!("10.0.0.{id}:2381"), ..Member::default() })
                })
                .collect(),
            founder: true,
            opened: true,
            ..Identity::default()
        }
    }

    #[test]
    fn every_flipped_bit_and_every_cut_of_a_record_is_noticed() {
        let waiting = Identity {
            lost: Some("its log is gone".into()),
            replaces: Some(NodeId(300)),
            ..sample()
        };
        for identity in [sample(), waiting, Identity::default()] {
            let whole = encode(&identity);
            assert_eq!(decode(&whole).expect("whole"), (identity, true));
            for bit in 0..whole.len() * 8 {
                let mut record = whole.clone();
                record[bit / 8] ^= 1 << (bit % 8);
                let kind = decode(&record).expect_err("a bit is another").kind();
                assert_eq!(kind, io::ErrorKind::InvalidData, "bit {bit}");
            }
            // Without its whole checksum, it looks like a record of a build that knew none.
            for length in (0..whole.len()).filter(|length| *length != whole.len() - CHECKSUM_BYTES)
            {
                assert!(decode(&whole[..length]).is_err(), "{length} bytes of {}", whole.len());
            }
        }

        let mut newer = encode(&sample());
        newer.truncate(newer.len() - CHECKSUM_BYTES);
        newer[0] = 2;
        let sum = crc32c::crc32c(&newer);
        newer.extend(CHECKSUM_MARK);
        newer.extend(sum.to_le_bytes());
        assert_eq!(decode(&newer).expect_err("unknown").kind(), io::ErrorKind::Unsupported);
    }

    /// A disk with one file that has the content that another test left.
    #[derive(Debug)]
    struct Memory(parking_lot::Mutex<Vec<u8>>);

    impl File for Memory {
        fn len(&self) -> io::Result<u64> {
            Ok(self.0.lock().len() as u64)
        }
        fn set_len(&self, len: u64) -> io::Result<()> {
            self.0.lock().resize(usize::try_from(len).expect("small"), 0);
            Ok(())
        }
        fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
            let bytes = self.0.lock();
            let at = usize::try_from(offset).expect("small");
            let found = bytes.get(at..at + buf.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
            buf.copy_from_slice(found);
            Ok(())
        }
        fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
            let mut bytes = self.0.lock();
            let at = usize::try_from(offset).expect("small");
            let end = bytes.len().max(at + buf.len());
            bytes.resize(end, 0);
            bytes[at..at + buf.len()].copy_from_slice(buf);
            Ok(())
        }
        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
    }

    fn open(bytes: Vec<u8>) -> io::Result<Option<Identity>> {
        let file = Backend(Arc::new(Memory(parking_lot::Mutex::new(bytes))));
        catch_unwind(AssertUnwindSafe(|| IdentityStore::checked(file)?.load()))
            .unwrap_or_else(|_| Err(damaged("")))
    }

    #[test]
    fn no_flipped_bit_of_the_file_makes_another_node_of_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = IdentityStore::open(&SystemDisk, dir.path()).expect("opens");

        // A record without a checksum, as an older build wrote it: only redb's own checksums
        // protect it.
        let mut record = encode(&sample());
        record.truncate(record.len() - CHECKSUM_BYTES);
        store.write(KEY, |_| Some(Some(record))).expect("writes");
        drop(store);
        let whole = std::fs::read(dir.path().join(FILE)).expect("reads");
        assert_eq!(open(whole.clone()).expect("whole"), Some(sample()));

        let mut noticed = 0;
        for at in (0..whole.len()).filter(|at| whole[*at] != 0) {
            let mut bytes = whole.clone();
            bytes[at] ^= 1 << (at % 8);
            match open(bytes) {
                Ok(identity) => assert_eq!(identity, Some(sample()), "byte {at}"),
                Err(_) => noticed += 1,
            }
        }
        assert!(noticed > 0);

        for length in [0, 1, 4_096, 5_000, whole.len() / 2, whole.len() - 1] {
            let cut = open(whole[..length].to_vec());
            let kind = cut.as_ref().map_err(io::Error::kind);
            assert!(
                matches!(kind, Ok(None) | Err(io::ErrorKind::InvalidData)),
                "{length} bytes: {cut:?}"
            );
        }
    }

    /// Written by release 0e1b707.
    const WITHOUT_CHECKSUM: &str = "01e4b0f2b9b6bcc9f8f2cec0be9fe5f1819096030101010f3132372e302e302e313a3334353839\
        0f3132372e302e302e313a33383239390f3132372e302e302e313a343539383101000000010000";

    #[test]
    fn a_record_without_a_checksum_is_read_and_gets_one() {
        let record = hex::decode(WITHOUT_CHECKSUM).expect("hex digits");
        let dir = tempfile::tempdir().expect("a directory");
        let store = IdentityStore::open(&SystemDisk, dir.path()).expect("opens");

        store.write(KEY, |_| Some(Some(record.clone()))).expect("writes");
        let identity = store.load().expect("reads").expect("there");
        let member = ["127.0.0.1:34589", "127.0.0.1:38299", "127.0.0.1:45981"].map(str::to_owned);
        let [peer, client, http] = member;
        assert_eq!((identity.node, identity.founder, identity.opened), (NodeId(1), true, true));
        assert_eq!(identity.members, [(NodeId(1), Member { peer, client, http })]);

        store.add_checksum().expect("writes");
        let sealed = store.read(KEY).expect("reads").expect("there");

        // An older build, which ignores what follows the last field, still reads it.
        assert_eq!(sealed[..sealed.len() - CHECKSUM_BYTES], record);
        assert_eq!(decode(&sealed).expect("whole"), (identity, true));
    }

    #[test]
    fn members_are_kept_for_the_node_that_this_is() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = IdentityStore::open(&SystemDisk, dir.path()).expect("opens");
        let now = vec![(NodeId(9), Member { peer: "n9:1".into(), ..Member::default() })];
        let stored_members =
            |store: &IdentityStore| store.load().expect("reads").map(|identity| identity.members);
        store.keep_members(NodeId(2), now.clone()).expect("writes");
        assert_eq!(stored_members(&store), None);
        store.save(&sample()).expect("writes");
        store.keep_members(NodeId(3), now.clone()).expect("writes");
        assert_eq!(stored_members(&store), Some(sample().members));
        store.keep_members(NodeId(2), now.clone()).expect("writes");
        assert_eq!(stored_members(&store), Some(now.clone()));
        let lost = Identity { lost: Some("its log is gone".into()), ..sample() };
        store.save(&lost).expect("writes");
        store.keep_members(NodeId(2), now).expect("writes");
        assert_eq!(store.load().expect("reads"), Some(lost));
    }
}
