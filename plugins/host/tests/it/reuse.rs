//! Tests that a run can't tell a reset instance from a new one: the same calls give the same
//! results, fuel and state on an engine that reuses instances and on one that doesn't.

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use quorate_model::{PluginId, Write};
use quorate_plugin_host::{Cache, Host, precompile};
use quorate_tree::{Body, RecipeCommand};

use crate::common::{BASIC, Bench, component, recorder::Recorder, with_call};

fn new_host() -> Host {
    Host::new(Arc::new(|_, _, _| {})).expect("this machine runs components")
}

/// Activates a component as `basic`, runs a script, and returns all runs and the digest.
fn record(host: &Host, component: &[u8], script: &impl Fn(&mut Bench)) -> String {
    let recorder = Arc::new(Recorder { host: host.clone(), lines: Mutex::default() });
    let mut bench = Bench::quick();
    (bench.host, bench.recipes) = (host.clone(), recorder.clone());
    let plugin = bench.install(component).plugin;
    bench.done(RecipeCommand::Activate {
        instance: "basic".into(),
        plugin,
        config: Bytes::new(),
        new: true,
    });
    script(&mut bench);
    format!("{}{}", recorder.lines.lock().expect("one thread"), bench.state.digest())
}

/// Runs a script on `host`, and with a new instance for each run. Returns the number of instances
/// that `host` has kept.
fn compare(host: &Host, component: &[u8], script: impl Fn(&mut Bench)) -> usize {
    let plain = Host::without_reuse(Arc::new(|_, _, _| {})).expect("this machine runs components");
    assert_eq!(record(host, component, &script), record(&plain, component, &script));
    assert_eq!(plain.idle_instances(), 0);
    host.idle_instances()
}

/// Calls a guest three times, which must give the same reply each time.
fn repeat(bench: &mut Bench) {
    let session = bench.open();
    let replies = [(); 3].map(|()| bench.answer(session, "echo", "abc").expect("it replies"));
    assert!(replies.iter().all(|reply| *reply == replies[0]), "{replies:?}");
}

/// Returns a guest that replies with the number that `read` gives, and then runs `change`.
fn guest(items: &str, read: &str, change: &str) -> String {
    let reply = "(i32.store (i32.const 4096) (local.get $seen)) (call $reply (i32.const 4096) (i32.const 4))";
    with_call(
        &format!("(local $seen i32) (local $at i32) (local.set $seen {read}) {change} {reply}"),
        items,
    )
}

#[test]
fn nothing_stays_in_memory_or_globals() {
    let checksum = "(loop $next (result i32)
        (local.set $seen (i32.add (i32.mul (local.get $seen) (i32.const 31)) (i32.load (local.get $at))))
        (br_if $next (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 4))) (i32.const 131072)))
        (local.get $seen))";
    let fill = "(memory.fill (i32.const 0) (i32.const 90) (i32.const 131072))";
    let globals = "(global i32 (i32.const 1)) (global $a (mut i64) (i64.const -5)) (global $b (mut f64) (f64.const 2))";
    let sum = "(i32.add (i32.wrap_i64 (global.get $a)) (i32.trunc_f64_s (global.get $b)))";

    for text in [
        guest("", checksum, fill),
        // Later segments overwrite earlier ones.
        guest(r#"(data (i32.const 131069) "end") (data (i32.const 131070) "\00")"#, checksum, fill),
        guest(globals, sum, "(global.set $a (i64.const 9)) (global.set $b (f64.const 7))"),
    ] {
        assert_eq!(
            compare(&new_host(), &component(&text), repeat),
            1,
            "the instance is used again"
        );
    }
}

