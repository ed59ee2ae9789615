//! Typed calls: for each operation a method of [`Client`], its options and its result.
//!
//! A call is a future that does nothing until it is awaited. Options come first:
//! `client.set("/a", "x").version(3)`. Reads are linearizable by default; `.local()` changes that.
//!
//! Not here: coordination. Each call is one request, except where its documentation says otherwise:
//! a listing reads page by page, and [`Client::delete_tree`] repeats its request until nothing is
//! left.

use std::{
    future::{Future, IntoFuture},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, stream};
use quorate_model::{
    Acl, Answer, ChildEntry, Code, Compare, Create, CreateMode, Identity, ListChildren, Read,
    Reply, Stat, Step, StepReply, Write, Zxid,
    limits::{DELETE_TREE_MAX, MULTI_MAX_STEPS},
    namespace,
};

use crate::{
    client::{Client, Consistency, awaited::Awaited},
    session::mismatch,
    types::error::{Error, Result},
};

/// A znode as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its data; `None` is ZooKeeper's null, which only ZooKeeper clients write.
    pub data: Option<Bytes>,
    /// Its stat.
    pub stat: Stat,
}

impl Node {
    /// The data, with null taken for empty.
    pub fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }
}

/// A znode that was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// Its full path, with its number if it is sequential.
    pub path: String,
    /// Its stat; `czxid` is the entry that created it.
    pub stat: Stat,
}

/// One page of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The children, sorted by the bytes of their names.
    pub entries: Vec<ChildEntry>,
    /// The parent's stat.
    pub stat: Stat,
    /// Whether another page follows.
    pub more: bool,
    /// The zxid of the state that the page shows.
    pub zxid: Zxid,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// Whether the comparisons held.
    pub succeeded: bool,
    /// The results of the branch that was taken.
    pub steps: Vec<StepReply>,
}

/// Usage and limits of one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Number of znodes at and below the path now.
    pub count: u64,
    /// Bytes of their data now.
    pub bytes: u64,
    /// The limits that are set.
    pub limits: QuotaLimits,
}

/// Limits of one path: above a soft one the cluster warns, above a hard one it refuses
/// (`QuotaExceeded`). `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    /// Soft limit of the number of znodes.
    pub count: Option<u64>,
    /// Soft limit of bytes.
    pub bytes: Option<u64>,
    /// Hard limit of the number of znodes.
    pub count_hard: Option<u64>,
    /// Hard limit of bytes.
    pub bytes_hard: Option<u64>,
}

/// A read that returns an `A`.
#[must_use = "nothing is sent until this is awaited"]
pub struct ReadCall<A> {
    awaited: Awaited,
    /// `None` after the first poll.
    read: Option<Read>,
    consistency: Consistency,
    timeout: Duration,
    take: fn(Answer, Zxid) -> Option<A>,
}

impl<A> ReadCall<A> {
    pub(super) fn new(client: &Client, read: Read, take: fn(Answer, Zxid) -> Option<A>) -> Self {
        Self {
            awaited: Awaited::new(client.clone()),
            read: Some(read),
            consistency: Consistency::Linearizable,
            timeout: client.inner.operation_timeout,
            take,
        }
    }

    /// Reads from the node's own state: [`Consistency::Local`].
    pub fn local(self) -> Self {
        self.consistency(Consistency::Local)
    }

    /// Reads with this consistency.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// How long to wait; by default the client's operation timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl<A> Future for ReadCall<A> {
    type Output = Result<A>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<A>> {
        let this = &mut *self;
        if let Some(mut read) = this.read.take() {
            this.awaited.client.check_read(&read)?;
            this.awaited.client.inner.namespace.enter_read(&mut read);
            this.awaited.start_read(read, this.consistency, this.timeout.into())?;
        }
        let (mut answer, zxid) = ready!(this.awaited.poll_done(context))?.read()?;
        this.awaited.client.inner.namespace.leave_answer(&mut answer);
        Poll::Ready((this.take)(answer, zxid).ok_or_else(mismatch))
    }
}

/// A write that returns an `R`.
#[must_use = "nothing is sent until this is awaited"]
pub struct WriteCall<R> {
    awaited: Awaited,
    /// `None` after the first poll.
    write: Option<Write>,
    timeout: Duration,
    take: fn(Reply, Zxid) -> Option<R>,
}

