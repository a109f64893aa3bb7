//! Whether clients can connect to a TCP address. `/readyz` and the log show it.

use std::sync::{Arc, Mutex};

use pods_api_process::lock;

use crate::tokens::MissingRights;

use super::client_files::FilesProblem;

const NOT_STARTED: &str = "not started yet";

/// The state of an address.
#[derive(Debug)]
pub struct AddressStatus {
    url: String,
    pub(super) files: FilesProblem,
    /// Why the server does not listen. The `http` thread writes it, and the admin thread reads it.
    problem: Mutex<Option<String>>,
    missing_rights: Arc<MissingRights>,
}

impl AddressStatus {
    pub(super) fn new(url: String, missing_rights: Arc<MissingRights>) -> Self {
        let problem = Mutex::new(Some(NOT_STARTED.to_owned()));
        Self { url, files: FilesProblem::default(), problem, missing_rights }
    }

    /// Describes each right that the server lacks at the API server to verify tokens, and what to do.
    pub fn missing_rights(&self) -> impl Iterator<Item = &'static str> {
        self.missing_rights.descriptions()
    }

    /// Whether the server has tried to listen.
    pub fn has_started(&self) -> bool {
        lock(&self.problem).as_deref() != Some(NOT_STARTED)
    }

    /// Describes the state in one line. The error says why clients cannot connect.
    ///
    /// # Errors
    /// The server does not listen at the address.
    pub fn summary(&self) -> Result<String, String> {
        match &*lock(&self.problem) {
            None => Ok(format!("also at {}", self.url)),
            Some(problem) => Err(format!("not at {}: {problem}; retrying", self.url)),
        }
    }

    /// Why the files for clients are missing or outdated. The server listens nevertheless.
    pub fn files_problem(&self) -> Option<String> {
        self.files.get()
    }

    /// Says that the server does not listen yet. That is part of a normal start, so it is not logged.
    pub(super) fn leave_to_standby(&self) {
        *lock(&self.problem) = Some("the standby serves until the sources have been read".to_owned());
    }

    /// Changes the state, and logs each change.
    pub(super) fn set_problem(&self, problem: Option<String>) {
        let mut current = lock(&self.problem);
        if *current == problem {
            return;
        }
        match &problem {
            None => tracing::info!("clients can connect to the Kubernetes API at {}", self.url),
            Some(problem) => {
                tracing::warn!(problem, "cannot serve the Kubernetes API at {}; retrying", self.url);
            }
        }
        *current = problem;
    }
}
