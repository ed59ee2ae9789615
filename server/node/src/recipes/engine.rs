//! The engine that runs recipes, and the directory where a node keeps compiled components. There is
//! one engine per process, so that nodes that share a process compile a component only once.
//!
//! Not here: what is run and when (core/tree), and how (plugins/host).

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use quorate_common::printable;
use quorate_model::PluginId;
pub use quorate_plugin_host::{Admitted, Refused, STACK_BYTES, feature_level};
use quorate_plugin_host::{Cache, Host, UserCache};
use quorate_seam::{Disk, Open};

pub mod precompiled;

static HOST: OnceLock<Result<Host, String>> = OnceLock::new();

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::engine";

/// Returns the engine of this process.
///
/// Errors: a sentence, if this machine cannot run one.
pub fn host() -> Result<Host, String> {
    let create = || {
        Host::with_user_cache(Arc::new(log_line), user_cache()).map_err(|fault| fault.to_string())
    };
    HOST.get_or_init(create).clone()
}

/// Opens the user's cache if the environment names one. `quorate dev` does that for its nodes; a
/// service has none.
fn user_cache() -> Option<UserCache> {
    let folder = UserCache::configured_folder()?;
    let opened = UserCache::open(&folder).inspect_err(|error| {
        let variable = UserCache::VARIABLE;
        tracing::warn!(
            target: LOG_TARGET,
            folder = %folder.display(),
            %error,
            "the cache of recipes isn't used; name another one in {variable}"
        );
    });
    opened.ok()
}

/// Whether some node of this process waits for a recipe to be compiled.
pub fn is_compiling() -> bool {
    HOST.get().and_then(|host| host.as_ref().ok()).is_some_and(Host::is_awaited)
}

/// The engine epochs that this build runs, lowest and highest (rules.md 25).
pub const EPOCHS: (u32, u32) =
    (*quorate_plugin_host::EPOCHS.start(), *quorate_plugin_host::EPOCHS.end());

/// The longest line that a recipe can write into a node's log, in bytes.
const LOG_LINE_MAX: usize = 4_096;

/// Logs what a recipe reports, on one line: its author may not be the operator of this node.
fn log_line(instance: &str, level: u8, text: &str) {
    let text = printable::line(&text[..text.floor_char_boundary(LOG_LINE_MAX)]);
    match level {
        0 => tracing::error!(target: LOG_TARGET, instance, "{text}"),
        1 => tracing::warn!(target: LOG_TARGET, instance, "{text}"),
        2 => tracing::info!(target: LOG_TARGET, instance, "{text}"),
        _ => tracing::debug!(target: LOG_TARGET, instance, "{text}"),
    }
}

/// Compiled components as files of a directory. A failure is only logged: the component is then
/// compiled again.
pub(crate) struct Compiled {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Compiled {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, dir: dir.to_owned() }
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.disk.open(path, Open::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.disk.create_dir_all(&self.dir)?;
        // Several processes may share the directory.
        let new = self.dir.join(format!("{name}.{}", std::process::id()));
        let file = self.disk.open(&new, Open::CreateOrOpen)?;
        file.set_len(0)?;
        file.write_all_at(bytes, 0)?;
        self.disk.rename(&new, &self.dir.join(name))
    }

    fn log_failure(&self, what: &str, done: io::Result<()>) {
        if let Err(error) = done
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                target: LOG_TARGET,
                dir = %self.dir.display(),
                %error,
                "{what}; recipes are compiled at each start"
            );
        }
    }
}

impl Cache for Compiled {
    fn load(&self, name: &str) -> Option<Vec<u8>> {
        let read = self.read(&self.dir.join(name));
        read.map_err(|error| self.log_failure("a compiled recipe cannot be read", Err(error))).ok()
    }

    fn store(&self, name: &str, bytes: &[u8]) {
        self.log_failure("a compiled recipe cannot be kept", self.write(name, bytes));
    }

    fn remove(&self, name: &str) {
        self.log_failure(
            "a compiled recipe cannot be removed",
            self.disk.remove(&self.dir.join(name)),
        );
    }

    fn precompiled(&self, plugin: PluginId) -> Option<Vec<u8>> {
        precompiled::find(plugin)
    }

    fn retain(&self, suffix: &str) {
        for path in self.disk.list(&self.dir).unwrap_or_default() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if is_compiled(&name) && !name.ends_with(suffix) {
                self.log_failure(
                    "the files of another build cannot be removed",
                    self.disk.remove(&path),
                );
            }
        }
    }
}

/// Whether a file name can be one of ours: an operator may have configured a directory that has
/// other files, too.
fn is_compiled(name: &str) -> bool {
    let hash = name.split('-').next().unwrap_or_default();
    hash.len() == 64
        && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        && name.contains(".compiled")
}

#[cfg(test)]
mod tests {
    use quorate_seam::SystemDisk;

    use super::*;

    #[test]
    fn files_are_kept_by_name_and_other_builds_files_go() {
        let dir = tempfile::tempdir().expect("a directory");
        let compiled = Compiled::new(Arc::new(SystemDisk), &dir.path().join("compiled"));
        assert_eq!(compiled.load("a"), None, "a directory that is not there is an empty cache");
        let name = |engine: u32| format!("{}-{engine}.compiled", "a1".repeat(32));
        compiled.store(&name(1), b"one");
        compiled.store(&name(2), b"other");
        compiled.store(&name(1), b"1");
        assert_eq!(compiled.load(&name(1)).as_deref(), Some(&b"1"[..]));
        let strange = dir.path().join("compiled/notes.txt");
        std::fs::write(&strange, "mine").expect("it is written");
        compiled.retain("-1.compiled");
        assert_eq!(compiled.load(&name(2)), None);
        assert!(strange.exists(), "another program's file is left alone");
        compiled.remove(&name(1));
        compiled.remove(&name(1));
        assert_eq!(compiled.load(&name(1)), None);
    }
}
