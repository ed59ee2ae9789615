//! Installs the original ZooKeeper and its clients into `target/tools`. The tests of the ZooKeeper
//! listener use them for comparison.
//!
//! The server, zkCli, the C client and Curator's libraries come from Debian's packages, which are
//! unpacked and not installed. kazoo comes from PyPI and gets its own virtual environment. apt
//! checks every package against Debian's signed index, and kazoo has a fixed checksum. A list with
//! the versions and checksums of all downloads is stored beside them.
//!
//! Promises: nothing is installed outside of the target directory, and nothing is downloaded twice.
//! Not here: Java (17 or later, with `javac`), apt and python3, which the machine must have (an
//! error names what is missing); the tests themselves (server/zookeeper-tests).

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{debian, step};

/// Raise the number when the packages change, so that they are installed again.
const HOME: &str = "zookeeper-3.9-1";

/// The server, its clients, and the Java libraries that they need. Debian declares more
/// dependencies (a desktop, system services), which only an installed package needs.
const PACKAGES: [&str; 24] = [
    "zookeeper",
    "zookeeper-bin",
    "libzookeeper-java",
    "libzookeeper-mt2",
    "libcurator-client-java",
    "libcurator-framework-java",
    "libcurator-recipes-java",
    "libcommons-cli-java",
    "libcommons-io-java",
    "libcommons-logging-java",
    "libdropwizard-metrics-java",
    "libfindbugs-annotations-java",
    "libguava-java",
    "libjackson2-annotations-java",
    "libjackson2-core-java",
    "libjackson2-databind-java",
    "libjctools-java",
    "libjetty9-java",
    "liblog4j1.2-java",
    "libnetty-java",
    "libservlet-api-java",
    "libslf4j-java",
    "libsnappy-java",
    "libsnappy-jni",
];

/// kazoo and its checksum on PyPI.
const KAZOO: &str = "kazoo==2.11.0 --hash=sha256:aa6be17159540dae4087661b8d4e24c7b58d4dc26170a2d5b8468b06712d84a9\n";

/// Java's class path for the installed server.
pub(crate) fn class_path() -> PathBuf {
    step::target().join("tools").join(HOME).join("jars").join("*")
}

/// Installs all of them, unless they are installed already.
pub(crate) fn install() -> Result<()> {
    let home = step::target().join("tools").join(HOME);
    let list = home.join("packages.txt");
    if list.is_file() {
        return Ok(());
    }

    for (tool, arg) in [
        ("java", "-version"),
        ("javac", "-version"),
        ("apt-get", "--version"),
        ("python3", "--version"),
    ] {
        let found =
            Command::new(tool).arg(arg).output().is_ok_and(|output| output.status.success());
        let needed =
            "the tests with a real ZooKeeper need a JDK (17 or later), Debian's apt and Python 3";
        step::require(found, &format!("`{tool}` is missing: {needed}"))?;
    }

    println!("installing ZooKeeper and its clients into {}", home.display());
    if home.exists() {
        fs::remove_dir_all(&home)?;
    }
    fs::create_dir_all(&home)?;
    let packages = debian::unpack(&home, &home, &PACKAGES)
        .context("cannot fetch Debian's packages; apt needs its mirror once")?;

    environment(&home)?;
    kazoo(&home).context("cannot install kazoo; pip needs PyPI once")?;
    fs::write(list, packages)?;
    Ok(())
}

/// Writes the settings of Debian's zkCli.sh. The original ones refer to the installed package, but
/// the files are in another folder here.
fn environment(home: &Path) -> Result<()> {
    let settings = home.join("usr/share/zookeeper/bin/zkEnv.sh");
    fs::remove_file(&settings)?;
    let jars = home.join("usr/share/java");
    let text = format!(
        "ZOO_LOG_DIR=/dev/null\nJAVA=java\nCLASSPATH=\"{}/*\"\n",
        copy_libraries(home, &jars)?.display()
    );
    fs::write(settings, text)?;
    Ok(())
}

/// Copies each library once into one folder. Debian has every jar under two names, and several
/// loggers that exclude each other.
fn copy_libraries(home: &Path, jars: &Path) -> Result<PathBuf> {
    const UNWANTED: [&str; 10] = [
        "slf4j-jcl",
        "slf4j-jdk14",
        "slf4j-log4j12",
        "slf4j-nop",
        "slf4j-migrator",
        "jcl-over-slf4j",
        "jul-to-slf4j",
        "log4j",
        "zookeeper-contrib",
        "zookeeper-it",
    ];

    let all = home.join("jars");
    fs::create_dir_all(&all)?;
    for entry in fs::read_dir(jars)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // The names without a version are links to those with one.
        let linked = fs::symlink_metadata(&path)?.is_symlink();
        if linked
            && name.ends_with(".jar")
            && !UNWANTED.iter().any(|unwanted| name.starts_with(unwanted))
        {
            fs::copy(&path, all.join(name)).with_context(|| path.display().to_string())?;
        }
    }
    Ok(all)
}

fn kazoo(home: &Path) -> Result<()> {
    let python = home.join("python");
    let mut venv = Command::new("python3");
    venv.args(["-m", "venv"]).arg(&python);
    step::run(venv)?;

    let wanted = home.join("requirements.txt");
    fs::write(&wanted, KAZOO)?;
    let mut install = Command::new(python.join("bin/python"));
    install.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "--no-input",
        "--no-deps",
    ]);
    install.args(["--require-hashes", "--only-binary=:all:", "-r"]).arg(&wanted);
    step::run(install)
}
