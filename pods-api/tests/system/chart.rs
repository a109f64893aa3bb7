//! What the Helm chart in `deploy/helm` makes of its values. `cluster::helm` installs it.

mod access;
mod accounts;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use pods_api_core::access::ResourceLimits;
use pods_api_testnode::programs::{self, OLDEST_VERSION, VERSION};
use serde_json::{Value, json};

use crate::harness::{cannot_run, root, succeed};
use crate::support::documents::{code_blocks, manual_pages};

const CONTAINER: &str = "/spec/template/spec/containers/0";
const ACCOUNTS_FLAG: &str = "--accounts-dir=/etc/pods-api-accounts";
/// The API by which the chart knows that a cluster can inject pods.
const POLICY_API: &str = "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy";
/// The labels that only objects of Helm have.
const HELM_LABELS: [&str; 4] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/version",
    "helm.sh/chart",
];

pub(crate) fn path() -> PathBuf {
    root().join("deploy/helm/pods-api")
}

/// Whether Helm is installed. If not, reports that the test cannot run.
pub(crate) fn has_helm() -> bool {
    let is_installed = programs::helm().is_file();
    if !is_installed {
        cannot_run("Helm is missing");
    }
    is_installed
}

/// Returns the objects for a version of Kubernetes and a file of values, or the message of Helm.
fn render(kubernetes: &str, values: &str) -> Result<Vec<Value>, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, values).unwrap();
    let mut helm = Command::new(programs::helm());
    helm.args(["template", "any-name", "--namespace=kube-system", "--kube-version", kubernetes]);
    if kubernetes == VERSION {
        helm.args(["--api-versions", POLICY_API]);
    }
    let output = helm.arg("--values").arg(file.path()).arg(path()).output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr).unwrap());
    }
    Ok(serde_saphyr::from_multiple(&String::from_utf8(output.stdout).unwrap()).unwrap())
}

#[track_caller]
fn object(kind: &str, values: &str) -> Value {
    render(VERSION, values).unwrap().into_iter().find(|object| object["kind"] == kind).unwrap()
}

/// Returns the notes that Helm prints after an installation with these values.
fn notes(values: &str) -> String {
    let mut helm = Command::new(programs::helm());
    let output = succeed(helm.args(["install", "any-name", "--dry-run=client", "--set", values]).arg(path()));
    output.split_once("\nNOTES:\n").unwrap().1.to_owned()
}

/// Returns the element of a list that has this name, or null.
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().unwrap().iter().find(|item| item["name"] == name).unwrap_or(&Value::Null)
}

/// Sorts objects, and removes the labels and the variable in which the chart and the manifests differ.
fn comparable(mut objects: Vec<Value>) -> Vec<Value> {
    objects.sort_by_key(|object| [object["kind"].to_string(), object["metadata"]["name"].to_string()]);
    for object in &mut objects {
        let labels = &mut object["metadata"]["labels"];
        labels["app.kubernetes.io/name"] = "pods-api".into();
        labels.as_object_mut().unwrap().retain(|name, _| !HELM_LABELS.contains(&name.as_str()));
        remove_chart_variable(object);
    }
    objects
}

/// Removes the variable by which a denial names the chart's value.
fn remove_chart_variable(object: &mut Value) {
    if let Some(Value::Array(variables)) = object.pointer_mut(&format!("{CONTAINER}/env")) {
        variables.retain(|variable| variable["name"] != "PODS_API_CHART_ACCOUNTS");
    }
}

/// Renders a chart that has this one as its subchart.
fn render_as_subchart(flags: &[&str]) -> Vec<Value> {
    let parent = tempfile::tempdir().unwrap();
    fs::write(parent.path().join("Chart.yaml"), "{apiVersion: v2, name: parent, version: 1.0.0}").unwrap();
    fs::create_dir(parent.path().join("charts")).unwrap();
    succeed(Command::new("cp").arg("-r").arg(path()).arg(parent.path().join("charts")));
    let text = succeed(Command::new(programs::helm()).arg("template").args(flags).arg(parent.path()));
    serde_saphyr::from_multiple(&text).unwrap()
}

/// Returns the objects of an overlay in `deploy`. `None` if the test cannot run.
fn overlay(name: &str) -> Option<Vec<Value>> {
    let kubectl = programs::directory().join("kubectl");
    if !kubectl.exists() {
        cannot_run("kubectl is missing");
        return None;
    }
    let text = succeed(Command::new(kubectl).arg("kustomize").arg(root().join("deploy").join(name)));
    Some(serde_saphyr::from_multiple(&text).unwrap())
}

