//! Tests feature flags for OpenFeature clients: flagd's protocol on the client port, and OFREP on
//! the HTTP port.
//!
//! Not here: how flags are evaluated (core/flags), the original providers of other projects.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use quorate_client::{
    Client,
    admin::Admin,
    model::{Acl, Identity, Permissions, access::Grant},
};
use quorate_proto::flagd::{
    FetchAllFlagsRequest, GetMetadataRequest, SyncFlagsRequest, SyncFlagsResponse,
    flag_sync_service_client::FlagSyncServiceClient,
};
use quorate_server::{
    access::Administrators,
    http,
    node::NodeOptions,
    testing::{Certificates, LocalCluster},
    tls,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{self, pki_types::pem::PemObject},
};
use tonic::{
    Request, Status, Streaming,
    transport::{Channel, Endpoint},
};

use crate::support::{TIMEOUT, eventually};

const EMPTY: &str = r#"{"flags":{}}"#;

/// Returns a flag set with the flag `size`, and another one that only some users have.
fn document(size: i32) -> String {
    json!({
        "flags": {
            "size": {"state": "ENABLED", "variants": {"only": size}, "defaultVariant": "only"},
            "team/beta": {
                "state": "ENABLED", "variants": {"on": true, "off": false}, "defaultVariant": "off",
                "targeting": {"if": [{"==": [{"var": "plan"}, "pro"]}, "on", null]},
                "metadata": {"owner": "ann"},
            },
            "later": {"state": "DISABLED", "variants": {"on": true}, "defaultVariant": "on"},
            "broken": {"state": "ENABLED", "variants": {"on": true}, "defaultVariant": "missing"},
        },
        "metadata": {"team": "web"},
    })
    .to_string()
}

/// Only connections through the socket can administrate.
fn guarded(options: &mut NodeOptions) {
    options.administrators = Administrators {
        everybody: false,
        identities: Vec::new(),
        socket: options.data.join("admin.sock"),
    };
    options.flag_origins = vec!["https://app.example".into()];
}

struct Setting {
    cluster: LocalCluster,
    /// This client has all permissions.
    client: Client,
    operator: Admin,
}

async fn start() -> Result<Setting> {
    let cluster = LocalCluster::start_with(1, guarded).await?;
    let socket = format!("unix:{}", cluster.dir(0).join("admin.sock").display());
    let client = Client::connect(&socket).await?;
    let operator = Admin::new(&socket)?;
    client.create("/flags", "").await?;
    Ok(Setting { cluster, client, operator })
}

async fn channel(cluster: &LocalCluster) -> Result<Channel> {
    Ok(Endpoint::from_shared(cluster.target().replace("quorate://", "http://"))?.connect().await?)
}

fn request<T>(message: T, secret: Option<&str>) -> Result<Request<T>> {
    let mut request = Request::new(message);
    if let Some(secret) = secret {
        request.metadata_mut().insert("authorization", format!("Bearer {secret}").parse()?);
    }
    Ok(request)
}

async fn sync(
    channel: &Channel,
    selector: &str,
    secret: Option<&str>,
) -> Result<Streaming<SyncFlagsResponse>> {
    let message = SyncFlagsRequest { provider_id: "test".into(), selector: selector.into() };
    let request = request(message, secret)?;
    let opened =
        timeout(TIMEOUT, FlagSyncServiceClient::new(channel.clone()).sync_flags(request)).await?;
    Ok(opened?.into_inner())
}

async fn fetch(channel: &Channel, selector: &str, secret: Option<&str>) -> Result<String, Status> {
    let message = FetchAllFlagsRequest { provider_id: String::new(), selector: selector.into() };
    let request = request(message, secret).expect("well-formed");
    let fetched =
        timeout(TIMEOUT, FlagSyncServiceClient::new(channel.clone()).fetch_all_flags(request))
            .await;
    Ok(fetched.expect("in time")?.into_inner().flag_configuration)
}

