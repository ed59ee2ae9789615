//! The value of a flag for a context.

use std::{borrow::Cow, cell::RefCell, fmt, str::FromStr};

use datalogic_rs::{DataValue, bumpalo::Bump, datavalue::OwnedDataValue};
use serde_json::{Map, Value};

use crate::{
    budget::{Budget, Limit, text_steps},
    context::Context,
    fractional,
    metering::Rule,
    set::{Flag, FlagSet},
    text::shortened,
};

/// A thread keeps at most this much memory for its next evaluation, in bytes.
const ARENA_KEPT_MAX_BYTES: usize = 1024 * 1024;

thread_local! {
    /// The memory of evaluations, reused by the next one.
    static ARENA: RefCell<Bump> = RefCell::default();
}

/// The type of value that an app expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// A text.
    String,
    /// A number without decimals.
    Integer,
    /// Any number.
    Float,
    /// An object or an array.
    Object,
    /// Any of these.
    Any,
}

impl Kind {
    /// Whether a value has this type.
    pub fn accepts(self, value: &Value) -> bool {
        match self {
            Self::Boolean => value.is_boolean(),
            Self::String => value.is_string(),
            Self::Integer => {
                value.as_i64().is_some()
                    || value.as_f64().is_some_and(|number| number.fract() == 0.0)
            }
            Self::Float => value.is_number(),
            Self::Object => value.is_object() || value.is_array(),
            Self::Any => true,
        }
    }

    /// Its name, as in [`Kind::from_str`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Float => "float",
            Self::Object => "object",
            Self::Any => "any",
        }
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let all =
            [Self::Boolean, Self::String, Self::Integer, Self::Float, Self::Object, Self::Any];
        all.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            format!(
                "{name:?} is not a type of flags; expected boolean, string, integer, float, \
                object or any"
            )
        })
    }
}

/// Why a flag has its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It has no targeting.
    Static,
    /// Its targeting chose the variant.
    TargetingMatch,
    /// Its targeting chose none, so that the default variant counts, or the app's own default if
    /// there is none.
    Default,
    /// It is disabled: the app's own default counts.
    Disabled,
}

impl Reason {
    /// Its name in OpenFeature.
    pub fn name(self) -> &'static str {
        match self {
            Self::Static => "STATIC",
            Self::TargetingMatch => "TARGETING_MATCH",
            Self::Default => "DEFAULT",
            Self::Disabled => "DISABLED",
        }
    }
}

/// The result for a flag.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Evaluation<'a> {
    /// The value. `None`: the app's own default.
    pub value: Option<&'a Value>,
    /// The name of the value's variant.
    pub variant: Option<&'a str>,
    /// Why it is this one.
    pub reason: Reason,
    /// The flag's own metadata; see [`FlagSet::merged_metadata`].
    pub metadata: &'a Map<String, Value>,
}

/// Why the app's own default counts although the flag isn't disabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvaluationError {
    /// The document has no such flag.
    FlagNotFound,
    /// The flag is defined wrongly.
    Invalid(String),
    /// The value has another type than the app expects.
    TypeMismatch(String),
    /// The rule failed for this context, or reached a limit.
    Failed(String),
}

impl EvaluationError {
    /// Its code in OpenFeature.
    pub fn code(&self) -> &'static str {
        match self {
            Self::FlagNotFound => "FLAG_NOT_FOUND",
            Self::Invalid(_) => "PARSE_ERROR",
            Self::TypeMismatch(_) => "TYPE_MISMATCH",
            Self::Failed(_) => "GENERAL",
        }
    }
}

impl fmt::Display for EvaluationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FlagNotFound => f.write_str("there is no such flag"),
            Self::Invalid(message) | Self::TypeMismatch(message) | Self::Failed(message) => {
                f.write_str(message)
            }
        }
    }
}

impl std::error::Error for EvaluationError {}

