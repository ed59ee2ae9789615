//! Runs the scenarios of `core/binding/conformance` with the Rust client, as the SDKs run them in
//! their languages.
//!
//! Not here: anything that the scenarios' README doesn't describe.

mod services;

use std::{
    collections::HashMap,
    fs,
    io::{BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Instant,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use quorate_binding::{
    Batches, Call, Change, ChildrenOptions, Client, ConnectOptions, CreateOptions, Failure, Job,
    Lease, Result, Settings, Stat, Step, WatchOptions,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::support::TIMEOUT;

/// A cluster in separate processes, which exit when their standard input is closed.
struct Cluster {
    process: Child,
    commands: Mutex<ChildStdin>,
    /// Kept open, because the cluster exits if it can't write.
    _output: BufReader<ChildStdout>,
    endpoints: Vec<String>,
}

impl Cluster {
    fn start(nodes: u64) -> Arc<Self> {
        let mut process = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args([
                "dev",
                "--output",
                "json",
                "--random-ports",
                "--commands",
                "--nodes",
                &nodes.to_string(),
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the server starts");
        let mut first = String::new();
        let mut output = BufReader::new(process.stdout.take().expect("piped"));

        output.read_line(&mut first).expect("readable");
        let first: Value =
            serde_json::from_str(&first).expect("one line of JSON when the cluster is ready");
        let endpoints =
            serde_json::from_value(first["endpoints"].clone()).expect("a list of addresses");
        let commands = Mutex::new(process.stdin.take().expect("piped"));
        Arc::new(Self { process, commands, _output: output, endpoints })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let command = self.commands.get_mut().expect("no test panicked with it");
        // This fails if the process has exited already.
        let _ = command.write_all(b"quit\n");
        let _ = self.process.wait();
    }
}

/// The objects that a scenario has created so far.
#[derive(Default)]
struct Objects {
    clients: Mutex<HashMap<String, Arc<Client>>>,
    watches: Mutex<HashMap<String, Arc<Batches<Change>>>>,
    leases: Mutex<HashMap<String, Arc<Lease>>>,
    jobs: Mutex<HashMap<String, Arc<Job>>>,
    settings: Mutex<HashMap<String, Arc<Settings>>>,
    services: Mutex<HashMap<String, Arc<services::Running>>>,
}

struct Scenario {
    cluster: Arc<Cluster>,
    objects: Arc<Objects>,
    saved: HashMap<String, Value>,
    tasks: HashMap<String, (JoinHandle<Result<Value>>, Arc<AtomicBool>)>,
}

fn get<T>(map: &Mutex<HashMap<String, Arc<T>>>, name: &Value) -> Arc<T> {
    let name = name.as_str().expect("a name");
    map.lock().expect("no panic").get(name).unwrap_or_else(|| panic!("there is no {name}")).clone()
}

fn put<T>(map: &Mutex<HashMap<String, Arc<T>>>, name: &Value, value: T) {
    map.lock().expect("no panic").insert(name.as_str().expect("a name").into(), Arc::new(value));
}

/// Waits for a call, until the deadline or until `cancelled` is set.
fn wait<T: Send + 'static>(call: Call<T>, cancelled: &AtomicBool) -> Result<T> {
    let started = Instant::now();
    call.wait(|| match cancelled.load(Ordering::Acquire) || started.elapsed() > TIMEOUT {
        true => Err(()),
        false => Ok(()),
    })
    .unwrap_or_else(|()| {
        assert!(started.elapsed() <= TIMEOUT, "not done in time");
        Err(Failure { code: "Cancelled".into(), ..Failure::argument("", "") })
    })
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn id(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

fn data(value: &Value) -> Vec<u8> {
    match value {
        Value::Object(fields) if fields.contains_key("base64") => {
            STANDARD.decode(text(&value["base64"])).expect("base64")
        }
        Value::Object(_) => text(&value["repeat"])
            .repeat(value["count"].as_u64().expect("a number") as usize)
            .into(),
        _ => text(value).into(),
    }
}

fn text_of(data: Option<&[u8]>) -> Value {
    match data {
        None => Value::Null,
        Some(data) if data.len() > 1000 => {
            json!({ "sha256": hex::encode(Sha256::digest(data)) })
        }
        Some(data) => match std::str::from_utf8(data) {
            Ok(text) => text.into(),
            Err(_) => json!({"base64": STANDARD.encode(data)}),
        },
    }
}

fn version(step: &Value) -> Option<i32> {
    step["version"].as_i64().map(|version| version as i32)
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(text).collect()
}

fn create_options(step: &Value) -> CreateOptions {
    CreateOptions {
        mode: text(&step["mode"]),
        ttl_ms: step["ttl_ms"].as_u64().unwrap_or_default(),
        sequential: step["sequential"] == true,
        acl: texts(&step["acl"]),
    }
}

fn steps(list: &Value) -> Vec<Step> {
    let step = |step: &Value| Step {
        kind: text(&step["kind"]),
        path: text(&step["path"]),
        data: step.get("data").map(data),
        number: id(&step["number"]),
        create: step.get("create").map(create_options),
    };
    list.as_array().into_iter().flatten().map(step).collect()
}

fn stat(stat: &Stat) -> Value {
    json!({
        "version": stat.version,
        "num_children": stat.num_children,
        "ephemeral": stat.ephemeral_owner != 0,
        "mzxid": stat.mzxid.to_string(),
    })
}

/// Runs one operation that needs no other step.
fn run(
    step: &Value,
    cluster: &Cluster,
    objects: &Objects,
    cancelled: &AtomicBool,
) -> Result<Value> {
    let operation = step["do"].as_str().expect("a step has `do`");
    if let "kill" | "restart" | "pause" | "resume" = operation {
        let line = format!("{operation} {}\n", step["node"]);
        let mut commands = cluster.commands.lock().expect("no panic");
        commands.write_all(line.as_bytes()).expect("the cluster runs");
        return Ok(Value::Null);
    }

    let name = step.get("client").cloned().unwrap_or_else(|| "a".into());
    if operation == "connect" {
        let options = ConnectOptions {
            timeout_ms: step["timeout_ms"].as_u64(),
            sessionless: step["sessionless"] == true,
            connect_timeout_ms: Some(TIMEOUT.as_millis() as u64),
            ..ConnectOptions::default()
        };
        let address = cluster.endpoints[step["node"].as_u64().unwrap_or(1) as usize - 1].clone();
        let client = wait(Client::connect(Some(address), options), cancelled)?;
        let state = client.state();
        put(&objects.clients, &name, client);
        return Ok(json!({ "state": state }));
    }

    let client = get(&objects.clients, &name);
    let path = text(&step["path"]);
    let local = step["local"] == true;

    Ok(match operation {
        "close" => wait(client.close(), cancelled)?.into(),
        "create" => {
            let create = client.create(path, data(&step["data"]), create_options(step));
            json!({"path": wait(create, cancelled)?.path})
        }
        "get" => {
            let node = wait(client.get(path, local), cancelled)?;
            let mut result = stat(&node.stat);
            result["data"] = text_of(node.data.as_deref());
            result
        }
        "exists" => wait(client.exists(path, local), cancelled)?.as_ref().map_or(Value::Null, stat),
        "set" => stat(&wait(client.set(path, data(&step["data"]), version(step)), cancelled)?),
        "delete" => wait(client.delete(path, version(step)), cancelled)?.into(),
        "children" => {
            let prefix = step.get("prefix").map(text);
            let mut names: Vec<String> = Vec::new();
            loop {
                let options = ChildrenOptions {
                    prefix: prefix.clone(),
                    after: names.last().cloned(),
                    ..ChildrenOptions::default()
                };
                let (page, more) = wait(client.children(path.clone(), options), cancelled)?;
                names.extend(page.into_iter().map(|node| node.path));
                if !more {
                    break names.into();
                }
            }
        }
        "get_acl" => wait(client.get_acl(path), cancelled)?.0.into(),
        "set_acl" => wait(client.set_acl(path, texts(&step["acl"]), version(step)), cancelled)
            .map(|_| Value::Null)?,
        "txn" => {
            let txn =
                client.txn(steps(&step["when"]), steps(&step["then"]), steps(&step["or_else"]));
            let (succeeded, results) = wait(txn, cancelled)?;
            let results: Vec<_> = results
                .iter()
                .map(|result| json!({"kind": result.kind, "path": result.path}))
                .collect();
            json!({"succeeded": succeeded, "steps": results})
        }
        "watch" | "next" | "stop" => run_watch(step, &client, objects, cancelled)?,
        "offline" => {
            client.pause();
            Value::Null
        }
        "online" => {
            client.resume();
            Value::Null
        }
        "settings" => {
            let options =
                json!({"defaults": step["defaults"], "local": step["local"], "has_token": false});
            let settings = client.settings(&text(&step["app"]), &options.to_string())?;
            wait(settings.open(), cancelled)?;
            put(&objects.settings, &name, settings);
            Value::Null
        }
        "edit" | "values" | "flush" | "conflict" | "problem" => {
            run_settings(step, &get(&objects.settings, &name), cancelled)?
        }
        _ => run_recipe(step, &client, objects, cancelled)?,
    })
}

/// Runs an operation of settings that are open.
fn run_settings(step: &Value, settings: &Settings, cancelled: &AtomicBool) -> Result<Value> {
    let json = match text(&step["do"]).as_str() {
        "edit" => settings.request("update", &step["edits"].to_string())?,
        "values" => settings.request("values", "")?,
        "flush" => return Ok(wait(settings.flush(TIMEOUT.as_millis() as u64), cancelled)?.into()),
        report => wait(settings.stream(&format!("{report}s"))?.next_batch(1), cancelled)?.remove(0),
    };
    Ok(serde_json::from_str(&json).expect("JSON"))
}

/// Runs an operation of a watch.
fn run_watch(
    step: &Value,
    client: &Client,
    objects: &Objects,
    cancelled: &AtomicBool,
) -> Result<Value> {
    Ok(match text(&step["do"]).as_str() {
        "watch" => {
            let options = WatchOptions {
                recursive: step["recursive"] == true,
                with_values: step["with_values"] == true,
                since: id(&step["since"]),
                ..WatchOptions::default()
            };
            let watch = wait(client.watch(text(&step["path"]), options), cancelled)?;
            put(&objects.watches, &step["watch"], watch);
            Value::Null
        }
        "next" => {
            let changes = wait(get(&objects.watches, &step["watch"]).next_batch(1), cancelled)?;
            let change = changes.first().expect("the watch continues");
            let data = text_of(change.data.as_deref());
            json!({
                "kind": change.kind,
                "path": change.path,
                "zxid": change.zxid.to_string(),
                "data": data,
            })
        }
        "stop" => {
            get(&objects.watches, &step["watch"]).stop();
            Value::Null
        }
        other => panic!("no operation {other:?}"),
    })
}

/// Runs an operation of a recipe.
fn run_recipe(
    step: &Value,
    client: &Client,
    objects: &Objects,
    cancelled: &AtomicBool,
) -> Result<Value> {
    let args = step["args"].to_string();

    Ok(match text(&step["do"]).as_str() {
        "acquire" => match wait(client.acquire(&text(&step["kind"]), &args), cancelled)? {
            None => Value::Null,
            Some(lease) => {
                let result = json!({"token": lease.token().to_string(), "path": lease.path()});
                put(&objects.leases, &step["lease"], lease);
                result
            }
        },
        "release" => wait(get(&objects.leases, &step["lease"]).release(), cancelled)?.into(),
        "lost" => {
            let reason = wait(get(&objects.leases, &step["lease"]).lost(), cancelled)?;
            assert!(reason.is_some(), "it was lost, not released");
            Value::Null
        }
        "take" => match wait(client.take_jobs(&args), cancelled)?.into_iter().next() {
            None => Value::Null,
            Some(job) => {
                let data: Value = serde_json::from_str(&job.data()).expect("JSON");
                let result = json!({"data": data, "attempts": job.attempts()});
                put(&objects.jobs, &step["job"], job);
                result
            }
        },
        "ack" => wait(get(&objects.jobs, &step["job"]).ack(), cancelled)?.into(),
        "nack" => {
            let delay = step["delay_ms"].as_u64();
            wait(
                get(&objects.jobs, &step["job"]).nack(&step["reason"].to_string(), delay),
                cancelled,
            )?
            .into()
        }
        "serve" => {
            let running = services::Running::start(client, text(&step["kind"]), &args)?;
            put(&objects.services, &step["service"], running);
            Value::Null
        }
        "called" => get(&objects.services, &step["service"]).next_call(),
        "end" => get(&objects.services, &step["service"]).end()?.into(),
        "request" => {
            let result = wait(client.request(&text(&step["name"]), &args), cancelled)?;
            serde_json::from_str(&result).expect("JSON")
        }
        other => panic!("no operation {other:?}"),
    })
}

fn numbered(value: &Value, number: u64) -> Value {
    match value {
        Value::String(text) => text.replace("$i", &number.to_string()).into(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.clone(), numbered(value, number))).collect()
        }
        _ => value.clone(),
    }
}

/// Runs a step as often as it says, and returns the last result.
fn repeat(
    step: &Value,
    cluster: &Cluster,
    objects: &Objects,
    cancelled: &AtomicBool,
) -> Result<Value> {
    let Some(times) = step["repeat"].as_u64() else {
        return run(step, cluster, objects, cancelled);
    };
    (0..times).try_fold(Value::Null, |_, number| {
        let result = run(&numbered(step, number), cluster, objects, cancelled)?;
        if let Some(expected) = step.get("expect").filter(|_| step["do"] == "next") {
            assert!(
                matches(expected, &result),
                "repetition {number}: expected {expected}, got {result}"
            );
        }
        Ok(result)
    })
}

fn matches(expected: &Value, actual: &Value) -> bool {
    match (expected, actual) {
        (Value::Object(expected), _) if expected.contains_key("greater_than") => {
            id(actual) > id(&expected["greater_than"]) && id(actual).is_some()
        }
        (Value::Object(expected), Value::Object(actual)) => expected
            .iter()
            .all(|(name, value)| matches(value, actual.get(name).unwrap_or(&Value::Null))),
        (Value::Array(expected), Value::Array(actual)) => {
            expected.len() == actual.len()
                && expected.iter().zip(actual).all(|(one, other)| matches(one, other))
        }
        _ => expected == actual,
    }
}

impl Scenario {
    /// Returns the step with saved values instead of their names.
    fn resolved(&self, value: &Value) -> Value {
        match value {
            Value::Object(fields) => match fields.get("saved") {
                Some(name) => self.saved[name.as_str().expect("a name")].clone(),
                None => fields
                    .iter()
                    .map(|(name, value)| (name.clone(), self.resolved(value)))
                    .collect(),
            },
            Value::Array(items) => items.iter().map(|value| self.resolved(value)).collect(),
            _ => value.clone(),
        }
    }

    fn perform(&mut self, step: &Value) -> Result<Value> {
        match step["do"].as_str() {
            Some("start") => {
                let cluster = self.cluster.clone();
                let objects = self.objects.clone();
                let inner = step["step"].clone();
                let cancelled = Arc::new(AtomicBool::new(false));
                let flag = cancelled.clone();
                let task = std::thread::spawn(move || repeat(&inner, &cluster, &objects, &flag));
                self.tasks.insert(text(&step["task"]), (task, cancelled));
                Ok(Value::Null)
            }
            Some("finish") => {
                let (task, _) =
                    self.tasks.remove(&text(&step["task"])).expect("a task that was started");
                task.join().expect("no panic")
            }
            Some("cancel") => {
                self.tasks[&text(&step["task"])].1.store(true, Ordering::Release);
                Ok(Value::Null)
            }
            _ => repeat(step, &self.cluster, &self.objects, &AtomicBool::new(false)),
        }
    }

    fn check(&mut self, step: &Value) {
        let step = self.resolved(step);
        let result = self.perform(&step);
        if let Some(expected) = step.get("fails") {
            let failure = result.expect_err("it must fail");
            let actual =
                json!({"code": failure.code, "retry": failure.retry, "subject": failure.subject});
            assert!(
                matches(expected, &actual),
                "expected {expected}, got {actual}: {}",
                failure.message
            );
            return;
        }

        let result = result.unwrap_or_else(|failure| panic!("{}", failure.message));
        if let Some(expected) = step.get("expect") {
            assert!(matches(expected, &result), "expected {expected}, got {result}");
        }

        for (name, field) in step["save"].as_object().into_iter().flatten() {
            self.saved
                .insert(name.clone(), result[field.as_str().expect("a field's name")].clone());
        }
    }
}

#[test]
fn clients_behave_as_the_scenarios_say() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../core/binding/conformance");
    let mut files: Vec<_> = fs::read_dir(folder)
        .expect("readable")
        .map(|entry| entry.expect("readable").path())
        .collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    assert!(files.len() >= 9, "{files:?}");

    let shared = Cluster::start(1);
    for file in files {
        let scenario: Value =
            serde_json::from_slice(&fs::read(&file).expect("readable")).expect("JSON");
        let nodes = scenario["nodes"].as_u64().expect("a number of nodes");
        let cluster = if nodes == 1 { shared.clone() } else { Cluster::start(nodes) };
        let mut run = Scenario {
            cluster,
            objects: Arc::default(),
            saved: HashMap::new(),
            tasks: HashMap::new(),
        };
        for (number, step) in scenario["steps"].as_array().expect("a list").iter().enumerate() {
            println!("{}, step {number}: {step}", file.display());
            run.check(step);
        }
    }
}
