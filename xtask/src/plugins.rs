//! `cargo xtask plugins`: builds the committed recipe components from their sources. With
//! `--check`, compares them.
//!
//! The compilers are those of Debian stable (rustc 1.85 with its wasm32 library, lld, clang 19).
//! They are unpacked into `target/tools` and run with their own loader, so that the result is the
//! same on every machine with any toolchain. This needs no root rights, no container, and no
//! network after the first time. The sources are copied into one folder with the same layout
//! everywhere, and paths are remapped. Guests depend on nothing but `quorate-guest`, which has no
//! dependencies.
//!
//! Promises: `--check` fails if a single byte differs, and names the file. Not here: identical
//! bytes from another toolchain. `--rustup` builds with the developer's own toolchain, to try
//! something where Debian's isn't available, and doesn't change the committed files.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};

use crate::{debian, step};

/// Raise the number when the packages change, so that they are installed again.
const HOME: &str = "wasm-1";

/// The compilers and the libraries that they load. Debian's dependencies also name gcc, which
/// nothing here runs.
const PACKAGES: [&str; 53] = [
    "cargo",
    "clang-19",
    "libbrotli1",
    "libbsd0",
    "libc6",
    "libclang-common-19-dev",
    "libclang-cpp19",
    "libcom-err2",
    "libcurl4t64",
    "libedit2",
    "libffi8",
    "libgcc-s1",
    "libgit2-1.9",
    "libgmp10",
    "libgnutls30t64",
    "libgssapi-krb5-2",
    "libhogweed6t64",
    "libhttp-parser2.9",
    "libidn2-0",
    "libk5crypto3",
    "libkeyutils1",
    "libkrb5-3",
    "libkrb5support0",
    "libldap2",
    "libllvm19",
    "liblzma5",
    "libmbedcrypto16",
    "libmbedtls21",
    "libmbedx509-7",
    "libmd0",
    "libnettle8t64",
    "libnghttp2-14",
    "libnghttp3-9",
    "libp11-kit0",
    "libpcre2-8-0",
    "libpsl5t64",
    "librtmp1",
    "libsasl2-2",
    "libsqlite3-0",
    "libssh2-1t64",
    "libssl3t64",
    "libstd-rust-1.85",
    "libstd-rust-dev-wasm32",
    "libstdc++6",
    "libtasn1-6",
    "libtinfo6",
    "libunistring5",
    "libxml2",
    "libz3-4",
    "libzstd1",
    "lld-19",
    "rustc",
    "zlib1g",
];

/// Packages whose versions influence the bytes of the components.
const COMPILERS: [&str; 5] =
    ["rustc_", "libstd-rust-dev-wasm32_", "lld-19_", "clang-19_", "cargo_"];

/// Guests in Rust: package and folder. The component is in that folder, with the folder's name.
const RUST: [(&str, &str); 11] = [
    ("quorate-recipe-assignment", "plugins/recipes/assignment"),
    ("quorate-recipe-barrier", "plugins/recipes/barrier"),
    ("quorate-recipe-counter", "plugins/recipes/counter"),
    ("quorate-recipe-election", "plugins/recipes/election"),
    ("quorate-recipe-group", "plugins/recipes/group"),
    ("quorate-recipe-lock", "plugins/recipes/lock"),
    ("quorate-recipe-queue", "plugins/recipes/queue"),
    ("quorate-recipe-semaphore", "plugins/recipes/semaphore"),
    ("quorate-recipe-settings", "plugins/recipes/settings"),
    ("example-rate-limiter", "examples/rate-limiter"),
    ("quorate-recipe-broken-lock", "plugins/sim/broken-lock"),
];

/// Guests that copy much data. The instructions for bulk memory save most of that fuel, but make
/// small copies slower.
const BULK: [&str; 5] = [
    "quorate-recipe-assignment",
    "quorate-recipe-counter",
    "quorate-recipe-group",
    "quorate-recipe-queue",
    "quorate-recipe-settings",
];

const BULK_MEMORY: &str =
    r#"target.wasm32-unknown-unknown.rustflags=["-C","target-feature=+bulk-memory"]"#;

