//! Checks that all nodes have the same state (rules.md 26), by comparing digests at common points
//! of the log.
//!
//! Digests can be compared only at the same zxid, so every node keeps them at the same points
//! (`session/points.rs`). Each node checks itself, every second, by the newest point that a
//! majority of voters knows: the value of a majority is right. Not here: the reaction to a
//! difference (`rounds.rs`), the digest itself (core/tree).

use std::collections::BTreeMap;

use quorate_model::NodeId;

use crate::session::points::Value;

pub use crate::session::points::{Point, Points};

/// The result of comparing this node with the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is nothing to compare.
    Unknown,
    /// A majority has the same value as this node.
    Alike,
    /// A majority of voters has another value than this node.
    Outvoted {
        /// The zxid of the point.
        zxid: u64,
        /// The nodes with the majority's value.
        right: Vec<NodeId>,
    },
    /// Voters differ, and no value has a majority among those that answered.
    Split {
        /// The zxid of the point.
        zxid: u64,
    },
}

/// Checks this node by the newest point that a majority of `voters` knows. `answers`: the points of
/// the other voters that answered; `votes`: whether this node is a voter itself.
pub fn judge(
    own: &[Point],
    votes: bool,
    answers: &[(NodeId, Vec<Point>)],
    voters: usize,
) -> Verdict {
    let answers: Vec<(NodeId, BTreeMap<u64, Value>)> =
        answers.iter().map(|(node, points)| (*node, points.iter().copied().collect())).collect();
    for (zxid, mine) in own.iter().rev() {
        let others: Vec<(NodeId, Value)> =
            answers.iter().filter_map(|(node, points)| Some((*node, *points.get(zxid)?))).collect();
        if others.len() + usize::from(votes) <= voters / 2 {
            continue;
        }

        let count = |value: &Value| {
            others.iter().filter(|(_, theirs)| theirs == value).count()
                + usize::from(votes && mine == value)
        };

        if count(mine) > voters / 2 {
            return Verdict::Alike;
        }
        let right = others.iter().map(|(_, value)| *value).find(|value| count(value) > voters / 2);
        return match right {
            Some(value) => {
                let right = others
                    .iter()
                    .filter(|(_, theirs)| *theirs == value)
                    .map(|(node, _)| *node)
                    .collect();
                Verdict::Outvoted { zxid: *zxid, right }
            }
            None => Verdict::Split { zxid: *zxid },
        };
    }
    Verdict::Unknown
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: (u64, u64) = (1, 1);
    const B: (u64, u64) = (2, 2);

    fn answers(values: &[(u64, u64)]) -> Vec<(NodeId, Vec<Point>)> {
        values.iter().zip(2..).map(|(value, node)| (NodeId(node), vec![(256, *value)])).collect()
    }

    #[test]
    fn rule_26_the_value_of_a_majority_is_right() {
        let own = [(256, A)];
        assert_eq!(judge(&own, true, &answers(&[A, B]), 3), Verdict::Alike);
        assert_eq!(
            judge(&own, true, &answers(&[B, B]), 3),
            Verdict::Outvoted { zxid: 256, right: vec![NodeId(2), NodeId(3)] }
        );
        assert_eq!(
            judge(&own, false, &answers(&[B, B, A]), 3),
            Verdict::Outvoted { zxid: 256, right: vec![NodeId(2), NodeId(3)] }
        );
        assert_eq!(judge(&own, true, &answers(&[B]), 2), Verdict::Split { zxid: 256 });
        // The third node does not answer: it is unclear which of the two is right, so neither may
        // continue.
        assert_eq!(judge(&own, true, &answers(&[B]), 3), Verdict::Split { zxid: 256 });
        assert_eq!(judge(&own, true, &answers(&[A]), 3), Verdict::Alike);
        assert_eq!(judge(&own, true, &[], 3), Verdict::Unknown);
        assert_eq!(judge(&own, true, &[], 1), Verdict::Alike);
    }

    #[test]
    fn rule_26_only_common_points_are_compared() {
        let own = [(256, A), (300, A), (512, A)];
        let behind = vec![(NodeId(2), vec![(256, A)]), (NodeId(3), vec![(300, B), (512, B)])];
        // At 512 and 300 two of three differ; 512 is the newest that a majority knows.
        assert_eq!(judge(&own, true, &behind, 3), Verdict::Split { zxid: 512 });
        let behind = vec![(NodeId(2), vec![(256, A)]), (NodeId(3), vec![(257, B)])];
        assert_eq!(judge(&own, true, &behind, 3), Verdict::Alike);
    }
}
