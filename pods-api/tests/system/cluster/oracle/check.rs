//! Checks the guarantees of `docs/concepts/pod-status.md` against the kubelet's own reports. No I/O.
//!
//! Our watches may skip states, and be early. But they go back only as often as the kubelet does, have no
//! UID, field, exit code or final phase that the kubelet does not report, and end with its pods and their
//! status. A new container has no error of the one before, and its resources are whole from one source.

use std::collections::{BTreeMap, BTreeSet};

use pods_api_cli::compare::compare_lists;
use serde_json::{Value, json};

const SANDBOX: &str = "PodReadyToStartContainers";
const NEW_IPS: &str = "podIPs to new addresses";

/// `NAMESPACE/NAME`, and the UID that the kubelet uses.
type PodKey = (String, String);
pub(super) type Problem = (PodKey, String);
type PodStates = BTreeMap<PodKey, PodHistory>;

#[derive(Default)]
pub(super) struct PodHistory {
    statuses: Vec<Value>,
    /// The [`size`] of each container in each version of the spec.
    wanted_sizes: BTreeSet<String>,
    /// Its end can then be missing in any of the watches.
    is_deleted: bool,
    /// Whether its last event is `DELETED`.
    is_removed: bool,
}

/// An event of any of the watches.
pub(super) struct PodEvent {
    pub(super) is_removal: bool,
    pub(super) pod: Value,
}

pub(super) struct PodHistories {
    /// Each with the name of its server.
    pub(super) ours: Vec<(&'static str, PodStates)>,
    pub(super) api_server: PodStates,
    pub(super) kubelet: PodStates,
}

pub(super) fn by_pod(events: impl Iterator<Item = PodEvent>) -> PodStates {
    let mut states = PodStates::new();
    for PodEvent { is_removal, mut pod } in events {
        let text = |field: &str| pod["metadata"][field].as_str().unwrap();
        let uid =
            pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].as_str().unwrap_or(text("uid"));
        let history =
            states.entry((format!("{}/{}", text("namespace"), text("name")), uid.to_owned())).or_default();
        history.is_deleted |= pod["metadata"]["deletionTimestamp"].is_string();
        history.is_removed = is_removal;
        for list in ["initContainers", "containers", "ephemeralContainers"] {
            for container in items(&pod["spec"], list) {
                history.wanted_sizes.extend(size(container));
                history.wanted_sizes.extend(size(&while_running(container, &pod["spec"])));
            }
        }
        // The kubelet sends some pods without a status.
        history.statuses.extend(pod["status"]["phase"].is_string().then(|| pod["status"].take()));
    }
    states
}

impl PodHistory {
    fn is_alive(&self) -> bool {
        !self.is_deleted && !self.is_removed
    }
}

