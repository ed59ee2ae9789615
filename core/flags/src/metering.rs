//! [`Rule`]: a targeting rule that is compiled together with calls of the meter.
//!
//! The engine has no limits of its own. Each of its operators does work in proportion to its
//! arguments, so the meter is called where an argument can be larger than the rule's text:
//!
//! | place | what is charged |
//! |---|---|
//! | the start of an evaluation | the rule's operators and literals outside loops, and the context |
//! | the list of a loop | the loop's body for each element, and the list |
//! | an argument that is copied, as by `cat` and `merge` | its steps and bytes |
//! | a variable | the steps of its value |
//!
//! The first variables of a rule or of a loop's body are prepaid, as if each one read the whole
//! context or list. So an ordinary rule doesn't call the meter, and an ordinary loop calls it once.
//!
//! Not here: the limits (`budget.rs`).

use datalogic_rs::{
    CustomOperator, DataValue, EngineBuilder, Error, Logic, Result, bumpalo::Bump,
    operator::EvalContext,
};
use serde_json::{Map, Value};

use crate::{
    budget::{Cost, VALUE_BYTES, charge, charge_copy, charge_read, number_bytes, text_steps},
    comparisons::is_comparison,
    fractional::HashVersion,
    operators::{self, ENGINE},
};

// The operators that call the meter. Each returns its first argument.
const READ: &str = "$read";
const COPY: &str = "$copy";
const PATHS: &str = "$paths";
const LOOP: &str = "$loop";

/// Maximum number of prepaid variables in a rule or in the body of a loop.
const PREPAID_READS_MAX: u64 = 8;

/// Steps of an operator without its arguments.
const OPERATOR_STEPS: u64 = 2;

/// Steps of a call of the meter.
const METER_STEPS: u64 = 4;

/// Memory that the engine needs for each argument of an added operator, in bytes.
const ARGUMENT_BYTES: u64 = 8;

/// A rule that is ready to be evaluated.
#[derive(Debug)]
pub(crate) struct Rule {
    logic: Logic,
    /// The cost of its operators and literals outside loops.
    cost: Cost,
    prepaid_reads: u64,
}

impl Rule {
    /// Compiles a rule without references.
    ///
    /// Errors: the engine refuses it.
    pub(crate) fn compile(mut rule: Value, hash: HashVersion) -> Result<Self> {
        let mut scope = Scope::new(PREPAID_READS_MAX);
        scope.visit(&mut rule, Usage::Inspected);

        Ok(Self {
            logic: operators::compile(rule, hash)?,
            cost: scope.cost,
            prepaid_reads: scope.prepaid_reads,
        })
    }

    /// Evaluates the rule, inside [`Budget::meter`](crate::Budget::meter). `data_steps` is the size
    /// of `data`.
    ///
    /// Errors: the rule fails, or reaches a limit.
    pub(crate) fn evaluate<'a>(
        &'a self,
        data: &'a DataValue<'a>,
        data_steps: u64,
        arena: &'a Bump,
    ) -> Result<&'a DataValue<'a>> {
        charge(Cost {
            steps: self.cost.steps + data_steps * (1 + self.prepaid_reads),
            ..self.cost
        })?;

        let result = ENGINE.evaluate(&self.logic, data, arena)?;
        if matches!(result, DataValue::Array(_) | DataValue::Object(_)) {
            // The caller turns it into the name of a variant.
            charge_copy(result)?;
        }
        Ok(result)
    }
}

/// What an operator does with an argument.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    /// It reads the value, or returns it.
    Inspected,
    /// It copies the value into a text or a list.
    Copied,
    /// It looks up each path in the value.
    LookedUp,
    /// It runs its body for each element.
    Iterated,
}

/// A part of a rule that runs at most once for its data: the rule without the bodies of its loops,
/// or one such body.
struct Scope {
    cost: Cost,
    prepaid_reads: u64,
    prepaid_reads_max: u64,
}

impl Scope {
    fn new(prepaid_reads_max: u64) -> Self {
        Self { cost: Cost::default(), prepaid_reads: 0, prepaid_reads_max }
    }

    /// Adds up the cost of a part of a rule, and inserts calls of the meter. Returns whether the
    /// part is a literal.
    fn visit(&mut self, rule: &mut Value, usage: Usage) -> bool {
        let steps_before = self.cost.steps;
        let is_literal = self.visit_parts(rule);

        match usage {
            Usage::Inspected => self.meter_variable(rule),
            // Literal paths stay as they are, because the engine parses them when it compiles.
            Usage::LookedUp if is_literal => {
                let paths = self.cost.steps - steps_before;
                self.cost.lookups += paths;
                self.cost.bytes += paths * VALUE_BYTES;
            }
            Usage::LookedUp => self.wrap(rule, PATHS, &[]),
            Usage::Copied if is_literal && !rule.is_array() => {
                let text_bytes = rule.as_str().map_or(0, str::len) as u64;
                self.cost.bytes += text_bytes + rule.as_f64().map_or(VALUE_BYTES, number_bytes);
            }
            Usage::Copied => self.wrap(rule, COPY, &[]),
            // The loop wraps its list when it knows the cost of its body.
            Usage::Iterated => {}
        }
        is_literal
    }

