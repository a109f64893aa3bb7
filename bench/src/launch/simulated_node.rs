//! A simulated node: generated pods, and a directory in which servers of these pods run.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::server::RunningServer;
use crate::cgroup::ServerCgroups;
use crate::generate::{self, PodPlan};
use crate::launch;
use crate::load::PodChanger;

/// The servers that [`crate::servers`] describes. `pods-experiments serve NAME` runs them.
pub(crate) const COMPARISON_SERVERS: [&str; 3] = ["floor", "tonic", "tokio-uring"];

/// The name of a pods-api whose workers sleep as they do before Linux 6.15.
pub(crate) const ON_POLLED_RING: &str = "pods-api-poll";

/// A program that [`SimulatedNode`] can start.
#[derive(Clone, Debug)]
pub(crate) struct ServerProgram {
    /// Its name in results. Also the name of the directory with its socket and its log.
    pub(crate) name: &'static str,
    /// The path of pods-api and its additional arguments. `None` for one of [`COMPARISON_SERVERS`].
    pub(crate) pods_api: Option<(PathBuf, &'static [&'static str])>,
}

/// Where pods-api pins its maps. They stay after its end, for the next server.
const PINS: &str = "/sys/fs/bpf/pods-api";

/// The maps that the servers of a node pin. Dropping it removes them.
struct NewPins;

impl Drop for NewPins {
    fn drop(&mut self) {
        // Fails if no server has pinned any.
        let _ = std::fs::remove_dir_all(PINS);
    }
}

/// The pods of a node, and the directory of its servers. Dropping it removes the directory. Drop the servers
/// first.
pub(crate) struct SimulatedNode {
    directory: tempfile::TempDir,
    manifests: Vec<Value>,
    server_cpu: Option<usize>,
    /// Number of CPUs that each server may use.
    cpu_quota: Option<f64>,
    /// `None` if another pods-api of this machine has pinned its maps.
    _pins: Option<NewPins>,
}

impl SimulatedNode {
    /// Generates the pods. `server_cpu` is the CPU of all servers.
    pub(crate) fn new(
        plan: PodPlan,
        server_cpu: Option<usize>,
        cpu_quota: Option<f64>,
    ) -> anyhow::Result<Self> {
        // In memory if possible, because the time to read changes from a disk varies.
        let shared_memory = Path::new("/dev/shm");
        let parent = if shared_memory.is_dir() { shared_memory.to_owned() } else { std::env::temp_dir() };
        let directory = tempfile::Builder::new()
            .prefix(&format!("pods-bench-{}-", std::process::id()))
            .tempdir_in(parent)?;
        let manifests = generate::manifests(plan);
        let pins = (!Path::new(PINS).exists()).then_some(NewPins);
        Ok(Self { directory, manifests, server_cpu, cpu_quota, _pins: pins })
    }

    /// Starts a server and waits until it lists all pods.
    pub(crate) fn start(&self, program: &ServerProgram) -> anyhow::Result<RunningServer> {
        self.start_with(program, &[])
    }

    /// As [`SimulatedNode::start`], with further arguments.
    pub(crate) fn start_with(
        &self,
        program: &ServerProgram,
        further: &[&str],
    ) -> anyhow::Result<RunningServer> {
        let directory = self.directory.path().join(program.name);
        let [socket, manifests, staging] =
            ["pods.sock", "manifests", "staging"].map(|name| directory.join(name));
        std::fs::create_dir(&directory)?;
        let mut command;
        if let Some((path, arguments)) = &program.pods_api {
            command = launch::pods_api_command(path, self.server_cpu, &socket, &manifests);
            command.args(["--sources", "manifest"]).args(*arguments);
            command.envs((program.name == ON_POLLED_RING).then_some(("PODS_API_TEST_RING_POLL", "1")));
        } else {
            command = launch::command(&std::env::current_exe()?, self.server_cpu);
            command.args(["serve", program.name]).args([&socket, &manifests]);
        }
        command.args(further);
        let pod_changer = PodChanger::new(&manifests, &staging, &self.manifests)?;
        let cgroups = ServerCgroups::create(self.cpu_quota)?;
        let mut server = RunningServer::spawn(program.name, command, socket, cgroups)?;
        server.pod_changer = Some(pod_changer);
        server.wait_for_pods(self.manifests.len())?;
        Ok(server)
    }
}
