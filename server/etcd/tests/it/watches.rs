//! Watches, with a test for each of etcd's past bugs in them.

use std::{collections::BTreeMap, time::Duration};

use prost::Message;
use quorate_etcd_proto::etcdserverpb::{watch_request::RequestUnion, *};
use quorate_seam::{Random, sim::SimRandom};

use crate::client::{Node, OpenCall, PATIENCE, bytes};

fn watch(key: &str, end: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: bytes(key),
        range_end: bytes(end),
        start_revision,
        ..Default::default()
    }
}

fn revisions(response: &WatchResponse) -> Vec<i64> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect()
}

impl OpenCall {
    fn request(&self, request: RequestUnion) {
        self.send(&WatchRequest { request_union: Some(request) });
    }

    fn request_progress(&self) {
        self.request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    async fn response(&mut self) -> WatchResponse {
        self.next().await.unwrap()
    }

    async fn create(&mut self, request: WatchCreateRequest) -> WatchResponse {
        self.request(RequestUnion::CreateRequest(request));
        let response = self.response().await;
        assert!(response.created);
        response
    }
}

async fn start() -> (Node, OpenCall) {
    let node = Node::start().await;
    let stream = node.open("etcdserverpb.Watch/Watch", &[]).await;
    (node, stream)
}

#[tokio::test(start_paused = true)]
async fn a_refusal_leaves_the_stream_open_and_ids_skip_the_chosen_ones() {
    let (node, mut stream) = start().await;
    let chosen = WatchCreateRequest { watch_id: 1, ..watch("a", "", 0) };
    assert_eq!(stream.create(chosen.clone()).await.watch_id, 1);
    for refused in [chosen, watch("b", "a", 0), watch("a", "", -1)] {
        let response = stream.create(refused).await;
        assert!(response.canceled && response.watch_id == -1);
    }
    assert_eq!(stream.create(watch("b", "", 0)).await.watch_id, 0);
    assert_eq!(stream.create(watch("c", "", 0)).await.watch_id, 2);

    for watch_id in [7, 1] {
        stream.request(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }
    assert_eq!(stream.response().await.watch_id, 1);
    stream.close();
    node.put("a", "1").await;
    node.put("c", "1").await;
    assert_eq!(revisions(&stream.response().await), [3]);

    assert_eq!(node.service.watches().open, 2);
    drop(stream);
    tokio::time::sleep(PATIENCE).await;
    assert_eq!(node.service.watches().open, 0);
    assert!(!node.backend.is_observed());
}

/// etcd's issues 15220 and 17529.
#[tokio::test(start_paused = true)]
async fn progress_waits_for_a_lagging_watch_which_starves_no_other() {
    let (node, mut stream) = start().await;
    for _ in 0..100 {
        node.backend.put("large", &"v".repeat(100_000));
    }
    stream.create(watch("small", "", 0)).await;
    stream.create(watch("large", "", 1)).await;
    let last = node.put("small", "1").await;
    stream.request_progress();

    let mut seen = Vec::new();
    let progress = loop {
        let response = stream.response().await;
        if response.watch_id == -1 {
            break response.header.unwrap().revision;
        }
        assert!(response.encoded_len() < 1_200_000);
        seen.extend(revisions(&response));
    };
    assert_eq!(progress, last);
    assert!(seen.iter().position(|revision| *revision == last).unwrap() < 50);
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter(2..=last));
}

/// etcd's issues 15271 and 20221: a client comes from a node that was further ahead.
#[tokio::test(start_paused = true)]
async fn a_watch_from_the_future_reports_nothing_older() {
    let (node, mut stream) = start().await;
    stream.create(WatchCreateRequest { progress_notify: true, ..watch("a", "", 4) }).await;
    stream.request_progress();
    node.put("a", "2").await;
    node.put("a", "3").await;
    assert!(stream.next_within::<()>(Duration::from_secs(20)).await.is_none());

    node.put("a", "4").await;
    assert_eq!(revisions(&stream.response().await), [4]);
    let progress = stream.response().await;
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, 4));
}

