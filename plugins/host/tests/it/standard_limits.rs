//! Whatever a standard recipe accepts, it can also hand over, list and clean up.
//!
//! Each test draws sizes up to all documented limits together, lets sessions end, and fails if any
//! run of the committed component exceeds its budget. The same scenarios run with the components of
//! 0.1.0, whose hooks the host has to split. Not here: the recipe `assignment`, and the logic of
//! the recipes, which is tested with their sources.

mod draw;
mod instance;
mod released;

use draw::Draw;
use instance::Instance;
use quorate_model::{Reply, SessionId};
use serde_json::{Value, json};

/// Number of seeds for each recipe. The first ones use the largest value of each shape everywhere.
const SEEDS: u64 = 16;

const ITEM_MAX_BYTES: usize = 32 * 1024;
const BATCH_MAX_BYTES: usize = 16 * 1024;

/// Runs a scenario with each seed on a new instance. Afterwards all sessions end, and only `left`
/// znodes may remain.
fn for_each_seed(recipe: &str, left: usize, scenario: impl Fn(&mut Instance, &mut Draw)) {
    for seed in 0..SEEDS {
        let mut instance = Instance::standard(recipe, seed);
        scenario(&mut instance, &mut Draw::new(seed));
        instance.close_all();
        assert_eq!(instance.znodes(), left, "seed {seed}: something is left of {recipe}");
    }
}

#[test]
fn a_lock_is_handed_over_and_cleaned_up_at_all_its_limits() {
    for_each_seed("lock", 1, |lock, draw| {
        let keys = draw.keys(40);
        let owner = lock.open();
        for key in &keys {
            lock.call(
                owner,
                "acquire",
                json!({"key": key, "holder": draw.holder(), "meta": draw.meta()}),
            );
        }

        // Readers of one key, a waiter for each key, and waiters for many keys.
        let mut waiters = Vec::new();
        for _ in 0..draw.size(50) {
            waiters.push(json!({"key": keys[0], "mode": "shared"}));
        }
        waiters.extend(keys.iter().map(|key| json!({"key": key, "mode": "shared"})));
        for _ in 0..draw.size(6) {
            waiters.push(json!({"keys": keys[..draw.size(16).min(keys.len())], "mode": "shared"}));
        }

        let sessions = [lock.open(), lock.open()];
        let mut grants = Vec::new();
        for (at, mut waiter) in waiters.into_iter().enumerate() {
            waiter["holder"] = draw.holder().into();
            grants.push((sessions[at % 2], waiter.clone()));
            waiter["meta"] = draw.meta();
            lock.park(sessions[at % 2], "acquire", waiter.clone());
            if at % 16 == 0 {
                lock.park(sessions[at % 2], "acquire", waiter);
            }
        }
        let waiting = lock.list("waiters", json!({"key": keys[0]})).len();

        lock.close(owner);
        assert_eq!(lock.parked(), 0, "all readers have the lock");
        assert_eq!(lock.list("holders", json!({"key": keys[0]})).len(), waiting);

        let (session, mut last) = grants.pop().expect("there are waiters");
        last["mode"] = Value::Null;
        lock.call(session, "downgrade", last.clone());
        lock.call(session, "release", last);

        // A writer waits until `break` has taken the lock from all readers.
        let writer = lock.open();
        lock.park(writer, "acquire", json!({"key": keys[0], "holder": "writer"}));
        while lock.parked() > 0 {
            lock.call(writer, "break", json!({"key": keys[0], "reason": draw.meta()}));
        }
    });
}

#[test]
fn a_release_serves_a_long_line_of_large_readers() {
    for_each_seed("lock", 1, |lock, draw| {
        let keys = draw.keys(16);
        let writer = lock.open();
        let readers = lock.open();
        lock.call(writer, "acquire", json!({"keys": keys, "holder": "w", "meta": draw.meta()}));
        for key in keys.iter().cycle().take(draw.size(100)) {
            let meta = draw.meta();
            lock.park(
                readers,
                "acquire",
                json!({"key": key, "holder": draw.holder(), "mode": "shared", "meta": meta}),
            );
        }

        lock.call(writer, "release", json!({"keys": keys, "holder": "w"}));
        assert_eq!(lock.parked(), 0);
    });
}

