//! Says whether the objects of a kind are known and current, and why not. No I/O.

use pods_api_proto::podsapi::v1::KindStatus;
use pods_api_proto::podsapi::v1::kind_status::State;

use crate::objects::{CachedObjects, FollowProblem, ObjectsState};

const NO_ANSWER: &str = "the API server has not answered the first list yet";
const STALLED: &str = "the API server cannot read its database, etcd, so it sends no changes";

/// The error of an attempt can name addresses and files of the node, which a restricted caller does not see.
const HIDDEN_CAUSE: &str =
    "this server cannot follow the API server; `pods-api doctor` shows the cause to root";

/// Returns the status of the cached objects, without the cluster's UID. `has_verdicts` is whether pods have
/// namespaces that the cache may lack. `has_details` is whether the reason may have the error of an attempt.
pub(super) fn of(cached: &CachedObjects, has_verdicts: bool, has_details: bool) -> KindStatus {
    let not_current = if cached.exist() || has_verdicts { State::Outdated } else { State::NeverListed };
    let reason = match &cached.state {
        ObjectsState::Current if cached.is_stalled => return status(State::Outdated, STALLED),
        ObjectsState::Current => return status(State::Current, ""),
        ObjectsState::Unused | ObjectsState::Starting(_) => return status(not_current, NO_ANSWER),
        ObjectsState::Stale(FollowProblem { reason, is_forbidden: true }) => {
            return status(State::Forbidden, reason);
        }
        ObjectsState::Behind(reason) | ObjectsState::Stale(FollowProblem { reason, .. }) => reason,
    };
    status(not_current, if has_details { reason } else { HIDDEN_CAUSE })
}

pub(super) fn without_api_server() -> KindStatus {
    status(State::NoApiServer, "the API server is no source of this server; add apiserver to its --sources")
}

/// Whether clients get objects in this status.
pub(super) fn is_known(status: &KindStatus) -> bool {
    matches!(status.state(), State::Current | State::Outdated)
}

fn status(state: State, reason: &str) -> KindStatus {
    KindStatus { state: state.into(), reason: reason.to_owned(), ..KindStatus::default() }
}
