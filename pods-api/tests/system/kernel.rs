//! Tests of the eBPF programs with real cgroups and processes. They need root. `cargo xtask vm` runs them on
//! other kernels.

mod callers;
mod capabilities;
mod events;
mod exits;
mod idle;
mod limits_of_root;
mod lookups;
mod maps;
mod nested_node;
pub(crate) mod pages;
mod pins;
mod pod;
mod rules;
mod shares;
mod storm;
mod supported_node;
mod unavailable;
mod users;

use pods_api_core::cgroup::path::CgroupRoot;
use pods_api_sources::kernel::{
    DEFAULT_RING_BYTES, EbpfConfig, EbpfMode, Feed as _, KernelEvent, KernelPrograms,
};

pub(crate) use self::pins::MountNamespace;
use self::pod::PodCgroups;
pub(crate) use self::storm::flood_pod;
use crate::harness::{cannot_run, eventually};

/// Whether this machine can load the programs. If not, reports the reason.
#[track_caller]
pub(crate) fn can_load() -> bool {
    let problem = if !rustix::process::geteuid().is_root() {
        "not root"
    } else if !pods_api_sources::kernel::is_built_with_ebpf() {
        "built without eBPF"
    } else {
        return true;
    };
    cannot_run(problem);
    false
}

/// The programs, attached for one test and not pinned.
struct Programs(KernelPrograms);

impl Programs {
    /// Loads the programs. `None` if this machine cannot.
    #[track_caller]
    fn load(ring_bytes: u32) -> Option<Self> {
        Self::load_below(CgroupRoot::default(), ring_bytes)
    }

    /// Creates the cgroups of a pod, and loads programs that see no others.
    #[track_caller]
    fn with_pod() -> Option<(Self, PodCgroups)> {
        let cgroups = can_load().then(PodCgroups::new)?;
        Some((Self::load_below(cgroups.root(), DEFAULT_RING_BYTES)?, cgroups))
    }

    /// How many processes were attached, have executed a program, and have exited.
    fn process_counts(&self) -> Vec<u64> {
        self.0
            .status
            .received()
            .filter(|(kind, _)| kind.starts_with("process_"))
            .map(|(_, count)| count)
            .collect()
    }

    #[track_caller]
    fn load_below(cgroup_root: CgroupRoot, ring_bytes: u32) -> Option<Self> {
        if !can_load() {
            return None;
        }
        let config = EbpfConfig { mode: EbpfMode::Require, ring_bytes, is_pinned: false, cgroup_root };
        Some(Self(pods_api_sources::kernel::load(&config).unwrap_or_else(|refusal| panic!("{refusal}"))))
    }

    /// Reads events until `enough` returns `true`. Returns the events.
    #[track_caller]
    fn events_until(
        &mut self,
        what: &str,
        mut enough: impl FnMut(&[KernelEvent]) -> bool,
    ) -> Vec<KernelEvent> {
        let mut events = Vec::new();
        eventually(what, crate::harness::TIMEOUT, || {
            self.0.ring.drain(&mut |event| events.push(event));
            enough(&events).then_some(())
        });
        events
    }
}
