//! The functions of the host that a recipe can call: one module for each interface of the contract.
//!
//! On `wasm32` they call the host, on other targets the bench of the test. The contract lists their
//! limits.

/// The znodes of this instance. Paths are relative to its root, without a slash at either end. The
/// call sees its own writes at once. They become visible to others only if the call succeeds.
pub mod tree {
    use crate::{host, Child, Lifetime, Node, Stat, TreeError};

    /// Returns the data for a znode whose guard also fails once the znode at `path` is deleted or
    /// created again. That znode must not be newer than the guarded one. Nodes of release 0.1.0
    /// ignore this.
    #[must_use]
    pub fn depends_on(path: &str) -> Vec<u8> {
        ["quorate:depends-on:", path].concat().into_bytes()
    }

    /// Reads a znode.
    ///
    /// # Errors
    /// `NoNode`, `BadPath`, `OutOfScope`.
    pub fn get(path: &str) -> Result<Node, TreeError> {
        host::get(path)
    }

    /// Reads a znode. Returns `None` if it doesn't exist.
    ///
    /// # Errors
    /// `BadPath`, `OutOfScope`.
    pub fn find(path: &str) -> Result<Option<Node>, TreeError> {
        match host::get(path) {
            Err(TreeError::NoNode) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Reads the stat of a znode. Returns `None` if the znode doesn't exist.
    ///
    /// # Errors
    /// `BadPath`, `OutOfScope`.
    pub fn exists(path: &str) -> Result<Option<Stat>, TreeError> {
        host::exists(path)
    }

    /// Creates a znode. Its parent must exist. Its czxid is the current zxid.
    ///
    /// # Errors
    /// `NoNode` (no parent), `NodeExists`, `NoSession`, `NoChildrenForEphemerals`, `TooLarge`,
    /// `Quota`, `BadPath`, `OutOfScope`.
    pub fn create(path: &str, data: &[u8], life: Lifetime) -> Result<Stat, TreeError> {
        host::create(path, data, life)
    }

    /// Creates a persistent znode without data, unless it exists.
    ///
    /// # Errors
    /// The same as for [`create`], without `NodeExists`.
    pub fn ensure(path: &str) -> Result<(), TreeError> {
        match host::create(path, b"", Lifetime::Persistent) {
            Ok(_) | Err(TreeError::NodeExists) => Ok(()),
            Err(other) => Err(other),
        }
    }

    /// Creates a znode whose name is `prefix` and ten digits of the parent's counter. Returns the
    /// name.
    ///
    /// # Errors
    /// The same as for [`create`].
    pub fn create_seq(prefix: &str, data: &[u8], life: Lifetime) -> Result<String, TreeError> {
        host::create_seq(prefix, data, life)
    }

    /// Writes the data of a znode. If `version` is given, the znode must have this version.
    ///
    /// # Errors
    /// `NoNode`, `BadVersion`, `TooLarge`, `Quota`, `BadPath`, `OutOfScope`.
    pub fn set(path: &str, data: &[u8], version: Option<u32>) -> Result<Stat, TreeError> {
        host::set(path, data, version)
    }

    /// Deletes a znode without children. If `version` is given, the znode must have this version.
    ///
    /// # Errors
    /// `NoNode`, `BadVersion`, `NotEmpty`, `BadPath`, `OutOfScope`.
    pub fn delete(path: &str, version: Option<u32>) -> Result<(), TreeError> {
        host::delete(path, version)
    }

    /// Deletes a znode and everything below it. Returns the number of deleted znodes.
    ///
    /// # Errors
    /// `NoNode`, `BadPath`, `OutOfScope`.
    pub fn delete_tree(path: &str) -> Result<u32, TreeError> {
        host::delete_tree(path)
    }

    /// Returns the names of children after `after`, sorted by their bytes. The cost depends on the
    /// result only.
    ///
    /// # Errors
    /// `NoNode`, `BadPath`, `OutOfScope`.
    pub fn children(path: &str, after: Option<&str>, limit: u32) -> Result<Vec<String>, TreeError> {
        host::children(path, after, limit)
    }

    /// Does the same as [`children`], and returns data and stat too.
    ///
    /// # Errors
    /// The same as for [`children`].
    pub fn scan(path: &str, after: Option<&str>, limit: u32) -> Result<Vec<Child>, TreeError> {
        host::scan(path, after, limit)
    }
}

/// Parked calls, which are answered later.
pub mod calls {
    use crate::{host, CallId, Failure, Json, Parked};

    /// Answers a parked call. Returns `false` if it no longer exists, so that no client receives
    /// the answer.
    pub fn complete(id: CallId, answer: Result<Json, Failure>) -> bool {
        host::complete(id, answer.map(|json| json.encode()))
    }

    /// Returns the parked calls after `after`, the oldest first. With a tag, only calls with
    /// exactly this tag.
    pub fn list(tag: Option<&str>, after: Option<CallId>, limit: u32) -> Vec<Parked> {
        host::list_parked(tag, after, limit)
    }
}

/// Timers on replicated time, identified by their names.
pub mod timers {
    use crate::{host, TimerError};

    /// Sets or moves a timer. It can fire late, never early. With the current time, it fires soon
    /// in its own entry.
    ///
    /// # Errors
    /// `TooMany`, `TooSoon`, `TooLarge`.
    pub fn set(name: &str, at_ms: u64, payload: &[u8]) -> Result<(), TimerError> {
        host::timer_set(name, at_ms, payload)
    }

    /// Cancels a timer. Returns `false` if there was none.
    pub fn cancel(name: &str) -> bool {
        host::timer_cancel(name)
    }
}

/// Events for clients. They are sent after the commit; if the call fails, none are sent.
pub mod events {
    use crate::{host, Json, SessionId};

    /// Sends an event to all clients that follow the topic.
    pub fn emit(topic: &str, payload: &Json) {
        host::emit(topic, &payload.encode());
    }

    /// Sends an event to one session. It is kept until the client has acknowledged it.
    pub fn notify(session: SessionId, payload: &Json) {
        host::notify(session, &payload.encode());
    }
}

/// Information about the current call from its log entry.
pub mod context {
    use crate::{host, Caller, Failure, Remaining, SessionId, Zxid};

    /// Returns the replicated time of this entry in ms. It never goes back, and isn't the time of
    /// day.
    #[must_use]
    pub fn now_ms() -> u64 {
        host::now_ms()
    }

    /// Returns the zxid of this entry. It is the fencing token of every grant that is made in this
    /// entry.
    #[must_use]
    pub fn zxid() -> Zxid {
        host::current_zxid()
    }

    /// Returns the caller, or `None` in hooks and timers.
    #[must_use]
    pub fn caller() -> Option<Caller> {
        host::caller()
    }

    /// Returns the session of the caller.
    ///
    /// # Errors
    /// `Internal` in hooks and timers, because they have no caller.
    pub fn session() -> Result<SessionId, Failure> {
        host::caller()
            .map(|caller| caller.session)
            .ok_or_else(|| Failure::internal("there is no caller here"))
    }

    /// Returns the name of the instance.
    #[must_use]
    pub fn instance() -> String {
        host::instance()
    }

    /// Returns the configuration that the instance was created with. It is empty if none was given.
    #[must_use]
    pub fn config() -> Vec<u8> {
        host::config()
    }

    /// Returns whether a session is open.
    #[must_use]
    pub fn session_alive(session: SessionId) -> bool {
        host::session_alive(session)
    }

    /// Returns 64 random bits, which are the same on every node and unknown before the entry was
    /// proposed.
    #[must_use]
    pub fn random() -> u64 {
        host::random()
    }

    /// Returns what this run may still do. A recipe that asks needs a cluster with feature level 6.
    #[must_use]
    pub fn remaining() -> Remaining {
        host::remaining()
    }

    /// Returns the fuel of [`remaining`]. A run begins with 2,000,000.
    #[must_use]
    pub fn fuel_left() -> u64 {
        host::remaining().fuel
    }

    /// Writes a line to the log of this node, for its operator. Levels: 0 error, 1 warning, 2 info,
    /// 3 debug.
    pub fn log(level: u8, text: &str) {
        host::log(level, text);
    }
}
