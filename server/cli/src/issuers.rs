//! `access issuer`: the identity providers whose JWTs the cluster accepts.
//!
//! Not here: what their users may do (`access.rs`).

use std::path::PathBuf;

use clap::Subcommand;
use quorate_client::{
    admin::{Admin, Issuer},
    text_file,
};
use serde_json::{Value, json};

use crate::{
    exit::{Failure, Outcome},
    output::{Output, id},
};

/// Commands of `access issuer`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Show the issuers.
    ///
    /// Example: quorate access issuer ls
    Ls,
    /// Accept the JWTs of an issuer, or replace its keys. Its users are jwt:NAME:SUBJECT.
    ///
    /// Example: quorate access issuer add shop --key public.pem --issuer https://login.example
    /// --audience quorate
    #[allow(rustdoc::bare_urls, reason = "the comment is the help of a command")]
    Add {
        /// A name for the issuer, which grants use.
        name: String,
        /// A file with its public keys: PEM or JWKS.
        #[arg(long, value_name = "FILE", required_unless_present = "jwks")]
        key: Option<PathBuf>,
        /// The URL of its keys. The nodes fetch them every minute.
        #[arg(long, value_name = "URL", conflicts_with = "key")]
        jwks: Option<String>,
        /// The CA of that URL (PEM file), if browsers don't trust it.
        #[arg(long, value_name = "FILE", requires = "jwks")]
        ca: Option<PathBuf>,
        /// The claim `iss` of its tokens.
        #[arg(long)]
        issuer: String,
        /// The claim `aud` of its tokens.
        #[arg(long)]
        audience: String,
        /// A claim that replaces the field of this name in the context of flags; `sub` replaces
        /// targetingKey. Repeat the flag for several.
        #[arg(long = "claim", value_name = "NAME")]
        claims: Vec<String>,
    },
    /// Remove an issuer with the grants of its users. Its tokens stop working at once.
    ///
    /// Example: quorate access issuer rm shop
    Rm {
        /// Name of the issuer.
        name: String,
    },
}

fn read(file: Option<PathBuf>) -> Outcome<String> {
    let Some(file) = file else { return Ok(String::new()) };
    let text = text_file::read(&file);
    let text = text.map_err(|error| Failure::usage(format!("{}: {error}", file.display())))?;
    if text.contains("PRIVATE KEY") {
        let why = "it has a private key; `openssl pkey -pubout` writes the public one";
        return Err(Failure::usage(format!("{}: {why}", file.display())));
    }
    Ok(text)
}

pub(crate) async fn run(admin: &Admin, output: Output, command: Commands) -> Outcome {
    match command {
        Commands::Ls => {
            let row = |issuer: &Issuer| {
                let keys: Value = serde_json::from_str(&issuer.keys).unwrap_or_default();
                json!({
                    "name": issuer.name,
                    "issuer": issuer.issuer,
                    "audience": issuer.audience,
                    "keys": keys["keys"].as_array().map_or(0, Vec::len),
                    "jwks": issuer.url,
                    "claims": issuer.claims,
                })
            };
            output.show(&admin.access().await?.issuers.iter().map(row).collect::<Vec<_>>())
        }
        Commands::Add { name, key, jwks, ca, issuer, audience, claims } => {
            let keys = read(key)?;
            let url = jwks.unwrap_or_default();
            let issuer =
                Issuer { name: name.clone(), issuer, audience, keys, url, ca: read(ca)?, claims };
            let zxid = admin.add_issuer(issuer).await?;
            output.remark(&format!(
                "Its users need grants, such as: quorate access grant 'jwt:{name}:*' settings \
                 'APP/{{subject}}'"
            ));
            output.show(&json!({"issuer": name, "zxid": id(zxid.0)}))
        }
        Commands::Rm { name } => {
            let zxid = admin.remove_issuer(&name).await?;
            output.show(&json!({"removed": name, "zxid": id(zxid.0)}))
        }
    }
}
