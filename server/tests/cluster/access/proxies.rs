//! Tests that a request gets nothing for coming from this machine if a proxy has forwarded it.

use anyhow::{Result, ensure};
use quorate_client::{Client, admin::Admin};
use quorate_proto::{
    flagd::{FetchAllFlagsRequest, flag_sync_service_client::FlagSyncServiceClient},
    v1::{ListAccessRequest, WhoAmIRequest, access_client::AccessClient},
};
use quorate_server::{http, node::NodeOptions, testing::LocalCluster};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tonic::{Request, transport::Endpoint};

use crate::support::eventually;

/// Starts a node on loopback that requires grants, where `ip:127.0.0.1` may read. Returns it with
/// its HTTP address.
async fn start(configure: fn(&mut NodeOptions)) -> Result<(LocalCluster, String)> {
    let cluster = LocalCluster::start_with(1, configure).await?;
    let client = Client::connect(&cluster.target()).await?;
    client.create("/flags", "").await?;
    client.create("/flags/app", r#"{"flags":{}}"#).await?;

    let admin = Admin::new(&cluster.target())?;
    eventually("grants are known", || admin.require_grants(true)).await;
    admin.grant("ip:127.0.0.1", &["read:/flags".parse()?]).await?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(http::serve(
        listener,
        cluster.node(0)?.context().clone(),
        vec!["db1.example".into()],
    ));
    Ok((cluster, address))
}

async fn send(address: &str, request: &str, headers: &str) -> Result<String> {
    let mut socket = TcpStream::connect(address).await?;
    let text = format!(
        "{request} HTTP/1.1\r\n{headers}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}"
    );
    socket.write_all(text.as_bytes()).await?;

    let mut answer = String::new();
    socket.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[tokio::test]
async fn forwarded_http_requests_are_neither_administrators_nor_the_local_address() -> Result<()> {
    let (cluster, address) = start(|_| {}).await?;
    let requests = [
        "GET /v1/sessions",
        "GET /commands/dump",
        "GET /v1/znode?path=/flags/app",
        "GET /v1/acl?path=/flags/app",
        "POST /flags/app/ofrep/v1/evaluate/flags",
    ];
    let forwarded = [
        "Host: localhost\r\nX-Forwarded-For: 192.0.2.1",
        "Host: localhost\r\nX-Forwarded-Proto: https",
        "Host: localhost\r\nForwarded: for=192.0.2.1",
        "Host: 127.0.0.1\r\nX-Real-IP: 127.0.0.1",
        "Host: 192.0.2.7:8080",
        "Host: db1.example",
    ];

    for request in requests {
        let local = send(&address, request, "Host: localhost").await?;
        ensure!(local.starts_with("HTTP/1.1 200"), "{request}: {local}");
        for headers in forwarded {
            let answer = send(&address, request, headers).await?;
            ensure!(
                answer.starts_with("HTTP/1.1 403") || answer.starts_with("HTTP/1.1 401"),
                "{request}: {answer}"
            );
        }
    }
    let who = send(&address, "GET /v1/whoami", forwarded[0]).await?;
    ensure!(who.contains(r#""administrator":false"#) && !who.contains("127.0.0.1"), "{who}");

    // Credentials count as before.
    let grants = ["sessions".parse()?, "read:/flags".parse()?];
    let secret =
        Admin::new(&cluster.target())?.create_token("ann", &grants, None, "").await?.secret;
    for request in requests {
        let answer =
            send(&address, request, &format!("{}\r\nAuthorization: Bearer {secret}", forwarded[0]))
                .await?;
        ensure!(answer.starts_with("HTTP/1.1 200"), "{request}: {answer}");
    }
    Ok(())
}

#[tokio::test]
async fn forwarded_grpc_requests_are_neither_administrators_nor_the_local_address() -> Result<()> {
    fn request<T>(message: T, has_header: bool) -> Request<T> {
        let mut request = Request::new(message);
        if has_header {
            request.metadata_mut().insert("x-forwarded-for", "192.0.2.1".parse().expect("a value"));
        }
        request
    }

    let (cluster, _) = start(|_| {}).await?;
    let endpoint = Endpoint::from_shared(cluster.target().replace("quorate://", "http://"))?;

    for (host, has_header, is_local) in
        [("localhost", false, true), ("localhost", true, false), ("db1", false, false)]
    {
        // The origin only names the host in requests; the connection goes to the node.
        let channel = endpoint.clone().origin(format!("http://{host}").parse()?).connect().await?;
        let mut access = AccessClient::new(channel.clone());

        let who = access.who_am_i(request(WhoAmIRequest {}, has_header)).await?.into_inner();
        let listed = access.list(request(ListAccessRequest {}, has_header)).await;
        let fetch = FetchAllFlagsRequest { provider_id: String::new(), selector: "app".into() };
        let fetched =
            FlagSyncServiceClient::new(channel).fetch_all_flags(request(fetch, has_header)).await;
        assert_eq!(
            [who.administrator, !who.identities.is_empty(), listed.is_ok(), fetched.is_ok()],
            [is_local; 4]
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_trusted_network_includes_its_proxies() -> Result<()> {
    let (_cluster, address) = start(|options| options.insecure = true).await?;
    let answer =
        send(&address, "GET /v1/sessions", "Host: db1.example\r\nX-Forwarded-For: 192.0.2.1")
            .await?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    Ok(())
}
