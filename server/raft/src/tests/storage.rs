//! Tests the log and the snapshots of a node: purged, damaged, missing, or interrupted while they
//! are sent.

use super::*;

#[tokio::test]
async fn a_learner_added_after_a_purge_to_the_tip_gets_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::real();
    let nodes = cluster(&world, 1, dir.path()).await;
    let first = leader(&nodes).await;
    let last = write(first, 0..200).await;
    let snapshot = first.handle().snapshot_now().await.unwrap();
    assert_eq!(snapshot.index(), last);
    assert!(SystemDisk.exists(snapshot.path()).unwrap());

    first.handle().purge(last).await.unwrap();
    let purged = async {
        while first.handle().metrics().purged < last {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(DEADLINE, purged).await.unwrap();
    let mut second = Node::real(&world, 2, dir.path()).await;

    first.handle().add_learner(NodeId(2), second.member()).await.unwrap();
    second.wait_applied(last).await;
    second.facts().await;
    assert_eq!(second.recorder.0.lock().1, 1, "a snapshot was installed");

    let last = write(first, 200..210).await;
    same_facts(&[first, &second], last).await;

    // The installed snapshot survives a restart.
    second.stop().await;
    second.restart().await;
    let last = write(first, 210..220).await;
    same_facts(&[first, &second], last).await;

    // A learner without data comes back as another node and gets everything again.
    let third = Node::real(&world, 3, dir.path()).await;
    first.handle().add_learner(NodeId(3), third.member()).await.unwrap();
    same_facts(&[first, &third], last).await;
}

#[tokio::test]
async fn a_recording_is_the_longest_row_that_is_still_whole() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(&World::real(), 1, dir.path()).await;
    let handle = nodes[0].handle();
    let replayed = |recorded: &Recorded, mut state: State| {
        for entry in &recorded.entries {
            let zxid = Zxid(entry.index);
            match &entry.command {
                command if !command.is_empty() => {
                    state.apply(zxid, entry.term, &Command::decode(command).unwrap(), &NoRecipes);
                }
                _ if entry.index > 0 => state.skip(zxid),
                _ => {}
            }
        }
        (state.last_zxid(), state.digest())
    };

    let last = write(&nodes[0], 0..20).await;
    let whole = handle.recorded().await.unwrap();
    assert!(whole.snapshot.is_none());
    assert_eq!((whole.entries[0].index, whole.zxid), (0, Zxid(last)));
    assert_eq!(replayed(&whole, State::new()), (whole.zxid, whole.digest));

    // Once the beginning of the log is purged, a recording needs the snapshot.
    let snapshot = handle.snapshot_now().await.unwrap();
    let end = write(&nodes[0], 20..25).await;
    handle.purge(snapshot.index()).await.unwrap();
    let purged = async {
        while handle.metrics().purged < snapshot.index() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };

    timeout(DEADLINE, purged).await.unwrap();
    let rest = handle.recorded().await.unwrap();
    let begin = rest.snapshot.clone().expect("the log has no beginning");
    assert_eq!((begin.index(), rest.entries.len(), rest.zxid), (last, 5, Zxid(end)));

    let mut file = std::fs::File::open(begin.path()).unwrap();
    let (state, ..) = quorate_tree::snapshot::read(&mut file).unwrap();
    assert_eq!(replayed(&rest, state), (rest.zxid, rest.digest));
}

#[tokio::test]
async fn the_log_is_purged_under_load_and_no_node_fails() {
    let dir = tempfile::tempdir().unwrap();
    let policy = SnapshotPolicy {
        entries: 500,
        bytes: 1 << 20,
        keep_entries: 100,
        keep_bytes: 1 << 20,
        keep_snapshots: 2,
    };
    let mut nodes = cluster(&World { policy, ..World::real() }, 3, dir.path()).await;
    let first = leader(&nodes).await.id;
    let away = nodes.iter().position(|n| n.id != first).unwrap();

    nodes[away].stop().await;
    let mut nonce = 0..;
    let mut last = 0;

    // Write until the log is purged beyond the entries of the stopped node, and some more.
    let load = async {
        let node = leader(&nodes).await;
        let term = node.handle().leadership().borrow().term;
        let mut snapshots = BTreeSet::new();
        while snapshots.len() < 4 || node.handle().metrics().purged == 0 {
            node.handle().propose(nonce.by_ref().take(100).map(open_session).collect(), term);
            last = node.handle().propose_wait(open_session(nonce.next().unwrap())).await.unwrap();
            snapshots.extend(node.handle().latest_snapshot().map(|k| k.index()));
        }
    };

    timeout(DEADLINE, load).await.unwrap();
    nodes[away].restart().await;
    same_facts(&nodes.iter().collect::<Vec<_>>(), last).await;
    assert!(nodes.iter().all(|n| n.handle().fatal().borrow().is_none()));

    let all = leader(&nodes).await.facts().await.2 as u128;
    assert_eq!(all, nonce.next().unwrap(), "each proposal was applied once");
    assert!(nodes[away].handle().snapshots().len() <= 2);
}

