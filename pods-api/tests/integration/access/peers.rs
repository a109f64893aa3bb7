//! Tests of how the server identifies callers. They need root, because they use other users and cgroups.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::thread::CapabilitySet;
use tonic::Code;

use super::manifest;
use crate::cgroups::{CgroupDriver, Cgroups, within};
use crate::harness::{
    BINARY, Need, Server, Setup, TIMEOUT, can_run, eventually, stderr, succeed, transports,
};
use crate::leaderless;
use crate::support::access::calls::CallClient;
use crate::support::access::connect::{connect_if_asked, connected_by, connected_by_command};
use crate::support::access::{SuspendedServer, ask};

pub(super) const POD: &str = "7c0f6a52-0000-4000-8000-0000000000a1";
pub(super) const OTHER: &str = "7c0f6a52-0000-4000-8000-0000000000b2";
pub(super) const CONTAINER: &str = "c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00";
pub(super) const DECOY: &str = "decade00decade00decade00decade00decade00decade00decade00decade00";

fn who_am_i(command: &mut Command) -> serde_json::Value {
    serde_json::from_str(&succeed(command)).unwrap()
}

pub(super) fn setup(cgroups: &Cgroups) -> Setup {
    Setup::new()
        .manifest("web.json", &manifest(POD, "shop", "s3cr3t", "1"))
        .manifest("other.json", &manifest(OTHER, "bank", "s3cr3t", "1"))
        .argument(&cgroups.argument())
}

#[test]
fn other_user_needs_a_rule_for_its_user_or_group() {
    if !can_run(&[Need::OtherUsers, Need::Capabilities(CapabilitySet::SYS_PTRACE)]) {
        return;
    }
    let start = |rule: &str| {
        let server = Setup::new()
            .manifest("web.json", &manifest(POD, "shop", "s3cr3t", "1"))
            .argument("--socket-group=4242")
            .argument(&format!("--allow={rule}"))
            .start();
        // Other users must be able to access the directory of the test and the program.
        let directory = server.manifests().parent().unwrap().to_owned();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o711)).unwrap();
        let program = directory.join("pods-api");
        fs::copy(BINARY, &program).unwrap();
        (server, program)
    };
    let as_other_user = |server: &Server, program: &PathBuf, arguments: &[&str]| {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--regid=65533", "--groups=4242"]).arg(program).args(arguments);
        command.arg("--socket").arg(server.socket()).stdin(Stdio::null());
        command
    };
    let (server, program) = start("uid=0");
    let output = as_other_user(&server, &program, &["get", "pods", "-A"]).output().unwrap();
    let message = stderr(&output);
    assert!(!output.status.success());
    assert!(
        message.contains("add the rule uid=65534,profile=redacted to allow it")
            && message.contains("gid 65533"),
        "{message}"
    );
    assert!(message.contains(", in no pod"), "{message}");
    let me = who_am_i(&mut as_other_user(&server, &program, &["whoami", "-o", "json"]));
    assert_eq!((&me["uid"], &me["gid"], &me["rule"]), (&65534.into(), &65533.into(), &"".into()));
    assert_eq!(me["executable"], program.to_str().unwrap(), "SYS_PTRACE is kept for this");

    for rule in ["uid=65534", "gid=65533", "gid=4242"] {
        let (server, program) = start(rule);
        assert!(succeed(&mut as_other_user(&server, &program, &["get", "pods", "-A"])).contains("web"));
        // The rule does not match root.
        let refused = server.client(&["get", "pods", "-A"]);
        assert!(stderr(&refused).contains("add the rule node-root,profile=redacted to allow it"));
    }
}

#[test]
fn caller_belongs_to_the_pod_of_its_cgroup() {
    if !can_run(&[Need::Cgroups, Need::OtherUsers]) {
        return;
    }
    for driver in [CgroupDriver::Cgroupfs, CgroupDriver::Systemd] {
        let cgroups = Cgroups::new();
        let server = setup(&cgroups).argument("--allow=namespace=shop;pod-uid=missing;uid=0").start();
        let me =
            |cgroup: &Path| who_am_i(&mut within(cgroup, &server.client_command(&["whoami", "-o", "json"])));
        let caller = me(&cgroups.container(driver, POD, CONTAINER));
        assert_eq!((&caller["known"], &caller["podUid"]), (&true.into(), &POD.into()), "{driver:?}");
        assert_eq!((&caller["podNamespace"], &caller["podName"]), (&"shop".into(), &"web-node-1".into()));
        assert_eq!((&caller["containerId"], &caller["rule"]), (&CONTAINER.into(), &"namespace=shop".into()));
        let caller = me(&cgroups.container(driver, OTHER, CONTAINER));
        assert_eq!((&caller["podUid"], &caller["rule"]), (&OTHER.into(), &"uid=0".into()));
        // A service of the host.
        let caller = me(&cgroups.create("system.slice/agent.service"));
        assert_eq!(
            (&caller["known"], &caller["podUid"], &caller["rule"]),
            (&true.into(), &"".into(), &"uid=0".into())
        );
        // A logged-in user can create cgroups with any name, so the server cannot decide.
        let caller = me(&cgroups
            .create(&format!("user.slice/user-1000.slice/user@1000.service/kubepods/pod{POD}/{CONTAINER}")));
        assert_eq!(
            (&caller["known"], &caller["podUid"], &caller["rule"]),
            (&false.into(), &"".into(), &"".into())
        );
        // The same applies to a service that owns its cgroup.
        let given = cgroups.create("system.slice/forge.service/kubepods");
        std::os::unix::fs::chown(&given, Some(1000), None).unwrap();
        let forged = cgroups.create(&format!("system.slice/forge.service/kubepods/pod{POD}/{CONTAINER}"));
        let caller = me(&forged);
        assert_eq!(
            (&caller["known"], &caller["podUid"], &caller["rule"]),
            (&false.into(), &"".into(), &"".into())
        );
        // Cgroups that a container creates below its own belong to it, whatever their names are.
        let own = cgroups.container(driver, POD, CONTAINER);
        for path in [
            format!("kubepods/burstable/pod{OTHER}/{DECOY}"),
            format!(
                "kubepods.slice/kubepods-pod{}.slice/cri-containerd-{DECOY}.scope",
                OTHER.replace('-', "_")
            ),
            format!("pod{OTHER}/{DECOY}"),
        ] {
            let decoy = own.join(path);
            fs::create_dir_all(&decoy).unwrap();
            let caller = me(&decoy);
            assert_eq!((&caller["podUid"], &caller["containerId"]), (&POD.into(), &CONTAINER.into()));
        }
    }
}

