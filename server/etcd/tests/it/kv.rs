//! Lists of any size, and the answers of transactions.

use std::time::Duration;

use quorate_etcd_proto::etcdserverpb::{request_op::Request, response_op::Response, *};

use crate::client::{Node, PATIENCE, bytes, range};

async fn node_with_keys(count: usize, value_bytes: usize) -> Node {
    let node = Node::start().await;
    for number in 0..count {
        node.backend.put(&format!("k{number:05}"), &"v".repeat(value_bytes));
    }
    node
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

#[tokio::test(start_paused = true)]
async fn a_large_list_shows_one_view_and_delays_no_other_call() {
    let node = node_with_keys(9_000, 500).await;
    let mut list = node.send("etcdserverpb.KV/Range", &range("k", "l")).await;
    tokio::time::sleep(PATIENCE).await;

    let revision = node.delete("k", "l").await;
    node.compact(revision).await;

    let answer: RangeResponse = list.next().await.unwrap();
    assert_eq!(answer.header.unwrap().revision, revision - 1);
    assert_eq!(answer.count, 9_000);
    let expected = (0..9_000).map(|number| bytes(&format!("k{number:05}")));
    assert!(answer.kvs.iter().map(|kv| kv.key.clone()).eq(expected));
    assert_eq!(list.end().await.0, 0);
}

#[tokio::test(start_paused = true)]
async fn a_list_that_is_not_read_is_given_up() {
    let node = node_with_keys(100, 100_000).await;
    let mut list = node.send("etcdserverpb.KV/Range", &range("k", "l")).await;
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(list.end().await.0, 4);
}

#[tokio::test(start_paused = true)]
async fn the_parts_of_a_streamed_range_add_up_to_the_range() {
    let node = node_with_keys(400, 10_000).await;
    let request = RangeRequest { limit: 350, ..range("k", "l") };
    let whole: RangeResponse = node.call("etcdserverpb.KV/Range", &request).await.unwrap();

    let mut call = node.send("etcdserverpb.KV/RangeStream", &request).await;
    let mut parts = Vec::new();
    while let Ok(part) = call.next::<RangeStreamResponse>().await {
        parts.push(part.range_response.unwrap());
    }
    assert_eq!(parts.len(), 4);
    assert!(parts[..3].iter().all(|part| part.header.is_none() && part.count == 0));
    let kvs = parts.iter().flat_map(|part| part.kvs.clone()).collect();
    assert!(RangeResponse { kvs, ..parts.pop().unwrap() } == whole);

    let filtered = RangeRequest { min_mod_revision: 1, ..request };
    assert_eq!(node.send("etcdserverpb.KV/RangeStream", &filtered).await.end().await.0, 12);
}

#[tokio::test(start_paused = true)]
async fn nested_transactions_have_the_right_lengths_around_large_lists() {
    let node = node_with_keys(5_000, 100).await;
    let delete = DeleteRangeRequest { key: bytes("k"), range_end: bytes("l"), prev_kv: true };
    let read = operation(Request::RequestRange(range("k", "l")));
    let inner = vec![read.clone(), operation(Request::RequestDeleteRange(delete))];
    let inner = Request::RequestTxn(TxnRequest { success: inner, ..Default::default() });
    let request = TxnRequest { success: vec![operation(inner), read], ..Default::default() };

    let answer: TxnResponse = node.call("etcdserverpb.KV/Txn", &request).await.unwrap();
    let responses = |txn: TxnResponse| -> Vec<Response> {
        txn.responses.into_iter().map(|operation| operation.response.unwrap()).collect()
    };
    let [Response::ResponseTxn(inner), Response::ResponseRange(after)] = &responses(answer)[..]
    else {
        panic!("the responses don't match the operations");
    };
    let [Response::ResponseRange(before), Response::ResponseDeleteRange(deleted)] =
        &responses(inner.clone())[..]
    else {
        panic!("the inner responses don't match the operations");
    };
    assert_eq!(before.kvs.len(), 5_000);
    assert!(before.kvs == deleted.prev_kvs);
    assert_eq!(after.count, 0);
    assert_eq!(after.header, Some(ResponseHeader { revision: 5_002, ..Default::default() }));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_may_have_exactly_128_operations() {
    let node = Node::start().await;
    let txn = async |count: usize| {
        let success = vec![operation(Request::RequestRange(range("a", ""))); count];
        let request = TxnRequest { success, ..Default::default() };
        node.call::<TxnResponse>("etcdserverpb.KV/Txn", &request).await
    };

    assert_eq!(txn(128).await.unwrap().responses.len(), 128);
    let refusal = (3, "etcdserver: too many operations in txn request".to_owned());
    assert_eq!(txn(129).await.unwrap_err(), refusal);
    assert_eq!(txn(200_000).await.unwrap_err(), refusal);
}

/// etcd's issue 20418.
#[tokio::test(start_paused = true)]
async fn a_node_without_a_leader_answers_only_serializable_reads() {
    let node = node_with_keys(1, 1).await;
    node.backend.lose_leader();

    assert_eq!(node.range("k", "l").await.unwrap_err().0, 14);
    let success = vec![operation(Request::RequestRange(range("k", "l")))];
    let txn = TxnRequest { success, ..Default::default() };
    assert_eq!(node.call::<TxnResponse>("etcdserverpb.KV/Txn", &txn).await.unwrap_err().0, 14);

    let stale = RangeRequest { serializable: true, ..range("k", "l") };
    assert_eq!(node.call::<RangeResponse>("etcdserverpb.KV/Range", &stale).await.unwrap().count, 1);
}
