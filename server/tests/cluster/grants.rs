//! Tests grants in a running cluster: every call of every protocol with and without them, tokens
//! and certificates that become invalid, and changes while nodes restart.
//!
//! Not here: property tests of what identities can see (core/tree), administration without grants
//! (access.rs).

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use prost::Message;
use prost_types::FileDescriptorSet;
use quorate_client::{
    Client, Consistency, State,
    admin::Admin,
    model::{
        Acks, Acl, Answer, Call, Code, Create, ListChildren, Query, Read, Write,
        access::{Grant, Permission},
    },
};
use quorate_jute::{Request, SetWatches, codes::op};
use quorate_server::{
    access::Administrators,
    cluster::guard::permission_of,
    http,
    node::NodeOptions,
    testing::{Certificates, LocalCluster},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Instant, sleep, timeout},
};
use tonic::{client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

use crate::support::{
    TIMEOUT, eventually, raw,
    raw::{Raw, create},
};

/// Only connections through the socket can administrate.
fn guarded(options: &mut NodeOptions) {
    options.administrators = Administrators {
        everybody: false,
        identities: Vec::new(),
        socket: options.data.join("admin.sock"),
    };
}

fn operator(cluster: &LocalCluster, at: usize) -> Admin {
    Admin::new(&format!("unix:{}", cluster.dir(at).join("admin.sock").display()))
        .expect("well-formed")
}

fn grants(texts: &[&str]) -> Vec<Grant> {
    texts.iter().map(|text| text.parse().expect("a grant")).collect()
}

/// Starts a cluster that requires grants and has the znode `/app/x`. Returns it with an
/// administrator.
async fn granted() -> Result<(LocalCluster, Admin)> {
    let cluster = LocalCluster::start_with(1, guarded).await?;
    let operator = operator(&cluster, 0);
    eventually("grants are known", || operator.require_grants(true)).await;
    let socket = format!("unix:{}", cluster.dir(0).join("admin.sock").display());
    let highest = Client::connect(&socket).await?;
    for path in ["/app", "/app/x", "/elsewhere"] {
        highest.create(path, "data").await?;
    }
    Ok((cluster, operator))
}

/// The permissions of a client with regard to the tested permission at `/app`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrantKind {
    /// It has no credentials.
    Nobody,
    /// It has every other permission.
    Others,
    /// It has the permission, but for another path.
    Elsewhere,
    /// It has the permission.
    Right,
}

const GRANT_KINDS: [GrantKind; 4] =
    [GrantKind::Nobody, GrantKind::Others, GrantKind::Elsewhere, GrantKind::Right];

/// Creates a token with these permissions, and returns its secret. Each token can be created only
/// once.
async fn secret(
    operator: &Admin,
    permission: Permission,
    kind: GrantKind,
) -> Result<Option<String>> {
    let root = if permission == Permission::Call { "/quorate/recipes/it" } else { "/app" };
    let grant = |permission: Permission, path: &str| {
        Grant::new(permission, if permission.has_path() { path } else { "/" })
    };
    let allowed: Result<Vec<Grant>, _> = match kind {
        GrantKind::Nobody => return Ok(None),
        GrantKind::Others => {
            let others = Permission::ALL
                .into_iter()
                .filter(|other| ![permission, Permission::Admin].contains(other));
            others.map(|other| grant(other, "/")).collect()
        }
        GrantKind::Elsewhere if !permission.has_path() => return Ok(None),
        GrantKind::Elsewhere if permission == Permission::Call => {
            Ok(vec![Grant::new(permission, "/quorate/recipes/elsewhere")?])
        }
        GrantKind::Elsewhere => Ok(vec![Grant::new(permission, "/elsewhere")?]),
        GrantKind::Right => Ok(vec![grant(permission, root)?]),
    };
    let name = format!("{permission}-{kind:?}");

    Ok(Some(operator.create_token(&name, &allowed?, None, "").await?.secret))
}

