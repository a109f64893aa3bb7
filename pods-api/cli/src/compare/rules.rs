//! The differences that are expected, each with its reason. `doctor --compare` prints those that apply.

use pods_api_core::pod::KUBELET_CONDITIONS;
use serde::Serialize;
use serde_json::Value;

use super::Difference;

/// A kind of difference that is expected.
#[derive(Debug, Serialize)]
pub struct ExpectedDifference {
    /// Its name in the output.
    #[serde(rename = "rule")]
    pub name: &'static str,
    /// What differs and why.
    pub reason: &'static str,
    #[serde(skip)]
    covers: fn(&Difference) -> bool,
}

static RULES: [ExpectedDifference; 9] = [
    ExpectedDifference {
        name: "first-sight",
        reason: "The kubelet notes in the annotation `kubernetes.io/config.seen` when it first saw a pod. For a \
                 pod of the API server, pods-api has the creation time there.",
        covers: |difference| difference.field == "metadata.annotations.`kubernetes.io/config.seen`",
    },
    ExpectedDifference {
        name: "storage-fields",
        reason: "pods-api leaves out `resourceVersion` and `managedFields`, which only programs that write to the API \
                 server need.",
        covers: |difference| {
            let is_stored =
                ["metadata.resourceVersion", "metadata.managedFields"].contains(&&*difference.field);
            is_stored && difference.ours.is_none()
        },
    },
    ExpectedDifference {
        name: "old-metadata",
        reason: "The kubelet keeps the finalizers and owner references that a pod had when it first saw it.",
        covers: |difference| {
            ["metadata.finalizers", "metadata.ownerReferences"]
                .iter()
                .any(|field| difference.field.starts_with(field))
        },
    },
    ExpectedDifference {
        name: "conditions-of-others",
        reason: "The kubelet shows a condition that another program has set only when it next changes the status \
                 itself.",
        covers: |difference| {
            difference.condition().is_some_and(|condition| !KUBELET_CONDITIONS.contains(&condition))
        },
    },
    ExpectedDifference {
        name: "resource-claims",
        reason: "The kubelet leaves out the resource claims that the control plane has written to the status.",
        covers: |difference| {
            let field = difference.field.strip_prefix("status.").unwrap_or_default();
            difference.kubelet.is_none()
                && (field.ends_with("ClaimStatus") || field.ends_with("ClaimStatuses"))
        },
    },
    ExpectedDifference {
        name: "transition-times",
        reason: "The kubelet dates a change when it notices it. After a restart, it reports new times for a static \
                 pod and its conditions.",
        covers: |difference| {
            let is_time = difference.field == "status.startTime"
                || (difference.condition().is_some() && difference.field.ends_with(".lastTransitionTime"));
            // Times in RFC 3339 and UTC are in the order of their texts.
            let [kubelet, ours] = [&difference.kubelet, &difference.ours].map(|time| time.as_ref()?.as_str());
            is_time && ours.is_some() && ours < kubelet
        },
    },
    ExpectedDifference {
        name: "finished-addresses",
        reason: "After a restart, the kubelet no longer knows the addresses of finished pods.",
        covers: |difference| {
            ["status.podIP", "status.podIPs"].contains(&&*difference.field) && difference.kubelet.is_none()
        },
    },
    ExpectedDifference {
        name: "static-mounts",
        reason: "After a restart, the kubelet no longer knows the volume mounts of static pods.",
        covers: |difference| difference.field.ends_with("].volumeMounts") && difference.kubelet.is_none(),
    },
    ExpectedDifference {
        name: "terminating-pods",
        reason: "After a forced deletion or the removal of a manifest, the kubelet no longer lists the pod. pods-api \
                 lists it with a deletion timestamp until its containers have ended. If the pod was deleted by force \
                 while it started, pods-api can list it again.",
        covers: |difference| {
            difference.is_whole_pod()
                && difference.kubelet.is_none()
                && difference
                    .ours
                    .as_ref()
                    .and_then(|pod| pod.get("deletionTimestamp"))
                    .is_some_and(Value::is_string)
        },
    },
];

