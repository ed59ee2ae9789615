//! Tests the loops `work` and `run` of the Rust client: failures of their functions, lost sessions
//! and stops.
//!
//! Not here: the loss of a node (the scenarios of `core/binding/conformance`), planners.

use std::{future::pending, time::Duration};

use anyhow::{Context, Result};
use quorate_client::{
    Client,
    admin::Admin,
    model::Code,
    recipes::{
        assignment::ResourceSettings,
        queue::{CONCURRENCY_MAX, Configure, Item, Outcome, RetryDelay},
    },
    service::Service,
};
use quorate_server::testing::LocalCluster;
use tokio::{
    sync::{Barrier, Notify, mpsc},
    time::timeout,
};

use crate::support::TIMEOUT;

async fn cluster() -> Result<LocalCluster> {
    let cluster = LocalCluster::start_with(1, |options| options.standard_recipes = true).await?;
    cluster.standard_recipes().await?;
    Ok(cluster)
}

async fn client(cluster: &LocalCluster) -> Result<Client> {
    let builder = Client::builder().timeout(TIMEOUT).operation_timeout(TIMEOUT);
    Ok(builder.connect(&cluster.target()).await?)
}

async fn end_session(cluster: &LocalCluster, client: &Client) -> Result<()> {
    let session = client.session_id().context("a session")?;
    Admin::new(&cluster.target())?.timeout(TIMEOUT).close_session(session).await?;
    Ok(())
}

/// Runs a loop beside a test of it, and stops the service when the test is done.
async fn beside(
    service: &Service,
    running: impl Future<Output = quorate_client::Result<()>>,
    test: impl Future<Output = Result<()>>,
) -> Result<()> {
    let test = async { test.await.map(|()| service.stop()) };
    timeout(TIMEOUT, async { tokio::try_join!(async { Ok(running.await?) }, test) }).await??;
    Ok(())
}

#[tokio::test]
async fn a_worker_runs_as_many_jobs_at_once_as_it_may_and_no_more() -> Result<()> {
    let cluster = cluster().await?;
    let queue = client(&cluster).await?.queue("q").visibility(10 * TIMEOUT);
    let service = Service::new().grace(Duration::ZERO);

    let refused = queue.work(&service, CONCURRENCY_MAX + 1, async |_| anyhow::Ok(())).await;
    assert_eq!(refused.map_err(|error| error.code()), Err(Code::BadArguments));

    queue.put_all((0..CONCURRENCY_MAX + 5).map(Item::new)).await?;
    let all_running = Barrier::new(CONCURRENCY_MAX + 1);
    let working = queue.work(&service, CONCURRENCY_MAX, async |_| {
        all_running.wait().await;
        pending::<Result<()>>().await
    });

    beside(&service, working, async {
        all_running.wait().await;
        assert_eq!(queue.stats().await?.ready, 5);
        Ok(())
    })
    .await?;

    // The jobs that the stop has cancelled weren't attempts.
    assert_eq!(queue.stats().await?.in_flight, 0);
    assert_eq!(queue.take().await?.attempts(), 1);
    Ok(())
}

#[tokio::test]
async fn a_job_is_tried_again_after_a_failure_and_a_lost_session_and_ends_during_a_stop()
-> Result<()> {
    let cluster = cluster().await?;
    let client = client(&cluster).await?;
    let queue = client.queue("q");
    let at_once = RetryDelay { first: Some(Duration::ZERO), max: None };
    queue.configure_all(Configure::default(), at_once).await?;
    queue.put(Item::new(1)).await?;

    let service = Service::new().grace(TIMEOUT);
    let has_begun = Notify::new();
    let working = queue.work(&service, 1, async |job| match job.attempts() {
        1 => Err("the database is down"),
        2 => {
            has_begun.notify_one();
            pending().await
        }
        _ => {
            has_begun.notify_one();
            service.stopping().await;
            Ok(())
        }
    });

    beside(&service, working, async {
        has_begun.notified().await;
        end_session(&cluster, &client).await?;
        has_begun.notified().await;
        Ok(())
    })
    .await?;

    let stats = queue.stats().await?;
    assert_eq!((stats.ready, stats.in_flight, stats.dead), (0, 0, 0));
    Ok(())
}

