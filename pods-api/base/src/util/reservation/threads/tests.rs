//! Tests with the kernel. Each runs on a thread of its own, because a thread cannot stop being a member.

use std::time::Instant;

use pods_api_testnode::cannot_run;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::super::allowance::Grant;
use super::*;
use crate::testing::TIMEOUT;

const RUNTIME: Duration = Duration::from_millis(130);
const NO_LIMIT: Duration = Duration::MAX;

fn first_until(limit: Duration) -> Decision {
    Decision::First(Grant { limit, runtime: RUNTIME, is_retry_due: true })
}

/// The policy and the nice value of the calling thread.
fn scheduling() -> (c_int, i64) {
    let stat =
        procfs::process::Process::myself().unwrap().task_from_tid(gettid().as_raw_pid()).unwrap().stat();
    stat.map(|stat| (stat.policy.unwrap().cast_signed(), stat.nice)).unwrap()
}

fn has_policy() -> bool {
    scheduling().0 == libc::SCHED_DEADLINE
}

/// Runs `test` on a thread that has the policy. A signal that a thread sends to itself is handled before the
/// system call returns, so `apply` takes effect at once.
fn with_reservation(test: impl FnOnce(&'static ReservedThreads) + Send) {
    let threads = ReservedThreads::new().unwrap();
    let refusals = std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            threads.join();
            let start = Instant::now();
            threads.apply(first_until(NO_LIMIT));
            // Other tests can have reserved the machine for a while.
            while threads.refusals() == [Refusal::Policy(Errno::BUSY)] && start.elapsed() < TIMEOUT {
                std::thread::sleep(Duration::from_millis(100));
                threads.apply(first_until(NO_LIMIT));
            }
            let refusals = threads.refusals();
            if refusals.is_empty() {
                assert!(has_policy());
                test(threads);
            }
            refusals
        });
        thread.join().unwrap()
    });
    if !refusals.is_empty() {
        cannot_run(&format!("it needs SCHED_DEADLINE: {refusals:?}"));
    }
}

#[test]
fn thread_leaves_in_the_middle_of_its_work_and_gets_its_slice_and_nice_value_back() {
    with_reservation(|threads| {
        rustix::process::setpriority_process(None, 19).unwrap();
        threads.apply(first_until(process_cpu_time() + Duration::from_millis(5)));
        let start = Instant::now();
        while has_policy() {
            assert!(start.elapsed() < TIMEOUT, "no timer fires");
        }

        assert_eq!(scheduling(), (libc::SCHED_OTHER, 19));
        let text = std::fs::read_to_string("/proc/thread-self/sched").unwrap_or_default();
        let slice = text.lines().find(|line| line.starts_with("se.slice"));
        if procfs::KernelVersion::current().unwrap() >= procfs::KernelVersion::new(6, 12, 0) {
            assert!(slice.is_none_or(|line| line.ends_with(" 100000")), "{text}");
        }
    });
}

#[test]
fn thread_that_no_tick_finds_leaves_before_it_sleeps() {
    with_reservation(|threads| {
        leave_if_used_up();
        assert!(has_policy());

        let member = MEMBER.get().unwrap();
        delete_timer(member.timer.swap(-1, Relaxed));
        threads.apply(first_until(process_cpu_time()));
        assert!(has_policy(), "nothing has signalled the thread");
        leave_if_used_up();
        assert!(!has_policy());
    });
}

#[test]
fn yield_does_not_give_up_the_period() {
    with_reservation(|_| {
        let start = Instant::now();
        // The kernel would stop the thread for a second each time.
        for _ in 0..2 * TIMEOUT.as_secs() {
            std::thread::yield_now();
            assert!(start.elapsed() < TIMEOUT);
        }
        assert!(has_policy());
    });
}

#[test]
fn thread_with_a_reservation_can_start_a_normal_one() {
    with_reservation(|_| assert!(!std::thread::spawn(has_policy).join().unwrap()));
}

#[test]
fn refused_thread_keeps_the_normal_policy_until_a_retry_succeeds() {
    with_reservation(|threads| {
        threads.apply(Decision::UsedUp);
        // The kernel refuses a runtime that is longer than the period.
        threads.apply(Decision::First(Grant { limit: NO_LIMIT, runtime: 2 * PERIOD, is_retry_due: false }));
        assert_eq!(threads.refusals(), [Refusal::Policy(Errno::INVAL)]);

        let runtime = Duration::from_millis(30);
        threads.apply(Decision::First(Grant { limit: NO_LIMIT, runtime, is_retry_due: false }));
        assert!(!has_policy());
        threads.apply(Decision::First(Grant { limit: NO_LIMIT, runtime, is_retry_due: true }));
        assert!(has_policy() && threads.refusals().is_empty());
    });
}

#[test]
fn thread_that_may_not_use_all_cpus_is_refused() {
    with_reservation(|threads| {
        threads.apply(Decision::Off);
        let cpus = sched_getaffinity(None).unwrap();
        let mut one = CpuSet::new();
        one.set(rustix::thread::sched_getcpu());
        sched_setaffinity(None, &one).unwrap();
        threads.apply(first_until(NO_LIMIT));
        if cpus.count() > 1 {
            assert_eq!(threads.refusals(), [Refusal::Policy(Errno::PERM)]);
            assert!(!has_policy());
        }
    });
}

/// Returns what each thread and the kernel think of its state.
fn describe(threads: &ReservedThreads) -> String {
    let process = procfs::process::Process::myself().unwrap();
    let mut text = format!("{:?}", threads.refusals());
    for member in lock(&threads.members).iter() {
        let stat = process.task_from_tid(member.id.as_raw_pid()).unwrap().stat().unwrap();
        let procfs::process::Stat { state, policy, signal, .. } = stat;
        text += &format!("\n{}: {state}, policy {policy:?}, signals {signal:x}", member.has_reservation());
    }
    text
}

/// `cargo xtask vm` kills this process, and then inspects the kernel.
#[test]
#[ignore = "does not end, and belongs into a virtual machine"]
fn four_threads_switch_until_they_are_killed() {
    const SWITCHES: u64 = 10_000;
    let threads = ReservedThreads::new().unwrap();
    // Two threads sleep, and two work, also when they get the signal.
    for pause_micros in [100, 200, 10_000, 1_000_000] {
        std::thread::spawn(move || {
            threads.join();
            loop {
                std::hint::black_box(scheduling());
                leave_if_used_up();
                std::thread::sleep(Duration::from_micros(pause_micros));
            }
        });
    }
    while threads.count() < 4 {
        std::thread::sleep(Duration::from_millis(1));
    }

    let grant = Grant { limit: NO_LIMIT, runtime: Duration::from_millis(350), is_retry_due: true };
    let mut switches = 0;
    loop {
        for (decision, is_first) in [(Decision::First(grant), true), (Decision::UsedUp, false)] {
            threads.apply(decision);
            let start = Instant::now();
            let is_behind =
                || lock(&threads.members).iter().any(|member| member.has_reservation() != is_first);
            while is_behind() {
                assert!(
                    start.elapsed() < TIMEOUT,
                    "{decision:?} after {switches} switches: {}",
                    describe(threads)
                );
                std::thread::sleep(Duration::from_micros(500));
            }
            switches += 4;
            if switches == SWITCHES {
                std::fs::write("/tmp/switched", switches.to_string()).unwrap();
            }
        }
    }
}