#[test]
fn server_in_its_own_cgroup_namespace_identifies_callers() {
    // This is the case in a DaemonSet: the node's hierarchy is mounted, but the kernel shows paths relative
    // to the cgroup of the server.
    if !can_run(&[Need::Cgroups, Need::Namespaces]) {
        return;
    }
    for driver in [CgroupDriver::Cgroupfs, CgroupDriver::Systemd] {
        let cgroups = Cgroups::new();
        let own = cgroups.container(driver, OTHER, DECOY);
        let server = setup(&cgroups)
            .within(&[
                "sh",
                "-c",
                "echo $$ > \"$0/cgroup.procs\" && exec unshare --cgroup \"$@\"",
                own.to_str().unwrap(),
            ])
            .start();
        let me =
            |cgroup: &Path| who_am_i(&mut within(cgroup, &server.client_command(&["whoami", "-o", "json"])));
        let in_pod = |caller: &serde_json::Value, pod: &str, container: &str| {
            assert_eq!((&caller["known"], &caller["podUid"]), (&true.into(), &pod.into()), "{driver:?}");
            assert_eq!(caller["containerId"], container);
        };
        in_pod(&me(&cgroups.container(driver, POD, CONTAINER)), POD, CONTAINER);
        // Another container in the server's pod, and a cgroup below that of the server.
        in_pod(&me(&cgroups.container(driver, OTHER, CONTAINER)), OTHER, CONTAINER);
        let below = own.join(format!("kubepods/burstable/pod{POD}/{CONTAINER}"));
        fs::create_dir_all(&below).unwrap();
        in_pod(&me(&below), OTHER, DECOY);
        let caller = me(&cgroups.create("system.slice/agent.service"));
        assert_eq!((&caller["known"], &caller["podUid"]), (&true.into(), &"".into()));
    }
}

#[test]
fn calls_of_an_unknown_pod_fail_until_a_source_reports_it() {
    if connect_if_asked() || !can_run(&[Need::Cgroups]) {
        return;
    }
    const NEW: &str = "7c0f6a52-0000-4000-8000-0000000000e5";
    let cgroups = Cgroups::new();
    let server = setup(&cgroups)
        .argument("--allow=namespace=late,fields=metadata.uid;uid=0")
        // The test repeats calls until the pod is known.
        .without_rate_limit()
        .start();
    let cgroup = cgroups.container(CgroupDriver::Cgroupfs, NEW, CONTAINER);
    let name = "access::peers::calls_of_an_unknown_pod_fail_until_a_source_reports_it";
    let (connection, _stays) = connected_by(name, &server, &cgroup, true);
    let mut calls = CallClient::over(connection);
    let (code, message) = calls.list("v1alpha1.Pods", &[]).unwrap_err();
    // The same code as while the server is not ready, so clients retry the call.
    assert!(
        code == Code::FailedPrecondition && message.contains("pod is not known to this server yet"),
        "{message}"
    );
    assert_eq!(calls.who_am_i().rule, "");
    server.write_manifest("late.json", &manifest(NEW, "late", "s3cr3t", "1"));
    // The server decides again for each call on the connection.
    let pods = eventually("the pod to be known", TIMEOUT, || calls.list("v1alpha1.Pods", &[]).ok());
    assert!(pods.iter().all(|pod| pod.spec.is_none()), "{pods:?}");
    assert_eq!(calls.who_am_i().rule, "namespace=late,fields=metadata.uid");
    // After that, the decision stays, even if the pod is deleted.
    server.remove_manifest("late.json");
    eventually("the pod to be gone", TIMEOUT, || {
        (calls.list("v1alpha1.Pods", &[]).unwrap().len() == 2).then_some(())
    });
}

