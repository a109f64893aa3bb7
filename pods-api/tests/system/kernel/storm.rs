//! Tests with more events than the ring buffer can hold.

use std::fs;
use std::path::Path;
use std::time::Instant;

use pods_api_common::{CgroupEntry, Counters};
use pods_api_sources::kernel::{Feed as _, KernelEvent};

use super::pins::MountNamespace;
use super::pod::PodCgroups;
use super::{Programs, can_load};
use crate::harness::{TIMEOUT, eventually};
use crate::support::access::SuspendedServer;

/// The smallest ring buffer.
const RING_BYTES: u32 = 4096;

fn sum(programs: &Programs, field: fn(&Counters) -> u64) -> u64 {
    programs.0.status.counters().iter().map(field).sum()
}

/// Causes more events of containers than the smallest ring buffer can hold. Returns their number.
fn flood() -> u64 {
    flood_pod(PodCgroups::new().pod())
}

/// Like [`flood`], in the cgroup of a pod. A server gets only the events of its own node.
pub(crate) fn flood_pod(pod: &Path) -> u64 {
    const CONTAINERS: u64 = 64;
    let containers = || (0..CONTAINERS).map(|number| pod.join(number.to_string()));
    containers().for_each(|cgroup| fs::create_dir(cgroup).unwrap());
    // The events of the removals are of the smallest kind, so they leave no room.
    containers().for_each(|cgroup| fs::remove_dir(cgroup).unwrap());
    2 * CONTAINERS
}

#[test]
fn every_event_is_sent_or_counted_as_lost() {
    let Some(mut programs) = Programs::load(RING_BYTES) else { return };
    // The test does not read events in the meantime.
    let events = flood();

    let counters = programs.0.status.counters();
    let sum = |field: fn(&Counters) -> u64| counters.iter().map(field).sum::<u64>();
    let (sent, lost) = (sum(|counters| counters.sent), sum(Counters::lost));
    assert!(lost > 0);
    assert_eq!(lost, sum(|counters| counters.ring_full), "there is no other cause");
    // Tests that run at the same time can cause more.
    assert!(sent + lost >= events, "{sent} sent, {lost} lost");
    assert!(programs.0.status.problems(Instant::now()).concat().contains("--ebpf-ring-bytes"));

    let (mut read, mut losses) = (0, Vec::new());
    programs.0.ring.drain(&mut |event| match event {
        KernelEvent::EventsLost(count) => losses.push(count),
        _ => read += 1,
    });
    // Other tests can cause events in the meantime.
    assert!(read >= sent, "{read} read, {sent} sent");
    assert_eq!(losses.len(), 1, "one event reports all losses");
    assert!(losses[0] >= lost);
    let read_again = programs
        .0
        .status
        .received()
        .filter(|(kind, _)| !kind.starts_with("process_"))
        .map(|(_, count)| count)
        .sum::<u64>();
    assert_eq!(read, read_again);
}

#[test]
fn losses_are_reported_when_the_ring_buffer_is_empty() {
    // The servers of other tests have twice as much, and lose nothing.
    let Some(mut programs) = Programs::load(256 << 10) else { return };
    flood();
    assert_eq!(sum(&programs, Counters::lost), 0);
    // Fill the ring buffer. It holds more events than one call of `drain` reads.
    assert!((0..100).any(|_| flood() > 0 && sum(&programs, Counters::lost) > 0));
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
        let values =
            metrics.lines().filter(|line| line.starts_with(name) && !line.contains("kind=\"process_"));
        values.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64).sum()
    };
    let scans = metric("pods_api_kernel_scans_total");
    // While the server is stopped, the ring buffer fills up, and the event of a new cgroup is lost.
    let stopped = SuspendedServer::new(&server);
    let events = flood();
    let unseen = cgroups.pod().join("beef".repeat(16));
    fs::create_dir(&unseen).unwrap();
    let unseen_id = super::pod::id(&unseen).0;
    let map = mounts.map::<u64, CgroupEntry>("pods_cgroups");
    drop(stopped);
    eventually("a scan to find the cgroup", TIMEOUT, || {
        let known = map.get(&unseen_id, 0).is_ok();
        (known && metric("pods_api_kernel_scans_total") > scans).then_some(())
    });
    let (sent, lost) =
        (metric("pods_api_kernel_events_sent_total"), metric("pods_api_kernel_events_lost_total"));
    assert!(lost > 0 && sent + lost >= events, "{sent} sent, {lost} lost");
    eventually("all sent events to be read", TIMEOUT, || {
        let sent = metric("pods_api_kernel_events_sent_total");
        (metric("pods_api_kernel_events_read_total") == sent).then_some(())
    });
    fs::remove_dir(&unseen).unwrap();
    assert!(server.stop().success());
}
