//! The Swift SDK: its native library and generated sources, its tests and its package.
//!
//! Swift comes from Debian's packages. They are unpacked into a folder under `target/tools` that
//! works as the root of a system, and Swift runs in it with `chroot`. The mounts that it needs
//! belong to that process alone, so nothing stays mounted, also after a failure.
//!
//! Not here: Swift on other systems than Linux, which must be installed there; the XCFramework
//! (`sdk-swift/scripts/xcframework.sh`).

use std::{
    collections::hash_map::DefaultHasher,
    env::consts,
    fs,
    hash::Hasher,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use flate2::{Compression, write::GzEncoder};

use crate::{debian, step};

/// Raise the number when the packages change, so that the tools are installed again.
const TOOLS: &str = "swift-1";

/// Swift with all that it loads, the C and C++ headers, and the smallest system that runs scripts.
const PACKAGES: &str = "\
    base-files binutils binutils-common coreutils dash gcc-14-base libacl1 libasan8 libatomic1 libattr1 \
    libbinutils libbrotli1 libbsd0 libbz2-1.0 libc-dev-bin libc6 libc6-dev libcap2 libcom-err2 libcrypt-dev \
    libcrypt1 libctf-nobfd0 libctf0 libcurl4t64 libdb5.3t64 libedit2 libexpat1 libffi8 libgcc-14-dev libgcc-s1 \
    libgmp10 libgnutls30t64 libgomp1 libgprofng0 libgssapi-krb5-2 libhogweed6t64 libidn2-0 libitm1 libjansson4 \
    libk5crypto3 libkeyutils1 libkrb5-3 libkrb5support0 libldap2 liblzma5 libmd0 libncurses6 libncursesw6 \
    libnettle8t64 libnghttp2-14 libnghttp3-9 libp11-kit0 libpcre2-8-0 libpsl5t64 libpython3.13 \
    libpython3.13-minimal libpython3.13-stdlib libquadmath0 libreadline8t64 librtmp1 libsasl2-2 libselinux1 \
    libsframe1 libsqlite3-0 libssh2-1t64 libssl3t64 libstdc++-14-dev libstdc++6 libswiftlang libsystemd0 \
    libtasn1-6 libtinfo6 libubsan1 libunistring5 libuuid1 libxml2 libzstd1 linux-libc-dev netbase swiftlang \
    tzdata zlib1g";

/// Mounts what the programs in the root `$1` need, and runs the rest of the arguments there. The
/// paths of the checkout (`$2`) and of the target directory (`$3`) are the same inside.
const ENTER: &str = r#"
root=$1 checkout=$2 target=$3
shift 3
mkdir -p "$root$checkout" "$root$target"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount --rbind "$checkout" "$root$checkout"
mount --rbind "$target" "$root$target"
exec chroot "$root" /usr/bin/env --chdir="$checkout" PATH=/usr/libexec/swift/bin:/usr/bin HOME=/root "$@"
"#;

/// The library's name among cargo's results, and the one with which the generator reads its
/// functions.
const LIBRARY: &str = "libquorate_swift.a";
const SHARED: &str =
    if cfg!(target_os = "macos") { "libquorate_swift.dylib" } else { "libquorate_swift.so" };

/// Tells the compiler how to use the generated header.
const MODULE_MAP: &str =
    "module QuorateFFI [system] { header \"QuorateFFI.h\" link \"quorate_swift\" export * }\n";

fn package() -> PathBuf {
    step::root().join("sdk-swift")
}

fn tools() -> PathBuf {
    step::target().join("tools").join(TOOLS)
}

/// Installs Swift's toolchain into `target/tools`. Without root rights or apt this machine's own
/// Swift is used.
pub(crate) fn install_tools() -> Result<()> {
    let home = tools();
    let list = tools().join("packages.txt");
    if list.is_file() {
        return Ok(());
    }
    if !debian::can_run() {
        return step::require(
            step::has("swift"),
            "Swift is missing, and installing it needs Debian's apt and root",
        );
    }

    println!("installing Swift into {}", home.display());
    if home.exists() {
        fs::remove_dir_all(&home)?;
    }
    let root = home.join("root");
    fs::create_dir_all(&root)?;

    // The only package whose name has the architecture.
    let linker = format!("binutils-{}-linux-gnu", consts::ARCH.replace('_', "-"));
    let packages: Vec<&str> = PACKAGES.split_whitespace().chain([linker.as_str()]).collect();
    let installed = debian::unpack(&home, &root, &packages)
        .context("can't install Swift; apt needs its mirror once")?;
    fs::write(list, installed)?;
    Ok(())
}

/// A command that runs in Swift's root, or on this machine if that has Swift itself.
fn with_swift(arguments: &[&str]) -> Result<Command> {
    let home = tools();
    if home.join("packages.txt").is_file() {
        let script = home.join("enter.sh");
        write_if_changed(&script, ENTER.as_bytes())?;
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-eu"]).arg(script);
        command.arg(home.join("root")).arg(step::root()).arg(step::target()).args(arguments);
        return Ok(command);
    }
    let mut command = Command::new(arguments[0]);
    command.args(&arguments[1..]).current_dir(step::root());
    Ok(command)
}

/// Builds the native library and writes the Swift sources that call it. With
/// `QUORATE_SDK_PROFILE=dev` the library is built faster, and runs slower.
pub(crate) fn generate() -> Result<()> {
    generate_with(&std::env::var("QUORATE_SDK_PROFILE").unwrap_or_else(|_| "release".into()))
}

fn generate_with(profile: &str) -> Result<()> {
    step::run(step::cargo_command(&[
        "build",
        "--locked",
        "--package",
        "sdk-swift",
        "--lib",
        "--profile",
        profile,
    ]))?;
    write_sources(&step::target().join(if profile == "dev" { "debug" } else { profile }))
}

/// Writes `sdk-swift/generated` from the library in `built`.
fn write_sources(built: &Path) -> Result<()> {
    // The dev profile, because the generator takes long to compile and runs once. It needs nothing
    // of the client.
    let generator =
        ["--no-default-features", "--features", "bindgen", "--bin", "uniffi-bindgen-swift"];
    let mut build = step::cargo_command(&["build", "--locked", "--package", "sdk-swift"]);
    build.args(generator);
    step::run(build)?;

    let generated = package().join("generated");
    let fresh = step::target().join("swift-sources");
    for part in ["--swift-sources", "--headers"] {
        let mut generate = Command::new(step::target().join("debug/uniffi-bindgen-swift"));
        generate.arg(part).arg(built.join(SHARED)).arg(&fresh).current_dir(step::root());
        step::run(generate)?;
    }

    let library = fresh.join(LIBRARY);
    fs::copy(built.join(LIBRARY), &library)?;
    let mut strip = Command::new("strip");
    strip.arg("-S").arg(&library);
    step::run(strip)?;
    let library = fs::read(library)?;
    let mut hash = DefaultHasher::new();
    hash.write(&library);
    let header = fs::read(fresh.join("QuorateFFI.h"))?;

    write_if_changed(&generated.join("lib").join(LIBRARY), &library)?;
    write_if_changed(&generated.join("QuorateFFI/QuorateFFI.h"), &header)?;
    write_if_changed(&generated.join("QuorateFFI/module.modulemap"), MODULE_MAP.as_bytes())?;

    // Swift's build doesn't look at libraries, and links again only if some compiled code has
    // changed.
    let mut sources = fs::read(fresh.join("QuorateNative.swift"))?;
    sources.extend(
        format!("\npublic let nativeLibraryHash: UInt64 = 0x{:016x}\n", hash.finish()).into_bytes(),
    );
    write_if_changed(&generated.join("QuorateNative/QuorateNative.swift"), &sources)
}

/// Keeps the time of a file that has these contents already, so that nothing is compiled again.
fn write_if_changed(path: &Path, contents: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|present| present == contents) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().context("a file has a folder")?)?;
    fs::write(path, contents).with_context(|| path.display().to_string())
}

