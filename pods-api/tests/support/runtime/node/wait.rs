//! Waits for conditions, and runs commands that must succeed.

use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// The time limit for conditions that normally become true within milliseconds. Long enough for a busy
/// machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

const POLL: Duration = Duration::from_millis(5);
/// A wait that is longer than this polls less often, because many probes start a program. Else the wait would
/// take a core from the other tests.
const SHORT_WAIT: Duration = Duration::from_secs(1);
const LONGEST_POLL: Duration = Duration::from_millis(250);

/// The root of the work tree.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Calls `probe` until it returns a value. Fails the test after `timeout`, with a message that contains
/// `what`.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, timeout: Duration, mut probe: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(answer) = probe() {
            return answer;
        }
        assert!(start.elapsed() < timeout, "waited {timeout:?} for {what}");
        thread::sleep((start.elapsed().saturating_sub(SHORT_WAIT) / 10).clamp(POLL, LONGEST_POLL));
    }
}

/// Runs a command, which must succeed. Returns its standard output.
#[track_caller]
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{stdout}{stderr}", output.status);
    stdout
}
