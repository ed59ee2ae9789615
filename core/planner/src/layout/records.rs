//! [`Group`], [`Settings`] and [`Seat`]: what the recipe stores in addition to the pages of
//! partitions.
//!
//! Not here: the names and metadata of members. The members' own znodes contain them as JSON.

use super::{
    codec::{Malformed, Reader, Writer},
    seats::{BACKLOG_AT, TOKEN_AT},
};
use crate::{Standing, Strategy};

/// Version of the records below.
const VERSION: u8 = 1;

/// Size of one [`Seat`] in bytes.
pub const SEAT_BYTES: usize = 64;

/// Maximum number of dimensions of capacity in one group, including the load.
pub const DIMENSIONS_MAX: usize = 4;

/// Maximum number of different tags of the members in one group.
pub const TAGS_MAX: usize = 64;

/// A group of members that share resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The zxid of the last change of members, resources or rules. It identifies the input of a
    /// plan.
    pub inputs: u64,
    /// Whether only partitions without an owner are assigned, and why.
    pub maintenance: Maintenance,
    /// Whether balancing is stopped.
    pub frozen: bool,
    /// How much time a leader has to release a partition, in ms.
    pub handover_ms: u64,
    /// Maximum number of replicas that move at the same time; 0: no limit.
    pub moves_max: u32,
    /// Number of members that can be lost at once before maintenance starts by itself; 0: no limit.
    pub lost_max: u32,
    /// Number of members that were lost since the last time when none was missing.
    pub lost: u32,
    /// Whether the plan has left out moves. They are planned when some others are complete.
    pub more: bool,
    /// Whether a member or a resource has ever limited the replicas of members.
    pub limited: bool,
    /// Whether a resource has ever had the strategy `external`.
    pub has_external: bool,
    /// Whether a resource has ever been `together` with another one.
    pub has_together: bool,
    /// The progress of the current plan: partitions that were changed, partitions that had changed
    /// since it was made, and from the third place on, refused partitions by rule.
    pub tally: Vec<u32>,
    /// Names of resources, by id. An empty name means that the id is free.
    pub resources: Vec<String>,
    /// Zones that members have named: region, zone, rack. Their numbers are their positions in this
    /// list, from 1.
    pub zones: Vec<String>,
    /// Tags. The bit of a tag is its position in this list.
    pub tags: Vec<String>,
    /// Dimensions of capacity. The first one is the load.
    pub dimensions: Vec<String>,
}

/// Whether a group is in maintenance, and why.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Maintenance {
    /// It isn't.
    #[default]
    Off,
    /// An operator has started it.
    Manual,
    /// Too many members were lost.
    Automatic,
}

impl Group {
    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        self.write_head(&mut out);
        for names in [&self.resources, &self.zones, &self.tags, &self.dimensions] {
            out.list(names, |out, name| out.text(name));
        }
        out.0
    }

    /// Writes everything before the lists of names.
    pub(super) fn write_head(&self, out: &mut Writer) {
        out.byte(VERSION);
        out.long(self.inputs);
        out.byte(self.maintenance as u8);
        out.byte(bits([
            self.frozen,
            self.more,
            self.limited,
            self.has_external,
            self.has_together,
        ]));
        out.long(self.handover_ms);
        for number in [self.moves_max, self.lost_max, self.lost] {
            out.word(number);
        }
        out.list(&self.tally, |out, count| out.word(*count));
    }

    /// Decodes the record.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Group, Malformed> {
        let mut from = Reader(bytes);
        let mut group = Group::read_head(&mut from)?;
        for names in
            [&mut group.resources, &mut group.zones, &mut group.tags, &mut group.dimensions]
        {
            *names = from.list(Reader::text)?;
        }
        from.end()?;
        Ok(group)
    }

    /// Reads everything before the lists of names.
    pub(super) fn read_head(from: &mut Reader<'_>) -> Result<Group, Malformed> {
        version(from)?;
        let inputs = from.long()?;
        let maintenance = match from.byte()? {
            0 => Maintenance::Off,
            1 => Maintenance::Manual,
            2 => Maintenance::Automatic,
            _ => return Err(Malformed),
        };
        let flags = from.byte()?;

        Ok(Group {
            inputs,
            maintenance,
            frozen: flags & 1 != 0,
            more: flags & 2 != 0,
            limited: flags & 4 != 0,
            has_external: flags & 8 != 0,
            has_together: flags & 16 != 0,
            handover_ms: from.long()?,
            moves_max: from.word()?,
            lost_max: from.word()?,
            lost: from.word()?,
            tally: from.list(Reader::word)?,
            ..Group::default()
        })
    }
}

/// Returns flags as the bits of a byte, the first one as the lowest.
fn bits<const N: usize>(flags: [bool; N]) -> u8 {
    flags.iter().rev().fold(0, |byte, flag| byte << 1 | u8::from(*flag))
}

