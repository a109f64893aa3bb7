//! Stands in for `sources/kernel` in the standby, in tests and in benchmarks, which run without it.

use std::os::fd::BorrowedFd;
use std::task::Waker;

use super::identity::{Identify, Identity};
use crate::pod::{CgroupId, Locate, Located, Pid, PodLocation, Snapshot};

/// Finds no processes.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoProcesses;

impl Identify for NoProcesses {
    fn identify(&self, _: Pid, _: BorrowedFd<'_>) -> Identity {
        Identity::Unknown
    }
}

impl Locate for NoProcesses {
    fn process(&self, _: Pid, _: &Snapshot) -> Located {
        Located::Never("this server does not look at processes".into())
    }

    fn cgroup(&self, _: CgroupId, _: &Snapshot) -> Located {
        Located::Never("this server does not look at cgroups".into())
    }

    fn cgroup_path(&self, _: &str, _: &Snapshot) -> Located {
        Located::Never("this server does not look at cgroups".into())
    }

    fn containers(&self, _: &str, _: usize, _: &Snapshot) -> Vec<PodLocation> {
        Vec::new()
    }

    fn add_waker(&self, _: &Waker) {}
}
