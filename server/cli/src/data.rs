//! The commands for znodes: get, set, create, rm, deleteall, ls, tree, stat, sync and whoami.
//!
//! Names and behaviour are those of zkCli if it has the command. If `import` has stored a large
//! file in parts, `get` returns the complete file, and listings omit the parts (`large_files.rs`).
//! Not here: editing in place, copying, searching.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::{Args, Subcommand};
use futures::StreamExt;
use quorate_client::{Client, Error, admin::grant_text};
use quorate_model::{Code, Create, CreateMode, Reply, Stat, Write, path};
use serde_json::{Value, json};

use crate::{
    Globals, access, acl, connect, duration,
    exit::{Failure, Outcome},
    files, large_files,
    output::{self, id},
    recipes::{self, signals::Signals},
};

/// Commands for znodes.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Print a znode's data.
    ///
    /// Example: quorate get /app/config
    Get {
        /// Path of the znode.
        path: String,
        /// For a file in parts, print its manifest, as it is stored.
        #[arg(long)]
        raw: bool,
        /// Consistency of the read.
        #[command(flatten)]
        reading: Reading,
    },
    /// Set a znode's data.
    ///
    /// Example: quorate set /app/config 'port = 80' --version 3
    Set {
        /// Path of the znode.
        path: String,
        /// The new data.
        #[command(flatten)]
        data: Data,
        /// Fail unless this is the version of the znode.
        #[arg(long, short = 'v', default_value_t = -1, allow_negative_numbers = true)]
        version: i32,
    },
    /// Create a znode and print its path.
    ///
    /// Example: quorate create /queue/job- 'resize 17' --sequential
    Create(CreateArgs),
    /// Delete a znode.
    ///
    /// Example: quorate rm /app/old --recursive
    #[command(visible_alias = "delete")]
    Rm {
        /// Path of the znode.
        path: String,
        /// Delete everything below it, too.
        #[arg(long, short)]
        recursive: bool,
        /// Fail unless this is the version of the znode.
        #[arg(
            long,
            short = 'v',
            default_value_t = -1,
            allow_negative_numbers = true,
            conflicts_with = "recursive"
        )]
        version: i32,
    },
    /// Delete a znode and everything below it, like `rm --recursive`.
    ///
    /// Example: quorate deleteall /app/old
    Deleteall {
        /// Path of the znode.
        path: String,
    },
    /// List children.
    ///
    /// Example: quorate ls / --long
    Ls {
        /// Path of the parent.
        #[arg(default_value = "/")]
        path: String,
        /// Show version, size, number of children and time, too.
        #[arg(long, short)]
        long: bool,
        /// Show the parts of large files, too.
        #[arg(long, short)]
        all: bool,
        /// Consistency of the read.
        #[command(flatten)]
        reading: Reading,
    },
    /// Show a znode and what is below it as a tree.
    ///
    /// Example: quorate tree /app --depth 2
    Tree {
        /// Path of the topmost znode.
        #[arg(default_value = "/")]
        path: String,
        /// Number of levels to show below it.
        #[arg(long, short, default_value_t = 10)]
        depth: u32,
        /// Show the parts of large files, too.
        #[arg(long, short)]
        all: bool,
        /// Consistency of the read.
        #[command(flatten)]
        reading: Reading,
    },
    /// Show a znode's stat.
    ///
    /// Example: quorate stat /app/config
    Stat {
        /// Path of the znode.
        path: String,
        /// Consistency of the read.
        #[command(flatten)]
        reading: Reading,
    },
    /// Wait until the connected node is up to date, and print its zxid.
    ///
    /// Up to date means that it has all writes that were acknowledged before.
    ///
    /// Example: quorate sync
    Sync {
        /// Accepted for compatibility with zkCli; the whole tree is always synchronized.
        #[arg(default_value = "/")]
        path: String,
    },
    /// Show your identities, as ACLs and grants see them.
    ///
    /// Example: quorate whoami --auth digest:ann:secret
    Whoami,
}

/// Flags of commands that read.
#[derive(Clone, Copy, Debug, Args)]
pub struct Reading {
    /// Read the state of the connected node: faster, works without a leader, may be outdated.
    #[arg(long)]
    local: bool,
}

