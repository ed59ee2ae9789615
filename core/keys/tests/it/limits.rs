//! Transactions, leases and the quota at their limits.

use quorate_keys::{
    Compare, CompareResult, CompareTarget, Context, Error, KeyRange, Keys, OPERATIONS_MAX,
    Operation, Outcome, RangeRequest, Response, Rights, TTL_MAX_S, Txn, Write,
};

use crate::support::{all_at, delete, put, reloaded, run, write};

fn branch(success: Vec<Operation>) -> Txn {
    Txn { success, ..Txn::default() }
}

fn puts(count: usize, prefix: &str) -> Vec<Operation> {
    (0..count).map(|number| put(&format!("{prefix}{number}"), "", 0)).collect()
}

fn is_missing(range: KeyRange) -> Compare {
    Compare { range, result: CompareResult::Equal, target: CompareTarget::Version(0) }
}

#[test]
fn a_nested_transaction_has_the_operations_that_its_parent_leaves() {
    assert_eq!(branch(puts(OPERATIONS_MAX, "a")).validate(), Ok(()));
    assert_eq!(branch(puts(OPERATIONS_MAX + 1, "a")).validate(), Err(Error::TooManyOperations));

    for (nested, expected) in [(28, Ok(())), (29, Err(Error::TooManyOperations))] {
        let mut operations = puts(99, "a");
        operations.push(Operation::Txn(branch(puts(nested, "b"))));
        assert_eq!(branch(operations).validate(), expected);
    }
}

#[test]
fn no_branch_may_change_a_key_twice() {
    let nested = |success, failure| Operation::Txn(Txn { success, failure, compares: Vec::new() });
    let a = || put("/a", "", 0);
    let all = || delete(KeyRange::prefix(b"/"));

    for twice in [
        vec![a(), a()],
        vec![a(), all()],
        vec![all(), a()],
        vec![nested(vec![], vec![a()]), nested(vec![all()], vec![])],
    ] {
        let untaken = Txn { failure: twice, ..Txn::default() };
        assert_eq!(untaken.validate(), Err(Error::DuplicateKey), "{untaken:?}");
    }
    for once in [vec![all(), all()], vec![nested(vec![a()], vec![all()])]] {
        assert_eq!(branch(once).validate(), Ok(()));
    }
}

#[test]
fn compares_see_the_state_before_and_reads_see_earlier_writes() {
    let read = Operation::Range(RangeRequest::of(KeyRange::single("/a")));
    let nested = Txn { compares: vec![is_missing(KeyRange::single("/a"))], ..Txn::of(read) };
    let txn = branch(vec![put("/a", "1", 0), Operation::Txn(nested)]);

    let written = write(&mut Keys::new(), Write::Txn(txn)).unwrap();
    let Outcome::Txn(outer) = written.outcome else { panic!("{written:?}") };
    let Response::Txn(inner) = &outer.responses[1] else { panic!("{outer:?}") };
    let [Response::Range { revision: 2, rows }] = &inner.responses[..] else { panic!("{inner:?}") };
    assert_eq!(rows.iter().next().unwrap().value(), b"1");
}

/// etcd's issue 18667: only the node with the client noticed the compaction.
#[test]
fn a_compacted_read_refuses_the_whole_transaction() {
    let mut keys = Keys::new();
    run(&mut keys, put("/a", "1", 0)).unwrap();
    keys.compact(2).unwrap();
    let before = keys.digest();

    let read = RangeRequest { revision: 1, ..RangeRequest::of(KeyRange::all()) };
    let txn = branch(vec![put("/b", "", 0), Operation::Range(read)]);
    assert_eq!(write(&mut keys, Write::Txn(txn)), Err(Error::Compacted));
    assert_eq!(keys.digest(), before);
}

#[test]
fn compares_cover_at_most_a_million_keys() {
    let mut keys = Keys::new();
    for part in 0..80 {
        write(&mut keys, Write::Txn(branch(puts(125, &format!("/{part}/"))))).unwrap();
    }

    let exists = Compare { result: CompareResult::Greater, ..is_missing(KeyRange::all()) };
    for (compares, error) in [(100, None), (101, Some(Error::TooManyOperations))] {
        let txn = Txn { compares: vec![exists.clone(); compares], ..Txn::default() };
        assert_eq!(keys.read_txn(&txn, &Rights::all()).err(), error);
    }
}

