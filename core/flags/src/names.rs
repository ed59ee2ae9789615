//! Where flag sets are in the cluster, and which names they can have.

/// The parent of all flag sets.
pub const FLAGS_ROOT: &str = "/flags";

/// What [`is_set_name`] accepts, for error messages.
pub const SET_NAME_RULE: &str =
    "1 to 128 letters, digits, '-', '_' or '.', not beginning with a dot";

/// Whether a flag set can have this name. It is one part of a path. Names that begin with a dot are
/// for other data below [`FLAGS_ROOT`], such as histories.
pub fn is_set_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=128).contains(&name.len()) && !name.starts_with('.') && name.chars().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_sets_are_one_visible_part_of_a_path() {
        for good in ["app", "app-2.ios_beta", &"a".repeat(128)] {
            assert!(is_set_name(good), "{good}");
        }
        for bad in ["", ".history", "..", "a/b", "a b", "ä", &"a".repeat(129)] {
            assert!(!is_set_name(bad), "{bad}");
        }
    }
}
