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

pub(crate) use containers::ContainerThread;
pub use event::{CgroupMap, CgroupOwner, Feed, KernelEvent};
pub use exits::{ExitWatcher, FirstExit};
pub(crate) use hierarchy::is_cgroup_missing;
pub(crate) use load::load_as_configured;
pub use load::{DEFAULT_RING_BYTES, EbpfConfig, EbpfMode, KernelPrograms, load};
pub(crate) use locator::Locator;
pub(crate) use memory_cgroup::{CgroupLimit, MemoryCgroup};
pub use object::is_built_with_ebpf;
pub(crate) use status::{EbpfState, EbpfStatus};
pub(crate) use thread::{KernelConfig, KernelThread};
pub(crate) use unavailable::EbpfUnavailable;
pub use unavailable::does_map_access_need_capability;
pub(crate) use view::KernelView;