/// Rules that explain a difference only in certain states of the pod.
static RULES_FOR_STATES: [StateRule; 4] = [
    StateRule {
        rule: ExpectedDifference {
            name: "early-phase",
            reason: "When the kubelet ends a pod, for example after an eviction, it shows the final phase at once. \
                     pods-api shows it after the last container has ended, as the API server does.",
            covers: |difference| {
                ["status.phase", "status.reason", "status.message"].contains(&&*difference.field)
            },
        },
        applies: |kubelet, _| has_early_phase(kubelet),
    },
    StateRule {
        rule: ExpectedDifference {
            name: "busy-kubelet",
            reason: "pods-api reports the start and the exit of a container at once. The kubelet can be late with them, for \
                     example while it pulls an image, runs a `postStart` hook, or waits for a slow runtime.",
            covers: |difference| {
                // These fields do not depend on containers.
                let fixed = ["status.qosClass", "status.hostIP", "status.startTime"];
                let starts_with = |start| difference.field.starts_with(start);
                starts_with("status.") && !fixed.into_iter().any(starts_with)
            },
        },
        applies: has_unreported_change,
    },
    StateRule {
        rule: ExpectedDifference {
            name: "restart-counts",
            reason: "The kubelet can count the restarts of a container from zero again, for example those of a sidecar \
                     after its sandbox was replaced. pods-api keeps the higher count for another 10 seconds.",
            covers: |difference| {
                let count = |value: &Option<Value>| value.as_ref().and_then(Value::as_i64);
                difference.field.ends_with(".restartCount")
                    && count(&difference.kubelet) < count(&difference.ours)
            },
        },
        // The kubelet removes init containers with the old sandbox, and loses their counts.
        applies: |kubelet, _| kubelet["status"]["initContainerStatuses"].is_array(),
    },
    StateRule {
        rule: ExpectedDifference {
            name: "missed-transitions",
            reason: "The kubelet can miss that a condition changed and changed back, for example if a container restarts \
                     while the API server is unreachable and the kubelet restarts, too. pods-api then has the later time.",
            covers: |difference| {
                let [kubelet, ours] =
                    [&difference.kubelet, &difference.ours].map(|time| time.as_ref()?.as_str());
                difference.field.ends_with(".lastTransitionTime") && kubelet.is_some() && kubelet < ours
            },
        },
        applies: |_, ours| containers(ours).any(|container| container["restartCount"].as_i64() > Some(0)),
    },
];

/// A rule with the states in which it applies, given the kubelet's pod and ours.
struct StateRule {
    rule: ExpectedDifference,
    applies: fn(&Value, &Value) -> bool,
}

/// The rule that explains a difference, if it is expected.
pub fn find_rule(difference: &Difference) -> Option<&'static ExpectedDifference> {
    RULES.iter().find(|rule| (rule.covers)(difference))
}

/// As [`find_rule`], for a difference between two whole pods: the kubelet's and ours.
pub(super) fn find_rule_for_pods(
    difference: &Difference,
    kubelet: &Value,
    ours: &Value,
) -> Option<&'static ExpectedDifference> {
    let mut rules = RULES_FOR_STATES.iter();
    let found = rules.find(|it| (it.rule.covers)(difference) && (it.applies)(kubelet, ours));
    found.map(|it| &it.rule).or_else(|| find_rule(difference))
}

/// Whether a pod has a final phase although one of its containers runs.
pub(crate) fn has_early_phase(pod: &Value) -> bool {
    let phase = &pod["status"]["phase"];
    (phase == "Failed" || phase == "Succeeded")
        && containers(pod).any(|container| container["state"]["running"].is_object())
}

