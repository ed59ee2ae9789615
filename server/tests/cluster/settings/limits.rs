//! Each limit of settings at its value, and one step beyond it.

use anyhow::Result;
use quorate_client::{Client, settings::Edit};
use quorate_model::{Code, namespace::RECIPES_ROOT};
use quorate_settings::{Change, Document, Kind, Outcome, Request};
use serde_json::{Value, json};

use super::{client, next, start};
use crate::support::TIMEOUT;

fn code<T>(result: quorate_client::Result<T>) -> Result<(), Code> {
    result.map(drop).map_err(|error| error.code())
}

#[tokio::test]
async fn a_document_works_at_its_limits() -> Result<()> {
    let cluster = start(1).await?;
    let client = client(&cluster.target())?;
    let device = client.settings("notes").open().await?;

    // Three lists of 8 KiB with the most elements, and 509 keys that fill the document.
    let list = json!([vec![10], vec![1; 4094]].concat());
    for key in ["a", "b", "c"] {
        device.set(key, list.clone())?;
    }
    let key = |number: usize| format!("{number:079}");
    (1..509).try_for_each(|number| device.set(&key(number), 1))?;
    device.set(&key(0), "x".repeat(65_536 - 3 * 8_193 - 508 * 80 - 79 - 2))?;
    device.flush(TIMEOUT).await?;

    assert_eq!(code(device.set("a", "x".repeat(8_191))), Err(Code::TooLarge));
    assert_eq!(code(device.set(&key(1), 10)), Err(Code::LimitExceeded));
    let users = client.user_settings("notes")?;
    let one_more = vec![Edit::remove("a"), Edit::set("d", 1), Edit::set("e", 1)];
    assert_eq!(code(users.update("default", one_more).await), Err(Code::LimitExceeded));

    // The most work for one call, in a document that remembers the most devices.
    for _ in 0..32 {
        let other = client.settings("notes").open().await?;
        other.flush(TIMEOUT).await?;
        other.set(&key(1), 2)?;
        other.flush(TIMEOUT).await?;
    }
    let searches = ["a", "b"].map(|key| Edit::discard(key, 2));
    let sets = (1..63).map(|number| Edit::set(&key(number), 3));
    device.flush(TIMEOUT).await?;
    let beyond = ["a", "b", "c"].map(|key| Edit::discard(key, 2)).into();
    assert_eq!(code(users.update("default", beyond).await), Err(Code::LimitExceeded));
    device.update(searches.into_iter().chain(sets).collect())?;
    device.flush(TIMEOUT).await?;

    let values = users.get("default").await?.expect("a document");
    assert_eq!((values.len(), &values[&key(61)]), (512, &json!(3)));
    Ok(())
}

#[tokio::test]
async fn edits_and_names_work_at_their_limits() -> Result<()> {
    let cluster = start(1).await?;
    let client = client(&cluster.target())?;
    let app = "a".repeat(128);
    let user = "/".repeat(256);
    assert_eq!(code(client.settings(&format!("{app}a")).open().await), Err(Code::BadArguments));
    let longer = client.settings(&app).user(&format!("{user}a"));
    assert_eq!(code(longer.open().await), Err(Code::BadArguments));
    let device = client.settings(&app).user(&user).open().await?;

    let nested = |depth: usize| (0..depth).fold(json!(1), |inner, _| json!([inner]));
    let count = |edits: usize| vec![Edit::increment("count", 1); edits];
    // Twelve edits of 8 KiB each, with their keys.
    let large = |more: usize| {
        let edit = |bytes: usize| Edit::set("l", "x".repeat(bytes - 3));
        [vec![edit(8_192); 11], vec![edit(8_192 + more)]].concat()
    };
    let one = |edit: Edit| vec![edit];
    let set_key = |bytes: usize| one(Edit::set(&"k".repeat(bytes), 1));
    for (at_limit, beyond, refusal) in [
        (set_key(128), set_key(129), Code::BadArguments),
        (one(Edit::set("deep", nested(32))), one(Edit::set("deep", nested(33))), Code::TooLarge),
        (count(64), count(65), Code::TooLarge),
        (large(0), large(1), Code::TooLarge),
        (
            one(Edit::increment("low", 1 - (1 << 53))),
            one(Edit::increment("low", -1)),
            Code::LimitExceeded,
        ),
    ] {
        device.update(at_limit)?;
        assert_eq!(code(device.update(beyond.clone())), Err(refusal));
        device.flush(TIMEOUT).await?;
        assert_eq!(code(client.user_settings(&app)?.update(&user, beyond).await), Err(refusal));
    }

    let users = client.user_settings(&app)?;
    let stored = users.get(&user).await?.expect("a document");
    assert_eq!((stored.len(), &stored), (5, &*device.values()));
    assert_eq!(users.users().await?, [user]);
    Ok(())
}

#[tokio::test]
async fn a_full_outbox_refuses_edits_and_is_sent_completely() -> Result<()> {
    let cluster = start(1).await?;
    let client = client(&cluster.target())?;
    let device = client.settings("notes").open().await?;

    client.pause();
    (0..1_000).try_for_each(|_| device.increment("count", 1))?;
    assert_eq!(code(device.increment("count", 1)), Err(Code::LimitExceeded));
    client.resume();
    device.flush(TIMEOUT).await?;
    assert_eq!(device.get("count"), Some(json!(1_000)));

    // 128 edits of 8 KiB each, with their keys.
    client.pause();
    for key in ["a", "b"].repeat(64) {
        device.set(key, "x".repeat(8_189))?;
    }
    assert_eq!(code(device.increment("count", 1)), Err(Code::LimitExceeded));
    client.resume();
    device.flush(TIMEOUT).await?;
    assert_eq!((device.status().pending, device.values().len()), (0, 3));
    Ok(())
}

