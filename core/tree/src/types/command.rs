//! [`Command`]: what one log entry asks of the state machine, and its encoding.
//!
//! A command carries everything that apply may know about its caller (rules.md 9): operation,
//! session, generation, number, identities and the leader's stamp. The bytes are
//! `version, stamp, body`. The stamp comes first and has a fixed length, so that the leader can
//! stamp what a follower forwarded without decoding it. Admission decodes, checks limits and
//! encodes again, so that nothing enters the log that apply can't decode (rules.md 3).
//!
//! Steps 5 to 8 of a write in ARCHITECTURE.md. Not here: clocks (the server reads the leader's),
//! results (`applied.rs`).

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_model::{Identity, NodeId, PluginId, SessionId, Write, Zxid, limits};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::types::{
    access::AccessOrder,
    config::Server,
    recipe::Descriptor,
    trust::{self, Key},
};

/// Version of the encoding; raised with the feature level, never silently.
pub const COMMAND_VERSION: u8 = 1;

/// Bytes in front of the body: version and stamp.
pub const HEADER_BYTES: usize = 1 + 8 + 8 + 8;

/// Values that the leader adds when a command is proposed (rules.md 8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Wall clock, ms since the Unix epoch; apply takes the maximum with the last one. For ctime
    /// and mtime only.
    pub wall_ms: u64,
    /// Replicated time in ms, advanced by the leader's boot clock; drives TTL, timers and
    /// deadlines.
    pub tick_ms: u64,
    /// Drawn by the leader; the only randomness a recipe sees.
    pub seed: u64,
}

/// The session that sent a write, its client, and the number of the write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The session.
    pub session: SessionId,
    /// Its generation at admission; raised by each attach.
    pub generation: u32,
    /// Number of this write within the session, from 1, without gaps.
    pub seq: u64,
    /// Highest number up to which the client has all replies; their records are dropped.
    pub acked: u64,
    /// Authenticated identities, at most [`limits::IDENTITIES_MAX`]; `world:anyone` is implied.
    pub identities: Arc<[Identity]>,
}

/// Identifies the waiter for the answer to a command that belongs to no session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The node where the waiter is.
    pub node: NodeId,
    /// The waiter's number on that node; 0 if nothing waits.
    pub ticket: u64,
}

/// Opens a session; a repeated nonce returns the session that it opened before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// Drawn by the client, 128 random bits.
    pub nonce: u128,
    /// SHA-256 of the client's secret; the secret itself is never logged.
    pub secret_hash: [u8; 32],
    /// The session's timeout in ms, already clamped to the limits.
    pub timeout_ms: u32,
    /// The waiter for the answer.
    pub origin: Origin,
}

/// Attaches a session to a node: raises its generation if the secret is right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The session.
    pub session: SessionId,
    /// SHA-256 of the secret that the client sent.
    pub secret_hash: [u8; 32],
    /// The waiter for the answer.
    pub origin: Origin,
}

