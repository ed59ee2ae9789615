//! Tests the ZooKeeper port byte by byte: what a client sends, and which replies come in which
//! order.
//!
//! Each test has its own cluster in its process, and connects over a socket with the records of
//! `quorate-jute`. Not here: the comparison with the original server, real clients.

mod membership;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use quorate_client::Client;
use quorate_jute::{
    ConnectRequest, ConnectResponse, MultiResult, Request, RequestHeader, Response, SetWatches,
    codes::{self, add_watch, event, op, watcher, xid},
};
use quorate_model::{Acl, Code, Identity, Permissions, Reply, SessionId, Stat};
use quorate_server::{session::outbox::Out, testing::LocalCluster};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

use crate::support::{
    TIMEOUT,
    raw::{Raw, Received, create},
};

fn set(path: &str, data: &'static str) -> Request {
    Request::SetData { path: path.into(), data: Some(data.into()), version: -1 }
}

fn delete(path: &str) -> Request {
    Request::Delete { path: path.into(), version: -1 }
}

fn get(path: &str, watch: bool) -> Request {
    Request::GetData { path: path.into(), watch }
}

fn exists(path: &str, watch: bool) -> Request {
    Request::Exists { path: path.into(), watch }
}

fn children(path: &str, watch: bool) -> Request {
    Request::GetChildren { path: path.into(), watch }
}

fn auth(credential: &'static str) -> Request {
    Request::Auth { kind: 0, scheme: "digest".into(), auth: credential.into() }
}

fn created(path: &str) -> Result<Response, i32> {
    Ok(Response::Path(Some(path.into())))
}

fn stat_of(response: Result<Response, i32>) -> Result<Stat> {
    match response {
        Ok(Response::Stat(stat) | Response::Data { stat, .. } | Response::Created { stat, .. }) => {
            Ok(stat)
        }
        other => bail!("{other:?} has no stat"),
    }
}

async fn start_one() -> Result<(LocalCluster, String)> {
    let cluster = LocalCluster::start(1).await?;
    let address = cluster.zookeeper(0)?;
    Ok((cluster, address))
}

#[tokio::test]
async fn the_handshake_answers_in_the_length_that_was_asked() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    for (read_only, length) in [(None, 36), (Some(false), 37)] {
        let mut raw = Raw::dial(&address).await?;
        let request = ConnectRequest {
            timeout_ms: 1,
            password: Bytes::from_static(&[0; 16]),
            read_only,
            ..Default::default()
        };
        raw.send(|out| request.encode(out)).await?;

        let frame = raw.frame().await?.expect("an answer");
        let response = ConnectResponse::decode(&frame)?;
        assert_eq!(
            (frame.len(), response.timeout_ms, response.read_only),
            (length, 4_000, read_only)
        );
        assert!(response.session > 0 && response.password.len() == 16);
    }

    Ok(())
}

#[tokio::test]
async fn a_session_is_attached_with_its_password_and_no_other() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut first = Raw::open(&address).await?;
    assert_eq!(first.request(create("/e", codes::create::EPHEMERAL)).await?, created("/e"));

    // Wrong password, unknown session, password of another length: the server reports that the
    // session has expired.
    for (session, password) in
        [(first.session, vec![1; 16]), (12_345_678, vec![0; 16]), (first.session, vec![])]
    {
        let mut stranger = Raw::hello(&address, session, password.into()).await?;
        assert_eq!((stranger.session, &stranger.password[..]), (0, &[0; 16][..]));
        stranger.closed().await?;
    }
    assert_eq!(
        stat_of(first.request(exists("/e", false)).await?)?.ephemeral_owner.0 as i64,
        first.session,
        "left alone"
    );

    let mut second = Raw::hello(&address, first.session, first.password.clone()).await?;
    assert_eq!(second.session, first.session);
    first.closed().await?;
    assert!(second.request(exists("/e", false)).await?.is_ok());
    assert_eq!(second.request(Request::CloseSession).await?, Ok(Response::Empty));

    second.closed().await?;
    let mut third = Raw::open(&address).await?;
    assert_eq!(third.request(exists("/e", false)).await?, Err(-101), "gone with its session");
    Ok(())
}

