use std::process::{Child, Command, Stdio};

use pods_api_core::pod::testing::{PodSketch, snapshot_of};
use pods_api_core::pod::{ArcCell, ByteMeter, PodStore, StoreConfig};

use super::super::cgroups::{CgroupTable, PodCgroup};
use super::super::view::KernelTables;
use super::*;

const UID: &str = "1e2d3c4b-0001-0002-0003-000000000004";

fn membership(text: &str, pods: &[&str]) -> Membership {
    let sketches: Vec<_> = pods.iter().map(|uid| PodSketch::new(uid)).collect();
    let (root, namespace) = (CgroupRoot::default(), CgroupNamespace::default());
    let is_forgeable = |path: &str| path.starts_with("/system.slice/forge.service");
    Membership::of(&text.replace("<uid>", UID), &root, &namespace, &snapshot_of(&sketches), is_forgeable)
}

fn is_in(uid: &str, container: &str) -> Membership {
    Membership::In(PodLocation { pod: uid.into(), container: Some(container.into()) })
}

#[test]
fn hierarchies_are_read_in_their_order() {
    // Cgroup v2 comes first, then v1 by controller. The first hierarchy with a pod is used.
    let pod = is_in(UID, "c1");
    assert_eq!(membership("0::/kubepods/pod<uid>/c1\n", &[]), pod);
    assert_eq!(membership("4:memory:/kubepods/pod<uid>/c1\n1:cpu,cpuacct:/\n0::/\n", &[]), pod);
    let both = "9:name=systemd:/kubepods/podother/x\n3:pids:/kubepods/pod<uid>/c1\n0::/user.slice\n";
    assert_eq!(membership(both, &["other"]), pod);
    // The freezer hierarchy is not read.
    assert_eq!(membership("5:freezer:/kubepods/pod<uid>/c1\n0::/\n", &[]), Membership::Outside("/".into()));
}

#[test]
fn uncertain_process_does_not_count_as_one_of_the_host() {
    let host = "0::/system.slice/sshd.service\n1:cpu:/\n";
    assert_eq!(membership(host, &[]), Membership::Outside("/system.slice/sshd.service".into()));
    let cut_off = "/../../system.slice/sshd.service";
    assert_eq!(membership(&format!("0::{cut_off}\n"), &[]), Membership::Unsure(cut_off.into()));
    let odd = "/kubepods/pododd/c1";
    assert_eq!(membership(&format!("0::{odd}\n"), &[]), Membership::Unsure(odd.into()));
    assert_eq!(membership(&format!("0::{odd}\n"), &["odd"]), is_in("odd", "c1"));
    for nothing in ["", "nonsense", "5:freezer:/\n"] {
        assert_eq!(membership(nothing, &[]), Membership::Unsure(String::new()), "{nothing}");
    }
    let deep = format!("/kubepods/pod{UID}{}", "/x".repeat(2048));
    assert_eq!(membership(&format!("0::{deep}\n"), &[]), Membership::Unsure(deep));
}

#[test]
fn process_in_a_cgroup_that_a_user_created_is_in_no_pod() {
    let theirs = "/user.slice/user-1000.slice/user@1000.service";
    let forged = format!("{theirs}/kubepods/pod{UID}/c1");
    let unsure = Membership::Unsure(forged.clone());
    assert_eq!(membership(&format!("0::{forged}\n"), &[UID]), unsure);
    // This also holds in a v1 hierarchy, and if another hierarchy names the pod.
    assert_eq!(membership(&format!("1:name=systemd:{forged}\n0::/\n"), &[UID]), unsure);
    assert_eq!(membership(&format!("4:memory:/kubepods/pod{UID}/c1\n0::{forged}\n"), &[UID]), unsure);
    // A service whose user can create cgroups.
    let forged = format!("/system.slice/forge.service/kubepods/pod{UID}/c1");
    assert_eq!(membership(&format!("0::{forged}\n"), &[UID]), Membership::Unsure(forged));
    // Other cgroups of users belong to the host.
    let session = format!("{theirs}/app.slice/shell.scope");
    assert_eq!(membership(&format!("0::{session}\n"), &[UID]), Membership::Outside(session));
}

