//! [`Problem`]: members, resources with their partitions, and the rules between them.
//!
//! Not here: names. Members, zones and tags are numbers, and the caller knows their names.

/// No member. It marks an empty place among the owners of a partition.
pub const NOBODY: u16 = 0;

/// The input of a plan: one group of members with all resources that they share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problem {
    /// The members, sorted by number.
    pub members: Vec<Member>,
    /// The resources, sorted by id.
    pub resources: Vec<Resource>,
    /// Maximum number of replicas that move to another member at the same time, including those in
    /// `moving`; 0: no limit. Replicas of lost members don't count, because recovery comes before
    /// balance.
    pub moves_max: u32,
    /// Replicas that are moving already, because an earlier plan isn't complete. They count towards
    /// `moves_max`.
    pub moving: u32,
    /// Whether balancing is stopped. Then only replicas that are lost or must leave their member
    /// are planned.
    pub frozen: bool,
    /// Whether the partitions of [external](Resource::external) resources that have no member are
    /// assigned.
    pub steps_in: bool,
}

/// A member that can own partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its number. It is never [`NOBODY`].
    pub number: u16,
    /// Whether it takes part.
    pub standing: Standing,
    /// Its size relative to other members: with share 4, it gets four times as much as with share
    /// 1.
    pub share: u32,
    /// Maximum number of its replicas, of all resources together.
    pub max: Option<u32>,
    /// Its capacity by dimension. `None` and missing dimensions mean no limit.
    pub capacity: Vec<Option<u64>>,
    /// Its location, from the widest zone to the narrowest: region, zone, rack. Equal numbers mean
    /// the same zone only if all wider zones are equal too.
    pub zones: Vec<u16>,
    /// Its tags, as bits.
    pub tags: u64,
}

/// How a member takes part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It keeps its partitions and gets more.
    #[default]
    Present,
    /// It is unavailable and expected back. It keeps its partitions and gets no more.
    Away,
    /// All its partitions move to other members.
    Drained,
}

/// Partitions with the same settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resource {
    /// Its id, which is unique in the group.
    pub id: u16,
    /// How members are chosen.
    pub strategy: Strategy,
    /// Number of members for each partition, at least 1.
    pub replicas: u8,
    /// The members that should have each partition according to the last plan: `replicas` places,
    /// the leader first. [`NOBODY`] is an empty place. Unknown numbers are members that were lost.
    pub owners: Vec<u16>,
    /// What each replica of a partition needs of each dimension. Dimension 0 is the load, which
    /// [`Strategy::Weighted`] balances. If the list of a dimension is missing or empty, replicas
    /// need 1 of dimension 0, and nothing of the others.
    pub weights: Vec<Vec<u32>>,
    /// Partitions with a pinned leader, in order: partition and member. Pins have priority over all
    /// rules except [`Rule::Capacity`] and [`Rule::Max`].
    pub pins: Vec<(u32, u16)>,
    /// Number of levels of zones over which the replicas of a partition are spread. With 1, no two
    /// are in one region; with 2, no two are in one zone of a region, and so on. 0 means that there
    /// is no such rule.
    pub spread: u8,
    /// Whether `spread` is a soft rule: replicas share a zone rather than stay unassigned.
    pub spread_soft: bool,
    /// Tags that a member must have, as bits.
    pub tags: u64,
    /// Tags of preferred leaders, as bits. They don't decide where replicas are placed. To have a
    /// replica of each partition in the right zone, spread the replicas over the zones.
    pub near: u64,
    /// Maximum number of replicas of this resource on one member.
    pub member_max: Option<u32>,
    /// Ids of resources that members may not have together with this one.
    pub apart: Vec<u16>,
    /// How uneven the assignment may stay before partitions move to balance it, in hundredths of
    /// the mean (in replicas: at least 1). 0 means as even as possible. [`Strategy::Weighted`] uses
    /// at least 5, because weights are measurements. Range and round robin have no tolerance.
    pub tolerance: u32,
    /// Whether a program of the user plans it. Then its replicas only count for the rules.
    pub external: bool,
    /// The id of its anchor: the resource whose partitions have the same members as its own.
    pub together: Option<u16>,
}

/// How members are chosen for partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// Consecutive partitions stay together: the first member gets the first ones. A change of
    /// members moves many partitions. Nothing is balanced while a member is away.
    Range,
    /// Members take turns, one partition at a time. A change of members moves many partitions.
    /// Nothing is balanced while a member is away.
    RoundRobin,
    /// Each member has as many replicas as others, and as few as possible move.
    #[default]
    Sticky,
    /// The replicas of each member weigh as much as those of others, and as few as possible move.
    Weighted,
}

/// A rule that a plan must keep. Users see its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// There is a member that can have the replica.
    Members,
    /// The replicas of a member don't exceed its capacity.
    Capacity,
    /// The number of a member's replicas doesn't exceed its maximum.
    Max,
    /// The replicas of a partition are in different zones.
    Spread,
    /// Members have the tags that the resource requires.
    Tags,
    /// Two resources have no member in common.
    Apart,
    /// A partition is led by the member that it is pinned to.
    Pin,
    /// A partition has the same members as the partition with its number in another resource.
    Together,
}

impl Rule {
    /// All rules, in order.
    pub const ALL: [Rule; 8] = [
        Rule::Members,
        Rule::Capacity,
        Rule::Max,
        Rule::Spread,
        Rule::Tags,
        Rule::Apart,
        Rule::Pin,
        Rule::Together,
    ];

    /// Returns the name, as users write and read it.
    pub fn name(self) -> &'static str {
        match self {
            Rule::Members => "members",
            Rule::Capacity => "capacity",
            Rule::Max => "max",
            Rule::Spread => "spread",
            Rule::Tags => "tags",
            Rule::Apart => "apart",
            Rule::Pin => "pin",
            Rule::Together => "together",
        }
    }
}

impl Resource {
    /// Returns the number of partitions.
    pub fn partitions(&self) -> usize {
        self.owners.len() / usize::from(self.replicas.max(1))
    }

    /// Returns the members that should have a partition, the leader first.
    pub fn owners_of(&self, partition: usize) -> &[u16] {
        let replicas = usize::from(self.replicas);
        &self.owners[partition * replicas..(partition + 1) * replicas]
    }

    /// Returns what a replica of a partition needs of a dimension.
    pub fn weight(&self, dimension: usize, partition: usize) -> u32 {
        let given = self.weights.get(dimension).and_then(|weights| weights.get(partition));
        given.copied().unwrap_or(u32::from(dimension == 0))
    }
}