/// Libraries of the recipes.
const LIBRARIES: [&str; 3] = ["plugins/guest", "core/planner", "core/settings"];

/// Folders of guests in C. Each has a single source file with the folder's name.
const C: [&str; 1] = ["examples/hits-in-c"];

/// Checksums of the components, and the versions of their compilers.
const SUMS: &str = "plugins/recipes/SHA256SUMS";

/// Arguments of `cargo xtask plugins`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Compare with the committed components instead of writing them.
    #[arg(long, conflicts_with = "rustup")]
    check: bool,
    /// Build with the rustup toolchain and the clang of this machine. The bytes differ from the
    /// committed ones, so the components stay in the target directory.
    #[arg(long)]
    rustup: bool,
}

/// Runs the command.
pub(crate) fn run(args: &Args) -> Result<()> {
    if args.rustup {
        let files = build(&Toolchain::of_this_machine()?)?;
        for (file, _) in &files {
            println!("{}", output().join(file.rsplit('/').next().unwrap_or(file)).display());
        }
        println!("these are not the committed bytes: only Debian's toolchain gives those");
        return Ok(());
    }
    let toolchain = Toolchain::of_debian()?;
    let files = build(&toolchain)?;
    if args.check { check(&files) } else { write(&files) }
}

/// The step of `cargo xtask verify`.
pub(crate) fn verify() -> Result<()> {
    install()?;
    run(&Args { check: true, rustup: false })
}

/// Installs the compilers, unless they are installed already.
pub(crate) fn install() -> Result<()> {
    let can_have = home().join("packages.txt").is_file() || step::has("apt-get");
    step::require(
        can_have,
        "Debian's compilers are installed with apt, which this machine doesn't have",
    )?;
    Toolchain::of_debian().map(drop)
}

/// Files of the repository, with their expected contents.
type BuiltFiles = Vec<(String, Vec<u8>)>;

fn write(files: &BuiltFiles) -> Result<()> {
    for (file, bytes) in files {
        let path = step::root().join(file);
        if fs::read(&path).is_ok_and(|old| old == *bytes) {
            println!("{file}: as it was");
        } else {
            fs::write(&path, bytes).with_context(|| file.clone())?;
            println!("{file}: written, {} bytes", bytes.len());
        }
    }
    Ok(())
}

fn check(files: &BuiltFiles) -> Result<()> {
    let mut wrong = 0;
    for (file, bytes) in files {
        match fs::read(step::root().join(file)) {
            Ok(committed) if committed == *bytes => continue,
            Ok(committed) => {
                println!(
                    "{file} differs: {} bytes are committed, {} came of the sources",
                    committed.len(),
                    bytes.len()
                )
            }
            Err(_) => println!("{file} is not committed"),
        }
        wrong += 1;
    }
    if wrong == 0 {
        println!("{} components match their sources, byte for byte", files.len() - 1);
        return Ok(());
    }

    if let (Some((_, now)), Ok(then)) = (files.last(), fs::read(step::root().join(SUMS))) {
        let compilers = |sums: &[u8]| {
            let text = String::from_utf8_lossy(sums).into_owned();
            text.lines().filter(|line| line.starts_with('#')).map(str::to_owned).collect::<Vec<_>>()
        };
        if compilers(now) != compilers(&then) {
            println!("the compilers differ, too; committed by:\n{}", compilers(&then).join("\n"));
            println!("here:\n{}", compilers(now).join("\n"));
        }
    }

    bail!(
        "{wrong} of {} files differ from what their sources give; `cargo xtask plugins` writes them again",
        files.len()
    )
}

pub(crate) fn home() -> PathBuf {
    step::target().join("tools").join(HOME)
}

/// Folder for the components, before they are written or compared.
fn output() -> PathBuf {
    step::target().join("plugins").join("components")
}

/// Compilers in the folders of a search path.
struct Toolchain {
    path: String,
    /// The versions that influence the bytes, one on each line.
    versions: String,
}

