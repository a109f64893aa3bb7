//! gRPC clients in other languages. Each program in `tests/clients/` runs its own checks, and names the one
//! that failed.

use std::path::PathBuf;
use std::process::Command;

use pods_api_proto::v1alpha1::ListPodsRequest;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_testnode::Clients;
pub(crate) use pods_api_testnode::programs::clients_directory as installed;
use serde_json::json;
use tonic::transport::Endpoint;

use crate::harness::{Server, Setup, cannot_run, pod_manifest, root, succeed, transports};
use crate::support::runtime::node::{connect, executor};

/// The large list has 64 pods of 200 KB, so 12.8 MB. The default limit of all clients is 4 MiB.
const LARGE_PODS: usize = 64;
const LARGE_POD_BYTES: usize = 200_000;

/// The servers that a client program connects to.
struct Servers {
    standard: Server,
    pods: usize,
    large: Server,
}

impl Servers {
    /// `transport` is the argument that selects a driver.
    fn start(transport: &str) -> Self {
        let setup = || Setup::new().argument(transport);
        let standard = setup().examples().start();
        let pods = std::fs::read_dir(standard.manifests()).unwrap().count();
        let large = (0..LARGE_PODS).fold(setup(), |setup, number| {
            setup.manifest(&format!("large-{number}.json"), &large_manifest(number))
        });
        Self { standard, pods, large: large.start() }
    }

    /// Runs a client program. All of its checks must pass.
    fn drive(&self, program: &mut Command) {
        let printed = succeed(
            program
                .arg("--socket")
                .arg(self.standard.socket())
                .arg("--manifests")
                .arg(self.standard.manifests())
                .arg("--pods")
                .arg(self.pods.to_string())
                .arg("--large-socket")
                .arg(self.large.socket()),
        );
        assert!(
            printed.lines().any(|line| line == "ok large list"),
            "stopped before its last check:\n{printed}"
        );
    }
}

fn large_manifest(number: usize) -> String {
    let filler = "x".repeat(LARGE_POD_BYTES);
    let annotations = json!({"example.com/filler": filler});
    pod_manifest(&json!({"name": format!("large-{number}"), "annotations": annotations}))
}

fn program(language: &str) -> PathBuf {
    root().join("pods-api/tests/clients").join(language)
}

#[test]
fn python_grpcio_is_served_with_its_default_options() {
    let python = installed().join("python/bin/python");
    if !python.exists() {
        return cannot_run("the Python packages are missing");
    }
    for transport in transports() {
        Servers::start(transport).drive(
            Command::new(&python).arg(program("python/client.py")).arg("--proto").arg(root().join("proto")),
        );
    }
}

#[test]
fn node_grpc_js_is_served_with_its_default_options() {
    if !program("node/node_modules/@grpc/grpc-js").exists() {
        return cannot_run("the Node.js gRPC packages are missing");
    }
    for transport in transports() {
        Servers::start(transport).drive(
            Command::new("node").arg(program("node/client.js")).arg("--proto").arg(root().join("proto")),
        );
    }
}

#[test]
fn grpc_go_is_served_with_its_default_options() {
    let Some(programs) = Clients::GrpcGo.find() else { return };
    let client = programs.join("go");
    // In parallel, because the client waits for three keepalives of ten seconds.
    std::thread::scope(|scope| {
        for transport in transports() {
            scope.spawn(|| Servers::start(transport).drive(&mut Command::new(&client)));
        }
    });
}

#[test]
fn tonic_is_served_by_its_unix_address() {
    let server = Setup::new().examples().start();
    let address = format!("unix://{}", server.socket().display());
    let listed = executor().block_on(async {
        let mut client = PodsClient::new(Endpoint::try_from(address).unwrap().connect().await.unwrap());
        let mut masked = tonic::Request::new(ListPodsRequest {});
        masked.metadata_mut().insert("x-kubernetes-fieldmask", "metadata.name".parse().unwrap());
        let cut: usize =
            client.list_pods(masked).await.unwrap().into_inner().pods.iter().map(|pod| pod.len()).sum();
        let listed = client.list_pods(ListPodsRequest {}).await.unwrap().into_inner();
        assert!(cut > 0 && cut * 10 < listed.pods.iter().map(|pod| pod.len()).sum(), "{cut} bytes of names");
        listed
    });
    assert_eq!(listed.pods.len(), std::fs::read_dir(server.manifests()).unwrap().count());
}

// The documentation recommends a field mask for a list above the limit.
#[test]
fn a_masked_list_fits_the_limit_that_a_whole_one_exceeds() {
    let servers = Servers::start("--transport=auto");
    executor().block_on(async {
        let mut client = PodsClient::new(connect(&servers.large.socket()).await.unwrap());
        let status = client.list_pods(ListPodsRequest {}).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::OutOfRange, "{status}");
        let mut masked = tonic::Request::new(ListPodsRequest {});
        let mask = "metadata.name,metadata.namespace,status.phase,status.podIPs";
        masked.metadata_mut().insert("x-kubernetes-fieldmask", mask.parse().unwrap());
        assert_eq!(client.list_pods(masked).await.unwrap().into_inner().pods.len(), LARGE_PODS);
    });
    let table = succeed(&mut servers.large.client_command(&["get", "pods", "-A"]));
    assert_eq!(table.lines().count(), 1 + LARGE_PODS);
}
