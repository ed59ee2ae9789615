//! `import`: stores the files of a folder as znodes, each under its relative path.
//!
//! Nothing is skipped silently. Special files, such as sockets, and symbolic links that aren't
//! followed are counted. Names that can't be path elements are reported. If a file can't be stored,
//! the command fails. Folders become znodes without data, which distinguishes an empty folder from
//! an empty file.
//!
//! Many writes are in flight on one session, parents before children. Each write creates or
//! replaces a znode, so an import can be repeated. It also continues if the leader, the connected
//! node or the session is lost: the client finds out whether unanswered writes took place, and
//! temporary failures are retried in rounds.
//!
//! Not here: modes, owners and times of files; removing znodes whose files no longer exist; a
//! consistent copy of files that change at the same time (only each single file is checked).

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, IsTerminal, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::{Args, Subcommand};
use futures::{StreamExt, stream::FuturesUnordered};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_client::{Client, Error, recipes::RECIPES_ROOT};
use quorate_model::{Code, Create, Retry, Step, StepReply, path};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome, exit_of},
    large_files::{self, Put},
};

/// Files stored at the same time. This stays below the session's limit of 128 writes in flight,
/// which the parts of large files need as well.
const FILES_AT_ONCE: usize = 96;

/// Bytes of files in memory at the same time.
const BYTES_AT_ONCE: usize = 16 * 1024 * 1024;

/// Least time limit for a call: long enough for two elections.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause between two rounds of retries.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// How many files are named for each kind of problem; the others are counted.
const SHOWN_MAX: usize = 20;

/// Commands of `import`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Import every file of a folder and its subfolders.
    ///
    /// Files above 512 KiB are stored in parts. Symbolic links are skipped and counted, except in
    /// the volumes that Kubernetes creates for ConfigMaps and Secrets. Run the command again to
    /// update the znodes; it never removes any. It stores nothing below /quorate/recipes, because
    /// only recipes write there.
    ///
    /// Example: quorate import dir /usr/share/doc --at /docs
    Dir(DirArgs),
}

/// Arguments of `import dir`.
#[derive(Clone, Debug, Args)]
pub struct DirArgs {
    /// The folder to import.
    dir: PathBuf,
    /// Path of the znode that stands for the folder. It is created with its parents if it doesn't
    /// exist.
    #[arg(long)]
    at: String,
    /// Import the targets of symbolic links if they are in the folder, too.
    #[arg(long)]
    follow_links: bool,
    /// Give up if nothing has succeeded for this long.
    #[arg(long, default_value = "60s", value_parser = crate::duration)]
    patience: Duration,
}

/// A file or folder to store.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Item {
    file: PathBuf,
    path: String,
    folder: bool,
    /// Whether it is the imported folder itself.
    is_top: bool,
    size: u64,
}

/// The contents of a folder.
#[derive(Debug, Default)]
struct Found {
    /// Files and folders, parents before their children.
    items: Vec<Item>,
    links: u64,
    special: u64,
    /// What can't be stored, and why.
    bad: Vec<String>,
}