/// Checks the format, builds the package and runs its tests, examples included, against a real
/// server.
pub(crate) fn verify() -> Result<()> {
    install_tools()?;
    let built = super::build()?;
    let package = package();
    let scratch = step::target().join("swift-build");
    let server = format!("QUORATE_BIN={}", built.join("quorate").display());
    let package = package.display().to_string();
    let scratch = scratch.display().to_string();

    let test = [
        "env",
        &server,
        "swift",
        "test",
        "--no-parallel",
        "--package-path",
        &package,
        "--scratch-path",
        &scratch,
    ];

    let sources = ["Package.swift", "Sources", "Tests", "Examples", "OpenFeature"]
        .map(|part| format!("{package}/{part}"));
    let mut format = vec!["swift", "format", "lint", "--strict", "--recursive", "--configuration"];
    let configuration = format!("{package}/.swift-format");
    format.push(&configuration);
    format.extend(sources.iter().map(String::as_str));
    let format = with_swift(&format)?;
    let mut test = with_swift(&test)?;
    step::use_test_cache(&mut test);

    step::run(format)?;
    write_sources(&built)?;
    step::run(test)
}

/// Builds an example with the library in `built`, and returns the command that runs it.
pub(crate) fn build_example(name: &str, built: &Path) -> Result<Command> {
    install_tools()?;
    write_sources(built)?;

    let product = format!("example-{name}");
    let scratch = step::target().join("swift-build");
    let mut build = with_swift(&["swift", "build", "--product", &product])?;
    build.arg("--package-path").arg(package()).arg("--scratch-path").arg(&scratch);
    step::run(build)?;
    with_swift(&[&scratch.join("debug").join(product).to_string_lossy()])
}

