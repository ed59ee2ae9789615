//! Users with JWTs on the listener for devices, and services with JWTs on the client port.

use std::{
    sync::{Arc, Mutex, OnceLock},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::Result;
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use quorate_client::{
    Client, Tls,
    admin::{Admin, Issuer},
    settings::Edit,
    tls,
    transport::{Tcp, http::HttpConnection},
};
use quorate_common::tls::testing::Certificates;
use quorate_model::Code;
use quorate_server::{config::TlsClient, node::NodeOptions, testing::LocalCluster};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{client, next, serve_settings, start, start_with};
use crate::support::{TIMEOUT, eventually, until};

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("any seed is a key")
}

fn jwks(seed: u8) -> String {
    let x = URL_SAFE_NO_PAD.encode(key(seed).public_key());
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]}).to_string()
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs()
}

/// Returns a token of ann, in which `other` replaces claims or the algorithm.
fn token(seed: u8, other: Value) -> String {
    let mut claims = json!({"iss": "login", "aud": ["quorate"], "sub": "ann", "exp": now() + 900});
    for (name, value) in other.as_object().expect("an object") {
        claims[name] = value.clone();
    }
    let header = json!({"alg": other.get("alg").unwrap_or(&json!("EdDSA"))});
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(signed.as_bytes())))
}

struct Shop {
    cluster: LocalCluster,
    admin: Admin,
    devices: String,
}

impl Shop {
    async fn start(keys: String, url: String) -> Result<Self> {
        Self::start_with(keys, url, serve_settings).await
    }

    async fn start_with(
        keys: String,
        url: String,
        configure: fn(&mut NodeOptions),
    ) -> Result<Self> {
        let cluster = start_with(1, configure).await?;
        let admin = Admin::new(&cluster.target())?.timeout(TIMEOUT);
        let issuer = Issuer {
            name: "shop".into(),
            issuer: "login".into(),
            audience: "quorate".into(),
            keys,
            url,
            claims: vec!["plan".into()],
            ..Issuer::default()
        };
        eventually("the issuer is added", || admin.add_issuer(issuer.clone())).await;
        admin.grant("jwt:shop:*", &["settings:notes/{subject}".parse()?]).await?;

        let devices = cluster.node(0)?.context().devices_address().expect("it is on").into();
        Ok(Self { cluster, admin, devices })
    }

    async fn post(&self, path: &str, token: &str, body: Value) -> Result<(u16, Value)> {
        let mut request = http::Request::post(path).header("content-type", "application/json");
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let mut connection = HttpConnection::open(&Tcp, &self.devices).await?;
        let (status, body) = connection.send(request.body(body.to_string())?).await?;
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }

    async fn read(&self, token: &str, user: &str) -> Result<u16> {
        Ok(self.post("/v1/settings/notes/sync", token, json!({"user": user})).await?.0)
    }
}

