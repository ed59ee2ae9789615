//! The same entries give the same bytes: twice, and across a snapshot in the middle.
//!
//! Compared: what each entry did, the digest, the digest from scratch, and the bytes of a snapshot.
//! The seed is in every message; `SEED=n` runs that one alone.

use std::{collections::BTreeSet, ops::RangeInclusive};

use quorate_keys::{Error, Outcome};
use quorate_model::NodeId;
use quorate_tree::{
    Applied, Body, Command, State,
    generate::{Entry, Generator},
    keys::KeyOutcome,
    snapshot,
};

const SEEDS: u64 = 24;
const ENTRIES: usize = 400;

/// These further seeds also have commands for the keys of etcd's API.
const KEY_SEEDS: RangeInclusive<u64> = SEEDS + 1..=SEEDS + 12;

fn seeds() -> Vec<u64> {
    match std::env::var("SEED") {
        Ok(seed) => vec![seed.parse().expect("SEED is a number")],
        Err(_) => (1..=SEEDS).chain(KEY_SEEDS).collect(),
    }
}

/// Returns the entries of a seed, and what they did when they were generated.
fn history(seed: u64) -> (Vec<Entry>, Vec<Applied>, State) {
    let mut generator =
        if seed > SEEDS { Generator::with_keys(seed) } else { Generator::new(seed) };
    let mut state = State::new();
    let mut entries = Vec::new();
    let mut results = Vec::new();
    for _ in 0..ENTRIES {
        let entry = generator.entry();
        let applied = entry.apply(&mut state);
        generator.learn(&applied);
        entries.push(entry);
        results.push(applied);
    }
    (entries, results, state)
}

fn bytes(state: &State, meta: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot::write(state, meta, &mut bytes, &mut |_| {}).expect("writing into memory cannot fail");
    bytes
}

fn assert_same(seed: u64, at: usize, left: &State, right: &State) {
    assert_eq!(left.last_zxid(), right.last_zxid(), "seed {seed}, entry {at}");
    assert_eq!(left.digest(), right.digest(), "seed {seed}, entry {at}");
    assert_eq!(bytes(left, b"m"), bytes(right, b"m"), "seed {seed}, entry {at}: snapshot bytes");
}

#[test]
fn twice_same_replies_digest_and_snapshot() {
    for seed in seeds() {
        let (entries, results, first) = history(seed);
        let mut again = State::new();
        for (at, (entry, result)) in entries.iter().zip(&results).enumerate() {
            assert_eq!(entry.apply(&mut again), *result, "seed {seed}, entry {at}");
        }
        assert_same(seed, ENTRIES, &first, &again);
        assert_eq!(first.digest(), first.recompute_digest(), "seed {seed}");
    }
}

#[test]
fn across_a_snapshot_same_replies_digest_and_snapshot() {
    for seed in seeds() {
        let (entries, results, first) = history(seed);
        let cut = 1 + (seed as usize * 37) % (ENTRIES - 1);
        let mut before = State::new();
        for entry in &entries[..cut] {
            entry.apply(&mut before);
        }
        let saved = bytes(&before, b"m");
        let (mut restored, meta, info) =
            snapshot::read(&mut saved.as_slice()).expect("just written");
        assert_eq!((meta.as_slice(), info.digest), (&b"m"[..], before.digest()), "seed {seed}");

        restored
            .invariants()
            .unwrap_or_else(|wrong| panic!("seed {seed}, after entry {cut}: {wrong}"));
        assert_same(seed, cut, &before, &restored);
        for (at, (entry, result)) in entries.iter().zip(&results).enumerate().skip(cut) {
            assert_eq!(
                entry.apply(&mut restored),
                *result,
                "seed {seed}, entry {at}, snapshot after {cut}"
            );
        }
        assert_same(seed, ENTRIES, &first, &restored);

        let after = |state: &State| {
            state.history().after(state.history().horizon()).cloned().collect::<Vec<_>>()
        };
        assert_eq!(
            after(&first),
            after(&restored),
            "seed {seed}: the history survives the snapshot"
        );
        restored.invariants().unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    }
}