#[test]
fn a_full_key_space_refuses_puts_until_it_is_cleaned_up() {
    let mut keys = Keys::new();
    for _ in 0..10 {
        run(&mut keys, put("/a", "value", 0)).unwrap();
    }
    let context = Context { zxid: 9, rights: &Rights::all(), quota_bytes: keys.bytes() };
    let add = Write::Txn(Txn::of(put("/b", "", 0)));

    assert_eq!(keys.write(&add, &context), Err(Error::NoSpace));
    assert_eq!(keys.write(&Write::Grant { id: 0, ttl: 5 }, &context), Err(Error::NoSpace));
    assert_eq!(keys.boundary_for_bytes(keys.bytes() / 2, i64::MAX), Some(7));
    assert_eq!(keys.boundary_for_bytes(0, 4), Some(4));

    keys.write(&Write::Txn(Txn::of(delete(KeyRange::all()))), &context).unwrap();
    keys.write(&Write::Compact { revision: keys.revision() }, &context).unwrap();
    keys.free();
    assert_eq!((keys.bytes(), keys.boundary_for_bytes(0, i64::MAX)), (0, None));
    assert!(keys.write(&add, &context).is_ok());
}

#[test]
fn an_expiry_ends_only_the_lease_that_it_names() {
    let mut keys = Keys::new();
    let granted = write(&mut keys, Write::Grant { id: -5, ttl: 0 }).unwrap();
    assert_eq!((granted.revision, granted.outcome), (1, Outcome::Granted { id: -5, ttl: 2 }));
    assert_eq!(write(&mut keys, Write::Grant { id: -5, ttl: 9 }), Err(Error::LeaseExists));
    assert!(write(&mut keys, Write::Grant { id: 0, ttl: TTL_MAX_S }).is_ok());
    assert_eq!(
        write(&mut keys, Write::Grant { id: 0, ttl: TTL_MAX_S + 1 }),
        Err(Error::TtlTooLarge)
    );

    run(&mut keys, put("/a", "", -5)).unwrap();
    let granted = keys.lease(-5).unwrap().granted();
    assert!(!keys.expire(-5, granted - 1) && keys.get(b"/a").is_some());
    assert!(keys.expire(-5, granted) && keys.get(b"/a").is_none());
}

#[test]
fn an_election_does_not_restart_a_long_lease() {
    let mut keys = Keys::new();
    write(&mut keys, Write::Grant { id: 1, ttl: 600 }).unwrap();
    let left = |keys: &Keys| keys.lease(1).unwrap().ttl_after_election(keys.ticks());

    let mut seen = Vec::new();
    for _ in 0..11 {
        keys.tick();
        seen.push(left(&keys));
    }
    assert_eq!(seen, [600, 540, 480, 420, 360, 300, 240, 180, 120, 60, 60]);

    assert!(keys.renew(1, keys.lease(1).unwrap().granted()));
    assert_eq!(left(&keys), 600);
}

#[test]
fn a_restore_makes_all_earlier_revisions_unreadable() {
    let mut keys = Keys::new();
    keys.rebase(1000);
    assert!(!keys.is_used());

    run(&mut keys, put("/a", "1", 0)).unwrap();
    keys.rebase(1000);
    let keys = reloaded(&keys);
    assert_eq!(all_at(&keys, 2), Err(Error::Compacted));
    assert_eq!(all_at(&keys, 1002).unwrap()[0].mod_revision(), 2);
}

#[test]
fn the_history_of_a_key_begins_with_its_version_at_the_boundary() {
    let mut keys = Keys::new();
    for key in ["/a", "/a", "/b", "/a"] {
        run(&mut keys, put(key, "", 0)).unwrap();
    }
    run(&mut keys, delete(KeyRange::single("/a"))).unwrap();
    let revisions =
        |keys: &Keys| keys.history(b"/a").map(|it| it.mod_revision()).collect::<Vec<_>>();

    assert_eq!(revisions(&keys), [6, 5, 3, 2]);
    keys.compact(4).unwrap();
    assert_eq!(revisions(&keys), [6, 5, 3]);
}