/// Arguments for the data of a znode.
#[derive(Clone, Debug, Args)]
pub struct Data {
    /// The data as text; - reads standard input.
    #[arg(required_unless_present = "file")]
    data: Option<String>,
    /// Read the data from a file.
    #[arg(long, short, conflicts_with = "data")]
    file: Option<PathBuf>,
}

/// Arguments of `create`.
#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Path of the znode; with --sequential, the beginning of its path.
    path: String,
    /// The data as text; - reads standard input. By default the znode has no data.
    data: Option<String>,
    /// Read the data from a file.
    #[arg(long, short, conflicts_with = "data")]
    file: Option<PathBuf>,
    /// Delete the znode when this command exits. The command waits until it is interrupted.
    #[arg(long, short, conflicts_with_all = ["container", "ttl"])]
    ephemeral: bool,
    /// With --ephemeral: how long the znode stays if this command is killed or loses its
    /// connection; 1s to 5m.
    #[arg(
        long,
        value_name = "TIME",
        default_value = "10s",
        value_parser = recipes::session_timeout
    )]
    session_timeout: Duration,
    /// Append the next number of the parent to the name, with ten digits.
    #[arg(long, short)]
    sequential: bool,
    /// Delete the znode automatically after its last child was deleted.
    #[arg(long, short, conflicts_with = "ttl")]
    container: bool,
    /// Delete the znode automatically after this time without changes and children, such as 30s,
    /// 10m or 1h.
    #[arg(long, short, value_parser = duration)]
    ttl: Option<Duration>,
    /// The ACL as scheme:id:cdrwa, separated by commas; by default world:anyone:cdrwa.
    #[arg(long)]
    acl: Option<String>,
    /// Create missing parents.
    #[arg(long, short)]
    parents: bool,
}

/// Runs a command for znodes.
///
/// Errors: those of the cluster.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    match command {
        Commands::Get { path, raw, reading } => get(globals, path, raw, reading).await,
        Commands::Set { path, data, version } => {
            let data = data.read()?.unwrap_or_default();
            let client = connect::writer(globals).await?;
            let set = client.set(&path, data).version(version).await;
            client.close().await;
            let stat = set?;
            if output.is_json() {
                output.show(&json!({"path": path, "stat": output::stat(&stat)}))
            } else {
                Ok(())
            }
        }
        Commands::Create(args) => create(globals, args).await,
        Commands::Rm { path, recursive, version } => {
            remove(globals, &path, recursive, version).await
        }
        Commands::Deleteall { path } => remove(globals, &path, true, -1).await,
        Commands::Ls { path, long, all, reading } => {
            let client = connect::reader(globals).await?;
            let mut call = client.children(&path);
            if long {
                call = call.with_stat();
            }
            let mut entries = if reading.local { call.local() } else { call }.stream();

            let mut rows = Vec::new();
            while let Some(entry) = entries.next().await {
                let entry = entry?;
                if entry.name == large_files::HIDDEN && !all {
                    continue;
                }
                rows.push(match entry.stat.filter(|_| long) {
                    Some(stat) => json!({
                        "name": entry.name,
                        "version": stat.version,
                        "data_length": stat.data_length,
                        "num_children": stat.num_children,
                        "mtime_ms": stat.mtime,
                        "ephemeral_owner": id(stat.ephemeral_owner.0),
                    }),
                    None => Value::String(entry.name),
                });
            }
            output.show(&rows)
        }
        Commands::Tree { path, depth, all, reading } => {
            let client = connect::reader(globals).await?;
            tree(globals, &client, &path, depth, all, reading).await
        }
        Commands::Stat { path, reading } => {
            let client = connect::reader(globals).await?;
            let stat = read(client.exists(&path), reading).await?;
            let stat = stat.ok_or_else(|| {
                Failure::new(crate::exit::Exit::NotFound, format!("{path}: no such znode"))
            })?;
            output.show(&output::stat(&stat))
        }
        Commands::Sync { path } => {
            path::validate(&path).map_err(|error| Failure::usage(error.to_string()))?;
            let client = connect::reader(globals).await?;
            let zxid = client.sync().await?;
            output.show(&json!({"zxid": id(zxid.0)}))
        }
        Commands::Whoami => whoami(globals).await,
    }
}

