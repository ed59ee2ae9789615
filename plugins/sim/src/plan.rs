//! [`Plan`]: what clients do with a recipe, and which rules must hold. The author writes it in
//! `sim.toml`.
//!
//! In arguments, strings that begin with `$` are replaced: `$key` by one of `keys`, `$id` by a new
//! id, `$1..9` by a number, `$pick:a,b` by one of these (an empty one omits the field), `$args.x`
//! and `$reply.x.0.y` by a part of the arguments or the reply of an earlier call.
//! docs/recipes/simulator.md is the reference. Not here: code. Rules that a plan can't express are
//! checked by the recipe's own query `invariant`.

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{SimError, random::Random};

/// A recipe's `sim.toml`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Plan {
    /// The values for `$key`.
    #[serde(default = "default_keys")]
    pub keys: Vec<String>,
    /// Configuration of the instance.
    #[serde(default)]
    pub config: String,
    /// Maximum number of clients in a run.
    #[serde(default = "default_clients")]
    pub clients: u32,
    /// Maximum number of calls that clients begin in a run, without those that follow from others.
    #[serde(default = "default_steps")]
    pub steps: u32,
    /// Maximum number of znodes in the instance after all sessions have ended, including its root
    /// and status. By default this isn't checked.
    #[serde(default)]
    pub leaves: Option<usize>,
    /// The actions of clients.
    #[serde(rename = "action")]
    pub actions: Vec<Action>,
}

fn default_keys() -> Vec<String> {
    vec!["a".into(), "b".into()]
}

fn default_clients() -> u32 {
    5
}

fn default_steps() -> u32 {
    40
}

/// An action of clients: a call with its consequences.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Action {
    /// The name for references from other actions; by default that of the method.
    #[serde(default)]
    pub name: String,
    /// The method to call.
    pub method: String,
    /// The arguments of the method.
    #[serde(default)]
    pub args: Map<String, Value>,
    /// How often clients begin with this action, in proportion to others; 0: it only follows
    /// others.
    #[serde(default = "default_weight")]
    pub weight: u32,
    /// After a successful answer, the same client continues with one of these actions some time
    /// later.
    #[serde(default)]
    pub then: Vec<String>,
    /// After an allowed failure of an action that followed another one, the same client continues
    /// with one of these.
    #[serde(default)]
    pub otherwise: Vec<String>,
    /// Whether clients sometimes cancel the call.
    #[serde(default)]
    pub cancel: bool,
    /// Whether the call may wait forever. Then it is cancelled at the end.
    #[serde(default)]
    pub endless: bool,
    /// Allowed failures, with the recipe's names for them.
    #[serde(default)]
    pub may_fail: Vec<String>,
    /// What the caller gets by a successful answer.
    #[serde(default)]
    pub grant: Option<Grant>,
    /// What the caller loses by a successful answer.
    #[serde(default)]
    pub ends: Option<Ends>,
}

fn default_weight() -> u32 {
    1
}

/// A grant of units on one or several keys.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Grant {
    /// A key, or a list of them.
    pub keys: Value,
    /// Distinguishes several grants of one session.
    pub owner: Value,
    /// The fencing token. By default it isn't checked.
    #[serde(default)]
    pub token: Value,
    /// Number of units that are granted; by default 1.
    #[serde(default)]
    pub units: Value,
    /// Number of units that a key has; by default 1.
    #[serde(default)]
    pub limit: Value,
    /// Two values that are equal if the grant is shared. Shared grants on a key don't exclude each
    /// other.
    #[serde(default)]
    pub shared: Option<(Value, Value)>,
    /// The queues in which calls wait; by default one for each key. `false`: calls have no order.
    #[serde(default)]
    pub line: Value,
}

/// What a successful answer releases.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Ends {
    /// The owner of the grants that end.
    pub owner: Value,
}

impl Plan {
    /// Parses a `sim.toml`.
    ///
    /// Errors: what is wrong, and where.
    pub fn parse(text: &str) -> Result<Self, SimError> {
        let wrong = |why: String| SimError::Plan(why);
        let mut plan: Self = toml::from_str(text).map_err(|error| wrong(error.to_string()))?;
        for action in &mut plan.actions {
            if action.name.is_empty() {
                action.name.clone_from(&action.method);
            }
        }

        if plan.keys.is_empty() || plan.clients == 0 || plan.clients > 64 || plan.steps > 10_000 {
            return Err(wrong("keys: at least one; clients: 1 to 64; steps: 10000 at most".into()));
        }
        if plan.actions.iter().all(|action| action.weight == 0) {
            return Err(wrong("no action has a weight: nothing would begin".into()));
        }

        for action in &plan.actions {
            let names = action.then.iter().chain(&action.otherwise);
            if let Some(unknown) = names.into_iter().find(|name| plan.action(name).is_none()) {
                return Err(wrong(format!(
                    "action {}: no action is named {unknown:?}",
                    action.name
                )));
            }
        }

        Ok(plan)
    }