/// Runs an `import` command.
///
/// Errors: Failed if a file couldn't be stored, after all others were.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let Commands::Dir(args) = command;
    path::validate(&args.at).map_err(|error| Failure::usage(error.to_string()))?;
    if is_recipe_znode(&args.at) {
        return Err(Failure::new(Exit::Denied, format!("{}: {RECIPES_ONLY}", args.at)));
    }

    let started = Instant::now();
    let mut found = scan(&args.dir, &args.at, args.follow_links)?;
    let client = connect::open(
        globals,
        connect::builder(globals, globals.timeout().max(CALL_TIMEOUT))?.reopen(),
    )
    .await?;

    let files = found.items.iter().filter(|item| !item.folder).count() as u64;
    let bytes: u64 = found.items.iter().map(|item| item.size).sum();
    let bar = bar(globals, bytes, "importing");
    let done = import(&client, std::mem::take(&mut found.items), &args, &bar).await;
    bar.finish_and_clear();
    client.close().await;
    let done = done?;

    let total = files + found.bad.len() as u64;
    let mut problems = found.bad;
    problems.extend(done.failed);
    for error in problems.iter().take(SHOWN_MAX) {
        globals.output().remark(error);
    }
    if problems.len() > SHOWN_MAX {
        globals.output().remark(&format!("... and {} more", problems.len() - SHOWN_MAX));
    }

    let seconds = started.elapsed().as_secs_f64();
    let summary = json!({
        "files": done.files,
        "folders": done.folders,
        "bytes": done.bytes,
        "in_parts": done.in_parts,
        "replaced": done.replaced,
        "skipped_links": found.links,
        "skipped_special": found.special,
        "failed": problems.len(),
        "seconds": (seconds * 1000.0).round() / 1000.0,
    });
    if globals.output().is_json() {
        globals.output().show(&summary)?;
    } else {
        globals.output().line(&format!(
            "{} files and {} folders, {} bytes in {seconds:.1} s; {} in parts, {} replaced; \
             skipped {} symbolic links and {} special files; {} failed",
            done.files,
            done.folders,
            done.bytes,
            done.in_parts,
            done.replaced,
            found.links,
            found.special,
            problems.len()
        ))?;
    }

    if problems.is_empty() {
        return Ok(());
    }
    let exit = if done.files < files { done.exit.unwrap_or(Exit::Failed) } else { Exit::Failed };
    Err(Failure::new(exit, format!("{} of {total} files could not be stored", problems.len())))
}