#[test]
fn a_semaphore_is_handed_over_and_cleaned_up_at_all_its_limits() {
    for_each_seed("semaphore", 2, |semaphore, draw| {
        let keys = draw.keys(40);
        let owner = semaphore.open();
        let others = semaphore.open();
        let request = |draw: &mut Draw, key: &str, permits: u64, lease_ms: u64| {
            let holder = draw.holder();
            json!({"key": key, "holder": holder, "permits": permits, "lease-ms": lease_ms, "meta": draw.meta()})
        };

        for key in &keys {
            semaphore.call(owner, "acquire", request(draw, key, 1_000_000_000, 86_400_000));
        }
        let mut waiters: Vec<&String> = keys.iter().collect();
        waiters.extend(std::iter::repeat_n(&keys[0], draw.size(70)));
        for key in &waiters {
            semaphore.park(others, "acquire", request(draw, key, 1, 60_000));
        }
        let waiting = semaphore.list("waiters", json!({"key": keys[0]})).len();

        semaphore.close(owner);
        assert_eq!(semaphore.parked(), 0);
        assert_eq!(semaphore.list("holders", json!({"key": keys[0]})).len(), waiting);

        semaphore.advance(60_000);
        assert_eq!(semaphore.znodes(), 2, "all leases have ended");
    });
}

#[test]
fn an_election_is_handed_over_and_cleaned_up_at_all_its_limits() {
    for_each_seed("election", 1, |election, draw| {
        let keys = draw.keys(40);
        let [leader, second, others] = [(); 3].map(|()| election.open());
        for key in &keys {
            election.call(
                leader,
                "campaign",
                json!({"key": key, "holder": "first", "data": draw.meta()}),
            );
            election.park(
                second,
                "campaign",
                json!({"key": key, "holder": "second", "data": draw.meta()}),
            );
        }
        let candidates: Vec<String> = (0..draw.size(60)).map(|_| draw.holder()).collect();
        for holder in &candidates {
            election.park(
                others,
                "campaign",
                json!({"key": keys[0], "holder": holder, "data": draw.meta()}),
            );
        }
        assert_eq!(
            election.list("candidates", json!({"key": keys[0]})).len(),
            candidates.len() + 1
        );

        election.close(leader);
        for key in &keys {
            assert_eq!(election.query("leader", json!({"key": key}))["leader"]["holder"], "second");
        }

        let last = candidates.last().expect("there are candidates");
        election.call(
            second,
            "proclaim",
            json!({"key": keys[0], "holder": "second", "data": draw.meta()}),
        );
        let reply = election.call(
            second,
            "hand-over",
            json!({"key": keys[0], "holder": "second", "to": last}),
        );
        assert_eq!(reply["leader"]["holder"], *last);
        election.call(second, "depose", json!({"key": keys[0], "reason": draw.meta()}));
    });
}

#[test]
fn an_election_passes_over_hundreds_of_candidates_that_have_given_up() {
    let mut election = Instance::standard("election", 0);
    let [leader, impatient, patient] = [(); 3].map(|()| election.open());
    election.call(leader, "campaign", json!({"key": "e", "holder": "first"}));
    for number in 0..600 {
        election.park(
            impatient,
            "campaign",
            json!({"key": "e", "holder": number.to_string(), "wait-ms": 1000}),
        );
    }
    election.park(patient, "campaign", json!({"key": "e", "holder": "last"}));

    // The deadlines pass while the end of the leader is still waiting for its hook.
    election.while_suspended(|election| {
        election.close(leader);
        election.advance(1000);
    });
    assert_eq!(election.query("leader", json!({"key": "e"}))["leader"]["holder"], "last");
}

#[test]
fn a_group_is_listed_and_cleaned_up_at_all_its_limits() {
    for_each_seed("group", 2, |group, draw| {
        let names = draw.keys(3);
        let ids = draw.keys(40);
        let tags = draw.keys(32);
        let [first, second] = [(); 2].map(|()| group.open());
        let member = |draw: &mut Draw, name: &str, id: &str, grace_ms: Option<u64>| json!({"group": name, "id": id, "meta": draw.meta(), "tags": tags, "grace-ms": grace_ms});

        for (at, name) in names.iter().enumerate() {
            for id in &ids {
                group.call(first, "join", member(draw, name, id, (at != 1).then_some(60_000)));
            }
        }
        group.call(first, "join", member(draw, &names[0], &ids[0], Some(60_000)));
        group.call(first, "update", member(draw, &names[0], &ids[0], None));
        assert_eq!(
            group.list("members", json!({"group": names[0], "tag": tags.last()})).len(),
            ids.len()
        );
        assert_eq!(
            group.list("members", json!({"group": names[0], "tag": "nobody has it"})).len(),
            0
        );
        assert_eq!(group.list("groups", json!({})).len(), names.len());

        group.close(first);
        group.call(second, "join", member(draw, &names[0], &ids[0], Some(60_000)));
        group.call(
            second,
            "expel",
            json!({"group": names[0], "id": ids[0], "reason": draw.meta()}),
        );
        group.advance(60_000);
    });
}

