//! `session`: shows the sessions of clients, and closes them.

use clap::Subcommand;
use quorate_common::json::session;
use quorate_proto::v1;
use serde_json::json;

use crate::{
    Globals, admin,
    exit::{Exit, Failure, Outcome},
    output::id,
};

/// Number of sessions in a page.
const PAGE: u32 = 1_000;

/// Commands of `session`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// List the sessions, in order of their ids.
    ///
    /// Example: quorate session ls -o json
    Ls,
    /// Show one session.
    ///
    /// Example: quorate session show 1042
    Show {
        /// Id of the session.
        id: u64,
    },
    /// Close a session. Its ephemeral znodes are deleted, and its client is notified that it has
    /// expired.
    ///
    /// Example: quorate session close 1042
    Close {
        /// Id of the session.
        id: u64,
    },
}

/// Runs a `session` command.
///
/// Errors: NotFound for an unknown session; those of the cluster.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let mut admin = admin::connect(globals).await?;

    match command {
        Commands::Ls => {
            let mut rows = Vec::new();
            let mut after = 0;
            loop {
                let request = v1::ListSessionsRequest { after, limit: PAGE };
                let page = admin.list_sessions(request).await.map_err(admin::refused)?.into_inner();
                rows.extend(page.sessions.iter().map(session));
                match page.sessions.last() {
                    Some(last) if page.more => after = last.id,
                    _ => break,
                }
            }
            globals.output().show(&rows)
        }
        Commands::Show { id } => {
            let request = v1::ListSessionsRequest { after: id.saturating_sub(1), limit: 1 };
            let page = admin.list_sessions(request).await.map_err(admin::refused)?.into_inner();
            match page.sessions.iter().find(|session| session.id == id) {
                Some(found) => globals.output().show(&session(found)),
                None => Err(Failure::new(
                    Exit::NotFound,
                    format!("session {id}: no such session; it may have ended"),
                )),
            }
        }
        Commands::Close { id: closed } => {
            let reply = admin
                .close_session(v1::CloseSessionRequest { session: closed })
                .await
                .map_err(admin::refused)?;
            globals
                .output()
                .show(&json!({"session": id(closed), "zxid": id(reply.into_inner().zxid)}))
        }
    }
}
