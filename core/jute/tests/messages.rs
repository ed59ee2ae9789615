//! Tests of every message: frozen bytes, round trips, and hostile bytes, which must only give an
//! error.
//!
//! `corpus.txt` has one frame per line, as genuine clients send them or as an attacker would. Each
//! is read as every kind of record. Frames that a fuzzer finds are added there.

use bytes::{Bytes, BytesMut};
use quorate_jute::{
    ClientInfo, ConnectRequest, ConnectResponse, CreateRequest, DecodeError, MultiResult, Reader,
    ReplyHeader, Request, RequestHeader, Response, SetWatches, WatcherEvent, codes,
};
use quorate_model::{Acl, Identity, Permissions, SessionId, Stat, Zxid};

fn stat() -> Stat {
    Stat {
        czxid: Zxid(1),
        mzxid: Zxid(2),
        pzxid: Zxid(3),
        ctime: 4,
        mtime: 5,
        version: 6,
        cversion: -7,
        aversion: 8,
        ephemeral_owner: SessionId(9),
        data_length: 10,
        num_children: 11,
    }
}

const STAT: &str = "000000000000000100000000000000020000000000000004000000000000000500000006fffffff9000000080000000000000009\
                    0000000a0000000b0000000000000003";

fn create() -> CreateRequest {
    let acl = Acl { permissions: Permissions::ALL, identity: Identity::new("world", "anyone") };
    CreateRequest {
        path: "/a".into(),
        data: Some(Bytes::from_static(b"x")),
        acl: vec![acl],
        flags: 3,
        ttl_ms: 0,
    }
}

const CREATE: &str =
    "000000022f610000000178000000010000001f00000005776f726c6400000006616e796f6e6500000003";

fn watches() -> SetWatches {
    let list = |names: &[&str]| names.iter().map(|name| name.to_string()).collect();
    SetWatches {
        relative_zxid: 7,
        data: list(&["/d"]),
        exist: list(&[]),
        child: list(&["/c"]),
        ..SetWatches::default()
    }
}

const WATCHES: &str = "000000000000000700000001000000022f640000000000000001000000022f63";

fn unhex(text: &str) -> Bytes {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    hex::decode(digits).expect("hexadecimal digits").into()
}

fn requests() -> Vec<(Request, String)> {
    use Request as R;
    let path = || "/a".to_owned();
    let a = "000000022f61";
    let more =
        || SetWatches { persistent: vec!["/p".into()], recursive: vec!["/r".into()], ..watches() };
    let ttl = || CreateRequest { flags: 5, ttl_ms: 1000, ..create() };

    vec![
        (R::Create(create()), CREATE.into()),
        (R::Create2(create()), CREATE.into()),
        (R::CreateContainer(create()), CREATE.into()),
        (R::CreateTtl(ttl()), format!("{}0000000500000000000003e8", &CREATE[..CREATE.len() - 8])),
        (R::Delete { path: path(), version: -1 }, format!("{a}ffffffff")),
        (R::Exists { path: path(), watch: true }, format!("{a}01")),
        (R::GetData { path: path(), watch: false }, format!("{a}00")),
        (R::SetData { path: path(), data: None, version: 2 }, format!("{a}ffffffff00000002")),
        (R::GetAcl { path: path() }, a.into()),
        (
            R::SetAcl { path: path(), acl: create().acl, version: 3 },
            format!("{a}000000010000001f00000005776f726c6400000006616e796f6e6500000003"),
        ),
        (R::GetChildren { path: path(), watch: true }, format!("{a}01")),
        (R::GetChildren2 { path: path(), watch: false }, format!("{a}00")),
        (R::Sync { path: Some(path()) }, a.into()),
        (R::Sync { path: None }, "ffffffff".into()),
        (R::Check { path: path(), version: 4 }, format!("{a}00000004")),
        (R::Multi(Vec::new()), "ffffffff01ffffffff".into()),
        (
            R::Multi(vec![
                R::Create2(create()),
                R::Delete { path: path(), version: 1 },
                R::SetData { path: path(), data: Some(Bytes::new()), version: -1 },
                R::Check { path: path(), version: 0 },
            ]),
            format!(
                "0000000f00ffffffff{CREATE}0000000200ffffffff{a}000000010000000500ffffffff{a}00000000ffffffff\
                 0000000d00ffffffff{a}00000000ffffffff01ffffffff"
            ),
        ),
        (
            R::MultiRead(vec![
                R::GetData { path: path(), watch: false },
                R::GetChildren { path: path(), watch: false },
            ]),
            format!("0000000400ffffffff{a}000000000800ffffffff{a}00ffffffff01ffffffff"),
        ),
        (R::Ping, String::new()),
        (R::CloseSession, String::new()),
        (
            R::Auth { kind: 0, scheme: "digest".into(), auth: Bytes::from_static(b"a:b") },
            "000000000000000664696765737400000003613a62".into(),
        ),
        (R::Sasl { token: Some(Bytes::new()) }, "00000000".into()),
        (R::SetWatches(watches()), WATCHES.into()),
        (R::SetWatches2(more()), format!("{WATCHES}00000001000000022f7000000001000000022f72")),
        (
            R::AddWatch { path: path(), mode: codes::add_watch::PERSISTENT_RECURSIVE },
            format!("{a}00000001"),
        ),
        (R::RemoveWatches { path: path(), kind: codes::watcher::ANY }, format!("{a}00000003")),
        (R::CheckWatches { path: path(), kind: codes::watcher::DATA }, format!("{a}00000002")),
        (R::GetEphemerals { prefix: path() }, a.into()),
        (R::GetAllChildrenNumber { path: path() }, a.into()),
        (R::WhoAmI, String::new()),
        (
            R::Reconfig { joining: None, leaving: Some("1".into()), new_members: None, config: -1 },
            "ffffffff0000000131ffffffffffffffffffffffff".into(),
        ),
    ]
}

