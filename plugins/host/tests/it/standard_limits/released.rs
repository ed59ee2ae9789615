//! The components of 0.1.0 bound their work by counting items, and clusters keep them in an
//! upgrade. These are the ends of sessions that suspended them.

use quorate_model::{Code, SessionId};
use quorate_tree::{FEATURE_LEVEL_BOUNDED_HOOKS, FEATURE_LEVEL_GRANTS};
use serde_json::{Value, json};

use super::instance::Instance;

/// Returns the file of a released component, relative to this crate.
fn released(recipe: &str) -> String {
    format!("../../server/tests/released/05db317/{recipe}.wasm")
}

/// Metadata with structure, of about this many bytes.
fn meta(bytes: usize) -> Value {
    vec![json!({"count": 2, "id": 1000, "sku": "A-0"}); bytes / 34].into()
}

/// Ends the session that `prepare` returns, three times: before the upgrade, which has to resume
/// the instance; after it; and after the current component has taken the state over. `check` must
/// pass each time.
fn end_session(
    recipe: &str,
    prepare: impl Fn(&mut Instance) -> SessionId,
    check: impl Fn(&mut Instance),
) {
    let released = released(recipe);
    let is_healthy = |instance: &mut Instance| {
        assert_eq!(instance.bench.state.instance_problems(), []);
        assert_eq!(instance.info().pending, 0);
        instance.bench.state.invariants().expect("they hold");
        check(instance);
    };

    let mut upgraded = Instance::new(recipe, &released, FEATURE_LEVEL_GRANTS);
    let session = prepare(&mut upgraded);
    upgraded.close(session);
    let problems = upgraded.bench.state.instance_problems();
    assert_eq!(
        problems.first().map(|problem| (problem.status, problem.fault)),
        Some(("suspended", Some(Code::OutOfFuel)))
    );
    upgraded.raise_level(FEATURE_LEVEL_BOUNDED_HOOKS);
    is_healthy(&mut upgraded);

    let mut later = Instance::new(recipe, &released, FEATURE_LEVEL_BOUNDED_HOOKS);
    let session = prepare(&mut later);
    later.close(session);
    is_healthy(&mut later);

    let mut replaced = Instance::new(recipe, &released, FEATURE_LEVEL_BOUNDED_HOOKS);
    let session = prepare(&mut replaced);
    replaced.activate(&format!("../recipes/{recipe}/{recipe}.wasm"));
    replaced.close(session);
    is_healthy(&mut replaced);
}

fn nothing_waits(instance: &mut Instance) {
    assert_eq!(instance.parked(), 0);
}

#[test]
fn a_lock_with_many_large_readers_is_handed_over() {
    let prepare = |lock: &mut Instance| {
        let [writer, readers] = [(); 2].map(|()| lock.open());
        lock.call(writer, "acquire", json!({"key": "a", "holder": "w"}));
        for holder in 0..45 {
            let reader = json!({"key": "a", "holder": holder.to_string(), "mode": "shared", "meta": meta(4096)});
            lock.park(readers, "acquire", reader);
        }
        writer
    };
    end_session("lock", prepare, nothing_waits);
}

#[test]
fn many_locks_semaphores_and_elections_are_handed_over() {
    for (recipe, method, field) in [
        ("lock", "acquire", "meta"),
        ("semaphore", "acquire", "meta"),
        ("election", "campaign", "data"),
    ] {
        let prepare = |instance: &mut Instance| {
            let [holder, waiter] = [(); 2].map(|()| instance.open());
            for key in 0..33 {
                let request = json!({"key": key.to_string(), "holder": "h", field: meta(2048)});
                instance.call(holder, method, request.clone());
                instance.park(waiter, method, request);
            }
            holder
        };
        end_session(recipe, prepare, nothing_waits);
    }
}

#[test]
fn the_members_of_a_session_leave_their_groups() {
    let prepare = |group: &mut Instance| {
        let session = group.open();
        for id in 0..33 {
            group.call(
                session,
                "join",
                json!({"group": "g", "id": id.to_string(), "meta": meta(2048)}),
            );
        }
        session
    };
    end_session("group", prepare, |group| {
        assert_eq!(group.list("groups", json!({})), [] as [Value; 0])
    });
}

#[test]
fn large_items_return_to_their_queue() {
    let prepare = |queue: &mut Instance| {
        let worker = queue.open();
        for _ in 0..32 {
            queue.call(worker, "put", json!({"key": "q", "data": "x".repeat(32_000)}));
            queue.call(worker, "take", json!({"key": "q"}));
        }
        worker
    };
    end_session("queue", prepare, |queue| {
        assert_eq!(queue.query("stats", json!({"key": "q"}))["ready"], 32)
    });
}

#[test]
fn only_new_queues_delay_their_retries() {
    let mut queue = Instance::new("queue", &released("queue"), FEATURE_LEVEL_BOUNDED_HOOKS);
    let session = queue.open();
    queue.call(session, "put", json!({"key": "old", "data": 1}));
    queue.activate("../recipes/queue/queue.wasm");
    queue.call(session, "put", json!({"key": "new", "data": 1}));

    for (key, ready) in [("old", 1), ("new", 0)] {
        let item = &queue.call(session, "take", json!({"key": key}))["items"][0];
        queue.call(session, "nack", json!({"key": key, "id": item["id"], "token": item["token"]}));
        assert_eq!(queue.query("stats", json!({"key": key}))["ready"], ready, "{key}");
    }
}

#[test]
fn a_member_of_a_group_with_a_thousand_resources_leaves() {
    let prepare = |assignment: &mut Instance| {
        let session = assignment.open();
        for resource in 0..1000 {
            let create =
                json!({"group": "shop", "resource": format!("topic-{resource}"), "partitions": 3});
            assignment.call(session, "create", create);
            if resource == 0 {
                assignment.call(session, "join", json!({"group": "shop", "id": "w1"}));
            }
        }
        session
    };
    let is_gone = |assignment: &mut Instance| {
        assert_eq!(assignment.list("members", json!({"group": "shop"})).len(), 0)
    };
    end_session("assignment", prepare, is_gone);
}
