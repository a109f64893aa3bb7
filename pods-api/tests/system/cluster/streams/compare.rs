//! Checks that our stream of a pod contains every state that the kubelet's stream contains. No I/O.
//!
//! The kubelet checks its containers once a second, and pods-api reports each change immediately. So while two
//! containers start, one stream can show combinations of their states that the other never has. Therefore each part of
//! a pod is compared by itself, such as the status of one container or one condition: our stream must have the
//! kubelet's values in the kubelet's order, perhaps with others between them, and end with the same value.
//!
//! `cli/compare/rules.rs` has the rules for values that differ. These explain the events:
//!
//! - `finished-pods`: the kubelet sends DELETED when a pod has finished, and continues to list it.
//! - `forced-deletion`: after a forced deletion, pods-api reports only the end of the containers.
//! - `unchecked-pods`: after its restart, the kubelet reports a pod as not ready, or a static pod as pending, until it has
//!   looked at the containers. pods-api keeps the last status until then.
//! - `short-states`: pods-api can leave out a state that the containers left within a few seconds.
//! - `earlier-end`: pods-api sends DELETED when a pod is gone from the API server or the manifests, and its containers have
//!   ended. After a forced deletion or the removal of a manifest, that can be seconds before the kubelet's last events.

mod lifetime;
mod short;

use std::collections::{BTreeMap, BTreeSet};

use pods_api::cli::compare::{Difference, differences, find_rule, has_early_phase};
use serde_json::Value;

pub(super) use lifetime::StreamEvent;
use lifetime::{
    Lifetime, State, has_lost_status, is_repeated, is_terminating, is_unchecked, kubelet_lifetimes,
    our_lifetimes,
};
use short::is_short;

/// Lists in a pod's status whose elements are compared separately.
const LISTS: [&str; 4] =
    ["conditions", "containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];

/// The result for all pods so far.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The differences that no rule explains.
    pub(super) problems: Vec<String>,
    /// The names of the rules that explained something.
    pub(super) rules: BTreeSet<&'static str>,
}

impl Comparison {
    /// Compares the two streams of a pod.
    pub(super) fn add(&mut self, pod: &str, kubelet: &[StreamEvent], ours: &[StreamEvent]) {
        let kubelet = kubelet.iter().enumerate().filter(|(index, event)| {
            let (earlier, later) = (&kubelet[..*index], &kubelet[index + 1..]);
            let is_unchecked = is_unchecked(event, later) || has_lost_status(event, earlier);
            if is_unchecked {
                self.rules.insert("unchecked-pods");
            }
            !is_unchecked && !is_repeated(event, later)
        });
        let (kubelet, ours) = (kubelet_lifetimes(kubelet.map(|(_, event)| event)), our_lifetimes(ours));
        if kubelet.len() != ours.len() {
            let (kubelet, ours) = (kubelet.len(), ours.len());
            self.problems.push(format!(
                "{pod}: created {kubelet} times in the kubelet's stream, {ours} times in ours"
            ));
            return;
        }
        for (kubelet, ours) in kubelet.into_iter().zip(ours) {
            self.add_lifetime(pod, kubelet, &ours);
        }
    }

    fn add_lifetime(&mut self, pod: &str, mut kubelet: Lifetime<'_>, ours: &Lifetime<'_>) {
        let terminating = ours.states.iter().find(|state| is_terminating(state.pod)).map(|state| state.at);
        if kubelet.is_finished {
            self.rules.insert("finished-pods");
        } else if terminating.is_none() && kubelet.deleted.is_some() != ours.deleted.is_some() {
            let whose = if kubelet.deleted.is_some() { "the kubelet's" } else { "our" };
            self.problems.push(format!("{pod}: deleted only in {whose} stream"));
            return;
        }
        self.leave_out("forced-deletion", &mut kubelet, |state| {
            state.pod["metadata"]["deletionGracePeriodSeconds"] == 0
        });
        // After the removal of a manifest, the kubelet reports the pod without a deletion timestamp.
        self.leave_out("terminating-pods", &mut kubelet, |state| {
            terminating.is_some_and(|since| state.at > since) && !is_terminating(state.pod)
        });
        // The kubelet reports the end of a terminating pod again, and deletes it at once. That can reach pods-api first.
        let has_ended = |pod: &Value| {
            matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) && !has_early_phase(pod)
        };
        let ended = kubelet.states.iter().find(|state| is_terminating(state.pod) && has_ended(state.pod));
        let end = ours.deleted.map(|deleted| ended.map_or(deleted, |state| state.at.min(deleted)));
        self.leave_out("earlier-end", &mut kubelet, |state| end.is_some_and(|end| state.at > end));
        self.leave_out("short-states", &mut kubelet, |state| is_short(state, &ours.states));

