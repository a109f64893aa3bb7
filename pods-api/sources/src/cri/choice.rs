//! Chooses the runtime that runs the node's pods.
//!
//! Many nodes have a second runtime, such as the containerd of Docker. It answers, often before the right one
//! has started, but has no pods, or only old ones. So a runtime is certain only once it has listed a ready
//! sandbox. Until then, the `runtime` thread also looks at the others.

use std::path::PathBuf;
use std::time::Duration;

use pods_api_proto::runtime::v1::PodSandboxState;

use super::client::{CriClient, CriError, Listing};
use super::report::RuntimeStatus;
use super::source::RuntimeConfig;

/// How often to look at the other runtimes.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// What a runtime shows of the node's pods. The greatest is most likely the kubelet's runtime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RuntimeUse {
    #[default]
    Empty,
    Stopped,
    Running,
}

impl RuntimeUse {
    pub(super) fn of(list: &Listing) -> Self {
        let mut states = list.pods.values().flat_map(|pod| pod.sandboxes.values());
        if states.any(|state| *state == PodSandboxState::SandboxReady as i32) {
            Self::Running
        } else if list.pods.is_empty() {
            Self::Empty
        } else {
            Self::Stopped
        }
    }
}

/// Connects to the runtime that most likely runs the node's pods. One with running pods is preferred to one
/// with only stopped pods, and that to one without pods. Among equal ones, the first in `sockets` wins.
pub(super) async fn connect(sockets: &[PathBuf], timeout: Duration) -> Result<CriClient, CriError> {
    let mut best: Option<(RuntimeUse, CriClient)> = None;
    let mut errors = Vec::new();
    for socket in sockets {
        let client = match CriClient::connect(socket, timeout).await {
            Ok(client) => client,
            Err(error) => {
                errors.push(error);
                continue;
            }
        };
        // There is nothing to choose from, so no list is needed.
        if sockets.len() == 1 {
            return Ok(client);
        }

        let runtime_use = usage(&client).await;
        if runtime_use == RuntimeUse::Running {
            return Ok(client);
        }
        let is_best_so_far = best.as_ref().is_none_or(|(best_use, _)| runtime_use > *best_use);
        if is_best_so_far {
            best = Some((runtime_use, client));
        }
    }

    match best {
        Some((_, client)) => Ok(client),
        None => Err(CriError::most_relevant(errors)),
    }
}

/// Waits until another runtime is more likely to be the kubelet's than the one that the reconciler has
/// chosen, and returns its socket. Running pods count more than stopped pods, and those more than none.
///
/// Never returns if there is only one socket, or once the chosen runtime has had running pods.
pub(super) async fn wait_for_better(config: &RuntimeConfig, status: &RuntimeStatus) -> PathBuf {
    // The most that the chosen runtime has ever shown. It can grow while this function waits.
    let chosen_use = || *status.usage();
    let is_choice_certain = || chosen_use() == RuntimeUse::Running;
    // Whether the reconciler has chosen a socket, and it is another one than this.
    let is_alternative = |socket: &PathBuf| {
        status.update(|report| report.socket.as_ref().is_some_and(|chosen| chosen != socket))
    };

    while config.sockets.len() > 1 && !is_choice_certain() {
        tokio::time::sleep(SEARCH_INTERVAL).await;
        for socket in &config.sockets {
            if !is_alternative(socket) || is_choice_certain() {
                continue;
            }
            let Ok(client) = CriClient::connect(socket, config.call_timeout).await else { continue };
            let is_more_in_use = usage(&client).await > chosen_use();
            // The reconciler may have connected to this socket during these calls.
            if is_more_in_use && is_alternative(socket) {
                tracing::info!(socket = %socket.display(), "another container runtime has the pods of this node");
                return socket.clone();
            }
        }
    }
    std::future::pending().await
}

/// A runtime that does not list its pods counts as empty. [`wait_for_better`] asks it again.
async fn usage(client: &CriClient) -> RuntimeUse {
    client.list().await.map_or(RuntimeUse::Empty, |list| RuntimeUse::of(&list))
}
