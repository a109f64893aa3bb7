//! Determines the name of this node.

use std::time::Duration;

use http::Request;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt as _, Limited};
use kube_client::Client;
use pods_api_process::causes::with_causes;
use pods_api_wire::names::is_dns_subdomain;
use serde_json::Value;

use super::{Credentials, on_credentials_thread};
use crate::pod::NodeName;

/// How long the API server may take to answer with the name. The start of the server can wait this long.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Why the name of this node is unknown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeNameError {
    #[error("--node-name {0:?}: not a DNS subdomain (lower-case letters, digits, `-` and `.`, at most 253)")]
    Given(String),
    #[error("the host name {0:?} cannot be a node name; set the node's name with --node-name")]
    Host(String),
}

/// Returns the name of this node: `--node-name`, else the name in the credentials, else the host name. Trims
/// the name and converts it to lower case, like the kubelet.
///
/// # Errors
/// The name is not a valid node name.
pub fn node_name(given: Option<&str>, in_credentials: Option<&NodeName>) -> Result<NodeName, NodeNameError> {
    choose(given, in_credentials, &host_name())
}

/// The name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Asks the API server which node the client's credentials belong to. A token does not show it, as on EKS.
/// Returns `None` if they are not a kubelet's, or if the API server has no `SelfSubjectReview`, as before
/// Kubernetes 1.28.
///
/// # Errors
/// There is no answer, but another attempt may get one.
pub async fn ask_node_name(client: &Client) -> Result<Option<NodeName>, String> {
    tokio::time::timeout(ANSWER_TIMEOUT, review_self(client)).await.map_err(|_| "no answer in time")?
}

/// Sends a `SelfSubjectReview`, and returns the node of the user in the answer.
async fn review_self(client: &Client) -> Result<Option<NodeName>, String> {
    const REVIEW: &str = r#"{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}"#;
    let request = Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews")
        .header(CONTENT_TYPE, "application/json")
        .body(REVIEW.as_bytes().to_vec().into())
        .expect("the path and the header are valid");

    let response = client.send(request).await.map_err(|error| with_causes(&error))?;
    match response.status().as_u16() {
        200 | 201 => {}
        // The API server forbids such reviews or does not have them, so another attempt would not help.
        403..=405 => return Ok(None),
        status => return Err(format!("HTTP status {status}")),
    }

    let collected = Limited::new(response.into_body(), MAX_ANSWER_BYTES).collect().await;
    let body = collected.map_err(|error| error.to_string())?.to_bytes();
    let review: Value = serde_json::from_slice(&body).map_err(|_| "the answer is not JSON")?;
    Ok(review["status"]["userInfo"]["username"].as_str().and_then(node_of_user))
}

impl Credentials {
    /// As [`ask_node_name`], for the start of the server. Also limits the time for a plugin.
    pub async fn ask_node_name(&self) -> Result<Option<NodeName>, String> {
        let mut credentials = self.without_client();
        let deadline = tokio::time::Instant::now() + ANSWER_TIMEOUT;
        let created = on_credentials_thread(ANSWER_TIMEOUT, move || credentials.client())
            .await
            .map_err(|error| format!("no credentials: {error}"))?;
        let client = created.map_err(|error| error.to_string())?;
        tokio::time::timeout_at(deadline, ask_node_name(&client)).await.map_err(|_| "no answer in time")?
    }
}

/// Returns the node of a kubelet's user name.
pub(super) fn node_of_user(user: &str) -> Option<NodeName> {
    user.strip_prefix("system:node:").filter(|name| is_dns_subdomain(name)).map(NodeName::from)
}

fn choose(
    given: Option<&str>,
    in_credentials: Option<&NodeName>,
    host: &str,
) -> Result<NodeName, NodeNameError> {
    match (given, in_credentials) {
        (Some(given), _) => normalized(given).ok_or_else(|| NodeNameError::Given(given.into())),
        (None, Some(name)) => Ok(name.clone()),
        (None, None) => normalized(host).ok_or_else(|| NodeNameError::Host(host.into())),
    }
}

fn normalized(name: &str) -> Option<NodeName> {
    let name = name.trim().to_lowercase();
    is_dns_subdomain(&name).then(|| name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_precedes_credentials_and_credentials_precede_the_host_name() {
        let in_credentials = NodeName::from("worker-1.example");
        let name = |given, credentials| choose(given, credentials, "HOST").unwrap();
        assert_eq!(name(Some(" Given-1\n"), Some(&in_credentials)).as_str(), "given-1");
        assert_eq!(name(None, Some(&in_credentials)), in_credentials);
        assert_eq!(name(None, None).as_str(), "host");
    }

    #[test]
    fn invalid_node_name_is_rejected() {
        let in_credentials = NodeName::from("worker-1");
        for given in ["", " ", "a_b"] {
            let error = choose(Some(given), Some(&in_credentials), "host").unwrap_err();
            assert_eq!(error, NodeNameError::Given(given.into()));
        }
        let error = choose(None, None, "my_host").unwrap_err();
        assert_eq!(error, NodeNameError::Host("my_host".into()));
    }
}
