//! Reads the path of a new cgroup, and finds its role. Cgroups outside of the node have none.

use aya_ebpf::Global;
use aya_ebpf::helpers::generated::bpf_probe_read_kernel_str;
use pods_api_common::{PATH_BYTES, PathEvent, Role, path_hash};

use crate::cgroups::MAX_DEPTH;
use crate::events::count;
use crate::kernel::Cgroup;
use crate::maps::SCRATCH;

/// The name of a pod begins within this distance after `kubepods`.
const REST_BYTES: usize = 256;

// `sources/kernel/scope.rs` sets and explains these.
#[unsafe(no_mangle)]
static MOUNT_ID: Global<u64> = Global::new(0);
#[unsafe(no_mangle)]
static ROOT_BYTES: Global<u32> = Global::new(0);
#[unsafe(no_mangle)]
static ROOT_HASH: Global<u32> = Global::new(0);
#[unsafe(no_mangle)]
static ROOT_NAME_START: Global<u32> = Global::new(0);

/// Returns the part of a cgroup's path below the directory that the server has mounted. The inner option is
/// `None` if the cgroup is outside of the node's cgroup root.
#[inline(always)]
pub fn on_node(cgroup: Cgroup, path: *const u8) -> Option<Option<*const u8>> {
    let Some(path) = below_mount(cgroup, path)? else { return Some(None) };
    Some(is_in_root(path)?.then_some(path))
}

/// In a cgroup namespace, the server knows only the ID of the mounted directory.
#[inline(always)]
fn below_mount(mut cgroup: Cgroup, mut path: *const u8) -> Option<Option<*const u8>> {
    let mut is_below = false;
    for _ in 0..MAX_DEPTH + 1 {
        is_below |= cgroup.id()? == MOUNT_ID.load();
        let Some(parent) = cgroup.parent() else { break };
        if is_below {
            path = path.wrapping_add(1 + read(cgroup.name()?)?.1);
        }
        cgroup = parent;
    }
    Some(is_below.then_some(path))
}

/// Whether a path below the mount is in the node's cgroup root.
#[inline(always)]
fn is_in_root(path: *const u8) -> Option<bool> {
    let (event, length) = read(path)?;
    let (start, rest) = event.path.split_at_checked(ROOT_BYTES.load() as usize)?;
    Some(
        length >= start.len()
            && matches!(rest.first(), Some(0 | b'/'))
            && path_hash(start) == ROOT_HASH.load(),
    )
}

/// Reads `path` into an event. Returns the event and the length of the path without NUL, or `PATH_BYTES` if
/// the path may be truncated.
#[inline(always)]
pub fn read(path: *const u8) -> Option<(&'static mut PathEvent, usize)> {
    // SAFETY: the map exists as long as the program, and only one program on this CPU uses the value (see
    // `SCRATCH`).
    let event = unsafe { &mut *SCRATCH.get_ptr_mut(0)? };
    // SAFETY: the destination has `PATH_BYTES` bytes. The helper checks the source.
    let read =
        unsafe { bpf_probe_read_kernel_str(event.path.as_mut_ptr().cast(), PATH_BYTES as u32, path.cast()) };
    if read <= 0 {
        count(|counters| &mut counters.read_failed);
        return None;
    }
    // The result includes the NUL. A path that fills the buffer may be truncated.
    let read = read as usize;
    Some((event, if read >= PATH_BYTES { PATH_BYTES } else { read - 1 }))
}

/// Does what [`Role::of_path`] does, and overwrites the event. Reads the rest of the path again, because the
/// verifier would check a loop that continues in the same buffer once for each position.
#[inline(always)]
pub fn role(path: *const u8) -> Option<Option<Role>> {
    let path = path.wrapping_add(ROOT_NAME_START.load() as usize);
    let (event, length) = read(path)?;
    // The rest of a truncated path can still name a pod.
    let Some(end) = Role::end_of_kubepods(&event.path) else { return (length < PATH_BYTES).then_some(None) };
    Some(Some(Role::after_kubepods(&read(path.wrapping_add(end))?.0.path[..REST_BYTES])))
}
