//! The container image, as an OCI image layout in a tar archive. It is written without a container
//! engine.
//!
//! It contains the program, glibc from Debian, and nothing else: no shell and no package manager.
//! The program runs as a user without rights, and writes only to `/var/lib/quorate` and `/tmp`, so
//! the rest can be read-only. The archive also has Docker's own list, so `docker load` and
//! `podman load` both read it.
//!
//! Not here: images for several processors in one archive, and pushing to a registry.

use std::{env::consts, fs, path::Path, rc::Rc};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{
    HOME, Processor, Release, SUMMARY, VERSION,
    archive::{File, gzip, tar},
    base, sha256, written_time,
};

/// The user `nonroot` of other images without a shell, too.
const USER: u64 = 65_532;

const DATA: &str = "var/lib/quorate";

const ACCOUNTS: &str = "root:x:0:0:root:/root:/sbin/nologin\nquorate:x:65532:65532:Quorate:/var/lib/quorate:/sbin/nologin\n";
const GROUPS: &str = "root:x:0:\nquorate:x:65532:\n";

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// The contents of the archive: blobs, each named after its checksum.
#[derive(Default)]
struct Blobs(Vec<File>);

impl Blobs {
    /// Adds a blob, and returns how others refer to it.
    fn add(&mut self, kind: &str, bytes: Vec<u8>) -> Value {
        let digest = sha256(&bytes);
        let size = bytes.len();
        self.0.push(File::new(format!("blobs/sha256/{digest}"), bytes.into()));
        json!({ "mediaType": kind, "digest": format!("sha256:{digest}"), "size": size })
    }
}

/// Makes `quorate-VERSION-linux-PROCESSOR.oci.tar`.
pub(super) fn make(release: &Release) -> Result<()> {
    let processor = Processor::this()?.go;
    let mut program = vec![
        File::program("usr/bin/quorate", release.binary.bytes.clone()),
        File::new("usr/share/doc/quorate/copyright", release.contents.licence.clone()),
        File::folder(DATA, 0o700, USER),
    ];
    program.extend(release.contents.interpreters_below("usr/share"));

    let mut blobs = Blobs::default();
    let mut layers = Vec::new();
    let mut contents = Vec::new();
    // The system comes first: it seldom changes, so an update downloads only the program.
    for files in [system(release)?, program] {
        let layer = tar(&files)?;
        contents.push(format!("sha256:{}", sha256(&layer)));
        layers.push(
            blobs.add("application/vnd.oci.image.layer.v1.tar+gzip", gzip(&layer, release.effort)?),
        );
    }

    let created = written_time()?;
    let config = json!({
        "created": created,
        "architecture": processor,
        "os": consts::OS,
        "config": {
            "User": format!("{USER}:{USER}"),
            "Entrypoint": ["/usr/bin/quorate"],
            "Env": ["PATH=/usr/bin", format!("HOME=/{DATA}"), format!("QUORATE_NODE__DATA=/{DATA}")],
            "WorkingDir": format!("/{DATA}"),
            "Volumes": { format!("/{DATA}"): {} },
            "ExposedPorts": { "2181/tcp": {}, "2281/tcp": {}, "2381/tcp": {}, "9181/tcp": {} },
            "StopSignal": "SIGTERM",
            // Docker and podman run it; Kubernetes has its own probes. The socket needs no
            // certificate. Times are in nanoseconds.
            "Healthcheck": {
                "Test": ["CMD", "/usr/bin/quorate", "--endpoints", format!("unix:/{DATA}/admin.sock"), "cluster", "status"],
                "Interval": 10_000_000_000_u64,
                "Timeout": 5_000_000_000_u64,
                "StartPeriod": 30_000_000_000_u64,
                "Retries": 3,
            },
            "Labels": {
                "org.opencontainers.image.title": "quorate",
                "org.opencontainers.image.description": SUMMARY,
                "org.opencontainers.image.version": VERSION,
                "org.opencontainers.image.licenses": "Apache-2.0",
                "org.opencontainers.image.source": HOME,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": contents },
        "history": [
            { "created": created, "created_by": "glibc from Debian" },
            { "created": created, "created_by": "cargo xtask dist" },
        ],
    });
    let config =
        blobs.add("application/vnd.oci.image.config.v1+json", serde_json::to_vec(&config)?);

    let path = |blob: &Value| {
        blob["digest"].as_str().map(|digest| format!("blobs/{}", digest.replace(':', "/")))
    };
    let name = format!("quorate:{VERSION}");
    let docker = json!([{
        "Config": path(&config),
        "RepoTags": [name],
        "Layers": layers.iter().map(path).collect::<Vec<_>>(),
    }]);

    let manifest =
        json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers });
    let mut manifest = blobs.add(MANIFEST, serde_json::to_vec(&manifest)?);
    manifest["platform"] = json!({ "architecture": processor, "os": consts::OS });
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": VERSION,
        "io.containerd.image.name": format!("docker.io/library/{name}"),
    });
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [manifest],
    });

    let file = |name: &str, value: &Value| -> Result<File> {
        Ok(File::new(name, serde_json::to_vec(value)?.into()))
    };
    let mut files = vec![
        file("oci-layout", &json!({ "imageLayoutVersion": "1.0.0" }))?,
        file("index.json", &index)?,
        file("manifest.json", &docker)?,
    ];
    files.extend(blobs.0);

    let archive = format!("quorate-{VERSION}-linux-{}.oci.tar", consts::ARCH);
    Ok(fs::write(release.folder.join(archive), tar(&files)?)?)
}

/// Returns what the program needs from a system: glibc, accounts, and a folder for temporary files.
fn system(release: &Release) -> Result<Vec<File>> {
    let root = base::install()?;
    let read = |path: &Path| -> Result<Rc<[u8]>> {
        Ok(fs::read(root.join(path))
            .with_context(|| format!("Debian has no {}", path.display()))?
            .into())
    };
    let text = |path: &str, text: &str| File::new(path, text.as_bytes().into());

    let needs = &release.binary.needs;
    let folder = format!("usr/lib/{}-linux-gnu", consts::ARCH);
    let loader =
        Path::new(&needs.loader).file_name().context("the loader is a file")?.to_string_lossy();
    let mut files = vec![
        File::folder("tmp", 0o1777, 0),
        text("etc/passwd", ACCOUNTS),
        text("etc/group", GROUPS),
        text("etc/nsswitch.conf", "hosts: files dns\n"),
        File::new("etc/os-release", read(Path::new("usr/lib/os-release"))?),
        File::program(
            needs.loader.trim_start_matches('/'),
            read(&Path::new(&folder).join(&*loader))?,
        ),
    ];

    for library in needs.libraries.iter().filter(|library| **library != loader) {
        let path = format!("{folder}/{library}");
        files.push(File::new(path.clone(), read(Path::new(&path))?));
    }
    for package in ["libc6", "libgcc-s1"] {
        let path = format!("usr/share/doc/{package}/copyright");
        files.push(File::new(path.clone(), read(Path::new(&path))?));
    }

    Ok(files)
}
