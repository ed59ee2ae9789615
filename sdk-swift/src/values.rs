//! The records that are exchanged with Swift.
//!
//! If uniffi supports all types of a record's fields, the binding's own record is used (`remote`).
//! The others are defined again here, with owned strings. Not here: the Swift types for users,
//! which are written by hand.

use quorate_binding::{
    self as binding, ChildrenOptions, CreateOptions, Stat, Step, TlsOptions, WatchOptions,
};

#[uniffi::remote(Record)]
pub struct Stat {
    pub czxid: u64,
    pub mzxid: u64,
    pub pzxid: u64,
    pub ctime_ms: u64,
    pub mtime_ms: u64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: u64,
    pub data_length: u32,
    pub num_children: u32,
}

#[uniffi::remote(Record)]
pub struct CreateOptions {
    pub mode: String,
    pub ttl_ms: u64,
    pub sequential: bool,
    pub acl: Vec<String>,
}

#[uniffi::remote(Record)]
pub struct ChildrenOptions {
    pub prefix: Option<String>,
    pub after: Option<String>,
    pub page_size: Option<u32>,
    pub with_stat: bool,
    pub with_data: bool,
    pub local: bool,
}

#[uniffi::remote(Record)]
pub struct WatchOptions {
    pub recursive: bool,
    pub one_shot: String,
    pub since: Option<u64>,
    pub since_index: Option<u32>,
    pub with_values: bool,
    pub acl_changes: bool,
}

#[uniffi::remote(Record)]
pub struct Step {
    pub kind: String,
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub number: Option<u64>,
    pub create: Option<CreateOptions>,
}

#[uniffi::remote(Record)]
pub struct TlsOptions {
    pub ca_file: Option<String>,
    pub ca_pem: Option<Vec<u8>>,
    pub cert_file: Option<String>,
    pub cert_pem: Option<Vec<u8>>,
    pub key_file: Option<String>,
    pub key_pem: Option<Vec<u8>>,
    pub server_name: Option<String>,
}

/// A scheme and its secret.
#[derive(uniffi::Record)]
pub struct Credential {
    /// The scheme, such as `digest`.
    pub scheme: String,
    /// The secret, such as `user:password`.
    pub secret: Vec<u8>,
}

/// The same as [`binding::ConnectOptions`].
#[derive(uniffi::Record)]
pub struct ConnectOptions {
    /// Name of a context that was saved with the command line.
    pub context: Option<String>,
    /// Session timeout, in ms.
    pub timeout_ms: Option<u64>,
    /// Time limit for a call, in ms.
    pub operation_timeout_ms: Option<u64>,
    /// Time limit for connecting, in ms.
    pub connect_timeout_ms: Option<u64>,
    /// Connects without a session, only for reads and watches.
    pub sessionless: bool,
    /// Whether to open a new session after a loss; by default unless the old one had created
    /// ephemeral znodes.
    pub reopen: Option<bool>,
    /// Credentials that prove identities.
    pub credentials: Vec<Credential>,
    /// The id of the only cluster to accept.
    pub cluster: Option<Vec<u8>>,
    /// TLS certificates and keys.
    pub tls: Option<TlsOptions>,
}

impl From<ConnectOptions> for binding::ConnectOptions {
    fn from(options: ConnectOptions) -> Self {
        Self {
            context: options.context,
            timeout_ms: options.timeout_ms,
            operation_timeout_ms: options.operation_timeout_ms,
            connect_timeout_ms: options.connect_timeout_ms,
            sessionless: options.sessionless,
            reopen: options.reopen == Some(true),
            never_reopen: options.reopen == Some(false),
            background: false,
            credentials: options
                .credentials
                .into_iter()
                .map(|entry| (entry.scheme, entry.secret))
                .collect(),
            cluster: options.cluster,
            tls: options.tls,
        }
    }
}

/// The same as [`binding::Node`].
#[derive(uniffi::Record)]
pub struct Node {
    /// Its path; in a list of children its name.
    pub path: String,
    /// Its data, if the call returns data.
    pub data: Option<Vec<u8>>,
    /// Its stat, if the call returns one.
    pub stat: Stat,
}

impl From<binding::Node> for Node {
    fn from(node: binding::Node) -> Self {
        Self { path: node.path, data: node.data.map(Into::into), stat: node.stat }
    }
}

/// A page of children.
#[derive(uniffi::Record)]
pub struct ChildrenPage {
    /// Sorted by name.
    pub children: Vec<Node>,
    /// Whether there are more children after this page.
    pub more: bool,
}

/// The ACL of a znode.
#[derive(uniffi::Record)]
pub struct AclAndStat {
    /// The entries in the form `scheme:id:cdrwa`.
    pub acl: Vec<String>,
    /// The znode's stat.
    pub stat: Stat,
}

/// The reply of a recipe.
#[derive(uniffi::Record)]
pub struct Reply {
    /// The bytes of the reply.
    pub data: Vec<u8>,
    /// The zxid of the call, or of the state that a query has read.
    pub zxid: u64,
}

/// The result of a transaction.
#[derive(uniffi::Record)]
pub struct TxnResult {
    /// Whether all comparisons were true.
    pub succeeded: bool,
    /// One result for each step.
    pub steps: Vec<StepResult>,
}

/// The same as [`binding::StepResult`].
#[derive(uniffi::Record)]
pub struct StepResult {
    /// `created`, `existed`, `deleted`, `kept`, `set` or `checked`.
    pub kind: String,
    /// The path of a created znode.
    pub path: String,
    /// The stat, if the step returns one.
    pub stat: Option<Stat>,
}

impl From<binding::StepResult> for StepResult {
    fn from(result: binding::StepResult) -> Self {
        Self { kind: result.kind.into(), path: result.path, stat: result.stat }
    }
}

/// The same as [`binding::Change`].
#[derive(uniffi::Record)]
pub struct Change {
    /// `Created`, `Deleted`, `DataChanged`, `ChildrenChanged`, `AclChanged`, `Emitted` or `Resync`.
    pub kind: String,
    /// Path of the znode.
    pub path: String,
    /// Zxid of the change.
    pub zxid: u64,
    /// Position among the changes of this zxid.
    pub index: u32,
    /// The data at the time of delivery.
    pub data: Option<Vec<u8>>,
    /// The stat that belongs to the data.
    pub stat: Option<Stat>,
}

impl From<binding::Change> for Change {
    fn from(change: binding::Change) -> Self {
        let binding::Change { kind, path, zxid, index, data, stat } = change;
        Self { kind: kind.into(), path, zxid, index, data: data.map(Into::into), stat }
    }
}
