//! Compares the messages of the two servers, and relates the values that each server chooses
//! itself: zxids, times and sessions.
//!
//! Not here: the rules in prose, and reading the messages (`../pair.rs`).

use std::collections::BTreeMap;

use super::{Conn, Message, Pair};
use crate::reply::Value;

impl Pair {
    /// Compares what both servers have sent on a connection. Panics at the first difference.
    pub(super) fn compare(&mut self, conn: Conn, left: &[Message], right: &[Message]) {
        let differ = |why: &str, pair: &Self| -> ! {
            let list = |messages: &[Message]| {
                messages.iter().map(|message| format!("\n  {message:?}")).collect::<String>()
            };
            panic!(
                "connection {conn}: {why}\nleft (reference) sent:{}\nright sent:{}{}",
                list(left),
                list(right),
                pair.transcript()
            )
        };

        if left.len() != right.len() {
            differ("not the same number of replies", self);
        }
        for (left, right) in left.iter().zip(right) {
            self.compared += 1;
            if left.what != right.what || left.fields.len() != right.fields.len() {
                differ("another kind of reply", self);
            }
            for ((name, left), (other, right)) in left.fields.iter().zip(&right.fields) {
                let good = name == other && self.relate(left, right);
                if !good {
                    differ(&format!("`{name}` differs: {left:?} and {right:?}"), self);
                }
            }
        }
    }

    /// Whether two values agree, given all that was compared before.
    fn relate(&mut self, left: &Value, right: &Value) -> bool {
        match (left, right) {
            (Value::Zxid(left), Value::Zxid(right)) => self.relate_zxids(*left, *right),
            (Value::Position(left), Value::Position(right)) => self.relate_positions(*left, *right),
            (Value::Session(left), Value::Session(right)) => {
                let agree_on_none = (*left == 0) == (*right == 0);
                agree_on_none
                    && *self.sessions[0].entry(*left).or_insert(*right) == *right
                    && *self.sessions[1].entry(*right).or_insert(*left) == *left
            }
            (Value::Time { zxid: left, ms: at }, Value::Time { zxid: right, ms: on }) => {
                keeps_order(&mut self.times[0], *left, *at, |a, b| a <= b)
                    && keeps_order(&mut self.times[1], *right, *on, |a, b| a <= b)
                    && (*at == 0) == (*on == 0)
            }
            (left, right) => left == right,
        }
    }

    fn relate_zxids(&mut self, left: i64, right: i64) -> bool {
        // Values without a change (0: nothing yet, -1: not a reply to a write) are the same on both
        // sides.
        if left <= 0 || right <= 0 {
            return left == right;
        }
        let behind =
            self.positions.range(..left).next_back().is_none_or(|(_, (_, most))| *most < right);
        let ahead =
            self.positions.range(left..).next().is_none_or(|(_, (least, _))| *least >= right);
        keeps_order(&mut self.zxids, left, right, |a, b| a < b) && behind && ahead
    }

    fn relate_positions(&mut self, left: i64, right: i64) -> bool {
        if left <= 0 || right <= 0 {
            return left == right;
        }
        let shows =
            self.zxids.range(..=left).next_back().is_none_or(|(_, change)| *change <= right);
        let no_more = self.zxids.range(left + 1..).next().is_none_or(|(_, change)| *change > right);
        let behind =
            self.positions.range(..left).next_back().is_none_or(|(_, (_, most))| *most <= right);
        let ahead =
            self.positions.range(left + 1..).next().is_none_or(|(_, (least, _))| *least >= right);
        let is_consistent = shows && no_more && behind && ahead;
        if is_consistent {
            let known = self.positions.entry(left).or_insert((right, right));
            *known = (known.0.min(right), known.1.max(right));
        }
        is_consistent
    }
}

/// Adds a pair to a map that has to keep its order; returns whether it fits.
fn keeps_order(
    map: &mut BTreeMap<i64, i64>,
    key: i64,
    value: i64,
    in_order: impl Fn(i64, i64) -> bool,
) -> bool {
    if let Some(known) = map.get(&key) {
        return *known == value;
    }
    let below = map.range(..key).next_back().is_none_or(|(_, below)| in_order(*below, value));
    let above = map.range(key..).next().is_none_or(|(_, above)| in_order(value, *above));
    map.insert(key, value);
    below && above
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn pair() -> Pair {
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 1));
        Pair::new(nowhere, nowhere)
    }

    #[test]
    fn zxids_keep_their_order() {
        let mut pair = pair();
        assert!(
            pair.relate_zxids(10, 100) && pair.relate_zxids(20, 150) && pair.relate_zxids(15, 120)
        );
        assert!(pair.relate_zxids(10, 100) && pair.relate_zxids(-1, -1) && pair.relate_zxids(0, 0));
        assert!(!pair.relate_zxids(10, 101), "equal on the left only");
        assert!(!pair.relate_zxids(30, 150), "equal on the right only");
        assert!(!pair.relate_zxids(40, 99), "another order");
        assert!(!pair.relate_zxids(0, 5), "one of them is none");
    }

    #[test]
    fn positions_lie_between_the_same_changes() {
        let mut pair = pair();
        assert!(pair.relate_zxids(10, 100) && pair.relate_zxids(20, 150));
        assert!(
            pair.relate_positions(10, 100) && pair.relate_positions(10, 149),
            "entries that one side has not"
        );
        assert!(
            pair.relate_positions(20, 150)
                && pair.relate_positions(25, 170)
                && pair.relate_positions(-1, -1)
        );
        assert!(!pair.relate_positions(15, 99), "a change is missing");
        assert!(!pair.relate_positions(15, 150), "a change too many");
        assert!(!pair.relate_positions(30, 160), "backwards");
        assert!(pair.relate_zxids(40, 200), "later than all of it");
        assert!(
            !pair.relate_zxids(22, 175),
            "a change that one position shows and its fellow does not"
        );
    }

    #[test]
    fn times_belong_to_their_change() {
        let mut pair = pair();
        let time = |zxid, ms| Value::Time { zxid, ms };
        assert!(pair.relate(&time(1, 1_000), &time(11, 5_000)));
        assert!(
            pair.relate(&time(2, 1_000), &time(12, 5_007)),
            "two changes within one ms on one side only"
        );
        assert!(!pair.relate(&time(2, 1_000), &time(12, 5_008)), "one change, two times");
        assert!(
            !pair.relate(&time(3, 999), &time(13, 6_000)),
            "a later change has an earlier time"
        );
    }

    #[test]
    fn sessions_map_one_to_one() {
        let mut pair = pair();
        let session = Value::Session;
        assert!(pair.relate(&session(1), &session(9)) && pair.relate(&session(1), &session(9)));
        assert!(pair.relate(&session(0), &session(0)));
        assert!(!pair.relate(&session(2), &session(9)));
        assert!(!pair.relate(&session(0), &session(8)));
    }
}
