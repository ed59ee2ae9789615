//! Tests TLS with whole nodes: three nodes with certificates, clients with and without, renewal,
//! and errors.
//!
//! Not here: single handshakes and files (server/common/src/tls/tests.rs), the command line
//! (cert.rs).

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::{Bytes, BytesMut};
use quorate_client::{
    Client, State, Tls,
    admin::Admin,
    model::{Acl, Code, Identity, NodeId, Permissions},
};
use quorate_jute::{
    ConnectRequest, Reader, ReplyHeader, Request, RequestHeader, Response, begin_frame, codes::op,
    end_frame, take_frame,
};
use quorate_seam::{SystemNet, free_ports};
use quorate_server::{
    cluster::{init, wire},
    node::{Node, NodeOptions},
    raft::{self, Peers},
    testing::{Certificates, LocalCluster, system},
    tls,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Instant, sleep},
};
use tokio_rustls::{
    TlsConnector,
    rustls::{self, pki_types::pem::PemObject},
};

use crate::support::TIMEOUT;

fn as_client(made: &Certificates, name: &str) -> Tls {
    let (cert, key) = made.client(name);
    Tls::new().ca_file(made.client_ca()).cert_file(cert).key_file(key)
}

/// Returns the reason why a client can't connect.
async fn connect_error(tls: Option<Tls>, target: &str) -> String {
    let builder = Client::builder().sessionless();
    let builder = match tls {
        Some(tls) => builder.tls(tls),
        None => builder,
    };
    let client = builder.connect_lazy(target).expect("well-formed");
    let deadline = Instant::now() + TIMEOUT;
    loop {
        assert_ne!(client.state(), State::Connected, "was let in");
        let connect_error = client.last_failure();
        if !connect_error.is_empty() {
            return connect_error;
        }
        assert!(Instant::now() < deadline, "says nothing");
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_cluster_with_tls_knows_its_members_and_its_clients_by_their_certificates() {
    let made = Certificates::new();
    // The ids of the nodes follow from their certificates, not from their order.
    let numbers = [3, 1, 2];
    let mut cluster = LocalCluster::secure(3, |at| made.node(numbers[at])).await.expect("starts");
    for (at, number) in numbers.into_iter().enumerate() {
        let active =
            cluster.node(at).expect("runs").context().active().expect("belongs to the cluster");
        assert_eq!(active.identity.node, NodeId(number));
    }
    let target = cluster.target();
    let app =
        Client::builder().tls(as_client(&made, "app")).connect(&target).await.expect("connects");
    let identities = app.who_am_i().await.expect("answers");
    let named = Identity::new("x509", "CN=app");
    assert!(identities.contains(&named), "{identities:?}");
    let mine = Acl { permissions: Permissions::ALL, identity: named };
    app.create("/mine", "secret").acl(vec![mine]).await.expect("creates");
    app.create("/auth", "secret").acl(Acl::creator()).await.expect("creates");

    // Only with the connection string. Without a certificate, the client has no identity of its
    // own.
    let ca = made.client_ca().display().to_string();
    let with_ca = format!("quorates{}?ca={ca}", target.strip_prefix("quorate").expect("plain"));
    let stranger = Client::connect(&with_ca).await.expect("connects");
    let other =
        Client::builder().tls(as_client(&made, "other")).connect(&target).await.expect("connects");
    for path in ["/mine", "/auth"] {
        assert_eq!(app.get(path).await.expect("is let in").data.as_deref(), Some(&b"secret"[..]));
        for refused in [&stranger, &other] {
            assert_eq!(
                refused.get(path).await.map_err(|error| error.code()).err(),
                Some(Code::NoAuth),
                "{path}"
            );
        }
    }
    // Not connected to the node that is stopped below, because within one process the connection
    // would continue after that.
    let staying =
        cluster.target_of(numbers.iter().position(|number| *number == 1).expect("is there"));
    let admin = Admin::new(&format!("{staying}?ca={ca}")).expect("well-formed");
    assert_eq!(admin.status().await.expect("answers").members.len(), 3);

    // A node that returns with an empty directory gets another id, for which its certificate is
    // valid, too.
    let lost = (0..3).find(|at| numbers[*at] == 2).expect("is there");
    cluster.stop(lost).await;
    cluster.wipe(lost).expect("is stopped");
    cluster.restart(lost).await.expect("starts");
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let members = admin.status().await.map(|status| status.members).unwrap_or_default();
        let fresh = |id: u64| id > tls::MEMBERS_MAX && id % tls::MEMBERS_MAX == 2;
        if members.len() == 3
            && members.iter().any(|seen| fresh(seen.id) && seen.role != "learner" && seen.reachable)
        {
            break;
        }
        assert!(Instant::now() < deadline, "not taken in: {members:?}");
        sleep(Duration::from_millis(50)).await;
    }
    app.set("/mine", "again").await.expect("continues");
}

/// `quorate cert node --host db1` creates such certificates: they contain the host name, but the
/// membership has the IP address.
#[tokio::test]
async fn a_lost_node_comes_back_where_certificates_have_names_alone() {
    let made = Certificates::new();
    let ports = free_ports(3).expect("free ports");
    let join: Vec<String> = ports.iter().map(|port| format!("localhost:{port}")).collect();
    let mut dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().expect("a folder")).collect();
    let start = async |at: usize, dir: &Path| {
        let member = at as u64 + 1;
        let hosts = ["localhost".to_owned()];
        let mut tls = made.node(member);
        (tls.peer.cert, tls.peer.key) = made.issue(&format!("named-{member}"), |peers, _| {
            peers.peer(member, &hosts, Duration::from_secs(86_400))
        });
        let options = NodeOptions {
            listen_peer: join[at].clone(),
            join: join.clone(),
            tls,
            ..NodeOptions::new(dir)
        };
        Node::start(options, system()).await.expect("starts")
    };

    let mut nodes = Vec::new();
    for (at, dir) in dirs.iter().enumerate() {
        nodes.push(start(at, dir.path()).await);
    }
    init::init(nodes[0].context(), false).await.expect("initialises");
    let deadline = Instant::now() + TIMEOUT;
    let leads = |node: &Node| {
        node.context().active().is_some_and(|active| active.handle.leadership().borrow().is_leader)
    };

    while !nodes.iter().any(leads) {
        assert!(Instant::now() < deadline, "there is no leader");
        sleep(Duration::from_millis(20)).await;
    }
    nodes.pop().expect("the third").stop().await;
    dirs[2] = tempfile::tempdir().expect("a folder");
    let third = start(2, dirs[2].path()).await;
    loop {
        let id = third.context().active().map(|active| active.identity.node);
        if id.is_some_and(|id| id.0 > tls::MEMBERS_MAX && id.0 % tls::MEMBERS_MAX == 3) {
            break;
        }
        assert!(Instant::now() < deadline, "not taken in: {:?}", third.context().notice());
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn refused_clients_get_the_reason() {
    let made = Certificates::new();
    let other = Certificates::new();
    let open = LocalCluster::start(1).await.expect("starts");
    let mut config = made.node(1);
    config.client.require_client_cert = true;
    let closed = LocalCluster::secure(1, |_| config.clone()).await.expect("starts");
    let message = connect_error(None, &closed.target()).await;
    assert!(message.contains("it speaks TLS; connect with quorates://"), "{message}");

    let message = connect_error(Some(as_client(&made, "app")), &open.target()).await;
    assert!(message.contains("it does not speak TLS"), "{message}");
    let message = connect_error(Some(as_client(&other, "app")), &closed.target()).await;
    assert!(message.contains("signed by no CA that is trusted here"), "{message}");

    let message =
        connect_error(Some(as_client(&made, "app").server_name("elsewhere")), &closed.target())
            .await;
    assert!(message.contains("not for elsewhere, but for"), "{message}");
    let message = connect_error(Some(Tls::new().ca_file(made.client_ca())), &closed.target()).await;
    assert!(message.contains("it asks for a client certificate"), "{message}");

    let (cert, key) = other.client("app");
    let foreign = Tls::new().ca_file(made.client_ca()).cert_file(cert).key_file(key);
    let message = connect_error(Some(foreign), &closed.target()).await;
    assert!(
        message.contains("does not trust the CA") || message.contains("does not accept"),
        "{message}"
    );

    Client::builder()
        .tls(as_client(&made, "app"))
        .connect(&closed.target())
        .await
        .expect("is let in");
}

#[tokio::test]
async fn a_peer_is_only_the_member_of_its_certificate() {
    let made = Certificates::new();
    let other = Certificates::new();
    let cluster = LocalCluster::secure(2, |at| made.node(at as u64 + 1)).await.expect("starts");
    let context = cluster.node(0).expect("runs").context();
    let address = context.address().peer;
    let active = context.active().expect("runs");
    let as_peer = |made: &Certificates, claimed: u64| {
        let identity = raft::Identity { cluster: active.identity.cluster, id: NodeId(claimed) };
        let endpoint = tls::Tls::load(&made.node(3)).expect("good").peer();
        let peers = Peers::new(identity, Arc::new(SystemNet), endpoint);
        let address = address.clone();
        async move { peers.call_address(&address, wire::INFO, Bytes::new(), TIMEOUT).await }
    };

    as_peer(&made, 3).await.expect("is who it is");
    as_peer(&made, 0).await.expect("is no member yet");
    let error = as_peer(&made, 2).await.expect_err("is another").to_string();
    assert!(error.contains("is for member 3, and its holder claims to be node 2"), "{error}");

    let error = as_peer(&other, 3).await.expect_err("is of another CA").to_string();
    assert!(error.contains("no CA that is trusted here"), "{error}");
    let plain = Peers::new(raft::Identity { cluster: 0, id: NodeId(0) }, Arc::new(SystemNet), None);
    plain
        .call_address(&address, wire::INFO, Bytes::new(), TIMEOUT)
        .await
        .expect_err("speaks plain text");
}

#[tokio::test]
async fn nodes_with_the_same_number_create_no_cluster() {
    let made = Certificates::new();
    let error =
        LocalCluster::secure(2, |_| made.node(1)).await.expect_err("both are member 1").to_string();
    assert!(error.contains("are both for member 1"), "{error}");
}

#[tokio::test]
async fn new_certificates_are_loaded_while_old_connections_stay_open() {
    let made = Certificates::new();
    let config = made.node(1);
    let cluster = LocalCluster::secure(1, |_| config.clone()).await.expect("starts");
    let with_name = |name: &str| Client::builder().tls(as_client(&made, "app").server_name(name));
    let old = with_name("localhost").connect(&cluster.target()).await.expect("connects");
    old.create("/a", "").ephemeral().await.expect("creates");
    let fresh = made.issue("fresh", |_, clients| {
        clients.server(1, &["fresh.example".into()], Duration::from_secs(86_400 * 90))
    });

    fs::rename(fresh.1, &config.client.key).expect("ours");
    fs::rename(fresh.0, &config.client.cert).expect("ours");
    cluster.node(0).expect("runs").context().tls().reload();
    with_name("fresh.example").connect(&cluster.target()).await.expect("sees the new one");
    let message =
        connect_error(Some(as_client(&made, "app").server_name("localhost")), &cluster.target())
            .await;
    assert!(message.contains("but for fresh.example"), "{message}");

    old.set("/a", "1").await.expect("continues");
    assert_eq!(
        (old.state(), old.last_failure().as_str()),
        (State::Connected, ""),
        "it never had to connect again"
    );
}

#[tokio::test]
async fn plain_clients_may_stay_while_others_move_over() {
    let made = Certificates::new();
    let mut config = made.node(1);
    config.client.plain_too = true;
    let cluster = LocalCluster::secure(1, |_| config.clone()).await.expect("starts");
    let plain = Client::connect(&cluster.target()).await.expect("connects");
    let with_tls = Client::builder()
        .tls(as_client(&made, "app"))
        .connect(&cluster.target())
        .await
        .expect("connects");
    plain.create("/a", "1").await.expect("creates");
    assert_eq!(with_tls.get("/a").await.expect("reads").data.as_deref(), Some(&b"1"[..]));
    assert!(
        plain.who_am_i().await.expect("answers").iter().all(|identity| identity.scheme != "x509")
    );
}

/// Returns TLS settings for a client that knows nothing about Quorate.
fn plain_tls(made: &Certificates, identity: Option<&str>) -> TlsConnector {
    tls_with(made, identity.map(|name| made.client(name)))
}

/// The same with a certificate and its key.
fn tls_with(made: &Certificates, identity: Option<(PathBuf, PathBuf)>) -> TlsConnector {
    let pem = |path: &std::path::Path| fs::read(path).expect("made");
    let mut roots = rustls::RootCertStore::empty();
    for der in tls::certificates(&pem(&made.client_ca())).expect("a CA") {
        roots.add(der).expect("a CA");
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("has them")
        .with_root_certificates(roots);
    let config = match identity {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let chain = tls::certificates(&pem(&cert)).expect("a certificate");
            let key = rustls::pki_types::PrivateKeyDer::from_pem_slice(&pem(&key)).expect("a key");
            builder.with_client_auth_cert(chain, key).expect("belong together")
        }
    };

    TlsConnector::from(Arc::new(config))
}

/// Uses ZooKeeper's protocol to open a session and call `whoAmI`.
async fn who_am_i(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Vec<(String, String)> {
    let mut out = BytesMut::new();
    let at = begin_frame(&mut out);
    let password = Bytes::from_static(&[0; 16]);
    ConnectRequest { timeout_ms: 30_000, password, read_only: Some(false), ..Default::default() }
        .encode(&mut out);
    end_frame(&mut out, at);
    let at = begin_frame(&mut out);
    RequestHeader { xid: 1, op: op::WHO_AM_I }.encode(&mut out);
    Request::WhoAmI.encode(&mut out);
    end_frame(&mut out, at);
    stream.write_all(&out).await.expect("is sent");

    let mut input = BytesMut::new();
    let mut frames = Vec::new();
    while frames.len() < 2 {
        match take_frame(&mut input, 1 << 20).expect("whole") {
            Some(frame) => frames.push(frame),
            None => assert_ne!(
                stream.read_buf(&mut input).await.expect("is answered"),
                0,
                "closed instead"
            ),
        }
    }

    let mut reader = Reader::new(&frames[1]);
    assert_eq!(ReplyHeader::decode(&mut reader).expect("a header").error, 0);
    let Ok(Response::Who(who)) = Response::decode(op::WHO_AM_I, &mut reader) else {
        panic!("another answer")
    };
    who.into_iter().map(|info| (info.scheme, info.user)).collect()
}

#[tokio::test]
async fn zookeepers_clients_have_tls_on_the_port_they_know() {
    let made = Certificates::new();
    let mut config = made.node(1);
    config.client.plain_too = true;
    let cluster = LocalCluster::secure(1, |_| config.clone()).await.expect("starts");
    let address = cluster.zookeeper(0).expect("is spoken");
    let name = || rustls::pki_types::ServerName::try_from("127.0.0.1").expect("an address");
    let ip = ("ip".to_owned(), "127.0.0.1".to_owned());
    for (identity, more) in
        [(Some("kazoo"), vec![("x509".to_owned(), "CN=kazoo".to_owned())]), (None, Vec::new())]
    {
        let socket = TcpStream::connect(&address).await.expect("connects");
        let stream =
            plain_tls(&made, identity).connect(name(), socket).await.expect("shakes hands");
        assert_eq!(who_am_i(stream).await, [vec![ip.clone()], more].concat());
    }
    assert_eq!(who_am_i(TcpStream::connect(&address).await.expect("connects")).await, [ip]);

    let mut socket = TcpStream::connect(&address).await.expect("connects");
    socket.write_all(b"ruok").await.expect("is sent");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.expect("is answered");
    assert_eq!(answer, "imok");
}

/// rustls doesn't verify a client's certificate again when a session is resumed.
#[tokio::test]
async fn an_expired_certificate_is_refused_on_resumed_sessions_too() {
    let made = Certificates::new();
    let cluster = LocalCluster::secure(1, |_| made.node(1)).await.expect("starts");
    let address = cluster.zookeeper(0).expect("is spoken");

    // Certificates are valid from a time in the past, because clocks may differ.
    let begins = |cert: &Path| {
        let der =
            tls::certificates(&fs::read(cert).expect("made")).expect("a certificate").remove(0);
        u64::try_from(tls::Certificate::read(&der).expect("well-formed").not_before)
            .expect("after 1970")
    };

    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970");
    let valid = now - Duration::from_secs(begins(&made.client("other").0)) + Duration::from_secs(3);
    let connector =
        tls_with(&made, Some(made.issue("short", |_, clients| clients.client("short", valid))));
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").expect("an address");
    let resume = async || {
        let socket = TcpStream::connect(&address).await.expect("connects");
        let mut stream = connector.connect(name.clone(), socket).await.ok()?;
        stream.write_all(b"ruok").await.ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.ok()?;
        (answer == "imok").then(|| stream.get_ref().1.handshake_kind())
    };
    assert!(resume().await.is_some(), "it is valid");

    let deadline = Instant::now() + Duration::from_secs(30);
    let mut last = None;
    while let Some(kind) = resume().await {
        assert!(Instant::now() < deadline, "an expired certificate is still accepted");
        last = kind;
    }
    assert_eq!(last, Some(rustls::HandshakeKind::Resumed));
}

#[tokio::test]
async fn the_names_in_the_certificate_are_accepted_as_hosts() {
    let made = Certificates::new();
    let hosts = ["127.0.0.1".to_owned(), "quorate.default.svc".to_owned()];
    let valid = Duration::from_secs(86_400);
    let mut config = made.node(1);
    (config.client.cert, config.client.key) =
        made.issue("service", |_, clients| clients.server(1, &hosts, valid));

    let cluster = LocalCluster::secure(1, |_| config.clone()).await.expect("starts");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let context = cluster.node(0).expect("runs").context().clone();
    tokio::spawn(quorate_server::http::serve(listener, context, Vec::new()));

    for (host, status) in [("quorate.default.svc:9181", 200), ("other.default.svc:9181", 421)] {
        let mut socket = TcpStream::connect(address).await.expect("connects");
        let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await.expect("sends");
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.expect("is answered");
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{host}: {answer}");
    }
}

#[tokio::test]
async fn the_http_port_speaks_tls_where_it_is_asked_to() {
    let made = Certificates::new();
    let mut config = made.node(1);
    config.http = true;
    let cluster = LocalCluster::secure(1, |_| config.clone()).await.expect("starts");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let context = cluster.node(0).expect("runs").context().clone();
    tokio::spawn(quorate_server::http::serve(listener, context, Vec::new()));

    let socket = TcpStream::connect(address).await.expect("connects");
    let name = rustls::pki_types::ServerName::try_from("127.0.0.1").expect("an address");
    let mut stream = plain_tls(&made, None).connect(name, socket).await.expect("shakes hands");
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sends");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("is answered");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert!(
        answer.contains(
            "quorate_cert_expiry_timestamp_seconds{door=\"client\",listener=\"client\"} "
        ),
        "{answer}"
    );

    let mut plain = TcpStream::connect(address).await.expect("connects");
    plain.write_all(request.as_bytes()).await.expect("sends");
    let mut answer = Vec::new();
    let _ = plain.read_to_end(&mut answer).await;
    assert!(!answer.starts_with(b"HTTP"), "plain text is not answered");
}