/// The operation of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// A session's write.
    Write {
        /// The session, the number of the write and the client.
        caller: Caller,
        /// The operation.
        write: Write,
    },
    /// Opens a session.
    Open(OpenSession),
    /// Attaches a batch of sessions.
    Attach(Vec<Attach>),
    /// Ends sessions that timed out. Void for a session whose generation has changed, and
    /// altogether if `term` is not the term of the entry itself (rules.md 15). Never forwarded.
    Expire {
        /// The leader's term in which the expiry was decided.
        term: u64,
        /// The sessions, with their generations at the time of the decision.
        sessions: Vec<(SessionId, u32)>,
    },
    /// Ends a session on behalf of an operator; answered through `origin`.
    Kill {
        /// The session.
        session: SessionId,
        /// The waiter for the answer.
        origin: Origin,
    },
    /// Removes container and TTL znodes that the leader's sweep found due; apply checks each of
    /// them again.
    Reap(Vec<String>),
    /// Advances the replicated time and does nothing else.
    Tick,
    /// Raises the feature level (rules.md 5); answered through `origin`.
    SetFeature {
        /// The new level.
        level: u32,
        /// The waiter for the answer.
        origin: Origin,
    },
    /// Initialises the cluster: its id and the base of its zxids (rules.md 6, 7). The first command
    /// of every log.
    Init {
        /// The cluster's id: 128 random bits.
        cluster: u128,
        /// Added to every log index; 0 at first.
        zxid_base: u64,
    },
    /// Runs what is due by now: pending hooks and calls, timers, deadlines of parked calls.
    Wake,
    /// Changes recipes; answered through `origin`.
    Recipe {
        /// The change.
        order: RecipeCommand,
        /// The waiter for the answer.
        origin: Origin,
    },
    /// Sets the members in `/zookeeper/config`; only from [`crate::FEATURE_LEVEL_SIGNED_RECIPES`]
    /// on. If they are the same as before, nothing changes. Answered through `origin`.
    Config {
        /// All members.
        servers: Vec<Server>,
        /// The waiter for the answer.
        origin: Origin,
    },
    /// Changes grants, roles and tokens; only from [`crate::FEATURE_LEVEL_GRANTS`] on. Answered
    /// through `origin`.
    Access {
        /// The change.
        order: AccessOrder,
        /// The client's identities. The node adds `super` for clients that its own configuration
        /// allows to administer the cluster.
        by: Arc<[Identity]>,
        /// The waiter for the answer.
        origin: Origin,
    },
}

/// A change to recipes, by an operator or when the cluster is initialised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecipeCommand {
    /// One piece of a component's bytes; the last one installs it.
    PutPlugin {
        /// The hash of the whole component.
        plugin: PluginId,
        /// SHA-256 of the component as its author provided it.
        author: [u8; 32],
        /// The component's description of itself; the same with every piece.
        descriptor: Descriptor,
        /// Offset of this piece in bytes; 0 starts a new upload.
        offset: u64,
        /// Length of the whole component, in bytes.
        total: u64,
        /// The piece; at most [`limits::PLUGIN_CHUNK_MAX_BYTES`].
        bytes: Bytes,
    },
    /// Removes a component.
    RemovePlugin {
        /// The component.
        plugin: PluginId,
    },
    /// Creates an instance, or switches it to another component.
    Activate {
        /// Its name.
        instance: String,
        /// The component.
        plugin: PluginId,
        /// The configuration of a new instance; an existing one keeps its own.
        config: Bytes,
        /// Whether to refuse if the instance exists already.
        new: bool,
    },
    /// Suspends an instance, which then refuses calls.
    Suspend {
        /// The instance's name.
        instance: String,
    },
    /// Lets a suspended instance accept calls again.
    Resume {
        /// The instance's name.
        instance: String,
    },
    /// Removes the component from an instance.
    Deactivate {
        /// The instance's name.
        instance: String,
    },
    /// Removes an instance with its znodes, calls and timers.
    Remove {
        /// The instance's name.
        instance: String,
    },
    /// Raises the engine epoch that the log may require (rules.md 25); proposed when all members
    /// support it.
    SetEpoch {
        /// The new epoch.
        epoch: u32,
    },
    /// As `PutPlugin`, with a signature.
    PutSigned {
        /// The public key and the signature, [`crate::types::trust::SIGNED_BYTES`]; the same with
        /// every piece.
        signature: Bytes,
        /// The hash of the whole component.
        plugin: PluginId,
        /// SHA-256 of the component as its author provided it.
        author: [u8; 32],
        /// The component's description of itself; the same with every piece.
        descriptor: Descriptor,
        /// Offset of this piece in bytes; 0 starts a new upload.
        offset: u64,
        /// Length of the whole component, in bytes.
        total: u64,
        /// The piece; at most [`limits::PLUGIN_CHUNK_MAX_BYTES`].
        bytes: Bytes,
    },
    /// Replaces the trusted keys. From then on components are installed only with the signature of
    /// one of them. Without any trusted key, a signature is optional.
    Trust {
        /// The trusted keys; at most [`crate::types::trust::KEYS_MAX`].
        keys: Vec<Key>,
    },
    /// Passes the result of a planner that the leader runs to `propose` of an instance; only from
    /// [`crate::FEATURE_LEVEL_PLANNING`] on.
    Propose {
        /// The instance's name.
        instance: String,
        /// The planner's result, or a piece of it.
        args: Bytes,
    },
}

