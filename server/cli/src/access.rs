//! `access`, `role` and `token`: grants, roles and tokens. They apply in addition to the ACLs of
//! znodes.
//!
//! A grant is written `PERMISSION:PATH`, or only the permission if it is valid for the whole
//! cluster. Not here: ACLs (`acl.rs`), and the grants of this client itself (`whoami`).

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use quorate_client::admin::{Admin, Holder, grant_text, identity_text};
use quorate_common::{access::LOOPBACK_WARNING, tls::date};
use quorate_model::access::{Grant, Permission};
use serde_json::json;

use crate::{
    Globals,
    connect::credentials,
    context, duration,
    exit::{Exit, Outcome},
    issuers,
    output::id,
};

/// Commands of `access`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Show all grants, or those of one identity or role.
    ///
    /// Example: quorate access ls
    Ls {
        /// Show only this identity or role, such as x509:CN=billing, token:phone or role:operator.
        identity: Option<String>,
    },
    /// Allow an identity or a role to do something, at a path and below it.
    ///
    /// The permissions read, write and call are for a path; members, backup, sessions, recipes,
    /// access and admin are for the whole cluster. The permissions lock, semaphore, election,
    /// barrier, queue, counter, group, assignment and break are for a name such as mails, or for
    /// its beginning, such as 'billing-*'; namespace is for everything in an isolated namespace.
    ///
    /// For the users of an app, settings is for APP or APP/USER, and evaluate for the path of a
    /// flag set. In a grant to a JWT's users, a segment {subject} stands for the user.
    ///
    /// Example: quorate access grant x509:CN=billing write /billing
    Grant(GrantArgs),
    /// Remove a grant.
    ///
    /// Example: quorate access revoke x509:CN=billing write /billing
    Revoke(GrantArgs),
    /// Check whether an identity has a permission. Exit code 5 if not.
    ///
    /// Example: quorate access test x509:CN=billing write /orders
    Test(GrantArgs),
    /// Accept the JWTs of an identity provider.
    #[command(subcommand)]
    Issuer(issuers::Commands),
    /// Set whether reading, writing and calling recipes need a grant: granted (they do) or open
    /// (they don't).
    ///
    /// Example: quorate access mode granted
    Mode {
        /// The mode: open or granted.
        mode: Mode,
    },
}

/// One grant of one identity or role.
#[derive(Clone, Debug, clap::Args)]
pub struct GrantArgs {
    /// The identity or role: x509:SUBJECT, token:NAME, ip:ADDRESS, digest:USER:HASH, world:anyone,
    /// etcd:USER, jwt:ISSUER:SUBJECT, jwt:ISSUER:* or role:NAME.
    identity: String,
    /// The permission, such as read, write, call, lock, queue, break, namespace or admin.
    permission: Permission,
    /// The path, for read, write and call; the name, for a permission by name; the prefix, for
    /// read-keys and write-keys, which are for all keys without one.
    #[arg(
        default_value = "/",
        default_value_ifs = [("permission", "read-keys", "*"), ("permission", "write-keys", "*")]
    )]
    path: String,
}

/// Whether clients need grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Every client may read, write and call, as far as ACLs allow.
    Open,
    /// Only clients with a grant may.
    Granted,
}

/// Commands of `role`.
#[derive(Clone, Debug, Subcommand)]
pub enum RoleCommands {
    /// Show the roles, their grants, and the identities that have them.
    ///
    /// Example: quorate role ls
    Ls,
    /// Create a role.
    ///
    /// Example: quorate role create operator members backup sessions
    Create {
        /// Name of the role.
        name: String,
        /// The grants: permissions, with a path where they need one, such as read:/config.
        #[arg(required = true)]
        grants: Vec<Grant>,
    },
    /// Remove a role. The identities that have it lose its grants.
    ///
    /// Example: quorate role rm operator
    Rm {
        /// Name of the role.
        name: String,
    },
    /// Give a role to an identity.
    ///
    /// Example: quorate role give operator x509:CN=ann
    Give {
        /// Name of the role.
        name: String,
        /// The identity that gets the role.
        identity: String,
    },
    /// Take a role from an identity.
    ///
    /// Example: quorate role take operator x509:CN=ann
    Take {
        /// Name of the role.
        name: String,
        /// The identity that loses the role.
        identity: String,
    },
}

