//! Upgrades from the last release, and rollbacks to it. These tests need its program, so only
//! `cargo xtask upgrade` runs them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pods_api_testnode::{Component, Image, Options, TEST_IMAGE, TestNode};
use serde_json::{Value, json};

use super::agent::KUBECTL_TIMEOUT;
use super::deployed::{self, wait_until_ready};
use super::helm::{helm, helm_and_wait};
use super::moved::agents::output;
use super::served::TIMEOUT;
use super::surge::servers;
use crate::chart;
use crate::harness::{BINARY, ChildGuard, eventually, root, succeed};
use crate::support::documents::commands;
use crate::support::release::{agent, offered, recorded};

const STATE: &str = "/var/lib/pods-api";
const IMAGE: &str = concat!("localhost/pods-api:", env!("CARGO_PKG_VERSION"));

/// Admits the agent that has the library of the release.
const ENTRY: &str = "--set=access.accounts.admitted.serviceAccount=kube-system/admitted";

/// A revision of the year 2100, with its checksum.
const FAR_AHEAD: &str = "4102444800000000 ae7a03df\n";

/// The credentials of a service account.
const KUBECONFIG: &str = "{apiVersion: v1, kind: Config, current-context: c,
    clusters: [{name: c, cluster: {server: 'https://10.0.0.1', certificate-authority: /etc/kubernetes/pki/ca.crt}}],
    users: [{name: u, user: {tokenFile: /etc/kubernetes/pods-api.token}}],
    contexts: [{name: c, context: {cluster: c, user: u}}]}";
const AS_ACCOUNT: [&str; 2] = ["--kubeconfig=/etc/kubernetes/pods-api.conf", "--node-name=node-1"];

/// Succeeds if the server has pinned its maps, and each map of cgroups has the bytes of the name `web`.
const READ_PINS: &str = r#"cd /sys/fs/bpf/pods-api; test -e pods_events
    for map in pods_cgroups*; do bpftool --json map dump pinned $map | grep -q '"0x77","0x65","0x62","0x00"'; done"#;

/// The program of the release, or its directory `deploy`.
fn released(name: &str) -> PathBuf {
    Path::new(&std::env::var_os("PODS_API_TEST_RELEASE").expect("run cargo xtask upgrade")).join(name)
}

fn released_version() -> String {
    let line = succeed(Command::new(released("pods-api")).arg("--version"));
    line.split_whitespace().nth(1).unwrap().to_owned()
}

/// Lists the pods of the namespace `default` over TLS, until these are the expected ones. Without `token`, as
/// root.
#[track_caller]
fn expect_pods(node: &TestNode, token: Option<&str>, expected: &[&str]) -> Value {
    let token = token.map(|token| format!("--token={}", token.trim()));
    let get = ["get", "--kubeconfig=/var/lib/pods-api/kubeconfig", "--raw=/api/v1/namespaces/default/pods"];
    eventually(&format!("the pods {expected:?} to run"), TIMEOUT, || {
        let list = node.kubectl(&get.into_iter().chain(token.as_deref()).collect::<Vec<_>>()).ok()?;
        let list: Value = serde_json::from_str(&list).unwrap();
        let running = list["items"].as_array()?.iter().filter(|pod| pod["status"]["phase"] == "Running");
        running.map(|pod| &pod["metadata"]["name"]).eq(expected).then_some(list)
    })
}

