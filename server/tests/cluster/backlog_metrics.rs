//! Tests the metrics of queues, locks and the lag of groups on a node with the standard recipes.
//!
//! Not here: the alert rules (`packaging/monitoring`).

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_client::{
    Client,
    admin::Admin,
    recipes::{
        assignment::ResourceSettings,
        queue::{Configure, Item},
    },
};
use quorate_server::{http, testing::LocalCluster};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::support::{TIMEOUT, until};

struct Setup {
    cluster: LocalCluster,
    address: std::net::SocketAddr,
}

impl Setup {
    async fn start() -> Result<Self> {
        let cluster =
            LocalCluster::start_with(1, |options| options.standard_recipes = true).await?;
        cluster.standard_recipes().await?;

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        tokio::spawn(http::serve(listener, cluster.node(0)?.context().clone(), Vec::new()));
        Ok(Self { cluster, address })
    }

    async fn client(&self, parameters: &str) -> Result<Client> {
        let builder = Client::builder().timeout(TIMEOUT).operation_timeout(TIMEOUT);
        Ok(builder.connect(&format!("{}{parameters}", self.cluster.target())).await?)
    }

    async fn page(&self) -> Result<String> {
        let mut socket = TcpStream::connect(self.address).await?;
        socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await?;
        let mut page = String::new();
        socket.read_to_string(&mut page).await?;
        Ok(page)
    }

    async fn value(&self, series: &str) -> Result<u64> {
        let page = self.page().await?;
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("{series} is missing in\n{page}"))?.parse()?)
    }

    async fn wait_until_positive(&self, series: &str) {
        until(series, async || self.value(series).await.is_ok_and(|value| value > 0)).await;
    }
}

#[tokio::test]
async fn backlogs_are_reported_for_a_namespace() -> Result<()> {
    let setup = Setup::start().await?;
    Admin::new(&setup.cluster.target())?.timeout(TIMEOUT).create_namespace("prod").await?;
    let client = setup.client("?namespace=prod").await?;

    let queue = client.queue("a\"b\\").visibility(Duration::from_secs(600));
    queue.configure(Configure { attempts: Some(1), ..Configure::default() }).await?;
    queue.put_all((0..5).map(|priority| Item::new("mail").priority(priority))).await?;
    queue.put(Item::new("later").delay(Duration::from_secs(600))).await?;
    queue.take().await?.fail("no server").await?;
    let _job = queue.take().await?;

    let labels = r#"{recipe="queue@prod",queue="a\"b\\"}"#;
    assert_eq!(setup.value(&format!("quorate_queue_ready_items{labels}")).await?, 3);
    assert_eq!(setup.value(&format!("quorate_queue_in_flight_items{labels}")).await?, 1);
    assert_eq!(setup.value(&format!("quorate_queue_dead_letters{labels}")).await?, 1);
    setup.wait_until_positive(&format!("quorate_queue_oldest_ready_seconds{labels}")).await;

    let waiters = r#"quorate_lock_waiters{recipe="lock@prod"}"#;
    let held = client.lock("l").acquire().await?;
    assert_eq!(setup.value(waiters).await?, 0);
    let lock = client.lock("l");
    let waiter = tokio::spawn(async move { lock.acquire().await });
    setup.wait_until_positive(r#"quorate_lock_oldest_waiter_seconds{recipe="lock@prod"}"#).await;
    assert_eq!(setup.value(waiters).await?, 1);
    assert_eq!(setup.value(r#"quorate_lock_waiters{recipe="lock"}"#).await?, 0);
    held.release().await?;
    let _held = waiter.await??;
    assert_eq!(setup.value(waiters).await?, 0);

    let group = client.assignment("shop");
    let settings = ResourceSettings { partitions: Some(300), ..ResourceSettings::default() };
    group.create("orders", &settings).await?;
    group.ends("orders", &[(0, 7), (299, 5)]).await?;
    let lag = r#"quorate_part_lag{instance="assignment@prod",group="shop"}"#;
    assert_eq!(setup.value(lag).await?, 12);
    Ok(())
}

#[tokio::test]
async fn only_the_longest_queues_have_series() -> Result<()> {
    let setup = Setup::start().await?;
    let client = setup.client("").await?;
    for number in 0..100 {
        client.queue(format!("q{number}")).put(Item::new("mail")).await?;
    }
    assert_eq!(setup.value("quorate_backlogs_incomplete").await?, 0);

    client.queue("z").put_all([Item::new("one"), Item::new("two")]).await?;
    let page = setup.page().await?;
    assert_eq!(page.matches("quorate_queue_ready_items{").count(), 100);
    assert_eq!(setup.value(r#"quorate_queue_ready_items{recipe="queue",queue="z"}"#).await?, 2);
    assert_eq!(setup.value("quorate_backlogs_incomplete").await?, 1);
    Ok(())
}
