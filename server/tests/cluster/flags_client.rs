//! Tests feature flags of an app against real nodes: without a network, with a damaged cache, and
//! with invalid documents.
//!
//! Not here: evaluation (`core/flags`), publishing (`flags_cli.rs`).

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::StreamExt;
use quorate_client::{
    Client, State,
    admin::Admin,
    flags::{Context, Flags, Kind, Source},
    model::Code,
};
use quorate_server::testing::LocalCluster;
use serde_json::json;
use tokio::time::timeout;

use crate::support::{TIMEOUT, until};

/// Returns a document with a switch, and a text that depends on the plan.
fn document(on: bool, text: &str) -> String {
    json!({"flags": {
        "checkout": {
            "state": "ENABLED",
            "variants": {"on": true, "off": false},
            "defaultVariant": if on { "on" } else { "off" },
        },
        "title": {
            "state": "ENABLED",
            "variants": {"all": text, "pro": format!("{text} for pros")},
            "defaultVariant": "all",
            "targeting": {"if": [{"==": [{"var": "plan"}, "pro"]}, "pro", null]},
        },
    }})
    .to_string()
}

async fn cluster_with(document: &str) -> (LocalCluster, Client) {
    let cluster = LocalCluster::start(1).await.expect("starts");
    let publisher = Client::connect(&cluster.target()).await.expect("connects");
    publisher.ensure_path("/flags").await.expect("creates");
    publisher.create("/flags/app", document.to_owned()).await.expect("creates");
    (cluster, publisher)
}

/// Returns a client like that of a phone: without a session, and connecting in the background.
fn device(target: &str) -> Client {
    Client::builder().sessionless().connect_lazy(target).expect("a connection string")
}

fn open(client: &Client, cache: &Path) -> Flags {
    client.flags("app").cache(cache).open().expect("a name")
}

async fn next<T>(stream: &mut (impl futures::Stream<Item = T> + Unpin)) -> T {
    timeout(TIMEOUT, stream.next()).await.expect("in time").expect("continues")
}

/// Returns the files of the cache, except one that is being written.
fn cached_files(folder: &Path) -> Vec<PathBuf> {
    let files =
        fs::read_dir(folder).into_iter().flatten().map(|entry| entry.expect("an entry").path());
    files.filter(|file| file.extension().is_some_and(|extension| extension == "flags")).collect()
}

