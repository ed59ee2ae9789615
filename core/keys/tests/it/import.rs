//! The steps of a migration, with another key space as the source.

use quorate_keys::{Error, Import, ImportedLease, KeyRange, KeyValue, Keys, Write};

use crate::support::{all_at, delete, put, reloaded, run, write};

fn import(keys: &mut Keys, step: Import) -> Result<(), Error> {
    write(keys, Write::Import(step)).map(drop)
}

fn key_at(revision: i64) -> KeyValue {
    let key = format!("/{revision}").into();
    KeyValue {
        key,
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        ..Default::default()
    }
}

#[test]
fn a_copy_has_the_revisions_and_leases_of_its_source_even_if_steps_are_repeated() {
    let mut source = Keys::new();
    write(&mut source, Write::Grant { id: 9, ttl: 600 }).unwrap();
    for key in ["/a", "/b", "/a", "/c"] {
        run(&mut source, put(key, key, 9)).unwrap();
    }
    run(&mut source, delete(KeyRange::single("/b"))).unwrap();

    let at_three = all_at(&source, 3).unwrap().iter().map(KeyValue::from).collect();
    let later = source.changes_from(4).unwrap().map(|it| KeyValue::from(&it.version)).collect();
    let lease = ImportedLease { id: 9, ttl: 600, remaining: 200 };

    let mut copy = Keys::new();
    for step in [
        Import::Begin { revision: 3 },
        Import::Keys(at_three),
        Import::Changes(later),
        Import::Leases(vec![lease]),
    ] {
        import(&mut copy, step.clone()).unwrap();
        import(&mut copy, step).unwrap();
        copy = reloaded(&copy);
    }
    assert!(matches!(run(&mut copy, put("/x", "", 0)), Err(Error::Refused(_))));
    assert!(!copy.expire(9, copy.lease(9).unwrap().granted()));
    import(&mut copy, Import::Finish { revision: 6 }).unwrap();

    for revision in 3..=6 {
        assert_eq!(all_at(&copy, revision), all_at(&source, revision));
    }
    let lease = copy.lease(9).unwrap();
    assert_eq!((lease.keys().len(), lease.ttl_after_election(copy.ticks())), (2, 300));
    assert_eq!(run(&mut copy, put("/x", "", 0)).unwrap().revision, 7);

    let refused = import(&mut copy, Import::Begin { revision: 50 }).unwrap_err();
    assert!(refused.to_string().contains("written already"), "{refused}");
    assert!(import(&mut copy, Import::Abort).is_err());
}

#[test]
fn a_step_that_does_not_fit_changes_nothing() {
    let mut copy = Keys::new();
    import(&mut copy, Import::Begin { revision: 5 }).unwrap();
    let before = copy.digest();

    let deletion = KeyValue { create_revision: 0, version: 0, ..key_at(7) };
    for wrong in [
        Import::Begin { revision: i64::MAX },
        Import::Keys(vec![key_at(4), key_at(6)]),
        Import::Keys(vec![KeyValue { version: -1, ..key_at(4) }]),
        Import::Changes(vec![key_at(5)]),
        Import::Changes(vec![key_at(8), key_at(7)]),
        Import::Changes(vec![deletion]),
        Import::Leases(vec![ImportedLease { id: 0, ttl: 5, remaining: 5 }]),
        Import::Finish { revision: 4 },
    ] {
        assert!(matches!(import(&mut copy, wrong.clone()), Err(Error::Refused(_))), "{wrong:?}");
        assert_eq!(copy.digest(), before);
    }

    import(&mut copy, Import::Abort).unwrap();
    assert!(!copy.is_used());
}
