//! `acl`: shows and sets the ACL of a znode, like zkCli's getAcl and setAcl.

use clap::Subcommand;
use quorate_model::{Acl, Identity, Permissions};

use crate::{
    Globals, connect,
    exit::{Failure, Outcome},
    output,
};

/// Commands of `acl`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Show a znode's ACL.
    ///
    /// Example: quorate acl get /app
    Get {
        /// Path of the znode.
        path: String,
    },
    /// Replace a znode's ACL.
    ///
    /// Example: quorate acl set /app world:anyone:r,auth::cdrwa --auth digest:ann:secret
    Set {
        /// Path of the znode.
        path: String,
        /// The entries as scheme:id:cdrwa, separated by commas. Schemes are world, auth, digest, ip
        /// and x509.
        acl: String,
        /// Fail unless this is the version of the ACL (aversion).
        #[arg(long, short = 'v', default_value_t = -1, allow_negative_numbers = true)]
        version: i32,
    },
}

/// Runs an `acl` command.
///
/// Errors: NotFound, Denied, Conflict; Usage for an invalid ACL.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Get { path } => {
            let (acl, _) = connect::reader(globals).await?.get_acl(path).await?;
            output.show(&output::acl(&acl))
        }
        Commands::Set { path, acl, version } => {
            let acl = parse(&acl)?;
            let client = connect::writer(globals).await?;
            let set = client.set_acl(path, acl).version(version).await;
            client.close().await;
            let stat = set?;
            if output.is_json() { output.show(&output::stat(&stat)) } else { Ok(()) }
        }
    }
}

/// Parses `scheme:id:perms` entries that are separated by commas. An id may contain colons, as in
/// digests, and commas, as in subjects of certificates: a piece between two commas that isn't a
/// complete entry continues with the next piece.
///
/// Errors: Usage, naming the entry.
pub fn parse(text: &str) -> Outcome<Vec<Acl>> {
    let entry = |text: &str| {
        let (scheme, rest) = text.split_once(':')?;
        let (id, permissions) = rest.rsplit_once(':')?;
        let permissions = Permissions::parse(permissions)?;
        (!scheme.is_empty()).then(|| Acl { permissions, identity: Identity::new(scheme, id) })
    };

    let mut acl: Vec<Acl> = Vec::new();
    let mut begun = String::new();
    for part in text.split(',') {
        begun += part;
        match entry(&begun) {
            Some(entry) => {
                acl.push(entry);
                begun.clear();
            }
            None => begun.push(','),
        }
    }

    // Text that is left over is an incomplete entry.
    match begun.strip_suffix(',') {
        None => match acl
            .iter()
            .find(|entry| entry.identity.scheme == "digest" && !has_hash(&entry.identity.id))
        {
            // No client could ever have this identity, not even with the right password.
            Some(entry) => {
                let user = entry.identity.id.split(':').next().unwrap_or_default();
                Err(Failure::usage(format!(
                    "digest:{user}:... has no hash: an ACL names the base64 of a SHA-1, which \
                     `quorate whoami --auth digest:{user}:PASSWORD` shows; or use auth:: with \
                     --auth"
                )))
            }
            None => Ok(acl),
        },
        Some(rest) => Err(Failure::usage(format!(
            "{rest:?} is no ACL entry; expected scheme:id:cdrwa, for example world:anyone:r"
        ))),
    }
}

/// Whether the id of a digest consists of a user and a hash, as `whoami` shows it.
fn has_hash(id: &str) -> bool {
    id.split_once(':')
        .is_some_and(|(user, hash)| !user.is_empty() && hash.len() == 28 && hash.ends_with('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_are_read_as_zkcli_writes_them() {
        for text in [
            "world:anyone:cdrwa",
            "digest:ann:3y6HFOnxQ2LX0zWp4pLcjGrCf+w=:rw",
            "auth::cdrwa",
            "ip:10.0.0.0/8:r",
        ] {
            let acl = parse(text).expect(text);
            let again: Vec<String> = acl.iter().map(ToString::to_string).collect();
            assert_eq!(parse(&again.join(",")).expect("printed"), acl);
        }
        assert_eq!(parse("world:anyone:r,auth::w").expect("two").len(), 2);

        let named = parse("x509:CN=app,OU=a:b,O=c:rw,auth::r").expect("two");
        assert_eq!((named.len(), named[0].identity.id.as_str()), (2, "CN=app,OU=a:b,O=c"));
        assert!(parse("world:anyone:r,x").is_err());
        let refused = parse("world:anyone:r,digest:ann:secret:cdrwa").expect_err("a password");
        assert!(refused.text.contains("whoami") && !refused.text.contains("secret"), "{refused}");
        for wrong in ["", "world", "world:anyone", "world:anyone:x", ":a:r"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
