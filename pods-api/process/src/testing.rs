//! Helpers for the tests of all crates.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The time limit for each step of a test. Long enough for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Measures the CPU time of a call. Unlike the elapsed time, it hardly depends on the load of the machine.
pub fn cpu_time<T>(call: impl FnOnce() -> T) -> Duration {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("this clock begins at 0");
    let start = now();
    std::hint::black_box(call());
    now() - start
}

/// Waits until `condition` returns true. Fails the test after [`TIMEOUT`], with a message that contains
/// `what`.
#[track_caller]
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}
