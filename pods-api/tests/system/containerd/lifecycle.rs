//! Follows pods with a real containerd from their start to their end. Each step has its own pods. All steps
//! share one containerd, because starting it takes seconds.

use super::{ContainerdFixture, FOREVER, WAITING};
use crate::harness::{TIMEOUT, binary, cannot_run, eventually, succeed};
use crate::support::runtime::node::{ContainerOptions, IMAGE, SandboxOptions, missing};

#[test]
fn status_follows_a_real_containerd() {
    if let Some(why) = missing() {
        return cannot_run(&why);
    }
    let mut fixture = ContainerdFixture::new();
    check_exits(&mut fixture);
    check_failures(&mut fixture);
    check_restarts(&mut fixture);
    check_init_containers(&mut fixture);
    check_addresses(&mut fixture);
    check_resize(&mut fixture);
    check_kubelets_uid(&mut fixture);
    check_removal(&mut fixture);
    let admin = fixture.server.admin().unwrap().to_string();
    let report = succeed(binary().args(["doctor", "--admin", &admin]));
    assert!(report.contains("events: containerd"), "{report}");
    assert!(report.contains("exit to event: p50 "), "{report}");
    assert_eq!(fixture.server.metric("pods_api_status_comparisons_total"), Some(0.0), "there is no kubelet");
}

/// Starts a pod whose container runs a script only after the watch has shown it as running. Returns the IDs
/// of the sandbox and the container.
///
/// On a busy machine, a container that ends by itself can do so before the server has read its start, and
/// before containerd watches its memory.
fn run_script(fixture: &mut ContainerdFixture, uid: &str, policy: &str, script: &str) -> (String, String) {
    fixture.write_pod(uid, &format!("restartPolicy: {policy}, containers: [{{name: a, image: '{IMAGE}'}}]"));
    let sandbox = fixture.node.run_sandbox(uid, &format!("{uid}-node-1"), 0, SandboxOptions::default());
    let script = format!("until [ -s /dev/termination-log ]; do sleep 0.05; done; {script}");
    let command = ["/bin/sh", "-c", &script];
    let options = ContainerOptions { memory_limit: 16 << 20, ..ContainerOptions::new("a", &command) };
    let a = fixture.node.run_container(&sandbox, &options);
    fixture.wait_for(uid, "Running a:running($a) r0 ready", &[("a", &a)]);
    std::fs::write(fixture.node.kubelet().message_file(&sandbox, &options), "go").unwrap();
    (sandbox, a)
}

fn check_exits(fixture: &mut ContainerdFixture) {
    let count_exits =
        |fixture: &ContainerdFixture| fixture.server.metric("pods_api_exit_delay_seconds_count").unwrap();
    let earlier_exits = count_exits(fixture);
    let (_, a) = run_script(fixture, "exit-0", "Never", "echo done > /dev/termination-log");
    let ids = [("a", &*a)];
    fixture.wait_for("exit-0", "Succeeded a:0/Completed($a) r0", &ids);
    fixture.assert_events(
        "exit-0",
        &[WAITING, "Running a:running($a) r0 ready", "Succeeded a:0/Completed($a) r0"],
        &ids,
    );

    let (_, a) = run_script(fixture, "exit-7", "Never", "exit 7");
    let ids = [("a", &*a)];
    fixture.wait_for("exit-7", "Failed a:7/Error($a) r0", &ids);
    fixture.assert_events(
        "exit-7",
        &[WAITING, "Running a:running($a) r0 ready", "Failed a:7/Error($a) r0"],
        &ids,
    );

    // A process that was executed in the container ends. The container continues to run.
    let (_, a) = fixture.run_pod("exec", "Always", FOREVER);
    let ids = [("a", &*a)];
    fixture.wait_for("exec", "Running a:running($a) r0 ready", &ids);
    assert_eq!(count_exits(fixture) - earlier_exits, 2.0, "each exit counts once");
    let events = fixture.watch.history("exec").len();
    fixture.node.execute(&a, "exit 0");
    // The next event is that of the container's end.
    fixture.node.kill_container(&a);
    fixture.wait_for("exec", "Running a:137/Error($a) r0", &ids);
    let after = fixture.watch.history("exec").split_off(events);
    assert!(after.iter().all(|text| text.contains(":137/")), "{after:?}");
}

