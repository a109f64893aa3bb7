//! The pods-api of a soak: starts, kills and replaces it, and fills its disk.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use pods_api_testnode::{Component, TestNode, stop_child};
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};

use super::relay::RELAY_HOST;
use super::sickness::Sickness;
use crate::load::API_SERVER;

/// The address of the Kubernetes API over TLS.
pub(super) const TLS_ADDRESS: &str = "127.0.0.1:10270";

const STATE: &str = "var/lib/pods-api";
/// The kubelet's credentials, with the host name of the load balancer.
const KUBECONFIG: &str = "/etc/kubernetes/pods-api.conf";
const DISK_BYTES: u64 = 8 << 20;
const PART_OF_A_POD: u64 = 500;
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

/// The newest server, and the one that it replaces.
pub(super) struct SoakServer {
    /// The root directory of the node, with its mounts.
    pub(super) root: PathBuf,
    logs: PathBuf,
    started: usize,
    current: ServerProcess,
    replaced: Option<ServerProcess>,
    standby: ServerProcess,
    /// Dropped last, because its cgroup must be empty.
    pub(super) sickness: Sickness,
}

/// Dropping it kills the process.
struct ServerProcess {
    child: Child,
    log: PathBuf,
}

impl SoakServer {
    /// Gives the state directory a small file system of its own, and starts the first server.
    pub(super) fn start(node: &TestNode, root: PathBuf, logs: PathBuf) -> anyhow::Result<Self> {
        let script = format!(
            r#"mke2fs -q -t ext4 -m 0 "$0" {}k && mount -o loop "$0" /{STATE} && chmod 700 /{STATE}"#,
            DISK_BYTES >> 10
        );
        let mounted = node
            .command("sh")?
            .args(["-c", &script, "/run/pods-api/state.ext4"])
            .stdout(Stdio::null())
            .status()?;
        ensure!(mounted.success(), "cannot mount a file system for the state directory");
        let direct = fs::read_to_string(node.path("/etc/kubernetes/kubelet.conf"))?;
        fs::write(node.path(KUBECONFIG), direct.replace(&API_SERVER.ip().to_string(), RELAY_HOST))?;
        let sickness = Sickness::new(node)?;
        let current = ServerProcess::spawn(node, "serve", logs.join("pods-api-1.log"))?;
        let standby = ServerProcess::spawn(node, "standby", logs.join("standby.log"))?;
        let mut server = Self { root, logs, started: 1, current, replaced: None, standby, sickness };
        let authority = server.authority();
        wait_for("the first server to start", || server.check_running().map(|()| authority.exists()))?;
        Ok(server)
    }

    /// The certificates that moved agents trust.
    pub(super) fn authority(&self) -> PathBuf {
        self.state("serviceaccount/ca.crt")
    }

    pub(super) fn kill(&mut self) -> anyhow::Result<()> {
        self.current.child.kill()?;
        self.current.child.wait()?;
        Ok(())
    }

    pub(super) fn restart(&mut self, node: &TestNode) -> anyhow::Result<()> {
        self.start_next(node)?;
        Ok(())
    }

    /// Cuts the power of the node, and starts the runtime and the next server.
    pub(super) fn reboot(&mut self, node: &mut TestNode) -> anyhow::Result<()> {
        self.kill()?;
        node.power_off()?;
        node.start_component(Component::Containerd)?;
        self.start_next(node)?;
        Ok(())
    }

    /// Limits the size of the server's files, so that the kernel kills it in the middle of the next save of
    /// its pods. The save of another file, such as that of the namespaces, can reach the limit first.
    pub(super) fn kill_in_save(&mut self, node: &TestNode) -> anyhow::Result<()> {
        let pid = Pid::from_child(&self.current.child);
        let pods = self.state("pods");
        wait_for("saved pods", || Ok(pods.exists()))?;
        let journal_bytes = self.state("pods.journal").metadata().map_or(0, |file| file.len());
        let limit = (journal_bytes + PART_OF_A_POD).min(pods.metadata()?.len() / 2);
        for (resource, bytes) in [(Resource::Core, 0), (Resource::Fsize, limit)] {
            prlimit(Some(pid), resource, Rlimit { current: Some(bytes), maximum: Some(bytes) })?;
        }
        wait_for("the next save", || Ok(self.current.child.try_wait()?.is_some()))?;
        let status = self.current.child.wait()?;
        ensure!(status.signal() == Some(Signal::XFSZ.as_raw()), "the server has ended with {status}");
        ensure!(
            self.longest_journal()? >= limit || self.unfinished_file()?.is_some(),
            "the server was not killed in a save"
        );
        self.start_next(node)?;
        Ok(())
    }

    /// Begins a handover.
    pub(super) fn start_beside(&mut self, node: &TestNode) -> anyhow::Result<()> {
        self.replaced = Some(self.start_next(node)?);
        Ok(())
    }

