//! The typed APIs over real sockets against a fake cluster: what is sent, what is released, and
//! when a guard is lost.

mod jobs;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, ThreadId},
    time::{Duration, Instant},
};

use futures::StreamExt;
use quorate_client::{
    Client, State,
    model::{Call, CallAnswer, Code, Failure, Retry, Zxid},
    recipes::{
        Guard, Loss, Value,
        counter::Counter,
        group::Change,
        json,
        queue::{Item, Job},
    },
    transport::Clock,
};

use crate::fake::{Fake, Recipe};

/// A future that takes longer than this hangs.
const SOON: Duration = Duration::from_secs(20);

async fn soon<T>(future: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(SOON, future.into_future()).await.expect("done in time")
}

/// Methods and arguments, as they were called.
type Calls = Arc<Mutex<Vec<(String, Value)>>>;

fn answer(reply: Value) -> Option<CallAnswer> {
    Some(Ok(reply.to_string().into()))
}

fn refusal(code: Code) -> Option<CallAnswer> {
    Some(Err(Failure { code, detail: "set by the test".into() }))
}

/// Records each call before the recipe answers it.
fn recorded(
    calls: &Calls,
    mut play: impl FnMut(&str, &Value) -> Option<CallAnswer> + Send + 'static,
) -> Recipe {
    let calls = calls.clone();
    Box::new(move |call: &Call| {
        let args: Value = serde_json::from_slice(&call.args).expect("JSON");
        calls.lock().expect("whole").push((call.method.clone(), args.clone()));
        play(&call.method, &args)
    })
}

async fn start(
    play: impl FnMut(&str, &Value) -> Option<CallAnswer> + Send + 'static,
) -> (Fake, Client, Calls) {
    let fake = Fake::default();
    let calls = Calls::default();
    fake.world().recipe = Some(recorded(&calls, play));
    let address = fake.start().await;
    let client = Client::connect(&address.to_string()).await.expect("it answers");
    (fake, client, calls)
}

/// A lock that is free, or one whose acquires wait.
fn lock(free: bool) -> impl FnMut(&str, &Value) -> Option<CallAnswer> + Send + 'static {
    move |method, args| match method {
        "acquire" if args["wait-ms"] == 0 && !free => refusal(Code::WouldBlock),
        "acquire" if !free => None,
        "acquire" => granted(),
        _ => answer(json!({"released": 1})),
    }
}

fn granted() -> Option<CallAnswer> {
    answer(json!({"token": 7, "mode": "exclusive", "paths": ["k/a/h1.x"]}))
}

fn methods(calls: &Calls) -> Vec<String> {
    calls.lock().expect("whole").iter().map(|(method, _)| method.clone()).collect()
}