#[tokio::test]
async fn changes_arrive_by_name_and_a_snapshot_stays() {
    let (cluster, publisher) = cluster_with(&document(false, "hello")).await;
    let context =
        Context::from_json(r#"{"targetingKey": "ann", "plan": "pro"}"#).expect("an object");
    let defaults = json!({
        "flags": {"new": {"state": "ENABLED", "variants": {"a": 7}, "defaultVariant": "a"}},
    });
    let client = device(&cluster.target());
    let flags =
        client.flags("app").context(context).defaults(defaults.to_string()).open().expect("a name");
    assert_eq!(flags.integer("new", 0), 7, "the app's own document counts at once");
    assert!(flags.wait_until_live(TIMEOUT).await);
    assert_eq!(flags.string("title", ""), "hello for pros");
    assert_eq!(flags.integer("new", 0), 7, "and for what the cluster doesn't have yet");

    let mut changes = Box::pin(flags.changes());
    let mut problems = Box::pin(flags.problems());
    let screen = flags.snapshot();
    publisher.set("/flags/app", document(true, "hello")).await.expect("sets");
    assert_eq!(next(&mut changes).await, ["checkout"]);
    assert!(flags.bool("checkout", false) && !screen.bool("checkout", true));

    // A flag of the wrong type gets the default value, and is reported once.
    for _ in 0..3 {
        assert_eq!(flags.integer("checkout", 5), 5);
    }
    assert_eq!(flags.string("missing", "nothing"), "nothing");
    publisher.set("/flags/app", "{\"flags\": 1}").await.expect("sets");
    let first = next(&mut problems).await;
    let second = next(&mut problems).await;
    assert!(first.contains("\"checkout\"") && first.contains("integer"), "{first}");
    assert!(second.contains("/flags/app") && second.contains("can't be used"), "{second}");
    assert!(flags.bool("checkout", false), "the last good document counts");

    publisher.delete("/flags/app").await.expect("deletes");
    assert!(next(&mut problems).await.contains("no flag set"));
    assert!(flags.bool("checkout", false), "also after a deletion");

    flags.set_context(Context::default());
    assert_eq!(next(&mut changes).await, ["title"]);
    drop((flags, screen));
    assert_eq!(
        timeout(TIMEOUT, changes.next()).await.expect("in time"),
        None,
        "it ends with its flags"
    );
}

#[tokio::test]
async fn an_app_starts_from_its_cache_and_catches_up() {
    let (mut cluster, publisher) = cluster_with(&document(true, "one")).await;
    let folder = tempfile::tempdir().expect("a folder");
    let target = cluster.target();
    let cache = folder.path().join("made/by/the/client");
    let client = device(&target);
    let flags = open(&client, &cache);
    assert!(!flags.bool("checkout", false), "nothing is known yet");
    assert!(flags.wait_until_live(TIMEOUT).await);
    until("the cache is written", async || cached_files(&cache).len() == 1).await;

    // The app pauses in the background, and the flags change in the meantime.
    client.pause();
    until("it is disconnected", async || client.state() == State::Suspended).await;
    until("the values age", async || flags.status().age.is_some_and(|age| !age.is_zero())).await;
    publisher.set("/flags/app", document(true, "two")).await.expect("sets");
    assert_eq!(flags.string("title", ""), "one");
    client.resume();
    until("it has caught up", async || flags.string("title", "") == "two").await;
    drop((flags, client));

    cluster.stop(0).await;
    let client = device(&target);
    let flags = open(&client, &cache);
    let title = flags.snapshot().resolve("title", Kind::String, None);
    assert_eq!((title.value, title.source), (Some(json!("two")), Source::Cache));
    assert!(title.age.is_some_and(|age| age < TIMEOUT));
    until("it says why", async || flags.status().problem.contains("not connected")).await;
    cluster.restart(0).await.expect("starts again");
    assert!(flags.wait_until_live(TIMEOUT).await, "{:?}", flags.status());
    assert_eq!(flags.string("title", ""), "two");

    // Another user of the same device has a separate cache.
    let other = Client::builder()
        .sessionless()
        .digest("bob", "secret")
        .connect_lazy(&target)
        .expect("connects");
    assert_eq!(open(&other, &cache).status().source, Source::Default);
}

#[tokio::test]
async fn a_cache_that_cannot_be_used_is_reported_and_the_app_continues() {
    let (cluster, _publisher) = cluster_with(&document(true, "one")).await;
    let folder = tempfile::tempdir().expect("a folder");
    let target = cluster.target();
    let cache = folder.path();
    let client = device(&target);
    assert!(open(&client, cache).wait_until_live(TIMEOUT).await);
    until("the cache is written", async || cached_files(cache).len() == 1).await;
    let file = cached_files(cache).remove(0);
    let good = fs::read(&file).expect("a file");
    // Without a connection, so that nothing repairs the cache during the test.
    client.pause();
    until("it is disconnected", async || client.state() == State::Suspended).await;

    let lines = |first: &str| {
        [first.as_bytes(), &good[good.iter().position(|&byte| byte == b'\n').expect("a line")..]]
            .concat()
    };
    let damaged: [&[u8]; 5] =
        [b"", b"\n\n", &good[..good.len() - 1], &good[..40], &lines("something else")];
    for damage in damaged {
        fs::write(&file, damage).expect("writes");
        let flags = open(&client, cache);
        assert_eq!(flags.status().source, Source::Default);
        let problem = next(&mut Box::pin(flags.problems())).await;
        assert!(problem.contains("damaged"), "{problem}");
        assert!(!file.exists() && file.with_extension("damaged").exists());
    }
    fs::remove_file(file.with_extension("damaged")).expect("removes");

    // A newer version of the app has written the file, so this one doesn't change it.
    fs::write(&file, lines("quorate-flags 2")).expect("writes");
    assert_eq!(open(&client, cache).status().source, Source::Default);
    assert!(file.exists());

    // The device's clock was set back.
    let text = String::from_utf8(good.clone()).expect("text");
    let header = text.lines().nth(1).expect("a header");
    let mut changed: serde_json::Value = serde_json::from_str(header).expect("JSON");
    changed["confirmed"] = json!(u32::MAX);
    fs::write(&file, text.replacen(header, &changed.to_string(), 1)).expect("writes");
    let flags = open(&client, cache);
    assert!(flags.bool("checkout", false));
    assert_eq!(flags.status().age, None);
    assert!(next(&mut Box::pin(flags.problems())).await.contains("clock"));

    // Another cluster uses the same address.
    changed["confirmed"] = json!(1);
    changed["cluster"] = json!("0123456789abcdef0123456789abcdef");
    fs::write(&file, text.replacen(header, &changed.to_string(), 1)).expect("writes");
    let flags = open(&client, cache);
    assert_eq!(flags.status().source, Source::Cache);
    client.resume();
    assert!(flags.wait_until_live(TIMEOUT).await);
    let replaced = || {
        cached_files(cache) == [file.clone()]
            && fs::read(&file).is_ok_and(|now| now.len() == good.len())
    };
    until("only its own is left", async || replaced()).await;

    // The cache can't be written, or its folder is a file.
    let flags = open(&client, &file);
    assert!(flags.wait_until_live(TIMEOUT).await);
    until("it is reported", async || flags.status().problem.contains("can't be cached")).await;
    assert!(flags.bool("checkout", false));
}

#[tokio::test]
async fn a_revoked_token_stops_updates_but_not_the_app() {
    let (cluster, publisher) = cluster_with(&document(true, "one")).await;
    let admin = Admin::new(&cluster.target()).expect("a connection string");
    let grants = ["read:/flags/app".parse().expect("a grant")];

    // Grants aren't available immediately in a new cluster.
    let creating = async {
        loop {
            match admin.create_token("phone", &grants, None, "").await {
                Ok(created) => return created.secret,
                Err(error) if error.code() == Code::Unimplemented => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
    };
    let secret = timeout(TIMEOUT, creating).await.expect("in time");
    let client = Client::builder()
        .sessionless()
        // As it is read from a file.
        .token(&format!("{secret}\n"))
        .connect_lazy(&cluster.target())
        .expect("connects");
    let flags = client.flags("app").open().expect("a name");
    assert!(flags.wait_until_live(TIMEOUT).await);

    admin.revoke_token("phone").await.expect("revokes");
    until("it is reported", async || flags.status().problem.contains("not updated")).await;
    publisher.set("/flags/app", document(false, "two")).await.expect("sets");
    assert_eq!(flags.string("title", ""), "one");
}

#[tokio::test]
async fn a_cache_with_an_owner_outlives_the_token() {
    let (cluster, _publisher) = cluster_with(&document(true, "one")).await;
    let folder = tempfile::tempdir().expect("a folder");
    let open_as = |client: &Client, owner: &str| {
        client.flags("app").cache(folder.path()).cache_owner(owner).open().expect("a name")
    };
    let _first = open_as(&device(&cluster.target()), "ann");
    until("it is cached", async || !cached_files(folder.path()).is_empty()).await;

    // The cluster refuses this token, so values can come only from the cache.
    let builder = Client::builder().sessionless().token("qt_unknown");
    let updated = builder.connect_lazy(&cluster.target()).expect("a connection string");
    assert_eq!(open_as(&updated, "ann").string("title", "default"), "one");
    assert_eq!(open_as(&updated, "bob").string("title", "default"), "default");
    assert_eq!(open(&updated, folder.path()).string("title", "default"), "default");
}

#[tokio::test]
async fn details_have_the_metadata_of_the_set_and_a_key_that_is_no_text_is_reported() {
    let rollout = json!({
        "state": "ENABLED",
        "variants": {"on": true, "off": false},
        "defaultVariant": "off",
        "targeting": {"fractional": [["on", 100]]},
        "metadata": {"team": "shop"},
    });
    let set = json!({"flags": {"rollout": rollout}, "metadata": {"version": "7", "team": "all"}});
    let (cluster, _publisher) = cluster_with(&set.to_string()).await;
    let flags = device(&cluster.target()).flags("app").open().expect("a name");
    assert!(flags.wait_until_live(TIMEOUT).await);
    let mut problems = Box::pin(flags.problems());

    let context = Context::from_json(r#"{"targetingKey": 42}"#).expect("an object");
    let found = flags.snapshot().resolve("rollout", Kind::Boolean, Some(&context));
    assert_eq!(json!(found.metadata), json!({"version": "7", "team": "shop"}));
    assert_eq!((found.value, found.reason), (Some(json!(false)), "DEFAULT"));
    let problem = next(&mut problems).await;
    assert!(problem.contains("\"rollout\"") && problem.contains("is not a text"), "{problem}");
}
