//! Which part of a targeting rule decided.

use serde_json::Value;

use crate::{
    budget::Budget, context::Context, evaluate::run, metering::Rule, references::reference,
    set::FlagSet, text::step,
};

/// The part of a document that decided which variant a flag has.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// Its JSON pointer.
    pub pointer: String,
    /// What is written there: a condition that is true, or a rule that returned the variant.
    pub rule: Value,
}

impl FlagSet {
    /// The part of the targeting that decided for this context. `None`: the flag has no targeting,
    /// or none that can be evaluated.
    pub fn explain(&self, name: &str, context: &Context, unix_time: u64) -> Option<Decision> {
        let (name, flag) = self.flag(name).filter(|(_, flag)| !flag.disabled)?;
        let mut pointer = step(&self.pointer(name), "targeting");
        let mut rule = flag.targeting.as_ref()?;
        // What can be compiled has no rule that refers to itself, so the loops below end.
        let mut budget = Budget::default();
        self.compiled(flag, rule, &mut budget).ok()?;

        let mut decided = None;
        loop {
            while let Some(shared) = reference(rule) {
                pointer = step("/$evaluators", shared);
                rule = self.evaluators.get(shared)?;
            }

            let Some(branches) = rule.get("if").and_then(Value::as_array) else { break };
            let mut chosen = None;
            for (index, pair) in branches.chunks(2).enumerate() {
                let at =
                    |offset: usize| step(&step(&pointer, "if"), &(2 * index + offset).to_string());
                match pair {
                    [condition, result]
                        if self.is_true(name, condition, context, unix_time, &mut budget)? =>
                    {
                        decided = Some(Decision { pointer: at(0), rule: condition.clone() });
                        chosen = Some((at(1), result));
                        break;
                    }
                    [otherwise] => chosen = Some((at(0), otherwise)),
                    _ => {}
                }
            }
            match chosen {
                Some((at, result)) => (pointer, rule) = (at, result),
                None => break,
            }
        }

        // A literal is the result of the condition before it; a rule decides by itself.
        match decided {
            Some(decided) if !rule.is_object() => Some(decided),
            _ => Some(Decision { pointer, rule: rule.clone() }),
        }
    }

    fn is_true(
        &self,
        flag: &str,
        condition: &Value,
        context: &Context,
        unix_time: u64,
        budget: &mut Budget,
    ) -> Option<bool> {
        let hash = self.hash_version(self.flag(flag)?.1).ok()?;
        let condition = self.resolve(condition).0.ok()?;
        let rule = Rule::compile(serde_json::json!({"!!": [condition]}), hash).ok()?;
        run(&rule, flag, context, unix_time, budget, |result| result.as_bool()).ok()?.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_that_is_true_is_named() {
        let document = r#"{"flags": {"a/b": {"state": "ENABLED", "variants": {"x": 1, "y": 2, "z": 3}, "defaultVariant": "x", "targeting":
            {"if": [{"==": [{"var": "plan"}, "pro"]}, "y", {"$ref": "staff"}, "z", {"fractional": [["x"], ["y"]]}]}}},
            "$evaluators": {"staff": {"ends_with": [{"var": "targetingKey"}, "@quorate.dev"]}}}"#;
        let flags = FlagSet::parse(document.as_bytes()).expect("well-formed");
        let pointer = |context: &str| {
            flags
                .explain("a/b", &Context::from_json(context).expect("an object"), 0)
                .expect("it has targeting")
                .pointer
        };
        assert_eq!(pointer(r#"{"plan": "pro"}"#), "/flags/a~1b/targeting/if/0");
        assert_eq!(pointer(r#"{"targetingKey": "ann@quorate.dev"}"#), "/flags/a~1b/targeting/if/2");
        assert_eq!(pointer(r#"{"targetingKey": "bob"}"#), "/flags/a~1b/targeting/if/4");
    }
    #[test]
    fn flags_in_an_array_have_their_number_in_the_pointer() {
        let document = r#"{"flags": [{"key": "a"}, {"key": "b", "state": "ENABLED", "variants": {"x": 1}, "targeting":
            {"if": [{"var": "beta"}, "x"]}}]}"#;
        let flags = FlagSet::parse(document.as_bytes()).expect("well-formed");
        let decision =
            flags.explain("b", &Context::from_json(r#"{"beta": true}"#).expect("an object"), 0);
        assert_eq!(decision.expect("it has targeting").pointer, "/flags/1/targeting/if/0");
    }
}
