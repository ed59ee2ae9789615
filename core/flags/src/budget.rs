//! The limits of an evaluation, and the meter that enforces them while a rule runs.
//!
//! A *step* is one operator, one value that an operator gets, or 16 bytes of text. *Bytes* are
//! those of the texts and lists that a rule builds. Both are counted from the rule and the context
//! alone, so that a flag has the same result on every machine. They are charged before the work is
//! done.
//!
//! Not here: where in a rule the meter is called (`metering.rs`), and the size of the rule itself
//! (`references.rs`).

use std::{cell::Cell, fmt};

use datalogic_rs::{DataValue, Error};

/// Maximum number of steps of one evaluation. A step takes some nanoseconds.
pub const EVALUATION_MAX_STEPS: u64 = 10_000_000;

/// Maximum size of the texts and lists that one evaluation builds, in bytes.
pub const EVALUATION_MAX_BYTES: u64 = 32 * 1024 * 1024;

/// Maximum number of steps of all evaluations that share a [`Budget`].
pub const ANSWER_MAX_STEPS: u64 = 5 * EVALUATION_MAX_STEPS;

/// Bytes of text that count as one step.
pub(crate) const TEXT_BYTES_PER_STEP: u64 = 16;

/// Memory of one value in a list, in bytes.
pub(crate) const VALUE_BYTES: u64 = 24;

/// Greatest length of a number as text, in bytes: 1e-300 is written with all its zeros.
const NUMBER_MAX_BYTES: u64 = 330;

/// How deep a value may be nested. The engine compares and prints values by recursion.
const VALUE_MAX_DEPTH: usize = 256;

/// The steps that are left for several evaluations, such as those of all flags for one request.
#[derive(Clone, Debug)]
pub struct Budget {
    steps_left: u64,
}

impl Default for Budget {
    /// Returns a budget of [`ANSWER_MAX_STEPS`].
    fn default() -> Self {
        Self { steps_left: ANSWER_MAX_STEPS }
    }
}

impl Budget {
    /// Fails if nothing is left.
    pub(crate) fn check(&self) -> Result<(), Limit> {
        if self.steps_left == 0 { Err(Limit::AnswerSteps) } else { Ok(()) }
    }

    /// Subtracts work that was done outside an evaluation.
    pub(crate) fn spend(&mut self, steps: u64) {
        self.steps_left = self.steps_left.saturating_sub(steps);
    }

    /// Runs one evaluation with the meter on. `lookup_steps` is the cost of looking up one
    /// attribute.
    ///
    /// Errors: the limit that it reached.
    pub(crate) fn meter<T>(
        &mut self,
        lookup_steps: u64,
        evaluate: impl FnOnce() -> T,
    ) -> Result<T, Limit> {
        let allowed = self.steps_left.min(EVALUATION_MAX_STEPS);
        METER.set(Meter {
            steps_left: allowed,
            bytes_left: EVALUATION_MAX_BYTES,
            lookup_steps,
            reached: None,
        });

        let result = evaluate();

        let meter = METER.get();
        self.spend(allowed - meter.steps_left);
        match meter.reached {
            None => Ok(result),
            Some(Limit::Steps) if allowed < EVALUATION_MAX_STEPS => Err(Limit::AnswerSteps),
            Some(limit) => Err(limit),
        }
    }
}

/// A limit that has stopped an evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    Steps,
    Bytes,
    Depth,
    AnswerSteps,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let next = "simplify the rule, or pass a smaller context";
        match self {
            Self::Steps => {
                write!(f, "it takes too many steps, limit {EVALUATION_MAX_STEPS}; {next}")
            }
            Self::Bytes => {
                write!(f, "it builds too much data, limit {EVALUATION_MAX_BYTES} bytes; {next}")
            }
            Self::Depth => {
                write!(f, "a value is nested too deep, limit {VALUE_MAX_DEPTH} levels; {next}")
            }
            Self::AnswerSteps => write!(
                f,
                "the flags of this request take too many steps, limit {ANSWER_MAX_STEPS}; ask for \
                 this flag alone"
            ),
        }
    }
}

/// Work that a part of a rule does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    pub(crate) steps: u64,
    pub(crate) bytes: u64,
    /// Number of attributes that are looked up. Their steps depend on the context.
    pub(crate) lookups: u64,
}