/// The name of [`RecipeCommand`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `RecipeCommand`")]
pub type RecipeOrder = RecipeCommand;

/// A decoded command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Time and randomness, added by the leader.
    pub stamp: Stamp,
    /// The operation.
    pub body: Body,
}

/// Why bytes can't be decoded as a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Shorter than the header.
    #[error("command of {0} bytes is shorter than its header of {HEADER_BYTES}")]
    Short(usize),
    /// The version is unknown.
    #[error("command version {0} is not known, this build knows {COMMAND_VERSION}")]
    Version(u8),
    /// The body does not decode.
    #[error("command body does not decode")]
    Body,
    /// Bytes are left after the body.
    #[error("the command has {0} trailing bytes")]
    Trailing(usize),
}

impl Command {
    /// Encodes stamp and body.
    pub fn encode(&self) -> Bytes {
        let mut bytes = encode_body(&self.body);
        stamp(&mut bytes, self.stamp);
        bytes.freeze()
    }

    /// Decodes what [`Command::encode`] made, and nothing else.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Decoder::default().decode(bytes)
    }
}

/// Decodes commands, and creates the identity list of each caller only once.
#[derive(Debug, Default)]
pub struct Decoder {
    /// Cached lists, each at the index that its hash gives; a newer one replaces an older one.
    cached: Box<[CachedList]>,
}

/// A list of identities, encoded and decoded.
type CachedList = (Box<[u8]>, Arc<[Identity]>);

/// Number of lists that a [`Decoder`] caches: enough for the different callers of a busy node.
const DECODER_LISTS: usize = 256;

/// The encoded tag of [`Body::Write`], the first variant.
const WRITE_TAG: u8 = 0;

impl Decoder {
    /// As [`Command::decode`].
    pub fn decode(&mut self, bytes: &[u8]) -> Result<Command, DecodeError> {
        if bytes.len() < HEADER_BYTES {
            return Err(DecodeError::Short(bytes.len()));
        }
        if bytes[0] != COMMAND_VERSION {
            return Err(DecodeError::Version(bytes[0]));
        }

        let u64_at =
            |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let stamp = Stamp { wall_ms: u64_at(1), tick_ms: u64_at(9), seed: u64_at(17) };
        let (body, rest) = match &bytes[HEADER_BYTES..] {
            [WRITE_TAG, rest @ ..] => self.write(rest)?,
            rest => take(rest)?,
        };

        if !rest.is_empty() {
            return Err(DecodeError::Trailing(rest.len()));
        }
        Ok(Command { stamp, body })
    }

    /// Decodes a write, field by field in the order of [`Body::Write`]. A test compares this with
    /// the derived decoding.
    fn write<'a>(&mut self, bytes: &'a [u8]) -> Result<(Body, &'a [u8]), DecodeError> {
        let ((session, generation, seq, acked), bytes) = take::<(SessionId, u32, u64, u64)>(bytes)?;
        let (identities, bytes) = self.identities(bytes)?;
        let (write, bytes) = take(bytes)?;
        Ok((
            Body::Write { caller: Caller { session, generation, seq, acked, identities }, write },
            bytes,
        ))
    }

    fn identities<'a>(
        &mut self,
        bytes: &'a [u8],
    ) -> Result<(Arc<[Identity]>, &'a [u8]), DecodeError> {
        let (count, mut rest) = take::<u64>(bytes)?;
        for _ in 0..count.saturating_mul(2) {
            rest = take::<&[u8]>(rest)?.1;
        }
        let encoded = &bytes[..bytes.len() - rest.len()];

        if self.cached.is_empty() {
            self.cached = vec![(Box::default(), Arc::default()); DECODER_LISTS].into();
        }
        let place = &mut self.cached[xxh3_64(encoded) as usize % DECODER_LISTS];
        if *place.0 != *encoded {
            *place = (encoded.into(), take(encoded)?.0);
        }
        Ok((Arc::clone(&place.1), rest))
    }
}

