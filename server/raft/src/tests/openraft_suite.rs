//! Runs openraft's own test suite on the log store and the state machine.

use super::*;

struct Stores;

impl StoreBuilder<Types, LogStore, StateMachine, ()> for Stores {
    async fn build(&self) -> Result<((), LogStore, StateMachine), openraft::StorageError<Types>> {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        disk.create_dir_all("/data".as_ref()).unwrap();
        let identity = Identity { cluster: CLUSTER, id: NodeId(0) };
        let published = Published::new(NodeId(1), Arc::default());
        let store =
            Store::open(disk.clone(), "/data/snapshots".into(), CLUSTER, 2, &WorkerKind::task())
                .unwrap()
                .store;
        let deliver = Box::new(Recorder::default());
        let recipes = Arc::new(NoRecipes);
        let apply_worker = ApplyWorker::spawn(
            &WorkerKind::task(),
            identity,
            published.clone(),
            deliver,
            recipes,
            store.clone(),
        )
        .unwrap();
        let options = quorate_wal::Options {
            lane: WorkerKind::task(),
            segment_bytes: 1 << 20,
            ..Default::default()
        };
        let (wal, _) = Wal::open(disk, "/data/log".as_ref(), options).unwrap();

        Ok((
            (),
            LogStore::new(
                Arc::new(Log { wal, _closed: watch::Sender::new(()) }),
                published.clone(),
            ),
            StateMachine::new(apply_worker, store, published),
        ))
    }
}

#[tokio::test]
async fn the_stores_pass_openrafts_suite() {
    Seeded::scope(1, Suite::<Types, LogStore, StateMachine, Stores, ()>::test_all(Stores))
        .await
        .unwrap();
}