#[tokio::test]
async fn a_client_that_has_seen_more_is_disconnected() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::dial(&address).await?;
    let request =
        ConnectRequest { last_zxid_seen: 1 << 40, timeout_ms: 5_000, ..Default::default() };
    raw.send(|out| request.encode(out)).await?;
    raw.closed().await
}

#[tokio::test]
async fn what_is_no_frame_closes_the_connection() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    for bytes in [&b"\0\x10\0\0"[..], b"\xff\xff\xff\xff", b"\0\0\0\x04\0\0\0\x01"] {
        let mut fresh = Raw::dial(&address).await?;
        fresh.socket.write_all(bytes).await?;
        fresh.closed().await?;
        let mut raw = Raw::open(&address).await?;
        raw.socket.write_all(bytes).await?;
        raw.closed().await?;
    }
    Ok(())
}

/// Sends a four-letter word, and returns the answer.
async fn four_letter_word(address: &str, word: &str) -> Result<String> {
    let mut raw = Raw::dial(address).await?;
    raw.socket.write_all(word.as_bytes()).await?;
    let mut text = String::new();
    timeout(TIMEOUT, raw.socket.read_to_string(&mut text)).await??;
    Ok(text)
}

#[tokio::test]
async fn a_four_letter_word_is_answered_and_closed() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let beginnings = [
        ("ruok", "imok"),
        ("isro", "rw"),
        ("envi", "Environment:\nzookeeper.version=3.9"),
        ("conf", "clientPort="),
        ("nope", ""),
        ("dump", "dump is not executed because it is not in the whitelist."),
        ("cons", "cons is not executed because it is not in the whitelist."),
    ];

    for (word, beginning) in beginnings {
        let text = four_letter_word(&address, word).await?;
        assert!(
            text.starts_with(beginning) && text.is_empty() == beginning.is_empty(),
            "{word}: {text}"
        );
    }

    Ok(())
}

#[tokio::test]
async fn four_letter_words_report_the_activity_of_the_node() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    raw.request(create("/w", 0)).await?.expect("succeeds");
    raw.request(get("/w", true)).await?.expect("succeeds");
    let monitor = four_letter_word(&address, "mntr").await?;
    let value = |key: &str| {
        let line = monitor.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('\t'));
        line.unwrap_or_else(|| panic!("{key} is missing in\n{monitor}")).to_owned()
    };
    assert_eq!(value("zk_server_state"), "standalone");
    assert_eq!((value("zk_watch_count"), value("zk_global_sessions")), ("1".into(), "1".into()));
    assert_eq!((value("zk_packets_received"), value("zk_packets_sent")), ("3".into(), "3".into()));
    assert!(value("zk_znode_count").parse::<u64>()? >= 4);
    assert_eq!(
        four_letter_word(&address, "wchs").await?,
        "1 connections watching 1 paths\nTotal watches:1\n"
    );

    let stat = four_letter_word(&address, "stat").await?;
    assert!(stat.contains("Clients:\n\nLatency"), "clients are no part of it by default: {stat}");
    assert!(four_letter_word(&address, "conf").await?.contains("dataDir=\n"));
    let server = four_letter_word(&address, "srvr").await?;
    assert!(
        server.starts_with("Zookeeper version: 3.9") && server.contains("\nMode: standalone\n"),
        "{server}"
    );
    Ok(())
}

#[tokio::test]
async fn words_that_the_operator_has_chosen_name_clients() -> Result<()> {
    let cluster =
        LocalCluster::start_with(1, |options| options.zookeeper.words = vec!["*".into()]).await?;
    let address = cluster.zookeeper(0)?;
    let mut raw = Raw::open(&address).await?;
    raw.request(get("/", false)).await?.expect("succeeds");
    let stat = four_letter_word(&address, "stat").await?;
    assert!(
        stat.contains("Clients:\n /127.0.0.1:") && stat.contains("(queued=0,recved=2,sent=2)"),
        "{stat}"
    );
    assert!(!four_letter_word(&address, "conf").await?.contains("dataDir=\n"));
    Ok(())
}

