//! Follows pods from their start to their end: pods-api shows the same as kubectl, and its watch reports each
//! step in order.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use pods_api_testnode::{NODE_NAME, Options, TEST_IMAGE, Version};

use super::oracle::Oracle;
use super::served::{KUBELET_SOCKET, ServedNode, TIMEOUT};
use crate::harness::{ChildGuard, eventually, succeed};

/// A deployment whose pods are ready after a probe, and a daemon set.
const CONTROLLERS: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: server
        image: localhost/test:1
        command: [httpd, -f, -p, "8080"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: kube-system}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      containers: [{name: agent, image: localhost/test:1}]
"#;

/// Pods whose containers cannot start. The oracle generates the other lives of a pod.
const WITHOUT_IMAGE: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: no-image}
spec:
  containers: [{name: main, image: localhost/absent:1, imagePullPolicy: Never}]
---
apiVersion: v1
kind: Pod
metadata: {name: pull-fails}
spec:
  containers: [{name: main, image: localhost/absent:1}]
"#;

/// Two pods that ignore SIGTERM. The kubelet waits for the whole grace period, even if a user forces the
/// deletion.
const STUBBORN: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: lingers}
spec:
  terminationGracePeriodSeconds: 30
  containers: [{name: main, image: localhost/test:1, command: [sh, -c, "trap '' TERM; while :; do sleep 1; done"]}]
---
apiVersion: v1
kind: Pod
metadata: {name: forced}
spec:
  containers: [{name: main, image: localhost/test:1, command: [sh, -c, "trap '' TERM; while :; do sleep 1; done"]}]
"#;

/// A static pod that needs its whole grace period to stop, as the API server can in `kubeadm upgrade`.
const SLOW: &str = "---
{apiVersion: v1, kind: Pod, metadata: {name: slow}, spec: {terminationGracePeriodSeconds: 22,
    containers: [{name: main, image: 'localhost/test:1', command: [sleep, '10000']}]}}";

#[test]
fn pods_look_the_same_as_in_kubectl_all_their_lives() {
    compare_lives(Version::Newest, 0..15);
}

#[test]
fn pods_look_the_same_as_in_kubectl_on_the_oldest_kubernetes() {
    compare_lives(Version::Oldest, 15..30);
}

fn compare_lives(version: Version, seeds: Range<u64>) {
    let Some(mut served) = ServedNode::start(Options { version, ..Options::default() }) else { return };
    let oracle = Oracle::start(&served, version == Version::Newest);

    served.write_manifest("slow.yaml", SLOW);
    served.apply(CONTROLLERS);
    served.both_show("deployment created", "web-", &["1/1 Running"]);
    served.both_show("daemon set created", "agent-", &["1/1 Running"]);
    served.apply(WITHOUT_IMAGE);
    served.kubectl(&["scale", "deployment/web", "--replicas=3"]);
    served.both_show("deployment scaled up", "web-", &["1/1 Running"; 3]);
    served.kubectl(&["scale", "deployment/web", "--replicas=1"]);
    served.both_show("deployment scaled down", "web-", &["1/1 Running"]);
    let probe =
        r#"[{"op": "replace", "path": "/spec/template/spec/containers/0/command/3", "value": "8081"}]"#;
    served.kubectl(&["patch", "deployment/web", "--type=json", "--patch", probe]);
    served.both_show(
        "deployment rolled to a command that is never ready",
        "web-",
        &["0/1 Running", "1/1 Running"],
    );
    served.kubectl(&["rollout", "undo", "deployment/web"]);
    served.both_show("deployment rolled back", "web-", &["1/1 Running"]);

    served.both_show("image that must not be pulled", "no-image", &["0/1 ErrImageNeverPull"]);
    served.both_show("image that cannot be pulled", "pull-fails", &["0/1 ImagePullBackOff"]);

    served.kubectl(&["label", "pod/no-image", "color=green"]);
    eventually("the new label in `get pods -o json`", TIMEOUT, || {
        let mut command = served.command("pods-api");
        let pod = succeed(command.args(["get", "pods", "no-image", "--output=json"]));
        let pod: serde_json::Value = serde_json::from_str(&pod).unwrap();
        (pod["metadata"]["labels"]["color"] == "green").then_some(())
    });

    served.apply(STUBBORN);
    served.both_show("pod that ignores SIGTERM", "lingers", &["1/1 Running"]);
    served.both_show("pod that ignores SIGTERM", "forced", &["1/1 Running"]);
    served.kubectl(&["delete", "pod/lingers", "--wait=false"]);
    served.both_show("pod in its grace period", "lingers", &["1/1 Terminating"]);
    // This happens during the grace period.
    served.write_manifest("slow.yaml", &SLOW.replace("10000", "20000"));
    for pod in ["pod/lingers", "pod/forced"] {
        served.kubectl(&["delete", pod, "--force", "--grace-period=0"]);
    }
    served.both_show("deletion forced in the grace period", "lingers", &[]);
    served.both_show("deletion forced", "forced", &[]);
    served.both_show("manifest edited", "slow-", &["1/1 Running"]);

    oracle.run(&mut served, seeds);
}

