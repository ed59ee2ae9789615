//! Paths that begin with `~`, as a shell reads them.
//!
//! Not here: `~name`, the home folder of another user.

use std::path::{Path, PathBuf};

/// Returns a path with the user's home folder in the place of a leading `~`.
pub(crate) fn expanded(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::tls::Tls;

    #[test]
    fn only_a_leading_tilde_is_the_home_folder() {
        let home = std::env::home_dir().expect("the user has one");
        assert_eq!(expanded(Path::new("~/.cache/app")), home.join(".cache/app"));
        assert_eq!(expanded(Path::new("~")), home);
        for other in ["~ann/x", "a/~/b", "./~", "/~"] {
            assert_eq!(expanded(Path::new(other)), Path::new(other));
        }
    }

    #[test]
    fn certificates_may_be_in_the_home_folder() {
        let home = std::env::home_dir().expect("the user has one");
        let files = |folder: &Path| {
            let with_ca = Tls::new().ca_file(folder.join("ca"));
            with_ca.cert_file(folder.join("cert")).key_file(folder.join("key"))
        };
        assert_eq!(files(Path::new("~")), files(&home));
    }
}
