//! [`Points`]: the digests of the state at points of the log that all nodes choose alike (rules.md
//! 26).
//!
//! A point is each zxid divisible by `EVERY_ZXID`, and each entry without any visible effect (a
//! tick, an expiry that finds nothing). The leader logs a tick when entries follow the newest
//! point, at most once a second. So a busy log has points by the first rule, a quiet one by the
//! second, and an idle log does not grow.
//!
//! Not here: comparing them with those of other nodes (`cluster/health/digests.rs`).

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_model::Zxid;
use quorate_tree::{Applied, Digest};

/// Every zxid that is divisible by this number is a point.
const EVERY_ZXID: u64 = 256;

/// Number of points that are kept: at 50 000 entries a second they cover five seconds.
pub(crate) const KEPT: usize = 1024;

/// A digest in messages between nodes.
pub(crate) type Value = (u64, u64);

/// A zxid and the digest of the state at it.
pub type Point = (u64, Value);

/// The points that this node has passed.
#[derive(Debug, Default)]
pub struct Points(Mutex<VecDeque<Point>>);

impl Points {
    /// Whether an applied entry is a point.
    pub fn is_point(applied: &Applied) -> bool {
        let silent = applied.reply.is_none()
            && applied.changes.is_empty()
            && applied.sessions.is_empty()
            && applied.origins.is_empty()
            && applied.keys.is_none();
        silent || applied.zxid.0.is_multiple_of(EVERY_ZXID)
    }

    /// The name of [`Self::is_point`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `is_point`")]
    pub fn is_one(applied: &Applied) -> bool {
        Self::is_point(applied)
    }

    /// Adds a point, in log order.
    pub fn add(&self, zxid: Zxid, digest: Digest) {
        let mut points = self.0.lock();
        if points.len() == KEPT {
            points.pop_front();
        }
        points.push_back((zxid.0, (digest.0, digest.1)));
    }

    /// The name of [`Self::add`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `add`")]
    pub fn pass(&self, zxid: Zxid, digest: Digest) {
        self.add(zxid, digest)
    }

    /// Returns the zxid of the newest point.
    pub fn newest(&self) -> u64 {
        self.0.lock().back().map_or(0, |(zxid, _)| *zxid)
    }

    /// Returns all kept points, oldest first.
    pub fn list(&self) -> Vec<Point> {
        self.0.lock().iter().copied().collect()
    }
}
