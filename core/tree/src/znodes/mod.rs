//! The second layer: znodes with their ACLs, grants, quotas, history and watches, and the sessions
//! that own them.

pub mod access;
pub mod acl;
pub(crate) mod edit;
pub(crate) mod history;
pub(crate) mod quota;
pub(crate) mod session;
pub(crate) mod tree;
pub mod watch;
pub(crate) mod znode;