fn revision(list: &Value) -> u64 {
    list["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

/// The kubeconfig of root, which has the server's authority and token.
fn secrets(node: &TestNode) -> String {
    fs::read_to_string(node.path(STATE).join("kubeconfig")).unwrap()
}

fn start_server(node: &TestNode, program: &Path, flags: &[&str]) -> ChildGuard {
    node.install(program).unwrap();
    // The server saves the node's name with the host name, which must not be that of this machine.
    let mut command = node.command("unshare").unwrap();
    command.args([
        "--uts",
        "sh",
        "-c",
        r#"/bin/busybox hostname host-1 && exec "$0" "$@""#,
        "pods-api",
        "serve",
    ]);
    command.args(["--kubernetes-listen=192.0.2.1:10270", "--allow=uid=0;namespace=default"]).args(flags);
    let log = File::create(node.log_path(Component::PodsApi)).unwrap();
    ChildGuard(command.stdin(Stdio::null()).stderr(log).spawn().unwrap())
}

/// Runs a server on the node while `work` runs.
fn with_server<T>(
    node: &mut TestNode,
    program: &Path,
    flags: &[&str],
    work: impl FnOnce(&mut TestNode) -> T,
) -> T {
    let mut server = start_server(node, program, flags);
    let outcome = work(node);
    node.stop_component(Component::PodsApi);
    assert!(server.0.wait().unwrap().success() && !node.log(Component::PodsApi).contains("unusable"));
    outcome
}

/// Runs kubectl with arguments that contain no spaces.
#[track_caller]
fn kubectl(node: &TestNode, arguments: &str) -> String {
    node.kubectl(&arguments.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Creates a token of a pod that does not expire in this century.
const CREATE_TOKEN: &str = "create token default --bound-object-kind=Pod --duration=700000h";

fn token(node: &TestNode) -> String {
    kubectl(node, &format!("{CREATE_TOKEN} --bound-object-name=web"))
}

/// Creates a moved agent, in a namespace that no access rule names. Returns its token.
fn create_agent(node: &TestNode) -> String {
    kubectl(node, "create clusterrole agent --verb=get,list,watch --resource=pods,nodes,namespaces");
    kubectl(
        node,
        "create clusterrolebinding agent --clusterrole=agent --group=system:serviceaccounts:kube-system",
    );
    kubectl(node, &format!("run agent -n kube-system --labels=pods-api/view=node --image={TEST_IMAGE}"));
    kubectl(node, &format!("wait --for=condition=Ready pod/agent -n kube-system {KUBECTL_TIMEOUT}"));
    kubectl(node, &format!("{CREATE_TOKEN} --bound-object-name=agent -n kube-system"))
}

/// Waits until the agent gets all its answers, and the server has saved its copies.
#[track_caller]
fn expect_answers(node: &TestNode, token: &str) -> Value {
    eventually("the answers for the agent", TIMEOUT, || {
        let is_saved = ["nodes", "namespaces"].iter().all(|name| node.path(STATE).join(name).exists());
        agent::answers(node.command("curl").unwrap(), "https://192.0.2.1:10270", STATE.as_ref(), token)
            .filter(|_| is_saved)
    })
}

/// The kubelet can report a new status between an answer and the last save.
fn without_node_status(mut answers: Value) -> Value {
    let node = &mut answers["/api/v1/nodes/node-1"];
    *node = node["metadata"]["uid"].take();
    answers
}

/// Writes the release's directory in `tests/release` if it is missing, with the node's state and these files.
fn record(node: &TestNode, files: &[(&str, String)]) {
    let directory = recorded("").join(released("").file_name().unwrap());
    if !directory.exists() {
        fs::create_dir(&directory).unwrap();
        succeed(Command::new("cp").arg("-r").arg(node.path(STATE)).arg(directory.join("state")));
        // Each start creates the links, which lead to files in the containers of agents, and the socket.
        succeed(Command::new("find").arg(&directory).args(["-type", "l,s", "-delete"]));
        files.iter().for_each(|(name, text)| fs::write(directory.join(name), text).unwrap());
        let values = fs::read_to_string(released("deploy/helm/pods-api/values.yaml")).unwrap();
        let values = values
            .split_inclusive('\n')
            .filter(|line| !line.trim().is_empty() && !line.trim().starts_with('#'));
        fs::write(directory.join("values.yaml"), values.collect::<String>()).unwrap();
        fs::write(directory.join("version"), released_version() + "\n").unwrap();
        add_to_offered(&directory);
    }
    let listed = fs::read_to_string(recorded(offered::FILE)).unwrap();
    let mut unlisted = offered::by(&released("pods-api"), &directory);
    unlisted.retain(|line| !listed.lines().any(|listed| listed == line));
    assert!(unlisted.is_empty(), "the release offers more than the list has: {unlisted:#?}");
}

/// Adds what the release offers to the list of all releases. `directory` has its state.
fn add_to_offered(directory: &Path) {
    let path = recorded(offered::FILE);
    let mut lines = offered::by(&released("pods-api"), directory);
    lines.extend(fs::read_to_string(&path).unwrap().lines().map(str::to_owned));
    fs::write(path, lines.into_iter().map(|line| line + "\n").collect::<String>()).unwrap();
}

/// Kills a server while only its journal has the last change. Returns the pods with that change.
fn crash_with_journal(node: &mut TestNode, program: &Path, flags: &[&str], pods: &[&str]) -> Value {
    let _server = start_server(node, program, flags);
    let start = revision(&expect_pods(node, None, pods));
    let mut changes = (start..).map(|number| format!("change-{number}"));
    // The first save of a server writes all pods.
    eventually("the journal", TIMEOUT, || {
        let change = changes.next()?;
        kubectl(node, &format!("annotate --overwrite pod/web change={change}"));
        let has_change = |name: &&str| {
            fs::read(node.path(STATE).join(name))
                .is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(&change))
        };
        (eventually("a save", TIMEOUT, || ["pods", "pods.journal"].into_iter().find(has_change)) != "pods")
            .then_some(())
    });
    let list = expect_pods(node, None, pods);
    node.kill_component(Component::PodsApi);
    list
}

#[test]
#[ignore = "cargo xtask upgrade runs it"]
fn each_version_opens_the_state_of_the_other() {
    let Some(mut node) = super::start(Options::default()) else { return };
    let (release, pods) = (released("pods-api"), ["cache", "db", "web"]);
    for pod in pods {
        node.kubectl(&["run", pod, "--image", TEST_IMAGE, "--env=MODE=test", "--port=80"]).unwrap();
    }
    node.kubectl(&["wait", "--for=condition=Ready", "pods", "--all", KUBECTL_TIMEOUT]).unwrap();
    node.kubectl(&["apply", "--filename", released("deploy/kubernetes/access.yaml").to_str().unwrap()])
        .unwrap();
    let own = node.kubectl(&["create", "token", "pods-api", "--namespace=kube-system"]).unwrap();
    fs::write(node.path("/etc/kubernetes/pods-api.token"), own).unwrap();
    fs::write(node.path("/etc/kubernetes/pods-api.conf"), KUBECONFIG).unwrap();
    fs::write(node.path(STATE).join("revision"), FAR_AHEAD).unwrap();

    let agent = create_agent(&node);

    // With the kubelet's credentials, the API server reviews a token. A service account may read the keys.
    let (reviewed, signed) = (token(&node), token(&node));
    with_server(&mut node, &release, &[], |node| expect_pods(node, Some(&reviewed), &pods));
    let first_answers = with_server(&mut node, &release, &AS_ACCOUNT, |node| {
        let answers = expect_answers(node, &agent);
        expect_pods(node, Some(&signed), &pods);
        answers
    });
    let first = crash_with_journal(&mut node, &release, &AS_ACCOUNT, &pods);
    let files = [
        ("pods.json", format!("{first:#}\n")),
        ("reviewed.token", reviewed.clone()),
        ("signed.token", signed.clone()),
        ("agent.token", agent.clone()),
        ("agent.json", format!("{first_answers:#}\n")),
    ];
    record(&node, &files);

    let (before, later) = (secrets(&node), token(&node));
    let pods = ["cache", "db", "new", "web"];
    let second = with_server(&mut node, BINARY.as_ref(), &[], |node| {
        node.kubectl(&["run", "new", "--image", TEST_IMAGE]).unwrap();
        expect_pods(node, Some(&later), &pods)
    });
    // This version writes the files for agents anew, so that the release does not read its own.
    for name in ["agents", "discovery", "namespaces", "nodes"] {
        fs::remove_file(node.path(STATE).join(name)).unwrap();
    }
    let second_answers = with_server(&mut node, BINARY.as_ref(), &AS_ACCOUNT, |node| {
        expect_pods(node, None, &pods);
        expect_answers(node, &agent)
    });
    crash_with_journal(&mut node, BINARY.as_ref(), &[], &pods);
    node.stop_component(Component::ControllerManager);
    node.stop_component(Component::ApiServer);
    // The kubelet would know the pods, too.
    node.stop_component(Component::Kubelet);
    let [third, fourth] = [&*release, BINARY.as_ref()].map(|program| {
        with_server(&mut node, program, &[], |node| {
            [&reviewed, &signed, &later].iter().for_each(|token| drop(expect_pods(node, Some(token), &pods)));
            assert_eq!(
                without_node_status(expect_answers(node, &agent)),
                without_node_status(second_answers.clone())
            );
            expect_pods(node, None, &pods)
        })
    });
    assert!([first, second, third, fourth].is_sorted_by(|a, b| revision(a) < revision(b)));
    assert_eq!(secrets(&node), before);
}

#[test]
#[ignore = "cargo xtask upgrade runs it"]
fn daemonset_and_chart_are_upgraded_and_rolled_back() {
    let Some(node) = super::start(Options::default()).filter(|_| chart::has_helm()) else { return };
    let version = released_version();
    let release_image = &format!("localhost/pods-api:{version}");
    deployed::load_image_of(&[&node], &released("pods-api"));
    deployed::tag_image(&node, &version);
    deployed::load_image(&node);
    node.kubectl(&["run", "web", "--image", TEST_IMAGE]).unwrap();
    let old = released("deploy/kubernetes");
    let (old, new) = (old.to_str().unwrap(), deployed::path("kubernetes"));
    node.kubectl(&["apply", "--filename", old]).unwrap();
    let listen = "PODS_API_KUBERNETES_LISTEN=$(HOST_IP):10270";
    node.kubectl(&["set", "env", "--namespace=kube-system", "daemonset/pods-api", listen]).unwrap();

    let (mut newest, mut first_secrets) = (0, None);
    let mut expect_server = |image: &str| {
        wait_until_ready(&node);
        let [pod] = eventually("one server", TIMEOUT, || <[Value; 1]>::try_from(servers(&node)).ok());
        assert_eq!(pod["spec"]["containers"][0]["image"], image);
        let revision = revision(&expect_pods(&node, None, &["web"]));
        assert!(std::mem::replace(&mut newest, revision) < revision);
        assert_eq!(*first_secrets.get_or_insert_with(|| secrets(&node)), secrets(&node));
        assert!(node.path(STATE).join("handover.sock").exists());
        deployed::expect_checks(&node, &["source/apiserver ok: "]);
        eventually(
            &format!("the pins of the server, which has logged:\n{}", deployed::log(&node)),
            TIMEOUT,
            || {
                let pins = node.command("sh").unwrap().args(["-ec", READ_PINS]).output().unwrap();
                pins.status.success().then_some(())
            },
        );
    };
    expect_server(release_image);
    node.kubectl(&["apply", "--filename", new.to_str().unwrap()]).unwrap();
    expect_server(IMAGE);
    let narrow = deployed::path("narrow");
    node.kubectl(&["apply", "--kustomize", narrow.to_str().unwrap()]).unwrap();
    expect_server(IMAGE);
    assert_eq!(servers(&node)[0]["spec"]["serviceAccountName"], "pods-api-narrow");
    node.kubectl(&["apply", "--filename", old]).unwrap();
    expect_server(release_image);

    node.kubectl(&[
        "delete",
        "--cascade=foreground",
        "--kustomize",
        narrow.to_str().unwrap(),
        KUBECTL_TIMEOUT,
    ])
    .unwrap();
    let released_chart = released("deploy/helm/pods-api");
    helm(
        &node,
        &[
            "install",
            "pods-api",
            released_chart.to_str().unwrap(),
            "--set=agents.enabled=true",
            ENTRY,
            "--wait",
        ],
    );
    expect_server(release_image);
    start_agent(&node);
    start_admitted_agent(&node);
    expect_admitted_agent(&node, "before");

    let chart = chart::path();
    let handover = "took over the sockets of the running server";
    let narrow = ["pods-api-narrow", "pods-api-standby-narrow"];
    let upgrade = ["upgrade", "pods-api", chart.to_str().unwrap(), "--force-conflicts"];
    helm_and_wait(&node, &[&upgrade[..], &["--reuse-values", "--rollback-on-failure"]].concat());
    expect_pods_of_chart(&node, IMAGE, narrow);
    expect_server(IMAGE);
    assert!(deployed::log(&node).contains(handover));
    expect_standby(&node, "ready to take over; reads as its node");
    expect_admitted_agent(&node, "upgraded");

    // `expect_server` has changed a field of Helm.
    run_as_printed(&node, &commands("docs/guides/upgrade.md", "## Roll back"), "--force-conflicts").unwrap();
    expect_server(release_image);
    assert!(deployed::log(&node).contains(handover));
    kubectl(
        &node,
        "patch -n kube-system daemonset/pods-api-standby --patch={\"spec\":{\"minReadySeconds\":null}}",
    );
    expect_pods_of_chart(&node, release_image, narrow);
    expect_standby(&node, "ready to take over");
    assert_eq!(kubectl(&node, "logs agent -n kube-system"), "started\n");
    expect_admitted_agent(&node, "returned");
}

#[test]
#[ignore = "cargo xtask upgrade runs it"]
fn upgrade_stops_and_can_be_rolled_back_if_the_cluster_lacks_constrained_impersonation() {
    let Some(mut node) = super::start(Options::default()).filter(|_| chart::has_helm()) else { return };
    node.add_flag(Component::ApiServer, "--feature-gates=ConstrainedImpersonation=false");
    node.restart_component(Component::ApiServer).unwrap();
    let version = released_version();
    deployed::load_image_of(&[&node], &released("pods-api"));
    deployed::tag_image(&node, &version);
    deployed::load_image(&node);
    let released_chart = released("deploy/helm/pods-api");
    helm_and_wait(
        &node,
        &["install", "pods-api", released_chart.to_str().unwrap(), "--set=impersonateNode=false"],
    );
    let upgrade = commands("docs/guides/upgrade.md", "## Upgrade with Helm");
    let expect_server = |version: &str| {
        wait_until_ready(&node);
        assert_eq!(
            servers(&node)[0]["spec"]["containers"][0]["image"],
            format!("localhost/pods-api:{version}")
        );
        deployed::expect_checks(&node, &["source/apiserver ok: "]);
    };

    // With `minReadySeconds=0`, a server that was ready for a moment would let the upgrade succeed.
    let failure = std::thread::scope(|scope| {
        let failing = scope.spawn(|| {
            run_as_printed(&node, &upgrade, "--timeout=75s --set=minReadySeconds=20,impersonateNode=null")
        });
        eventually("the new pod to name the value", TIMEOUT, || {
            deployed::log(&node).find("impersonateNode=false")
        });
        let probe =
            ["exec", "--namespace=kube-system", "daemonset/pods-api", "--", "pods-api", "probe", "ready"];
        let refusal = node.kubectl(&probe).unwrap_err().to_string();
        assert!(refusal.contains("source/apiserver"), "{refusal}");
        failing.join().unwrap().unwrap_err()
    });
    assert!(failure.contains("UPGRADE FAILED"), "{failure}");
    run_as_printed(&node, &commands("docs/guides/upgrade.md", "## Roll back"), "").unwrap();
    expect_server(&version);

    run_as_printed(&node, &upgrade, "--timeout=5m --set=impersonateNode=false").unwrap();
    expect_server(env!("CARGO_PKG_VERSION"));
}

#[test]
#[ignore = "cargo xtask upgrade runs it"]
fn io_uring_stays_through_an_upgrade_and_a_rollback_beside_the_standby_of_the_release() {
    let Some(node) = super::start(Options::default()).filter(|_| chart::has_helm()) else { return };
    let version = released_version();
    deployed::load_image_of(&[&node], &released("pods-api"));
    deployed::tag_image(&node, &version);
    deployed::load_image(&node);
    let expect_server = |version: &str| {
        wait_until_ready(&node);
        let [pod] = eventually("one server", TIMEOUT, || <[Value; 1]>::try_from(servers(&node)).ok());
        assert_eq!(pod["spec"]["containers"][0]["image"], format!("localhost/pods-api:{version}"));
        deployed::expect_checks(&node, &["ebpf ok: attached", "transport ok: io_uring;"]);
    };

    // The step of the changelog for users of the overlay.
    node.kubectl(&["apply", "--kustomize", released("deploy/seccomp").to_str().unwrap()]).unwrap();
    expect_server(&version);
    deployed::apply(&node, "--kustomize", "kubernetes");
    expect_server(env!("CARGO_PKG_VERSION"));
    let manifests = deployed::path("kubernetes");
    node.kubectl(&["delete", "--cascade=foreground", "-k", manifests.to_str().unwrap(), KUBECTL_TIMEOUT])
        .unwrap();

    let values = "--set=ioUring.enabled=true,agents.enabled=true,standby.updateStrategy=OnDelete,impersonateNode=false";
    helm(&node, &["install", "pods-api", released("deploy/helm/pods-api").to_str().unwrap(), values]);
    expect_server(&version);
    let chart = chart::path();
    let upgrade = |value: &str| {
        let flags = ["--reset-then-reuse-values", "--force-conflicts", "--set", value];
        helm(&node, &[&["upgrade", "pods-api", chart.to_str().unwrap()], &flags[..]].concat());
    };
    upgrade("access.rules={node-root}");
    expect_server(env!("CARGO_PKG_VERSION"));
    expect_standby(&node, &format!("version {version}; ready to take over"));

    // The next server has another account, and never takes over. So both pods call the running one.
    upgrade("impersonateNode=true,extraArgs={--kubeconfig=/missing}");
    let pods = eventually("two servers", TIMEOUT, || <[Value; 2]>::try_from(servers(&node)).ok());
    for pod in pods {
        let name = pod["metadata"]["name"].as_str().unwrap();
        eventually(&format!("doctor in {name} to get the details"), TIMEOUT, || {
            let doctor = format!("kubectl exec -n kube-system {name} -- pods-api doctor || true");
            run_as_printed(&node, &doctor, "").ok()?.find("the rule node-root")
        });
    }

    helm(&node, &["rollback", "pods-api", "1", "--force-conflicts"]);
    expect_server(&version);
}

/// Runs commands of the manual in the repository's root. Each command of Helm also gets `helm_flags`.
fn run_as_printed(node: &TestNode, commands: &str, helm_flags: &str) -> Result<String, String> {
    let script = format!("helm() {{ command helm \"$@\" {helm_flags}; }}\n{commands}");
    output(node.command("bash").unwrap().args(["-ec", &script]).current_dir(root()))
}

/// Waits until the node has one server and one standby, with this image and these service accounts.
#[track_caller]
fn expect_pods_of_chart(node: &TestNode, image: &str, accounts: [&str; 2]) {
    let columns = "-o=custom-columns=:.spec.serviceAccountName,:.spec.containers[0].image";
    let get =
        format!("get pods -A --selector=pods-api/endpoint --sort-by=.spec.serviceAccountName {columns}");
    eventually(&format!("the pods of {accounts:?} with {image}"), TIMEOUT, || {
        kubectl(node, &get).split_whitespace().eq([accounts[0], image, accounts[1], image]).then_some(())
    });
}

/// Starts a moved pod that connects to pods-api again and again, and logs each failure.
fn start_agent(node: &TestNode) {
    let run =
        ["run", "agent", "--namespace=kube-system", "--image", TEST_IMAGE, "--labels=pods-api/view=node"];
    eventually("the policy to move pods", TIMEOUT, || {
        node.kubectl(&[&run[..], &["--dry-run=server", "-o=json"]].concat())
            .ok()?
            .find("KUBERNETES_SERVICE_HOST")
    });
    let script =
        "echo started; while sleep 0.1; do nc $KUBERNETES_SERVICE_HOST 10270 -e true || echo refused; done";
    node.kubectl(&[&run[..], &["--", "sh", "-c", script]].concat()).unwrap();
    kubectl(node, &format!("wait --for=condition=Ready pod/agent -n kube-system {KUBECTL_TIMEOUT}"));
}

/// Starts a pod that has an entry. Its first container prints the changes of pods with the Go library of the
/// release. The second opens a new connection again and again, and logs each failure.
fn start_admitted_agent(node: &TestNode) {
    let agent = std::env::var_os("PODS_API_TEST_RELEASE_AGENT").expect("run cargo xtask upgrade");
    let name = "localhost/admitted:1";
    let mut image = Image::new(name, &["/bin/agent"]);
    for (path, program) in
        [("agent", &*agent), ("curl", "/usr/bin/curl".as_ref()), ("busybox", "/bin/busybox".as_ref())]
    {
        image.program(&Path::new("/bin").join(path), program.as_ref()).unwrap();
    }
    node.load_image(image).unwrap();

    let script = "echo started; while busybox sleep 0.2; do
        answer=$(curl -sS --fail-with-body --unix-socket /run/pods-api/kubernetes.sock http://node/pods 2>&1) || echo $answer
        done";
    let mounts = json!([{"name": "sockets", "mountPath": "/run/pods-api", "readOnly": true}]);
    let overrides = json!({"spec": {
        "serviceAccountName": "admitted",
        "securityContext": {"runAsUser": 48213},
        "containers": [
            {"name": "library", "image": name, "volumeMounts": mounts},
            {"name": "calls", "image": name, "volumeMounts": mounts, "command": ["busybox", "sh", "-c", script]},
        ],
        "volumes": [{"name": "sockets", "hostPath": {"path": "/run/pods-api"}}],
    }});
    kubectl(node, "create serviceaccount admitted -n kube-system");
    let overrides = format!("--overrides={overrides}");
    node.kubectl(&[
        "run",
        "admitted",
        "--namespace=kube-system",
        "--image",
        name,
        "--restart=Never",
        &overrides,
    ])
    .unwrap();
    kubectl(node, &format!("wait --for=condition=Ready pod/admitted -n kube-system {KUBECTL_TIMEOUT}"));
}

/// Checks that the admitted agent sees a new pod, has the profile `redacted`, and has never been denied.
#[track_caller]
fn expect_admitted_agent(node: &TestNode, pod: &str) {
    kubectl(node, &format!("run {pod} -n kube-system --image={TEST_IMAGE}"));
    let log = eventually("the library to report the new pod", TIMEOUT, || {
        let log = kubectl(node, "logs admitted -n kube-system -c library");
        log.contains(&format!("added kube-system/{pod}\n")).then_some(log)
    });
    assert_eq!(
        log.matches("initial pods:").count(),
        1,
        "its handlers have begun again after a denial: {log}"
    );
    assert_eq!(kubectl(node, "logs admitted -n kube-system -c calls"), "started\n");

    let curl = "curl -sS --unix-socket /run/pods-api/kubernetes.sock http://node/pods";
    let pods = kubectl(node, &format!("exec admitted -n kube-system -c calls -- {curl}"));
    assert!(!pods.contains("\"env\"") && !pods.contains("\"args\""), "{pods}");
}

#[track_caller]
fn expect_standby(node: &TestNode, state: &str) {
    let mut last = String::new();
    eventually(&format!("the standby to say {state:?}"), TIMEOUT, || {
        let status = node
            .command("/bin/busybox")
            .unwrap()
            .args(["wget", "-qO-", "http://127.0.0.1:9478/status"])
            .output();
        let status = String::from_utf8(status.unwrap().stdout).unwrap();
        if status != last {
            eprintln!("the standby says: {status}");
        }
        last = status;
        last.find(state)
    });
}
