use std::path::Path;

use pods_api_proto::k8s::io::api::core::v1::Pod;
use prost::Message as _;

use super::*;

fn decode_text(text: impl AsRef<[u8]>) -> Result<DecodedManifest, Problems> {
    let origin = Origin { node_name: &"node-1".into(), path: Path::new("/m/a.yaml") };
    decode(text.as_ref(), origin, |_| "2026-01-02T03:04:05.6Z".to_owned())
}

fn pod_of(text: impl AsRef<[u8]>) -> Pod {
    let decoded = decode_text(text).unwrap_or_else(|error| panic!("{error:?}"));
    Pod::decode(decoded.pod.pod).unwrap()
}

#[track_caller]
fn fails(text: impl AsRef<[u8]>, expected: &str) {
    match decode_text(text) {
        Ok(pod) => panic!("decoded as {}", pod.pod.name),
        Err(error) => assert_eq!(error.describe(Path::new("/a")), format!("/a:{expected}")),
    }
}

const MINIMAL: &str = "apiVersion: v1
kind: Pod
metadata:
  name: web
spec:
  containers:
  - name: c
    image: i
";

#[test]
fn manifest_becomes_a_pod_of_this_node() {
    let decoded = decode_text(MINIMAL).unwrap();
    assert_eq!(decoded.pod.name.as_str(), "web-node-1");
    assert_eq!(decoded.pod.namespace.as_str(), "default");
    assert_eq!(decoded.pod.uid.as_str().len(), 32);
    let pod = Pod::decode(decoded.pod.pod).unwrap();
    let metadata = pod.metadata.unwrap();
    assert_eq!(metadata.uid(), decoded.pod.uid.as_str());
    let annotations = metadata.annotations;
    assert_eq!(annotations["kubernetes.io/config.hash"], decoded.pod.uid.as_str());
    assert_eq!(annotations["kubernetes.io/config.source"], "file");
    assert_eq!(annotations["kubernetes.io/config.seen"], "2026-01-02T03:04:05.6Z");
    assert_eq!(pod.spec.unwrap().node_name(), "node-1");
    assert_eq!(pod.status.unwrap().phase(), "Pending");
    assert!(metadata.owner_references.is_empty());
    assert_eq!(metadata.resource_version, None);
}

#[test]
fn text_that_begins_with_a_brace_is_json() {
    // Single quotes are valid in YAML, but not in JSON.
    let json = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#;
    assert_eq!(decode_text(format!("\n\t {json}\n")).unwrap().pod.name.as_str(), "a-node-1");
    let error = format!("{:?}", decode_text(json.replace('"', "'")).unwrap_err());
    assert!(error.contains("begin YAML with a line ---"), "{error}");
    assert!(decode_text(format!("---\n{}", json.replace('"', "'"))).is_ok());
    // After a byte order mark or a comment it is YAML, which allows both.
    assert!(decode_text(format!("\u{feff}{}", json.replace('"', "'"))).is_ok());
    assert!(decode_text(format!("# comment\n{json}")).is_ok());
    assert!(decode_text(format!("{json} x")).is_err());
}

#[test]
fn only_the_first_document_is_decoded() {
    let other = MINIMAL.replace("web", "other");
    let text = format!("# first\n---\n{MINIMAL}---\n{other}---\nnot: [closed\n");
    assert_eq!(decode_text(text).unwrap().pod.name.as_str(), "web-node-1");
    fails(format!("---\n---\n{MINIMAL}"), "1: column 4: the first document is empty");
    fails("", "1: the file is empty");
}

#[test]
fn lines_before_the_first_separator_are_no_document() {
    for head in ["# comment", "\u{feff}# comment", "%YAML 1.1"] {
        let text = format!("{head}\n---\n{MINIMAL}");
        assert_eq!(second_document(text.as_bytes()), None, "{head:?}");
        assert!(second_document(format!("{text}---\n{MINIMAL}").as_bytes()).is_some(), "{head:?}");
    }
}

#[test]
fn non_breaking_space_is_named() {
    for (plain, line) in [("apiVersion: ", 1), ("  name", 4), ("image: ", 8)] {
        let error = decode_text(MINIMAL.replace(plain, &plain.replace(' ', "\u{A0}")))
            .unwrap_err()
            .describe(Path::new("/a"));
        assert!(error.contains(&format!("/a:{line}: this line has a non-breaking space")), "{error}");
    }
}

#[test]
fn only_a_v1_pod_is_accepted() {
    fails("kind: Pod\n", "1: apiVersion: is required and must be v1");
    fails("apiVersion: v1\n", "1: kind: is required and must be Pod");
    fails("apiVersion: v2\nkind: Pod\n", "1: apiVersion: must be the string v1");
    for kind in ["List", "PodList", "Deployment", "pod"] {
        fails(
            format!("apiVersion: v1\nkind: {kind}\nitems: []\n"),
            "2: kind: must be Pod; create other objects, such as a Deployment, in the API server",
        );
    }
    fails("apiVersion: 1\nkind: Pod\n", "1: apiVersion: must be the string v1");
    fails("[]", "1: the manifest is not an object");
    fails("just text", "1: the manifest is not an object");
}