impl PodHistories {
    /// `killed_sandboxes` has the names of the pods whose sandbox the test has killed.
    pub(super) fn problems(&self, killed_sandboxes: &BTreeSet<String>) -> BTreeSet<Problem> {
        let theirs = [&self.api_server, &self.kubelet];
        let statuses = theirs.into_iter().flat_map(BTreeMap::values).flat_map(|it| &it.statuses);
        let known_fields: BTreeSet<_> = statuses.flat_map(fields).collect();
        let mut problems = BTreeSet::new();
        for (server, pods) in &self.ours {
            for pod in self.lost_pods(pods) {
                problems.insert((pod.clone(), format!("{server} lacks the pod")));
            }
            for (pod, ours) in pods {
                let reports: Vec<_> = theirs.iter().filter_map(|it| Some(&*it.get(pod)?.statuses)).collect();
                let mut wrong = contradictions(&ours.statuses, &reports);
                wrong.extend(inherited_errors(&ours.statuses, &reports));
                wrong.extend(mixed_sizes(ours, &reports));
                let unknown = ours.statuses.iter().flat_map(fields).filter(|it| !known_fields.contains(it));
                wrong.extend(unknown.map(|field| format!("a field that the kubelet lacks: {field}")));
                wrong.extend(reports.is_empty().then(|| "a UID that the kubelet lacks".to_owned()));
                for (part, count) in steps_back(&ours.statuses) {
                    let reported = reports.iter().filter_map(|it| steps_back(it).remove(part)).max();
                    let is_caused = killed_sandboxes.contains(&pod.0) && [SANDBOX, NEW_IPS].contains(&part);
                    let is_allowed = count <= reported.unwrap_or_default().max(is_caused.into());
                    wrong.extend((!is_allowed).then(|| format!("a step back of {part}")));
                }
                let written = self.api_server.get(pod).filter(|it| it.is_alive() && ours.is_alive());
                if let Some((written, ours)) =
                    written.and_then(|it| it.statuses.last()).zip(ours.statuses.last())
                {
                    let [written, ours] = [written, ours].map(|status| [json!({"status": status})]);
                    let mut unexpected = compare_lists(&written, &ours);
                    // The API server writes an unknown time as null.
                    unexpected.retain(|it| {
                        it.rule.is_none()
                            && (it.difference.ours.is_some() || it.difference.kubelet != Some(Value::Null))
                    });
                    wrong.extend(unexpected.iter().map(|it| format!("in the end {}", it.difference)));
                }
                problems
                    .extend(wrong.into_iter().map(|wrong| (pod.clone(), format!("{server} has {wrong}"))));
            }
        }
        problems
    }

    /// The pods that the API server has, and one of our watches has not.
    fn lost_pods(&self, ours: &PodStates) -> Vec<&PodKey> {
        let is_lost = |pod| ours.get(pod).is_none_or(|history| history.is_removed);
        let alive = self.api_server.iter().filter(|(_, history)| history.is_alive());
        alive.map(|(pod, _)| pod).filter(|pod| is_lost(*pod)).collect()
    }

    /// The kubelet's UIDs by the name of the pod.
    pub(super) fn reported_uids(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut uids = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, uid) in self.api_server.keys().chain(self.kubelet.keys()).cloned() {
            uids.entry(name).or_default().insert(uid);
        }
        uids
    }

    /// The states of a pod in each watch, one in a line.
    pub(super) fn describe(&self, pod: &PodKey) -> String {
        let theirs = [("the API server", &self.api_server), ("the kubelet", &self.kubelet)];
        let watches = theirs.into_iter().chain(self.ours.iter().map(|(server, pods)| (*server, pods)));
        let lines = watches.filter_map(|(name, pods)| {
            let mut lines: Vec<_> = pods.get(pod)?.statuses.iter().map(summary).collect();
            lines.dedup();
            Some(format!("  {name}:\n    {}\n", lines.join("\n    ")))
        });
        lines.collect()
    }
}

fn summary(status: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut words = vec![text(&status["phase"]), text(&status["podIP"])];
    words.extend(
        items(status, "conditions").map(|it| format!("{:.1}{}", text(&it["status"]), text(&it["reason"]))),
    );
    for it in containers(status) {
        let (state, details) = it["state"].as_object().and_then(|state| state.iter().next()).unzip();
        let (id, details) = (text(&it["containerID"]), details.unwrap_or(&Value::Null));
        let (name, id) = (text(&it["name"]), id.rsplit('/').next().unwrap_or_default());
        let (state, reason) = (state.map_or("", String::as_str), text(&details["reason"]));
        words
            .push(format!("| {name} {id:.4} #{} {state} {reason} ready={}", it["restartCount"], it["ready"]));
    }
    words.join(" ")
}

