//! The `Status` object of the Kubernetes API: why a request failed, for clients and for people.

use std::time::Duration;

use serde_json::{Value, json};

/// An error response. Clients decide by `code` and `reason` whether to retry, list again or give up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubernetesStatus {
    pub code: u16,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// When the same request can succeed.
    pub(crate) retry_after: Option<Duration>,
    details: Option<Box<StatusDetails>>,
}

/// What programs can read of a failure, beside its code.
#[derive(Debug, Clone, PartialEq, Eq)]
enum StatusDetails {
    /// The object that does not exist.
    Missing { resource: &'static str, name: String },
    /// Why a lookup has found no pod.
    Cause(&'static str),
}

impl KubernetesStatus {
    fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self { code, reason, message: message.into(), retry_after: None, details: None }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// The caller has not identified itself.
    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(401, "Unauthorized", message)
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(403, "Forbidden", message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(404, "NotFound", message)
    }

    /// Clients distinguish this from an unknown path by the details.
    pub(crate) fn object_not_found(resource: &'static str, name: &str) -> Self {
        let details = Some(Box::new(StatusDetails::Missing { resource, name: name.to_owned() }));
        Self { details, ..Self::not_found(format!("{resource} {name:?} not found")) }
    }

    /// Several pods match, and the request is about one.
    pub(super) fn conflict(message: impl Into<String>) -> Self {
        Self::new(409, "Conflict", message)
    }

    /// Adds the reason for which a lookup has found no pod.
    pub(super) fn with_cause(self, reason: &'static str) -> Self {
        Self { details: Some(Box::new(StatusDetails::Cause(reason))), ..self }
    }

    pub(crate) fn method_not_allowed() -> Self {
        let message = "this server is read-only: pods can be listed, read and watched";
        Self::new(405, "MethodNotAllowed", message)
    }

    pub(crate) fn not_acceptable() -> Self {
        Self::new(
            406,
            "NotAcceptable",
            "this server answers in application/json, and with whole pods also in protobuf",
        )
    }

    /// The client must list again: its resource version is not in the history.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// A combination of parameters that the API server rejects, too.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(422, "Invalid", message)
    }

    pub fn too_many_requests(message: impl Into<String>, retry_after: Duration) -> Self {
        Self { retry_after: Some(retry_after), ..Self::new(429, "TooManyRequests", message) }
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "ServiceUnavailable", message)
    }

    /// Makes client-go repeat the request.
    pub fn with_retry_after(self, delay: Duration) -> Self {
        Self { retry_after: Some(delay), ..self }
    }

    /// The value of `Retry-After`, rounded up to whole seconds.
    pub(crate) fn retry_after_seconds(&self) -> Option<u64> {
        self.retry_after.map(|delay| delay.as_secs() + u64::from(delay.subsec_nanos() > 0))
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut status = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
            "code": self.code,
        });
        if let Some(seconds) = self.retry_after_seconds() {
            status["details"] = json!({"retryAfterSeconds": seconds});
        }
        if let Some(details) = &self.details {
            status["details"] = match &**details {
                StatusDetails::Missing { resource, name } => json!({"name": name, "kind": resource}),
                StatusDetails::Cause(reason) => json!({"causes": [{"reason": reason}]}),
            };
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_has_every_field_that_clients_read() {
        let status = KubernetesStatus::too_many_requests("not ready", Duration::from_millis(1200));
        assert_eq!(
            status.to_json(),
            json!({
                "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": "not ready",
                "reason": "TooManyRequests", "code": 429, "details": {"retryAfterSeconds": 2},
            })
        );
        assert_eq!(KubernetesStatus::expired("old").to_json().get("details"), None);
    }
}
