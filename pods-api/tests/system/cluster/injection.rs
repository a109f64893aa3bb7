//! The admission policies of the chart and `pods-api inject` give the same pods. The API server only pretends
//! to create them, so no server has to run.

mod obstacles;
mod warnings;

use std::fs;

use pods_api_testnode::{NODE_NAME, Options, TestNode};
use serde_json::{Value, json};

use super::served::TIMEOUT;
use crate::chart;
use crate::harness::{eventually, succeed};
use crate::support::inject::inject;

const STANDARD_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const MOVED_PATH: &str = "/var/run/secrets/pods-api";

/// Not the default, to show that both ways follow the setting.
const PORT: &str = "8443";
const SERVICE_IP: &str = "10.0.0.77";

/// A service account whose pods get no token unless they ask for it.
const ACCOUNT: &str =
    "{apiVersion: v1, kind: ServiceAccount, metadata: {name: plain}, automountServiceAccountToken: false}";

/// The `spec` of each pod, and the containers that must move. `STANDARD` stands for [`STANDARD_PATH`].
const CASES: [(&str, &[&str]); 21] = [
    ("containers: [{name: a}]", &["a"]),
    ("{containers: [{name: a, env: [], volumeMounts: []}], volumes: [], hostNetwork: true}", &["a"]),
    (
        "{initContainers: [{name: init}, {name: sidecar, restartPolicy: Always, env: [{name: A, value: a}]}],
          containers: [{name: a, volumeMounts: [{name: pods-api, mountPath: /run/pods-api}]}, {name: b}],
          volumes: [{name: pods-api, hostPath: {path: /run/pods-api}}]}",
        &["init", "sidecar", "a", "b"],
    ),
    (
        "containers: [{name: a, env: [
           {name: KUBERNETES_SERVICE_PORT, value: '6443'},
           {name: URL, value: 'https://$(KUBERNETES_SERVICE_HOST):$(KUBERNETES_SERVICE_PORT)'},
           {name: KUBERNETES_SERVICE_HOST, valueFrom: {configMapKeyRef: {name: cluster, key: host}}},
           {name: REPLACED_KUBERNETES_SERVICE_HOST, value: a}]}]",
        &["a"],
    ),
    ("{automountServiceAccountToken: false, containers: [{name: a}]}", &[]),
    ("{serviceAccountName: plain, containers: [{name: a}]}", &[]),
    ("{serviceAccountName: plain, automountServiceAccountToken: true, containers: [{name: a}]}", &["a"]),
    // Only one container mounts a token.
    (
        "{automountServiceAccountToken: false,
          containers: [{name: a}, {name: b, volumeMounts: [{name: own, mountPath: STANDARD}, {name: own, mountPath: /b}]}],
          volumes: [{name: own, projected: {sources: [{serviceAccountToken: {path: token}}]}}]}",
        &["b"],
    ),
    // One container hides its token.
    (
        "{containers: [{name: a, volumeMounts: [{name: none, mountPath: STANDARD}]}, {name: b}],
          volumes: [{name: none, emptyDir: {}}]}",
        &["b"],
    ),
    ("{containers: [{name: a}], hostAliases: [{ip: 10.0.0.1, hostnames: [kubernetes.default.svc]}]}", &["a"]),
    ("{containers: [{name: a}], os: {name: windows}}", &[]),
    ("{containers: [{name: a}], nodeSelector: {kubernetes.io/os: windows}}", &[]),
    ("{containers: [{name: a}], os: {name: linux}, nodeSelector: {kubernetes.io/os: linux}}", &["a"]),
    (
        "{containers: [{name: a}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {
          nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: NotIn, values: [linux]}]},
            {matchExpressions: [{key: type, operator: In, values: [virtual-kubelet]}]}]}}}}",
        &[],
    ),
    (
        "{containers: [{name: a}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {
          nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: NotIn, values: [windows]}]}]}}}}",
        &["a"],
    ),
    // The server could not know the names of the files.
    (
        "{containers: [{name: a, volumeMounts: [{name: own, mountPath: STANDARD}]}],
          volumes: [{name: own, projected: {sources: [{serviceAccountToken: {path: token}}, {secret: {name: a}}]}}]}",
        &[],
    ),
    (
        "containers: [{name: a, env: [{name: NO_PROXY, valueFrom: {configMapKeyRef: {name: a, key: a}}},
           {name: KUBERNETES_SERVICE_PORT, value: '1'}, {name: no_proxy, value: $(NO_PROXY)}, {name: Z}]},
           {name: b, env: [{name: no_proxy, value: '*'}]}]",
        &["a", "b"],
    ),
    ("containers: [{name: a, envFrom: [{configMapRef: {name: a}}]}, {name: b, env: [{name: https_proxy}]}]", &["a", "b"]),
    (
        "{containers: [{name: a}], initContainers: [{name: b, volumeMounts: [{name: cni, mountPath: /cni}]}],
          volumes: [{name: cni, hostPath: {path: /var/lib/rancher/k3s/agent/etc/cni/net.d/}}]}",
        &[],
    ),
    (
        "{containers: [{name: a, volumeMounts: [{name: cni, mountPath: /cni, readOnly: true}]}],
          volumes: [{name: cni, hostPath: {path: /etc/cni/net.d}}]}",
        &["a"],
    ),
    // A token from a Secret names no pod.
    (
        "{containers: [{name: a, volumeMounts: [{name: old, mountPath: STANDARD}]}],
          volumes: [{name: old, secret: {secretName: old}}]}",
        &[],
    ),
];

