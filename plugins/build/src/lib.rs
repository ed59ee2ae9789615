//! Converts the core module from a compiler to a recipe component.
//!
//! A compiler for `wasm32-unknown-unknown` produces a core module whose imports and exports have
//! the names of the contract, `plugins/wit/recipe.wit`. [`component`] wraps it, so that authors
//! need no tool for the component model. A Rust module says for which world it was built; any other
//! module is treated as one for the world `recipe`. If the module lacks something or has something
//! beyond the contract, it is refused with an error that names it.
//!
//! [`script`] makes such a module from TypeScript or Python.
//!
//! Promises: the same input gives the same output, and the output is valid. Not here: compilers
//! (`cargo xtask plugins` and `quorate recipe build` run them), and what the host checks before it
//! accepts a component (`plugins/host`).

mod scaffold;
pub mod script;
mod unwind;

use anyhow::{Context, Result, bail};
use sha2::{Digest, Sha256};
use wit_component::{ComponentEncoder, StringEncoding};
use wit_parser::{Resolve, WorldId};

pub use scaffold::{scaffold, scaffold_script};
pub use unwind::add_unwinding;

/// The contract, for programs that only have this crate.
pub const CONTRACT: &str = include_str!("../../wit/recipe.wit");

/// Maximum size of a component, in bytes.
pub const COMPONENT_MAX_BYTES: usize = 4 * 1024 * 1024;

/// The prefix of the sections in which wit-bindgen stores the world of a module.
const WORLD_SECTION: &str = "component-type";

/// Parses the contract, and returns its world `recipe`.
fn contract() -> Result<(Resolve, WorldId)> {
    let mut resolve = Resolve::default();
    let package =
        resolve.push_str("recipe.wit", CONTRACT).context("the contract does not parse")?;
    let world = resolve.select_world(&[package], Some("recipe"))?;
    Ok((resolve, world))
}

/// Converts a core module to a component.
///
/// # Errors
/// If the bytes are no core module, if the module imports something that isn't in the contract or
/// lacks a required export, or if the component would be larger than 4 MiB.
pub fn component(module: &[u8]) -> Result<Vec<u8>> {
    if wasmparser::Parser::is_component(module) {
        bail!("this is a component already; pass the core module that the compiler wrote");
    }
    if !wasmparser::Parser::is_core_wasm(module) {
        bail!("this is not a WebAssembly module");
    }

    let mut module = module.to_vec();
    if !names_its_world(&module)? {
        let (resolve, world) = contract()?;
        wit_component::embed_component_metadata(
            &mut module,
            &resolve,
            world,
            StringEncoding::UTF8,
        )?;
    }

    let encoder = ComponentEncoder::default().validate(true).module(&module);
    let bytes = encoder.and_then(|mut encoder| encoder.encode()).map_err(|why| match missing_wasi(&why) {
        Some(import) => why.context(format!(
            "the module imports `{import}`: a recipe has no WASI; build it for wasm32-unknown-unknown"
        )),
        None => why.context("the module doesn't match the contract plugins/wit/recipe.wit"),
    })?;

    if bytes.len() > COMPONENT_MAX_BYTES {
        bail!(
            "component too large: {} bytes, limit {COMPONENT_MAX_BYTES}; build it for size",
            bytes.len()
        );
    }
    Ok(bytes)
}

/// Returns how many functions of a component or module calculate with floats.
///
/// # Errors
/// If the bytes are not WebAssembly.
pub fn float_functions(bytes: &[u8]) -> Result<usize> {
    let mut count = 0;
    for payload in wasmparser::Parser::new(0).parse_all(bytes) {
        if let wasmparser::Payload::CodeSectionEntry(body) =
            payload.context("this is not WebAssembly")?
        {
            let mut operators = body.get_operators_reader()?;
            while !operators.eof() {
                // Operators have the names of the text format: F64Add, I32TruncF64S.
                let name = format!("{:?}", operators.read()?);
                let name = name.split([' ', '(']).next().unwrap_or_default();
                if name.contains("F32") || name.contains("F64") {
                    count += 1;
                    break;
                }
            }
        }
    }

    Ok(count)
}

/// Returns the SHA-256 in hexadecimal, by which a cluster identifies a component.
#[must_use]
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

fn names_its_world(module: &[u8]) -> Result<bool> {
    for payload in wasmparser::Parser::new(0).parse_all(module) {
        if let wasmparser::Payload::CustomSection(section) =
            payload.context("this is not a WebAssembly module")?
            && section.name().starts_with(WORLD_SECTION)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the WASI module that an error mentions. This is the result of the most frequent mistake,
/// the wrong compilation target.
fn missing_wasi(why: &anyhow::Error) -> Option<&'static str> {
    let text = format!("{why:#}");
    ["wasi_snapshot_preview1", "wasi:", "env"].into_iter().find(|name| text.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_module_is_refused() {
        assert_eq!(
            component(b"hello").expect_err("text").to_string(),
            "this is not a WebAssembly module"
        );
        let empty = b"\0asm\x01\0\0\0";
        let why = format!("{:#}", component(empty).expect_err("an empty module exports nothing"));
        assert!(why.contains("plugins/wit/recipe.wit"), "{why}");
        let already = b"\0asm\x0d\0\x01\0";
        assert!(
            component(already)
                .expect_err("a component")
                .to_string()
                .contains("a component already")
        );
        let cut = b"\0asm\x01\0\0\0\x01\x7f";
        assert!(component(cut).is_err());
    }

    #[test]
    fn the_contract_parses() {
        let (resolve, world) = contract().expect("the contract");
        assert_eq!(resolve.worlds[world].name, "recipe");
    }

    #[test]
    fn digests_are_sha256() {
        assert_eq!(sha256(b""), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
    }
}
