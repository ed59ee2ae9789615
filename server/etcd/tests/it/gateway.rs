//! The JSON gateway and the health checks, over HTTP/1.

use http::Request;
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use quorate_etcd_proto::{etcdserverpb::*, from_json, to_json};
use serde_json::{Value, json};

use crate::client::{Node, connect, next_frame};

async fn send(node: &Node, request: Request<String>) -> http::Response<Incoming> {
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(connect(&node.service))).await.unwrap();
    tokio::spawn(connection);
    sender.send_request(request).await.unwrap()
}

async fn fetch(node: &Node, request: Request<String>) -> (u16, Value) {
    let (head, mut body) = send(node, request).await.into_parts();
    let mut text = Vec::new();
    while let Some(frame) = next_frame(&mut body).await {
        text.extend_from_slice(frame.data_ref().unwrap());
    }
    (head.status.as_u16(), serde_json::from_slice(&text).unwrap())
}

fn post(path: &str, body: impl ToString) -> Request<String> {
    Request::post(path).body(body.to_string()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn input_is_lenient_and_output_has_no_default_values() {
    let node = Node::start().await;
    node.put("a", "1").await;

    let put = json!({ "key": "YQ==", "prevKv": true, "lease": 0, "value": null, "other": [1] });
    let header = json!({ "cluster_id": "9", "member_id": "1", "revision": "3", "raft_term": "4" });
    let previous = json!({
        "key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "MQ=="
    });
    let expected = json!({ "header": header, "prev_kv": previous });
    assert_eq!(fetch(&node, post("/v3beta/kv/put", put)).await, (200, expected));

    let (_, members) = fetch(&node, post("/v3/cluster/member/list", "")).await;
    assert_eq!(members["members"][0]["clientURLs"], json!(["http://node:2379"]));
}

#[tokio::test(start_paused = true)]
async fn direct_json_equals_that_of_the_generated_messages() {
    let node = Node::start().await;
    // Each value fills a piece, so that every list ends at the end of one.
    for key in ["a", "b", "c"] {
        node.put(key, &"v".repeat(200_000)).await;
    }
    let reads = json!([
        { "request_range": { "key": "YQ==", "range_end": "AA==", "limit": 2 } },
        { "request_range": { "key": "YQ==", "range_end": "AA==", "keys_only": true } },
        { "request_range": { "key": "eA==" } },
        { "request_txn": {} },
    ]);
    let txn = json!({ "success": [{ "request_txn": { "success": reads } }] }).to_string();

    let request: TxnRequest = from_json(txn.as_bytes()).unwrap();
    let answer: TxnResponse = node.call("etcdserverpb.KV/Txn", &request).await.unwrap();
    let expected = serde_json::from_slice(&to_json(&answer)).unwrap();
    assert!(fetch(&node, post("/v3/kv/txn", txn)).await == (200, expected));
}

#[tokio::test(start_paused = true)]
async fn errors_have_a_code_and_its_status() {
    let node = Node::start().await;
    let nested =
        format!("{}{}", r#"{"success":[{"request_txn":"#.repeat(1_000), "}]}".repeat(1_000));
    for malformed in ["{", "[]", r#"{"success":5}"#, r#"{"compare":[{"key":"!"}]}"#, &nested] {
        let (status, error) = fetch(&node, post("/v3/kv/txn", malformed)).await;
        assert_eq!((status, &error["code"]), (400, &json!(3)), "{malformed}");
    }

    let missing = json!({ "code": 5, "message": "etcdserver: requested lease not found" });
    assert_eq!(fetch(&node, post("/v3/kv/lease/revoke", r#"{"ID":5}"#)).await, (404, missing));
    assert_eq!(fetch(&node, Request::get("/v3/kv/put").body(String::new()).unwrap()).await.0, 405);

    let mut foreign = post("/v3/kv/put", r#"{"key":"YQ=="}"#);
    foreign.headers_mut().insert("origin", "http://example.com".parse().unwrap());
    assert_eq!(fetch(&node, foreign).await.0, 403);
    assert_eq!(node.range("a", "").await.unwrap().count, 0);
}

#[tokio::test(start_paused = true)]
async fn a_watch_sends_a_line_for_each_message_at_once() {
    let node = Node::start().await;
    node.put("a", "1").await;
    let request = post("/v3/watch", json!({ "create_request": { "key": "YQ==" } }));
    let mut body = send(&node, request).await.into_body();
    let mut line = async || -> Value {
        let line = next_frame(&mut body).await.unwrap().into_data().unwrap();
        serde_json::from_slice(line.strip_suffix(b"\n").unwrap()).unwrap()
    };

    assert_eq!(line().await["result"]["created"], true);
    node.delete("a", "").await;
    let deletion = json!([{ "type": "DELETE", "kv": { "key": "YQ==", "mod_revision": "3" } }]);
    assert_eq!(line().await["result"]["events"], deletion);
    node.closing.cancel();
    assert_eq!(line().await["error"]["code"], 14);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_leader_is_not_healthy() {
    let node = Node::start().await;
    let get =
        async |path: &str| fetch(&node, Request::get(path).body(String::new()).unwrap()).await;
    assert_eq!(get("/health").await, (200, json!({ "health": "true", "reason": "" })));

    node.backend.lose_leader();
    assert_eq!(get("/health").await.0, 503);
    assert_eq!(get("/health?serializable=true").await.0, 200);
}