/// Takes items until none is ready.
fn take_all(queue: &mut Instance, session: SessionId, key: &str) -> Vec<Value> {
    let mut items = Vec::new();
    while queue.query("stats", json!({"key": key}))["ready"] != 0 {
        let reply = queue.call(session, "take", json!({"key": key, "max": 24}));
        items.extend(reply["items"].as_array().expect("a list").iter().cloned());
    }
    items
}

/// Returns the items of a put with several.
fn batch(draw: &mut Draw) -> Vec<Value> {
    let count = draw.size(24);
    let item = |_| {
        let dedup = draw.keys(1).remove(0);
        json!({"data": draw.value(BATCH_MAX_BYTES / count), "priority": 999, "dedup": dedup})
    };
    (0..count).map(item).collect()
}

#[test]
fn a_queue_returns_the_items_of_a_session_at_all_its_limits() {
    for_each_seed("queue", 1, |queue, draw| {
        let keys = draw.keys(3);
        let [producer, first, second] = [(); 3].map(|()| queue.open());
        let mut sent = Vec::new();
        for key in &keys {
            queue.call(producer, "configure", json!({"key": key, "attempts": 3}));
            let mut items = batch(draw);
            queue.call(producer, "put", json!({"key": key, "items": items}));
            for _ in 0..draw.size(34) {
                items.push(json!({"data": draw.value(ITEM_MAX_BYTES)}));
                queue.call(
                    producer,
                    "put",
                    json!({"key": key, "data": items.last().map(|item| &item["data"])}),
                );
            }

            let taken = take_all(queue, first, key);
            let data =
                |items: &[Value]| items.iter().map(|item| item["data"].clone()).collect::<Vec<_>>();
            assert!(data(&taken) == data(&items), "the items come back as they were put");
            sent.push(items.len());
        }

        // The items return three times: with their session, by their timeout, and as dead letters
        // with a session.
        queue.close(first);
        for (key, count) in keys.iter().zip(&sent) {
            assert_eq!(take_all(queue, second, key).len(), *count);
        }
        queue.advance(30_000);
        for (key, count) in keys.iter().zip(&sent) {
            assert_eq!(take_all(queue, second, key).len(), *count);
        }
        queue.close(second);

        for (key, count) in keys.iter().zip(&sent) {
            let letters = queue.pages("dead-letters", "items", json!({"key": key, "limit": 100}));
            assert_eq!(letters.len(), *count);
            for letter in &letters {
                queue.call(producer, "revive", json!({"key": key, "id": letter["id"]}));
            }

            let taken = take_all(queue, producer, key);
            for items in taken.chunks(24) {
                let items: Vec<Value> =
                    items.iter().map(|it| json!({"id": it["id"], "token": it["token"]})).collect();
                queue.call(producer, "ack", json!({"key": key, "items": items}));
            }
            queue.call(producer, "delete", json!({"key": key}));
        }
    });
}

#[test]
fn a_full_queue_serves_waiting_putters_and_takers_at_all_its_limits() {
    for_each_seed("queue", 1, |queue, draw| {
        let key = draw.keys(1).remove(0);
        let [producer, worker] = [(); 2].map(|()| queue.open());
        queue.call(
            producer,
            "configure",
            json!({"key": key, "max": 1, "attempts": 1, "dead-max": 1}),
        );
        queue.call(producer, "put", json!({"key": key, "data": draw.value(ITEM_MAX_BYTES)}));
        let first = take_all(queue, worker, &key).remove(0);
        queue.call(producer, "configure", json!({"key": key, "max": 24}));
        queue.call(
            producer,
            "put",
            json!({"key": key, "items": vec![json!({"data": 0, "delay-ms": 10}); 23]}),
        );

        let mut count = 23;
        for _ in 0..draw.size(5) {
            let items = batch(draw);
            count += items.len();
            queue.park(
                producer,
                "put",
                json!({"key": key, "items": items, "holder": draw.holder()}),
            );
        }
        for _ in 0..count {
            queue.park(
                worker,
                "take",
                json!({"key": key, "max": draw.size(24), "holder": draw.holder()}),
            );
        }

        queue.call(
            worker,
            "nack",
            json!({"key": key, "id": first["id"], "token": first["token"], "reason": draw.meta()}),
        );
        queue.call(producer, "configure", json!({"key": key, "max": 1000, "dead-max": 0}));
        queue.advance(10);
        assert_eq!(queue.query("stats", json!({"key": key}))["in-flight"], count);

        queue.close(worker);
        queue.call(producer, "drop", json!({"key": key, "id": first["id"]}));
        queue.call(producer, "delete", json!({"key": key}));
    });
}