#[tokio::test]
async fn a_schema_works_at_its_limit() -> Result<()> {
    let cluster = start(1).await?;
    let staff = Client::connect(&cluster.target()).await?;
    let set_schema = async |bytes: usize| {
        let mut schema = json!({"properties": {"name": {"pattern": "^a"}}, "title": ""});
        schema["title"] = "x".repeat(bytes - schema.to_string().len()).into();
        let args = json!({"app": "notes", "schema": schema}).to_string();
        code(staff.call("settings", "set-schema", args).await)
    };
    assert!(set_schema(16_385).await.is_err());
    assert_eq!(set_schema(16_384).await, Ok(()));

    let users = staff.user_settings("notes")?;
    users.update("ann", vec![Edit::set("name", "ann")]).await?;
    let refused = users.update("ann", vec![Edit::set("name", "bob")]).await;
    assert_eq!(code(refused), Err(Code::BadArguments));
    Ok(())
}

/// Calls the recipe as a node does, for devices that never see each other's changes.
struct BlindDevices {
    client: Client,
    runs: u64,
}

impl BlindDevices {
    /// Sends changes in a new run, which is later than all others.
    async fn send(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        self.runs += 1;
        let numbered = |(number, change)| Change {
            number,
            checked: u64::MAX,
            time_ms: self.runs as i64,
            ..change
        };
        let changes = (1..).zip(changes).map(numbered).collect();
        let request = Request {
            app: "notes",
            user: "ann",
            device: 1 + self.runs % 32,
            run: self.runs,
            changes,
            ..Request::default()
        };
        self.client.call("settings", "sync", request.encode()).await?;
        Ok(())
    }

    /// Sends each edit as a change of its own.
    async fn edit(&mut self, edits: &[(Kind, &String, &str)]) -> Result<()> {
        for part in edits.chunks(64) {
            let mut changes = Vec::new();
            for &(kind, key, value) in part {
                let value = value.as_bytes();
                let edit =
                    quorate_settings::Edit { kind, key: key.as_bytes(), value, initial: b"" };
                changes.push(Change { edits: vec![edit], ..Change::default() });
            }
            self.send(changes).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn the_fuel_of_one_call_suffices_for_the_largest_history() -> Result<()> {
    let cluster = start(1).await?;
    let client = Client::connect(&cluster.target()).await?;
    let mut devices = BlindDevices { client: client.clone(), runs: 0 };
    let lists = ["a", "b", "c"].map(String::from);
    let keys: Vec<_> = (0..509).map(|number| format!("{number:079}")).collect();
    let removed: Vec<_> = (0..191).map(|number| format!("{number:0128}")).collect();
    fn each<'a>(
        kind: Kind,
        keys: &'a [String],
        value: &'a str,
    ) -> Vec<(Kind, &'a String, &'a str)> {
        keys.iter().map(|key| (kind, key, value)).collect()
    }

    // Each key, also each removed one, has all the losses that it can remember.
    for value in ["1", "2", "3"] {
        devices.edit(&each(Kind::Set, &removed[..128], value)).await?;
    }
    devices.edit(&each(Kind::Remove, &removed[..128], "")).await?;
    for value in ["1", "2", "3", "4"] {
        devices.edit(&each(Kind::Set, &keys, value)).await?;
    }
    let list = json!([vec![10], vec![1; 4094]].concat()).to_string();
    devices.edit(&each(Kind::Set, &lists, &list)).await?;

    // Each device has all the runs and outcomes that it can remember.
    for _ in 0..32 * 4 {
        let refused = Change { refused: Some(Outcome::Refused), ..Change::default() };
        devices.send(vec![refused; 64]).await?;
    }

    let searches = each(Kind::Discard, &lists[..2], "2");
    devices.edit(&[searches.clone(), each(Kind::Set, &keys[..62], "5")].concat()).await?;
    devices.edit(&[searches, each(Kind::Remove, &removed[129..], "")].concat()).await?;

    let stored = client.get(format!("{RECIPES_ROOT}/settings/documents/notes/ann")).await?;
    let data = stored.data.unwrap_or_default();
    let document = Document::decode(&data).expect("it was encoded");
    let run = document.device(1 + devices.runs % 32).and_then(|device| device.runs.last());
    assert_eq!(run.map(|run| (run.last, run.outcomes().count())), Some((64, 0)));
    let values = client.user_settings("notes")?.get("ann").await?.expect("a document");
    assert_eq!((values.len(), &values[&keys[60]]), (512, &Value::from(5)));

    // Removing thousands of equal elements takes more fuel than there is, and blocks nothing.
    let device = client.settings("notes").user("ann").open().await?;
    device.flush(TIMEOUT).await?;
    client.pause();
    let discards = ["a", "b"].map(|key| Edit::discard(key, 1));
    let sets = keys[..62].iter().map(|key| Edit::set(key, 6));
    device.update(sets.chain(discards).collect())?;
    device.discard("a", 1)?;
    client.resume();
    device.flush(TIMEOUT).await?;

    let problem = next(device.problems()).await;
    assert!(problem.message.contains("too much work"), "{problem:?}");
    assert_eq!((device.get("a"), device.get(&keys[0])), (Some(json!([10])), Some(json!(5))));
    Ok(())
}
