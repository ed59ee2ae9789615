//! Tests a simulated cluster whose leader loses power.

use super::*;

/// Three nodes in paused time on simulated disks and network: the leader loses power and comes
/// back, three times.
fn simulated(seed: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let net = SimNet::new(seed);
        let random: Arc<dyn Random> = Arc::new(SimRandom::new(seed));
        let world =
            World { lanes: WorkerKind::task(), random, timing: Timing::default(), ..World::real() };
        let mut nodes = Vec::new();
        let disks: Vec<SimDisk> = (1..=3).map(|n| SimDisk::new(seed * 10 + n)).collect();
        for id in 1..=3 {
            let host = format!("n{id}");
            let disk = disks[id as usize - 1].clone();
            let address = format!("n{id}:2381");
            nodes.push(
                Node::start(&world, id, "/data".into(), Arc::new(disk), net.host(&host), &address)
                    .await,
            );
        }

        begin(&nodes).await;
        for round in 0..3u128 {
            let now = leader(&nodes).await;
            write(now, round * 20..round * 20 + 20).await;
            let at = nodes.iter().position(|n| n.id == now.id).unwrap();
            disks[at].crash();
            net.kill_host(&format!("n{}", at + 1));
            nodes[at].stop().await;
            let second = leader(&nodes).await;
            assert_eq!(
                second.facts().await.2 as u128,
                round * 20 + 20,
                "an acknowledged write is gone"
            );
            disks[at].restart();
            nodes[at].restart().await;
        }

        let last = write(leader(&nodes).await, 1000..1001).await;
        same_facts(&nodes.iter().collect::<Vec<_>>(), last).await;
        assert_eq!(nodes[0].facts().await.2, 61);
    });
}

#[test]
fn a_simulated_cluster_loses_nothing_over_power_cuts() {
    (1..=5).for_each(simulated);
}
