//! Measures the cost of one call of a recipe: `cargo bench -p quorate-plugin-host`.
//!
//! Each run calls one export and resets the instance, through the whole of `State::apply`. The
//! output has p50 and p99 of runs one after the other on one thread: for a guest that makes no host
//! call, for one that makes six, and for the committed lock, which one session acquires and
//! releases, or two sessions in turns. The results are for people; nothing is asserted.

use std::{fs, path::Path, time::Instant};

#[path = "../tests/common/mod.rs"]
mod common;

use bytes::Bytes;
use quorate_model::{Acks, Call, SessionId, Write};
use quorate_tree::RecipeCommand;

/// The same allocator as in the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A `call` that makes six host calls and replies.
const SIX: &str = "(drop (call $now)) (drop (call $now)) (call $caller (i32.const 1024))
    (call $get (i32.const 104) (i32.const 4) (i32.const 1024))
    (call $create (i32.const 104) (i32.const 4) (i32.const 0) (i32.const 8) (i32.const 0) (i64.const 0) (i32.const 1024))
    (call $get (i32.const 104) (i32.const 4) (i32.const 1024))
    (call $reply (i32.const 140) (i32.const 1))";

fn main() {
    let six = common::with_call(SIX, "");
    for (name, text) in [("no host call", common::BASIC), ("six host calls", six.as_str())] {
        let mut bench = common::Bench::quick();
        let plugin = bench.install(&common::component(text)).plugin;
        bench.done(RecipeCommand::Activate {
            instance: "basic".into(),
            plugin,
            config: Bytes::new(),
            new: true,
        });
        let ann = bench.open();
        let took = (0..RUNS).map(|_| timed(|| drop(bench.call(ann, "echo", ""))));
        print_times(name, took.skip(WARM).collect());
    }
    lock();
}

/// Runs of each kind, and how many of them are not counted.
const RUNS: usize = 50_000;
const WARM: usize = 1_000;

fn lock() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../recipes/lock/lock.wasm");
    let mut bench = common::Bench::quick();
    let plugin = bench.install(&fs::read(path).expect("it is committed")).plugin;
    bench.done(RecipeCommand::Activate {
        instance: "lock".into(),
        plugin,
        config: Bytes::new(),
        new: true,
    });

    let ann = bench.open();
    let bob = bench.open();
    let mut call = |session: SessionId, method: &str, round: usize| {
        let args = format!(r#"{{"holder":"{round:016x}","key":"nightly"}}"#);
        // Acknowledges the answer of the last call, which may be a grant.
        let last = bench.state.session(session).map(|session| session.last_seq);
        let acks = Acks { calls: last.into_iter().collect(), ..Acks::default() };
        let call = Call { instance: "lock".into(), method: method.into(), args: args.into(), acks };
        timed(|| drop(bench.write(session, Write::Call(call))))
    };

    let mut acquire = Vec::new();
    let mut release = Vec::new();
    for round in 0..RUNS / 2 {
        acquire.push(call(ann, "acquire", round));
        release.push(call(ann, "release", round));
    }

    print_times("lock: acquire, free", acquire.split_off(WARM));
    print_times("lock: release, nobody waits", release.split_off(WARM));
    let mut acquire = Vec::new();
    let mut release = Vec::new();
    call(ann, "acquire", 0);
    for round in 1..RUNS / 2 {
        let (holder, waiter) = if round % 2 == 1 { (ann, bob) } else { (bob, ann) };
        acquire.push(call(waiter, "acquire", round));
        release.push(call(holder, "release", round - 1));
    }

    print_times("lock: acquire, held", acquire.split_off(WARM));
    print_times("lock: release and next grant", release.split_off(WARM));
}

/// Returns how long `run` takes, in nanoseconds.
fn timed(run: impl FnOnce()) -> u64 {
    let begun = Instant::now();
    run();
    begun.elapsed().as_nanos() as u64
}

fn print_times(name: &str, mut took: Vec<u64>) {
    took.sort_unstable();
    let at = |share: usize| took[took.len() * share / 1000] as f64 / 1000.0;
    println!("{name}: p50 {:.1} us, p99 {:.1} us, apply included", at(500), at(990));
}