impl Toolchain {
    /// Returns the rustup toolchain of this machine.
    fn of_this_machine() -> Result<Toolchain> {
        let libdir = Command::new("rustc")
            .args(["--print", "target-libdir", "--target", "wasm32-unknown-unknown"])
            .output()
            .context("cannot start rustc")?;
        let libdir = String::from_utf8_lossy(&libdir.stdout).trim().to_owned();
        if !Path::new(&libdir).is_dir() {
            bail!("the target is missing here: `rustup target add wasm32-unknown-unknown`");
        }
        Ok(Toolchain {
            path: std::env::var("PATH").unwrap_or_default(),
            versions: "# of a developer\n".into(),
        })
    }

    /// Returns Debian's toolchain. Installs it if necessary.
    fn of_debian() -> Result<Toolchain> {
        let home = home();
        let root = home.join("root");
        let list = home.join("packages.txt");
        if !list.is_file() {
            install_packages(&home, &root, &list)?;
        }

        let bin = home.join("bin");
        wrap(&root, &bin)?;

        let mut versions = String::new();
        for line in fs::read_to_string(&list)?.lines() {
            let package = line.split_whitespace().nth(1).unwrap_or_default();
            if COMPILERS.iter().any(|name| package.starts_with(name)) {
                // Removes the architecture of the package, which has no influence on the output of
                // the compiler.
                let package = package.rsplit_once('_').map_or(package, |(package, _)| package);
                writeln!(versions, "# {package}")?;
            }
        }
        Ok(Toolchain { path: format!("{}:/usr/bin:/bin", bin.display()), versions })
    }
}

fn install_packages(home: &Path, root: &Path, list: &Path) -> Result<()> {
    for tool in ["apt-get", "dpkg-deb"] {
        if !step::has(tool) {
            bail!(
                "`{tool}` is missing: the committed components are made by Debian's compilers, which apt installs (no root is \
                 needed); `cargo xtask plugins --rustup` builds with your own, for a try"
            );
        }
    }

    println!("installing Debian's compilers for wasm32 into {}", home.display());
    if home.exists() {
        fs::remove_dir_all(home)?;
    }
    fs::create_dir_all(root)?;

    let packages = debian::unpack(home, root, &PACKAGES)
        .context("cannot fetch Debian's compilers; apt needs its mirror once")?;

    // Removes other targets, which are the largest part of the unpacked files.
    for target in ["wasm32-wasip1", "wasm32-wasip2"] {
        let other = root.join("usr/lib/rustlib").join(target);
        if other.exists() {
            fs::remove_dir_all(other)?;
        }
    }

    fs::write(list, packages)?;
    Ok(())
}

/// Writes scripts that start Debian's programs with Debian's own loader and libraries, independent
/// of this system's.
fn wrap(root: &Path, bin: &Path) -> Result<()> {
    fs::create_dir_all(bin)?;
    let triple = format!("{}-linux-gnu", std::env::consts::ARCH);
    let usr = root.join("usr");
    let libraries = format!(
        "{}:{}",
        usr.join("lib").join(triple).display(),
        usr.join("lib/llvm-19/lib").display()
    );

    let stage = stage();
    let programs = [
        ("cargo", "bin/cargo", String::new()),
        // Set here and not in cargo's flags, because those change the names of symbols.
        (
            "rustc",
            "bin/rustc",
            format!(
                "--sysroot '{}' --remap-path-prefix '{}=/quorate'",
                usr.display(),
                stage.display()
            ),
        ),
        ("wasm-ld", "lib/llvm-19/bin/lld", String::new()),
        (
            "clang",
            "lib/llvm-19/bin/clang",
            format!("-resource-dir '{}'", usr.join("lib/llvm-19/lib/clang/19").display()),
        ),
    ];

    for (name, program, arguments) in programs {
        // rustc names the flavour of the linker in its arguments.
        let called = if name == "wasm-ld" { "lld" } else { name };
        debian::script(root, &bin.join(name), &libraries, called, program, &arguments)?;
    }
    Ok(())
}

fn stage() -> PathBuf {
    step::target().join("plugins").join("stage")
}

