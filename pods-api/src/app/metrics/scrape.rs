//! Writes metrics in the exposition format, through prometheus-client. Runs on the thread of the admin
//! listener.

use std::fmt;
use std::time::Duration;

use pods_api_process::histogram::RecordedDurations;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeLabelSet, EncodeMetric as _,
    MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// The upper bounds of the buckets for calls and exits. Each has at most two digits, as [`RecordedDurations`]
/// needs.
pub(super) const DURATION_SECONDS: [f64; 13] =
    [1e-5, 3e-5, 1e-4, 3e-4, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0];

/// Writes the metrics of one scrape. All methods fail only if the text cannot be written.
#[derive(Debug)]
pub(crate) struct Scrape<'a> {
    encoder: DescriptorEncoder<'a>,
}

impl Scrape<'_> {
    /// Writes a counter without labels. The format appends `_total` to `name`.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl EncodeCounterValue) -> fmt::Result {
        let encoder = self.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(encoder)
    }

    /// Writes a gauge without labels.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        let encoder = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value).encode(encoder)
    }

    /// Writes a gauge without labels. Without a value, writes only its description.
    pub(super) fn optional_gauge(&mut self, name: &str, help: &str, value: Option<u64>) -> fmt::Result {
        let encoder = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        match value {
            Some(value) => ConstGauge::new(value).encode(encoder),
            None => Ok(()),
        }
    }

    /// Writes a counter for each set of labels.
    pub(super) fn counters(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (impl EncodeLabelSet, u64)>,
    ) -> fmt::Result {
        let mut family = self.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, value) in samples {
            ConstCounter::new(value).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    /// Writes a gauge for each set of labels.
    pub(super) fn gauges(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (impl EncodeLabelSet, impl EncodeGaugeValue)>,
    ) -> fmt::Result {
        let mut family = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, value) in samples {
            ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    /// Writes a histogram without labels. `counts` has one element more than `bounds`, for the values above
    /// the last bound.
    pub(super) fn histogram(
        &mut self,
        name: &str,
        help: &str,
        bounds: &[f64],
        counts: &[u64],
        sum: Duration,
    ) -> fmt::Result {
        let encoder = self.encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        encode_histogram(encoder, bounds, counts, sum)
    }

    /// Writes a histogram for each value of `label` that has durations.
    pub(super) fn histograms(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        samples: impl Iterator<Item = (&'static str, RecordedDurations)>,
    ) -> fmt::Result {
        let mut family = self.encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (value, durations) in samples.filter(|(_, durations)| durations.count() > 0) {
            let labels = [(label, value)];
            let counts = durations.counts_by(&DURATION_SECONDS);
            encode_histogram(family.encode_family(&labels)?, &DURATION_SECONDS, &counts, durations.sum)?;
        }
        Ok(())
    }
}

/// Registers a function that writes metrics as a [`Collector`].
pub(crate) struct Families<F>(pub F);

impl<F> fmt::Debug for Families<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Families")
    }
}

impl<F: Fn(&mut Scrape<'_>) -> fmt::Result + Send + Sync + 'static> Collector for Families<F> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0(&mut Scrape { encoder })
    }
}

fn encode_histogram(
    mut encoder: MetricEncoder<'_>,
    bounds: &[f64],
    counts: &[u64],
    sum: Duration,
) -> fmt::Result {
    let bounds = bounds.iter().copied().chain([f64::INFINITY]);
    let buckets: Vec<_> = bounds.zip(counts.iter().copied()).collect();
    encoder.encode_histogram::<NoLabelSet>(sum.as_secs_f64(), counts.iter().sum(), &buckets, None)
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    // OpenMetrics 1.0.0 requires a bucket for +Inf, whose value equals the count.
    #[test]
    fn last_bucket_of_a_histogram_is_infinity() {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Families(|scrape: &mut Scrape<'_>| {
            scrape.histogram("x_seconds", "help", &[0.1, 1.0], &[3, 2, 1], Duration::from_secs(4))
        })));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            samples,
            [
                "x_seconds_sum 4.0",
                "x_seconds_count 6",
                "x_seconds_bucket{le=\"0.1\"} 3",
                "x_seconds_bucket{le=\"1.0\"} 5",
                "x_seconds_bucket{le=\"+Inf\"} 6",
            ]
        );
    }
}
