//! `snapshot` and `recover`: back up a cluster, and create a new cluster from a backup or from the
//! data of one node.
//!
//! A backup is received under a temporary name and verified like for a restore. Only then it gets
//! its own name. Not here: schedules.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use indicatif::ProgressBar;
use quorate_cli::{
    Globals, admin, block_on,
    exit::{Failure, Outcome},
    files::Destination,
    import,
    output::id,
    recipes::signals::unless_signalled,
};
use quorate_common::config::is_loopback;
use quorate_node::node::offline::{self, Member, Renewed};
use quorate_proto::v1;
use serde_json::json;

/// Commands of `snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Save a consistent backup of the whole cluster to a file.
    ///
    /// Example: quorate snapshot save backup.qs
    Save {
        /// The file; - writes to standard output.
        file: PathBuf,
        /// Overwrite an existing file.
        #[arg(long)]
        force: bool,
    },
    /// Check that a backup can be restored, and show its contents.
    ///
    /// Example: quorate snapshot verify backup.qs
    Verify {
        /// The file; - reads standard input.
        file: PathBuf,
    },
    /// Create the data directory of a new cluster with one node from a backup. Start it with
    /// `quorate serve --data DIR`.
    ///
    /// The cluster gets a new id, and zxids higher than all in the backup. Clients of the old
    /// cluster are notified that their session is lost.
    ///
    /// Example: quorate snapshot restore backup.qs --data ./q2
    Restore {
        /// The file; - reads standard input.
        file: PathBuf,
        /// The new data directory. It must be empty or not exist yet.
        #[arg(long)]
        data: PathBuf,
        /// Addresses of the node.
        #[command(flatten)]
        place: Place,
    },
}

/// The defaults of `serve`.
const PEER: &str = "127.0.0.1:2381";
const CLIENT: &str = "127.0.0.1:2281";

/// Addresses of the new node.
#[derive(Clone, Debug, clap::Args)]
pub struct Place {
    /// Peer address of the node, for the start command that is printed. The node adapts if it is
    /// started at another address.
    #[arg(long, default_value = PEER, value_name = "HOST:PORT")]
    peer_listen: String,
    /// Client address of the node, for the same command.
    #[arg(long, default_value = CLIENT, value_name = "HOST:PORT")]
    listen: String,
}

/// Arguments of `recover`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Stop every node first. The other nodes start again on empty directories and join.
Example: quorate recover --force-new-cluster --data /var/lib/quorate"
)]
pub struct RecoverArgs {
    /// Confirm that all writes that only the lost nodes have are lost for good.
    #[arg(long)]
    force_new_cluster: bool,
    /// The data directory of the surviving node.
    #[arg(long)]
    data: PathBuf,
    /// Leave out this log entry and all later ones. For an entry at which every node stops; their
    /// error names it.
    #[arg(long, value_name = "ENTRY")]
    stop_before: Option<u64>,
    /// Suspend this recipe instance in the new cluster, if its hook or timer stops every node. Can
    /// be repeated.
    #[arg(long, value_name = "INSTANCE")]
    suspend: Vec<String>,
}

/// Runs a `snapshot` command.
///
/// Errors: Usage for unsuitable files and directories; Failed for damage.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::Save { file, force } => block_on(save(globals, &file, force)),
        Commands::Verify { file } => show_backup(globals, &file),
        Commands::Restore { file, data, place } => {
            let member =
                Member { peer: place.peer_listen, client: place.listen, ..Member::default() };
            let renewed = offline::restore(&file, &data, member)?;
            show_renewed(globals, &renewed, &data)
        }
    }
}

/// Creates a new cluster from the data of one node.
///
/// Errors: as [`run`].
pub fn recover(globals: &Globals, args: RecoverArgs) -> Outcome {
    if !args.force_new_cluster {
        return Err(Failure::usage(
            "what only the lost nodes had acknowledged would be gone for good; if the majority \
             cannot come back, say so with --force-new-cluster",
        ));
    }

    let omissions = offline::Omissions { stop_before: args.stop_before, suspend: args.suspend };
    let (renewed, aside) = offline::recover_with(&args.data, None, &omissions)?;
    globals.output().remark(&format!("the old data are in {}", aside.display()));
    show_renewed(globals, &renewed, &args.data)
}

fn show_renewed(globals: &Globals, renewed: &Renewed, data: &Path) -> Outcome {
    globals.output().show(&json!({
        "cluster": format!("{:032x}", renewed.cluster),
        "node": id(renewed.node.0),
        "znodes": renewed.znodes,
        "zxid": id(renewed.zxid),
        "zxid_base": id(renewed.base),
    }))?;
    globals.output().remark(&start_line(data, &renewed.member));
    Ok(())
}