/// etcd's issues 18089 and 19179.
#[tokio::test(start_paused = true)]
async fn a_deletion_at_the_boundary_is_sent_and_an_older_start_is_cancelled() {
    let (node, mut stream) = start().await;
    node.put("a", "1").await;
    let boundary = node.delete("a", "").await;
    node.compact(boundary).await;

    stream.create(watch("a", "", boundary)).await;
    assert_eq!(stream.response().await.events[0].r#type, 1);
    stream.create(watch("a", "", boundary - 1)).await;
    let response = stream.response().await;
    assert!(response.canceled && response.compact_revision == boundary);
}

#[tokio::test(start_paused = true)]
async fn an_idle_watch_survives_compaction_and_gets_notifications() {
    let (node, mut stream) = start().await;
    stream.create(WatchCreateRequest { progress_notify: true, ..watch("idle", "", 0) }).await;
    node.put("other", "1").await;
    let boundary = node.put("other", "2").await;
    node.compact(boundary).await;

    let notification: WatchResponse =
        stream.next_within(Duration::from_secs(6)).await.unwrap().unwrap();
    assert_eq!((notification.watch_id, notification.header.unwrap().revision), (0, boundary));
    let revision = node.put("idle", "1").await;
    assert_eq!(revisions(&stream.response().await), [revision]);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stops_reading_is_cancelled_by_compaction_and_never_skips() {
    let (node, mut stream) = start().await;
    stream.create(watch("a", "", 0)).await;
    let mut last = 0;
    for _ in 0..100 {
        last = node.put("a", &"v".repeat(100_000)).await;
    }
    assert_eq!(node.service.watches().lagging, 1);
    node.compact(last).await;

    let mut seen = Vec::new();
    let end = loop {
        let response = stream.response().await;
        if response.canceled {
            break response;
        }
        seen.extend(revisions(&response));
    };
    assert_eq!(end.compact_revision, last);
    assert!(seen.len() < 30, "{} events of 100 kB were queued", seen.len());
    assert_eq!(seen, Vec::from_iter(2..2 + seen.len() as i64));
}

#[tokio::test(start_paused = true)]
async fn a_revision_is_split_only_into_requested_fragments() {
    let (node, mut stream) = start().await;
    for number in 0..5_000 {
        node.backend.put(&format!("k{number}"), &"v".repeat(700));
    }
    let revision = node.delete("k", "l").await;
    let whole = WatchCreateRequest { prev_kv: true, ..watch("k", "l", revision) };

    stream.create(whole.clone()).await;
    assert_eq!(stream.response().await.events.len(), 5_000);

    stream.create(WatchCreateRequest { fragment: true, ..whole }).await;
    let mut events = 0;
    for continues in [true, true, false] {
        let response = stream.response().await;
        assert!(response.fragment == continues && response.encoded_len() < 2 << 20);
        events += response.events.len();
    }
    assert_eq!(events, 5_000);
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_when_its_permission_is_revoked() {
    let (node, mut stream) = start().await;
    stream.create(watch("a", "", 0)).await;
    node.backend.revoke_rights();
    node.backend.put("a", "secret");

    let response = stream.response().await;
    assert!(response.canceled && response.events.is_empty());
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert_eq!(response.cancel_reason, reason);
}

/// Watches begin at any time, also while the hub is in the middle of a large batch.
#[tokio::test(start_paused = true)]
async fn random_watches_get_exactly_their_changes_before_any_progress() {
    const KEYS: [&str; 7] = ["\0", "/a", "/a-b", "/a/", "/a/b", "/a0", "/b"];
    for seed in 0..8 {
        let random = SimRandom::new(seed);
        let below = |limit: usize| random.next_u64() as usize % limit;
        let (node, mut stream) = start().await;

        let mut history = Vec::new();
        let mut watches = Vec::new();
        for _ in 0..30 {
            for _ in 0..[0, 1, 3, 20, 1_100][below(5)] {
                let key = KEYS[below(KEYS.len())];
                history.push((node.backend.put(key, "v"), key));
            }
            let key = KEYS[below(KEYS.len())];
            let ends: Vec<_> =
                KEYS.into_iter().filter(|end| *end > key).chain(["", "\0"]).collect();
            let end = ends[below(ends.len())];
            let start = (history.len() + 5).saturating_sub(below(10)).max(1) as i64;
            watches.push((key, end, start));
            stream.request(RequestUnion::CreateRequest(watch(key, end, start)));
            stream.request_progress();
            for _ in 0..below(6) {
                tokio::task::yield_now().await;
            }
        }
        for _ in 0..5 {
            history.push((node.backend.put("/b", "v"), "/b"));
        }
        stream.request_progress();

        let expected = |id: i64, last: i64| -> Vec<i64> {
            let (key, end, start) = watches[id as usize];
            let is_inside = |changed: &str| match end {
                "" => changed == key,
                _ => changed >= key && (end == "\0" || changed < end),
            };
            let changes = history.iter().filter(|(at, _)| (start..=last).contains(at));
            changes.filter(|(_, changed)| is_inside(changed)).map(|(at, _)| *at).collect()
        };
        let mut seen: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        let mut progress = 0;
        while let Some(response) = stream.next_within::<WatchResponse>(PATIENCE).await {
            let response = response.unwrap();
            if response.watch_id >= 0 {
                seen.entry(response.watch_id).or_default().extend(revisions(&response));
                continue;
            }
            progress = response.header.unwrap().revision;
            for (id, revisions) in &seen {
                assert!(*revisions == expected(*id, progress), "seed {seed}, watch {id}");
            }
        }
        assert_eq!(progress, history.len() as i64 + 1, "seed {seed}");
        assert_eq!(seen.len(), watches.len());
    }
}
