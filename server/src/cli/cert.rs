//! `cert`: creates the certificates that TLS needs, revokes them, and shows what they contain.
//!
//! `ca` creates two CAs in one directory, so that no client can pose as a node: `peer-ca` signs the
//! certificates that nodes use between each other, and `client-ca` those that nodes and clients use
//! between each other. `node` and `client` create certificates that are signed by them. Keys are
//! written with mode 0600. No certificate is ever overwritten: write a renewed one to another
//! directory (`--out`) and move it into place. `revoke` adds certificates to the list of revoked
//! certificates of the CA that signed them.
//!
//! Not here: a running cluster. These commands only read and write files.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::Write,
    net::IpAddr,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use clap::Subcommand;
use quorate_cli::{
    Globals,
    exit::{Exit, Failure, Outcome},
};
use quorate_common::{
    json::hex,
    tls::{self, Authority, Certificate, Issued, MEMBERS_MAX},
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The CA for connections between nodes.
const PEER_CA: &str = "peer-ca";

/// The CA for connections between clients and nodes.
const CLIENT_CA: &str = "client-ca";

/// Every certificate of a node has these names, so that commands on its own machine can use any of
/// them.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Flags of all commands that write certificates.
#[derive(Clone, Debug, clap::Args)]
pub struct Place {
    /// Directory with the CAs.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// Directory for the new files; by default that of the CAs.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// How long the certificate is valid, in days.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

/// Commands of `cert`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Create the two CAs: one for connections between nodes, one for clients.
    ///
    /// Example: quorate cert ca --dir certs
    Ca {
        /// Directory for the new files; it is created if it doesn't exist.
        #[arg(long, value_name = "DIR", default_value = ".")]
        dir: PathBuf,
        /// How long the CAs are valid, in days.
        #[arg(
            long,
            default_value_t = 3_650,
            value_parser = clap::value_parser!(u32).range(1..=36_500)
        )]
        days: u32,
    },
    /// Create the certificates of a node: one for other nodes, which contains its member number,
    /// and one for clients.
    ///
    /// Example: quorate cert node --dir certs --id 1 --host db1
    Node {
        /// Member number of the node, 1 to 1023, a different one for each node. In a new cluster it
        /// becomes the node's id.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..MEMBERS_MAX))]
        id: u64,
        /// Names and addresses of the node, separated by commas. localhost is always included.
        #[arg(long, value_delimiter = ',', required = true)]
        host: Vec<String>,
        /// Directories and validity.
        #[command(flatten)]
        place: Place,
    },
    /// Create the certificate of a client. In ACLs the client is x509:CN=NAME.
    ///
    /// Example: quorate cert client --dir certs --name billing
    Client {
        /// Name of the client.
        #[arg(long)]
        name: String,
        /// Directories and validity.
        #[command(flatten)]
        place: Place,
    },
    /// Revoke certificates. They are added to the list of their CA, which nodes read
    /// (tls.client.crl, tls.peer.crl).
    ///
    /// Example: quorate cert revoke certs/client-billing.crt --dir certs
    Revoke {
        /// PEM files. The first certificate of each file is revoked.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Directory with the CAs and their lists.
        #[arg(long, value_name = "DIR", default_value = ".")]
        dir: PathBuf,
    },
    /// Show the subject, member number, hosts and expiry date of certificates.
    ///
    /// Example: quorate cert show certs/node-1-peer.crt
    Show {
        /// PEM files with certificates.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

/// Runs a `cert` command.
///
/// Errors: Conflict if a file exists already; NotFound if the CA doesn't exist; Usage for values
/// that a certificate can't contain.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::Ca { dir, days } => {
            let made = [(PEER_CA, "quorate peer CA"), (CLIENT_CA, "quorate client CA")].map(
                |(file, name)| {
                    (file.to_owned(), tls::authority(name, validity(days)).map_err(Failure::usage))
                },
            );
            write(globals, &dir, made)?;
            globals.output().remark(&format!(
                "Keep {0}/*.key where no server is: anyone who has them can create members and \
                 clients.\n\
                 Next, for each node: quorate cert node --dir {0} --id 1 --host db1",
                dir.display()
            ));
            Ok(())
        }
        Commands::Node { id, host, place } => {
            let mut hosts: Vec<String> =
                host.iter().map(|host| bare_host(host)).collect::<Outcome<_>>()?;
            hosts.extend(LOCAL_HOSTS.map(String::from));
            hosts.sort();
            hosts.dedup();

            let peers = place.authority(PEER_CA)?;
            let clients = place.authority(CLIENT_CA)?;
            let made = [
                (
                    format!("node-{id}-peer"),
                    peers.peer(id, &hosts, validity(place.days)).map_err(Failure::usage),
                ),
                (
                    format!("node-{id}-client"),
                    clients.server(id, &hosts, validity(place.days)).map_err(Failure::usage),
                ),
            ];

            let out = place.out();
            write(globals, out, made)?;
            globals.output().remark(&format!(
                "Next, copy node-{id}-*.crt, node-{id}-*.key, {PEER_CA}.crt and {CLIENT_CA}.crt \
                 to that node, and into its configuration:\n\n\
                 [tls.peer]\n\
                 cert = \"node-{id}-peer.crt\"\n\
                 key = \"node-{id}-peer.key\"\n\
                 ca = \"{PEER_CA}.crt\"\n\n\
                 [tls.client]\n\
                 cert = \"node-{id}-client.crt\"\n\
                 key = \"node-{id}-client.key\"\n\
                 ca = \"{CLIENT_CA}.crt\"\n"
            ));
            Ok(())
        }
        Commands::Client { name, place } => {
            if name.is_empty() || name.len() > 64 || name.contains(['/', '\0']) {
                return Err(Failure::usage(format!(
                    "--name is {name:?}, expected 1 to 64 bytes without a slash"
                )));
            }

            let made = place
                .authority(CLIENT_CA)?
                .client(&name, validity(place.days))
                .map_err(Failure::usage);
            let file = format!("client-{name}");
            let out = place.out();
            write(globals, out, [(file.clone(), made)])?;
            globals.output().remark(&format!(
                "Next: quorate whoami --endpoints quorates://db1 --tls-ca {}/{CLIENT_CA}.crt \
                 --tls-cert {1}/{file}.crt --tls-key {1}/{file}.key",
                place.dir.display(),
                out.display()
            ));
            Ok(())
        }
        Commands::Revoke { files, dir } => revoke(globals, &files, dir),
        Commands::Show { files } => {
            let mut rows = Vec::new();
            for file in files {
                rows.extend(describe(&file)?);
            }
            globals.output().show(&rows)
        }
    }
}