async fn next(stream: &mut Streaming<SyncFlagsResponse>) -> Result<String> {
    let message = timeout(TIMEOUT, stream.message()).await.context("no document in time")??;
    Ok(message.context("the stream ended")?.flag_configuration)
}

/// Waits until a stream ends, and returns why.
async fn ended(stream: &mut Streaming<SyncFlagsResponse>) -> Result<Status> {
    let last = timeout(TIMEOUT, stream.message()).await.context("still open")?;
    last.err().context("the stream ended without an error, or continues")
}

async fn token(
    operator: &Admin,
    name: &str,
    grant: &str,
    valid: Option<Duration>,
) -> Result<String> {
    let grant: Grant = grant.parse()?;
    Ok(operator.create_token(name, &[grant], valid, "").await?.secret)
}

#[tokio::test]
async fn a_stream_sends_the_current_document_and_each_valid_change() -> Result<()> {
    let Setting { cluster, client, .. } = start().await?;
    let channel = channel(&cluster).await?;
    let mut early = sync(&channel, "app", None).await?;
    assert_eq!(next(&mut early).await?, EMPTY, "a missing set is an empty one");

    client.create("/flags/app", document(1)).await?;
    assert_eq!(next(&mut early).await?, document(1));
    let mut second = sync(&channel, "app", None).await?;
    assert_eq!(next(&mut second).await?, document(1));

    // Invalid documents, unchanged ones and other sets aren't sent.
    client.set("/flags/app", "{").await?;
    assert_eq!(fetch(&channel, "app", None).await?, document(1), "the last valid document stays");
    let mut later = sync(&channel, "app", None).await?;
    client.set("/flags/app", document(1)).await?;
    client.create("/flags/other", document(7)).await?;
    client.set("/flags/app", document(2)).await?;
    assert_eq!(next(&mut later).await?, document(1));
    for stream in [&mut early, &mut second, &mut later] {
        assert_eq!(next(stream).await?, document(2));
    }

    client.delete("/flags/app").await?;
    assert_eq!(next(&mut early).await?, EMPTY);

    // There is no valid document that could be sent.
    client.create("/flags/new", "no JSON").await?;
    let refused = fetch(&channel, "new", None).await.expect_err("is invalid");
    ensure!(refused.message().contains("quorate flags check"), "{refused}");
    let mut waits = sync(&channel, "new", None).await?;
    client.set("/flags/new", document(3)).await?;
    assert_eq!(next(&mut waits).await?, document(3));

    // The node begins to drain.
    cluster.node(0)?.context().closing().cancel();
    for stream in [&mut early, &mut second, &mut waits] {
        while let Ok(Some(_)) = timeout(TIMEOUT, stream.message()).await.context("still open")? {}
    }
    Ok(())
}

#[tokio::test]
async fn a_selector_chooses_the_set() -> Result<()> {
    let Setting { cluster, client, .. } = start().await?;
    let channel = channel(&cluster).await?;
    FlagSyncServiceClient::new(channel.clone()).get_metadata(GetMetadataRequest {}).await?;
    let none = fetch(&channel, "", None).await.expect_err("there is none");
    assert_eq!(none.code(), tonic::Code::NotFound);

    client.create("/flags/app", document(1)).await?;
    client.create("/flags/.history", "").await?;
    assert_eq!(fetch(&channel, "", None).await?, document(1), "the only one");
    client.create("/flags/web", document(2)).await?;
    let ambiguous = fetch(&channel, "", None).await.expect_err("there are two");
    ensure!(ambiguous.message().contains("app, web"), "{ambiguous}");
    for selector in ["web", "flagSetId=web", "/flags/web"] {
        assert_eq!(fetch(&channel, selector, None).await?, document(2), "{selector}");
    }

    let mut by_header = Request::new(SyncFlagsRequest::default());
    by_header.metadata_mut().insert("flagd-selector", "web".parse()?);
    let mut stream =
        FlagSyncServiceClient::new(channel.clone()).sync_flags(by_header).await?.into_inner();
    assert_eq!(next(&mut stream).await?, document(2));

    for wrong in [".history", "source=file", "/app"] {
        let refused = fetch(&channel, wrong, None).await.expect_err(wrong);
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{wrong}");
    }
    Ok(())
}

