//! Converts results and errors to plain JavaScript objects. Zxids and session ids are `bigint`.
//!
//! Not here: the classes that users see, which `lib/` creates.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding::{
    self as binding, Batches, Client as BindingClient, Job as BindingJob, Lease as BindingLease,
};

use crate::{
    client::{Client, JsonStream, Watch},
    lease::{Job, Lease},
    results::IntoJs,
    table::Table,
};

/// Implements [`IntoJs`] for results that need a conversion.
macro_rules! into_js {
    ($($type:ty => |$env:ident, $value:ident| $js:expr),* $(,)?) => {
        $(impl IntoJs for $type {
            fn store(self: Box<Self>, $env: &Env, results: &mut Array<'_>, index: u32) -> Result<()> {
                let $value = *self;
                results.set(index, $js)
            }
        })*
    };
}

into_js! {
    () => |_env, _value| Undefined::default(),
    bool => |_env, value| value,
    String => |_env, value| value,
    Option<String> => |_env, value| value,
    binding::Failure => |_env, failure| CallError::from(failure),
    binding::Node => |env, node| Node::new(env, node)?,
    binding::Stat => |_env, stat| Stat::from(stat),
    Option<binding::Stat> => |_env, stat| stat.map(Stat::from),
    (Vec<binding::Node>, bool) => |env, page| {
        let children = page.0.into_iter().map(|node| Node::new(env, node)).collect::<Result<_>>()?;
        Page { children, more: page.1 }
    },
    (Vec<String>, binding::Stat) => |_env, acl| Acl { entries: acl.0, stat: acl.1.into() },
    (bool, Vec<binding::StepResult>) => |_env, outcome| {
        Outcome { succeeded: outcome.0, steps: outcome.1.into_iter().map(StepResult::from).collect() }
    },
    (Vec<u8>, u64) => |env, called| Reply { data: BufferSlice::copy_from(env, called.0)?, zxid: called.1.into() },
    Vec<binding::Change> => |env, changes| {
        changes.into_iter().map(|change| Change::new(env, change)).collect::<Result<Vec<_>>>()?
    },
    Vec<String> => |_env, items| items,
    BindingClient => |_env, client| Client(client),
    Batches<binding::Change> => |_env, changes| Watch(changes),
    Batches<String> => |_env, items| JsonStream(items),
    binding::Table => |_env, table| Table(table),
    Option<BindingLease> => |_env, lease| lease.map(Lease),
    Vec<BindingJob> => |_env, jobs| jobs.into_iter().map(Job).collect::<Vec<_>>(),
}

/// Why a call failed. The fields are those of `Failure` in `quorate-binding`.
#[napi(object, object_from_js = false)]
pub struct CallError {
    /// A name from `errorCodes()`.
    pub code: String,
    /// `safe`, `unknown` or `never`.
    pub retry: &'static str,
    /// The path, host or argument that the error is about.
    pub subject: String,
    /// Index of the failed step of a transaction.
    pub step: Option<u32>,
    /// What the cluster or the operating system reported.
    pub detail: String,
    /// A complete sentence for people.
    pub message: String,
}

impl From<binding::Failure> for CallError {
    fn from(failure: binding::Failure) -> Self {
        let binding::Failure { code, retry, subject, step, detail, message } = failure;
        Self { code, retry, subject, step, detail, message }
    }
}

/// An entry of `errorCodes()`.
#[napi(object, object_from_js = false)]
pub struct ErrorCode {
    /// The name, such as `NoNode`.
    pub name: &'static str,
    /// The number, which is that of ZooKeeper if it has the same error.
    pub number: i32,
    /// `safe`, `unknown` or `never`.
    pub retry: &'static str,
    /// A sentence that describes it.
    pub text: &'static str,
}

/// Returns all error codes.
#[napi(catch_unwind)]
pub fn error_codes() -> Vec<ErrorCode> {
    let entry = |code: binding::ErrorCode| {
        let binding::ErrorCode { name, number, retry, text } = code;
        ErrorCode { name, number, retry, text }
    };
    binding::error_codes().into_iter().map(entry).collect()
}

