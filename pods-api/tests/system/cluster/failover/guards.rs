//! Helm refuses to cut off moved agents, and `doctor` fails for each state that would otherwise go unnoticed.

use super::*;

const FORCE: &str = "--set agents.forceRevision=3";

/// Installs revision 1 without agents, and revision 2 with them. A labelled pod is created in between.
pub(super) fn install(fleet: &Fleet) {
    let (node, chart) = (&fleet.control_plane, chart::path());
    helm_and_wait(node, &["install", "pods-api", chart.to_str().unwrap()]);
    fleet.run_pod("early", &labelled_pod(&json!([])));
    upgrade(
        fleet,
        &format!("--set=agents.enabled=true,updateStrategy.rollingUpdate.maxSurge=2 {}", WAIT.join(" ")),
    )
    .unwrap();
    retry("the policies to change pods", || {
        let pod =
            fleet.kubectl("run trial --image=none --labels=pods-api/view=node --dry-run=server -o=json");
        if pod.contains("KUBERNETES_SERVICE_HOST") && pod.contains("hostAliases") { Ok(()) } else { Err(pod) }
    });
    // The node has no default route, and without any route the server cannot check an alias.
    succeed(node.command("ip").unwrap().args(["route", "add", "unreachable", "10.0.0.254"]));
    fleet.run_pod("astray", &labelled_pod(&json!([{"ip": "10.0.0.254", "hostnames": ["pods-api.invalid"]}])));
    expect_doctor(
        &fleet.worker,
        "pods-api",
        Ok(concat!("version ", env!("CARGO_PKG_VERSION"), "; ready to take over")),
    );
}

pub(super) fn expect_findings_of_doctor(fleet: &Fleet) {
    for finding in [
        "default/early has the label pods-api/view, but has not called: it was not injected",
        "default/astray, kubernetes.default.svc is 10.0.0.254, which does not lead to pods-api",
    ] {
        expect_doctor(&fleet.control_plane, "pods-api", Err(finding));
    }
    fleet.kubectl("delete pods early astray --now");
}

pub(super) fn expect_refusals(fleet: &Fleet) {
    let expect = |result: Result<String, String>, advice: &str| {
        let message = result.unwrap_err();
        assert!(
            message.contains("default/by-address, default/by-name") && message.contains(advice),
            "{message}"
        );
    };
    let on =
        |node| format!(r#"--reuse-values --set-json=nodeSelector={{"kubernetes.io/hostname":"{node}"}}"#);
    let terms =
        json!([{"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": [WORKER_NAME]}]}]);
    fleet.kubectl("taint node node-2 dedicated=a:NoSchedule");
    for flags in [
        "--set=resources.limits.memory=1Gi",
        "--set=agents.forceRevision=2",
        "--reuse-values --set=kubernetesApi.port=10271",
        "--reuse-values --set=kubernetesApi.caSecret=other",
        "--reuse-values --set=tolerations[0].key=dedicated,tolerations[0].value=b",
        &format!(
            "--reuse-values --set-json=affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms={terms}"
        ),
        &on(NODE_NAME),
    ] {
        expect(upgrade(fleet, flags), FORCE);
    }
    for flags in [FORCE, &on(WORKER_NAME)] {
        upgrade(fleet, &format!("--dry-run=server {flags}")).unwrap();
    }
    fleet.kubectl("taint node node-2 dedicated-");

    // The scheduler prefers this node for the Job of a hook, because it is empty.
    let capacity = json!({"cpu": "64", "memory": "1Ti", "pods": "110"});
    let dead = json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "dead", "labels": {"kubernetes.io/os": "linux"}},
        "spec": {"unschedulable": true},
        "status": {"capacity": capacity, "conditions": [{"type": "Ready", "status": "Unknown"}]}});
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, &dead).unwrap();
    fleet.kubectl(&format!("create --filename={}", file.path().display()));
    // The Job must also run during maintenance.
    fleet.kubectl("cordon node-1 node-2");
    let refusal = run_helm(fleet, "uninstall pods-api");
    run_printed_command(&fleet.control_plane, refusal.as_ref().unwrap_err());
    expect(refusal, "--no-hooks");
    fleet.kubectl("uncordon node-1 node-2");
    fleet.kubectl("delete node dead");
    fleet.kubectl("delete pods --namespace=kube-system --field-selector=spec.nodeName=dead --force");
}

fn labelled_pod(aliases: &Value) -> Value {
    json!({"metadata": {"labels": {"pods-api/view": "node"}}, "spec": {"nodeName": NODE_NAME, "hostAliases": aliases}})
}

pub(super) fn upgrade(fleet: &Fleet, flags: &str) -> Result<String, String> {
    run_helm(fleet, &format!("upgrade pods-api . {flags}"))
}

fn run_helm(fleet: &Fleet, arguments: &str) -> Result<String, String> {
    output(
        fleet
            .control_plane
            .command("helm")
            .unwrap()
            .current_dir(chart::path())
            .arg("--namespace=kube-system")
            .args(arguments.split(' ')),
    )
}
