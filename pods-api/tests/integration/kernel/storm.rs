//! Tests with more events than the ring buffer can hold.

use std::path::PathBuf;
use std::time::Duration;

use pods_api::kernel::{DEFAULT_RING_BYTES, Feed as _, KernelEvent};
use pods_api_common::{CgroupEntry, Counters};
use rustix::process::{Pid, Signal};

use super::pins::MountNamespace;
use super::pod::PodCgroups;
use super::{Programs, can_load};
use crate::harness::{TIMEOUT, eventually};

/// The smallest ring buffer.
const RING_BYTES: u32 = 4096;
/// The number of process events that it can hold.
const RING_EVENTS: u64 = 128;
/// The duration of one call of [`storm`].
const STORM: Duration = Duration::from_secs(1);

/// Executes programs in the container as fast as possible, one at a time for each CPU. Returns the number of
/// executions.
fn storm(cgroups: &PodCgroups) -> u64 {
    let directory = tempfile::tempdir().unwrap();
    let stop = directory.path().join("stop");
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let counts: Vec<_> = (0..cpus).map(|cpu| directory.path().join(cpu.to_string())).collect();
    let start = |count: &PathBuf| {
        // The number is limited, so that the shell ends even if the test is killed.
        cgroups.shell(&format!(
            "i=0; while [ ! -e {} ] && [ $i -lt 100000 ]; do /bin/true; i=$((i+1)); done; echo $i > {}",
            stop.display(),
            count.display()
        ))
    };
    let mut shells: Vec<_> = counts.iter().map(start).collect();
    std::thread::sleep(STORM);
    std::fs::write(&stop, []).unwrap();
    for shell in &mut shells {
        assert!(shell.wait().unwrap().success());
    }
    let executions = counts
        .iter()
        .map(|count| std::fs::read_to_string(count).unwrap().trim().parse::<u64>().unwrap())
        .sum();
    eprintln!("{executions} executions in {STORM:?}");
    executions
}

/// Executes programs until there are more events than the smallest ring buffer can hold. On a slow machine, this takes
/// more than one [`storm`]. Returns the number of executions.
fn flood(cgroups: &PodCgroups) -> u64 {
    let mut executions = 0;
    while executions < RING_EVENTS {
        executions += storm(cgroups);
    }
    executions
}

#[test]
fn every_event_is_sent_or_counted_as_lost() {
    let Some(mut programs) = Programs::load(RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    // The test does not read events in the meantime.
    let executions = flood(&cgroups);
    cgroups.remove();

    let counters = programs.0.status.counters();
    let sum = |field: fn(&Counters) -> u64| counters.iter().map(field).sum::<u64>();
    let (sent, lost) = (sum(|counters| counters.sent), sum(Counters::lost));
    assert!(lost > 0);
    assert_eq!(lost, sum(|counters| counters.ring_full), "there is no other cause");
    // Each execution causes two events. Tests that run at the same time can cause more.
    assert!(sent + lost >= 2 * executions, "{sent} sent, {lost} lost");

    let (mut read, mut losses) = (0, Vec::new());
    programs.0.ring.drain(&mut |event| match event {
        KernelEvent::EventsLost(count) => losses.push(count),
        _ => read += 1,
    });
    // Other tests can cause events in the meantime.
    assert!(read >= sent, "{read} read, {sent} sent");
    assert_eq!(losses.len(), 1, "one event reports all losses");
    assert!(losses[0] >= lost);
    let read_again = programs.0.status.received().map(|(_, count)| count).sum::<u64>();
    assert_eq!(read, read_again);
}

#[test]
fn losses_are_reported_when_the_ring_buffer_is_empty() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let below = cgroups.container().join("below");
    let lost = |programs: &Programs| programs.0.status.counters().iter().map(Counters::lost).sum::<u64>();
    // Fill the ring buffer. It holds more events than one call of `drain` reads.
    while lost(&programs) == 0 {
        std::fs::create_dir(&below).unwrap();
        std::fs::remove_dir(&below).unwrap();
    }
    let (mut drains, mut events) = (1, Vec::new());
    while !programs.0.ring.drain(&mut |event| events.push(event)) {
        assert!(!events.iter().any(|event| matches!(event, KernelEvent::EventsLost(..))));
        drains += 1;
    }
    assert!(drains > 1, "{} events", events.len());
    assert!(matches!(events.last(), Some(KernelEvent::EventsLost(..))));
}

#[test]
fn server_scans_the_cgroups_after_lost_events() {
    if !can_load() {
        return;
    }
    let mounts = MountNamespace::new();
    let mut server = mounts.setup().argument("--ebpf-ring-bytes=4KiB").start();
    let cgroups = PodCgroups::new();
    let metric = |name: &str| -> u64 {
        let (_, metrics) = server.http("/metrics");
        let values = metrics.lines().filter(|line| line.starts_with(name));
        values.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64).sum()
    };
    let scans = metric("pods_api_kernel_scans_total");
    // While the server is stopped, the ring buffer fills up, and the event of a new cgroup is lost.
    let stop =
        |signal| rustix::process::kill_process(Pid::from_raw(server.pid().cast_signed()).unwrap(), signal);
    stop(Signal::STOP).unwrap();
    let executions = flood(&cgroups);
    let unseen = cgroups.pod().join("beef".repeat(16));
    std::fs::create_dir(&unseen).unwrap();
    let unseen_id = super::pod::id(&unseen).0;
    let map = mounts.map::<u64, CgroupEntry>("pods_cgroups");
    stop(Signal::CONT).unwrap();
    eventually("a scan to find the cgroup", TIMEOUT, || {
        let known = map.get(&unseen_id, 0).is_ok();
        (known && metric("pods_api_kernel_scans_total") > scans).then_some(())
    });
    let (sent, lost) =
        (metric("pods_api_kernel_events_sent_total"), metric("pods_api_kernel_events_lost_total"));
    assert!(lost > 0 && sent + lost >= 2 * executions, "{sent} sent, {lost} lost");
    eventually("all sent events to be read", TIMEOUT, || {
        let sent = metric("pods_api_kernel_events_sent_total");
        (metric("pods_api_kernel_events_read_total") == sent).then_some(())
    });
    std::fs::remove_dir(&unseen).unwrap();
    assert!(server.stop().success());
}
