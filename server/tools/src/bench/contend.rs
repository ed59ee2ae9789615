//! The load `lock` over ZooKeeper's protocol. It uses ZooKeeper's own lock recipe, so that both
//! kinds of locks can be compared.
//!
//! Each client creates an ephemeral sequential znode and lists all of them. The client whose znode
//! is first holds the lock. Any other client waits until the znode before its own is deleted, and
//! lists again. To release the lock, a client deletes its znode. It doesn't wait for the answer:
//! the next request is sent together with the delete, as with a dropped guard of the native client.
//! Source: ZooKeeper's documentation, "Recipes and Solutions", section Locks.
//!
//! Not here: recovery after a lost connection. Its open requests count as failed.

use std::{
    cell::RefCell,
    io,
    time::{Duration, Instant},
};

use quorate_cli::exit::Outcome;
use quorate_jute::{CreateRequest, Request, Response, codes::create};
use quorate_model::{Acl, path};

use super::run::{Run, Tally};
use crate::zookeeper::{Answer, Client, Target, error_text};

/// Time limit for one answer, and for reconnecting.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Connects. Clients begin with different servers, so that they are spread over them.
pub(super) async fn connect(hosts: &[String], number: usize) -> Outcome<Client> {
    let mut hosts = hosts.to_vec();
    let turn = number % hosts.len();
    hosts.rotate_left(turn);
    Client::connect(Target { hosts, root: "/".into() }, Vec::new(), TIMEOUT, TIMEOUT).await
}

/// The znode of the lock that a client uses.
pub(super) fn folder(run: &Run<'_>, client: usize) -> String {
    format!("{}/lock-{}", run.root, client % run.args.keys as usize)
}

/// Acquires and releases the lock until the run ends.
pub(super) async fn run(run: &Run<'_>, number: usize, client: &mut Client, tally: &RefCell<Tally>) {
    let folder = folder(run, number);
    let mut lock_path = None;
    while run.next() {
        let begun = Instant::now();
        let done = cycle(client, &folder, &mut lock_path, run).await;
        let lost = done.is_err();
        // A client that was still waiting when the run ended has no complete cycle to count.
        if let (true, Some(done)) = (run.measuring(), done.transpose()) {
            match done {
                Ok(()) => tally.borrow_mut().succeeded(begun, Instant::now()),
                Err(error) => tally.borrow_mut().failed(error),
            }
            run.count(1);
        }

        if lost && client.reconnect().await.is_err() {
            return;
        }
    }

    // Other clients may still wait for the lock: with `--count` they don't all stop at the same
    // time.
    if let Some(path) = lock_path {
        let _ = send(client, Request::Delete { path, version: -1 }).await;
    }
}

/// Releases the lock of the previous cycle and acquires it again. Returns `None` if the run ended
/// in the meantime.
async fn cycle(
    client: &mut Client,
    folder: &str,
    lock_path: &mut Option<String>,
    run: &Run<'_>,
) -> io::Result<Option<()>> {
    let mine = Request::Create(CreateRequest {
        path: path::join(folder, "n-"),
        data: None,
        acl: Acl::open(),
        flags: create::EPHEMERAL_SEQUENTIAL,
        ttl_ms: 0,
    });
    let release = lock_path.take().map(|path| Request::Delete { path, version: -1 });
    let mut answers =
        client.try_request(&release.into_iter().chain([mine]).collect::<Vec<_>>()).await?;

    let mine = match answers.pop() {
        Some(Ok(Response::Path(Some(path)))) => path,
        Some(other) => return Err(unexpected(&other)),
        None => return Err(io::ErrorKind::InvalidData.into()),
    };
    if let Some(Err(code)) = answers.pop() {
        return Err(io::Error::other(error_text(code)));
    }

    let name = mine.rsplit('/').next().unwrap_or_default();
    loop {
        let names =
            match send(client, Request::GetChildren { path: folder.to_owned(), watch: false })
                .await?
            {
                Ok(Response::Names(names)) => names,
                other => return Err(unexpected(&other)),
            };

        // The numbers always have ten digits, so the names sort like the numbers.
        let Some(before) = names.iter().filter(|other| other.as_str() < name).max() else { break };
        let before = Request::Exists { path: path::join(folder, before), watch: true };
        if send(client, before).await?.is_err() {
            continue;
        }
        while client.event(Duration::from_secs(1)).await?.is_none() {
            if !run.running() {
                return Ok(None);
            }
        }
    }

    *lock_path = Some(mine);
    Ok(Some(()))
}

async fn send(client: &mut Client, request: Request) -> io::Result<Answer> {
    let mut answers = client.try_request(&[request]).await?;
    answers.pop().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn unexpected(answer: &Answer) -> io::Error {
    match answer {
        Err(code) => io::Error::other(error_text(*code)),
        Ok(_) => io::Error::other("the server returned an answer of another kind"),
    }
}
