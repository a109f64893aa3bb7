//! Creates cgroups for a server. They measure its highest memory use, including socket buffers. They can also
//! limit its CPU time or its memory, because node agents often have such limits.
//!
//! If this process may not create cgroups, the memory use is unknown, and a limit is an error.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, ensure};
use procfs::ProcessCGroup;
use procfs::process::Process;

/// The period of a quota. The kernel and Kubernetes have the same default.
const PERIOD_MICROS: u64 = 100_000;

const MEMORY_PEAK_FILES: [&str; 2] = ["memory.max_usage_in_bytes", "memory.peak"];

/// The cgroups of one server, by default none. Dropping them removes them.
#[derive(Debug, Default)]
pub(crate) struct ServerCgroups {
    memory: Option<Cgroup>,
    cpu: Option<Cgroup>,
}

/// A cgroup that measures memory, or limits CPU time or PIDs.
#[derive(Debug)]
pub(crate) struct Cgroup {
    directory: PathBuf,
    /// The file with the memory peak or the CPU quota.
    file: &'static str,
}

/// The number in the name of the next cgroup.
static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);

impl ServerCgroups {
    /// Creates the cgroups, with cgroup v1 or v2. `cpu_quota` is a number of CPUs.
    pub(crate) fn create(cpu_quota: Option<f64>) -> anyhow::Result<Self> {
        let cpu = cpu_quota.map(create_with_quota).transpose()?;
        // With cgroup v2, a process has only one cgroup, so the cgroup with the quota also measures the
        // memory.
        let is_shared = cpu.as_ref().is_some_and(|cpu| cpu.file == "cpu.max");
        let memory = if is_shared { None } else { Cgroup::create("memory", MEMORY_PEAK_FILES) };
        Ok(Self { memory, cpu })
    }

    /// Creates a cgroup with a memory limit.
    pub(crate) fn with_memory_limit(bytes: u64) -> anyhow::Result<Self> {
        let memory = Cgroup::create("memory", MEMORY_PEAK_FILES)
            .context("a memory limit needs the right to create cgroups with the memory controller")?;
        let limit_file = if memory.file == "memory.peak" { "memory.max" } else { "memory.limit_in_bytes" };
        memory.write(limit_file, &bytes.to_string())?;
        Ok(Self { memory: Some(memory), cpu: None })
    }

    /// Moves a process into the cgroups. Its later threads and children will be there, too.
    pub(crate) fn add(&self, pid: u32) -> anyhow::Result<()> {
        if let Some(cpu) = &self.cpu {
            cpu.write("cgroup.procs", &pid.to_string()).context("applying the CPU quota")?;
        }
        if let Some(memory) = &self.memory {
            let _ = memory.write("cgroup.procs", &pid.to_string());
        }
        Ok(())
    }

    /// The highest memory use in bytes, including memory of the kernel.
    pub(crate) fn peak_bytes(&self) -> Option<u64> {
        let path = match (&self.memory, &self.cpu) {
            (Some(memory), _) => memory.directory.join(memory.file),
            (None, cpu) => cpu.as_ref()?.directory.join("memory.peak"),
        };
        // A peak of 0 means that no process was in the cgroup.
        std::fs::read_to_string(path).ok()?.trim().parse().ok().filter(|peak| *peak > 0)
    }

    /// The share of periods in which the quota stopped the server.
    pub(crate) fn throttled(&self) -> Option<f64> {
        let text = std::fs::read_to_string(self.cpu.as_ref()?.directory.join("cpu.stat")).ok()?;
        throttled(&text)
    }
}

fn throttled(cpu_stat: &str) -> Option<f64> {
    let value =
        |name: &str| cpu_stat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    let periods = value("nr_periods ")?;
    Some(if periods > 0.0 { value("nr_throttled ")? / periods } else { 0.0 })
}

fn create_with_quota(cores: f64) -> anyhow::Result<Cgroup> {
    ensure!(cores > 0.0 && cores.is_finite(), "a CPU quota must be a positive number of CPUs");
    let quota = (cores * PERIOD_MICROS as f64) as u64;
    let cpu = Cgroup::create("cpu", ["cpu.cfs_quota_us", "cpu.max"])
        .context("a CPU quota needs the right to create cgroups with the cpu controller")?;
    cpu.write(cpu.file, &quota.to_string())?;
    Ok(cpu)
}

impl Cgroup {
    /// Creates a cgroup that has one of `files`, the names in cgroup v1 and v2. Tries the cgroup of this
    /// process first, then those above it, because with cgroup v2 a cgroup with processes has no controllers
    /// for its children.
    pub(crate) fn create(controller: &str, [v1, v2]: [&'static str; 2]) -> Option<Self> {
        let mount = Path::new("/sys/fs/cgroup");
        let is_v2 = mount.join("cgroup.controllers").exists();
        let (root, file) = if is_v2 { (mount.to_owned(), v2) } else { (mount.join(controller), v1) };
        // With cgroup v2, a process has only one cgroup, for all controllers.
        let is_own = |own: &ProcessCGroup| is_v2 || own.controllers.iter().any(|name| name == controller);
        let own = Process::myself().ok()?.cgroups().ok()?.into_iter().find(is_own)?;
        Path::new(own.pathname.trim_start_matches('/')).ancestors().find_map(|ancestor| {
            let parent = root.join(ancestor);
            remove_abandoned(&parent);
            let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
            let directory = parent.join(format!("pods-bench-{}-{number}", std::process::id()));
            std::fs::create_dir(&directory).ok()?;
            // If the file is missing, the drop removes the directory.
            Some(Self { directory, file }).filter(|cgroup| cgroup.directory.join(file).exists())
        })
    }

    pub(crate) fn write(&self, file: &str, value: &str) -> anyhow::Result<()> {
        let path = self.directory.join(file);
        std::fs::write(&path, value).with_context(|| format!("writing {value} to {}", path.display()))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // This needs an empty cgroup, so the server must end first.
        let _ = std::fs::remove_dir(&self.directory);
    }
}

/// Removes the cgroups of earlier runs that were killed.
fn remove_abandoned(parent: &Path) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix("pods-bench-")?.split('-').next());
        if pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            // Fails if there is still a process.
            let _ = std::fs::remove_dir(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroups_are_removed_on_drop() {
        // There are no directories if this process may not create cgroups.
        let cgroups = ServerCgroups::create(None).unwrap();
        let directories: Vec<_> = cgroups.memory.iter().map(|memory| memory.directory.clone()).collect();
        assert!(directories.iter().all(|directory| directory.is_dir()));
        drop(cgroups);
        assert!(!directories.iter().any(|directory| directory.exists()));
    }

    #[test]
    fn quota_stops_a_busy_process() {
        let Ok(cgroups) = ServerCgroups::create(Some(0.1)) else {
            assert!(!rustix::process::geteuid().is_root(), "root can set a quota");
            return;
        };
        assert_eq!(cgroups.throttled(), Some(0.0));
        let mut busy = std::process::Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        cgroups.add(busy.id()).unwrap();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
        while cgroups.throttled() == Some(0.0) {
            assert!(std::time::Instant::now() < deadline, "a busy loop is not stopped");
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        busy.kill().unwrap();
        busy.wait().unwrap();
    }

    #[test]
    fn share_of_throttled_periods_is_parsed() {
        assert_eq!(throttled("nr_periods 8\nnr_throttled 2\nthrottled_time 5\n"), Some(0.25));
        assert_eq!(throttled("usage_usec 1\nnr_periods 0\nnr_throttled 0\n"), Some(0.0));
        assert_eq!(throttled("usage_usec 1\n"), None);
    }
}
