//! Tests writes that arrive in one frame: the node admits them together, and no client can tell.
//!
//! Not here: the limits for unanswered writes (`session/writes.rs`), what each kind of write does
//! (client.rs).

use bytes::Bytes;
use quorate_client::Client;
use quorate_model::{Code, Reply, limits::DATA_MAX_BYTES};
use quorate_proto::{convert::Body, v1};
use quorate_server::testing::LocalCluster;

use crate::frames::{TRANSPORTS, connect, opening, set};

async fn cluster_with_a_znode() -> (LocalCluster, Client) {
    let cluster = LocalCluster::start(1).await.expect("starts");
    let client = Client::connect(&cluster.target()).await.expect("connects");
    client.create("/a", "").await.expect("creates");
    (cluster, client)
}

#[tokio::test]
async fn writes_of_any_size_in_one_frame_are_applied_once_and_in_order() {
    for transport in TRANSPORTS {
        let (cluster, client) = cluster_with_a_znode().await;
        let mut raw = connect(&cluster, transport, opening()).await;
        let size = |seq: u64| [0, 100, 20_000, 7, 9_000][seq as usize % 5];

        // The second frame repeats half of the first one, as after a lost reply.
        for numbers in [1..=60, 31..=100] {
            let requests =
                numbers.map(|seq| set(seq, seq, vec![seq as u8; size(seq)].into())).collect();
            for (seq, result) in raw.exchange(requests).await {
                let Ok(Body::Write(Reply::Set { stat })) = result else {
                    panic!("{seq}: {result:?}")
                };
                assert_eq!(
                    (stat.version as u64, stat.data_length as usize),
                    (seq, size(seq)),
                    "{transport:?}"
                );
            }
        }
        assert_eq!(client.get("/a").await.expect("reads").stat.version, 100);
        client.close().await;
    }
}

#[tokio::test]
async fn the_writes_before_an_invalid_request_are_carried_out() {
    let too_large = set(3, 3, vec![0; DATA_MAX_BYTES + 1].into());
    let empty = v1::Request { xid: 3, ..Default::default() };
    for (invalid, code) in [(too_large, Code::TooLarge), (empty, Code::MarshallingError)] {
        let (cluster, client) = cluster_with_a_znode().await;
        let mut raw = connect(&cluster, TRANSPORTS[0], opening()).await;
        let data = Bytes::from_static;
        let requests = vec![
            set(1, 1, data(b"first")),
            set(2, 2, data(b"second")),
            invalid,
            set(4, 3, data(b"late")),
        ];

        raw.frames.send(v1::ClientFrame { requests, ..Default::default() }).await.expect("is sent");
        assert_eq!(raw.goodbye().await, code);

        // A single node applies writes in the order of their admission, so this one shows all
        // earlier ones.
        client.create("/later", "").await.expect("creates");
        assert_eq!(client.get("/a").await.expect("reads").bytes(), b"second");
        client.close().await;
    }
}
