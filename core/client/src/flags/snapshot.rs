//! [`Snapshot`]: flags evaluated against one version of everything.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_flags::{Context, EvaluationError, Kind};
use serde_json::{Map, Value};

use super::{Confirmed, Shared, Values, fork};
use crate::types::sync::lock;

/// Where values come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// The app's own defaults.
    #[default]
    Default,
    /// The cache on disk.
    Cache,
    /// The cluster, in this run of the app. [`Snapshot::age`] returns how long ago.
    Live,
}

impl Source {
    /// Its name in the SDKs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Cache => "cache",
            Self::Live => "live",
        }
    }
}

/// The value of a flag, and why it is this one.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolution {
    /// The value; `None` if the default in the call is used.
    pub value: Option<Value>,
    /// The name of the value's variant.
    pub variant: Option<String>,
    /// The reason as OpenFeature names it: `STATIC`, `TARGETING_MATCH`, `DEFAULT`, `DISABLED` or
    /// `ERROR`.
    pub reason: &'static str,
    /// Why the default in the call is used, unless the flag says so itself.
    pub error: Option<EvaluationError>,
    /// Where the value comes from.
    pub source: Source,
    /// How old it may be: see [`Snapshot::age`].
    pub age: Option<Duration>,
    /// The metadata of the flag and of its set. The flag's own have precedence.
    pub metadata: Map<String, Value>,
}

/// All flags as they were at one moment.
#[derive(Clone)]
pub struct Snapshot {
    shared: Arc<Shared>,
    values: Arc<Values>,
    unix_time: u64,
    /// Whether problems of flags are reported. That needs a lock, so a forked process doesn't.
    reports: bool,
}

