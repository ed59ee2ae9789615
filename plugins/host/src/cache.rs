//! Stores compiled components for the next start of a node. Compiling the standard recipes takes seconds, but loading
//! them only milliseconds.
//!
//! A file begins with the SHA-256 of its contents, followed by the compiled component in the engine's format. Its name
//! contains the component's hash and the engine's settings, so that no other engine loads it. If anything is missing or
//! damaged, the component is compiled again, so a bad cache costs time and has no other effect.
//!
//! Not here: durability, because nothing of value can be lost; protection from other writers to the cache, which is in
//! the node's own directory (rules.md 27).

use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_model::PluginId;
use sha2::{Digest, Sha256};
use wasmtime::{Engine, component::Component};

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
    /// Returns what [`crate::precompile`] has returned for a component in this same build, if the program contains it.
    fn precompiled(&self, _plugin: PluginId) -> Option<Vec<u8>> {
        None
    }
}

/// Returns the suffix of file names for this engine. Another build, processor or setting has a different one.
pub(crate) fn suffix(engine: &Engine) -> String {
    let mut hasher = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    crate::reset::VERSION.hash(&mut hasher);
    format!("-{:016x}.compiled", hasher.finish())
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

/// Loads a compiled component from its file or from the program, if it is undamaged and fits this engine.
pub(crate) fn load(cache: &dyn Cache, engine: &Engine, plugin: PluginId) -> Option<Component> {
    let stored = cache.load(&name(engine, plugin)).and_then(|bytes| deserialize(engine, &bytes));
    stored.or_else(|| deserialize(engine, &cache.precompiled(plugin)?))
}

fn deserialize(engine: &Engine, bytes: &[u8]) -> Option<Component> {
    let (sum, compiled) = bytes.split_first_chunk::<32>()?;
    if Sha256::digest(compiled).as_slice() != sum {
        return None;
    }
    // SAFETY: the engine requires bytes that `serialize` has returned. They come from the program's own file or from a
    // cache that only this node can write to. The checksum shows that they are unchanged, and the engine itself refuses
    // those of another version or with other settings.
    #[allow(unsafe_code)]
    let component = unsafe { Component::deserialize(engine, compiled) };
    component.ok()
}
