//! The example tracer runs as a pod beside short pods, a build, nested cgroups, and a server that is
//! upgraded, frozen and killed. `annotate` reads the output of other tools on the same node.
//!
//! Each pod executes a link that has the pod's name, so each line of the tracer shows whether its pod is
//! right.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use pods_api_testnode::{Clients, Image, Options, TEST_IMAGE, TestNode};
use serde_json::json;

use super::agent::KUBECTL_TIMEOUT;
use super::helm::helm_and_wait;
use super::served::TIMEOUT;
use super::{deployed, start};
use crate::chart;
use crate::harness::{eventually, succeed};

const NESTED_CGROUPS: usize = 50;
const FROZEN: Duration = Duration::from_secs(30);
/// Defines a shell function that runs a client command in the server's pod.
const CLI: &str =
    r#"cli() { crictl exec -i "$(crictl ps --quiet --latest --name pods-api)" pods-api "$@"; }"#;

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
    // Unlike a node in a container, this one sees all cgroups of the machine, so the events of the host are
    // known, too.
    let log = node.kubectl(&["logs", "daemonset/tracer"]).unwrap();
    assert_eq!(log.lines().find(|line| line.starts_with('?')), None);
    expect_annotated_tools(&node);
    expect_no_wrong_event_while_the_server_hangs(&node, 100);
}

fn expect_no_wrong_event_while_the_server_hangs(node: &TestNode, short_pods: usize) {
    let shell = |script: &str| succeed(node.command("sh").unwrap().args(["-ec", script]));
    let count = |text: &str| shell("kubectl logs daemonset/tracer").matches(text).count();
    create_pods(node, ["steady".to_owned()], "while :; do /$HOSTNAME 2>&-; read -t 0.2 <>/dev/ptmx; done");
    eventually("events of the steady pod", TIMEOUT, || (count("default/steady") > 0).then_some(()));
    let server =
        shell("crictl inspect -o go-template --template {{.info.pid}} $(crictl ps -q --name pods-api)");
    let names: Vec<_> = (0..short_pods).map(|number| format!("f-{number}")).collect();
    let ids = std::thread::scope(|scope| {
        let ids = scope.spawn(|| run_short_pods(node, &names));
        eventually("the first short pod", TIMEOUT, || (count("\"f-") > 0).then_some(()));
        shell(&format!("kill -STOP {server}"));
        let frozen = Instant::now();
        while frozen.elapsed() < FROZEN {
            let before = count("default/steady");
            eventually("further events of the steady pod", TIMEOUT, || {
                (count("default/steady") > before).then_some(())
            });
        }
        shell(&format!("kill -KILL {server}"));
        ids.join().unwrap()
    });
    // The tracer prints no event of the host, so each of these must be right or unknown.
    let seen = eventually("an event of each short pod", TIMEOUT, || {
        Some(events(&shell("kubectl logs daemonset/tracer"), "\"f-", &ids))
            .filter(|seen| seen.len() >= short_pods)
    });
    let is_seen = |name: &String| {
        let named = seen.keys().any(|line| {
            line.starts_with(&format!("Pod/{name} default/{name} ")) && line.ends_with(&format!("\"{name}\""))
        });
        named || seen.contains_key(&format!("? ? ? \"{name}\""))
    };
    assert!(names.iter().all(is_seen) && seen.values().sum::<usize>() == short_pods, "{seen:#?}");
    assert_eq!(events(&shell("kubectl logs daemonset/tracer"), "\"steady\"", &ids).len(), 1);
    eprintln!("{} events stayed unknown", seen.keys().filter(|line| line.starts_with('?')).count());
}

/// Each line that names the pod's program must get the pod, and no line of another process may.
fn expect_annotated_tools(node: &TestNode) {
    let shell = |script: &str| succeed(node.command("sh").unwrap().args(["-ec", script]));
    let script = "cp /bin/busybox /httpd; /httpd -f -p 8080 & while :; do /tools 2>&-; sleep 0.2; done";
    create_pods(node, ["tools".to_owned()], script);
    shell(&format!(
        r#"kubectl run hog --image {TEST_IMAGE} --restart Never --overrides '{{"spec": {{"containers": [{{"name": "main",
            "image": "{TEST_IMAGE}", "command": ["tail", "/dev/zero"], "resources": {{"limits": {{"memory": "16Mi"}}}}}}]}}}}'
        kubectl wait {KUBECTL_TIMEOUT} --for=jsonpath={{.status.phase}}=Failed pod/hog
        kubectl wait {KUBECTL_TIMEOUT} --for=condition=Ready pod/tools"#
    ));
    let hog = shell("kubectl get pod hog -o jsonpath={.metadata.uid}").replace('-', ".");
    let exec = r#"tracepoint:sched:sched_process_exec { printf("cgroup=%llu %s\n", cgroup, comm) } interval:s:3 { exit() }"#;
    for (tool, word, pod) in [
        ("ps aux", "httpd -f -p 8080", "default/tools/main"),
        ("top -b -n 2 -d 0.1 -c -w 200", "httpd -f -p 8080", "default/tools/main"),
        ("nsenter -n -t $(pgrep -f ^/httpd) ss -tlp", "httpd", "default/tools/main"),
        (&format!("dmesg | grep '{hog}'"), "oom-kill:", "default/hog/main"),
        (
            &format!(
                "unshare -m sh -c 'mount -t tracefs none /sys/kernel/tracing; bpftrace -e \"$0\"' '{exec}'"
            ),
            "tools",
            "default/tools/main",
        ),
    ] {
        let printed = shell(&format!("{tool} >/run/output; {CLI}; cli annotate </run/output"));
        let lines = || printed.lines().map(|line| line.rsplit_once('\t').unwrap_or((line, "")));
        let mut named = lines().filter(|(text, _)| text.contains(word) && !text.contains(CLI)).peekable();
        assert!(named.peek().is_some() && named.all(|(_, added)| added == pod), "{tool}:\n{printed}");
        let mut of_host =
            lines().filter(|(text, _)| text.contains("kubelet --") || text.contains("kube-apiserver"));
        assert!(of_host.all(|(_, added)| added.is_empty()), "{tool}:\n{printed}");
    }
}

