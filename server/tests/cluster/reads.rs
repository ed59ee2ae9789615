//! Tests reads that arrive in one frame: the node serves them together, and no client can tell.
//!
//! Not here: what each kind of read returns (client.rs), the read barrier (server/sim).

use bytes::Bytes;
use quorate_client::Client;
use quorate_model::{
    Acl, Answer, Code, Create, Identity, Permissions, Query, Read, Write, Xid, Zxid,
};
use quorate_proto::{
    convert::{Body, Op, encode_request},
    v1,
};
use quorate_server::{session::handle::READS_MAX, testing::LocalCluster};

use crate::frames::{Results, TRANSPORTS, Transport, connect, opening, set};

fn request(xid: u64, read: Read, local: bool) -> v1::Request {
    encode_request(Xid(xid), Op::Read { read, local, min_zxid: Zxid(0) })
}

fn get(path: &str) -> Read {
    Read::Get(path.into())
}

/// Creates znodes of all kinds that a node treats differently, and returns reads of them.
async fn reads_of_all_kinds(client: &Client) -> Vec<Read> {
    let mut reads = Vec::new();
    for size in [100, 0, 1, 1024, 1025, 5000, 7] {
        let data: Bytes = (0..size).map(|at| (at + size) as u8).collect();
        reads.push(get(&client.create(format!("/{size}"), data).await.expect("creates").path));
    }

    let null = Create { path: "/null".into(), data: None, acl: Acl::open(), ..Create::default() };
    client.submit_write(Write::Create(null)).await.expect("creates");
    let only_ann =
        Acl { permissions: Permissions::ALL, identity: Identity::new("digest", "ann:hash") };
    client.create("/secret", "s").acl(vec![only_ann]).await.expect("creates");
    client.counter("n").add(5).await.expect("adds");
    let query =
        Query { instance: "counter".into(), method: "get".into(), args: r#"{"key":"n"}"#.into() };

    reads.extend([
        get("/null"),
        get("/secret"),
        get("/missing"),
        Read::Exists("/1".into()),
        Read::Query(query),
    ]);
    reads
}

#[tokio::test]
async fn reads_in_one_frame_get_the_same_answers_as_single_ones() {
    let cluster = LocalCluster::start_with(1, |options| options.standard_recipes = true)
        .await
        .expect("starts");
    cluster.standard_recipes().await.expect("are installed");
    let client = Client::connect(&cluster.target()).await.expect("connects");
    let reads = reads_of_all_kinds(&client).await;
    for transport in TRANSPORTS {
        let mut raw = connect(&cluster, transport, v1::hello::Kind::Sessionless(true)).await;
        let mut alone = Vec::new();
        for read in &reads {
            alone.extend(raw.exchange(vec![request(1, read.clone(), false)]).await.into_values());
        }
        let refusals: Vec<_> =
            alone.iter().filter_map(|result| Some(result.as_ref().err()?.refusal.code)).collect();
        assert_eq!(refusals, [Code::NoAuth, Code::NoNode]);

        // The consistency changes after each read, after a few, and not at all in a frame of
        // several jobs.
        for (in_a_row, first_is_local) in [(1, true), (5, true), (600, true), (600, false)] {
            let is_local = |xid: u64| (xid / in_a_row).is_multiple_of(2) == first_is_local;
            let requests = (0..600).zip(reads.iter().cycle());
            let requests =
                requests.map(|(xid, read)| request(xid, read.clone(), is_local(xid))).collect();
            let expected: Results = (0..600).zip(alone.iter().cloned().cycle()).collect();
            assert!(
                raw.exchange(requests).await == expected,
                "{transport:?}, {in_a_row}, {first_is_local}"
            );
        }
    }

    client.close().await;
}

#[tokio::test]
async fn reads_show_the_writes_before_them_in_their_frame() {
    let cluster = LocalCluster::start(1).await.expect("starts");
    let mut raw = connect(&cluster, Transport::Plain, opening()).await;
    let client = Client::connect(&cluster.target()).await.expect("connects");
    client.create("/a", vec![0]).await.expect("creates");
    let mut requests = Vec::new();

    // Each write sets its own number, and the xids of the next reads are ten times that number and
    // a little more.
    for seq in 1..=20_u8 {
        let xid = 10 * u64::from(seq);
        requests.push(set(xid, seq.into(), vec![seq].into()));
        requests.extend((1..4).map(|more| request(xid + more, get("/a"), seq <= 10)));
    }

    let results = raw.exchange(requests).await;
    for (xid, result) in results.into_iter().filter(|(xid, _)| xid % 10 != 0) {
        let Ok(Body::Read(Answer::Node { data: Some(data), .. })) = result else {
            panic!("{xid}: {result:?}")
        };
        assert!(u64::from(data[0]) >= xid / 10, "read {xid} shows write {}", data[0]);
    }

    client.close().await;
}

#[tokio::test]
async fn only_reads_beyond_the_limit_of_waiting_ones_are_refused() {
    let cluster = LocalCluster::start(1).await.expect("starts");
    let mut raw = connect(&cluster, Transport::Plain, v1::hello::Kind::Sessionless(true)).await;
    // The second round shows that all reads of the first one have left the count.
    for _ in 0..2 {
        let requests = (0..READS_MAX + 30).map(|xid| request(xid, get("/"), false)).collect();
        let results = raw.exchange(requests).await;
        let refused =
            results.into_iter().filter_map(|(xid, result)| Some((xid, result.err()?.refusal.code)));
        assert_eq!(
            Vec::from_iter(refused),
            Vec::from_iter((0..30).map(|more| (READS_MAX + more, Code::Overloaded)))
        );
    }
}