impl<R> WriteCall<R> {
    pub(super) fn new(client: &Client, write: Write, take: fn(Reply, Zxid) -> Option<R>) -> Self {
        let timeout = client.inner.operation_timeout;
        Self { awaited: Awaited::new(client.clone()), write: Some(write), timeout, take }
    }

    /// How long to wait; by default the client's operation timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl<R> Future for WriteCall<R> {
    type Output = Result<R>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<R>> {
        let this = &mut *self;
        if let Some(mut write) = this.write.take() {
            this.awaited.client.check_write(&write)?;
            this.awaited.client.inner.namespace.enter_write(&mut write);
            this.awaited.start_write(write, this.timeout.into())?;
        }
        let (mut reply, zxid) = ready!(this.awaited.poll_done(context))?.write()?;
        this.awaited.client.inner.namespace.leave_reply(&mut reply);
        Poll::Ready((this.take)(reply, zxid).ok_or_else(mismatch))
    }
}

/// Creates a znode: set options, then await it.
#[must_use = "nothing is sent until this is awaited"]
pub struct CreateCall {
    client: Client,
    create: Create,
    timeout: Duration,
}

impl CreateCall {
    /// Deletes it when the session ends; it can have no children.
    pub fn ephemeral(self) -> Self {
        self.mode(CreateMode::Ephemeral)
    }

    /// Deletes it some time after its last child is deleted.
    pub fn container(self) -> Self {
        self.mode(CreateMode::Container)
    }

    /// Deletes it when it has had no change and no children for this long (1 ms to 2^40 - 1 ms).
    pub fn ttl(self, ttl: Duration) -> Self {
        self.mode(CreateMode::Ttl(ttl.as_millis().try_into().unwrap_or(u64::MAX)))
    }

    /// How long it exists; [`CreateMode::Persistent`] by default.
    pub fn mode(mut self, mode: CreateMode) -> Self {
        self.create.mode = mode;
        self
    }

    /// Stores no data, which ZooKeeper's clients read as null instead of as empty data.
    pub fn without_data(mut self) -> Self {
        self.create.data = None;
        self
    }

    /// Appends the parent's counter to the name, with ten digits.
    pub fn sequential(mut self) -> Self {
        self.create.sequential = true;
        self
    }

    /// Its ACL, with at least one entry. By default every client may do everything.
    pub fn acl(mut self, acl: Vec<Acl>) -> Self {
        self.create.acl = acl;
        self
    }

    /// How long to wait; by default the client's operation timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl IntoFuture for CreateCall {
    type Output = Result<Created>;
    type IntoFuture = WriteCall<Created>;

    fn into_future(self) -> WriteCall<Created> {
        WriteCall::new(&self.client, Write::Create(self.create), |reply, _| match reply {
            Reply::Created { path, stat } => Some(Created { path, stat }),
            _ => None,
        })
        .timeout(self.timeout)
    }
}

/// A write that can require a version: set options, then await it.
#[must_use = "nothing is sent until this is awaited"]
pub struct VersionedCall<R> {
    client: Client,
    write: Write,
    timeout: Duration,
    take: fn(Reply, Zxid) -> Option<R>,
}

impl<R> VersionedCall<R> {
    /// Writes only if the version is still this, and otherwise fails with `BadVersion`. By default
    /// any version is accepted.
    pub fn version(mut self, expected: i32) -> Self {
        match &mut self.write {
            Write::Set { version, .. }
            | Write::Delete { version, .. }
            | Write::SetAcl { version, .. } => {
                *version = expected;
            }
            _ => {}
        }
        self
    }

    /// How long to wait; by default the client's operation timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl<R> IntoFuture for VersionedCall<R> {
    type Output = Result<R>;
    type IntoFuture = WriteCall<R>;

    fn into_future(self) -> WriteCall<R> {
        let Self { client, write, timeout, take } = self;
        WriteCall { awaited: Awaited::new(client), write: Some(write), timeout, take }
    }
}

/// Lists children: set options, then await all names, or use [`ChildrenCall::page`] or
/// [`ChildrenCall::stream`].
#[must_use = "nothing is sent until this is awaited"]
#[derive(Clone)]
pub struct ChildrenCall {
    client: Client,
    list: ListChildren,
    consistency: Consistency,
    timeout: Duration,
}

