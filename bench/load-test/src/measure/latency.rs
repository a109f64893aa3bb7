//! Histograms of latencies.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

const MAX_NANOS: u64 = 600_000_000_000;
/// Values are exact to 0.1%.
const SIGNIFICANT_DIGITS: u8 = 3;
/// The number of points in [`LatencySummary::curve`] after the first one.
const CURVE_HALVINGS: i32 = 14;

/// A histogram of durations.
#[derive(Debug)]
pub struct Latency(Histogram<u64>);

/// The percentiles of a histogram in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LatencySummary {
    /// The number of latencies.
    pub count: u64,
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The longest latency.
    pub max: u64,
    /// Percentiles 0, 50, 75, 87.5 and so on, with their latencies. On a logarithmic axis, their distances
    /// are equal.
    pub curve: Vec<(f64, u64)>,
}

impl Default for Latency {
    fn default() -> Self {
        Self::new()
    }
}

impl Latency {
    /// An empty histogram.
    pub fn new() -> Self {
        let histogram = Histogram::new_with_bounds(1, MAX_NANOS, SIGNIFICANT_DIGITS);
        Self(histogram.expect("the bounds are valid constants"))
    }

    /// Adds a latency. One of more than ten minutes counts as ten minutes.
    pub fn record(&mut self, latency: Duration) {
        self.0.saturating_record(u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Returns the counts of at most ten ranges from the shortest latency to the longest, each with its upper
    /// bound.
    pub fn histogram(&self) -> Vec<(u64, u64)> {
        let shortest = self.0.min().max(1) as f64;
        let longest = self.0.max() as f64;
        let ranges = self.0.len().min(10);

        let mut histogram = Vec::new();
        let mut below = 0;
        for step in 1..=ranges {
            let bound = (shortest * (longest / shortest).powf(step as f64 / ranges as f64)).round() as u64;
            let up_to_bound = self.0.count_between(0, bound);
            histogram.push((bound, up_to_bound - below));
            below = up_to_bound;
        }
        histogram
    }

    /// Returns the percentiles, which are 0 in an empty histogram.
    pub fn summary(&self) -> LatencySummary {
        if self.0.is_empty() {
            return LatencySummary::default();
        }
        let at = |quantile| self.0.value_at_quantile(quantile);
        let curve = (0..=CURVE_HALVINGS)
            .map(|halvings| 1.0 - 0.5f64.powi(halvings))
            // With fewer samples than this, a percentile is the maximum.
            .take_while(|quantile| (1.0 - quantile) * self.0.len() as f64 >= 1.0)
            .map(|quantile| (quantile * 100.0, at(quantile)))
            .collect();
        LatencySummary {
            count: self.0.len(),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            max: self.0.max(),
            curve,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_match_the_samples() {
        let mut latency = Latency::new();
        for micros in 1..=1000 {
            latency.record(Duration::from_micros(micros));
        }
        let summary = latency.summary();
        for (value, wanted) in
            [(summary.p50, 500e3), (summary.p90, 900e3), (summary.p99, 990e3), (summary.max, 1000e3)]
        {
            assert!((value as f64 / wanted - 1.0).abs() < 0.002, "{value} instead of {wanted}");
        }
        assert_eq!(summary.count, 1000);
        let counts: Vec<_> = latency.histogram().iter().map(|(_, count)| *count).collect();
        assert_eq!(counts, [1, 2, 4, 8, 16, 32, 62, 126, 250, 499]);
        assert!(summary.curve.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1));
        assert_eq!(summary.curve.len(), 10, "1 - 2^-9 is the last percentile that 1000 samples support");
    }

    #[test]
    fn empty_histogram_has_an_empty_summary() {
        assert_eq!(Latency::new().summary(), LatencySummary::default());
    }

    #[test]
    fn durations_out_of_range_are_clamped() {
        let mut latency = Latency::new();
        latency.record(Duration::ZERO);
        latency.record(Duration::from_secs(100_000));
        assert_eq!(latency.summary().count, 2);
        assert!(latency.summary().max >= MAX_NANOS);
    }
}
