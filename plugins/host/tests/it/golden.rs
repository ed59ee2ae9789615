//! Compares the effects and the fuel of some hundred runs with stored results. These must be the
//! same on every machine and with every engine of one epoch. If a line changes, nodes with
//! different builds would get different results from the same log, so a new epoch is needed
//! (rules.md 25). QUORATE_REBUILD=1 writes the results again.

use std::{fs, path::Path, sync::Arc, sync::Mutex};

use bytes::Bytes;
use quorate_model::{Query, Write};
use quorate_tree::{Body, RecipeCommand, Subject};

use crate::common;
use crate::common::{Bench, recorder::Recorder};

#[test]
fn effects_and_fuel_are_frozen() {
    let mut bench = Bench::with_basic();
    let recorder = Arc::new(Recorder { host: common::host(), lines: Mutex::default() });
    bench.recipes = recorder.clone();
    let sessions: Vec<_> = (0..4).map(|_| bench.open()).collect();
    for round in 0..12_usize {
        for (at, method) in [
            "echo", "park", "make", "own", "later", "tell", "fail", "park", "free", "bad", "deep",
            "grow", "huge",
        ]
        .into_iter()
        .enumerate()
        {
            let session = sessions[(round + at) % 3];
            bench.call(session, method, &"x".repeat(at * round * 7));
            bench.tick_ms += 37;
            if at % 5 == 0 {
                bench.apply(Body::Wake);
            }
        }

        let query = Query { instance: "basic".into(), method: "look".into(), args: Bytes::new() };
        bench
            .state
            .view()
            .run_query(&*recorder, &Subject::default(), &query)
            .expect("well")
            .expect("asked")
            .expect("made");

        let answered = bench.state.answered(sessions[0]).next().map(|(seq, ..)| seq);
        if let Some(seq) = answered {
            bench.write(sessions[0], Write::Cancel { seq });
        }
    }

    bench.call(sessions[3], "never", "");
    bench.call(sessions[3], "zap", "");
    bench.call(sessions[3], "own", "");
    for session in sessions {
        bench.write(session, Write::CloseSession);
    }
    bench.done(RecipeCommand::Deactivate { instance: "basic".into() });
    let lines =
        format!("{}state {}\n", recorder.lines.lock().expect("one thread"), bench.state.digest());
    let frozen = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden.txt");

    if std::env::var_os("QUORATE_REBUILD").is_some() {
        fs::write(&frozen, &lines).expect("it can be written");
    }
    let frozen = fs::read_to_string(frozen).expect("it is committed");
    for (at, (line, frozen)) in lines.lines().zip(frozen.lines()).enumerate() {
        assert_eq!(line, frozen, "line {}", at + 1);
    }
    assert_eq!(lines.lines().count(), frozen.lines().count());
}

/// If address space is limited, the engine reserves less of it. That must not affect a run.
#[test]
fn effects_and_fuel_are_the_same_with_little_address_space() {
    let test = std::env::current_exe().expect("this test is a program");
    let limited = "ulimit -v 6000000 && exec \"$0\" --exact golden::effects_and_fuel_are_frozen";
    let ran = std::process::Command::new("sh")
        .args(["-c", limited])
        .arg(test)
        .output()
        .expect("there is a shell");
    let stdout = String::from_utf8_lossy(&ran.stdout);
    assert!(
        ran.status.success() && stdout.contains("1 passed"),
        "{stdout}{}",
        String::from_utf8_lossy(&ran.stderr)
    );
}
