//! Tests when a client leaves its node for being silent, and when it stays.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_client::{
    State,
    transport::{Connect, Io},
};
use quorate_seam::sim::SimNet;
use tokio::time::sleep;

use crate::rules::{client_of, end, others, world};

/// With this timeout, no ping is missed before an operation has failed.
const LONG_SESSION: Duration = Duration::from_secs(300);

#[tokio::test(start_paused = true)]
async fn a_client_leaves_a_silent_node_with_its_session_and_writes_once() {
    for (seed, is_leader) in [(1, true), (2, false)] {
        let world = world(seed).await;
        let (leader, follower, _) = others(&world).await;
        let silent = if is_leader { leader } else { follower };
        let client = client_of(&world, silent, "client", LONG_SESSION).await;
        client.create("/x", "").await.expect("creates");

        world.cluster.pause(silent, LONG_SESSION);
        let stat = client.set("/x", "new").await.expect("another node takes the write");

        assert_eq!((stat.version, client.state()), (1, State::Connected));
        world.cluster.resume(silent);
        end(&world).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_stays_with_a_node_that_is_slow() {
    let world = world(3).await;
    let (leader, ..) = others(&world).await;
    let links = Arc::new(Links { net: world.cluster.net.clone(), opened: AtomicUsize::new(0) });
    let builder = world.builder("client", 1).connector(links.clone());
    let builder = builder.timeout(LONG_SESSION).operation_timeout(LONG_SESSION);
    let client = builder.connect(&world.cluster.target([leader].into_iter())).await.expect("opens");
    client.create("/x", "").await.expect("creates");

    // While commits are slow, echoes show that the node is alive.
    (0..3).for_each(|at| world.cluster.disk(at).set_sync_delay(Duration::from_millis(900)));
    for _ in 0..3 {
        client.set("/x", "slow").await.expect("sets");
    }
    assert_eq!(links.opened.load(Ordering::Relaxed), 1);

    // While the client's connection is congested, new connections show it.
    world.cluster.net.pause("link0");
    let (set, ()) = tokio::join!(client.set("/x", "late").into_future(), async {
        sleep(Duration::from_secs(5)).await;
        world.cluster.net.resume("link0");
    });
    set.expect("sets");
    assert!(links.opened.load(Ordering::Relaxed) > 1);

    assert_eq!(client.last_failure(), "", "it has never left its node");
    end(&world).await;
}

/// Makes each connection from a host of its own: `link0`, `link1` and so on.
struct Links {
    net: SimNet,
    opened: AtomicUsize,
}

impl Connect for Links {
    fn connect<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Io>>> {
        let number = self.opened.fetch_add(1, Ordering::Relaxed);
        let link = self.net.host(&format!("link{number}"));
        Box::pin(async move { Ok(Box::new(link.connect(host).await?) as Box<dyn Io>) })
    }
}
