//! Exits that the kernel reports, compared with those of containerd.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;

use pods_api_testnode::shared_libraries;
use rustix::fs::{CWD, Mode, mkfifoat};

use super::{ContainerdFixture, Watch, on_node};
use crate::harness::{Server, TIMEOUT, cannot_run, eventually};
use crate::kernel::{MountNamespace, can_load, flood_pod};
use crate::support::access::SuspendedServer;
use crate::support::runtime::node::{ContainerOptions, IMAGE, Kubelet, Node, SandboxOptions, missing};
use crate::threads;

/// One pod for each ending. Each round runs one container in each pod.
const PODS: usize = 12;
const MIN_EXITS: usize = 500;

/// A way in which a container ends.
struct Ending {
    /// Runs in the first process, when the test lets it.
    script: String,
    /// `None` if the code depends on the kernel.
    code: Option<i32>,
    shares_processes: bool,
    memory_limit: i64,
}

fn endings(round: usize) -> Vec<Ending> {
    let ending = |script: &str, code| Ending {
        script: script.to_owned(),
        code: Some(code),
        shares_processes: false,
        memory_limit: 0,
    };
    // The first process of a PID namespace ignores most signals.
    let shared = |script, code| Ending { shares_processes: true, ..ending(script, code) };
    let program = std::env::current_exe().unwrap();
    let threads = |way: &str, code| Ending {
        code,
        ..ending(&format!("{}={way} exec {}", threads::VARIABLE, program.display()), 0)
    };
    let code = 255 - round as i32;
    vec![
        ending("exit 0", 0),
        ending(&format!("exit {code}"), code),
        // The end of a child is not that of the container.
        ending("(exit 9); /bin/false; exit 1", 1),
        ending("sleep 1000 & exit 2", 2),
        Ending { memory_limit: 16 << 20, ..ending("exec dd if=/dev/zero of=/dev/null bs=200M count=1", 137) },
        threads(threads::ONE_OF_MANY, Some(21)),
        threads(threads::LEADER_FIRST, Some(22)),
        threads(threads::ONE_BY_ONE, None),
        shared("kill -TERM $$", 143),
        shared("kill -KILL $$", 137),
        shared("ulimit -c 0; kill -SEGV $$", 139),
        // This child outlives the first process.
        shared("sleep 1000 & exit 4", 4),
    ]
}

/// A pod with one container at a time, which waits for a line in a pipe.
struct ExitingPod {
    uid: String,
    sandbox: String,
    attempt: u32,
    container: String,
    /// The pipe. It stays open, so that a line waits for its reader.
    trigger: Option<File>,
}

impl ExitingPod {
    fn create(fixture: &mut ContainerdFixture, uid: String, shares_processes: bool) -> Self {
        fixture.write_pod(&uid, &format!("hostNetwork: true, containers: [{{name: a, image: '{IMAGE}'}}]"));
        let options = SandboxOptions { is_host_network: true, shares_processes, ..SandboxOptions::default() };
        let sandbox = fixture.node.run_sandbox(&uid, &format!("{uid}-node-1"), 0, options);
        Self { uid, sandbox, attempt: 0, container: String::new(), trigger: None }
    }

    /// Replaces the last container by one that waits until [`Self::end`], and then runs a script.
    fn start(&mut self, kubelet: &mut Kubelet, script: &str, memory_limit: i64, files: &[PathBuf]) {
        let pipe = kubelet.message_file(&self.sandbox, &ContainerOptions::new("trigger", &[]));
        if self.trigger.is_none() {
            mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).unwrap();
            self.trigger = Some(File::options().read(true).write(true).open(&pipe).unwrap());
        }
        let script = format!("read line <{}; {script}", pipe.display());
        let (command, files) = (["/bin/sh", "-c", &script], [files, &[pipe]].concat());
        let options = ContainerOptions {
            attempt: self.attempt,
            memory_limit,
            files: &files,
            ..ContainerOptions::new("a", &command)
        };
        let last = std::mem::replace(
            &mut self.container,
            kubelet.create_container(&self.sandbox, &options).unwrap(),
        );
        kubelet.start_container(&self.container).unwrap();
        if !last.is_empty() {
            kubelet.remove_container(&last).unwrap();
        }
        self.attempt += 1;
    }

    fn end(&self) {
        self.trigger.as_ref().unwrap().write_all(b"\n").unwrap();
    }

    /// The states of the container that the watch has shown since it ran: `running`, or an exit code.
    fn states(&self, watch: &Watch) -> Vec<String> {
        let history = watch.history(&self.uid);
        let states = history.iter().filter_map(|text| text.split_once(&format!("({})", self.container)));
        let state =
            |(before, _): (&str, &str)| before.rsplit("a:").next()?.split('/').next().map(str::to_owned);
        let mut states: Vec<_> = states.filter_map(state).collect();
        states.dedup();
        states
    }

    #[track_caller]
    fn wait_for_end(&self, watch: &Watch, code: i32) {
        eventually("the exit at the watch", TIMEOUT, || (self.states(watch).len() > 1).then_some(()));
        assert_eq!(self.states(watch), ["running", &code.to_string()], "{:#?}", watch.history(&self.uid));
    }
}