    /// Waits for the end of a handover, if one has begun, and stops the old server.
    pub(super) fn end_replaced(&mut self) -> anyhow::Result<()> {
        let Some(mut old) = self.replaced.take() else { return Ok(()) };
        wait_for("the handover", || {
            self.check_running()?;
            Ok(fs::read_to_string(&old.log)?.contains("idle until a stop signal"))
        })?;
        stop_child(&mut old.child, TIMEOUT);
        let status = old.child.wait()?;
        ensure!(status.success(), "the old server has ended with {status}; see {}", old.log.display());
        Ok(())
    }

    pub(super) fn fill_disk(&self) -> anyhow::Result<()> {
        match io::copy(&mut io::repeat(0).take(DISK_BYTES), &mut File::create(self.state("filler"))?) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            other => bail!("cannot fill the disk: {other:?}"),
        }
    }

    pub(super) fn free_disk(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.state("filler"))?)
    }

    pub(super) fn exhaust_pids(&self) -> anyhow::Result<()> {
        self.sickness.exhaust_pids(&[self.current.child.id(), self.standby.child.id()])
    }

    pub(super) fn freeze_disk(&mut self) -> anyhow::Result<()> {
        // A child cannot use this process's descriptor of the root by the name `self`.
        let state = self.state("").to_string_lossy().replace("/self/", &format!("/{}/", std::process::id()));
        self.sickness.freeze(state.as_ref())
    }

    /// Fails if the newest server or the standby has ended.
    pub(super) fn check_running(&mut self) -> anyhow::Result<()> {
        ensure!(
            self.standby.child.try_wait()?.is_none(),
            "the standby has ended; see {}",
            self.standby.log.display()
        );
        match self.current.child.try_wait()? {
            Some(status) => bail!("the server has ended with {status}; see {}", self.current.log.display()),
            None => Ok(()),
        }
    }

    /// Fails if a fault has damaged a saved file, or an unfinished one stays.
    pub(super) fn check_files(&self) -> anyhow::Result<()> {
        let damaged = self.find_file(".unusable")?;
        ensure!(damaged.is_none(), "a saved file was damaged: {damaged:?}");
        wait_for("the removal of unfinished files", || Ok(self.unfinished_file()?.is_none()))
    }

    /// Returns the size in bytes. The server appends only to journals, and replaces all other files.
    fn longest_journal(&self) -> io::Result<u64> {
        let entries = fs::read_dir(self.state(""))?.flatten();
        let journals = entries.filter(|entry| entry.path().extension().is_some_and(|it| it == "journal"));
        Ok(journals.filter_map(|entry| Some(entry.metadata().ok()?.len())).max().unwrap_or(0))
    }

    fn unfinished_file(&self) -> io::Result<Option<String>> {
        self.find_file(".new-")
    }

    fn find_file(&self, part: &str) -> io::Result<Option<String>> {
        let entries = fs::read_dir(self.state(""))?.flatten();
        Ok(entries.filter_map(|entry| entry.file_name().into_string().ok()).find(|name| name.contains(part)))
    }

    fn state(&self, name: &str) -> PathBuf {
        self.root.join(STATE).join(name)
    }

    /// Returns the previous process.
    fn start_next(&mut self, node: &TestNode) -> anyhow::Result<ServerProcess> {
        self.started += 1;
        let next =
            ServerProcess::spawn(node, "serve", self.logs.join(format!("pods-api-{}.log", self.started)))?;
        Ok(std::mem::replace(&mut self.current, next))
    }
}

impl Drop for SoakServer {
    /// A server that waits for a frozen file system cannot be killed.
    fn drop(&mut self) {
        let _ = self.sickness.thaw();
    }
}

impl ServerProcess {
    fn spawn(node: &TestNode, role: &str, log: PathBuf) -> anyhow::Result<Self> {
        let mut command = node.command("env")?;
        Sickness::prepare(&mut command)?;
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("PODS_API_"))
        {
            command.env_remove(name);
        }
        // The load balancer has a host name, to which a proxy of this machine would apply.
        command.env("NO_PROXY", "*");
        // With the small buffer, a burst of changes is too much for slow clients.
        command.args([
            "pods-api",
            role,
            "--seccomp",
            "--watch-buffer=32",
            "--kubernetes-listen",
            TLS_ADDRESS,
        ]);
        command.args(["--kubeconfig", KUBECONFIG, "--cgroup-root"]).arg(node.cgroup_root());
        let mut file = File::create(&log).with_context(|| format!("creating {}", log.display()))?;
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        // Through a pipe, because the limit on the size of files must not apply to the log.
        let mut output = child.stderr.take().context("the server has no pipe")?;
        std::thread::spawn(move || io::copy(&mut output, &mut file));
        Ok(Self { child, log })
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn wait_for(what: &str, mut has_happened: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let start = Instant::now();
    while !has_happened()? {
        ensure!(start.elapsed() < TIMEOUT, "waited for {} s for {what}", TIMEOUT.as_secs());
        std::thread::sleep(POLL);
    }
    Ok(())
}