/// The settings for all recipes. The stack is small, so that endless recursion soon ends in a trap.
const CARGO_CONFIG: &str = r#"[build]
target = "wasm32-unknown-unknown"

[target.wasm32-unknown-unknown]
linker = "wasm-ld"
rustflags = ["-C", "link-arg=-zstack-size=65536"]
"#;

/// Returns the folders of all crates for the recipes.
fn folders() -> impl Iterator<Item = &'static str> {
    LIBRARIES.into_iter().chain(RUST.iter().map(|(_, folder)| *folder))
}

/// Returns the manifest of a separate workspace for the guests, because that of the repository
/// needs a newer compiler.
fn workspace() -> String {
    let folders: Vec<String> = folders().map(|folder| format!("\"{folder}\"")).collect();
    let members = folders.join(", ");
    format!(
        r#"[workspace]
resolver = "2"
members = [{members}]

[workspace.package]
version = "0.1.0"
edition = "2024"
license = "Apache-2.0"
rust-version = "1.85"
repository = ""
publish = false

[workspace.dependencies]
quorate-guest = {{ path = "plugins/guest" }}
quorate-planner = {{ path = "core/planner" }}
quorate-settings = {{ path = "core/settings" }}

[workspace.lints.rust]

[profile.release]
opt-level = 3
lto = "fat"
codegen-units = 1
panic = "abort"
strip = true
debug = false
"#
    )
}

/// Builds all components. The last file is the list of checksums.
fn build(toolchain: &Toolchain) -> Result<BuiltFiles> {
    let stage = stage();
    let cores = step::target().join("plugins").join("cores");
    let mut copied = BTreeSet::new();
    for folder in folders() {
        copy(folder, &stage, &mut copied)?;
    }
    place(&stage.join("Cargo.toml"), workspace().as_bytes(), &mut copied)?;
    place(&stage.join(".cargo/config.toml"), CARGO_CONFIG.as_bytes(), &mut copied)?;
    sweep(&stage, &copied)?;

    let target = step::target().join("plugins").join("build");
    let run = |program: &str| {
        let mut command = Command::new(program);
        command.current_dir(&stage).env_clear().env("PATH", &toolchain.path);
        // A separate cargo home, so that settings of this machine's user can't influence the bytes.
        command
            .env("CARGO_HOME", step::target().join("plugins").join("cargo"))
            .env("CARGO_TARGET_DIR", &target);
        command
    };

    let mut cargo = run("cargo");
    if toolchain.versions.contains("developer") {
        cargo = Command::new("cargo");
        cargo.current_dir(&stage).env("CARGO_TARGET_DIR", &target).env("PATH", &toolchain.path);
    }
    cargo.args(["build", "--release", "--offline", "--quiet"]);
    for (package, _) in RUST.iter().filter(|(package, _)| !BULK.contains(package)) {
        cargo.args(["--package", package]);
    }
    step::run(cargo).context("the recipes do not build")?;

    let target_with_bulk = step::target().join("plugins").join("bulk");
    let mut cargo = run("cargo");
    if toolchain.versions.contains("developer") {
        cargo = Command::new("cargo");
        cargo.current_dir(&stage).env("PATH", &toolchain.path);
    }
    cargo.env("CARGO_TARGET_DIR", &target_with_bulk).args([
        "build",
        "--release",
        "--offline",
        "--quiet",
    ]);
    cargo.args(["--config", BULK_MEMORY]);
    for package in BULK {
        cargo.args(["--package", package]);
    }
    step::run(cargo).context("the recipes with bulk memory do not build")?;

    if cores.exists() {
        fs::remove_dir_all(&cores)?;
    }
    fs::create_dir_all(&cores)?;
    let short = |folder: &str| folder.rsplit('/').next().unwrap_or(folder).to_owned();
    for (package, folder) in RUST {
        let library = short(folder).replace('-', "_");
        let target = if BULK.contains(&package) { &target_with_bulk } else { &target };
        let module = target.join("wasm32-unknown-unknown/release").join(format!("{library}.wasm"));
        fs::copy(&module, cores.join(format!("{}.wasm", short(folder))))
            .with_context(|| module.display().to_string())?;
    }

    for folder in C {
        let source = step::root().join(folder).join(format!("{}.c", short(folder)));
        let object = cores.join("c.o");
        let mut clang = run("clang");
        clang.args([
            "--target=wasm32-unknown-unknown",
            "-std=c17",
            "-O2",
            "-ffreestanding",
            "-fno-builtin",
            "-mcpu=mvp",
        ]);
        clang.args(["-Wall", "-Wextra", "-Werror", "-c"]).arg(&source).arg("-o").arg(&object);
        step::run(clang)?;

        let mut link = run("wasm-ld");
        link.args(["-flavor", "wasm", "--no-entry", "--strip-all", "-zstack-size=65536"])
            .arg(&object);
        link.arg("-o").arg(cores.join(format!("{}.wasm", short(folder))));
        step::run(link)?;
        fs::remove_file(object)?;
    }

    encode(&cores, toolchain)
}