impl FlagSet {
    /// The value of a flag for a context. `unix_time` is in seconds, for rules that use
    /// `$flagd.timestamp`.
    ///
    /// Errors: the app's own default counts, for the reason in the error.
    pub fn evaluate(
        &self,
        name: &str,
        kind: Kind,
        context: &Context,
        unix_time: u64,
    ) -> Result<Evaluation<'_>, EvaluationError> {
        self.evaluate_within(name, kind, context, unix_time, &mut Budget::default())
    }

    /// As [`FlagSet::evaluate`], and also returns a message if `fractional` couldn't place the
    /// subject because of the type of its key. That is no error: the rule continues with null.
    pub fn evaluate_with_warning(
        &self,
        name: &str,
        kind: Kind,
        context: &Context,
        unix_time: u64,
    ) -> (Result<Evaluation<'_>, EvaluationError>, Option<String>) {
        // An earlier evaluation on this thread may have left one.
        fractional::take_warning();

        let result = self.evaluate(name, kind, context, unix_time);
        let warning = fractional::take_warning()
            .map(|why| format!("the rollout of the flag {name:?} leaves a subject out: {why}"));
        (result, warning)
    }

    /// As [`FlagSet::evaluate`], for one of several flags that share a budget.
    ///
    /// Errors: also `Failed` if the flag has targeting and the budget is used up.
    pub fn evaluate_within(
        &self,
        name: &str,
        kind: Kind,
        context: &Context,
        unix_time: u64,
        budget: &mut Budget,
    ) -> Result<Evaluation<'_>, EvaluationError> {
        let (name, flag) = self.flag(name).ok_or(EvaluationError::FlagNotFound)?;
        if let Some(message) = &flag.broken {
            return Err(EvaluationError::Invalid(format!(
                "the flag {name:?} is invalid: {message}"
            )));
        }

        let result = |variant, value, reason| Evaluation {
            value,
            variant,
            reason,
            metadata: &flag.metadata,
        };
        if flag.disabled {
            return Ok(result(None, None, Reason::Disabled));
        }

        let target = match &flag.targeting {
            Some(rule) => self.target(name, flag, rule, context, unix_time, budget)?,
            None => None,
        };
        let (chosen, reason) = match (target, &flag.default_variant) {
            (Some(target), _) => (Some(target), Reason::TargetingMatch),
            (None, Some(default)) => {
                let chosen = flag.variants.get_key_value(default).ok_or_else(|| {
                    EvaluationError::Invalid(format!(
                        "the flag {name:?} has no variant {default:?}, which is its default"
                    ))
                })?;
                (
                    Some(chosen),
                    if flag.targeting.is_some() { Reason::Default } else { Reason::Static },
                )
            }
            (None, None) => (None, Reason::Default),
        };

        let Some((variant, value)) = chosen else { return Ok(result(None, None, reason)) };
        if !kind.accepts(value) {
            let message = format!(
                "the flag {name:?} has the value {value}, which is not of the type {}",
                kind.name()
            );
            return Err(EvaluationError::TypeMismatch(message));
        }
        Ok(result(Some(variant), Some(value), reason))
    }

    /// The variant that the targeting chooses, with its name.
    fn target<'a>(
        &self,
        name: &str,
        flag: &'a Flag,
        rule: &Value,
        context: &Context,
        unix_time: u64,
        budget: &mut Budget,
    ) -> Result<Option<(&'a String, &'a Value)>, EvaluationError> {
        let failed = |why: &dyn fmt::Display| {
            EvaluationError::Failed(format!("the targeting of the flag {name:?} failed: {why}"))
        };
        budget.check().map_err(|limit| failed(&limit))?;
        let rule = self.compiled(flag, rule, budget).map_err(EvaluationError::Invalid)?;

        let find_variant = |chosen: &DataValue<'_>| {
            let variant = match chosen {
                DataValue::Null => return Ok(None),
                DataValue::String(variant) => Cow::Borrowed(*variant),
                other => Cow::Owned(other.to_json_string()),
            };
            flag.variants.get_key_value(variant.as_ref()).map(Some).ok_or_else(|| {
                let variant = shortened(&variant);
                let message = format!(
                    "the flag {name:?} has no variant {variant:?}, which its targeting returned"
                );
                EvaluationError::Failed(message)
            })
        };
        let found = run(&rule, name, context, unix_time, budget, find_variant);
        found.map_err(|limit| failed(&limit))?.map_err(|error| failed(&error))?
    }
}

/// Evaluates a rule within the limits, and converts its result.
///
/// Errors: the limit that it reached; the inner error is the rule's own.
pub(crate) fn run<T>(
    rule: &Rule,
    flag: &str,
    context: &Context,
    unix_time: u64,
    budget: &mut Budget,
    convert: impl FnOnce(&DataValue<'_>) -> T,
) -> Result<datalogic_rs::Result<T>, Limit> {
    let data_steps = context.steps() + text_steps(flag);
    budget.meter(context.lookup_steps(), || {
        with_data(flag, context, unix_time, |data, arena| {
            rule.evaluate(data, data_steps, arena).map(convert)
        })
    })
}

/// Calls a function with what rules can refer to: the context, and what flagd adds to it.
pub(crate) fn with_data<T>(
    flag: &str,
    context: &Context,
    unix_time: u64,
    evaluate: impl FnOnce(&DataValue<'_>, &Bump) -> T,
) -> T {
    ARENA.with_borrow_mut(|memory| {
        memory.reset();
        let arena = &*memory;
        let time = i64::try_from(unix_time).unwrap_or(i64::MAX);
        let added = arena.alloc([
            ("flagKey", DataValue::String(flag)),
            ("timestamp", DataValue::from_i64(time)),
        ]);
        let fields = arena.alloc_slice_fill_with(context.fields.len() + 1, |index| {
            match index.checked_sub(1) {
                None => ("$flagd", DataValue::Object(added)),
                Some(index) => match &context.fields[index] {
                    (name, OwnedDataValue::String(text)) => {
                        (name.as_str(), DataValue::String(text))
                    }
                    (name, value) => (name.as_str(), value.to_arena(arena)),
                },
            }
        });
        let result = evaluate(&DataValue::Object(fields), arena);

        if memory.allocated_bytes() > ARENA_KEPT_MAX_BYTES {
            *memory = Bump::new();
        }
        result
    })
}