fn version(from: &mut Reader<'_>) -> Result<(), Malformed> {
    if from.byte()? == VERSION { Ok(()) } else { Err(Malformed) }
}

/// How the partitions of a resource are assigned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Number of partitions.
    pub partitions: u32,
    /// Number of replicas of each partition.
    pub replicas: u8,
    /// How members are chosen.
    pub strategy: Strategy,
    /// Number of levels of zones over which replicas are spread (region, zone, rack); 0: they
    /// aren't spread.
    pub spread: u8,
    /// Whether `spread` is a soft rule: replicas share a zone rather than stay unassigned.
    pub spread_soft: bool,
    /// Whether balancing is stopped.
    pub frozen: bool,
    /// Whether a program of the user plans it. Then `strategy` is the one with which the built-in
    /// planner steps in. This is a flag because released clients refuse unknown strategies.
    pub external: bool,
    /// Whether it is together with another resource, whose name is in its znode `together`.
    pub follows: bool,
    /// Tags that members must have, as bits.
    pub tags: u64,
    /// Tags of preferred leaders, as bits.
    pub near: u64,
    /// Maximum number of replicas on one member; 0: no limit.
    pub member_max: u32,
    /// How uneven the assignment may stay, in hundredths.
    pub tolerance: u32,
    /// Ids of resources that members may not have together with this one.
    pub apart: Vec<u16>,
    /// Partitions with a pinned leader, in order: the partition and the member's id.
    pub pins: Vec<(u32, String)>,
    /// Names of the replicas' states and how many replicas have them, the leader's state first.
    pub states: Vec<(String, u8)>,
    /// Any JSON that the application stores for the resource.
    pub config: Vec<u8>,
}

impl Settings {
    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        self.write_head(&mut out);
        out.list(&self.pins, |out, (partition, member)| {
            out.word(*partition);
            out.text(member);
        });
        self.write_tail(&mut out);
        out.0
    }

    /// Writes everything before the pins.
    pub(super) fn write_head(&self, out: &mut Writer) {
        out.byte(VERSION);
        out.word(self.partitions);
        out.byte(self.replicas);
        out.byte(self.strategy as u8);
        out.byte(self.spread);
        out.byte(bits([self.spread_soft, self.frozen, self.external, self.follows]));
        out.long(self.tags);
        out.long(self.near);
        out.word(self.member_max);
        out.word(self.tolerance);
        out.list(&self.apart, |out, id| out.short(*id));
    }

    /// Writes everything after the pins.
    pub(super) fn write_tail(&self, out: &mut Writer) {
        out.list(&self.states, |out, (name, count)| {
            out.text(name);
            out.byte(*count);
        });
        out.bytes(&self.config);
    }

    /// Decodes the record.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Settings, Malformed> {
        let mut from = Reader(bytes);
        let mut settings = Settings::read_head(&mut from)?;
        settings.pins = from.list(|from| Ok((from.word()?, from.text()?)))?;
        settings.read_tail(&mut from)?;
        Ok(settings)
    }

    /// Reads everything before the pins.
    pub(super) fn read_head(from: &mut Reader<'_>) -> Result<Settings, Malformed> {
        version(from)?;
        let partitions = from.word()?;
        let replicas = from.byte()?;
        let strategy = match from.byte()? {
            0 => Strategy::Range,
            1 => Strategy::RoundRobin,
            2 => Strategy::Sticky,
            3 => Strategy::Weighted,
            _ => return Err(Malformed),
        };
        let spread = from.byte()?;
        let flags = from.byte()?;

        Ok(Settings {
            partitions,
            replicas,
            strategy,
            spread,
            spread_soft: flags & 1 != 0,
            frozen: flags & 2 != 0,
            external: flags & 4 != 0,
            follows: flags & 8 != 0,
            tags: from.long()?,
            near: from.long()?,
            member_max: from.word()?,
            tolerance: from.word()?,
            apart: from.list(Reader::short)?,
            ..Settings::default()
        })
    }

    /// Reads everything after the pins.
    pub(super) fn read_tail(&mut self, from: &mut Reader<'_>) -> Result<(), Malformed> {
        self.states = from.list(|from| Ok((from.text()?, from.byte()?)))?;
        self.config = from.bytes()?.to_vec();
        from.end()
    }

    /// Returns the name of a replica's state, by its place among the owners. The last state has all
    /// remaining places.
    #[must_use]
    pub fn state(&self, place: usize) -> &str {
        let mut end = 0;
        let found = self.states.iter().find(|(_, count)| {
            end += usize::from(*count);
            place < end
        });
        found.or(self.states.last()).map_or("", |(name, _)| name)
    }
}

