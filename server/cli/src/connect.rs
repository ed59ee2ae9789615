//! Creates the client of a command, and converts the client's errors to exit codes.
//!
//! Commands that only read or watch use no session. Commands that write open one, and close it when
//! they are done. Not here: retries beyond those of the client.

use std::time::Duration;

use quorate_client::{Builder, Client, Error, environment, hosts};
use quorate_common::{config::is_loopback, printable};
use quorate_model::Code;

use crate::{
    Globals, context,
    exit::{Exit, Failure, Outcome},
    import,
};

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        // Refusals by an ACL have no details, unlike those for a missing access grant.
        let by_acl = error.code() == Code::NoAuth && !error.detail().contains("access grant");
        if by_acl && import::is_recipe_znode(error.about()) {
            return Self::new(Exit::Denied, format!("{}: {}", error.about(), import::RECIPES_ONLY));
        }
        let hint = if error.code() == Code::ConnectionLoss {
            dev_hint(error.about(), error.detail())
        } else {
            ""
        };
        // A recipe's error can repeat text of other clients.
        Self::coded(error.code(), format!("{}{hint}", printable::line(&error.to_string())))
    }
}

/// Suggests `quorate dev` if the connection to this machine was refused; empty for other errors.
pub(super) fn dev_hint(endpoints: &str, why: &str) -> &'static str {
    let hosts = endpoints.rsplit("://").next().unwrap_or_default();
    if why.contains("refused") && hosts.split(',').all(is_loopback) {
        "; `quorate dev` starts a cluster on this machine"
    } else {
        ""
    }
}

/// How long a user waits without a message.
const NOTICE_AFTER: Duration = Duration::from_secs(1);

/// A client with a session, for writes.
///
/// Errors: Unreachable, Denied, Usage for bad endpoints.
pub async fn writer(globals: &Globals) -> Outcome<Client> {
    open(globals, builder(globals, globals.timeout())?).await
}

/// Connects, and shows a message if that takes longer than a second.
///
/// Errors: as [`writer`].
pub async fn open(globals: &Globals, builder: Builder) -> Outcome<Client> {
    let endpoints = context::endpoints(globals)?;
    let limit = globals.timeout();
    let notice = || {
        format!("No answer yet from {}; trying for {limit:?}.", hosts::without_token(&endpoints))
    };
    Ok(with_notice(globals, notice, builder.connect(&endpoints)).await?)
}

/// Runs `work`, and shows `notice` if it takes longer than a second.
pub async fn with_notice<T>(
    globals: &Globals,
    notice: impl FnOnce() -> String,
    work: impl Future<Output = T>,
) -> T {
    tokio::pin!(work);
    if let Ok(done) = tokio::time::timeout(NOTICE_AFTER, &mut work).await {
        return done;
    }
    globals.output().remark(&notice());
    work.await
}

/// A client without a session, for reads and watches.
///
/// Errors: as [`writer`].
pub async fn reader(globals: &Globals) -> Outcome<Client> {
    open(globals, builder(globals, globals.timeout())?.sessionless()).await
}

/// Returns a client that isn't connected yet, with the TLS files of the endpoints and the
/// credentials of [`credentials`].
///
/// Errors: Usage for invalid endpoints, and for a credential without a scheme.
pub fn builder(globals: &Globals, timeout: Duration) -> Outcome<Builder> {
    // A command whose session is lost exits with an error, and its supervisor decides what follows.
    let mut builder = Client::builder().never_reopen().operation_timeout(timeout);
    if let Some(tls) = context::target(globals)?.tls {
        builder = builder.tls(tls);
    }
    let credentials = credentials(globals)?.into_iter();
    Ok(credentials.fold(builder, |builder, (scheme, secret)| builder.credential(&scheme, secret)))
}

/// Returns the credentials of `--auth`, `QUORATE_AUTH`, `QUORATE_TOKEN` and the endpoints, each as
/// scheme and secret.
///
/// Errors: Usage for a credential without a scheme.
pub fn credentials(globals: &Globals) -> Outcome<Vec<(String, String)>> {
    let from_flags = globals.auth.iter().map(|text| environment::credential(text));
    let endpoints = context::endpoints(globals)?;
    let from_file = hosts::TokenFile::of(&endpoints).map(|file| file.read());
    let token = from_file.or(hosts::token_of(&endpoints).map(|token| Ok(token.to_owned())));
    let token = token.map(|token| Ok((hosts::TOKEN.to_owned(), token?)));
    let read: Result<Vec<_>, Error> =
        from_flags.chain(environment::credentials()?.into_iter().map(Ok)).chain(token).collect();
    // The message doesn't repeat the text, because it is a secret.
    read.map_err(|error| Failure::usage(error.detail()))
}
