//! What follows the loss of a session.

use super::*;

fn ephemeral() -> Create {
    Create { path: "/e".into(), mode: CreateMode::Ephemeral, ..Create::default() }
}

fn connected(reopen: Reopen) -> Session<Ticket> {
    let mut session = machine(Config { reopen, ..config() }, 0);
    attach(&mut session, 0, 0);
    session
}

/// Sends a write, and answers it if there is a result.
fn send(session: &mut Session<Ticket>, write: Write, result: Option<Result<Body, Code>>) {
    session.submit(write, ticket(1), u64::MAX);
    let xid = session.frame(0).expect("frame").requests[0].xid;
    if let Some(result) = result {
        session.receive(0, replies(vec![reply(xid, 101, result)]));
    }
}

fn created() -> Option<Result<Body, Code>> {
    Some(Ok(Body::Write(Reply::Created { path: "/e".into(), stat: Stat::default() })))
}

fn watch_request() -> WatchRequest {
    WatchRequest {
        path: "/w".into(),
        mode: WatchMode::Persistent,
        kind: WatchKind::Data,
        from: Some((Zxid(100), u32::MAX)),
        with_values: false,
        acl_events: false,
    }
}

#[test]
fn a_new_session_is_opened_unless_the_old_one_may_have_had_ephemeral_znodes() {
    let in_multi = Write::Multi(vec![Step::Create(ephemeral())]);
    let persistent = Write::Create(Create { mode: CreateMode::Persistent, ..ephemeral() });
    let cases = [
        (Reopen::UnlessEphemerals, persistent.clone(), created(), State::Connecting),
        (
            Reopen::UnlessEphemerals,
            Write::Create(ephemeral()),
            Some(Err(Code::NodeExists)),
            State::Connecting,
        ),
        (Reopen::UnlessEphemerals, Write::Create(ephemeral()), created(), State::Lost),
        (Reopen::UnlessEphemerals, in_multi, None, State::Lost),
        (Reopen::Always, Write::Create(ephemeral()), created(), State::Connecting),
        (Reopen::Never, persistent, created(), State::Lost),
    ];

    for (case, (reopen, write, result, expected)) in cases.into_iter().enumerate() {
        let mut session = connected(reopen);
        send(&mut session, write, result);
        session.receive(1, goodbye(Code::SessionExpired));

        assert_eq!(session.state(), expected, "case {case}");
        assert!(
            outputs(&mut session).contains(&"Lost".to_owned()),
            "case {case}: the loss is reported"
        );
    }
}

#[test]
fn ephemeral_znodes_count_for_their_own_session_only() {
    let mut session = connected(Reopen::UnlessEphemerals);
    send(&mut session, Write::Create(ephemeral()), created());
    session.receive(1, goodbye(Code::SessionExpired));
    let why = session.end_reason().expect("it stays lost").to_string();
    assert!(why.contains("`reopen`"), "{why}");

    session.reopen(2);
    attach(&mut session, 2, 0);
    session.receive(3, goodbye(Code::SessionExpired));
    assert_eq!(session.state(), State::Connecting);
}

#[test]
fn a_client_that_stays_lost_serves_its_watches_without_a_session() {
    let mut session = connected(Reopen::Never);
    session.watch(1, watch_request());
    session.receive(1, goodbye(Code::SessionExpired));
    outputs(&mut session);

    assert_eq!(greet(&mut session, 2).kind, Some(v1::hello::Kind::Sessionless(true)));
    session.receive(2, welcome(0));
    assert_eq!(
        (session.state(), session.reader_state(), session.id()),
        (State::Lost, State::Connected, None)
    );

    session.submit(read(false), ticket(1), u64::MAX);
    session.submit_for_watch(write("x").into(), ticket(2), u64::MAX);
    session.submit_for_watch(read(false).into(), ticket(3), u64::MAX);
    let frame = session.frame(2).expect("frame");
    assert_eq!(frame.requests.len(), 1, "only the read of the watch is sent");

    session.receive(3, events(frame.watches[0].id, vec![changed(101, 0)]));
    assert_eq!(
        outputs(&mut session),
        ["1 SessionExpired Never", "2 SessionExpired Never", "watch 1 (101,0)"]
    );

    session.close(ticket(4), u64::MAX);
    assert_eq!(outputs(&mut session), ["4 ok", "Closed", "3 ClientClosed Safe", "watch 1 Ended"]);
    assert_eq!(actions(&mut session), [Action::Disconnect]);
}

#[test]
fn refused_credentials_end_watches_and_open_no_session() {
    let mut session = connected(Reopen::Always);
    session.watch(1, watch_request());
    outputs(&mut session);

    session.receive(1, goodbye(Code::AuthFailed));
    session.watch(2, watch_request());
    session.tick(100_000);

    assert_eq!(outputs(&mut session), ["Lost", "watch 1 AuthFailed", "watch 2 AuthFailed"]);
    assert_eq!(actions(&mut session), [Action::Disconnect]);
}

#[test]
fn a_paused_client_opens_its_new_session_when_it_is_resumed() {
    let mut session = connected(Reopen::UnlessEphemerals);
    session.pause();
    actions(&mut session);

    session.tick(100_000);
    assert_eq!((session.state(), actions(&mut session)), (State::Connecting, vec![]));

    session.resume(100_001);
    assert!(matches!(greet(&mut session, 100_001).kind, Some(v1::hello::Kind::Open(_))));
}