#[test]
fn pod_outside_of_the_root_does_not_count_as_the_host() {
    let below = |root: &str, path: &str| {
        let (root, namespace) = (CgroupRoot::new(root), CgroupNamespace::default());
        Membership::of(&format!("0::{path}\n"), &root, &namespace, &Snapshot::default(), |_| false)
    };
    let pod = format!("/kubepods/pod{UID}/c1");
    assert_eq!(below("/kubepods.slice", &pod), Membership::Unsure(pod.clone()));
    assert_eq!(below("/kubepods.slice", "/init.scope"), Membership::Outside("/init.scope".into()));
    // The node itself runs in this pod of another cluster.
    assert_eq!(below(&format!("{pod}/kubelet"), &pod), Membership::Outside(pod));
}

struct Fixture {
    locator: Locator,
    view: Arc<KernelView>,
}

impl Fixture {
    fn new() -> Self {
        let published = Arc::new(ArcCell::default());
        let (store, thread) =
            PodStore::spawn(&StoreConfig::default(), published, ByteMeter::default(), ()).unwrap();
        thread.stop().unwrap();
        let view = KernelView::new(None).unwrap();
        Self { locator: Locator::new(CgroupRoot::default(), view.clone(), store), view }
    }

    fn process(&self, number: u32) -> Located {
        self.locator.process(Pid::new(number.cast_signed()).unwrap(), &Snapshot::default())
    }
}

/// Kills the child when the test ends.
struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn thread_leads_to_its_process() {
    let fixture = Fixture::new();
    let Located::Host(reason) = fixture.process(std::process::id()) else { panic!("no pod") };
    assert!(reason.contains("runs in no pod: its cgroup is /"), "{reason}");
    let (said, tid) = std::sync::mpsc::channel();
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let thread = std::thread::spawn(move || {
        said.send(rustix::thread::gettid().as_raw_nonzero().get()).unwrap();
        let _ = stopped.recv();
    });
    let tid = tid.recv().unwrap();
    assert_eq!(fixture.process(tid.cast_unsigned()), Located::Host(reason), "as for the process");
    drop(stop);
    thread.join().unwrap();
}

#[test]
fn without_ebpf_cgroups_are_found_and_exited_processes_are_not() {
    let fixture = Fixture::new();
    let mut child = KilledOnDrop(Command::new("true").stdin(Stdio::null()).spawn().unwrap());
    child.0.wait().unwrap();
    let number = child.0.id();
    let Located::Never(reason) = fixture.process(number) else { panic!("the process has ended") };
    assert!(reason.starts_with(&format!("there is no process {number} ")), "{reason}");
    let mut cgroups = CgroupTable::default();
    let path = format!("/kubepods/pod{UID}/c1");
    cgroups.insert(CgroupId(3), PodCgroup::of(&path, &CgroupRoot::default()).unwrap());
    fixture.view.publish(KernelTables {
        cgroups: cgroups.cgroups().clone(),
        is_v2: true,
        host_cgroups: Some(Arc::new([CgroupId(1)].into())),
        ..KernelTables::default()
    });
    assert!(matches!(fixture.locator.cgroup(CgroupId(1), &Snapshot::default()), Located::Host(_)));
    assert!(!fixture.view.take_scan_request(), "a cgroup of the host stays there");
    let location = PodLocation { pod: UID.into(), container: Some("c1".into()) };
    assert_eq!(fixture.locator.cgroup(CgroupId(3), &Snapshot::default()), Located::Found(location));
    assert!(matches!(fixture.locator.cgroup(CgroupId(4), &Snapshot::default()), Located::NotYet(_)));
    assert!(fixture.view.take_scan_request(), "an unknown cgroup causes a scan");
}

