//! [`Scenario`]: the members, resources and events that `part simulate` reads, and the group that
//! they describe.
//!
//! Errors name the line and the field. Not here: the simulation (`core/planner`), and its output
//! (`simulate.rs`).

use std::{collections::BTreeMap, ops::Range};

use quorate_client::recipes::assignment::Member as DescribedMember;
use quorate_client::recipes::assignment::planner::{
    Event, Member, NOBODY, Problem, Resource, Standing, Strategy,
    layout::{Group, PAGE_PARTITIONS, REPLICAS_MAX},
    rolling_restart,
};
use serde::Deserialize;
use toml::Spanned;

use super::member::{MemberSettings, index_or_insert};

/// Maximum number of partitions of a resource, as in a cluster.
const PARTITIONS_MAX: u32 = 128 * PAGE_PARTITIONS;

/// Maximum number of replicas of all resources together: as many as the partitions of the largest
/// group in a cluster.
const REPLICAS_TOTAL_MAX: u64 = 1_000 * PARTITIONS_MAX as u64;

/// Maximum number of members, with those that are lost. A group in a cluster has at most 2,000 at
/// one time.
const MEMBERS_MAX: usize = 8_000;

/// A scenario as it is written in the file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Scenario {
    #[serde(default)]
    moves_max: u32,
    #[serde(default)]
    resources: Vec<Spanned<ResourceText>>,
    #[serde(default)]
    members: Vec<Spanned<MembersText>>,
    #[serde(default)]
    events: Vec<Spanned<EventText>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ResourceText {
    name: String,
    partitions: u32,
    #[serde(default = "one")]
    replicas: u8,
    strategy: Option<StrategyText>,
    #[serde(default)]
    spread: SpreadText,
    #[serde(default)]
    spread_soft: bool,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default)]
    near: Vec<String>,
    member_max: Option<u32>,
    #[serde(default)]
    tolerance: u32,
    #[serde(default)]
    weights: Vec<u32>,
}

fn one() -> u8 {
    1
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum StrategyText {
    Range,
    RoundRobin,
    Sticky,
    Weighted,
    External,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum SpreadText {
    #[default]
    None,
    Region,
    Zone,
    Rack,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct MembersText {
    id: String,
    count: Option<u16>,
    region: Option<String>,
    zone: Option<String>,
    rack: Option<String>,
    capacity: Option<u32>,
    max: Option<u32>,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default)]
    limits: BTreeMap<String, u64>,
}

/// An event of a scenario.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum EventText {
    /// A member restarts within the grace. With `all`, all members do so, one after the other.
    Restart(String),
    /// The same, but the restart takes longer than the grace.
    SlowRestart(String),
    /// A member is lost.
    Lose(String),
    /// All members of a zone, region or rack are lost.
    LoseZone(String),
    /// The partitions of a member are moved to other members.
    Drain(String),
    /// Members join.
    Join(MembersText),
    /// A resource is created.
    Create(ResourceText),
}

/// The simulated group, with the names of its members and resources.
#[derive(Debug, Default)]
pub(super) struct SimulatedGroup {
    pub(super) problem: Problem,
    /// Numbers of the members by id, including lost members.
    members: BTreeMap<String, u16>,
    /// The members as a planner of the user sees them, by number.
    descriptions: BTreeMap<u16, DescribedMember>,
    /// Whether resources without a strategy are external.
    is_external_by_default: bool,
    /// The replicas of all resources.
    replicas: u64,
    names: Group,
}

/// Events with their positions in the text.
pub(super) type Events = Vec<(Range<usize>, EventText)>;

