//! The list of everything that is linked into the program (SBOM), as CycloneDX in JSON.
//!
//! It has the crates that cargo resolves for this platform, with the checksums of `Cargo.lock`, and
//! the sources of the interpreters. Not here: crates that only build scripts and tests use, and the
//! libraries of the system.

use std::{
    collections::{BTreeMap, BTreeSet},
    env::consts,
    fs,
    path::Path,
};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{HOME, VERSION, written_time};
use crate::{
    interpreters::sources::{MICROPYTHON, Pin, QUICKJS},
    step,
};

/// The crate with the program.
const PROGRAM: &str = "quorate-server";

/// Writes the list to a file.
pub(super) fn write(file: &Path) -> Result<()> {
    let platform = format!("{}-unknown-linux-gnu", consts::ARCH);
    let args = ["metadata", "--format-version", "1", "--locked", "--filter-platform", &platform];
    let metadata = serde_json::from_slice(&step::read(step::cargo_command(&args))?)?;
    let lock = fs::read_to_string(step::root().join("Cargo.lock"))?;
    let mut list = components(&metadata, &checksums(&lock)?)?;
    let components = list["components"].as_array_mut().context("components are a list")?;
    components.extend([QUICKJS, MICROPYTHON].iter().map(interpreter));
    components.push(sucrase()?);

    list["metadata"] = json!({
        "timestamp": written_time()?,
        "component": {
            "type": "application",
            "bom-ref": format!("quorate@{VERSION}"),
            "name": "quorate",
            "version": VERSION,
            "licenses": [{ "license": { "id": "Apache-2.0" } }],
            "externalReferences": [{ "type": "vcs", "url": HOME }],
        },
    });
    Ok(fs::write(file, serde_json::to_vec_pretty(&list)?)?)
}

/// Returns the component for the source of an interpreter. Both have the MIT licence.
fn interpreter(pin: &Pin) -> Value {
    let reference =
        format!("pkg:{}/{}@{}", pin.registry, pin.package, pin.version.replace('+', "%2B"));
    json!({
        "type": "library",
        "bom-ref": reference,
        "name": pin.package,
        "description": pin.name,
        "version": pin.version,
        "purl": reference,
        "licenses": [{ "expression": "MIT" }],
        "hashes": [{ "alg": "SHA-256", "content": pin.sha256 }],
    })
}

/// Returns the component for the compiler of TypeScript.
fn sucrase() -> Result<Value> {
    let lock = fs::read(step::root().join("plugins/script/javascript/tools/package-lock.json"))?;
    let lock: Value = serde_json::from_slice(&lock)?;
    let package = &lock["packages"]["node_modules/sucrase"];
    let version = package["version"].as_str().context("the lock file has no Sucrase")?;

    let reference = format!("pkg:npm/sucrase@{version}");
    Ok(json!({
        "type": "library",
        "bom-ref": reference,
        "name": "sucrase",
        "version": version,
        "purl": reference,
        "licenses": [{ "expression": package["license"] }],
    }))
}

/// Returns the checksums of a `Cargo.lock`, by name and version.
fn checksums(lock: &str) -> Result<BTreeMap<(String, String), String>> {
    let lock: toml::Table = lock.parse().context("Cargo.lock")?;
    let packages = lock
        .get("package")
        .and_then(toml::Value::as_array)
        .context("Cargo.lock lists no package")?;
    let text = |package: &toml::Value, key: &str| Some(package.get(key)?.as_str()?.to_owned());
    // The crates of this repository have none.
    let known = packages.iter().filter_map(|package| {
        Some(((text(package, "name")?, text(package, "version")?), text(package, "checksum")?))
    });
    Ok(known.collect())
}

