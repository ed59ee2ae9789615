//! Tests of grants, roles and tokens, one change after the other. What an identity may see is
//! tested as a property in `tests/it/grants.rs`.

use std::sync::Arc;

use quorate_model::{Acl, Code, Create, Identity, Read, SessionId, Write, access::Grant};

use super::*;
use crate::{
    Body, FEATURE_LEVEL_GRANTS, FEATURE_LEVEL_ISSUERS, FEATURE_LEVEL_PLANNING, Origin, OriginReply,
    Subject, state::apply::tests::Bench, state::snapshot,
};

fn identity(text: &str) -> Identity {
    let (scheme, id) = text.split_once(':').expect("scheme:id");
    Identity::new(scheme, id)
}

fn grants(texts: &[&str]) -> Vec<Grant> {
    texts.iter().map(|text| text.parse().expect("a grant")).collect()
}

fn grant(to: &str, texts: &[&str]) -> AccessOrder {
    AccessOrder::Grant { to: identity(to), grants: grants(texts) }
}

fn revoke(from: &str, texts: &[&str]) -> AccessOrder {
    AccessOrder::Revoke { from: identity(from), grants: grants(texts) }
}

fn token(name: &str, secret: u8, texts: &[&str], expires_ms: Option<u64>) -> AccessOrder {
    AccessOrder::CreateToken {
        token: name.into(),
        hash: [secret; 32],
        grants: grants(texts),
        expires_ms,
        note: "for a test".into(),
    }
}

impl Bench {
    fn at_level(level: u32) -> Self {
        let mut bench = Self::new();
        bench.apply(Body::SetFeature { level, origin: Origin::default() });
        bench
    }

    /// Applies an order, and checks that the state survives a snapshot unchanged.
    fn order_by(&mut self, by: &str, order: AccessOrder) -> Result<(), (Code, String)> {
        let applied = self.apply(Body::Access {
            order,
            by: [identity(by)].into(),
            origin: Origin::default(),
        });
        let mut bytes = Vec::new();
        snapshot::write(&self.state, b"", &mut bytes, &mut |_| ()).expect("memory takes it");
        let (read, _, _) = snapshot::read(&mut bytes.as_slice()).expect("it reads back");
        read.invariants().expect("they hold after a snapshot");
        assert_eq!(read.digest(), self.state.digest());
        match &applied.origins[0].1 {
            OriginReply::Done => Ok(()),
            OriginReply::Failed(failure) => Err((failure.code, failure.detail.clone())),
            other => panic!("{other:?}"),
        }
    }

    fn order(&mut self, order: AccessOrder) -> Result<(), (Code, String)> {
        self.order_by("super:", order)
    }

    fn set_as(
        &mut self,
        session: SessionId,
        identities: Vec<Identity>,
        path: &str,
    ) -> Result<(), Code> {
        self.identities = identities;
        self.code(session, Write::Set { path: path.into(), data: None, version: -1 })
    }
}

fn create(path: &str) -> Write {
    Write::Create(Create { path: path.into(), acl: Acl::open(), ..Create::default() })
}

#[test]
fn below_their_level_there_are_no_grants() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_PLANNING);
    let before = bench.state.access().digest();
    let (code, text) = bench.order(grant("x509:CN=a", &["read"])).expect_err("too early");
    assert_eq!(code, Code::Unimplemented);
    assert!(text.contains("upgrade"), "{text}");
    assert_eq!(bench.state.access().digest(), before);
}

