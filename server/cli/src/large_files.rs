//! Files above the size limit of a value: how `import` stores them in parts, and how `get` and
//! `export` put them together again.
//!
//! The znode of the file contains a [`Manifest`]: a marker line, and the size, hash and location of
//! the parts. The parts are in znodes beside it, below
//! `<parent>/.quorate-parts/<name>/<hash>.<part size>/`, numbered from 00000000. They are written
//! before the manifest, so that readers see either the old file or the new one, but never a
//! mixture. Their location depends on their content, so that an interrupted import can continue. A
//! small file that begins with the marker is stored in parts, too, because everything that begins
//! with the marker is a manifest. See docs/import.md.
//!
//! Not here: compression, sharing parts between files.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, Error};
use quorate_model::{Acl, Code, Compare, Create, Step, Write, limits, path};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::exit::{Failure, Outcome};

/// The hidden znode beside a file, below which its parts are.
pub const HIDDEN: &str = ".quorate-parts";

/// Size of one part, in bytes: half of the limit, so that small writes never have to wait long for
/// a part.
pub const PART_BYTES: usize = limits::DATA_MAX_BYTES / 2;

/// Parts of one file that are read or written at the same time.
pub const PARTS_AT_ONCE: usize = 8;

/// The marker at the beginning of a manifest.
const MARK: &[u8] = b"quorate-parts 1\n";

/// The data of the znode for a file in parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Size of the whole file, in bytes.
    pub size: u64,
    /// SHA-256 of the whole file, in hex.
    pub sha256: String,
    /// Size of each part except the last, in bytes.
    pub part_bytes: u64,
}

impl Manifest {
    /// Returns the manifest for a file of this size and hash.
    pub fn new(size: u64, hash: &[u8]) -> Self {
        Self { size, sha256: hex::encode(hash), part_bytes: PART_BYTES as u64 }
    }

    /// Parses a manifest. Returns `None` if the data don't begin with the marker.
    pub fn read(data: &[u8]) -> Option<Outcome<Self>> {
        let rest = data.strip_prefix(MARK)?;
        let read = serde_json::from_slice::<Self>(rest).ok().filter(|manifest| {
            (1..=limits::DATA_MAX_BYTES as u64).contains(&manifest.part_bytes)
                && manifest.sha256.len() == 64
                && manifest.sha256.bytes().all(|byte| byte.is_ascii_hexdigit())
        });
        Some(read.ok_or_else(|| {
            Failure::failed(
                "it begins as a manifest of parts, but is none; see it with `quorate get --raw`",
            )
        }))
    }

    /// Returns the manifest as it is stored.
    pub fn bytes(&self) -> Bytes {
        let mut bytes = MARK.to_vec();
        bytes.extend(serde_json::to_vec(self).expect("numbers and text are always serializable"));
        bytes.into()
    }

    /// Number of parts.
    pub fn count(&self) -> u64 {
        self.size.div_ceil(self.part_bytes)
    }

    /// The name of the znode above the parts.
    fn folder(&self) -> String {
        format!("{}.{}", self.sha256, self.part_bytes)
    }

    /// Returns the path of a part of the file at `path`.
    pub fn part(&self, path: &str, number: u64) -> String {
        format!("{}/{}/{number:08}", parts_root(path), self.folder())
    }
}

/// Whether a file must be stored in parts.
pub fn needed(data: &[u8]) -> bool {
    data.len() > PART_BYTES || data.starts_with(MARK)
}

/// Returns the path below which all parts of a file are.
fn parts_root(file: &str) -> String {
    let parent = path::parent_of(file).unwrap_or("/");
    path::join(&path::join(parent, HIDDEN), path::name_of(file))
}

