//! Tests of the cache for compiled components: the next engine uses them, damaged files are
//! ignored, and files of removed components are deleted. Then the same for the cache that the
//! processes of a user share.

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{PermissionsExt, chown, symlink},
    path::{Path, PathBuf},
    sync::{Arc, Barrier, Mutex},
    thread,
    time::{Duration, UNIX_EPOCH},
};

use quorate_plugin_host::{Cache, Host, UserCache};
use quorate_tree::recipe::Recipes;

use crate::common;

/// A cache in memory that counts the stored files.
#[derive(Default)]
struct Memory {
    files: Mutex<BTreeMap<String, Vec<u8>>>,
    stored: Mutex<u32>,
}

impl Memory {
    fn stored(&self) -> u32 {
        *self.stored.lock().expect("no one panics with it")
    }

    fn names(&self) -> Vec<String> {
        self.files.lock().expect("no one panics with it").keys().cloned().collect()
    }
}

impl Cache for Memory {
    fn load(&self, name: &str) -> Option<Vec<u8>> {
        self.files.lock().expect("no one panics with it").get(name).cloned()
    }

    fn store(&self, name: &str, bytes: &[u8]) {
        self.files.lock().expect("no one panics with it").insert(name.to_owned(), bytes.to_vec());
        *self.stored.lock().expect("no one panics with it") += 1;
    }

    fn remove(&self, name: &str) {
        self.files.lock().expect("no one panics with it").remove(name);
    }

    fn retain(&self, suffix: &str) {
        self.files.lock().expect("no one panics with it").retain(|name, _| name.ends_with(suffix));
    }
}

fn host(memory: &Arc<Memory>) -> Host {
    let host =
        Host::with_user_cache(Arc::new(|_, _, _| {}), None).expect("this machine runs components");
    host.keep_compiled(memory.clone());
    host
}

#[test]
fn what_was_compiled_is_found_by_the_next_engine() {
    let memory = Arc::new(Memory::default());
    memory
        .files
        .lock()
        .expect("no one panics with it")
        .insert("of-another-build.compiled".into(), vec![1]);
    let component = common::component(common::BASIC);
    let first = host(&memory).admit(&component).expect("it is admitted");
    assert_eq!(memory.stored(), 1);
    let names = memory.names();
    assert_eq!(names.len(), 1, "what another build has left is removed");
    assert!(names[0].starts_with(&first.plugin.to_string()), "{names:?}");

    let again = host(&memory);
    assert_eq!(again.admit(&component).expect("it is admitted"), first);
    assert_eq!(memory.stored(), 1, "nothing was compiled");
    again.forget(first.plugin);
    assert!(memory.names().is_empty(), "what is uninstalled needs no place");
}

#[test]
fn a_damaged_file_is_compiled_again() {
    let memory = Arc::new(Memory::default());
    let component = common::component(common::BASIC);
    let first = host(&memory).admit(&component).expect("it is admitted");
    let name = memory.names().remove(0);
    let whole = memory.load(&name).expect("it was kept");
    let flipped = |at: usize| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    };

    let damaged = [
        Vec::new(),
        whole[..31].to_vec(),
        whole[..whole.len() / 2].to_vec(),
        flipped(3),
        flipped(whole.len() / 2),
    ];
    for (round, bytes) in (2..).zip(damaged) {
        memory.files.lock().expect("no one panics with it").insert(name.clone(), bytes);
        assert_eq!(host(&memory).admit(&component).expect("it is admitted"), first);
        assert_eq!(memory.stored(), round, "it was compiled, and kept again");
        assert_eq!(memory.load(&name).map(|bytes| bytes.len()), Some(whole.len()));
    }
}

/// A component other than the basic one.
const COUNTER: &[u8] =
    include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../recipes/counter/counter.wasm"));

fn host_with_user_cache(folder: &Path) -> Host {
    let cache = UserCache::open(folder).expect("the folder is private");
    Host::with_user_cache(Arc::new(|_, _, _| {}), Some(cache))
        .expect("this machine runs components")
}

/// Admits a component in a new engine, and returns the number of its compilations.
fn compilations(folder: &Path, component: &[u8]) -> u64 {
    let host = host_with_user_cache(folder);
    host.admit(component).expect("it is admitted");
    host.compilations()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder)
        .expect("the folder exists")
        .map(|entry| entry.expect("an entry").path())
        .collect()
}

#[test]
fn engines_that_start_together_compile_a_component_once() -> io::Result<()> {
    let home = tempfile::tempdir()?;
    let folder = home.path().join("not/there/yet");
    let component = common::component(common::BASIC);
    let together = Barrier::new(3);

    let admit = || {
        let host = host_with_user_cache(&folder);
        together.wait();
        host.admit(&component).expect("it is admitted");
        host.compilations()
    };
    let counts = thread::scope(|scope| {
        [(); 3].map(|()| scope.spawn(admit)).map(|engine| engine.join().expect("ends"))
    });

    assert_eq!(counts.iter().sum::<u64>(), 1);
    assert_eq!(files(&folder).len(), 1, "neither a lock nor a temporary file is left");
    assert_eq!(folder.metadata()?.permissions().mode() & 0o777, 0o700);
    Ok(())
}