#[test]
fn unknown_fields_are_ignored_and_names_are_case_sensitive() {
    let pod = pod_of(
        MINIMAL.replace("spec:", "other: 1\nMetadata: {name: x}\nspec:\n  Hostname: h\n  new: {a: [1]}"),
    );
    assert_eq!(pod.metadata.unwrap().name(), "web-node-1");
    assert_eq!(pod.spec.unwrap().hostname(), "");
    // The last of several equal keys counts.
    assert_eq!(
        pod_of(MINIMAL.replace("name: web", "name: x\n  name: web")).metadata.unwrap().name(),
        "web-node-1"
    );
    fails(MINIMAL.replace("metadata", "Metadata"), "1: metadata.name: is required");
}

#[test]
fn name_is_required() {
    fails(MINIMAL.replace("name: web", "generateName: web-"), "4: metadata.name: is required");
    fails(MINIMAL.replace("name: web", "name: ''"), "4: metadata.name: is required");
}

#[test]
fn pod_without_a_spec_is_rejected() {
    let error = decode_text("apiVersion: v1\nkind: Pod\nmetadata: {name: a}\n").unwrap_err();
    assert_eq!(error.kept()[0].field, "spec.containers");
}

#[test]
fn misspelled_field_is_reported_with_the_missing_one() {
    let error =
        decode_text("apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec:\n  containerz: []\n").unwrap_err();
    let fields: Vec<_> = error.kept().iter().map(|problem| &*problem.field).collect();
    assert_eq!(fields, ["spec.containers", "spec.containerz"]);
}

#[test]
fn value_of_the_wrong_type_is_reported_with_its_line() {
    // YAML reads these as numbers and as a boolean, but a label must be a string.
    let labelled =
        |value: &str| MINIMAL.replace("name: web", &format!("name: web\n  labels:\n    version: {value}"));
    for value in ["5", "yes", "1.5"] {
        let error = decode_text(labelled(value)).unwrap_err();
        let [problem] = error.kept() else { panic!("{error:?}") };
        assert_eq!(problem.line, 6);
        assert!(problem.field.contains("metadata.labels") && problem.field.contains("version"), "{error:?}");
        assert!(
            error.describe(Path::new("/m/a.yaml")).starts_with("/m/a.yaml:6: metadata.labels"),
            "{error:?}"
        );
    }
    let error =
        decode_text(MINIMAL.replace("image: i", "image: i\n    ports: [{containerPort: '80'}]")).unwrap_err();
    assert_eq!(
        (error.kept()[0].line, &*error.kept()[0].field),
        (9, "spec.containers[0].ports[0].containerPort")
    );
}

#[test]
fn messages_contain_no_values() {
    // Users who can read the log or /readyz?verbose are not always allowed to read the manifests.
    let at = |field: &str, value: &str| {
        MINIMAL.replace("    image: i\n", &format!("    image: i\n    {field}: {value}\n"))
    };
    let manifests = [
        MINIMAL.replace("apiVersion: v1", "apiVersion: s3cret"),
        MINIMAL.replace("kind: Pod", "kind: s3cret"),
        MINIMAL.replace("name: web", "name: S3CRET"),
        MINIMAL.replace("name: web", "name: web\n  labels: {a: s3cret s3cret}"),
        MINIMAL.replace("image: i", "image: ' s3cret'"),
        MINIMAL.replace("spec:", "spec:\n  restartPolicy: s3cret"),
        MINIMAL.replace("spec:", "spec:\n  volumes: [{name: v, hostPath: {path: /s3cret/..}}]"),
        MINIMAL.replace("spec:", "spec:\n  volumes: [{name: v, emptyDir: {sizeLimit: s3cret}}]"),
        MINIMAL.replace("spec:", "spec:\n  volumes: [{name: s3cret}, {name: s3cret}]"),
        at("env", "[{name: A, value: 8675309}]"),
        at("env", "[{name: A, value: yes}]"),
        at("env", "[{name: A, value: !!int s3cret}]"),
        at("env", "[{name: A, value: !!float .inf}]"),
        at("env", "[{name: 's3cret=', value: a}]"),
        at("ports", "[{containerPort: 8675309}]"),
        at("ports", "[{containerPort: s3cret}]"),
        at("ports", "[{containerPort: 1, hostPort: 77}, {containerPort: 2, hostPort: 77}]"),
        at("volumeMounts", "[{name: s3cret, mountPath: /a}]"),
        at("resources", "{limits: {cpu: -8675309}}"),
        at("resources", "{limits: {cpu: s3cret}}"),
        at("resources", "{limits: {cpu: 1}, requests: {cpu: 8675309}}"),
    ];
    for text in manifests {
        let message = decode_text(&text).expect_err(&text).describe(Path::new("/m/a.yaml"));
        for value in ["8675309", "s3cret", "S3CRET", "77", "yes", ".inf"] {
            assert!(!message.contains(value), "{message}");
        }
    }
}