#[test]
fn where_grants_are_required_each_request_needs_one_and_the_acl() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_GRANTS);
    let session = bench.open(1);
    for path in ["/a", "/a/b", "/ab"] {
        bench.code(session, create(path)).expect("open");
    }
    bench.order(grant("x509:CN=app", &["write:/a"])).expect("new");
    bench.order(grant("ip:10.1.2.3/8", &["write:/ab"])).expect("new");
    let app = || vec![identity("x509:CN=app")];
    assert_eq!(bench.set_as(session, vec![], "/ab"), Ok(()), "they are not required yet");

    bench.order(AccessOrder::Require(true)).expect("new");
    assert_eq!(bench.set_as(session, app(), "/a"), Ok(()));
    assert_eq!(bench.set_as(session, app(), "/a/b"), Ok(()));
    assert_eq!(
        bench.set_as(session, app(), "/ab"),
        Err(Code::NoAuth),
        "a name that begins alike is not below it"
    );
    assert_eq!(
        bench.set_as(session, app(), "/no"),
        Err(Code::NoAuth),
        "the refusal does not reveal which znodes exist"
    );
    assert_eq!(bench.set_as(session, vec![identity("ip:10.9.9.9")], "/ab"), Ok(()));
    assert_eq!(bench.set_as(session, vec![identity("ip:11.9.9.9")], "/ab"), Err(Code::NoAuth));
    assert_eq!(bench.set_as(session, vec![identity("super:")], "/ab"), Ok(()));

    // The ACL is checked as well.
    bench.identities = vec![identity("super:")];
    let closed =
        Acl { permissions: quorate_model::Permissions::ALL, identity: identity("x509:CN=other") };
    bench
        .code(session, Write::SetAcl { path: "/a/b".into(), acl: vec![closed], version: -1 })
        .expect("super");
    assert_eq!(bench.set_as(session, app(), "/a/b"), Err(Code::NoAuth));

    // All steps of a multi are checked before the first one is applied.
    bench.identities = app();
    let steps = ["/a/c", "/c"].map(|path| {
        Step::Create(Create { path: path.into(), acl: Acl::open(), ..Create::default() })
    });
    let refused = bench.write(session, Write::Multi(steps.into())).expect_err("the second one");
    assert_eq!((refused.code, refused.step), (Code::NoAuth, Some(1)));

    // A sequential znode is created next to the given path, so the parent's grant counts.
    let beside =
        Create { path: "/a".into(), acl: Acl::open(), sequential: true, ..Create::default() };
    assert_eq!(bench.code(session, Write::Create(beside)), Err(Code::NoAuth));

    let view = bench.state.view();
    let read = |client: &str, read: Read| {
        let subject = Subject { session: None, identities: [identity(client)].into() };
        view.query(&subject, &read).map(drop).map_err(|refusal| refusal.code)
    };
    assert_eq!(
        read("x509:CN=app", Read::Get("/a".into())),
        Err(Code::NoAuth),
        "writing is not reading"
    );
    assert_eq!(read("x509:CN=app", Read::Exists("/no".into())), Err(Code::NoAuth));
    assert_eq!(read("x509:CN=app", Read::WhoAmI), Ok(()));
    assert_eq!(read("super:", Read::Get("/a".into())), Ok(()));
}

#[test]
fn a_role_gives_its_grants_to_those_who_have_it() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_GRANTS);
    let role = |name: &str| name.to_owned();
    bench
        .order(AccessOrder::CreateRole {
            role: role("ops"),
            grants: grants(&["members", "backup"]),
        })
        .expect("new");
    bench.order(AccessOrder::Give { role: role("ops"), to: identity("x509:CN=ann") }).expect("new");

    let may = |bench: &Bench, permission| {
        bench.state.access().allows(&[identity("x509:CN=ann")], permission, "/")
    };
    assert!(may(&bench, Permission::Members) && !may(&bench, Permission::Sessions));

    bench.order(grant("role:ops", &["sessions"])).expect("the role is there");
    assert!(may(&bench, Permission::Sessions));
    let again = AccessOrder::CreateRole { role: role("ops"), grants: grants(&["members"]) };
    assert_eq!(bench.order(again).map_err(|error| error.0), Err(Code::Conflict));

    bench.order(AccessOrder::RemoveRole { role: role("ops") }).expect("there");
    assert!(!may(&bench, Permission::Members));
    assert_eq!(bench.state.access().holders().len(), 0);
    let deleted_role = AccessOrder::Give { role: role("ops"), to: identity("x509:CN=ann") };
    let (code, text) = bench.order(deleted_role).expect_err("gone");
    assert!(code == Code::NotFound && text.contains("role create ops"), "{text}");
}

