//! Pods that are deleted or changed.

use pods_api_testnode::TEST_IMAGE;
use serde_json::json;

use super::{IGNORE_SIGTERM, RUN, Scenario, manifest, scenario, sh, static_pod};

pub(super) fn deletions() -> Vec<Scenario> {
    vec![
        scenario(
            "deleted",
            json!({"terminationGracePeriodSeconds": 3, "containers": [{"command": sh(IGNORE_SIGTERM)}]}),
            |pod| {
                pod.sees("Running 1/1");
                pod.kubectl(&["delete", "pod/deleted", "--wait=false"]);
                pod.sees("deleted");
            },
        ),
        // The kubelet often notices this deletion only after it has started the container.
        scenario(
            "cancelled",
            json!({"terminationGracePeriodSeconds": 3, "containers": [{"command": sh(IGNORE_SIGTERM)}]}),
            |pod| {
                pod.sees("Pending 0/1 ContainerCreating");
                pod.kubectl(&["delete", "pod/cancelled", "--wait=false"]);
                pod.sees("deleted");
            },
        ),
        scenario("forced", json!({"containers": [{"command": sh(IGNORE_SIGTERM)}]}), |pod| {
            pod.sees("Running 1/1");
            pod.kubectl(&["delete", "pod/forced", "--force", "--grace-period=0"]);
            pod.sees("deleted");
        }),
        scenario(
            "cleaned-up",
            json!({"restartPolicy": "Never", "containers": [{"command": sh("true")}]}),
            |pod| {
                pod.sees("deleted");
                pod.kubectl(&["delete", "pod/cleaned-up"]);
            },
        ),
        static_pod("lingers", |pod| {
            let spec = json!({
                "terminationGracePeriodSeconds": 600,
                "containers": [{"command": sh(IGNORE_SIGTERM)}],
            });
            pod.write_manifest(&manifest("lingers", spec));
            pod.sees("Running 1/1");
            pod.remove_manifest();
        }),
        static_pod("static", |pod| {
            for edit in ["first", "second"] {
                let mut edited = manifest("static", json!({"containers": [{"command": sh(RUN)}]}));
                edited["metadata"]["labels"] = json!({"edit": edit});
                pod.replace_manifest(&edited);
                pod.sees("Running 1/1");
            }
            pod.remove_manifest();
            pod.sees("deleted");
        }),
        static_pod("proxy", |pod| {
            pod.write_manifest(&manifest("proxy", json!({"containers": [{"command": sh(RUN)}]})));
            pod.sees("Running 1/1");
        }),
    ]
}

pub(super) fn edits() -> Vec<Scenario> {
    vec![
        scenario("labelled", json!({"containers": [{"command": sh(RUN)}]}), |pod| {
            pod.sees("Running 1/1");
            pod.kubectl(&["label", "pod/labelled", "color=green"]);
            let condition = json!({"type": "example.com/note", "status": "True"});
            pod.patch("status", &json!({"status": {"conditions": [condition]}}));
            pod.we_show("with the condition", |pod| {
                let conditions = pod.status.iter().flat_map(|status| &status.conditions);
                conditions.into_iter().any(|condition| condition.r#type() == "example.com/note")
            });
        }),
        scenario(
            "resized",
            json!({"containers": [{"command": sh(RUN), "resources": {"limits": {"cpu": "100m"}}}]}),
            |pod| {
                pod.sees("Running 1/1");
                let container = json!({"name": "main", "resources": {"limits": {"cpu": "200m"}}});
                pod.patch("resize", &json!({"spec": {"containers": [container]}}));
                pod.sees_container("resized", |container| {
                    let limits = container.resources.as_ref().map(|resources| &resources.limits);
                    limits.is_some_and(|limits| limits["cpu"].string() == "200m")
                });
            },
        ),
        scenario("debugged", json!({"containers": [{"command": sh(RUN)}]}), |pod| {
            pod.sees("Running 1/1");
            let image = format!("--image={TEST_IMAGE}");
            pod.kubectl(&["debug", "pod/debugged", &image, "--container=debugger", "--", "sleep", "1"]);
            pod.sees("Running 1/1 Completed");
        }),
    ]
}
