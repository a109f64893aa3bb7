//! Tests of the events that the eBPF programs report about containers and processes.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use pods_api_sources::kernel::{DEFAULT_RING_BYTES, KernelEvent};
use pods_api_testnode::cgroups::mount;

use super::pod::{PodCgroups, cgroup_of, id, pid, start_and_move_to, start_in};
use super::{Programs, can_load};
use crate::harness::{TIMEOUT, eventually};
use crate::leaderless;

#[test]
fn events_of_a_container_are_reported_once_and_in_order() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let (container, pod, above) = (id(cgroups.container()), id(cgroups.pod()), id(cgroups.above()));
    let paths = [cgroups.above(), cgroups.pod(), cgroups.container()].map(|path| cgroups.path_of(path));
    let mut child = cgroups.shell("exit 3");
    assert_eq!(child.wait().unwrap().code(), Some(3));
    cgroups.remove();

    let ours = [above, pod, container];
    let is_last = |event: &KernelEvent| *event == KernelEvent::CgroupReleased(above);
    let mut events = programs.events_until("the last event", |events| events.iter().any(is_last));
    events.retain(|event| cgroup_of(event).is_some_and(|id| ours.contains(&id)));
    // The cgroups above the container become populated with it. The order of these events depends on the
    // kernel.
    let populated = |id, is_populated| KernelEvent::CgroupPopulated { id, is_populated };
    let (changes, others): (Vec<_>, Vec<_>) =
        events.iter().cloned().partition(|event| matches!(event, KernelEvent::CgroupPopulated { .. }));
    for id in ours {
        let of_one: Vec<_> = changes.iter().filter(|event| cgroup_of(event) == Some(id)).collect();
        assert_eq!(of_one, [&populated(id, true), &populated(id, false)]);
    }
    let [above_path, pod_path, container_path] = paths;
    let expected = [
        KernelEvent::CgroupCreated { id: above, path: above_path },
        KernelEvent::CgroupCreated { id: pod, path: pod_path },
        KernelEvent::CgroupCreated { id: container, path: container_path },
        KernelEvent::CgroupReleased(container),
        KernelEvent::CgroupReleased(pod),
        KernelEvent::CgroupReleased(above),
    ];
    assert_eq!(others, expected);
}

#[test]
fn process_exits_with_its_last_thread() {
    let Some((programs, cgroups)) = Programs::with_pod() else { return };
    let mut child = start_in(cgroups.container(), &leaderless::command());
    leaderless::wait_for(child.id());
    assert_eq!(fs::read_dir(format!("/proc/{}/task", child.id())).unwrap().count(), 2);
    assert_eq!(programs.process_counts(), [1, 1, 0]);
    child.wait().unwrap();
    assert_eq!(programs.process_counts(), [1, 1, 1]);
}

#[test]
fn ordinary_processes_are_counted_once_and_send_no_event() {
    let Some((programs, cgroups)) = Programs::with_pod() else { return };
    let inner = cgroups.container().join("init.scope");
    fs::create_dir(&inner).unwrap();
    let mut first = start_and_move_to(cgroups.container());
    let sent = || programs.0.status.counters().iter().map(|counters| counters.sent).sum::<u64>();
    let before = sent();
    Command::new("true").status().unwrap();
    assert_eq!(programs.process_counts(), [1, 0, 0], "a process outside of pods");
    cgroups.shell("(:) & wait").wait().unwrap();
    assert_eq!(programs.process_counts(), [2, 1, 2], "a child that executes no program");
    start_in(&inner, &Command::new("/bin/true")).wait().unwrap();
    assert_eq!(programs.process_counts(), [3, 2, 3], "a process in a nested cgroup");
    assert_eq!(sent(), before);

    fs::write(mount().unwrap().join("cgroup.procs"), first.id().to_string()).unwrap();
    first.wait().unwrap();
    assert_eq!(programs.process_counts(), [4, 2, 3], "a process that has left its pod");
}