#[tokio::test]
async fn what_does_not_decode_has_zookeepers_answer() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    let bad = Request::AddWatch { path: "/a".into(), mode: 9 };
    assert_eq!(raw.request(bad).await?, Err(-5));
    assert_eq!(raw.request(create("/a", 77)).await?, Err(-8));

    let mixed = vec![get("/", false), Request::Check { path: "/".into(), version: -1 }];
    assert_eq!(raw.request(Request::Multi(mixed)).await?, Err(-5));
    assert_eq!(raw.request(Request::Multi(vec![get("/", false)])).await?, Err(-5));
    let reconfig = Request::Reconfig {
        joining: None,
        leaving: Some("1".into()),
        new_members: None,
        config: -1,
    };
    assert_eq!(raw.request(reconfig).await?, Err(codes::RECONFIG_DISABLED));
    assert_eq!(
        raw.request(Request::Sasl { token: Some(Bytes::new()) }).await?,
        Ok(Response::Token(None))
    );

    // A single check isn't a valid operation.
    raw.pipeline(&[Request::Check { path: "/".into(), version: 0 }]).await?;
    let (header, received) = raw.receive(op::CHECK).await?;
    assert_eq!((header.zxid, received), (-1, Received::Reply(raw.xid, Err(-6))));
    raw.closed().await
}

#[tokio::test]
async fn replies_come_in_the_order_of_the_requests() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    let sync = || Request::Sync { path: Some("/a".into()) };
    let requests = [
        create("/a", 0),
        get("/a", false),
        set("/a", "1"),
        set("/a", "2"),
        get("/a", false),
        sync(),
        exists("/none", false),
        set("/none", "1"),
        children("/", false),
        delete("/a"),
        get("/a", false),
    ];

    raw.pipeline(&requests).await?;
    let mut last = 0;
    let mut results = Vec::new();
    for (at, request) in requests.iter().enumerate() {
        let (header, received) = raw.receive(request.op()).await?;
        assert_eq!(header.xid, at as i32 + 1);
        assert!(header.zxid >= last, "{} after {last}", header.zxid);
        last = header.zxid;
        let Received::Reply(_, result) = received else { bail!("{received:?}") };
        results.push(result);
    }

    let data = |at: usize| match &results[at] {
        Ok(Response::Data { data, .. }) => data.clone().unwrap_or_default(),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        (data(1), data(4)),
        ("x".into(), "2".into()),
        "a read sees the session's earlier writes"
    );
    assert_eq!(results[5], created("/a"));
    assert_eq!((&results[6], &results[7], &results[10]), (&Err(-101), &Err(-101), &Err(-101)));
    assert_eq!(results[8], Ok(Response::Names(vec!["a".into(), "zookeeper".into()])));
    Ok(())
}

#[tokio::test]
async fn more_than_a_window_of_writes_waits_its_turn() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    let requests: Vec<_> = (0..1_000)
        .flat_map(|n| [create(&format!("/n{n}"), 0), get(&format!("/n{n}"), false)])
        .collect();
    raw.pipeline(&requests).await?;
    for (at, request) in requests.iter().enumerate() {
        let (header, received) = raw.receive(request.op()).await?;
        assert_eq!((header.xid, header.error), (at as i32 + 1, 0), "{received:?}");
    }
    assert_eq!(
        raw.request(Request::GetAllChildrenNumber { path: "/".into() }).await?,
        Ok(Response::Number(1_003))
    );
    Ok(())
}

#[tokio::test]
async fn a_notification_comes_before_the_writers_own_reply() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    raw.make("/a").await?.into_anyhow()?;
    for watch in [get("/a", true), get("/a", true), children("/a", true), exists("/b", true)] {
        let _ = raw.request(watch).await?;
    }
    raw.pipeline(&[
        set("/a", "1"),
        create("/b", 0),
        create("/a/c", 0),
        set("/a", "2"),
        delete("/b"),
    ])
    .await?;

    let mut order = Vec::new();
    for op in [0, op::SET_DATA, 0, op::CREATE, 0, op::CREATE, op::SET_DATA, op::DELETE] {
        order.push(match raw.receive(op).await?.1 {
            Received::Event(kind, path) => format!("{kind} {path}"),
            Received::Reply(xid, _) => format!("#{}", xid - 5),
        });
    }
    assert_eq!(
        order,
        ["3 /a", "#1", "1 /b", "#2", "4 /a", "#3", "#4", "#5"],
        "once each, registered twice or not"
    );
    Ok(())
}