#[test]
fn cgroup_that_no_scan_has_found_is_unknown_and_not_of_the_host() {
    let fixture = Fixture::new();
    let host_cgroups = Some(Arc::new([5, 7].map(CgroupId).into()));
    fixture.view.publish(KernelTables {
        is_v2: true,
        host_cgroups,
        scanned_up_to: 9,
        ..KernelTables::default()
    });
    let is_unknown = |id| match fixture.locator.cgroup(CgroupId(id), &Snapshot::default()) {
        Located::Never(reason) if reason.starts_with(UNKNOWN_CGROUP) => true,
        Located::Host(_) => false,
        other => panic!("{other:?}"),
    };
    assert_eq!([4, 5, 6, 7, 9].map(is_unknown), [false, false, true, false, true]);
    assert!(!fixture.view.take_scan_request());
}

#[test]
fn process_that_exits_while_it_is_identified_is_unknown() {
    let fixture = Fixture::new();
    let mut child = KilledOnDrop(Command::new("sleep").arg("60").stdin(Stdio::null()).spawn().unwrap());
    let pid = Pid::new(child.0.id().cast_signed()).unwrap();
    let pidfd =
        pidfd_open(rustix::process::Pid::from_raw(pid.as_raw()).unwrap(), PidfdFlags::empty()).unwrap();
    assert_ne!(fixture.locator.identify(pid, pidfd.as_fd()), Identity::Unknown);
    child.0.kill().unwrap();
    child.0.wait().unwrap();
    // Pretend that the kernel has reused the PID for the process of this test.
    let own = Pid::new(std::process::id().cast_signed()).unwrap();
    assert_eq!(fixture.locator.identify(own, pidfd.as_fd()), Identity::Unknown);
}

#[test]
fn path_that_names_no_pod_is_a_final_error() {
    let fixture = Fixture::new();
    let locate = |path: &str| fixture.locator.cgroup_path(path, &Snapshot::default());
    assert!(matches!(locate("0::/system.slice"), Located::Host(_)));
    assert!(matches!(locate("system.slice"), Located::Never(_)), "the beginning of the path is missing");
    let theirs = format!("/user.slice/user-1000.slice/user@1000.service/kubepods/pod{UID}");
    let Located::Never(reason) = locate(&theirs) else { panic!("a user's") };
    assert!(reason.contains("set --cgroup-root"), "{reason}");
    assert!(matches!(locate("/kubepods/pododd"), Located::NotYet(_)));
    let pod = PodLocation { pod: UID.into(), container: None };
    assert_eq!(locate(&format!("0::/kubepods/pod{UID}")), Located::Found(pod));
}

#[test]
fn path_is_accepted_as_an_agent_in_a_cgroup_namespace_reads_it() {
    let fixture = Fixture::new();
    let location = Located::Found(PodLocation { pod: UID.into(), container: Some("c1".into()) });
    let slice = format!("kubepods-burstable-pod{}.slice", UID.replace('-', "_"));
    for root in ["/", "/node"].map(CgroupRoot::new) {
        let mut cgroups = CgroupTable::default();
        cgroups.insert(CgroupId(3), PodCgroup::of(&format!("/node/kubepods/pod{UID}/c1"), &root).unwrap());
        fixture.view.publish(KernelTables { cgroups: cgroups.cgroups().clone(), ..KernelTables::default() });
        let locator = Locator { root, ..fixture.locator.clone() };
        let locate = |path: &str| locator.cgroup_path(path, &Snapshot::default());
        for path in [
            // The agent is in another pod, in another QoS class, or on the host.
            format!("0::/../../pod{UID}/c1\n"),
            format!("4:memory:/../../../burstable/pod{UID}/c1"),
            format!("/../../{slice}/cri-containerd-c1.scope"),
            format!("/../../node/kubepods/pod{UID}/c1/below"),
            // It is in the same pod.
            "0::/../c1".to_owned(),
            "/../../crio-c1.scope/container".to_owned(),
        ] {
            assert_eq!(locate(&path), location, "{path}");
        }
        assert!(matches!(locate("/../c"), Located::NotYet(_)), "the beginning of an ID is not enough");
        for path in ["/", "/..", "/../../../system.slice/c1", &format!("/../../user.slice/kubepods/pod{UID}")]
        {
            assert!(matches!(locate(path), Located::Never(_)), "{path}");
        }
    }
}