/// Writes the parts, but not the manifest. `part(n)` reads the n-th part; it isn't called for parts
/// that are already stored.
///
/// Errors: those of the cluster and those of `part`.
pub async fn store(
    client: &Client,
    path: &str,
    manifest: &Manifest,
    part: impl Fn(u64) -> Outcome<Bytes>,
) -> Outcome {
    let parts_root = parts_root(path);
    let folder = format!("{parts_root}/{}", manifest.folder());
    let hidden = path::parent_of(&parts_root).unwrap_or("/").to_owned();
    let empty = |path: &str| {
        let create = Create { path: path.into(), acl: Acl::open(), ..Create::default() };
        Step::CreateIfAbsent(create)
    };
    client.multi(vec![empty(&hidden), empty(&parts_root), empty(&folder)]).await?;

    let stored: std::collections::BTreeSet<String> =
        client.children(&folder).await?.into_iter().collect();
    let missing = (0..manifest.count()).filter(|number| !stored.contains(&format!("{number:08}")));
    stream::iter(missing.map(Ok::<u64, Failure>))
        .try_for_each_concurrent(PARTS_AT_ONCE, |number| {
            let data = part(number);
            async move {
                let create = Create {
                    path: manifest.part(path, number),
                    data: Some(data?),
                    acl: Acl::open(),
                    ..Create::default()
                };
                client.submit_write(Write::Multi(vec![Step::CreateIfAbsent(create)])).await?;
                Ok(())
            }
        })
        .await
}

/// Reads all parts in order, and checks size and hash.
///
/// Errors: a missing or damaged part; those of the cluster and of `sink`.
pub async fn fetch_into(
    client: &Client,
    path: &str,
    manifest: &Manifest,
    mut sink: impl FnMut(&[u8]) -> Outcome,
) -> Outcome {
    let mut hash = Sha256::new();
    let mut size = 0;
    let mut nodes = stream::iter(0..manifest.count())
        .map(|number| client.get(manifest.part(path, number)))
        .buffered(PARTS_AT_ONCE);
    while let Some(node) = nodes.next().await {
        let node = node.map_err(|error| Failure {
            text: format!("{path}: a part is missing; import it again: {error}"),
            ..Failure::from(error)
        })?;
        hash.update(node.bytes());
        size += node.bytes().len() as u64;
        sink(node.bytes())?;
    }

    let found = hex::encode(hash.finalize());
    if size != manifest.size || found != manifest.sha256 {
        return Err(Failure::failed(format!(
            "{path}: the parts make {size} bytes with sha256 {found}, the manifest says {} and {}; \
             import it again",
            manifest.size, manifest.sha256
        )));
    }
    Ok(())
}

/// Reads a whole file into memory.
///
/// Errors: as [`fetch_into`].
pub async fn fetch(client: &Client, path: &str, manifest: &Manifest) -> Outcome<Vec<u8>> {
    let mut whole = Vec::new();
    fetch_into(client, path, manifest, |part| {
        whole.extend_from_slice(part);
        Ok(())
    })
    .await?;
    Ok(whole)
}

/// Deletes the parts of the file at `path`, except those of `keep`. It is no error if there are
/// none.
///
/// Errors: those of the cluster.
pub async fn sweep(client: &Client, path: &str, keep: Option<&Manifest>) -> Result<(), Error> {
    if path == "/" {
        return Ok(());
    }
    let parts_root = parts_root(path);
    let ignore_missing =
        |error: Error| if error.code() == Code::NoNode { Ok(()) } else { Err(error) };

    let Some(keep) = keep else {
        if client.exists(&parts_root).await?.is_none() {
            return Ok(());
        }
        client.delete_tree(&parts_root).await.map(|_| ()).or_else(ignore_missing)?;
        // If this was the last file in parts, its hidden parent is deleted, too. That fails if
        // another import uses it.
        let hidden = path::parent_of(&parts_root).unwrap_or("/").to_owned();
        return match client.delete(hidden).await {
            Err(error) if matches!(error.code(), Code::NotEmpty | Code::NoNode) => Ok(()),
            other => other,
        };
    };

    for name in client.children(&parts_root).await? {
        if name != keep.folder() {
            client
                .delete_tree(format!("{parts_root}/{name}"))
                .await
                .map(|_| ())
                .or_else(ignore_missing)?;
        }
    }
    Ok(())
}

/// The outcome of writing the data of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put {
    /// The znode was created.
    Created,
    /// The znode existed, and its data were replaced.
    Replaced,
    /// The znode has children, so it can't become a file. Nothing was changed.
    HasChildren,
}

