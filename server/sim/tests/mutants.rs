//! Deliberate bugs, each of which the simulation must find within a bounded number of seeds.
//! This shows that the checks work.
//!
//! Run with `cargo test -p quorate-sim --features mutants --test mutants`.

use quorate_etcd::mutants as watch_mutants;
use quorate_sim::{Plan, Verdict, faults::Mix, keys, simulate};
use quorate_tree::mutants::{Mutant, switch};

/// Runs seeds until one finds a violation of this property; panics after `within` seeds.
fn found(within: u64, property: &str, plan: impl Fn(u64) -> Plan) {
    found_by(simulate, within, property, plan);
}

fn found_by(
    simulate: fn(&Plan) -> Verdict,
    within: u64,
    property: &str,
    plan: impl Fn(u64) -> Plan,
) {
    let mut others = Vec::new();
    for seed in 0..within {
        let violations = simulate(&plan(seed)).violations;
        if let Some(message) = violations.iter().find(|violation| violation.starts_with(property)) {
            println!("seed {seed}: {message}");
            return;
        }
        others.extend(violations);
    }
    panic!("{within} seeds and no word of {property}; instead: {others:#?}");
}

#[test]
fn a_disk_that_lies_about_syncs_is_found() {
    found(100, "", |seed| Plan { mix: Mix::Crash, lying_disks: true, ..Plan::of(seed) });
}

#[test]
fn a_stale_read_is_found() {
    switch(Some(Mutant::StaleRead));
    found(100, "linearizable_reads", |seed| Plan { mix: Mix::Partition, ..Plan::of(seed) });
}

#[test]
fn a_dropped_watch_event_is_found() {
    switch(Some(Mutant::DroppedEvent));
    found(5, "watch_stream", |seed| Plan { mix: Mix::None, ..Plan::of(seed) });
}

#[test]
fn an_early_expiry_is_found() {
    switch(Some(Mutant::EarlyExpiry));
    found(100, "ephemerals", |seed| Plan { mix: Mix::Pause, ..Plan::of(seed) });
}

#[test]
fn a_double_apply_is_found() {
    switch(Some(Mutant::DoubleApply));
    found(100, "acknowledged_once", |seed| Plan { mix: Mix::Leader, ..Plan::of(seed) });
}

#[test]
fn a_repeated_write_of_a_key_is_found() {
    switch(Some(Mutant::DoubleApply));
    found_by(keys::simulate, 100, "written_once", |seed| Plan {
        mix: Mix::Leader,
        ..Plan::of(seed)
    });
}

#[test]
fn a_stale_read_of_keys_is_found() {
    switch(Some(Mutant::StaleRead));
    found_by(keys::simulate, 100, "linearizable", |seed| Plan {
        mix: Mix::Partition,
        ..Plan::of(seed)
    });
}

#[test]
fn a_skipped_event_of_a_key_is_found() {
    watch_mutants::switch(Some(watch_mutants::Mutant::SkippedEvent));
    found_by(keys::simulate, 5, "all_events", |seed| Plan { mix: Mix::None, ..Plan::of(seed) });
}

#[test]
fn early_progress_is_found() {
    watch_mutants::switch(Some(watch_mutants::Mutant::EarlyProgress));
    found_by(keys::simulate, 20, "progress", |seed| Plan { mix: Mix::None, ..Plan::of(seed) });
}

/// Without a bug, the same seeds find nothing: the feature alone changes nothing.
#[test]
fn no_bug_is_found_where_there_is_none() {
    for (seed, mix) in [(0, Mix::None), (1, Mix::Partition), (2, Mix::Leader)] {
        let violations = simulate(&Plan { mix, ..Plan::of(seed) }).violations;
        assert!(violations.is_empty(), "{violations:#?}");
    }
}
