use pods_api_wire::parse_yaml;

use super::super::defaults::set_defaults;
use super::*;

/// Returns the problems of a pod with this spec, as `FIELD: REASON`.
fn problems(spec: &str) -> Vec<String> {
    let mut pod =
        parse_yaml(format!("metadata: {{name: a, namespace: b}}\nspec: {spec}").as_bytes()).unwrap();
    set_defaults(&mut pod);
    texts(&pod)
}

fn texts(pod: &TreeNode) -> Vec<String> {
    let problems = validate(pod).problems;
    problems.kept().iter().map(|problem| format!("{}: {}", problem.field, problem.reason)).collect()
}

/// Returns a spec with one container that has `fields` in addition to a name and an image.
fn with(fields: &str) -> String {
    format!("{{containers: [{{name: c, image: i, {fields}}}], volumes: [{{name: v}}]}}")
}

#[track_caller]
fn accepts(spec: &str) {
    assert_eq!(problems(spec), [""; 0], "{spec}");
}

#[track_caller]
fn rejects(spec: &str, field: &str) {
    let problems = problems(spec);
    let [problem] = &problems[..] else { panic!("{spec}: {problems:?}") };
    assert_eq!(problem.split(": ").next(), Some(field), "{spec}");
}

#[test]
fn metadata_is_checked() {
    let metadata = |text: &str| {
        texts(&parse_yaml(format!("metadata: {text}\nspec: {{containers: []}}").as_bytes()).unwrap())
            .into_iter()
            .filter(|text| text.starts_with("metadata"))
            .map(|text| text.split(": ").next().unwrap_or_default().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        metadata("{name: a.b, namespace: c, labels: {a/b: c, d: ''}, annotations: {A.b/C: any text}}"),
        [""; 0]
    );
    assert_eq!(metadata("{name: A, namespace: b.c}"), ["metadata.name", "metadata.namespace"]);
    assert_eq!(metadata("{}"), ["metadata.name", "metadata.namespace"]);
    assert_eq!(
        metadata("{name: a, namespace: b, labels: {a b: c, d: e f}}"),
        [r#"metadata.labels["a b"]"#, r#"metadata.labels["d"]"#]
    );
    assert_eq!(metadata("{name: a, namespace: b, annotations: {-a: c}}"), [r#"metadata.annotations["-a"]"#]);
    let long = "x".repeat(MAX_ANNOTATION_BYTES);
    assert_eq!(
        metadata(&format!("{{name: a, namespace: b, annotations: {{a: {long}}}}}")),
        ["metadata.annotations"]
    );
}

#[test]
fn containers_have_unique_names_and_an_image() {
    accepts(&with(""));
    rejects("{}", "spec.containers");
    rejects("{containers: [{image: i}]}", "spec.containers[0].name");
    rejects("{containers: [{name: a.b, image: i}]}", "spec.containers[0].name");
    rejects("{containers: [{name: c}]}", "spec.containers[0].image");
    rejects("{containers: [{name: c, image: ' i'}]}", "spec.containers[0].image");
    rejects("{containers: [{name: c, image: i}, {name: c, image: i}]}", "spec.containers[1].name");
    rejects(
        "{containers: [{name: c, image: i}], initContainers: [{name: c, image: i}]}",
        "spec.initContainers[0].name",
    );
    rejects(
        "{containers: [{name: c, image: i}], ephemeralContainers: [{name: e, image: i}]}",
        "spec.ephemeralContainers",
    );
    rejects(&with("imagePullPolicy: Sometimes"), "spec.containers[0].imagePullPolicy");
    rejects(&with("terminationMessagePolicy: Disk"), "spec.containers[0].terminationMessagePolicy");
}

#[test]
fn ports_are_in_range_and_unique() {
    accepts(&with(
        "ports: [{containerPort: 1, name: a-1}, {containerPort: 65535, protocol: SCTP, hostPort: 65535}]",
    ));
    accepts(&with(
        "ports: [{containerPort: 53, hostPort: 53}, {containerPort: 53, hostPort: 53, protocol: UDP}]",
    ));
    let at = "spec.containers[0].ports[0]";
    rejects(&with("ports: [{containerPort: 0}]"), &format!("{at}.containerPort"));
    rejects(&with("ports: [{name: a}]"), &format!("{at}.containerPort"));
    rejects(&with("ports: [{containerPort: 65536}]"), &format!("{at}.containerPort"));
    rejects(&with("ports: [{containerPort: 1, hostPort: -1}]"), &format!("{at}.hostPort"));
    rejects(&with("ports: [{containerPort: 1, protocol: ICMP}]"), &format!("{at}.protocol"));
    rejects(&with("ports: [{containerPort: 1, name: '80'}]"), &format!("{at}.name"));
    let at = "spec.containers[0].ports[1]";
    rejects(
        &with("ports: [{containerPort: 1, name: a}, {containerPort: 2, name: a}]"),
        &format!("{at}.name"),
    );
    rejects(
        &with("ports: [{containerPort: 1, hostPort: 9}, {containerPort: 2, hostPort: 9}]"),
        &format!("{at}.hostPort"),
    );
    rejects(
        "{hostNetwork: true, containers: [{name: c, image: i, ports: [{containerPort: 1, hostPort: 2}]}]}",
        "spec.containers[0].ports[0].hostPort",
    );
}

#[test]
fn mounts_refer_to_a_volume_of_the_pod() {
    accepts(&with("volumeMounts: [{name: v, mountPath: /a}, {name: v, mountPath: /b, subPath: x/y}]"));
    let at = "spec.containers[0].volumeMounts[0]";
    rejects(&with("volumeMounts: [{name: w, mountPath: /a}]"), &format!("{at}.name"));
    rejects(&with("volumeMounts: [{mountPath: /a}]"), &format!("{at}.name"));
    rejects(&with("volumeMounts: [{name: v}]"), &format!("{at}.mountPath"));
    rejects(&with("volumeMounts: [{name: v, mountPath: /a, subPath: a/../../b}]"), &format!("{at}.subPath"));
    rejects(
        &with("volumeMounts: [{name: v, mountPath: /a}, {name: v, mountPath: /a}]"),
        "spec.containers[0].volumeMounts[1].mountPath",
    );
}

#[test]
fn volumes_have_unique_names_and_one_source() {
    let volumes = |text: &str| format!("{{containers: [{{name: c, image: i}}], volumes: {text}}}");
    accepts(&volumes("[{name: a}, {name: b, hostPath: {path: /x..y}}]"));
    rejects(&volumes("[{emptyDir: {}}]"), "spec.volumes[0].name");
    rejects(&volumes("[{name: a}, {name: a}]"), "spec.volumes[1].name");
    rejects(&volumes("[{name: a, emptyDir: {}, hostPath: {path: /}}]"), "spec.volumes[0]");
    rejects(&volumes("[{name: a, hostPath: {}}]"), "spec.volumes[0].hostPath.path");
    rejects(&volumes("[{name: a, hostPath: {path: /a/../b}}]"), "spec.volumes[0].hostPath.path");
    rejects(&volumes("[{name: a, emptyDir: {sizeLimit: -1}}]"), "spec.volumes[0].emptyDir.sizeLimit");
}

#[test]
fn requests_are_not_negative_and_not_above_the_limit() {
    accepts(&with("resources: {limits: {cpu: 1, memory: 1Gi}, requests: {cpu: 1000m, memory: 1024Mi}}"));
    let at = "spec.containers[0].resources";
    rejects(&with("resources: {requests: {cpu: -1}}"), &format!(r#"{at}.requests["cpu"]"#));
    rejects(
        &with("resources: {limits: {cpu: 1}, requests: {cpu: 1001m}}"),
        &format!(r#"{at}.requests["cpu"]"#),
    );
    rejects(&with("resources: {requests: {a b: 1}}"), &format!(r#"{at}.requests["a b"]"#));
    rejects(&with("resources: {claims: [{name: r}]}"), &format!("{at}.claims"));
}

#[test]
fn probes_and_hooks_have_one_handler() {
    accepts(&with(
        "livenessProbe: {httpGet: {port: 80}}, readinessProbe: {tcpSocket: {port: http}, successThreshold: 3}",
    ));
    accepts(&with("startupProbe: {grpc: {port: 1}}, lifecycle: {preStop: {sleep: {seconds: 1}}}"));
    let at = "spec.containers[0].livenessProbe";
    rejects(&with("livenessProbe: {periodSeconds: 1}"), at);
    rejects(&with("livenessProbe: {exec: {command: [a]}, grpc: {port: 1}}"), at);
    rejects(&with("livenessProbe: {httpGet: {path: /}}"), &format!("{at}.httpGet.port"));
    rejects(&with("livenessProbe: {httpGet: {port: 0}}"), &format!("{at}.httpGet.port"));
    rejects(&with("livenessProbe: {httpGet: {port: '80'}}"), &format!("{at}.httpGet.port"));
    rejects(&with("livenessProbe: {httpGet: {port: 1, scheme: FTP}}"), &format!("{at}.httpGet.scheme"));
    rejects(&with("livenessProbe: {grpc: {port: 1}, periodSeconds: -1}"), &format!("{at}.periodSeconds"));
    rejects(
        &with("livenessProbe: {grpc: {port: 1}, initialDelaySeconds: -1}"),
        &format!("{at}.initialDelaySeconds"),
    );
    rejects(
        &with("livenessProbe: {grpc: {port: 1}, successThreshold: 2}"),
        &format!("{at}.successThreshold"),
    );
    rejects(&with("lifecycle: {postStart: {}}"), "spec.containers[0].lifecycle.postStart");
}

#[test]
fn init_container_has_probes_and_hooks_only_as_a_sidecar() {
    let init = |fields: &str| {
        format!("{{containers: [{{name: c, image: i}}], initContainers: [{{name: d, image: i, {fields}}}]}}")
    };
    let probe = "readinessProbe: {grpc: {port: 1}}";
    accepts(&init(&format!("restartPolicy: Always, {probe}")));
    rejects(&init(probe), "spec.initContainers[0].readinessProbe");
    rejects(&init("lifecycle: {preStop: {sleep: {seconds: 1}}}"), "spec.initContainers[0].lifecycle");
}

#[test]
fn variables_have_a_name_and_one_source() {
    accepts(&with(
        "env: [{name: A, value: ''}, {name: b.c-D, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]",
    ));
    let at = "spec.containers[0].env[0]";
    rejects(&with("env: [{value: x}]"), &format!("{at}.name"));
    rejects(&with("env: [{name: 'A=B'}]"), &format!("{at}.name"));
    rejects(&with("env: [{name: A, valueFrom: {}}]"), &format!("{at}.valueFrom"));
    rejects(
        &with("env: [{name: A, value: x, valueFrom: {fieldRef: {fieldPath: a}}}]"),
        &format!("{at}.valueFrom"),
    );
    rejects(&with("envFrom: [{prefix: A}]"), "spec.containers[0].envFrom[0]");
}

#[test]
fn other_fields_of_the_spec_are_checked() {
    let pod = |fields: &str| format!("{{containers: [{{name: c, image: i}}], {fields}}}");
    accepts(&pod("restartPolicy: OnFailure, dnsPolicy: None, hostname: h, nodeSelector: {a/b: c}"));
    for (fields, field) in [
        ("restartPolicy: Maybe", "restartPolicy"),
        ("dnsPolicy: Cluster", "dnsPolicy"),
        ("nodeSelector: {a: b c}", r#"nodeSelector["a"]"#),
        ("serviceAccountName: A", "serviceAccountName"),
        ("hostname: a.b", "hostname"),
        ("subdomain: '-'", "subdomain"),
        ("terminationGracePeriodSeconds: -1", "terminationGracePeriodSeconds"),
        ("activeDeadlineSeconds: 0", "activeDeadlineSeconds"),
        ("activeDeadlineSeconds: 2147483648", "activeDeadlineSeconds"),
    ] {
        let problems = problems(&pod(fields));
        assert!(
            problems.iter().any(|text| text.starts_with(&format!("spec.{field}: "))),
            "{fields}: {problems:?}"
        );
    }
}

#[test]
fn tolerations_are_consistent() {
    let tolerations = |text: &str| format!("{{containers: [{{name: c, image: i}}], tolerations: [{text}]}}");
    accepts(&tolerations("{operator: Exists}, {key: a/b, value: c, effect: NoSchedule}"));
    accepts(&tolerations("{key: a, operator: Exists, effect: NoExecute, tolerationSeconds: 5}"));
    let at = "spec.tolerations[0]";
    rejects(&tolerations("{operator: Equal}"), &format!("{at}.operator"));
    rejects(&tolerations("{key: a, operator: Like}"), &format!("{at}.operator"));
    rejects(&tolerations("{key: a, operator: Exists, value: b}"), &format!("{at}.value"));
    rejects(&tolerations("{key: a, effect: Never}"), &format!("{at}.effect"));
    rejects(&tolerations("{key: a, tolerationSeconds: 5}"), &format!("{at}.effect"));
    rejects(&tolerations("{key: a b}"), &format!("{at}.key"));
}