fn check_failures(fixture: &mut ContainerdFixture) {
    let uid = "start-error";
    fixture.write_pod(uid, &format!("restartPolicy: Never, containers: [{{name: a, image: '{IMAGE}'}}]"));
    let sandbox = fixture.node.run_sandbox(uid, uid, 0, SandboxOptions::default());
    let a = fixture.node.create_container(&sandbox, &ContainerOptions::new("a", &["/no/such/program"]));
    assert!(!fixture.node.start_container(&a));
    fixture.wait_for(uid, "Failed a:128/StartError($a) r0", &[("a", &a)]);

    let allocate = "/bin/busybox dd if=/dev/zero of=/dev/null bs=200M count=1";
    let (_, a) = run_script(fixture, "oom", "Never", &format!("exec {allocate}"));
    fixture.wait_for("oom", "Failed a:137/OOMKilled($a) r0", &[("a", &a)]);
    let (_, a) = run_script(fixture, "oom-child", "Never", &format!("{allocate}; exit 0"));
    fixture.wait_for("oom-child", "Succeeded a:0/OOMKilled($a) r0", &[("a", &a)]);
    // Killed, but not because of its memory.
    let (_, a) = fixture.run_pod("killed", "Never", FOREVER);
    fixture.wait_for("killed", "Running a:running($a) r0 ready", &[("a", &a)]);
    fixture.node.kill_container(&a);
    fixture.wait_for("killed", "Failed a:137/Error($a) r0", &[("a", &a)]);
}

fn check_restarts(fixture: &mut ContainerdFixture) {
    // A termination message would be a second event, because only the read after the exit has it.
    let (sandbox, first) = run_script(fixture, "restart", "Always", ": > /dev/termination-log; exit 3");
    let ids = [("a", &*first)];
    fixture.wait_for("restart", "Running a:3/Error($a) r0", &ids);
    let second = fixture
        .node
        .run_container(&sandbox, &ContainerOptions { attempt: 1, ..ContainerOptions::new("a", FOREVER) });
    let ids = [("a", &*first), ("b", &*second)];
    fixture.wait_for("restart", "Running a:running($b) r1 ready last=3/Error", &ids);
    let steps = [
        WAITING,
        "Running a:running($a) r0 ready",
        "Running a:3/Error($a) r0",
        "Running a:running($b) r1 ready last=3/Error",
    ];
    fixture.assert_events("restart", &steps, &ids);
    let history = fixture.watch.history("restart");
    let exits = history.iter().filter(|text| text.contains("a:3/"));
    assert_eq!(exits.count(), 1, "an exit is one event: {history:#?}");

    // containerd removes a container only after it has seen the exit, and pods-api can see the exit first.
    eventually("the exit in containerd", TIMEOUT, || fixture.node.kubelet().exit_of(&first).unwrap());
    // The ended containers are removed. The next one has the restart count 0 in the runtime.
    fixture.node.kubelet().remove_container(&first).unwrap();
    fixture.node.kill_container(&second);
    fixture.wait_for("restart", "Running a:137/Error($b) r1 last=3/Error", &ids);
    fixture.node.kubelet().remove_container(&second).unwrap();
    let third = fixture.node.run_container(&sandbox, &ContainerOptions::new("a", FOREVER));
    fixture.wait_for("restart", "Running a:running($c) r1 ready last=137/Error", &[("c", &third)]);

    // The sandbox is stopped and replaced.
    let (sandbox, first) = fixture.run_pod("sandbox", "Always", FOREVER);
    fixture.wait_for("sandbox", "Running a:running($a) r0 ready", &[("a", &first)]);
    let ip = fixture.node.ip(&sandbox);
    fixture.node.stop_sandbox(&sandbox);
    fixture.wait_for("sandbox", "Running a:137/Error($a) r0", &[("a", &first)]);
    assert_eq!(fixture.pod_ips("sandbox"), [ip], "the pod keeps its address");
    let sandbox = fixture.node.run_sandbox("sandbox", "sandbox-node-1", 1, SandboxOptions::default());
    let second = fixture
        .node
        .run_container(&sandbox, &ContainerOptions { attempt: 1, ..ContainerOptions::new("a", FOREVER) });
    fixture.wait_for("sandbox", "Running a:running($a) r1 ready last=137/Error", &[("a", &second)]);
    let ip = fixture.node.ip(&sandbox);
    assert_eq!(fixture.pod_ips("sandbox"), [ip]);
}