#[test]
fn manifests_are_the_defaults_of_the_chart() {
    if !has_helm() {
        return;
    }
    let mut manifests: Vec<Value> = Vec::new();
    for file in fs::read_dir(root().join("deploy/kubernetes")).unwrap().map(|file| file.unwrap().path()) {
        if file.extension().is_some() {
            manifests
                .extend(serde_saphyr::from_multiple::<Value>(&fs::read_to_string(file).unwrap()).unwrap());
        }
    }
    let mut manifests = comparable(manifests);
    assert_eq!(comparable(render(OLDEST_VERSION, "").unwrap()), manifests);

    // The manifests must work with every version, so they cannot have this field.
    let daemonset = manifests.iter_mut().find(|object| object["kind"] == "DaemonSet").unwrap();
    let container = daemonset.pointer_mut(CONTAINER).unwrap();
    container["securityContext"]["appArmorProfile"] = json!({"type": "Unconfined"});
    assert_eq!(container["image"], concat!("localhost/pods-api:", env!("CARGO_PKG_VERSION")));
    let limit = container["resources"]["limits"]["memory"].as_str().unwrap();
    let limit_bytes = limit.strip_suffix("Mi").unwrap().parse::<usize>().unwrap() << 20;
    assert!(
        limit_bytes >= 2 * ResourceLimits::default().bytes + (256 << 20),
        "slow clients can exceed {limit}"
    );
    assert_eq!(comparable(render("1.30.0-eks-7f9249a", "").unwrap()), manifests);
    succeed(Command::new(programs::helm()).args(["lint", "--strict"]).arg(path()));
}

#[test]
fn server_has_its_own_filter_and_the_profile_that_the_values_choose() {
    if !has_helm() {
        return;
    }
    let runtime_default = json!({"type": "RuntimeDefault"});
    for (values, profile) in [
        ("{}", Value::Null),
        ("{ioUring: {enabled: false}}", runtime_default.clone()),
        ("{seccomp: {unconfined: true}}", json!({"type": "Unconfined"})),
        ("{seccomp: {unconfined: true}, ioUring: {enabled: false}}", json!({"type": "Unconfined"})),
        (
            "{seccomp: {unconfined: true, localhostProfile: own.json}}",
            json!({"type": "Localhost", "localhostProfile": "own.json"}),
        ),
    ] {
        let daemonset = object("DaemonSet", values);
        let container = daemonset.pointer(CONTAINER).unwrap();
        assert_eq!(container["securityContext"]["seccompProfile"], profile, "{values}");
        assert!(container["args"].as_array().unwrap().contains(&json!("--seccomp")), "{values}");
    }

    let objects = render(VERSION, "{agents: {enabled: true}, seccomp: {unconfined: true}}").unwrap();
    let standby =
        objects.iter().find(|it| it["kind"] == "DaemonSet" && it["metadata"]["name"] == "pods-api-standby");
    assert_eq!(
        standby.unwrap().pointer(CONTAINER).unwrap()["securityContext"]["seccompProfile"],
        runtime_default
    );
}

