//! Switches off openraft's histograms, which has no feature for that.
//!
//! openraft records sizes of batches with the crate `base2histogram`, whose first histogram fills
//! 26 MB of tables. They can only be read with openraft's feature `runtime-stats`, which Quorate
//! doesn't use. This crate takes that crate's place, with the names that openraft needs to compile.
//!
//! Not here: Quorate's own histograms (`server/common/src/counters.rs`).

#![forbid(unsafe_code)]

use std::marker::PhantomData;

/// A histogram that stays empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Returns an empty histogram.
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards a value.
    #[inline]
    pub fn record(&mut self, _value: u64) {}

    /// Discards several equal values.
    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns the percentiles of no samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The number of samples, and their percentiles from the 0.1th to the 99.9th.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the percentiles")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl std::fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("not recorded")
    }
}

/// A chart that stays empty.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Returns an empty chart.
    pub fn new() -> Self {
        Self
    }

    /// Discards a histogram.
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
