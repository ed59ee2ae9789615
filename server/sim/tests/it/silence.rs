//! Tests when a client leaves its node for being silent, and when it stays.

use std::time::Duration;

use quorate_client::{Client, State};
use quorate_sim::workload::World;
use tokio::time::sleep;

use crate::rules::{client_of, end, others, world};

/// With this timeout, no ping is missed before an operation has failed.
const LONG_SESSION: Duration = Duration::from_secs(300);

async fn connect(world: &World, at: usize) -> Client {
    let client = client_of(world, at, "client", LONG_SESSION).await;
    client.create("/x", "").await.expect("creates");
    client
}

#[tokio::test(start_paused = true)]
async fn a_client_leaves_a_silent_node_with_its_session_and_writes_once() {
    for (seed, is_leader) in [(1, true), (2, false)] {
        let world = world(seed).await;
        let (leader, follower, _) = others(&world).await;
        let silent = if is_leader { leader } else { follower };
        let client = connect(&world, silent).await;

        world.cluster.pause(silent, LONG_SESSION);
        let stat = client.set("/x", "new").await.expect("another node takes the write");

        assert_eq!((stat.version, client.state()), (1, State::Connected));
        world.cluster.resume(silent);
        end(&world).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_stays_with_a_node_that_is_slow() {
    let ms = Duration::from_millis;
    // The time of a sync, and of a message.
    for (sync, latency) in [(ms(700), ms(1)), (ms(1), ms(450))] {
        let world = world(3).await;
        let (leader, ..) = others(&world).await;
        let client = connect(&world, leader).await;
        (0..3).for_each(|at| world.cluster.disk(at).set_sync_delay(sync));
        world.cluster.net.set_latency(latency, latency);

        for _ in 0..10 {
            client.set("/x", "new").timeout(LONG_SESSION).await.expect("sets");
            sleep(ms(100)).await;
        }

        assert_eq!(client.last_failure(), "", "it has never left its node");
        end(&world).await;
    }
}
