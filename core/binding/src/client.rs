//! [`Client`]: the operations on znodes and custom recipes, with plain values. The requests by name
//! are in `requests.rs`.

use std::{future::Future, ops::Deref, time::Duration};

use futures::StreamExt;
use quorate_client::{Client as CoreClient, ReadCall, State};

use crate::{
    call::Call,
    options::{
        ChildrenOptions, ConnectOptions, CreateOptions, WatchOptions, acl_from_lines, acl_to_lines,
    },
    process::{ProcessBound, runtime},
    stream::Batches,
    values::{Change, Failure, Node, Result, Stat, Step, StepResult},
};

/// A connection to a cluster, with its session.
pub struct Client(ProcessBound<Connection>);

/// The client, and what administrative requests and forked flags need to ask the same cluster.
#[derive(Clone)]
pub(crate) struct Connection {
    core: CoreClient,
    pub(crate) target: String,
    pub(crate) options: ConnectOptions,
}

impl Deref for Connection {
    type Target = CoreClient;

    fn deref(&self) -> &CoreClient {
        &self.core
    }
}

fn read_from<A>(call: ReadCall<A>, local: bool) -> ReadCall<A> {
    if local { call.local() } else { call }
}

impl Client {
    pub(crate) fn connection(&self) -> Result<&Connection> {
        self.0.get()
    }

