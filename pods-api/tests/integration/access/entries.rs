//! Tests of `--accounts-dir` on the UNIX sockets. The callers are root, in cgroups that are named like those of
//! pods. `kubernetes::agents::entries` has the callers with a token, and the standby.

use std::collections::HashMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Lines};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};

use pods_api_fake_apiserver::{FakeApiServer, TlsListener};
use pods_api_wire::{encode_pod, parse_json};
use serde_json::json;
use tempfile::TempDir;
use tonic::Code;

use super::manifest;
use super::peers::CONTAINER;
use crate::cgroups::{CgroupDriver, Cgroups, within};
use crate::harness::{
    ChildGuard, Need, Server, Setup, TIMEOUT, binary, can_run, eventually, stderr, succeed,
};
use crate::raw::RawClient;
use crate::support::access::{connect_if_asked, connected_by};

const FIRST: &str = "7c0f6a52-0000-4000-8000-000000000001";
const SECOND: &str = "7c0f6a52-0000-4000-8000-000000000002";
const THIRD: &str = "7c0f6a52-0000-4000-8000-000000000003";
const FOURTH: &str = "7c0f6a52-0000-4000-8000-000000000004";
const SECRET: &str = "s3cr3t";

/// The surroundings of a server: an API server, the cgroups of pods, and the directory of entries.
struct Node {
    api_server: FakeApiServer,
    _listener: TlsListener,
    cgroups: Cgroups,
    files: TempDir,
}

