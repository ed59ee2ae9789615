//! `export`: writes znodes to files, byte for byte.
//!
//! A znode with children or without data becomes a folder, any other znode a file. Files that were
//! stored in parts are put together first. Existing files are only overwritten with `--force`.
//! Nothing is ever written outside of the target folder: names must be single path elements, links
//! are never followed, and a file gets its name only when it is complete.
//!
//! Not here: a consistent copy of a tree that changes at the same time (use `snapshot save`), ACLs,
//! owners of ephemeral znodes, and the state of recipes, which only the recipes can use.

use std::{
    fs,
    io::{self, Write},
    path::{Component, Path, PathBuf},
    time::Instant,
};

use clap::{Args, Subcommand};
use futures::StreamExt;
use indicatif::ProgressBar;
use quorate_client::{Client, recipes::RECIPES_ROOT};
use quorate_model::{Code, path};
use serde_json::json;

use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
    files::NewFile,
    import, large_files,
    recipes::signals::unless_signalled,
};

/// Commands of `export`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Export everything below a znode as files.
    ///
    /// The state of recipes, below /quorate/recipes, is left out. `quorate snapshot save` includes
    /// it.
    ///
    /// Example: quorate export dir /docs ./copy
    Dir(DirArgs),
}

/// Arguments of `export dir`.
#[derive(Clone, Debug, Args)]
pub struct DirArgs {
    /// Path of the znode that becomes the folder.
    path: String,
    /// The folder; it is created if it doesn't exist.
    dir: PathBuf,
    /// Write into a folder that isn't empty, and overwrite existing files.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Default)]
struct Done {
    files: u64,
    folders: u64,
    bytes: u64,
    /// Whether znodes of recipes were left out.
    left_out: bool,
    failed: Vec<String>,
}

/// Runs an `export` command.
///
/// Errors: Conflict if the folder isn't empty; Failed if a znode couldn't be exported, after all
/// others were.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let Commands::Dir(args) = command;
    if import::is_recipe_znode(&args.path) {
        return Err(Failure::new(Exit::Denied, format!("{}: {}", args.path, import::RECIPES_ONLY)));
    }

    let started = Instant::now();
    let client = connect::reader(globals).await?;
    if client.exists(&args.path).await?.is_none() {
        return Err(Failure::new(Exit::NotFound, format!("{}: no such znode", args.path)));
    }
    prepare(&args.dir, args.force)?;

    let bar = import::bar(globals, 0, "exporting");
    bar.set_length(0);
    let done = unless_signalled(walk(&client, &args, &bar)).await;
    bar.finish_and_clear();
    let done = done?;

    for problem in done.failed.iter().take(20) {
        globals.output().remark(problem);
    }
    if done.left_out {
        globals.output().remark(&format!("left out {RECIPES_ROOT}: {}", import::RECIPES_ONLY));
    }

    let seconds = started.elapsed().as_secs_f64();
    if globals.output().is_json() {
        globals.output().show(&json!({
            "left_out": if done.left_out { vec![RECIPES_ROOT] } else { Vec::new() },
            "files": done.files,
            "folders": done.folders,
            "bytes": done.bytes,
            "failed": done.failed.len(),
            "seconds": (seconds * 1000.0).round() / 1000.0,
        }))?;
    } else {
        let Done { files, folders, bytes, failed, .. } = &done;
        let failed = failed.len();
        globals.output().line(&format!(
            "{files} files and {folders} folders, {bytes} bytes in {seconds:.1} s; {failed} failed"
        ))?;
    }

    if done.failed.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!("{} znodes could not be exported", done.failed.len())))
}

fn prepare(dir: &Path, force: bool) -> Outcome {
    let named = |error: io::Error| Failure::failed(format!("{}: {error}", dir.display()));
    match fs::read_dir(dir).map(|mut entries| entries.next().is_some()) {
        Ok(true) if !force => Err(Failure::new(
            Exit::Conflict,
            format!(
                "{}: the folder is not empty; name another, or add --force to write over what is \
                 there",
                dir.display()
            ),
        )),
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(dir).map_err(named)
        }
        Err(error) => Err(named(error)),
    }
}