#[tokio::test]
async fn no_user_reaches_the_document_of_another() -> Result<()> {
    let shop = Shop::start(jwks(1), String::new()).await?;
    for subject in ["ann", "*", "..", ".", "/", "bob/", "bob/..", "{subject}", "%62ob", "b*", "ä b"]
    {
        let token = token(1, json!({"sub": subject}));
        assert_eq!(shop.read(&token, subject).await?, 200, "{subject}");
        assert_eq!(shop.read(&token, "bob").await?, 403, "{subject}");
    }

    let ann = token(1, json!({}));
    for (path, status) in [
        ("/v1/settings/notes/users", 403),
        ("/v1/settings/notes/erase", 403),
        ("/v1/settings/notes/devices", 403),
        ("/v1/settings/other/sync", 403),
        ("/metrics", 404),
        ("/v1/znode", 404),
    ] {
        assert_eq!(shop.post(path, &ann, json!({"user": "bob"})).await?.0, status, "{path}");
    }

    for (why, token) in [
        ("no token", String::new()),
        ("another key", token(2, json!({}))),
        (
            "unsigned",
            format!("{}.", token(1, json!({"alg": "none"})).rsplit_once('.').expect("a JWT").0),
        ),
        ("another algorithm", token(1, json!({"alg": "ES256"}))),
        ("expired", token(1, json!({"exp": now() - 1}))),
        ("for ever", token(1, json!({"exp": null}))),
        ("too early", token(1, json!({"nbf": now() + 900}))),
        ("a time as text", token(1, json!({"nbf": "0"}))),
        ("no subject", token(1, json!({"sub": ""}))),
        ("a long subject", token(1, json!({"sub": "a".repeat(191)}))),
        ("a long token", token(1, json!({"more": "a".repeat(6_100)}))),
        ("another issuer", token(1, json!({"iss": "other"}))),
        ("another audience", token(1, json!({"aud": "other"}))),
    ] {
        assert_eq!(shop.read(&token, "ann").await?, 401, "{why}");
    }

    let longest = "/".repeat(190);
    let tokens = (5_800..).map(|more| token(1, json!({"sub": longest, "more": "a".repeat(more)})));
    let token = tokens.take_while(|token| token.len() <= 8_192).last().expect("one is shorter");
    assert_eq!(shop.read(&token, &longest).await?, 200);
    Ok(())
}

#[tokio::test]
async fn a_device_that_floods_is_throttled_and_loses_nothing() -> Result<()> {
    let configure = |options: &mut NodeOptions| {
        serve_settings(options);
        options.devices.user_rate = 1;
    };
    let shop = Shop::start_with(jwks(1), String::new(), configure).await?;
    let ann = Client::builder().token(&token(1, json!({})));
    let ann = ann.connect(&format!("http://{}", shop.devices)).await?;
    let device = ann.settings("notes").open().await?;

    let mut edits = 0;
    until("ann is throttled", async || {
        edits += 1;
        device.increment("edits", 1).expect("it is stored");
        device.status().problem.is_some_and(|problem| problem.code() == Code::Throttled)
    })
    .await;
    assert_eq!(shop.read(&token(1, json!({"sub": "bob"})), "bob").await?, 200);

    device.flush(TIMEOUT).await?;
    assert_eq!((device.get("edits"), device.status().pending), (Some(json!(edits)), 0));
    Ok(())
}

#[tokio::test]
async fn all_users_have_one_rate_which_strangers_do_not_use_up() -> Result<()> {
    let configure = |options: &mut NodeOptions| {
        serve_settings(options);
        options.devices.total_rate = 1;
    };
    let shop = Shop::start_with(jwks(1), String::new(), configure).await?;
    let flood = async |token_of: &dyn Fn(&str) -> String| {
        let read =
            async |user: usize| shop.read(&token_of(&user.to_string()), &user.to_string()).await;
        futures::future::try_join_all((0..30).map(read)).await.is_ok_and(|all| all.contains(&429))
    };

    until("strangers are throttled", async || flood(&|_| String::new()).await).await;
    assert_eq!(shop.read(&token(1, json!({})), "ann").await?, 200);
    until("users are throttled", async || flood(&|user| token(1, json!({"sub": user}))).await)
        .await;
    Ok(())
}

#[tokio::test]
async fn malformed_requests_are_refused_and_change_nothing() -> Result<()> {
    let shop = Shop::start(jwks(1), String::new()).await?;
    let ann = token(1, json!({}));
    let sync = async |body: Value| shop.post("/v1/settings/notes/sync", &ann, body).await;
    let set = |number: u64, value: Value| {
        let edit = json!({"op": "set", "key": "theme", "value": value});
        json!({"number": number, "edits": [edit]})
    };

    let many: Vec<_> = (1..=65).map(|number| set(number, json!(1))).collect();
    for (body, code) in [
        (json!([]), "BadArguments"),
        (json!({"user": 7}), "BadArguments"),
        (json!({"version": 7}), "BadArguments"),
        (json!({"changes": [set(2, json!(1)), set(2, json!(1))]}), "BadArguments"),
        (json!({"changes": [{"number": 1, "edits": [{"op": "x", "key": "k"}]}]}), "BadArguments"),
        (json!({"changes": many}), "TooLarge"),
    ] {
        let (status, response) = sync(body.clone()).await?;
        assert_eq!((status / 100, &response["error"]["code"]), (4, &json!(code)), "{body}");
    }

    // A change that is too large doesn't block the one after it.
    let changes = [set(1, json!("x".repeat(8_191))), set(2, json!("dark"))];
    let (_, response) = sync(json!({"device": "7", "run": "9", "changes": changes})).await?;
    assert_eq!(response["values"], json!({"theme": "dark"}));
    assert_eq!(response["runs"][0]["outcomes"][0]["code"], "LimitExceeded");
    Ok(())
}

