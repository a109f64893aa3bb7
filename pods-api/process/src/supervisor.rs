//! Ends the process if a long-lived task ends, or if anything panics.
//!
//! A server that has lost one task can keep answering with outdated data for ever. Its restart is cheaper:
//! the standby takes the agents, and the kubelet or systemd pause before each start. So there are two rules:
//!
//! - Each thread is started by [`spawn_thread`], and each endless future is wrapped in [`supervised`]. Their
//!   end is a failure.
//! - The panic hook calls [`report_panic`], so no `JoinError` can hide a panic. Only a future in [`isolated`]
//!   may panic, because its owner recovers: a client loses its connection, or a source connects again.
//!
//! The control thread waits for [`failure`]. The state is global, because the panic hook is.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::LazyLock;
use std::thread::{self, JoinHandle};

use tokio::sync::watch;

/// In a debug build, names a task that ends at once. With the suffix `:panic`, it panics.
const TEST_VARIABLE: &str = "PODS_API_TEST_END_TASK";

/// Any thread reports a failure here, and the control thread waits for it.
static STATE: LazyLock<watch::Sender<State>> = LazyLock::new(watch::Sender::default);

thread_local! {
    /// Whether this thread polls a future of [`isolated`].
    static IS_ISOLATED: Cell<bool> = const { Cell::new(false) };
}

/// What has ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TaskFailure {
    #[error("the task {0:?} has ended")]
    Ended(String),
    #[error("the thread {0:?} has panicked")]
    Panicked(String),
}

#[derive(Default)]
enum State {
    #[default]
    Running,
    Failed(TaskFailure),
    Stopping,
}

/// Starts a thread that runs until the process stops. Call this only during the start: a node can run out of
/// PIDs at any time.
pub fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let task = name.to_owned();
    #[allow(clippy::disallowed_methods, reason = "this is where threads start")]
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        if begin(&task) {
            work();
        }
        report(TaskFailure::Ended(task));
    })
}

/// Runs a future that must not complete. Never returns.
pub async fn supervised<T>(name: &str, work: impl Future<Output = T>) {
    if begin(name) {
        work.await;
    }
    report(TaskFailure::Ended(name.to_owned()));
    std::future::pending::<()>().await;
}

/// Runs a future whose panic ends only its own task.
pub async fn isolated<T>(work: impl Future<Output = T>) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_ISOLATED.set(self.0);
        }
    }
    let mut work = pin!(work);
    poll_fn(|context| {
        let _restore = Restore(IS_ISOLATED.replace(true));
        work.as_mut().poll(context)
    })
    .await
}

/// Reports that the calling thread panics.
pub fn report_panic() {
    if !IS_ISOLATED.get() {
        report(TaskFailure::Panicked(thread::current().name().unwrap_or_default().to_owned()));
    }
}

/// Says that the process stops in order, so tasks may end from now on. An earlier failure stays.
pub fn expect_ends() {
    leave_running(State::Stopping);
}

/// Waits for the first failure.
pub async fn failure() -> TaskFailure {
    let mut states = STATE.subscribe();
    loop {
        if let State::Failed(failure) = &*states.borrow_and_update() {
            return failure.clone();
        }
        states.changed().await.expect("the sender is static");
    }
}

fn report(failure: TaskFailure) {
    leave_running(State::Failed(failure));
}

fn leave_running(next: State) {
    STATE.send_if_modified(|state| {
        let is_running = matches!(state, State::Running);
        if is_running {
            *state = next;
        }
        is_running
    });
}

/// Logs a new task. Returns whether it should run.
fn begin(name: &str) -> bool {
    tracing::debug!(task = name, "supervising");
    let chosen =
        if cfg!(debug_assertions) { std::env::var(TEST_VARIABLE).unwrap_or_default() } else { String::new() };
    assert!(chosen.strip_suffix(":panic") != Some(name), "{TEST_VARIABLE} asks for this");
    chosen != name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn isolation_ends_with_each_poll_and_with_a_panic() {
        let task = tokio::spawn(isolated(async {
            tokio::task::yield_now().await;
            assert!(!IS_ISOLATED.get(), "this panic is isolated");
        }));
        tokio::task::yield_now().await;
        assert!(!IS_ISOLATED.get());
        assert!(task.await.unwrap_err().is_panic() && !IS_ISOLATED.get());
    }
}
