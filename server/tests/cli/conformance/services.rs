//! The loops of the scenarios, whose functions run as an SDK would run them.

use std::{
    sync::{Arc, Mutex, atomic::AtomicBool, mpsc},
    thread::JoinHandle,
};

use quorate_binding::{Client, Result, Service};
use serde_json::{Value, json};

use super::wait;
use crate::support::TIMEOUT;

/// A loop with the thread that runs its functions.
pub(super) struct Running {
    service: Arc<Service>,
    notes: Mutex<mpsc::Receiver<Value>>,
    thread: Mutex<Option<JoinHandle<Result<()>>>>,
}

impl Running {
    pub(super) fn start(client: &Client, kind: String, args: &str) -> Result<Self> {
        let service = Arc::new(client.serve(&kind, args)?);
        let (sender, notes) = mpsc::channel();

        let served = Arc::clone(&service);
        let thread = std::thread::spawn(move || serve(&served, &kind, &sender));
        Ok(Self { service, notes: Mutex::new(notes), thread: Mutex::new(Some(thread)) })
    }

    pub(super) fn next_call(&self) -> Value {
        self.notes.lock().expect("no panic").recv_timeout(TIMEOUT).expect("a call in time")
    }

    pub(super) fn end(&self) -> Result<()> {
        self.service.stop(false);
        let thread = self.thread.lock().expect("no panic").take().expect("it ends once");
        thread.join().expect("no panic")
    }
}

fn serve(service: &Service, kind: &str, notes: &mpsc::Sender<Value>) -> Result<()> {
    let events = service.events()?;

    // The loop may be idle for as long as the other steps take, and they have deadlines.
    while let Ok(batch) = events.next_batch(1).wait(|| Ok::<(), ()>(())) {
        let Some(event) = batch?.pop() else { break };
        let event: Value = serde_json::from_str(&event).expect("JSON");
        let task = event["task"].as_u64().unwrap_or_default() as u32;

        match event["event"].as_str() {
            Some("start") => drop(notes.send(call(service, kind, task, &event["input"])?)),
            Some("cancel") => service.finish(task, "cancelled", String::new()),
            _ => println!("{event}"),
        }
    }
    Ok(())
}

/// Begins the function for a task, and returns what it notes.
fn call(service: &Service, kind: &str, task: u32, input: &Value) -> Result<Value> {
    Ok(match kind {
        "queue.work" => {
            let job = service.job(task).expect("a job");
            let data: Value = serde_json::from_str(&job.data()).expect("JSON");
            service.finish(task, "done", String::new());
            json!({"data": data, "attempts": job.attempts()})
        }
        "election.run" => {
            json!({"token": service.lease(task).expect("a lease").token().to_string()})
        }
        "assignment.run" => {
            wait(service.request(task, "commit", r#"{"offset":7}"#), &AtomicBool::new(false))?;
            input.clone()
        }
        _ => {
            let resource = &input["resources"][0]["resource"];
            let first = &input["members"][0]["id"];
            let plan = json!([{"resource": resource, "partition": 0, "members": [first]}]);
            service.finish(task, "done", plan.to_string());
            json!({"members": input["members"].as_array().map(Vec::len)})
        }
    })
}