async fn get(globals: &Globals, path: String, raw: bool, reading: Reading) -> Outcome {
    let output = globals.output();
    let client = connect::reader(globals).await?;
    let node = read(client.get(&path), reading).await?;
    let data = match large_files::Manifest::read(node.bytes()) {
        Some(manifest) if !raw => {
            Some(Bytes::from(large_files::fetch(&client, &path, &manifest?).await?))
        }
        _ => node.data,
    };

    if output.is_json() {
        let (data, encoding) = output::data(data.as_deref());
        return output.show(&json!({
            "path": path,
            "data": data,
            "encoding": encoding,
            "stat": output::stat(&node.stat),
        }));
    }
    let data = data.unwrap_or_default();
    if raw { output.raw(&data) } else { output.data(&data) }
}

async fn whoami(globals: &Globals) -> Outcome {
    let output = globals.output();
    let client = connect::reader(globals).await?;
    let identities = client.who_am_i().await?;
    let rows: Vec<_> = identities
        .iter()
        .map(|identity| json!({"scheme": identity.scheme, "id": identity.id}))
        .collect();

    // Shown as remarks, because the output for programs is only the list of identities.
    // Older nodes don't support this call.
    if let Ok(reply) = access::admin(globals)?.who_am_i().await {
        let grants: Vec<String> = reply.grants.iter().map(grant_text).collect();
        let texts = [("Roles", reply.roles.join(" ")), ("Grants", grants.join(" "))];
        for (name, text) in texts.iter().filter(|(_, text)| !text.is_empty()) {
            output.remark(&format!("{name}: {text}"));
        }
        if reply.administrator {
            output.remark("Can administer the cluster without a grant.");
        }
    }
    output.show(&rows)
}

async fn read<A>(call: quorate_client::ReadCall<A>, reading: Reading) -> Result<A, Error> {
    if reading.local { call.local().await } else { call.await }
}

impl Data {
    pub(crate) fn read(&self) -> Outcome<Option<Bytes>> {
        read_data(self.data.as_deref(), self.file.as_ref())
    }
}

fn read_data(text: Option<&str>, file: Option<&PathBuf>) -> Outcome<Option<Bytes>> {
    match (text, file) {
        (_, Some(file)) => Ok(Some(files::read(file)?.into())),
        (Some("-"), None) => Ok(Some(files::read(Path::new("-"))?.into())),
        (text, None) => Ok(text.map(|text| Bytes::copy_from_slice(text.as_bytes()))),
    }
}

async fn create(globals: &Globals, args: CreateArgs) -> Outcome {
    let output = globals.output();
    let mode = match (args.ephemeral, args.container, args.ttl) {
        (true, _, _) => CreateMode::Ephemeral,
        (_, true, _) => CreateMode::Container,
        (_, _, Some(ttl)) => CreateMode::Ttl(ttl.as_millis().try_into().unwrap_or(u64::MAX)),
        _ => CreateMode::Persistent,
    };
    let request = Create {
        path: args.path.clone(),
        data: read_data(args.data.as_deref(), args.file.as_ref())?,
        acl: acl::parse(args.acl.as_deref().unwrap_or("world:anyone:cdrwa"))?,
        mode,
        sequential: args.sequential,
    };

    let mut signals = args.ephemeral.then(Signals::install).transpose()?;
    let builder = connect::builder(globals, globals.timeout())?.timeout(args.session_timeout);
    let client = connect::open(globals, builder).await?;

    let created = async {
        if let Some(parent) =
            path::parent_of(&args.path).filter(|parent| args.parents && *parent != "/")
        {
            client.ensure_path(parent).await?;
        }
        client.submit_write(Write::Create(request)).await
    };
    let result = match created.await {
        Ok((Reply::Created { path, stat }, _)) => Ok((path, stat)),
        Ok(_) => Err(Failure::failed("the server returned an answer of another kind")),
        Err(error) if error.code() == Code::NoNode && !args.parents => {
            let text = format!(
                "{}: its parent doesn't exist; create that first, or add --parents",
                args.path
            );
            Err(Failure::coded(Code::NoNode, text))
        }
        Err(error) => Err(error.into()),
    };

    if let Ok((path, stat)) = &result {
        show_created(globals, path, stat)?;
        if let Some(signals) = &mut signals {
            output.remark("The znode exists until this command is interrupted (Ctrl-C).");
            wait_for_signal(&client, signals).await?;
        }
    }

    client.close().await;
    result.map(|_| ())
}