/// What planning needs to know about a member. The roster has [`SEAT_BYTES`] for each member
/// number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seat {
    /// `None`: no member has this number.
    pub standing: Option<Standing>,
    /// Whether it is unavailable. A drained member can be unavailable too.
    pub away: bool,
    /// Its size relative to other members.
    pub share: u32,
    /// Maximum number of its replicas; 0: no limit.
    pub max: u32,
    /// Numbers of its region, zone and rack; 0: not given.
    pub zones: [u16; 3],
    /// Its tags, as bits.
    pub tags: u64,
    /// Its capacity, by dimension; `u64::MAX`: no limit.
    pub capacity: [u64; DIMENSIONS_MAX],
}

impl Seat {
    /// Reads the seat with this number from a roster.
    #[must_use]
    pub fn read(roster: &[u8], number: u16) -> Seat {
        let start = usize::from(number) * SEAT_BYTES;
        let Some(bytes) = roster.get(start..start + SEAT_BYTES) else { return Seat::default() };
        let short = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        let long = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap_or_default());

        let standing = match bytes[0] {
            1 => Some(Standing::Present),
            2 => Some(Standing::Away),
            3 | 4 => Some(Standing::Drained),
            _ => None,
        };

        Seat {
            standing,
            away: matches!(bytes[0], 2 | 4),
            zones: [short(2), short(4), short(6)],
            share: long(8) as u32,
            max: (long(8) >> 32) as u32,
            tags: long(16),
            capacity: [long(24), long(32), long(40), long(48)],
        }
    }

    /// Writes the seat with this number, and enlarges the roster if necessary. A member keeps its
    /// token and backlog.
    pub fn write(&self, roster: &mut Vec<u8>, number: u16) {
        let start = usize::from(number) * SEAT_BYTES;
        if roster.len() < start + SEAT_BYTES {
            roster.resize(start + SEAT_BYTES, 0);
        }

        let bytes = &mut roster[start..start + SEAT_BYTES];
        bytes[BACKLOG_AT + 1..TOKEN_AT].fill(0);
        bytes[0] = match (self.standing, self.away) {
            (None, _) => return bytes.fill(0),
            (Some(Standing::Drained), true) => 4,
            (Some(Standing::Drained), false) => 3,
            (Some(_), true) => 2,
            (Some(_), false) => 1,
        };

        for (at, zone) in self.zones.iter().enumerate() {
            bytes[2 + 2 * at..4 + 2 * at].copy_from_slice(&zone.to_le_bytes());
        }
        let numbers = [u64::from(self.share) | u64::from(self.max) << 32, self.tags];
        for (at, number) in numbers.iter().chain(&self.capacity).enumerate() {
            bytes[8 + 8 * at..16 + 8 * at].copy_from_slice(&number.to_le_bytes());
        }
    }
}

/// Marks the seat of a member that has left. Its number isn't given to others while partitions may
/// still name it.
pub fn retire(roster: &mut [u8], number: u16) {
    if let Some(seat) = roster.get_mut(usize::from(number) * SEAT_BYTES) {
        *seat = RETIRED;
    }
}

/// Returns the lowest number that no member has and no partition names, or `None` if all are taken.
#[must_use]
pub fn free_number(roster: &[u8]) -> Option<u16> {
    let taken =
        |number: &u16| roster.get(usize::from(*number) * SEAT_BYTES).is_some_and(|seat| *seat != 0);
    (1..=MEMBERS_MAX).find(|number| !taken(number))
}

/// The first byte of a seat whose member has left.
const RETIRED: u8 = 5;

/// Maximum number of members in one group, including those that have just left.
pub const MEMBERS_MAX: u16 = 2_000;

/// Returns the numbers of a member's region, zone and rack, without reading the rest of its seat.
#[must_use]
pub fn zones(roster: &[u8], number: u16) -> [u16; 3] {
    let start = usize::from(number) * SEAT_BYTES;
    match roster.get(start + 2..start + 8) {
        Some(six) => [0, 2, 4].map(|at| u16::from_le_bytes([six[at], six[at + 1]])),
        None => [0; 3],
    }
}

/// Returns a member's tags, without reading the rest of its seat.
#[must_use]
pub fn tags(roster: &[u8], number: u16) -> u64 {
    let start = usize::from(number) * SEAT_BYTES + 16;
    roster
        .get(start..start + 8)
        .and_then(|eight| eight.try_into().ok())
        .map_or(0, u64::from_le_bytes)
}

/// Returns whether the member with this number is available. This reads a single byte.
#[must_use]
pub fn presence(roster: &[u8], number: u16) -> super::Presence {
    match roster.get(usize::from(number) * SEAT_BYTES) {
        Some(1 | 3) => super::Presence::Present,
        Some(2 | 4) => super::Presence::Away,
        _ => super::Presence::Gone,
    }
}