/// Returns the fields of a message in session.proto, which are the possible requests.
fn fields_of(message: &str) -> BTreeSet<String> {
    let descriptors = FileDescriptorSet::decode(quorate_proto::DESCRIPTORS).expect("our own");
    let found = descriptors
        .file
        .iter()
        .flat_map(|file| &file.message_type)
        .find(|found| found.name() == message);
    found.expect("it is there").field.iter().map(|field| field.name().to_owned()).collect()
}

fn writes() -> Vec<(&'static str, Option<Permission>, Write)> {
    let path = "/app/x".to_owned();
    let write = Some(Permission::Write);
    let new_znode = || Create { path: "/app/new".into(), acl: Acl::open(), ..Create::default() };
    let call = Call { instance: "it".into(), method: "m".into(), ..Call::default() };
    let compare = vec![quorate_client::model::Compare::Exists(path.clone())];
    vec![
        ("create", write, Write::Create(new_znode())),
        ("set", write, Write::Set { path: path.clone(), data: None, version: -1 }),
        ("set_acl", write, Write::SetAcl { path: path.clone(), acl: Acl::open(), version: -1 }),
        (
            "multi",
            write,
            Write::Multi(vec![quorate_client::model::Step::CreateIfAbsent(new_znode())]),
        ),
        (
            "txn",
            Some(Permission::Read),
            Write::Txn { compare, then: Vec::new(), or_else: Vec::new() },
        ),
        ("call", Some(Permission::Call), Write::Call(call)),
        ("cancel", None, Write::Cancel { seq: 1 }),
        ("acknowledge", None, Write::Acknowledge(Acks::default())),
        ("delete", write, Write::Delete { path: "/app/new".into(), version: -1 }),
        ("delete_tree", write, Write::DeleteTree { path: "/app/gone".into(), limit: 1 }),
        ("close_session", None, Write::CloseSession),
    ]
}

fn reads() -> Vec<(&'static str, Option<Permission>, Read)> {
    let path = "/app/x".to_owned();
    let read = Some(Permission::Read);
    let query = Query { instance: "it".into(), method: "m".into(), args: Bytes::new() };
    vec![
        ("get", read, Read::Get(path.clone())),
        ("exists", read, Read::Exists(path.clone())),
        (
            "children",
            read,
            Read::Children(ListChildren { path: path.clone(), ..ListChildren::default() }),
        ),
        ("get_acl", read, Read::GetAcl(path.clone())),
        ("count_descendants", read, Read::CountDescendants(path.clone())),
        ("quota", read, Read::Quota(path.clone())),
        ("multi", read, Read::Multi(vec![Read::Get(path.clone())])),
        ("query", Some(Permission::Call), Read::Query(query)),
        ("ephemerals", None, Read::Ephemerals(path)),
        ("who_am_i", None, Read::WhoAmI),
        ("sync", None, Read::Sync),
    ]
}

#[tokio::test]
async fn every_native_call_needs_its_grant() -> Result<()> {
    let (cluster, operator) = granted().await?;
    let names = |names: Vec<&str>| names.into_iter().map(str::to_owned).collect::<BTreeSet<_>>();
    assert_eq!(
        names(writes().iter().map(|call| call.0).collect()),
        fields_of("Write"),
        "each write has a row"
    );
    assert_eq!(
        names(reads().iter().map(|call| call.0).collect()),
        fields_of("Read"),
        "each read has a row"
    );

    for permission in [Permission::Read, Permission::Write, Permission::Call] {
        for kind in GRANT_KINDS {
            let builder = match secret(&operator, permission, kind).await? {
                Some(secret) => Client::builder().token(&secret),
                None => Client::builder(),
            };
            let client = builder.connect(&cluster.target()).await?;
            let judged = |name: &str, needed: Option<Permission>, refused: bool| {
                // Calls that need another permission are checked in the round for that permission.
                if needed.is_none() || needed == Some(permission) {
                    let expected = needed.is_some() && kind != GrantKind::Right;
                    assert_eq!(refused, expected, "{name} by {kind:?} towards {permission}");
                }
            };

            for (name, needed, read) in reads() {
                let refused = match client.submit_read(read, Consistency::Linearizable).await {
                    Ok((Answer::Multi(answers), _)) => answers.iter().any(|answer| {
                        answer.as_ref().is_err_and(|refusal| refusal.code == Code::NoAuth)
                    }),
                    Ok(_) => false,
                    Err(error) => {
                        let text = error.to_string();
                        let named = needed.is_some_and(|needed| {
                            text.contains(&format!("has no permission {needed}"))
                        });
                        assert!(error.code() != Code::NoAuth || named, "{name}: {text}");
                        error.code() == Code::NoAuth
                    }
                };
                judged(name, needed, refused);
            }

            for (name, needed, write) in writes() {
                let refused = client
                    .submit_write(write)
                    .await
                    .err()
                    .filter(|error| error.code() == Code::NoAuth);
                if let Some(error) = &refused {
                    assert!(error.to_string().contains("quorate access grant"), "{name}: {error}");
                }
                judged(name, needed, refused.is_some());
            }
        }
    }

    Ok(())
}