impl ChildrenCall {
    /// Only names that begin with this.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.list.prefix = Some(prefix.into());
        self
    }

    /// Only names after this one, by bytes.
    pub fn after(mut self, name: impl Into<String>) -> Self {
        self.list.after = Some(name.into());
        self
    }

    /// Maximum number of children in one page; 10,000 by default.
    pub fn page_size(mut self, limit: u32) -> Self {
        self.list.limit = limit;
        self
    }

    /// Includes each child's stat.
    pub fn with_stat(mut self) -> Self {
        self.list.with_stat = true;
        self
    }

    /// Includes each child's data.
    pub fn with_data(mut self) -> Self {
        self.list.with_data = true;
        self
    }

    /// Reads from the node's own state: [`Consistency::Local`].
    pub fn local(mut self) -> Self {
        self.consistency = Consistency::Local;
        self
    }

    /// How long to wait for a page; by default the client's operation timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Reads one page.
    pub fn page(self) -> ReadCall<Page> {
        ReadCall::new(&self.client, Read::Children(self.list), |answer, zxid| match answer {
            Answer::Children { entries, stat, more } => Some(Page { entries, stat, more, zxid }),
            _ => None,
        })
        .consistency(self.consistency)
        .timeout(self.timeout)
    }

    /// Returns all children, page by page. Each page shows one state. Changes between pages may or
    /// may not be seen, but a child that exists all the time is returned exactly once.
    pub fn stream(self) -> impl Stream<Item = Result<ChildEntry>> + Send + Unpin + 'static {
        let pages = stream::unfold(Some(self), |call| async move {
            let call = call?;
            match call.clone().page().await {
                Ok(page) => {
                    let last = page.entries.last().map(|entry| entry.name.clone());
                    let next = last.filter(|_| page.more).map(|last| call.after(last));
                    Some((page.entries.into_iter().map(Ok).collect::<Vec<_>>(), next))
                }
                Err(error) => Some((vec![Err(error)], None)),
            }
        });
        Box::pin(futures::StreamExt::flat_map(pages, stream::iter))
    }
}

impl IntoFuture for ChildrenCall {
    type Output = Result<Vec<String>>;
    type IntoFuture = futures::future::BoxFuture<'static, Result<Vec<String>>>;

    /// Returns all names, sorted by bytes.
    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let mut names = Vec::new();
            let mut next = Some(self);
            while let Some(call) = next.take() {
                let page = call.clone().page().await?;
                names.extend(page.entries.into_iter().map(|entry| entry.name));
                next = names.last().filter(|_| page.more).map(|last| call.after(last.as_str()));
            }
            Ok(names)
        })
    }
}

/// Builds a transaction: comparisons, and the steps for both outcomes.
#[must_use = "nothing is sent until commit"]
pub struct Txn {
    client: Client,
    compare: Vec<Compare>,
    then: Vec<Step>,
    or_else: Vec<Step>,
}

impl Txn {
    /// Adds a comparison; all of them must hold.
    pub fn when(mut self, compare: Compare) -> Self {
        self.compare.push(compare);
        self
    }

    /// Adds a step that is done, in order, if all comparisons hold.
    pub fn then(mut self, step: Step) -> Self {
        self.then.push(step);
        self
    }

    /// Adds a step that is done, in order, if a comparison doesn't hold.
    pub fn or_else(mut self, step: Step) -> Self {
        self.or_else.push(step);
        self
    }

    /// Sends the transaction.
    ///
    /// Errors: the refusal of a step of the chosen branch, with its index ([`Error::step`]); then
    /// nothing was changed.
    pub fn commit(self) -> WriteCall<TxnOutcome> {
        let Self { client, compare, then, or_else } = self;
        WriteCall::new(&client, Write::Txn { compare, then, or_else }, |reply, _| match reply {
            Reply::Txn { succeeded, steps } => Some(TxnOutcome { succeeded, steps }),
            _ => None,
        })
    }
}

/// Short constructors for the steps of multis and transactions.
pub mod step {
    use super::{Acl, Bytes, Create, Step, Zxid};

    fn znode(path: impl Into<String>, data: impl Into<Bytes>) -> Create {
        Create { path: path.into(), data: Some(data.into()), acl: Acl::open(), ..Create::default() }
    }

