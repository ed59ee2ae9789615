//! The settings of users, with real nodes and the Rust client.

mod identity;
mod limits;
mod simulation;

use std::pin::pin;

use anyhow::Result;
use futures::{Stream, StreamExt};
use quorate_client::{
    Client,
    admin::Admin,
    settings::{Conflict, Edit, Opening, Settings},
};
use quorate_model::{Code, namespace::RECIPES_ROOT};
use quorate_server::{node::NodeOptions, testing::LocalCluster};
use serde_json::json;
use tokio::time::timeout;

use crate::support::{TIMEOUT, until};

fn serve_settings(options: &mut NodeOptions) {
    options.standard_recipes = true;
    options.listen_devices = "127.0.0.1:0".into();
}

async fn start(nodes: usize) -> Result<LocalCluster> {
    start_with(nodes, serve_settings).await
}

async fn start_with(nodes: usize, configure: fn(&mut NodeOptions)) -> Result<LocalCluster> {
    let cluster = LocalCluster::start_with(nodes, configure).await?;
    cluster.standard_recipes().await?;
    Ok(cluster)
}

fn client(target: &str) -> Result<Client> {
    Ok(Client::builder().sessionless().operation_timeout(TIMEOUT).connect_lazy(target)?)
}

fn notes(client: &Client) -> Opening {
    client.settings("notes").user("ann").default("theme", "light").local("window")
}

async fn next<T>(stream: impl Stream<Item = T>) -> T {
    timeout(TIMEOUT, pin!(stream).next()).await.expect("in time").expect("it hasn't ended")
}

async fn flush(devices: &[&Settings]) -> Result<()> {
    for device in devices.iter().chain(devices) {
        device.flush(TIMEOUT).await?;
    }
    Ok(())
}

#[tokio::test]
async fn offline_edits_survive_a_restart_and_the_loss_of_the_leader() -> Result<()> {
    let mut cluster = start(3).await?;
    let folder = tempfile::tempdir()?;
    let clients = [client(&cluster.target())?, client(&cluster.target())?];
    clients.iter().for_each(Client::pause);

    let phone = notes(&clients[0]).store(folder.path()).open().await?;
    let laptop = notes(&clients[1]).open().await?;
    for (device, name) in [(&phone, "phone"), (&laptop, "laptop")] {
        device.set("theme", name)?;
        device.set("window", name)?;
        device.add("tags", name)?;
        (0..70).try_for_each(|_| device.increment("starts", 1))?;
    }
    drop(phone);
    let phone = notes(&clients[0]).store(folder.path()).open().await?;
    assert_eq!((phone.get("starts"), phone.status().pending), (Some(json!(70)), 72));

    clients.iter().for_each(Client::resume);
    cluster.stop(cluster.leader().await?).await;
    flush(&[&phone, &laptop]).await?;
    for (device, name) in [(&phone, "phone"), (&laptop, "laptop")] {
        assert_eq!(
            (device.get("starts"), device.get("window")),
            (Some(json!(140)), Some(json!(name)))
        );
        assert_eq!(
            (device.get("theme"), device.get("tags")),
            (phone.get("theme"), phone.get("tags"))
        );
    }

    let winner = phone.get("theme");
    let (loser, name) =
        if winner == Some(json!("phone")) { (&laptop, "laptop") } else { (&phone, "phone") };
    let conflict = Conflict { key: "theme".into(), mine: Some(json!(name)), theirs: winner };
    assert_eq!(next(loser.conflicts()).await, conflict);

    let changes = laptop.changes();
    phone.remove("theme")?;
    assert_eq!(
        (next(changes).await, laptop.get("theme")),
        (vec!["theme".into()], Some(json!("light")))
    );
    Ok(())
}

