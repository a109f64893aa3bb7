//! The label gives no right, and pods-api keeps no caller's token.

use std::collections::BTreeSet;
use std::fs;

use pods_api_testnode::NODE_NAME;

use super::agents::{ACCOUNT, Cluster, WATCHER, files, retry};
use crate::harness::succeed;

/// Checks that a moved pod whose account has no rights gets none of the objects that pods-api has.
pub(super) fn expect_refusals(cluster: &Cluster) {
    cluster.wait_for_rollout(&WATCHER);
    for path in [
        "pods".to_owned(),
        format!("pods?fieldSelector=spec.nodeName={NODE_NAME}"),
        "namespaces/shop/pods".to_owned(),
        "namespaces/shop/pods/web".to_owned(),
        "namespaces".to_owned(),
        "namespaces/shop".to_owned(),
        format!("nodes/{NODE_NAME}"),
        "services".to_owned(),
    ] {
        let answer = request(cluster, &path);
        assert!(answer.contains("Forbidden") && answer.ends_with("403"), "{path}: {answer}");
    }
    wait_for_status(cluster, "403");
    assert!(cluster.requests(&WATCHER, "here") > 0, "the pod asks pods-api");
}

/// Lets the watcher list and watch pods.
pub(super) fn grant(cluster: &Cluster) {
    cluster.kubectl(&["create", "clusterrole", "watcher", "--verb=list,watch", "--resource=pods"]);
    let account = "--serviceaccount=agents:watcher";
    cluster.kubectl(&["create", "clusterrolebinding", "watcher", "--clusterrole=watcher", account]);
}

/// Withdraws these rights after the watcher has used them, while its watch is open.
pub(super) fn withdraw(cluster: &Cluster) {
    cluster.wait_for_rollout(&WATCHER);
    wait_for_status(cluster, "200");
    retry("the right to list pods", || expect_code(&request(cluster, "pods"), "200"));
    assert!(cluster.requests(&WATCHER, "here") > 0, "pods-api answers the watcher");
    cluster.kubectl(&["delete", "clusterrolebinding", "watcher"]);
}

/// Waits until pods-api refuses new requests. The first refused watch also ends the open one.
pub(super) fn expect_loss(cluster: &Cluster) {
    for path in ["pods", "pods?watch=true&timeoutSeconds=1"] {
        retry(&format!("the loss of the right for {path}"), || expect_code(&request(cluster, path), "403"));
    }
    wait_for_status(cluster, "403");
}

/// Checks that none of the tokens is in the logs or the files of pods-api.
pub(super) fn expect_no_trace(cluster: &Cluster, tokens: &BTreeSet<String>) {
    for directory in ["/var/lib/pods-api", "/run/pods-api", "/var/log/pods"] {
        let files = files(&cluster.node.path(directory));
        assert!(!files.is_empty(), "{directory} has no file");
        for path in files {
            assert!(path.extension().is_none_or(|kind| kind != "gz"), "{} is compressed", path.display());
            // A temporary file can be gone.
            let contents = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
            // Only the signature is secret.
            let mut signatures = tokens.iter().map(|token| token.trim().rsplit_once('.').unwrap().1);
            assert!(
                !signatures.any(|signature| contents.contains(signature)),
                "{} has a token",
                path.display()
            );
        }
    }
}

/// Sends a request from the pod of the watcher. Returns the body of the response, followed by its status
/// code.
fn request(cluster: &Cluster, path: &str) -> String {
    let script = format!(
        "cd {ACCOUNT}; /usr/bin/curl -sS --cacert ca.crt --oauth2-bearer \"$(cat token)\" -w '%{{http_code}}' \
         \"https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT/api/v1/{path}\""
    );
    succeed(&mut cluster.exec(WATCHER.name, &["sh", "-c", &script]))
}

fn expect_code(answer: &str, code: &str) -> Result<(), String> {
    if answer.ends_with(code) { Ok(()) } else { Err(answer.to_owned()) }
}

#[track_caller]
fn wait_for_status(cluster: &Cluster, code: &str) {
    retry(&format!("the watcher to get {code}"), || has_status(cluster, code));
}

/// Checks the status of the watcher's last response.
fn has_status(cluster: &Cluster, code: &str) -> Result<(), String> {
    let (log, _) = cluster.log(&WATCHER);
    let (_, response) = log.rsplit_once("HTTP/").ok_or("there is no response")?;
    if response.split(' ').nth(1) == Some(code) { Ok(()) } else { Err(response.to_owned()) }
}
