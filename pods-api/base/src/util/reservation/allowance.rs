//! Decides once in each period whether the threads run first, and for how much CPU time. Does no I/O.
//!
//! The threads run first in a period if the process has used less than its request in the one before. So
//! under a steady load they stay in one policy, and under any load each switches at most twice in a period.

use std::fmt;
use std::time::{Duration, Instant};

/// The time between two decisions, and the period of the reservations. With the 100 ms of a CPU limit, two
/// lists in a row would use up a request of 50m.
pub const PERIOD: Duration = Duration::from_secs(1);

/// How long a thread can run on after the limit. Its timer fires at a tick of the kernel, which can take
/// 10 ms.
const OVERSHOOT: Duration = Duration::from_millis(15);

/// The most that the threads reserve of each CPU in a period. By default, the kernel grants 85 to 95%.
const MAX_RUNTIME: Duration = Duration::from_millis(800);

/// The time between two attempts of a thread that the kernel has refused.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Thousandths of a CPU.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Millicores(pub u32);

impl Millicores {
    /// Returns the CPU time that this share has in `elapsed`.
    fn of(self, elapsed: Duration) -> Duration {
        elapsed.saturating_mul(self.0) / 1000
    }
}

impl fmt::Display for Millicores {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}m", self.0)
    }
}

/// What a decision rests on.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub at: Instant,
    /// The CPU time of all threads of the process since its start.
    pub used: Duration,
    pub request: Millicores,
    /// The number of threads that want to run first.
    pub threads: u32,
    /// The number of CPUs on which they may run.
    pub cpus: u32,
}

impl Reading {
    /// Returns as much of the request as the reservations can cover on this machine.
    pub fn covered_request(&self) -> Millicores {
        let runtime = MAX_RUNTIME * self.cpus.min(self.threads) / self.threads.max(1);
        let covered = (runtime / 2).saturating_sub(OVERSHOOT);
        self.request.min(Millicores((1000 * covered.as_millis() / PERIOD.as_millis()) as u32))
    }
}

/// How the threads run in the next period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Like those of other pods, because there is no request.
    Off,
    /// Like those of other pods, because the process has used its request in the last period.
    UsedUp,
    /// Before those of other pods.
    First(Grant),
}

/// The terms on which the threads run first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The CPU time of the process at which the threads leave the policy.
    pub(super) limit: Duration,
    /// What each thread reserves in a period.
    pub(super) runtime: Duration,
    /// Whether the threads that the kernel has refused try again.
    pub(super) is_retry_due: bool,
}

/// Compares the CPU time of the process with its request.
#[derive(Debug)]
pub struct Allowance {
    period_start: Instant,
    used_before_period: Duration,
    next_retry: Instant,
    used_up_for: Duration,
}

impl Allowance {
    /// Begins the first period. `used` is the CPU time of the process so far.
    pub fn new(now: Instant, used: Duration) -> Self {
        Self { period_start: now, used_before_period: used, next_retry: now, used_up_for: Duration::ZERO }
    }

    /// Ends a period, and begins the next. At least [`PERIOD`] must have passed.
    pub fn decide(&mut self, reading: Reading) -> Decision {
        let elapsed = reading.at.saturating_duration_since(self.period_start);
        let used = reading.used.saturating_sub(self.used_before_period);
        self.period_start = reading.at;
        self.used_before_period = reading.used;

        let request = reading.covered_request();
        if request == Millicores(0) {
            return Decision::Off;
        }
        if used >= request.of(elapsed) {
            self.used_up_for += elapsed;
            return Decision::UsedUp;
        }

        let is_retry_due = reading.at >= self.next_retry;
        if is_retry_due {
            self.next_retry = reading.at + RETRY_INTERVAL;
        }
        let allowed = request.of(PERIOD);
        // One thread can use all of it, and a period of the kernel overlaps two of ours.
        let runtime = 2 * (allowed + OVERSHOOT);
        Decision::First(Grant { limit: reading.used + allowed, runtime, is_retry_due })
    }

