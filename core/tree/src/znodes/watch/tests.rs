//! Tests which watches get which change, and that removed watches leave nothing behind.

use EventKind::*;
use quorate_model::{Acl, Stat};

use super::*;

const OPEN: &str = "world:anyone";
const JOE: &str = "digest:joe:h";

/// A change at zxid 10 whose znode and parent are readable by one identity each.
fn change(kind: EventKind, path: &str, reader: &str, parent_reader: &str) -> Change {
    let acl = |reader: &str| -> Arc<[Acl]> {
        let (scheme, id) = reader.split_once(':').unwrap();
        Arc::from([Acl { permissions: Permissions::READ, identity: Identity::new(scheme, id) }])
    };
    Change {
        zxid: Zxid(10),
        index: 0,
        kind,
        path: path.into(),
        stat: Stat::default(),
        acl: acl(reader),
        parent_acl: matches!(kind, Created | Deleted).then(|| acl(parent_reader)),
        payload: None,
    }
}

fn request(path: &str, letter: char) -> WatchRequest {
    let (mode, kind) = match letter {
        'd' => (WatchMode::OneShot, WatchKind::Data),
        'c' => (WatchMode::OneShot, WatchKind::Children),
        'p' | 'P' => (WatchMode::Persistent, WatchKind::Data),
        'r' | 'R' => (WatchMode::PersistentRecursive, WatchKind::Data),
        other => panic!("{other}"),
    };
    WatchRequest {
        path: path.into(),
        mode,
        kind,
        acl_events: letter.is_uppercase(),
        since: Zxid(9),
    }
}

/// `"1.0 d/a"`: connection 1, watch 0, one-shot data (c: children, p: persistent, r: recursive,
/// P and R: with ACL events) on `/a`.
fn table(watches: &[&str]) -> WatchTable {
    let mut table = WatchTable::new();
    for watch in watches {
        let (id, what) = watch.split_once(' ').unwrap();
        table.add(
            id_of(id),
            request(&what[1..], what.chars().next().unwrap()),
            &Subject::default(),
        );
    }
    table
}

fn id_of(text: &str) -> WatcherId {
    let (connection, watch) = text.split_once('.').unwrap();
    WatcherId { connection: connection.parse().unwrap(), watch: watch.parse().unwrap() }
}

fn delivered(table: &mut WatchTable, change: &Change) -> String {
    let mut out = Vec::new();
    table.matches(change, &Access::default(), &mut out);
    let line = |(id, kind): &(WatcherId, EventKind)| {
        format!("{}.{} {kind:?} {}", id.connection, id.watch, event_path(change, *kind))
    };
    out.iter().map(line).collect::<Vec<_>>().join(", ")
}