    /// Starts an operation. Errors of `operation` itself are those of the arguments.
    pub(crate) fn start<T, F>(&self, operation: impl FnOnce(&Connection) -> Result<F>) -> Call<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let _runtime = runtime().enter();
        match self.connection().and_then(operation) {
            Ok(operation) => Call::start(operation),
            Err(failure) => Call::finished(Err(failure)),
        }
    }

    /// Connects, and waits for the session unless `background` is set. Without `target` the
    /// environment and the command line's contexts name the cluster.
    ///
    /// Errors: `BadArguments`; `ConnectionLoss` with the address and the reason if no node could be
    /// reached.
    pub fn connect(target: Option<String>, options: ConnectOptions) -> Call<Self> {
        if options.background {
            return Call::finished(Self::connect_lazy(target, options));
        }
        Call::start(async move {
            let (target, options) = resolved(target, options)?;
            let core = options.clone().into_builder()?.connect(&target).await?;
            Ok(Self(ProcessBound::new(Connection { core, target, options })))
        })
    }

    /// Connects in the background: operations wait for the session.
    ///
    /// Errors: `BadArguments`.
    pub fn connect_lazy(target: Option<String>, options: ConnectOptions) -> Result<Self> {
        let (target, options) = resolved(target, options)?;
        let _runtime = runtime().enter();
        let core = options.clone().into_builder()?.connect_lazy(&target)?;
        Ok(Self(ProcessBound::new(Connection { core, target, options })))
    }

    /// Reads a znode's data and stat.
    pub fn get(&self, path: String, local: bool) -> Call<Node> {
        self.start(|core| {
            let get = read_from(core.get(path.as_str()), local).into_future();
            Ok(async move {
                let node = get.await?;
                Ok(Node { path, data: node.data, stat: node.stat.into() })
            })
        })
    }

    /// Returns the stat, or `None` if there is no such znode.
    pub fn exists(&self, path: String, local: bool) -> Call<Option<Stat>> {
        self.start(|core| {
            let exists = read_from(core.exists(path), local).into_future();
            Ok(async move { Ok(exists.await?.map(Into::into)) })
        })
    }

    /// Creates a znode; returns its path and stat. Data that are `None` are ZooKeeper's null.
    pub fn create(
        &self,
        path: String,
        data: impl Into<Option<Vec<u8>>>,
        options: CreateOptions,
    ) -> Call<Node> {
        self.start(|core| {
            let create = match data.into() {
                Some(data) => core.create(path, data),
                None => core.create(path, "").without_data(),
            };
            let mut create = create.mode(options.mode()?);
            if options.sequential {
                create = create.sequential();
            }
            if !options.acl.is_empty() {
                create = create.acl(acl_from_lines(&options.acl)?);
            }
            let create = create.into_future();
            Ok(async move {
                let created = create.await?;
                Ok(Node { path: created.path, data: None, stat: created.stat.into() })
            })
        })
    }

    /// Replaces a znode's data, if its version is the given one. `None` is ZooKeeper's null.
    pub fn set(
        &self,
        path: String,
        data: impl Into<Option<Vec<u8>>>,
        version: Option<i32>,
    ) -> Call<Stat> {
        self.start(|core| {
            let set = match data.into() {
                Some(data) => core.set(path, data),
                None => core.clear(path),
            };
            let set = set.version(version.unwrap_or(-1)).into_future();
            Ok(async move { Ok(set.await?.into()) })
        })
    }

    /// Deletes a znode without children, if its version is the given one.
    pub fn delete(&self, path: String, version: Option<i32>) -> Call<()> {
        self.start(|core| {
            let delete = core.delete(path).version(version.unwrap_or(-1)).into_future();
            Ok(async move { Ok(delete.await?) })
        })
    }

    /// Returns one page of children, sorted by name, and whether there are more.
    pub fn children(&self, path: String, options: ChildrenOptions) -> Call<(Vec<Node>, bool)> {
        self.start(|core| {
            let mut children = core.children(path);
            if let Some(prefix) = options.prefix {
                children = children.prefix(prefix);
            }
            if let Some(after) = options.after {
                children = children.after(after);
            }
            if let Some(size) = options.page_size {
                children = children.page_size(size);
            }
            if options.with_stat {
                children = children.with_stat();
            }
            if options.with_data {
                children = children.with_data();
            }

            let page = if options.local { children.local() } else { children }.page().into_future();
            Ok(async move {
                let page = page.await?;
                Ok((page.entries.into_iter().map(Node::from).collect(), page.more))
            })
        })
    }

    /// Returns the ACL as entries in the form `scheme:id:cdrwa`, and the stat.
    pub fn get_acl(&self, path: String) -> Call<(Vec<String>, Stat)> {
        self.start(|core| {
            let get = core.get_acl(path).into_future();
            Ok(async move {
                let (acl, stat) = get.await?;
                Ok((acl_to_lines(&acl), stat.into()))
            })
        })
    }

    /// Replaces the ACL, if its version is the given one.
    pub fn set_acl(&self, path: String, acl: Vec<String>, version: Option<i32>) -> Call<Stat> {
        self.start(|core| {
            let set = core
                .set_acl(path, acl_from_lines(&acl)?)
                .version(version.unwrap_or(-1))
                .into_future();
            Ok(async move { Ok(set.await?.into()) })
        })
    }

    /// Runs a transaction: the steps of `then` if all comparisons hold, otherwise those of
    /// `or_else`. Returns whether they held, and a result for each step. If a step fails, none is
    /// applied.
    pub fn txn(
        &self,
        when: Vec<Step>,
        then: Vec<Step>,
        or_else: Vec<Step>,
    ) -> Call<(bool, Vec<StepResult>)> {
        self.start(|core| {
            let mut txn = core.txn();
            for compare in when {
                txn = txn.when(compare.into_compare()?);
            }
            for step in then {
                txn = txn.then(step.into_step()?);
            }
            for step in or_else {
                txn = txn.or_else(step.into_step()?);
            }

            let commit = txn.commit().into_future();
            Ok(async move {
                let outcome = commit.await?;
                Ok((outcome.succeeded, outcome.steps.into_iter().map(Into::into).collect()))
            })
        })
    }

    /// Watches a znode or a subtree. The call returns when the watch is in place.
    pub fn watch(&self, path: String, options: WatchOptions) -> Call<Batches<Change>> {
        self.start(|core| {
            let watch = options.apply_to(core.watch(&path))?.into_future();
            Ok(async move {
                let changes =
                    watch.await?.map(|item| item.map(Change::from).map_err(Failure::from));
                Ok(Batches::new(changes))
            })
        })
    }

    /// Calls a method of any recipe. Returns its answer and the zxid. Cancelling also cancels a
    /// call that waits in the cluster.
    pub fn call(
        &self,
        instance: &str,
        method: &str,
        args: Vec<u8>,
        timeout_ms: Option<u64>,
    ) -> Call<(Vec<u8>, u64)> {
        self.start(|core| {
            let mut call = core.call(instance, method, args);
            if let Some(ms) = timeout_ms {
                call = call.timeout(Duration::from_millis(ms));
            }
            Ok(async move {
                let called = call.await?;
                Ok((called.reply.into(), called.zxid.0))
            })
        })
    }

    /// Runs a read-only method of any recipe. Returns its answer and the zxid of the state that it
    /// read.
    pub fn query(
        &self,
        instance: &str,
        method: &str,
        args: Vec<u8>,
        local: bool,
    ) -> Call<(Vec<u8>, u64)> {
        self.start(|core| {
            let query = core.query(instance, method, args);
            let query = if local { query.local() } else { query }.into_future();
            Ok(async move {
                let called = query.await?;
                Ok((called.reply.into(), called.zxid.0))
            })
        })
    }

    /// Returns a client with the same session, whose requests belong to a distributed trace.
    /// `parent` is W3C's header `traceparent` of the calling span.
    ///
    /// Errors: `BadArguments` for another format.
    pub fn traced(&self, parent: &str) -> Result<Self> {
        let connection = self.connection()?;
        let core = connection.core.traced(parent)?;
        Ok(Self(ProcessBound::new(Connection { core, ..connection.clone() })))
    }

    /// Adds the identity `digest:user:...` to the session.
    pub fn add_digest(&self, user: String, password: String) -> Call<()> {
        self.start(|core| {
            let core = core.core.clone();
            Ok(async move { Ok(core.add_digest(&user, &password).await?) })
        })
    }

    /// Closes the session: its ephemeral znodes are deleted and its leases released at once.
    pub fn close(&self) -> Call<()> {
        self.start(|core| {
            let core = core.core.clone();
            Ok(async move {
                core.close().await;
                Ok(())
            })
        })
    }

    /// Closes the connection until [`Client::resume`], for an app in the background.
    pub fn pause(&self) {
        if let Ok(core) = self.connection() {
            core.pause();
        }
    }

    /// Connects again after [`Client::pause`].
    pub fn resume(&self) {
        if let Ok(core) = self.connection() {
            core.resume();
        }
    }

    /// `Connecting`, `Connected`, `Suspended`, `Lost` or `Closed`; `Forked` in a child of the
    /// process that connected.
    pub fn state(&self) -> &'static str {
        self.connection().map_or("Forked", |core| state_name(core.state()))
    }

    /// Returns a warning if the connection string has a plain path, which recipes ignore; only the
    /// first time. An SDK asks when its user first names a recipe.
    pub fn take_namespace_warning(&self) -> Option<String> {
        self.connection().ok()?.take_namespace_warning()
    }

    /// The session's id; 0 without a session.
    pub fn session(&self) -> u64 {
        self.connection().ok().and_then(|core| core.session_id()).map_or(0, |id| id.0)
    }

    /// The session timeout as the cluster has granted it, in ms.
    pub fn session_timeout_ms(&self) -> u64 {
        self.connection().map_or(0, |core| core.session_timeout().as_millis() as u64)
    }

    /// The newest zxid that this client has seen.
    pub fn last_zxid(&self) -> u64 {
        self.connection().map_or(0, |core| core.last_zxid().0)
    }
}

pub(crate) fn state_name(state: State) -> &'static str {
    match state {
        State::Connecting => "Connecting",
        State::Connected => "Connected",
        State::Suspended => "Suspended",
        State::Lost => "Lost",
        State::Closed => "Closed",
    }
}

#[cfg(feature = "environment")]
fn resolved(
    target: Option<String>,
    mut options: ConnectOptions,
) -> Result<(String, ConnectOptions)> {
    use quorate_client::environment;
    if options.credentials.is_empty() {
        let from_environment = environment::credentials()?;
        options.credentials =
            from_environment.into_iter().map(|(scheme, secret)| (scheme, secret.into())).collect();
    }
    if target.is_some() && options.context.is_some() {
        return Err(Failure::argument(
            "context",
            "a connection string was given too; use one of them",
        ));
    }
    Ok((environment::target(target.as_deref(), options.context.as_deref())?, options))
}

#[cfg(not(feature = "environment"))]
fn resolved(target: Option<String>, options: ConnectOptions) -> Result<(String, ConnectOptions)> {
    let target =
        target.ok_or_else(|| Failure::argument("target", "a connection string is needed"))?;
    Ok((target, options))
}
