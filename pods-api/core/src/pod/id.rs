//! Types for the identifiers of pods, containers, cgroups, processes and revisions.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;

use pods_api_wire::names::is_dns_label;

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// The identifier's text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.into())
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(text.into())
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}

text_id! {
    /// `metadata.uid`. Case-sensitive, ordered by bytes. Never used for another pod.
    PodUid
}
text_id! {
    /// `metadata.uid` of a namespace. That of `kube-system` identifies the cluster.
    NamespaceUid
}
text_id! {
    /// `metadata.uid` of a Node.
    NodeUid
}
text_id! {
    /// `metadata.namespace`.
    Namespace
}
text_id! {
    /// `metadata.name`.
    PodName
}
text_id! {
    /// The name of this node, lower case.
    NodeName
}
text_id! {
    /// A container's ID in the container runtime. A pod status has it with a scheme, such as `containerd://`.
    ContainerId
}
text_id! {
    /// A pod sandbox's ID in the container runtime.
    SandboxId
}

impl Namespace {
    /// Whether this is a valid name of a namespace: an RFC 1123 label.
    pub fn is_valid(name: &str) -> bool {
        is_dns_label(name)
    }
}

/// A process ID (tgid) in this server's PID namespace. Never 0, which the kernel reports for a process that
/// this namespace does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pid(NonZeroU32);

impl Pid {
    /// Returns `None` for 0 and negative numbers, which do not identify a single process.
    pub fn new(number: i32) -> Option<Self> {
        u32::try_from(number).ok().and_then(NonZeroU32::new).map(Self)
    }

    /// The number for system calls, 1 or more.
    pub fn as_raw(self) -> i32 {
        self.0.get().cast_signed()
    }
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A cgroup's ID in the kernel: the inode number of its cgroup2 directory. `bpf_get_current_cgroup_id`
/// returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CgroupId(pub u64);

impl fmt::Display for CgroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a change. Each change has a greater one than the change before, also after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The first eight bytes of a UID as a number. Different prefixes have the same order as their UIDs.
///
/// The prefixes of a chunk are next to each other in memory, so searches compare them first. Only if two are
/// equal, a search reads the UIDs themselves. That is rare: the first eight bytes of UIDs are random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UidPrefix(u64);

impl UidPrefix {
    pub(super) fn of(uid: &str) -> Self {
        // Zeros fill up a shorter UID. Zero is the smallest byte, so the UID sorts before all longer ones
        // that begin with it.
        let mut prefix = [0; 8];
        let len = uid.len().min(prefix.len());
        prefix[..len].copy_from_slice(&uid.as_bytes()[..len]);
        Self(u64::from_be_bytes(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_and_below_name_no_process() {
        assert_eq!(Pid::new(0), None);
        assert_eq!(Pid::new(-1), None);
        assert_eq!(Pid::new(i32::MAX).map(Pid::as_raw), Some(i32::MAX));
    }

    #[test]
    fn prefixes_order_uids_as_their_bytes_do() {
        let mut uids = ["", "\0", "a", "a\0", "ab", "abcdefgh", "abcdefghi", "abcdefgi", "b", "\u{10ffff}"];
        uids.sort_unstable();
        for pair in uids.windows(2) {
            assert!(UidPrefix::of(pair[0]) <= UidPrefix::of(pair[1]), "{pair:?}");
        }
        assert!(UidPrefix::of("abcdefgh") < UidPrefix::of("abcdefgi"));
    }
}
