//! Tests of the events that the eBPF programs report about containers and processes.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use pods_api::pod::Pid;
use pods_api::source::kernel::{DEFAULT_RING_BYTES, KernelEvent};
use pods_api_testnode::cgroups::mount;

use super::Programs;
use super::pod::{PodCgroups, cgroup_of, id, pid, start_in};
use crate::harness::{TIMEOUT, eventually};
use crate::leaderless;

#[test]
fn events_of_a_container_are_reported_once_and_in_order() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let (container, pod, above) = (id(cgroups.container()), id(cgroups.pod()), id(cgroups.above()));
    let paths = [cgroups.above(), cgroups.pod(), cgroups.container()].map(|path| cgroups.path_of(path));
    let mut child = cgroups.shell("exit 3");
    let process = pid(&child);
    assert_eq!(child.wait().unwrap().code(), Some(3));
    cgroups.remove();

    let ours = [above, pod, container];
    let is_last = |event: &KernelEvent| *event == KernelEvent::CgroupReleased(above);
    let mut events = programs.events_until("the last event", |events| events.iter().any(is_last));
    events.retain(|event| cgroup_of(event).is_some_and(|id| ours.contains(&id)));
    // The cgroups above the container become populated with it. The order of these events depends on the kernel.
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
        KernelEvent::ProcessAttached(container, process),
        KernelEvent::ProcessExecuted(container, process),
        KernelEvent::ProcessExited(container, process),
        KernelEvent::CgroupReleased(container),
        KernelEvent::CgroupReleased(pod),
        KernelEvent::CgroupReleased(above),
    ];
    assert_eq!(others, expected);
    let at = |wanted: &KernelEvent| events.iter().position(|event| event == wanted).unwrap();
    assert!(
        at(&expected[5]) < at(&populated(container, false)),
        "the last process ends before the cgroup is empty"
    );
}

#[test]
fn process_exits_with_its_last_thread() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let mut child = start_in(cgroups.container(), &leaderless::command());
    let process = pid(&child);
    leaderless::wait_for(child.id());
    assert_eq!(fs::read_dir(format!("/proc/{process}/task")).unwrap().count(), 2);
    let exited = KernelEvent::ProcessExited(id(cgroups.container()), process);
    let executed = KernelEvent::ProcessExecuted(id(cgroups.container()), process);
    let events =
        programs.events_until("the process to execute its program", |events| events.contains(&executed));
    assert!(!events.contains(&exited), "{events:?}");

    drop(child.stdin.take());
    child.wait().unwrap();
    let events = programs.events_until("the process to exit", |events| events.contains(&exited));
    assert_eq!(events.iter().filter(|event| **event == exited).count(), 1);
}

#[test]
fn exit_of_a_process_that_executed_no_program_is_reported_once() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let directory = tempfile::tempdir().unwrap();
    let number = directory.path().join("pid");
    let script = format!("(:) & echo $! > {}; wait", number.display());
    assert!(cgroups.shell(&script).wait().unwrap().success());
    let forked = Pid::new(fs::read_to_string(&number).unwrap().trim().parse().unwrap()).unwrap();
    let container = id(cgroups.container());
    let events = programs.events_until("the cgroup to be empty", |events| {
        events.contains(&KernelEvent::CgroupPopulated { id: container, is_populated: false })
    });
    let exited = KernelEvent::ProcessExited(container, forked);
    assert_eq!(events.iter().filter(|event| **event == exited).count(), 1, "{events:?}");
    assert!(!events.contains(&KernelEvent::ProcessExecuted(container, forked)), "{events:?}");
}

#[test]
fn exit_of_a_process_older_than_the_programs_is_reported() {
    let cgroups = PodCgroups::new();
    let mut child = cgroups.shell("read line");
    eventually("the process to be in its cgroup", TIMEOUT, || {
        let members = fs::read_to_string(cgroups.container().join("cgroup.procs")).unwrap();
        members.contains(&child.id().to_string()).then_some(())
    });
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else {
        child.kill().unwrap();
        child.wait().unwrap();
        return;
    };
    drop(child.stdin.take());
    child.wait().unwrap();
    let container = id(cgroups.container());
    let events = programs.events_until("the cgroup to be empty", |events| {
        events.contains(&KernelEvent::CgroupPopulated { id: container, is_populated: false })
    });
    assert!(events.contains(&KernelEvent::ProcessExited(container, pid(&child))), "{events:?}");
}

#[test]
fn exit_of_a_process_that_left_its_pod_is_not_reported() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let (container, root) = (id(cgroups.container()), mount().unwrap());
    let mut child = cgroups.shell("read line");
    let process = pid(&child);
    let executed = KernelEvent::ProcessExecuted(container, process);
    programs.events_until("the process to execute its program", |events| events.contains(&executed));
    fs::write(root.join("cgroup.procs"), process.to_string()).unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    // If the programs reported its exit, the event would come before that of the next process.
    let mut next = cgroups.shell("exit 0");
    next.wait().unwrap();
    let exited = |pid| KernelEvent::ProcessExited(container, pid);
    let events =
        programs.events_until("the next process to exit", |events| events.contains(&exited(pid(&next))));
    assert!(events.contains(&KernelEvent::ProcessAttached(id(&root), process)), "{events:?}");
    assert!(!events.contains(&exited(process)), "{events:?}");
}

#[test]
fn processes_in_nested_cgroups_are_reported_with_their_container() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let inner = cgroups.container().join("init.scope");
    fs::create_dir(&inner).unwrap();
    let mut child = start_in(&inner, Command::new("sh").args(["-c", "exit 0"]));
    child.wait().unwrap();
    let container = id(cgroups.container());
    programs.events_until("the nested process to end", |events| {
        events.contains(&KernelEvent::ProcessExecuted(container, pid(&child)))
            && events.contains(&KernelEvent::ProcessExited(container, pid(&child)))
    });
}

#[test]
fn processes_outside_of_pods_are_not_reported() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let mut others = Vec::new();
    for _ in 0..20 {
        let mut other = Command::new("sh").args(["-c", "exit 0"]).spawn().unwrap();
        others.push(pid(&other));
        other.wait().unwrap();
    }
    let mut child = cgroups.shell("exit 0");
    child.wait().unwrap();
    let exited = KernelEvent::ProcessExited(id(cgroups.container()), pid(&child));
    let events = programs.events_until("the pod's process to end", |events| events.contains(&exited));
    let reported = events.iter().filter(|event| match event {
        KernelEvent::ProcessAttached(_, pid)
        | KernelEvent::ProcessExecuted(_, pid)
        | KernelEvent::ProcessExited(_, pid) => others.contains(pid),
        _ => false,
    });
    assert_eq!(reported.count(), 0);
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

/// A memory limit for the container. If the memory controller uses cgroup v1, the limit is on a separate cgroup there.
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
            return Self { cgroup, is_separate: true };
        }
        let container = cgroups.container();
        for above in [&*mount().unwrap(), cgroups.top(), cgroups.above(), cgroups.pod()] {
            fs::write(above.join("cgroup.subtree_control"), "+memory").unwrap();
        }
        fs::write(container.join("memory.max"), bytes.to_string()).unwrap();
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