#[test]
fn a_session_with_items_of_many_queues_ends() {
    for_each_seed("queue", 1, |queue, draw| {
        let keys = draw.keys(40);
        let [producer, worker] = [(); 2].map(|()| queue.open());
        for key in &keys {
            queue.call(producer, "configure", json!({"key": key, "attempts": 1, "dead-max": 0}));
            queue.call(
                producer,
                "put",
                json!({"key": key, "data": draw.value(ITEM_MAX_BYTES), "dedup": key}),
            );
            take_all(queue, worker, key);
        }

        queue.close(worker);
        for key in &keys {
            queue.call(producer, "delete", json!({"key": key}));
        }
    });
}

#[test]
fn barriers_are_answered_and_cleaned_up_at_all_their_limits() {
    for_each_seed("barrier", 4, |barrier, draw| {
        let keys = draw.keys(40);
        let [early, crowd] = [(); 2].map(|()| barrier.open());
        for key in &keys {
            barrier.park(
                early,
                "wait",
                json!({"key": key, "holder": draw.holder(), "parties": 10_000}),
            );
            barrier.park(
                early,
                "enter",
                json!({"key": key, "holder": draw.holder(), "parties": 10_000}),
            );
            barrier.call(early, "close", json!({"key": key, "ephemeral": true}));
            barrier.park(crowd, "pass", json!({"key": key}));
        }
        barrier.close(early);
        assert_eq!(barrier.parked(), 0);

        let holders: Vec<String> = (0..=draw.size(130)).map(|_| draw.holder()).collect();
        let (last, others) = holders.split_last().expect("there are parties");
        for method in ["wait", "enter", "leave"] {
            let parties = (method != "leave").then_some(holders.len());
            for holder in others {
                barrier.park(
                    crowd,
                    method,
                    json!({"key": keys[0], "holder": holder, "parties": parties}),
                );
            }
            barrier.call(
                crowd,
                method,
                json!({"key": keys[0], "holder": last, "parties": parties}),
            );
            assert_eq!(barrier.parked(), 0, "{method}");
        }
    });
}

#[test]
fn a_shared_value_of_the_largest_size_comes_back() {
    for_each_seed("counter", 4, |counter, draw| {
        let key = draw.keys(1).remove(0);
        let value = draw.value(ITEM_MAX_BYTES);
        let session = counter.open();
        counter.call(session, "value-set", json!({"key": key, "value": value}));
        assert!(counter.query("value-get", json!({"key": key}))["value"] == value);
        counter.call(session, "value-delete", json!({"key": key}));
    });
}

#[test]
fn a_large_item_in_another_encoding_is_stored_as_it_was_written() {
    let mut queue = Instance::standard("queue", 0);
    let session = queue.open();
    let order = r#"{"id": 1000, "sku": "A-0", "count": 2}"#;
    let data = format!("[{}]", vec![order; ITEM_MAX_BYTES / (order.len() + 1)].join(","));

    queue.call_text(session, "put", &format!(r#"{{"key": "q", "data": {data}}}"#));
    assert!(queue.call_text(session, "take", r#"{"key": "q"}"#).contains(&data));
}

#[test]
fn a_put_with_more_than_the_documented_size_succeeds_or_names_the_limit() {
    for seed in 0..SEEDS {
        let mut queue = Instance::new(
            "queue",
            "../recipes/queue/queue.wasm",
            quorate_tree::FEATURE_LEVEL_LATEST,
        );
        let mut draw = Draw::new(seed);
        let session = queue.open();
        let item = |_| json!({"data": draw.value(ITEM_MAX_BYTES / 24), "dedup": draw.keys(1)[0]});
        let put = json!({"key": "q", "items": (0..24).map(item).collect::<Vec<_>>()});

        match queue.send(session, "put", &put.to_string()) {
            Ok(Reply::Called(Ok(_))) => {}
            // Plain text always fits.
            Ok(Reply::Called(Err(why))) if seed > 0 => {
                assert!(why.detail.contains("limit 16384"), "{seed}: {why}")
            }
            other => panic!("seed {seed}: {other:?}"),
        }
    }
}
