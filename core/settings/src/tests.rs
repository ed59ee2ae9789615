//! The rules of merging, one by one. The simulation of devices is in the tests of the server.

use super::*;

/// A stored document, and the version of its last change.
#[derive(Default)]
struct Stored(Vec<u8>, u64);

fn edit<'a>(kind: Kind, key: &'a str, value: &'a str) -> Edit<'a> {
    Edit { kind, key: key.as_bytes(), value: value.as_bytes(), initial: b"" }
}

fn request<'a>(device: u64, number: u64, base: u64, time: i64, edits: &[Edit<'a>]) -> Request<'a> {
    let edits = edits.to_vec();
    let change = Change { number, base, checked: base, time_ms: time, refused: None, edits };
    Request { device, run: device, changes: vec![change], ..Request::default() }
}

impl Stored {
    fn document(&self) -> Document<'_> {
        Document::decode(&self.0).expect("it was encoded")
    }

    /// Merges a request with one change. Returns why that was not applied.
    fn merge(&mut self, request: &Request<'_>) -> Option<Outcome> {
        self.1 += 1;
        let bytes = request.encode();
        let request = Request::decode(&bytes).expect("it is within the limits");
        let mut document = self.document();
        let now = Moment { version: self.1, time_ms: self.1 as i64 };
        document.merge(&request, now, &mut |proposal| match proposal.value {
            Some(b"\"refused\"") => Verdict::Refuse,
            Some(b"\"loud\"") => Verdict::Replace(b"\"quiet\"".to_vec()),
            _ => Verdict::Accept,
        });

        let run = document.device(request.device).and_then(|device| device.runs.last());
        let outcome = run.and_then(|run| run.outcomes().next()).map(|(_, outcome)| outcome);
        self.0 = document.encode();
        outcome
    }

    /// Applies the edits of a device that is up to date.
    fn apply(&mut self, edits: &[Edit<'_>]) -> Option<Outcome> {
        self.merge(&request(1, self.1 + 1, self.1, self.1 as i64, edits))
    }

    /// Returns the versions and runs of the losses of all keys.
    fn losses(&self) -> Vec<(u64, u32)> {
        let document = self.document();
        let losses = document.entries().flat_map(Entry::losses);
        losses.map(|loss| (loss.version, loss.run)).collect()
    }

    fn get(&self, key: &str) -> String {
        String::from_utf8_lossy(self.document().get(key.as_bytes()).unwrap_or_default()).into()
    }
}

#[test]
fn a_change_on_the_current_version_wins_and_otherwise_the_later_one() {
    let mut stored = Stored::default();
    let set = |device, number, base, time, value| {
        request(device, number, base, time, &[edit(Kind::Set, "theme", value)])
    };

    assert_eq!(stored.merge(&set(1, 1, 0, 100, "1")), None);
    assert_eq!(stored.merge(&set(2, 1, 0, 99, "2")), Some(Outcome::Conflict));
    assert_eq!(stored.merge(&set(3, 1, 0, 99, "1")), None, "the same value is no conflict");
    assert_eq!(stored.merge(&set(2, 2, 1, -5_000, "3")), None);
    assert_eq!(stored.get("theme"), "3");

    assert_eq!(stored.merge(&set(1, 2, 1, 101, "4")), None);
    assert_eq!(stored.losses(), [(5, 2)]);
}

#[test]
fn the_oldest_loss_of_a_key_stands_for_all_earlier_ones() {
    let mut stored = Stored::default();
    let mut replace_unseen = |device: u64| {
        let value = device.to_string();
        stored.merge(&request(device, 1, 0, device as i64, &[edit(Kind::Set, "theme", &value)]));
        stored.losses()
    };

    (1..=3).for_each(|device| drop(replace_unseen(device)));
    assert_eq!(replace_unseen(4), [(2, 1), (3, 2), (4, 3)]);
    assert_eq!(replace_unseen(5), [(3, 0), (4, 3), (5, 4)]);

    stored.apply(&[edit(Kind::Remove, "theme", "")]);
    assert_eq!(stored.losses(), [(3, 0), (4, 3), (5, 4)], "an edit that has seen the value");
    for number in 0..128 {
        stored.apply(&[edit(Kind::Remove, &format!("key-{number}"), "")]);
    }
    assert_eq!((stored.losses(), stored.document().forgotten_loss()), (vec![], 5));
}

#[test]
fn a_value_that_a_copy_of_its_store_replaces_is_a_loss() {
    let mut stored = Stored::default();
    stored.merge(&request(1, 1, 0, 100, &[edit(Kind::Set, "theme", "1")]));
    stored.merge(&Request { run: 7, ..request(1, 1, 0, 90, &[edit(Kind::Set, "theme", "2")]) });
    assert_eq!((stored.get("theme"), stored.losses()), ("2".into(), vec![(2, 1)]));
}

