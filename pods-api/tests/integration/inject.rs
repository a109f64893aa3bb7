//! `pods-api inject`. `cluster::injection` compares its pods with those of the admission policy.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{binary, root, stderr, succeed};
use crate::support::inject::{inject, run};

const SERVICE_IP: &str = "--service-ip=10.96.0.77";

const AGENT: &str = "\
# The log shipper.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  template:
    metadata:
      labels:
        app: agent # für alle
    spec:
      containers:
      - name: agent
        env:
        # Not the Service.
        - {name: KUBERNETES_SERVICE_HOST, value: api.example}

# The end.
";

const INJECTED: &str = "\
# The log shipper.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  template:
    metadata:
      labels:
        app: agent # für alle
        pods-api/view: node
    spec:
      containers:
      - name: agent
        env:
        - name: KUBERNETES_SERVICE_HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        - name: KUBERNETES_SERVICE_PORT
          value: \"10270\"
        # Not the Service.
        - {name: REPLACED_KUBERNETES_SERVICE_HOST, value: api.example}
        volumeMounts:
        - name: pods-api-serviceaccount-token
          mountPath: /var/run/secrets/pods-api
          readOnly: true
        - name: pods-api-serviceaccount
          mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          readOnly: true
      volumes:
      - name: pods-api-serviceaccount-token
        projected:
          sources:
          - serviceAccountToken:
              path: token
              expirationSeconds: 3607
          - configMap:
              name: kube-root-ca.crt
              items:
              - key: ca.crt
                path: ca.crt
          - downwardAPI:
              items:
              - path: namespace
                fieldRef:
                  fieldPath: metadata.namespace
          - configMap:
              name: openshift-service-ca.crt
              optional: true
      - name: pods-api-serviceaccount
        hostPath:
          path: /var/lib/pods-api/serviceaccount
          type: Directory
      hostAliases:
      - ip: \"10.96.0.77\"
        hostnames:
        - kubernetes.default.svc.cluster.local
        - kubernetes.default.svc
        - kubernetes.default
        - kubernetes
        - pods-api.invalid

# The end.
";

/// Objects without a pod for `inject`, in notations that a formatter would change.
const OTHERS: &str = "\
--- # first
kind:   Secret
data: {key: !!binary aGk=}
stringData:
    pod: |
        ---
        kind: Pod