/// After a connection was closed, it gets no more events. If its reads were still answered from a
/// newer state, the client would report this zxid when it reconnects, and would never get the
/// event.
#[tokio::test]
async fn a_closed_connection_gets_no_reply_whose_event_it_has_missed() -> Result<()> {
    let (cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    let mut other = Raw::open(&address).await?;
    raw.make("/a").await?.into_anyhow()?;
    raw.make("/b").await?.into_anyhow()?;
    raw.request(get("/a", true)).await?.into_anyhow()?;
    let active = cluster.node(0)?.context().active().context("it runs")?;
    let (go_on, stopped) = std::sync::mpsc::channel::<()>();

    active.handle.on_state(Box::new(move |_| assert!(stopped.recv().is_err())));
    let mut connections = Vec::new();
    for (raw, requests) in
        [(&mut other, vec![set("/a", "new")]), (&mut raw, vec![delete("/b"), get("/a", false)])]
    {
        raw.pipeline(&requests).await?;
        let connection =
            active.registry.holder(SessionId(raw.session as u64)).context("it is attached")?;
        let written = async {
            while connection.inflight() == 0 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, written).await?;
        connections.push(connection);
    }

    // Simulates that the deletion was applied first, and the connection was closed then.
    let outbox = &connections[1].outbox;
    let xid = connections[1].unanswered()[0];
    outbox.push(Out::Written {
        xid,
        zxid: active.handle.zxid(),
        result: Ok(Reply::Deleted),
        detail: String::new(),
    });

    outbox.push(Out::Goodbye { code: Code::Closing, message: String::new() });
    active.handle.want_view();
    drop(go_on);
    assert!(matches!(raw.receive(op::DELETE).await?.1, Received::Reply(_, Ok(_))));
    raw.closed().await
}

trait IntoAnyhow<T> {
    fn into_anyhow(self) -> Result<T>;
}

impl<T> IntoAnyhow<T> for Result<T, i32> {
    fn into_anyhow(self) -> Result<T> {
        self.map_err(|error| anyhow::anyhow!("refused: {error}"))
    }
}

#[tokio::test]
async fn persistent_watches_stay_until_they_are_removed() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    let mut other = Raw::open(&address).await?;
    raw.make("/p").await?.into_anyhow()?;
    let add = |path: &str, mode| Request::AddWatch { path: path.into(), mode };
    assert_eq!(raw.request(add("/p", add_watch::PERSISTENT)).await?, Ok(Response::Number(0)));
    assert_eq!(
        raw.request(add("/r", add_watch::PERSISTENT_RECURSIVE)).await?,
        Ok(Response::Number(0))
    );

    for request in [
        create("/p/a", 0),
        set("/p", "1"),
        create("/r", 0),
        create("/r/a", 0),
        set("/r/a", "1"),
        delete("/p/a"),
    ] {
        other.request(request).await?.into_anyhow()?;
    }

    let mut events = Vec::new();
    for _ in 0..6 {
        events.push(raw.event().await?);
    }
    let expected = [
        (event::CHILDREN_CHANGED, "/p"),
        (event::DATA_CHANGED, "/p"),
        (event::CREATED, "/r"),
        (event::CREATED, "/r/a"),
        (event::DATA_CHANGED, "/r/a"),
        (event::CHILDREN_CHANGED, "/p"),
    ];
    assert_eq!(events, expected.map(|(kind, path)| (kind, path.to_owned())));

    let check = |kind| Request::CheckWatches { path: "/p".into(), kind };
    let remove = |kind| Request::RemoveWatches { path: "/p".into(), kind };
    assert_eq!(raw.request(check(watcher::PERSISTENT)).await?, Ok(Response::Empty));
    assert_eq!(raw.request(check(watcher::DATA)).await?, Err(-121));
    assert_eq!(raw.request(remove(watcher::CHILDREN)).await?, Err(-121));
    assert_eq!(raw.request(remove(watcher::ANY)).await?, Ok(Response::Empty));
    assert_eq!(raw.request(check(watcher::ANY)).await?, Err(-121));

    other.request(set("/p", "2")).await?.into_anyhow()?;
    other.request(set("/r", "2")).await?.into_anyhow()?;
    assert_eq!(raw.event().await?, (event::DATA_CHANGED, "/r".into()), "and nothing of /p");
    Ok(())
}