/// Commands of `token`.
#[derive(Clone, Debug, Subcommand)]
pub enum TokenCommands {
    /// Show the tokens, without their secrets.
    ///
    /// Example: quorate token ls
    Ls,
    /// Create a token, and show its secret. The secret can't be shown again.
    ///
    /// Programs read it from QUORATE_TOKEN. Over HTTP, send it as "Authorization: Bearer SECRET".
    ///
    /// Example: quorate token create phone --grant read:/config/app --expires 90d --note "app 4.2"
    Create {
        /// Name of the token. A client with this token has the identity token:NAME.
        name: String,
        /// A permission that the token gives, with a path where it needs one; repeat the flag for
        /// several.
        #[arg(long = "grant", value_name = "PERMISSION:PATH")]
        grants: Vec<Grant>,
        /// How long the token is valid, such as 12h or 90d. By default it never expires.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        expires: Option<Duration>,
        /// What the token is for.
        #[arg(long, default_value = "")]
        note: String,
    },
    /// Revoke a token: it stops working at once, on open connections too.
    ///
    /// Example: quorate token revoke phone
    Revoke {
        /// Name of the token.
        name: String,
    },
}

/// Connects to the cluster's administration API.
///
/// Errors: Usage for invalid endpoints.
pub fn admin(globals: &Globals) -> Outcome<Admin> {
    with_credentials(globals, Admin::new(&context::endpoints(globals)?)?.timeout(globals.timeout()))
}

/// Adds the credentials of this command line.
///
/// Errors: Usage for an invalid credential.
pub fn with_credentials(globals: &Globals, admin: Admin) -> Outcome<Admin> {
    let credentials = credentials(globals)?.into_iter();
    Ok(credentials.fold(admin, |admin, (scheme, secret)| admin.credential(&scheme, &secret)))
}

impl GrantArgs {
    fn grant(&self) -> Outcome<Grant> {
        Grant::new(self.permission, &self.path)
            .map_err(|error| crate::exit::Failure::usage(error.to_string()))
    }
}

fn texts(holder: &Holder) -> Vec<String> {
    holder.grants.iter().map(grant_text).collect()
}

/// Runs an `access` command.
///
/// Errors: Denied if the permission is missing, or if `test` finds no grant; NotFound, Conflict and
/// Usage from the cluster.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let admin = admin(globals)?;
    let output = globals.output();

    match command {
        Commands::Ls { identity } => {
            let all = admin.access().await?;
            let is_listed = |holder: &&Holder| {
                identity
                    .as_ref()
                    .is_none_or(|identity| *identity == identity_text(holder.identity.as_ref()))
            };
            let row = |holder: &Holder| {
                json!({
                    "identity": identity_text(holder.identity.as_ref()),
                    "grants": texts(holder),
                    "roles": holder.roles,
                })
            };

            if !all.grants_required {
                output.remark(
                    "Reading, writing and calling need no grant now; `quorate access mode granted` \
                     changes that.",
                );
            }
            output.show(&all.holders.iter().filter(is_listed).map(row).collect::<Vec<_>>())
        }
        Commands::Grant(args) => {
            let grant = args.grant()?;
            let zxid = admin.grant(&args.identity, std::slice::from_ref(&grant)).await?;
            output.show(&json!({
                "identity": args.identity,
                "granted": grant.to_string(),
                "zxid": id(zxid.0),
            }))
        }
        Commands::Revoke(args) => {
            let grant = args.grant()?;
            let zxid = admin.revoke(&args.identity, std::slice::from_ref(&grant)).await?;
            output.show(&json!({
                "identity": args.identity,
                "revoked": grant.to_string(),
                "zxid": id(zxid.0),
            }))
        }
        Commands::Test(args) => {
            let grant = args.grant()?;
            let result = admin.test_access(Some(&args.identity), &grant).await?;

            if !result.grants_required {
                output.remark(
                    "Note: the mode is open, so it is allowed without a grant until `quorate \
                     access mode granted`.",
                );
            }
            if result.acl_refuses {
                output.remark(&format!(
                    "Note: the ACL of {} refuses it all the same; see `quorate acl get`.",
                    args.path
                ));
            }

            if result.granted {
                return output.show(&json!({"allowed": "yes"}));
            }
            let default = if args.permission.has_key_prefix() { "*" } else { "/" };
            let path = if args.path == default { String::new() } else { format!(" {}", args.path) };
            let next = format!("quorate access grant {} {}{path}", args.identity, args.permission);
            output.show(&json!({"allowed": "no", "allow_with": next}))?;
            std::process::exit(Exit::Denied as i32);
        }
        Commands::Issuer(command) => issuers::run(&admin, output, command).await,
        Commands::Mode { mode } => {
            let required = mode == Mode::Granted;
            let zxid = admin.require_grants(required).await?;
            if required && admin.access().await?.holders.is_empty() {
                output.remark(
                    "No identity has a grant yet: every client is refused until `quorate access \
                     grant`.",
                );
            }

            // The mode is set, whether or not the node answers this.
            if required
                && admin
                    .status()
                    .await
                    .is_ok_and(|status| status.warnings.iter().any(|text| text == LOOPBACK_WARNING))
            {
                output.remark(&format!("Warning: {LOOPBACK_WARNING}."));
            }

            let name = if required { "granted" } else { "open" };
            output.show(&json!({"mode": name, "zxid": id(zxid.0)}))
        }
    }
}