/// Starts a server with eBPF that gets no events from containerd. `None` if this machine cannot.
pub(super) fn start(arguments: &[&str]) -> Option<(ContainerdFixture, MountNamespace)> {
    if let Some(why) = missing() {
        cannot_run(&why);
        return None;
    }
    can_load().then(|| {
        let (node, mounts) = (Node::start(), MountNamespace::new());
        let server =
            on_node(mounts.setup(), &node).argument("--runtime-events=off").arguments(arguments).start();
        (ContainerdFixture { watch: Watch::start(&server), server, node }, mounts)
    })
}

#[track_caller]
fn wait_for_metric(server: &Server, name: &str, value: usize) {
    eventually(&format!("{name} to be {value}"), TIMEOUT, || {
        server.metric(name).filter(|it| *it == value as f64)
    });
}

#[track_caller]
fn wait_until_watched(server: &Server, containers: usize) {
    wait_for_metric(server, "pods_api_kernel_first_processes", containers);
}

#[test]
fn five_hundred_exits_from_the_kernel_agree_with_the_runtime() {
    let Some((mut fixture, _mounts)) = start(&[]) else { return };
    let program = std::env::current_exe().unwrap();
    let files = [shared_libraries(&program).unwrap(), vec![program]].concat();
    let mut pods = Vec::new();
    for (number, ending) in endings(0).iter().enumerate() {
        pods.push(ExitingPod::create(&mut fixture, format!("exit-{number}"), ending.shares_processes));
    }
    assert_eq!(pods.len(), PODS);
    let rounds = MIN_EXITS.div_ceil(PODS);
    for round in 0..rounds {
        let endings = endings(round);
        std::thread::scope(|scope| {
            for (pods, endings) in pods.chunks_mut(PODS / 3).zip(endings.chunks(PODS / 3)) {
                let (mut kubelet, files) = (fixture.node.connect().unwrap(), &files);
                scope.spawn(move || {
                    for (pod, ending) in pods.iter_mut().zip(endings) {
                        pod.start(&mut kubelet, &ending.script, ending.memory_limit, files);
                    }
                });
            }
        });
        wait_until_watched(&fixture.server, PODS);
        // As an exec probe does.
        fixture.node.execute(&pods[round % PODS].container, "/bin/false; exit 0");
        for pod in &pods {
            fixture.watch.wait_for(&pod.uid, |text| text.contains(&format!("running({})", pod.container)));
            pod.end();
        }
        for (pod, ending) in pods.iter().zip(&endings) {
            let exit = || fixture.node.kubelet().exit_of(&pod.container).unwrap();
            let (code, _) = eventually("containerd to report the exit", TIMEOUT, exit);
            assert_eq!(code, ending.code.unwrap_or(code), "{}", ending.script);
            pod.wait_for_end(&fixture.watch, code);
        }
        let exits = ((round + 1) * PODS) as f64;
        let answers = eventually("the runtime's answer to each exit", TIMEOUT, || {
            let answers = ["confirmed", "other_code", "still_running"].map(|answer| {
                fixture.server.metric(&format!("pods_api_kernel_exits_total{{answer=\"{answer}\"}}")).unwrap()
            });
            (answers.iter().sum::<f64>() >= exits).then_some(answers)
        });
        assert_eq!(answers, [exits, 0.0, 0.0], "confirmed, with another code, and still running");
    }
    fixture.server.wait_for_report(&format!("the runtime confirmed {}, contradicted 0", rounds * PODS));
}

#[test]
fn exits_have_their_code_while_the_runtime_is_away_even_if_events_are_lost() {
    let Some((mut fixture, _mounts)) = start(&["--ebpf-ring-bytes=4KiB"]) else { return };
    let scripts = ["exit 7", "exit 8"];
    let [plain, lost] = [0, 1].map(|number| {
        let mut pod = ExitingPod::create(&mut fixture, format!("exit-{number}"), false);
        pod.start(fixture.node.kubelet(), scripts[number], 0, &[]);
        pod
    });
    // The containers are older than this server.
    fixture.server.stop();
    fixture.server.restart();
    fixture.server.wait_for_report("readyz check passed");
    wait_until_watched(&fixture.server, 2);
    let watch = Watch::start(&fixture.server);
    for pod in [&plain, &lost] {
        watch.wait_for(&pod.uid, |text| text.contains("running("));
    }
    let process = fixture.node.first_process(&lost.container);
    fixture.node.kill_containerd();
    fixture.server.wait_for_report("no runtime answers");

    plain.end();
    plain.wait_for_end(&watch, 7);

    let stopped = SuspendedServer::new(&fixture.server);
    let cgroups = std::fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap();
    let container = cgroups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap();
    flood_pod(pods_api_testnode::cgroups::mount().unwrap().join(container).parent().unwrap());
    lost.end();
    eventually("the container to end", TIMEOUT, || {
        (!PathBuf::from(format!("/proc/{process}")).exists()).then_some(())
    });
    drop(stopped);
    lost.wait_for_end(&watch, 8);
    let read = fixture.server.metric("pods_api_kernel_events_read_total{kind=\"first_process_exited\"}");
    assert_eq!(read, Some(1.0), "the event of the second exit was lost");
}