impl Snapshot {
    pub(super) fn new(shared: Arc<Shared>, values: Arc<Values>) -> Self {
        let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs());
        Self { shared, values, unix_time, reports: true }
    }

    /// Returns the same values for a process that was forked from the one that has made this
    /// snapshot. The child must neither use nor drop the original.
    pub fn copy_after_fork(&self) -> Self {
        let now = self.shared.client.inner.shared.clock.now_ms();
        let defaults = self.shared.options.defaults.as_deref().and_then(fork::parsed);
        let values = Arc::new(Values { defaults, ..self.values.copy(now) });
        Self { values, reports: false, ..self.clone() }
    }

    /// Returns the value of a boolean flag.
    pub fn bool(&self, name: &str, default: bool) -> bool {
        self.typed(name, Kind::Boolean, Value::as_bool).unwrap_or(default)
    }

    /// Returns the value of a text flag.
    pub fn string(&self, name: &str, default: &str) -> String {
        self.typed(name, Kind::String, |value| value.as_str().map(str::to_owned))
            .unwrap_or_else(|| default.into())
    }

    /// Returns the value of a flag with a whole number.
    pub fn integer(&self, name: &str, default: i64) -> i64 {
        let integer =
            |value: &Value| value.as_i64().or_else(|| value.as_f64().map(|number| number as i64));
        self.typed(name, Kind::Integer, integer).unwrap_or(default)
    }

    /// Returns the value of a flag with any number.
    pub fn float(&self, name: &str, default: f64) -> f64 {
        self.typed(name, Kind::Float, Value::as_f64).unwrap_or(default)
    }

    /// Returns the value of a flag with an object or an array.
    pub fn object(&self, name: &str, default: Value) -> Value {
        self.typed(name, Kind::Object, |value| Some(value.clone())).unwrap_or(default)
    }

    fn typed<T>(&self, name: &str, kind: Kind, convert: impl Fn(&Value) -> Option<T>) -> Option<T> {
        self.evaluate(name, kind, None, |evaluated, _| evaluated.ok()?.value.and_then(&convert))
    }

    /// The value of a flag with all that is known about it. `context` adds to that of the flags,
    /// for this evaluation.
    pub fn resolve(&self, name: &str, kind: Kind, context: Option<&Context>) -> Resolution {
        self.evaluate(name, kind, context, |evaluated, source| {
            let Values { set, defaults, .. } = &*self.values;
            let set = if source == Source::Default { defaults } else { set };
            let age = if source == Source::Default { None } else { self.age() };
            match evaluated {
                Ok(found) => Resolution {
                    value: found.value.cloned(),
                    variant: found.variant.map(str::to_owned),
                    reason: found.reason.name(),
                    error: None,
                    source: if found.value.is_some() { source } else { Source::Default },
                    age,
                    metadata: set
                        .as_ref()
                        .map(|set| set.merged_metadata(found.metadata))
                        .unwrap_or_default(),
                },
                Err(error) => Resolution {
                    value: None,
                    variant: None,
                    reason: "ERROR",
                    error: Some(error),
                    source: Source::Default,
                    age: None,
                    metadata: Map::new(),
                },
            }
        })
    }

    /// Evaluates a flag in the newest document that has it. What is wrong with the flag is reported
    /// once.
    fn evaluate<T>(
        &self,
        name: &str,
        kind: Kind,
        context: Option<&Context>,
        convert: impl FnOnce(Result<quorate_flags::Evaluation<'_>, EvaluationError>, Source) -> T,
    ) -> T {
        let Values { set, defaults, context: own, source, .. } = &*self.values;
        let merged = context.map(|more| own.with(more));
        let context = merged.as_ref().unwrap_or(own);

        let mut result = (Err(EvaluationError::FlagNotFound), Source::Default);
        for (set, source) in [(set, *source), (defaults, Source::Default)] {
            let Some(set) = set else { continue };
            let (evaluated, warning) =
                set.evaluate_with_warning(name, kind, context, self.unix_time);
            warning.into_iter().for_each(|warning| self.report(warning));
            result = (evaluated, source);
            if !matches!(result.0, Err(EvaluationError::FlagNotFound)) {
                break;
            }
        }

        match &result.0 {
            Err(EvaluationError::FlagNotFound) | Ok(_) => {}
            Err(error) => self.report(error.to_string()),
        }
        convert(result.0, result.1)
    }

    /// Returns why the cluster refuses the flags, once for each refusal. It is for programs that
    /// don't collect the logs of `tracing`, which has the same text.
    pub fn take_refusal(&self) -> Option<String> {
        self.reports.then(|| lock(&self.shared.refusal).take())?
    }

    fn report(&self, problem: String) {
        if self.reports {
            self.shared.report(problem);
        }
    }

    /// The names of all flags, in order.
    pub fn names(&self) -> Vec<String> {
        let sets = [&self.values.set, &self.values.defaults];
        let mut names: Vec<String> =
            sets.into_iter().flatten().flat_map(|set| set.names()).map(str::to_owned).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The names of flags that have another value here than in another snapshot.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        let mut names = self.names();
        names.extend(other.names());
        names.sort_unstable();
        names.dedup();
        let value = |snapshot: &Self, name: &str| {
            snapshot.evaluate(name, Kind::Any, None, |evaluated, _| {
                evaluated.ok().and_then(|found| found.value.cloned())
            })
        };
        names.retain(|name| value(self, name) != value(other, name));
        names
    }

    /// Where the values come from.
    pub fn source(&self) -> Source {
        self.values.source
    }

    /// How old the values may be: the time since the cluster last confirmed that they are current.
    /// `None` without values from the cluster, and where this device's clock went back.
    pub fn age(&self) -> Option<Duration> {
        Some(match self.values.confirmed? {
            Confirmed::Now => Duration::ZERO,
            Confirmed::At(at, age) => {
                age + Duration::from_millis(
                    self.shared.client.inner.shared.clock.now_ms().saturating_sub(at),
                )
            }
        })
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot")
            .field("source", &self.source())
            .field("age", &self.age())
            .finish_non_exhaustive()
    }
}
