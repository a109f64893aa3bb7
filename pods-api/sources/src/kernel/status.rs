//! The status of the eBPF programs, for metrics and `/readyz`. The `kernel` thread writes it, and the control
//! thread reads it.

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use aya::maps::{MapData, PerCpuArray};
use pods_api_common::{Counters, EventKind};
use pods_api_process::lock;

use super::pins::Pins;
use super::skips::{Repair, Skips};
use super::unavailable::EbpfUnavailable;
use super::view::KernelView;

/// How long a loss is reported as a problem.
const LOSS_TIME: Duration = Duration::from_secs(60);
const FULL_MAP: &str = "a map of cgroups or containers is full, so readers of pods_cgroups can miss pods, and some exits \
    come only from the runtime; look for unused cgroups below kubepods";
/// What each kind of loss means, in the order of [`EbpfStatus::note_losses`].
const LOSSES: [&str; 3] = [
    "events were lost, so changes can be late; raise --ebpf-ring-bytes",
    FULL_MAP,
    "the map of processes is full, so new ones are looked up in /proc; look for pods with thousands of processes",
];

/// The status of the attached eBPF programs, or why the server runs without them.
pub type EbpfState = Result<Arc<EbpfStatus>, EbpfUnavailable>;

/// The counters of the eBPF programs, and of the events that the server has read.
///
/// Only the `kernel` thread changes the atomics, and scrapes read them. They do not depend on each other, so
/// `Relaxed` is enough.
pub struct EbpfStatus {
    pub(super) counters: PerCpuArray<MapData, Counters>,
    pub(super) unsent: PerCpuArray<MapData, [u64; EventKind::ALL.len()]>,
    pub(super) population: PerCpuArray<MapData, i64>,
    /// The entries that the server has added to `pods_processes`, minus those that it has removed.
    pub(super) own_entries: AtomicI64,
    pub(super) skips: Skips,
    pub(super) ring_bytes: u32,
    pub(super) pins_problem: Option<String>,
    /// Whether the pinned map of cgroups is missing although it was asked for, or is not that of this server.
    pub(super) lacks_pins: bool,
    /// The control thread moves them, and the `kernel` thread changes `pods_cgroups`. They are removed with
    /// the latter.
    pub(super) pins: Weak<Mutex<Option<Pins>>>,
    pub(super) received: [AtomicU64; EventKind::ALL.len()],
    pub(super) map_failures: AtomicU64,
    /// The entries that the small map of cgroups lacks.
    pub(super) overflow: AtomicUsize,
    /// One for each of [`LOSSES`]. Both threads update them.
    pub(super) losses: Mutex<[LossCount; LOSSES.len()]>,
}

/// How often one kind of loss has occurred.
#[derive(Clone, Copy, Default)]
pub(super) struct LossCount {
    count: u64,
    /// When the count was last seen to grow.
    last_growth: Option<Instant>,
}

impl EbpfStatus {
    /// Returns the counters of each CPU.
    pub fn counters(&self) -> Vec<Counters> {
        self.counters.get(&0, 0).map(|values| values.to_vec()).unwrap_or_default()
    }

    /// After a handover, moves the pins into place once the previous server has removed its own. Call this
    /// every second.
    pub fn check_pins(&self) {
        let Some(shared) = self.pins.upgrade() else { return };
        if let Some(pins) = lock(&shared).as_mut()
            && let Err(error) = pins.move_into_place()
        {
            tracing::debug!(%error, "cannot move the pins yet");
        }
    }

    /// Leaves the directory of the pins to the next server. The programs stay attached.
    pub fn release_pins(&self) {
        if let Some(pins) = self.pins.upgrade() {
            *lock(&pins) = None;
        }
    }

    /// Makes the `kernel` thread repair what skipped programs have missed. Call this every second.
    pub fn check_skips(&self, view: &KernelView) {
        if self.skips.update(Repair::Sweep) {
            view.request_sweep();
        }
        // The thread finds these among the lost events.
        if self.skips.update(Repair::Scan) {
            view.wake_thread();
        }
    }

    /// How often the kernel has skipped a program.
    pub fn skipped(&self) -> u64 {
        self.skips.total()
    }

    /// The number of entries in `pods_processes`.
    pub fn processes(&self) -> i64 {
        let of_programs = self.population.get(&0, 0).map_or(0, |cpus| cpus.iter().sum());
        (of_programs + self.own_entries.load(Ordering::Relaxed)).max(0)
    }

    pub(super) fn count_own_entries(&self, change: i64) {
        self.own_entries.fetch_add(change, Ordering::Relaxed);
    }

