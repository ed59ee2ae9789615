//! Tests the routes of the web console: permissions, protection from other web pages, pages and
//! limits.
//!
//! Not here: the page itself, which `console-tests` opens in a browser.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use quorate_client::{Client, admin::Admin, model::access::Grant, recipes::queue::Configure};
use quorate_server::{access::Administrators, http, node::NodeOptions, testing::LocalCluster};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::support::{TIMEOUT, eventually};

/// An answer of the HTTP port.
#[derive(Debug)]
struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    fn detail(&self) -> String {
        self.json()["error"]["detail"].as_str().unwrap_or_default().to_owned()
    }
}

/// Sends a request. Of a stream, only the beginning up to the first event is read.
async fn send(
    address: &str,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Answer> {
    let mut socket = TcpStream::connect(address).await?;
    let mut text =
        format!("{request} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n", body.len());
    if !headers.iter().any(|(name, _)| *name == "host") {
        text += "Host: localhost\r\n";
    }
    headers.iter().for_each(|(name, value)| text += &format!("{name}: {value}\r\n"));
    socket.write_all(format!("{text}\r\n{body}").as_bytes()).await?;

    let mut answer = Vec::new();
    let read = async {
        while socket.read_buf(&mut answer).await? > 0 {
            if answer.windows(6).any(|part| part == b"\ndata:")
                && answer.windows(12).any(|part| part == b"event-stream")
            {
                break;
            }
        }
        std::io::Result::Ok(())
    };

    timeout(TIMEOUT, read).await.with_context(|| format!("{request}: no answer"))??;
    let answer = String::from_utf8(answer)?;
    let (head, body) = answer
        .split_once("\r\n\r\n")
        .with_context(|| format!("{request}: no head in {answer:?}"))?;
    let status = head.split(' ').nth(1).context("an answer has a status")?.parse()?;
    Ok(Answer { status, head: head.to_lowercase(), body: body.to_owned() })
}

async fn get(address: &str, path: &str, secret: Option<&str>) -> Result<Answer> {
    let credential = secret.map(|secret| format!("Bearer {secret}"));
    let headers: Vec<_> =
        credential.iter().map(|credential| ("authorization", credential.as_str())).collect();
    send(address, &format!("GET {path}"), &headers, "").await
}

/// Sends a change as the page does.
async fn change(address: &str, path: &str, secret: Option<&str>, body: &Value) -> Result<Answer> {
    let csrf = get(address, "/v1/whoami", secret).await?.json()["csrf"]
        .as_str()
        .context("a secret")?
        .to_owned();
    let credential = format!("Bearer {}", secret.unwrap_or_default());
    let mut headers = vec![
        ("content-type", "application/json"),
        ("x-quorate-csrf", &csrf),
        ("origin", "http://localhost"),
    ];
    if secret.is_some() {
        headers.push(("authorization", &credential));
    }
    send(address, &format!("POST {path}"), &headers, &body.to_string()).await
}

/// Serves the HTTP port of a node.
async fn serve(cluster: &LocalCluster) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(http::serve(listener, cluster.node(0)?.context().clone(), Vec::new()));
    Ok(address)
}

/// Only connections through the socket can administrate; the standard recipes are there.
fn guarded(options: &mut NodeOptions) {
    options.administrators = Administrators {
        everybody: false,
        identities: Vec::new(),
        socket: options.data.join("admin.sock"),
    };
    options.standard_recipes = true;
}

fn grants(texts: &[&str]) -> Vec<Grant> {
    texts.iter().map(|text| text.parse().expect("a grant")).collect()
}

/// Creates a token, and returns its secret.
async fn token(operator: &Admin, name: &str, allowed: &[&str]) -> Result<String> {
    Ok(operator.create_token(name, &grants(allowed), None, "").await?.secret)
}

/// Creates a dead letter in the queue `jobs`, and returns its id.
async fn dead_letter(client: &Client) -> Result<String> {
    let queue = client.queue("jobs");
    queue.configure(Configure { attempts: Some(1), ..Configure::default() }).await?;
    queue.put(quorate_client::recipes::queue::Item::new("work")).await?;
    ensure!(queue.take().await?.nack("broken", Duration::ZERO).await?, "it has one attempt");
    Ok(queue.dead_letters().await?.remove(0).id)
}