fn take<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), DecodeError> {
    postcard::take_from_bytes(bytes).map_err(|_| DecodeError::Body)
}

/// Encodes a body after an empty stamp, ready for [`stamp`].
pub fn encode_body(body: &Body) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES + 128);
    bytes.put_u8(COMMAND_VERSION);
    bytes.put_bytes(0, HEADER_BYTES - 1);
    let mut writer = bytes.writer();
    postcard::to_io(body, &mut writer).expect("writing into memory cannot fail");
    writer.into_inner()
}

/// Encodes a session's write as [`encode_body`] would, from borrowed parts: the hot path clones
/// nothing.
pub fn encode_write(
    session: SessionId,
    generation: u32,
    seq: u64,
    acked: u64,
    identities: &[Identity],
    write: &Write,
) -> Bytes {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + 192);
    put_write(session, generation, seq, acked, identities, write, &mut bytes);
    bytes.into()
}

/// Appends what [`encode_write`] returns.
pub fn put_write(
    session: SessionId,
    generation: u32,
    seq: u64,
    acked: u64,
    identities: &[Identity],
    write: &Write,
    out: &mut Vec<u8>,
) {
    out.push(COMMAND_VERSION);
    out.extend_from_slice(&[0; HEADER_BYTES - 1]);
    let body = BorrowedBody::Write {
        caller: BorrowedCaller { session, generation, seq, acked, identities },
        write,
    };
    postcard::to_io(&body, out).expect("writing into memory cannot fail");
}

/// The first variant of [`Body`], borrowed. A test checks that both have the same encoding.
#[derive(Serialize)]
enum BorrowedBody<'a> {
    Write { caller: BorrowedCaller<'a>, write: &'a Write },
}

#[derive(Serialize)]
struct BorrowedCaller<'a> {
    session: SessionId,
    generation: u32,
    seq: u64,
    acked: u64,
    identities: &'a [Identity],
}

/// Writes the leader's stamp into the header of encoded bytes.
pub fn stamp(bytes: &mut BytesMut, stamp: Stamp) {
    bytes[1..9].copy_from_slice(&stamp.wall_ms.to_le_bytes());
    bytes[9..17].copy_from_slice(&stamp.tick_ms.to_le_bytes());
    bytes[17..25].copy_from_slice(&stamp.seed.to_le_bytes());
}

/// Checks the limits that keep one command small; semantics are checked at apply, in their exact
/// order.
///
/// Errors: a message that names the thing, its size and the limit.
pub fn check_limits(body: &Body) -> Result<(), String> {
    let (caller, write) = match body {
        Body::Write { caller, write } => (caller, write),
        Body::Recipe { order: RecipeCommand::PutSigned { signature, .. }, .. }
            if signature.len() != trust::SIGNED_BYTES =>
        {
            return Err(format!(
                "a signature of {} bytes, expected {}",
                signature.len(),
                trust::SIGNED_BYTES
            ));
        }
        Body::Recipe { order: RecipeCommand::Trust { keys }, .. }
            if keys.len() > trust::KEYS_MAX =>
        {
            return Err(format!(
                "too many trusted keys: {}, limit {}",
                keys.len(),
                trust::KEYS_MAX
            ));
        }
        Body::Recipe { order: RecipeCommand::Propose { args, .. }, .. }
            if args.len() > limits::CALL_ARGS_MAX_BYTES =>
        {
            return Err(format!(
                "a proposal of {} bytes, limit {}",
                args.len(),
                limits::CALL_ARGS_MAX_BYTES
            ));
        }
        Body::Recipe {
            order: RecipeCommand::PutPlugin { bytes, .. } | RecipeCommand::PutSigned { bytes, .. },
            ..
        } => {
            return match bytes.len() {
                0..=limits::PLUGIN_CHUNK_MAX_BYTES => Ok(()),
                size => Err(format!(
                    "piece of a component: {size} bytes, limit {}",
                    limits::PLUGIN_CHUNK_MAX_BYTES
                )),
            };
        }
        _ => return Ok(()),
    };

    let identities = caller.identities.len();
    if identities > limits::IDENTITIES_MAX {
        return Err(format!("too many identities: {identities}, limit {}", limits::IDENTITIES_MAX));
    }
    write.check_limits()
}

