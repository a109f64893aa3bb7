//! The Python client of Kubernetes, which rejects an object without its required fields.

use std::process::Command;

use super::client::forward;
use crate::clients::installed;
use crate::harness::{Setup, cannot_run, root, succeed};

#[test]
fn python_client_reads_pods_whose_required_fields_are_hidden() {
    let python = installed().join("python/bin/python");
    if !python.exists() {
        return cannot_run("the Python packages are missing");
    }
    for fields in [
        "metadata+status.podIPs",
        "metadata+spec.nodeName",
        "metadata+spec.containers.image+spec.containers.ports.name+spec.volumes.hostPath.type+status.conditions.type",
    ] {
        let rule = format!("--allow=uid={},fields={fields}", rustix::process::geteuid().as_raw());
        let server = Setup::new().kubernetes().examples().argument(&rule).start();
        let url = format!("http://{}", forward(server.kubernetes_socket()));
        let program = root().join("pods-api/tests/clients/python/read_pods.py");
        let count = std::fs::read_dir(server.manifests()).unwrap().count();
        assert_eq!(succeed(Command::new(&python).arg(program).arg(url)).lines().count(), count, "{fields}");
    }
}