#[test]
fn policy_and_command_give_the_same_pods() {
    if !chart::has_helm() {
        return;
    }
    let Some(node) = super::start(Options::default()) else { return };
    create(&node, &[], ACCOUNT).unwrap();
    let pods = CASES.map(|(spec, _)| pod(spec));
    let injected = pods.each_ref().map(|pod| {
        let output = inject(&["--port", PORT, "--service-ip", SERVICE_IP], &format!("{ACCOUNT}\n---\n{pod}"));
        serde_json::from_str::<Value>(output.split_once("\n---\n").unwrap().1).unwrap()
    });
    let (untouched, by_command) = (admit_all(&node, &pods), admit_all(&node, &injected));

    install_policies(&node);
    expect_no_drift(&node);
    obstacles::expect_printed_check_to_find_them(&node);
    let (by_policy, by_both) = (admit_all(&node, &pods), admit_all(&node, &injected));
    for (index, (spec, expected)) in CASES.iter().enumerate() {
        assert_eq!(moved_containers(&by_policy[index]), *expected, "{spec}");
        assert_eq!(comparable(&by_policy[index]), comparable(&by_command[index]), "{spec}");
        assert_eq!(comparable(&by_both[index]), comparable(&by_command[index]), "{spec}");
        let removed = serde_json::from_str(&inject(&["--remove"], &by_policy[index].to_string())).unwrap();
        assert_eq!(comparable(&removed), comparable(&untouched[index]), "{spec}");
    }
    expect_other_pods_to_stay(&node);
    expect_refusals(&node);
    expect_aliases(&node);
    expect_token_for_copied_mount(&node, &injected[0]);
    warnings::expect(&node);
}

/// Adds a container as Vault's injector does.
fn expect_token_for_copied_mount(node: &TestNode, injected: &Value) {
    let mut pod = injected.clone();
    let [token, directory] = [0, 1].map(|index| &injected["spec"]["containers"][0]["volumeMounts"][index]);
    pod["spec"]["initContainers"] = json!([{"name": "vault", "image": "vault", "volumeMounts": [directory]}]);
    assert_eq!(
        admit(node, &pod).unwrap()["spec"]["initContainers"][0]["volumeMounts"],
        json!([directory, token])
    );
}

fn expect_aliases(node: &TestNode) {
    let (whole, partly) = (CASES[0].0, CASES[8].0);
    for (spec, choice, expected) in [
        (whole, None, true),
        (whole, Some("false"), false),
        (partly, None, false),
        (partly, Some("true"), true),
    ] {
        let mut pod = pod(spec);
        pod["metadata"]["annotations"] =
            choice.iter().map(|choice| ("pods-api/host-alias", *choice)).collect();
        let injected = |flags| serde_json::from_str::<Value>(&inject(flags, &pod.to_string())).unwrap();
        let (with_address, without_address) = (injected(&["--service-ip", SERVICE_IP][..]), injected(&[]));
        for pod in [admit(node, &pod).unwrap(), with_address, admit(node, &without_address).unwrap()] {
            assert_eq!(pod["spec"]["hostAliases"][0]["ip"] == SERVICE_IP, expected, "{pod}");
        }
    }
}