#[test]
fn an_instance_with_other_state_is_not_used_again() {
    let table = "(table $t 2 funcref) (elem (table $t) (i32.const 1) func $nothing) (elem $e func $nothing)";
    let is_null = "(ref.is_null (table.get $t (i32.const 0)))";
    let copy = "(memory.init $d (i32.const 0) (i32.const 0) (i32.const 1)) (data.drop $d)";
    let start = "(func $start (i32.store (i32.const 5000) (i32.const 7))) (start $start)";
    let taken = r#"(export "quorate-reset" (func $nothing))"#;

    for text in [
        guest("", "(memory.size)", "(drop (memory.grow (i32.const 1)))"),
        guest(table, is_null, "(table.set $t (i32.const 0) (ref.func $nothing))"),
        guest(table, is_null, "(table.fill $t (i32.const 0) (ref.func $nothing) (i32.const 1))"),
        guest(table, is_null, "(table.copy $t $t (i32.const 0) (i32.const 1) (i32.const 1))"),
        guest(table, is_null, "(table.init $t $e (i32.const 0) (i32.const 0) (i32.const 1))"),
        guest(table, "(table.size $t)", "(drop (table.grow $t (ref.null func) (i32.const 1)))"),
        guest(r#"(data $d "x")"#, "(i32.const 1)", copy),
        guest(start, "(i32.load (i32.const 5000))", ""),
        guest(taken, "(i32.const 1)", ""),
        BASIC.replace(r#"(export "memory") 2"#, r#"(export "memory") 8"#),
    ] {
        assert_eq!(compare(&new_host(), &component(&text), repeat), 0);
    }
}

#[test]
fn runs_after_traps_and_failures_are_the_same() {
    let kept = compare(&new_host(), &component(BASIC), |bench| {
        let session = bench.open();
        for method in ["bad", "never", "deep", "grow", "huge", "zap", "fail", "park"] {
            bench.call(session, method, "x");
            repeat(bench);
        }
    });
    assert_eq!(kept, 1);
}

#[test]
fn more_components_than_the_engine_has_room_for_all_run() {
    let host = new_host();
    for number in 0..50 {
        record(&host, &component(&guest("", &format!("(i32.const {number})"), "")), &repeat);
    }
    assert_eq!(host.idle_instances(), 12);
}

/// A program that contains one compiled component, and must not compile any.
struct Program(PluginId, Vec<u8>);

impl Cache for Program {
    fn load(&self, _: &str) -> Option<Vec<u8>> {
        None
    }
    fn store(&self, name: &str, _: &[u8]) {
        panic!("{name} was compiled");
    }
    fn remove(&self, _: &str) {}
    fn retain(&self, _: &str) {}
    fn precompiled(&self, plugin: PluginId) -> Option<Vec<u8>> {
        (plugin == self.0).then(|| self.1.clone())
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "precompiled code is for Linux")]
fn the_precompiled_lock_is_reused_with_the_same_results_and_fuel() {
    let lock = fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("../recipes/lock/lock.wasm"))
        .expect("it is committed");
    let host = new_host();
    let (plugin, code) = precompile(&lock).expect("it compiles");
    host.keep_compiled(Arc::new(Program(plugin, code)));
    let kept = compare(&host, &lock, |bench| {
        let sessions = [(); 3].map(|()| bench.open());
        bench.answer(sessions[0], "acquire", r#"{"key":"k0","holder":"h"}"#).expect("it is free");
        for turn in 0..200 {
            let key = turn % 2;
            let session = sessions[turn % 3];
            // Some arguments are so large that the memory has to grow.
            let meta = "m".repeat(if turn % 13 == 0 { 60_000 } else { turn });
            match turn % 5 {
                0..3 => bench.call(
                    session,
                    "acquire",
                    &format!(r#"{{"key":"k{key}","holder":"h","wait-ms":50,"meta":"{meta}"}}"#),
                ),
                _ => bench.call(session, "release", &format!(r#"{{"key":"k{key}","holder":"h"}}"#)),
            };
            bench.tick_ms += 10;
            bench.apply(Body::Wake);
        }

        for session in sessions {
            bench.write(session, Write::CloseSession);
        }
    });
    assert_eq!(kept, 1);
}