#[test]
fn values_reach_the_pod() {
    if !has_helm() {
        return;
    }
    let digest = format!("sha256:{}", "0".repeat(64));
    let values = json!({
        "image": {"repository": "registry.example/pods-api", "tag": "7", "digest": digest, "pullPolicy": "Never"},
        "imagePullSecrets": [{"name": "registry"}],
        "resources": {"limits": {"memory": "1Gi"}, "requests": null},
        "access": {"rules": ["gid=990,fields=metadata", "uid=0"], "socketGroup": 1_000_680_000},
        "kubernetesApi": {"enabled": true, "port": 443, "caSecret": "authority"},
        "runtime": {"socket": "/run/cri-dockerd.sock"},
        "kubelet": {"rootDirectory": "/data/kubelet/", "manifestsDirectory": "/data/static: pods"},
        "terminationMessages": {"enabled": true},
        "outageProbes": {"enabled": false},
        "runtimeClassName": "runc",
        "apiServer": {"host": "api.example"},
        "seLinux": {"type": ""},
        "metrics": {"port": 9000},
        "extraArgs": ["--log-format=json"],
        "extraEnv": [{"name": "PODS_API_WORKERS", "value": "1"}],
        "extraVolumes": [{"name": "extra", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
        "extraCapabilities": ["SYS_RESOURCE"],
        "podLabels": {"team": "nodes", "app.kubernetes.io/name": "other"},
        "podAnnotations": {"note": "true"},
        "nodeSelector": {"pool": "a"},
    });
    let daemonset = object("DaemonSet", &values.to_string());
    let (template, container) = (&daemonset["spec"]["template"], daemonset.pointer(CONTAINER).unwrap());
    assert_eq!(container["image"], format!("registry.example/pods-api:7@{digest}"));
    assert_eq!(container["imagePullPolicy"], "Never");
    assert_eq!(container["resources"], json!({"limits": {"memory": "1Gi"}}));
    assert_eq!(
        container["args"],
        json!(["serve", ACCOUNTS_FLAG, "--seccomp", "--impersonate-node", "--log-format=json"])
    );
    assert_eq!(container["ports"][0]["containerPort"], 9000);
    assert_eq!(container["securityContext"]["seLinuxOptions"], Value::Null);
    assert_eq!(container["securityContext"]["capabilities"]["add"][5], "SYS_RESOURCE");
    for (name, value) in [
        ("PODS_API_ALLOW", "gid=990,fields=metadata;uid=0"),
        ("PODS_API_SOCKET_GROUP", "1000680000"),
        ("PODS_API_KUBERNETES_LISTEN", "$(HOST_IP):443"),
        ("PODS_API_TLS_CA", "/etc/pods-api/ca"),
        ("PODS_API_CRI_SOCKET", "/host/run/cri-dockerd.sock"),
        ("PODS_API_MANIFESTS", "/data/static: pods"),
        ("PODS_API_ADMIN", "127.0.0.1:9000"),
        ("PODS_API_WORKERS", "1"),
        ("PODS_API_OUTAGE_PROBES", "off"),
        ("KUBERNETES_SERVICE_HOST", "api.example"),
        ("KUBERNETES_SERVICE_PORT", "6443"),
    ] {
        assert_eq!(named(&container["env"], name)["value"], value, "{name}");
    }
    for (name, source, value, in_pod) in [
        ("runtime", "/hostPath/path", json!("/run"), "/host/run"),
        ("manifests", "/hostPath/path", json!("/data/static: pods"), "/data/static: pods"),
        ("kubelet-socket", "/hostPath/path", json!("/data/kubelet/pods-api"), "/var/lib/kubelet/pods-api"),
        ("pods", "/hostPath/path", json!("/data/kubelet/pods"), "/data/kubelet/pods"),
        ("ca", "/secret/secretName", json!("authority"), "/etc/pods-api/ca"),
        ("extra", "/emptyDir", json!({}), "/extra"),
    ] {
        assert_eq!(named(&template["spec"]["volumes"], name).pointer(source), Some(&value), "{name}");
        assert_eq!(named(&container["volumeMounts"], name)["mountPath"], in_pod, "{name}");
    }
    assert_eq!(*named(&template["spec"]["volumes"], "containerd"), Value::Null);
    assert_eq!(template["spec"]["runtimeClassName"], "runc");
    assert_eq!(template["spec"]["imagePullSecrets"], values["imagePullSecrets"]);
    assert_eq!(template["spec"]["nodeSelector"], json!({"kubernetes.io/os": "linux", "pool": "a"}));
    assert_eq!(
        template["metadata"]["labels"],
        json!({"app.kubernetes.io/name": "pods-api", "pods-api/endpoint": "true", "team": "nodes"})
    );
    assert_eq!(template["metadata"]["annotations"]["note"], "true");
}

#[test]
fn extra_variables_reach_each_pod_unchanged() {
    if !has_helm() {
        return;
    }
    for text in ["a\nb\n", "a\n\n", "\n", " a: \"b\" # <c> ", "1000000", ""] {
        let variables = json!([{"name": "FIRST", "value": text}, {"name": "LAST", "value": text}]);
        let values = json!({"agents": {"enabled": true}, "extraEnv": variables});
        let objects = render(VERSION, &values.to_string()).unwrap();
        for daemonset in objects.iter().filter(|object| object["kind"] == "DaemonSet") {
            let env = daemonset.pointer(CONTAINER).unwrap()["env"].as_array().unwrap();
            assert_eq!(json!(env[env.len() - 2..]), variables);
        }
    }
}

#[test]
fn each_command_of_the_manual_that_renders_the_chart_names_a_version() {
    for page in manual_pages().into_iter().chain([root().join("README.md")]) {
        let text = fs::read_to_string(&page).unwrap();
        for line in text.lines().filter(|line| line.contains("helm template ")) {
            assert!(line.contains("--kube-version"), "{}: {line}", page.display());
        }
    }
}

#[test]
fn agents_get_the_listener_the_rights_and_the_policies() {
    if !has_helm() {
        return;
    }
    let values = "{agents: {enabled: true}, kubernetesApi: {port: 443, caSecret: authority}}";
    let daemonset = object("DaemonSet", values);
    let env = &daemonset.pointer(CONTAINER).unwrap()["env"];
    assert_eq!(named(env, "PODS_API_KUBERNETES_LISTEN")["value"], "$(HOST_IP):443");

    let [default, with_agents] = ["", values].map(|values| object("ClusterRole", values));
    assert_eq!(with_agents["rules"], default["rules"]);
    let sign = |role: &Value| role["metadata"]["annotations"]["pods-api/agents-enabled"].clone();
    assert_eq!([sign(&default), sign(&with_agents)], ["false", "true"]);

    // `cluster::injection` checks what the policies do.
    let policies = |kubernetes: &str, values: &str| {
        let objects = render(kubernetes, values).unwrap();
        objects.iter().filter(|object| object["kind"].as_str().unwrap().contains("AdmissionPolicy")).count()
    };
    assert_eq!(policies(VERSION, values), 10);
    assert_eq!(policies(VERSION, "agents: {enabled: true, hostAlias: null}"), 10);
    assert_eq!(policies(VERSION, "agents: {enabled: true, hostAlias: false}"), 8);
    assert_eq!(policies(OLDEST_VERSION, values), 0);
    assert_eq!(policies(VERSION, "kubernetesApi: {enabled: true}"), 0);
}

#[test]
fn standby_has_no_privileges_and_rolls_with_a_surge() {
    if !has_helm() {
        return;
    }
    let standby = |values: &str| {
        let objects = render(VERSION, &format!("{{agents: {{enabled: true}}, {values}}}")).unwrap();
        objects
            .into_iter()
            .find(|it| it["kind"] == "DaemonSet" && it["metadata"]["name"] == "pods-api-standby")
    };
    let daemonset = standby("").unwrap();
    assert_eq!(
        daemonset["spec"]["updateStrategy"]["rollingUpdate"],
        json!({"maxSurge": "10%", "maxUnavailable": 0})
    );
    assert_eq!(daemonset["spec"]["minReadySeconds"], 60);
    assert_eq!(daemonset.pointer(CONTAINER).unwrap()["ports"], Value::Null);
    for values in ["standby: {updateStrategy: OnDelete}", "updateStrategy: {type: OnDelete}"] {
        assert_eq!(
            standby(values).unwrap()["spec"]["updateStrategy"],
            json!({"type": "OnDelete"}),
            "{values}"
        );
    }
    let without_room = render(VERSION, "agents: {enabled: true, surge: false}").unwrap();
    assert!(!json!(without_room).to_string().contains("maxSurge"), "no pod may be preempted");
    assert_eq!(daemonset["spec"]["template"]["spec"]["hostPID"], Value::Null);
    let container = daemonset.pointer(CONTAINER).unwrap();
    assert_eq!(container["securityContext"]["capabilities"], json!({"drop": ["ALL"]}));
    assert_eq!(
        container["volumeMounts"],
        json!([
            {"name": "state", "mountPath": "/var/lib/pods-api", "readOnly": true},
            {"name": "pods-api-accounts", "mountPath": "/etc/pods-api-accounts", "readOnly": true},
        ])
    );
    // After an upgrade with --reuse-values, these values can be missing.
    assert_eq!(standby("standby: null"), Some(daemonset));
    assert_eq!(object("DaemonSet", "minReadySeconds: null")["spec"]["minReadySeconds"], 60);
    assert_eq!(standby("standby: {enabled: false}"), None);
}

#[test]
fn notes_name_the_command_where_the_cluster_has_no_policies() {
    if !has_helm() {
        return;
    }
    assert!(notes("agents.enabled=true").contains("pods-api inject --view node agent.yaml"));
    assert!(notes("agents.enabled=true,kubernetesApi.port=443").contains("inject --view node --port 443 "));
    assert!(notes("agents.enabled=true").contains("set agents.surge=false."));
    // After an upgrade with --reuse-values, this value can be missing.
    assert!(!notes("agents=null").contains("pods-api inject"));
}

#[test]
fn pod_monitor_selects_a_port_that_prometheus_can_reach() {
    if !has_helm() {
        return;
    }
    let values = "podMonitor: {enabled: true, interval: 30s, labels: {release: prometheus}}";
    let (monitor, daemonset) = (object("PodMonitor", values), object("DaemonSet", values));
    let container = daemonset.pointer(CONTAINER).unwrap();
    let labels = &daemonset["spec"]["template"]["metadata"]["labels"];
    assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");
    assert_eq!(monitor["spec"]["selector"]["matchLabels"], *labels);
    // The alerts expect this name of the job.
    assert_eq!(labels[monitor["spec"]["jobLabel"].as_str().unwrap()], "pods-api");
    let endpoint = &monitor["spec"]["podMetricsEndpoints"][0];
    assert_eq!(endpoint["interval"], "30s");
    assert_eq!(named(&container["ports"], endpoint["port"].as_str().unwrap())["containerPort"], 9477);
    assert_eq!(named(&container["env"], "PODS_API_ADMIN")["value"], "0.0.0.0:9477");
}

#[test]
fn surge_lets_two_pods_run_on_a_node() {
    if !has_helm() {
        return;
    }
    for (values, nodes) in [
        ("surge: {enabled: true}", json!("10%")),
        ("agents: {enabled: true}", json!("10%")),
        // After an upgrade with --reuse-values, this value can be missing.
        ("agents: {enabled: true, surge: null}", json!("10%")),
        ("{surge: {enabled: true}, updateStrategy: {rollingUpdate: {maxUnavailable: 3}}}", json!(3)),
    ] {
        let daemonset = object("DaemonSet", values);
        let strategy = &daemonset["spec"]["updateStrategy"]["rollingUpdate"];
        assert_eq!(*strategy, json!({"maxSurge": nodes, "maxUnavailable": 0}), "{values}");
        let container = daemonset.pointer(CONTAINER).unwrap();
        assert_eq!(container["ports"], Value::Null);
        assert_eq!(container["startupProbe"]["exec"]["command"], json!(["pods-api", "probe", "ready"]));
        assert_eq!(container["livenessProbe"]["failureThreshold"], 18, "as patient as the watchdog");
        for probe in ["readinessProbe", "livenessProbe"] {
            assert_eq!(container[probe]["httpGet"]["port"], 9477, "{probe}");
        }
    }
    let without = object("DaemonSet", "agents: {enabled: true, surge: false}");
    assert_eq!(without["spec"]["updateStrategy"]["rollingUpdate"], json!({"maxUnavailable": "10%"}));
    let monitor =
        object("PodMonitor", "{surge: {enabled: true}, podMonitor: {enabled: true}, metrics: {port: 9000}}");
    let endpoint = &monitor["spec"]["podMetricsEndpoints"][0];
    assert_eq!(
        (&endpoint["port"], &endpoint["relabelings"][2]["replacement"]),
        (&Value::Null, &json!("${1}:9000"))
    );
}

#[test]
fn wrong_values_are_refused_by_name() {
    if !has_helm() {
        return;
    }
    for (values, name) in [
        ("kubernetesAPI: {enabled: true}", "kubernetesAPI"),
        ("agents: {enable: true}", "enable"),
        ("kubernetesApi: {port: 70000}", "kubernetesApi/port"),
        ("kubernetesApi: {caSecret: authority}", "kubernetesApi.enabled"),
        // Without quotes, this is the number 438.
        ("access: {socketMode: 0666}", "access/socketMode"),
        // YAML and --set split a rule at its commas. The first part alone would admit the caller to
        // everything.
        ("access: {rules: [gid=990,profile=no-env]}", "access/rules/1"),
        ("cpuReservation: {enabled: true}", "crashes the node's kernel"),
        ("runtime: {socket: 'unix:///run/crio/crio.sock'}", "runtime/socket"),
        ("kubelet: {rootDirectory: var/lib/kubelet}", "kubelet/rootDirectory"),
        ("seccomp: {localhostProfile: /var/lib/kubelet/seccomp/pods-api.json}", "seccomp/localhostProfile"),
        ("{podMonitor: {enabled: true}, metrics: {address: 127.0.0.1}}", "metrics.address"),
    ] {
        let error = render(VERSION, values).unwrap_err();
        assert!(error.contains(name), "{values}: {error}");
    }
    assert!(render("1.28.15", "").unwrap_err().contains(">=1.29.0"));
}

#[test]
fn values_of_each_release_still_render() {
    if !has_helm() {
        return;
    }
    let files = fs::read_dir(root().join("pods-api/tests/release"))
        .unwrap()
        .map(|it| it.unwrap().path().join("values.yaml"));
    let values: Vec<_> = files.filter_map(|file| fs::read_to_string(file).ok()).collect();
    assert!(values.len() >= 5, "{} releases", values.len());
    values.iter().for_each(|values| drop(render(VERSION, values).unwrap()));
}

#[test]
fn each_pod_has_its_own_labels_and_annotations_and_gke_gets_a_quota() {
    if !has_helm() {
        return;
    }
    let values = "{agents: {enabled: true}, podLabels: {a: all, b: all}, server: {podLabels: {a: server}},
        standby: {podLabels: {a: standby}, podAnnotations: {cluster-autoscaler.kubernetes.io/enable-ds-eviction: 'true'}}}";
    let objects = render(VERSION, values).unwrap();
    let pods = objects.iter().filter(|object| object["kind"] == "DaemonSet").map(|object| {
        let Value::Object(metadata) = &object["spec"]["template"]["metadata"] else { panic!("{object}") };
        let eviction = &metadata["annotations"]["cluster-autoscaler.kubernetes.io/enable-ds-eviction"];
        json!([metadata["labels"]["a"], metadata["labels"]["b"], eviction])
    });
    assert_eq!(pods.collect::<Value>(), json!([["server", "all", "false"], ["standby", "all", "true"]]));
    for (flags, has_quota) in [
        ("--namespace=own --kube-version=1.37.2-gke.100", true),
        ("--namespace=own --kube-version=1.37.2-gke.100 --set=priorityQuota.enabled=false", false),
        ("--namespace=kube-system --kube-version=1.37.2-gke.100", false),
        ("--namespace=own", false),
        ("--namespace=own --set=priorityQuota.enabled=true", true),
    ] {
        let text = succeed(Command::new(programs::helm()).arg("template").args(flags.split(' ')).arg(path()));
        assert_eq!(text.contains("kind: ResourceQuota"), has_quota, "{flags}");
    }
}

#[test]
fn documented_values_are_valid() {
    if !has_helm() {
        return;
    }
    let defaults: Value =
        serde_saphyr::from_str(&fs::read_to_string(path().join("values.yaml")).unwrap()).unwrap();
    let page = fs::read_to_string(root().join("docs/reference/platforms.md")).unwrap();
    let settings = page.split('`').skip(1).step_by(2).filter_map(|code| code.split_once('='));
    let settings = settings.filter(|(name, _)| name.starts_with(char::is_lowercase) && !name.contains(' '));
    let mut count = 0;
    for (name, value) in settings {
        assert!(defaults.pointer(&format!("/{}", name.replace('.', "/"))).is_some(), "no value {name}");
        let mut helm = Command::new(programs::helm());
        succeed(helm.args(["template", "--set", &format!("{name}={value}")]).arg(path()));
        count += 1;
    }
    assert!(count >= 8, "{count} values");
    render(VERSION, &code_blocks("docs/start/install.md", "## Install the chart", "yaml")[0]).unwrap();
}

#[test]
fn pod_monitors_keep_one_container_with_the_values_of_the_manual() {
    if !has_helm() {
        return;
    }
    let values = code_blocks("docs/guides/monitor.md", "## Scrape the metrics", "yaml").remove(0);
    // This value adds the standby.
    let objects = render(VERSION, &(values + "agents: {enabled: true}\n")).unwrap();
    for name in ["pods-api", "pods-api-standby"] {
        let find = |kind: &str| {
            objects.iter().find(|it| it["kind"] == kind && it["metadata"]["name"] == name).unwrap()
        };
        let container = &find("DaemonSet").pointer(CONTAINER).unwrap()["name"];
        let keep = json!({"action": "keep", "sourceLabels": ["__meta_kubernetes_pod_container_name"], "regex": container});
        assert_eq!(find("PodMonitor")["spec"]["podMetricsEndpoints"][0]["relabelings"][0], keep);
    }
}