/// Parses a scenario. With a planner of the user, resources without a strategy are external.
///
/// Errors: line, field, and what is wrong with it.
pub(super) fn read(text: &str, has_planner: bool) -> Result<(SimulatedGroup, Events), String> {
    let scenario: Scenario = toml::from_str(text).map_err(|error| {
        let why = error.to_string().trim_end().to_owned();
        let is_event = why.contains("[[events]]") && why.contains("exactly 1");
        if is_event { format!("{why}: an event has one key, such as lose = \"w1\"") } else { why }
    })?;

    if scenario.resources.is_empty() || scenario.members.is_empty() {
        let what = if scenario.members.is_empty() { "[[members]]" } else { "[[resources]]" };
        return Err(format!(
            "there is no {what}: a scenario has members and resources, and then events"
        ));
    }

    let mut simulated =
        SimulatedGroup { is_external_by_default: has_planner, ..SimulatedGroup::default() };
    simulated.problem.steps_in = true;
    simulated.names.dimensions.push("load".into());
    simulated.problem.moves_max = scenario.moves_max;
    for resource in scenario.resources {
        let at = resource.span();
        let resource =
            simulated.resource(resource.into_inner()).map_err(|why| at_line(text, &at, &why))?;
        simulated.problem.resources.push(resource);
    }
    for members in scenario.members {
        let at = members.span();
        let members =
            simulated.members(members.into_inner()).map_err(|why| at_line(text, &at, &why))?;
        simulated.problem.members.extend(members);
    }

    Ok((
        simulated,
        scenario.events.into_iter().map(|event| (event.span(), event.into_inner())).collect(),
    ))
}

/// Returns an error message with its line number.
pub(super) fn at_line(text: &str, at: &Range<usize>, why: &str) -> String {
    let before = text.get(..at.start).unwrap_or_default();
    format!("line {}: {why}", before.matches('\n').count() + 1)
}

impl EventText {
    /// Returns a short description for the output.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Restart(id) if id == "all" => "rolling restart".into(),
            Self::Restart(id) => format!("restart {id}"),
            Self::SlowRestart(id) if id == "all" => "slow rolling restart".into(),
            Self::SlowRestart(id) => format!("slow restart {id}"),
            Self::Lose(id) => format!("lose {id}"),
            Self::LoseZone(zone) => format!("lose zone {zone}"),
            Self::Drain(id) => format!("drain {id}"),
            Self::Join(members) => match members.count {
                None => format!("join {}", members.id),
                Some(count) => format!("join {count} members {}", members.id),
            },
            Self::Create(resource) => format!("create {}", resource.name),
        }
    }
}

impl SimulatedGroup {
    /// Converts an event for the planner, based on the current state of the group.
    ///
    /// Errors: the event names something that doesn't exist.
    pub(super) fn events(&mut self, event: EventText) -> Result<Vec<Event>, String> {
        Ok(match event {
            EventText::Restart(id) if id == "all" => rolling_restart(&self.problem),
            EventText::Restart(id) => vec![Event::Restart(self.member(&id)?)],
            EventText::SlowRestart(id) if id == "all" => {
                let restarts = rolling_restart(&self.problem).into_iter();
                let slow = restarts.map(|event| {
                    if let Event::Restart(id) = event { Event::SlowRestart(id) } else { event }
                });
                slow.collect()
            }
            EventText::SlowRestart(id) => vec![Event::SlowRestart(self.member(&id)?)],
            EventText::Lose(id) => vec![Event::Loss(self.member(&id)?)],
            EventText::Drain(id) => vec![Event::Drain(self.member(&id)?)],
            EventText::LoseZone(zone) => vec![Event::ZoneLoss(self.zone(&zone)?)],
            EventText::Join(members) => vec![Event::Members(self.members(members)?)],
            EventText::Create(resource) => vec![Event::Resource(self.resource(resource)?)],
        })
    }

    /// Returns the number of an existing member.
    fn member(&self, id: &str) -> Result<u16, String> {
        let number = self.members.get(id).copied();
        let is_there =
            |number: &u16| self.problem.members.iter().any(|member| member.number == *number);
        number.filter(is_there).ok_or_else(|| match number {
            Some(_) => format!("the member `{id}` is lost already"),
            None => {
                let some: Vec<&str> = self.members.keys().map(String::as_str).take(10).collect();
                format!("there is no member `{id}`; there are {}", some.join(", "))
            }
        })
    }

