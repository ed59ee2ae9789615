//! Hostile bytes in stored data: commands of the log and snapshots. They are refused, or applied
//! with all invariants intact.
//!
//! Commands come from the generator of the other tests and are damaged by seed. A log's checksums
//! would have detected that, so this is the last line of defence. Snapshots carry checksums, so no
//! damage at all may pass. Not here: the log itself (server/wal).

use quorate_seam::sim::{SimRandom, mutated};
use quorate_tree::{Command, State, generate::Generator, recipe::NoRecipes, snapshot};

#[test]
fn damaged_commands_are_refused_or_keep_the_invariants() {
    damage_commands(Generator::new(5));
}

#[test]
fn damaged_commands_for_keys_are_refused_or_keep_the_invariants() {
    damage_commands(Generator::with_keys(6));
}

fn damage_commands(mut generator: Generator) {
    let random = SimRandom::new(5);
    let mut state = State::new();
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
    damage_snapshot(Generator::new(6));
}

#[test]
fn damaged_snapshots_with_keys_are_refused() {
    damage_snapshot(Generator::with_keys(6));
}

fn damage_snapshot(mut generator: Generator) {
    let random = SimRandom::new(6);
    let mut state = State::new();
    for _ in 0..200 {
        let entry = generator.entry();
        generator.learn(&entry.apply(&mut state));
    }
    let mut good = Vec::new();
    snapshot::write(&state, b"meta", &mut good, &mut |_| {})
        .expect("writing into memory cannot fail");
    for _ in 0..3_000 {
        let bytes = mutated(&good, &random);
        assert!(
            bytes == good || snapshot::read(&mut bytes.as_slice()).is_err(),
            "damage was not found"
        );
    }
}
