//! Users and roles, and the permissions that requests need.

use quorate_keys::{
    Allowed, Context, Error, KeyRange, Keys, NAME_MAX_BYTES, PERMISSIONS_OF_ROLE_MAX, Permission,
    PermissionKind, ROOT, Rights, Txn, UserChange, Write,
};

use crate::support::{put, reloaded, run, write};

fn change(keys: &mut Keys, change: UserChange) -> Result<(), Error> {
    write(keys, Write::Users(change)).map(drop)
}

fn range(key: &'static str, end: &'static str) -> KeyRange {
    KeyRange { key: key.into(), end: end.into() }
}

#[test]
fn root_cannot_be_locked_out() {
    let mut keys = Keys::new();
    let root = || ROOT.to_owned();

    assert_eq!(change(&mut keys, UserChange::Enable), Err(Error::RootUserMissing));
    change(&mut keys, UserChange::AddUser { name: root(), password: None }).unwrap();
    assert_eq!(change(&mut keys, UserChange::Enable), Err(Error::RootRoleMissing));
    change(&mut keys, UserChange::GrantRole { user: root(), role: root() }).unwrap();
    change(&mut keys, UserChange::Enable).unwrap();

    let mut keys = reloaded(&keys);
    for locking_out in [
        UserChange::DeleteUser { name: root() },
        UserChange::DeleteRole { name: root() },
        UserChange::RevokeRole { user: root(), role: root() },
    ] {
        assert_eq!(change(&mut keys, locking_out), Err(Error::InvalidAuthManagement));
    }
}

#[test]
fn a_role_at_its_limits_survives_a_snapshot() {
    let mut keys = Keys::new();
    let role = "r".repeat(NAME_MAX_BYTES);
    assert!(change(&mut keys, UserChange::AddRole { name: format!("{role}r") }).is_err());
    change(&mut keys, UserChange::AddRole { name: role.clone() }).unwrap();

    let mut permit = |number: usize| {
        let range = KeyRange::prefix(format!("{number:0NAME_MAX_BYTES$}").as_bytes());
        let permission = Permission { kind: PermissionKind::Read, range };
        change(&mut keys, UserChange::GrantPermission { role: role.clone(), permission })
    };
    (0..PERMISSIONS_OF_ROLE_MAX).for_each(|number| permit(number).unwrap());
    assert!(permit(PERMISSIONS_OF_ROLE_MAX).unwrap_err().to_string().contains("limit is 1000"));
    assert_eq!(permit(0), Ok(()), "replacing one is no addition");

    assert_eq!(reloaded(&keys).users(), keys.users());
}

#[test]
fn adjacent_ranges_count_together() {
    let ranges = vec![range("c", "e"), range("a", "c"), range("f", ""), range("x", "\0")];
    let rights = Rights { read: Allowed::ranges(ranges), ..Rights::default() };

    for allowed in
        [range("a", "e"), range("d", ""), range("f", ""), range("f", "f\0"), range("y", "\0")]
    {
        assert_eq!(rights.check_read(&allowed), Ok(()), "{allowed:?}");
    }
    for denied in
        [range("a", "e\0"), range("e", ""), range("f", "g"), range("a", "\0"), range("0", "b")]
    {
        assert_eq!(rights.check_read(&denied), Err(Error::PermissionDenied), "{denied:?}");
    }
}

#[test]
fn both_branches_and_all_keys_of_a_lease_need_permissions() {
    let mut keys = Keys::new();
    write(&mut keys, Write::Grant { id: 1, ttl: 60 }).unwrap();
    for key in ["/own/1", "/own/2", "/own0"] {
        run(&mut keys, put(key, "", 1)).unwrap();
    }

    let own = Allowed::ranges(vec![KeyRange::prefix(b"/own/")]);
    let rights = Rights { write: own, ..Rights::default() };
    let context = Context { zxid: 9, rights: &rights, quota_bytes: u64::MAX };
    let untaken = Txn { failure: vec![put("/other", "", 0)], ..Txn::default() };

    for denied in [
        Write::Txn(untaken),
        Write::Txn(Txn::of(put("/own/a", "", 1))),
        Write::Revoke { id: 1 },
        Write::Compact { revision: 1 },
        Write::Users(UserChange::Disable),
    ] {
        assert_eq!(keys.write(&denied, &context), Err(Error::PermissionDenied), "{denied:?}");
    }

    run(&mut keys, put("/own0", "", 0)).unwrap();
    assert!(keys.write(&Write::Revoke { id: 1 }, &context).is_ok());
}
