//! Recipes as their callers see them: a call, its answer, and notices to a session.
//!
//! A call is one entry of the log. It is answered at once, or *parked*: then its answer comes
//! later, and is kept with the session until the client acknowledges it ([`Acks`]). Calls are
//! identified by the number (`seq`) of the write that carried them.
//!
//! Not here: what arguments and answers mean (each recipe documents its own), and how a recipe is
//! run (`plugins/host`).

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Code, Zxid};

/// A component: the SHA-256 of its bytes as they are in the log.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PluginId(pub [u8; 32]);

impl PluginId {
    /// Parses 64 hexadecimal digits; `None` for anything else.
    pub fn parse(text: &str) -> Option<Self> {
        let mut id = [0; 32];
        if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        for (at, byte) in id.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
        }
        Some(Self(id))
    }
}

/// 64 hexadecimal digits.
impl fmt::Display for PluginId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PluginId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PluginId({self})")
    }
}

/// Why a recipe refused a call, with the recipe's own message. The whole call is undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{code}: {detail}")]
pub struct Failure {
    /// One of the codes that a recipe can give ([`Failure::CODES`]), or how its parked call ended.
    pub code: Code,
    /// A message for users; at most [`crate::limits::FAILURE_DETAIL_MAX_BYTES`].
    pub detail: String,
}

impl Failure {
    /// The codes that a recipe itself can answer with.
    pub const CODES: [Code; 10] = [
        Code::UnknownMethod,
        Code::BadArguments,
        Code::NotFound,
        Code::NotOwner,
        Code::StaleFence,
        Code::Conflict,
        Code::WouldBlock,
        Code::LimitExceeded,
        Code::Unsupported,
        Code::RecipeFailed,
    ];
}

impl From<Code> for Failure {
    fn from(code: Code) -> Self {
        Self { code, detail: String::new() }
    }
}

/// What a recipe answered.
pub type CallAnswer = Result<Bytes, Failure>;

/// A call of a recipe, which is written to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The recipe instance.
    pub instance: String,
    /// One of its methods.
    pub method: String,
    /// The arguments, as the recipe documents them; at most [`crate::limits::CALL_ARGS_MAX_BYTES`].
    pub args: Bytes,
    /// Acknowledgements of earlier answers and notices.
    pub acks: Acks,
}

/// A query to a recipe; changes nothing and is not logged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The recipe instance.
    pub instance: String,
    /// One of its methods.
    pub method: String,
    /// The arguments, as the recipe documents them; at most [`crate::limits::CALL_ARGS_MAX_BYTES`].
    pub args: Bytes,
}

/// Acknowledges what has arrived at the client, so that the cluster need not keep it any longer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acks {
    /// Numbers of parked calls whose answers have arrived.
    pub calls: Vec<u64>,
    /// All notices up to this one, by entry and index, have arrived; (0, 0): none.
    pub notices: (Zxid, u32),
}

/// A message of a recipe to one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The entry that sent it.
    pub zxid: Zxid,
    /// Which notice of this entry to this session, from 0.
    pub index: u32,
    /// The instance that sent it.
    pub instance: String,
    /// The message. `None` means that earlier notices of the session were dropped, since it
    /// acknowledged none for too long: read the current state again.
    pub payload: Option<Bytes>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_id_reads_what_it_prints() {
        let id = PluginId(std::array::from_fn(|at| at as u8 * 7));
        assert_eq!(PluginId::parse(&id.to_string()), Some(id));
        assert_eq!(PluginId::parse("00"), None);
        assert_eq!(PluginId::parse(&"é".repeat(32)), None);
    }
}