    /// Returns the numbers of a zone, from the highest level on. `eu/a` is the zone `a` of the
    /// region `eu`.
    fn zone(&self, path: &str) -> Result<Vec<u16>, String> {
        let name = |number: u16| {
            self.names.zones.get(usize::from(number).wrapping_sub(1)).map_or("", String::as_str)
        };

        let mut found: Vec<Vec<u16>> = Vec::new();
        let mut known: Vec<String> = Vec::new();
        for member in &self.problem.members {
            for levels in (1..=member.zones.len()).filter(|levels| member.zones[levels - 1] != 0) {
                let zones = &member.zones[..levels];
                let names: Vec<&str> =
                    zones.iter().filter(|zone| **zone != 0).map(|zone| name(*zone)).collect();
                let names = names.join("/");
                if (names == path || names.ends_with(&format!("/{path}")))
                    && !found.iter().any(|known| known == zones)
                {
                    found.push(zones.to_vec());
                }
                if !known.contains(&names) {
                    known.push(names);
                }
            }
        }

        match &found[..] {
            [zone] => Ok(zone.clone()),
            [] if known.is_empty() => {
                Err(format!("there is no zone `{path}`: no member names one"))
            }
            [] => Err(format!("there is no zone `{path}`; there are {}", known.join(", "))),
            _ => {
                Err(format!("several zones are called `{path}`: say which, such as REGION/{path}"))
            }
        }
    }

    fn members(&mut self, text: MembersText) -> Result<Vec<Member>, String> {
        let MembersText { id, count, region, zone, rack, capacity, max, tags, limits } = text;
        let settings = MemberSettings {
            region,
            zone,
            rack,
            capacity,
            max,
            limits,
            tags,
            ..MemberSettings::default()
        };
        let seat = settings.seat(&mut self.names)?;

        if self.members.len() + count.map_or(1, |count| count as usize) > MEMBERS_MAX {
            return Err(format!("count: a scenario has {MEMBERS_MAX} members at most"));
        }
        let ids = match count {
            None => vec![id],
            Some(count) => (1..=count).map(|number| format!("{id}{number}")).collect(),
        };

        let mut members = Vec::with_capacity(ids.len());
        for id in ids {
            if self.members.contains_key(&id) {
                return Err(format!("id: there is a member `{id}` already"));
            }
            let number =
                u16::try_from(self.members.len() + 1).map_err(|_| "count: too many members")?;
            self.descriptions.insert(number, settings.described(&id, number));
            self.members.insert(id, number);
            members.push(Member {
                number,
                standing: Standing::Present,
                share: seat.share,
                max: Some(seat.max).filter(|max| *max > 0),
                capacity: seat
                    .capacity
                    .iter()
                    .map(|limit| Some(*limit).filter(|limit| *limit != u64::MAX))
                    .collect(),
                zones: seat.zones.to_vec(),
                tags: seat.tags,
            });
        }
        Ok(members)
    }

    fn resource(&mut self, text: ResourceText) -> Result<Resource, String> {
        if !(1..=PARTITIONS_MAX).contains(&text.partitions) {
            return Err(format!(
                "partitions: {} is not within 1 to {PARTITIONS_MAX}",
                text.partitions
            ));
        }
        if !(1..=REPLICAS_MAX).contains(&text.replicas) {
            return Err(format!("replicas: {} is not within 1 to {REPLICAS_MAX}", text.replicas));
        }
        if !text.weights.is_empty() && text.weights.len() != text.partitions as usize {
            return Err(format!(
                "weights: there are {} for {} partitions",
                text.weights.len(),
                text.partitions
            ));
        }
        if self.names.resources.contains(&text.name) {
            return Err(format!("name: there is a resource `{}` already", text.name));
        }

        self.replicas += u64::from(text.partitions) * u64::from(text.replicas);
        if self.replicas > REPLICAS_TOTAL_MAX {
            return Err(format!(
                "partitions: all resources have {} replicas, limit {REPLICAS_TOTAL_MAX}; simulate \
                 fewer",
                self.replicas
            ));
        }

        self.names.resources.push(text.name);
        let mut bits = |tags: Vec<String>| {
            let bit = |tag: String| {
                1_u64.checked_shl(
                    u32::try_from(index_or_insert(&mut self.names.tags, &tag)).unwrap_or(64),
                )
            };
            tags.into_iter()
                .map(bit)
                .try_fold(0, |bits, bit| Some(bits | bit?))
                .ok_or("tags: a group has 64 at most")
        };

        let default =
            if self.is_external_by_default { StrategyText::External } else { StrategyText::Sticky };
        let strategy = text.strategy.unwrap_or(default);

        Ok(Resource {
            external: matches!(strategy, StrategyText::External),
            tags: bits(text.tags)?,
            near: bits(text.near)?,
            id: u16::try_from(self.names.resources.len()).map_err(|_| "too many resources")?,
            strategy: match strategy {
                StrategyText::Range => Strategy::Range,
                StrategyText::RoundRobin => Strategy::RoundRobin,
                StrategyText::Sticky | StrategyText::External => Strategy::Sticky,
                StrategyText::Weighted => Strategy::Weighted,
            },
            replicas: text.replicas,
            owners: vec![NOBODY; text.partitions as usize * usize::from(text.replicas)],
            weights: if text.weights.is_empty() { Vec::new() } else { vec![text.weights] },
            spread: text.spread as u8,
            spread_soft: text.spread_soft,
            member_max: text.member_max,
            tolerance: text.tolerance,
            ..Resource::default()
        })
    }