/// A rule, the watches, the kind and path of a change, the expected events, and the number of
/// watches left.
type Row = (&'static str, &'static [&'static str], EventKind, &'static str, &'static str, usize);

fn check_rules(rows: &[Row]) {
    for (rule, watches, kind, path, expected, left) in rows {
        let mut table = table(watches);
        assert_eq!(delivered(&mut table, &change(*kind, path, OPEN, OPEN)), *expected, "{rule}");
        assert_eq!(table.counts().total(), *left, "{rule}");
    }
}

#[test]
fn watch_rules_for_created_znodes() {
    check_rules(&[
        ("no watches", &[], Created, "/a/b", "", 0),
        (
            "created: data watches of the path",
            &["1.0 d/a/b"],
            Created,
            "/a/b",
            "1.0 Created /a/b",
            0,
        ),
        ("created: child watches of the path get nothing", &["1.0 c/a/b"], Created, "/a/b", "", 1),
        (
            "created: child watches of the parent",
            &["1.0 c/a"],
            Created,
            "/a/b",
            "1.0 ChildrenChanged /a",
            0,
        ),
        ("created: data watches of the parent get nothing", &["1.0 d/a"], Created, "/a/b", "", 1),
        (
            "created: the path first, then the parent, though the ids are the other way round",
            &["1.0 c/a", "2.0 d/a/b"],
            Created,
            "/a/b",
            "2.0 Created /a/b, 1.0 ChildrenChanged /a",
            0,
        ),
        ("created: the root is a parent", &["1.0 c/"], Created, "/a", "1.0 ChildrenChanged /", 0),
        (
            "created: both events to one connection",
            &["1.0 c/a", "1.0 d/a/b"],
            Created,
            "/a/b",
            "1.0 Created /a/b, 1.0 ChildrenChanged /a",
            0,
        ),
    ]);
}

#[test]
fn watch_rules_for_deleted_and_changed_znodes() {
    check_rules(&[
        (
            "deleted: child watches of the path too",
            &["1.0 c/a/b"],
            Deleted,
            "/a/b",
            "1.0 Deleted /a/b",
            0,
        ),
        (
            "deleted: one event for data and child watch of one connection, both consumed",
            &["1.0 c/a/b", "1.0 d/a/b", "2.0 c/a/b"],
            Deleted,
            "/a/b",
            "1.0 Deleted /a/b, 2.0 Deleted /a/b",
            0,
        ),
        (
            "deleted: then child watches of the parent",
            &["1.0 c/a", "2.0 d/a/b"],
            Deleted,
            "/a/b",
            "2.0 Deleted /a/b, 1.0 ChildrenChanged /a",
            0,
        ),
        (
            "data changed: data watches only",
            &["1.0 d/a", "2.0 c/a"],
            DataChanged,
            "/a",
            "1.0 DataChanged /a",
            1,
        ),
        (
            "data changed: the parent gets nothing",
            &["1.0 c/a", "1.0 d/a"],
            DataChanged,
            "/a/b",
            "",
            2,
        ),
        (
            "acl changed: one-shot watches get nothing",
            &["1.0 d/a", "1.0 c/a"],
            AclChanged,
            "/a",
            "",
            2,
        ),
        (
            "acl changed: persistent watches that did not ask",
            &["1.1 p/a", "1.2 r/a", "1.3 r/"],
            AclChanged,
            "/a",
            "",
            3,
        ),
        (
            "acl changed: persistent watches that asked",
            &["1.1 P/a", "1.2 R/a", "1.3 R/", "1.4 P/"],
            AclChanged,
            "/a",
            "1.1 AclChanged /a, 1.2 AclChanged /a, 1.3 AclChanged /a",
            4,
        ),
    ]);
}

#[test]
fn watch_rules_for_persistent_and_recursive_watches() {
    check_rules(&[
        ("persistent: data, and stays", &["1.1 p/a"], DataChanged, "/a", "1.1 DataChanged /a", 1),
        (
            "persistent: children, and stays",
            &["1.1 p/a"],
            Created,
            "/a/b",
            "1.1 ChildrenChanged /a",
            1,
        ),
        ("persistent: one Deleted", &["1.1 p/a"], Deleted, "/a", "1.1 Deleted /a", 1),
        ("persistent: not deep", &["1.1 p/a"], Created, "/a/b/c", "", 1),
        ("recursive: the path itself", &["1.1 r/a"], DataChanged, "/a", "1.1 DataChanged /a", 1),
        (
            "recursive: below, never ChildrenChanged",
            &["1.1 r/a"],
            Created,
            "/a/b",
            "1.1 Created /a/b",
            1,
        ),
        ("recursive: far below", &["1.1 r/"], Deleted, "/a/b/c/d", "1.1 Deleted /a/b/c/d", 1),
        ("recursive: by elements, not by letters", &["1.1 r/a"], Created, "/ab", "", 1),
        (
            "recursive: one event per connection though three of its watches match",
            &["1.0 r/", "1.0 r/a", "1.0 d/a/b"],
            Created,
            "/a/b",
            "1.0 Created /a/b",
            2,
        ),
        (
            "recursive and persistent on the parent: both events",
            &["1.0 r/a", "1.0 p/a"],
            Created,
            "/a/b",
            "1.0 Created /a/b, 1.0 ChildrenChanged /a",
            2,
        ),
    ]);
}

#[test]
fn watch_rules_for_order_and_duplicates() {
    check_rules(&[
        (
            "native streams of one connection each get the event",
            &["1.2 p/a", "1.1 p/a"],
            DataChanged,
            "/a",
            "1.1 DataChanged /a, 1.2 DataChanged /a",
            2,
        ),
        (
            "order is that of the ids",
            &["3.0 d/a", "10.0 d/a", "2.0 r/", "1.5 p/a"],
            DataChanged,
            "/a",
            "1.5 DataChanged /a, 2.0 DataChanged /a, 3.0 DataChanged /a, 10.0 DataChanged /a",
            2,
        ),
        (
            "registered twice: one event",
            &["1.0 d/a", "1.0 d/a"],
            DataChanged,
            "/a",
            "1.0 DataChanged /a",
            0,
        ),
    ]);
}

#[test]
fn watch_filtered_by_acl_in_force() {
    let joe = Subject { session: None, identities: Arc::from([Identity::new("digest", "joe:h")]) };
    for kind in [Created, Deleted, DataChanged] {
        let mut table = table(&["1.0 d/a/b", "2.0 r/a"]);
        table.add(id_of("3.0"), request("/a/b", 'd'), &joe);
        let expected = format!("3.0 {kind:?} /a/b");
        assert_eq!(delivered(&mut table, &change(kind, "/a/b", JOE, OPEN)), expected);
        assert_eq!(
            table.counts(),
            WatchCounts { recursive: 1, ..WatchCounts::default() },
            "consumed though unheard"
        );
    }
    // The parent's ACL decides who may see its list of children.
    let mut table = table(&["1.0 c/a", "2.0 d/a/b"]);
    assert_eq!(delivered(&mut table, &change(Created, "/a/b", OPEN, JOE)), "2.0 Created /a/b");
    assert!(table.is_empty());
}

#[test]
fn watch_identity_is_that_of_the_connection_now() {
    let mut table = table(&["1.0 p/a"]);
    assert_eq!(delivered(&mut table, &change(DataChanged, "/a", JOE, OPEN)), "");
    let joe = Subject { session: None, identities: Arc::from([Identity::new("digest", "joe:h")]) };
    table.authenticate(1, &joe);
    assert_eq!(delivered(&mut table, &change(DataChanged, "/a", JOE, OPEN)), "1.0 DataChanged /a");
    table.authenticate(7, &joe);
    assert_eq!(table.connections(), 1, "a connection without watches leaves no trace");
}

#[test]
fn watch_gets_only_later_changes() {
    let mut table = WatchTable::new();
    let late = |letter| WatchRequest { since: Zxid(10), ..request("/a", letter) };
    table.add(id_of("1.0"), late('d'), &Subject::default());
    table.add(id_of("2.1"), late('r'), &Subject::default());
    assert_eq!(delivered(&mut table, &change(DataChanged, "/a", OPEN, OPEN)), "");
    assert_eq!(table.counts().data, 1, "not consumed by a change that it does not get");
    table.add(id_of("1.0"), request("/a", 'd'), &Subject::default());
    assert_eq!(
        delivered(&mut table, &change(DataChanged, "/a", OPEN, OPEN)),
        "1.0 DataChanged /a",
        "the earlier counts"
    );
}

#[test]
fn watch_removal_leaves_nothing() {
    let all = ["1.0 d/a", "1.0 c/a", "1.0 p/a", "1.0 r/b", "1.3 r/a", "2.0 d/a", "2.0 d/b"];
    let mut table = table(&all);
    assert_eq!(table.counts(), WatchCounts { data: 3, children: 1, persistent: 1, recursive: 2 });
    assert_eq!((table.paths(), table.connections()), (2, 2));
    assert_eq!(table.hottest(9), [(Arc::from("/a"), 5), (Arc::from("/b"), 2)]);
    assert_eq!(table.hottest(1).len(), 1);
    assert!(table.cancel(id_of("2.0"), "/b", WatchMode::OneShot, WatchKind::Data));
    assert!(!table.cancel(id_of("2.0"), "/b", WatchMode::OneShot, WatchKind::Data));
    assert!(table.remove(id_of("1.3")) && !table.remove(id_of("1.3")));
    assert_eq!(table.counts().total(), 5, "the connection's other watches stay");
    table.remove_connection(1);
    assert_eq!(table.counts(), WatchCounts { data: 1, ..WatchCounts::default() });
    assert_eq!(delivered(&mut table, &change(Deleted, "/a", OPEN, OPEN)), "2.0 Deleted /a");
    assert_eq!((table.paths(), table.connections(), table.counts().total()), (0, 0, 0));
}
