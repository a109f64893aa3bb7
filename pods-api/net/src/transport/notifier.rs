//! Notifies a worker from other threads. This costs a system call only if the worker sleeps.
//!
//! Any thread can notify. Several notifications become one if the worker has not handled the first. So a
//! notification carries no data. The worker looks for new data in logs, queues and states.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
#[cfg(not(feature = "loom"))]
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Wake;

#[cfg(feature = "loom")]
use loom::sync::atomic::{AtomicU8, Ordering};
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::Errno;

const AWAKE: u8 = 0;
const SLEEPING: u8 = 1;
const NOTIFIED: u8 = 2;

/// Notifies one worker.
#[derive(Debug)]
pub(super) struct WorkerNotifier {
    state: SleepState,
    event: OwnedFd,
}

/// Whether the worker sleeps or is notified. Every change is a read-modify-write of this one value. So if a
/// notification and the worker's attempt to sleep coincide, the later one sees the earlier one.
#[derive(Debug)]
struct SleepState(AtomicU8);

impl WorkerNotifier {
    pub(super) fn new() -> Result<Self, Errno> {
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self { state: SleepState(AtomicU8::new(AWAKE)), event })
    }

    /// Notifies the worker. It then sees everything that this thread has written before.
    pub(super) fn notify(&self) {
        let was_sleeping = self.state.notify();
        if was_sleeping {
            // Nothing reads the count of the eventfd, because the drivers wait for changes of it. The count
            // would overflow only after many years.
            let written = rustix::io::write(&self.event, &1_u64.to_ne_bytes());
            debug_assert_eq!(written, Ok(8));
        }
    }

    /// Returns whether the worker was notified since the last call. Only the worker calls this, after it has
    /// slept.
    pub(super) fn take_notification(&self) -> bool {
        self.state.take_notification()
    }

    /// Returns whether the worker may sleep. If not, it was notified. Only the worker calls this.
    pub(super) fn try_sleep(&self) -> bool {
        self.state.try_sleep()
    }
}

impl AsFd for WorkerNotifier {
    /// The eventfd whose count changes when the worker is notified while it sleeps.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }
}

impl Wake for WorkerNotifier {
    fn wake(self: Arc<Self>) {
        self.notify();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.notify();
    }
}

impl SleepState {
    /// Returns whether the worker sleeps and the caller must interrupt it.
    fn notify(&self) -> bool {
        // Release pairs with the acquire in `take_notification`. A swap even if the worker is notified
        // already, because otherwise the acquire would pair with an earlier write.
        self.0.swap(NOTIFIED, Ordering::Release) == SLEEPING
    }

    fn take_notification(&self) -> bool {
        // Relaxed, because `try_sleep` or the next call notices a notification that this load misses.
        if self.0.load(Ordering::Relaxed) == AWAKE {
            return false;
        }
        // Acquire pairs with the release in `notify`.
        self.0.swap(AWAKE, Ordering::Acquire) == NOTIFIED
    }

    fn try_sleep(&self) -> bool {
        // Relaxed, because the worker reads no other data after this. After a failure, `take_notification`
        // acquires.
        self.0.compare_exchange(AWAKE, SLEEPING, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

#[cfg(test)]
#[cfg(not(feature = "loom"))]
mod tests {
    use super::*;

    #[test]
    fn notification_before_sleep_prevents_it_without_a_system_call() {
        let notifier = WorkerNotifier::new().unwrap();
        notifier.notify();
        notifier.notify();
        assert!(!notifier.try_sleep());
        assert!(notifier.take_notification());
        assert!(!notifier.take_notification());
        assert!(notifier.try_sleep());
        assert_eq!(
            rustix::io::read(&notifier, &mut [0; 8]),
            Err(Errno::AGAIN),
            "the descriptor was written to"
        );
    }

    #[test]
    fn only_the_first_notification_in_a_sleep_writes() {
        let notifier = WorkerNotifier::new().unwrap();
        assert!(notifier.try_sleep());
        notifier.notify();
        notifier.notify();
        let mut count = [0; 8];
        assert_eq!(rustix::io::read(&notifier, &mut count), Ok(8));
        assert_eq!(u64::from_ne_bytes(count), 1);
        assert!(notifier.take_notification());
    }

    #[test]
    fn sleep_can_end_without_a_notification() {
        let notifier = WorkerNotifier::new().unwrap();
        assert!(notifier.try_sleep());
        assert!(!notifier.take_notification());
        assert!(notifier.try_sleep());
    }
}

#[cfg(test)]
#[cfg(feature = "loom")]
mod loom_models {
    use loom::sync::Notify;
    use loom::sync::atomic::AtomicU32;
    use loom::thread;

    use super::*;

    /// Each thread stores a value and notifies the worker, which sleeps only when it may. The values are
    /// relaxed, so only the notification makes them visible. If a notification is lost or a value is not
    /// visible, the worker sleeps forever in some interleaving, and loom reports a deadlock.
    fn notifications_make_values_visible(threads: usize) {
        let mut builder = loom::model::Builder::new();
        builder.preemption_bound = Some(3);
        builder.check(move || {
            let state = Arc::new(SleepState(AtomicU8::new(AWAKE)));
            let event = Arc::new(Notify::new());
            let values: Arc<[AtomicU32]> = (0..threads).map(|_| AtomicU32::new(0)).collect();
            let threads: Vec<_> = (0..threads)
                .map(|index| {
                    let state = Arc::clone(&state);
                    let event = Arc::clone(&event);
                    let values = Arc::clone(&values);
                    thread::spawn(move || {
                        values[index].store(7, Ordering::Relaxed);
                        if state.notify() {
                            event.notify();
                        }
                    })
                })
                .collect();
            let mut is_complete = false;
            while !is_complete {
                if state.try_sleep() {
                    event.wait();
                }
                if state.take_notification() {
                    is_complete = values.iter().all(|value| value.load(Ordering::Relaxed) == 7);
                }
            }
            for thread in threads {
                thread.join().unwrap();
            }
        });
    }

    #[test]
    fn notification_is_not_lost() {
        notifications_make_values_visible(1);
    }

    #[test]
    fn notifications_that_coincide_are_not_lost() {
        notifications_make_values_visible(2);
    }
}
