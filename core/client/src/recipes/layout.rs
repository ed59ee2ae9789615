//! Where locks, semaphores and elections keep their znodes, for programs that list or watch them.
//!
//! Not here: the data of these znodes, which only the recipes read.

/// The folder of an instance that has a child for each key that is held or waited for.
pub const KEYS_FOLDER: &str = "k";

/// The names of holders' znodes begin like this; those of waiting calls don't.
const HOLDER_PREFIX: &str = "h";

/// Returns the path of a key's folder, relative to the instance.
pub(super) fn key_folder(key: &str) -> String {
    format!("{KEYS_FOLDER}/{key}")
}

/// Whether `path` is the znode of a holder in the folder of a key.
pub(super) fn is_holder(folder: &str, path: &str) -> bool {
    let name = path.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/'));
    name.is_some_and(|name| name.starts_with(HOLDER_PREFIX))
}
