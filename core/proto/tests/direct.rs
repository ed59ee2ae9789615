//! Compares the direct encoding of frequent replies with the generated code, for random values and damaged bytes.

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorate_model::{Answer, Read, Reply, SessionId, Stat, Xid, Zxid};
use quorate_proto::{
    convert::{Body, Op, Replied, encode_request},
    direct::{self, Frequent, Received},
    frame::Decode,
    v1,
};
use quorate_seam::sim::SimRandom;

/// Returns a reply whose numbers have up to `bits` bits, and appends its direct encoding.
fn random_reply(random: &SimRandom, bits: u32, out: &mut BytesMut) -> Replied {
    let number = || random.below(u64::MAX).checked_shr(64 - bits + random.below(72) as u32).unwrap_or(0);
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
    // Around the sizes at which a length takes another byte.
    let sizes = [None, Some(0), Some(random.below(140)), Some(16_250 + random.below(140))];
    let data = sizes[random.below(4) as usize].map(|size| (0..size).map(|at| at as u8).collect::<Bytes>());
    let (content, body) = match random.below(4) {
        0 => (Frequent::Set(&stat), Body::Write(Reply::Set { stat })),
        _ => (Frequent::Node(data.as_deref(), &stat), Body::Read(Answer::Node { data: data.clone(), stat })),
    };
    let (xid, zxid) = (Xid(number()), Zxid(number()));
    direct::put_reply(xid, zxid, content, out);
    Replied { xid, zxid, result: Ok(body) }
}

fn assert_same_meaning(bytes: &[u8]) {
    let direct = Received::from_bytes(bytes).map(|Received { first_replies, mut rest }| {
        rest.replies.splice(..0, first_replies.into_iter().map(v1::Reply::from));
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
        let frame =
            v1::ServerFrame { replies: replies.iter().cloned().map(Into::into).collect(), ..Default::default() };
        assert_eq!(bytes, frame.encode_to_vec());
        assert_same_meaning(&bytes);
        if bits == 63 {
            assert_eq!(Received::from_bytes(&bytes).expect("valid").first_replies, replies, "they are read directly");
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
        for at in 0..bytes.len().min(300) {
            assert_same_meaning(&bytes[..at]);
            for bit in 0..8 {
                bytes[at] ^= 1 << bit;
                assert_same_meaning(&bytes);
                bytes[at] ^= 1 << bit;
            }
        }
    }
}

#[test]
fn requests_have_the_bytes_of_the_generated_code() {
    let read = |length| Op::Read { read: Read::Get("a".repeat(length)), local: true, min_zxid: Zxid(9) };
    let requests: Vec<_> = (0..300).map(|length| encode_request(Xid(length as u64), read(length))).collect();
    let mut bytes = BytesMut::new();
    requests.iter().for_each(|request| direct::put_request(request, &mut bytes));
    assert_eq!(bytes, v1::ClientFrame { requests, ..Default::default() }.encode_to_vec());
}
