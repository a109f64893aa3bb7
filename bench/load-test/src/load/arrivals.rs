//! The times at which the requests of an open loop are due.

use std::time::{Duration, Instant};

use crate::random::Random;

/// An endless series of due times.
pub(super) struct Arrivals {
    start: Instant,
    pub(super) next: Instant,
    gap: Duration,
    count: u32,
    /// For exponential gaps.
    random: Option<Random>,
}

impl Arrivals {
    pub(super) fn new(start: Instant, rate: f64, is_poisson: bool) -> Self {
        Self {
            start,
            next: start,
            gap: Duration::from_secs_f64(1.0 / rate),
            count: 0,
            random: is_poisson.then(|| Random::new(1)),
        }
    }

    /// Returns the next due time, and moves on.
    pub(super) fn take(&mut self) -> Instant {
        let due = self.next;
        match &mut self.random {
            // The inverse of the exponential distribution function.
            Some(random) => self.next += self.gap.mul_f64(-random.unit().ln()),
            // Computed from the start, so that rounding errors of the gap do not add up.
            None => {
                self.count += 1;
                self.next = self.start + self.gap * self.count;
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_arrivals_keep_the_rate() {
        let start = Instant::now();
        let mut arrivals = Arrivals::new(start, 1_000.0, false);
        let last = (0..=5_000).map(|_| arrivals.take()).last().unwrap();
        assert_eq!(last - start, Duration::from_secs(5));
    }

    #[test]
    fn poisson_arrivals_have_exponential_gaps() {
        let mut arrivals = Arrivals::new(Instant::now(), 1_000.0, true);
        let dues: Vec<_> = (0..20_000).map(|_| arrivals.take()).collect();
        let gaps: Vec<f64> = dues.windows(2).map(|pair| (pair[1] - pair[0]).as_secs_f64() * 1e3).collect();
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        assert!((mean - 1.0).abs() < 0.05, "{mean}");
        let variance = gaps.iter().map(|gap| (gap - mean).powi(2)).sum::<f64>() / gaps.len() as f64;
        assert!((variance.sqrt() - 1.0).abs() < 0.05, "the deviation is as large as the mean");
    }
}