/// Whether a container of our pod was created or has ended, and the kubelet does not report it yet.
fn has_unreported_change(kubelet: &Value, ours: &Value) -> bool {
    let has_id = |container: &Value| container["containerID"].as_str().is_some_and(|id| !id.is_empty());
    let restarts = |container: &Value| container["restartCount"].as_i64();
    let is_unreported = |new: &Value| {
        let old = containers(kubelet).find(|old| old["name"] == new["name"]);
        let is_replaced =
            |old: &Value| old["containerID"] != new["containerID"] && restarts(old) < restarts(new);
        let has_ended =
            |old: &Value| old["state"]["running"].is_object() && new["state"]["terminated"].is_object();
        old.is_none_or(|old| !has_id(old) || is_replaced(old) || has_ended(old))
    };
    containers(ours).filter(|container| has_id(container)).any(is_unreported)
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.into_iter().filter_map(|list| pod["status"][list].as_array()).flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(field: &str, kubelet: &Value, ours: &Value, expected: Option<&str>) {
        let value = |value: &Value| (!value.is_null()).then(|| value.clone());
        let difference = Difference { field: field.to_owned(), kubelet: value(kubelet), ours: value(ours) };
        assert_eq!(find_rule(&difference).map(|rule| rule.name), expected, "{difference}");
    }

    #[test]
    fn times_may_only_be_earlier_than_the_kubelets() {
        let [early, late] = ["2026-12-17T13:36:59Z", "2026-12-17T13:37:01Z"].map(Value::from);
        let field = "status.conditions[Ready].lastTransitionTime";
        check(field, &late, &early, Some("transition-times"));
        check(field, &early, &late, None);
        check(field, &late, &Value::Null, None);
        check("status.startTime", &late, &early, Some("transition-times"));
        check("metadata.creationTimestamp", &late, &early, None);
    }

    #[test]
    fn only_conditions_of_other_programs_may_differ() {
        let [yes, no] = ["True", "False"].map(Value::from);
        check("status.conditions[Ready].status", &yes, &no, None);
        check("status.conditions[example.com/gate].status", &yes, &no, Some("conditions-of-others"));
        check("status.conditions[example.com/gate]", &Value::Null, &json!({}), Some("conditions-of-others"));
        check("status.resourceClaimStatuses", &Value::Null, &json!([]), Some("resource-claims"));
        check("status.resourceClaimStatuses", &json!([]), &Value::Null, None);
        check("status.conditions (order)", &json!(["a"]), &json!(["b"]), None);
    }

    #[test]
    fn some_differences_are_expected_only_in_certain_states() {
        let pod = |phase: &str, id: Option<&str>, state: &str| {
            let containers = json!([{"name": "main", "containerID": id, "state": {state: {}}}]);
            json!({"status": {"phase": phase, "containerStatuses": containers}})
        };
        let rule = |kubelet: &Value, ours: &Value| {
            let [before, after] = [kubelet, ours].map(|pod| Some(pod["status"]["phase"].clone()));
            let difference = Difference { field: "status.phase".to_owned(), kubelet: before, ours: after };
            find_rule_for_pods(&difference, kubelet, ours).map(|rule| rule.name)
        };
        let running = pod("Running", Some("a"), "running");
        assert_eq!(rule(&pod("Failed", Some("a"), "running"), &running), Some("early-phase"));
        assert_eq!(rule(&pod("Failed", Some("a"), "terminated"), &running), None);
        assert_eq!(rule(&pod("Pending", None, "waiting"), &running), Some("busy-kubelet"));
        let ended = pod("Running", Some("a"), "terminated");
        assert_eq!(rule(&running, &ended), Some("busy-kubelet"));
        let class = Difference { field: "status.qosClass".to_owned(), kubelet: None, ours: None };
        assert!(find_rule_for_pods(&class, &running, &ended).is_none());
        assert_eq!(rule(&pod("Pending", Some("a"), "waiting"), &running), None);
        assert_eq!(rule(&running, &pod("Pending", None, "waiting")), None);
    }

    #[test]
    fn kubelet_may_have_forgotten_the_restarts_of_a_sidecar() {
        let rule = |list: &str, counts: [i32; 2]| {
            let [kubelet, ours] = counts.map(|count| json!({"status": {list: [{"name": "a", "containerID": "a1", "restartCount": count}]}}));
            let difference = &crate::compare::differences("", Some(&kubelet), Some(&ours))[0];
            find_rule_for_pods(difference, &kubelet, &ours).map(|rule| rule.name)
        };
        assert_eq!(rule("initContainerStatuses", [0, 1]), Some("restart-counts"));
        assert_eq!(rule("initContainerStatuses", [1, 0]), None);
        assert_eq!(rule("containerStatuses", [0, 1]), None);
    }

    #[test]
    fn time_may_be_later_than_the_kubelets_after_a_restart_of_a_container() {
        let [kubelet, ours] = ["2026-12-17T13:36:59Z", "2026-12-17T13:37:01Z"].map(|time| Some(time.into()));
        let later =
            Difference { field: "status.conditions[Ready].lastTransitionTime".to_owned(), kubelet, ours };
        for (count, expected) in [(0, None), (1, Some("missed-transitions"))] {
            let pod = json!({"status": {"containerStatuses": [{"restartCount": count}]}});
            assert_eq!(find_rule_for_pods(&later, &pod, &pod).map(|rule| rule.name), expected);
        }
    }

    #[test]
    fn only_a_terminating_pod_may_be_missing_in_the_kubelets_list() {
        let pod = json!({"phase": "Running", "deletionTimestamp": "2026-12-17T13:36:59Z"});
        check("", &Value::Null, &pod, Some("terminating-pods"));
        check("", &pod, &Value::Null, None);
        check("", &Value::Null, &json!({"phase": "Running", "deletionTimestamp": null}), None);
    }
}
