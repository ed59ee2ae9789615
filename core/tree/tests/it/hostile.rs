//! Hostile bytes in stored data: commands of the log and snapshots. They are refused, or applied with all invariants
//! intact. Also valid commands that are built to make apply slow.
//!
//! Commands come from the generator of the other tests and are damaged by seed. A log's checksums would have detected
//! that, so this is the last line of defence. Snapshots carry checksums, so no damage at all may pass. Not here: the
//! log itself (server/wal).

use quorate_model::{Acl, Create, Reply, SessionId, Step, Write};
use quorate_seam::sim::{SimRandom, mutated};
use quorate_tree::{
    Body, Caller, Command, Origin, Stamp, State, Verdict, command::OpenSession, generate::Generator, recipe::NoRecipes,
    snapshot,
};

#[test]
fn damaged_commands_are_refused_or_keep_the_invariants() {
    let random = SimRandom::new(5);
    let (mut generator, mut state) = (Generator::new(5), State::new());
    let mut applied = 0;
    for _ in 0..300 {
        let entry = generator.entry();
        let good = entry.command.as_ref().map(Command::encode);
        generator.learn(&entry.apply(&mut state));
        let Some(good) = good else { continue };
        for _ in 0..30 {
            let Ok(command) = Command::decode(&mutated(&good, &random)) else { continue };
            let mut copy = state.clone();
            let zxid = quorate_model::Zxid(copy.last_zxid().0 + 1);
            copy.apply(zxid, entry.term, &command, &NoRecipes);
            copy.invariants().unwrap_or_else(|broken| panic!("{broken} after {command:?}"));
            applied += 1;
        }
    }
    assert!(applied > 500, "enough damage is not seen that it is applied: {applied}");
}

#[test]
fn damaged_snapshots_are_refused() {
    let random = SimRandom::new(6);
    let (mut generator, mut state) = (Generator::new(6), State::new());
    for _ in 0..200 {
        let entry = generator.entry();
        generator.learn(&entry.apply(&mut state));
    }
    let mut good = Vec::new();
    snapshot::write(&state, b"meta", &mut good, &mut |_| {}).expect("writing into memory cannot fail");
    for _ in 0..3_000 {
        let bytes = mutated(&good, &random);
        assert!(bytes == good || snapshot::read(&mut bytes.as_slice()).is_err(), "damage was not found");
    }
}

/// A walk of the subtree for each step would visit 600 million znodes, and not end in time.
#[test]
fn a_multi_that_creates_a_quota_again_and_again_counts_its_usage_once() {
    let mut state = State::new();
    let apply = |state: &mut State, body| {
        state.apply(state.last_zxid().next(), 1, &Command { stamp: Stamp::default(), body }, &NoRecipes)
    };
    let open = OpenSession { nonce: 1, secret_hash: [0; 32], timeout_ms: 10_000, origin: Origin::default() };
    let session = SessionId(apply(&mut state, Body::Open(open)).zxid.0);
    let mut multi = |seq, steps| {
        let caller = Caller { session, generation: 1, seq, acked: seq - 1, identities: [].into() };
        let applied = apply(&mut state, Body::Write { caller, write: Write::Multi(steps) });
        // This compares the usage of each quota with a walk of its subtree.
        assert_eq!(state.invariants(), Ok(()));
        matches!(applied.reply, Some((_, _, Verdict::Answered { result: Ok(Reply::Multi(_)), .. })))
    };

    let limits = "/zookeeper/quota/q/zookeeper_limits";
    let create = |path: &str| Step::Create(Create { path: path.into(), acl: Acl::open(), ..Create::default() });
    let delete = |path: &str| Step::Delete { path: path.into(), version: -1 };
    let children = (0..60_000).map(|number| create(&format!("/q/{number}")));
    assert!(multi(
        1,
        [create("/q"), create("/zookeeper/quota/q"), create(limits)].into_iter().chain(children).collect()
    ));

    let round = |number| [delete(limits), delete(&format!("/q/{number}")), create(limits)];
    assert!(multi(2, (0..10_000).flat_map(round).collect()));
    assert!(!multi(3, (10_000..10_010).flat_map(round).chain([delete("/absent")]).collect()));
}
