//! Random sequences: several connections, small trees, every operation, pipelined; sessions are
//! closed, interrupted and resumed.
//!
//! A sequence depends only on its seed, so a failure shows all that is needed to repeat it: the
//! name of the test and the sequence. `QUORATE_ZK_SEQUENCES=N` makes each round longer. Not here:
//! what a server does by itself at a time of its own (expiry, sweeping; hence containers).

use std::net::SocketAddr;

use quorate_zookeeper_tests::{
    pair::{Conn, Hello, Pair},
    request::{
        OPEN, Request, add_watch, auth, check, check_watches, create, create_as, create_ttl,
        delete, exists, get_acl, get_all_children_number, get_children, get_children2, get_data,
        get_ephemerals, multi, multi_read, remove_watches, set_acl, set_data, set_watches2, sync,
        who_am_i,
    },
};
use rand_xoshiro::{
    SplitMix64,
    rand_core::{RngCore, SeedableRng},
};

/// Number of rounds, each a test of its own.
pub(crate) const ROUNDS: u64 = 8;

/// Default number of sequences in one round.
const SEQUENCES: u64 = 150;

/// The ends of the paths in a tree. There are only a few, so that operations affect each other:
/// parents, children, names of sequential creates.
const PATHS: [&str; 12] = [
    "",
    "",
    "/a",
    "/a",
    "/b",
    "/a/c",
    "/a/d",
    "/b/e",
    "/a/c/f",
    "/a/n-0000000000",
    "/n-0000000001",
    "/bad//path",
];

/// A random generator, SplitMix64: small, and the same on every machine.
struct SeededRandom(SplitMix64);

impl SeededRandom {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        let at = self.below(of.len() as u64);
        of[usize::try_from(at).expect("is small")]
    }

    fn one_in(&mut self, odds: u64) -> bool {
        self.below(odds) == 0
    }
}

/// Runs one round: many sequences on the same connections.
pub(crate) fn run(left: SocketAddr, right: SocketAddr, round: u64) {
    let sequences = std::env::var("QUORATE_ZK_SEQUENCES")
        .ok()
        .and_then(|n| n.parse().ok())
        .unwrap_or(SEQUENCES);
    let mut pair = Pair::new(left, right);
    let mut conns: Vec<Conn> = (0..3).map(|_| pair.open()).collect();
    for sequence in 0..sequences {
        let mut random = SeededRandom(SplitMix64::seed_from_u64(round << 32 | sequence));
        let root = format!("/random-{round}-{sequence}");
        pair.note(&format!("sequence {sequence} of round {round}"));
        pair.expect(conns[0], &create(&root, b"", 0), 0);
        let steps = 8 + random.below(12);
        for _ in 0..steps {
            let at = usize::try_from(random.below(3)).expect("is small");
            step(&mut pair, &mut random, &root, &mut conns[at]);
        }

        // Compare all that is left of the tree.
        for path in ["", "/a", "/b", "/a/c"] {
            pair.send(conns[0], &get_children2(&format!("{root}{path}"), false));
            pair.send(conns[0], &get_data(&format!("{root}{path}"), false));
        }

        pair.settle();
    }
}

fn step(pair: &mut Pair, random: &mut SeededRandom, root: &str, conn: &mut Conn) {
    if random.one_in(20) {
        *conn = reopen(pair, random, root, *conn);
        return;
    }
    if random.one_in(25) {
        // Sent alone, because ZooKeeper handles an auth packet at once, before earlier requests
        // that it has not handled yet.
        let user = random.pick(&[&b"ann:a"[..], b"bob:b"]);
        pair.call(*conn, &auth("digest", user));
        return;
    }

    let mut reads = false;
    for _ in 0..=random.below(4) {
        let request = any(random, root);
        // Quorate may answer a read from a state that has later writes of the same client, if these
        // don't affect the result.
        if request.writes() && reads {
            pair.settle_from(*conn);
            reads = false;
        }
        reads |= !request.writes();
        pair.send(*conn, &request);
        if request.op == 7 {
            // ZooKeeper checks a pipelined write with the ACL before or after this change,
            // depending on its timing.
            break;
        }
    }

    pair.settle_from(*conn);
}

