//! Tests that open connections and streams of administration lose what is revoked or expires.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::{Stream, StreamExt};
use quorate_client::{
    Client,
    admin::Admin,
    model::{Code, Identity, access::Grant},
};
use quorate_proto::v1::{
    RecordRequest, change_access_request::Change, cluster_client::ClusterClient,
};
use quorate_server::{
    http,
    meters::Proto,
    testing::{self, Certificates, LocalCluster},
    tls,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{self, pki_types::pem::PemObject},
};
use tonic::{Request, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

use super::guarded;
use crate::support::{TIMEOUT, eventually};

/// Returns a client of the admin socket, when the cluster has grants.
async fn operator(cluster: &LocalCluster) -> Result<Admin> {
    let operator = Admin::new(&format!("unix:{}", cluster.dir(0).join("admin.sock").display()))?;
    eventually("grants are known", || operator.require_grants(true)).await;
    Ok(operator)
}

fn grant(text: &str) -> [Grant; 1] {
    [text.parse().expect("a grant")]
}

/// Reads a stream of audit entries to its end. Returns the entries, and the code that it ended
/// with.
async fn read_to_end(
    mut entries: impl Stream<Item = quorate_client::Result<String>> + Unpin,
) -> Result<(String, Code)> {
    let mut received = String::new();
    let read = async {
        loop {
            match entries.next().await.context("the stream ended without a reason")? {
                Ok(entry) => received += &entry,
                Err(error) => return anyhow::Ok(error.code()),
            }
        }
    };
    let code = timeout(TIMEOUT, read).await.context("the stream is still open")??;
    Ok((received, code))
}

#[tokio::test]
async fn following_the_audit_log_ends_with_the_token_the_grant_and_the_role() -> Result<()> {
    let cluster = LocalCluster::start_with(1, guarded).await?;
    let operator = operator(&cluster).await?;
    operator.create_role("auditor", &grant("access")).await?;

    for (name, expected) in
        [("revoked", Code::AuthFailed), ("granted", Code::NoAuth), ("with-role", Code::NoAuth)]
    {
        let identity = format!("token:{name}");
        let secret = operator.create_token(name, &[], None, "").await?.secret;
        match name {
            "with-role" => operator.give_role("auditor", &identity).await?,
            _ => operator.grant(&identity, &grant("access")).await?,
        };
        let follower = Admin::new(&cluster.target())?.credential("token", &secret);
        let entries = follower.audit(1, true).await?;

        match name {
            "revoked" => operator.revoke_token(name).await?,
            "granted" => operator.revoke(&identity, &grant("access")).await?,
            _ => operator.take_role("auditor", &identity).await?,
        };
        operator.create_role(&format!("after-{name}"), &grant("members")).await?;

        let (received, code) = read_to_end(entries.boxed()).await?;
        assert_eq!(code, expected, "{name}");
        ensure!(!received.contains("after-"), "{received}");
    }

    // Nothing happens in the cluster while this token expires.
    let secret = operator
        .create_token("short", &grant("access"), Some(Duration::from_secs(3)), "")
        .await?
        .secret;
    let code =
        match Admin::new(&cluster.target())?.credential("token", &secret).audit(1, true).await {
            Ok(entries) => read_to_end(entries.boxed()).await?.1,
            // On a busy machine it has expired already.
            Err(error) => error.code(),
        };
    assert_eq!(code, Code::AuthFailed);
    Ok(())
}

#[tokio::test]
async fn a_recording_and_a_request_that_is_held_back_end_with_the_token() -> Result<()> {
    fn with_token<T>(message: T, secret: &str) -> Request<T> {
        let mut request = Request::new(message);
        request
            .metadata_mut()
            .insert("authorization", format!("Bearer {secret}").parse().expect("a value"));
        request
    }

    let cluster = LocalCluster::start_with(1, guarded).await?;
    let operator = operator(&cluster).await?;
    let secret = operator.create_token("lost", &grant("admin"), None, "").await?.secret;
    let channel =
        Endpoint::from_shared(cluster.target().replace("quorate://", "http://"))?.connect().await?;

    // The recording must be larger than the buffers of its connection.
    let writer =
        Client::connect(&format!("unix:{}", cluster.dir(0).join("admin.sock").display())).await?;
    for number in 0..12 {
        let mut data = vec![0; 1 << 20];
        testing::system().random.fill(&mut data);
        writer.create(format!("/{number}"), data).await?;
    }

    // The headers of this change are sent at once, and its message after the revocation.
    let (release, released) = tokio::sync::oneshot::channel::<()>();
    let change =
        quorate_proto::v1::ChangeAccessRequest { change: Some(Change::RequireGrants(false)) };
    let held = with_token(futures::stream::once(released).map(move |_| change.clone()), &secret);
    let mut raw = Grpc::new(channel.clone());
    raw.ready().await?;
    let path = "/quorate.v1.Access/Change".parse()?;
    let held = tokio::spawn(async move {
        raw.client_streaming(held, path, ProstCodec::<_, ()>::default()).await
    });

    let mut recording =
        ClusterClient::new(channel).record(with_token(RecordRequest::default(), &secret)).await?;
    operator.revoke_token("lost").await?;

    let end = async {
        while recording.get_mut().message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    let ended = timeout(TIMEOUT, end)
        .await
        .context("the recording continues")?
        .expect_err("it has a reason");
    ensure!(ended.message().contains("revoked"), "{ended}");

    let refused =
        timeout(TIMEOUT, held).await.context("the change still waits")??.expect_err("is refused");
    ensure!(refused.message().contains("revoked"), "{refused}");
    drop(release);
    Ok(())
}

#[tokio::test]
async fn a_connection_that_is_registered_just_after_the_revocation_of_its_token_is_closed()
-> Result<()> {
    let cluster = LocalCluster::start(1).await?;
    let active = cluster.node(0)?.context().active().context("it belongs to a cluster")?;

    let revoked = vec![Identity::new("token", "gone@1")];
    let connection = active
        .registry
        .connect(Proto::Native, String::new(), String::new(), revoked)
        .expect("there is space");
    eventually("it is closed", || async {
        connection.outbox.is_closed().then_some(()).ok_or("open")
    })
    .await;
    Ok(())
}

/// Returns a TLS connector with a client's certificate.
fn connector(
    certificates: &Certificates,
    (cert, key): &(std::path::PathBuf, std::path::PathBuf),
) -> Result<TlsConnector> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(
        tls::certificates(&std::fs::read(certificates.client_ca())?).expect("PEM"),
    );
    let chain = tls::certificates(&std::fs::read(cert)?).expect("PEM");
    let key = rustls::pki_types::PrivateKeyDer::from_pem_file(key)?;

    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::ring::default_provider(),
    ));
    let config = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    Ok(Arc::new(config.with_client_auth_cert(chain, key)?).into())
}