/// What our states of a pod say against each other, or against the kubelet's reports.
fn contradictions(ours: &[Value], reports: &[&[Value]]) -> BTreeSet<String> {
    let reports = || reports.iter().copied().flatten();
    let is_final = |status: &&Value| ["Succeeded", "Failed"].iter().any(|it| status["phase"] == *it);
    let (mut wrong, mut ended) = (BTreeSet::new(), BTreeMap::new());
    for status in ours {
        ended.extend(exits(status));
        for id in running(status) {
            wrong.extend(ended.contains_key(id).then(|| format!("{id} running after its end")));
            wrong.extend(is_final(&status).then(|| format!("{id} running in a final phase")));
        }
        if is_final(&status) && reports().rfind(is_final).is_some_and(|it| it["phase"] != status["phase"]) {
            wrong.insert(format!("another final phase: {}", status["phase"]));
        }
    }
    let reported: BTreeMap<_, _> = reports().flat_map(exits).collect();
    let differing = ended.iter().filter(|(id, code)| reported.get(*id).is_some_and(|it| it != *code));
    wrong.extend(differing.map(|(id, code)| format!("another exit code of {id}: {code}")));
    wrong
}

/// The errors of containers that have not run yet, unless the kubelet reports them for the same container.
fn inherited_errors(ours: &[Value], reports: &[&[Value]]) -> BTreeSet<String> {
    let reported = reports.iter().copied().flatten().flat_map(containers);
    let reported: BTreeSet<_> = reported.filter_map(error_before_start).collect();
    let shown = ours.iter().flat_map(containers).filter_map(error_before_start);
    let inherited = shown.filter(|error| !reported.contains(error));
    inherited.map(|(id, reason)| format!("{reason} of an earlier container in {id}")).collect()
}

/// The ID and the waiting reason of a container that exists and has not run, if that reason is an error.
fn error_before_start(container: &Value) -> Option<(&str, &str)> {
    let id = container["containerID"].as_str()?;
    let reason = container["state"]["waiting"]["reason"].as_str()?;
    // A container that the kubelet has removed to restart the whole pod has an exit without an ID.
    let has_run =
        container["lastState"]["terminated"]["containerID"] == id || reason == "RestartingAllContainers";
    let is_error = !["ContainerCreating", "PodInitializing"].contains(&reason);
    (is_error && !has_run).then_some((id, reason))
}

/// The sizes that neither a spec nor a report has. The kubelet can miss a container, so any of its name
/// counts.
fn mixed_sizes(ours: &PodHistory, reports: &[&[Value]]) -> BTreeSet<String> {
    let reported: BTreeSet<_> =
        reports.iter().copied().flatten().flat_map(containers).filter_map(size).collect();
    let shown = ours.statuses.iter().flat_map(containers).filter_map(size);
    let mixed = shown.filter(|size| !reported.contains(size) && !ours.wanted_sizes.contains(size));
    mixed.map(|size| format!("resources from two sources: {size}")).collect()
}

/// A container of `spec` with the memory limit that the runtime gets: its own or its pod's, in whole bytes.
fn while_running(container: &Value, spec: &Value) -> Value {
    let mut running = container.clone();
    let limit = [container, spec].into_iter().find_map(|it| it["resources"]["limits"]["memory"].as_str());
    if let Some(limit) = limit
        && container["resources"]["limits"].is_object()
    {
        let bytes =
            limit.strip_suffix('m').map(|milli| milli.parse::<u64>().unwrap().div_ceil(1000).to_string());
        running["resources"]["limits"]["memory"] = bytes.as_deref().unwrap_or(limit).into();
    }
    running
}

/// The name of a container with its requests and limits, from a spec or a status. `None` if it has neither.
fn size(container: &Value) -> Option<String> {
    let mut amounts = BTreeSet::new();
    for list in ["requests", "limits"] {
        for (resource, amount) in container["resources"][list].as_object().into_iter().flatten() {
            amounts.insert(format!("{list}.{resource}={}", amount.as_str()?));
        }
    }
    if amounts.is_empty() {
        return None;
    }
    Some(format!("{} {}", container["name"].as_str()?, Vec::from_iter(amounts).join(" ")))
}

/// The exit codes by container ID, without those that were made up for a lost container.
fn exits(status: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let exits =
        containers(status).flat_map(|it| [&it["lastState"]["terminated"], &it["state"]["terminated"]]);
    let real = exits.filter(|it| it["reason"] != "ContainerStatusUnknown");
    real.filter_map(|it| Some((it["containerID"].as_str()?, &it["exitCode"])))
}