#[test]
fn static_pods_have_the_uid_of_the_kubelet() {
    let Some(served) = ServedNode::start(Options::default()) else { return };
    let name = format!("proxy-{NODE_NAME}");
    let manifest = |arguments: &str| {
        format!(
            "apiVersion: v1
kind: Pod
metadata: {{name: proxy, namespace: kube-system}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{{name: proxy, image: '{TEST_IMAGE}', command: [sleep, {arguments}]}}]
"
        )
    };
    let printed = tempfile::NamedTempFile::new().unwrap();
    let mut watch = served.command("pods-api");
    watch.args(["get", "pods", "-n", "kube-system", "-w"]).stdout(printed.reopen().unwrap());
    let _watch = ChildGuard(watch.spawn().unwrap());
    let output = || fs::read_to_string(&printed).unwrap();
    let mut uids = BTreeSet::new();
    for (stage, arguments) in [("manifest added", "'10000'"), ("manifest edited", "'20000'")] {
        served.write_manifest("proxy.yaml", &manifest(arguments));
        uids.insert(wait_for_new_uid(&served, &name, &uids));
        served.both_show(stage, &name, &["1/1 Running"]);
    }
    assert!(!output().contains("Deleted"), "it would look like that of the new pod:\n{}", output());
    // The server waits until the writes to a file have ended. The kubelet does not, so it reads this edit
    // first.
    let path = served.node.path("/etc/kubernetes/manifests/proxy.yaml");
    let writer = File::options().write(true).open(path).unwrap();
    uids.insert(eventually("the pod of an edit that only the kubelet has read", TIMEOUT, || {
        writer.write_all_at(manifest("'30000'").as_bytes(), 0).unwrap();
        served.pods().into_iter().map(|pod| pod.uid).find(|uid| !uids.contains(uid))
    }));
    drop(writer);
    eventually("kubectl to show the last edit", TIMEOUT, || {
        served
            .kubectl(&["get", "pods", "-n", "kube-system", "-o", "yaml"])
            .contains("\"30000\"")
            .then_some(())
    });
    served.both_show("manifest edited slowly", &name, &["1/1 Running"]);
    // The kubelet refuses a static pod with a service account.
    let refused = manifest("'10000'").replace("name: proxy,", "name: refused,");
    served.write_manifest("refused.yaml", &refused.replace("spec:", "spec:\n  serviceAccountName: default"));
    served.wait_for_doctor(&format!("kube-system/refused-{NODE_NAME}: the kubelet has not started this pod"));
    served.remove_manifest("proxy.yaml");
    served.both_show("manifest removed", &name, &[]);
    eventually("the deletion to be printed", TIMEOUT, || {
        output().lines().last()?.contains("Deleted").then_some(())
    });
    served.events.check(&BTreeMap::from([(format!("kube-system/{name}"), uids)]));
}

/// Waits until the kubelet and pods-api list the pod under one new UID.
#[track_caller]
fn wait_for_new_uid(served: &ServedNode, name: &str, old: &BTreeSet<String>) -> String {
    let socket = served.node.path(KUBELET_SOCKET);
    let name = format!("kube-system/{name}");
    eventually("pods-api and the kubelet to list the static pod under one new UID", TIMEOUT, || {
        let uids = |pods: Vec<super::events::NamedPod>| -> Vec<String> {
            pods.into_iter()
                .filter(|pod| pod.name == name && !old.contains(&pod.uid))
                .map(|pod| pod.uid)
                .collect()
        };
        // Ask the kubelet only afterwards. Polling would exhaust its rate limit, which the server shares.
        let [ours] = uids(served.pods()).try_into().ok()?;
        (uids(super::events::list_pods(&socket).ok()?) == [&*ours]).then_some(ours)
    })
}

#[test]
fn former_owner_of_an_address_is_found_only_on_request() {
    let Some(served) = ServedNode::start(Options::default()) else { return };
    served.kubectl(&["run", "once", "--image", TEST_IMAGE, "--restart=Never", "--command", "--", "true"]);
    served.kubectl(&["wait", "pod/once", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=120s"]);
    served.both_show("finished", "once", &["0/1 Completed"]);
    let address = served.kubectl(&["get", "pod/once", "-o", "jsonpath={.status.podIP}"]);
    let lookup = ["lookup", address.trim(), "-o", "jsonpath={.metadata.name} {.addressReleased}"];
    let refusal = served.command("pods-api").args(lookup).output().unwrap();
    let message = String::from_utf8_lossy(&refusal.stderr);
    assert!(!refusal.status.success() && message.contains("--former-owner"), "{refusal:?}");
    assert_eq!(succeed(served.command("pods-api").args(lookup).arg("--former-owner")).trim(), "once true");

    for (parameter, expected) in [("", r#""RELEASED""#), ("&former-owner=true", r#""addressReleased":true"#)]
    {
        let url = format!("http://node/lookup?ip={}{parameter}", address.trim());
        let curl = ["--silent", "--unix-socket", "/run/pods-api/kubernetes.sock", &url];
        let answer = succeed(served.command("curl").args(curl));
        assert!(answer.contains(expected), "{answer}");
    }
}

#[test]
fn pod_is_found_by_its_network_namespace() {
    let Some(served) = ServedNode::start(Options::default()) else { return };
    served.kubectl(&["run", "web", "--image", TEST_IMAGE]);
    served.both_show("started", "web", &["1/1 Running"]);
    let run = |script: &str| succeed(served.command("sh").args(["-c", script])).trim().to_owned();
    let name = run("ip netns identify $(pods-api get containers web -o jsonpath={..pid})");
    for key in [format!("/var/run/netns/{name}"), name] {
        assert_eq!(run(&format!("pods-api lookup {key} -A -o name")), "pod/web", "{key}");
    }
    // The kubelet has no stream of containers.
    let pid = "pods-api get containers web -o jsonpath={..pid}";
    assert_eq!(run(&format!("{pid} --socket /var/lib/kubelet/pods-api/pods-api.sock")), run(pid));
}
