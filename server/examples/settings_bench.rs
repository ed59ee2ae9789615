//! Measures the settings of users on one node: their memory, the rate of changes, and the time
//! until a change reaches another device. The last two are compared with plain writes in the same
//! run.
//!
//! `cargo run --profile dist --example settings_bench -- target/dist/quorate [USERS [WAITING]]`
//!
//! Devices use `listen.devices` with JWTs, without TLS. Each waiting device needs a file descriptor
//! here and one in the node. Memory is read from `/proc`, so this runs on Linux only.

use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::{StreamExt, future::try_join_all};
use quorate_client::{
    Client,
    admin::{Admin, Issuer},
    transport::{Tcp, http::HttpConnection},
};
use quorate_torture::cluster::Cluster;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};

/// Devices, or plain clients, that write at the same time.
const WRITERS: usize = 64;

/// Keys of a user. Each has 30 bytes with its value.
const KEYS: usize = 20;

/// Rounds of the rate, and the time of each half of a round.
const ROUNDS: usize = 5;
const ROUND_TIME: Duration = Duration::from_secs(2);

/// Changes whose time to the other device is measured.
const SAMPLES: usize = 500;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The listener for devices, and the key of its users' identity provider.
struct Service {
    address: String,
    key: Ed25519KeyPair,
}

/// A device that speaks the protocol itself, so that it costs little on this side.
struct Device {
    address: String,
    connection: HttpConnection,
    token: String,
    response: Value,
    number: u64,
}

impl Service {
    fn token(&self, user: &str) -> String {
        let claims = json!({"iss": "login", "aud": "quorate", "sub": user, "exp": u32::MAX});
        let parts = [json!({"alg": "EdDSA"}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes())))
    }

    async fn device(&self, user: &str) -> Result<Device> {
        let connection = HttpConnection::open(&Tcp, &self.address).await?;
        let address = self.address.clone();
        Ok(Device {
            address,
            connection,
            token: self.token(user),
            response: Value::Null,
            number: 0,
        })
    }
}

impl Device {
    async fn sync(&mut self, mut body: Value) -> Result<()> {
        if !self.response.is_null() {
            body["cluster"] = self.response["cluster"].take();
            body["version"] = self.response["version"].take();
        }
        let request = http::Request::post("/v1/settings/notes/sync")
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {}", self.token))
            .body(body.to_string())?;

        // The node closes a connection that has been idle for 10 s.
        let mut sent = self.connection.send(request.clone()).await;
        if sent.is_err() {
            self.connection = HttpConnection::open(&Tcp, &self.address).await?;
            sent = self.connection.send(request).await;
        }

        let (status, response) = sent?;
        ensure!(status == 200, "status {status}: {}", String::from_utf8_lossy(&response));
        self.response = serde_json::from_slice(&response)?;
        Ok(())
    }

    /// Sets the first `count` keys in one change.
    async fn change(&mut self, count: usize) -> Result<()> {
        self.number += 1;
        let value = format!("{:018}", self.number);
        let edit = |key| json!({"op": "set", "key": format!("setting-{key:02}"), "value": value});
        let change = json!({"number": self.number, "edits": Vec::from_iter((0..count).map(edit))});
        self.sync(json!({"device": "7", "run": "7", "changes": [change]})).await?;

        let run = &self.response["runs"][0];
        ensure!(run["last"] == self.number && run["outcomes"] == json!([]), "not applied: {run}");
        Ok(())
    }
}

fn user(number: usize) -> String {
    format!("user-{number:031}")
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "MISSED" }
}

fn resident_mb(cluster: &Cluster) -> Result<f64> {
    let pid = cluster.pid(0).context("the node isn't running")?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib: f64 = line.context("no VmRSS")?.trim_end_matches("kB").trim().parse()?;
    Ok(kib * 1024.0 / 1e6)
}

async fn start(program: &Path, folder: &Path) -> Result<(Cluster, Service)> {
    let address = format!("127.0.0.1:{}", quorate_seam::free_ports(1)?[0]);
    let environment = vec![
        ("QUORATE_LISTEN__DEVICES", &*address.clone().leak()),
        ("QUORATE_DEVICES__USER_RATE", "1000000"),
        ("QUORATE_DEVICES__TOTAL_RATE", "1000000"),
    ];
    let cluster = Cluster::start_with(program, folder, 1, &[None], TIMEOUT, environment.leak());
    let cluster = cluster.await?;

    let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).ok().context("any seed is a key")?;
    let x = URL_SAFE_NO_PAD.encode(key.public_key());
    let issuer = Issuer {
        name: "login".into(),
        issuer: "login".into(),
        audience: "quorate".into(),
        keys: json!({"kty": "OKP", "crv": "Ed25519", "x": x}).to_string(),
        ..Issuer::default()
    };
    let admin = Admin::new(&cluster.target())?.timeout(TIMEOUT);
    admin.add_issuer(issuer).await?;
    admin.grant("jwt:login:*", &["settings:notes/{subject}".parse()?]).await?;

    // The node may still be compiling the standard recipes.
    let service = Service { address, key };
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = service.device("first").await?.change(1).await {
        ensure!(Instant::now() < deadline, error);
        sleep(Duration::from_millis(200)).await;
    }
    Ok((cluster, service))
}

