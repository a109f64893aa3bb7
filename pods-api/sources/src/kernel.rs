//! Watches the cgroups and processes of pods, and finds the pod of a process, cgroup or container.
//!
//! `load` loads the eBPF programs once, before the server starts its threads. The `kernel` thread then
//! handles their events, or those of inotify. Other threads use `locator`, which reads the maps of the
//! programs, the tables of the `kernel` thread, and `/proc`.

pub mod btf;
mod cgroups;
mod containers;
mod ebpf_maps;
mod event;
mod exits;
mod hierarchy;
mod inotify;
mod load;
mod locator;
mod logger;
mod map_sizes;
mod memory_cgroup;
mod namespace;
mod node_user;
mod object;
mod offsets;
mod pins;
mod process_cgroups;
mod processes;
mod resolve;
mod ring;
mod scan;
mod scope;
mod seed;
mod shared_maps;
mod skips;
mod status;
mod sweep;
mod thread;
mod tracker;
mod unavailable;
mod view;

pub use containers::ContainerThread;
pub use event::{CgroupMap, CgroupOwner, Feed, KernelEvent};
pub use exits::{ExitWatcher, FirstExit};
pub use hierarchy::is_cgroup_missing;
pub use load::{DEFAULT_RING_BYTES, EbpfConfig, EbpfMode, KernelPrograms, load, load_as_configured};
pub use locator::Locator;
pub use memory_cgroup::{CgroupLimit, MemoryCgroup};
pub use object::is_built_with_ebpf;
pub use status::{EbpfState, EbpfStatus};
pub use thread::{KernelConfig, KernelThread};
pub use unavailable::{EbpfUnavailable, does_map_access_need_capability};
pub use view::KernelView;
