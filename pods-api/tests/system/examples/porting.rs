//! Follows the manual as the author of an existing agent in Go does. The agent is `examples/informer`, which has
//! the versions of the other Go programs, so its dependencies are compiled already. `cargo xtask release`
//! also tries the oldest ones.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use pods_api_testnode::Clients;
use tempfile::{NamedTempFile, TempDir};

use super::manifest;
use crate::harness::{ChildGuard, Setup, eventually, root, succeed};
use crate::support::documents::{code_blocks, commands};

const PAGE: &str = "docs/porting.md";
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
        self.run(&commands("docs/libraries.md", "### Go"));
    }

    #[track_caller]
    fn apply_diff(&self, heading: &str) {
        fs::write(self.0.path().join("port.diff"), &code_blocks(PAGE, heading, "diff")[0]).unwrap();
        self.run("git apply port.diff; go vet ./...; go build");
    }

    /// Checks that the agent follows the pods once it is admitted, although it was denied at first.
    fn expect_agent_to_work(&self, has_flag: bool) {
        let setup = Setup::new().kubernetes().manifest("first.json", &manifest("first", 1));
        let mut denying = setup.argument("--allow=uid=4242").listen();
        let output = NamedTempFile::new().unwrap();
        let mut agent = Command::new(self.0.path().join("agent"));
        agent.env("NODE_NAME", "node-1").env("PODS_API_SOCKET", denying.socket());
        agent.args(has_flag.then(|| format!("--pods-socket={}", denying.kubernetes_socket().display())));
        let file = File::create(&output).unwrap();
        let _agent = ChildGuard(agent.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap());
        let expect = |text: &str| {
            eventually(text, ADMISSION_TIMEOUT, || fs::read_to_string(&output).unwrap().find(text));
        };
        expect("uid=");

        denying.stop();
        let server = denying.beside(&[&format!("--allow=uid={}", rustix::process::geteuid().as_raw())]);
        expect("added default/first-node-1\n");
        server.write_manifest("second.json", &manifest("second", 1));
        expect("added default/second-node-1\n");
        server.remove_manifest("first.json");
        expect("deleted default/first-node-1\n");
    }
}

#[test]
fn informer_is_ported_to_the_kubernetes_socket() {
    let Some(project) = Project::new() else { return };
    project.apply_diff("## Point the informer at the socket");
    project.expect_agent_to_work(true);
}

#[test]
fn informer_is_ported_to_the_library() {
    let Some(project) = Project::new() else { return };
    project.add_library();
    project.apply_diff("## Replace the informer with the library");
    project.run("go mod tidy; ! grep client-go go.mod");
    project.expect_agent_to_work(false);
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