#[tokio::test]
async fn a_schema_refuses_changes_and_erasing_empties_devices() -> Result<()> {
    let cluster = start(1).await?;
    let staff = Client::connect(&cluster.target()).await?;
    let offline = client(&cluster.target())?;
    offline.pause();
    let device = notes(&offline).open().await?;
    device.set("size", 99)?;
    device.set("theme", "dark")?;

    let schema = json!({"app": "notes", "schema": {"properties": {"size": {"maximum": 20}}}});
    staff.call("settings", "set-schema", schema.to_string()).await?;
    offline.resume();
    device.flush(TIMEOUT).await?;
    let problem = next(device.problems()).await;
    assert_eq!((problem.code(), problem.edits), (Code::BadArguments, vec![Edit::set("size", 99)]));
    assert_eq!(device.increment("size", 21).map_err(|error| error.code()), Err(Code::BadArguments));

    let users = staff.user_settings("notes")?;
    assert_eq!(json!(users.get("ann").await?), json!({"theme": "dark"}));
    assert_eq!(users.users().await?, ["ann"]);

    offline.pause();
    device.set("window", 3)?;
    device.set("theme", "blue")?;
    assert!(users.erase("ann").await?);
    offline.resume();
    assert_eq!(next(device.problems()).await.code(), Code::NotFound);
    assert_eq!(
        (json!(*device.values()), users.users().await?),
        (json!({"theme": "light"}), vec![])
    );
    Ok(())
}

#[tokio::test]
async fn an_app_can_name_its_own_instance_before_it_has_users() -> Result<()> {
    let cluster = start(1).await?;
    let staff = Client::connect(&cluster.target()).await?;
    Admin::new(&cluster.target())?.timeout(TIMEOUT).create_instance("own", "settings", "").await?;
    let name_instance = async |app: &str| {
        let args = json!({"app": app, "instance": "own"}).to_string();
        staff.call("settings", "set-recipe", args).await.map(drop).map_err(|error| error.code())
    };

    assert_eq!(name_instance("notes").await, Ok(()));
    let phone = notes(&staff).open().await?;
    let laptop = notes(&staff).open().await?;
    laptop.flush(TIMEOUT).await?;
    let changes = laptop.changes();
    phone.set("theme", "dark")?;
    assert_eq!(next(changes).await, ["theme"]);
    assert!(staff.exists(format!("{RECIPES_ROOT}/own/documents/notes/ann")).await?.is_some());

    staff.user_settings("shop")?.update("ann", vec![Edit::set("theme", "dark")]).await?;
    assert_eq!(name_instance("shop").await, Err(Code::Conflict));
    Ok(())
}

#[tokio::test]
async fn a_shared_copied_or_damaged_store_repeats_nothing() -> Result<()> {
    let cluster = start(1).await?;
    let client = client(&cluster.target())?;
    let folders = [tempfile::tempdir()?, tempfile::tempdir()?];
    let open = async |at: usize| notes(&client).store(folders[at].path()).open().await;

    client.pause();
    let sharing = [open(0).await?, open(0).await?];
    sharing.iter().try_for_each(|device| device.increment("starts", 1))?;
    let files = std::fs::read_dir(folders[0].path())?.map(|file| file.expect("a file").path());
    let file = files.max().expect("the store comes after its lock");
    let copied = folders[1].path().join(file.file_name().expect("a name"));
    std::fs::copy(&file, &copied)?;

    client.resume();
    sharing[0].increment("starts", 10)?;
    flush(&[&sharing[0], &sharing[1]]).await?;
    let copy = open(1).await?;
    assert_eq!(next(copy.problems()).await.code(), Code::Conflict);
    copy.increment("starts", 100)?;
    until("all have the sum", async || sharing[1].get("starts") == Some(json!(112))).await;

    copy.flush(TIMEOUT).await?;
    client.pause();
    std::fs::write(&copied, "quorate-settings 1\nhalf")?;
    copy.set("theme", "dark")?;
    assert_eq!(next(copy.problems()).await.code(), Code::DataInconsistency);
    assert_eq!(copy.get("starts"), Some(json!(112)));
    Ok(())
}
