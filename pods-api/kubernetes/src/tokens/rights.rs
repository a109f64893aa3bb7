//! The rights that the server needs at the API server to verify tokens, and which of them it lacks.

use std::sync::atomic::{AtomicBool, Ordering};

/// A right at the API server.
#[derive(Debug, Clone, Copy)]
pub(super) enum Right {
    CreateReviews,
    ReadKeys,
}

/// Whether each [`Right`] is missing. The thread `http` writes it, and the threads that report the status
/// read it. The values are independent of other memory, so all accesses are relaxed.
#[derive(Debug, Default)]
pub(crate) struct MissingRights([AtomicBool; Right::ALL.len()]);

impl Right {
    const ALL: [Self; 2] = [Self::CreateReviews, Self::ReadKeys];

    /// What fails without the right, and what to do.
    fn description(self) -> &'static str {
        match self {
            Self::CreateReviews => {
                "this server may not create TokenReviews, so it refuses tokens that it cannot verify with the keys of \
                 the cluster; grant it the verb create on tokenreviews.authentication.k8s.io"
            }
            Self::ReadKeys => {
                "this server may not read the keys of tokens at /openid/v1/jwks, so new tokens can fail while the API \
                 server is unreachable; bind its service account to the ClusterRole system:service-account-issuer-discovery"
            }
        }
    }
}

impl MissingRights {
    /// Records an answer of the API server, and logs each change.
    pub(super) fn record(&self, right: Right, is_granted: bool) {
        let is_missing = !is_granted;
        let was_missing = self.0[right as usize].swap(is_missing, Ordering::Relaxed);
        if is_missing && !was_missing {
            tracing::warn!("{}", right.description());
        } else if was_missing && !is_missing {
            tracing::info!(?right, "the API server grants a permission that was missing");
        }
    }

    /// Describes each missing right.
    pub(crate) fn descriptions(&self) -> impl Iterator<Item = &'static str> {
        Right::ALL.into_iter().filter(|right| self.lacks(*right)).map(Right::description)
    }

    pub(super) fn lacks(&self, right: Right) -> bool {
        self.0[right as usize].load(Ordering::Relaxed)
    }
}
