//! Counts the runs of the eBPF programs that the kernel has skipped.
//!
//! While a task is preempted in a program, the kernel skips that program for the other tasks of its CPU, and
//! only counts this in the program's `recursion_misses`. Nothing wakes the server for it, so the control
//! thread reads the counts every second.

use std::fs::File;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering};

/// What the server does after a program was skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    /// Nothing. A process lacks its entry, so lookups read `/proc`.
    Nothing,
    /// Removes the entries of processes that have ended. The event of its empty cgroup reports the end of a
    /// container.
    Sweep,
    /// Reads all cgroups and containers again, as after a full ring buffer.
    Scan,
}

/// The skipped runs of all programs.
#[derive(Debug, Default)]
pub(super) struct Skips(Vec<ProgramSkips>);

#[derive(Debug)]
struct ProgramSkips {
    /// The program's file in `/proc/self/fdinfo`.
    info: File,
    repair: Repair,
    /// The count at the last [`Skips::update`]. The control thread writes it, and the `kernel` thread reads
    /// it. `Relaxed` is enough, because waking that thread orders the accesses.
    seen: AtomicU64,
}

impl Skips {
    /// Starts to count for a loaded program.
    pub(super) fn add(&mut self, program: BorrowedFd<'_>, repair: Repair) {
        match File::open(format!("/proc/self/fdinfo/{}", program.as_raw_fd())) {
            Ok(info) => self.0.push(ProgramSkips { info, repair, seen: AtomicU64::new(0) }),
            Err(error) => {
                tracing::warn!(%error, "cannot count the skipped runs of an eBPF program; mount /proc");
            }
        }
    }

    /// Reads the counts of the programs with this repair. Returns whether one has grown since the last call.
    pub(super) fn update(&self, repair: Repair) -> bool {
        let mut has_grown = false;
        for program in self.with(repair) {
            let count = program.read();
            let seen_before = program.seen.fetch_max(count, Ordering::Relaxed);
            if count > seen_before {
                has_grown = true;
            }
        }
        has_grown
    }

    /// The skipped runs that [`Skips::update`] has found for this repair.
    pub(super) fn seen(&self, repair: Repair) -> u64 {
        self.with(repair).map(|program| program.seen.load(Ordering::Relaxed)).sum()
    }

    /// Reads the skipped runs of all programs.
    pub(super) fn total(&self) -> u64 {
        self.0.iter().map(ProgramSkips::read).sum()
    }

    fn with(&self, repair: Repair) -> impl Iterator<Item = &ProgramSkips> {
        self.0.iter().filter(move |program| program.repair == repair)
    }
}

impl ProgramSkips {
    /// Reads how often the program was skipped. A kernel without this count skips nothing.
    fn read(&self) -> u64 {
        let mut text = [0; 1024];
        let length = self.info.read_at(&mut text, 0).unwrap_or(0);
        let mut lines = str::from_utf8(&text[..length]).unwrap_or_default().lines();
        lines.find_map(|line| line.strip_prefix("recursion_misses:")?.trim().parse().ok()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_skip_causes_the_repair_of_its_program_once() {
        let program = |repair| ProgramSkips { info: tempfile::tempfile().unwrap(), repair, seen: 0.into() };
        let skips = Skips([Repair::Nothing, Repair::Sweep, Repair::Scan, Repair::Scan].map(program).into());
        let skip = |index: usize, count: u64| {
            let text =
                format!("prog_type:\t17\nrun_cnt:\t0\nrecursion_misses:\t{count}\nverified_insns:\t9\n");
            skips.0[index].info.write_all_at(text.as_bytes(), 0).unwrap();
        };
        let repairs = || [Repair::Sweep, Repair::Scan].map(|repair| skips.update(repair));
        skip(0, 7);
        assert_eq!((repairs(), skips.total()), ([false, false], 7));
        skip(1, 90);
        assert_eq!([repairs(), repairs()], [[true, false], [false, false]]);
        skip(2, 1);
        skip(3, 2);
        assert_eq!([repairs(), repairs()], [[false, true], [false, false]]);
        assert_eq!((skips.seen(Repair::Scan), skips.total()), (3, 100));
    }
}