    fn visit_parts(&mut self, rule: &mut Value) -> bool {
        self.cost.steps += rule.as_str().map_or(1, text_steps);

        match rule {
            Value::Array(items) => {
                let mut is_literal = true;
                for item in items.iter_mut() {
                    is_literal &= self.visit(item, Usage::Inspected);
                }
                if !is_literal {
                    self.cost.bytes += (1 + items.len() as u64) * VALUE_BYTES;
                }
                is_literal
            }
            Value::Object(members) => {
                for (operator, arguments) in members.iter_mut() {
                    match arguments {
                        Value::Array(list) => self.visit_operator(operator, list),
                        single => self.visit_operator(operator, std::slice::from_mut(single)),
                    }
                }
                members.is_empty()
            }
            _ => true,
        }
    }

    fn visit_operator(&mut self, operator: &str, arguments: &mut [Value]) {
        self.cost.steps += OPERATOR_STEPS;
        let argument_bytes = arguments.len() as u64 * ARGUMENT_BYTES;
        let result_bytes = VALUE_BYTES + argument_bytes;

        let (usage, bytes, lookups) = match operator {
            "all" | "some" | "none" | "map" | "filter" | "reduce" => {
                return self.visit_loop(operator, arguments);
            }
            "if" | "?:" | "and" | "or" | "!" | "!!" => (Usage::Inspected, 0, 0),
            _ if is_comparison(operator) => (Usage::Inspected, argument_bytes, 0),
            "var" if has_literal_path(arguments) => (Usage::Inspected, 0, 1),
            "var" | "val" => (Usage::Copied, result_bytes, 1),
            "+" | "-" | "*" | "/" | "%" | "max" | "min" => (Usage::Inspected, result_bytes, 0),
            "starts_with" | "ends_with" | "sem_ver" => (Usage::Inspected, result_bytes, 0),
            "fractional" => (Usage::Inspected, result_bytes, 2),
            "missing" | "missing_some" => (Usage::LookedUp, result_bytes, 0),
            _ => (Usage::Copied, result_bytes, 0),
        };
        self.cost.bytes += bytes;
        self.cost.lookups += lookups;

        let is_variable = matches!(operator, "var" | "val");
        for argument in arguments {
            // The engine recognises the literal parts of a path when it compiles.
            let usage =
                if is_variable && is_flat_literal(argument) { Usage::Inspected } else { usage };
            self.visit(argument, usage);
        }
    }

    fn visit_loop(&mut self, operator: &str, arguments: &mut [Value]) {
        // With fewer arguments, the engine fails without evaluating any. It still compiles them.
        let [list, body, others @ ..] = arguments else {
            for argument in arguments {
                self.visit(argument, Usage::Inspected);
            }
            return;
        };
        self.visit(list, Usage::Iterated);
        for other in others {
            self.visit(other, Usage::Inspected);
        }

        // The accumulator of `reduce` can be larger than the list, so its variables can't be
        // prepaid.
        let mut inner = Scope::new(if operator == "reduce" { 0 } else { PREPAID_READS_MAX });
        inner.visit(body, Usage::Inspected);
        if matches!(operator, "map" | "filter") {
            inner.cost.bytes += VALUE_BYTES;
            self.cost.bytes += VALUE_BYTES;
        }

        let Cost { steps, bytes, lookups } = inner.cost;
        self.wrap(list, LOOP, &[steps, bytes, lookups, inner.prepaid_reads]);
    }

    /// If the rule is a variable, prepays its value or has it metered.
    fn meter_variable(&mut self, rule: &mut Value) {
        let is_in_scope = match rule.get("var") {
            Some(Value::Array(arguments)) => has_literal_path(arguments),
            Some(path) => has_literal_path(std::slice::from_ref(path)),
            None if rule.get("val").is_some() => false,
            None => return,
        };

        if is_in_scope && self.prepaid_reads < self.prepaid_reads_max {
            self.prepaid_reads += 1;
            self.cost.lookups -= 1;
        } else {
            self.wrap(rule, READ, &[]);
        }
    }

    /// Passes the value of a rule through an operator of the meter.
    fn wrap(&mut self, rule: &mut Value, operator: &str, numbers: &[u64]) {
        let arguments: Vec<Value> =
            std::iter::once(rule.take()).chain(numbers.iter().map(|&n| n.into())).collect();
        self.cost.steps += METER_STEPS;
        self.cost.bytes += arguments.len() as u64 * ARGUMENT_BYTES;

        *rule = Value::Object(Map::from_iter([(operator.to_owned(), arguments.into())]));
    }
}

/// Whether these arguments of `var` name a part of the scope's own data. A computed path can lead
/// to outer scopes.
fn has_literal_path(arguments: &[Value]) -> bool {
    arguments.first().is_none_or(|path| path.is_string() || path.is_number())
}