async fn measure_memory(cluster: &Cluster, service: &Service, users: usize) -> Result<()> {
    let before = resident_mb(cluster)?;
    let write = async |writer: usize| {
        let mut device = service.device("").await?;
        for number in (writer..users).step_by(WRITERS) {
            device.token = service.token(&user(number));
            device.response = Value::Null;
            device.change(KEYS).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..WRITERS).map(write)).await?;

    let more = resident_mb(cluster)? - before;
    let scaled = more * 100_000.0 / users as f64;
    println!(
        "memory: {more:.0} MB more with {users} users; target 300 MB for 100,000: {}",
        verdict(scaled <= 300.0)
    );
    Ok(())
}

/// Repeats a write for the time of a round. Returns the writes per second.
async fn rate_of(mut write: impl AsyncFnMut() -> Result<()>) -> Result<f64> {
    let start = Instant::now();
    let mut count = 0.0;
    while start.elapsed() < ROUND_TIME {
        write().await?;
        count += 1.0;
    }
    Ok(count / start.elapsed().as_secs_f64())
}

async fn measure_rate(target: &str, service: &Service) -> Result<()> {
    let mut clients = Vec::new();
    let mut devices = Vec::new();
    for writer in 0..WRITERS {
        let client = Client::connect(target).await?;
        let path = format!("/writer-{writer}");
        client.create(&path, "").await?;
        clients.push((client, path));

        let mut device = service.device(&format!("writer-{writer}")).await?;
        device.change(KEYS).await?;
        devices.push(device);
    }

    let mut plain = Vec::new();
    let mut changes = Vec::new();
    for _ in 0..ROUNDS {
        let writes = clients.iter().map(|(client, path)| {
            rate_of(async move || Ok(client.set(path, vec![0; 30]).await.map(drop)?))
        });
        plain.push(try_join_all(writes).await?.iter().sum());

        let writes = devices.iter_mut().map(|device| rate_of(async || device.change(1).await));
        changes.push(try_join_all(writes).await?.iter().sum());
    }

    let ratio = median(changes.iter().zip(&plain).map(|(one, other)| one / other).collect());
    println!(
        "rate: {:.0} changes and {:.0} plain writes per second, ratio {ratio:.2}; target 0.25: {}",
        median(changes),
        median(plain),
        verdict(ratio >= 0.25)
    );
    Ok(())
}

/// Connects devices that wait for changes until the result is dropped.
async fn start_waiting(service: &Service, count: usize) -> Result<JoinSet<Result<()>>> {
    let mut waiting = JoinSet::new();
    for number in 0..count {
        let mut device = service.device(&user(number)).await?;
        device.sync(json!({})).await?;
        waiting.spawn(async move {
            loop {
                device.sync(json!({"wait_ms": 45_000})).await?;
            }
        });
    }
    Ok(waiting)
}

async fn measure_delay(target: &str, service: &Arc<Service>, count: usize) -> Result<()> {
    let mut waiting = start_waiting(service, count).await?;

    let writer = Client::connect(target).await?;
    let watcher = Client::connect(target).await?;
    writer.create("/watched", "").await?;
    let mut events = watcher.watch("/watched").with_values().await?;

    let open = async || {
        let client = Client::builder().connect(&format!("http://{}", service.address)).await?;
        let service = service.clone();
        let token = move || std::future::ready(Ok::<_, String>(service.token("writer-0")));
        let settings = client.settings("notes").token(token).open().await?;
        settings.flush(TIMEOUT).await?;
        anyhow::Ok(settings)
    };
    let phone = open().await?;
    let laptop = open().await?;
    let mut changed = Box::pin(laptop.changes());

    let mut plain = Vec::new();
    let mut changes = Vec::new();
    for sample in 0..SAMPLES {
        sleep(Duration::from_millis(5)).await;
        let start = Instant::now();
        let seen = async { events.next().await.map(|_| start.elapsed()) };
        let (written, seen) = tokio::join!(writer.set("/watched", vec![0; 30]), seen);
        written?;
        plain.push(seen.context("the watch has ended")?.as_secs_f64() * 1e3);

        sleep(Duration::from_millis(5)).await;
        let start = Instant::now();
        phone.set("setting-00", sample)?;
        changed.next().await.context("the settings are closed")?;
        changes.push(start.elapsed().as_secs_f64() * 1e3);
    }
    if let Some(ended) = waiting.try_join_next() {
        ended?.context("a waiting device has failed")?;
    }

    let plain = median(plain);
    let change = median(changes);
    println!(
        "delay with {count} devices waiting: {change:.2} ms, a plain write and its event \
         {plain:.2} ms, ratio {:.2}; target 3: {}",
        change / plain,
        verdict(change <= 3.0 * plain)
    );
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let program = args.next().context("usage: settings_bench QUORATE [USERS [WAITING]]")?;
    let users = args.next().map_or(Ok(100_000), |count| count.parse())?;
    let waiting = args.next().map_or(Ok(10_000), |count| count.parse())?;

    let mut files = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    files.current = files.maximum;
    rustix::process::setrlimit(rustix::process::Resource::Nofile, files)?;

    // The system's folder for temporary files may be in memory, where writes are never synced.
    let beside_program = Path::new(&program).parent().context("the program has no folder")?;
    let folder = tempfile::tempdir_in(beside_program)?;
    let (cluster, service) = start(Path::new(&program), folder.path()).await?;
    let service = Arc::new(service);

    measure_memory(&cluster, &service, users).await?;
    measure_rate(&cluster.target(), &service).await?;
    measure_delay(&cluster.target(), &service, waiting).await
}