    pub(crate) fn action(&self, name: &str) -> Option<usize> {
        self.actions.iter().position(|action| action.name == name)
    }

    /// Returns a random action with which a client can begin, according to the weights.
    pub(crate) fn random_action(&self, random: &mut Random) -> usize {
        let total: u64 = self.actions.iter().map(|action| u64::from(action.weight)).sum();
        let mut at = random.below(total);
        for (index, action) in self.actions.iter().enumerate() {
            match at.checked_sub(action.weight.into()) {
                Some(rest) => at = rest,
                None => return index,
            }
        }
        0
    }
}

/// The values for `$args` and `$reply`.
pub(crate) struct Variables<'a> {
    pub(crate) args: &'a Value,
    pub(crate) reply: &'a Value,
}

impl Variables<'_> {
    /// Returns the replacement for a value; `Null` if there is none.
    pub(crate) fn value(&self, value: &Value) -> Value {
        match value.as_str().and_then(|text| text.strip_prefix('$')) {
            None => value.clone(),
            Some(text) => {
                let (from, rest) = match text.split_once('.') {
                    Some(("args", rest)) => (self.args, rest),
                    Some(("reply", rest)) => (self.reply, rest),
                    _ => return Value::Null,
                };
                dig(from, rest)
            }
        }
    }
}

fn dig(from: &Value, path: &str) -> Value {
    let mut at = from;
    for part in path.split('.') {
        let found = match part.parse::<usize>() {
            Ok(index) => at.get(index),
            Err(_) => at.get(part),
        };
        let Some(found) = found else { return Value::Null };
        at = found;
    }
    at.clone()
}

/// Returns the arguments for one call. `fresh` counts the new ids of a run.
pub(crate) fn fill(
    args: &Map<String, Value>,
    keys: &[String],
    variables: &Variables<'_>,
    fresh: &mut u64,
    random: &mut Random,
) -> Value {
    let filled = args.iter().filter_map(|(name, value)| {
        let value = fill_value(value, keys, variables, fresh, random);
        (!value.is_null()).then(|| (name.clone(), value))
    });
    Value::Object(filled.collect())
}

fn fill_value(
    value: &Value,
    keys: &[String],
    variables: &Variables<'_>,
    fresh: &mut u64,
    random: &mut Random,
) -> Value {
    let text = match value {
        Value::Array(list) => {
            let mut filled: Vec<Value> = Vec::new();
            for value in list {
                let value = fill_value(value, keys, variables, fresh, random);
                if !value.is_null() && !filled.contains(&value) {
                    filled.push(value);
                }
            }
            return Value::Array(filled);
        }
        Value::Object(map) => return fill(map, keys, variables, fresh, random),
        Value::String(text) => text,
        other => return other.clone(),
    };

    let Some(name) = text.strip_prefix('$') else { return value.clone() };
    if let Some(list) = name.strip_prefix("pick:") {
        let list: Vec<&str> = list.split(',').collect();
        let picked = list[random.below(list.len() as u64) as usize];
        return match picked {
            "" => Value::Null,
            picked => serde_json::from_str(picked).unwrap_or_else(|_| picked.into()),
        };
    }
    if let Some((Ok(least), Ok(most))) =
        name.split_once("..").map(|(a, b)| (a.parse::<u64>(), b.parse::<u64>()))
        && least <= most
        && most < u64::MAX
    {
        return random.between(least, most).into();
    }

    match name {
        "key" => keys[random.below(keys.len() as u64) as usize].as_str().into(),
        "id" => {
            *fresh += 1;
            format!("i{fresh}").into()
        }
        _ => variables.value(value),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_stand_for_others() {
        let args = json!({"key": "k"});
        let reply = json!({"items": [{"id": "7"}]});
        let variables = Variables { args: &args, reply: &reply };
        let template = json!({"a": "$args.key", "b": "$reply.items.0.id", "c": "$reply.none", "d": "$pick:5",
            "e": ["$key", "$key"], "f": "$2..2", "g": "$pick:", "h": "$id"});
        let Value::Object(template) = template else { unreachable!() };
        let filled = fill(&template, &["x".into()], &variables, &mut 0, &mut Random::new(1));
        assert_eq!(filled, json!({"a": "k", "b": "7", "d": 5, "e": ["x"], "f": 2, "h": "i1"}));
    }

    #[test]
    fn a_plan_says_what_is_wrong_with_it() {
        let parse = |text: &str| Plan::parse(text).expect_err("it is wrong").to_string();
        assert!(parse("[[action]]\nmethod = \"m\"\nwieght = 1").contains("wieght"));
        assert!(
            parse("[[action]]\nmethod = \"m\"\nthen = [\"x\"]")
                .contains("no action is named \"x\"")
        );
        assert!(parse("[[action]]\nmethod = \"m\"\nweight = 0").contains("nothing would begin"));
        assert!(parse("keys = []\n[[action]]\nmethod = \"m\"").contains("at least one"));
    }
}
