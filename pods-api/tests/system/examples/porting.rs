//! Follows the manual as the author of an existing agent in Go does. The agent is `examples/informer`, which has
//! the versions of the other Go programs, so its dependencies are compiled already. `cargo xtask release`
//! also tries the oldest ones.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use pods_api_fake_apiserver::FakeApiServer;
use pods_api_testnode::Clients;
use pods_api_wire::{encode_pod, parse_json};
use serde_json::json;
use tempfile::{NamedTempFile, TempDir};

use crate::harness::{ChildGuard, Setup, eventually, root, succeed};
use crate::support::documents::{code_blocks, commands};

const PAGE: &str = "docs/guides/porting.md";
/// After a denial, a cache waits up to 30 seconds, and an informer up to a minute.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(180);

/// A copy of the agent's repository.
struct Project(TempDir);

impl Project {
    /// Returns `None` if the dependencies of the library are not installed.
    fn new() -> Option<Self> {
        Clients::GoLibrary.find()?;
        let project = Self(tempfile::Builder::new().prefix("pods-api-test-").tempdir().unwrap());
        project.run(r#"cp "$CLONE"/examples/informer/{go.mod,go.sum,main.go} ."#);
        Some(project)
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        succeed(Command::new("bash").args(["-e", "-c", script]).current_dir(&self.0).env("CLONE", root()))
    }

    #[track_caller]
    fn add_library(&self) {
        self.run(&commands("docs/guides/go.md", "## Add the library"));
    }

    #[track_caller]
    fn apply_diff(&self, heading: &str) {
        fs::write(self.0.path().join("port.diff"), &code_blocks(PAGE, heading, "diff")[0]).unwrap();
        self.run("git apply port.diff; go vet ./...; go build");
    }

    /// Checks that the agent follows the pods and their namespaces once a rule with these options admits it,
    /// although it was denied at first.
    fn expect_agent_to_work(&self, options: &str) {
        let api_server = FakeApiServer::new(|pod| {
            encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap().to_vec()
        });
        let label_shop = |team: &str| {
            let metadata = json!({"name": "shop", "uid": "shop-1", "labels": {"team": team}});
            api_server.cluster().put("namespaces", json!({"metadata": metadata}));
        };
        label_shop("red");
        api_server.cluster().create("0");
        let listener = api_server.listen();
        let kubeconfig = self.0.path().join("kubeconfig");
        let config = json!({
            "clusters": [{"name": "c", "cluster": {"server": listener.url, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        fs::write(&kubeconfig, config.to_string()).unwrap();
        let source = ["--sources=apiserver", &format!("--kubeconfig={}", kubeconfig.display())];
        let mut denying = Setup::new().kubernetes().arguments(&source).argument("--allow=uid=4242").listen();

        let output = NamedTempFile::new().unwrap();
        let mut agent = Command::new(self.0.path().join("agent"));
        agent.env("NODE_NAME", "node-1").env("PODS_API_SOCKET", denying.socket());
        agent.env("PODS_API_KUBERNETES_SOCKET", denying.kubernetes_socket());
        let file = File::create(&output).unwrap();
        let _agent = ChildGuard(agent.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap());
        let has_printed = |text: &str| fs::read_to_string(&output).unwrap().contains(text);
        let expect = |text: &str| eventually(text, ADMISSION_TIMEOUT, || has_printed(text).then_some(()));
        expect("no --allow rule matches this caller");

        denying.stop();
        let _server =
            denying.beside(&[&format!("--allow=uid={}{options}", rustix::process::geteuid().as_raw())]);
        expect("added shop/pod-0, team ");
        // A pod can overtake a change of its namespace.
        label_shop("blue");
        let has_new_team = |number: usize| {
            api_server.cluster().create(&number.to_string());
            expect(&format!("added shop/pod-{number}, team "));
            has_printed(", team blue\n")
        };
        assert!((1..100).any(has_new_team), "{}", fs::read_to_string(&output).unwrap());
        api_server.cluster().delete("pods", "0");
        expect("deleted shop/pod-0\n");
    }
}

#[test]
fn informer_is_ported_to_the_kubernetes_socket() {
    let Some(project) = Project::new() else { return };
    project.apply_diff("## Point the informer at the socket");
    project.expect_agent_to_work(",resources=namespaces");
}

#[test]
fn informer_is_ported_to_the_library() {
    let Some(project) = Project::new() else { return };
    project.add_library();
    project.apply_diff("## Replace the informer with the library");
    project.run("go mod tidy; ! grep client-go go.mod");
    project.expect_agent_to_work("");
}

#[test]
fn library_is_added_and_updated_without_changing_versions_and_the_agent_can_be_imported() {
    let Some(project) = Project::new() else { return };
    let versions = || project.run("go list -m go k8s.io/... google.golang.org/grpc");
    project.run("grep google.golang.org/grpc $CLONE/bench/caches/go.mod | sed 's/^/require/' >>go.mod");
    project.run("cat $CLONE/bench/caches/go.sum >>go.sum; go list -mod=mod -deps ./... >/dev/null");
    let before = versions();
    project.add_library();
    let library = project.0.path().join("internal/podsapi");
    fs::write(library.join("of_an_earlier_release.go"), "package podsapi\nfunc StartCache() {}\n").unwrap();
    project.add_library();
    assert_eq!(versions(), before);
    assert_eq!(project.run("go vet ./...; ls internal/podsapi | grep -e LICENSE -e test"), "LICENSE\n");

    // Only the `replace` of the main module counts, and that names only the agent.
    project.run(
        r#"mkdir pods importer
        echo 'package pods; import "example.com/agent/internal/podsapi"; var Start = podsapi.StartCache' >pods/pods.go
        cd importer
        echo 'package main; import "example.com/agent/pods"; func main() { _ = pods.Start }' >main.go
        go mod init example.com/importer
        go mod edit -require example.com/agent@v0.0.0 -replace example.com/agent=..
        go build -mod=mod"#,
    );
}

/// The manual of 0.11.0 has these commands.
#[test]
fn library_still_builds_as_a_replaced_module() {
    let Some(project) = Project::new() else { return };
    project.run(
        r#"cp "$CLONE"/examples/clients/go/{go.mod,go.sum,address/main.go} .
        mkdir -p third_party/pods-api
        cp -R "$CLONE/clients/go/." "$CLONE/LICENSE" third_party/pods-api
        go mod edit -require pods-api/clients/go@v0.0.0 -replace pods-api/clients/go=./third_party/pods-api
        go build -mod=mod"#,
    );
}
