//! Checks that the committed components for the tests of other crates match their sources. If this
//! fails after an intended change of the sources, run it with QUORATE_REBUILD=1 to write the
//! components again.

use std::{fs, path::Path};

use crate::common;

#[test]
fn committed_guests_are_what_their_text_builds() {
    for (name, text) in [
        ("basic", common::BASIC.to_owned()),
        ("moving", common::moving(false)),
        ("looping", common::looping()),
        ("capped", common::capped(common::BASIC)),
    ] {
        let committed =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/guests/{name}.wasm"));
        let built = common::component(&text);
        if std::env::var_os("QUORATE_REBUILD").is_some() {
            fs::write(&committed, &built).expect("it can be written");
        }
        let stored = fs::read(&committed).expect("it is committed");
        assert!(stored == built, "{} is not what {name}.wat builds", committed.display());
    }
}