/// Counts the lines that contain a text. An event does not wait for the name of its container, so a line can
/// have the start of the container ID instead. `ids` has that for each pod.
fn events(log: &str, text: &str, ids: &BTreeMap<String, String>) -> BTreeMap<String, usize> {
    let mut seen = BTreeMap::new();
    for line in log.lines().filter(|line| line.contains(text)) {
        let id = line.split('"').nth(1).and_then(|pod| ids.get(pod));
        let words =
            line.split_whitespace().map(|word| if id.is_some_and(|id| id == word) { "main" } else { word });
        *seen.entry(words.collect::<Vec<_>>().join(" ")).or_default() += 1;
    }
    seen
}

/// Returns the first twelve digits of the container ID of each pod in the namespace, by the pod's name.
fn run_short_pods(node: &TestNode, names: &[String]) -> BTreeMap<String, String> {
    let mut ids = BTreeMap::new();
    for batch in names.chunks(20) {
        create_pods(node, batch.iter().cloned(), "/$HOSTNAME || true");
        let script = format!(
            "kubectl wait {KUBECTL_TIMEOUT} --for=jsonpath={{.status.phase}}=Succeeded pods {0}
            kubectl get pods -o custom-columns=:.metadata.name,:.status.containerStatuses[0].containerID
            kubectl delete pods {0}",
            batch.join(" ")
        );
        let printed = succeed(node.command("sh").unwrap().args(["-ec", &script]));
        let rows = printed.lines().filter_map(|row| row.split_once("containerd://"));
        ids.extend(rows.map(|(pod, id)| (pod.trim().to_owned(), id[..12].to_owned())));
    }
    ids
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
    let ids = std::thread::scope(|scope| {
        scope.spawn(|| {
            helm_and_wait(
                node,
                &["upgrade", "pods-api", chart.to_str().unwrap(), "--reuse-values", "--set=image.tag=next"],
            );
        });
        run_short_pods(node, &names)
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

    // The tracer prints the events of known containers in order.
    create_pods(node, ["last".to_owned()], "/$HOSTNAME || true");
    let log = eventually("the last event", TIMEOUT, || {
        Some(shell("kubectl logs daemonset/tracer")).filter(|log| log.contains("\"last\""))
    });
    let counts = names.iter().map(|name| (&**name, 1)).chain([("x-build", built + NESTED_CGROUPS)]);
    assert_eq!(
        events(&log, "\"x-", &ids),
        counts.map(|(name, count)| (format!("Pod/{name} default/{name} main \"{name}\""), count)).collect()
    );
    assert!(log.contains("DaemonSet/pods-api "));
    let newest = log.lines().rfind(|line| line.ends_with("\"x-build\"")).unwrap();
    assert!(newest.contains(" main "), "the container has no name: {newest}");
    expect_lookups_in_the_servers_pod(node);
}

fn expect_lookups_in_the_servers_pod(node: &TestNode) {
    let script = r#"show() { cli get containers x-build -o "jsonpath={..$1}"; }
        pid=$(show pid)
        for kind in mnt net pid; do cli lookup "$(readlink /proc/$pid/ns/$kind)" -o name; done
        cli lookup "mnt:[$(show mountNamespace)]" -o name; cli lookup "$(show cgroupPath)" -o name
        printf 'pid=%s\ncgroup=%s\n' $pid $(show cgroupId) | kubectl exec -i -n kube-system daemonset/pods-api -- pods-api annotate | cut -f 2"#;
    assert_eq!(
        succeed(node.command("sh").unwrap().args(["-ec", &format!("{CLI}\n{script}")])),
        "pod/x-build\n".repeat(5) + &"default/x-build/main\n".repeat(2)
    );
}

fn start_tracer(node: &TestNode) {
    let example = Clients::Tracer.sources();
    let programs = Clients::Tracer.find().expect("`cargo xtask setup` has built the tracer");
    let mut image = Image::new("localhost/tracer:1", &["/tracer"]);
    image.program("/tracer".as_ref(), &programs.join("tracer")).unwrap();
    node.load_image(image).unwrap();
    let entry = "--set=access.accounts.tracer.serviceAccount=default/tracer";
    helm_and_wait(node, &["upgrade", "pods-api", chart::path().to_str().unwrap(), "--reuse-values", entry]);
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
