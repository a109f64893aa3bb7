//! kubectl, unchanged, on a server with static pods.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use pods_api_testnode::programs;

use super::client::forward;
use super::{OTHER, WEB, manifest, setup};
use crate::harness::{ChildGuard, cannot_run, succeed};

/// kubectl with an empty cache of discovery documents.
fn kubectl(server: SocketAddr, cache: &tempfile::TempDir) -> Command {
    let mut kubectl = Command::new(programs::directory().join("kubectl"));
    kubectl.env("HOME", cache.path()).env_remove("KUBECONFIG").arg(format!("--server=http://{server}"));
    kubectl
}

#[test]
fn kubectl_shows_pods() {
    if !programs::are_built() {
        return cannot_run("kubectl is missing");
    }
    let server = setup().manifest("web.json", &manifest(WEB, "web", "a")).start();
    let address = forward(server.kubernetes_socket());
    let cache = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| succeed(kubectl(address, &cache).args(arguments));

    let table = run(&["get", "pods", "-A", "-o", "wide", "--show-labels"]);
    let mut lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let columns = lines.next().unwrap();
    assert_eq!(columns[..8].join(" "), "NAMESPACE NAME READY STATUS RESTARTS AGE IP NODE");
    let row = lines.next().unwrap();
    assert_eq!(row[..5], ["shop", "web-node-1", "0/1", "Pending", "0"], "{table}");
    assert_eq!((row[7], *row.last().unwrap()), ("node-1", "note=a"), "{table}");
    assert_eq!(run(&["get", "po", "-A", "-o", "name", "--field-selector=metadata.name=none"]), "");

    let yaml = run(&["get", "pod", "web-node-1", "-n", "shop", "-o", "yaml"]);
    assert!(yaml.contains("kind: Pod\n") && yaml.contains(&format!("uid: {WEB}\n")), "{yaml}");
    let description = run(&["describe", "pod", "web-node-1", "-n", "shop"]);
    assert!(
        description.contains("registry.example/main:1") && description.contains("Events:"),
        "{description}"
    );
    assert!(run(&["api-resources"]).contains("pods"));

    let mut watch = kubectl(address, &cache);
    watch.args(["get", "pods", "-A", "-o", "wide", "--watch"]);
    let mut watch = ChildGuard(watch.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(watch.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.by_ref().take(2).last().unwrap().contains("web-node-1"));
    server.write_manifest("db.json", &manifest(OTHER, "db", "a"));
    assert!(lines.next().unwrap().contains("db-node-1"));
}
