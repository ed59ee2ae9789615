//! Every limit that decides whether a command is accepted: its value and its reason.
//!
//! These limits are the same on every node and in every client, so they are constants.
//! `docs/limits.md` shows them: the first sentence of each comment is the name of the limit, the
//! rest is the reason. Limits of one process (queues, connections) are in the server's
//! configuration.

/// Length of a path. Longer than any real tree; it keeps index keys and error messages small.
pub const PATH_MAX_BYTES: usize = 4096;

/// Data of one znode. ZooKeeper's default of `jute.maxbuffer`, so that what fits there fits here.
pub const DATA_MAX_BYTES: usize = 1024 * 1024;

/// One write, encoded. One full value and room for paths and ACLs.
pub const COMMAND_MAX_BYTES: usize = DATA_MAX_BYTES + 256 * 1024;

/// Steps in a multi or in one branch of a transaction. ZooKeeper has no such limit: whatever fits
/// its default frame fits this.
pub const MULTI_MAX_STEPS: usize = 65_536;

/// Comparisons in a transaction.
pub const TXN_MAX_COMPARES: usize = 128;

/// Entries in one ACL.
pub const ACL_MAX_ENTRIES: usize = 64;

/// Length of an ACL's scheme or id.
pub const ACL_ID_MAX_BYTES: usize = 256;

/// Authenticated identities of one client. They are replicated with each of its writes.
pub const IDENTITIES_MAX: usize = 16;

/// Znodes deleted by one step of a recursive delete. The client repeats the step until nothing is
/// left.
pub const DELETE_TREE_MAX: u32 = 10_000;

/// Entries in one page of children. A full page of the longest names stays below the frame limit.
pub const CHILDREN_PAGE_MAX: u32 = 10_000;

/// Reads in one multi-read.
pub const MULTI_READ_MAX: usize = 128;

/// Unanswered writes of one session. The cluster keeps as many replies, so that a repeated write
/// gets its first answer.
pub const SESSION_WINDOW: usize = 128;

/// Replies kept for one session. Of a larger reply only the hash and the zxid are kept.
pub const SESSION_REPLIES_MAX_BYTES: usize = 64 * 1024;

/// Shortest session timeout. Two lost heartbeats on a busy network must not end a session.
pub const SESSION_TIMEOUT_MIN_MS: u32 = 1_000;

/// Longest session timeout.
pub const SESSION_TIMEOUT_MAX_MS: u32 = 300_000;

/// Session timeout by default.
pub const SESSION_TIMEOUT_DEFAULT_MS: u32 = 10_000;

/// TTL of a znode. About 34 years, as in ZooKeeper.
pub const TTL_MAX_MS: u64 = (1 << 40) - 1;

/// Changes in the replicated history. A watch that is further behind has to read again.
pub const HISTORY_MAX_CHANGES: usize = 65_536;

/// Paths and other metadata in the replicated history.
pub const HISTORY_MAX_BYTES: usize = 32 * 1024 * 1024;

/// Gap between the zxids before and after a restore. Fencing tokens of the old cluster are always
/// lower than new ones.
pub const ZXID_BASE_STEP: u64 = 1 << 40;

/// Arguments of one call of a recipe. What fits into a znode fits into a call.
pub const CALL_ARGS_MAX_BYTES: usize = DATA_MAX_BYTES;

/// Answer of one call of a recipe.
pub const CALL_REPLY_MAX_BYTES: usize = DATA_MAX_BYTES;

/// Text of a recipe's error. Longer texts are cut.
pub const FAILURE_DETAIL_MAX_BYTES: usize = 1024;

/// Name of a recipe instance.
pub const INSTANCE_NAME_MAX_BYTES: usize = 128;

/// Name of a recipe's method, tag, timer or topic.
pub const RECIPE_NAME_MAX_BYTES: usize = 512;

/// Configuration of one recipe instance.
pub const INSTANCE_CONFIG_MAX_BYTES: usize = 64 * 1024;

/// Recipe instances in one cluster.
pub const INSTANCES_MAX: usize = 10_000;

/// Component of a recipe.
pub const PLUGIN_MAX_BYTES: usize = 4 * 1024 * 1024;

/// Installed components. Components that no instance uses can be removed.
pub const PLUGINS_MAX: usize = 256;

/// Part of a component that is uploaded in one write.
pub const PLUGIN_CHUNK_MAX_BYTES: usize = 512 * 1024;

/// Calls of one session that wait, or whose answers the client has not acknowledged.
pub const SESSION_CALLS_MAX: usize = 1_024;

/// Unacknowledged answers of one session. Beyond it, no further call of the session can wait.
pub const SESSION_ANSWERS_MAX_BYTES: usize = 8 * 1024 * 1024;

/// Waiting calls of one recipe instance, such as clients that wait for its locks.
pub const PARKED_MAX: usize = 100_000;

/// Timers of one recipe instance.
pub const TIMERS_MAX: usize = 10_000;

/// Calls queued in one recipe instance during a migration.
pub const QUEUED_CALLS_MAX: usize = 1_024;

/// Notices kept for one session until its client acknowledges them.
pub const NOTICES_MAX: usize = 64;

const _: () = assert!(
    COMMAND_MAX_BYTES > CALL_ARGS_MAX_BYTES + 128 * 1024,
    "a full call must fit into a command"
);
const _: () = assert!(
    COMMAND_MAX_BYTES > DATA_MAX_BYTES + PATH_MAX_BYTES,
    "a full value must fit into a command"
);
const _: () = assert!(SESSION_TIMEOUT_MIN_MS < SESSION_TIMEOUT_DEFAULT_MS);
const _: () = assert!(SESSION_TIMEOUT_DEFAULT_MS < SESSION_TIMEOUT_MAX_MS);