impl Node {
    /// Has the pods `first` and `second`. Each has a namespace and a service account of its name.
    fn new() -> Self {
        let api_server = FakeApiServer::new(|pod| {
            encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap().to_vec()
        });
        let listener = api_server.listen();
        let files = tempfile::tempdir().unwrap();
        let kubeconfig = json!({
            "clusters": [{"name": "c", "cluster": {"server": listener.url, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "u", "user": {"token": "own"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        fs::write(files.path().join("kubeconfig"), kubeconfig.to_string()).unwrap();
        let node = Self { api_server, _listener: listener, cgroups: Cgroups::new(), files };
        fs::create_dir(node.accounts()).unwrap();
        node.add_pod(FIRST, "first");
        node.add_pod(SECOND, "second");
        node
    }

    fn add_pod(&self, uid: &str, name: &str) {
        self.api_server.cluster().put("pods", pod(uid, name));
    }

    fn accounts(&self) -> PathBuf {
        self.files.path().join("accounts")
    }

    /// Replaces the file of an entry at once.
    fn write(&self, name: &str, text: &str) {
        let hidden = self.accounts().join(".new");
        fs::write(&hidden, text).unwrap();
        fs::rename(hidden, self.accounts().join(format!("{name}.yaml"))).unwrap();
    }

    /// Writes the entry for the account of a pod.
    fn admit(&self, name: &str, options: &str) {
        self.write(name, &format!("serviceAccount: {name}/{name}\n{options}"));
    }

    fn setup(&self) -> Setup {
        let flag = |name: &str, file: &str| format!("--{name}={}", self.files.path().join(file).display());
        Setup::new()
            .kubernetes()
            .without_rate_limit()
            .arguments(&["--sources=apiserver,manifest", &flag("kubeconfig", "kubeconfig")])
            .arguments(&[&flag("accounts-dir", "accounts"), &flag("state-dir", "state")])
    }

    fn start(&self) -> Server {
        self.setup().argument(&self.cgroups.argument()).start()
    }

    fn cgroup(&self, pod: &str) -> PathBuf {
        self.cgroups.container(CgroupDriver::Cgroupfs, pod, CONTAINER)
    }

    /// Runs a client command in a pod. Returns its output or its error.
    fn run(&self, server: &Server, pod: &str, arguments: &[&str]) -> Result<String, String> {
        let output = within(&self.cgroup(pod), &server.client_command(arguments)).output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(stderr(&output))
        }
    }

    fn list(&self, server: &Server, pod: &str) -> Result<String, String> {
        self.run(server, pod, &["get", "pods", "-A", "-o", "json"])
    }

    /// Sends a request to the Kubernetes API from a pod, and returns the body of the answer.
    fn http(&self, server: &Server, pod: &str, path: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--unix-socket"]).arg(server.kubernetes_socket());
        succeed(&mut within(&self.cgroup(pod), curl.arg(format!("http://node{path}"))))
    }

    /// Opens a watch at the Kubernetes API in a pod, and reads the events of the two first pods.
    fn watch_over_http(&self, server: &Server, pod: &str) -> (Lines<BufReader<ChildStdout>>, ChildGuard) {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--no-buffer", "--max-time", "120", "--unix-socket"]);
        curl.arg(server.kubernetes_socket()).arg("http://node/api/v1/pods?watch=1");
        let mut curl = ChildGuard(within(&self.cgroup(pod), &curl).stdout(Stdio::piped()).spawn().unwrap());
        let mut events = BufReader::new(curl.0.stdout.take().unwrap()).lines();
        assert_eq!(events.by_ref().take(2).count(), 2);
        (events, curl)
    }
}

fn pod(uid: &str, name: &str) -> serde_json::Value {
    let container =
        json!({"name": "c", "image": "i", "env": [{"name": "A", "value": SECRET}], "args": [SECRET]});
    let spec = json!({"nodeName": "node-1", "serviceAccountName": name, "containers": [container]});
    json!({"metadata": {"namespace": name, "name": name, "uid": uid}, "spec": spec})
}

/// Reads until a watch ends, and returns its status.
fn end_of_watch(client: &mut RawClient, stream: u32) -> Code {
    let mut answers = HashMap::new();
    // The GOAWAY comes first.
    while let Some(frame) = client.read()
        && (frame.stream == 0 || client.take(&frame, &mut answers).is_none())
    {}
    answers[&stream].status().0
}

fn has_cgroups() -> bool {
    can_run(&[Need::Cgroups, Need::OtherUsers])
}

/// Waits until `doctor` shows a text. It asks the admin listener, and the socket for the details.
fn wait_for_doctor(server: &Server, text: &str) {
    let admin = server.admin().unwrap().to_string();
    eventually(&format!("doctor to show {text:?}"), TIMEOUT, || {
        let output = server.client(&["doctor", "--admin", &admin]);
        String::from_utf8_lossy(&output.stdout).contains(text).then_some(())
    });
}

fn metric(server: &Server, name: &str, account: &str) -> f64 {
    let labels = format!(r#"rule="serviceaccount={account}/{account}",entry="{account}""#);
    server.metric(&format!("pods_api_access_{name}{{{labels}}}")).unwrap()
}

#[test]
fn root_in_a_pod_needs_an_entry() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    node.admit("first", "namespaces: [first]");
    let server = node.start();

    let seen = node.list(&server, FIRST).unwrap();
    assert!(seen.contains(FIRST) && !seen.contains(SECOND) && !seen.contains(SECRET), "{seen}");
    let rule =
        "serviceaccount=first/first,methods=list+get+watch+lookup+metadata,namespaces=first,profile=redacted";
    assert!(node.run(&server, FIRST, &["whoami"]).unwrap().contains(rule));
    let denial = node.list(&server, SECOND).unwrap_err();
    assert!(denial.contains("the service account second/second has no entry"), "{denial}");
    assert!(succeed(&mut server.client_command(&["get", "pods", "-A", "-o", "json"])).contains(SECRET));
    assert!(!server.log().contains("does not restrict"), "{}", server.log());

    node.api_server.cluster().delete("pods", FIRST);
    eventually("the deletion", TIMEOUT, || {
        (!node.list(&server, FIRST).unwrap().contains(FIRST)).then_some(())
    });
    assert!(node.run(&server, FIRST, &["whoami"]).unwrap().contains(rule), "a deleted pod counts");

    fs::remove_file(node.accounts().join("first.yaml")).unwrap();
    eventually("the removal to revoke the access", TIMEOUT, || node.list(&server, FIRST).err());
}

#[test]
fn new_pod_is_asked_to_retry_and_its_lookup_waits_for_it() {
    if !has_cgroups() || !can_run(&[Need::Program("curl")]) {
        return;
    }
    let node = Node::new();
    node.admit("third", "");
    node.admit("fourth", "methods: [list]");
    let server = node.start();
    let early = node.list(&server, THIRD).unwrap_err();
    assert!(early.contains("not known to this server yet"), "{early}");
    assert_eq!(server.metric(r#"pods_api_requests_rejected_total{reason="policy"}"#), Some(0.0));
    assert!(server.metric(r#"pods_api_requests_rejected_total{reason="retry"}"#) > Some(0.0));

    let wait = ["lookup", "--uid", FIRST, "--wait=60s", "--output=name"];
    let over_http = |pod| node.http(&server, pod, &format!("/lookup?uid={FIRST}&wait=60s"));
    std::thread::scope(|scope| {
        let admitted =
            [scope.spawn(|| node.run(&server, THIRD, &wait).unwrap()), scope.spawn(|| over_http(THIRD))];
        let denied = [
            scope.spawn(|| node.run(&server, FOURTH, &wait).unwrap_err()),
            scope.spawn(|| over_http(FOURTH)),
        ];
        eventually("the lookups to wait", TIMEOUT, || {
            (server.metric(r#"pods_api_held{resource="waiting_lookups"}"#) == Some(4.0)).then_some(())
        });
        node.add_pod(THIRD, "third");
        node.add_pod(FOURTH, "fourth");
        for answer in admitted.map(|lookup| lookup.join().unwrap()) {
            assert!(answer.contains("first"), "{answer}");
        }
        for answer in denied.map(|lookup| lookup.join().unwrap()) {
            assert!(answer.contains("leaves lookup out of its methods"), "{answer}");
        }
    });
}

#[test]
fn process_is_looked_up_only_with_host_pid_or_on_request() {
    if !has_cgroups() || !can_run(&[Need::Program("curl")]) {
        return;
    }
    let node = Node::new();
    node.admit("first", "");
    node.admit("third", "");
    let mut pod = pod(THIRD, "third");
    pod["spec"]["hostPID"] = true.into();
    node.api_server.cluster().put("pods", pod);
    let server = node.start();
    let process = ChildGuard(Command::new("sleep").arg("600").spawn().unwrap());
    let pid = process.0.id().to_string();
    fs::write(node.cgroup(SECOND).join("cgroup.procs"), &pid).unwrap();

    for (pod, is_of_node, expected) in
        [(FIRST, false, "no hostPID"), (FIRST, true, "second"), (THIRD, false, "second")]
    {
        let mut lookup = vec!["lookup", "--pid", &pid, "--wait=10s"];
        lookup.extend(is_of_node.then_some("--node-pid"));
        let (Ok(answer) | Err(answer)) = node.run(&server, pod, &lookup);
        assert!(answer.contains(expected), "{answer}");
        let answer = node.http(&server, pod, &format!("/lookup?pid={pid}&node-pid={is_of_node}"));
        assert!(answer.contains(expected), "{answer}");
    }
}

#[test]
fn caller_whose_pod_is_missing_looks_up_the_processes_that_it_sees() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    let server = node.setup().arguments(&[&node.cgroups.argument(), "--allow=uid=0"]).start();
    let process = ChildGuard(Command::new("sleep").arg("600").spawn().unwrap());
    let pid = process.0.id().to_string();
    fs::write(node.cgroup(SECOND).join("cgroup.procs"), &pid).unwrap();

    let answer = node.run(&server, THIRD, &["lookup", "--pid", &pid, "--wait=10s"]).unwrap();
    assert!(answer.contains("second"), "{answer}");
}

#[test]
fn root_needs_no_entry_at_the_kubelets_path_or_under_the_rule_for_its_user() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    node.admit("first", "");
    let path = node.files.path().join("pods-api/pods-api.sock");
    let setup =
        node.setup().arguments(&[&node.cgroups.argument(), &format!("--kubelet-socket={}", path.display())]);
    let mut server = setup.start();
    server.wait_for_report("served by pods-api, too");
    let at_kubelet = |pod: &str| {
        succeed(&mut within(
            &node.cgroup(pod),
            binary().args(["get", "pods", "-A", "-o", "json", "--socket"]).arg(&path),
        ))
    };
    assert!(at_kubelet(SECOND).contains(SECRET) && !at_kubelet(FIRST).contains(SECRET));
    assert!(node.list(&server, SECOND).is_err());
    assert!(server.stop().success());

    let server = node.setup().arguments(&[&node.cgroups.argument(), "--allow=uid=0,methods=list"]).start();
    assert!(node.list(&server, SECOND).unwrap().contains(SECRET));
    assert!(!node.list(&server, FIRST).unwrap().contains(SECRET));
}

#[test]
fn open_connection_keeps_its_entry_in_a_forgotten_pod_until_that_changes() {
    if connect_if_asked() || !has_cgroups() {
        return;
    }
    let node = Node::new();
    node.admit("first", "");
    let server =
        node.setup().arguments(&[&node.cgroups.argument(), "--tombstone-seconds=0", "--allow=uid=0"]).start();
    let test = "access::entries::open_connection_keeps_its_entry_in_a_forgotten_pod_until_that_changes";
    let (socket, _child) = connected_by(test, &server, &node.cgroup(FIRST), true);
    let mut client = RawClient::over(socket, &[]);
    let stream = client.call("/v1alpha1.Pods/WatchPods", &[], &[]);
    client.read_until(&[stream], 3, &mut HashMap::new());

    node.api_server.cluster().delete("pods", FIRST);
    client.read_until(&[stream], 1, &mut HashMap::new());
    let retry = eventually("the pod to be forgotten", TIMEOUT, || node.list(&server, FIRST).err());
    assert!(retry.contains("not known to this server yet"), "{retry}");
    node.admit("second", "");
    server.wait_for_report("the entry \"second\" admits");
    node.add_pod(THIRD, "third");
    client.read_until(&[stream], 1, &mut HashMap::new());

    node.admit("first", "enabled: false");
    assert_eq!(end_of_watch(&mut client, stream), Code::Unavailable);
}

#[test]
fn change_ends_only_the_connections_of_its_account() {
    if connect_if_asked() || !has_cgroups() || !can_run(&[Need::Program("curl")]) {
        return;
    }
    let node = Node::new();
    node.admit("first", "");
    node.admit("second", "");
    let server = node.start();
    let connect = |pod: &str| {
        let test = "access::entries::change_ends_only_the_connections_of_its_account";
        let (socket, child) = connected_by(test, &server, &node.cgroup(pod), true);
        (RawClient::over(socket, &[]), child)
    };
    let [mut changed, mut other] = [FIRST, SECOND].map(|pod| {
        let (mut client, child) = connect(pod);
        let stream = client.call("/v1alpha1.Pods/WatchPods", &[], &[]);
        client.read_until(&[stream], 3, &mut HashMap::new());
        (client, stream, child)
    });
    let [mut changed_http, mut other_http] = [FIRST, SECOND].map(|pod| node.watch_over_http(&server, pod));
    let _idle = connect(FIRST);
    eventually("all connections", TIMEOUT, || (metric(&server, "connections", "first") == 3.0).then_some(()));
    assert_eq!(metric(&server, "calls_total", "first"), 2.0);
    assert!(metric(&server, "sent_bytes_total", "first") > 500.0);

    node.admit("first", "namespaces: [first]");
    node.admit("third", "");
    assert_eq!(end_of_watch(&mut changed.0, changed.1), Code::Unavailable);
    assert!(changed_http.0.next().is_none());
    eventually("no connection", TIMEOUT, || (metric(&server, "connections", "first") == 0.0).then_some(()));
    assert_eq!(metric(&server, "calls_total", "first"), 2.0, "the counters outlast a change");

    node.add_pod(THIRD, "third");
    other.0.read_until(&[other.1], 1, &mut HashMap::new());
    assert!(other_http.0.next().unwrap().unwrap().contains(THIRD));
    assert!(!node.list(&server, FIRST).unwrap().contains(SECOND));
}

#[test]
fn watch_cannot_resume_across_a_change_of_its_entry() {
    if connect_if_asked() || !has_cgroups() || !can_run(&[Need::Program("curl")]) {
        return;
    }
    let node = Node::new();
    node.admit("first", "namespaces: [first]");
    node.admit("second", "");
    let server = node.start();
    let http = |pod: &str, query: &str| node.http(&server, pod, &format!("/api/v1/pods?{query}"));
    let revision = || {
        let list: serde_json::Value = serde_json::from_str(&http(FIRST, "")).unwrap();
        list["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
    };
    // Returns whether the revision has expired on each API.
    let expired = |pod: &str, revision: &str| {
        let test = "access::entries::watch_cannot_resume_across_a_change_of_its_entry";
        let (socket, _child) = connected_by(test, &server, &node.cgroup(pod), true);
        let fields = [("x-pods-api-resume", revision), ("grpc-timeout", "1S")];
        let code = RawClient::over(socket, &[]).run("/v1alpha1.Pods/WatchPods", &[], &fields).status().0;
        let events = http(pod, &format!("watch=1&timeoutSeconds=1&resourceVersion={revision}"));
        [code == Code::OutOfRange, events.contains("410")]
    };
    let before = revision();
    assert_eq!(expired(FIRST, &before), [false; 2]);

    // No pod changes, and the agent has no connection.
    node.admit("first", "");
    wait_for_doctor(&server, "first/first,methods=list+get+watch+lookup+metadata,profile=redacted");
    assert_eq!(expired(FIRST, &before), [true; 2]);
    assert_eq!(expired(SECOND, &before), [false; 2]);
    let after = eventually("the next revision", TIMEOUT, || Some(revision()).filter(|it| *it != before));
    assert_eq!(expired(FIRST, &after), [false; 2]);
}

#[test]
fn invalid_entry_denies_only_its_account_and_is_named() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    node.admit("first", "fields: [status.podIps]");
    node.admit("second", "");
    // This rule would admit the agent if its entry were ignored.
    let mut server = node.setup().arguments(&[&node.cgroups.argument(), "--allow=uid=0"]).start();
    let fault = "the entry \"first\" is invalid, and denies first/first: line 2: fields: ";
    let denial = node.list(&server, FIRST).unwrap_err();
    assert!(denial.contains(fault) && denial.contains("podIps"), "{denial}");
    assert!(node.list(&server, SECOND).is_ok());
    server.wait_for_log(fault);
    server.wait_for_report("[+]access degraded");
    for text in [fault, "ago: the pod first/first with the service account first/first", "profile=redacted"] {
        wait_for_doctor(&server, text);
        for path in ["/status", "/readyz?verbose"] {
            assert!(!server.http(path).1.replace('\\', "").contains(text), "{path} has {text}");
        }
    }
    assert_eq!(
        [metric(&server, "denials_total", "first"), metric(&server, "denials_total", "second")],
        [1.0, 0.0]
    );

    node.admit("first", "");
    server.wait_for_report("[+]access ok");
    assert!(node.list(&server, FIRST).is_ok());

    node.admit("first", "enabled: false");
    server.wait_for_report("the entry \"first\" has enabled: false");
    server.wait_for_report("[+]access ok");
    assert!(node.list(&server, FIRST).unwrap_err().contains("has enabled: false"));

    // The file no longer says whose it is.
    node.write("first", "serviceAccount: [");
    server.wait_for_report("is invalid, and denies first/first");
    assert!(server.stop().success());
    server.restart();
    server.wait_for_report("is invalid, and denies first/first");

    fs::remove_file(node.accounts().join("first.yaml")).unwrap();
    eventually("root to be unrestricted", TIMEOUT, || {
        node.list(&server, FIRST).ok().filter(|it| it.contains(SECRET))
    });
}

#[test]
fn last_entries_stay_while_the_directory_is_missing_and_no_server_starts() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    node.admit("first", "");
    let server = node.start();
    let moved = node.files.path().join("moved");
    fs::rename(node.accounts(), &moved).unwrap();
    server.wait_for_report("the last entries stay");
    assert!(!node.list(&server, FIRST).unwrap().contains(SECRET));

    let mut next = server.beside(&[]);
    assert_eq!(next.wait().code(), Some(1));
    assert!(next.log().contains("cannot read the entries"), "{}", next.log());

    fs::rename(moved, node.accounts()).unwrap();
    node.admit("second", "");
    server.wait_for_report("the entry \"second\" admits");
    assert!(!server.http("/readyz?verbose").1.contains("the last entries stay"));
}

/// Returns a setup whose server runs in a cgroup.
fn in_cgroup(setup: Setup, cgroup: &Path) -> Setup {
    setup.within(&["sh", "-c", "echo $$ >\"$0/cgroup.procs\" && exec \"$@\"", cgroup.to_str().unwrap()])
}

#[test]
fn root_in_the_own_pod_and_in_a_static_pod_does_not_wait_for_the_first_list() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    node.admit("first", "");
    node.api_server.cluster().forbids_server = true;
    let setup = node.setup().argument(&node.cgroups.argument());
    let setup = setup.manifest("web.json", &manifest(THIRD, "shop", SECRET, "1"));
    let server = in_cgroup(setup, &node.cgroup(SECOND)).listen();

    let is_root = |pod: &str| node.run(&server, pod, &["whoami"]).unwrap().contains("admitted by node-root");
    assert!(is_root(SECOND) && !is_root(FIRST));
    eventually("the static pod", TIMEOUT, || is_root(THIRD).then_some(()));
    assert!(is_root("0123456789abcdef0123456789abcdef"), "this static pod has no manifest here");
    let doctor = within(&node.cgroup(SECOND), &server.client_command(&["doctor"])).output().unwrap();
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("the entry \"first\""), "{}", stderr(&doctor));
}

#[test]
fn root_is_served_in_a_node_that_runs_in_a_pod() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    node.admit("first", "");
    // Without --cgroup-root, the server takes the outer pod for that of every caller, and never receives it.
    let outer =
        |path: &str| node.cgroups.create(&format!("kubepods/burstable/pod{THIRD}/{CONTAINER}/{path}"));
    let server = in_cgroup(node.setup(), &outer("system.slice/pods-api.service")).start();
    for path in ["init.scope".to_owned(), format!("kubepods/burstable/pod{SECOND}/{CONTAINER}")] {
        let list = server.client_command(&["get", "pods", "-A", "-o", "json"]);
        assert!(succeed(&mut within(&outer(&path), &list)).contains(SECRET));
    }
}

#[test]
fn check_shows_each_entry_and_fails_for_an_invalid_one() {
    let accounts = tempfile::tempdir().unwrap();
    fs::write(accounts.path().join("1.json"), r#"{"name": "a b", "serviceAccount": "a/a"}"#).unwrap();
    fs::write(accounts.path().join("b.yml"), "serviceAccount: b/b\nmethods: [put]").unwrap();
    let output = binary().args(["serve", "--check", "--accounts-dir"]).arg(accounts.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(64));
    let output = String::from_utf8(output.stdout).unwrap();
    assert!(output.contains("the entry \"a b\" admits serviceaccount=a/a,"), "{output}");
    assert!(output.contains("warning: the entry \"b\" is invalid, and denies b/b: line 2"), "{output}");
}

#[test]
fn watch_of_namespaces_expires_only_after_a_change_of_its_own_entry() {
    if !has_cgroups() {
        return;
    }
    let node = Node::new();
    let options = "resources: [namespaces]";
    node.admit("first", options);
    let server = node.start();
    let get = |query: &str| -> Option<serde_json::Value> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--max-time", "120", "--unix-socket"]);
        curl.arg(server.kubernetes_socket()).arg(format!("http://node/api/v1/namespaces{query}"));
        serde_json::from_slice(&within(&node.cgroup(FIRST), &curl).output().unwrap().stdout).ok()
    };
    let list = eventually("the list", TIMEOUT, || get(""));
    let version = list["metadata"]["resourceVersion"].as_str().unwrap();
    let resume = || {
        let query = format!("?watch=1&timeoutSeconds=1&allowWatchBookmarks=true&resourceVersion={version}");
        eventually("an event", TIMEOUT, || get(&query))["type"].take()
    };
    let change = |name: &str, options: &str, pod: &str, shows_second: bool| {
        node.admit(name, options);
        let is_applied = |seen: &String| !seen.contains(SECRET) && seen.contains(SECOND) == shows_second;
        eventually("the entry", TIMEOUT, || node.list(&server, pod).ok().filter(is_applied));
    };

    change("second", "", SECOND, true);
    assert_eq!(resume(), "BOOKMARK");
    change("first", &format!("{options}\nnamespaces: [first]"), FIRST, false);
    assert_eq!(resume(), "ERROR");
    change("first", options, FIRST, true);
    assert_eq!(resume(), "ERROR", "the agent can have listed under the entry in between");
}
