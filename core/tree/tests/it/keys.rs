//! The writers of the key space: a write runs once, and old incarnations and terms have no effect.

use quorate_keys::{Caller, Operation, PutRequest, Txn, Write};
use quorate_model::{NodeId, Zxid};
use quorate_tree::{
    Body, Command, FEATURE_LEVEL_KEYS, Origin, Stamp, State, command,
    keys::{KEY_SPACE, KeyCommand, KeyOutcome, KeyWriteId},
    recipe::NoRecipes,
    snapshot,
};

const NODE: NodeId = NodeId(1);
const TERM: u64 = 3;

/// Applies a command as it comes from the log, and checks the state and a snapshot of it.
fn apply(state: &mut State, body: Body) -> Option<KeyOutcome> {
    let command = Command::decode(&Command { stamp: Stamp::default(), body }.encode()).unwrap();
    let applied = state.apply(Zxid(state.last_zxid().0 + 1), TERM, &command, &NoRecipes);
    state.invariants().unwrap();

    let mut bytes = Vec::new();
    snapshot::write(state, b"", &mut bytes, &mut |_| {}).unwrap();
    let (read, ..) = snapshot::read(&mut &bytes[..]).unwrap();
    assert_eq!(read.key_writer(NODE), state.key_writer(NODE));
    applied.keys
}

fn run(state: &mut State, command: KeyCommand) -> KeyOutcome {
    apply(state, Body::Keys { space: KEY_SPACE, command }).unwrap()
}

fn open(state: &mut State, replaces: Zxid) -> Zxid {
    run(state, KeyCommand::Open { node: NODE, replaces, nonce: 1 });
    state.key_writer(NODE).incarnation
}

fn capable() -> State {
    let mut state = State::new();
    apply(&mut state, Body::SetFeature { level: FEATURE_LEVEL_KEYS, origin: Origin::default() });
    state
}

/// Grants the lease with the number of the write.
fn grant(state: &mut State, incarnation: Zxid, number: u64) -> KeyOutcome {
    let id = KeyWriteId { node: NODE, incarnation, number };
    let write = Write::Grant { id: number as i64, ttl: 10 };
    run(state, KeyCommand::Write { id, caller: Caller::default(), quota_bytes: 1 << 20, write })
}

#[test]
fn only_the_next_number_of_the_current_incarnation_runs() {
    let mut state = capable();
    let first = open(&mut state, Zxid(0));

    assert!(matches!(grant(&mut state, first, 2), KeyOutcome::Early(_)));
    assert!(matches!(grant(&mut state, first, 1), KeyOutcome::Written { .. }));
    assert_eq!(grant(&mut state, first, 1), KeyOutcome::Other);
    assert_eq!(open(&mut state, Zxid(0)), first, "a repeated opening changes nothing");

    assert!(open(&mut state, first) > first);
    assert_eq!(grant(&mut state, first, 2), KeyOutcome::Other);
    assert!(state.keys().lease(1).is_some() && state.keys().lease(2).is_none());
}

#[test]
fn an_expiry_of_another_term_or_grant_is_void() {
    let mut state = capable();
    let incarnation = open(&mut state, Zxid(0));
    grant(&mut state, incarnation, 1);
    let granted = state.last_zxid();

    for (term, granted, ends) in
        [(TERM - 1, granted, false), (TERM, Zxid(1), false), (TERM, granted, true)]
    {
        run(&mut state, KeyCommand::Expire { term, leases: vec![(1, granted)] });
        assert_eq!(state.keys().lease(1).is_none(), ends);
    }
}

#[test]
fn nothing_happens_below_the_feature_level() {
    assert_eq!(open(&mut State::new(), Zxid(0)), Zxid(0));
}

/// Logs are read by later releases, and members with different releases compare their digests.
#[test]
fn the_bytes_of_commands_and_the_digest_are_frozen() {
    let put = PutRequest { key: "k".into(), value: "v".into(), lease: 1, ..PutRequest::default() };
    let write = |number, write| KeyCommand::Write {
        id: KeyWriteId { node: NODE, incarnation: Zxid(2), number },
        caller: Caller::default(),
        quota_bytes: 1 << 20,
        write,
    };
    let commands = [
        KeyCommand::Open { node: NODE, replaces: Zxid(0), nonce: 9 },
        write(1, Write::Grant { id: 1, ttl: 100 }),
        write(2, Write::Txn(Txn::of(Operation::Put(put)))),
        KeyCommand::Tick,
        KeyCommand::Renew(vec![(1, Zxid(3))]),
        KeyCommand::Expire { term: TERM, leases: vec![(2, Zxid(3))] },
        KeyCommand::Compact(2),
    ];

    let mut state = capable();
    let mut encoded = Vec::new();
    for command in commands {
        let bytes =
            command::encode_body(&Body::Keys { space: KEY_SPACE, command: command.clone() });
        encoded.push(hex::encode(&bytes[command::HEADER_BYTES..]));
        run(&mut state, command);
    }

    encoded.push(state.digest().to_string());
    assert_eq!(
        encoded,
        [
            "0d0001010009",
            "0d00000102010000008080400202c801",
            "0d000001020200000080804000000101016b01760200000000",
            "0d0004",
            "0d0003010203",
            "0d000203010403",
            "0d000504",
            "05869b909934d3f5b82f8320a376e2a5"
        ]
    );
}