    /// The length of all periods in which the process has used its request.
    pub fn used_up_for(&self) -> Duration {
        self.used_up_for
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server with five threads on two CPUs, whose clocks advance as the test says.
    struct Simulation {
        allowance: Allowance,
        now: Reading,
    }

    impl Simulation {
        fn with_request(millicores: u32) -> Self {
            let request = Millicores(millicores);
            let now = Reading { at: Instant::now(), used: millis(7_000), request, threads: 5, cpus: 2 };
            Self { allowance: Allowance::new(now.at, now.used), now }
        }

        /// Lets a period pass in which the process uses this many milliseconds.
        fn pass(&mut self, used: u64) -> Decision {
            self.now.at += PERIOD;
            self.now.used += millis(used);
            self.allowance.decide(self.now)
        }

        fn grant_after(&mut self, used: u64) -> Grant {
            match self.pass(used) {
                Decision::First(grant) => grant,
                other => panic!("{other:?}"),
            }
        }
    }

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn long_rest_saves_up_nothing() {
        let mut server = Simulation::with_request(50);
        for _ in 0..100 {
            assert_eq!(server.grant_after(1).limit, server.now.used + millis(50));
        }
        server.now.at += 100 * PERIOD;
        assert_eq!(server.grant_after(1).limit, server.now.used + millis(50));
        assert_eq!(server.allowance.used_up_for(), Duration::ZERO);
    }

    #[test]
    fn steady_load_causes_no_switch() {
        for (used, is_used_up) in [(0, false), (49, false), (50, true), (51, true), (2_000, true)] {
            let mut server = Simulation::with_request(50);
            assert!((0..60).all(|_| (server.pass(used) == Decision::UsedUp) == is_used_up), "{used} ms");
            assert_eq!(server.allowance.used_up_for(), if is_used_up { 60 * PERIOD } else { Duration::ZERO });
        }
    }

    #[test]
    fn threads_return_one_period_after_a_flood() {
        let mut server = Simulation::with_request(50);
        for _ in 0..600 {
            server.pass(2_000);
        }
        assert_eq!(server.grant_after(1).limit, server.now.used + millis(50));
    }

    #[test]
    fn late_decision_counts_the_time_that_has_passed() {
        let mut server = Simulation::with_request(50);
        server.now.at += 2 * PERIOD;
        server.grant_after(149);
        server.now.at += 2 * PERIOD;
        assert_eq!(server.pass(150), Decision::UsedUp);
        assert_eq!(server.allowance.used_up_for(), 3 * PERIOD);
    }

    #[test]
    fn resize_counts_in_the_next_period_and_zero_means_off() {
        let mut server = Simulation::with_request(50);
        assert_eq!(server.pass(70), Decision::UsedUp);
        server.now.request = Millicores(100);
        assert_eq!(server.grant_after(70).limit, server.now.used + millis(100));
        server.now.request = Millicores(0);
        assert_eq!(server.pass(70), Decision::Off);
        assert_eq!(server.allowance.used_up_for(), PERIOD);
    }

    #[test]
    fn reservations_outlast_the_limit_and_fit_into_the_machine() {
        for request in [1, 50, 250, 4_000, u32::MAX] {
            for (threads, cpus) in [(4, 1), (5, 2), (5, 4), (5, 192), (19, 8)] {
                let mut server = Simulation::with_request(request);
                server.now = Reading { threads, cpus, ..server.now };
                let grant = server.grant_after(0);
                let allowed = grant.limit - server.now.used;
                let case = format!("{request}m, {threads} threads, {cpus} CPUs: {grant:?}");
                assert!(
                    allowed <= millis(request.into()) && allowed >= millis(request.min(50).into()),
                    "{case}"
                );
                assert!(grant.runtime >= 2 * (allowed + OVERSHOOT), "{case}");
                assert!(
                    grant.runtime <= MAX_RUNTIME && grant.runtime * threads <= MAX_RUNTIME * cpus,
                    "{case}"
                );
            }
        }
    }

    #[test]
    fn too_many_threads_reserve_nothing() {
        let mut server = Simulation::with_request(50);
        server.now.threads = 64;
        assert_eq!(server.pass(0), Decision::Off);
    }

    #[test]
    fn refused_threads_try_again_every_ten_seconds() {
        let mut server = Simulation::with_request(50);
        let retries: Vec<_> = (0..30).filter(|_| server.grant_after(1).is_retry_due).collect();
        assert_eq!(retries, [0, 10, 20]);
    }
}
