//! Compares the direct encoding of frequent messages with the generated code, for random values and
//! damaged bytes.

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorate_model::{Answer, Read, Reply, SessionId, Stat, Write, Xid, Zxid};
use quorate_proto::{
    convert::{Body, Op, Replied, decode_request, encode_request},
    direct::{self, Frequent, FrequentOp, Received, Requested},
    frame::Decode,
    v1,
};
use quorate_seam::sim::SimRandom;

/// Returns a number of up to `bits` bits. Short numbers are as likely as long ones.
fn random_number(random: &SimRandom, bits: u32) -> u64 {
    random.below(u64::MAX).checked_shr(64 - bits + random.below(72) as u32).unwrap_or(0)
}

fn random_data(random: &SimRandom) -> Option<Bytes> {
    // Around the sizes at which a length takes another byte.
    let sizes = [None, Some(0), Some(random.below(140)), Some(16_250 + random.below(140))];
    sizes[random.below(4) as usize].map(|size| (0..size).map(|at| at as u8).collect())
}

/// Returns a reply whose numbers have up to `bits` bits, and appends its direct encoding.
fn random_reply(random: &SimRandom, bits: u32, out: &mut BytesMut) -> Replied {
    let number = || random_number(random, bits);
    let stat = Stat {
        czxid: Zxid(number()),
        mzxid: Zxid(number()),
        pzxid: Zxid(number()),
        ctime: number(),
        mtime: number(),
        version: number() as i32,
        cversion: number() as i32,
        aversion: number() as i32,
        ephemeral_owner: SessionId(number()),
        data_length: number() as u32,
        num_children: number() as u32,
    };
    let data = random_data(random);
    let (content, body) = match random.below(4) {
        0 => (Frequent::Set(&stat), Body::Write(Reply::Set { stat })),
        _ => (
            Frequent::Node(data.as_deref(), &stat),
            Body::Read(Answer::Node { data: data.clone(), stat }),
        ),
    };
    let xid = Xid(number());
    let zxid = Zxid(number());

    direct::put_reply(xid, zxid, content, out);
    Replied { xid, zxid, result: Ok(body) }
}

fn assert_same_meaning(bytes: &[u8]) {
    let direct = Received::from_bytes(bytes).map(|Received { first_replies, mut rest }| {
        rest.replies
            .splice(..0, first_replies.into_iter().map(|reply| Replied::from(reply).into()));
        rest
    });
    assert_eq!(direct, v1::ServerFrame::decode(bytes), "{bytes:?}");
}

#[test]
fn replies_have_the_bytes_of_the_generated_code() {
    let random = SimRandom::new(1);
    for bits in [63, 64].repeat(1_000) {
        let mut bytes = BytesMut::new();
        let replies: Vec<_> = (0..3).map(|_| random_reply(&random, bits, &mut bytes)).collect();
        let frame = v1::ServerFrame {
            replies: replies.iter().cloned().map(Into::into).collect(),
            ..Default::default()
        };
        assert_eq!(bytes, frame.encode_to_vec());
        assert_same_meaning(&bytes);

        if bits == 63 {
            let first = Received::from_bytes(&bytes).expect("valid").first_replies;
            assert_eq!(
                first.into_iter().map(Replied::from).collect::<Vec<_>>(),
                replies,
                "they are read directly"
            );
        }
    }
}

#[test]
fn changed_and_cut_frames_mean_the_same_as_for_the_generated_code() {
    let random = SimRandom::new(2);
    for _ in 0..100 {
        let mut bytes = BytesMut::new();
        for _ in 0..2 {
            random_reply(&random, 64, &mut bytes);
        }
        v1::ServerFrame { pong: 5, ..Default::default() }.encode(&mut bytes).expect("it grows");
        for_each_damaged(bytes, assert_same_meaning);
    }
}

/// Calls `check` with the bytes cut at each place, and with each bit changed.
fn for_each_damaged(mut bytes: BytesMut, check: impl Fn(&[u8])) {
    for at in 0..bytes.len().min(300) {
        check(&bytes[..at]);
        for bit in 0..8 {
            bytes[at] ^= 1 << bit;
            check(&bytes);
            bytes[at] ^= 1 << bit;
        }
    }
}

