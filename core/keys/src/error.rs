//! [`Error`]: every refusal of etcd's API, with etcd's exact text.
//!
//! Clients recognise an error by its text, so nothing may be added to one. Only the errors that
//! etcd doesn't have explain themselves. Not here: gRPC's codes (`core/etcd`).

/// Why a request was refused, or has no known outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The key of a request is empty.
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// `ignore_value` or `ignore_lease` for a key that doesn't exist.
    #[error("etcdserver: key not found")]
    KeyNotFound,
    /// A value together with `ignore_value`.
    #[error("etcdserver: value is provided")]
    ValueProvided,
    /// A lease together with `ignore_lease`.
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    /// A transaction has too many operations, or compares too many keys.
    #[error("etcdserver: too many operations in txn request")]
    TooManyOperations,
    /// One branch of a transaction writes a key twice.
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    /// An unknown sort order or target.
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    /// The request is larger than the configured limit.
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    /// The revision is below the boundary of the history.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    /// The revision doesn't exist yet.
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    /// The key space or the disk is full.
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    /// The node is overloaded.
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    /// The lease doesn't exist, or has ended.
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    /// A lease with the requested id exists.
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    /// The TTL is above [`TTL_MAX_S`](crate::TTL_MAX_S).
    #[error("etcdserver: too large lease TTL")]
    TtlTooLarge,
    /// Authentication can't be enabled without the user `root`.
    #[error("etcdserver: root user does not exist")]
    RootUserMissing,
    /// Authentication can't be enabled unless the user `root` has the role `root`.
    #[error("etcdserver: root user does not have root role")]
    RootRoleMissing,
    /// A user with this name exists.
    #[error("etcdserver: user name already exists")]
    UserExists,
    /// The name of a new user is empty, or the caller hasn't authenticated.
    #[error("etcdserver: user name is empty")]
    UserEmpty,
    /// No user has this name.
    #[error("etcdserver: user name not found")]
    UserNotFound,
    /// A role with this name exists.
    #[error("etcdserver: role name already exists")]
    RoleExists,
    /// No role has this name.
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    /// The name of a new role is empty.
    #[error("etcdserver: role name is empty")]
    RoleEmpty,
    /// The name or the password is wrong.
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    AuthFailed,
    /// A password for a user that was created without one. Its code is Unknown.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// A grant without a permission.
    #[error("etcdserver: permission not given")]
    PermissionNotGiven,
    /// The caller lacks a permission.
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    /// The user doesn't have the role that is to be revoked.
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    /// The role doesn't have the permission that is to be revoked.
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    /// Authenticate was called while authentication is off.
    #[error("etcdserver: authentication is not enabled")]
    AuthNotEnabled,
    /// The token is unknown, revoked or expired. Clients then authenticate again.
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    /// The change would lock `root` out, or its range is empty.
    #[error("etcdserver: invalid auth management")]
    InvalidAuthManagement,
    /// The node has no contact with a leader.
    #[error("etcdserver: no leader")]
    NoLeader,
    /// Only the leader can do this.
    #[error("etcdserver: not leader")]
    NotLeader,
    /// The node that is to become the leader is no voter.
    #[error("etcdserver: bad leader transferee")]
    BadLeaderTransferee,
    /// Not all members have the feature level of keys yet.
    #[error("etcdserver: not capable")]
    NotCapable,
    /// The node is stopping.
    #[error("etcdserver: server stopped")]
    Stopped,
    /// There was no answer in time. A write may or may not have happened.
    #[error("etcdserver: request timed out")]
    TimedOut,
    /// The states of the nodes differ.
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
    /// A refusal that etcd doesn't have, as a sentence for users. Its code is FailedPrecondition.
    #[error("quorate: {0}")]
    Refused(String),
}