#[tokio::test]
async fn a_damaged_snapshot_is_set_aside_and_the_log_is_enough() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 1, dir.path()).await;
    write(&nodes[0], 0..10).await;
    let snapshot = nodes[0].handle().snapshot_now().await.unwrap();
    let facts = nodes[0].facts().await;
    nodes[0].stop().await;
    let file = SystemDisk.open(snapshot.path(), Open::ReadWrite).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, snapshot.length() / 2).unwrap();
    file.write_all_at(&[byte[0] ^ 1], snapshot.length() / 2).unwrap();
    nodes[0].restart().await;
    leader(&nodes).await;
    assert_eq!(nodes[0].facts().await.2, facts.2);
    assert!(!SystemDisk.exists(snapshot.path()).unwrap());
    assert!(SystemDisk.exists(&snapshot.path().with_extension("bad")).unwrap());
}

#[tokio::test]
async fn a_node_whose_snapshots_are_gone_refuses_to_start() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 1, dir.path()).await;
    let last = write(&nodes[0], 0..10).await;
    let snapshot = nodes[0].handle().snapshot_now().await.unwrap();
    nodes[0].handle().purge(last).await.unwrap();
    write(&nodes[0], 10..11).await;
    nodes[0].stop().await;
    SystemDisk.remove(snapshot.path()).unwrap();
    let refused =
        open(nodes[0].options(PeerService::new(Arc::new(Echo), None))).await.err().unwrap();
    assert!(matches!(refused, OpenError::Damaged(_)), "{refused:?}");
}

#[tokio::test]
async fn a_log_that_cannot_be_synced_stops_the_node_and_acknowledges_nothing() {
    let disk = SimDisk::new(1);
    let net = SimNet::new(1);
    let world = World { lanes: WorkerKind::task(), ..World::real() };
    let files: Arc<dyn Disk> = Arc::new(disk.clone());
    let node = Node::start(&world, 1, "/data".into(), files, net.host("n1"), "n1:1").await;
    begin(std::slice::from_ref(&node)).await;
    let acknowledged = write(&node, 0..5).await;
    disk.fail_after_syncs(1);
    let mut fatal = node.handle().fatal();
    let outcome = timeout(DEADLINE, node.handle().propose_wait(open_session(9))).await.unwrap();
    assert!(matches!(outcome, Err(Error::Closed(_))), "{outcome:?}");
    let reason =
        timeout(DEADLINE, fatal.wait_for(Option::is_some)).await.unwrap().unwrap().clone().unwrap();
    assert!(reason.contains("the log cannot be written"), "{reason}");
    assert_eq!(*node.handle().applied().borrow(), acknowledged);
}

#[tokio::test]
async fn a_broken_snapshot_transfer_goes_on_where_it_stopped_and_a_wrong_one_is_refused() {
    let open_store = |seed| {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(seed));
        Store::open(disk, "/snapshots".into(), CLUSTER, 2, &WorkerKind::task()).unwrap().store
    };
    let from = open_store(1);
    let to = open_store(2);
    let mut state = State::new();
    for n in 1..2000 {
        let command = Command::decode(&open_session(n)).unwrap();
        state.apply(Zxid(n as u64), 1, &command, &NoRecipes);
    }

    let last_log_id = Some(types::log_id(1, 1999));
    let meta = types::SnapshotMeta { last_log_id, ..Default::default() };
    let file = from.build(state.clone(), meta).await.unwrap();
    let vote = codec::Ballot { term: 1, node: 1, committed: true };
    let hash = file.hash().await.unwrap();
    let offer = codec::Offer { vote, last: (&file.last()).into(), length: file.length(), hash };
    let whole = file.read(0).await.unwrap();
    assert_eq!(whole.len() as u64, file.length(), "small enough for one piece");
    assert_eq!(to.resume_at(NodeId(1), &offer).await.unwrap(), 0);

    let mut incoming = to.receive(NodeId(1), &offer, 0).await.unwrap();
    let half = whole.len() / 2;
    incoming.write(whole.slice(..half)).await.unwrap();
    assert!(incoming.finish().await.is_err(), "half of it is no snapshot");
    assert!(to.newest().is_none());

    let at = to.resume_at(NodeId(1), &offer).await.unwrap();
    assert_eq!(at, half as u64);
    let mut incoming = to.receive(NodeId(1), &offer, at).await.unwrap();
    incoming.write(whole.slice(half..)).await.unwrap();
    assert!(incoming.write(Bytes::from_static(b"x")).await.is_err(), "more than was offered");

    let mut incoming = to.receive(NodeId(1), &offer, at).await.unwrap();
    incoming.write(whole.slice(half..)).await.unwrap();
    let received = incoming.finish().await.unwrap();
    assert_eq!(to.load(&received).await.unwrap().digest(), state.digest());

    // A partial file is dropped if the offer is for other bytes.
    let other = codec::Offer { hash: hash ^ 1, ..offer };
    let mut incoming = to.receive(NodeId(2), &other, 0).await.unwrap();
    incoming.write(whole).await.unwrap();
    assert!(incoming.finish().await.is_err());
    assert_eq!(to.resume_at(NodeId(2), &other).await.unwrap(), 0);
}

#[tokio::test]
async fn the_place_of_snapshots_survives_a_power_cut() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        disk.create_dir_synced("/data".as_ref()).unwrap();
        let dir: std::path::PathBuf = "/data/snapshots".into();
        drop(
            Store::open(Arc::new(disk.clone()), dir.clone(), CLUSTER, 2, &WorkerKind::task())
                .unwrap(),
        );
        disk.crash();
        assert!(disk.exists(&dir).unwrap(), "seed {seed}: the log may count on it");
    }
}