#[tokio::test]
async fn flags_need_a_grant_and_streams_end_with_it() -> Result<()> {
    let Setting { cluster, client, operator } = start().await?;
    let channel = channel(&cluster).await?;
    for (path, size) in [("/flags/app", 1), ("/flags/web", 2)] {
        client.create(path, document(size)).await?;
    }
    eventually("grants are known", || operator.require_grants(true)).await;
    let phone = token(&operator, "phone", "read:/flags/app", None).await?;
    let elsewhere = token(&operator, "elsewhere", "read:/other", None).await?;
    for (selector, secret) in
        [("app", None), ("app", Some(&*elsewhere)), ("web", Some(&*phone)), ("new", Some(&*phone))]
    {
        let refused = fetch(&channel, selector, secret).await.expect_err(selector);
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{selector}");
        ensure!(refused.message().contains("quorate access grant"), "{refused}");
    }
    assert_eq!(
        fetch(&channel, "", Some(&phone)).await?,
        document(1),
        "the only one that it may read"
    );
    let unknown = fetch(&channel, "app", Some("qt_unknown")).await.expect_err("is unknown");
    assert_eq!(unknown.code(), tonic::Code::PermissionDenied);

    // One of two streams ends, and the other one continues.
    let tablet = token(&operator, "tablet", "read:/flags/app", None).await?;
    let mut lost = sync(&channel, "", Some(&phone)).await?;
    let mut remaining = sync(&channel, "app", Some(&tablet)).await?;
    assert_eq!((next(&mut lost).await?, next(&mut remaining).await?), (document(1), document(1)));
    operator.revoke_token("phone").await?;
    let why = ended(&mut lost).await?;
    ensure!(
        why.code() == tonic::Code::PermissionDenied && why.message().contains("revoked"),
        "{why}"
    );
    client.set("/flags/app", document(3)).await?;
    assert_eq!(next(&mut remaining).await?, document(3));
    // An ACL also restricts clients with a grant.
    let nobody = Acl { permissions: Permissions::ALL, identity: Identity::new("ip", "10.0.0.1") };
    client.set_acl("/flags/app", vec![nobody]).await?;
    let why = ended(&mut remaining).await?;
    ensure!(why.message().contains("the ACL of /flags/app"), "{why}");

    let short = token(&operator, "short", "read:/flags/web", Some(Duration::from_secs(3))).await?;
    let mut expires = sync(&channel, "web", Some(&short)).await?;
    assert_eq!(next(&mut expires).await?, document(2));
    let why = ended(&mut expires).await?;
    ensure!(why.message().contains("expired"), "{why}");
    Ok(())
}

