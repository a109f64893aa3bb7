//! Keeps a socket of the server at its path. Runs on the control thread, once a second.
//!
//! If another program removes or replaces the socket, the server creates it again. A problem that prevents
//! this can last for days, so it is logged once and shown in `/readyz` until it is solved.

use std::path::PathBuf;
use std::sync::Mutex;

use pods_api_net::transport::{BindError, Rebound};
use pods_api_process::causes::with_causes;
use pods_api_process::lock;
use tracing::{error, info, warn};

/// The socket, and why clients cannot find it at the moment.
#[derive(Debug)]
pub(super) struct OwnSocket {
    pub(super) path: PathBuf,
    /// Shared by the checks and `/readyz`.
    problem: Mutex<Option<String>>,
}

/// A change that a check found.
#[derive(Debug, PartialEq, Eq)]
enum SocketChange {
    /// The socket was missing and has been created again.
    Rebound(Rebound),
    /// The socket is missing and cannot be created, for a new reason.
    Problem(String),
    /// The old socket is back at its path.
    Restored,
}

impl OwnSocket {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, problem: Mutex::default() }
    }

    /// Takes the outcome of a check, which has created the socket again if it was missing. Logs what has
    /// changed.
    pub(super) fn update(&self, outcome: Result<Option<Rebound>, BindError>) {
        let socket = self.path.display();
        match self.record(outcome) {
            None => {}
            Some(SocketChange::Rebound(rebound)) => warn!(?rebound, %socket, "socket bound again"),
            Some(SocketChange::Problem(error)) => {
                error!(error, %socket, "cannot bind the socket again; retrying every second");
            }
            Some(SocketChange::Restored) => info!(%socket, "the socket is back at its path"),
        }
    }

    /// Why clients cannot find the socket.
    pub(super) fn problem(&self) -> Option<String> {
        lock(&self.problem).clone()
    }

    /// Records the problem, or its end. Returns what has changed since the last check.
    fn record(&self, outcome: Result<Option<Rebound>, BindError>) -> Option<SocketChange> {
        let mut problem = lock(&self.problem);
        match outcome {
            Ok(rebound) => {
                let had_problem = problem.take().is_some();
                match rebound {
                    Some(rebound) => Some(SocketChange::Rebound(rebound)),
                    None if had_problem => Some(SocketChange::Restored),
                    None => None,
                }
            }
            Err(error) => {
                let text = with_causes(&error);
                if problem.as_ref() == Some(&text) {
                    return None;
                }
                *problem = Some(text.clone());
                Some(SocketChange::Problem(text))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_is_reported_once_and_its_end_too() {
        let refused = |action: &'static str| {
            Err(BindError::Io { action, path: "/run/x".into(), cause: std::io::ErrorKind::NotFound.into() })
        };
        let socket = OwnSocket::new("/run/x".into());
        assert_eq!(socket.record(Ok(None)), None);
        let Some(SocketChange::Problem(text)) = socket.record(refused("open")) else { panic!("no change") };
        assert_eq!(text, "could not open \"/run/x\": entity not found");
        for _ in 0..100 {
            assert_eq!(socket.record(refused("open")), None);
            assert_eq!(socket.problem().as_ref(), Some(&text));
        }
        assert!(matches!(socket.record(refused("lock")), Some(SocketChange::Problem(_))));
        assert_eq!(socket.record(Ok(None)), Some(SocketChange::Restored));
        assert_eq!((socket.record(Ok(None)), socket.problem()), (None, None));
        assert!(matches!(socket.record(refused("lock")), Some(SocketChange::Problem(_))));
        let rebound = Some(Rebound::SocketDeleted);
        assert_eq!(socket.record(Ok(rebound)), Some(SocketChange::Rebound(Rebound::SocketDeleted)));
        assert_eq!((socket.record(Ok(None)), socket.problem()), (None, None));
    }
}