/// Sends a request on a connection that stays open, and returns the status line of the answer.
async fn status_of(
    socket: &mut (impl AsyncReadExt + AsyncWriteExt + Unpin),
    path: &str,
) -> Result<String> {
    socket.write_all(format!("HEAD {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).await?;

    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(TIMEOUT, socket.read_u8()).await??);
    }
    Ok(String::from_utf8(head)?.lines().next().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn a_revoked_certificate_is_refused_on_open_grpc_and_http_connections() -> Result<()> {
    let certificates = Certificates::new();
    let with_https =
        |at| quorate_server::config::Tls { http: true, ..certificates.node(at as u64 + 1) };
    let cluster = LocalCluster::secure_with(1, guarded, with_https).await?;
    let context = cluster.node(0)?.context().clone();
    operator(&cluster).await?.grant("x509:CN=bob", &grant("admin")).await?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(http::serve(listener, context.clone(), Vec::new()));

    let files = certificates.client("bob");
    let ca = certificates.client_ca();
    let target = format!(
        "{}?ca={}&cert={}&key={}",
        cluster.target(),
        ca.display(),
        files.0.display(),
        files.1.display()
    );
    let bob = Admin::new(&target)?;
    let entries = bob.audit(1, true).await?;
    // After a refusal a client connects again, so a call without a permission has a connection of
    // its own.
    let bystander = Admin::new(&target)?;
    bystander.status().await?;

    let connector = connector(&certificates, &files)?;
    let mut open = Vec::new();
    for path in ["/v1/znode?path=/", "/v1/acl?path=/", "/v1/sessions", "/metrics"] {
        let mut socket =
            connector.connect("localhost".try_into()?, TcpStream::connect(address).await?).await?;
        assert_eq!(status_of(&mut socket, path).await?, "HTTP/1.1 200 OK", "{path}");
        open.push((path, socket));
    }

    certificates.revoke("bob");
    context.tls().reload();

    for (path, mut socket) in open {
        assert_eq!(status_of(&mut socket, path).await?, "HTTP/1.1 403 Forbidden", "{path}");
    }
    assert_eq!(bob.access().await.map(drop).map_err(|error| error.code()), Err(Code::AuthFailed));
    assert_eq!(
        bystander.status().await.map(drop).map_err(|error| error.code()),
        Err(Code::AuthFailed)
    );
    assert_eq!(read_to_end(entries.boxed()).await?.1, Code::AuthFailed);
    Ok(())
}