/// Converts the modules to components.
fn encode(cores: &Path, toolchain: &Toolchain) -> Result<BuiltFiles> {
    let out = output();
    if out.exists() {
        fs::remove_dir_all(&out)?;
    }

    // With the features of the whole workspace, so that the tests don't compile its dependencies
    // again.
    step::run(step::cargo_command(&[
        "build",
        "--locked",
        "--quiet",
        "--workspace",
        "--bin",
        "quorate-recipe-build",
    ]))?;
    let mut encoder = Command::new(step::target().join("debug/quorate-recipe-build"));
    let output = encoder
        .arg(cores)
        .arg(&out)
        .stderr(Stdio::inherit())
        .output()
        .context("cannot start the encoder")?;
    if !output.status.success() {
        bail!("the modules do not become components");
    }

    let folders = || RUST.iter().map(|(_, folder)| *folder).chain(C);
    let folder_of = |name: &str| folders().find(|folder| folder.ends_with(&format!("/{name}")));
    let mut files = BuiltFiles::new();
    let mut sums = toolchain.versions.clone();
    for line in String::from_utf8(output.stdout)?.lines() {
        let (sum, file) =
            line.split_once("  ").context("the encoder printed a line that is not a checksum")?;
        let name = file.trim_end_matches(".wasm");
        let folder = folder_of(name).with_context(|| format!("no folder is named {name}"))?;
        files.push((format!("{folder}/{file}"), fs::read(out.join(file))?));
        writeln!(sums, "{sum}  {folder}/{file}")?;
    }
    files.push((SUMS.into(), sums.into_bytes()));
    Ok(files)
}

/// Copies a crate's manifest and sources.
fn copy(folder: &str, stage: &Path, copied: &mut BTreeSet<PathBuf>) -> Result<()> {
    let from = step::root().join(folder);
    place(
        &stage.join(folder).join("Cargo.toml"),
        &fs::read(from.join("Cargo.toml")).context(folder.to_owned())?,
        copied,
    )?;

    let mut open = vec![PathBuf::from("src")];
    while let Some(next) = open.pop() {
        for entry in fs::read_dir(from.join(&next)).context(folder.to_owned())? {
            let path = next.join(entry?.file_name());
            if from.join(&path).is_dir() {
                open.push(path);
            } else {
                place(&stage.join(folder).join(&path), &fs::read(from.join(&path))?, copied)?;
            }
        }
    }
    Ok(())
}

/// Writes a file, unless it has these contents already. Otherwise cargo would compile it again
/// because of its new time.
fn place(path: &Path, bytes: &[u8], copied: &mut BTreeSet<PathBuf>) -> Result<()> {
    copied.insert(path.to_owned());
    if fs::read(path).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().context("a file has a folder")?)?;
    fs::write(path, bytes).with_context(|| path.display().to_string())
}

/// Removes files that are no longer needed.
fn sweep(folder: &Path, copied: &BTreeSet<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            sweep(&path, copied)?;
        } else if !copied.contains(&path)
            && path.file_name().is_some_and(|name| name != "Cargo.lock")
        {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