#[tokio::test]
async fn the_devices_of_a_user_are_listed_with_the_latest_writer_first() -> Result<()> {
    let shop = Shop::start(jwks(1), String::new()).await?;
    let ann = token(1, json!({}));
    let list = async || shop.post("/v1/settings/notes/devices", &ann, json!({})).await;
    assert_eq!(list().await?, (200, json!({"devices": []})));

    let change = json!({"number": 1, "edits": [{"op": "set", "key": "theme", "value": "dark"}]});
    let request = json!({"device": "7", "run": "9", "changes": [change]});
    shop.post("/v1/settings/notes/sync", &ann, request).await?;
    let staff = client(&shop.cluster.target())?.user_settings("notes")?;
    staff.update("ann", vec![Edit::set("size", 12)]).await?;

    let devices = list().await?.1["devices"].take();
    let field = |name: &str| json!([devices[0][name], devices[1][name]]);
    assert_eq!((field("id"), field("is_staff")), (json!(["1", "7"]), json!([true, false])));
    let idle_ms = |at: usize| devices[at]["idle_ms"].as_u64().expect("a number");
    assert!(idle_ms(0) <= idle_ms(1), "{devices}");
    Ok(())
}

#[tokio::test]
async fn a_page_may_send_the_headers_that_it_asks_for() -> Result<()> {
    let shop = Shop::start(jwks(1), String::new()).await?;
    let asked = "flagd-selector,sentry-trace,traceparent";
    for path in ["/v1/settings/notes/sync", "/ofrep/v1/evaluate/flags"] {
        for (origin, is_allowed) in [("http://localhost", true), ("https://other.example", false)] {
            let request = format!(
                "OPTIONS {path} HTTP/1.1\r\nhost: localhost\r\norigin: {origin}\r\n\
                 access-control-request-headers: {asked}\r\nconnection: close\r\n\r\n"
            );
            let mut stream = tokio::net::TcpStream::connect(&shop.devices).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;

            let allowed = format!("access-control-allow-headers: {asked}");
            assert_eq!(response.contains(&allowed), is_allowed, "{response}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_listener_has_tls_and_allows_the_listed_web_pages() -> Result<()> {
    static FILES: OnceLock<TlsClient> = OnceLock::new();
    let certificates = Certificates::new();
    let files = FILES.get_or_init(|| certificates.node(1).client);
    let configure = |options: &mut NodeOptions| {
        let files = FILES.get().expect("they were made");
        serve_settings(options);
        options.devices.cert = files.cert.clone();
        options.devices.key = files.key.clone();
        options.devices.origins = vec!["https://app.example".into()];
    };
    let shop = Shop::start_with(jwks(1), String::new(), configure).await?;

    let target = format!("https://{}?ca={}", shop.devices, files.ca.display());
    let client = Client::builder().token(&token(1, json!({}))).connect(&target).await?;
    let device = client.settings("notes").open().await?;
    device.set("theme", "dark")?;
    device.flush(TIMEOUT).await?;
    assert_eq!(device.user(), "ann");

    let connector =
        tls::connector(Some(Tls::new().ca_pem(std::fs::read(&files.ca)?)), Arc::new(Tcp))?;
    for (origin, status) in [("https://app.example", 204), ("https://other.example", 403)] {
        let preflight = http::Request::options("/v1/settings/notes/sync").header("origin", origin);
        let mut connection = HttpConnection::open(&*connector, &shop.devices).await?;
        assert_eq!(connection.send(preflight.body(String::new())?).await?.0, status, "{origin}");
    }
    Ok(())
}

#[tokio::test]
async fn the_commands_of_the_manual_work_as_typed() -> Result<()> {
    let cluster = start(1).await?;
    let folder = tempfile::tempdir()?;
    let der = [&hex::decode("302a300506032b6570032100")?, key(1).public_key().as_ref()].concat();
    let pem = format!(
        "-----BEGIN PUBLIC KEY-----\r\n{}\r\n-----END PUBLIC KEY-----",
        STANDARD.encode(der)
    );
    std::fs::write(folder.path().join("public.pem"), pem)?;
    let schema = json!({"properties": {"theme": {"type": "string"}}});
    std::fs::write(folder.path().join("schema.json"), format!("\u{feff}{schema}"))?;

    let run = async |line: &str| -> Result<(bool, String)> {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(line.split(' ')).current_dir(folder.path());
        command.env("QUORATE_ENDPOINTS", cluster.target()).env("XDG_CONFIG_HOME", folder.path());
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    };
    for line in [
        "access issuer add shop --key public.pem --issuer login --audience quorate",
        "access grant jwt:shop:* settings notes/{subject}",
        "settings schema notes schema.json",
    ] {
        let (is_done, text) = run(line).await?;
        assert!(is_done, "{line}: {text}");
    }

    let address = cluster.node(0)?.context().devices_address().expect("it is on").to_owned();
    let ann = Client::builder().token(&token(1, json!({})));
    let device = ann.connect(&format!("http://{address}")).await?.settings("notes").open().await?;
    device.set("theme", "dark")?;
    device.flush(TIMEOUT).await?;

    for (line, succeeds, expected) in [
        ("access issuer ls", true, "shop"),
        ("settings ls notes", true, "ann"),
        ("settings get notes ann", true, "dark"),
        ("settings set notes ann theme 7", false, "the schema refuses"),
        ("settings set notes ann size -7", true, ""),
        ("settings export notes ann", true, r#""size": -7"#),
        ("settings erase notes ann", true, "ann"),
        ("settings get notes ann", false, "has no settings"),
        ("access issuer add other --key schema.json --issuer a --audience b", false, "0 usable"),
    ] {
        let (is_done, text) = run(line).await?;
        assert!(is_done == succeeds && text.contains(expected), "{line}: {text}");
    }
    assert_eq!(next(device.problems()).await.code(), Code::NotFound);
    Ok(())
}

#[tokio::test]
async fn evaluate_gives_values_by_claims_and_no_rules() -> Result<()> {
    let shop = Shop::start(jwks(1), String::new()).await?;
    let owner = Client::connect(&shop.cluster.target()).await?;
    let flag = json!({
        "state": "ENABLED",
        "variants": {"on": true, "off": false},
        "defaultVariant": "off",
        "targeting": {"if": [{"==": [{"var": "plan"}, "pro"]}, "on", "off"]},
    });
    owner.ensure_path("/flags").await?;
    owner.create("/flags/app", json!({"flags": {"new": flag}}).to_string()).await?;

    let claimed = json!({"context": {"plan": "pro"}});
    let path = "/flags/app/ofrep/v1/evaluate/flags/new";
    let pro = token(1, json!({"plan": "pro"}));
    assert_eq!(shop.post(path, &pro, json!({})).await?.0, 403);

    shop.admin.grant("jwt:shop:*", &["evaluate:/flags/app".parse()?]).await?;
    shop.admin.require_grants(true).await?;
    assert_eq!(shop.post(path, &pro, json!({})).await?.1["value"], true);
    assert_eq!(shop.post(path, &token(1, json!({})), claimed).await?.1["value"], false);

    let native = Client::builder().token(&pro).connect(&shop.cluster.target()).await?;
    assert_eq!(
        native.get("/flags/app").await.map_err(|error| error.code()).err(),
        Some(Code::NoAuth)
    );
    Ok(())
}

#[tokio::test]
async fn keys_rotate_and_devices_refresh_their_tokens() -> Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/jwks.json", listener.local_addr()?);
    let seed = Arc::new(Mutex::new(1));
    let published = seed.clone();
    let provider = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 4096]).await;
            let keys = jwks(*published.lock().expect("no panic"));
            let response =
                format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{keys}", keys.len());
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    let shop = Shop::start(String::new(), url).await?;

    let signing = seed.clone();
    let fresh = move || {
        let token = token(*signing.lock().expect("no panic"), json!({}));
        std::future::ready(Ok::<_, String>(token))
    };
    let device = client(&format!("http://{}", shop.devices))?;
    let device = device.settings("notes").token(fresh).open().await?;
    device.flush(TIMEOUT).await?;

    // An expired token causes no fetch, after which the next one would have to wait.
    assert_eq!(shop.read(&token(1, json!({"exp": now() - 1})), "ann").await?, 401);
    *seed.lock().expect("no panic") = 2;
    assert_eq!(shop.read(&token(2, json!({})), "ann").await?, 200);
    provider.abort();
    assert_eq!(shop.read(&token(1, json!({})), "ann").await?, 401);
    device.set("theme", "dark")?;
    eventually("the device has a new token", || device.flush(TIMEOUT)).await;

    // A request that waits ends with its token, and with its issuer.
    let expiring = token(2, json!({"sub": "bob", "exp": now() + 2}));
    let waited = shop.post("/v1/settings/notes/sync", &expiring, json!({"wait_ms": 60_000}));
    assert_eq!(waited.await?.0, 401);
    shop.admin.remove_issuer("shop").await?;
    let problems = futures::StreamExt::filter_map(device.statuses(), async |status| status.problem);
    assert_eq!(next(problems).await.code(), Code::AuthFailed);
    assert_eq!(device.get("theme"), Some(json!("dark")));
    Ok(())
}

#[tokio::test]
async fn a_token_that_was_accepted_ends_with_its_key() -> Result<()> {
    let shop = Shop::start(jwks(1), String::new()).await?;
    let old = token(1, json!({}));
    assert_eq!(shop.read(&old, "ann").await?, 200);

    let issuer = shop.admin.access().await?.issuers.remove(0);
    shop.admin.add_issuer(Issuer { keys: jwks(2), ..issuer }).await?;
    until("the old token is refused", async || shop.read(&old, "ann").await.ok() == Some(401))
        .await;

    // The new key doesn't vouch for the tokens of the old one.
    assert_eq!(shop.read(&token(2, json!({})), "ann").await?, 200);
    assert_eq!(shop.read(&old, "ann").await?, 401);
    Ok(())
}

#[tokio::test]
async fn a_service_keeps_its_session_when_its_token_file_is_renewed() -> Result<()> {
    let shop = Shop::start(jwks(1), String::new()).await?;
    shop.admin.grant("jwt:shop:*", &["write:/{subject}".parse()?]).await?;
    shop.admin.require_grants(true).await?;

    let file = tempfile::NamedTempFile::new()?;
    let target = format!("{}?token_file={}", shop.cluster.target(), file.path().display());
    let (service, expires) = eventually("it connects before the token expires", || async {
        let expires = now() + 3;
        std::fs::write(file.path(), token(1, json!({"exp": expires}))).expect("written");
        Client::builder().timeout(TIMEOUT).connect(&target).await.map(|client| (client, expires))
    })
    .await;
    std::fs::write(file.path(), token(1, json!({})) + "\r\n")?;
    let session = service.session_id();

    until("the first token has expired", async || now() > expires).await;
    service.create("/ann", "").await?;
    assert_eq!(
        service.create("/bob", "").await.err().map(|error| error.code()),
        Some(Code::NoAuth)
    );
    assert_eq!(service.session_id(), session);
    Ok(())
}