fn replies() -> Vec<(i32, Response, String)> {
    use Response as R;
    use codes::op;
    let a = "000000022f61";
    let names = || vec!["b".to_owned(), "c".to_owned()];
    let two = "0000000200000001620000000163";
    let results = vec![
        MultiResult::Created { path: "/a".into(), stat: None },
        MultiResult::Created { path: "/a".into(), stat: Some(stat()) },
        MultiResult::Deleted,
        MultiResult::Set { stat: stat() },
        MultiResult::Checked,
    ];
    let failed = [0, -101, -2].map(MultiResult::Error).to_vec();
    let reads = vec![
        MultiResult::Children(names()),
        MultiResult::Data { data: None, stat: stat() },
        MultiResult::Error(-102),
    ];

    vec![
        (op::CREATE, R::Path(Some("/a".into())), a.into()),
        (op::SYNC, R::Path(None), "ffffffff".into()),
        (op::CREATE2, R::Created { path: "/a".into(), stat: stat() }, format!("{a}{STAT}")),
        (op::DELETE, R::Empty, String::new()),
        (op::EXISTS, R::Stat(stat()), STAT.into()),
        (op::GET_DATA, R::Data { data: Some(Bytes::from_static(b"x")), stat: stat() }, format!("0000000178{STAT}")),
        (
            op::GET_ACL,
            R::Acl { acl: create().acl, stat: stat() },
            format!("000000010000001f00000005776f726c6400000006616e796f6e65{STAT}"),
        ),
        (op::GET_CHILDREN, R::Names(names()), two.into()),
        (op::GET_CHILDREN2, R::Children { names: names(), stat: stat() }, format!("{two}{STAT}")),
        (
            op::MULTI,
            R::Multi(results),
            format!(
                "000000010000000000{a}0000000f0000000000{a}{STAT}000000020000000000000000050000000000{STAT}\
                 0000000d0000000000ffffffff01ffffffff"
            ),
        ),
        (
            op::MULTI,
            R::Multi(failed),
            "ffffffff000000000000000000ffffffff00ffffff9bffffff9bffffffff00fffffffefffffffeffffffff01ffffffff".into(),
        ),
        (
            op::MULTI_READ,
            R::Multi(reads),
            format!(
                "000000080000000000{two}000000040000000000ffffffff{STAT}ffffffff00ffffff9affffff9affffffff01ffffffff"
            ),
        ),
        (op::ADD_WATCH, R::Number(0), "00000000".into()),
        (op::GET_ALL_CHILDREN_NUMBER, R::Number(7), "00000007".into()),
        (
            op::WHO_AM_I,
            R::Who(vec![ClientInfo { scheme: "ip".into(), user: "1".into() }]),
            "000000010000000269700000000131".into(),
        ),
        (op::SASL, R::Token(None), "ffffffff".into()),
    ]
}

fn encoded(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    encode(&mut out);
    out.freeze()
}

#[test]
fn request_bytes_are_zookeepers() {
    for (request, expected) in requests() {
        let bytes = encoded(|out| request.encode(out));
        assert_eq!(hex::encode(&bytes), expected, "{request:?}");
        assert_eq!(Request::decode(request.op(), &mut Reader::new(&bytes)), Ok(request));
    }
}

#[test]
fn reply_bytes_are_zookeepers() {
    for (op, response, expected) in replies() {
        let bytes = encoded(|out| response.encode(out));
        assert_eq!(hex::encode(&bytes), expected, "{response:?}");
        assert_eq!(Response::decode(op, &mut Reader::new(&bytes)), Ok(response));
    }
}

#[test]
fn connect_records_come_in_two_lengths() {
    for (read_only, request_length, response_length) in [(None, 44, 36), (Some(true), 45, 37)] {
        let password = Bytes::from_static(&[7; codes::PASSWORD_BYTES]);
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 5,
            timeout_ms: 4000,
            session: 6,
            password: password.clone(),
            read_only,
        };
        let bytes = encoded(|out| request.encode(out));
        assert_eq!((bytes.len(), ConnectRequest::decode(&bytes)), (request_length, Ok(request)));

        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: 4000,
            session: 6,
            password,
            read_only,
        };
        let bytes = encoded(|out| response.encode(out));
        assert_eq!((bytes.len(), ConnectResponse::decode(&bytes)), (response_length, Ok(response)));
    }
}

