//! The example tracer runs as a pod beside short pods, a build, nested cgroups and an upgrade of the server.
//!
//! Each pod executes a link that has the pod's name, so each line of the tracer shows whether its pod is right.

use std::collections::BTreeMap;
use std::process::Command;

use pods_api_testnode::{Image, Options, TEST_IMAGE, TestNode};
use serde_json::json;

use super::agent::KUBECTL_TIMEOUT;
use super::helm::helm_and_wait;
use super::served::TIMEOUT;
use super::{deployed, start};
use crate::chart;
use crate::harness::{eventually, root, succeed};

const NESTED_CGROUPS: usize = 50;

#[test]
#[ignore = "cargo xtask release runs it"]
fn tracer_finds_the_pod_of_each_exec_on_a_busy_node() {
    let Some(node) = start(Options::default()) else { return };
    deployed::load_image(&node);
    helm_and_wait(
        &node,
        &["install", "pods-api", chart::path().to_str().unwrap(), "--set=agents.enabled=true"],
    );
    expect_each_exec(&node, 100, 5_000);
}

/// The node must run the chart with a surge.
pub(super) fn expect_each_exec(node: &TestNode, short_pods: usize, processes: usize) {
    start_tracer(node);
    let shell = |script: &str| succeed(node.command("sh").unwrap().args(["-ec", script]));
    // The build begins with the upgrade, and continues until that is over.
    let build = format!(
        "n=0; until [ -e /end ] && [ $n -ge {processes} ]; do /$HOSTNAME 2>&-; n=$((n + 1)); read -t 0.01 <>/pause; done"
    );
    create_pods(
        node,
        ["x-build".to_owned()],
        &format!("mkfifo /pause; {build}; echo $n; exec sleep infinity"),
    );
    node.kubectl(&["wait", "--for=condition=Ready", "pod/x-build", KUBECTL_TIMEOUT]).unwrap();
    let names: Vec<_> = (0..short_pods).map(|number| format!("x-{number}")).collect();
    deployed::tag_image(node, "next");
    let (chart, files) = (chart::path(), tempfile::tempdir().unwrap());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            helm_and_wait(
                node,
                &["upgrade", "pods-api", chart.to_str().unwrap(), "--reuse-values", "--set=image.tag=next"],
            );
        });
        for batch in names.chunks(20) {
            create_pods(node, batch.iter().cloned(), "/$HOSTNAME || true");
            shell(&format!(
                "kubectl wait {KUBECTL_TIMEOUT} --for=jsonpath={{.status.phase}}=Succeeded pods {0}; kubectl delete pods {0}",
                batch.join(" ")
            ));
        }
    });
    shell(&format!(
        r#"ln -s /bin/true {0}/x-build
        cd "$(find "$(findmnt -nlt cgroup2 -o TARGET | head -1)" -name "$(crictl ps -q --label io.kubernetes.pod.name=x-build)")"
        for n in $(seq {NESTED_CGROUPS}); do
            mkdir -p $n/a; sh -c "echo 0 >$n/a/cgroup.procs; exec {0}/x-build"; until rmdir -p $n/a; do sleep 0.1; done
        done
        kubectl exec x-build -- touch /end"#,
        files.path().display()
    ));
    let built: usize =
        eventually("the end of the build", TIMEOUT, || shell("kubectl logs x-build").trim().parse().ok());

    // The tracer prints its events in order.
    create_pods(node, ["last".to_owned()], "/$HOSTNAME || true");
    let log = eventually("the last event", TIMEOUT, || {
        Some(shell("kubectl logs daemonset/tracer")).filter(|log| log.contains("\"last\""))
    });
    let mut seen = BTreeMap::<_, usize>::new();
    for line in log.lines().filter(|line| line.contains("\"x-")) {
        *seen.entry(line.split_whitespace().collect::<Vec<_>>().join(" ")).or_default() += 1;
    }
    let counts = names.iter().map(|name| (&**name, 1)).chain([("x-build", built + NESTED_CGROUPS)]);
    assert_eq!(
        seen,
        counts.map(|(name, count)| (format!("Pod/{name} default/{name} main \"{name}\""), count)).collect()
    );
    assert_eq!(log.lines().find(|line| line.contains("no pod for")), None);
    assert!(log.contains("DaemonSet/pods-api ") && log.contains("(sandbox)"));
    expect_lookups_in_the_servers_pod(node);
}

fn expect_lookups_in_the_servers_pod(node: &TestNode) {
    let script = r#"cli() { crictl exec "$(crictl ps --quiet --latest --name pods-api)" pods-api "$@"; }
        pid=$(cli get containers x-build -o jsonpath={..pid})
        for kind in mnt net pid; do cli lookup "$(readlink /proc/$pid/ns/$kind)" -o name; done"#;
    assert_eq!(succeed(node.command("sh").unwrap().args(["-ec", script])), "pod/x-build\n".repeat(3));
}

fn start_tracer(node: &TestNode) {
    let (example, files) = (root().join("examples/tracer"), tempfile::tempdir().unwrap());
    succeed(
        Command::new("go").args(["build", "-buildvcs=false", "-o"]).arg(files.path()).current_dir(&example),
    );
    let mut image = Image::new("localhost/tracer:1", &["/tracer"]);
    image.program("/tracer".as_ref(), &files.path().join("tracer")).unwrap();
    node.load_image(image).unwrap();
    node.kubectl(&["apply", "--filename", example.join("daemonset.yaml").to_str().unwrap()]).unwrap();
    eventually("the tracer to start", TIMEOUT, || {
        node.kubectl(&["logs", "daemonset/tracer"]).ok().filter(|log| log.contains("WORKLOAD"))
    });
}

fn create_pods(node: &TestNode, names: impl IntoIterator<Item = String>, script: &str) {
    let command = json!(["/bin/sh", "-c", format!("ln -s /bin/busybox /$HOSTNAME; {script}")]);
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": TEST_IMAGE, "command": command}]});
    let file = tempfile::NamedTempFile::new().unwrap();
    for name in names {
        serde_json::to_writer(
            &file,
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}),
        )
        .unwrap();
    }
    node.kubectl(&["create", "--filename", file.path().to_str().unwrap()]).unwrap();
}
