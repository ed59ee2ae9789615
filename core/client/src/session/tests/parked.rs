//! Tests of calls that are parked, cancelled or lost.

use super::*;

// ---- calls of recipes

fn call(args: &'static str) -> Write {
    let call = quorate_model::Call {
        instance: "lock".into(),
        method: "acquire".into(),
        args: Bytes::from_static(args.as_bytes()),
        ..Default::default()
    };
    Write::Call(call)
}

fn parked(xid: u64, zxid: u64) -> v1::Reply {
    reply(xid, zxid, Ok(Body::Write(Reply::Parked)))
}

fn completion(seq: u64, zxid: u64) -> v1::ServerFrame {
    let completed = Completed { seq, zxid: Zxid(zxid), answer: Ok(Bytes::from_static(b"yours")) };
    v1::ServerFrame {
        completions: vec![convert::encode_completion(completed)],
        ..Default::default()
    }
}

fn write_of(request: &v1::Request) -> Write {
    match convert::decode_request(request.clone()).expect("well formed").1 {
        Op::Write { write, .. } => write,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_parked_call_is_answered_once_and_the_next_call_acknowledges_it() {
    let mut session = up(0);
    session.submit_call(call(""), ticket(1), 50_000, 9);
    let xid = session.frame(10).expect("a frame").requests[0].xid;
    session.receive(20, replies(vec![parked(xid, 101)]));
    assert!(outputs(&mut session).is_empty());

    // Its number is answered: the window is open, later writes continue.
    session.submit(write("x"), ticket(2), 50_000);
    let frame = session.frame(30).expect("a frame");
    assert_eq!((seqs(&frame), frame.acked), (vec![2], 1));

    session.receive(40, completion(1, 105));
    assert_eq!(outputs(&mut session), ["1 ok"]);
    assert_eq!(session.last_zxid(), Zxid(105));

    // The answer is sent again, as after each attach, but reported only once.
    session.receive(50, completion(1, 105));
    assert!(outputs(&mut session).is_empty());
    session.submit_call(call("again"), ticket(3), 50_000, 10);
    let frame = session.frame(60).expect("a frame");
    let Write::Call(second) = write_of(&frame.requests[0]) else { panic!("a call") };
    assert_eq!(second.acks.calls, [1]);
}

#[test]
fn a_parked_call_waits_over_a_reconnect_and_an_early_answer_is_kept() {
    let mut session = up(0);
    session.submit_call(call(""), ticket(1), 50_000, 9);
    session.submit_call(call(""), ticket(2), 50_000, 10);
    let frame = session.frame(10).expect("a frame");
    session.receive(20, replies(vec![parked(frame.requests[0].xid, 101)]));
    session.disconnected(30, "reset");
    // The second call has no reply yet, but the cluster has applied and answered both meanwhile.
    let again = attach(&mut session, 40, 2);
    outputs(&mut session);
    assert_eq!(seqs(&again), [2], "what is parked is not asked again");
    session.receive(50, completion(1, 105));
    session.receive(50, completion(2, 106));
    assert_eq!(outputs(&mut session), ["1 ok"], "the second one is not known to be parked");
    session.receive(60, replies(vec![parked(again.requests[0].xid, 102)]));
    assert_eq!(outputs(&mut session), ["2 ok"]);
}

#[test]
fn a_withdrawn_call_returns_the_result_from_the_cluster() {
    for (answer, expected) in
        [(None, "1 Cancelled Safe"), (Some((Zxid(104), Ok(Bytes::new()))), "1 ok")]
    {
        let mut session = up(0);
        session.submit_call(call(""), ticket(1), 50_000, 9);
        let xid = session.frame(10).expect("a frame").requests[0].xid;
        session.receive(20, replies(vec![parked(xid, 101)]));
        session.withdraw(9);
        session.withdraw(9);
        let frame = session.frame(30).expect("a frame");
        assert_eq!(
            frame.requests.iter().map(write_of).collect::<Vec<_>>(),
            [Write::Cancel { seq: 1 }],
            "asked once"
        );

        let cancelled = Reply::Cancelled { answer };
        session.receive(
            40,
            replies(vec![reply(frame.requests[0].xid, 103, Ok(Body::Write(cancelled)))]),
        );
        assert_eq!(outputs(&mut session), [expected]);
    }

    // A call that was not sent yet is cancelled at once; one in flight is cancelled as soon as it
    // is known to be parked.
    let mut session = up(0);
    session.submit_call(call(""), ticket(1), 50_000, 9);
    session.withdraw(9);
    assert_eq!(outputs(&mut session), ["1 Cancelled Safe"]);

    session.submit_call(call(""), ticket(2), 50_000, 10);
    let xid = session.frame(10).expect("a frame").requests[0].xid;
    session.withdraw(10);
    session.receive(20, replies(vec![parked(xid, 101)]));
    let frame = session.frame(30).expect("a frame");
    assert_eq!(frame.requests.iter().map(write_of).collect::<Vec<_>>(), [Write::Cancel { seq: 1 }]);
}

/// The cluster's reply may take long. A grant that came before it would have no owner, and be held
/// until the session ends.
#[test]
fn a_call_that_was_withdrawn_before_it_was_parked_waits_for_the_cluster() {
    let mut session = up(0);
    session.submit_call(call(""), ticket(1), u64::MAX, 9);
    let xid = session.frame(10).expect("a frame").requests[0].xid;
    session.withdraw(9);
    session.receive(20, replies(vec![parked(xid, 101)]));
    let frame = session.frame(30).expect("a frame");
    assert_eq!(frame.requests.iter().map(write_of).collect::<Vec<_>>(), [Write::Cancel { seq: 1 }]);
    session.tick(21 + WITHDRAW_GRACE_MS);
    assert!(outputs(&mut session).is_empty(), "whether it was answered is not known yet");
    let cancelled = Reply::Cancelled { answer: Some((Zxid(102), Ok(Bytes::new()))) };
    session.receive(
        6_000,
        replies(vec![reply(frame.requests[0].xid, 103, Ok(Body::Write(cancelled)))]),
    );
    assert_eq!(outputs(&mut session), ["1 ok"]);
}

/// If the cancellation were given up, the call could still be granted something that has no owner.
#[test]
fn a_withdrawal_that_is_refused_for_now_is_sent_again() {
    let mut session = up(0);
    session.submit_call(call(""), ticket(1), u64::MAX, 9);
    let xid = session.frame(10).expect("a frame").requests[0].xid;
    session.receive(20, replies(vec![parked(xid, 101)]));
    session.withdraw(9);
    let xid = session.frame(30).expect("a frame").requests[0].xid;
    session.receive(40, replies(vec![reply(xid, 0, Err(Code::DigestSplit))]));
    assert!(outputs(&mut session).is_empty(), "it waits still");
    session.tick(session.wake_at(40));
    let again = session.frame(200).expect("a frame");
    assert_eq!(again.requests.iter().map(write_of).collect::<Vec<_>>(), [Write::Cancel { seq: 1 }]);
    session.receive(
        210,
        replies(vec![reply(xid, 103, Ok(Body::Write(Reply::Cancelled { answer: None })))]),
    );
    assert_eq!(outputs(&mut session), ["1 Cancelled Safe"]);
}

#[test]
fn a_call_past_its_deadline_is_withdrawn_and_returns_its_outcome() {
    let mut session = up(0);
    session.submit_call(call(""), ticket(1), 1_000, 9);
    let xid = session.frame(10).expect("a frame").requests[0].xid;
    session.receive(20, replies(vec![parked(xid, 101)]));
    assert!(session.wake_at(20) <= 1_000);

    session.tick(1_000);
    assert!(outputs(&mut session).is_empty(), "whether it was answered is not known yet");
    let frame = session.frame(1_000).expect("a frame");
    let cancelled = Reply::Cancelled { answer: None };
    session.receive(
        1_010,
        replies(vec![reply(frame.requests[0].xid, 103, Ok(Body::Write(cancelled)))]),
    );
    assert_eq!(outputs(&mut session), ["1 OperationTimeout Safe"]);

    // Without a reply in time, it may have been answered.
    session.submit_call(call(""), ticket(2), 2_000, 10);
    let xid = session.frame(1_020).expect("a frame").requests[0].xid;
    session.receive(1_030, replies(vec![parked(xid, 104)]));
    session.tick(2_000);
    session.frame(2_000);
    session.tick(2_000 + WITHDRAW_GRACE_MS);
    assert!(outputs(&mut session).contains(&"2 OperationTimeout Unknown".to_owned()));
}

#[test]
fn a_call_ends_when_its_session_is_lost_and_a_dropped_one_is_withdrawn() {
    let mut session = up(0);
    session.submit_call(call(""), ticket(1), 50_000, 9);
    let dropped = ticket(2);
    session.submit_call(call(""), dropped.clone(), 50_000, 10);
    let frame = session.frame(10).expect("a frame");
    dropped.abandoned.set(true);
    session.receive(
        20,
        replies(frame.requests.iter().map(|request| parked(request.xid, 101)).collect()),
    );
    let frame = session.frame(30).expect("a frame");
    assert_eq!(frame.requests.iter().map(write_of).collect::<Vec<_>>(), [Write::Cancel { seq: 2 }]);
    session.receive(40, goodbye(Code::SessionExpired));
    let results = outputs(&mut session);
    assert!(results.contains(&"1 Unknown Unknown".to_owned()), "{results:?}");
}

#[test]
fn answers_and_notices_are_acknowledged_without_a_call_too() {
    let mut session = up(0);
    let notice = |zxid, index| {
        Notice { zxid: Zxid(zxid), index, instance: "i".into(), payload: None }.into()
    };
    let notices = vec![notice(101, 0), notice(101, 1), notice(101, 0)];
    session.receive(20, v1::ServerFrame { notices, ..Default::default() });
    assert_eq!(outputs(&mut session), ["notice (101,0)", "notice (101,1)"]);
    session.receive(20, completion(7, 102));
    // With the next ping, at the latest.
    let frame = session.frame(3_000).expect("a ping is due");
    let acks = frame.requests.iter().map(write_of).collect::<Vec<_>>();
    assert_eq!(acks, [Write::Acknowledge(Acks { calls: vec![7], notices: (Zxid(101), 1) })]);
    assert!(session.frame(3_000).is_none(), "once");
}