#[tokio::test]
async fn watches_are_registered_again_with_what_was_missed() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    for path in ["/same", "/set", "/gone", "/grown", "/quiet"] {
        raw.make(path).await?.into_anyhow()?;
    }
    let seen = stat_of(raw.request(exists("/quiet", false)).await?)?.czxid.as_i64();
    for request in [set("/set", "1"), delete("/gone"), create("/grown/a", 0), create("/came", 0)] {
        raw.request(request).await?.into_anyhow()?;
    }

    let paths = |paths: &[&str]| paths.iter().map(|path| path.to_string()).collect::<Vec<_>>();
    let watches = Request::SetWatches2(SetWatches {
        relative_zxid: seen,
        data: paths(&["/same", "/set", "/gone"]),
        exist: paths(&["/came", "/later"]),
        child: paths(&["/quiet", "/grown", "/gone"]),
        persistent: paths(&["/p"]),
        recursive: paths(&["/r"]),
    });

    raw.pipeline(&[watches]).await?;
    let missed = [
        (event::DATA_CHANGED, "/set"),
        (event::DELETED, "/gone"),
        (event::CREATED, "/came"),
        (event::CHILDREN_CHANGED, "/grown"),
        (event::DELETED, "/gone"),
    ];
    for (kind, path) in missed {
        assert_eq!(raw.event().await?, (kind, path.to_owned()));
    }
    assert_eq!(
        raw.receive(op::SET_WATCHES2).await?.1,
        Received::Reply(raw.xid, Ok(Response::Empty))
    );

    for (request, kind, path) in [
        (set("/same", "1"), event::DATA_CHANGED, "/same"),
        (create("/later", 0), event::CREATED, "/later"),
        (create("/quiet/a", 0), event::CHILDREN_CHANGED, "/quiet"),
        (create("/p", 0), event::CREATED, "/p"),
        (create("/r", 0), event::CREATED, "/r"),
        (create("/r/a", 0), event::CREATED, "/r/a"),
    ] {
        raw.pipeline(std::slice::from_ref(&request)).await?;
        assert_eq!(raw.event().await?, (kind, path.to_owned()));
        assert!(matches!(raw.receive(request.op()).await?.1, Received::Reply(_, Ok(_))));
    }

    Ok(())
}

#[tokio::test]
async fn a_multi_is_all_or_nothing_and_reports_each_step() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    raw.make("/a").await?.into_anyhow()?;
    let Request::Create(plain) = create("/a/c", 0) else { bail!("a create") };
    let steps = vec![
        create("/a/b", 0),
        Request::Create2(plain),
        set("/a", "1"),
        Request::Check { path: "/a".into(), version: 1 },
        delete("/a/b"),
    ];
    let Ok(Response::Multi(results)) = raw.request(Request::Multi(steps)).await? else {
        bail!("results")
    };
    let [
        MultiResult::Created { path: first, stat: None },
        MultiResult::Created { path: second, stat: Some(stat) },
        MultiResult::Set { stat: parent },
        MultiResult::Checked,
        MultiResult::Deleted,
    ] = &results[..]
    else {
        bail!("{results:?}")
    };
    assert_eq!((first.as_str(), second.as_str(), stat.czxid), ("/a/b", "/a/c", parent.mzxid));

    let failing = vec![create("/a/d", 0), delete("/a/none"), set("/a", "2")];
    let failed = [0, -101, codes::RUNTIME_INCONSISTENCY].map(MultiResult::Error).to_vec();
    assert_eq!(raw.request(Request::Multi(failing)).await?, Ok(Response::Multi(failed)));
    assert_eq!(raw.request(Request::Multi(Vec::new())).await?, Ok(Response::Multi(Vec::new())));

    let reads = vec![get("/a", false), get("/none", false), children("/a", false)];
    let Ok(Response::Multi(results)) = raw.request(Request::MultiRead(reads)).await? else {
        bail!("results")
    };
    assert!(
        matches!(&results[0], MultiResult::Data { data: Some(data), .. } if data == "1"),
        "{results:?}"
    );
    assert_eq!(results[1..], [MultiResult::Error(-101), MultiResult::Children(vec!["c".into()])]);
    Ok(())
}

