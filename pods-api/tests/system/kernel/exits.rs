//! Compares the exit that the eBPF programs report for a first process with what its parent gets from
//! `waitpid`.

use std::fs;
use std::io::Write as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command};

use aya::maps::{Map, MapData};
use pods_api_core::pod::Pid;
use pods_api_sources::kernel::{DEFAULT_RING_BYTES, FirstExit, KernelEvent};

use super::Programs;
use super::pod::{CONTAINER_ID, PodCgroups, id, pid};
use crate::harness::succeed;
use crate::threads;

impl Programs {
    /// Starts a shell that waits for a script, and watches it as the container's first process.
    pub(super) fn start_first(&mut self, cgroups: &PodCgroups) -> Child {
        self.watch_first(cgroups, cgroups.shell("read -r script; eval \"$script\""))
    }

    fn watch_first(&mut self, cgroups: &PodCgroups, child: Child) -> Child {
        // The command line is that of the wrapper until the process has joined its cgroup.
        self.events_until("the program to run", |_| {
            let read = |file| fs::read_to_string(format!("/proc/{}/{file}", child.id())).unwrap();
            read("cgroup").contains(&cgroups.path_of(cgroups.container()))
                && !read("cmdline").contains("cgroup.procs")
        });
        assert_eq!(self.0.exits.watch(CONTAINER_ID.into(), pid(&child)), None);
        child
    }

    /// Lets the shell run a script to its end. Checks the code of the reported exit, and returns the exit.
    #[track_caller]
    pub(super) fn end_first(&mut self, mut child: Child, script: &str) -> FirstExit {
        writeln!(child.stdin.as_ref().unwrap(), "{script}").unwrap();
        let status = child.wait().unwrap();
        let exit = self.exit_of(pid(&child), script);
        assert_eq!(Some(exit.code), status.code().or(status.signal().map(|signal| 128 + signal)), "{script}");
        exit
    }

    #[track_caller]
    fn exit_of(&mut self, process: Pid, script: &str) -> FirstExit {
        let exit = |event: &KernelEvent| match *event {
            KernelEvent::FirstProcessExited(cgroup, pid, status) if pid == process => Some((cgroup, status)),
            _ => None,
        };
        let events = self
            .events_until(&format!("the exit of `{script}`"), |it| it.iter().any(|it| exit(it).is_some()));
        let (cgroup, status) = events.iter().find_map(exit).unwrap();
        self.0.exits.take(process, cgroup, status).unwrap()
    }
}

#[test]
fn every_way_to_end_is_reported_with_its_code_and_its_container() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let (cgroups, scratch) = (PodCgroups::new(), tempfile::tempdir().unwrap());
    let container = cgroups.container();
    // As systemd does in a user namespace.
    std::os::unix::fs::chown(container, Some(165_536), None).unwrap();
    succeed(Command::new("mkdir").arg(container.join("init.scope")).uid(165_536));

    let program = std::env::current_exe().unwrap();
    let threads = |way| format!("{}={way} exec {}", threads::VARIABLE, program.display());
    let below = |path: &str| format!("mkdir -p {path} && echo $$ >{path}/cgroup.procs && exit 7");
    let mut endings = vec![
        (threads(threads::ONE_OF_MANY), 21),
        (threads(threads::LEADER_FIRST), 22),
        (threads(threads::EXECUTES), 23),
        (format!("cd {}; ulimit -c 64; kill -ABRT $$", scratch.path().display()), 134),
        (below("init.scope"), 7),
        (below(&"d/".repeat(20)), 7),
        (below("kubepods/podother/c1"), 7),
        ("mkdir t && echo threaded >t/cgroup.type && echo $$ >t/cgroup.threads && exit 8".to_owned(), 8),
    ];
    // From Linux 5.14 on.
    if container.join("cgroup.kill").exists() {
        endings.push(("echo 1 >cgroup.kill".to_owned(), 137));
    }
    for (script, code) in endings {
        let child = programs.start_first(&cgroups);
        let exit = programs.end_first(child, &format!("cd {} && {script}", container.display()));
        assert_eq!((exit.cgroup, exit.code), (id(container), code), "{script}");
    }
}

#[test]
fn container_runs_until_its_first_process_ends_wherever_that_has_moved() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let container = id(cgroups.container());
    for place in [cgroups.top().join("init"), cgroups.container().join("d/".repeat(40))] {
        let child = programs.start_first(&cgroups);
        fs::create_dir_all(&place).unwrap();
        fs::write(place.join("cgroup.procs"), child.id().to_string()).unwrap();
        assert!(programs.0.exits.outlives(container));
        assert_eq!(programs.end_first(child, "exit 7").first_cgroup, Some(container));
        assert!(!programs.0.exits.outlives(container));
    }
}

#[test]
fn entry_that_a_skipped_exit_has_left_does_not_keep_a_container_running() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let mut child = programs.start_first(&cgroups);
    let number = child.id();
    let is_ours = |map: &aya::maps::HashMap<MapData, u32, u32>| map.get(&number, 0).is_ok();
    let maps = aya::maps::loaded_maps().flatten().filter(|map| map.name() == b"pods_firsts");
    let maps = maps.filter_map(|map| Map::HashMap(MapData::from_id(map.id()).ok()?).try_into().ok());
    let mut firsts: Vec<_> = maps.filter(is_ours).collect();
    child.kill().unwrap();
    child.wait().unwrap();
    firsts[0].insert(number, 1, 0).unwrap();
    assert!(!programs.0.exits.outlives(id(cgroups.container())));
}

#[test]
fn reboot_of_a_pid_namespace_has_the_code_of_its_signal() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    for (command, code) in [("reboot", 129), ("poweroff", 130)] {
        let start = || {
            // SAFETY: this only changes the PID namespace of this thread's children.
            assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWPID) }, 0);
            // The process ID proves that the command cannot reach the machine.
            cgroups.shell(&format!("read line; [ $$ = 1 ] && /bin/busybox {command} -nf"))
        };
        let child = std::thread::scope(|scope| scope.spawn(start).join().unwrap());
        let child = programs.watch_first(&cgroups, child);
        assert_eq!(programs.end_first(child, command).code, code);
    }
}
