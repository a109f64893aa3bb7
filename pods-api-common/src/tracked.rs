//! Entries of the map `pods_tracked`: what a cgroup is, and how much of its share of the maps and the ring
//! buffer a pod uses.
//!
//! No lock guards an entry, so a count can be off by a few. The counts only limit a pod, and identify
//! nothing.

use core::mem::size_of;

/// The size of `pods_tracked` and `pods_cgroups16k`. 1,000 pods of four containers have 11,000 cgroups with
/// crun.
pub const MAP_ENTRIES: u32 = 16_384;
/// The number of slots in the array `pods_outside`. A cgroup uses the slot of its ID modulo this number,
/// which is prime because IDs grow in even steps.
#[doc(hidden)]
pub const OUTSIDE_SLOTS: u32 = 16_381;
/// The most containers of one pod in `pods_tracked`. Further ones count as cgroups below a container.
pub const POD_CONTAINERS: u32 = 256;
/// The most processes of one pod in `pods_processes`.
pub const POD_PROCESSES: u32 = 2_048;

/// What a tracked cgroup is.
#[repr(u32)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// `kubepods`, or a cgroup between that and the pods.
    AbovePods = 1,
    /// The cgroup of a pod.
    Pod = 2,
    /// A cgroup directly below that of a pod. It also stands for all cgroups below it.
    Container = 3,
}

impl Role {
    /// Finds the role of a cgroup that is not below a pod. `None` if its path lacks `kubepods`.
    #[must_use]
    pub fn of_path(path: &[u8]) -> Option<Self> {
        path.get(Self::end_of_kubepods(path)?..).map(Self::after_kubepods)
    }

    /// The first step of [`Role::of_path`]: finds the position after `kubepods`.
    #[inline]
    #[must_use]
    pub fn end_of_kubepods(path: &[u8]) -> Option<usize> {
        find_end(path, |window| window == u64::from_be_bytes(*b"kubepods"))
    }

    /// The second step: finds the role in the rest of the path.
    #[inline]
    #[must_use]
    pub fn after_kubepods(rest: &[u8]) -> Self {
        // The names of cgroupfs and of systemd.
        const POD: u32 = u32::from_be_bytes(*b"/pod");
        const POD_SLICE: u32 = u32::from_be_bytes(*b"-pod");
        find_end(rest, |window| matches!(window as u32, POD | POD_SLICE))
            .map_or(Self::AbovePods, |_| Self::Pod)
    }
}

/// An entry of the map `pods_tracked`, whose keys are cgroup IDs.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TrackedCgroup {
    /// The cgroup whose entry has the counts for this one: that of its pod, or itself.
    pub pod: u64,
    /// The number of a [`Role`].
    pub role: u32,
    /// The pod's containers in this map.
    pub containers: u32,
    /// The pod's entries in `pods_processes`.
    pub processes: u64,
    /// The pod's processes that have ended.
    pub ends: RecentCount,
    /// The pod's events of cgroups below its containers.
    pub nested_events: RecentCount,
    /// The victims of the OOM killer in this cgroup itself.
    pub victims: RecentCount,
}

impl TrackedCgroup {
    /// Creates an entry that has counted nothing.
    #[inline]
    #[must_use]
    pub fn new(role: Role, pod: u64) -> Self {
        Self { pod, role: role as u32, ..Self::default() }
    }

    /// Whether the cgroup has this role.
    #[inline]
    #[must_use]
    pub const fn is(&self, role: Role) -> bool {
        self.role == role as u32
    }
}

/// A count that is halved about once a second.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecentCount {
    period: u32,
    count: u32,
}

impl RecentCount {
    /// Adds one, unless the count has reached `limit`. Returns the new count if it did.
    #[inline]
    pub fn add(&mut self, now_nanos: u64, limit: u32) -> Option<u32> {
        let period = (now_nanos >> 30) as u32;
        if period > self.period {
            self.count >>= (period - self.period).min(31);
            self.period = period;
        }
        if self.count >= limit {
            return None;
        }
        self.count += 1;
        Some(self.count)
    }
}

/// Returns the position after the first eight bytes that match.
///
/// The text ends at a NUL. With a length as the end of the loop, the compiler would compare for equality, and
/// older verifiers cannot derive a limit from that.
#[inline]
fn find_end(text: &[u8], matches: impl Fn(u64) -> bool) -> Option<usize> {
    let mut window = 0;
    let last = text.iter().take_while(|byte| **byte != 0).position(|byte| {
        window = (window << 8) | u64::from(*byte);
        matches(window)
    });
    last.map(|last| last + 1)
}

// Without padding, the size is the sum of the fields.
const _: () = assert!(size_of::<TrackedCgroup>() == 8 + 4 + 4 + 8 + 3 * 8);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_recognized_in_every_layout() {
        for (path, role) in [
            ("/system.slice/podman.service", None),
            ("/a\0/kubepods", None),
            ("/pods-node/kubepods/burstable", Some(Role::AbovePods)),
            ("/kubelet.slice/kubelet-kubepods.slice", Some(Role::AbovePods)),
            ("/kubepods/podx", Some(Role::Pod)),
            ("/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podx.slice", Some(Role::Pod)),
            ("/system.slice/kubepods-podx.slice:cri-containerd:c1", Some(Role::Pod)),
        ] {
            assert_eq!(Role::of_path(path.as_bytes()), role, "{path}");
        }
    }

    #[test]
    fn half_of_a_limit_comes_back_each_second() {
        let mut recent = RecentCount::default();
        let added = |period: u64| (0..100).filter_map(|_| recent.add(period << 30, 8)).count();
        assert_eq!([5, 5, 4, 6, 1000].map(added), [8, 0, 0, 4, 8]);
    }
}
