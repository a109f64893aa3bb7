//! Reads the path of a new cgroup, and finds its role.

use aya_ebpf::helpers::generated::bpf_probe_read_kernel_str;
use pods_api_common::{PATH_BYTES, PathEvent, Role};

use crate::events::count;
use crate::maps::SCRATCH;

/// The name of a pod begins within this distance after `kubepods`.
const REST_BYTES: usize = 256;

/// Reads `path` into an event. Returns the event and the length of the path without NUL, or `PATH_BYTES` if the path
/// may be truncated.
#[inline(always)]
pub fn read(path: *const u8) -> Option<(&'static mut PathEvent, usize)> {
    // SAFETY: the map exists as long as the program, and only one program on this CPU uses the value (see `SCRATCH`).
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

/// Does what [`Role::of_path`] does, and overwrites the event. Reads the rest of the path again, because the verifier
/// would check a loop that continues in the same buffer once for each position.
#[inline(always)]
pub fn role(path: *const u8) -> Option<Role> {
    let end = Role::end_of_kubepods(&read(path)?.0.path)?;
    Some(Role::after_kubepods(&read(path.wrapping_add(end))?.0.path[..REST_BYTES]))
}
