//! [`MemberSettings`]: the settings of a member, as in `--meta` and in scenarios.
//!
//! Known keys are settings for the planner. Other keys are metadata for clients. Not here: limits
//! of values, which the recipe checks.

use std::{collections::BTreeMap, str::FromStr};

use quorate_client::recipes::assignment::{
    Joining, Member,
    planner::{
        Standing,
        layout::{DIMENSIONS_MAX, Group, Seat},
    },
};
use serde_json::{Map, Value};

/// The settings of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSettings {
    pub(super) region: Option<String>,
    pub(super) zone: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) capacity: Option<u32>,
    pub(super) max: Option<u32>,
    pub(super) limits: BTreeMap<String, u64>,
    pub(super) tags: Vec<String>,
    /// All other keys.
    pub(super) meta: Map<String, Value>,
}

impl FromStr for MemberSettings {
    type Err = String;

    /// Parses `zone=a,capacity=4,tags=ssd,gpu`, or a JSON object with the same keys.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut settings = Self::default();
        if text.trim_start().starts_with('{') {
            let fields: Map<String, Value> =
                serde_json::from_str(text).map_err(|error| format!("no JSON: {error}"))?;
            for (key, value) in fields {
                settings.set(&key, value)?;
            }
            return Ok(settings);
        }

        let mut fields: Vec<(&str, String)> = Vec::new();
        for piece in text.split(',').filter(|piece| !piece.is_empty()) {
            match (piece.split_once('='), fields.last_mut()) {
                (Some((key, value)), _) if !key.is_empty() => fields.push((key, value.to_owned())),
                // A comma inside of a value.
                (None, Some((_, value))) => *value = format!("{value},{piece}"),
                _ => {
                    return Err(format!(
                        "`{piece}` is no KEY=VALUE; expected such as zone=a,capacity=4"
                    ));
                }
            }
        }

        for (key, value) in fields {
            settings.set(key, value.into())?;
        }
        Ok(settings)
    }
}

impl MemberSettings {
    /// Sets one key.
    ///
    /// Errors: the value does not fit the key.
    pub(super) fn set(&mut self, key: &str, value: Value) -> Result<(), String> {
        match key {
            "region" => self.region = Some(text(key, &value)?),
            "zone" => self.zone = Some(text(key, &value)?),
            "rack" => self.rack = Some(text(key, &value)?),
            "capacity" => self.capacity = Some(number(key, &value)?),
            "max" => self.max = Some(number(key, &value)?),
            "tags" => match value {
                Value::Array(tags) => {
                    for tag in &tags {
                        self.tags.push(text(key, tag)?);
                    }
                }
                tags => self.tags.extend(text(key, &tags)?.split(',').map(str::to_owned)),
            },
            "limits" => {
                let limits =
                    value.as_object().ok_or("limits: expected an object such as {\"disk\":500}")?;
                for (dimension, limit) in limits {
                    self.limits.insert(dimension.clone(), number(key, limit)?);
                }
            }
            _ => match key.strip_prefix("limit.") {
                Some(dimension) => drop(self.limits.insert(dimension.into(), number(key, &value)?)),
                None => drop(self.meta.insert(key.into(), value)),
            },
        }
        Ok(())
    }

    /// Adds these settings to a member that is going to join.
    pub(super) fn add_to(self, mut joining: Joining) -> Joining {
        let Self { region, zone, rack, capacity, max, limits, tags, meta } = self;
        if let Some(region) = region {
            joining = joining.region(&region);
        }
        if let Some(zone) = zone {
            joining = joining.zone(&zone);
        }
        if let Some(rack) = rack {
            joining = joining.rack(&rack);
        }

        if let Some(capacity) = capacity {
            joining = joining.capacity(capacity);
        }
        if let Some(max) = max {
            joining = joining.max(max);
        }
        if !limits.is_empty() {
            joining = joining.limits(&limits);
        }

        if !tags.is_empty() {
            joining = joining.tags(tags);
        }
        if !meta.is_empty() {
            joining = joining.meta(Value::Object(meta));
        }
        joining
    }

