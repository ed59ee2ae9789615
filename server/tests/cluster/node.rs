//! Tests whole nodes in one process over loopback: a cluster is created, serves a client, loses its
//! leader, and continues.
//!
//! Not here: faults of the disk and the network (server/sim), processes (cli.rs).

use std::{fs, path::Path, time::Duration};

use quorate_client::{Client, State, WatchItem, admin::Admin};
use quorate_model::{Code, EventKind, Zxid};
use quorate_server::testing::LocalCluster;

use crate::support::until;

#[tokio::test]
async fn cluster_serves_and_survives_its_leader() {
    let mut cluster = LocalCluster::start(3).await.expect("starts");
    let client = Client::connect(&cluster.target()).await.expect("connects");
    let created = client.create("/a", "one").await.expect("creates");
    assert_eq!(created.path, "/a");
    let leader = cluster.leader().await.expect("leads");
    cluster.stop(leader).await;
    let later = client.create("/b", "two").await.expect("creates after the leader is gone");
    assert!(later.stat.czxid > created.stat.czxid);
    assert_eq!(client.get("/a").await.expect("reads what was there").bytes(), b"one");
    cluster.restart(leader).await.expect("starts again");
    let on_leader = Client::connect(&cluster.target_of(leader)).await.expect("connects");
    assert_eq!(on_leader.get("/b").await.expect("has caught up").bytes(), b"two");
    client.close().await;
    on_leader.close().await;
}

#[tokio::test]
async fn watch_survives_the_node_it_is_on_and_reports_everything_once() {
    let mut cluster = LocalCluster::start(3).await.expect("starts");
    let writer = Client::connect(&cluster.target()).await.expect("connects");
    writer.create("/w", "").await.expect("creates");
    let watcher =
        Client::builder().sessionless().connect(&cluster.target()).await.expect("connects");
    let mut watch = watcher.watch("/w").recursive().await.expect("is armed");
    let leader = cluster.leader().await.expect("leads");
    for n in 0..30 {
        if n == 10 {
            cluster.stop(leader).await;
        }
        if n == 20 {
            cluster.restart(leader).await.expect("starts again");
        }
        writer.create(format!("/w/{n:02}"), "").await.expect("creates");
    }

    let mut last = Zxid(0);
    for n in 0..30 {
        let item = tokio::time::timeout(Duration::from_secs(30), watch.next())
            .await
            .expect("is notified in time");
        let WatchItem::Event { event, .. } = item.expect("continues").expect("no error") else {
            panic!("a resync")
        };
        assert_eq!((event.kind, event.path), (EventKind::Created, format!("/w/{n:02}")));
        assert!(event.zxid > last);
        last = event.zxid;
    }

    writer.close().await;
    watcher.close().await;
}

#[tokio::test]
async fn ephemeral_goes_with_its_session_and_not_before() {
    let cluster = LocalCluster::start(1).await.expect("starts");
    let other = Client::connect(&cluster.target()).await.expect("connects");
    let owner = Client::builder()
        .timeout(Duration::from_secs(1))
        .connect(&cluster.target())
        .await
        .expect("connects");
    owner.create("/e", "").ephemeral().await.expect("creates");
    let mut watch = other.watch("/e").await.expect("is armed");
    assert_eq!(owner.state(), State::Connected);
    drop(owner);
    let item = tokio::time::timeout(Duration::from_secs(30), watch.next()).await.expect("expires");
    let WatchItem::Event { event, .. } = item.expect("continues").expect("no error") else {
        panic!("a resync")
    };
    assert_eq!(event.kind, EventKind::Deleted);
    other.close().await;
}

#[tokio::test]
async fn refusals_reach_the_client_with_their_code() {
    let cluster = LocalCluster::start(1).await.expect("starts");
    let client = Client::connect(&cluster.target()).await.expect("connects");
    assert_eq!(client.get("/none").await.expect_err("is refused").code(), Code::NoNode);
    assert_eq!(client.create("/a/b", "").await.expect_err("is refused").code(), Code::NoNode);
    client.create("/a", "").await.expect("creates");
    assert_eq!(client.create("/a", "").await.expect_err("is refused").code(), Code::NodeExists);
    assert_eq!(
        client.delete("/a").version(7).await.expect_err("is refused").code(),
        Code::BadVersion
    );
    client.create("/a/b", "").await.expect("creates");
    assert_eq!(client.delete("/a").await.expect_err("is refused").code(), Code::NotEmpty);
    client.close().await;
}

