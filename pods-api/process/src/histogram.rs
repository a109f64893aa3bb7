//! A histogram of durations, to which threads add without waiting for each other.
//!
//! Each thread has its own buckets, 6.5 kB, which it allocates with its first duration. A reader sums those
//! of all threads. hdrhistogram only computes the quantiles: its recorders make a reader wait for their next
//! value.
//!
//! A duration is rounded up to two decimal digits. So a bound such as 3 ms is also the bound of a bucket, and
//! the counts for Prometheus are exact.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crossbeam::utils::CachePadded;
use thread_local::ThreadLocal;

/// The upper bounds of the buckets are 110 ns, 120 ns, ... 1 µs, 1.1 µs, ... 100 s. The last one also has all
/// longer durations.
const BUCKETS: usize = 9 * BUCKETS_PER_DECADE;
const BUCKETS_PER_DECADE: usize = 90;

/// The durations since the start of the server.
#[derive(Debug, Default)]
pub struct DurationHistogram(ThreadLocal<Box<CachePadded<ThreadBuckets>>>);

impl DurationHistogram {
    pub fn record(&self, duration: Duration) {
        let own = self.0.get_or_default();
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        add(&own.counts[bucket_of(nanoseconds)], 1);
        add(&own.nanoseconds, nanoseconds);
    }

    /// Returns what all threads have recorded.
    pub fn read(&self) -> RecordedDurations {
        let mut recorded = RecordedDurations::default();
        for thread in &self.0 {
            recorded.sum += Duration::from_nanos(thread.nanoseconds.load(Ordering::Relaxed));
            for (bucket, counter) in thread.counts.iter().enumerate() {
                let count = counter.load(Ordering::Relaxed);
                if count > 0 {
                    recorded.buckets.push((upper_bound(bucket), count));
                }
            }
        }
        recorded
    }
}

/// The content of a [`DurationHistogram`] at one moment.
#[derive(Debug, Default)]
pub struct RecordedDurations {
    /// The upper bound in nanoseconds and the count of each bucket in use. A bound can occur once for each
    /// thread.
    buckets: Vec<(u64, u64)>,
    pub sum: Duration,
}

impl RecordedDurations {
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }

    /// Counts each duration for the first of the ascending bounds that it does not exceed. One more count has
    /// the rest.
    pub fn counts_by(&self, bounds_seconds: &[f64]) -> Vec<u64> {
        let mut counts = vec![0; bounds_seconds.len() + 1];
        for &(nanoseconds, count) in &self.buckets {
            let seconds = nanoseconds as f64 / 1e9;
            let exceeded_bounds = bounds_seconds.partition_point(|bound| *bound < seconds);
            counts[exceeded_bounds] += count;
        }
        counts
    }

    /// Returns the duration at each quantile, with two digits. `None` if nothing was recorded.
    pub fn quantiles<const N: usize>(&self, quantiles: [f64; N]) -> Option<[Duration; N]> {
        let &(longest, _) = self.buckets.iter().max()?;
        let mut histogram = hdrhistogram::Histogram::<u64>::new_with_max(longest, 2).ok()?;
        for &(nanoseconds, count) in &self.buckets {
            histogram.saturating_record_n(nanoseconds, count);
        }
        Some(quantiles.map(|quantile| {
            // This is less than 1% below the recorded bound, and so in the same bucket.
            let nanoseconds = histogram.lowest_equivalent(histogram.value_at_quantile(quantile));
            Duration::from_nanos(upper_bound(bucket_of(nanoseconds)))
        }))
    }
}

/// One thread writes these, and any thread reads them. Relaxed, because they are independent.
#[derive(Debug)]
struct ThreadBuckets {
    counts: [AtomicU64; BUCKETS],
    nanoseconds: AtomicU64,
}

impl Default for ThreadBuckets {
    fn default() -> Self {
        Self { counts: [const { AtomicU64::new(0) }; BUCKETS], nanoseconds: AtomicU64::new(0) }
    }
}

/// Adds to a counter that no other thread writes, which needs no locked instruction.
fn add(counter: &AtomicU64, amount: u64) {
    counter.store(counter.load(Ordering::Relaxed).wrapping_add(amount), Ordering::Relaxed);
}

/// The first bucket whose upper bound a duration does not exceed, or else the last one.
fn bucket_of(nanoseconds: u64) -> usize {
    // Find the first two digits, from 10 to 99. Subtracting 1 keeps an upper bound in its own bucket.
    let mut digits = (nanoseconds.max(101) - 1) / 10;
    let mut decade = 0;
    while digits >= 100 {
        digits /= 10;
        decade += 1;
    }
    (decade * BUCKETS_PER_DECADE + digits as usize - 10).min(BUCKETS - 1)
}

/// The longest duration of a bucket, in nanoseconds.
fn upper_bound(bucket: usize) -> u64 {
    let decade = bucket / BUCKETS_PER_DECADE;
    let step = bucket % BUCKETS_PER_DECADE;
    (step as u64 + 11) * 10_u64.pow(decade as u32 + 1)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    fn recorded(durations: impl IntoIterator<Item = Duration>) -> RecordedDurations {
        let histogram = DurationHistogram::default();
        durations.into_iter().for_each(|duration| histogram.record(duration));
        histogram.read()
    }

    #[test]
    fn duration_is_rounded_up_to_two_digits() {
        let median = |duration| recorded([duration]).quantiles([0.5]).unwrap()[0];
        for bucket in 1..BUCKETS {
            assert_eq!(bucket_of(upper_bound(bucket)), bucket);
            let shortest = Duration::from_nanos(upper_bound(bucket - 1) + 1);
            assert_eq!(median(shortest), Duration::from_nanos(upper_bound(bucket)));
        }
        assert_eq!(median(Duration::from_nanos(4_123)), Duration::from_nanos(4_200));
        assert_eq!(median(Duration::ZERO), Duration::from_nanos(110));
        assert_eq!(median(Duration::MAX), Duration::from_secs(100));
    }

    #[test]
    fn quantiles_and_counts_are_exact_at_the_bounds() {
        let durations = recorded((1..=100).map(Duration::from_millis));
        assert_eq!(durations.quantiles([0.5, 0.99]), Some([50, 99].map(Duration::from_millis)));
        assert_eq!(durations.counts_by(&[0.000_3, 0.003, 0.03]), [0, 3, 27, 70]);
        assert_eq!(recorded([]).quantiles([0.5]), None);
    }

    #[test]
    fn no_duration_of_concurrent_threads_is_lost() {
        let (histogram, start) = (DurationHistogram::default(), Barrier::new(4));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    start.wait();
                    (0..50_000).for_each(|_| histogram.record(Duration::from_millis(1)));
                });
            }
        });
        let durations = histogram.read();
        assert_eq!((durations.count(), durations.sum), (200_000, Duration::from_secs(200)));
    }
}