/// Whether a value is a scalar or a list of scalars.
fn is_flat_literal(value: &Value) -> bool {
    let is_scalar = |value: &Value| !value.is_array() && !value.is_object();
    value.as_array().map_or_else(|| is_scalar(value), |items| items.iter().all(is_scalar))
}

/// Adds the operators that call the meter.
pub(crate) fn add_operators(builder: EngineBuilder) -> EngineBuilder {
    builder
        .add_operator(READ, Metered(|value, _| charge_read(value).map(drop)))
        .add_operator(COPY, Metered(|value, _| charge_copy(value).map(drop)))
        .add_operator(
            PATHS,
            Metered(|value, _| charge(Cost { lookups: charge_copy(value)?, ..Cost::default() })),
        )
        .add_operator(LOOP, Metered(charge_loop))
}

/// Charges for all rounds of a loop. `numbers` describe its body, in the order of
/// [`Scope::visit_loop`].
fn charge_loop(list: &DataValue<'_>, numbers: &[&DataValue<'_>]) -> Result<()> {
    let number = |index: usize| {
        numbers.get(index).and_then(|number| number.as_i64()).unwrap_or(0).unsigned_abs()
    };
    let rounds = match list {
        DataValue::Array(items) => items.len() as u64,
        DataValue::Object(members) => members.len() as u64,
        _ => 1,
    };
    let prepaid_steps = charge_read(list)?.saturating_mul(number(3));

    charge(Cost {
        steps: rounds.saturating_mul(number(0)).saturating_add(prepaid_steps),
        bytes: rounds.saturating_mul(number(1)),
        lookups: rounds.saturating_mul(number(2)),
    })
}

/// An operator that charges for its first argument, and returns it.
struct Metered(fn(&DataValue<'_>, &[&DataValue<'_>]) -> Result<()>);

impl CustomOperator for Metered {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        _: &mut EvalContext<'_, 'a>,
        _: &'a Bump,
    ) -> Result<&'a DataValue<'a>> {
        let (value, numbers) =
            args.split_first().ok_or_else(|| Error::invalid_arguments("expected a value"))?;
        (self.0)(value, numbers)?;
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};
    use serde_json::json;

    use super::*;
    use crate::{Budget, Context, evaluate::with_data};

    fn metered(mut rule: Value) -> Value {
        Scope::new(PREPAID_READS_MAX).visit(&mut rule, Usage::Inspected);
        rule
    }

    #[test]
    fn ordinary_rules_are_compiled_unchanged() {
        let rule = json!({"if": [
            {"and": [{"in": [{"var": "country"}, ["de", "fr"]]}, {"sem_ver": [{"var": "version"}, ">=", "4.2.0"]}]},
            {"fractional": [["on", 10], ["off", 90]]},
            {"ends_with": [{"var": ["email", ""]}, "@example.org"]}, "on",
            {"missing": ["plan"]}, "off",
        ]});
        assert_eq!(metered(rule.clone()), rule);

        let body = json!({"==": [{"var": ""}, "beta"]});
        assert_eq!(metered(json!({"some": [{"var": "groups"}, body]}))["some"][1], body);
    }

    fn rules() -> impl Strategy<Value = Value> {
        let paths = [
            "",
            "text",
            "number",
            "list",
            "list.0",
            "object",
            "absent",
            "current",
            "accumulator",
            "a",
        ];
        let literals = json!([
            null,
            true,
            false,
            0,
            1,
            -2,
            1.5,
            "",
            "a",
            "7",
            "text",
            [],
            [1],
            ["a", "number"]
        ]);
        let leaf = prop_oneof![
            proptest::sample::select(literals.as_array().expect("a list").clone()),
            proptest::sample::select(paths.to_vec()).prop_map(|path| json!({"var": path})),
        ];
        let operators = "missing missing_some if == === != > <= ! !! or and in + - * / % max min \
            cat substr merge map filter reduce all some none starts_with sem_ver fractional";

        leaf.prop_recursive(4, 32, 3, move |inner| {
            let arguments = proptest::collection::vec(inner, 1..4);
            let operator = proptest::sample::select(operators.split_whitespace().collect::<Vec<_>>());
            prop_oneof![
                1 => arguments.clone().prop_map(Value::from),
                8 => (operator, arguments).prop_map(|(operator, arguments)| json!({operator: arguments})),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 5_000,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_meter_changes_no_result(rule in rules()) {
            let attributes = r#"{"targetingKey": "ann", "text": "a", "number": 3, "list": [1, "a", [2], {"a": 4}],
                "object": {"a": 1, "b": 2}}"#;
            let context = Context::from_json(attributes).expect("an object");
            let plain = operators::compile(rule.clone(), HashVersion::V2).expect("compiles");
            let with_meter = Rule::compile(rule, HashVersion::V2).expect("compiles");

            let results = with_data("flag", &context, 0, |data, arena| {
                let both = || [ENGINE.evaluate(&plain, data, arena), with_meter.evaluate(data, 0, arena)];
                let results = Budget::default().meter(0, both).expect("within the limits");
                results.map(|result| result.ok().map(DataValue::to_json_string))
            });
            prop_assert_eq!(&results[0], &results[1]);
        }
    }
}
