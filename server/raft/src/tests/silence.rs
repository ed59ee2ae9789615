//! Tests when a leader is replaced for its silence, and when it is not, in simulated time.

use tokio::time::{Instant, sleep};

use super::*;

/// With this lease, only the agreement of the followers elects a leader within a test's deadline.
const ENDLESS_LEASE: Timing =
    Timing { heartbeat_ms: 150, election_min_ms: 600, election_max_ms: 3_600_000 };

/// How long a leader must stay.
const STABLE_FOR: Duration = Duration::from_secs(600);

/// Nodes on the hosts `n1`, `n2` ..., of which the first one leads.
struct Simulated {
    net: SimNet,
    nodes: Vec<Node>,
    disks: Vec<SimDisk>,
}

impl Simulated {
    async fn start(count: u64, timing: Timing) -> Self {
        let net = SimNet::new(count);
        let random = Arc::new(SimRandom::new(count));
        let world = World { lanes: WorkerKind::task(), timing, random, ..World::real() };
        let disks: Vec<_> = (1..=count).map(SimDisk::new).collect();

        let mut nodes = Vec::new();
        for (id, disk) in (1..).zip(&disks) {
            let disk = Arc::new(disk.clone());
            let host = net.host(&format!("n{id}"));
            let address = format!("n{id}:1");
            nodes.push(Node::start(&world, id, "/data".into(), disk, host, &address).await);
        }

        begin(&nodes).await;
        let last = write(&nodes[0], 0..5).await;
        same_facts(&nodes.iter().collect::<Vec<_>>(), last).await;
        Self { net, nodes, disks }
    }

    fn terms(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.handle().leadership().borrow().term).collect()
    }

    /// Writes for ten minutes, with `fault` before each write, and checks that no term has changed.
    async fn assert_no_election(&self, mut fault: impl AsyncFnMut(u64)) {
        let terms = self.terms();
        let end = Instant::now() + STABLE_FOR;

        for round in 0.. {
            if Instant::now() >= end {
                break;
            }
            fault(round).await;
            let nonce = u128::from(round) + 100;
            write(&self.nodes[0], nonce..nonce + 1).await;
            // Pauses of many lengths let heartbeats and writes meet in every order.
            sleep(Duration::from_millis(round * 37 % 700)).await;
        }

        assert_eq!(self.terms(), terms);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_is_replaced_by_the_follower_with_the_longest_log() {
    // The number of nodes, the followers that have the last entries, and another silent node.
    for (count, complete, also_silent) in
        [(3, vec![2, 3], None), (3, vec![3], None), (5, vec![4, 5], None), (5, vec![3, 4], Some(2))]
    {
        let cluster = Simulated::start(count, ENDLESS_LEASE).await;
        for id in (2..=count).filter(|id| !complete.contains(id)) {
            cluster.net.partition_one_way("n1", &format!("n{id}"));
        }
        let last = write(&cluster.nodes[0], 5..10).await;
        for id in &complete {
            cluster.nodes[*id as usize - 1].wait_applied(last).await;
        }
        let term = cluster.terms()[0];

        for id in [1].into_iter().chain(also_silent) {
            cluster.net.pause(&format!("n{id}"));
        }

        let successor = leader(&cluster.nodes[1..]).await;
        assert_eq!(successor.id.0, complete[0]);
        assert_eq!(successor.handle().leadership().borrow().term, term + 1, "no vote was split");
        write(successor, 10..20).await;
        assert_eq!(successor.facts().await.2, 20);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_syncs_cause_no_election() {
    let cluster = Simulated::start(3, Timing::default()).await;
    cluster.disks.iter().for_each(|disk| disk.set_sync_delay(Duration::from_millis(500)));
    cluster.assert_no_election(async |_| {}).await;
}

#[tokio::test(start_paused = true)]
async fn slow_links_cause_no_election() {
    let cluster = Simulated::start(3, Timing::default()).await;
    cluster.net.set_latency(Duration::from_millis(25), Duration::from_millis(50));
    cluster.assert_no_election(async |_| {}).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_cut_off_or_paused_causes_no_election() {
    let cluster = Simulated::start(3, Timing::default()).await;
    let net = &cluster.net;

    cluster
        .assert_no_election(async |round| {
            // Node 2 would be the successor.
            match round % 5 {
                0 => net.partition("n2", "n1"),
                1 => net.partition_one_way("n1", "n2"),
                2 => net.partition_one_way("n2", "n1"),
                3 => ["n1", "n3"].into_iter().for_each(|other| net.partition("n2", other)),
                _ => net.pause("n2"),
            }
            sleep(Duration::from_millis(500 + round * 131 % 4_000)).await;
            net.heal_all();
            net.resume("n2");
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_heartbeats_are_late_keeps_its_lease_while_it_answers() {
    let cluster = Simulated::start(3, ENDLESS_LEASE).await;
    let terms = cluster.terms();

    cluster.nodes[0].handle().inner.raft.runtime_config().heartbeat(false);
    sleep(DEADLINE).await;

    assert_eq!(cluster.terms(), terms);
}