/// Returns the command that starts the node at these addresses.
fn start_line(data: &Path, member: &Member) -> String {
    let mut line =
        format!("Start it: quorate serve --data {}", shell_quoted(&data.display().to_string()));
    for (flag, address, default) in
        [("--listen", &member.client, CLIENT), ("--peer-listen", &member.peer, PEER)]
    {
        if !address.is_empty() && address != default {
            line.push_str(&format!(" {flag} {}", shell_quoted(address)));
        }
    }
    if [&member.client, &member.peer]
        .into_iter()
        .any(|address| !address.is_empty() && !is_loopback(address))
    {
        line.push_str(
            " --config FILE\nFILE configures its certificates. On a trusted network, --insecure \
             works without them.",
        );
    }
    line
}

/// Quotes a word for a shell if necessary.
fn shell_quoted(argument: &str) -> String {
    let plain = |letter: char| letter.is_alphanumeric() || "/._-:,=+@%".contains(letter);
    if !argument.is_empty() && argument.chars().all(plain) {
        argument.to_owned()
    } else {
        format!("'{}'", argument.replace('\'', "'\\''"))
    }
}

fn show_backup(globals: &Globals, file: &Path) -> Outcome {
    let info = offline::verify(file)?;
    globals.output().show(&json!({
        "zxid": id(info.zxid.0),
        "digest": info.digest.to_string(),
        "znodes": info.znodes,
        "sessions": info.sessions,
        "bytes": info.bytes,
    }))
}

async fn save(globals: &Globals, file: &Path, force: bool) -> Outcome {
    let bar = import::bar(globals, 0, "saving");
    let received = unless_signalled(async {
        let destination = Destination::open(file, force)?;
        let mut admin = admin::connect(globals).await?;
        let mut chunks = admin
            .save_snapshot(v1::SaveSnapshotRequest {})
            .await
            .map_err(admin::refused)?
            .into_inner();

        let mut incoming = Incoming::new(destination);
        while let Some(chunk) = chunks.message().await.map_err(admin::refused)? {
            incoming.write_chunk(&bar, chunk.offset, chunk.total, &chunk.data)?;
        }
        incoming.finish(|part| Ok(offline::verify(part).map(drop)?))
    });

    let received = received.await;
    bar.finish_and_clear();
    match received? {
        Received::File => show_backup(globals, file),
        Received::Stream { bytes } => {
            globals
                .output()
                .remark(&format!("{bytes} bytes written; `quorate snapshot verify` checks them"));
            Ok(())
        }
    }
}

/// Receives a file from the cluster in pieces, and writes it to a file or a pipe.
pub(super) struct Incoming {
    out: Destination,
    at: u64,
    total: u64,
}

/// Where the data were written.
pub(super) enum Received {
    /// To a file, which was verified.
    File,
    /// To a pipe.
    Stream {
        /// Number of bytes.
        bytes: u64,
    },
}

impl Incoming {
    /// Starts with no data received.
    pub(super) fn new(out: Destination) -> Self {
        Self { out, at: 0, total: 0 }
    }

    /// Writes the next piece. An empty one only shows that the cluster is still working.
    ///
    /// Errors: a piece is missing; those of the file system.
    pub(super) fn write_chunk(
        &mut self,
        bar: &ProgressBar,
        offset: u64,
        total: u64,
        data: &[u8],
    ) -> Outcome {
        if data.is_empty() {
            return Ok(());
        }
        if offset != self.at {
            return Err(Failure::failed(format!(
                "it came with a gap at byte {}; ask for it again",
                self.at
            )));
        }

        self.out.write(data)?;
        self.at += data.len() as u64;
        self.total = total;
        bar.set_length(total);
        bar.set_position(self.at);
        Ok(())
    }

    /// Completes the output. `verify` checks a file before it gets its name.
    ///
    /// Errors: the data aren't complete or not valid; those of the file system.
    pub(super) fn finish(self, verify: impl FnOnce(&Path) -> Outcome) -> Outcome<Received> {
        if self.at == 0 || self.at != self.total {
            return Err(Failure::failed(format!(
                "only {} of {} bytes came; ask for it again",
                self.at, self.total
            )));
        }

        let received = if matches!(self.out, Destination::File(..)) {
            Received::File
        } else {
            Received::Stream { bytes: self.at }
        };
        self.out.finish(verify)?;
        Ok(received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_line_can_be_typed() {
        let at = |client: &str, peer: &str| Member {
            client: client.into(),
            peer: peer.into(),
            ..Member::default()
        };
        assert_eq!(
            start_line(Path::new("./q2"), &at(CLIENT, PEER)),
            "Start it: quorate serve --data ./q2"
        );
        assert_eq!(
            start_line(Path::new("my data"), &at("127.0.0.2:1", "127.0.0.2:2")),
            "Start it: quorate serve --data 'my data' --listen 127.0.0.2:1 --peer-listen \
             127.0.0.2:2"
        );
        assert_eq!(shell_quoted("it's"), r"'it'\''s'");

        let open = start_line(Path::new("q"), &at("db1:2281", "db1:2381"));
        assert!(
            open.contains("--listen db1:2281 --peer-listen db1:2381 --config FILE\n"),
            "{open}"
        );
    }
}
