//! The commands of `flags` with their arguments and help texts.
//!
//! Not here: what they do (`flags.rs`).

use clap::{Args, Subcommand};
use quorate_common::flags::{KEPT_DEFAULT, MESSAGE_MAX_BYTES};
use quorate_flags::{SET_NAME_RULE, is_set_name};

/// Commands of `flags`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Check a file with flag definitions. This needs no server.
    ///
    /// Exit code 2: it is invalid.
    ///
    /// Example: quorate flags check app.json
    Check {
        /// The file with the definitions, in JSON or YAML; - reads standard input.
        file: String,
    },
    /// Publish a file as the new version of a flag set.
    ///
    /// An invalid file is refused. Devices receive either the old version or the new one.
    ///
    /// Example: quorate flags set app app.json --message "checkout for 10%"
    Set(Set),
    /// Print a flag set, or an older version of it.
    ///
    /// Example: quorate flags get app
    Get {
        /// The flag set.
        #[arg(value_parser = set_name)]
        set: String,
        /// The version; by default the current one.
        version: Option<u32>,
    },
    /// Show who changed a flag set, when and why; the latest version is first.
    ///
    /// Example: quorate flags log app
    Log {
        /// The flag set.
        #[arg(value_parser = set_name)]
        set: String,
    },
    /// Show which flags differ between two versions, or between a version and a file.
    ///
    /// Example: quorate flags diff app 3 4
    ///
    /// Example: quorate flags diff app app.json
    Diff {
        /// The flag set.
        #[arg(value_parser = set_name)]
        set: String,
        /// The older version, which is compared with the current one; or a file, with which the
        /// current one is compared.
        from: String,
        /// The newer version, or a file.
        to: Option<String>,
    },
    /// Publish an older version again, as a new version.
    ///
    /// Example: quorate flags rollback app 3
    Rollback {
        /// The flag set.
        #[arg(value_parser = set_name)]
        set: String,
        /// The version to publish again.
        version: u32,
        /// Message and number of kept versions.
        #[command(flatten)]
        entry: Entry,
    },
    /// Show the value of a flag for a user or a device, and the rule that decided.
    ///
    /// For this command, --context contains the attributes of the user. To use a named cluster, see
    /// `quorate context use`.
    ///
    /// Example: quorate flags eval app checkout --context '{"targetingKey":"ann","plan":"pro"}'
    ///
    /// Example: quorate flags eval --file app.json checkout
    Eval(Eval),
    /// List the flag sets.
    ///
    /// Example: quorate flags ls
    Ls,
    /// Store, print or remove the JSON Schema of a flag set. `set` and `rollback` refuse what
    /// doesn't match it.
    ///
    /// The schema describes the whole document: {"properties":{"flags":{...}}}.
    ///
    /// Example: quorate flags schema app schema.json
    Schema {
        /// The flag set.
        #[arg(value_parser = set_name)]
        set: String,
        /// The file with the schema; - reads standard input. Without a file the stored schema is
        /// printed.
        file: Option<String>,
        /// Remove the schema.
        #[arg(long, conflicts_with = "file")]
        remove: bool,
    },
}

/// Arguments of `flags set`.
#[derive(Clone, Debug, Args)]
pub struct Set {
    /// The flag set: letters, digits, -, _ and . ; it is created if it doesn't exist.
    #[arg(value_parser = set_name)]
    pub(super) set: String,
    /// The file with the definitions, in JSON or YAML; - reads standard input.
    pub(super) file: String,
    /// Publish only if this is the current version, so that no later change is overwritten.
    #[arg(long, short = 'v', value_name = "VERSION")]
    pub(super) version: Option<u32>,
    /// Message and number of kept versions.
    #[command(flatten)]
    pub(super) entry: Entry,
}

/// What the history records about a change.
#[derive(Clone, Debug, Args)]
pub struct Entry {
    /// Why the flags change; shown by `quorate flags log`.
    #[arg(long, short, value_parser = message, default_value = "", hide_default_value = true)]
    pub(super) message: String,
    /// How many versions to keep; older ones are removed.
    #[arg(
        long,
        value_name = "N",
        default_value_t = KEPT_DEFAULT,
        value_parser = clap::value_parser!(u32).range(1..=1_000)
    )]
    pub(super) keep: u32,
}

/// Arguments of `flags eval`.
#[derive(Clone, Debug, Args)]
#[command(
    override_usage = "quorate flags eval [OPTIONS] SET FLAG\n       quorate flags eval [OPTIONS] \
                      --file FILE FLAG"
)]
pub struct Eval {
    /// The flag set and the flag; with --file only the flag.
    #[arg(required = true, num_args = 1..=2, value_name = "SET FLAG")]
    pub(super) names: Vec<String>,
    /// Attributes of the user or the device for the rules, as JSON.
    // It replaces the global flag of this name, and needs the same id for that.
    #[arg(long, value_name = "JSON")]
    pub(super) context: Option<String>,
    /// Evaluate a file instead of a flag set, without a server; - reads standard input.
    #[arg(long, short, value_name = "FILE")]
    pub(super) file: Option<String>,
}

/// Checks the name of a flag set.
///
/// Errors: the characters that a name can have.
pub(super) fn set_name(name: &str) -> Result<String, String> {
    if !is_set_name(name) {
        return Err(format!("the name of a flag set has {SET_NAME_RULE}"));
    }
    Ok(name.to_owned())
}

fn message(text: &str) -> Result<String, String> {
    match text.len() {
        0..=MESSAGE_MAX_BYTES => Ok(text.to_owned()),
        length => Err(format!("the message has {length} bytes; the limit is {MESSAGE_MAX_BYTES}")),
    }
}
