//! `recipe keygen` and `recipe sign`: create keys, and sign components.
//!
//! Not here: the keys that a cluster trusts, which are in the configuration of its nodes
//! (`recipes.trusted_keys`).

use std::{
    fs::{self, OpenOptions},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use quorate_cli::{
    Globals,
    exit::{Exit, Failure, Outcome},
};
use quorate_node::recipes::signature::{self, Signature};
use serde_json::json;

use super::author;

/// Commands for keys and signatures.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Create a key for signing components. Writes the private key to a file, and prints the public
    /// one.
    ///
    /// Example: quorate recipe keygen team.key
    Keygen {
        /// File for the private key.
        file: PathBuf,
    },
    /// Check and sign a component. The signature is written to FILE.sig, where `recipe install`
    /// finds it.
    ///
    /// Example: quorate recipe sign my-recipe.wasm --key team.key
    Sign {
        /// File with the component.
        file: PathBuf,
        /// File with the private key.
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
    },
}

/// Runs a command for keys and signatures.
///
/// Errors: Usage for an invalid component or key; Conflict if the key file exists already; Failed
/// for errors of the file system, or a component that a node would refuse.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Keygen { file } => {
            let (pem, public) = signature::generate().map_err(Failure::failed)?;
            let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&file);
            let mut out = opened.map_err(|error| match error.kind() {
                std::io::ErrorKind::AlreadyExists => Failure::new(
                    Exit::Conflict,
                    format!(
                        "{} is there already, and is not overwritten; name another file",
                        file.display()
                    ),
                ),
                _ => Failure::failed(format!("{}: {error}", file.display())),
            })?;
            out.write_all(pem.as_bytes()).and_then(|()| out.sync_all())?;

            output.show(&json!({
                "private_key": file.display().to_string(),
                "public_key": public.to_string(),
            }))?;
            output.remark(&format!(
                "Keep {} secret. A node that has the public key in recipes.trusted_keys accepts \
                 only components that are signed with one of these keys.",
                file.display()
            ));
            Ok(())
        }
        Commands::Sign { file, key } => {
            let admitted = author::admit(&author::read(&file)?)?;
            let named = |why: String| Failure::usage(format!("{}: {why}", key.display()));
            let pem = fs::read_to_string(&key).map_err(|error| named(error.to_string()))?;
            let signature = signature::sign(&pem, &admitted).map_err(named)?;

            let beside = beside(&file);
            fs::write(&beside, signature.to_text())
                .map_err(|error| Failure::failed(format!("{}: {error}", beside.display())))?;
            output.show(&json!({
                "signature": beside.display().to_string(),
                "name": admitted.descriptor.name,
                "version": admitted.descriptor.version,
                "public_key": signature.key.to_string(),
            }))
        }
    }
}

/// Returns the default path of a component's signature.
fn beside(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".sig");
    name.into()
}

/// Returns the signature to send with a component: from the given file, or from the default path.
/// It is empty if there is none.
///
/// Errors: Usage for an invalid file, or a given file that doesn't exist.
pub(super) fn signature_of(component: &Path, named: Option<&Path>) -> Outcome<Vec<u8>> {
    let file = named.map_or_else(|| beside(component), Path::to_owned);
    let wrong = |why: String| Failure::usage(format!("{}: {why}", file.display()));
    match fs::read_to_string(&file) {
        Ok(text) => Ok(Signature::from_text(&text).map_err(wrong)?.encode()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && named.is_none() => {
            Ok(Vec::new())
        }
        Err(error) => Err(wrong(error.to_string())),
    }
}