fn running(status: &Value) -> Vec<&str> {
    let running = containers(status).filter(|it| it["state"]["running"].is_object());
    running.filter_map(|it| it["containerID"].as_str()).collect()
}

/// How often each part of a status goes back.
fn steps_back(states: &[Value]) -> BTreeMap<&'static str, usize> {
    let phase =
        |status: &Value| ["Pending", "Running"].iter().position(|it| status["phase"] == *it).unwrap_or(2);
    let holds = |status: &Value, kind| {
        items(status, "conditions").any(|it| it["type"] == kind && it["status"] == "True")
    };
    let has_end_reason = |status: &Value| {
        let mut ready = items(status, "conditions").filter(|it| it["type"] == "Ready");
        ready.any(|it| it["reason"] == "PodCompleted" || it["reason"] == "PodFailed")
    };
    let (mut counts, mut had_sandbox, mut ips) = (BTreeMap::new(), false, Vec::new());
    for [old, new] in states.array_windows() {
        let falls = |kind| holds(old, kind) && !holds(new, kind);
        // The end of a container or a sandbox is a step forward, which the kubelet can miss.
        let is_ready = |it: &&Value| it["ready"] == true;
        let unready: Vec<_> = containers(old)
            .filter(is_ready)
            .filter(|old| {
                !containers(new).filter(is_ready).any(|new| new["containerID"] == old["containerID"])
            })
            .collect();
        // So is the end of the pod, for example at its deadline.
        let is_end = !unready.is_empty() || has_end_reason(new);
        let still_runs = |it: &&Value| running(new).iter().any(|id| it["containerID"] == *id);
        let has_more_restarts = |old: &Value| {
            containers(new).any(|new| {
                new["name"] == old["name"] && new["restartCount"].as_i64() < old["restartCount"].as_i64()
            })
        };
        let loses_size = |old: &Value| {
            size(old).is_some()
                && containers(new).any(|new| new["name"] == old["name"] && size(new).is_none())
        };
        had_sandbox |= holds(old, SANDBOX);
        ips.extend(old["podIPs"].as_array());
        let has_new_ips = !ips.is_empty() && new["podIPs"].as_array().is_some_and(|new| !ips.contains(&new));
        *counts.entry("a container's readiness").or_default() +=
            unready.iter().copied().filter(still_runs).count();
        for (part, goes_back) in [
            ("phase", phase(new) < phase(old)),
            ("podIPs", old["podIPs"].is_array() && old["podIPs"] != new["podIPs"] && !has_new_ips),
            (NEW_IPS, has_new_ips),
            ("PodScheduled", falls("PodScheduled")),
            ("Initialized", falls("Initialized")),
            ("Ready", falls("Ready") && !is_end),
            ("ContainersReady", falls("ContainersReady") && !is_end),
            (SANDBOX, had_sandbox && !holds(old, SANDBOX) && holds(new, SANDBOX)),
            ("the reason of Ready", has_end_reason(old) && !has_end_reason(new)),
            ("a container's resources", containers(old).any(loses_size)),
            ("a restart count", containers(old).any(has_more_restarts)),
        ] {
            if goes_back {
                *counts.entry(part).or_default() += 1;
            }
        }
    }
    counts
}

/// The names of the fields of a status, of its conditions, and of its containers.
fn fields(status: &Value) -> Vec<String> {
    let conditions = items(status, "conditions").map(|it| (it["type"].as_str().unwrap(), it));
    let objects =
        containers(status).map(|it| ("container", it)).chain(conditions).chain([("status", status)]);
    objects
        .flat_map(|(name, it)| it.as_object().unwrap().keys().map(move |key| format!("{name}.{key}")))
        .collect()
}

pub(super) fn containers(status: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.into_iter().flat_map(|list| items(status, list))
}

fn items<'a>(status: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    status[list].as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests;