    /// The number of lost events that only a scan can replace.
    pub(super) fn lost(&self) -> u64 {
        let counters = self.counters();
        self.note_losses(&counters);
        counters.iter().map(Counters::lost).sum::<u64>() + self.skips.seen(Repair::Scan)
    }

    /// Records which counters of losses have grown since the last call. `counters` has one element for each
    /// CPU.
    ///
    /// Returns when each was last seen to grow, or `None` if it never has, in this order: the ring buffer was
    /// full, a cgroup could not be written to a map, the map of processes was full. What is left out because
    /// a pod has exceeded its own limit does not count.
    fn note_losses(&self, counters: &[Counters]) -> [Option<Instant>; LOSSES.len()] {
        let sum = |field: fn(&Counters) -> u64| counters.iter().map(field).sum::<u64>();
        let counts = [
            sum(|cpu| cpu.ring_full),
            sum(|cpu| cpu.tracked_full) + self.map_failures(),
            sum(|cpu| cpu.processes_full),
        ];

        let mut losses = lock(&self.losses);
        for (loss, count) in losses.iter_mut().zip(counts) {
            if count > loss.count {
                *loss = LossCount { count, last_growth: Some(Instant::now()) };
            }
        }
        losses.map(|loss| loss.last_growth)
    }

    /// Describes each kind of loss that has occurred in the minute before `now`, and what to do about it.
    pub fn problems(&self, now: Instant) -> Vec<&'static str> {
        let last_losses = self.note_losses(&self.counters());
        let mut problems = Vec::new();
        for (text, last_loss) in LOSSES.into_iter().zip(last_losses) {
            if last_loss.is_some_and(|at| now < at + LOSS_TIME) {
                problems.push(text);
            }
        }
        problems
    }

    /// Whether other programs cannot read the map of cgroups, or miss entries in it. All other losses have a
    /// fallback.
    pub fn is_degraded(&self, now: Instant) -> bool {
        self.lacks_pins || self.problems(now).contains(&FULL_MAP)
    }

    /// Records how many entries the small map of cgroups lacks. With the first one, pins the large map in its
    /// place.
    pub(super) fn set_overflow(&self, entries: usize) {
        let before = self.overflow.swap(entries, Ordering::Relaxed);
        let has_just_filled = before == 0 && entries > 0;
        if !has_just_filled {
            return;
        }

        let Some(shared) = self.pins.upgrade() else { return };
        if let Some(pins) = lock(&shared).as_ref()
            && let Err(error) = pins.enlarge_shared_map()
        {
            tracing::warn!(%error, "pods_cgroups is full and cannot be replaced; read pods_cgroups16k");
        }
    }

    pub(super) fn count_received(&self, kind: EventKind) {
        // Kinds are numbered from 1.
        self.received[kind as usize - 1].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_map_failure(&self) {
        self.map_failures.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of events of each kind that the server has read, or that the programs have only counted.
    pub fn received(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let unsent = self.unsent.get(&0, 0).map(|cpus| cpus.to_vec()).unwrap_or_default();
        EventKind::ALL.iter().enumerate().map(move |(kind, (_, label))| {
            let read = self.received[kind].load(Ordering::Relaxed);
            let only_counted: u64 = unsent.iter().map(|cpu| cpu[kind]).sum();
            (*label, read + only_counted)
        })
    }

    /// How often an entry could not be written to the map `pods_cgroups`.
    pub fn map_failures(&self) -> u64 {
        self.map_failures.load(Ordering::Relaxed)
    }

    /// Describes the status in one line, for `/readyz?verbose` and `doctor`.
    pub fn summary(&self) -> String {
        let received: u64 = self.received().map(|(_, count)| count).sum();
        let counters = self.counters();
        let skipped = self.skipped();
        let lost = counters.iter().map(Counters::lost).sum::<u64>() + skipped;

        let mut text = format!(
            "attached, ring buffer of {} KiB, {received} events, {lost} lost",
            self.ring_bytes / 1024
        );
        if skipped > 0 {
            text =
                format!("{text} (the kernel skipped a program {skipped} times, and the maps were repaired)");
        }
        let over_share: u64 = counters.iter().map(|cpu| cpu.over_share).sum();
        if over_share > 0 {
            text = format!("{text}, {over_share} left out for pods above their share");
        }

        for problem in self.problems(Instant::now()) {
            text = format!("{text}; {problem}");
        }
        let overflow = self.overflow.load(Ordering::Relaxed);
        if overflow > 0 {
            text = format!(
                "{text}; readers of the map with 4,096 entries miss {overflow} cgroups; use pods_cgroups16k"
            );
        }
        if let Some(problem) = &self.pins_problem {
            text = format!("{text}; not pinned: {problem}");
        }
        text
    }
}