/// A node that starts from a snapshot at any entry continues like one that has applied the log.
#[test]
fn keys_keep_the_invariants_and_survive_a_snapshot_after_every_entry() {
    for seed in seeds().into_iter().filter(|seed| *seed > SEEDS).take(4) {
        let (entries, results, first) = history(seed);
        let mut state = State::new();
        for (at, (entry, result)) in entries.iter().zip(&results).enumerate() {
            assert_eq!(entry.apply(&mut state), *result, "seed {seed}, entry {at}");
            state.invariants().unwrap_or_else(|wrong| panic!("seed {seed}, entry {at}: {wrong}"));

            let (restored, ..) = snapshot::read(&mut bytes(&state, b"").as_slice())
                .unwrap_or_else(|wrong| panic!("seed {seed}, entry {at}: {wrong}"));
            assert_eq!(restored.digest(), state.digest(), "seed {seed}, entry {at}");
            state = restored;
        }
        assert_same(seed, ENTRIES, &first, &state);
    }
}

/// Otherwise two nodes could have different keys, leases or writers without an alarm.
#[test]
fn every_change_of_the_key_space_changes_the_digest() {
    let contents = |state: &State| {
        let keys = state.keys();
        let leases = keys.leases().map(|(id, lease)| (id, lease.ttl_after_election(keys.ticks())));
        let writers = [1, 2, 3].map(|node| state.key_writer(NodeId(node)));
        (
            keys.revision(),
            keys.boundary(),
            keys.bytes(),
            keys.ticks(),
            Vec::from_iter(leases),
            writers,
        )
    };

    for seed in KEY_SEEDS {
        let mut state = State::new();
        for (at, entry) in history(seed).0.into_iter().enumerate() {
            // The other node gets an entry with the same zxid and stamp, but without an effect.
            let mut other = state.clone();
            let command = entry.command.clone().map(|it| Command { body: Body::Tick, ..it });
            Entry { command, ..entry }.apply(&mut other);
            entry.apply(&mut state);

            let is_noticed = state.digest() != other.digest();
            assert!(is_noticed || contents(&state) == contents(&other), "seed {seed}, entry {at}");
        }
    }
}

#[test]
fn commands_survive_their_encoding() {
    for seed in seeds() {
        for entry in history(seed).0 {
            let Some(command) = entry.command else { continue };
            let decoded = Command::decode(&command.encode());
            assert_eq!(decoded, Ok(command), "seed {seed}, zxid {}", entry.zxid);
        }
    }
}

/// The generator must produce every kind of result; otherwise the other tests would prove little.
#[test]
fn generator_reaches_every_kind_of_result() {
    use quorate_model::{Code, Reply};
    use quorate_tree::{OriginReply, Verdict};
    let mut seen = BTreeSet::new();
    for seed in 1..=SEEDS {
        for applied in history(seed).1 {
            for (_, reply) in &applied.origins {
                seen.insert(match reply {
                    OriginReply::Refused(code) => format!("origin {}", code.name()),
                    OriginReply::Opened { .. } => "Opened".into(),
                    OriginReply::Attached { .. } => "Attached".into(),
                    OriginReply::Done => "Done".into(),
                    OriginReply::Failed(failure) => failure.code.name().into(),
                });
            }
            seen.insert(match &applied.reply {
                Some((_, _, Verdict::Ignored(code))) => format!("ignored {}", code.name()),
                Some((_, _, Verdict::Answered { zxid, .. })) if *zxid != applied.zxid => {
                    "repeated".into()
                }
                Some((_, _, Verdict::Answered { result: Err(refusal), .. })) => {
                    refusal.code.name().into()
                }
                Some((_, _, Verdict::Answered { result: Ok(reply), .. })) => match reply {
                    Reply::Created { .. } => "Created".into(),
                    Reply::Deleted => "Deleted".into(),
                    Reply::Set { .. } => "Set".into(),
                    Reply::Multi(steps) => format!("Multi {}", steps.is_empty()),
                    Reply::Txn { succeeded, .. } => format!("Txn {succeeded}"),
                    Reply::DeletedTree { more, .. } => format!("DeletedTree {more}"),
                    Reply::Closed => "Closed".into(),
                    Reply::Called(_)
                    | Reply::Parked
                    | Reply::Cancelled { .. }
                    | Reply::Acknowledged => "recipe".into(),
                },
                None => continue,
            });
        }
    }

    let codes = [
        Code::BadArguments,
        Code::NoNode,
        Code::NoAuth,
        Code::BadVersion,
        Code::NoChildrenForEphemerals,
        Code::NodeExists,
        Code::NotEmpty,
        Code::InvalidAcl,
        Code::QuotaExceeded,
        Code::GuardFailed,
        Code::LimitExceeded,
    ];
    let ignored = ["OutOfOrder", "ResultTooOld", "SessionExpired", "SessionMoved", "Stale"]
        .map(|code| format!("ignored {code}"));
    let rest = [
        "Opened",
        "Attached",
        "Done",
        "origin AuthFailed",
        "origin BadArguments",
        "origin SessionExpired",
        "repeated",
        "Created",
        "Deleted",
        "Set",
        "Multi false",
        "Multi true",
        "Txn false",
        "Txn true",
        "DeletedTree false",
        "DeletedTree true",
        "Closed",
    ];
    let wanted = codes
        .iter()
        .map(|code| code.name().to_owned())
        .chain(ignored)
        .chain(rest.map(str::to_owned));
    let missing: Vec<String> = wanted.filter(|kind| !seen.contains(kind)).collect();
    assert!(missing.is_empty(), "never happened: {missing:?}");
}