async fn reads_need_their_grants(address: &str, operator: &Admin) -> Result<()> {
    // A read with its permission: without any, with it elsewhere, with it here.
    let reads = [
        ("/v1/acl?path=/app/x", "read:/elsewhere", "read:/app"),
        ("/v1/changes?path=/app/x", "read:/elsewhere", "read:/app"),
        ("/v1/sessions", "members", "sessions"),
        ("/v1/recipes/lock", "read:/elsewhere", "read:/quorate/recipes/lock"),
        ("/v1/recipes/lock/nightly", "call:/quorate/recipes/queue", "call:/quorate/recipes/lock"),
        (
            "/v1/query/lock/holders?args=%7B%22key%22:%22nightly%22%7D",
            "read:/",
            "call:/quorate/recipes/lock",
        ),
        ("/v1/partitions", "read:/", "call:/quorate/recipes/assignment"),
        ("/v1/flags", "read:/elsewhere", "read:/flags"),
        ("/v1/access", "sessions", "access"),
        ("/v1/access/test?identity=ip:10.0.0.1&grant=read:/app", "sessions", "access"),
        ("/v1/audit", "sessions", "access"),
    ];

    for (at, (path, wrong, right)) in reads.into_iter().enumerate() {
        let wrong = token(operator, &format!("wrong-{at}"), &[wrong]).await?;
        let right = token(operator, &format!("right-{at}"), &[right]).await?;
        for (secret, expected) in [(None, 403), (Some(&wrong), 403), (Some(&right), 200)] {
            let answer = get(address, path, secret.map(String::as_str)).await?;
            ensure!(answer.status == expected, "{path} with {secret:?}: {answer:?}");
            ensure!(
                expected == 200 || answer.detail().contains("quorate access grant"),
                "{path}: {answer:?}"
            );
        }
        let unknown = get(address, path, Some("qt_unknown")).await?;
        ensure!(
            unknown.status == 403 && unknown.detail().contains("isn't known here"),
            "{path}: {unknown:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_needs_its_grant() -> Result<()> {
    let cluster = LocalCluster::start_with(1, guarded).await?;
    let socket = format!("unix:{}", cluster.dir(0).join("admin.sock").display());
    let operator = Admin::new(&socket)?;
    cluster.standard_recipes().await?;
    eventually("grants are known", || operator.require_grants(true)).await;
    let highest = Client::connect(&socket).await?;
    for path in ["/app", "/app/x", "/elsewhere"] {
        highest.create(path, "data").await?;
    }
    let guard = highest.lock("nightly").acquire().await?;
    let letter = dead_letter(&highest).await?;
    let address = serve(&cluster).await?;

    for path in
        ["/v1/whoami", "/v1/status", "/v1/recipes", "/console/cluster", "/console/assets/main.js"]
    {
        let answer = get(&address, path, None).await?;
        ensure!(answer.status == 200, "{path} is open: {answer:?}");
    }
    reads_need_their_grants(&address, &operator).await?;

    let writer = Client::connect(&socket).await?;
    let session = writer.session_id().context("a session")?.0.to_string();
    let changes = [
        (
            "/v1/set",
            "write:/elsewhere",
            "write:/app",
            json!({"path": "/app/x", "data": "new", "encoding": "utf8", "version": 0}),
        ),
        (
            "/v1/lock/break",
            "call:/quorate/recipes/queue",
            "call:/quorate/recipes/lock",
            json!({
                "instance": "lock",
                "key": "nightly",
                "reason": "a test",
                "token": guard.token().0.to_string(),
            }),
        ),
        (
            "/v1/queue/dead/revive",
            "call:/quorate/recipes/lock",
            "call:/quorate/recipes/queue",
            json!({"instance": "queue", "key": "jobs", "id": letter}),
        ),
        ("/v1/session/close", "members", "sessions", json!({"session": session})),
    ];
    for (at, (path, wrong, right, body)) in changes.into_iter().enumerate() {
        let wrong = token(&operator, &format!("no-{at}"), &[wrong]).await?;
        let right = token(&operator, &format!("yes-{at}"), &[right]).await?;
        for (secret, expected) in [(None, 403), (Some(&wrong), 403), (Some(&right), 200)] {
            let answer = change(&address, path, secret.map(String::as_str), &body).await?;
            ensure!(answer.status == expected, "{path} with {secret:?}: {answer:?}");
            ensure!(
                expected == 200 || answer.detail().contains("quorate access grant"),
                "{path}: {answer:?}"
            );
        }
    }

    ensure!(highest.get("/app/x").await?.bytes() == b"new", "the value was set");
    ensure!(highest.lock("nightly").holders().await?.is_empty(), "the lock was released");
    ensure!(highest.queue("jobs").stats().await?.ready == 1, "the item is in the queue again");
    let log = operator.audit(100, false).await?.try_collect::<Vec<_>>().await?.join("\n");
    for part in
        ["\"action\":\"Cluster/CloseSession\"", "token:yes-3", "\"event\":\"denied\"", "token:no-0"]
    {
        ensure!(log.contains(part), "{part} is missing in the audit log:\n{log}");
    }
    Ok(())
}

#[tokio::test]
async fn other_web_pages_can_change_nothing() -> Result<()> {
    let cluster = LocalCluster::start(1).await?;
    let client = Client::connect(&cluster.target()).await?;
    client.create("/a", "old").await?;
    let address = serve(&cluster).await?;
    let csrf = get(&address, "/v1/whoami", None).await?.json()["csrf"]
        .as_str()
        .context("a secret")?
        .to_owned();
    let body = json!({"path": "/a", "data": "new", "encoding": "utf8"}).to_string();
    let good = [
        ("host", "localhost"),
        ("origin", "http://localhost"),
        ("content-type", "application/json"),
        ("x-quorate-csrf", &csrf),
    ];
    let with = |name: &str, value: &'static str| -> Vec<(&str, &str)> {
        good.iter()
            .map(|(known, old)| if *known == name { (*known, value) } else { (*known, *old) })
            .collect()
    };

    let attempts = [
        ("another Origin", with("origin", "http://evil.example"), 403),
        ("no Origin", with("origin", "null"), 403),
        ("another port", with("origin", "http://localhost:1"), 403),
        ("a name that isn't this node's", with("host", "evil.example"), 421),
        ("a form", with("content-type", "text/plain"), 400),
        ("a wrong secret", with("x-quorate-csrf", "0123"), 403),
        ("no secret", good[..3].to_vec(), 403),
        ("a frame of another site", [&good[..], &[("sec-fetch-site", "cross-site")]].concat(), 403),
    ];

    for (what, headers, expected) in attempts {
        let answer = send(&address, "POST /v1/set", &headers, &body).await?;
        ensure!(answer.status == expected, "{what}: {answer:?}");
    }
    ensure!(client.get("/a").await?.bytes() == b"old", "nothing was changed");
    ensure!(
        send(&address, "POST /v1/set", &good, &body).await?.status == 200,
        "the page itself may"
    );

    // An outdated version, and a request that is too large.
    let outdated = change(
        &address,
        "/v1/set",
        None,
        &json!({"path": "/a", "data": "", "encoding": "utf8", "version": 0}),
    )
    .await?;

    ensure!(outdated.status == 409, "{outdated:?}");
    let large = change(
        &address,
        "/v1/set",
        None,
        &json!({"path": "/a", "data": "x".repeat(2 << 20), "encoding": "utf8"}),
    )
    .await?;

    ensure!(large.status == 400, "{}", large.head);
    Ok(())
}

#[tokio::test]
async fn a_flag_set_is_changed_only_with_its_checks_and_its_history() -> Result<()> {
    let cluster = LocalCluster::start(1).await?;
    let address = serve(&cluster).await?;
    let flags = |default: &str| {
        let variants = json!({"on": true, "off": false});
        let flag = json!({"state": "ENABLED", "variants": variants, "defaultVariant": default});
        json!({"flags": {"beta": flag}}).to_string()
    };
    let set = |path: &str, data: String| json!({"path": path, "data": data, "encoding": "utf8"});

    let first = json!({"set": "app", "document": flags("off"), "message": "begin"});
    let published = change(&address, "/v1/flag-set/publish", None, &first).await?;
    ensure!(published.json()["version"] == 1, "{published:?}");
    let again = change(&address, "/v1/flag-set/publish", None, &first).await?;
    ensure!(again.status == 409, "the set exists now: {again:?}");

    let refused = [
        ("/v1/set", set("/flags/app", flags("onn")), "no variant \"onn\""),
        ("/v1/set", set("/flags/.history/app", String::new()), "the screen Flags"),
        ("/v1/create", json!({"path": "/flags/other", "data": ""}), "the screen Flags"),
        ("/v1/delete", json!({"path": "/flags/app"}), "the screen Flags"),
    ];
    for (route, body, reason) in refused {
        let answer = change(&address, route, None, &body).await?;
        ensure!(answer.status == 400 && answer.detail().contains(reason), "{body}: {answer:?}");
    }

    let valid = change(&address, "/v1/set", None, &set("/flags/app", flags("on"))).await?;
    ensure!(valid.status == 200, "{valid:?}");
    let stored = get(&address, "/v1/flags/app", None).await?.json();
    ensure!(stored["version"] == 2 && stored["document"] == flags("on"), "{stored}");
    Ok(())
}

#[tokio::test]
async fn the_page_is_protected_and_browsers_are_led_to_it() -> Result<()> {
    let cluster = LocalCluster::start(1).await?;
    let address = serve(&cluster).await?;
    for path in
        ["/console/cluster", "/console/tree?path=/a", "/console/assets/main.js", "/v1/status"]
    {
        let Answer { status, head, .. } = get(&address, path, None).await?;
        ensure!(status == 200, "{path}: {head}");
        for header in [
            "default-src 'none'; script-src 'self'",
            "frame-ancestors 'none'",
            "nosniff",
            "no-referrer",
        ] {
            ensure!(head.contains(header), "{path}: {header} is missing in {head}");
        }
    }

    let browser = send(&address, "GET /", &[("accept", "text/html,*/*;q=0.8")], "").await?;
    ensure!(
        browser.status == 303 && browser.head.contains("location: console/overview"),
        "{browser:?}"
    );
    let program = get(&address, "/", None).await?;
    ensure!(
        program.head.contains("text/plain") && program.body.contains("node 1 leads"),
        "{program:?}"
    );

    let page = get(&address, "/console/cluster", None).await?;
    let etag = page
        .head
        .lines()
        .find_map(|line| line.strip_prefix("etag: "))
        .context("an ETag")?
        .to_owned();
    let again = send(&address, "GET /console/cluster", &[("if-none-match", &etag)], "").await?;

    ensure!(again.status == 304 && again.body.is_empty(), "{again:?}");
    ensure!(
        get(&address, "/console/assets/no.js", None).await?.status == 404,
        "there is no such file"
    );
    Ok(())
}

#[tokio::test]
async fn without_the_console_there_are_only_reads() -> Result<()> {
    let cluster = LocalCluster::start_with(1, |options| options.console = false).await?;
    let address = serve(&cluster).await?;
    for request in [
        "GET /console/cluster",
        "GET /console/assets/main.js",
        "POST /v1/set",
        "POST /v1/session/close",
    ] {
        ensure!(send(&address, request, &[], "").await?.status == 404, "{request}");
    }
    ensure!(get(&address, "/v1/whoami", None).await?.status == 200, "reads are there");
    let index = send(&address, "GET /", &[("accept", "text/html")], "").await?;
    ensure!(index.status == 200 && index.body.contains("/metrics"), "{index:?}");
    Ok(())
}

#[tokio::test]
async fn lists_are_read_by_pages_and_changes_as_they_happen() -> Result<()> {
    let cluster = LocalCluster::start(1).await?;
    let client = Client::connect(&cluster.target()).await?;
    let names = ["a b", "<img src=x>", "\u{202e}abc", "z"];
    client.create("/p", "").await?;
    for name in names {
        client.create(format!("/p/{name}"), "12").await?;
    }
    let address = serve(&cluster).await?;
    let mut found = Vec::new();
    let mut after = String::new();
    loop {
        let page = get(&address, &format!("/v1/children?path=/p&limit=3&stats=true{after}"), None)
            .await?
            .json();
        ensure!(page["stats"][0]["data_length"] == 2, "{page}");
        found.extend(
            page["children"]
                .as_array()
                .context("names")?
                .iter()
                .filter_map(Value::as_str)
                .map(str::to_owned),
        );
        if page["more"] == false {
            break;
        }
        after = format!("&after={}", found.last().context("a name")?.replace(' ', "%20"));
    }
    let mut sorted = names.to_vec();
    sorted.sort_unstable();
    ensure!(found == sorted, "{found:?}");

    let _others =
        [Client::connect(&cluster.target()).await?, Client::connect(&cluster.target()).await?];
    let first = get(&address, "/v1/sessions?limit=2", None).await?.json();
    let last = first["sessions"][1]["id"].as_str().context("two sessions")?;
    let rest = get(&address, &format!("/v1/sessions?after={last}"), None).await?.json();
    ensure!((&first["more"], &rest["more"]) == (&json!(true), &json!(false)), "{first} {rest}");
    ensure!(rest["sessions"].as_array().is_some_and(|rest| rest.len() == 1), "{rest}");
    ensure!(
        get(&address, "/v1/sessions?after=x", None).await?.status == 400,
        "it names the problem"
    );

    let mut socket = TcpStream::connect(&address).await?;
    socket.write_all(b"GET /v1/changes?path=/p HTTP/1.1\r\nHost: localhost\r\n\r\n").await?;
    let mut text = Vec::new();
    let mut has_changed = false;
    let contains =
        |text: &[u8], part: &str| text.windows(part.len()).any(|found| found == part.as_bytes());
    while !contains(&text, "\"path\":\"/p/z\"") {
        ensure!(
            timeout(TIMEOUT, socket.read_buf(&mut text)).await?? > 0,
            "the stream has ended: {text:?}"
        );
        if !has_changed && contains(&text, "event: ready") {
            client.delete("/p/z").await?;
            has_changed = true;
        }
    }
    ensure!(contains(&text, "\"kind\":\"deleted\""), "{}", String::from_utf8_lossy(&text));
    Ok(())
}