/// Returns a pod with the label.
fn pod(spec: &str) -> Value {
    let mut spec: Value = serde_saphyr::from_str(&spec.replace("STANDARD", STANDARD_PATH)).unwrap();
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            container["image"] = "localhost/agent:1".into();
        }
    }
    let metadata = json!({"name": "agent", "labels": {"pods-api/view": "node"}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

fn create(node: &TestNode, flags: &[&str], manifest: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("---\n{manifest}")).unwrap();
    let arguments = [&["create", "--filename", file.path().to_str().unwrap()], flags].concat();
    node.kubectl(&arguments).map_err(|error| error.to_string())
}

/// Returns the pod that the API server would create, or its message.
fn admit(node: &TestNode, pod: &Value) -> Result<Value, String> {
    let created = create(node, &["--dry-run=server", "--output=json"], &pod.to_string())?;
    Ok(serde_json::from_str(&created).unwrap())
}

fn admit_all(node: &TestNode, pods: &[Value]) -> Vec<Value> {
    pods.iter().map(|pod| admit(node, pod).unwrap_or_else(|error| panic!("{pod}: {error}"))).collect()
}

fn install_policies(node: &TestNode) {
    let values = format!(
        "--set=agents.enabled=true,agents.serviceIP={SERVICE_IP},kubernetesApi.port={PORT},nodeSelector.pool=none"
    );
    let mut helm = node.command("helm").unwrap();
    let notes = succeed(
        helm.args(["install", "pods-api", "--namespace=kube-system", "--wait", &values]).arg(chart::path()),
    );
    assert!(notes.contains("kubectl patch daemonset"), "{notes}");
    let mut pod = pod(CASES[0].0);
    eventually("the mutating policies to apply", TIMEOUT, || {
        let admitted = admit(node, &pod).inspect_err(|error| eprintln!("{error}")).ok()?;
        (!moved_containers(&admitted).is_empty() && admitted["spec"]["hostAliases"].is_array()).then_some(())
    });
    pod["metadata"]["labels"]["pods-api/view"] = "".into();
    eventually("the validating policy to apply", TIMEOUT, || admit(node, &pod).err());
}

/// Checks that the API server adds no defaults to the policies, which GitOps tools would report as a
/// difference.
fn expect_no_drift(node: &TestNode) {
    let manifest = succeed(node.command("helm").unwrap().args([
        "get",
        "manifest",
        "pods-api",
        "--namespace=kube-system",
    ]));
    let mut objects: Vec<Value> = serde_saphyr::from_multiple(&manifest).unwrap();
    objects.retain(|object| object["kind"].as_str().unwrap().contains("AdmissionPolicy"));
    assert_eq!(objects.len(), 10);
    for object in objects {
        let [kind, name] = [&object["kind"], &object["metadata"]["name"]].map(|text| text.as_str().unwrap());
        let stored: Value =
            serde_json::from_str(&node.kubectl(&["get", kind, name, "--output=json"]).unwrap()).unwrap();
        assert_eq!(stored["spec"], object["spec"], "{kind} {name}");
    }
}

/// Returns the names of the containers that have the port of the server.
fn moved_containers(pod: &Value) -> Vec<&str> {
    let port = json!({"name": "KUBERNETES_SERVICE_PORT", "value": PORT});
    let containers =
        ["initContainers", "containers"].into_iter().filter_map(|list| pod["spec"][list].as_array());
    let moved = containers.flatten().filter(|container| container["env"][1] == port);
    moved.map(|container| container["name"].as_str().unwrap()).collect()
}

/// Returns the `spec` with one name for the token's volume. The API server gives it a random one.
fn comparable(pod: &Value) -> Value {
    let mut spec = pod["spec"].to_string().replace("pods-api-serviceaccount-token", "token");
    // `inject` cannot know whether the API server would add this.
    spec = spec.replace(r#",{"configMap":{"name":"openshift-service-ca.crt","optional":true}}"#, "");
    let names =
        pod["spec"]["volumes"].as_array().into_iter().flatten().filter_map(|volume| volume["name"].as_str());
    for name in names.filter(|name| name.starts_with("kube-api-access-")) {
        spec = spec.replace(name, "token");
    }
    serde_json::from_str(&spec).unwrap()
}

fn expect_other_pods_to_stay(node: &TestNode) {
    let [mut unlabelled, mut server, mut mirror] = [(); 3].map(|()| pod(CASES[0].0));
    unlabelled["metadata"]["labels"] = Value::Null;
    server["metadata"]["labels"]["app.kubernetes.io/name"] = "pods-api".into();
    // The kubelet could not correct the label, and would try again for ever.
    mirror["metadata"]["labels"]["pods-api/view"] = "wrong".into();
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "hash"});
    mirror["spec"]["nodeName"] = NODE_NAME.into();
    for pod in admit_all(node, &[unlabelled, server, mirror]) {
        assert!(!pod["spec"].to_string().contains("pods-api"), "{pod}");
    }
}

fn expect_refusals(node: &TestNode) {
    let mut mistyped = pod(CASES[0].0);
    mistyped["metadata"]["labels"]["pods-api/view"] = "nodes".into();
    let mounting = |list: &str, path: &str| {
        let mut pod =
            pod("{initContainers: [{name: a}], containers: [{name: b}], volumes: [{name: c, emptyDir: {}}]}");
        pod["spec"][list][0]["volumeMounts"] = json!([{"name": "c", "mountPath": path}]);
        pod
    };
    for (pod, message) in [
        (mistyped, "the label pods-api/view is \"nodes\"; set it to node"),
        (mounting("containers", &format!("{STANDARD_PATH}/ca.crt")), "remove it from spec.containers"),
        (mounting("initContainers", &format!("{STANDARD_PATH}/")), "remove it from spec.initContainers"),
        (mounting("containers", MOVED_PATH), "\"/var/run/secrets/pods-api\": must be unique"),
    ] {
        let error = admit(node, &pod).unwrap_err();
        assert!(error.contains(message), "{pod}: {error}");
    }
}