/// Returns what an entry has done to the key space.
fn key_result(before: &State, applied: &Applied, after: &State) -> Option<String> {
    let old = before.keys();
    let new = after.keys();
    let kind = match applied.keys.as_ref()? {
        KeyOutcome::Written { result, .. } => {
            match result.as_ref().as_ref().map(|it| &it.outcome) {
                Err(Error::Refused(_)) => "refused during a migration",
                Err(error) => return Some(format!("{error:?}")),
                Ok(Outcome::Txn(txn)) if txn.succeeded => "success",
                Ok(Outcome::Txn(_)) => "failure",
                Ok(Outcome::Granted { .. }) => "granted",
                Ok(Outcome::Done) if old.is_importing() && !new.is_importing() => "migrated",
                Ok(Outcome::Done) if new.len() < old.len() => "revoked with keys",
                Ok(Outcome::Done) => "done",
            }
        }
        KeyOutcome::Early(_) => "early",
        KeyOutcome::Opened { writer, .. } if writer.incarnation == applied.zxid => "opened",
        KeyOutcome::Opened { .. } => "not opened",
        KeyOutcome::Expired(_) if new.len() < old.len() => "expired with keys",
        KeyOutcome::Expired(_) => "expired",
        KeyOutcome::Other if new.boundary() > old.boundary() => "compacted",
        KeyOutcome::Other if new.bytes() < old.bytes() => "freed",
        KeyOutcome::Other if new.ticks() > old.ticks() => "tick",
        KeyOutcome::Other if !old.has_garbage() && new.digest() != old.digest() => "renewed",
        KeyOutcome::Other => "ignored",
    };
    Some(kind.to_owned())
}

#[test]
fn generator_reaches_every_kind_of_result_for_keys() {
    let mut seen = BTreeSet::new();
    for seed in KEY_SEEDS {
        let mut state = State::new();
        for entry in history(seed).0 {
            let before = state.clone();
            let applied = entry.apply(&mut state);
            seen.extend(key_result(&before, &applied, &state));
        }
    }

    let wanted = "success, failure, granted, migrated, refused during a migration, early, opened, \
        not opened, revoked with keys, expired with keys, compacted, freed, tick, renewed, ignored, \
        Compacted, FutureRevision, NoSpace, KeyNotFound, LeaseNotFound, LeaseExists, UserEmpty, \
        PermissionDenied";
    let missing: Vec<&str> = wanted.split(", ").filter(|kind| !seen.contains(*kind)).collect();
    assert!(missing.is_empty(), "never happened: {missing:?}");
}
