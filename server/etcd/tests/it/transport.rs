//! Malformed calls, limits, deadlines and the end of a node.

use prost::Message;
use quorate_etcd::Options;
use quorate_etcd_proto::{Format, etcdserverpb::*};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::{Node, PATIENCE, bytes, connect, range};

#[tokio::test(start_paused = true)]
async fn malformed_frames_end_only_their_call() {
    let node = Node::start().await;
    let cases: [(&[u8], u8); 6] = [
        (b"", 13),
        (b"\0\0", 13),
        (b"\0\0\0\0\x09\x0a", 13),
        (b"\0\0\0\0\x02\xff\xff", 13),
        (b"\x01\0\0\0\0", 12),
        (b"\0\xff\xff\xff\xff", 8),
    ];
    for (frame, code) in cases {
        let mut call = node.open("etcdserverpb.KV/Range", &[]).await;
        call.send_raw(frame);
        call.close();
        assert_eq!(call.end().await.0, code, "{frame:?}");
    }

    assert_eq!(node.open("etcdserverpb.KV/Other", &[]).await.end().await.0, 12);
    assert_eq!(node.put("a", "1").await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_may_arrive_byte_by_byte() {
    let node = Node::start().await;
    node.put("a", "1").await;

    let mut call = node.open("etcdserverpb.KV/Range", &[]).await;
    Format::Grpc.encode(&range("a", "")).chunks(1).for_each(|byte| call.send_raw(byte));
    assert_eq!(call.next::<RangeResponse>().await.unwrap().count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_write_may_have_exactly_the_limit() {
    let node = Node::start().await;
    let limit = Options::default().request_bytes;
    let put = async |length: usize| {
        let value = vec![1; length - 7].into();
        let request = PutRequest { key: bytes("a"), value, ..Default::default() };
        assert_eq!(request.encoded_len(), length);
        node.call::<PutResponse>("etcdserverpb.KV/Put", &request).await
    };

    put(limit).await.unwrap();
    assert_eq!(put(limit + 1).await.unwrap_err(), (3, "etcdserver: request is too large".into()));
    assert_eq!(put(limit + (512 << 10)).await.unwrap_err().0, 3);
    assert_eq!(put(limit + (512 << 10) + 1).await.unwrap_err().0, 8);
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_at_its_deadline_without_a_leader_and_with_the_node() {
    let node = Node::start().await;
    let path = "etcdserverpb.Watch/Watch";
    let mut limited = node.open(path, &[("grpc-timeout", "1500m")]).await;
    let mut strict = node.open(path, &[("hasleader", "true")]).await;
    let mut plain = node.open(path, &[]).await;
    assert_eq!(limited.end().await.0, 4);
    assert!(strict.is_silent().await);

    node.backend.lose_leader();
    assert_eq!(strict.end().await, (14, "etcdserver: no leader".into()));
    assert!(plain.is_silent().await);

    node.closing.cancel();
    assert_eq!(plain.end().await, (14, "etcdserver: server stopped".into()));
}

#[tokio::test(start_paused = true)]
async fn a_list_of_endpoints_is_accepted_as_the_authority() {
    let node = Node::start().await;
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let authority = b"#initially=[a:2379;b:2379]";
    let literal = [b"\x82\x86\x04\x06/livez\x41", &[authority.len() as u8][..], authority].concat();
    // The second request names the authority by its index in the table of headers.
    let indexed = b"\x82\x86\x04\x08/version\xbe";
    let start = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let frames = [start, frame(4, 0, 0, b""), frame(1, 5, 1, &literal), frame(1, 5, 3, indexed)];

    let mut connection = connect(&node.service);
    connection.write_all(&frames.concat()).await.unwrap();
    let mut received = Vec::new();
    let _ = tokio::time::timeout(PATIENCE, connection.read_to_end(&mut received)).await;

    let received = String::from_utf8_lossy(&received);
    assert!(received.contains("ok\n") && received.contains("3.7.0"), "{received:?}");
}