fn check_init_containers(fixture: &mut ContainerdFixture) {
    let uid = "init";
    let containers = format!(
        "restartPolicy: Never, initContainers: [{{name: i, image: '{IMAGE}'}}, \
         {{name: s, image: '{IMAGE}', restartPolicy: Always}}], \
         containers: [{{name: b, image: '{IMAGE}'}}, {{name: a, image: '{IMAGE}'}}]"
    );
    fixture.write_pod(uid, &containers);
    let sandbox = fixture.node.run_sandbox(uid, uid, 0, SandboxOptions::default());
    let short = ["/bin/sh", "-c", "sleep 0.3"];
    let i = fixture.node.run_container(&sandbox, &ContainerOptions::new("i", &short));
    let waits = "s:waiting(PodInitializing) r0 a:waiting(PodInitializing) r0 b:waiting(PodInitializing) r0";
    fixture.wait_for(uid, &format!("Pending i:0/Completed($i) r0 ready {waits}"), &[("i", &i)]);
    let s = fixture.node.run_container(&sandbox, &ContainerOptions::new("s", FOREVER));
    let waits = "a:waiting(PodInitializing) r0 b:waiting(PodInitializing) r0";
    let ids = [("i", &*i), ("s", &*s)];
    fixture.wait_for(
        uid,
        &format!("Pending i:0/Completed($i) r0 ready s:running($s) r0 ready {waits}"),
        &ids,
    );
    let a = fixture.node.run_container(&sandbox, &ContainerOptions::new("a", &short));
    let b = fixture.node.run_container(&sandbox, &ContainerOptions::new("b", FOREVER));
    let done = "i:0/Completed($i) r0 ready s:running($s) r0 ready";
    let ids = [("i", &*i), ("s", &*s), ("a", &*a), ("b", &*b)];
    fixture.wait_for(uid, &format!("Running {done} a:0/Completed($a) r0 b:running($b) r0 ready"), &ids);
    fixture.node.kill_container(&b);
    // The sidecar still runs.
    fixture.wait_for(uid, &format!("Running {done} a:0/Completed($a) r0 b:137/Error($b) r0"), &ids);
    fixture.node.kill_container(&s);
    let done = "i:0/Completed($i) r0 ready s:137/Error($s) r0";
    // The kubelet may be about to start it again.
    fixture.wait_for(uid, &format!("Running {done} a:0/Completed($a) r0 b:137/Error($b) r0"), &ids);
    fixture.node.kubelet().stop_sandbox(&sandbox).unwrap();
    fixture.wait_for(uid, &format!("Failed {done} a:0/Completed($a) r0 b:137/Error($b) r0"), &ids);
}

fn check_addresses(fixture: &mut ContainerdFixture) {
    let (sandbox, a) = fixture.run_pod("address", "Always", FOREVER);
    fixture.wait_for("address", "Running a:running($a) r0 ready", &[("a", &a)]);
    let ip = fixture.node.ip(&sandbox);
    assert!(ip.starts_with("10.244."), "{ip}");
    assert_eq!(fixture.pod_ips("address"), [ip]);

    // A pod can have a sandbox without containers.
    let uid = "sandbox-only";
    fixture.write_pod(uid, &format!("containers: [{{name: a, image: '{IMAGE}'}}]"));
    let sandbox = fixture.node.run_sandbox(uid, uid, 0, SandboxOptions::default());
    let ip = fixture.node.ip(&sandbox);
    eventually("the sandbox's address", TIMEOUT, || (fixture.pod_ips(uid) == [&*ip]).then_some(()));
    assert_eq!(fixture.served_status(uid), WAITING);

    let uid = "host-network";
    fixture.write_pod(uid, &format!("hostNetwork: true, containers: [{{name: a, image: '{IMAGE}'}}]"));
    let options = SandboxOptions { is_host_network: true, ..SandboxOptions::default() };
    let sandbox = fixture.node.run_sandbox(uid, uid, 0, options);
    let a = fixture.node.run_container(&sandbox, &ContainerOptions::new("a", FOREVER));
    fixture.wait_for(uid, "Running a:running($a) r0 ready", &[("a", &a)]);
    // No source has the node's address here.
    assert_eq!(fixture.pod_ips(uid), [] as [&str; 0]);
    assert!(fixture.has_ready_sandbox("address") && fixture.has_ready_sandbox(uid));
}

