//! Options from JavaScript, already checked by `lib/`. If a field is missing, the client's default
//! is used.
//!
//! Not here: defaults and checks.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding as binding;

/// Converts whole numbers of JavaScript to unsigned ones. `lib/` has refused negative ones.
fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

fn large(number: BigInt) -> u64 {
    number.get_u64().1
}

fn bytes(data: &Uint8Array) -> Vec<u8> {
    data.to_vec()
}

/// Certificates and the private key, as files or as PEM text.
#[napi(object, object_to_js = false)]
pub struct TlsOptions {
    /// Path of the CA's certificate.
    pub ca_file: Option<String>,
    /// The CA's certificate.
    pub ca: Option<Uint8Array>,
    /// Path of the client's certificate.
    pub cert_file: Option<String>,
    /// The client's certificate.
    pub cert: Option<Uint8Array>,
    /// Path of the client's private key.
    pub key_file: Option<String>,
    /// The client's private key.
    pub key: Option<Uint8Array>,
    /// The name that the nodes' certificates must have.
    pub server_name: Option<String>,
}

/// A credential that proves an identity.
#[napi(object, object_to_js = false)]
pub struct Credential {
    /// The scheme, for example `digest`.
    pub scheme: String,
    /// The secret, for example `user:password`.
    pub secret: Uint8Array,
}

/// Options of a connection.
#[napi(object, object_to_js = false)]
pub struct ConnectOptions {
    /// Name of a context that was saved with the command line.
    pub context: Option<String>,
    /// Session timeout, in ms.
    pub timeout_ms: Option<i64>,
    /// Time limit for a call, in ms.
    pub operation_timeout_ms: Option<i64>,
    /// Time limit for connecting, in ms.
    pub connect_timeout_ms: Option<i64>,
    /// Connects without a session, only for reads and watches.
    pub sessionless: Option<bool>,
    /// Whether to open a new session after a loss; by default unless the old one had created
    /// ephemeral znodes.
    pub reopen: Option<bool>,
    /// Credentials that prove identities.
    pub credentials: Option<Vec<Credential>>,
    /// The id of the only cluster to accept.
    pub cluster: Option<Uint8Array>,
    /// Overrides the TLS parameters of the connection string.
    pub tls: Option<TlsOptions>,
}

impl From<ConnectOptions> for binding::ConnectOptions {
    fn from(options: ConnectOptions) -> Self {
        let credential = |credential: Credential| (credential.scheme, bytes(&credential.secret));
        Self {
            context: options.context,
            timeout_ms: options.timeout_ms.map(unsigned),
            operation_timeout_ms: options.operation_timeout_ms.map(unsigned),
            connect_timeout_ms: options.connect_timeout_ms.map(unsigned),
            sessionless: options.sessionless.unwrap_or(false),
            reopen: options.reopen == Some(true),
            never_reopen: options.reopen == Some(false),
            background: false,
            credentials: options
                .credentials
                .unwrap_or_default()
                .into_iter()
                .map(credential)
                .collect(),
            cluster: options.cluster.as_ref().map(bytes),
            tls: options.tls.map(|tls| binding::TlsOptions {
                ca_file: tls.ca_file,
                ca_pem: tls.ca.as_ref().map(bytes),
                cert_file: tls.cert_file,
                cert_pem: tls.cert.as_ref().map(bytes),
                key_file: tls.key_file,
                key_pem: tls.key.as_ref().map(bytes),
                server_name: tls.server_name,
            }),
        }
    }
}

/// How to create a znode.
#[napi(object, object_to_js = false)]
pub struct CreateOptions {
    /// `persistent`, `ephemeral`, `container` or `ttl`.
    pub mode: Option<String>,
    /// Time to live for the mode `ttl`, in ms.
    pub ttl_ms: Option<i64>,
    /// Appends a number to the name.
    pub sequential: Option<bool>,
    /// Entries of the ACL in the form `scheme:id:cdrwa`.
    pub acl: Option<Vec<String>>,
}

impl From<CreateOptions> for binding::CreateOptions {
    fn from(options: CreateOptions) -> Self {
        Self {
            mode: options.mode.unwrap_or_default(),
            ttl_ms: options.ttl_ms.map(unsigned).unwrap_or_default(),
            sequential: options.sequential.unwrap_or(false),
            acl: options.acl.unwrap_or_default(),
        }
    }
}

/// Which children to list, and what to return of each.
#[napi(object, object_to_js = false)]
pub struct ChildrenOptions {
    /// Only names that begin with this.
    pub prefix: Option<String>,
    /// Only names that sort after this one.
    pub after: Option<String>,
    /// Maximum number of children in one page.
    pub page_size: Option<u32>,
    /// Returns each child's stat.
    pub with_stat: Option<bool>,
    /// Returns each child's data.
    pub with_data: Option<bool>,
    /// Reads the state of the connected node, which may be outdated.
    pub local: Option<bool>,
}

impl From<ChildrenOptions> for binding::ChildrenOptions {
    fn from(options: ChildrenOptions) -> Self {
        Self {
            prefix: options.prefix,
            after: options.after,
            page_size: options.page_size,
            with_stat: options.with_stat.unwrap_or(false),
            with_data: options.with_data.unwrap_or(false),
            local: options.local.unwrap_or(false),
        }
    }
}

/// What to watch.
#[napi(object, object_to_js = false)]
pub struct WatchOptions {
    /// Watches the whole subtree.
    pub recursive: Option<bool>,
    /// Ends after the first change of `data` or `children`.
    pub one_shot: Option<String>,
    /// Reports every change after this zxid.
    pub since: Option<BigInt>,
    /// With `since`: skips the changes of that zxid up to this index.
    pub since_index: Option<u32>,
    /// Returns data and stat with each change.
    pub with_values: Option<bool>,
    /// Reports changes of ACLs, too.
    pub acl_changes: Option<bool>,
}

impl From<WatchOptions> for binding::WatchOptions {
    fn from(options: WatchOptions) -> Self {
        Self {
            recursive: options.recursive.unwrap_or(false),
            one_shot: options.one_shot.unwrap_or_default(),
            since: options.since.map(large),
            since_index: options.since_index,
            with_values: options.with_values.unwrap_or(false),
            acl_changes: options.acl_changes.unwrap_or(false),
        }
    }
}

/// A comparison or a step of a transaction.
#[napi(object, object_to_js = false)]
pub struct Step {
    /// The kind of comparison or step.
    pub kind: String,
    /// Path of the znode.
    pub path: String,
    /// New data, or the data to compare with.
    pub data: Option<Uint8Array>,
    /// The expected version, zxid, fencing token or number of children.
    pub number: Option<BigInt>,
    /// Options of the new znode, for `create` and `create_if_absent`.
    pub create: Option<CreateOptions>,
}

impl From<Step> for binding::Step {
    fn from(step: Step) -> Self {
        Self {
            kind: step.kind,
            path: step.path,
            data: step.data.as_ref().map(bytes),
            number: step.number.map(large),
            create: step.create.map(Into::into),
        }
    }
}