/// docs/rules.md 7: clients of the cluster that was backed up lose their session, and their watches
/// have to read everything again.
#[tokio::test]
async fn a_restore_is_lost_to_sessions_and_a_resync_to_watches() {
    let mut cluster = LocalCluster::start(1).await.expect("starts");
    let holder = Client::builder().reopen().connect(&cluster.target()).await.expect("connects");
    holder.create("/kept", "").await.expect("creates");
    holder.create("/mine", "").ephemeral().await.expect("creates");
    let mut watch = holder.watch("/").recursive().await.expect("is armed");
    let watcher =
        Client::builder().sessionless().connect(&cluster.target()).await.expect("connects");
    let mut looking = watcher.watch("/").recursive().await.expect("is armed");
    let backup = tempfile::tempdir().expect("a directory");
    let file = backup.path().join("backup.qs");
    let active = cluster.node(0).expect("runs").context().active().expect("active");
    let snapshot = active.handle.snapshot_now().await.expect("a snapshot");

    std::fs::copy(snapshot.path(), &file).expect("copies");
    drop(active);
    let after = holder.create("/after-the-backup", "").await.expect("creates").stat.czxid;
    let first = holder.session_id();
    let mut states = holder.states();
    cluster.stop(0).await;
    cluster
        .replace_dir(0, |dir, member| {
            Ok(quorate_server::offline::restore(&file, dir, member).map(drop)?)
        })
        .expect("restores");
    cluster.restart(0).await.expect("starts again");

    let lost = async {
        loop {
            let state = futures::StreamExt::next(&mut states).await.expect("continues");
            assert_ne!(state, State::Closed, "a restore is no reason to give up");
            if state == State::Lost {
                return;
            }
        }
    };

    tokio::time::timeout(Duration::from_secs(60), lost).await.expect("is notified in time");
    for watch in [&mut watch, &mut looking] {
        let resync = async {
            loop {
                match watch.next().await.expect("continues").expect("no error") {
                    // The watch had already received this event before.
                    WatchItem::Event { event, .. } => assert!(event.zxid <= after),
                    WatchItem::Resync { zxid } => return zxid,
                }
            }
        };
        let zxid = tokio::time::timeout(Duration::from_secs(60), resync)
            .await
            .expect("is notified in time");
        assert!(zxid > after, "above everything that was ever seen");
    }

    let created = holder.create("/new", "").await.expect("a new session works");
    assert!(created.stat.czxid > after && holder.session_id() != first);
    assert!(holder.exists("/kept").await.expect("reads").is_some());
    assert!(holder.exists("/mine").await.expect("reads").is_none(), "it ended with its session");
    assert!(holder.exists("/after-the-backup").await.expect("reads").is_none());

    holder.close().await;
    watcher.close().await;
}

/// grpcurl needs the names of the services and their descriptors.
#[tokio::test]
async fn reflection_lists_services_and_their_descriptors() {
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };
    let cluster = LocalCluster::start(1).await.expect("starts");
    let at = cluster.node(0).expect("runs").context().address().client;
    let endpoint =
        tonic::transport::Endpoint::from_shared(format!("http://{at}")).expect("an address");
    let mut client = ServerReflectionClient::new(endpoint.connect().await.expect("connects"));
    let mut reflect = async |what| {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(what) };
        let requests = futures::stream::iter([request]);
        let mut answers =
            client.server_reflection_info(requests).await.expect("answers").into_inner();
        answers
            .message()
            .await
            .expect("no error")
            .expect("one answer")
            .message_response
            .expect("says something")
    };

    let MessageResponse::ListServicesResponse(services) =
        reflect(MessageRequest::ListServices(String::new())).await
    else {
        panic!("no list of services")
    };
    let names: Vec<&str> = services.service.iter().map(|service| service.name.as_str()).collect();
    for name in ["quorate.v1.Session", "quorate.v1.Cluster"] {
        assert!(names.contains(&name), "{names:?}");
        let symbol = MessageRequest::FileContainingSymbol(name.into());
        let MessageResponse::FileDescriptorResponse(file) = reflect(symbol).await else {
            panic!("no descriptor of {name}")
        };
        let text: Vec<u8> = file.file_descriptor_proto.concat();
        let short = name.rsplit('.').next().expect("a name");
        assert!(text.windows(short.len()).any(|window| window == short.as_bytes()), "{name}");
    }
}