/// Returns a progress bar on a terminal, and an invisible one otherwise.
pub fn bar(globals: &Globals, bytes: u64, activity: &'static str) -> ProgressBar {
    let visible = !globals.quiet && io::stderr().is_terminal();
    let target = if visible { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let template = "{prefix} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {msg} eta {eta}";
    let style =
        ProgressStyle::with_template(template).expect("the template is a constant and was tried");
    ProgressBar::with_draw_target(Some(bytes), target).with_style(style).with_prefix(activity)
}

/// Why commands for files refuse the znodes of recipes.
pub(super) const RECIPES_ONLY: &str = "what is there belongs to the recipes, and only they write \
                                       it (queues, holders and waiters would not survive as \
                                       files); `quorate snapshot save` and `restore` keep it \
                                       whole";

/// Whether a path belongs to the recipes.
pub(super) fn is_recipe_znode(path: &str) -> bool {
    path.strip_prefix(RECIPES_ROOT).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Marks a volume that Kubernetes has created for a ConfigMap or a Secret. It is a link to a
/// folder, and the files of the volume are links into that folder. Other names that begin with two
/// dots are for Kubernetes' own use.
const VOLUME_MARK: &str = "..data";

/// Returns the target of a symbolic link; `None` if it doesn't exist, is outside of `top`, or is a
/// folder that contains the link. `via` are the folders to which other links have led before.
fn followed(link: &Path, top: &Path, via: &[PathBuf]) -> Option<PathBuf> {
    let target = fs::canonicalize(link).ok().filter(|target| target.starts_with(top))?;
    let folder = fs::canonicalize(link.parent()?).ok()?;
    let again = folder.starts_with(&target) || via.iter().any(|seen| seen.starts_with(&target));
    (!again).then_some(target)
}

/// Lists a folder depth first, sorted by name.
fn scan(dir: &Path, at: &str, follow_links: bool) -> Outcome<Found> {
    let mut found = Found::default();
    let meta =
        fs::metadata(dir).map_err(|error| Failure::usage(format!("{}: {error}", dir.display())))?;
    if !meta.is_dir() {
        return Err(Failure::usage(format!("{}: not a folder", dir.display())));
    }
    let top = fs::canonicalize(dir)
        .map_err(|error| Failure::usage(format!("{}: {error}", dir.display())))?;

    let mut folders = vec![(dir.to_path_buf(), at.to_owned(), Vec::new())];
    while let Some((folder, znode, via)) = folders.pop() {
        let is_top = found.items.is_empty();
        if is_top || znode != at {
            found.items.push(Item {
                file: folder.clone(),
                path: znode.clone(),
                folder: true,
                is_top,
                size: 0,
            });
        }

        let entries = match fs::read_dir(&folder).and_then(Iterator::collect::<io::Result<Vec<_>>>)
        {
            Ok(entries) => entries,
            Err(error) => {
                found.bad.push(format!("{}: {error}", folder.display()));
                continue;
            }
        };
        let mut entries: Vec<_> =
            entries.into_iter().map(|entry| (entry.file_name(), entry)).collect();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        let is_volume =
            fs::symlink_metadata(folder.join(VOLUME_MARK)).is_ok_and(|found| found.is_symlink());
        if is_volume {
            entries.retain(|(name, _)| !name.as_encoded_bytes().starts_with(b".."));
        }

        let mut below = Vec::new();
        for (name, entry) in entries {
            let file = entry.path();
            let mut meta = match fs::symlink_metadata(&file) {
                Ok(meta) => meta,
                Err(error) => {
                    found.bad.push(format!("{}: {error}", file.display()));
                    continue;
                }
            };

            let mut via = via.clone();
            if meta.is_symlink() {
                let target =
                    if is_volume || follow_links { followed(&file, &top, &via) } else { None };
                let Some((target, behind)) =
                    target.and_then(|target| fs::metadata(&target).ok().map(|meta| (target, meta)))
                else {
                    found.links += 1;
                    continue;
                };
                via.push(target);
                meta = behind;
            }

            if !meta.is_dir() && !meta.is_file() {
                found.special += 1;
                continue;
            }
            let Some(name) = name.to_str() else {
                found.bad.push(format!("{}: the name is not UTF-8", file.display()));
                continue;
            };
            if name == large_files::HIDDEN {
                found.bad.push(format!(
                    "{}: the name is reserved for parts of large files",
                    file.display()
                ));
                continue;
            }

            let path = path::join(&znode, name);
            if let Err(error) = path::validate(&path) {
                found.bad.push(format!("{}: {error}", file.display()));
            } else if is_recipe_znode(&path) {
                found.bad.push(format!("{}: {path}: {RECIPES_ONLY}", file.display()));
            } else if meta.is_dir() {
                below.push((file, path, via));
            } else {
                found.items.push(Item {
                    file,
                    path,
                    folder: false,
                    is_top: false,
                    size: meta.len(),
                });
            }
        }

        folders.extend(below.into_iter().rev());
    }
    Ok(found)
}

/// The results of an import.
#[derive(Debug, Default)]
struct Done {
    files: u64,
    folders: u64,
    bytes: u64,
    in_parts: u64,
    replaced: u64,
    failed: Vec<String>,
    exit: Option<Exit>,
}

/// The result for one file or folder.
#[derive(Debug)]
struct Stored {
    bytes: u64,
    in_parts: bool,
    replaced: bool,
}

async fn import(
    client: &Client,
    items: Vec<Item>,
    args: &DirArgs,
    bar: &ProgressBar,
) -> Outcome<Done> {
    let mut done = Done::default();
    let mut last_success = Instant::now();
    if let Some(parent) = path::parent_of(&args.at).filter(|parent| *parent != "/") {
        client.ensure_path(parent).await?;
    }

    let mut waiting = items;
    while !waiting.is_empty() {
        let mut again = Vec::new();
        let mut queue: VecDeque<Item> = std::mem::take(&mut waiting).into();
        let mut bytes_in_flight = 0usize;
        let mut cost = std::collections::BTreeMap::new();
        let mut in_flight = FuturesUnordered::new();
        let mut number = 0u64;

        loop {
            while in_flight.len() < FILES_AT_ONCE
                && (bytes_in_flight < BYTES_AT_ONCE || in_flight.is_empty())
            {
                let Some(item) = queue.pop_front() else { break };
                let weight = usize::try_from(item.size)
                    .unwrap_or(usize::MAX)
                    .min(large_files::PART_BYTES * large_files::PARTS_AT_ONCE);
                bytes_in_flight += weight;
                number += 1;
                cost.insert(number, weight);
                let tag = number;
                let mut storing = Box::pin(async move { (tag, store(client, &item).await, item) });
                // Polling it here sends the first write now, after that of its parent and before
                // those of its children.
                match futures::poll!(&mut storing) {
                    std::task::Poll::Ready(ready) => {
                        in_flight.push(futures::future::Either::Left(std::future::ready(ready)))
                    }
                    std::task::Poll::Pending => {
                        in_flight.push(futures::future::Either::Right(storing))
                    }
                }
            }

            let Some((tag, stored, item)) = in_flight.next().await else { break };
            bytes_in_flight -= cost.remove(&tag).unwrap_or(0);
            match stored {
                Ok(stored) => {
                    last_success = Instant::now();
                    bar.inc(stored.bytes);
                    done.bytes += stored.bytes;
                    done.in_parts += u64::from(stored.in_parts);
                    done.replaced += u64::from(stored.replaced);
                    if item.folder {
                        done.folders += 1;
                    } else {
                        done.files += 1;
                        bar.set_message(format!("{} files", done.files));
                    }
                }
                Err(error) if error.is_temporary() => again.push((item, error)),
                Err(error) => done.fail(&item, &error),
            }
        }

        // If every failure is a missing parent, another round can't help, because no parent is
        // being retried.
        let can_succeed = again.iter().any(|(_, error)| !error.is_missing_parent());
        let has_time = last_success.elapsed() < args.patience;
        for (item, error) in again {
            if can_succeed && has_time {
                waiting.push(item);
            } else {
                done.fail(&item, &error);
            }
        }

        if !waiting.is_empty() {
            waiting.sort_by(|a, b| a.path.cmp(&b.path));
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }
    Ok(done)
}

impl Done {
    fn fail(&mut self, item: &Item, error: &ItemError) {
        let (text, exit) = match error {
            ItemError::Cluster(error) => (error.to_string(), exit_of(error.code())),
            ItemError::Local(failure) => (failure.text.clone(), failure.exit),
        };
        let name = item.file.display().to_string();
        self.failed.push(if text.contains(&name) { text } else { format!("{name}: {text}") });
        // The first error determines the exit code, because later ones are mostly its consequences.
        self.exit.get_or_insert(exit);
    }
}

/// Why a file or folder wasn't stored.
#[derive(Debug)]
enum ItemError {
    Cluster(Error),
    Local(Failure),
}

impl ItemError {
    /// Whether a retry may succeed. All writes create or replace, so they can be repeated even if
    /// their outcome is unknown.
    fn is_temporary(&self) -> bool {
        match self {
            ItemError::Cluster(error) => {
                matches!(error.retry(), Retry::Safe | Retry::Unknown)
                    || matches!(
                        error.code(),
                        Code::SessionExpired | Code::UnknownSession | Code::NoNode
                    )
            }
            ItemError::Local(failure) => failure.exit == Exit::Unreachable,
        }
    }

    fn is_missing_parent(&self) -> bool {
        matches!(self, ItemError::Cluster(error) if error.code() == Code::NoNode)
    }
}

impl From<Error> for ItemError {
    fn from(error: Error) -> Self {
        ItemError::Cluster(error)
    }
}

impl From<Failure> for ItemError {
    fn from(failure: Failure) -> Self {
        ItemError::Local(failure)
    }
}

async fn store(client: &Client, item: &Item) -> Result<Stored, ItemError> {
    let path = &item.path;
    let file = &item.file;
    if item.folder {
        let folder =
            Create { path: path.clone(), acl: quorate_model::Acl::open(), ..Create::default() };
        let steps = client.multi(vec![Step::CreateIfAbsent(folder)]).await?;
        // An earlier import has stored a file here. The topmost znode is excluded: its data may
        // come from another client.
        let was_file = match steps[..] {
            [StepReply::Existed { .. }] if item.is_top => false,
            [StepReply::Existed { stat }] if stat.data_length > 0 => true,
            // A stat doesn't distinguish an empty file from an empty folder.
            [StepReply::Existed { stat }] if stat.num_children == 0 => match client.get(path).await
            {
                Err(error) if error.code() == Code::NoAuth => false,
                node => node?.data.is_some(),
            },
            _ => false,
        };
        if was_file {
            client.clear(path).await?;
            large_files::sweep(client, path, None).await?;
        }
        return Ok(Stored { bytes: 0, in_parts: false, replaced: was_file });
    }

    let local = |error: io::Error| Failure::failed(format!("{}: {error}", file.display()));
    let small = if item.size <= large_files::PART_BYTES as u64 {
        Some(fs::read(file).map_err(local)?)
    } else {
        None
    };
    if let Some(data) = small.filter(|data| !large_files::needed(data)) {
        let bytes = data.len() as u64;
        let replaced = put(client, item, data.into()).await?;
        if replaced {
            large_files::sweep(client, path, None).await?;
        }
        return Ok(Stored { bytes, in_parts: false, replaced });
    }

    let manifest = measure(file).map_err(local)?;
    let open = File::open(file).map_err(local)?;
    let part = |number: u64| {
        let from = number * manifest.part_bytes;
        let mut data = vec![
            0;
            usize::try_from(manifest.part_bytes.min(manifest.size - from))
                .unwrap_or(large_files::PART_BYTES)
        ];
        open.read_exact_at(&mut data, from).map_err(local)?;
        Ok(Bytes::from(data))
    };

    let stored = async {
        large_files::store(client, path, &manifest, part).await.map_err(|failure| Failure {
            text: format!("{}: {}", file.display(), failure.text),
            ..failure
        })?;
        // If the file was changed between the two readings, its parts don't match its hash.
        if measure(file).map_err(local)? != manifest {
            let text = format!("{}: it changed while it was read; import it again", file.display());
            return Err(ItemError::from(Failure::failed(text)));
        }
        put(client, item, manifest.bytes()).await
    };

    let replaced = match stored.await {
        Ok(replaced) => replaced,
        Err(error) => {
            // A retry continues with the parts that are already stored.
            if !error.is_temporary() {
                large_files::discard(client, path, &manifest).await?;
            }
            return Err(error);
        }
    };

    large_files::sweep(client, path, Some(&manifest)).await?;
    Ok(Stored { bytes: manifest.size, in_parts: true, replaced })
}

/// Sets the data of a file's znode. Returns whether it had other data before.
///
/// Errors: Conflict if the znode has children; those of the cluster.
async fn put(client: &Client, item: &Item, data: Bytes) -> Result<bool, ItemError> {
    match large_files::put(client, &item.path, data).await? {
        Put::Created => Ok(false),
        Put::Replaced => Ok(true),
        Put::HasChildren => {
            let text = format!(
                "{}: {} has children, so it can't become a file; delete it first, with `quorate rm \
                 --recursive`",
                item.file.display(),
                item.path
            );
            Err(Failure::new(Exit::Conflict, text).into())
        }
    }
}

/// Returns size and hash of a file, without loading all of it into memory.
fn measure(file: &Path) -> io::Result<large_files::Manifest> {
    let mut open = File::open(file)?;
    let mut hash = Sha256::new();
    let mut size = 0;
    let mut piece = vec![0; 256 * 1024];
    loop {
        match open.read(&mut piece)? {
            0 => return Ok(large_files::Manifest::new(size, &hash.finalize())),
            read => {
                hash.update(&piece[..read]);
                size += read as u64;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt;

    use super::*;

    #[test]
    fn a_scan_lists_parents_first_and_loses_nothing() {
        let dir = tempfile::tempdir().expect("a folder");
        let top = dir.path();
        fs::create_dir_all(top.join("b/empty")).expect("folders");
        fs::write(top.join("a"), b"x").expect("a file");
        fs::write(top.join("b/c"), b"").expect("a file");
        fs::write(top.join(large_files::HIDDEN), b"").expect("a file");
        fs::write(top.join("bell\u{7}"), b"").expect("a file");
        fs::write(top.join(std::ffi::OsStr::from_bytes(&[0x66, 0xff])), b"").expect("a file");
        std::os::unix::fs::symlink("/etc", top.join("link")).expect("a link");

        let found = scan(top, "/docs", false).expect("readable");
        let listed: Vec<(&str, bool)> =
            found.items.iter().map(|item| (item.path.as_str(), item.folder)).collect();
        assert_eq!(
            listed,
            [
                ("/docs", true),
                ("/docs/a", false),
                ("/docs/b", true),
                ("/docs/b/c", false),
                ("/docs/b/empty", true)
            ]
        );
        assert_eq!((found.links, found.special, found.bad.len()), (1, 0, 3), "{:?}", found.bad);
        assert_eq!(scan(top, "/", false).expect("readable").items[1].path, "/a");

        fs::create_dir_all(top.join("recipes/lock")).expect("folders");
        fs::create_dir(top.join("recipes-of-ours")).expect("a folder");
        let found = scan(top, "/quorate", false).expect("readable");
        assert!(found.items.iter().all(|item| !is_recipe_znode(&item.path)), "{:?}", found.items);
        assert!(found.items.iter().any(|item| item.path == "/quorate/recipes-of-ours"));

        let messages = found
            .bad
            .iter()
            .filter(|bad| bad.contains("/quorate/recipes: what is there belongs to the recipes"));
        assert_eq!(messages.count(), 1, "said once, and not for each file: {:?}", found.bad);
        assert_eq!(scan(&top.join("a"), "/docs", false).expect_err("a file").exit, Exit::Usage);
    }

    #[test]
    fn links_are_followed_within_the_folder_and_never_in_circles() {
        let dir = tempfile::tempdir().expect("a folder");
        let top = dir.path().join("top");
        let link = |target: &str, name: &str| {
            std::os::unix::fs::symlink(target, top.join(name)).expect("a link")
        };
        fs::create_dir_all(top.join("a/b")).expect("folders");
        fs::write(top.join("a/file"), b"x").expect("a file");
        fs::write(dir.path().join("secret"), b"x").expect("a file");
        link("a/file", "copy");
        link("a", "c");
        link("..", "a/b/up");
        link("../secret", "outside");
        link("nowhere", "broken");

        let found = scan(&top, "/t", true).expect("readable");
        let listed: Vec<&str> = found.items.iter().map(|item| item.path.as_str()).collect();
        assert_eq!(
            listed,
            ["/t", "/t/copy", "/t/a", "/t/a/file", "/t/a/b", "/t/c", "/t/c/file", "/t/c/b"]
        );
        assert_eq!(found.links, 4, "outside, broken, and twice up");
        assert_eq!(scan(&top, "/t", false).expect("readable").links, 5);
    }

    #[test]
    fn a_volume_of_kubernetes_has_the_files_of_its_config_map() {
        let dir = tempfile::tempdir().expect("a folder");
        let link = |target: &str, name: &str| {
            std::os::unix::fs::symlink(target, dir.path().join(name)).expect("a link")
        };
        fs::create_dir(dir.path().join("..2026_12_18")).expect("a folder");
        fs::write(dir.path().join("..2026_12_18/app.conf"), b"port=80").expect("a file");
        link("..2026_12_18", "..data");
        link("..data/app.conf", "app.conf");
        let found = scan(dir.path(), "/cm", false).expect("readable");
        let listed: Vec<&str> = found.items.iter().map(|item| item.path.as_str()).collect();
        assert_eq!((listed, found.links), (vec!["/cm", "/cm/app.conf"], 0));
    }

    #[test]
    fn measuring_gives_the_manifest() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("big");
        fs::write(&file, vec![7; 700_000]).expect("a file");
        let manifest = measure(&file).expect("readable");
        assert_eq!((manifest.size, manifest.count()), (700_000, 2));
        assert_eq!(
            manifest,
            large_files::Manifest::new(700_000, &Sha256::digest(vec![7; 700_000]))
        );
    }
}