#[test]
fn a_revoked_token_stays_revoked_when_another_gets_its_name() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_GRANTS);
    let session = bench.open(1);
    bench.code(session, create("/a")).expect("open");
    bench.order(token("phone", 1, &["write:/a"], Some(5_000))).expect("new");
    bench.order(AccessOrder::Require(true)).expect("new");
    let known = |bench: &Bench, secret: u8| {
        let (name, token) = bench.state.access().token_of(&[secret; 32])?;
        Some(token.identity(name))
    };

    let first = known(&bench, 1).expect("known by its hash");
    assert_eq!(known(&bench, 2), None);
    assert_eq!(bench.set_as(session, vec![first.clone()], "/a"), Ok(()));

    // An ACL that a client with a token creates for itself names the token without its entry.
    bench.identities = vec![first.clone()];
    let own = Create { path: "/a/own".into(), acl: Acl::creator(), ..Create::default() };
    bench.code(session, Write::Create(own)).expect("granted");
    let acl = bench.state.view().query(
        &Subject { session: None, identities: [identity("super:")].into() },
        &Read::GetAcl("/a/own".into()),
    );
    assert!(
        matches!(acl, Ok(quorate_model::Answer::Acl { acl, .. }) if acl[0].identity == identity("token:phone"))
    );

    let (code, text) =
        bench.order(token("phone", 2, &["write:/a"], None)).expect_err("it is there");
    assert!(code == Code::Conflict && text.contains("revoke it first"), "{text}");
    bench.order(AccessOrder::RevokeToken { token: "phone".into() }).expect("there");
    assert_eq!(bench.set_as(session, vec![first.clone()], "/a"), Err(Code::AuthFailed));

    bench.order(token("phone", 2, &["write:/a"], Some(5_000))).expect("free again");
    assert_eq!(bench.set_as(session, vec![first], "/a"), Err(Code::AuthFailed));
    let second = known(&bench, 2).expect("known");
    assert_eq!(bench.set_as(session, vec![second.clone()], "/a"), Ok(()));

    bench.stamp.wall_ms = 5_000;
    assert_eq!(bench.set_as(session, vec![second], "/a"), Err(Code::AuthFailed), "it has expired");
    let (code, _) = bench.order(token("late", 3, &[], Some(5_000))).expect_err("over already");
    assert_eq!(code, Code::BadArguments);
    bench.order(token("phone", 4, &[], None)).expect("an expired token gives up its name");
}

#[test]
fn the_last_administrator_stays() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_GRANTS);
    bench.order(grant("x509:CN=ann", &["admin"])).expect("new");
    let by_ann =
        |bench: &mut Bench, order| bench.order_by("x509:CN=ann", order).map_err(|error| error.0);
    assert_eq!(by_ann(&mut bench, revoke("x509:CN=ann", &["admin"])), Err(Code::Conflict));

    by_ann(&mut bench, token("ops", 1, &["access"], Some(9_000))).expect("she may");
    assert_eq!(
        by_ann(&mut bench, revoke("x509:CN=ann", &["admin"])),
        Err(Code::Conflict),
        "the token will expire"
    );

    by_ann(&mut bench, grant("x509:CN=bob", &["access"])).expect("she may");
    by_ann(&mut bench, revoke("x509:CN=ann", &["admin"])).expect("bob is left");
    assert_eq!(
        by_ann(&mut bench, grant("x509:CN=ann", &["admin"])),
        Err(Code::NoAuth),
        "she may no more"
    );

    let (code, text) = bench
        .order_by("x509:CN=bob", revoke("x509:CN=bob", &["access"]))
        .expect_err("the last one");
    assert!(code == Code::Conflict && text.contains("admin.sock"), "{text}");
    bench.order(revoke("x509:CN=bob", &["access"])).expect("through the socket");
}