    /// Creates a persistent znode that every client may use.
    pub fn create(path: impl Into<String>, data: impl Into<Bytes>) -> Step {
        Step::Create(znode(path, data))
    }

    /// As [`create`], but an existing znode stays as it is.
    pub fn create_if_absent(path: impl Into<String>, data: impl Into<Bytes>) -> Step {
        Step::CreateIfAbsent(znode(path, data))
    }

    /// Sets data, whatever the version is.
    pub fn set(path: impl Into<String>, data: impl Into<Bytes>) -> Step {
        Step::Set { path: path.into(), data: Some(data.into()), version: -1 }
    }

    /// Removes a childless znode, whatever the version is.
    pub fn delete(path: impl Into<String>) -> Step {
        Step::Delete { path: path.into(), version: -1 }
    }

    /// Refuses unless the version is this; -1 for any.
    pub fn check(path: impl Into<String>, version: i32) -> Step {
        Step::Check { path: path.into(), version }
    }

    /// Refuses unless the grant with this fencing token still holds.
    pub fn guard(path: impl Into<String>, token: Zxid) -> Step {
        Step::Guard { path: path.into(), token }
    }
}

impl Client {
    /// Creates a znode. By default it is persistent and every client may use it; [`CreateCall`] has
    /// the options.
    ///
    /// Errors: `NodeExists`, `NoNode` (the parent), `NoAuth`, `NoChildrenForEphemerals`,
    /// `QuotaExceeded`.
    pub fn create(&self, path: impl Into<String>, data: impl Into<Bytes>) -> CreateCall {
        let create = Create {
            path: path.into(),
            data: Some(data.into()),
            acl: Acl::open(),
            ..Create::default()
        };
        CreateCall { client: self.clone(), create, timeout: self.inner.operation_timeout }
    }

    /// Reads data and stat.
    ///
    /// Errors: `NoNode`, `NoAuth`.
    pub fn get(&self, path: impl Into<String>) -> ReadCall<Node> {
        ReadCall::new(self, Read::Get(path.into()), |answer, _| match answer {
            Answer::Node { data, stat } => Some(Node { data, stat }),
            _ => None,
        })
    }

    /// Returns the stat, or `None` if there is no such znode.
    pub fn exists(&self, path: impl Into<String>) -> ReadCall<Option<Stat>> {
        ReadCall::new(self, Read::Exists(path.into()), |answer, _| match answer {
            Answer::Exists(stat) => Some(stat),
            _ => None,
        })
    }

    /// Sets the data, and returns the new stat.
    ///
    /// Errors: `NoNode`, `NoAuth`, `BadVersion`, `QuotaExceeded`.
    pub fn set(&self, path: impl Into<String>, data: impl Into<Bytes>) -> VersionedCall<Stat> {
        self.versioned(
            Write::Set { path: path.into(), data: Some(data.into()), version: -1 },
            new_stat,
        )
    }

    /// Removes a znode's data. ZooKeeper's clients then read null instead of empty data.
    ///
    /// Errors: as [`Client::set`].
    pub fn clear(&self, path: impl Into<String>) -> VersionedCall<Stat> {
        self.versioned(Write::Set { path: path.into(), data: None, version: -1 }, new_stat)
    }

    /// Removes a childless znode.
    ///
    /// Errors: `NoNode`, `NoAuth`, `BadVersion`, `NotEmpty`.
    pub fn delete(&self, path: impl Into<String>) -> VersionedCall<()> {
        self.versioned(Write::Delete { path: path.into(), version: -1 }, |reply, _| match reply {
            Reply::Deleted => Some(()),
            _ => None,
        })
    }

    /// Lists children; [`ChildrenCall`] has the options.
    ///
    /// Errors: `NoNode`, `NoAuth`.
    pub fn children(&self, path: impl Into<String>) -> ChildrenCall {
        ChildrenCall {
            client: self.clone(),
            list: ListChildren { path: path.into(), ..ListChildren::default() },
            consistency: Consistency::Linearizable,
            timeout: self.inner.operation_timeout,
        }
    }

    /// Reads the stat and the ACL, with masked password hashes.
    ///
    /// Errors: `NoNode`, `NoAuth`.
    pub fn get_acl(&self, path: impl Into<String>) -> ReadCall<(Vec<Acl>, Stat)> {
        ReadCall::new(self, Read::GetAcl(path.into()), |answer, _| match answer {
            Answer::Acl { acl, stat } => Some((acl, stat)),
            _ => None,
        })
    }