/// Everything about a znode except its data.
#[napi(object, object_from_js = false)]
pub struct Stat {
    /// Zxid of the change that created it.
    pub czxid: BigInt,
    /// Zxid of the last change of its data.
    pub mzxid: BigInt,
    /// Zxid of the last change of its list of children.
    pub pzxid: BigInt,
    /// Time of creation, in ms since the Unix epoch.
    pub ctime_ms: f64,
    /// Time of the last change of its data, in ms since the Unix epoch.
    pub mtime_ms: f64,
    /// Number of changes of its data.
    pub version: i32,
    /// Number of changes of its list of children.
    pub cversion: i32,
    /// Number of changes of its ACL.
    pub aversion: i32,
    /// The session that owns an ephemeral znode; 0 for all others.
    pub ephemeral_owner: BigInt,
    /// Length of its data in bytes.
    pub data_length: u32,
    /// Number of its children.
    pub num_children: u32,
}

impl From<binding::Stat> for Stat {
    fn from(stat: binding::Stat) -> Self {
        Self {
            czxid: stat.czxid.into(),
            mzxid: stat.mzxid.into(),
            pzxid: stat.pzxid.into(),
            ctime_ms: stat.ctime_ms as f64,
            mtime_ms: stat.mtime_ms as f64,
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            ephemeral_owner: stat.ephemeral_owner.into(),
            data_length: stat.data_length,
            num_children: stat.num_children,
        }
    }
}

/// A znode that was read, created or listed.
#[napi(object, object_from_js = false)]
pub struct Node<'env> {
    /// Its path; in a list of children its name.
    pub path: String,
    /// Its data, if the call returns data.
    pub data: Option<BufferSlice<'env>>,
    /// Its stat.
    pub stat: Stat,
}

impl<'env> Node<'env> {
    fn new(env: &Env, node: binding::Node) -> Result<Self> {
        let data = node.data.map(|data| BufferSlice::copy_from(env, data)).transpose()?;
        Ok(Self { path: node.path, data, stat: node.stat.into() })
    }
}

/// One page of children.
#[napi(object, object_from_js = false)]
pub struct Page<'env> {
    /// Sorted by name.
    pub children: Vec<Node<'env>>,
    /// Whether there are more children after this page.
    pub more: bool,
}

/// The ACL of a znode.
#[napi(object, object_from_js = false)]
pub struct Acl {
    /// The entries in the form `scheme:id:cdrwa`.
    pub entries: Vec<String>,
    /// The znode's stat.
    pub stat: Stat,
}

/// The result of a transaction.
#[napi(object, object_from_js = false)]
pub struct Outcome {
    /// Whether all comparisons were true.
    pub succeeded: bool,
    /// A result for each step.
    pub steps: Vec<StepResult>,
}

/// The result of one step of a transaction.
#[napi(object, object_from_js = false)]
pub struct StepResult {
    /// `created`, `existed`, `deleted`, `kept`, `set` or `checked`.
    pub kind: &'static str,
    /// The path of a created znode.
    pub path: Option<String>,
    /// The stat, if the step returns one.
    pub stat: Option<Stat>,
}

impl From<binding::StepResult> for StepResult {
    fn from(result: binding::StepResult) -> Self {
        let path = Some(result.path).filter(|path| !path.is_empty());
        Self { kind: result.kind, path, stat: result.stat.map(Stat::from) }
    }
}

/// The reply of a recipe.
#[napi(object, object_from_js = false)]
pub struct Reply<'env> {
    /// The bytes of the reply. The standard recipes send JSON.
    pub data: BufferSlice<'env>,
    /// Zxid of the call, or of the state that a query has read.
    pub zxid: BigInt,
}

/// A change that a watch reports.
#[napi(object, object_from_js = false)]
pub struct Change<'env> {
    /// `Created`, `Deleted`, `DataChanged`, `ChildrenChanged`, `AclChanged`, `Emitted` or `Resync`.
    pub kind: &'static str,
    /// The znode; empty for `Resync`.
    pub path: String,
    /// Path of the znode; empty for `Resync`.
    pub zxid: BigInt,
    /// Position among the changes of this zxid.
    pub index: u32,
    /// The data at the time of delivery, if the watch asked for values.
    pub data: Option<BufferSlice<'env>>,
    /// The stat that belongs to the data.
    pub stat: Option<Stat>,
}

impl<'env> Change<'env> {
    fn new(env: &Env, change: binding::Change) -> Result<Self> {
        let binding::Change { kind, path, zxid, index, data, stat } = change;
        let data = data.map(|data| BufferSlice::copy_from(env, data)).transpose()?;
        Ok(Self { kind, path, zxid: zxid.into(), index, data, stat: stat.map(Stat::from) })
    }
}
