//! Real nodes are killed while clients write and read keys, and every operation is accounted for.
//!
//! Each write has a value of its own. The history then gives the order of all writes, so revisions
//! decide linearizability without a search. Not here: partitions (`server/sim`).

mod leases;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    path::Path,
    time::Duration,
};

use anyhow::{Result, ensure};
use bytes::Bytes;
use clap::Parser;
use futures::future::join_all;
use quorate_cli::{
    exit::{Exit, Outcome},
    keys::{Connection, Watch, revision_of},
};
use quorate_etcd_proto::{
    etcdserverpb::{PutRequest, PutResponse, RangeRequest},
    mvccpb::KeyValue,
};
use quorate_keys::{KeyRange, Revision};
use quorate_server::cli::Cli;
use quorate_torture::cluster::{Cluster, NODES};

use crate::{
    dev::BINARY,
    support::{eventually, until},
};

const KEY: Bytes = Bytes::from_static(b"contended");

/// Number of writes that each node must answer between two faults.
const WRITES_PER_ROUND: usize = 10;

/// What the clients have seen.
#[derive(Default)]
struct Ledger {
    /// The values of answered writes and reads, with the revisions of their answers.
    seen: RefCell<Vec<(Revision, Bytes)>>,
    /// The highest revision of any answer so far.
    newest: Cell<Revision>,
    writes: [Cell<usize>; NODES],
    is_over: Cell<bool>,
}

impl Ledger {
    fn record(&self, revision: Revision, value: Bytes) {
        self.newest.set(self.newest.get().max(revision));
        self.seen.borrow_mut().push((revision, value));
    }

    async fn wait_for_writes_on_all_nodes(&self) {
        self.writes.iter().for_each(|count| count.set(0));
        let is_enough = |count: &Cell<usize>| count.get() >= WRITES_PER_ROUND;
        until("all nodes answer writes", async || self.writes.iter().all(is_enough)).await;
    }
}

async fn connect(endpoint: &str) -> Outcome<Connection> {
    let cli = Cli::parse_from(["quorate", "--endpoints", endpoint, "version"]);
    Connection::to_cluster(&cli.globals, 0).await
}

/// Writes a value and reads the key. Neither may have a lower revision than an earlier answer.
async fn write_and_read(connection: &Connection, ledger: &Ledger, value: Bytes) -> Outcome {
    let before = ledger.newest.get();
    let put = PutRequest { key: KEY, value: value.clone(), ..PutRequest::default() };
    let written: PutResponse = connection.call("/etcdserverpb.KV/Put", put).await?;
    assert!(revision_of(written.header) > before, "{written:?} after revision {before}");
    ledger.record(revision_of(written.header), value);

    let before = ledger.newest.get();
    let read = connection.range(RangeRequest { key: KEY, ..RangeRequest::default() }).await?;
    assert!(revision_of(read.header) >= before, "{read:?} after revision {before}");
    ledger.record(revision_of(read.header), read.kvs[0].value.clone());
    Ok(())
}

async fn run_client(ledger: &Ledger, client: usize, endpoint: &str) {
    let mut values = (0..).map(|number| Bytes::from(format!("{client}-{number}")));
    while !ledger.is_over.get() {
        let working: Outcome = async {
            let connection = connect(endpoint).await?;
            for value in values.by_ref().take_while(|_| !ledger.is_over.get()) {
                write_and_read(&connection, ledger, value).await?;
                ledger.writes[client % NODES].update(|count| count + 1);
            }
            Ok(())
        }
        .await;

        // The outcome of that write is unknown, so its value may or may not be in the history.
        if let Err(failure) = working {
            assert!(matches!(failure.exit, Exit::Unreachable | Exit::Failed), "{failure}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Returns all versions up to a revision, as one node has them.
async fn history(endpoint: &str, last: Revision) -> Outcome<Vec<KeyValue>> {
    let mut watch = Watch::open(&connect(endpoint).await?, &KeyRange::all(), 1).await?;
    let mut versions = Vec::new();
    while watch.reached() < last {
        versions.extend(watch.next().await?.into_iter().filter_map(|event| event.kv));
    }
    versions.retain(|version| version.mod_revision <= last);
    Ok(versions)
}

#[tokio::test]
async fn each_answered_write_is_in_the_history_once_at_its_revision() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(Path::new(BINARY), dir.path()).await?;
    let endpoints: Vec<String> = (0..NODES).map(|node| cluster.endpoint(node)).collect();
    let ledger = Ledger::default();

    // Killing the nodes in turn also kills the leader. The last fault kills all at once.
    let faults = async {
        for round in 0..=2 * NODES {
            ledger.wait_for_writes_on_all_nodes().await;
            if round < 2 * NODES { cluster.kill(round % NODES) } else { cluster.kill_all() }?;
            cluster.restart_killed()?;
        }
        ledger.wait_for_writes_on_all_nodes().await;
        anyhow::Ok(())
    };
    let ending_faults = async {
        let result = faults.await;
        ledger.is_over.set(true);
        result
    };
    let clients =
        (0..2 * NODES).map(|client| run_client(&ledger, client, &endpoints[client % NODES]));
    tokio::join!(ending_faults, join_all(clients)).0?;

    let last = ledger.newest.get();
    for endpoint in &endpoints {
        let versions = eventually("the history is read", || history(endpoint, last)).await;
        ensure!(versions.iter().map(|it| it.mod_revision).eq(2..=last), "a revision is missing");

        let revisions: BTreeMap<_, _> =
            versions.iter().map(|it| (&it.value, it.mod_revision)).collect();
        ensure!(revisions.len() == versions.len(), "a write was applied twice");
        for (revision, value) in ledger.seen.borrow().iter() {
            ensure!(revisions.get(value) == Some(revision), "{value:?} is not at {revision}");
        }
    }
    cluster.check_alive()
}
