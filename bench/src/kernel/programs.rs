//! The run time of eBPF programs, which the kernel measures.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};

const SWITCH: &str = "/proc/sys/kernel/bpf_stats_enabled";

/// Makes the kernel measure the run time. Dropping it restores the old setting, because the measurement slows
/// all programs down.
pub(super) struct ProgramStatistics {
    before: String,
}

impl ProgramStatistics {
    pub(super) fn enable() -> anyhow::Result<Self> {
        let before = std::fs::read_to_string(SWITCH).with_context(|| format!("reading {SWITCH}"))?;
        std::fs::write(SWITCH, "1").with_context(|| format!("writing {SWITCH}"))?;
        Ok(Self { before })
    }
}

impl Drop for ProgramStatistics {
    fn drop(&mut self) {
        let _ = std::fs::write(SWITCH, &self.before);
    }
}

/// The run time of all eBPF programs of one process.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct RunTime {
    pub(super) nanos: u64,
    pub(super) count: u64,
}

impl RunTime {
    /// Reads the run time from the descriptors of a process.
    pub(super) fn of(pid: u32) -> anyhow::Result<Self> {
        // Several descriptors can refer to one program.
        let programs: BTreeMap<_, _> = descriptors(pid)?.filter_map(|text| parse(&text)).collect();
        ensure!(!programs.is_empty(), "the server has no eBPF program");
        let sum = |field: fn(&Self) -> u64| programs.values().map(field).sum();
        Ok(Self { nanos: sum(|time| time.nanos), count: sum(|time| time.count) })
    }

    pub(super) fn since(&self, earlier: &Self) -> Self {
        Self {
            nanos: self.nanos.saturating_sub(earlier.nanos),
            count: self.count.saturating_sub(earlier.count),
        }
    }
}

/// The memory of the eBPF maps of a process.
pub(super) fn map_bytes(pid: u32) -> anyhow::Result<u64> {
    let size = |text: String| value(&text, "map_id:").zip(value(&text, "memlock:"));
    Ok(descriptors(pid)?.filter_map(size).collect::<BTreeMap<_, _>>().values().sum())
}

/// What the kernel says about each descriptor of a process.
fn descriptors(pid: u32) -> anyhow::Result<impl Iterator<Item = String>> {
    let directory = format!("/proc/{pid}/fdinfo");
    let entries = std::fs::read_dir(&directory).with_context(|| format!("reading {directory}"))?;
    Ok(entries.flatten().filter_map(|entry| std::fs::read_to_string(entry.path()).ok()))
}

fn value(fdinfo: &str, name: &str) -> Option<u64> {
    fdinfo.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Returns ID and run time if the descriptor is a program.
fn parse(fdinfo: &str) -> Option<(u64, RunTime)> {
    let value = |name| value(fdinfo, name);
    // Links have a `prog_id`, too.
    value("prog_type:")?;
    Some((value("prog_id:")?, RunTime { nanos: value("run_time_ns:")?, count: value("run_cnt:")? }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_maps_have_no_run_time() {
        let program = "pos:\t0\nflags:\t02000002\nprog_type:\t17\nprog_jited:\t1\nprog_id:\t7\nrun_time_ns:\t900\nrun_cnt:\t3\n";
        assert_eq!(parse(program), Some((7, RunTime { nanos: 900, count: 3 })));
        assert_eq!(parse("link_type:\traw_tracepoint\nlink_id:\t1\nprog_id:\t7\n"), None);
        assert_eq!(parse("pos:\t0\nmap_type:\t27\n"), None);
        assert!(RunTime::of(std::process::id()).is_err());
    }
}
