//! [`Administrators`]: the clients that may administrate because of this node's configuration, and
//! the text of refusals.
//!
//! Administration is everything that changes the cluster or reads past the ACLs of znodes: members,
//! join tokens, backups, recordings, sessions, installing and activating recipes, and access
//! itself. Each has a permission, which can be granted to an identity or a role. The super user, an
//! identity of `access.admins` and a client on the Unix socket in the data directory need no grant.
//! No client needs one where only this machine reaches the node (unless its request was forwarded,
//! or `access.trust_loopback` is off), or where `listen.insecure` says that the network is trusted.
//!
//! Not here: grants (core/tree `access.rs`), which call needs which permission
//! (`server/node/src/cluster/admin/guard.rs`, `server/node/src/http/mod.rs`), and `reconfig` on the
//! ZooKeeper port, which also accepts clients that may write `/zookeeper/config`.

use std::path::PathBuf;

use quorate_model::{
    Code, Identity,
    access::{Grant, Permission},
};

use crate::{audit::without_secret, auth::Caller, error::RequestError};

/// The name of the Unix socket in the data directory.
pub const SOCKET: &str = "admin.sock";

/// The warning of a node whose cluster requires grants, and whose local clients need none for
/// administration.
pub const LOOPBACK_WARNING: &str = "grants are required, but every client on this node's machine \
    can administer the cluster, and so can everyone behind a local proxy or tunnel that doesn't \
    mark its requests as forwarded; set access.trust_loopback = false on every node";

/// The clients that may administrate through this node without a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Administrators {
    /// Whether every client that reaches the node may administrate, except by forwarded requests.
    pub everybody: bool,
    /// Identities that may administrate, including the super user's.
    pub identities: Vec<Identity>,
    /// The admin socket: every client that can open it may administrate. Refusals name it as a next
    /// step.
    pub socket: PathBuf,
}

impl Administrators {
    /// Whether a caller with these identities may administrate.
    pub fn include(&self, caller: &Caller, identities: &[Identity]) -> bool {
        self.everybody && !caller.is_forwarded() || self.include_by_identity(caller, identities)
    }

    /// Whether a caller may administrate because of who it is, wherever it connects from.
    pub fn include_by_identity(&self, caller: &Caller, identities: &[Identity]) -> bool {
        caller.operator || identities.iter().any(|identity| self.identities.contains(identity))
    }

    /// Returns the error for a client without this permission. It lists every way to get the
    /// permission.
    pub fn refusal(&self, identities: &[Identity], permission: Permission) -> RequestError {
        let client = best_identity(identities);
        let detail = format!(
            "{client} has no permission {permission}; a user with the permission access can give \
             it: `quorate access grant {client} {permission}`. The super user (--auth) and the \
             identities under access.admins in the configuration need no grant, and neither do \
             clients on the node's own machine that connect with --endpoints unix:{}",
            self.socket.display()
        );
        RequestError::new(Code::NoAuth, detail)
    }
}

/// Returns the identity that describes a client best: the last one that it proved, else its
/// address.
fn best_identity(identities: &[Identity]) -> String {
    let proven = identities
        .iter()
        .rfind(|identity| !matches!(identity.scheme.as_str(), "ip" | "world" | "super"));
    proven.or(identities.first()).map_or_else(|| "world:anyone".into(), without_secret)
}

/// Returns why a request was refused. `missing` is the grant that it lacks; `None` means that the
/// ACL of `path` refuses it.
pub fn explain(identities: &[Identity], missing: Option<&Grant>, path: &str) -> String {
    let client = best_identity(identities);
    match missing {
        // The shell would expand it.
        Some(Grant { permission, path }) if path.ends_with('*') => format!(
            "{client} has no permission {permission} for {path}; ask an administrator for `quorate \
             access grant {client} {permission} '{path}'`"
        ),
        Some(Grant { permission, path }) => format!(
            "{client} has no permission {permission} for {path}; ask an administrator for `quorate \
             access grant {client} {permission} {path}`"
        ),
        None => format!(
            "the ACL of {path} doesn't allow this for {client}; connect with credentials that the \
             ACL names, or have it changed with `quorate acl set`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::of_credential;

    fn administrators() -> Administrators {
        let superuser = of_credential("digest", b"super:secret").expect("well-formed");
        let identities = vec![superuser, Identity::new("x509", "CN=ops,O=Example")];
        Administrators { everybody: false, identities, socket: "/data/admin.sock".into() }
    }

    #[test]
    fn administration_without_a_grant_needs_a_listed_identity_the_super_user_or_the_socket() {
        let client = administrators();
        let x509 = |subject: &str| [Identity::new("x509", subject)];
        let superuser = [of_credential("digest", b"super:secret").expect("well-formed")];
        assert!(client.include(&Caller::default(), &x509("CN=ops,O=Example")));
        assert!(!client.include(&Caller::default(), &x509("CN=billing")));
        assert!(client.include(&Caller::default(), &superuser));
        assert!(client.include(&Caller { operator: true, ..Caller::default() }, &[]));
        assert!(Administrators { everybody: true, ..client }.include(&Caller::default(), &[]));
    }

    #[test]
    fn a_refusal_names_the_caller_the_permission_and_every_way_in() {
        let identities = [Identity::new("ip", "10.0.0.1"), Identity::new("x509", "CN=billing")];
        let refused = administrators().refusal(&identities, Permission::Backup);
        for part in [
            "access grant x509:CN=billing backup",
            "access.admins",
            "--auth",
            "unix:/data/admin.sock",
        ] {
            assert!(refused.detail.contains(part), "{part} is missing: {refused}");
        }
        let missing = Grant::new(Permission::Write, "/orders").expect("well-formed");
        let text = explain(&identities, Some(&missing), "/orders");
        assert!(text.contains("access grant x509:CN=billing write /orders"), "{text}");
        let digest = [Identity::new("digest", "ann:hash")];
        assert!(!explain(&digest, None, "/orders").contains("hash"));
    }
}
