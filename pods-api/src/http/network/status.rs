//! Whether clients can connect to a TCP address. `/readyz` and the log show it.

use std::sync::{Arc, Mutex, PoisonError};

use crate::tokens::MissingRights;

/// The state of an address.
#[derive(Debug)]
pub struct AddressStatus {
    url: String,
    /// Why the server does not listen. The `http` thread writes it, and the admin thread reads it.
    problem: Mutex<Option<String>>,
    missing_rights: Arc<MissingRights>,
}

impl AddressStatus {
    pub(super) fn new(url: String, missing_rights: Arc<MissingRights>) -> Self {
        Self { url, problem: Mutex::new(Some("not started yet".to_owned())), missing_rights }
    }

    /// Describes each right that the server lacks at the API server to verify tokens, and what to do.
    pub(crate) fn missing_rights(&self) -> impl Iterator<Item = &'static str> {
        self.missing_rights.descriptions()
    }

    /// Describes the state in one line. The error says why clients cannot connect.
    ///
    /// # Errors
    /// The server does not listen at the address.
    pub fn summary(&self) -> Result<String, String> {
        match &*self.problem.lock().unwrap_or_else(PoisonError::into_inner) {
            None => Ok(format!("also at {}", self.url)),
            Some(problem) => Err(format!("not at {}: {problem}; retrying", self.url)),
        }
    }

    /// Changes the state, and logs each change.
    pub(super) fn set_problem(&self, problem: Option<String>) {
        let mut current = self.problem.lock().unwrap_or_else(PoisonError::into_inner);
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
