//! Stores compiled components for the next start of a node. Compiling the standard recipes takes
//! seconds, but loading them only milliseconds.
//!
//! A file begins with the SHA-256 of its contents, followed by the compiled component in the
//! engine's format. Its name contains the component's hash and the engine's settings, so that no
//! other engine loads it. If anything is missing or damaged, the component is compiled again, so a
//! bad cache costs time and has no other effect.
//!
//! Not here: durability, because nothing of value can be lost; protection from other writers to the
//! cache, which is in the node's own directory (rules.md 27); the folder that the processes of a
//! user share (`user_cache.rs`).

use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_model::PluginId;
use sha2::{Digest, Sha256};
use wasmtime::{Engine, component::Component};

use crate::user_cache::{self, UserCache};

/// Storage for files that only this node can write. Loaded files are executed as native code.
pub trait Cache: Send + Sync {
    /// Returns the contents of a file; `None` if it doesn't exist or can't be read.
    fn load(&self, name: &str) -> Option<Vec<u8>>;
    /// Stores a file, either completely or not at all.
    fn store(&self, name: &str, bytes: &[u8]);
    /// Removes a file if it exists.
    fn remove(&self, name: &str);
    /// Removes all stored files whose names don't end with `suffix`.
    fn retain(&self, suffix: &str);
    /// Returns what [`crate::precompile`] has returned for a component in this same build, if the
    /// program contains it.
    fn precompiled(&self, _plugin: PluginId) -> Option<Vec<u8>> {
        None
    }
}

/// Returns the suffix of file names for this engine. Another build, processor or setting has a
/// different one.
pub(crate) fn suffix(engine: &Engine) -> String {
    format!("-{:016x}.compiled", engine_hash(engine))
}

fn engine_hash(engine: &Engine) -> u64 {
    let mut hasher = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    crate::reset::VERSION.hash(&mut hasher);
    hasher.finish()
}

pub(crate) fn name(engine: &Engine, plugin: PluginId) -> String {
    format!("{plugin}{}", suffix(engine))
}

/// Stores a compiled component.
pub(crate) fn store(cache: &dyn Cache, engine: &Engine, plugin: PluginId, component: &Component) {
    // The cache is optional: without this file, the component is compiled again.
    let Ok(compiled) = component.serialize() else { return };
    cache.store(&name(engine, plugin), &with_checksum(&compiled));
}

pub(crate) fn with_checksum(compiled: &[u8]) -> Vec<u8> {
    [Sha256::digest(compiled).as_slice(), compiled].concat()
}

/// Loads a compiled component from its file or from the program, if it is undamaged and fits this
/// engine.
pub(crate) fn load(cache: &dyn Cache, engine: &Engine, plugin: PluginId) -> Option<Component> {
    let stored = cache.load(&name(engine, plugin)).and_then(|bytes| deserialize(engine, &bytes));
    stored.or_else(|| deserialize(engine, &cache.precompiled(plugin)?))
}

/// Loads a component from the user's cache, or compiles it and stores it there. Of the processes
/// that need it at the same time, one compiles it and the others wait.
///
/// The name has the hash of the bytes that are compiled, because builds with different additions
/// share the folder.
pub(crate) fn load_or_compile(
    cache: &UserCache,
    engine: &Engine,
    bytes: &[u8],
    compile: impl FnOnce() -> wasmtime::Result<Component>,
) -> wasmtime::Result<Component> {
    let hash = PluginId(Sha256::digest(bytes).into());
    let name = format!("{hash}-{:016x}{}", engine_hash(engine), user_cache::EXTENSION);
    let load = || deserialize_verified(engine, &cache.load(&name)?);
    if let Some(component) = load() {
        return Ok(component);
    }

    let _lock = cache.lock(&name);
    if let Some(component) = load() {
        return Ok(component);
    }

    let component = compile()?;
    if let Ok(compiled) = component.serialize() {
        cache.store(&name, &compiled);
    }
    Ok(component)
}

/// As [`load_or_compile`], for the core module of an interpreter.
pub(crate) fn load_or_compile_module(
    cache: &UserCache,
    engine: &Engine,
    bytes: &[u8],
) -> wasmtime::Result<wasmtime::Module> {
    let hash = PluginId(Sha256::digest(bytes).into());
    let name = format!("{hash}-{:016x}{}", engine_hash(engine), user_cache::EXTENSION);
    let _lock = cache.lock(&name);
    if let Some(compiled) = cache.load(&name) {
        // SAFETY: as in `deserialize_verified`; the cache has verified the checksum.
        #[allow(unsafe_code)]
        let loaded = unsafe { wasmtime::Module::deserialize(engine, compiled) };
        if loaded.is_ok() {
            return loaded;
        }
    }

    let module = wasmtime::Module::new(engine, bytes)?;
    if let Ok(compiled) = module.serialize() {
        cache.store(&name, &compiled);
    }
    Ok(module)
}

fn deserialize(engine: &Engine, bytes: &[u8]) -> Option<Component> {
    let (sum, compiled) = bytes.split_first_chunk::<32>()?;
    if Sha256::digest(compiled).as_slice() != sum {
        return None;
    }
    deserialize_verified(engine, compiled)
}

/// Loads code whose checksum the caller has verified.
fn deserialize_verified(engine: &Engine, compiled: &[u8]) -> Option<Component> {
    // SAFETY: the engine requires bytes that `serialize` has returned. They come from the program's
    // own file or from a cache that only this node or its user can write to. The checksum shows
    // that they are unchanged, and the engine itself refuses those of another version or with other
    // settings.
    #[allow(unsafe_code)]
    let component = unsafe { Component::deserialize(engine, compiled) };
    component.ok()
}
