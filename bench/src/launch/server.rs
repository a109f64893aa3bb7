//! A running server, and how to reach it.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use pods_api_testnode::stop_child;
use pods_bench::load::{self, Target};
use pods_bench::measure::Memory;
use procfs::process::Process;

use crate::cgroup::ServerCgroups;
use crate::floor;
use crate::load::PodChanger;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_LINES: usize = 5;

/// A running server. Dropping it ends the process.
pub(crate) struct RunningServer {
    pub(crate) name: &'static str,
    pub(crate) target: Target,
    pub(super) pod_changer: Option<PodChanger>,
    child: Child,
    log: PathBuf,
    /// After `child`, because a cgroup can be removed only when it has no process.
    cgroups: ServerCgroups,
}

impl RunningServer {
    /// Starts a server that will listen on `socket`. Its log is in the same directory.
    pub(crate) fn spawn(
        name: &'static str,
        mut command: Command,
        socket: PathBuf,
        cgroups: ServerCgroups,
    ) -> anyhow::Result<Self> {
        let log = socket.with_file_name("log");
        // The server that this one replaces still writes to its file.
        let _ = std::fs::remove_file(&log);
        let output = File::create(&log)?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let child = command.spawn().with_context(|| format!("starting {name}"))?;
        let mut target = Target::new(socket, child.id());
        if name == floor::NAME {
            target.open_session = floor::open_session;
        }
        let server = Self { name, target, pod_changer: None, child, log, cgroups };
        server.cgroups.add(server.child.id())?;
        Ok(server)
    }

    /// Waits until the server lists this number of pods.
    pub(crate) fn wait_for_pods(&mut self, pods: usize) -> anyhow::Result<()> {
        self.wait_until(|target| {
            let listed = load::list_pods(target)?.len();
            ensure!(listed == pods, "it lists {listed} of {pods} pods");
            Ok(())
        })
    }

    /// Repeats `probe` while the server starts, until it succeeds.
    pub(crate) fn wait_until<T>(
        &mut self,
        probe: impl Fn(&Target) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + START_TIMEOUT;
        let mut problem = String::new();
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait()? {
                bail!("{} ended: {status}{}", self.name, self.log_tail());
            }
            match probe(&self.target) {
                Ok(result) => return Ok(result),
                Err(error) => problem = format!("{error:#}"),
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        bail!("{} is not ready after {START_TIMEOUT:?}: {problem}{}", self.name, self.log_tail())
    }

    /// Returns how to reach the server, and what changes its pods.
    pub(crate) fn pod_changer(&mut self) -> anyhow::Result<(&Target, &mut PodChanger)> {
        Ok((&self.target, self.pod_changer.as_mut().context("the pods of this server cannot be changed")?))
    }

    pub(crate) fn memory(&self) -> anyhow::Result<Memory> {
        Memory::of(self.child.id())
    }

    /// Lowers the peak of the resident memory to its current size.
    pub(crate) fn reset_peak(&self) -> anyhow::Result<()> {
        let path = format!("/proc/{}/clear_refs", self.child.id());
        std::fs::write(&path, "5").with_context(|| format!("writing {path}"))
    }

    pub(crate) fn is_running(&self) -> bool {
        Process::new(self.child.id().cast_signed()).is_ok_and(|process| process.is_alive())
    }

    pub(crate) fn has_logged(&self, text: &str) -> bool {
        std::fs::read_to_string(&self.log).is_ok_and(|log| log.contains(text))
    }

    /// Scrapes the admin listener, whose port is in the log.
    pub(crate) fn scrape(&self) -> anyhow::Result<String> {
        let log = std::fs::read_to_string(&self.log)?;
        let address = log.split_whitespace().find_map(|word| word.strip_prefix("admin="));
        let url = format!("http://{}/metrics", address.context("the log names no admin listener")?);
        // The server of a node has the node's network namespace.
        let mut curl = Command::new("nsenter");
        curl.args(["--net", "--target", &self.child.id().to_string()]);
        let output = curl.args(["curl", "-fsS", "--noproxy", "*", "--max-time", "60", &url]).output()?;
        ensure!(output.status.success(), "scraping {url}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    pub(crate) fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let value = self.scrape()?.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.with_context(|| format!("{} has no metric {name}", self.name))
    }

    /// The highest memory use of the server's cgroup in bytes. It includes memory of the kernel.
    pub(crate) fn cgroup_peak(&self) -> Option<u64> {
        self.cgroups.peak_bytes()
    }

    /// The share of periods in which the CPU quota stopped the server, if there is a quota.
    pub(crate) fn throttled(&self) -> Option<f64> {
        self.cgroups.throttled()
    }

    /// The end of the server's log, to append to an error message.
    pub(crate) fn log_tail(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        match &lines[lines.len().saturating_sub(LOG_LINES)..] {
            [] => String::new(),
            tail => format!("; the end of its log: {}", tail.join(" | ")),
        }
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        stop_child(&mut self.child, STOP_TIMEOUT);
    }
}