#[test]
fn exit_of_a_process_older_than_the_programs_is_reported() {
    let Some(cgroups) = can_load().then(PodCgroups::new) else { return };
    let mut child = start_and_move_to(cgroups.container());
    let mut programs = Programs::load_below(cgroups.root(), DEFAULT_RING_BYTES).unwrap();
    child.wait().unwrap();
    let empty = KernelEvent::CgroupPopulated { id: id(cgroups.container()), is_populated: false };
    programs.events_until("the cgroup to be empty", |events| events.contains(&empty));
    assert_eq!(programs.process_counts(), [0, 0, 1]);
}

#[test]
fn victim_of_the_oom_killer_is_reported_with_its_cgroup() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let memory = MemoryLimit::on(&cgroups, 16 << 20);
    // `tail` keeps its input, which has no line, in memory.
    let script = format!(
        "echo $$ > {}/cgroup.procs && head -c 256m /dev/zero | tail -n 1 > /dev/null",
        memory.cgroup.display()
    );
    let mut child = cgroups.shell(&script);
    child.wait().unwrap();
    let container = id(cgroups.container());
    programs.events_until("the OOM killer to act", |events| {
        events.iter().any(|event| matches!(event, KernelEvent::OomKilled(cgroup, _) if *cgroup == container))
    });
}

#[test]
fn oom_kill_of_a_whole_container_is_reported_before_its_exit() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let memory = MemoryLimit::on(&cgroups, 16 << 20);
    // Cgroup v1 cannot kill a group. There, the first process itself is the victim.
    let is_group = fs::write(memory.cgroup.join("memory.oom.group"), "1").is_ok();
    let start = if is_group { "for i in $(seq 20); do sleep 600 & done;" } else { "exec" };
    let mut child = programs.start_first(&cgroups);
    fs::write(memory.cgroup.join("cgroup.procs"), child.id().to_string()).unwrap();
    writeln!(child.stdin.as_ref().unwrap(), "{start} dd if=/dev/zero of=/dev/null bs=200M count=1; wait")
        .unwrap();
    child.wait().unwrap();
    let container = id(cgroups.container());
    let exited = KernelEvent::FirstProcessExited(container, pid(&child), 9);
    let events = programs.events_until("the exit", |events| events.contains(&exited));
    let is_victim = |event: &&KernelEvent| matches!(event, KernelEvent::OomKilled(id, _) if *id == container);
    assert!(events.iter().take_while(|event| **event != exited).any(|event| is_victim(&event)), "{events:?}");
    assert!(events.iter().filter(is_victim).count() < 20, "not each victim is an event: {events:?}");
}

/// A memory limit for the container. If the memory controller uses cgroup v1, the limit is on a separate
/// cgroup there.
struct MemoryLimit {
    /// The cgroup with the limit.
    cgroup: PathBuf,
    /// Whether the cgroup was created only for the limit.
    is_separate: bool,
}

impl MemoryLimit {
    fn on(cgroups: &PodCgroups, bytes: u64) -> Self {
        let v1 = Path::new("/sys/fs/cgroup/memory");
        if v1.join("memory.limit_in_bytes").exists() {
            let cgroup = v1.join(format!("pods-api-test-oom-{}", std::process::id()));
            fs::create_dir(&cgroup).unwrap();
            fs::write(cgroup.join("memory.limit_in_bytes"), bytes.to_string()).unwrap();
            fs::write(cgroup.join("memory.swappiness"), "0").unwrap();
            return Self { cgroup, is_separate: true };
        }
        let container = cgroups.container();
        for above in [&*mount().unwrap(), cgroups.top(), cgroups.above(), cgroups.pod()] {
            fs::write(above.join("cgroup.subtree_control"), "+memory").unwrap();
        }
        fs::write(container.join("memory.max"), bytes.to_string()).unwrap();
        // A kernel without swap lacks the file.
        if container.join("memory.swap.max").exists() {
            fs::write(container.join("memory.swap.max"), "0").unwrap();
        }
        Self { cgroup: container.to_owned(), is_separate: false }
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        if self.is_separate {
            eventually("the memory cgroup to be removed", TIMEOUT, || fs::remove_dir(&self.cgroup).ok());
        }
    }
}
