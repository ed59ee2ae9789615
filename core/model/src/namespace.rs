//! The names and paths of isolated namespaces.
//!
//! The namespace `prod` has its znodes below `/quorate/namespaces/prod`, and recipe instances of
//! its own, such as `lock@prod`. Not here: how a client maps its paths and names to these
//! (`core/client`), and how a namespace is created (`core/tree`).

/// The parent of the roots of all namespaces.
pub const NAMESPACES_ROOT: &str = "/quorate/namespaces";

/// The parent of the roots of all recipe instances, also of those in namespaces.
pub const RECIPES_ROOT: &str = "/quorate/recipes";

/// Separates the name of an instance from that of its namespace.
pub const SEPARATOR: char = '@';

/// Greatest length of the name of a namespace, in bytes.
pub const NAME_MAX_BYTES: usize = 63;

/// Checks the name of a namespace.
///
/// Errors: a sentence that says what a name looks like.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if (1..=NAME_MAX_BYTES).contains(&name.len()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(format!(
        "{name:?} is no name of a namespace: 1 to {NAME_MAX_BYTES} letters, digits, '-' and '_'"
    ))
}

/// Returns the path below which a namespace has its znodes.
pub fn root(name: &str) -> String {
    format!("{NAMESPACES_ROOT}/{name}")
}

/// Returns the full name of an instance in a namespace.
pub fn instance_in(namespace: &str, instance: &str) -> String {
    format!("{instance}{SEPARATOR}{namespace}")
}

/// Splits the full name of an instance into its own name and that of its namespace, if it has one.
pub fn split_instance(full: &str) -> (&str, Option<&str>) {
    match full.split_once(SEPARATOR) {
        Some((instance, namespace)) => (instance, Some(namespace)),
        None => (full, None),
    }
}

/// Splits a path below `root` into its next element and the rest, which is empty or begins with a
/// slash.
fn split_below<'a>(path: &'a str, root: &str) -> Option<(&'a str, &'a str)> {
    let below = path.strip_prefix(root)?.strip_prefix('/')?;
    Some(below.split_at(below.find('/').unwrap_or(below.len())))
}

/// Splits a path in an instance's subtree into the instance's full name and the rest, which is
/// empty or begins with a slash.
pub fn split_recipe_path(path: &str) -> Option<(&str, &str)> {
    split_below(path, RECIPES_ROOT)
}

/// Returns the namespace if the path is its root or below it.
pub fn of_znode(path: &str) -> Option<&str> {
    split_below(path, NAMESPACES_ROOT).map(|(name, _)| name)
}

/// Returns the namespace if the path is in the subtree of one of its instances.
pub fn of_recipe_znode(path: &str) -> Option<&str> {
    split_instance(split_recipe_path(path)?.0).1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_its_namespace() {
        assert_eq!(of_znode(&root("prod")), Some("prod"));
        assert_eq!(of_znode("/quorate/namespaces/prod/a/b"), Some("prod"));
        assert_eq!(of_recipe_znode("/quorate/recipes/lock@prod/k/a@b"), Some("prod"));

        for outside in ["/prod", "/quorate/namespaces", "/quorate/recipes/lock/k/a@prod"] {
            assert_eq!((of_znode(outside), of_recipe_znode(outside)), (None, None), "{outside}");
        }
    }

    #[test]
    fn a_name_never_needs_quoting() {
        assert_eq!(check_name(&"n".repeat(NAME_MAX_BYTES)), Ok(()));
        for wrong in ["", "a/b", "a@b", "..", "ä", &"n".repeat(NAME_MAX_BYTES + 1)] {
            assert!(check_name(wrong).is_err(), "{wrong}");
        }
    }
}