/// Closes or interrupts a connection and opens another, which may resume the session and its
/// watches.
fn reopen(pair: &mut Pair, random: &mut SeededRandom, root: &str, conn: Conn) -> Conn {
    if random.one_in(2) {
        pair.close_unordered(conn);
        return pair.open();
    }
    let session = pair.session(conn);
    let seen = pair.seen(conn);
    pair.cut(conn);
    let conn = pair.connect(&Hello { session: Some(session), seen, ..Hello::default() });
    let paths: Vec<String> = (0..5).map(|_| path(random, root)).collect();
    let list =
        |at: usize| std::slice::from_ref(&paths[at]).iter().map(String::as_str).collect::<Vec<_>>();
    let lists: Vec<Vec<&str>> = (0..5).map(list).collect();
    let all: [&[&str]; 5] = std::array::from_fn(|at| lists[at].as_slice());
    pair.call(conn, &set_watches2(seen, all));
    conn
}

fn path(random: &mut SeededRandom, root: &str) -> String {
    format!("{root}{}", random.pick(&PATHS))
}

fn version(random: &mut SeededRandom) -> i32 {
    random.pick(&[-1, -1, -1, 0, 0, 1, 2])
}

fn data(random: &mut SeededRandom) -> Option<&'static [u8]> {
    random.pick(&[None, Some(&b""[..]), Some(b"x"), Some(b"longer data")])
}

fn entries(random: &mut SeededRandom) -> &'static [(i32, &'static str, &'static str)] {
    const READ: &[(i32, &str, &str)] = &[(1, "world", "anyone"), (31, "ip", "127.0.0.1")];
    const MINE: &[(i32, &str, &str)] = &[(31, "auth", "")];
    const NOTHING: &[(i32, &str, &str)] = &[(17, "world", "anyone")];
    match random.below(20) {
        0 => MINE,
        1 => READ,
        2 => NOTHING,
        3 => &[],
        _ => OPEN,
    }
}

/// Returns a random write; as a step of a multi it may also be a check.
fn write(random: &mut SeededRandom, root: &str, step: bool) -> Request {
    match random.below(if step { 12 } else { 11 }) {
        0..4 => {
            let flags = random.pick(&[0, 0, 0, 0, 1, 1, 2, 3]);
            let path =
                if flags >= 2 { format!("{}/n-", path(random, root)) } else { path(random, root) };
            create_as(random.pick(&[1, 15]), &path, data(random), entries(random), flags)
        }
        4..6 => create_ttl(
            &path(random, root),
            b"",
            random.pick(&[5, 5, 6]),
            random.pick(&[1 << 30, 0]),
        ),
        6..8 => delete(&path(random, root), version(random)),
        8..11 => set_data(&path(random, root), data(random), version(random)),
        _ => check(&path(random, root), version(random)),
    }
}

fn any(random: &mut SeededRandom, root: &str) -> Request {
    let watch = random.one_in(3);
    match random.below(30) {
        // Without `check`, whose refusal comes out of order when it is sent alone
        // (`tree::check_alone`).
        0..10 => write(random, root, false),
        10..13 => {
            let steps: Vec<_> = (0..=random.below(4)).map(|_| write(random, root, true)).collect();
            multi(&steps)
        }
        13 => {
            let reads: Vec<_> = (0..=random.below(3))
                .map(|_| {
                    let path = path(random, root);
                    if random.one_in(2) {
                        get_data(&path, watch)
                    } else {
                        get_children(&path, watch)
                    }
                })
                .collect();
            multi_read(&reads)
        }
        14..16 => exists(&path(random, root), watch),
        16..18 => get_data(&path(random, root), watch),
        18 => get_children(&path(random, root), watch),
        19 => get_children2(&path(random, root), watch),
        20 => get_acl(&path(random, root)),
        21 => set_acl(&path(random, root), entries(random), version(random)),
        22..24 => add_watch(&path(random, root), random.pick(&[0, 1])),
        24 => remove_watches(&path(random, root), random.pick(&[1, 2, 3])),
        25 => check_watches(&path(random, root), random.pick(&[1, 2, 3])),
        26 => get_ephemerals(root),
        27 => get_all_children_number(&path(random, root)),
        28 => sync(&path(random, root)),
        _ => who_am_i(),
    }
}