/// The zxid of a log entry: base + index, computed here and nowhere else (rules.md 7).
pub fn zxid_of(zxid_base: u64, log_index: u64) -> Zxid {
    Zxid(zxid_base + log_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Command {
        Command {
            stamp: Stamp { wall_ms: 1, tick_ms: 2, seed: 3 },
            body: Body::Write {
                caller: Caller {
                    session: SessionId(7),
                    generation: 1,
                    seq: 4,
                    acked: 3,
                    identities: [Identity::new("ip", "127.0.0.1")].into(),
                },
                write: Write::Set {
                    path: "/a".into(),
                    data: Some(Bytes::from_static(b"x")),
                    version: -1,
                },
            },
        }
    }

    #[test]
    fn command_bytes_are_frozen() {
        let bytes = sample().encode();
        assert_eq!(
            hex::encode(&bytes),
            "01010000000000000002000000000000000300000000000000000701040301026970093132372e302e302e3102022f6101017801"
        );
        assert_eq!(Command::decode(&bytes), Ok(sample()));
    }

    #[test]
    fn borrowed_write_encodes_like_the_owned_one() {
        let command = sample();
        let Body::Write { caller, write } = &command.body else { panic!("a write") };
        let borrowed = encode_write(
            caller.session,
            caller.generation,
            caller.seq,
            caller.acked,
            &caller.identities,
            write,
        );
        assert_eq!(borrowed, encode_body(&command.body).freeze());
    }

    #[test]
    fn writes_are_decoded_as_derived_and_callers_are_made_once() {
        let mut decoder = Decoder::default();
        let derived = |bytes: &[u8]| {
            take::<Body>(&bytes[HEADER_BYTES..]).map(|(body, rest)| (body, rest.len()))
        };
        let mut shared: Option<Arc<[Identity]>> = None;
        for seq in 1..100 {
            let mut command = sample();
            let Body::Write { caller, .. } = &mut command.body else { panic!("a write") };
            caller.seq = seq;
            caller.identities = (0..seq % 3).map(|n| Identity::new("ip", n.to_string())).collect();
            let bytes = command.encode();
            let decoded = decoder.decode(&bytes).expect("its own bytes");
            assert_eq!(derived(&bytes), Ok((decoded.body.clone(), 0)));
            assert_eq!(decoded, command);
            for cut in HEADER_BYTES..bytes.len() {
                assert_eq!(decoder.decode(&bytes[..cut]), Err(DecodeError::Body), "cut at {cut}");
            }

            let Body::Write { caller, .. } = decoded.body else { panic!("a write") };
            if seq % 3 == 2 {
                let before = shared.replace(caller.identities.clone());
                assert!(before.is_none_or(|before| Arc::ptr_eq(&before, &caller.identities)));
            }
        }

        let mut huge = sample().encode()[..HEADER_BYTES].to_vec();
        huge.extend([
            WRITE_TAG, 1, 1, 1, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1,
        ]);
        assert_eq!(decoder.decode(&huge), Err(DecodeError::Body), "a claimed count costs nothing");
    }

    #[test]
    fn command_refuses_what_it_did_not_make() {
        let bytes = sample().encode();
        assert_eq!(Command::decode(&bytes[..10]), Err(DecodeError::Short(10)));
        assert_eq!(Command::decode(&bytes[..bytes.len() - 1]), Err(DecodeError::Body));
        let mut longer = bytes.to_vec();
        longer.push(0);
        assert_eq!(Command::decode(&longer), Err(DecodeError::Trailing(1)));
        longer[0] = 9;
        assert_eq!(Command::decode(&longer), Err(DecodeError::Version(9)));
    }
}