        let is_early: Vec<_> = kubelet.states.iter().map(|state| has_early_phase(state.pod)).collect();
        let [mut kubelet, our_parts] = [&kubelet, ours]
            .map(|lifetime| lifetime.states.iter().map(|state| parts(state.pod)).collect::<Vec<_>>());
        for index in (0..kubelet.len()).filter(|index| is_early[*index]) {
            self.rules.insert("early-phase");
            let (before, state) = kubelet.split_at_mut(index);
            keep_phase(before.last(), &mut state[0]);
        }
        let names: BTreeSet<_> = kubelet.iter().chain(&our_parts).flat_map(BTreeMap::keys).collect();
        for part in names {
            let [kubelet, our_values] = [&kubelet, &our_parts].map(|states| values(states, part));
            self.add_part(&format!("{pod} {part}"), part, &kubelet, &our_values);
            if terminating.or(ours.deleted).is_none() {
                let [last, our_last] = [&kubelet, &our_values].map(|values| values.last().copied().flatten());
                self.add_end(pod, &differences(part, last, our_last));
            }
        }
    }

    /// Removes states of the kubelet that a rule explains.
    fn leave_out(
        &mut self,
        rule: &'static str,
        kubelet: &mut Lifetime<'_>,
        is_explained: impl Fn(&State<'_>) -> bool,
    ) {
        let count = kubelet.states.len();
        kubelet.states.retain(|state| !is_explained(state));
        if kubelet.states.len() < count {
            self.rules.insert(rule);
        }
    }

    /// Checks that our stream has the values of one part in order.
    fn add_part(&mut self, title: &str, part: &str, kubelet: &[Option<&Value>], ours: &[Option<&Value>]) {
        // Rules count as used only if the values differ without them.
        if missing_value(kubelet, ours, |kubelet, ours| kubelet == ours).is_none() {
            return;
        }
        let missing = missing_value(kubelet, ours, |kubelet, ours| {
            let rules: Option<Vec<_>> =
                differences(part, kubelet, ours).iter().map(find_passing_rule).collect();
            self.rules.extend(rules.iter().flatten());
            rules.is_some()
        });
        if let Some((value, next)) = missing {
            let differences = differences(part, value, next);
            let differences: Vec<_> =
                differences.iter().map(|difference| format!("\n  {difference}")).collect();
            self.problems.push(format!("{title}: missing in our stream{}", differences.concat()));
        }
    }

    fn add_end(&mut self, pod: &str, differences: &[Difference]) {
        for difference in differences {
            match find_rule(difference) {
                Some(rule) => {
                    self.rules.insert(rule.name);
                }
                None => self.problems.push(format!("{pod}: in the end {difference}")),
            }
        }
    }
}

/// Finds the rule that explains a difference before the end of a stream. There, the times of conditions may differ.
fn find_passing_rule(difference: &Difference) -> Option<&'static str> {
    let is_transition_time = difference.field.starts_with("status.conditions[")
        && difference.field.ends_with("].lastTransitionTime");
    if is_transition_time { Some("transition-times") } else { find_rule(difference).map(|rule| rule.name) }
}

/// Returns the first value that our stream lacks, and the value that our stream has instead.
fn missing_value<'a>(
    kubelet: &[Option<&'a Value>],
    ours: &[Option<&'a Value>],
    mut is_same: impl FnMut(Option<&Value>, Option<&Value>) -> bool,
) -> Option<(Option<&'a Value>, Option<&'a Value>)> {
    let mut later = ours;
    // The kubelet can take longer than pods-api to report a part for the first time.
    for value in kubelet.iter().skip_while(|value| value.is_none()) {
        match later.iter().position(|ours| is_same(*value, *ours)) {
            Some(position) => later = &later[position..],
            None => return Some((*value, later.first().copied().flatten())),
        }
    }
    None
}

/// The parts of a pod by their paths.
fn parts(pod: &Value) -> BTreeMap<String, Value> {
    let mut parts = BTreeMap::new();
    for (section, fields) in pod.as_object().into_iter().flatten() {
        for (name, field) in fields.as_object().into_iter().flatten() {
            let path = format!("{section}.{name}");
            let Some(elements) = field.as_array().filter(|_| LISTS.contains(&name.as_str())) else {
                parts.insert(path, field.clone());
                continue;
            };
            let key = if name == "conditions" { "type" } else { "name" };
            for element in elements {
                let name = element[key].as_str().unwrap_or_default();
                parts.insert(format!("{path}[{name}]"), element.clone());
            }
        }
    }
    parts
}

/// Replaces the phase of a state by that of the state before, with its reason and message.
fn keep_phase(before: Option<&BTreeMap<String, Value>>, state: &mut BTreeMap<String, Value>) {
    for part in ["status.phase", "status.reason", "status.message"] {
        state.remove(part);
        if let Some((part, value)) = before.and_then(|before| before.get_key_value(part)) {
            state.insert(part.clone(), value.clone());
        }
    }
}

/// The successive values of one part. `None` while the pod does not have the part.
fn values<'a>(states: &'a [BTreeMap<String, Value>], part: &str) -> Vec<Option<&'a Value>> {
    let mut values: Vec<_> = states.iter().map(|state| state.get(part)).collect();
    values.dedup();
    values
}

#[cfg(test)]
mod tests;