    /// Replaces the ACL, and returns the new stat. `version` means the ACL's own version.
    ///
    /// Errors: `NoNode`, `NoAuth`, `BadVersion`, `InvalidAcl`.
    pub fn set_acl(&self, path: impl Into<String>, acl: Vec<Acl>) -> VersionedCall<Stat> {
        self.versioned(Write::SetAcl { path: path.into(), acl, version: -1 }, new_stat)
    }

    fn versioned<R>(&self, write: Write, take: fn(Reply, Zxid) -> Option<R>) -> VersionedCall<R> {
        VersionedCall { client: self.clone(), write, timeout: self.inner.operation_timeout, take }
    }

    /// Does all steps or none, under one zxid; at most 65,536.
    ///
    /// Errors: the refusal of the first step that failed, with its index ([`Error::step`]).
    pub fn multi(&self, steps: Vec<Step>) -> WriteCall<Vec<StepReply>> {
        WriteCall::new(self, Write::Multi(steps), |reply, _| match reply {
            Reply::Multi(steps) => Some(steps),
            _ => None,
        })
    }

    /// Does several reads of one state, at most 128; each succeeds or is refused by itself.
    pub fn multi_read(&self, reads: Vec<Read>) -> ReadCall<Vec<Result<Answer>>> {
        ReadCall::new(self, Read::Multi(reads), |answer, _| match answer {
            Answer::Multi(results) => {
                let refused = |refusal| Error::refused(refusal, String::new(), String::new());
                Some(results.into_iter().map(|result| result.map_err(refused)).collect())
            }
            _ => None,
        })
    }

    /// Begins a transaction of compare, then and else.
    pub fn txn(&self) -> Txn {
        Txn { client: self.clone(), compare: Vec::new(), then: Vec::new(), or_else: Vec::new() }
    }

    /// Creates a znode and all its missing ancestors (also those of the namespace), persistent and
    /// empty. Existing znodes stay as they are.
    ///
    /// Errors: `NoAuth`, `NoChildrenForEphemerals`; `LimitExceeded` beyond 65,536 elements.
    pub async fn ensure_path(&self, path: &str) -> Result<()> {
        self.check_path(path, false)?;
        let full = self.inner.namespace.full(path);

        let ends = full
            .char_indices()
            .skip(1)
            .filter(|&(_, c)| c == '/')
            .map(|(at, _)| at)
            .chain([full.len()]);
        // Only an administrator creates the root of an isolated namespace.
        let existing = self.namespace().map_or(1, |name| namespace::root(name).len());
        let steps: Vec<Step> = ends
            .filter(|&end| end > existing)
            .map(|end| step::create_if_absent(&full[..end], Bytes::new()))
            .collect();

        if steps.len() > MULTI_MAX_STEPS {
            let detail =
                format!("the path has {} elements, the limit is {MULTI_MAX_STEPS}", steps.len());
            return Err(Error::never(Code::LimitExceeded, path, detail));
        }

        if !steps.is_empty() {
            self.write_for(path, Write::Multi(steps)).await?;
        }
        Ok(())
    }

    /// Deletes a znode and everything below it, and returns the number of deleted znodes. It
    /// deletes the deepest ones first, in several steps. Each step is atomic; the whole is not.
    ///
    /// Errors: `NoNode` if there was none, `NoAuth`; what was deleted before stays deleted.
    pub async fn delete_tree(&self, path: impl Into<String>) -> Result<u64> {
        let path = path.into();
        let mut total = 0;
        loop {
            let write = Write::DeleteTree { path: path.clone(), limit: DELETE_TREE_MAX };
            match self.submit_write(write).await? {
                (Reply::DeletedTree { deleted, more }, _) => {
                    total += u64::from(deleted);
                    if !more {
                        return Ok(total);
                    }
                }
                _ => return Err(mismatch()),
            }
        }
    }

    /// Counts the znodes below a path.
    ///
    /// Errors: `NoNode`.
    pub fn count(&self, path: impl Into<String>) -> ReadCall<u64> {
        ReadCall::new(self, Read::CountDescendants(path.into()), |answer, _| match answer {
            Answer::Count(count) => Some(count),
            _ => None,
        })
    }

