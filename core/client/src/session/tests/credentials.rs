//! Tests of what a session says in Hello, and of a Hello without an answer.

use super::*;

#[test]
fn a_further_digest_is_sent_on_a_new_connection_of_the_same_session() {
    let mut session = up(0);
    session.add_digest(5, "ann:secret".into()).expect("the first one");

    let hello = greet(&mut session, 5);
    assert!(matches!(hello.kind, Some(v1::hello::Kind::Attach(attach)) if attach.session == 77));
    let expected = v1::Credential { scheme: "digest".into(), auth: "ann:secret".into() };
    assert_eq!(hello.credentials, [expected]);
    assert_eq!(outputs(&mut session), [""; 0], "nothing is suspended");

    session.disconnected(6, "refused");
    assert_eq!(outputs(&mut session), ["Suspended"]);
}

#[test]
fn no_more_digests_are_added_than_every_node_accepts() {
    let mut session = up(0);
    for number in (0..14).chain([0]) {
        session.add_digest(5, format!("user{number}:secret").into()).expect("within the limit");
    }
    let refused = session.add_digest(5, "another:secret".into()).expect_err("the 15th");
    assert_eq!(refused.code(), Code::LimitExceeded);
    assert_eq!(greet(&mut session, 5).credentials.len(), 14);
}

#[test]
fn the_port_is_doubted_only_until_a_node_has_answered() {
    let mut new = machine(config(), 0);
    greet(&mut new, 0);
    new.tick(3_000);
    assert!(new.last_failure().contains("is it the port for clients"), "{}", new.last_failure());

    let mut known = up(0);
    known.disconnected(1, "reset");
    greet(&mut known, 1_000);
    known.tick(4_000);
    assert!(known.last_failure().ends_with("no answer in time"), "{}", known.last_failure());
}
