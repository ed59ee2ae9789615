//! What belongs to the program besides its binary: completions for shells, man pages, the
//! interpreters for script recipes, and the licence.
//!
//! The program writes completions and pages itself, so it must run on this machine. Not here: the
//! unit and the configuration, which only some packages have.

use std::{fs, io::Write, path::Path, process::Command, rc::Rc};

use anyhow::{Context, Result, ensure};
use flate2::{Compression, GzBuilder};

use super::{archive::File, binary::Binary, source};
use crate::{interpreters, step};

/// Files that packages put in different folders.
pub(super) struct Contents {
    /// Name of the shell, and its script.
    completions: Vec<(&'static str, Rc<[u8]>)>,
    /// Name of the file, and the compressed page.
    pages: Vec<(String, Rc<[u8]>)>,
    /// Name of the file, and an interpreter or their licences.
    interpreters: Vec<(&'static str, Rc<[u8]>)>,
    pub(super) licence: Rc<[u8]>,
}

/// Has the program write its completions and man pages, and builds the interpreters.
pub(super) fn collect(binary: &Binary, work: &Path) -> Result<Contents> {
    let run = |args: &[&str]| {
        let mut command = Command::new(&binary.path);
        command.args(args);
        step::read(command)
            .context("the packages need a binary of `quorate` that runs on this machine")
    };

    let mut completions = Vec::new();
    for shell in ["bash", "zsh", "fish"] {
        completions.push((shell, run(&["completion", shell])?.into()));
    }

    let folder = work.join("man");
    run(&["man", &folder.display().to_string()])?;
    let mut pages = Vec::new();
    for entry in fs::read_dir(&folder)? {
        let entry = entry?;
        // Without a time and a name, so that the same page gives the same bytes.
        let mut compressed = GzBuilder::new().write(Vec::new(), Compression::default());
        compressed.write_all(&fs::read(entry.path())?)?;
        pages.push((
            format!("{}.gz", entry.file_name().to_string_lossy()),
            compressed.finish()?.into(),
        ));
    }
    pages.sort();
    ensure!(!pages.is_empty(), "`quorate man` wrote no page");

    let built = interpreters::files().context("the interpreters can't be built")?;
    let interpreters = built.into_iter().map(|(name, bytes)| (name, bytes.into())).collect();
    Ok(Contents { completions, pages, interpreters, licence: source("LICENSE")? })
}

impl Contents {
    /// Returns the interpreters below `share`. The program looks for that folder beside its own.
    pub(super) fn interpreters_below(&self, share: &str) -> Vec<File> {
        let file = |(name, bytes): &(&str, Rc<[u8]>)| {
            File::new(format!("{share}/{}/{name}", interpreters::FOLDER), bytes.clone())
        };
        self.interpreters.iter().map(file).collect()
    }

    /// Returns completions, man pages and interpreters below `share`, such as `usr/share`. `zsh` is
    /// the folder in which the system's zsh looks for completions.
    pub(super) fn below(&self, share: &str, zsh: &str) -> Vec<File> {
        let place = |shell: &str| match shell {
            "bash" => format!("{share}/bash-completion/completions/quorate"),
            "zsh" => format!("{share}/zsh/{zsh}/_quorate"),
            _ => format!("{share}/fish/vendor_completions.d/quorate.fish"),
        };
        let scripts =
            self.completions.iter().map(|(shell, script)| File::new(place(shell), script.clone()));
        let pages = self
            .pages
            .iter()
            .map(|(name, page)| File::new(format!("{share}/man/man1/{name}"), page.clone()));
        scripts.chain(pages).chain(self.interpreters_below(share)).collect()
    }
}
