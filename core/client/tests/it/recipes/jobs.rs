//! Jobs and long lists against the fake cluster: what is sent for each end of an attempt, and when
//! a job is lost.

use std::{convert::Infallible, future::pending};

use futures::FutureExt;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// A queue of the oldest version of the recipe, which always has as many items as are asked for.
fn queue(visibility_ms: u64) -> impl FnMut(&str, &Value) -> Option<CallAnswer> + Send + 'static {
    move |method, args| {
        let count = |field: &str| args[field].as_array().map_or(0, Vec::len);
        let item = |id: u64| {
            json!({
                "id": id.to_string(),
                "token": 3,
                "data": "x",
                "priority": 0,
                "attempts": 1,
            })
        };
        answer(match method {
            "take" => {
                json!({"items": (0..args["max"].as_u64().expect("a number")).map(item).collect::<Vec<_>>()})
            }
            "put" => json!({"ids": vec!["id"; count("items")], "duplicates": 0}),
            "ack" => json!({"acked": count("items"), "stale": ["0"]}),
            "stats" => json!({
                "ready": 0, "delayed": 0, "in-flight": 1, "dead": 0, "takers": 0, "putters": 0,
                "max": 9, "visibility-ms": visibility_ms, "attempts": 5, "dead-max": 9,
            }),
            _ => json!({"dead": false}),
        })
    }
}

fn arguments_of(calls: &Calls, method: &str) -> Vec<Value> {
    let calls = calls.lock().expect("whole");
    calls.iter().filter(|(called, _)| called == method).map(|(_, args)| args.clone()).collect()
}

async fn called(calls: &Calls, method: &str, count: usize) {
    let often_enough = async {
        while arguments_of(calls, method).len() < count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon(often_enough).await;
}

fn list_lengths(calls: &Calls, method: &str) -> Vec<usize> {
    arguments_of(calls, method)
        .iter()
        .map(|args| args["items"].as_array().expect("a list").len())
        .collect()
}

async fn never_ends(_: &Job) -> Result<(), Infallible> {
    pending().await
}

#[tokio::test]
async fn a_job_is_extended_by_the_queues_own_timeout_while_it_runs() {
    let (_fake, client, calls) = start(queue(3_000)).await;
    let job = client.queue("jobs").take().await.expect("taken");

    let work = async |_: &Job| {
        called(&calls, "extend", 2).await;
        Ok::<_, Infallible>(7)
    };
    assert_eq!(job.run(work).await, Ok(Ok(7)));

    assert_eq!(arguments_of(&calls, "extend")[1]["visibility-ms"], 3_000);
    assert_eq!(methods(&calls).last().expect("some"), "ack");
}

#[tokio::test]
async fn a_delay_is_sent_only_if_it_is_given_and_a_cancellation_is_no_attempt() {
    let (_fake, client, calls) = start(queue(0)).await;
    let queue = client.queue("jobs").visibility(MINUTE);
    let take = async || queue.take().await.expect("taken");

    assert_eq!(take().await.run(async |_| Err::<(), _>("broken")).await, Ok(Err("broken")));
    take().await.nack("at once", Duration::ZERO).await.expect("returned");
    assert!(take().await.run(never_ends).now_or_never().is_none());
    client.close().await;

    let expected = [
        json!({"key": "jobs", "id": "0", "token": 3, "reason": "broken"}),
        json!({"key": "jobs", "id": "0", "token": 3, "reason": "at once", "delay-ms": 0}),
        json!({"key": "jobs", "id": "0", "token": 3, "unused": true}),
    ];
    assert_eq!(arguments_of(&calls, "nack"), expected);
}

#[tokio::test]
async fn the_work_of_a_lost_job_is_dropped() {
    let (fake, client, calls) = start(queue(0)).await;
    let queue = client.queue("jobs").visibility(MINUTE);

    let job = queue.take().await.expect("taken");
    fake.world().notify("queue", r#"{"lost":"queue","key":"jobs","id":"0","token":3}"#);
    assert_eq!(soon(job.run(never_ends)).await.expect_err("timed out").code(), Code::StaleFence);

    let job = queue.clone().time_limit(Duration::from_millis(20)).take().await.expect("taken");
    let error = soon(job.run(never_ends)).await.expect_err("too slow");
    assert!(error.detail().contains("time limit of 20ms"), "{error}");
    called(&calls, "nack", 2).await;
    assert_eq!(arguments_of(&calls, "nack")[1]["reason"], error.detail(), "it is a failed attempt");

    let job = queue.take().await.expect("taken");
    fake.world().refuse = Some(Code::SessionExpired);
    fake.cut();
    assert_eq!(
        soon(job.run(never_ends)).await.expect_err("no session").detail(),
        Loss::Session.to_string()
    );
}

#[tokio::test]
async fn a_worker_waits_on_in_the_next_session() {
    let (fake, client, calls) = start(|_, _| None).await;
    let lost = client.session_id();
    let queue_of_worker = client.queue("jobs").across_sessions();
    let taking = tokio::spawn(async move { queue_of_worker.take().await });
    called(&calls, "take", 1).await;

    let mut states = client.states();
    fake.world().recipe = Some(recorded(&calls, queue(0)));
    fake.world().refuse = Some(Code::SessionExpired);
    fake.cut();
    while soon(states.next()).await != Some(State::Lost) {}
    fake.world().refuse = None;

    assert!(!soon(taking).await.expect("no panic").expect("taken").is_lost());
    assert_ne!(client.session_id(), lost);
}

#[tokio::test]
async fn long_lists_are_split_by_count_and_by_size() {
    let (_fake, client, calls) = start(queue(0)).await;
    let queue = client.queue("jobs");
    let items = |count, bytes| vec![Item::new("x".repeat(bytes)); count];

    assert_eq!(queue.put_all(items(50, 1)).await.expect("put").ids.len(), 50);
    queue.put_all(items(4, 8_000)).await.expect("put in one call");
    queue.try_put_all(items(5, 8_000)).await.expect("put").expect("there is room");
    assert_eq!(list_lengths(&calls, "put"), [24, 24, 2, 4, 2, 2, 1]);

    let mut jobs = queue.take_batch(24).await.expect("taken");
    jobs.extend(queue.take_batch(6).await.expect("taken"));
    assert_eq!(Job::ack_all(jobs).await.expect("acknowledged"), ["0", "0"]);
    assert_eq!(list_lengths(&calls, "ack"), [24, 6]);
}

#[tokio::test]
async fn a_list_that_was_put_in_part_is_not_safe_to_repeat() {
    let mut has_room = true;
    let mut accepting = queue(0);
    let (_fake, client, _) = start(move |method, args| {
        if std::mem::take(&mut has_room) {
            accepting(method, args)
        } else {
            refusal(Code::WouldBlock)
        }
    })
    .await;

    let error = client.queue("jobs").try_put_all(vec![Item::new(1); 30]).await.expect_err("full");
    assert_eq!((error.code(), error.retry()), (Code::WouldBlock, Retry::Unknown));
    assert!(error.to_string().contains("the first 24 items were put"), "{error}");
}

#[tokio::test]
async fn an_old_recipe_has_no_retry_delay() {
    let (_fake, client, _) = start(queue(500)).await;
    let stats = client.queue("jobs").all_stats().await.expect("readable");
    assert_eq!(
        (stats.basic.settings.visibility_ms, stats.retry_delay_ms, stats.dead_dropped),
        (500, None, None)
    );
}
