//! The maps of the programs. Their types are in the object's BTF, so `bpftool map dump` shows the names of
//! the fields.
//!
//! All maps are preallocated. Before Linux 6.1, the kernel logs a warning when a tracing program uses a map
//! that allocates memory as it fills. This would also affect other programs that read `pods_cgroups`. The
//! loader sizes the maps of processes for the machine (`sources/kernel/map_sizes.rs`).

use aya_ebpf::btf_maps::{Array, HashMap, PerCpuArray, RingBuf};
use aya_ebpf::macros::btf_map;
use pods_api_common::{
    CgroupEntry, Counters, ENDED_SLOTS, EndedProcess, EventHeader, EventKind, MAP_ENTRIES, OUTSIDE_SLOTS,
    PathEvent, ProcessEntry, TrackedCgroup,
};

/// The ring buffer with the events. The loader can change its size.
#[btf_map(name = "pods_events")]
pub static EVENTS: RingBuf<EventHeader, { 512 * 1024 }> = RingBuf::new();

/// The numbers of sent and lost events, for each CPU.
#[btf_map(name = "pods_counters")]
pub static COUNTERS: PerCpuArray<Counters, 1> = PerCpuArray::new();

/// The numbers of the events that are only counted, by their kind, for each CPU.
#[btf_map(name = "pods_unsent")]
pub static UNSENT: PerCpuArray<[u64; EventKind::ALL.len()], 1> = PerCpuArray::new();

/// Each `CgroupCount`. Only `pods_mkdir` writes them, and the kernel runs that program under a lock.
#[btf_map(name = "pods_created")]
pub static CREATED: Array<u64, 3> = Array::new();

/// The IDs of new cgroups that belong to no pod. A slot keeps the newest of its cgroups.
#[btf_map(name = "pods_outside")]
pub static OUTSIDE: Array<u64, { OUTSIDE_SLOTS as usize }> = Array::new();

/// The cgroups whose events are reported: those that root or the node's user has created from `kubepods` down
/// to the containers.
#[btf_map(name = "pods_tracked")]
pub static TRACKED: HashMap<u64, TrackedCgroup, { MAP_ENTRIES as usize }> = HashMap::new();

/// The processes in tracked cgroups, from their fork to their exit, by thread group ID.
#[btf_map(name = "pods_processes")]
pub static PROCESSES: HashMap<u32, ProcessEntry, { MAP_ENTRIES as usize }> = HashMap::new();

/// The entries that the programs have added to `pods_processes` on each CPU, minus those that they have
/// removed.
#[btf_map(name = "pods_population")]
pub static POPULATION: PerCpuArray<u64, 1> = PerCpuArray::new();

/// The processes of pods that have ended. A new process or thread with the same ID empties the slot.
#[btf_map(name = "pods_ended")]
pub static ENDED: Array<EndedProcess, { ENDED_SLOTS as usize }> = Array::new();

/// The first processes of containers, by thread group ID. The server adds those that the container runtime
/// names. `pods_exit` removes them. The value is always 1. 1,000 pods of four containers need 4,000 entries.
#[btf_map(name = "pods_firsts")]
pub static FIRSTS: HashMap<u32, u32, 8192> = HashMap::new();

/// The pod of each cgroup. The server writes the entries, for other programs to read. `pods_rmdir` removes
/// them.
#[btf_map(name = "pods_cgroups")]
pub static CGROUPS: HashMap<u64, CgroupEntry, 4096> = HashMap::new();

/// The same entries, for nodes with more cgroups. See `sources/kernel/shared_maps.rs`.
#[btf_map(name = "pods_cgroups16k")]
pub static LARGE_CGROUPS: HashMap<u64, CgroupEntry, { MAP_ENTRIES as usize }> = HashMap::new();

/// Space to build the event of a new cgroup, which is too large for the stack. Only `pods_mkdir` uses it, and
/// the kernel runs that program under a lock.
#[btf_map(name = "pods_scratch")]
pub static SCRATCH: PerCpuArray<PathEvent, 1> = PerCpuArray::new();