/// Returns a `get` or a `set` whose numbers have up to `bits` bits.
fn random_request(random: &SimRandom, bits: u32) -> (Xid, Op) {
    let number = || random_number(random, bits);
    let path = format!("/{}", "ä".repeat(random.below(70) as usize));
    let op = if random.below(2) == 0 {
        Op::Read { read: Read::Get(path), local: random.below(2) == 0, min_zxid: Zxid(number()) }
    } else {
        Op::Write {
            seq: number().max(1),
            write: Write::Set { path, data: random_data(random), version: number() as i32 },
        }
    };
    (Xid(number()), op)
}

/// Encodes requests as a client does, and checks that the generated code gives the same bytes.
fn encode_directly(requests: &[(Xid, Op)]) -> BytesMut {
    let mut bytes = BytesMut::new();
    let mut frame = v1::ClientFrame::default();
    for (xid, op) in requests {
        let generated = encode_request(*xid, op.clone());
        match FrequentOp::try_from(op.clone()) {
            Ok(frequent) => frequent.put_request(*xid, &mut bytes),
            Err(_) => direct::put_request(&generated, &mut bytes),
        }
        frame.requests.push(generated);
    }
    assert_eq!(bytes, frame.encode_to_vec());
    bytes
}

/// Compares what the node makes of a frame.
fn assert_same_requests(bytes: &[u8]) {
    let direct = Requested::from_bytes(bytes).map(|Requested { first_requests, mut rest }| {
        let first = first_requests.into_iter().map(|(xid, op)| Ok((xid, op.into())));
        let later = std::mem::take(&mut rest.requests).into_iter().map(decode_request);
        (first.chain(later).collect::<Vec<_>>(), rest)
    });
    let generated = v1::ClientFrame::decode(bytes).map(|mut frame| {
        (std::mem::take(&mut frame.requests).into_iter().map(decode_request).collect(), frame)
    });
    assert_eq!(direct, generated, "{bytes:?}");
}

#[test]
fn requests_have_the_bytes_of_the_generated_code() {
    let random = SimRandom::new(3);
    for bits in [63, 64].repeat(1_000) {
        let requests: Vec<_> = (0..3).map(|_| random_request(&random, bits)).collect();
        let bytes = encode_directly(&requests);
        assert_same_requests(&bytes);
        if bits == 63 {
            assert_eq!(
                Requested::from_bytes(&bytes).expect("valid").first_requests.len(),
                3,
                "they are read directly"
            );
        }
    }
}

#[test]
fn other_requests_keep_their_bytes_and_their_place_in_the_frame() {
    let random = SimRandom::new(4);
    let read = |read| Op::Read { read, local: true, min_zxid: Zxid(9) };
    let set = |seq, path: &str| Op::Write {
        seq,
        write: Write::Set { path: path.into(), data: None, version: 0 },
    };

    for other in
        [read(Read::Exists("/a".into())), read(Read::Get(String::new())), set(1, ""), set(0, "/a")]
    {
        let requests = [random_request(&random, 63), (Xid(1), other), random_request(&random, 63)];
        assert_same_requests(&encode_directly(&requests));
    }

    let traced = v1::Request {
        trace: vec![1; 25].into(),
        ..encode_request(Xid(1), read(Read::Get("/a".into())))
    };
    let mut bytes = BytesMut::new();
    direct::put_request(&traced, &mut bytes);
    assert_eq!(
        Requested::from_bytes(&bytes).expect("valid").rest.requests,
        [traced],
        "its trace is kept"
    );
}

#[test]
fn changed_and_cut_requests_mean_the_same_as_for_the_generated_code() {
    let random = SimRandom::new(5);
    for _ in 0..100 {
        let mut bytes =
            encode_directly(&[random_request(&random, 64), random_request(&random, 64)]);
        v1::ClientFrame { acked: 5, ..Default::default() }.encode(&mut bytes).expect("it grows");
        for_each_damaged(bytes, assert_same_requests);
    }
}
