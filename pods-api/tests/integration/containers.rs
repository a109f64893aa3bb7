//! The stream of containers, with real cgroups and processes.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use pods_api_client::{ContainerCache, Options, PodExt as _};
use pods_api_proto::podsapi::v1::ContainerEvent;
use pods_api_proto::podsapi::v1::container_event::Type;
use prost::Message as _;
use serde_json::json;
use tonic::Code;

use crate::cgroups::{CgroupDriver, Cgroups, within};
use crate::harness::{ChildGuard, Need, Setup, TIMEOUT, can_run, eventually, pod_manifest, succeed};
use crate::raw::{INITIAL_WINDOW_SIZE, RawClient};
use crate::support::lookup::{C1, UID, pid, serve};

const WATCH: &str = "/podsapi.v1.Containers/Watch";
const OTHER: &str = "7c0f6a52-0000-4000-8000-0000000000b2";

fn inode(path: impl AsRef<Path>) -> u64 {
    fs::metadata(path).unwrap().ino()
}

#[test]
fn agent_finds_a_container_by_the_keys_of_the_kernel_until_they_can_be_reused() {
    if !can_run(&[Need::Cgroups, Need::Namespaces, Need::Executables]) {
        return;
    }
    let cgroups = Cgroups::new();
    let mut server = serve(&cgroups, &[("web", UID)]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let cache = ContainerCache::start(Options::default().socket(server.socket()));
    runtime.block_on(cache.wait_for_sync(TIMEOUT)).unwrap();

    let cgroup = cgroups.container(CgroupDriver::Systemd, UID, C1);
    let (id, resolve) = (inode(&cgroup), |id| runtime.block_on(cache.resolve(id)).unwrap());
    assert_eq!(resolve(id).unwrap().pod.uid(), UID);
    assert_eq!(resolve(inode(cgroups.root())), None);
    let process = ChildGuard(
        within(&cgroup, Command::new("unshare").args(["-m", "-n", "sleep", "600"])).spawn().unwrap(),
    );
    let container =
        eventually("the process", TIMEOUT, || cache.by_id(&C1[..12])?.container.filter(|it| it.pid != 0));
    let [mount, network, of_node] =
        ["mnt", "net", "pid"].map(|kind| inode(format!("/proc/{}/ns/{kind}", pid(&process))));
    assert_eq!(container.pid.to_string(), pid(&process));
    assert_eq!(cache.by_mount_namespace(mount).unwrap().container, Some(container));
    assert_eq!(cache.by_network_namespace(network).unwrap().container, None);
    assert_eq!(cache.by_pid_namespace(of_node), None);
    let setup = Setup::new().manifest("web.json", &pod_manifest(&json!({"name": "web", "uid": UID})));
    let without_stream = setup.arguments(&[&cgroups.argument(), "--allow=uid=0,methods=lookup"]).start();
    for server in [&server, &without_stream] {
        for key in [format!("mnt:[{mount}]"), format!("net:[{network}]")] {
            assert!(succeed(&mut server.client_command(&["lookup", &key])).contains("web-node-1"));
        }
        assert!(!server.client(&["lookup", &format!("pid:[{of_node}]")]).status.success());
    }

    // The file of a network namespace also finds the pod of a process that is not the first one.
    let script =
        r#"mount -t tmpfs none /run && mkdir /run/netns && ln -s /proc/$$/ns/net /run/netns/x && "$@""#;
    let lookup = server.client_command(&["lookup", "/run/netns/x"]);
    let mut later = Command::new("unshare");
    later.args(["-m", "-n", "sh", "-c", script, "sh"]).arg(lookup.get_program()).args(lookup.get_args());
    assert!(succeed(&mut within(&cgroup, &later)).contains("web-node-1"));

    drop(process);
    eventually("the namespace to end", TIMEOUT, || cache.by_mount_namespace(mount).is_none().then_some(()));
    assert!(server.stop().success());
    fs::remove_dir(cgroup).unwrap();
    server.restart();
    eventually("the next sync", TIMEOUT, || cache.by_cgroup_id(id).unwrap().is_removed.then_some(()));
}

#[test]
fn bad_requests_and_rules_that_hide_ids_are_refused() {
    let uid = rustix::process::geteuid().as_raw();
    for rule in ["methods=get", "fields=metadata+status.containerStatuses"] {
        let server = Setup::new().argument(&format!("--allow=uid={uid},{rule}")).start();
        assert_eq!(
            RawClient::connect(&server.socket()).run(WATCH, &[], &[]).code(),
            Code::PermissionDenied,
            "{rule}"
        );
    }
    let server = Setup::new().start();
    let mut client = RawClient::connect(&server.socket());
    for name in [
        "x-pods-api-labels",
        "x-pods-api-slow",
        "x-pods-api-resume",
        "x-pods-api-x",
        "x-kubernetes-fieldmask",
    ] {
        assert_eq!(client.run(WATCH, &[], &[(name, "!!")]).code(), Code::InvalidArgument, "{name}");
    }
}

#[test]
fn watch_has_only_the_pods_of_its_rule_and_its_selector() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let pod = |uid, namespace, app| {
        pod_manifest(&json!({"name": "p", "namespace": namespace, "uid": uid, "labels": {"app": app}}))
    };
    cgroups.container(CgroupDriver::Cgroupfs, UID, C1);
    cgroups.container(CgroupDriver::Cgroupfs, OTHER, "hidden");
    let setup = Setup::new().manifest("other.json", &pod(OTHER, "bank", "web"));
    let server = setup.arguments(&[&cgroups.argument(), "--allow=uid=0,namespaces=shop"]).start();
    let (mut client, mut answers) = (RawClient::connect(&server.socket()), HashMap::new());
    let stream = client.call(WATCH, &[], &[("x-pods-api-labels", "app=web")]);
    for (number, (expected, next_label)) in
        [(Type::Synced, "web"), (Type::Updated, "db"), (Type::Removed, "db")].into_iter().enumerate()
    {
        client.read_until(&[stream], number + 1, &mut answers);
        let event = ContainerEvent::decode(&*answers[&stream].messages()[number]).unwrap();
        assert!(event.r#type() == expected && event.container.iter().all(|it| it.id == C1), "{event:?}");
        server.write_manifest("web.json", &pod(UID, "shop", next_label));
    }
}

#[test]
fn slow_watch_ends_unless_it_coalesces() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let server = Setup::new().arguments(&[&cgroups.argument(), "--watch-buffer=4"]).start();
    // The windows have room for SYNCED.
    let (mut client, mut answers) =
        (RawClient::with_settings(&server.socket(), &[(INITIAL_WINDOW_SIZE, 10)]), HashMap::new());
    let streams =
        [&[][..], &[("x-pods-api-slow", "coalesce")]].map(|metadata| client.call(WATCH, &[], metadata));
    client.read_until(&streams, 1, &mut answers);
    let mut created = 0;
    eventually("a watch to be dropped", TIMEOUT, || {
        for _ in 0..10 {
            created += 1;
            cgroups.container(CgroupDriver::Cgroupfs, &format!("{created:032x}"), &format!("{created:0250}"));
        }
        (server.metric("kubelet_pod_watch_events_dropped_total") == Some(1.0)).then_some(())
    });
    [0, streams[0], streams[1]].into_iter().for_each(|stream| client.widen(stream, 1 << 30));
    while answers[&streams[1]].messages_so_far() <= created
        || answers[&streams[0]].field("grpc-status").is_empty()
    {
        let frame = client.read().unwrap();
        client.take(&frame, &mut answers);
    }
    assert_eq!(answers[&streams[0]].code(), Code::ResourceExhausted);
}