#[test]
fn headers_and_events() {
    let header = RequestHeader { xid: codes::xid::PING, op: codes::op::PING };
    let bytes = encoded(|out| header.encode(out));
    assert_eq!(
        (hex::encode(&bytes), RequestHeader::decode(&mut Reader::new(&bytes))),
        ("fffffffe0000000b".into(), Ok(header))
    );

    let header = ReplyHeader { xid: 1, zxid: 2, error: -101 };
    let bytes = encoded(|out| header.encode(out));
    assert_eq!(hex::encode(&bytes), "000000010000000000000002ffffff9b");
    assert_eq!(ReplyHeader::decode(&mut Reader::new(&bytes)), Ok(header));

    let event = WatcherEvent {
        kind: codes::event::DELETED,
        state: codes::SYNC_CONNECTED,
        path: "/a".into(),
    };
    let bytes = encoded(|out| event.encode(out));
    assert_eq!(hex::encode(&bytes), "0000000200000003000000022f61");
    assert_eq!(WatcherEvent::decode(&mut Reader::new(&bytes)), Ok(event));
}

#[test]
fn what_means_nothing_is_refused() {
    use DecodeError::{Mixed, Null, Number, Operation, Short};
    let a = "000000022f61";

    for (op, bytes, expected) in [
        (999, String::new(), Operation(999)),
        (codes::op::CREATE, "ffffffff".into(), Null),
        (codes::op::GET_DATA, a.into(), Short),
        (codes::op::ADD_WATCH, format!("{a}00000009"), Number(9)),
        (codes::op::REMOVE_WATCHES, format!("{a}00000000"), Number(0)),
        (codes::op::CHECK_WATCHES, format!("{a}00000006"), Number(6)),
        (codes::op::MULTI, format!("0000000300ffffffff{a}00ffffffff01ffffffff"), Operation(3)),
        (
            codes::op::MULTI,
            format!("0000000100ffffffff{}00000009ffffffff01ffffffff", &CREATE[..CREATE.len() - 8]),
            Number(9),
        ),
        (
            codes::op::MULTI,
            format!("0000000400ffffffff{a}000000000d00ffffffff{a}00000000ffffffff01ffffffff"),
            Mixed,
        ),
    ] {
        let frame = unhex(&bytes);
        assert_eq!(Request::decode(op, &mut Reader::new(&frame)), Err(expected), "{op} {bytes}");
    }
}

#[test]
fn permissions_lose_bits_that_mean_nothing() {
    let frame = unhex(&CREATE.replace("0000001f", "ffffffff"));
    assert_eq!(
        Request::decode(codes::op::CREATE, &mut Reader::new(&frame)),
        Ok(Request::Create(create()))
    );
}

/// Reads bytes as every kind of record. What could be read must encode to a record that reads the
/// same.
fn read_as_everything(frame: &Bytes) {
    let numbers = -12..=110;
    for op in numbers {
        if let Ok(request) = Request::decode(op, &mut Reader::new(frame)) {
            let again = encoded(|out| request.encode(out));
            assert_eq!(Request::decode(op, &mut Reader::new(&again)), Ok(request));
        }
        if let Ok(response) = Response::decode(op, &mut Reader::new(frame)) {
            let again = encoded(|out| response.encode(out));
            assert_eq!(Response::decode(op, &mut Reader::new(&again)), Ok(response));
        }
    }
    let _ = ConnectRequest::decode(frame);
    let _ = ConnectResponse::decode(frame);
    let _ = WatcherEvent::decode(&mut Reader::new(frame));
}

#[test]
fn hostile_bytes_give_errors_and_nothing_worse() {
    let records = requests()
        .into_iter()
        .map(|(_, hex)| hex)
        .chain(replies().into_iter().map(|(_, _, hex)| hex));

    // A generator of its own, so that a failure repeats: xorshift64 (Marsaglia 2003).
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random = || {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed
    };

    for record in records {
        let good = unhex(&record);
        for cut in 0..good.len() {
            read_as_everything(&good.slice(..cut));
        }
        if good.is_empty() {
            continue;
        }
        for _ in 0..200 {
            let mut bad = good.to_vec();
            for _ in 0..=random() % 3 {
                let at = random() as usize % bad.len();
                match random() % 3 {
                    0 => bad[at] = random() as u8,
                    1 => bad[at] = [0, 0xff, 0x7f, 0x80][random() as usize % 4],
                    _ => bad.insert(at, random() as u8),
                }
            }
            read_as_everything(&Bytes::from(bad));
        }
    }
}

#[test]
fn corpus_is_read_without_harm() {
    let lines = include_str!("corpus.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut count = 0;
    for line in lines {
        let frame = unhex(line);
        read_as_everything(&frame);
        if let Ok(header) = RequestHeader::decode(&mut Reader::new(&frame)) {
            let _ = Request::decode(header.op, &mut Reader::new(&frame.slice(8..)));
        }
        count += 1;
    }
    assert!(count >= 10, "the corpus is there: {count} lines");
}
