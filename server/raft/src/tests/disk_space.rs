//! Tests disks without enough space for a snapshot: the node continues, and takes the snapshot when
//! there is space.

use super::*;

fn simulated() -> World {
    World { lanes: WorkerKind::task(), ..World::real() }
}

async fn start(world: &World, id: u64, disk: &SimDisk, net: &SimNet) -> Node {
    let name = format!("n{id}");
    let files = Arc::new(disk.clone());
    Node::start(world, id, "/data".into(), files, net.host(&name), &format!("{name}:1")).await
}

/// Fills the disk until only this many bytes are free.
fn leave(disk: &SimDisk, bytes: u64) {
    let used = u64::MAX - {
        disk.set_capacity(u64::MAX);
        disk.free_bytes("/".as_ref()).unwrap()
    };
    disk.set_capacity(used + bytes);
}

#[tokio::test]
async fn a_snapshot_that_finds_no_space_costs_nothing() {
    let disk = SimDisk::new(1);
    let net = SimNet::new(1);
    let node = start(&simulated(), 1, &disk, &net).await;
    begin(std::slice::from_ref(&node)).await;
    write(&node, 0..20).await;

    // Less than the log's next segment needs.
    leave(&disk, (1 << 20) - 1);
    let refused = node.handle().snapshot_now().await.unwrap_err();
    assert!(
        matches!(&refused, Error::Refused(why) if why.contains("no space for a snapshot")),
        "{refused}"
    );

    let last = write(&node, 20..40).await;
    assert!(node.handle().fatal().borrow().is_none() && node.handle().latest_snapshot().is_none());
    let left_behind = disk.list("/data/snapshots".as_ref()).unwrap();
    assert!(left_behind.is_empty(), "{left_behind:?}");

    leave(&disk, 10 << 20);
    assert_eq!(node.handle().snapshot_now().await.unwrap().index(), last);
}

#[tokio::test]
async fn a_follower_without_space_for_a_snapshot_waits_for_it() {
    let disks = [SimDisk::new(1), SimDisk::new(2)];
    let net = SimNet::new(1);
    let world = simulated();
    let first = start(&world, 1, &disks[0], &net).await;
    begin(std::slice::from_ref(&first)).await;
    let last = write(&first, 0..50).await;
    first.handle().snapshot_now().await.unwrap();
    first.handle().purge(last).await.unwrap();

    let purged = async {
        while first.handle().metrics().purged < last {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(DEADLINE, purged).await.unwrap();
    let second = start(&world, 2, &disks[1], &net).await;
    leave(&disks[1], (1 << 20) - 1);
    first.handle().add_learner(NodeId(2), second.member()).await.unwrap();

    let refused = async {
        while second.handle().disk_needs().snapshot == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(DEADLINE, refused)
        .await
        .expect("it is offered a snapshot, which counts as needed space");
    assert!(second.handle().fatal().borrow().is_none());

    leave(&disks[1], 10 << 20);
    let last = write(&first, 50..55).await;
    same_facts(&[&first, &second], last).await;
}