/// Changed limits are shown at once, long before the next regular read.
fn check_resize(fixture: &mut ContainerdFixture) {
    if fixture.node.kubelet().version().unwrap().starts_with("1.6") {
        // This version does not report resources.
        return;
    }
    let uid = "resized";
    let limits = "resources: {limits: {memory: 64Mi}}";
    fixture
        .write_pod(uid, &format!("hostNetwork: true, containers: [{{name: a, image: '{IMAGE}', {limits}}}]"));
    let options = SandboxOptions { is_host_network: true, ..SandboxOptions::default() };
    let sandbox = fixture.node.run_sandbox(uid, uid, 0, options);
    let container = ContainerOptions { memory_limit: 64 << 20, ..ContainerOptions::new("a", FOREVER) };
    let a = fixture.node.run_container(&sandbox, &container);
    fixture.wait_for(uid, "Running a:running($a) r0 ready", &[("a", &a)]);
    let limit = |fixture: &ContainerdFixture| {
        let status = fixture.served_pod(uid).status?;
        Some(status.container_statuses[0].resources.as_ref()?.limits.get("memory")?.string().to_owned())
    };
    assert_eq!(limit(fixture).as_deref(), Some("64Mi"));
    fixture.node.kubelet().resize(&a, 128 << 20).unwrap();
    eventually("the new limit", TIMEOUT, || limit(fixture).filter(|limit| limit == "128Mi"));
}

/// A pod whose manifest has no UID gets that of its sandbox.
fn check_kubelets_uid(fixture: &mut ContainerdFixture) {
    let uid = "0123456789abcdef0123456789abcdef";
    let annotations = [("kubernetes.io/config.source", "file"), ("kubernetes.io/config.hash", uid)];
    let options = SandboxOptions { annotations: &annotations, ..SandboxOptions::default() };
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: static}}\nspec: {{containers: [{{name: a, image: '{IMAGE}'}}]}}\n"
    );
    fixture.server.write_manifest("static.yaml", &text);
    let sandbox = fixture.node.run_sandbox(uid, "static-node-1", 0, options);
    let a = fixture.node.run_container(&sandbox, &ContainerOptions::new("a", FOREVER));
    fixture.wait_for(uid, "Running a:running($a) r0 ready", &[("a", &a)]);
    let metadata = fixture.served_pod(uid).metadata.unwrap();
    assert_eq!(
        (metadata.name(), &*metadata.annotations["kubernetes.io/config.hash"]),
        ("static-node-1", uid)
    );
    let listed = String::from_utf8(fixture.server.client(&["get", "pods", "-o", "name"]).stdout).unwrap();
    assert_eq!(listed.matches("static-node-1").count(), 1, "{listed}");
}

fn check_removal(fixture: &mut ContainerdFixture) {
    let (sandbox, a) = fixture.run_pod("leaves", "Always", FOREVER);
    fixture.wait_for("leaves", "Running a:running($a) r0 ready", &[("a", &a)]);
    fixture.server.remove_manifest("leaves.yaml");
    eventually("a deletion timestamp", TIMEOUT, || fixture.served_pod("leaves").metadata?.deletion_timestamp);
    // The pod is served while its container runs.
    assert_eq!(fixture.served_status("leaves"), format!("Running a:running({a}) r0 ready"));
    fixture.node.remove_sandbox(&sandbox);
    fixture.watch.wait_for("leaves", |text| text == "deleted");
    assert_eq!(fixture.served_status("leaves"), "NotFound");
    let history = fixture.watch.history("leaves");
    assert_eq!(history.iter().filter(|text| *text == "deleted").count(), 1, "{history:?}");
}