#[test]
fn invalid_changes_are_refused_with_the_next_step() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_GRANTS);
    for (impossible, named) in [
        ("x509:billing", "x509:CN=billing"),
        ("digest:ann:secret", "whoami --auth"),
        ("ip:10.0.0", "ip:ADDRESS"),
        ("sasl:ann", "token:NAME"),
        ("super:", "already"),
        ("token:phone", "token create phone"),
        ("role:ops", "role create ops"),
        ("world:nobody", "world:anyone"),
    ] {
        let (_, text) = bench.order(grant(impossible, &["read"])).expect_err(impossible);
        assert!(text.contains(named), "{impossible}: {text}");
        assert!(!text.contains("secret"), "a password is not repeated: {text}");
    }

    let wrong = Grant { permission: Permission::Read, path: "config".into() };
    let order = AccessOrder::Grant { to: identity("x509:CN=a"), grants: vec![wrong] };
    assert_eq!(bench.order(order).map_err(|error| error.0), Err(Code::BadArguments));
    let (code, text) = bench.order(revoke("x509:CN=a", &["read"])).expect_err("it has none");
    assert!(code == Code::NotFound && text.contains("access ls"), "{text}");

    let many: Vec<Grant> = (0..=GRANTS_MAX)
        .map(|n| Grant { permission: Permission::Read, path: format!("/{n}") })
        .collect();
    let (code, text) = bench
        .order(AccessOrder::Grant { to: identity("x509:CN=a"), grants: many })
        .expect_err("too many");
    assert!(code == Code::LimitExceeded && text.contains("limit 10000"), "{text}");
    assert!(bench.state.access().is_empty(), "nothing is left of what was refused");
}

/// The cache of callers must not change any result.
#[test]
fn callers_are_judged_by_the_grants_of_the_moment() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_GRANTS);
    let session = bench.open(1);
    bench.code(session, create("/a")).expect("open");
    bench.order(AccessOrder::Require(true)).expect("new");
    let identities: Arc<[Identity]> = [identity("x509:CN=app")].into();

    for round in 0..3 {
        let write = |bench: &mut Bench| {
            let caller =
                crate::Caller { identities: Arc::clone(&identities), ..bench.caller(session) };
            let write = Write::Set { path: "/a".into(), data: None, version: -1 };
            match bench.send(caller, write).reply {
                Some((_, _, crate::Verdict::Answered { result, .. })) => result.is_ok(),
                other => panic!("{other:?}"),
            }
        };

        assert!(!write(&mut bench), "round {round}");
        bench.order(grant("x509:CN=app", &["write:/a"])).expect("new");
        assert!(write(&mut bench), "round {round}");
        bench.order(revoke("x509:CN=app", &["write:/a"])).expect("there");
    }
}

#[test]
fn removing_a_role_updates_the_index_of_addresses_holder_by_holder() {
    let mut access = Access::default();
    let order = |access: &mut Access, order| {
        access.order(&order, &[identity("super:")], Zxid(1), 0).expect("allowed")
    };
    order(
        &mut access,
        AccessOrder::CreateRole { role: "fleet".into(), grants: grants(&["read:/app"]) },
    );
    order(&mut access, grant("ip:10.0.0.0/8", &["read:/public"]));
    order(&mut access, grant("ip:192.168.0.1", &["read:/own"]));

    let with_role = Holding { roles: ["fleet".into()].into(), ..Holding::default() };
    for number in 0..500 {
        let address = acl::canonical_block(&format!("10.1.{}.{}", number / 256, number % 256))
            .expect("an address");
        access.set_holding(&Identity::new("ip", address), Some(with_role.clone()));
    }
    assert!(access.grants(&[identity("ip:10.1.1.3")], Permission::Read, "/app"));

    let remove = AccessOrder::RemoveRole { role: "fleet".into() };
    let parsed = crate::types::work_test::steps_of(|| order(&mut access, remove));
    assert_eq!(parsed, 500, "the address of each holder is parsed once");
    assert!(!access.grants(&[identity("ip:10.1.1.3")], Permission::Read, "/app"));
    assert!(access.grants(&[identity("ip:192.168.0.1")], Permission::Read, "/own"));

    order(&mut access, revoke("ip:192.168.0.1", &["read:/own"]));
    assert_eq!(access.0.blocks, BTreeMap::from([((true, 8), 1)]));
    assert_eq!(access.invariants(), Ok(()));
}