#[tokio::test]
async fn a_candidate_leads_again_after_each_loss_and_failure() -> Result<()> {
    let cluster = cluster().await?;
    let client = client(&cluster).await?;
    let election = client.election("cron").every(Duration::from_millis(10));
    let service = Service::new();

    let (calls, mut called) = mpsc::unbounded_channel();
    let fails = Notify::new();
    let leading = election.run(&service, async |leader| {
        calls.send(leader.token()).expect("the test listens");
        timeout(Duration::ZERO, fails.notified()).await.map_or(Ok(()), |()| Err("a failure"))
    });

    beside(&service, leading, async {
        let mut token = called.recv().await.context("a call")?;
        assert_eq!(called.recv().await, Some(token), "it is called again while it leads");

        for loss in ["deposed", "session", "failure"] {
            match loss {
                "deposed" => drop(election.depose("a test", None).await?),
                "session" => end_session(&cluster, &client).await?,
                _ => fails.notify_one(),
            }
            let before = token;
            while token == before {
                token = called.recv().await.context("a call")?;
            }
            assert!(token > before, "{loss}");
        }
        Ok(())
    })
    .await?;

    assert_eq!(election.leader().await?, None);
    Ok(())
}

#[tokio::test]
async fn the_next_owner_begins_after_the_function_of_the_last_one_with_its_offset() -> Result<()> {
    let cluster = cluster().await?;
    let first = client(&cluster).await?.assignment("shop");
    let second_client = client(&cluster).await?;
    let second = second_client.assignment("shop").member("w2");
    let service = Service::new();

    let missing = second.run(&service, async |_| anyhow::Ok(())).await;
    assert_eq!(missing.map_err(|error| error.code()), Err(Code::NotFound));
    first.create("orders", &ResourceSettings { partitions: Some(2), ..Default::default() }).await?;

    let both_owned = Barrier::new(3);
    let member = first.member("w1");
    let committing = member.run_with(&service, |owned, cancellation| {
        let both_owned = &both_owned;
        async move {
            if owned.offset().is_none() {
                both_owned.wait().await;
            }
            cancellation.cancelled().await;
            let last = 100 + u64::from(owned.partition());
            owned.commit(last).await.map_or(Outcome::Cancelled, |()| Outcome::Done)
        }
    });

    let (starts, mut started) = mpsc::unbounded_channel();
    let consuming = async {
        both_owned.wait().await;
        let function = second.run(&service, async |owned| {
            starts.send((owned.partition(), owned.epoch(), owned.offset()))?;
            pending::<Result<()>>().await
        });
        function.await
    };

    let both = async { tokio::try_join!(committing, consuming).map(drop) };
    beside(&service, both, async {
        let (partition, epoch, offset) = started.recv().await.context("a partition")?;
        assert_eq!(offset, Some(100 + u64::from(partition)));

        end_session(&cluster, &second_client).await?;
        assert!(started.recv().await.context("a partition")?.1 > epoch, "it has joined again");
        Ok(())
    })
    .await?;

    assert!(first.members().await?.is_empty());
    Ok(())
}

#[tokio::test]
async fn a_member_whose_id_is_taken_over_ends_with_an_error() -> Result<()> {
    let cluster = cluster().await?;
    let group = client(&cluster).await?.assignment("shop");
    group.create("orders", &ResourceSettings { partitions: Some(1), ..Default::default() }).await?;

    let (starts, mut started) = mpsc::unbounded_channel();
    let member = group.member("w1").takeover();
    // A loop can be a task of its own.
    let running = tokio::spawn(async move {
        let function = async move |_: &_| starts.send(());
        member.run(&Service::new(), function).await
    });

    timeout(TIMEOUT, started.recv()).await?;
    let _other = client(&cluster).await?.assignment("shop").member("w1").takeover().join().await?;
    let error = timeout(TIMEOUT, running).await??.expect_err("it doesn't take the id back");
    assert!(error.to_string().contains("an id of its own"), "{error}");
    Ok(())
}