#[test]
fn uid_depends_on_the_pod_and_not_on_the_text() {
    let uid = |text: &str| decode_text(text).unwrap().pod.uid;
    let base = uid(MINIMAL);
    assert_eq!(base, uid(&format!("# a comment\n{MINIMAL}")));
    assert_eq!(base, uid(&MINIMAL.replace("image: i", "image: \"i\"\n    imagePullPolicy: Always")));
    // Any change to the pod, even to a label, gives it a new UID.
    assert_ne!(base, uid(&MINIMAL.replace("name: web", "name: web\n  labels: {a: b}")));
    // A UID in the manifest stays, so the change is an update of the same pod.
    let own = MINIMAL.replace("name: web", "name: web\n  uid: 0a1b");
    assert_eq!(uid(&own).as_str(), "0a1b");
    assert_eq!(uid(&own), uid(&own.replace("image: i", "image: j")));
}

#[test]
fn uid_differs_between_nodes() {
    let on = |node: &str| {
        let origin = Origin { node_name: &node.into(), path: Path::new("/m/a.yaml") };
        decode(MINIMAL.as_bytes(), origin, |_| String::new()).unwrap().pod
    };
    assert_ne!(on("n1").uid, on("n2").uid);
    assert_eq!(on("n1").uid, on("n1").uid);
}

#[test]
fn references_to_api_objects_are_accepted_with_a_notice() {
    let text = MINIMAL
        .replace("spec:", "spec:\n  serviceAccountName: sa\n  volumes: [{name: v, secret: {secretName: s}}]");
    let fields: Vec<_> = decode_text(text).unwrap().notices.into_iter().map(|notice| notice.field).collect();
    assert_eq!(fields, ["spec.serviceAccountName", "spec.volumes[0].secret"]);
    let claims = MINIMAL.replace("spec:", "spec:\n  resourceClaims: [{name: r}]");
    fails(claims, "6: spec.resourceClaims: a static pod cannot use resource claims");
    let bundle = "spec:\n  volumes: [{name: v, projected: {sources: [{clusterTrustBundle: {path: p}}]}}]";
    fails(
        MINIMAL.replace("spec:", bundle),
        "6: spec.volumes[0].projected.sources[0].clusterTrustBundle: a static pod cannot use cluster trust bundles",
    );
}

#[test]
fn later_documents_are_ignored_with_a_notice() {
    let lines = |text: String| -> Vec<_> {
        decode_text(text).unwrap().notices.into_iter().map(|notice| notice.line).collect()
    };
    let begin = u32::try_from(MINIMAL.lines().count()).unwrap() + 1;
    assert_eq!(lines(format!("{MINIMAL}---\nkind: Pod\n")), [begin]);
    assert!(lines(format!("# A comment\n---\n{MINIMAL}---\n# another\n")).is_empty());
}

#[test]
fn all_problems_are_reported_in_the_order_of_the_file() {
    let text = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: Web\nspec:\n  containers:\n  - name: c_1\n  restartPolicy: Sometimes\n";
    let error = decode_text(text).unwrap_err();
    let message = error.describe(Path::new("/m/a.yaml"));
    let positions: Vec<_> =
        message.split("; ").map(|part| part.split(": ").take(2).collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(
        positions,
        [
            "/m/a.yaml:4 metadata.name",
            "/m/a.yaml:7 spec.containers[0].name",
            "/m/a.yaml:7 spec.containers[0].image",
            "/m/a.yaml:8 spec.restartPolicy"
        ]
    );
}

#[test]
fn length_of_the_name_includes_the_suffix() {
    // At most 253 characters, with "-node-1".
    let named = |length: usize| MINIMAL.replace("name: web", &format!("name: {}", "a".repeat(length)));
    assert!(decode_text(named(246)).is_ok());
    assert!(decode_text(named(247)).is_err());
}

#[test]
fn examples_are_valid_manifests() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/manifests");
    let mut names = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let origin = Origin { node_name: &"cp-1".into(), path: &path };
        let decoded = decode(&std::fs::read(&path).unwrap(), origin, |_| String::new())
            .unwrap_or_else(|error| panic!("{}", error.describe(&path)));
        assert_eq!(decoded.notices, []);
        names.push(decoded.pod.name.to_string());
    }
    names.sort_unstable();
    assert_eq!(
        names,
        [
            "etcd-cp-1",
            "kube-apiserver-cp-1",
            "kube-controller-manager-cp-1",
            "kube-scheduler-cp-1",
            "node-check-cp-1",
            "web-cp-1"
        ]
    );
}

#[test]
fn wrong_value_is_named_where_it_stands_and_not_where_a_default_copies_it() {
    for (container, field) in [
        (r#"ports: [{containerPort: "8080"}]"#, "ports[0].containerPort"),
        ("resources: {requests: {}, limits: {cpu: much}}", "resources.limits"),
    ] {
        let text = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: a}}\n\
             spec: {{hostNetwork: true, containers: [{{name: a, image: a, {container}}}]}}"
        );
        let problems = decode_text(text).unwrap_err().describe(Path::new("/a"));
        assert!(problems.contains(field), "{problems}");
    }
}
