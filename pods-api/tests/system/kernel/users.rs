//! Tests with cgroups that other users create. systemd allows this.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use pods_api_sources::kernel::{DEFAULT_RING_BYTES, KernelEvent};

use super::Programs;
use super::pod::{PodCgroups, cgroup_of, id, start_in};

const USER: u32 = 65534;

#[test]
fn cgroups_of_other_users_are_not_reported() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let cgroups = PodCgroups::new();
    let home = cgroups.top().join("user");
    std::fs::create_dir(&home).unwrap();
    chown(&home, Some(USER), Some(USER)).unwrap();
    let theirs = home.join("kubepods/podx/c1");
    let made = Command::new("mkdir").arg("-p").arg(&theirs).uid(USER).gid(USER).status().unwrap();
    assert!(made.success());
    // The programs do not report processes that root starts there, either.
    assert!(start_in(&theirs, &Command::new("true")).wait().unwrap().success());

    let mut child = cgroups.shell("exit 0");
    child.wait().unwrap();
    let exited = KernelEvent::CgroupPopulated { id: id(cgroups.container()), is_populated: false };
    let events = programs.events_until("the end of a pod's process", |events| events.contains(&exited));
    let theirs: Vec<_> = theirs.ancestors().take(3).map(id).collect();
    assert!(!events.iter().filter_map(cgroup_of).any(|cgroup| theirs.contains(&cgroup)), "{events:?}");
}