async fn walk(client: &Client, args: &DirArgs, bar: &ProgressBar) -> Outcome<Done> {
    let mut done = Done::default();
    let mut folders = vec![(args.path.clone(), args.dir.clone())];
    while let Some((znode, dir)) = folders.pop() {
        done.folders += 1;
        let mut entries = client.children(&znode).with_stat().with_data().stream();
        while let Some(entry) = entries.next().await {
            let entry = match entry {
                Ok(entry) => entry,
                // The znode was deleted in the meantime, or can't be read.
                Err(error) if matches!(error.code(), Code::NoNode | Code::NoAuth) => {
                    done.failed.push(error.to_string());
                    break;
                }
                Err(error) => return Err(error.into()),
            };

            if entry.name == large_files::HIDDEN {
                continue;
            }
            let path = path::join(&znode, &entry.name);
            if import::is_recipe_znode(&path) {
                done.left_out = true;
                continue;
            }

            let stat = entry.stat.unwrap_or_default();
            let Some(target) = inside(&dir, &entry.name) else {
                done.failed.push(format!("{path}: the name cannot be a file name"));
                continue;
            };

            let mut data = entry.data;
            if data.is_none() && stat.num_children == 0 {
                // The znode has no data, or can't be read, or its data were omitted because the
                // page was too large. Reading it alone shows which.
                match client.get(&path).await {
                    Ok(node) => data = node.data,
                    Err(error) => {
                        done.failed.push(error.to_string());
                        continue;
                    }
                }
            }

            let written = match data {
                Some(data) if stat.num_children == 0 => {
                    write_file(client, &path, &data, &target, args.force).await.map(|bytes| {
                        done.files += 1;
                        done.bytes += bytes;
                        bar.inc_length(bytes);
                        bar.inc(bytes);
                        bar.set_message(format!("{} files", done.files));
                    })
                }
                data => {
                    if data.is_some_and(|data| !data.is_empty()) {
                        done.failed.push(format!(
                            "{path}: it has children and data; a folder cannot hold its data"
                        ));
                    }
                    make_folder(&target).map(|()| folders.push((path.clone(), target)))
                }
            };
            if let Err(failure) = written {
                done.failed.push(failure.text);
            }
        }
    }
    Ok(done)
}

/// Returns the path of `name` in the folder, if the name is a single plain path element.
fn inside(dir: &Path, name: &str) -> Option<PathBuf> {
    let mut components = Path::new(name).components();
    match (components.next(), components.next()) {
        (Some(Component::Normal(only)), None) if only == name => Some(dir.join(name)),
        _ => None,
    }
}

fn make_folder(target: &Path) -> Outcome {
    let named = |error: io::Error| Failure::failed(format!("{}: {error}", target.display()));
    match fs::create_dir(target) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            // A symbolic link to a folder could lead outside of the target.
            if fs::symlink_metadata(target).map_err(named)?.is_dir() {
                return Ok(());
            }
            Err(Failure::new(
                Exit::Conflict,
                format!("{}: it is there and no folder", target.display()),
            ))
        }
        other => other.map_err(named),
    }
}

async fn write_file(
    client: &Client,
    path: &str,
    data: &[u8],
    target: &Path,
    force: bool,
) -> Outcome<u64> {
    let named = |error: io::Error| Failure::failed(format!("{}: {error}", target.display()));
    if !force && fs::symlink_metadata(target).is_ok() {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{}: it exists; add --force to write over it", target.display()),
        ));
    }

    let mut file = NewFile::create(target, 0o666).map_err(named)?;
    let mut bytes = 0;
    let mut append = |piece: &[u8]| {
        bytes += piece.len() as u64;
        file.write_all(piece).map_err(named)
    };

    match large_files::Manifest::read(data) {
        Some(manifest) => large_files::fetch_into(client, path, &manifest?, &mut append).await?,
        None => append(data)?,
    }
    file.finish(target).map_err(named)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_written_outside_the_target() {
        let dir = Path::new("/t");
        assert_eq!(inside(dir, "a b"), Some(PathBuf::from("/t/a b")));
        for name in ["..", ".", "", "a/b", "/etc", "a/../b"] {
            assert_eq!(inside(dir, name), None, "{name}");
        }
        let temporary = tempfile::tempdir().expect("a folder");
        let link = temporary.path().join("link");
        std::os::unix::fs::symlink("/etc", &link).expect("a link");
        assert_eq!(make_folder(&link).expect_err("a link").exit, Exit::Conflict);
        assert!(make_folder(&temporary.path().join("new")).is_ok());
    }

    #[test]
    fn a_folder_that_is_not_empty_needs_force() {
        let dir = tempfile::tempdir().expect("a folder");
        assert!(
            prepare(dir.path(), false).is_ok()
                && prepare(&dir.path().join("new/deep"), false).is_ok()
        );
        assert_eq!(prepare(dir.path(), false).expect_err("not empty").exit, Exit::Conflict);
        assert!(prepare(dir.path(), true).is_ok());
    }
}