#[tokio::test]
async fn every_zookeeper_call_needs_its_grant() -> Result<()> {
    let (cluster, operator) = granted().await?;
    let address = cluster.zookeeper(0)?;
    let path = || "/app/x".to_owned();
    let read = |request| (Permission::Read, request);
    let write = |request| (Permission::Write, request);
    let requests = || {
        vec![
            read(Request::GetData { path: path(), watch: false }),
            read(Request::Exists { path: path(), watch: false }),
            read(Request::GetChildren { path: path(), watch: false }),
            read(Request::GetChildren2 { path: path(), watch: false }),
            read(Request::GetAcl { path: path() }),
            read(Request::GetAllChildrenNumber { path: path() }),
            write(create("/app/new", 0)),
            write(Request::SetData { path: path(), data: None, version: -1 }),
            write(Request::SetAcl { path: path(), acl: Acl::open(), version: -1 }),
            write(Request::Delete { path: "/app/new".into(), version: -1 }),
        ]
    };

    for permission in [Permission::Read, Permission::Write] {
        for kind in GRANT_KINDS {
            let mut raw = Raw::open(&address).await?;
            if let Some(secret) = secret(&operator, permission, kind).await? {
                let auth = Request::Auth { kind: 0, scheme: "token".into(), auth: secret.into() };
                raw.send(|out| {
                    quorate_jute::RequestHeader {
                        xid: quorate_jute::codes::xid::AUTH,
                        op: op::AUTH,
                    }
                    .encode(out);
                    auth.encode(out);
                })
                .await?;
                let (header, _) = raw.receive(op::AUTH).await?;
                assert_eq!(header.error, 0, "the token is valid");
            }

            for (needed, request) in requests() {
                if needed == permission {
                    let text = format!("{request:?} by {kind:?}");
                    let refused = raw.request(request).await?.err() == Some(Code::NoAuth.number());
                    assert_eq!(refused, kind != GrantKind::Right, "{text}");
                }
            }

            // After a reconnect, a client gets the events that it has missed, if it may read the
            // znode.
            let missed =
                SetWatches { relative_zxid: 0, data: vec![path()], ..SetWatches::default() };
            raw.pipeline(&[Request::SetWatches(missed)]).await?;
            let notified =
                matches!(raw.receive(op::SET_WATCHES).await?.1, raw::Received::Event(..));
            if permission == Permission::Read {
                assert_eq!(notified, kind == GrantKind::Right, "missed events of {kind:?}");
            }
        }
    }

    // Four-letter words that show clients and paths are closed, because they have no credentials.
    let mut socket = TcpStream::connect(&address).await?;
    socket.write_all(b"wchp").await?;
    let mut text = String::new();
    socket.read_to_string(&mut text).await?;
    ensure!(text.contains("not executed"), "{text}");
    Ok(())
}