    /// Paths of this session's ephemeral znodes at or below a path, sorted.
    pub fn ephemerals(&self, path: impl Into<String>) -> ReadCall<Vec<String>> {
        ReadCall::new(self, Read::Ephemerals(path.into()), |answer, _| match answer {
            Answer::Ephemerals(paths) => Some(paths),
            _ => None,
        })
    }

    /// Usage and limits of the quota that is set on exactly this path.
    ///
    /// Errors: `NoNode` if there is none.
    pub fn quota(&self, path: impl Into<String>) -> ReadCall<Quota> {
        ReadCall::new(self, Read::Quota(path.into()), |answer, _| match answer {
            Answer::Quota {
                count,
                bytes,
                count_limit,
                bytes_limit,
                count_hard_limit,
                bytes_hard_limit,
            } => {
                let limit = |limit: i64| u64::try_from(limit).ok();
                let limits = QuotaLimits {
                    count: limit(count_limit),
                    bytes: limit(bytes_limit),
                    count_hard: limit(count_hard_limit),
                    bytes_hard: limit(bytes_hard_limit),
                };

                Some(Quota { count, bytes, limits })
            }
            _ => None,
        })
    }

    /// Sets the quota of a path. It is stored where ZooKeeper stores it
    /// (`/zookeeper/quota<path>/zookeeper_limits`), so that it applies to every protocol. Limits
    /// that are all `None` remove it.
    ///
    /// Errors: `NoAuth`; `BadArguments` on `/`.
    pub async fn set_quota(&self, path: &str, limits: QuotaLimits) -> Result<()> {
        self.check_path(path, false)?;
        let full = self.inner.namespace.full(path);
        if full == "/" {
            return Err(Error::argument(path, "the root has no quota"));
        }

        let home = format!("/zookeeper/quota{full}");
        let limits_path = format!("{home}/zookeeper_limits");
        let write = if limits == QuotaLimits::default() {
            let limits = Compare::Exists(limits_path.clone());
            Write::Txn {
                compare: vec![limits],
                then: vec![step::delete(limits_path)],
                or_else: vec![],
            }
        } else {
            let ends =
                home.char_indices().skip("/zookeeper/quota/".len()).filter(|&(_, c)| c == '/');
            let mut steps: Vec<Step> = ends
                .map(|(at, _)| at)
                .chain([home.len()])
                .map(|end| step::create_if_absent(&home[..end], Bytes::new()))
                .collect();
            steps.push(step::create_if_absent(limits_path.as_str(), Bytes::new()));
            steps.push(step::set(limits_path, limits.text()));
            Write::Multi(steps)
        };

        self.write_for(path, write).await
    }

    /// Sends a write to paths that are derived from this one; errors name this one.
    async fn write_for(&self, path: &str, write: Write) -> Result<()> {
        let mut awaited = Awaited::new(self.clone());
        let done = match awaited.start_write(write, self.inner.operation_timeout.into()) {
            Ok(()) => awaited.await,
            Err(error) => Err(error),
        };
        done.map(drop).map_err(|error| error.map_about(|_| Some(path.into())))
    }

    /// Returns the identities of this client, as ACLs see them.
    pub fn who_am_i(&self) -> ReadCall<Vec<Identity>> {
        ReadCall::new(self, Read::WhoAmI, |answer, _| match answer {
            Answer::WhoAmI(identities) => Some(identities),
            _ => None,
        })
    }

    /// Waits until the node that serves this client has everything that was acknowledged to any
    /// client before. Later local reads show it. Returns the zxid that the node has reached.
    pub fn sync(&self) -> ReadCall<Zxid> {
        ReadCall::new(self, Read::Sync, |answer, zxid| match answer {
            Answer::Synced => Some(zxid),
            _ => None,
        })
    }
}

fn new_stat(reply: Reply, _: Zxid) -> Option<Stat> {
    match reply {
        Reply::Set { stat } => Some(stat),
        _ => None,
    }
}

impl QuotaLimits {
    /// ZooKeeper's text of a limits znode; -1 is no limit.
    fn text(self) -> String {
        let limit =
            |limit: Option<u64>| limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX));
        format!(
            "count={},bytes={}=;byteHardLimit={};countHardLimit={}",
            limit(self.count),
            limit(self.bytes),
            limit(self.bytes_hard),
            limit(self.count_hard)
        )
    }
}
