//! The step `notes`: the three faces of `examples/notes` together.
//!
//! It uses the tools of the steps `desktop`, `swift` and `console`. Not here: the test itself
//! (`server/console-tests/notes.test.mjs`).

use std::fs;

use anyhow::Result;

use crate::{
    console,
    sdk::{self, display, python, swift},
    step,
    verify::{Report, run_tests},
};

/// Builds the faces, and runs their test.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    python::require_python()?;
    let mut test = console::tests(&["notes.test.mjs"])?;
    test.env("QUORATE_TEST_DISPLAY", display::install_tools()?);

    let built = sdk::build()?;
    python::place_native_part(&built)?;
    let phone = swift::build_example("notes", &built)?;
    let words = [phone.get_program()].into_iter().chain(phone.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    test.env("QUORATE_TEST_PHONE", serde_json::to_string(&words)?);

    // Swift's programs see only the checkout and the target directory.
    let folder = step::target().join("tmp");
    fs::create_dir_all(&folder)?;
    test.env("QUORATE_TEST_FOLDER", folder);
    run_tests("notes", test, report)
}
