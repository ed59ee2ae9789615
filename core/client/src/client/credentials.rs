//! [`Client::add_digest`]: a further identity for a client that is connected, and how many
//! credentials a client may have.
//!
//! Not here: collecting the first ones ([`Builder`](super::Builder)).

use quorate_model::limits::{ACL_ID_MAX_BYTES, IDENTITIES_MAX};
use tokio::sync::oneshot;

use super::{Client, awaited::task_ended};
use crate::{
    transport::Command,
    types::error::{Error, Result},
};

/// Refuses more credentials than any node accepts: the client's address is an identity too.
pub(super) fn check_count(count: usize) -> Result<()> {
    let limit = IDENTITIES_MAX - 1;
    if count > limit {
        let detail = format!("too many: {count}, limit {limit}; use one token or a role instead");
        return Err(Error::argument("credentials", detail));
    }
    Ok(())
}

impl Client {
    /// Adds the identity `digest:user:...` for all later calls, as ZooKeeper's `addAuth` does. The
    /// session stays, with everything that it holds.
    ///
    /// Errors: `BadArguments` for a user that a node would refuse; `LimitExceeded` beyond 14
    /// credentials; `ClientClosed`.
    pub async fn add_digest(&self, user: &str, password: &str) -> Result<()> {
        // A refused credential would end the session.
        let limit = ACL_ID_MAX_BYTES / 2;
        if user.is_empty() || user.len() > limit || user.contains(':') {
            return Err(Error::argument("user", format!("is 1 to {limit} bytes without a colon")));
        }

        let (done, added) = oneshot::channel();
        self.send(Command::AddDigest(format!("{user}:{password}").into(), done))?;
        added.await.map_err(|_| task_ended())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Builder;

    #[test]
    fn too_many_credentials_are_refused_before_any_connection() {
        let add = |builder: Builder, number: u32| builder.digest(&number.to_string(), "secret");
        let builder = (0..16).fold(Client::builder(), add);
        let refused = builder.connect_lazy("127.0.0.1:1").expect_err("too many");
        assert!(refused.to_string().contains("too many: 16, limit 15"), "{refused}");
        assert!(check_count(15).is_ok());
    }
}
