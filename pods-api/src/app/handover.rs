//! Passes the listening sockets from a running server to a new one, so that no client is refused. Runs on the
//! control thread.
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
//! Until `Take`, the running server goes on if anything fails. The two never accept at the same time, because
//! clients would then see revisions go back. In between, clients wait in the queues of the sockets.
//!
//! The handover has these rules:
//!
//! - A new server with wrong credentials is ready with the saved pods. So the running one refuses while a
//!   source works for it, but not for the new one.
//! - The running one also continues while the new one is not ready, or cannot listen at an address. The new
//!   one logs `not taking over yet` with the reason, and retries.
//! - The new server has higher revisions, because it started later. If a third one has served in between, the
//!   new one exits, and its next start has higher ones.
//! - A connection that was just accepted may send its first request within 3 s. Many clients do not retry a
//!   call whose connection closes at once.
//! - HTTP/1.1 has no GOAWAY. So for half a second before the handover, and for every watch, the response says
//!   that the connection closes. Watches end half a second later, so that their clients do not try an idle
//!   connection at the moment when it closes. A client that has paused for longer, and sends a request just
//!   then, must repeat it.
//! - Before Linux 6.5, a server without eBPF that has access rules for pods closes the connections that wait
//!   at that moment, because it cannot prove who opened them.
//! - Afterwards, the old server idles and counts as ready. If it exited, the kubelet would start it again,
//!   and it would take the sockets back. If it failed its probe, a rollback to its version would wait for
//!   ever. It exits with 1 once no server has run for 3 s, so that it is started again.

pub(super) mod incoming;
mod message;
pub(super) mod outgoing;

use std::path::PathBuf;

use pods_api_core::service::{CheckState, ServerStatus};

use crate::config::Config;

/// The socket of the handover. `None` without a state directory, or if clients mount a directory that
/// contains it.
pub(super) fn socket_path(config: &Config) -> Option<PathBuf> {
    let state = config.state_directory.as_ref()?;
    let real = |path: &std::path::Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let sockets = [Some(&config.socket), config.kubernetes_socket.as_ref(), config.kubelet_socket.as_ref()];
    let mut mounted = sockets.into_iter().flatten().filter_map(|socket| socket.parent());
    let is_state_mounted = mounted.any(|directory| real(state).starts_with(real(directory)));
    if is_state_mounted { None } else { Some(state.join("handover.sock")) }
}

/// The names of the checks of sources whose state is wanted.
fn sources(status: ServerStatus, is_wanted: impl Fn(CheckState) -> bool) -> Vec<String> {
    let checks = status.checks.into_iter().filter(|check| is_wanted(check.state));
    checks.map(|check| check.name).filter(|name| name.starts_with("source/")).collect()
}
