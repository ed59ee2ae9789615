//! The services Lock and Election.

use quorate_etcd::Backend;
use quorate_etcd_proto::{
    etcdserverpb::{PutRequest, PutResponse},
    v3electionpb::*,
    v3lockpb::*,
};

use crate::client::{Node, OpenCall, PATIENCE, bytes};

/// Asks for the lock with a new lease, and waits until the request is queued.
async fn lock(node: &Node, lease: i64) -> OpenCall {
    node.grant(lease).await;
    let call = node.send("v3lockpb.Lock/Lock", &LockRequest { name: bytes("l"), lease }).await;
    tokio::time::sleep(PATIENCE).await;
    call
}

#[tokio::test(start_paused = true)]
async fn waiters_get_the_lock_in_order_unless_they_have_left() {
    let node = Node::start().await;
    let key = lock(&node, 0xf1).await.next::<LockResponse>().await.unwrap().key;
    assert_eq!(key, "l/f1");
    let cancelled = lock(&node, 4).await;
    let mut expired = lock(&node, 3).await;
    let mut second = lock(&node, 2).await;
    let mut third = lock(&node, 1).await;

    drop(cancelled);
    node.revoke(3).await;
    assert_eq!(expired.end().await, (2, "mutex: session is expired".into()));
    assert!(second.is_silent().await);
    assert_eq!(node.range("l/", "l0").await.unwrap().count, 3);

    node.call::<UnlockResponse>("v3lockpb.Lock/Unlock", &UnlockRequest { key }).await.unwrap();
    assert_eq!(second.next::<LockResponse>().await.unwrap().key, "l/2");
    assert!(third.is_silent().await);
    node.revoke(2).await;
    assert_eq!(third.next::<LockResponse>().await.unwrap().key, "l/1");
}

#[tokio::test(start_paused = true)]
async fn an_observer_sees_each_leader_and_each_value() {
    let node = Node::start().await;
    let name = LeaderRequest { name: bytes("e") };
    let leader = node.call::<LeaderResponse>("v3electionpb.Election/Leader", &name).await;
    assert_eq!(leader.unwrap_err(), (2, "election: no leader".into()));
    let mut observer = node.send("v3electionpb.Election/Observe", &name).await;

    let campaign = async |lease: i64, value: &str| {
        node.grant(lease).await;
        let request = CampaignRequest { name: bytes("e"), lease, value: bytes(value) };
        node.send("v3electionpb.Election/Campaign", &request).await
    };
    let leader = campaign(2, "first").await.next::<CampaignResponse>().await.unwrap().leader;
    let mut second = campaign(1, "second").await;
    assert!(second.is_silent().await);

    let proclaim = ProclaimRequest { leader: leader.clone(), value: bytes("changed") };
    let proclaim = async || node.call::<()>("v3electionpb.Election/Proclaim", &proclaim).await;
    proclaim().await.unwrap();
    node.call::<()>("v3electionpb.Election/Resign", &ResignRequest { leader }).await.unwrap();
    second.next::<CampaignResponse>().await.unwrap();
    assert_eq!(proclaim().await.unwrap_err(), (2, "election: not leader".into()));

    for value in ["first", "changed", "second"] {
        assert_eq!(observer.next::<LeaderResponse>().await.unwrap().kv.unwrap().value, value);
    }
    assert!(observer.is_silent().await);
}

#[tokio::test(start_paused = true)]
async fn a_draining_node_answers_open_writes_and_sends_waiters_away_without_their_keys() {
    let node = Node::start().await;
    lock(&node, 1).await.next::<LockResponse>().await.unwrap();
    let mut waiter = lock(&node, 2).await;
    let mut put = node.open("etcdserverpb.KV/Put", &[]).await;
    assert!(put.is_silent().await);

    let service = node.service.clone();
    let drained = tokio::spawn(async move { service.drain().await });
    assert_eq!(waiter.end().await, (14, "etcdserver: server stopped".into()));
    assert!(node.backend.keys().get(b"l/2").is_none());
    assert!(node.backend.keys().get(b"l/1").is_some());

    assert!(put.is_silent().await);
    assert!(!drained.is_finished());
    put.send(&PutRequest { key: bytes("late"), ..Default::default() });
    put.close();
    put.next::<PutResponse>().await.unwrap();
    assert_eq!(put.end().await.0, 0);

    drop((waiter, put));
    tokio::time::timeout(PATIENCE, drained).await.unwrap().unwrap();
}