/// Returns the components and what each of them depends on, from the output of `cargo metadata`.
fn components(metadata: &Value, checksums: &BTreeMap<(String, String), String>) -> Result<Value> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let by_id = |values: &Value| -> BTreeMap<String, Value> {
        list(values)
            .into_iter()
            .filter_map(|value| Some((value["id"].as_str()?.to_owned(), value)))
            .collect()
    };
    let packages = by_id(&metadata["packages"]);
    let nodes = by_id(&metadata["resolve"]["nodes"]);
    let program = packages
        .values()
        .find(|package| package["name"] == PROGRAM)
        .context("cargo knows no server")?;
    let program = program["id"].as_str().context("a package has an id")?;

    let reference = |id: &str| {
        let text = |key: &str| {
            packages.get(id).and_then(|package| package[key].as_str()).unwrap_or_default()
        };
        format!("pkg:cargo/{}@{}", text("name"), text("version"))
    };
    let mut found = BTreeSet::new();
    let mut queue = vec![program.to_owned()];
    let mut components = Vec::new();
    let mut dependencies = Vec::new();
    while let Some(id) = queue.pop() {
        if !found.insert(id.clone()) {
            continue;
        }
        let linked =
            |dep: &Value| list(&dep["dep_kinds"]).iter().any(|kind| kind["kind"].is_null());
        let needs: Vec<String> =
            list(&nodes.get(&id).context("every package is resolved")?["deps"])
                .iter()
                .filter(|dep| linked(dep))
                .filter_map(|dep| dep["pkg"].as_str().map(str::to_owned))
                .collect();
        let needed: BTreeSet<String> = needs.iter().map(|id| reference(id)).collect();
        dependencies.push(json!({ "ref": reference(&id), "dependsOn": needed }));
        queue.extend(needs);
        let package = &packages[&id];
        let name = package["name"].as_str().unwrap_or_default();
        let version = package["version"].as_str();
        let mut component = json!({
            "type": "library",
            "bom-ref": reference(&id),
            "name": name,
            "version": version,
            "purl": reference(&id),
        });
        if let Some(licence) = package["license"].as_str() {
            // Old crates separate their licences with a slash.
            component["licenses"] = json!([{ "expression": licence.replace('/', " OR ") }]);
        }
        if let Some(sum) = checksums.get(&(name.to_owned(), version.unwrap_or_default().to_owned()))
        {
            component["hashes"] = json!([{ "alg": "SHA-256", "content": sum }]);
        }
        components.push(component);
    }
    let sorted = |mut values: Vec<Value>, key: &str| {
        values.sort_by_key(|value| value[key].as_str().map(str::to_owned));
        values
    };
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "components": sorted(components, "bom-ref"),
        "dependencies": sorted(dependencies, "ref"),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_linked_is_listed_with_its_checksum() {
        let package = |name: &str, licence: &str| json!({ "id": name, "name": name, "version": "1.0.0", "license": licence });
        let dep = |name: &str, kind: Value| json!({ "pkg": name, "dep_kinds": [{ "kind": kind }] });
        let metadata = json!({
            "packages": [package(PROGRAM, "Apache-2.0"), package("used", "MIT/Apache-2.0"), package("builder", "MIT")],
            "resolve": { "nodes": [
                { "id": PROGRAM, "deps": [dep("used", Value::Null), dep("builder", json!("build"))] },
                { "id": "used", "deps": [] },
                { "id": "builder", "deps": [] },
            ] },
        });
        let lock =
            "version = 4\n[[package]]\nname = \"used\"\nversion = \"1.0.0\"\nchecksum = \"00ff\"\n";
        let list = components(&metadata, &checksums(lock).expect("valid")).expect("complete");
        let names: Vec<_> =
            list["components"].as_array().expect("a list").iter().map(|one| &one["name"]).collect();
        assert_eq!(names, [PROGRAM, "used"]);

        let used = &list["components"][1];
        assert_eq!(used["hashes"][0]["content"], "00ff");
        assert_eq!(used["licenses"][0]["expression"], "MIT OR Apache-2.0");
        assert_eq!(list["dependencies"][0]["dependsOn"], json!(["pkg:cargo/used@1.0.0"]));
    }
}