#[test]
fn a_node_copies_from_the_users_cache_and_removes_nothing_there() -> io::Result<()> {
    let home = tempfile::tempdir()?;
    let folder = home.path().join("cache");
    let component = common::component(common::BASIC);
    assert_eq!(compilations(&folder, &component), 1);

    let memory = Arc::new(Memory::default());
    let node = host_with_user_cache(&folder);
    node.keep_compiled(memory.clone());
    let admitted = node.admit(&component).expect("it is admitted");
    assert_eq!((node.compilations(), memory.stored()), (0, 1));

    node.forget(admitted.plugin);
    assert_eq!(compilations(&folder, &component), 0, "another cluster may still use it");
    Ok(())
}

#[test]
fn a_file_of_the_users_cache_that_cannot_be_trusted_is_replaced() -> io::Result<()> {
    let home = tempfile::tempdir()?;
    let folder = home.path().join("cache");
    let component = common::component(common::BASIC);
    assert_eq!(compilations(&folder, &component), 1);
    let file = files(&folder).remove(0);
    let whole = fs::read(&file)?;

    let other_folder = home.path().join("other");
    assert_eq!(compilations(&other_folder, COUNTER), 1);
    let of_another_component = fs::read(files(&other_folder).remove(0))?;
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;

    let is_replaced = |what: &str| {
        assert_eq!(compilations(&folder, &component), 1, "{what}: it must not be loaded");
        assert_eq!(compilations(&folder, &component), 0, "{what}: it must be replaced");
    };
    for (what, bytes) in [
        ("empty", &[][..]),
        ("cut", &whole[..whole.len() / 2]),
        ("flipped", &flipped),
        ("renamed", &of_another_component),
    ] {
        fs::write(&file, bytes)?;
        is_replaced(what);
    }

    fs::set_permissions(&file, Permissions::from_mode(0o660))?;
    is_replaced("writable by the group");

    let elsewhere = home.path().join("elsewhere");
    fs::rename(&file, &elsewhere)?;
    symlink(&elsewhere, &file)?;
    is_replaced("a link");

    // Only root can give a file away, and only root could read such a file.
    if rustix::process::geteuid().is_root() {
        chown(&file, Some(1), None)?;
        is_replaced("of another user");
    }
    Ok(())
}

#[test]
fn a_folder_that_others_control_is_refused() -> io::Result<()> {
    let home = tempfile::tempdir()?;
    let refusal = |folder: &Path| UserCache::open(folder).expect_err("it is refused").to_string();

    for mode in [0o770, 0o707, 0o1777] {
        fs::set_permissions(home.path(), Permissions::from_mode(mode))?;
        assert!(refusal(home.path()).contains("other users can write"), "{mode:o}");
    }

    if rustix::process::geteuid().is_root() {
        fs::set_permissions(home.path(), Permissions::from_mode(0o700))?;
        chown(home.path(), Some(1), None)?;
        assert!(refusal(home.path()).contains("another user"));
        assert!(refusal(&home.path().join(".cache/quorate")).contains("another user"));
        assert!(files(home.path()).is_empty(), "root creates nothing in a user's home");
    } else {
        assert!(refusal(Path::new("/")).contains("another user"));
    }
    Ok(())
}

#[test]
fn a_users_cache_that_cannot_be_written_only_costs_time() -> io::Result<()> {
    let home = tempfile::tempdir()?;
    let folder = home.path().join("cache");
    let host = host_with_user_cache(&folder);
    // Unlike permissions, this stops root too.
    fs::remove_dir(&folder)?;

    host.admit(&common::component(common::BASIC)).expect("it is admitted");
    assert_eq!(host.compilations(), 1);
    Ok(())
}

#[test]
fn the_files_that_were_used_least_recently_are_evicted() -> io::Result<()> {
    let home = tempfile::tempdir()?;
    let folder = home.path().join("cache");
    let component = common::component(common::BASIC);
    assert_eq!(compilations(&folder, &component), 1);
    File::open(files(&folder).remove(0))?.set_modified(UNIX_EPOCH)?;

    // Sparse files of 200 MiB each, oldest first. The cache has space for one.
    let hash = "a1".repeat(32);
    let large = [
        "notes.txt".to_owned(),
        format!("{hash}-1.cached.7-0.new"),
        format!("{hash}-1.cached"),
        format!("{hash}-2.cached"),
    ];
    for (seconds, name) in (1..).zip(&large) {
        let file = File::create(folder.join(name))?;
        file.set_len(200 * 1024 * 1024)?;
        file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds))?;
    }

    assert_eq!(compilations(&folder, &component), 0);
    assert_eq!(compilations(&folder, COUNTER), 1);

    assert_eq!(large.map(|name| folder.join(name).exists()), [true, false, false, true]);
    assert_eq!(compilations(&folder, &component), 0, "the oldest file was used since, so it stays");
    Ok(())
}
