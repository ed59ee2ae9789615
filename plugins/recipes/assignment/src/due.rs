//! [`Due`]: what has to be done at a certain time: a grace period or a release is over.
//!
//! Not here: doing it (`work.rs`).

use quorate_guest::{Failure, agenda, context};

/// The folder of the agenda.
pub(crate) const FOLDER: &str = "t";

/// One thing that has to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// The grace period of a member is over, or its loss is still to be handled.
    Grace { group: String, id: String },
    /// The time for these leaders to release their partitions is over: resource, partition, epoch.
    Release { group: String, partitions: Vec<(u16, u32, u64)> },
    /// The partitions of a member that has returned or left must still be updated. Only version
    /// 1.0.0 adds these.
    Sweep { group: String, number: u16, renewed: bool, resource: u16, partition: u32 },
    /// Znodes of a deleted resource are left.
    Removal { group: String, resource: String },
    /// The time for the external planner is over.
    StepIn { group: String },
}

/// Adds an item to the agenda. Returns its name, with which it can be removed.
pub(crate) fn add(at_ms: u64, what: &Due) -> Result<String, Failure> {
    let tail = format!("{:020}-{:016x}", context::zxid(), context::random());
    agenda::add(FOLDER, at_ms, &tail, &what.encode())
}

impl Due {
    pub(crate) fn group(&self) -> &str {
        let (Due::Grace { group, .. }
        | Due::Release { group, .. }
        | Due::Sweep { group, .. }
        | Due::Removal { group, .. }
        | Due::StepIn { group }) = self;
        group
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let group = self.group();
        let kind = match self {
            Due::Grace { .. } => 0,
            Due::Release { .. } => 1,
            Due::Sweep { .. } => 2,
            Due::Removal { .. } => 3,
            Due::StepIn { .. } => 4,
        };

        let mut out = vec![kind, group.len() as u8];
        out.extend_from_slice(group.as_bytes());
        match self {
            Due::Grace { id: name, .. } | Due::Removal { resource: name, .. } => {
                out.extend_from_slice(name.as_bytes())
            }
            Due::StepIn { .. } => {}
            Due::Release { partitions, .. } => {
                for (resource, partition, epoch) in partitions {
                    out.extend_from_slice(&resource.to_le_bytes());
                    out.extend_from_slice(&partition.to_le_bytes());
                    out.extend_from_slice(&epoch.to_le_bytes());
                }
            }
            Due::Sweep { number, renewed, resource, partition, .. } => {
                out.extend_from_slice(&number.to_le_bytes());
                out.extend_from_slice(&resource.to_le_bytes());
                out.extend_from_slice(&partition.to_le_bytes());
                out.push(u8::from(*renewed));
            }
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Due> {
        let (head, rest) = bytes.split_at_checked(2)?;
        let (group, rest) = rest.split_at_checked(usize::from(head[1]))?;
        let group = String::from_utf8(group.to_vec()).ok()?;

        let short = |bytes: &[u8]| Some(u16::from_le_bytes(bytes.get(..2)?.try_into().ok()?));
        let word = |bytes: &[u8]| Some(u32::from_le_bytes(bytes.get(..4)?.try_into().ok()?));
        let long = |bytes: &[u8]| Some(u64::from_le_bytes(bytes.get(..8)?.try_into().ok()?));

        match head[0] {
            0 => Some(Due::Grace { group, id: String::from_utf8(rest.to_vec()).ok()? }),
            1 => {
                let one =
                    |bytes: &[u8]| Some((short(bytes)?, word(&bytes[2..])?, long(&bytes[6..])?));
                Some(Due::Release {
                    group,
                    partitions: rest.chunks_exact(14).filter_map(one).collect(),
                })
            }
            2 if rest.len() == 9 => Some(Due::Sweep {
                group,
                number: short(rest)?,
                renewed: rest[8] == 1,
                resource: short(&rest[2..])?,
                partition: word(&rest[4..])?,
            }),
            3 => Some(Due::Removal { group, resource: String::from_utf8(rest.to_vec()).ok()? }),
            4 => Some(Due::StepIn { group }),
            _ => None,
        }
    }
}