/// Runs a `role` command.
///
/// Errors: as [`run`].
pub async fn run_role(globals: &Globals, command: RoleCommands) -> Outcome {
    let admin = admin(globals)?;
    let output = globals.output();
    match command {
        RoleCommands::Ls => {
            let all = admin.access().await?;
            let role = |holder: &Holder| {
                Some(
                    holder
                        .identity
                        .as_ref()
                        .filter(|identity| identity.scheme == "role")?
                        .id
                        .clone(),
                )
            };

            let rows = all.holders.iter().filter_map(|holder| {
                let name = role(holder)?;
                let having = all.holders.iter().filter(|other| other.roles.contains(&name));
                let having: Vec<String> =
                    having.map(|other| identity_text(other.identity.as_ref())).collect();
                Some(json!({"role": name, "grants": texts(holder), "given_to": having}))
            });
            output.show(&rows.collect::<Vec<_>>())
        }
        RoleCommands::Create { name, grants } => {
            let zxid = admin.create_role(&name, &grants).await?;
            output.show(&json!({"role": name, "zxid": id(zxid.0)}))
        }
        RoleCommands::Rm { name } => {
            let zxid = admin.remove_role(&name).await?;
            output.show(&json!({"removed": name, "zxid": id(zxid.0)}))
        }
        RoleCommands::Give { name, identity } => {
            let zxid = admin.give_role(&name, &identity).await?;
            output.show(&json!({"role": name, "given_to": identity, "zxid": id(zxid.0)}))
        }
        RoleCommands::Take { name, identity } => {
            let zxid = admin.take_role(&name, &identity).await?;
            output.show(&json!({"role": name, "taken_from": identity, "zxid": id(zxid.0)}))
        }
    }
}

/// Returns when a token expires, as text for people.
fn until(expires_ms: u64) -> String {
    if expires_ms == 0 {
        "never".into()
    } else {
        date(i64::try_from(expires_ms / 1_000).unwrap_or(i64::MAX))
    }
}

/// Runs a `token` command.
///
/// Errors: as [`run`].
pub async fn run_token(globals: &Globals, command: TokenCommands) -> Outcome {
    let admin = admin(globals)?;
    let output = globals.output();

    match command {
        TokenCommands::Ls => {
            let all = admin.access().await?;
            let row = |token: &quorate_client::admin::Token| {
                let grants: Vec<String> = token.grants.iter().map(grant_text).collect();
                json!({
                    "token": token.name,
                    "grants": grants,
                    "expires": until(token.expires_ms),
                    "note": token.note,
                })
            };
            output.show(&all.tokens.iter().map(row).collect::<Vec<_>>())
        }
        TokenCommands::Create { name, grants, expires, note } => {
            let token = admin.create_token(&name, &grants, expires, &note).await?;
            output.remark(
                "The secret can't be shown again. Give it to the program as QUORATE_TOKEN.",
            );
            output.show(
                &json!({"token": name, "secret": token.secret, "expires": until(token.expires_ms)}),
            )
        }
        TokenCommands::Revoke { name } => {
            let zxid = admin.revoke_token(&name).await?;
            output.show(&json!({"revoked": name, "zxid": id(zxid.0)}))
        }
    }
}