/// Creates a znode, or replaces the data of an existing one. The first write is sent when the
/// future is first polled, which determines its order.
///
/// Errors: those of the cluster.
pub async fn put(client: &Client, path: &str, data: Bytes) -> Result<Put, Error> {
    // Tries to create first, instead of a transaction for both cases: the data are sent only once,
    // and most imports are first imports.
    loop {
        match client.create(path, data.clone()).await {
            Ok(_) => return Ok(Put::Created),
            Err(error) if error.code() == Code::NodeExists => {}
            Err(error) => return Err(error),
        }

        let replace = Step::Set { path: path.into(), data: Some(data.clone()), version: -1 };
        let childless = Compare::NumChildren(path.into(), 0);
        match client
            .txn()
            .when(childless)
            .then(replace)
            .or_else(Step::Check { path: path.into(), version: -1 })
            .commit()
            .await
        {
            Ok(done) => return Ok(if done.succeeded { Put::Replaced } else { Put::HasChildren }),
            // Another client has deleted the znode in between.
            Err(error) if error.code() == Code::NoNode => {}
            Err(error) => return Err(error),
        }
    }
}

/// Deletes the parts of a file whose manifest couldn't be stored. Parts of an earlier version are
/// kept.
///
/// Errors: those of the cluster.
pub async fn discard(client: &Client, path: &str, manifest: &Manifest) -> Result<(), Error> {
    let parts_root = parts_root(path);
    let hidden = path::parent_of(&parts_root).unwrap_or("/").to_owned();
    let ignore_missing = |error: Error| match error.code() {
        Code::NoNode | Code::NotEmpty => Ok(()),
        _ => Err(error),
    };
    client
        .delete_tree(format!("{parts_root}/{}", manifest.folder()))
        .await
        .map(drop)
        .or_else(ignore_missing)?;
    client.delete(parts_root).await.or_else(ignore_missing)?;
    client.delete(hidden).await.or_else(ignore_missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_read_as_it_was_written() {
        let manifest = Manifest::new(3 * PART_BYTES as u64 + 1, &Sha256::digest(b"x"));
        assert_eq!(manifest.count(), 4);
        assert_eq!(
            Manifest::read(&manifest.bytes()).expect("a manifest").expect("sound"),
            manifest
        );
        let part = manifest.part("/docs/big.tar", 3);
        assert_eq!(
            part,
            format!("/docs/.quorate-parts/big.tar/{}.{PART_BYTES}/00000003", manifest.sha256)
        );
        assert!(manifest.part("/top", 0).starts_with("/.quorate-parts/top/"));
        quorate_model::path::validate(&part).expect("a valid path");
    }

    #[test]
    fn the_example_of_the_manual_is_a_real_manifest() {
        let file = vec![0; 1_500_000];
        let manifest = Manifest::new(file.len() as u64, &Sha256::digest(&file)).bytes();
        let text = std::str::from_utf8(&manifest).expect("UTF-8");

        let page = include_str!("../../../docs/import.md");
        assert!(page.contains(&format!("```\n{text}\n```")), "{text}");
    }

    #[test]
    fn what_begins_with_the_mark_is_a_manifest_or_damaged() {
        assert!(Manifest::read(b"plain").is_none() && Manifest::read(b"").is_none());
        assert!(Manifest::read(b"quorate-parts 1\n{}").expect("marked").is_err());
        let wild = br#"{"size":1,"sha256":"../../x","part_bytes":1}"#;
        assert!(Manifest::read(&[MARK, wild].concat()).expect("marked").is_err());
        let huge = format!(r#"{{"size":1,"sha256":"{}","part_bytes":99999999}}"#, "a".repeat(64));
        assert!(Manifest::read(&[MARK, huge.as_bytes()].concat()).expect("marked").is_err());
    }

    #[test]
    fn parts_are_needed_above_the_limit_and_for_the_mark() {
        assert!(!needed(&vec![0; PART_BYTES]) && needed(&vec![0; PART_BYTES + 1]));
        assert!(needed(&[MARK, b"anything"].concat()) && !needed(b""));
    }
}
