//! Keys while the disks of a majority are nearly full.
//!
//! Not here: the quota of the key space, and real file systems (both in server/tests).

use quorate_etcd_proto::etcdserverpb::{request_op::Request, *};
use quorate_keys::KeyRange;
use quorate_sim::keys::{
    client::{Connection, Failure},
    requests,
};

use super::{compact, count, delete, grant, keep_alive, put, start, until};

/// A disk of this size has room for the log, but less than `disk.low_bytes`.
const SMALL_DISK_BYTES: u64 = 64 << 20;

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

async fn alarms(node: &mut Connection) -> Vec<AlarmType> {
    let request = AlarmRequest::default();
    let answer: AlarmResponse = node.call("Maintenance/Alarm", &request).await.unwrap();
    answer.alarms.iter().map(AlarmMember::alarm).collect()
}

/// Sends Kubernetes' transaction for a key that was last written at this revision.
async fn swap(node: &mut Connection, revision: i64, change: Request) -> Result<bool, Failure> {
    let request = requests::compare_and_swap("swapped".into(), revision, change);
    Ok(node.call::<TxnResponse>("KV/Txn", &request).await?.succeeded)
}

#[tokio::test(start_paused = true)]
async fn full_disks_refuse_only_what_needs_space_and_the_alarm_ends_by_itself() {
    let (cluster, leader, mut follower) = start(4).await;
    let mut nodes = Vec::new();
    for at in 0..3 {
        nodes.push(Connection::open(&cluster, "c1", at).await.unwrap());
    }
    for (id, ttl, key) in [(1, 600, "revoked"), (2, 10, "expired")] {
        grant(&mut nodes[leader], id, ttl).await.unwrap();
        put(&mut nodes[leader], key, id).await.unwrap();
    }
    put(&mut nodes[leader], "deleted", 0).await.unwrap();
    let swapped = put(&mut nodes[leader], "swapped", 0).await.unwrap();

    // The leader's own disk has room.
    let full = [1, 2].map(|step| cluster.disk((leader + step) % 3));
    full.iter().for_each(|disk| disk.set_capacity(SMALL_DISK_BYTES));
    for node in &mut nodes {
        until("the alarm begins", async || alarms(node).await == [AlarmType::Nospace]).await;
        let refusal = put(node, "new", 0).await.unwrap_err();
        assert_eq!(refusal, Failure::Refused(NO_SPACE.into()));
        assert_eq!(grant(node, 3, 10).await, Err(refusal.clone()));
        let update = Request::RequestPut(requests::put("swapped", "new", 0));
        assert_eq!(swap(node, swapped, update).await, Err(refusal));
        assert_eq!(count(node, "").await, 4);
    }

    // This follower has never written, so it also has to open its writer.
    delete(&mut follower, "deleted").await;
    let removal = Request::RequestDeleteRange(requests::delete(KeyRange::single("swapped")));
    assert_eq!(swap(&mut follower, swapped, removal).await, Ok(true));
    compact(&mut follower, swapped + 2).await;

    // The renewal of a long lease is a log entry, and so is an expiry.
    assert_eq!(keep_alive(&mut follower, 1).await, 600);
    let revoke = LeaseRevokeRequest { id: 1 };
    follower.call::<LeaseRevokeResponse>("Lease/LeaseRevoke", &revoke).await.unwrap();
    until("the other lease ends", async || count(&mut follower, "").await == 0).await;
    assert_eq!(alarms(&mut follower).await, [AlarmType::Nospace]);

    full[0].set_capacity(u64::MAX);
    for node in &mut nodes {
        until("the alarm ends", async || alarms(node).await.is_empty()).await;
        put(node, "new", 0).await.unwrap();
    }
    grant(&mut follower, 3, 10).await.unwrap();
}