---
---
{\"apiVersion\": \"apps.kruise.io/v1alpha1\", \"kind\": \"DaemonSet\", \"spec\": {\"size\": 1.50}}
---
";

#[test]
fn only_the_lines_of_the_pod_change_in_each_encoding() {
    let utf16 = |text: &str| format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let encodings: [fn(&str) -> Vec<u8>; 5] = [
        |text| text.into(),
        |text| text.trim_end().into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{FEFF}{text}").into(),
        utf16,
    ];
    for (index, encode) in encodings.iter().enumerate() {
        let [original, injected] =
            [AGENT, INJECTED].map(|agent| encode(&[OTHERS, agent, OTHERS, agent].concat()));
        for (flags, input, expected) in [
            (&["--view=node", SERVICE_IP][..], &original, &injected),
            (&["--view=node"], &injected, &injected),
            (&["--remove"], &injected, &original),
            (&["--remove"], &original, &original),
        ] {
            let output = run(flags, input);
            let printed = String::from_utf8_lossy(&output.stdout);
            assert!(output.stdout == *expected, "{flags:?}, encoding {index}: {}{printed}", stderr(&output));
            assert!(output.status.success() && output.stderr.is_empty(), "{}", stderr(&output));
        }
    }
}

#[test]
fn second_run_changes_view_and_port_and_covers_new_containers() {
    assert_eq!(inject(&[], INJECTED), INJECTED);
    let cluster = INJECTED.replace("view: node", "view: cluster");
    assert_eq!(inject(&[SERVICE_IP], AGENT), cluster);
    assert_eq!(inject(&["--view=cluster", "--port=443"], INJECTED), cluster.replace("10270", "443"));

    let with_init =
        |text: &str| text.replace("    spec:\n", "    spec:\n      initContainers:\n      - name: a\n");
    assert_eq!(inject(&[], &with_init(INJECTED)), inject(&["--view=node", SERVICE_IP], &with_init(AGENT)));
}

#[test]
fn every_workload_is_changed_in_lists_and_streams_of_json() {
    let pod = json!({"spec": {"containers": [{"name": "a"}]}});
    let workload =
        |version: &str, kind: &str| json!({"apiVersion": version, "kind": kind, "spec": {"template": pod}});
    let mut objects = ["DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"]
        .map(|kind| workload("apps/v1", kind))
        .to_vec();
    objects.extend([
        workload("v1", "ReplicationController"),
        workload("batch/v1", "Job"),
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": pod}}}}),
        json!({"apiVersion": "v1", "kind": "PodTemplate", "template": pod}),
        json!({"apiVersion": "v1", "kind": "Pod", "spec": pod["spec"]}),
        json!({"apiVersion": "v1", "kind": "PodList", "items": [pod]}),
    ]);
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let stream: String = objects.iter().map(|object| format!("{object}\n")).collect();
    for input in [format!("{list:#}"), json!(objects).to_string(), stream] {
        let injected = inject(&[], &input);
        let values = serde_json::Deserializer::from_str(&injected).into_iter::<Value>();
        let values: Vec<_> = values.map(Result::unwrap).collect();
        assert_eq!(injected.matches("status.hostIP").count(), objects.len(), "{injected}");
        if input.starts_with("{\n") {
            assert_eq!(injected, format!("{:#}", values[0]), "the new lines are indented like the others");
        }
        assert_eq!(inject(&["--remove"], &injected), input);
    }
}

#[test]
fn pods_that_cannot_be_moved_stay_with_a_note() {
    let account =
        "---\nkind: ServiceAccount\nmetadata: {name: default}\nautomountServiceAccountToken: false\n";
    let automount = |value: bool| {
        AGENT.replace("    spec:\n", &format!("    spec:\n      automountServiceAccountToken: {value}\n"))
    };
    let mirror =
        "kind: Pod\nmetadata: {annotations: {kubernetes.io/config.mirror: a}}\nspec: {containers: [{}]}";
    for (input, note) in [
        (
            automount(false),
            "stdin:11: DaemonSet \"agent\": stays as it is, because no container has a service account token",
        ),
        (automount(false), "it sets automountServiceAccountToken to false"),
        (format!("{AGENT}{account}"), "its ServiceAccount sets automountServiceAccountToken to false"),
        (mirror.to_owned(), "mirror of a static pod"),
        (AGENT.replace("    spec:\n", "    spec:\n      os: {name: windows}\n"), "no server runs on Windows"),
        (AGENT.replace("apps/v1", "apps.kruise.io/v1alpha1"), "does not know this kind"),
        (AGENT.replace("DaemonSet", "Rollout"), "Rollout \"agent\": stays as it is"),
        (OTHERS.to_owned(), "no pod and no workload"),
        (String::new(), "the file is empty"),
    ] {
        let output = run(&[], &input);
        assert!(output.status.success() && stderr(&output).contains(note), "{input}: {}", stderr(&output));
        assert_eq!(output.stdout, input.as_bytes());
    }
    assert!(inject(&[], &(automount(true) + account)).contains("status.hostIP"));
}

#[test]
fn errors_name_file_and_line_and_nothing_is_printed() {
    let directory = tempfile::tempdir().unwrap();
    let with = |old: &str, new: &str| AGENT.replace(old, new);
    let container = "      - name: agent\n";
    let mount = "        volumeMounts: [{name: a, mountPath: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}]\n";
    let selector = "\nspec:\n  selector: {matchLabels: {pods-api/view: node}}\n";
    for (text, line, message) in [
        (with("    spec:", "\tspec:"), 10, "a tab in the indentation"),
        (with("kind: DaemonSet", "kind: Service: a"), 3, "mapping values are not allowed"),
        (with("kind: DaemonSet\n", ""), 2, "it has no kind"),
        (
            with("app: agent", "pods-api/view: \"no\\e[2J\""),
            9,
            "the label pods-api/view is \"no\\u{1b}[2J\"; set it",
        ),
        (
            with("- {name: KUB", "  {name: KUB"),
            15,
            "spec.containers.0.env of the pod must be a list of objects",
        ),
        (with("containers:", "container:"), 11, "DaemonSet \"agent\": the pod has no containers"),
        (with(container, &format!("{container}{mount}")), 13, "is where pods-api needs its files"),
        (with("\nspec:\n", selector), 10, "the selector would no longer match"),
    ] {
        fs::write(directory.path().join("a.yaml"), format!("{AGENT}---\n{text}")).unwrap();
        let output = binary().args(["inject", "a.yaml"]).current_dir(&directory).output().unwrap();
        let (error, place) =
            (stderr(&output), format!("error: a.yaml:{}: ", AGENT.lines().count() + 1 + line));
        assert!(
            error.starts_with(&place) && error.contains(message),
            "expected {place}{message}, got {error}"
        );
        assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{error}");
    }
    for (input, message) in
        [(&b"a: b\n\xe9"[..], "stdin:2: the byte 0xE9"), (b"{\"kind\": \"A\"}\n{\"kind\":", "stdin:2: ")]
    {
        assert!(stderr(&run(&[], input)).contains(message), "{}", stderr(&run(&[], input)));
    }
    for (file, message) in
        [("missing.yaml", "cannot read missing.yaml: No such"), ("/dev/zero", "more than 32 MiB")]
    {
        assert!(stderr(&binary().args(["inject", file]).output().unwrap()).contains(message), "{file}");
    }
    for flags in [&["--view=all"][..], &["--port=0"], &["--service-ip=None"], &["--remove", "--view=node"]] {
        assert_eq!(run(flags, AGENT).status.code(), Some(64), "{flags:?}");
    }
}

#[test]
fn pod_without_an_alias_gets_a_note_unless_it_wants_none() {
    assert!(stderr(&run(&[], AGENT)).contains("give --service-ip"));
    let choose = |choice: &str| {
        let annotations = format!("      annotations: {{pods-api/host-alias: {choice}}}\n    spec:\n");
        run(&[], INJECTED.replace("    spec:\n", &annotations))
    };
    let output = choose("'false'");
    assert!(
        output.stderr.is_empty() && !String::from_utf8_lossy(&output.stdout).contains("hostAliases"),
        "{output:?}"
    );
    assert!(stderr(&choose("false")).contains("with quotes"));
}

#[test]
fn invisible_characters_are_named() {
    let space = "a non-breaking space (U+00A0); replace it";
    for (input, cause) in [
        (format!("{AGENT}---\n{AGENT}").replace('\n', "\r"), "lines end with CR alone"),
        (format!("---\n{AGENT}").replace('\n', "\r"), "lines end with CR alone"),
        (AGENT.replace(' ', "\u{A0}"), space),
        (AGENT.replace("kind: ", "kind:\u{A0}"), space),
        (AGENT.replace("- name", "-\u{A0}name"), space),
        // These are valid YAML.
        (AGENT.replace("DaemonSet", "DaemonSet\u{A0}"), space),
        (AGENT.replace("        env", "\u{A0}       env"), "stdin:13: this line has a non-breaking space"),
        (AGENT.replace("env", "\u{200B}env"), "an invisible character (U+200B)"),
    ] {
        let output = run(&[], &input);
        assert!(!output.status.success() && stderr(&output).contains(cause), "{input:?}: {output:?}");
    }
    let in_text = |text: &str| text.replace("für alle", "für\u{A0}alle").replace("api.example", "5\u{A0}%");
    assert_eq!(inject(&["--view=node", SERVICE_IP], &in_text(AGENT)), in_text(INJECTED));
}

#[test]
fn own_daemonset_is_refused() {
    let file = root().join("deploy/kubernetes/daemonset.yaml");
    let output = binary().arg("inject").arg(&file).output().unwrap();
    assert!(!output.status.success() && stderr(&output).contains("this is pods-api itself"), "{output:?}");
    assert_eq!(succeed(binary().args(["inject", "--remove"]).arg(&file)), fs::read_to_string(&file).unwrap());
}