#[tokio::test]
async fn a_stream_ends_when_the_certificate_of_its_client_is_revoked() -> Result<()> {
    let made = Certificates::new();
    let cluster = LocalCluster::secure_with(1, guarded, |at| made.node(at as u64 + 1)).await?;
    let target = cluster.target().replace("quorate://", "http://");
    let connect = |name: &str| {
        let (cert, key) = made.client(name);
        let pem = |path: std::path::PathBuf| std::fs::read(path).expect("made");
        let mut roots = rustls::RootCertStore::empty();
        for der in tls::certificates(&pem(made.client_ca())).expect("a CA") {
            roots.add(der).expect("a CA");
        }
        let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(
            rustls::crypto::ring::default_provider(),
        ))
        .with_safe_default_protocol_versions()
        .expect("has them")
        .with_root_certificates(roots)
        .with_client_auth_cert(
            tls::certificates(&pem(cert)).expect("a certificate"),
            rustls::pki_types::PrivateKeyDer::from_pem_slice(&pem(key)).expect("a key"),
        )
        .expect("belong together");

        config.alpn_protocols = vec![b"h2".to_vec()];
        let connector = TlsConnector::from(Arc::new(config));
        let connect = tower::service_fn(move |uri: ::http::Uri| {
            let connector = connector.clone();
            async move {
                let socket = TcpStream::connect(uri.authority().expect("has one").as_str()).await?;
                let name =
                    rustls::pki_types::ServerName::try_from("127.0.0.1").expect("an address");
                std::io::Result::Ok(hyper_util::rt::TokioIo::new(
                    connector.connect(name, socket).await?,
                ))
            }
        });
        let endpoint = Endpoint::from_shared(target.clone()).expect("well-formed");

        async move { endpoint.connect_with_connector(connect).await }
    };

    let lost = connect("lost").await?;
    let remaining = connect("kept").await?;
    let mut lost = sync(&lost, "app", None).await?;
    let mut remaining = sync(&remaining, "app", None).await?;
    assert_eq!(
        (next(&mut lost).await?, next(&mut remaining).await?),
        (EMPTY.to_owned(), EMPTY.to_owned())
    );

    made.revoke("lost");
    cluster.node(0)?.context().tls().reload();
    let why = ended(&mut lost).await?;
    ensure!(why.message().contains("revoked"), "{why}");
    let client =
        Client::connect(&format!("unix:{}", cluster.dir(0).join("admin.sock").display())).await?;
    client.create("/flags", "").await?;
    client.create("/flags/app", document(1)).await?;
    assert_eq!(next(&mut remaining).await?, document(1));
    Ok(())
}

/// An HTTP answer: status, headers in lower case, body.
struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }
}

async fn send(
    address: &str,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Answer> {
    let mut text = format!(
        "{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}\r\n",
        body.len()
    );
    for (name, value) in headers {
        text += &format!("{name}: {value}\r\n");
    }
    let mut socket = TcpStream::connect(address).await?;
    socket.write_all(format!("{text}\r\n{body}").as_bytes()).await?;
    let mut answer = String::new();
    timeout(TIMEOUT, socket.read_to_string(&mut answer)).await??;
    let (head, body) = answer.split_once("\r\n\r\n").context("no HTTP")?;
    let status = head.split(' ').nth(1).context("no status")?.parse()?;
    Ok(Answer { status, head: head.to_owned(), body: body.to_owned() })
}

async fn serve_http(cluster: &LocalCluster) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(http::serve(listener, cluster.node(0)?.context().clone(), Vec::new()));
    Ok(address)
}

const ONE: &str = "POST /flags/app/ofrep/v1/evaluate/flags/";
const ALL: &str = "POST /flags/app/ofrep/v1/evaluate/flags";