fn show_created(globals: &Globals, path: &str, stat: &Stat) -> Outcome {
    let output = globals.output();
    if output.is_json() {
        output.show(&json!({"path": path, "stat": output::stat(stat)}))
    } else {
        output.line(path)
    }
}

/// Waits for a signal that stops this command.
///
/// Errors: Failed if the session ends first.
async fn wait_for_signal(client: &Client, signals: &mut Signals) -> Outcome {
    let mut states = client.states();
    let lost = async {
        while let Some(state) = states.next().await {
            if matches!(state, quorate_client::State::Lost | quorate_client::State::Closed) {
                break;
            }
        }
    };
    tokio::select! {
        _ = signals.ending() => Ok(()),
        () = lost => Err(Failure::failed("the session was lost, and the znode with it")),
    }
}

async fn remove(globals: &Globals, path: &str, recursive: bool, version: i32) -> Outcome {
    let client = connect::writer(globals).await?;
    let removed = async {
        let count = if recursive {
            client.delete_tree(path).await?
        } else {
            client.delete(path).version(version).await?;
            1
        };
        // Without the znode, the parts of a large file are useless.
        large_files::sweep(&client, path, None).await?;
        Ok(count)
    };

    let removed: Result<u64, Error> = removed.await;
    client.close().await;
    let count = removed?;
    if globals.output().is_json() {
        globals.output().show(&json!({"deleted": count}))
    } else {
        Ok(())
    }
}

async fn tree(
    globals: &Globals,
    client: &Client,
    top: &str,
    depth: u32,
    all: bool,
    reading: Reading,
) -> Outcome {
    let output = globals.output();
    if !output.is_json() {
        output.line(top)?;
    }

    // Depth first without recursion: for each level, the siblings that are still to be shown.
    let mut levels = vec![children(client, top, all, reading).await?.into_iter().peekable()];
    let mut paths = vec![top.to_owned()];
    if depth == 0 {
        levels.clear();
    }

    while let Some(level) = levels.last_mut() {
        let Some((name, num_children)) = level.next() else {
            levels.pop();
            paths.pop();
            continue;
        };
        let last = level.peek().is_none();
        let path = path::join(paths.last().map_or("/", String::as_str), &name);

        if output.is_json() {
            output.line(
                &json!({"path": path, "depth": levels.len(), "num_children": num_children})
                    .to_string(),
            )?;
        } else {
            let above = levels.len() - 1;
            let stems: String = levels[..above]
                .iter_mut()
                .map(|level| if level.peek().is_some() { "│   " } else { "    " })
                .collect();
            output.line(&format!("{stems}{}{name}", if last { "└── " } else { "├── " }))?;
        }

        if num_children > 0 && levels.len() < depth as usize {
            match children(client, &path, all, reading).await {
                Ok(below) => {
                    levels.push(below.into_iter().peekable());
                    paths.push(path);
                }
                // The znode was deleted in the meantime, or can't be read. Its name is shown
                // without children.
                Err(error) if matches!(error.code(), Code::NoNode | Code::NoAuth) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

async fn children(
    client: &Client,
    path: &str,
    all: bool,
    reading: Reading,
) -> Result<Vec<(String, u32)>, Error> {
    let call = client.children(path).with_stat();
    let mut entries = if reading.local { call.local() } else { call }.stream();
    let mut found = Vec::new();
    while let Some(entry) = entries.next().await {
        let entry = entry?;
        if all || entry.name != large_files::HIDDEN {
            found.push((entry.name, entry.stat.map_or(0, |stat| stat.num_children)));
        }
    }
    Ok(found)
}