#[test]
fn callers_in_pods_are_rejected_as_not_ready_before_the_first_read() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let server = Setup::new()
        .device_as_manifests()
        .argument(&cgroups.argument())
        .argument("--allow=namespace=shop")
        .listen();
    let list = |command: &mut Command| stderr(&command.output().unwrap());
    let mut command = server.client_command(&["get", "pods", "-A"]);
    let inside = list(&mut within(&cgroups.container(CgroupDriver::Cgroupfs, POD, CONTAINER), &command));
    assert!(inside.contains("not ready: waiting for manifest"), "{inside}");
    // A caller outside of pods is rejected immediately.
    let outside = list(&mut command);
    assert!(outside.contains("no --allow rule matches this caller"), "{outside}");
}

#[test]
fn caller_is_the_process_that_connected() {
    if connect_if_asked() || !can_run(&[Need::Cgroups]) {
        return;
    }
    for transport in transports() {
        let cgroups = Cgroups::new();
        let server = setup(&cgroups).argument(transport).start();
        let cgroup = cgroups.container(CgroupDriver::Cgroupfs, POD, CONTAINER);
        let name = "access::peers::caller_is_the_process_that_connected";
        let (connection, connector) = connected_by(name, &server, &cgroup, true);
        let mut calls = CallClient::over(connection);
        let me = calls.who_am_i();
        assert_eq!((me.known, &*me.pod_uid, me.pid), (true, POD, connector.0.id().cast_signed()));
        // This does not change when the process ends.
        drop(connector);
        assert_eq!(calls.who_am_i(), me);
    }
}

#[test]
fn process_that_ended_before_its_identification_is_unknown() {
    if connect_if_asked() || !can_run(&[Need::Cgroups, Need::Capabilities(CapabilitySet::SYS_PTRACE)]) {
        return;
    }
    let name = "access::peers::process_that_ended_before_its_identification_is_unknown";
    for transport in transports() {
        let cgroups = Cgroups::new();
        let server =
            setup(&cgroups).argument(transport).argument("--allow=unknown,methods=get;uid=0").start();
        let cgroup = cgroups.container(CgroupDriver::Cgroupfs, POD, CONTAINER);
        for stays in [true, false] {
            let stopped = SuspendedServer::new(&server);
            let (connection, connector) = connected_by(name, &server, &cgroup, stays);
            drop(stopped);
            let me = ask(connection);
            let (pod, rule) = if stays { (POD, "uid=0") } else { ("", "unknown,methods=get") };
            assert_eq!((me.known, &*me.pod_uid, &*me.rule), (stays, pod, rule), "{transport} {stays}");
            assert_eq!((me.uid, me.executable.is_empty()), (0, !stays));
            assert_eq!(me.pid, connector.0.id().cast_signed(), "as recorded at connect time");
        }
    }
}

#[test]
fn pod_cannot_avoid_its_rule_by_ending_the_process_that_connected() {
    if connect_if_asked() || !can_run(&[Need::Cgroups]) {
        return;
    }
    let name = "access::peers::pod_cannot_avoid_its_rule_by_ending_the_process_that_connected";
    for transport in transports() {
        let cgroups = Cgroups::new();
        let server =
            setup(&cgroups).argument(transport).argument("--allow=namespace=shop,methods=get;uid=0").start();
        let stopped = SuspendedServer::new(&server);
        let cgroup = cgroups.container(CgroupDriver::Cgroupfs, POD, CONTAINER);
        let (connection, _gone) = connected_by(name, &server, &cgroup, false);
        drop(stopped);
        let mut calls = CallClient::over(connection);
        let (code, message) = calls.list("v1alpha1.Pods", &[]).unwrap_err();
        assert!(
            code == Code::PermissionDenied && message.contains("whether this caller runs in a pod"),
            "{message}"
        );
        assert!(
            message.contains("namespace=shop,methods=get") && !message.contains("retry the call"),
            "{message}"
        );
        let me = calls.who_am_i();
        assert_eq!((me.known, &*me.rule), (false, ""));
        // The rule does not apply to processes of the host.
        assert!(succeed(&mut server.client_command(&["get", "pods", "-A"])).contains("web"));
    }
}

#[test]
fn pod_cannot_avoid_its_rule_by_ending_its_first_thread() {
    // The kernel shows `/` for such a thread in v1 hierarchies.
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    // Most machines have only cgroup v2.
    let hierarchies = [Some(Cgroups::new()), Cgroups::in_v1()];
    for cgroups in hierarchies.iter().flatten() {
        let server = setup(cgroups).argument("--allow=namespace=shop,methods=get;uid=0").start();
        let cgroup = cgroups.container(CgroupDriver::Cgroupfs, POD, CONTAINER);
        let stopped = SuspendedServer::new(&server);
        let (connection, child) = connected_by_command(leaderless::command(), &server, &cgroup, true);
        leaderless::wait_for(child.0.id());
        drop(stopped);
        let me = ask(connection);
        assert_eq!((me.known, &*me.pod_uid, &*me.rule), (true, POD, "namespace=shop,methods=get"));
    }
}
