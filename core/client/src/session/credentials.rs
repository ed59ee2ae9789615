//! Adds a credential to a session that is open.
//!
//! A node reads credentials only in Hello, so the session makes a new connection. Not here: tokens,
//! for which the connection must have been made safe from the beginning.

use bytes::Bytes;
use quorate_model::{Code, limits::IDENTITIES_MAX};

use super::{Call, Session, connection::Link, types::Action};
use crate::types::error::{Error, Result};

/// The address and the certificate of a client are identities too.
const CREDENTIALS_MAX: usize = IDENTITIES_MAX - 2;

impl<C: Call> Session<C> {
    /// Adds `user:password`. Calls that are submitted from now on are sent with it. The state
    /// changes only if the new connection fails.
    ///
    /// Errors: `LimitExceeded`. A node would refuse every further connection.
    pub(crate) fn add_digest(&mut self, now: u64, secret: Bytes) -> Result<()> {
        let credential = ("digest".to_owned(), secret);
        if self.config.credentials.contains(&credential) {
            return Ok(());
        }
        if self.config.credentials.len() >= CREDENTIALS_MAX {
            let detail = format!("too many credentials, limit {CREDENTIALS_MAX}");
            return Err(Error::never(Code::LimitExceeded, "digest", detail));
        }
        self.config.credentials.push(credential);

        if matches!(self.connection.link, Link::Up(_) | Link::Greeting { .. }) {
            self.actions.push_back(Action::Disconnect);
            self.connection.link = Link::Waiting { until: now };
            self.clear_connection_state();
            self.tick(now);
        }
        Ok(())
    }
}
