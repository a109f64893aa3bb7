//! A seeded model of one pod's life, which checks the guarantees of `docs/concepts/pod-status.md` for a
//! single pod.
//!
//! Kernel, runtime, kubelet, API server and node controller are simulated. Their reports reach the real
//! tracker and the real store late, in any order, or not at all. With an odd seed, the node also reboots.
//! `MODEL_SEEDS=7..8` repeats one run.

mod kubelet;
mod kubelet_status;
mod node;
mod reports;
mod runtime;
mod server;
mod spec;

use std::collections::BTreeMap;

use kubelet::SandboxStart;
use node::ModelNode;
use pods_api_proto::k8s::io::api::core::v1;

const MAX_STEPS: usize = 600;

/// What can happen next. The faults begin with `LoseHints`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ModelStep {
    Kubelet,
    WriteToApiServer,
    Exit,
    NoticeExit,
    Probe,
    ReceiveHint,
    ReceiveEvent,
    Call,
    ReceiveAnswer,
    FromRuntime,
    FromKubelet,
    FromApiServer,
    List,
    Connect,
    Wait,
    LoseHints,
    LoseEvents,
    FailRead,
    OutOfMemory,
    KillMonitor,
    KillSandbox,
    /// Of a static pod, only the mirror is deleted.
    Delete,
    Evict,
    RestartRuntime,
    RestartKubelet,
    RestartApiServer,
    RestartServer,
}

/// Returns the steps of one run, each as often as it is likely. So each run has other parts that are slow,
/// and other faults.
fn steps(random: &mut fastrand::Rng) -> Vec<ModelStep> {
    use ModelStep::*;
    let groups: [(&[_], [usize; 3]); 5] = [
        (&[Kubelet, Call, ReceiveAnswer, FromRuntime], [16, 48, 64]),
        (&[WriteToApiServer, NoticeExit, ReceiveHint, ReceiveEvent, FromKubelet, FromApiServer], [3, 16, 48]),
        (&[Exit, Probe, List, Connect, Wait], [3, 8, 16]),
        (&[LoseHints, LoseEvents, FailRead, OutOfMemory, KillMonitor], [0, 0, 3]),
        (
            &[KillSandbox, Delete, Evict, RestartRuntime, RestartKubelet, RestartApiServer, RestartServer],
            [0, 0, 2],
        ),
    ];
    let weighted = groups.iter().flat_map(|(steps, weights)| steps.iter().map(move |step| (*step, weights)));
    weighted.flat_map(|(step, weights)| std::iter::repeat_n(step, weights[random.usize(..3)])).collect()
}

fn run(node: &mut ModelNode, has_reboots: bool) -> Result<(), String> {
    let steps = steps(&mut node.random);
    for _ in 0..node.random.usize(..MAX_STEPS) {
        let step = steps[node.random.usize(..steps.len())];
        node.take(step)?;
        if has_reboots {
            node.advance_reboots();
        }
    }
    node.settle()
}

/// The quick tests run this many seeds, and those that have found a fault.
const QUICK_SEEDS: u64 = 100;

#[test]
fn status_advances_and_ends_as_the_kubelets() {
    /// A rare run: a sidecar starts between the list and the read of a pod that has no report yet.
    const MISSED_SIDECAR: u64 = 26_616;
    /// Another one: a sandbox dies without an event, and the container that the kubelet then stops exits
    /// with 0.
    const DEAD_SANDBOX: u64 = 18_479;
    /// After a reboot, a report or the shown status has containers of both boots.
    const MIXED_BOOTS: [u64; 2] = [5_863, 6_623];
    /// The kubelet counts restarts from 0 again, and its report is two attempts ahead of the runtime.
    const RECOUNTED_ATTEMPTS: u64 = 7_979;
    /// The last attempt of a sidecar is first read after the final phase.
    const LATE_SIDECAR: u64 = 54_286;
    /// After `RestartAllContainers` and a reboot, the kubelet has not created the containers again.
    const UNFINISHED_RESTARTS: [u64; 3] = [15_743, 22_359, 90_753];
    /// The first report of a probed static pod comes soon after a short interruption of the API server.
    const LATE_MIRROR: u64 = 8_724;
    /// A static pod ends just after its mirror was replaced.
    const NEW_MIRROR: u64 = 52_037;
    let seeds = (0..QUICK_SEEDS)
        .chain(MIXED_BOOTS)
        .chain([RECOUNTED_ATTEMPTS, LATE_SIDECAR, LATE_MIRROR, NEW_MIRROR])
        .chain(UNFINISHED_RESTARTS);
    check_seeds(seeds.map(with_reboots_if_odd).chain([(MISSED_SIDECAR, false), (DEAD_SANDBOX, false)]));
}

#[test]
fn status_advances_and_ends_as_the_kubelets_with_more_seeds() {
    let seeds = pods_api_testnode::seeds("MODEL_SEEDS", QUICK_SEEDS..1_000);
    check_seeds(seeds.map(with_reboots_if_odd));
}

#[test]
fn sandbox_that_the_kubelet_reports_early_stays_ready() {
    for start in [SandboxStart::Reported, SandboxStart::ListedAndReported] {
        let seeds = pods_api_testnode::seeds("MODEL_SEEDS", 0..QUICK_SEEDS);
        check_seeds_with(start, seeds.map(|seed| (seed, false)));
    }
}

fn with_reboots_if_odd(seed: u64) -> (u64, bool) {
    (seed, seed % 2 == 1)
}

fn check_seeds(seeds: impl Iterator<Item = (u64, bool)>) {
    check_seeds_with(SandboxStart::Unreported, seeds);
}

/// Runs each seed, with or without reboots. Prints the shortest run of each kind of failure.
fn check_seeds_with(start: SandboxStart, seeds: impl Iterator<Item = (u64, bool)>) {
    let mut failures = BTreeMap::<String, Vec<_>>::new();
    for (seed, has_reboots) in seeds {
        let mut node = ModelNode::new(seed);
        node.set_sandbox_start(start);
        if let Err(broken) = run(&mut node, has_reboots) {
            // Without the names of containers, equal failures have equal texts.
            let kind: Vec<_> =
                broken.split(' ').filter(|it| it.len() > 1 && !it.contains(char::is_numeric)).collect();
            node.trace.dedup();
            failures.entry(kind.join(" ")).or_default().push((node.trace.len(), seed, node.trace));
        }
    }
    let reports = failures.iter().filter_map(|(kind, runs)| {
        let (_, seed, trace) = runs.iter().min()?;
        Some(format!(
            "\n{kind}: {} seeds, of which {seed} is the shortest\n{}\n",
            runs.len(),
            trace.join("\n")
        ))
    });
    assert!(failures.is_empty(), "{}", reports.collect::<String>());
}
