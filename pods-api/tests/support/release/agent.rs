//! What a release has saved for moved agents: their views and rights, the Node, the namespaces and discovery.

use std::path::Path;
use std::process::Command;

use serde_json::{Map, Value};

/// What an agent reads when it starts.
const PATHS: [&str; 5] = ["/version", "/api", "/api/v1/nodes/node-1", "/api/v1/namespaces", "/api/v1/pods"];

/// Returns what a server answers to an agent, by path. Of pods, it has only the UIDs, because their versions
/// depend on the server. Returns `None` if a request fails.
pub(crate) fn answers(mut curl: Command, server: &str, state: &Path, token: &str) -> Option<Value> {
    curl.args(["--silent", "--fail", "--fail-early", "--max-time", "60", "--noproxy", "*"]);
    curl.args(["--oauth2-bearer", token.trim(), "--cacert"]).arg(state.join("ca/tls.crt"));
    let output = curl.args(PATHS.map(|path| format!("{server}{path}"))).output().unwrap();
    if !output.status.success() {
        return None;
    }
    let mut bodies = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let answers = PATHS.map(|path| {
        let body = bodies.next().unwrap().unwrap();
        let answer = match body["items"].as_array() {
            Some(pods) if path.ends_with("/pods") => {
                pods.iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
            }
            Some(items) => items.clone().into(),
            None => body,
        };
        (path.to_owned(), answer)
    });
    Some(Map::from_iter(answers).into())
}
