//! Keep-alives and the time to live.

use quorate_etcd_proto::etcdserverpb::*;

use crate::client::{Node, bytes};

#[tokio::test(start_paused = true)]
async fn keep_alives_wait_together_and_are_answered_after_the_half_close() {
    let node = Node::start().await;
    node.grant(7).await;

    let started = tokio::time::Instant::now();
    let mut stream = node.open("etcdserverpb.Lease/LeaseKeepAlive", &[]).await;
    for id in 0..100 {
        stream.send(&LeaseKeepAliveRequest { id });
    }
    stream.close();
    for id in 0..100 {
        let answer: LeaseKeepAliveResponse = stream.next().await.unwrap();
        assert_eq!((answer.id, answer.ttl), (id, if id == 7 { 30 } else { 0 }));
    }
    assert_eq!(stream.end().await.0, 0);
    assert!(started.elapsed() < 2 * crate::backend::CONFIRMATION, "the clock is paused");
}

#[tokio::test(start_paused = true)]
async fn a_lease_lists_its_keys_until_it_ends() {
    let node = Node::start().await;
    node.grant(7).await;
    let put = PutRequest { key: bytes("a"), lease: 7, ..Default::default() };
    node.call::<PutResponse>("etcdserverpb.KV/Put", &put).await.unwrap();
    let ask = async || -> LeaseTimeToLiveResponse {
        let request = LeaseTimeToLiveRequest { id: 7, keys: true };
        node.call("etcdserverpb.Lease/LeaseTimeToLive", &request).await.unwrap()
    };

    let answer = ask().await;
    assert_eq!((answer.granted_ttl, answer.keys), (30, vec![bytes("a")]));
    node.revoke(7).await;
    assert_eq!(ask().await.ttl, -1);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_keep_alives_is_answered() {
    let node = Node::start().await;
    let mut stream = node.open("etcdserverpb.Lease/LeaseKeepAlive", &[]).await;
    for id in 0..50_000 {
        stream.send(&LeaseKeepAliveRequest { id });
    }

    for id in 0..50_000 {
        assert_eq!(stream.next::<LeaseKeepAliveResponse>().await.unwrap().id, id);
    }
}