#[test]
fn an_own_addition_does_not_let_a_stale_value_win() {
    let mut stored = Stored::default();
    stored.merge(&request(1, 1, 0, 500, &[edit(Kind::Set, "tags", "[1]")]));
    stored.merge(&request(2, 1, 0, 10, &[edit(Kind::Add, "tags", "2")]));

    let stale = request(2, 2, 0, 20, &[edit(Kind::Set, "tags", "[]")]);
    assert_eq!(stored.merge(&stale), Some(Outcome::Conflict));
    assert_eq!(stored.get("tags"), "[1,2]");
}

#[test]
fn lists_are_edited_by_whole_elements() {
    let mut stored = Stored::default();
    stored.apply(&[edit(Kind::Set, "l", r#"[1,"a,\"1",[1,2],{"k":1},1,11,1]"#)]);

    stored.apply(&[edit(Kind::Discard, "l", "1"), edit(Kind::Add, "l", "[1,2]")]);
    assert_eq!(stored.get("l"), r#"["a,\"1",[1,2],{"k":1},11]"#);
    stored.apply(&[edit(Kind::Add, "l", "2"), edit(Kind::Discard, "l", r#"{"k":1}"#)]);
    assert_eq!(stored.get("l"), r#"["a,\"1",[1,2],11,2]"#);

    stored.apply(&[Edit { initial: b"[1,2]", ..edit(Kind::Discard, "new", "1") }]);
    assert_eq!(stored.get("new"), "[2]");
}

#[test]
fn a_group_is_applied_as_a_whole_or_not_at_all() {
    let mut stored = Stored::default();
    stored.apply(&[edit(Kind::Set, "a", "1"), edit(Kind::Set, "volume", "\"loud\"")]);
    assert_eq!(stored.get("volume"), "\"quiet\"");

    for (last, outcome) in [
        (edit(Kind::Add, "a", "1"), Outcome::Invalid),
        (edit(Kind::Increment, "volume", "1"), Outcome::Invalid),
        (edit(Kind::Increment, "a", "9007199254740990"), Outcome::Limit),
        (edit(Kind::Set, "c", "\"refused\""), Outcome::Refused),
    ] {
        let group = [edit(Kind::Increment, "a", "1"), edit(Kind::Set, "b", "2"), last];
        assert_eq!(stored.apply(&group), Some(outcome));
        assert_eq!((stored.get("a"), stored.get("b")), ("1".into(), String::new()));
    }
}

#[test]
fn a_repeated_change_is_applied_once_or_is_uncertain() {
    let mut stored = Stored::default();
    let count = [edit(Kind::Increment, "n", "1")];
    let first = request(1, 1, 0, 0, &count);
    for device in 1..=DEVICES_MAX as u64 {
        stored.merge(&request(device, 1, 0, 0, &count));
    }
    stored.merge(&first);
    assert_eq!((stored.get("n"), stored.document().uncertain(&first)), ("32".into(), None));

    stored.merge(&request(33, 1, 0, 0, &count));
    stored.merge(&first);
    assert_eq!(stored.get("n"), "33");
    assert_eq!(stored.document().uncertain(&first), Some(Uncertain { through: 1, time_ms: 1 }));
}

#[test]
fn a_removed_key_is_not_brought_back_by_an_older_edit() {
    let mut stored = Stored::default();
    for number in 0..200 {
        stored.apply(&[edit(Kind::Remove, &format!("key-{number}"), "")]);
    }
    assert_eq!(stored.document().entries().count(), 128);

    for (number, key) in [(1, "key-3"), (2, "key-199")] {
        let stale = request(2, number, 0, 1, &[edit(Kind::Set, key, "1")]);
        assert_eq!(stored.merge(&stale), Some(Outcome::Conflict), "{key}");
    }
}

#[test]
fn the_formats_are_frozen_and_nothing_cut_is_decoded() {
    let mut stored = Stored::default();
    stored.merge(&request(1, 2, 0, 3, &[edit(Kind::Set, "k", "7")]));
    let request = request(2, 1, 0, 4, &[edit(Kind::Set, "k", "8")]);
    stored.merge(&request);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();

    // The names, the versions and ids, the change, and its edit.
    let request_fields = [
        "01000100000000",
        "0000000000000000000000000000000002000000000000000200000000000000",
        "01000000000000000000000000000000000000000000000004000000000000000001",
        "0001006b0100380000",
    ];
    assert_eq!(hex(&request.encode()), request_fields.concat());

    // What is forgotten, the entry with its loss, and two devices with one run each.
    let document_fields = [
        "01000000000000000000000000000000000000000000000000",
        "000000000000000000000000000000000100",
        "01006b010038020000000000000004000000000000000200000002000000",
        "0c00020000000000000001000000",
        "02",
        "010000000000000000000000000000000000000000000000",
        "00000000000000000000000000000000000000000000000001",
        "01000000000000000200000000000000010000000000000001000000000000000000",
        "020000000000000000000000000000000000000000000000",
        "00000000000000000000000000000000000000000000000001",
        "02000000000000000100000000000000020000000000000002000000000000000000",
    ];
    assert_eq!(hex(&stored.0), document_fields.concat());

    assert!((1..stored.0.len()).all(|end| Document::decode(&stored.0[..end]).is_err()));
    let bytes = request.encode();
    assert!((0..bytes.len()).all(|end| Request::decode(&bytes[..end]).is_err()));
}