/// A machine was restored from an image, so its node has forgotten entries that it had
/// acknowledged, and becomes the leader without them.
#[tokio::test]
async fn a_node_that_knows_more_than_its_leader_says_so() {
    let mut cluster = LocalCluster::start(3).await.expect("starts");
    let image = tempfile::tempdir().expect("a folder");
    cluster.stop(1).await;
    copy(cluster.dir(1), image.path());
    cluster.restart(1).await.expect("starts again");
    cluster.stop(2).await;
    let client = Client::connect(&cluster.target()).await.expect("connects");
    for number in 0..200 {
        client.create(format!("/{number}"), "").await.expect("the first two are a majority");
    }
    client.close().await;

    let lost_term = term(&cluster, 0).max(term(&cluster, 1));
    cluster.stop(0).await;
    cluster.stop(1).await;
    cluster
        .replace_dir(1, |dir, _| {
            copy(image.path(), dir);
            Ok(())
        })
        .expect("a new directory");
    cluster.restart(1).await.expect("starts on the old copy");
    cluster.restart(2).await.expect("starts again");

    let others = Admin::new(&format!(
        "{},{}",
        cluster.target_of(1),
        cluster.target_of(2).replace("quorate://", "")
    ));
    let others = others.expect("addresses");
    cluster.leader().await.expect("the other two are a majority");

    // In a later term, they can win every election against the node that knows more.
    until("a later term", async || {
        let later = term(&cluster, 1).min(term(&cluster, 2)) > lost_term;
        if !later {
            let _ = others.transfer_leader(None).await;
        }
        later
    })
    .await;

    cluster.restart(0).await.expect("starts again");
    let admin = Admin::new(&cluster.target_of(0)).expect("an address");
    until("a warning", async || {
        let warnings = admin.status().await.map(|status| status.warnings).unwrap_or_default();
        warnings.iter().any(|warning| warning.contains("has changes up to zxid"))
    })
    .await;

    // When the others have passed it, it keeps its state in a dump and gets theirs.
    let client = Client::connect(&cluster.target_of(1)).await.expect("connects");
    for number in 0..250 {
        client.create(format!("/new-{number}"), "").await.expect("the other two are a majority");
    }
    client.close().await;
    until("the state of the others", async || match Client::connect(&cluster.target_of(0)).await {
        Ok(client) => {
            let names = client.children("/").await.unwrap_or_default();
            client.close().await;
            names.iter().any(|name| name == "new-249") && !names.iter().any(|name| name == "199")
        }
        Err(_) => false,
    })
    .await;

    let mut files =
        fs::read_dir(cluster.dir(0)).expect("lists").map(|entry| entry.expect("lists").file_name());
    assert!(files.any(|name| name.to_string_lossy().starts_with("dump-")), "no dump");
}

/// Returns the current term of a running node.
fn term(cluster: &LocalCluster, at: usize) -> u64 {
    let active = cluster.node(at).expect("it runs").context().active();
    active.map_or(0, |active| active.handle.leadership().borrow().term)
}

/// Copies a folder with everything in it.
fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("a folder") {
        let (path, kind) =
            entry.and_then(|entry| Ok((entry.path(), entry.file_type()?))).expect("an entry");
        let target = to.join(path.file_name().expect("a name"));
        if kind.is_dir() {
            fs::create_dir(&target).expect("a folder");
            copy(&path, &target);
        } else if kind.is_file() {
            fs::copy(&path, &target).expect("a file");
        }
    }
}
