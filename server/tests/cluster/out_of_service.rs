//! Tests the answers of a node that can't serve requests, because it is starting or has lost its
//! quorum: to operators, to monitoring, and to new clients.
//!
//! Not here: what it still serves (node.rs), elections (server/raft/src).

use quorate_client::{
    admin::Admin,
    model::{Code, SessionId},
};
use quorate_server::{
    cluster::init,
    http,
    node::{Node, NodeOptions},
    testing::{LocalCluster, system},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Instant, timeout},
};

use crate::support::{TIMEOUT, eventually};

/// Sends bytes to a port, and returns everything that arrives until the connection is closed.
async fn send(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.expect("the port is open");
    stream.write_all(bytes).await.expect("it reads");
    let mut answer = Vec::new();
    // The connection may also be reset.
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("it is closed");
    answer
}

async fn send_text(address: &str, text: &str) -> String {
    String::from_utf8(send(address, text.as_bytes()).await).expect("text")
}

/// Repeats a request until the answer is the expected one.
async fn ask_until(address: &str, request: &str, condition: impl Fn(&str) -> bool) {
    eventually(request, async || {
        let answer = send_text(address, request).await;
        if condition(&answer) { Ok(()) } else { Err(answer) }
    })
    .await;
}

#[tokio::test]
async fn a_node_without_a_quorum_says_so_everywhere_and_keeps_no_client_waiting() {
    let mut cluster = LocalCluster::start(3).await.expect("starts");
    let leader = cluster.leader().await.expect("leads");
    let address = cluster.zookeeper(leader).expect("listens");
    let admin = Admin::new(&cluster.target_of(leader)).expect("well-formed");
    let status = admin.status().await.expect("answers");
    assert!(status.healthy && status.fault_margin == Some(1), "{status:?}");
    assert_eq!(send_text(&address, "isro").await, "rw");
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    for at in &others {
        cluster.stop(*at).await;
    }
    const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";
    ask_until(&address, "srvr", |answer| answer == NOT_SERVING).await;
    assert_eq!(send_text(&address, "mntr").await, NOT_SERVING);
    assert_eq!(
        (send_text(&address, "isro").await.as_str(), send_text(&address, "ruok").await.as_str()),
        ("null", "imok")
    );
    let status = admin.status().await.expect("answers");
    assert!(!status.healthy && status.fault_margin == Some(-1), "{status:?}");
    // A handshake: protocol 0, no zxid seen, 10 s, no session, an empty password of 16 bytes.
    let mut handshake = vec![0, 0, 0, 44];
    handshake.extend([0; 12]);
    handshake.extend(10_000_u32.to_be_bytes());
    handshake.extend([0; 8]);
    handshake.extend(16_u32.to_be_bytes());
    handshake.extend([0; 16]);
    assert!(
        send(&address, &handshake).await.is_empty(),
        "the connection is closed without a session"
    );

    cluster.restart(others[0]).await.expect("starts again");
    ask_until(&address, "srvr", |answer| answer.contains("Mode: ")).await;
    let deadline = Instant::now() + TIMEOUT;
    while !admin.status().await.expect("answers").healthy {
        assert!(Instant::now() < deadline, "it is back in service");
    }
}

/// Returns the status and the text of a page.
async fn get(address: &str, path: &str) -> String {
    send_text(
        address,
        &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"),
    )
    .await
}

#[tokio::test]
async fn a_starting_node_is_alive_but_not_ready() {
    let dir = tempfile::tempdir().expect("a folder");
    let options = || NodeOptions { log_segment_bytes: 8 << 20, ..NodeOptions::new(dir.path()) };
    let node = Node::start(options(), system()).await.expect("starts");
    init::init(node.context(), true).await.expect("a cluster of one");
    node.stop().await;

    // The ports are open, but the node hasn't read its data yet.
    let starting = Node::bind(options(), system()).await.expect("the ports are free");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(http::serve(listener, starting.context().clone(), Vec::new()));
    assert!(get(&address, "/livez").await.starts_with("HTTP/1.1 200 "));
    let ready = get(&address, "/readyz").await;
    assert!(
        ready.starts_with("HTTP/1.1 503 ")
            && ready.contains("this node is starting: it reads its data"),
        "{ready}"
    );
    let admin = Admin::new(&format!("quorate://{}", starting.context().address().client))
        .expect("well-formed");
    let status = admin.status().await.expect("answers");
    assert!(
        !status.healthy && status.warnings.iter().any(|text| text.contains("is starting")),
        "{status:?}"
    );

    // If the client only knows this node, it gets an error. If it knows another one, it uses that.
    let error = admin.sessions(SessionId(0), 0).await.expect_err("it serves no client");
    assert!(error.code() == Code::Behind && error.detail().contains("is starting"), "{error}");
    let other = tempfile::tempdir().expect("a folder");
    let options_of_other =
        NodeOptions { log_segment_bytes: 8 << 20, ..NodeOptions::new(other.path()) };
    let other = Node::start(options_of_other, system()).await.expect("starts");
    init::init(other.context(), true).await.expect("a cluster of one");
    let both = format!(
        "quorate://{},{}",
        starting.context().address().client,
        other.context().address().client
    );
    for _ in 0..8 {
        let admin = Admin::new(&both).expect("well-formed");
        admin
            .sessions(SessionId(0), 0)
            .await
            .expect("the node that serves is found, in whatever order they are tried");
    }

    let _node = starting.run().await.expect("reads its data");
    ask_until(
        &address,
        "GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
        |answer| answer.starts_with("HTTP/1.1 200 "),
    )
    .await;
}

#[tokio::test]
async fn a_new_cluster_is_ready_only_with_its_standard_recipes() {
    let dir = tempfile::tempdir().expect("a folder");
    let options = NodeOptions {
        log_segment_bytes: 8 << 20,
        standard_recipes: true,
        ..NodeOptions::new(dir.path())
    };
    let node = Node::start(options, system()).await.expect("starts");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(http::serve(listener, node.context().clone(), Vec::new()));
    let admin =
        Admin::new(&format!("quorate://{}", node.context().address().client)).expect("well-formed");

    init::init(node.context(), true).await.expect("a cluster of one");
    let request = "GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    ask_until(&address, request, |answer| answer.starts_with("HTTP/1.1 200 ")).await;
    assert!(!admin.list_recipes(None).await.expect("listed").standard_pending);
    node.stop().await;
}