#[tokio::test]
async fn every_administrative_call_needs_its_grant() -> Result<()> {
    let (cluster, operator) = granted().await?;
    let address = cluster.target().replace("quorate://", "http://");
    let channel = Endpoint::from_shared(address)?.connect().await?;
    let mut secrets = Vec::new();
    for permission in Permission::ALL.into_iter().filter(|permission| !permission.has_path()) {
        let right = secret(&operator, permission, GrantKind::Right).await?.context("a token")?;
        secrets.push((
            permission,
            secret(&operator, permission, GrantKind::Others).await?.context("a token")?,
            right,
        ));
    }

    let descriptors = FileDescriptorSet::decode(quorate_proto::DESCRIPTORS)?;
    let mut judged = 0;
    for service in descriptors.file.iter().flat_map(|file| &file.service) {
        if !["Cluster", "Recipes", "Access"].contains(&service.name()) {
            continue;
        }
        for method in &service.method {
            let call = format!("/quorate.v1.{}/{}", service.name(), method.name());
            let Some(needed) = permission_of(&call) else { continue };
            assert_ne!(needed, Permission::Admin, "{call} has a permission of its own");
            let (_, others, right) = secrets
                .iter()
                .find(|(permission, ..)| *permission == needed)
                .context("all are there")?;
            for (secret, expected) in [(None, true), (Some(others), true), (Some(right), false)] {
                // These two would take effect.
                let harmless = !["Init", "TransferLeader"].contains(&method.name());
                if !expected && !harmless {
                    continue;
                }
                let mut client = Grpc::new(channel.clone());
                client.ready().await?;
                let mut request = tonic::Request::new(());

                if let Some(secret) = secret {
                    request
                        .metadata_mut()
                        .insert("authorization", format!("Bearer {secret}").parse()?);
                }

                let answer = client.unary(request, call.parse()?, ProstCodec::<(), ()>::default());
                let answer = timeout(TIMEOUT, answer).await?;
                let refused =
                    answer.is_err_and(|status| status.code() == tonic::Code::PermissionDenied);
                assert_eq!(refused, expected, "{call} with {secret:?}");
                judged += 1;
            }
        }
    }
    assert!(judged > 60, "{judged} calls were judged");
    Ok(())
}

