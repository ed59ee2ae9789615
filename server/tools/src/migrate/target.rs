//! The cluster's side: [`read`] returns existing znodes, and [`Writer`] changes them in large,
//! ordered steps.
//!
//! All writes use one session and take effect in the order in which they are added, parents before
//! children. Each entry of the log contains many znodes, and several entries are in flight. The
//! first refused write ends the copy, with the path that caused it. Not here: retries. After a lost
//! connection the client finds out whether a write took place, and a new start compares everything
//! first.

use std::{future::Future, pin::Pin};

use bytes::Bytes;
use futures::{StreamExt, stream, stream::FuturesUnordered};
use quorate_cli::exit::{Exit, Failure, Outcome, exit_of};
use quorate_client::{Client, Error};
use quorate_model::{Acl, Code, Stat, Step, Write, limits};

/// Znodes that are read at the same time.
const READS_AT_ONCE: usize = 64;

/// Bytes of paths, data and ACLs in one entry: enough to spread the cost of an entry, but not so
/// many that other clients' writes have to wait long.
const ENTRY_BYTES: usize = 256 * 1024;

/// Entries in flight. A session allows 128.
const ENTRIES_AT_ONCE: usize = 16;

/// A znode of the cluster.
#[derive(Clone, Debug)]
pub(super) struct TargetZnode {
    pub(super) data: Option<Bytes>,
    pub(super) acl: Vec<Acl>,
    pub(super) stat: Stat,
    /// Sorted names of the children that aren't ephemeral.
    pub(super) children: Vec<String>,
}

/// Reads znodes, and returns them in the same order; `None` for those that don't exist.
///
/// Errors: those of the cluster; Denied names the path.
pub(super) async fn read(client: &Client, paths: &[String]) -> Outcome<Vec<Option<TargetZnode>>> {
    let found = stream::iter(paths).map(|path| read_one(client, path)).buffered(READS_AT_ONCE);
    let found: Vec<Result<Option<TargetZnode>, Error>> = found.collect().await;
    found
        .into_iter()
        .zip(paths)
        .map(|(existing, path)| existing.map_err(|error| failure(path, &error)))
        .collect()
}

async fn read_one(client: &Client, path: &str) -> Result<Option<TargetZnode>, Error> {
    let (node, acl) = futures::join!(client.get(path), client.get_acl(path));
    let (node, acl) = match (node, acl) {
        (Err(error), _) | (_, Err(error)) if error.code() == Code::NoNode => return Ok(None),
        (node, acl) => (node?, acl?.0),
    };

    let mut children = Vec::new();
    if node.stat.num_children > 0 {
        let mut entries = client.children(path).with_stat().stream();
        while let Some(entry) = entries.next().await {
            match entry {
                Ok(entry) if entry.stat.is_none_or(|stat| stat.ephemeral_owner.0 == 0) => {
                    children.push(entry.name)
                }
                Ok(_) => {}
                Err(error) if error.code() == Code::NoNode => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    Ok(Some(TargetZnode { data: node.data, acl, stat: node.stat, children }))
}

fn failure(path: &str, error: &Error) -> Failure {
    let why = match error.code() {
        Code::NoAuth => format!(
            "{path}: this cluster's ACL does not allow it; add --auth with a credential that has \
             all permissions, such as that of the super user (auth.super_digest)"
        ),
        Code::InvalidAcl => {
            format!("{path}: this cluster does not accept the ACL that the source has")
        }
        Code::QuotaExceeded => {
            format!(
                "{path}: a quota of this cluster is in the way; lift it with `quorate quota rm`"
            )
        }
        Code::NodeExists | Code::NoNode | Code::NotEmpty => {
            format!(
                "{path}: another client writes to the target of the copy ({})",
                error.code().text()
            )
        }
        _ => format!("{path}: {error}"),
    };

    let exit = match error.code() {
        Code::NodeExists | Code::NoNode | Code::NotEmpty => Exit::Conflict,
        code => exit_of(code),
    };
    Failure::new(exit, why)
}

fn acl_bytes(acl: &[Acl]) -> usize {
    acl.iter().map(|entry| 8 + entry.identity.scheme.len() + entry.identity.id.len()).sum()
}

type WriteInFlight<'a> = Pin<Box<dyn Future<Output = Outcome> + 'a>>;

/// Writes to the cluster.
pub(super) struct Writer<'a> {
    client: &'a Client,
    steps: Vec<Step>,
    /// The path for each step.
    paths: Vec<String>,
    bytes: usize,
    in_flight: FuturesUnordered<WriteInFlight<'a>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self {
            client,
            steps: Vec::new(),
            paths: Vec::new(),
            bytes: 0,
            in_flight: FuturesUnordered::new(),
        }
    }

    /// Adds a step to the current entry.
    ///
    /// Errors: that of an earlier step.
    pub(super) async fn step(&mut self, path: &str, step: Step) -> Outcome {
        let size = path.len()
            + match &step {
                Step::Create(create) => {
                    create.data.as_ref().map_or(0, Bytes::len) + acl_bytes(&create.acl)
                }
                Step::Set { data, .. } => data.as_ref().map_or(0, Bytes::len),
                _ => 0,
            };
        if self.steps.len() == limits::MULTI_MAX_STEPS
            || (!self.steps.is_empty() && self.bytes + size > ENTRY_BYTES)
        {
            self.flush().await?;
        }
        self.bytes += size;
        self.steps.push(step);
        self.paths.push(path.to_owned());
        Ok(())
    }

    /// Replaces an ACL, after all earlier steps.
    ///
    /// Errors: that of an earlier step.
    pub(super) async fn set_acl(&mut self, path: &str, acl: Vec<Acl>) -> Outcome {
        self.flush().await?;
        let write = Write::SetAcl { path: path.to_owned(), acl, version: -1 };
        self.submit(write, vec![path.to_owned()]).await
    }

    /// Deletes a znode and everything below it, after all earlier steps. If it doesn't exist any
    /// more, that is no error.
    ///
    /// Errors: those of the cluster.
    pub(super) async fn delete_tree(&mut self, path: &str) -> Outcome {
        self.finish().await?;
        match self.client.delete_tree(path).await {
            Err(error) if error.code() != Code::NoNode => Err(failure(path, &error)),
            _ => Ok(()),
        }
    }

    /// Waits until all steps are done.
    ///
    /// Errors: that of the first refused step.
    pub(super) async fn finish(&mut self) -> Outcome {
        self.flush().await?;
        while let Some(done) = self.in_flight.next().await {
            done?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Outcome {
        if self.steps.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        let steps = std::mem::take(&mut self.steps);
        let paths = std::mem::take(&mut self.paths);
        self.submit(Write::Multi(steps), paths).await
    }

    async fn submit(&mut self, write: Write, paths: Vec<String>) -> Outcome {
        let client = self.client;
        let mut in_flight: WriteInFlight<'a> = Box::pin(async move {
            client.submit_write(write).await.map(drop).map_err(|error| {
                let at = error.step().map_or(0, |step| step as usize);
                failure(paths.get(at).map_or("", String::as_str), &error)
            })
        });

        // Polling it here sends the write now, after all earlier writes and before the next one.
        match futures::poll!(&mut in_flight) {
            std::task::Poll::Ready(done) => done?,
            std::task::Poll::Pending => self.in_flight.push(in_flight),
        }

        while self.in_flight.len() >= ENTRIES_AT_ONCE {
            if let Some(done) = self.in_flight.next().await {
                done?;
            }
        }
        Ok(())
    }
}