#[tokio::test]
async fn ofrep_evaluates_one_flag() -> Result<()> {
    let Setting { cluster, client, .. } = start().await?;
    let address = serve_http(&cluster).await?;
    let evaluate =
        async |key: &str, body: &str| send(&address, &format!("{ONE}{key}"), &[], body).await;
    let missing = evaluate("size", "{}").await?;
    assert_eq!((missing.status, &missing.json()["errorCode"]), (404, &json!("FLAG_NOT_FOUND")));

    client.create("/flags/app", document(1)).await?;
    let size = json!({
        "key": "size",
        "reason": "STATIC",
        "variant": "only",
        "value": 1,
        "metadata": {"team": "web"},
    });
    let found = evaluate("size", "{}").await?;
    assert_eq!((found.status, found.json()), (200, size.clone()));
    assert_eq!(found.header("content-type"), Some("application/json"));
    assert_eq!(
        send(&address, "POST /ofrep/v1/evaluate/flags/size", &[], "{}").await?.json(),
        size,
        "the only set"
    );

    for key in ["team/beta", "team%2Fbeta"] {
        let beta =
            evaluate(key, r#"{"context": {"targetingKey": "ann", "plan": "pro"}}"#).await?.json();
        let metadata = json!({"team": "web", "owner": "ann"});
        let expected = json!({
            "key": "team/beta",
            "reason": "TARGETING_MATCH",
            "variant": "on",
            "value": true,
        });
        assert_eq!(
            (&beta["metadata"], &beta["value"], &beta["reason"]),
            (&metadata, &expected["value"], &expected["reason"])
        );
    }

    let later = evaluate("later", "{}").await?;
    assert_eq!(
        (later.status, later.json().get("value")),
        (200, None),
        "the app's own default counts"
    );

    for (key, body, status, code) in [
        ("unknown", "{}", 404, "FLAG_NOT_FOUND"),
        ("broken", "{}", 400, "PARSE_ERROR"),
        ("size", r#"{"context": 7}"#, 400, "INVALID_CONTEXT"),
        ("size", "{", 400, "INVALID_CONTEXT"),
        (
            "size",
            &format!(r#"{{"context": {{"long": "{}"}}}}"#, "x".repeat(65_536)),
            400,
            "INVALID_CONTEXT",
        ),
    ] {
        let refused = evaluate(key, body).await?;
        let answer = refused.json();
        assert_eq!(
            (refused.status, &answer["errorCode"], &answer["key"]),
            (status, &json!(code), &json!(key))
        );
    }

    client.set("/flags/app", "{").await?;
    assert_eq!(evaluate("size", "{}").await?.json(), size, "the last valid document stays");
    client.set("/flags/app", document(2)).await?;
    assert_eq!(evaluate("size", "{}").await?.json()["value"], 2);

    client.create("/flags/web", document(3)).await?;
    let ambiguous = send(&address, "POST /ofrep/v1/evaluate/flags/size", &[], "{}").await?;
    ensure!(ambiguous.status == 400 && ambiguous.body.contains("app, web"), "{}", ambiguous.body);
    Ok(())
}

#[tokio::test]
async fn ofrep_evaluates_all_flags_and_says_when_nothing_has_changed() -> Result<()> {
    let Setting { cluster, client, .. } = start().await?;
    let address = serve_http(&cluster).await?;
    client.create("/flags/app", document(1)).await?;
    let free = r#"{"context": {"plan": "free"}}"#;
    let all = send(&address, ALL, &[], free).await?;
    let flags = all.json();
    let keys: Vec<_> = flags["flags"]
        .as_array()
        .context("a list")?
        .iter()
        .map(|flag| flag["key"].clone())
        .collect();
    assert_eq!(
        (all.status, keys),
        (200, ["broken", "later", "size", "team/beta"].map(Value::from).to_vec())
    );
    assert_eq!(
        (&flags["flags"][0]["errorCode"], &flags["metadata"]),
        (&json!("PARSE_ERROR"), &json!({"team": "web"}))
    );

    let etag = all.header("etag").context("an ETag")?;
    for known in [etag.to_owned(), format!("\"other\", W/{etag}")] {
        let same = send(&address, ALL, &[("if-none-match", &known)], free).await?;
        assert_eq!((same.status, &*same.body, same.header("etag")), (304, "", Some(etag)));
    }

    // For another user the values differ, and so does the ETag.
    let pro =
        send(&address, ALL, &[("if-none-match", etag)], r#"{"context": {"plan": "pro"}}"#).await?;
    assert_eq!((pro.status, &pro.json()["flags"][3]["value"]), (200, &json!(true)));

    client.set("/flags/app", document(2)).await?;
    let new = send(&address, ALL, &[("if-none-match", etag)], free).await?;
    assert_eq!((new.status, &new.json()["flags"][2]["value"]), (200, &json!(2)));
    let invalid = send(&address, ALL, &[], "[]").await?;
    assert_eq!((invalid.status, &invalid.json()["errorCode"]), (400, &json!("INVALID_CONTEXT")));
    Ok(())
}

#[tokio::test]
async fn ofrep_needs_a_grant_and_answers_pages_of_known_origins() -> Result<()> {
    let Setting { cluster, client, operator } = start().await?;
    let address = serve_http(&cluster).await?;
    client.create("/flags/app", document(1)).await?;
    for (origin, expected) in [
        ("http://localhost:3000", 204),
        ("https://app.example", 204),
        ("https://evil.example", 403),
    ] {
        let headers = [("origin", origin), ("access-control-request-method", "POST")];
        let question =
            send(&address, "OPTIONS /flags/app/ofrep/v1/evaluate/flags", &headers, "").await?;
        let allowed = (expected == 204).then_some(origin);
        assert_eq!(
            (question.status, question.header("access-control-allow-origin")),
            (expected, allowed)
        );

        let headers = question.header("access-control-allow-headers");
        assert_eq!(headers, allowed.map(|_| "authorization, content-type, if-none-match"));
        let answer = send(&address, ALL, &[("origin", origin)], "{}").await?;
        assert_eq!((answer.status, answer.header("access-control-allow-origin")), (200, allowed));
        assert_eq!(answer.header("access-control-expose-headers"), allowed.map(|_| "etag"));
        assert_eq!(answer.header("access-control-allow-credentials"), None);

        // Pages of other origins can't use anything else.
        for other in ["OPTIONS /v1/znode?path=/flags/app", "GET /v1/znode?path=/flags/app"] {
            assert_eq!(
                send(&address, other, &[("origin", origin)], "")
                    .await?
                    .header("access-control-allow-origin"),
                None
            );
        }
    }
    eventually("grants are known", || operator.require_grants(true)).await;

    let phone = format!("Bearer {}", token(&operator, "phone", "read:/flags/app", None).await?);
    let elsewhere = format!("Bearer {}", token(&operator, "elsewhere", "read:/other", None).await?);
    for (credential, expected) in
        [(&*phone, 200), (&*elsewhere, 403), ("Bearer qt_unknown", 401), ("nonsense", 401)]
    {
        let headers = [("authorization", credential), ("origin", "http://localhost")];
        let answer = send(&address, ALL, &headers, "{}").await?;
        assert_eq!(answer.status, expected, "{credential}");
        // Without this header, the page couldn't read the reason.
        assert_eq!(answer.header("access-control-allow-origin"), Some("http://localhost"));
    }

    let anonymous = send(&address, ALL, &[], "{}").await?;
    assert_eq!((anonymous.status, anonymous.header("www-authenticate")), (401, Some("Bearer")));
    Ok(())
}

#[tokio::test]
async fn ofrep_limits_the_work_and_the_size_of_an_answer() -> Result<()> {
    let Setting { cluster, client, .. } = start().await?;
    let address = serve_http(&cluster).await?;

    let appended = json!({"merge": [{"var": "accumulator"}, [{"var": "current"}]]});
    let targeting =
        json!({"if": [{"in": ["beta", {"reduce": [{"var": "many"}, appended, []]}]}, "on", "off"]});
    let greedy =
        json!({"state": "ENABLED", "variants": {"on": true, "off": false}, "targeting": targeting});
    let plain = json!({"state": "ENABLED", "variants": {"on": true}, "defaultVariant": "on"});
    let mut document = json!({"flags": {"a": greedy}, "metadata": {"notes": "x".repeat(300_000)}});
    (1_000..9_000).for_each(|number| document["flags"][format!("f{number}")] = plain.clone());
    client.create("/flags/app", document.to_string()).await?;

    let many = json!({"context": {"many": vec![1; 30_000]}}).to_string();
    let one = send(&address, &format!("{ONE}a"), &[], &many).await?;
    assert_eq!((one.status, &one.json()["errorCode"]), (400, &json!("GENERAL")));
    ensure!(one.body.contains("builds too much data"), "{}", one.body);

    let all = send(&address, ALL, &[], &many).await?;
    ensure!(all.status == 200 && all.body.len() < 20 << 20, "{} bytes", all.body.len());
    let flags = &all.json()["flags"];
    assert_eq!((&flags[0]["errorCode"], &flags[1]["value"]), (&json!("GENERAL"), &json!(true)));
    assert_eq!(
        flags[8_000]["errorDetails"],
        "the answer is too large, limit 16777216 bytes; ask for this flag alone"
    );
    assert_eq!(send(&address, &format!("{ONE}f8999"), &[], "{}").await?.json()["value"], true);
    Ok(())
}
