//! Finds states in the kubelet's stream that ours may lack, because they were short.
//!
//! The runtime reports the times of its containers. They show how long a state lasted, even on a busy machine.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::lifetime::State;

/// The longest state that our stream may lack. We read a container within milliseconds after its start, so this is
/// generous, for a busy machine.
const MAX_SHORT: SignedDuration = SignedDuration::from_secs(5);

const CONTAINER_LISTS: [&str; 3] =
    ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];

/// The progress of a container: the number of its restarts, and what it has done since the last one.
type Progress = (i64, Activity);

/// In the order in which a container goes through them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    Starts,
    Runs,
    HasEnded,
    WaitsForRestart,
}

/// Whether the containers left the state that the kubelet reported so soon that our stream shows only a later one.
pub(super) fn is_short(kubelet: &State<'_>, ours: &[State<'_>]) -> bool {
    let reported = progress(kubelet.pod);
    let is_later = |state: &&State<'_>| {
        let ours = progress(state.pod);
        reported.iter().all(|(name, reported)| ours.get(name).is_some_and(|ours| ours >= reported))
    };
    !reported.is_empty()
        && ours.iter().all(|state| progress(state.pod) != reported)
        && ours.iter().find(is_later).is_some_and(|later| duration(kubelet, later.pod) <= MAX_SHORT)
}

/// How long the containers were in the state that the kubelet reported. `later` is a state that they had afterwards.
fn duration(reported: &State<'_>, later: &Value) -> SignedDuration {
    // The kubelet alone decides when a container waits for its restart, and reports it at once.
    let waits = progress(reported.pod).values().any(|(_, activity)| *activity == Activity::WaitsForRestart);
    let began = if waits { Some(reported.at) } else { times(reported.pod).max() };
    let Some(began) = began else { return SignedDuration::MAX };
    // Without a later time, everything happened within the same second.
    times(later)
        .filter(|time| *time > began)
        .min()
        .map_or(SignedDuration::ZERO, |end| end.duration_since(began))
}

/// When the pod and its containers started and ended.
fn times(pod: &Value) -> impl Iterator<Item = Timestamp> {
    let states = containers(pod).flat_map(|container| [&container["state"], &container["lastState"]]);
    let states = states.flat_map(|state| [&state["running"], &state["terminated"]]);
    let texts = states.flat_map(|state| [&state["startedAt"], &state["finishedAt"]]);
    texts.chain([&pod["status"]["startTime"]]).filter_map(|text| text.as_str()?.parse().ok())
}

/// The progress of each container by name.
fn progress(pod: &Value) -> BTreeMap<&str, Progress> {
    let progress = containers(pod).map(|container| {
        let state = &container["state"];
        let ended = &container["lastState"]["terminated"]["containerID"];
        // The kubelet counts this restart before the next container exists.
        let is_removed = state["waiting"]["reason"] == "RestartingAllContainers";
        let activity = if state["running"].is_object() {
            Activity::Runs
        } else if state["terminated"].is_object() {
            Activity::HasEnded
        } else if is_removed || (ended.is_string() && container["containerID"] == *ended) {
            Activity::WaitsForRestart
        } else {
            Activity::Starts
        };
        let restarts = container["restartCount"].as_i64().unwrap_or_default() - i64::from(is_removed);
        (container["name"].as_str().unwrap_or_default(), (restarts, activity))
    });
    progress.collect()
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    CONTAINER_LISTS.iter().filter_map(|list| pod["status"][list].as_array()).flatten()
}
