//! Simulates a reboot of a node with containerd. The control plane continues, as if it ran on another
//! machine.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::process::{Signal, kill_process};

use crate::error::succeed;
use crate::{Component, NodeError, TestNode, cgroups};

/// The directories that a real node has in memory.
const VOLATILE: [&str; 2] = ["/run/containerd", "/run/netns"];
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const NEW_ID: &str = "/proc/sys/kernel/random/uuid";
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(20);

impl TestNode {
    /// Kills pods-api, the kubelet, containerd and all containers, as a power failure does, and gives the
    /// node a new boot ID. To boot it, call [`TestNode::start_component`] for the three.
    ///
    /// # Errors
    ///
    /// Something of the old boot cannot be removed.
    pub fn power_off(&mut self) -> Result<(), NodeError> {
        for component in [Component::PodsApi, Component::Kubelet, Component::Containerd] {
            self.kill_component(component);
        }
        self.kill_containers()?;
        for directory in VOLATILE.map(|directory| self.path(directory)) {
            // This process is outside the node's mount namespace, so a removal also detaches what is mounted
            // there.
            for entry in fs::read_dir(&directory).map_err(NodeError::at("reading", &directory))?.flatten() {
                let path = entry.path();
                let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
                removed.map_err(NodeError::at("removing", &path))?;
            }
        }
        self.change_boot_id()
    }

    /// Gives the node another address, from the next start of the kubelet on.
    ///
    /// # Errors
    ///
    /// The address cannot be added to the node's network device.
    pub fn change_address(&mut self, address: Ipv4Addr) -> Result<(), NodeError> {
        succeed(self.command("ip")?.args(["address", "replace", &format!("{address}/32"), "dev", "node0"]))?;
        self.new_address = Some(address);
        Ok(())
    }

    fn kill_containers(&self) -> Result<(), NodeError> {
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            // The shims come first, so that nobody records an exit.
            let mut programs = ["containerd-shim-runc-v2", "runc"].into_iter();
            let processes = match programs.find_map(|name| cgroups::find_process(self.slot, name, |_| true)) {
                Some(process) => vec![process],
                None => cgroups::pod_processes(self.slot)?,
            };
            if processes.is_empty() && cgroups::remove_pods(self.slot)? {
                return Ok(());
            }
            for process in processes {
                // This fails only if the process has just ended.
                let _ = kill_process(process, Signal::KILL);
            }
            thread::sleep(POLL);
        }
        Err(NodeError::at("emptying the cgroup", &self.slot.pods())(io::ErrorKind::TimedOut.into()))
    }

    fn change_boot_id(&self) -> Result<(), NodeError> {
        let file = self.slot.state().join("boot-id");
        let is_mounted = file.exists();
        fs::read(NEW_ID).and_then(|id| fs::write(&file, id)).map_err(NodeError::at("writing", &file))?;
        if !is_mounted {
            succeed(self.command("mount")?.arg("--bind").arg(&file).arg(BOOT_ID))?;
        }
        Ok(())
    }
}