/// Makes an archive with the Swift sources and the native library. It builds without Rust.
pub(crate) fn make_package(folder: &Path) -> Result<()> {
    generate_with("dist")?;
    fs::create_dir_all(folder)?;
    let name =
        format!("quorate-swift-{}-{}-{}", env!("CARGO_PKG_VERSION"), consts::OS, consts::ARCH);
    let parts = ["Package.swift", "README.md", "Sources", "Examples", "OpenFeature", "generated"];
    Ok(fs::write(folder.join(format!("{name}.tar.gz")), archive(&name, &parts)?)?)
}

/// Returns a compressed archive that has these files and folders of the package in the folder
/// `name`. Links are replaced by what they refer to.
///
/// The program `tar` isn't used, because it has other options on macOS.
fn archive(name: &str, parts: &[&str]) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for part in parts {
        let source = package().join(part);
        let inside = Path::new(name).join(part);
        let added = if source.is_dir() {
            archive.append_dir_all(inside, &source)
        } else {
            archive.append_path_with_name(&source, inside)
        };
        added.with_context(|| source.display().to_string())?;
    }
    Ok(archive.into_inner()?.finish()?)
}

#[cfg(test)]
mod tests {
    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn the_archive_has_one_folder_and_no_links() {
        let packed = archive("top", &["Package.swift", "Examples"]).expect("the files exist");
        let mut unpacked = tar::Archive::new(GzDecoder::new(packed.as_slice()));
        let mut paths = Vec::new();
        for entry in unpacked.entries().expect("an archive") {
            let entry = entry.expect("an entry");
            assert!(!entry.header().entry_type().is_symlink());
            paths.push(entry.path().expect("a path").into_owned());
        }

        assert!(paths.iter().all(|path| path.starts_with("top")), "{paths:?}");
        // In the repository, the folder of the second file is a link.
        for file in ["top/Package.swift", "top/Examples/notes/main.swift"] {
            assert!(paths.contains(&PathBuf::from(file)), "{file} is missing in {paths:?}");
        }
    }
}