    /// Returns a simulated member with these settings.
    pub(super) fn described(&self, id: &str, number: u16) -> Member {
        let Self { region, zone, rack, capacity, max, limits, tags, .. } = self.clone();
        let id = id.to_owned();
        Member { id, number, region, zone, rack, capacity, max, limits, tags, ..Member::default() }
    }

    /// Returns what the planner sees of a member that doesn't exist yet. New names are added to the
    /// group's.
    ///
    /// Errors: more dimensions or tags than a group can have.
    pub(super) fn seat(&self, group: &mut Group) -> Result<Seat, String> {
        let mut seat = Seat {
            standing: Some(Standing::Present),
            share: self.capacity.unwrap_or(1),
            max: self.max.unwrap_or_default(),
            capacity: [u64::MAX; DIMENSIONS_MAX],
            ..Seat::default()
        };

        for (place, zone) in seat.zones.iter_mut().zip([&self.region, &self.zone, &self.rack]) {
            if let Some(zone) = zone {
                *place = u16::try_from(index_or_insert(&mut group.zones, zone) + 1)
                    .map_err(|_| "too many zones")?;
            }
        }

        for tag in &self.tags {
            let bit = 1_u64.checked_shl(
                u32::try_from(index_or_insert(&mut group.tags, tag)).unwrap_or(u32::MAX),
            );
            seat.tags |= bit.ok_or("a group has 64 tags at most")?;
        }

        for (dimension, limit) in &self.limits {
            let place = seat.capacity.get_mut(index_or_insert(&mut group.dimensions, dimension));
            *place.ok_or_else(|| {
                format!("a group has {DIMENSIONS_MAX} dimensions at most, load included")
            })? = *limit;
        }

        Ok(seat)
    }
}

/// Returns the position of a name in a list. Appends the name if it is new.
pub(super) fn index_or_insert(list: &mut Vec<String>, name: &str) -> usize {
    let known = list.iter().position(|known| known == name);
    known.unwrap_or_else(|| {
        list.push(name.into());
        list.len() - 1
    })
}

fn text(key: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) if !text.is_empty() => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(format!("{key}: expected a name, not {value}")),
    }
}

fn number<N: TryFrom<u64>>(key: &str, value: &Value) -> Result<N, String> {
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let number = number.and_then(|number| N::try_from(number).ok());
    number.ok_or_else(|| format!("{key}: expected a whole number, not {value}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_keys_are_settings_and_others_are_shown() {
        let read: MemberSettings = "zone=a,capacity=4,tags=ssd,gpu,address=h1:9092,limit.disk=500"
            .parse()
            .expect("well-formed");
        assert_eq!((read.zone.as_deref(), read.capacity), (Some("a"), Some(4)));
        assert_eq!(read.tags, ["ssd", "gpu"]);
        assert_eq!(read.limits["disk"], 500);
        assert_eq!(Value::Object(read.meta.clone()), serde_json::json!({"address": "h1:9092"}));
        let json = r#"{"zone":"a","capacity":4,"tags":["ssd","gpu"],"address":"h1:9092","limits":{"disk":500}}"#;
        assert_eq!(json.parse(), Ok(read));
    }

    #[test]
    fn what_does_not_fit_is_named() {
        for (text, expected) in [
            ("a", "`a`"),
            ("capacity=x", "capacity"),
            ("zone=", "zone"),
            ("{", "JSON"),
            ("=1", "`=1`"),
        ] {
            let error = text.parse::<MemberSettings>().expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn assumed_members_use_the_names_of_the_group() {
        let mut group = Group { zones: vec!["a".into(), "b".into()], ..Group::default() };
        let settings: MemberSettings =
            "zone=b,rack=r9,tags=ssd,max=7".parse().expect("well-formed");
        let seat = settings.seat(&mut group).expect("it fits");
        assert_eq!((seat.zones, seat.tags, seat.max, seat.share), ([0, 2, 3], 1, 7, 1));
        assert_eq!(group.zones, ["a", "b", "r9"]);
    }
}
