//! Checks that the standby reaches the API server with its own credentials.
//!
//! Nothing else would show a wrong address or a missing permission before the server fails. A new standby is
//! ready only after one check has passed, so that it never replaces a standby that works.

use std::time::Duration;

use kube_client::Client;
use pods_api_core::apiserver::{
    ApiServerError, ApiUser, Backoff, Connect, IMPERSONATION_ADVICE, Requests, encode,
};
use pods_api_core::pod::NodeName;
use pods_api_process::supervisor::supervised;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The time between checks that pass. It is shorter than the idle timeout of the connection.
const INTERVAL: Duration = Duration::from_secs(60);
/// Longer than the timeouts for connecting and for a credential plugin, whose errors name the cause.
const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// The result of the checks so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Contact {
    /// Whether any check has passed.
    pub(super) has_reached: bool,
    /// Why the last check has failed.
    pub(super) problem: Option<String>,
}

/// Starts the checks on the current runtime. The receiver is notified when their result changes.
pub(super) fn watch(
    connect: Connect<Client>,
    identity: ApiUser,
    node: &NodeName,
) -> watch::Receiver<Contact> {
    // No pod can have this name, so the answer is an empty list from the API server's cache. A kubelet may
    // ask this, too.
    let node = encode(node.as_str());
    let target =
        format!("/api/v1/pods?resourceVersion=0&fieldSelector=spec.nodeName%3D{node},metadata.name%3D-");
    let problem = Some("waiting for the first answer of the API server".to_owned());
    let (sender, receiver) = watch::channel(Contact { has_reached: false, problem });
    let check = move || ask(connect.clone(), identity.clone(), target.clone());
    tokio::spawn(supervised("contact", repeat(sender, check)));
    receiver
}

/// Calls `ask` again and again, and publishes each change of the result. Waits [`INTERVAL`] after a check
/// that has passed, and a growing delay after one that has failed.
async fn repeat<F: Future<Output = Result<(), ApiServerError>>>(
    contact: watch::Sender<Contact>,
    ask: impl Fn() -> F,
) {
    let mut retries = Backoff::default();
    loop {
        let error = ask().await.err();
        let retry_after = error.as_ref().and_then(ApiServerError::retry_after);
        let problem = error.as_ref().and_then(problem_of);
        let has_passed = problem.is_none();

        let next = Contact { has_reached: has_passed || contact.borrow().has_reached, problem };
        contact.send_if_modified(|last| {
            let has_changed = *last != next;
            *last = next;
            has_changed
        });

        let delay = if has_passed {
            retries = Backoff::default();
            INTERVAL.max(retry_after.unwrap_or_default())
        } else {
            retries.next(retry_after)
        };
        sleep(delay).await;
    }
}

/// Describes the error for the user. Returns `None` if the check passes despite it.
fn problem_of(error: &ApiServerError) -> Option<String> {
    let reason = match error.code() {
        // An overloaded API server has accepted the credentials before it rejects a request.
        Some(429) => return None,
        Some(code) => format!("it answers {code}"),
        None => error.to_string(),
    };
    let advice = match error {
        ApiServerError::Forbidden { identity: ApiUser::Node(_), .. } => IMPERSONATION_ADVICE,
        ApiServerError::Forbidden { .. } => "check the ClusterRole pods-api-standby",
        _ => "check the chart's apiServer.host, and the standby's service account",
    };
    // An API server denies everything until it has read its roles.
    let condition = if error.code() == Some(403) { "unless it is starting, " } else { "" };
    Some(format!("cannot list pods at the API server: {reason}; {condition}{advice}"))
}

async fn ask(connect: Connect<Client>, identity: ApiUser, target: String) -> Result<(), ApiServerError> {
    let requests = Requests::connect(&connect).await?;
    let answer = timeout(TIMEOUT, requests.read(&identity, &target, "list pods", MAX_ANSWER_BYTES)).await;
    match answer {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(ApiServerError::Timeout(TIMEOUT)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn later_failure_is_reported_and_does_not_undo_the_first_contact() {
        let is_reachable = Arc::new(AtomicBool::new(false));
        let (sender, mut contact) = watch::channel(Contact { has_reached: false, problem: None });
        let reachable = is_reachable.clone();
        tokio::spawn(repeat(sender, move || {
            let is_reachable = reachable.load(Ordering::Relaxed);
            async move { if is_reachable { Ok(()) } else { Err(ApiServerError::Timeout(TIMEOUT)) } }
        }));
        for (next, has_reached) in [(false, false), (true, true), (false, true), (true, true)] {
            is_reachable.store(next, Ordering::Relaxed);
            timeout(INTERVAL + 2 * TIMEOUT, contact.changed()).await.unwrap().unwrap();
            let contact = contact.borrow_and_update();
            assert_eq!((contact.has_reached, contact.problem.is_none()), (has_reached, next));
        }
    }
}