/// Returns the order for an issuer that takes this many bytes.
fn issuer(name: &str, bytes: usize) -> AccessOrder {
    let issuer = Issuer {
        issuer: name.into(),
        audience: "q".into(),
        keys: "k".repeat(bytes - name.len() - 6),
        url: String::new(),
        ca: String::new(),
        claims: Vec::new(),
    };
    AccessOrder::PutIssuer { name: name.into(), issuer }
}

#[test]
fn issuers_their_users_and_the_grants_of_devices_need_their_level() {
    let user = || identity("jwt:shop:*");
    for order in [
        issuer("shop", 100),
        AccessOrder::RemoveIssuer { name: "shop".into() },
        AccessOrder::RenewKeys { name: "shop".into(), url: String::new(), keys: String::new() },
        grant("jwt:shop:*", &["read"]),
        revoke("jwt:shop:*", &["read"]),
        AccessOrder::Give { role: "r".into(), to: user() },
        AccessOrder::Take { role: "r".into(), from: user() },
        grant("x509:CN=a", &["read", "settings:notes"]),
        revoke("x509:CN=a", &["evaluate:/flags"]),
        AccessOrder::CreateRole { role: "r".into(), grants: grants(&["settings:notes"]) },
        token("phone", 1, &["lock:a", "evaluate:/flags"], None),
    ] {
        let body = Body::Access { order, by: [].into(), origin: Origin::default() };
        assert_eq!(body.feature_level(), 8, "{body:?}");
    }
}

#[test]
fn issuers_are_limited_and_take_their_grants_with_them() {
    let mut bench = Bench::at_level(FEATURE_LEVEL_ISSUERS);
    let code = |result: Result<(), (Code, String)>| result.map_err(|(code, _)| code);
    assert_eq!(code(bench.order(grant("jwt:shop:*", &["read"]))), Err(Code::NotFound));

    assert_eq!(code(bench.order(issuer("shop", 65_537))), Err(Code::LimitExceeded));
    bench.order(issuer("shop", 65_536)).expect("it fits");
    bench.order(issuer("shop", 100)).expect("it is replaced");
    for number in 1..64 {
        bench.order(issuer(&format!("other-{number}"), 100)).expect("it fits");
    }
    assert_eq!(code(bench.order(issuer("one-more", 100))), Err(Code::LimitExceeded));

    bench.order(grant("jwt:shop:*", &["settings:notes/{subject}"])).expect("new");
    let reaches = |bench: &Bench, user: &str, path: &str| {
        bench.state.access().grants(&[identity(user)], Permission::Settings, path)
    };
    assert!(reaches(&bench, "jwt:shop:ann", "/notes/ann"));
    assert!(!reaches(&bench, "jwt:shop:ann", "/notes/anna"));
    assert!(!reaches(&bench, "jwt:other-1:ann", "/notes/ann"));

    bench.order(AccessOrder::RemoveIssuer { name: "shop".into() }).expect("it exists");
    bench.order(issuer("shop", 100)).expect("it fits again");
    assert!(!reaches(&bench, "jwt:shop:ann", "/notes/ann"));
}

#[test]
fn a_namespace_gives_no_settings_of_an_app_that_is_named_like_its_path() {
    let holding = Holding {
        grants: [("team".into(), Permissions(Permissions::bit(Permission::Namespace)))].into(),
        roles: BTreeSet::new(),
    };
    let path = format!("{}/team", namespace::NAMESPACES_ROOT);
    assert!(holding.allows(Permission::Write, &path));
    assert!(!holding.allows(Permission::Settings, &path));
}