/// What is left for the evaluation that runs on this thread.
#[derive(Clone, Copy)]
struct Meter {
    steps_left: u64,
    bytes_left: u64,
    lookup_steps: u64,
    reached: Option<Limit>,
}

thread_local! {
    /// The engine passes no state to operators, so the meter belongs to the thread.
    static METER: Cell<Meter> = const {
        Cell::new(Meter { steps_left: 0, bytes_left: 0, lookup_steps: 0, reached: None })
    };
}

/// Records the limit, and returns an error that ends the evaluation. [`Budget::meter`] replaces it.
fn stop(limit: Limit) -> Error {
    METER.set(Meter { reached: Some(limit), ..METER.get() });
    Error::custom_message(limit.to_string())
}

/// Charges work to the evaluation that runs on this thread.
///
/// Errors: a limit is reached.
pub(crate) fn charge(cost: Cost) -> Result<(), Error> {
    let meter = METER.get();
    let steps = cost.steps.saturating_add(cost.lookups.saturating_mul(meter.lookup_steps));
    let steps_left = meter.steps_left.checked_sub(steps).ok_or_else(|| stop(Limit::Steps))?;
    let bytes_left = meter.bytes_left.checked_sub(cost.bytes).ok_or_else(|| stop(Limit::Bytes))?;

    METER.set(Meter { steps_left, bytes_left, ..meter });
    Ok(())
}

/// Charges for reading all of a value once, and returns the steps. A list can contain another one
/// many times without using memory, so this stops counting at the limit.
///
/// Errors: a limit is reached.
pub(crate) fn charge_read(value: &DataValue<'_>) -> Result<u64, Error> {
    let meter = METER.get();
    let mut steps_left = meter.steps_left;
    let counted = count_steps(value, 0, &mut steps_left);

    METER.set(Meter { steps_left, ..meter });
    counted.map_err(stop)?;
    Ok(meter.steps_left - steps_left)
}

/// Charges for copying a value into a list or a text, and returns the steps.
///
/// Errors: a limit is reached.
pub(crate) fn charge_copy(value: &DataValue<'_>) -> Result<u64, Error> {
    let steps = charge_read(value)?;
    let bytes = match value {
        DataValue::String(text) => VALUE_BYTES + text.len() as u64,
        other => copied_bytes(other),
    };

    charge(Cost { bytes, ..Cost::default() })?;
    Ok(steps)
}

/// Returns the steps for reading a text.
pub(crate) fn text_steps(text: &str) -> u64 {
    1 + text.len() as u64 / TEXT_BYTES_PER_STEP
}

/// Returns the greatest size of a copy of a number, in a list or as text, in bytes.
pub(crate) fn number_bytes(number: f64) -> u64 {
    let is_short = number == 0.0 || (1e-5..1e20).contains(&number.abs());
    if is_short { VALUE_BYTES } else { NUMBER_MAX_BYTES }
}

fn count_steps(value: &DataValue<'_>, depth: usize, steps_left: &mut u64) -> Result<(), Limit> {
    if depth > VALUE_MAX_DEPTH {
        return Err(Limit::Depth);
    }
    let steps = value.as_str().map_or(1, text_steps);
    *steps_left = steps_left.checked_sub(steps).ok_or(Limit::Steps)?;

    match value {
        DataValue::Array(items) => {
            items.iter().try_for_each(|item| count_steps(item, depth + 1, steps_left))
        }
        DataValue::Object(members) => members.iter().try_for_each(|(name, member)| {
            count_steps(&DataValue::String(name), depth, steps_left)?;
            count_steps(member, depth + 1, steps_left)
        }),
        _ => Ok(()),
    }
}

/// Returns the greatest size of a copy of a value, in a list or as JSON, in bytes.
fn copied_bytes(value: &DataValue<'_>) -> u64 {
    let quoted = |text: &str| {
        // An escape such as \u0001 has five more bytes than its character.
        let escapes = text.bytes().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count();
        VALUE_BYTES + (text.len() + 5 * escapes) as u64
    };

    match value {
        DataValue::String(text) => quoted(text),
        DataValue::Number(number) => number_bytes(number.as_f64()),
        DataValue::Array(items) => VALUE_BYTES + items.iter().map(copied_bytes).sum::<u64>(),
        DataValue::Object(members) => {
            VALUE_BYTES
                + members
                    .iter()
                    .map(|(name, member)| quoted(name) + copied_bytes(member))
                    .sum::<u64>()
        }
        _ => VALUE_BYTES,
    }
}
