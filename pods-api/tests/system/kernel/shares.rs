//! One pod cannot use up the maps of the eBPF programs, and the server says when they are full.

use std::fs;
use std::process::Command;

use pods_api_common::{Counters, EndedProcess, POD_PROCESSES, ProcessEntry, TrackedCgroup};
use pods_api_sources::kernel::{DEFAULT_RING_BYTES, KernelEvent};

use super::callers::{AGENT, BANK, Fixture};
use super::pod::{PodCgroups, id, start_and_move_to};
use super::{Programs, can_load};
use crate::cgroups::{CgroupDriver, Cgroups};
use crate::harness::{Setup, succeed};
use crate::support::access::SuspendedServer;

#[test]
fn cgroups_below_a_container_take_nothing_from_other_pods() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let busy = PodCgroups::new();
    let sum = |field: fn(&Counters) -> u64| programs.0.status.counters().iter().map(field).sum::<u64>();
    let is_limited = (0..8_200).any(|number| {
        fs::create_dir(busy.container().join(number.to_string())).unwrap();
        sum(|counters| counters.over_share) > 0
    });
    assert!(is_limited);
    fs::create_dir_all(busy.container().join(format!("{0}/{0}/{0}", "d".repeat(250)))).unwrap();
    assert_eq!(sum(Counters::lost), 0);

    let other = PodCgroups::new();
    let below = other.container().join("container");
    fs::create_dir(&below).unwrap();
    let created = KernelEvent::CgroupCreated { id: id(&below), path: other.path_of(&below) };
    programs.events_until("the cgroup of the other pod", |events| events.contains(&created));
    let child = programs.start_first(&other);
    assert_eq!(programs.end_first(child, "exit 7").cgroup, id(other.container()));
}

#[test]
fn processes_and_cgroups_of_a_pod_get_only_its_share_of_the_maps() {
    let Some(fixture) = Fixture::start() else { return };
    let (busy, other) = (fixture.container(AGENT), fixture.container(BANK));
    let mut tracked = fixture.mounts.map::<u64, TrackedCgroup>("pods_tracked");
    let processes = fixture.mounts.map::<u32, ProcessEntry>("pods_processes");
    let below = busy.join("kubepods/podx/".repeat(20));
    fs::create_dir_all(&below).unwrap();
    assert!(below.ancestors().take(40).all(|cgroup| tracked.get(&id(cgroup).0, 0).is_err()));

    // The server would correct the counts.
    let _stopped = SuspendedServer::new(&fixture.server);
    let pod = id(busy.parent().unwrap()).0;
    let mut entry = tracked.get(&pod, 0).unwrap();
    entry.processes = u64::from(POD_PROCESSES) - 1;
    // A time in the future keeps this count high.
    assert!((0..1_000).all(|_| entry.ends.add(u64::MAX, u32::MAX).is_some()));
    tracked.insert(pod, entry, 0).unwrap();
    let children = [&busy, &busy, &other].map(|cgroup| start_and_move_to(cgroup));
    assert_eq!(children.each_ref().map(|child| processes.get(&child.id(), 0).is_ok()), [true, false, true]);

    let mut ended = fixture.mounts.ended();
    let takes_slot = children.map(|mut child| {
        let slot = child.id() % ended.len();
        let of_third_pod = EndedProcess::new(child.id() + ended.len(), 1 << 40, 0, 1 << 62);
        ended.set(slot, of_third_pod, 0).unwrap();
        child.wait().unwrap();
        ended.get(&slot, 0).unwrap().is_of(child.id())
    });
    assert_eq!(takes_slot, [false, false, true]);
    assert_eq!(tracked.get(&pod, 0).unwrap().processes, entry.processes);
}

#[test]
fn shortage_of_inotify_watches_is_reported_at_once() {
    if !can_load() {
        return;
    }
    let cgroups = Cgroups::new();
    // A user namespace has a limit of its own.
    let server =
        Setup::new().within(&["unshare", "--user", "--map-root-user"]).argument(&cgroups.argument()).start();
    server.wait_for_report("events: inotify");
    server.wait_for_report("kernel ok");
    let mut limit = Command::new("nsenter");
    limit.args(["--user", "--preserve-credentials", &format!("--target={}", server.pid())]);
    succeed(limit.args(["sh", "-c", "echo 0 >/proc/sys/user/max_inotify_watches"]));
    cgroups.container(CgroupDriver::Cgroupfs, AGENT, "c1");
    server.wait_for_report("raise fs.inotify.max_user_watches");
    server.wait_for_report("kernel ok");
}