#[tokio::test]
async fn credentials_count_from_the_moment_they_are_shown() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    let mut other = Raw::open(&address).await?;
    let auth = |scheme: &str, auth: &'static str| Request::Auth {
        kind: 0,
        scheme: scheme.into(),
        auth: auth.into(),
    };

    let Request::Create(mut secret) = create("/secret", 0) else { bail!("a create") };
    secret.acl = vec![Acl { permissions: Permissions::ALL, identity: Identity::new("auth", "") }];
    assert_eq!(
        raw.request(Request::Create(secret.clone())).await?,
        Err(-114),
        "not authenticated yet"
    );
    assert_eq!(raw.request(auth("digest", "joe:pw")).await?, Ok(Response::Empty));
    assert_eq!(raw.request(Request::Create(secret)).await?, created("/secret"));

    let Ok(Response::Who(who)) = raw.request(Request::WhoAmI).await? else { bail!("an answer") };
    let who: Vec<_> = who.iter().map(|info| (info.scheme.as_str(), info.user.as_str())).collect();
    assert_eq!(who, [("ip", "127.0.0.1"), ("digest", "joe")]);
    assert_eq!(other.request(get("/secret", false)).await?, Err(-102));
    assert_eq!(other.request(Request::GetAcl { path: "/secret".into() }).await?, Err(-102));

    other.pipeline(&[set("/secret", "1"), auth("digest", "joe:pw"), set("/secret", "2")]).await?;
    for (op, ok) in [(op::SET_DATA, false), (op::AUTH, true), (op::SET_DATA, true)] {
        let (header, _) = other.receive(op).await?;
        assert_eq!(header.error == 0, ok, "{header:?}");
    }

    raw.pipeline(&[auth("nonsense", "")]).await?;
    let (header, received) = raw.receive(op::AUTH).await?;
    assert_eq!((header.zxid, received), (0, Received::Reply(raw.xid, Err(-115))));
    raw.closed().await
}

#[tokio::test]
async fn both_protocols_see_the_same_data() -> Result<()> {
    let cluster = LocalCluster::start(3).await?;
    let mut raw = Raw::open(&cluster.zookeeper(0)?).await?;
    let native = Client::connect(&cluster.target_of(1)).await?;
    assert_eq!(raw.request(create("/e", codes::create::EPHEMERAL)).await?, created("/e"));

    let stat = native.exists("/e").await?.expect("seen by a native client");
    assert_eq!(stat.ephemeral_owner.0 as i64, raw.session);
    native.create("/n", "native").await?;

    // Another session has written this. Without a sync, this node might not have it yet.
    raw.request(Request::Sync { path: Some("/".into()) }).await?.into_anyhow()?;
    assert!(
        matches!(raw.request(get("/n", true)).await?, Ok(Response::Data { data: Some(data), .. }) if data == "native")
    );

    native.set("/n", "again").await?;
    assert_eq!(raw.event().await?, (event::DATA_CHANGED, "/n".into()));

    // The session moves to another node, and the old connection is closed.
    let mut reattached =
        Raw::hello(&cluster.zookeeper(2)?, raw.session, raw.password.clone()).await?;
    assert_eq!(reattached.session, raw.session);

    raw.closed().await?;
    assert_eq!(
        reattached.request(Request::GetEphemerals { prefix: "/".into() }).await?,
        Ok(Response::Names(vec!["/e".into()]))
    );
    assert_eq!(reattached.request(Request::CloseSession).await?, Ok(Response::Empty));
    assert_eq!(native.exists("/e").await?, None);

    native.close().await;
    Ok(())
}

#[tokio::test]
async fn a_ping_is_answered_by_a_node_that_is_alone() -> Result<()> {
    let (_cluster, address) = start_one().await?;
    let mut raw = Raw::open(&address).await?;
    raw.send(|out| RequestHeader { xid: xid::PING, op: op::PING }.encode(out)).await?;
    let (header, _) = raw.receive(op::PING).await?;
    assert_eq!((header.xid, header.error), (xid::PING, 0));
    raw.send(|out| RequestHeader { xid: xid::PING, op: op::PING }.encode(out)).await?;
    assert_eq!(raw.receive(op::PING).await?.0.xid, xid::PING);
    Ok(())
}
