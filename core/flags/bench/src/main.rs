//! Compares the speed of quorate-flags with that of flagd's own evaluation in Rust
//! (flagd-evaluation-engine).
//!
//! Run it with `cargo run --release --manifest-path core/flags/bench/Cargo.toml`.
//!
//! Both sides get the same document and the same contexts, and must choose the same variants. They
//! take turns, and the medians of all rounds are printed. `fractional` is absent from the
//! comparison: this version of flagd-evaluation-engine hashes subjects in another way than flagd's
//! published suite expects, so the results differ.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use flagd_evaluation_engine::{FlagParser, Operator};
use open_feature::EvaluationContext;
use quorate_flags::{Context, FlagSet, Kind, check};
use serde_json::{Value, json};

const FLAGS: usize = 1000;
const ROUNDS: usize = 101;

/// Attributes of a user, as an app sends them.
const USERS: [[(&str, &str); 6]; 4] = [
    user("ann@example.com", "ann@example.com", "pro", "2.4.1"),
    user("bob@quorate.dev", "bob@quorate.dev", "free", "1.9.0"),
    user("c-77", "carl@example.org", "free", "2.0.0-beta.1"),
    user("d-12", "", "team", "3.1.0"),
];

const fn user(
    key: &'static str,
    email: &'static str,
    plan: &'static str,
    version: &'static str,
) -> [(&'static str, &'static str); 6] {
    let country = ("country", "DE");
    let device = ("device", "phone");
    [("targetingKey", key), ("email", email), ("plan", plan), ("version", version), country, device]
}

fn main() {
    let document = document();
    println!(
        "{FLAGS} flags with targeting, {} bytes each; medians of {ROUNDS} alternated rounds\n",
        document.len() / FLAGS
    );
    check(document.as_bytes()).expect("the document is correct");
    let ours = FlagSet::parse(document.as_bytes()).expect("well-formed");
    let theirs = FlagParser::parse_string(&document).expect("well-formed");
    let operator = Operator::new();
    let names: Vec<&str> = ours.names().collect();
    // The text of each rule is made before, which flagd's provider does for each evaluation.
    let rules: Vec<String> = names.iter().map(|name| theirs.flags[*name].get_targeting()).collect();
    let our_contexts = USERS.map(|user| {
        let fields: Value = user.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
        Context::from_json(&fields.to_string()).expect("an object")
    });
    let their_contexts = USERS.map(|user| {
        let context = EvaluationContext::default().with_targeting_key(user[0].1);
        user[1..].iter().fold(context, |context, (name, value)| context.with_custom_field(*name, *value))
    });
    let our_value = |index: usize, user: usize| {
        let evaluation = ours.evaluate(names[index], Kind::String, &our_contexts[user], 0).expect("a value");
        evaluation.value.expect("a variant")
    };
    let their_value = |index: usize, user: usize| {
        let flag = &theirs.flags[names[index]];
        let variant = operator.apply(names[index], &rules[index], &their_contexts[user]).expect("a result");
        &flag.variants[variant.as_ref().unwrap_or(&flag.default_variant)]
    };
    let all = || (0..FLAGS).flat_map(|index| (0..USERS.len()).map(move |user| (index, user)));
    for (index, user) in all() {
        assert_eq!(our_value(index, user), their_value(index, user), "{} for {:?}", names[index], USERS[user]);
    }

    compare(
        "parse the document",
        1,
        || drop(black_box(FlagSet::parse(document.as_bytes()))),
        || drop(black_box(FlagParser::parse_string(&document))),
    );
    compare(
        "evaluate a flag",
        FLAGS * USERS.len(),
        || {
            all().for_each(|(index, user)| {
                black_box(our_value(index, user));
            })
        },
        || {
            all().for_each(|(index, user)| {
                black_box(their_value(index, user));
            })
        },
    );
    println!("\nquorate-flags alone:");
    let first = measure(|| {
        let flags = FlagSet::parse(document.as_bytes()).expect("well-formed");
        for name in &names {
            drop(black_box(flags.evaluate(name, Kind::String, &our_contexts[0], 0)));
        }
    });
    println!("  parse, and evaluate each flag once {:>20}", show(first, 1));
    let publish = measure(|| drop(black_box(check(document.as_bytes()))));
    println!("  check the document {:>36}", show(publish, 1));
    let changed = FlagSet::parse(document.replace("@quorate.dev", "@example.org").as_bytes()).expect("well-formed");
    println!(
        "  find the flags that changed {:>27}",
        show(measure(|| drop(black_box(changed.changed_since(&ours)))), 1)
    );
}

/// Prints the medians of both sides, which take turns, and how many times faster the first one is.
fn compare(what: &str, count: usize, mut ours: impl FnMut(), mut theirs: impl FnMut()) {
    let mut our_times = Vec::new();
    let mut their_times = Vec::new();
    for _ in 0..ROUNDS {
        our_times.push(time(&mut ours));
        their_times.push(time(&mut theirs));
    }
    let ours = median(our_times);
    let theirs = median(their_times);
    println!("{what}:");
    println!("  quorate-flags           {:>12}", show(ours, count));
    println!("  flagd-evaluation-engine {:>12}", show(theirs, count));
    println!("  quorate-flags is {:.1} times as fast", theirs.as_secs_f64() / ours.as_secs_f64());
}

fn measure(mut run: impl FnMut()) -> Duration {
    median((0..ROUNDS).map(|_| time(&mut run)).collect())
}

fn time(run: &mut impl FnMut()) -> Duration {
    let start = Instant::now();
    run();
    start.elapsed()
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

/// The time of one of `count` equal parts.
fn show(time: Duration, count: usize) -> String {
    match time.as_secs_f64() * 1e6 / count as f64 {
        micros if micros < 1000.0 => format!("{micros:.2} us"),
        micros => format!("{:.2} ms", micros / 1000.0),
    }
}

/// A document as a team writes it: conditions on attributes and versions, and a shared rule.
fn document() -> String {
    let flag = |index: usize| {
        let variants = json!({"old": format!("checkout-v{index}"), "new": format!("checkout-v{}", index + 1)});
        let condition = match index % 4 {
            0 => json!({"==": [{"var": "plan"}, "pro"]}),
            1 => json!({"$ref": "staff"}),
            2 => json!({"sem_ver": [{"var": "version"}, ">=", "2.0.0"]}),
            _ => json!({"and": [{"in": [{"var": "country"}, ["DE", "AT", "CH"]]}, {"!=": [{"var": "plan"}, "free"]}]}),
        };
        let targeting = json!({"if": [condition, "new", {"starts_with": [{"var": "email"}, "carl@"]}, "new", null]});
        let metadata = json!({"owner": "team-checkout", "ticket": format!("SHOP-{index}")});
        json!({
            "state": "ENABLED", "variants": variants, "defaultVariant": "old", "targeting": targeting, "metadata": metadata,
        })
    };
    let flags: Value = (0..FLAGS).map(|index| (format!("checkout-{index:04}"), flag(index))).collect();
    let staff = json!({"ends_with": [{"var": "email"}, "@quorate.dev"]});
    json!({"flags": flags, "$evaluators": {"staff": staff}}).to_string()
}