async fn http(address: &str, path: &str, secret: Option<&str>) -> Result<String> {
    let mut socket = TcpStream::connect(address).await?;
    let credential =
        secret.map(|secret| format!("Authorization: Bearer {secret}\r\n")).unwrap_or_default();
    socket
        .write_all(
            format!(
                "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{credential}\r\n"
            )
            .as_bytes(),
        )
        .await?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[tokio::test]
async fn every_http_path_needs_its_grant() -> Result<()> {
    let (cluster, operator) = granted().await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(http::serve(listener, cluster.node(0)?.context().clone(), Vec::new()));
    for path in ["/livez", "/readyz", "/metrics", "/v1/status", "/commands/ruok"] {
        let answer = http(&address, path, None).await?;
        ensure!(answer.starts_with("HTTP/1.1 200"), "{path} is open: {answer}");
    }

    let private = [
        "/commands/watches_by_path",
        "/commands/dump",
        "/commands/connections",
        "/commands/watches",
    ];
    let closed = private.map(|path| (path, Permission::Sessions)).into_iter().chain([
        ("/v1/znode?path=/app/x", Permission::Read),
        ("/v1/children?path=/app/x", Permission::Read),
    ]);

    for (path, needed) in closed {
        for kind in GRANT_KINDS {
            let secret = match kind {
                GrantKind::Nobody => None,
                // The first path has already created the token, so it is created again.
                _ => {
                    let _ = operator.revoke_token(&format!("{needed}-{kind:?}")).await;
                    secret(&operator, needed, kind).await?
                }
            };
            let answer = http(&address, path, secret.as_deref()).await?;
            let expected = if kind == GrantKind::Right { "HTTP/1.1 200" } else { "HTTP/1.1 403" };
            ensure!(answer.starts_with(expected), "{path} by {kind:?}: {answer}");
        }
    }

    let unknown = http(&address, "/v1/znode?path=/app/x", Some("qt_unknown")).await?;
    ensure!(
        unknown.starts_with("HTTP/1.1 403") && unknown.contains("isn't known here"),
        "{unknown}"
    );
    Ok(())
}

/// Waits until a client is closed, and returns the reason.
async fn ended(client: &Client) -> Result<String> {
    let over = eventually("the client ends", || async {
        match client.submit_read(Read::Sync, Consistency::Linearizable).await {
            Err(error) if error.code() == Code::AuthFailed => Ok(error.to_string()),
            other => Err(other.map(drop)),
        }
    });
    let text = over.await;
    ensure!(client.state() != State::Connected, "it is not connected any more");
    Ok(text)
}

#[tokio::test]
async fn a_token_stops_working_on_open_connections() -> Result<()> {
    let (cluster, operator) = granted().await?;
    let revoked = operator.create_token("phone", &grants(&["read:/app"]), None, "").await?.secret;
    let client = Client::builder().token(&revoked).connect(&cluster.target()).await?;
    let mut watch = client.watch("/app").recursive().await?;
    client.get("/app/x").await?;
    let who = client.who_am_i().await?;
    assert!(who.iter().any(|who| who.to_string() == "token:phone"), "{who:?}");

    operator.revoke_token("phone").await?;
    let why = ended(&client).await?;
    ensure!(why.contains("revoked"), "{why}");
    assert!(watch.next().await.is_none_or(|item| item.is_err()), "it gets no more events");

    let refused =
        Client::builder().token(&revoked).connect(&cluster.target()).await.expect_err("is refused");
    assert_eq!(refused.code(), Code::AuthFailed);

    // A token that expires while its client sends nothing.
    let short = operator
        .create_token("short", &grants(&["read:/app"]), Some(Duration::from_secs(3)), "")
        .await?
        .secret;
    let client = Client::builder().token(&short).sessionless().connect(&cluster.target()).await?;
    client.get("/app/x").await?;
    let why = ended(&client).await?;

    ensure!(why.contains("expired"), "{why}");
    // Refused requests are in the audit log, without the secret.
    let mut entries = operator.audit(100, false).await?;
    let mut log = String::new();
    while let Some(entry) = futures::StreamExt::next(&mut entries).await {
        log += &entry?;
    }
    ensure!(
        log.contains("auth_failed")
            && log.contains("revoke token phone")
            && log.contains("Access/CreateToken"),
        "{log}"
    );
    ensure!(!log.contains(&revoked) && !log.contains(&short), "a secret is in the log");
    Ok(())
}

#[tokio::test]
async fn a_revoked_certificate_stops_working_on_open_connections() -> Result<()> {
    let certificates = Certificates::new();
    let cluster =
        LocalCluster::secure_with(1, guarded, |at| certificates.node(at as u64 + 1)).await?;
    let ca = certificates.client_ca().display().to_string();
    let of = |name: &str| {
        let (cert, key) = certificates.client(name);
        format!("{}?ca={ca}&cert={}&key={}", cluster.target(), cert.display(), key.display())
    };

    let lost = of("lost");
    let remaining = of("kept");
    let client = Client::connect(&lost).await?;
    let other = Client::connect(&remaining).await?;
    certificates.revoke("lost");
    cluster.node(0)?.context().tls().reload();
    let why = ended(&client).await?;
    ensure!(why.contains("revoked"), "{why}");
    other.sync().await?;

    let again = Client::builder().connect_timeout(Duration::from_secs(2)).connect(&lost).await;
    ensure!(again.is_err(), "it isn't let in again");
    Ok(())
}

#[tokio::test]
async fn the_configuration_of_all_nodes_can_require_grants() -> Result<()> {
    let required = |options: &mut NodeOptions| {
        guarded(options);
        options.grants_required = Some(true);
    };
    let cluster = LocalCluster::start_with(3, required).await?;
    let client = Client::connect(&cluster.target()).await?;
    eventually("grants are required", || async {
        match client.get("/").await {
            Err(error) if error.code() == Code::NoAuth => Ok(()),
            other => Err(other.map(drop)),
        }
    })
    .await;

    let refused = operator(&cluster, 0)
        .require_grants(false)
        .await
        .expect_err("the configuration says otherwise");
    ensure!(
        refused.code() == Code::Conflict && refused.to_string().contains("access.mode"),
        "{refused}"
    );
    Ok(())
}

#[tokio::test]
async fn grants_change_while_nodes_restart() -> Result<()> {
    let mut cluster = LocalCluster::start_with(3, guarded).await?;
    let first = operator(&cluster, 0);
    eventually("grants are known", || first.require_grants(true)).await;
    drop(first);
    for round in 0..6 {
        let stopped = round % 3;
        let queried = (round + 1) % 3;
        cluster.stop(stopped).await;
        let admin = operator(&cluster, queried);
        let holder = format!("x509:CN=app-{round}");
        let path = format!("/app/{round}");
        let allowed = [Grant::new(Permission::Write, &path)?];
        eventually("it is granted", || admin.grant(&holder, &allowed)).await;
        eventually("it has a role", || async {
            // A retry finds what the first attempt has created.
            let created = admin.create_role(&format!("role-{round}"), &grants(&["members"])).await;
            created
                .map(drop)
                .or_else(|error| if error.code() == Code::Conflict { Ok(()) } else { Err(error) })
        })
        .await;

        if round > 0 {
            let before = format!("x509:CN=app-{}", round - 1);
            let path = format!("/app/{}", round - 1);
            let allowed = [Grant::new(Permission::Write, &path)?];
            eventually("it is revoked", || async {
                let revoked = admin.revoke(&before, &allowed).await;
                revoked.map(drop).or_else(|error| {
                    if error.code() == Code::NotFound { Ok(()) } else { Err(error) }
                })
            })
            .await;
        }

        // An interrupted connection may keep the old node's directory locked for a moment.
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = cluster.restart(stopped).await {
            ensure!(Instant::now() < deadline, "{error}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    // All nodes give the same answer for each identity, and have the same state.
    let mut all = Vec::new();
    for at in 0..3 {
        let admin = operator(&cluster, at);
        let mut answers = Vec::new();
        for round in 0..6 {
            let holder = format!("x509:CN=app-{round}");
            let path = format!("/app/{round}");
            let grant = Grant::new(Permission::Write, &path)?;
            let result =
                eventually("the node answers", || admin.test_access(Some(&holder), &grant)).await;
            answers.push(result.granted);
        }
        all.push(answers);
    }
    assert_eq!(all, vec![vec![false, false, false, false, false, true]; 3]);
    eventually("the digests are equal", || async {
        let mut seen = Vec::new();
        for at in 0..3 {
            let status =
                operator(&cluster, at).status().await.map_err(|error| error.to_string())?;
            seen.push((status.applied_zxid, status.digest));
        }
        if seen.windows(2).all(|pair| pair[0] == pair[1]) {
            Ok(())
        } else {
            Err(format!("{seen:?}"))
        }
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_change_of_grants_is_no_larger_than_a_write() -> Result<()> {
    let (_cluster, operator) = granted().await?;
    let long = |number| Grant::new(Permission::Read, &format!("/{number}/{}", "x".repeat(4_000)));
    let many = (0..400).map(long).collect::<Result<Vec<_>, _>>()?;
    let before = operator.access().await?;

    for refused in [
        operator.grant("x509:CN=app", &many).await.map(drop),
        operator.create_role("large", &many).await.map(drop),
        operator.create_token("large", &many, None, "").await.map(drop),
    ] {
        let error = refused.expect_err("is too large");
        ensure!(
            error.code() == Code::TooLarge && error.to_string().contains("limit 1310720"),
            "{error}"
        );
    }
    assert_eq!(operator.access().await?, before);
    operator.grant("x509:CN=app", &many[..300]).await?;
    Ok(())
}