/// Waits until this many calls were made.
async fn played(calls: &Calls, count: usize) {
    soon(async {
        while calls.lock().expect("whole").len() < count {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

async fn parked(fake: &Fake) -> u64 {
    soon(async {
        loop {
            if let Some(&seq) = fake.world().parked.keys().next() {
                return seq;
            }
            tokio::task::yield_now().await;
        }
    })
    .await
}

#[tokio::test]
async fn a_guard_has_its_token_and_is_released_once() {
    let (_fake, client, calls) = start(lock(true)).await;
    let guard = client.lock("a").meta(json!({"host": "h1"})).acquire().await.expect("granted");
    assert_eq!((guard.token(), guard.path()), (Zxid(7), "/quorate/recipes/lock/k/a/h1.x"));
    assert!(!guard.is_lost() && guard.time_left() > Duration::from_secs(5));

    let holder = guard.holder().to_owned();
    guard.release().await.expect("released");
    let seen = calls.lock().expect("whole").clone();
    let expected: [(String, Value); 2] = [
        ("acquire".into(), json!({"key": "a", "holder": holder, "meta": {"host": "h1"}})),
        ("release".into(), json!({"key": "a", "holder": holder})),
    ];
    assert_eq!(seen, expected);

    // Dropping a guard releases it too; keeping does not.
    client.lock("a").acquire().await.expect("granted").keep();
    let again = client.lock("a").acquire().await.expect("granted");
    assert_ne!(again.holder(), holder, "another acquire is another owner");

    drop(again);
    played(&calls, 5).await;
    assert_eq!(methods(&calls), ["acquire", "release", "acquire", "acquire", "release"]);
}

/// After a release there is no guard with which the program could try again, and the session may
/// live for days.
#[tokio::test]
async fn a_release_that_times_out_is_completed_later() {
    let fake = Fake::default();
    let calls = Calls::default();
    fake.world().recipe =
        Some(recorded(&calls, |method, _| if method == "release" { None } else { granted() }));
    let address = fake.start().await.to_string();
    let client = Client::builder()
        .operation_timeout(Duration::from_secs(1))
        .connect(&address)
        .await
        .expect("it answers");
    let guard = client.lock("a").acquire().await.expect("granted");
    let error = guard.release().await.expect_err("the node does not answer");
    assert_eq!((error.code(), error.retry()), (Code::OperationTimeout, Retry::Unknown));
    // A cancellation would have arrived before this request.
    client.exists("/").await.expect("answered");
    assert_eq!(fake.world().parked.len(), 1, "it is not withdrawn");
    assert_eq!(methods(&calls), ["acquire", "release"]);
}

/// A late `resign` with the same id would revoke the grant of the next campaign, and its guard
/// would get no notice.
#[tokio::test]
async fn a_dropped_guard_is_released_before_the_next_request() {
    let (_fake, client, calls) = start(|method, _| match method {
        "campaign" => answer(json!({"token": 7, "ordinal": 1, "path": "k/a/leader"})),
        _ => answer(json!({})),
    })
    .await;
    let election = client.election("a").id("host-1");
    for _ in 0..50 {
        drop(election.campaign().await.expect("elected"));
    }
    let last = election.campaign().await.expect("elected");
    let expected: Vec<&str> = ["campaign", "resign"].into_iter().cycle().take(101).collect();
    assert_eq!(methods(&calls), expected);
    last.keep();
}

/// A group that accepts every member.
fn group(method: &str) -> Option<CallAnswer> {
    match method {
        "join" => answer(json!({"token": 7, "path": "g/workers/mw1", "returned": false})),
        _ => answer(json!({})),
    }
}

/// Both get the grant that exists. Releasing it for the first one would take it from the second,
/// without a notice.
#[tokio::test]
async fn a_grant_shared_under_one_id_is_released_by_its_last_holder() {
    let (_fake, client, calls) = start(|method, _| group(method)).await;
    let member = client.group("workers").member("w1");
    let given_up = tokio::spawn({
        let member = member.clone();
        async move { member.join().await }
    });

    // The call is in flight: its answer comes after the caller has stopped waiting.
    played(&calls, 1).await;
    given_up.abort();
    let (guard, _) = member.join().await.expect("joined");
    drop(given_up.await);
    client.exists("/").await.expect("answered");
    assert_eq!(methods(&calls), ["join", "join"]);

    // The same holds if a program replaces an old guard by a new one.
    let (again, _) = member.join().await.expect("joined");
    guard.release().await.expect("the other has it");
    client.exists("/").await.expect("answered");
    assert_eq!(methods(&calls), ["join"; 3]);

    again.release().await.expect("released");
    assert_eq!(methods(&calls), ["join", "join", "join", "leave"]);
}

/// A full disk, or nodes that differ, may last long, and the session may live for days.
#[tokio::test]
async fn a_release_that_is_refused_for_now_is_retried() {
    let mut refusals = 2;
    let (_fake, client, calls) = start(move |method, _| match method {
        "release" if refusals > 0 => {
            refusals -= 1;
            refusal(Code::DiskLow)
        }
        "release" => answer(json!({"released": 1})),
        _ => granted(),
    })
    .await;

    client
        .lock("a")
        .acquire()
        .await
        .expect("granted")
        .release()
        .await
        .expect("released in the end");
    assert_eq!(methods(&calls), ["acquire", "release", "release", "release"]);
}

/// An operator suspends the recipe for a while; a service keeps its session for days.
#[tokio::test]
async fn a_release_that_a_suspended_recipe_refuses_is_retried_until_it_resumes() {
    let mut suspended = true;
    let (_fake, client, calls) = start(move |method, _| match method {
        "release" if std::mem::take(&mut suspended) => refusal(Code::Suspended),
        "release" => answer(json!({"released": 1})),
        _ => granted(),
    })
    .await;
    let error =
        client.lock("a").acquire().await.expect("granted").release().await.expect_err("suspended");
    assert_eq!(error.code(), Code::Suspended);
    played(&calls, 3).await;
    assert_eq!(methods(&calls), ["acquire", "release", "release"]);
}

#[tokio::test]
async fn a_release_that_times_out_reports_why() {
    let fake = Fake::default();
    fake.world().recipe =
        Some(Box::new(
            |call: &Call| if call.method == "release" { refusal(Code::DiskLow) } else { granted() },
        ));
    let address = fake.start().await.to_string();
    let client = Client::builder()
        .operation_timeout(Duration::from_secs(1))
        .connect(&address)
        .await
        .expect("it answers");

    let error = client
        .lock("a")
        .acquire()
        .await
        .expect("granted")
        .release()
        .await
        .expect_err("never taken");
    assert_eq!((error.code(), error.retry()), (Code::OperationTimeout, Retry::Unknown));
    assert!(error.to_string().contains("disk space is low"), "{error}");
}

#[tokio::test]
async fn a_release_may_take_as_long_as_it_likes() {
    let fake = Fake::default();
    fake.world().recipe = Some(Box::new(|_: &Call| granted()));
    let address = fake.start().await.to_string();
    let client = Client::builder()
        .operation_timeout(Duration::MAX)
        .connect(&address)
        .await
        .expect("it answers");
    client.lock("a").acquire().await.expect("granted").release().await.expect("released");
}

#[tokio::test]
async fn what_is_refused_for_now_does_not_keep_the_session() {
    let (fake, client, calls) = start(|method, _| match method {
        "release" => refusal(Code::DigestSplit),
        _ => granted(),
    })
    .await;
    drop(client.lock("a").acquire().await.expect("granted"));
    played(&calls, 3).await;
    drop(client);
    soon(async {
        while fake.world().closed == 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_late_release_does_not_release_a_new_grant() {
    let mut refused = Vec::new();
    let (_fake, client, calls) = start(move |method, args| match method {
        "leave" if !refused.contains(&args["id"]) => {
            refused.push(args["id"].clone());
            refusal(Code::DiskLow)
        }
        _ => group(method),
    })
    .await;
    let workers = client.group("workers");

    drop(workers.member("w1").join().await.expect("joined"));
    workers.member("w1").join().await.expect("joined").0.keep();

    // Refused later, so it is tried again later than the first.
    drop(workers.member("w2").join().await.expect("joined"));
    played(&calls, 6).await;
    let seen = calls.lock().expect("whole").clone();
    let seen: Vec<_> = seen
        .iter()
        .map(|(method, args)| (method.as_str(), args["id"].as_str().expect("an id")))
        .collect();
    let first = [("join", "w1"), ("leave", "w1"), ("join", "w1")];
    assert_eq!(seen, [&first[..], &[("join", "w2"), ("leave", "w2"), ("leave", "w2")]].concat());
}

#[tokio::test]
async fn a_wait_that_is_given_up_is_withdrawn() {
    let (fake, client, calls) = start(lock(false)).await;
    assert!(client.lock("a").try_acquire().await.expect("asked").is_none());
    let error = client
        .lock("a")
        .timeout(Duration::from_millis(50))
        .acquire()
        .await
        .expect_err("held by another");
    assert_eq!(
        (error.code(), error.retry(), error.about()),
        (Code::OperationTimeout, Retry::Safe, "lock.acquire")
    );
    assert!(fake.world().parked.is_empty());

    // Dropped while it waits.
    let waiting = tokio::spawn({
        let lock = client.lock("a");
        async move { lock.acquire().await }
    });
    parked(&fake).await;
    waiting.abort();
    soon(async {
        while !fake.world().parked.is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;

    // The timeout may have asked for the holders, to name them.
    let mut writes = methods(&calls);
    writes.retain(|method| method != "holders");
    assert_eq!(writes, ["acquire"; 3], "nothing was granted, so nothing is released");
}

#[tokio::test]
async fn a_grant_that_overtakes_its_withdrawal_is_released() {
    let (fake, client, calls) = start(lock(false)).await;
    let waiting = tokio::spawn({
        let lock = client.lock("a");
        async move { lock.acquire().await.map(drop) }
    });
    let seq = parked(&fake).await;
    // It is granted and given up at the same time. Whatever comes first, it is not held in the end.
    {
        let mut world = fake.world();
        world.complete(seq, granted().expect("an answer"));
        waiting.abort();
    }
    played(&calls, 2).await;
    assert_eq!(methods(&calls), ["acquire", "release"]);
}

struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

async fn client_with_manual_clock() -> (Fake, Client, Arc<ManualClock>) {
    let fake = Fake::default();
    fake.world().recipe = Some(recorded(&Calls::default(), lock(true)));
    let address = fake.start().await;
    let clock = Arc::new(ManualClock(AtomicU64::new(1_000_000)));
    let client = Client::builder()
        .clock(clock.clone())
        .connect(&address.to_string())
        .await
        .expect("it answers");
    (fake, client, clock)
}

#[tokio::test]
async fn a_guard_is_lost_by_its_own_clock() {
    let (_fake, client, clock) = client_with_manual_clock().await;
    let guard = client.lock("a").acquire().await.expect("granted");
    clock.0.fetch_add(9_999, Ordering::AcqRel);
    assert!(!guard.is_lost() && guard.time_left() == Duration::from_millis(1));
    clock.0.fetch_add(1, Ordering::AcqRel);
    // No event arrived and no task ran: the clock alone shows it.
    assert_eq!((guard.loss(), guard.time_left()), (Some(Loss::Session), Duration::ZERO));
    assert_eq!(soon(guard.lost()).await, Loss::Session);
    assert_eq!(guard.release().await.expect_err("lost").code(), Code::NotOwner);
}

#[tokio::test]
async fn a_guard_of_an_earlier_session_is_lost() {
    let (fake, client, _) = start(lock(true)).await;
    let guard = client.lock("a").acquire().await.expect("granted");
    fake.world().refuse = Some(Code::SessionExpired);
    fake.cut();
    assert_eq!(soon(guard.lost()).await, Loss::Session);
    fake.world().refuse = None;
    client.reopen().await.expect("a new session");
    assert!(guard.is_lost());
    assert!(!client.lock("a").acquire().await.expect("granted").is_lost());
}

#[tokio::test]
async fn an_observer_continues_while_its_client_stays_lost() {
    let (fake, client, _) = start(|_, _| answer(json!({"holders": []}))).await;
    let folder = "/quorate/recipes/lock/k/a";
    let mut holders = client.lock("a").observe();
    soon(holders.next()).await.expect("the stream continues").expect("the first state");

    client.create("/mine", "").ephemeral().await.expect("created");
    let mut states = client.states();
    fake.world().refuse = Some(Code::SessionExpired);
    fake.cut();
    while soon(states.next()).await != Some(State::Lost) {}
    fake.world().refuse = None;

    fake.world().nodes.insert(format!("{folder}/h1"), Default::default());
    fake.change(&format!("{folder}/h1"), "granted");
    soon(holders.next()).await.expect("the stream continues").expect("the state is read again");
    assert_eq!(client.get("/mine").await.expect_err("it stays lost").code(), Code::SessionExpired);
}

/// A program may keep its lost guards for a while.
#[tokio::test]
async fn a_lost_guard_holds_up_nothing_of_a_later_session() {
    let (fake, client, calls) = start(|method, _| group(method)).await;
    let member = client.group("workers").member("w1");
    let (lost, _) = member.join().await.expect("joined");
    fake.world().refuse = Some(Code::SessionExpired);
    fake.cut();
    assert_eq!(soon(lost.lost()).await, Loss::Session);
    fake.world().refuse = None;
    client.reopen().await.expect("a new session");
    member.join().await.expect("joined").0.release().await.expect("released");
    assert_eq!(methods(&calls), ["join", "join", "leave"]);
}

/// A clock that stands still for one thread until the client has another session.
struct BlockingClock {
    now: AtomicU64,
    asleep: Mutex<Option<(ThreadId, Fake, Client)>>,
}

impl Clock for BlockingClock {
    fn now_ms(&self) -> u64 {
        let asleep = self
            .asleep
            .lock()
            .expect("whole")
            .take_if(|(thread, ..)| *thread == thread::current().id());
        if let Some((_, fake, client)) = asleep {
            let before = client.session_id();
            let late = Instant::now() + SOON;
            self.now.fetch_add(20_000, Ordering::AcqRel);
            fake.cut();
            while client.session_id().is_none_or(|now| Some(now) == before) {
                assert!(Instant::now() < late, "no other session came");
                thread::yield_now();
            }
        }
        self.now.load(Ordering::Acquire)
    }
}

/// Otherwise its guard would be lost from the start, and the new session would keep what it got.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_is_acquired_by_another_session_than_the_guards() {
    let fake = Fake::default();
    let calls = Calls::default();
    fake.world().recipe = Some(recorded(&calls, lock(true)));
    let address = fake.start().await.to_string();
    let clock = Arc::new(BlockingClock { now: AtomicU64::new(1), asleep: Mutex::default() });
    let client = Client::builder()
        .clock(clock.clone())
        .reopen()
        .connect(&address)
        .await
        .expect("it answers");

    *clock.asleep.lock().expect("whole") = Some((thread::current().id(), fake, client.clone()));
    // For a lease, the clock is read after the session is chosen and before the call is sent.
    let error = client
        .semaphore("a")
        .try_lease(Duration::from_secs(60))
        .await
        .expect_err("the session is over");
    assert_eq!(error.code(), Code::SessionExpired);
    assert!(methods(&calls).is_empty());
    assert!(!client.lock("a").acquire().await.expect("granted").is_lost());
}

#[tokio::test]
async fn a_revoked_grant_is_reported_with_its_reason() {
    let (fake, client, calls) = start(lock(true)).await;
    let guard: Guard = client.lock("a").acquire().await.expect("granted");
    let other = client.lock("a").shared().acquire().await.expect("granted");
    let notice = json!({
        "lost": "lock",
        "key": "a",
        "holder": guard.holder(),
        "token": 7,
        "reason": "repair",
    });
    fake.world().notify("elsewhere", &notice.to_string());
    fake.world().notify("lock", &notice.to_string());
    assert_eq!(soon(guard.lost()).await, Loss::Taken("repair".into()));
    assert!(guard.is_lost() && !other.is_lost(), "one token, two holders");
    drop(guard);
    other.release().await.expect("released");
    assert_eq!(methods(&calls), ["acquire", "acquire", "release"], "what is lost is not released");
}

/// The guard is lost as a whole, but the cluster has revoked only one of its keys.
#[tokio::test]
async fn the_remaining_keys_of_a_broken_lock_are_released() {
    let (fake, client, calls) = start(|method, _| match method {
        "acquire" => {
            answer(json!({"token": 7, "mode": "exclusive", "paths": ["k/a/h1.x", "k/b/h1.x"]}))
        }
        _ => answer(json!({"released": 1})),
    })
    .await;
    let guard = client.lock_all(["a", "b"]).acquire().await.expect("granted");
    let notice = json!({
        "lost": "lock",
        "key": "a",
        "holder": guard.holder(),
        "token": 7,
        "reason": "repair",
    });
    fake.world().notify("lock", &notice.to_string());
    assert_eq!(soon(guard.lost()).await, Loss::Taken("repair".into()));
    assert_eq!(guard.release().await.expect_err("it was lost").code(), Code::NotOwner);
    played(&calls, 2).await;
    assert_eq!(methods(&calls), ["acquire", "release"], "of the other key");
}

#[tokio::test]
async fn observers_get_the_current_state_and_then_each_change() {
    let leader = json!({"token": 5, "ordinal": 1, "session": 9, "holder": "one"});
    let reported = leader.clone();
    let (fake, client, _) = start(move |method, _| match method {
        "leader" => answer(json!({"leader": reported})),
        _ => answer(json!({"members": [{"id": "w1", "present": true, "session": 3, "token": 4}]})),
    })
    .await;
    let mut states = client.election("web").observe();
    let state = soon(states.next()).await.expect("the stream continues").expect("good");
    assert_eq!(
        state.leader.map(|leader| (leader.holder, leader.token)),
        Some(("one".into(), Zxid(5)))
    );
    fake.world()
        .emit("/quorate/recipes/election/events/web", r#"{"event":"vacant","reason":"resigned"}"#);
    fake.world().emit(
        "/quorate/recipes/election/events/web",
        &json!({"event": "elected", "leader": leader}).to_string(),
    );
    let vacant = soon(states.next()).await.expect("the stream continues").expect("good");
    assert_eq!((vacant.leader, vacant.reason), (None, Some(json!("resigned"))));
    let elected = soon(states.next()).await.expect("the stream continues").expect("good");
    assert_eq!(elected.leader.map(|leader| leader.ordinal), Some(1));

    let mut changes = client.group("workers").observe();
    match soon(changes.next()).await.expect("the stream continues").expect("good") {
        Change::Members(members) => assert_eq!((members.len(), members[0].id.as_str()), (1, "w1")),
        other => panic!("{other:?}"),
    }
    let left = r#"{"event":"left","id":"w1","token":4,"reason":"its session has ended"}"#;
    fake.world().emit("/quorate/recipes/group/events/workers", left);
    match soon(changes.next()).await.expect("the stream continues").expect("good") {
        Change::Left(member, reason) => {
            assert_eq!(
                (member.id.as_str(), member.present, reason),
                ("w1", false, json!("its session has ended"))
            );
        }
        other => panic!("{other:?}"),
    }
}

/// The new member's name sorts into a page that was read before it joined.
#[tokio::test]
async fn a_member_that_joins_while_a_long_list_is_read_is_reported() {
    let (fake, client, calls) = start(|_, args| match &args["after"] {
        Value::Null => answer(json!({"members": [{"id": "b", "token": 1}], "next": "mb"})),
        _ => answer(json!({"members": [{"id": "c", "token": 2}]})),
    })
    .await;
    let mut changes = client.group("workers").observe();
    let reading = tokio::spawn(async move { (changes.next().await, changes) });
    played(&calls, 1).await;
    fake.world()
        .emit("/quorate/recipes/group/events/workers", r#"{"event":"joined","id":"a","token":3}"#);

    let (first, mut changes) = soon(reading).await.expect("no panic");
    match first.expect("the stream continues").expect("good") {
        Change::Members(members) => {
            assert_eq!(
                members.iter().map(|member| member.id.as_str()).collect::<Vec<_>>(),
                ["b", "c"]
            )
        }
        other => panic!("{other:?}"),
    }

    match soon(changes.next()).await.expect("the stream continues").expect("good") {
        Change::Joined(member) => assert_eq!(member.id, "a"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn jobs_that_are_dropped_go_back() {
    let item = json!({"id": "1-0", "token": 3, "data": "x", "priority": 0, "attempts": 2});
    let (_fake, client, calls) = start(move |method, _| match method {
        "take" => answer(json!({"items": [item]})),
        "ack" => answer(json!({"acked": 1})),
        _ => answer(json!({"dead": false})),
    })
    .await;
    let queue = client.queue("jobs").visibility(Duration::from_secs(60));
    let job = queue.take().await.expect("taken");
    assert_eq!(
        (job.id(), job.token(), job.data(), job.attempts()),
        ("1-0", Zxid(3), &json!("x"), 2)
    );

    job.ack().await.expect("acknowledged");
    assert!(
        !queue
            .take()
            .await
            .expect("taken")
            .nack("no luck", Duration::from_secs(5))
            .await
            .expect("released")
    );

    drop(queue.take().await.expect("taken"));
    played(&calls, 6).await;
    let seen: Vec<(String, Value)> = calls
        .lock()
        .expect("whole")
        .iter()
        .filter(|(method, _)| method != "take")
        .cloned()
        .collect();
    let expected: [(String, Value); 3] = [
        ("ack".into(), json!({"key": "jobs", "id": "1-0", "token": 3})),
        (
            "nack".into(),
            json!({"key": "jobs", "id": "1-0", "token": 3, "reason": "no luck", "delay-ms": 5000}),
        ),
        ("nack".into(), json!({"key": "jobs", "id": "1-0", "token": 3, "reason": "dropped"})),
    ];
    assert_eq!(seen, expected);
}

#[tokio::test]
async fn invalid_requests_are_refused_before_they_are_sent() {
    let (fake, client, calls) = start(lock(true)).await;
    let before = fake.world().requests;
    let bad = |error: quorate_client::Error| {
        assert_eq!((error.code(), error.retry()), (Code::BadArguments, Retry::Never), "{error}");
    };
    bad(client.lock("a/b").acquire().await.expect_err("a path"));
    bad(client.lock_all(["a", "a"]).acquire().await.expect_err("twice"));
    bad(client.lock_all((0..17).map(|key| key.to_string())).acquire().await.expect_err("too many"));
    bad(client.lock("a").meta("m".repeat(5000)).acquire().await.expect_err("too large"));
    bad(client.semaphore("a").permits(0).acquire().await.expect_err("none"));
    bad(client.election("a").id("a b").campaign().await.expect_err("no id"));
    bad(client.election("a").priority(1000).campaign().await.expect_err("too high"));
    bad(client.barrier("a").wait(0).await.expect_err("zero parties"));
    bad(client.queue("a").put(Item::new(Value::Null)).await.expect_err("nothing"));
    bad(client.queue("a").put_all([]).await.expect_err("nothing"));
    bad(client.queue("a").take_batch(25).await.expect_err("too many"));
    bad(client.group("g").member("").join().await.expect_err("no id"));
    bad(client.bucket("b", 0, 1, Duration::from_secs(1)).take(1).await.expect_err("holds nothing"));
    assert_eq!((fake.world().requests, methods(&calls).len()), (before, 0));

    let counter: Counter = client.counter("n");
    fake.world().recipe = Some(recorded(&calls, |_, _| answer(json!("nonsense"))));
    assert_eq!(counter.add(1).await.expect_err("no sum").code(), Code::MarshallingError);
    fake.world().recipe = Some(recorded(&calls, |_, _| refusal(Code::LimitExceeded)));
    let error = counter.add(1).await.expect_err("refused");
    assert_eq!(
        (error.code(), error.about(), error.detail()),
        (Code::LimitExceeded, "counter.add", "set by the test")
    );
}
