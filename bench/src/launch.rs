//! Starts servers as child processes, each on a CPU of its own.

mod pod_cgroups;
mod server;
mod simulated_node;

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use rustix::thread::CpuSet;

pub(crate) use pod_cgroups::PodCgroups;
pub(crate) use server::RunningServer;
pub(crate) use simulated_node::{COMPARISON_SERVERS, ON_POLLED_RING, ServerProgram, SimulatedNode};

/// The node's name in pods-api.
pub(crate) const NODE_NAME: &str = "bench";

/// Returns a command that runs `program`, on one CPU if `cpu` is set.
///
/// The kernel ends the program when this process ends, even if this process is killed. Otherwise, the program
/// would use CPU time during the next measurement.
pub(crate) fn command(program: &Path, cpu: Option<usize>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "TERM"]);
    if let Some(cpu) = cpu {
        command.args(["taskset", "--cpu-list", &cpu.to_string()]);
    }
    command.arg(program);
    command
}

/// Returns a command that runs pods-api with the pods in the directory `manifests`. Add `--sources`: the
/// machine may belong to a cluster, which has other pods.
pub(crate) fn pods_api_command(
    program: &Path,
    cpu: Option<usize>,
    socket: &Path,
    manifests: &Path,
) -> Command {
    let mut command = command(Path::new("setpriv"), cpu);
    // The capabilities of the chart. With others, the limits of root would not apply to the server.
    command.args(
        rustix::process::geteuid()
            .is_root()
            .then_some("--bounding-set=-all,+sys_ptrace,+bpf,+perfmon,+chown,+setuid"),
    );
    // As a variable, because a release without the flag ignores that.
    command.env("PODS_API_SECCOMP", "true");
    command.arg(program).arg("serve").arg("--socket").arg(socket).arg("--manifests").arg(manifests);
    command.args(["--node-name", NODE_NAME, "--admin", "127.0.0.1:0", "--max-connections", "4096"]);
    // Includes the cost of the rate limiter, but rejects no call.
    command.args(["--rate-limit-qps", "1000000000", "--rate-limit-burst", "1000000000"]);
    // The bench is one caller that stands for many. A variable, because an argument of the experiment may
    // replace it.
    command.env("PODS_API_CALLER_SHARE", "100");
    command
}

/// Pins the calling thread, and the threads and processes that it starts later, to one CPU.
pub(crate) fn pin(cpu: usize) -> anyhow::Result<()> {
    let mut set = CpuSet::new();
    set.set(cpu);
    rustix::thread::sched_setaffinity(None, &set).with_context(|| format!("pinning to CPU {cpu}"))
}

/// Returns a CPU for the server and another one for the client. `None` if this process may use only one CPU.
pub(crate) fn cpus() -> anyhow::Result<Option<(usize, usize)>> {
    let allowed = rustix::thread::sched_getaffinity(None)?;
    let mut allowed = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
    Ok(allowed.next().zip(allowed.next()))
}
