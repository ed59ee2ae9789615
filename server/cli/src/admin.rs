//! [`Admin`]: calls of the `Cluster` service, which any node of the cluster answers.
//!
//! Connects to the first endpoint that can be reached, in the given order. If none can be reached,
//! the error names all of them. Errors keep the code that the server returned, so that exit codes
//! are the same as for data. Not here: retries. The administrator decides whether to repeat a call.

use std::{sync::Arc, time::Duration};

use quorate_client::{
    hosts::{self, Target},
    tls,
    transport::{Connect, Node, Tcp, dial_within},
};
use quorate_model::Code;
use quorate_proto::v1::cluster_client::ClusterClient;
use tonic::Status;

use crate::{
    Globals,
    connect::{self, credentials},
    context,
    exit::{Exit, Failure, Outcome},
};

/// The connected service.
pub type Admin = ClusterClient<Node>;

/// Time limit for one host to accept a connection, so that a failed one doesn't use up the whole
/// timeout.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

/// Connects to the first endpoint that answers.
///
/// Errors: Unreachable, naming all endpoints that were tried; Usage for invalid endpoints or
/// certificates.
pub async fn connect(globals: &Globals) -> Outcome<Admin> {
    connect_within(globals, globals.timeout()).await
}

/// Like [`connect()`], with another time limit for each call.
///
/// Errors: as [`connect()`].
pub async fn connect_within(globals: &Globals, limit: Duration) -> Outcome<Admin> {
    let Target { hosts, tls, .. } = context::target(globals)?;
    let connector = tls::connector(tls, Arc::new(Tcp))?;
    let credentials = credentials(globals)?;

    let mut tried = Vec::new();
    for host in hosts {
        match connect_as(&connector, &host, &credentials, limit).await {
            Err(failure) if failure.exit == Exit::Unreachable => tried.push(failure.text),
            connected => return connected,
        }
    }

    let tried = tried.join("; ");
    let hint = connect::dev_hint(&context::endpoints(globals)?, &tried);
    Err(Failure::new(Exit::Unreachable, format!("no node can be reached: {tried}{hint}")))
}

/// Connects to one node with credentials, each a scheme and a secret.
///
/// Errors: Unreachable; Usage for a token that would be sent unencrypted to another machine.
pub async fn connect_as(
    connector: &Arc<dyn Connect>,
    host: &str,
    credentials: &[(String, String)],
    limit: Duration,
) -> Outcome<Admin> {
    let node = node(connector, host, limit).await?;
    let authenticated =
        credentials.iter().fold(node, |node, (scheme, secret)| node.credential(scheme, secret));
    if authenticated.withholds_token() {
        return Err(Failure::usage(format!("{host}: {}", hosts::UNSAFE_TOKEN)));
    }
    Ok(ClusterClient::new(authenticated))
}

/// Connects without TLS, for nodes on this machine that were started without it.
pub fn plain() -> Arc<dyn Connect> {
    Arc::new(Tcp)
}

/// Connects to one node.
///
/// Errors: Unreachable.
pub async fn connect_to(
    connector: &Arc<dyn Connect>,
    host: &str,
    timeout: Duration,
) -> Outcome<Admin> {
    node(connector, host, timeout).await.map(ClusterClient::new)
}

pub(crate) async fn node(
    connector: &Arc<dyn Connect>,
    host: &str,
    timeout: Duration,
) -> Outcome<Node> {
    let dialling = dial_within(connector.clone(), host.to_owned(), Some(timeout), CONNECT_DEADLINE);
    match tokio::time::timeout(timeout, dialling).await {
        Ok(Ok(node)) => Ok(node),
        Ok(Err(why)) => Err(Failure::new(Exit::Unreachable, format!("{host}: {why}"))),
        Err(_) => Err(Failure::new(Exit::Unreachable, format!("{host}: no connection in time"))),
    }
}

/// Converts an error of the server. The exit code follows from the code in its message,
/// `Name (number): detail`.
pub fn refused(status: Status) -> Failure {
    let text = match status.message() {
        // The message of the transport library says neither what happened nor what to do.
        "Timeout expired" => {
            "no answer in time; it may still happen: look at the cluster, or allow more with \
             --timeout"
        }
        text => text,
    };

    // For a closed connection the reason is in the sources of the error.
    if let Some(source) = std::error::Error::source(&status) {
        return Failure::new(Exit::Unreachable, root_cause(source));
    }

    let named = text.split_once(" (").and_then(|(_, rest)| rest.split_once("): "));
    if let Some((number, detail)) = named
        && let Some(code) = number.parse().ok().and_then(Code::from_number)
    {
        return Failure::coded(code, if detail.is_empty() { code.text() } else { detail });
    }

    // Without a code of Quorate in the message, gRPC's code decides.
    let exit = match status.code() {
        tonic::Code::Unavailable | tonic::Code::DeadlineExceeded | tonic::Code::Cancelled => {
            Exit::Unreachable
        }
        tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => Exit::Denied,
        tonic::Code::NotFound => Exit::NotFound,
        tonic::Code::InvalidArgument => Exit::Usage,
        tonic::Code::Aborted | tonic::Code::AlreadyExists => Exit::Conflict,
        _ => Exit::Failed,
    };
    Failure::new(
        exit,
        if text.is_empty() { format!("refused: {}", status.code()) } else { text.to_owned() },
    )
}

fn root_cause(error: &dyn std::error::Error) -> String {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    deepest.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_keep_the_servers_code() {
        let failure =
            refused(Status::unavailable("NoLeader (-1004): no quorum: node 2 and 3 do not answer"));
        assert_eq!(
            (failure.exit, failure.text.as_str()),
            (Exit::Unreachable, "no quorum: node 2 and 3 do not answer")
        );
        let failure =
            refused(Status::failed_precondition("ReconfigInProgress (-14): wait (a bit): please"));
        assert_eq!((failure.exit, failure.text.as_str()), (Exit::Conflict, "wait (a bit): please"));
        assert_eq!(refused(Status::not_found("gone")).exit, Exit::NotFound);
    }
}
