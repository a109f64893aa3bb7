//! Passes the listening sockets from a running server to a new one, so that no client is refused. Runs on the control
//! thread.
//!
//! The servers talk over a UNIX socket in the state directory, which clients do not mount:
//!
//! | The new server ([`incoming`]) | The running server ([`outgoing`]) |
//! |---|---|
//! | Finds its `--socket` in use, and sends `Hello` | Saves its pods, and answers `Welcome` |
//! | Reads its sources, and sends `Ask` on a new connection | Answers `Offer`, with the sockets, and still serves |
//! | Checks that it can serve, and sends `Take` | Stops saving and accepting, and answers `Released` |
//! | Accepts connections | Finishes its calls, and waits for a stop signal |
//!
//! Until `Take`, the running server goes on if anything fails. The two never accept at the same time, because clients
//! would then see revisions go back. In between, clients wait in the queues of the sockets.

pub(super) mod incoming;
mod message;
pub(super) mod outgoing;

use std::path::PathBuf;

use crate::config::Config;
use crate::service::{CheckState, ServerStatus};

/// The socket of the handover. `None` without a state directory, or if clients mount a directory that contains it.
fn socket_path(config: &Config) -> Option<PathBuf> {
    let state = config.state_directory.as_ref()?;
    let real = |path: &std::path::Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let sockets = [Some(&config.socket), config.kubernetes_socket.as_ref(), config.kubelet_socket.as_ref()];
    let mut mounted = sockets.into_iter().flatten().filter_map(|socket| socket.parent());
    (!mounted.any(|directory| real(state).starts_with(real(directory)))).then(|| state.join("handover.sock"))
}

/// The names of the checks of sources that work, or of those that do not.
fn sources(status: ServerStatus, works: bool) -> Vec<String> {
    let checks = status.checks.into_iter().filter(|check| (check.state == CheckState::Ok) == works);
    checks.map(|check| check.name).filter(|name| name.starts_with("source/")).collect()
}