    /// Returns the number of a member, even if it is lost.
    pub(super) fn number_of(&self, id: &str) -> Option<u16> {
        self.members.get(id).copied()
    }

    /// Returns a member as a planner of the user sees it.
    pub(super) fn described(&self, member: &Member) -> DescribedMember {
        DescribedMember {
            present: member.standing != Standing::Away,
            drained: member.standing == Standing::Drained,
            ..self.descriptions.get(&member.number).cloned().unwrap_or_default()
        }
    }

    /// Returns the name of a resource.
    pub(super) fn resource_name(&self, id: u16) -> &str {
        self.names.resources.get(usize::from(id).wrapping_sub(1)).map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "[[resources]]\nname = \"orders\"\npartitions = 6\n\n[[members]]\nid = \
                        \"a\"\ncount = 2\nzone = \"z\"\n";

    #[test]
    fn what_is_wrong_is_named_with_its_line() {
        for (text, expected) in [
            ("", "[[members]]"),
            ("[[members]]\nid = \"a\"", "[[resources]]"),
            ("[[resources]]\nname = \"x\"\npartitions = 6\nreplica = 2", "line 4"),
            (
                "[[resources]]\nname = \"x\"\npartitions = 6\nstrategy = \"fair\"",
                "unknown variant `fair`",
            ),
            (
                "[[members]]\nid = \"a\"\n\n[[resources]]\nname = \"x\"\npartitions = 0",
                "line 4: partitions",
            ),
            (&format!("{GOOD}\n[[members]]\nid = \"a1\""), "line 10: id: there is a member `a1`"),
            (&format!("{GOOD}\n[[events]]\nexplode = \"a1\""), "line 11"),
            (&format!("{GOOD}\n[[events]]\nlose = \"a1\"\ndrain = \"a2\""), "an event has one key"),
        ] {
            let error = read(text, false).expect_err(text);
            assert!(error.contains(expected), "{text}\n--\n{error}");
        }
    }

    #[test]
    fn a_scenario_may_reach_its_limits_and_no_more() {
        let scenario = |resources: usize, members: usize| {
            let resource = |n| format!("[[resources]]\nname = \"r{n}\"\npartitions = 32768\n");
            let resources: String = (0..resources).map(resource).collect();
            read(&format!("{resources}[[members]]\nid = \"m\"\ncount = {members}"), false).map(drop)
        };

        assert_eq!(scenario(1_000, 8_000), Ok(()));
        assert!(scenario(1_001, 1).expect_err("too large").contains("limit 32768000"));
        for members in [8_001, 65_535] {
            assert!(scenario(1, members).expect_err("too many").contains("8000 members at most"));
        }
    }

    #[test]
    fn events_name_members_and_zones_that_are_there() {
        let (mut simulated, _) = read(GOOD, false).expect("good");
        assert_eq!(simulated.events(EventText::Lose("a2".into())), Ok(vec![Event::Loss(2)]));
        assert_eq!(
            simulated.events(EventText::LoseZone("z".into())),
            Ok(vec![Event::ZoneLoss(vec![0, 1])])
        );
        assert!(
            simulated
                .events(EventText::LoseZone("y".into()))
                .expect_err("none")
                .contains("there are z")
        );
        assert!(
            simulated.events(EventText::Drain("b".into())).expect_err("none").contains("a1, a2")
        );
        assert_eq!(
            simulated.events(EventText::Restart("all".into())),
            Ok(vec![Event::Restart(1), Event::Restart(2)])
        );
    }
}
