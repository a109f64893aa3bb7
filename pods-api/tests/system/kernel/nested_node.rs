//! A node that runs in a container, as in kind: it has namespaces of its own for processes and cgroups.

use super::callers::{AGENT, CONTAINER};
use super::can_load;
use crate::cgroups::{CgroupDriver, Cgroups, remove};
use crate::harness::{Setup, TIMEOUT, eventually};

const ENTER: &str =
    "echo $$ >\"$0/cgroup.procs\" && exec unshare --cgroup --pid --fork --mount-proc --kill-child \"$@\"";
const MOUNT: &str = "umount -R -l /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && mount -t bpf bpf /sys/fs/bpf \
    && exec \"$@\"";

#[test]
fn node_in_a_container_gets_its_own_events_and_a_true_message() {
    if !can_load() {
        return;
    }
    for root in ["--cgroup-root=/kubepods", "--cgroup-root=/"] {
        let (node, neighbour) = (Cgroups::new(), Cgroups::new());
        node.create("kubepods");
        let wrapper = ["sh", "-c", ENTER, node.root().to_str().unwrap(), "sh", "-c", MOUNT, "sh"];
        let server = Setup::new().within(&wrapper).arguments(&["--ebpf=require", root]).start();
        server.wait_for_report("this is normal if the node itself runs in a container");
        neighbour.container(CgroupDriver::Cgroupfs, AGENT, "other");
        let container = node.container(CgroupDriver::Cgroupfs, AGENT, CONTAINER);
        let containers = || server.metric("pods_api_kernel_cgroups{kind=\"containers\"}");
        eventually("the new container", TIMEOUT, || containers().filter(|count| *count > 0.0));
        remove(container.parent().unwrap()).unwrap();
        server.wait_for_report("0 cgroups of pods and containers");
        assert_eq!(
            (containers(), server.metric("pods_api_kernel_scans_total")),
            (Some(1.0), Some(1.0)),
            "{root}"
        );
    }
}