/// Adds certificates to the lists of the CAs that signed them.
fn revoke(globals: &Globals, files: &[PathBuf], dir: PathBuf) -> Outcome {
    let place = Place { dir, out: None, days: 1 };
    let mut revoked = Vec::new();
    for file in files {
        let der = certificates(file)?.remove(0);
        let certificate = Certificate::read(&der)
            .map_err(|why| Failure::usage(format!("{} {why}", file.display())))?;
        revoked.push((file, der, certificate.issuer));
    }

    let mut rows = Vec::new();
    for (ca, section) in [(CLIENT_CA, "tls.client"), (PEER_CA, "tls.peer")] {
        let signer = certificates(&place.dir.join(format!("{ca}.crt")))?.remove(0);
        let signer = Certificate::read(&signer).map_err(Failure::usage)?.subject;
        let (own, others): (Vec<_>, Vec<_>) =
            revoked.into_iter().partition(|(.., issuer)| *issuer == signer);
        revoked = others;
        if own.is_empty() {
            continue;
        }

        let list = place.dir.join(format!("{ca}.crl"));
        let before = match fs::read_to_string(&list) {
            Ok(text) => Some(text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(Failure::failed(format!("{}: {error}", list.display()))),
        };
        let certificates: Vec<Vec<u8>> = own.iter().map(|(_, der, _)| der.clone()).collect();
        let text = place.authority(ca)?.revoked(before.as_deref(), &certificates);
        let text = text.map_err(|why| Failure::usage(format!("{}: {why}", list.display())))?;

        // Renamed into place, because nodes may read the list at any time.
        let fresh = list.with_extension("crl.new");
        let written = fs::write(&fresh, text).and_then(|()| fs::rename(&fresh, &list));
        written.map_err(|error| Failure::failed(format!("{}: {error}", list.display())))?;
        rows.push(json!({"written": list.display().to_string(), "added": own.len()}));
        globals.output().remark(&format!(
            "Next, copy {} to every node whose configuration has it as {section}.crl; nodes take \
             it without a restart.",
            list.display()
        ));
    }

    if let Some((file, _, issuer)) = revoked.first() {
        let text = format!(
            "{}: signed by {issuer}, which is no CA in {}",
            file.display(),
            place.dir.display()
        );
        return Err(Failure::usage(text));
    }
    globals.output().show(&rows)
}

/// Reads the certificates in a file. There is at least one.
fn certificates(file: &Path) -> Outcome<Vec<Vec<u8>>> {
    let pem = fs::read(file)
        .map_err(|error| Failure::new(Exit::NotFound, format!("{}: {error}", file.display())))?;
    let found = tls::certificates(&pem)
        .map_err(|why| Failure::usage(format!("{} {why}", file.display())))?;
    Ok(found.iter().map(|der| der.to_vec()).collect())
}

impl Place {
    fn out(&self) -> &Path {
        self.out.as_deref().unwrap_or(&self.dir)
    }

    fn authority(&self, name: &str) -> Outcome<Authority> {
        let read = |end: &str| {
            let file = self.dir.join(format!("{name}.{end}"));
            fs::read_to_string(&file).map_err(|error| {
                let text = format!(
                    "{}: {error}; make the CAs with `quorate cert ca`, or say where they are",
                    file.display()
                );
                Failure::new(Exit::NotFound, text)
            })
        };
        let cert = read("crt")?;
        let key = read("key")?;
        Authority::read(&cert, &key).map_err(|why| {
            Failure::usage(format!("the CA in {}: {why}", self.dir.join(name).display()))
        })
    }
}

fn validity(days: u32) -> Duration {
    Duration::from_secs(u64::from(days) * 86_400)
}

/// Returns a host without its port and brackets, as certificates contain it.
fn bare_host(host: &str) -> Outcome<String> {
    let text = host.trim().trim_matches(['[', ']']);
    let name =
        text.chars().all(|c| c.is_ascii_alphanumeric() || "-._*".contains(c)) && !text.is_empty();
    if name || text.parse::<IpAddr>().is_ok() {
        return Ok(text.to_owned());
    }
    Err(Failure::usage(format!("--host is {host:?}, expected a name or an address without a port")))
}

/// Writes all files, or none if one of them exists already.
fn write<const N: usize>(
    globals: &Globals,
    dir: &Path,
    made: [(String, Outcome<Issued>); N],
) -> Outcome {
    let failed = |path: &Path, error: std::io::Error| {
        Failure::failed(format!("{}: {error}", path.display()))
    };
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|error| failed(dir, error))?;

    let mut files = Vec::new();
    for (name, issued) in made {
        let Issued { cert, key } = issued?;
        files.push((dir.join(format!("{name}.crt")), cert, 0o644));
        files.push((dir.join(format!("{name}.key")), key, 0o600));
    }

    if let Some((path, ..)) = files.iter().find(|(path, ..)| path.exists()) {
        let text = format!(
            "{} is there already, and is not overwritten; write elsewhere with --out",
            path.display()
        );
        return Err(Failure::new(Exit::Conflict, text));
    }

    for (path, text, mode) in &files {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(*mode)
            .open(path)
            .map_err(|error| failed(path, error))?;
        file.write_all(text.as_bytes()).map_err(|error| failed(path, error))?;
    }

    let rows: Vec<Value> =
        files.iter().map(|(path, ..)| json!({"written": path.display().to_string()})).collect();
    globals.output().show(&rows)
}

/// Describes the certificates in a file.
fn describe(file: &Path) -> Outcome<Vec<Value>> {
    let found = certificates(file)?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
        as i64;

    found
        .iter()
        .map(|der| {
            let certificate = Certificate::read(der)
                .map_err(|why| Failure::usage(format!("{} {why}", file.display())))?;
            let kind = if certificate.authority { "CA" } else { "certificate" };
            Ok(json!({
                "file": file.display().to_string(),
                "kind": kind,
                "subject": certificate.subject,
                "issuer": certificate.issuer,
                "members": certificate.members,
                "hosts": certificate.hosts,
                "valid_from": tls::date(certificate.not_before),
                "valid_until": tls::date(certificate.not_after),
                "days_left": certificate.days_left(now),
                "sha256": hex(&Sha256::digest(der)),
            }))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_addresses() {
        assert_eq!(bare_host("[::1]").expect("an address"), "::1");
        assert_eq!(bare_host("*.db.example").expect("a pattern"), "*.db.example");
        for wrong in ["", "db1:2281", "a b", "ü"] {
            assert_eq!(bare_host(wrong).expect_err(wrong).exit, Exit::Usage);
        }
    }
}
