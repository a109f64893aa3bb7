use pods_api_wire::json_to_yaml;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, json};

use super::render::{Indentation, Notation};
use super::testing::{SERVICE_IP, check, objects};
use super::*;

const INJECT: Change =
    Change::Inject { view: Some(AgentView::Node), port: DEFAULT_PORT, service_ip: Some(SERVICE_IP) };

const YAML: Notation = Notation { is_json: false, newline: "\n" };

/// Manifests as people write them. `--remove` restores each of their bytes.
const RESTORED: [&str; 9] = [
    include_str!("../../../../examples/agent.yaml"),
    "kind: Pod\nspec:\n  containers:\n  - name: a # last\n  # below\n\n# end",
    "kind: Pod\nspec:\n  containers:\n  - args:\n    - |+\n      é\n\n\n  - args:\n    - |+\n\n  - command: >-\n      a\n\n   # b\n...\n",
    "kind: Pod\nspec:\n  containers:\n  -   # a - b\n      name: 'it''s' # \"\n      image: \"\\\"#\"  # '\n",
    "kind: Pod\nmetadata:\n  labels: {a: b,}  # }\nspec:\n  containers: [\n    {name: a},  # ]\n  ]\n",
    "%YAML 1.1\n--- # a\nkind:\tPod\nspec: !!map\n  on: &a [1]\n  containers: &b\n  -\n    name:\n",
    "--- {kind: Pod, spec: {containers: [{env: [{name: 'KUBERNETES_SERVICE_PORT', value: '1'}]}]}}",
    "{\n\t\"kind\": \"Pod\",\n\t\"spec\": {\n\t\t\"containers\": [{\"name\": \"\\ud83d\\ude00\"}]\n\t}\n}{\"kind\": \"A\"}",
    // Both containers change in the same way, so the alias can stay.
    "kind: Pod\nspec:\n  containers:\n  - env: &env\n    - {name: A}\n  - env: *env\n",
];

/// Manifests in which a change of one value would change another, or which need other edits first.
const REWRITTEN: [&str; 8] = [
    "kind: Pod\nspec:\n  containers:\n  - args: [\n    a,\n    ]\n    env: [\n      {name: A}\n    ]\n",
    "kind: Job\nmetadata:\n  labels: &a\n    app: a\nspec:\n  template:\n    metadata:\n      labels: *a # b\n    spec: {containers: [{}]}\n",
    "kind: Job\nspec:\n  template:\n    metadata:\n      labels: &a {app: a}\n    spec: {containers: [{}]}\n  selector: {matchLabels: *a}\n",
    "kind: Job\nspec:\n  template:\n    metadata:\n      labels: &a {app: a}\n    spec: {containers: [{}]}\n  selector:\n    matchLabels:\n      <<: *a\n",
    "kind: Pod\nspec:\n  containers:\n  - &a\n    name: a\n  - <<: *a\n    name: b\n  - <<: [*a]\n    env: [{name: B}]\n  - *a\n",
    "kind: Pod\nx: &a {env: [{name: A}]}\nspec:\n  containers:\n  - <<: *a\n",
    "kind: Pod\nmetadata:\nspec:\n  volumes: [] # none\n  containers:\n  - env: # none\n    volumeMounts: ~\n  - {env: , name: b}\n",
    "kind: Pod\nspec:\n  containers:\n  - env: [{name: A}]\n    env: [{name: B}]\n",
];

#[track_caller]
fn run(input: &str, change: Change) -> String {
    let filtered = filter(input.as_bytes(), change).unwrap_or_else(|error| panic!("{error:?} for\n{input}"));
    String::from_utf8(filtered.output).unwrap()
}

/// Generates the fields that matter for `inject`, in any order.
fn pods() -> impl Strategy<Value = Value> {
    let object = |members: Vec<(&'static str, Option<Value>)>| {
        let members: Vec<_> = members.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        Just(members).prop_shuffle().prop_map(Value::from_iter)
    };
    let list = |items: Vec<Value>| {
        let length = items.len();
        prop::option::of(prop::sample::subsequence(items, 1..=length).prop_shuffle().prop_map(Value::Array))
    };
    let names =
        ["A", "KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT", "REPLACED_KUBERNETES_SERVICE_PORT"];
    let env = list(names.map(|name| json!({"name": name, "value": "443"})).into());
    let mounts = select(&["token", "empty"][..]).prop_flat_map(move |name| {
        list(vec![
            json!({"name": "empty", "mountPath": "/data"}),
            json!({"mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "name": name}),
        ])
    });
    let container = (env, mounts, "[a-c é#:'\"\n-]{0,8}").prop_flat_map(move |(env, mounts, text)| {
        object(vec![("env", env), ("volumeMounts", mounts), ("args", Some(json!([text])))])
    });
    let containers = prop::collection::vec(container, 1..3).prop_map(Value::Array).boxed();
    let volumes = list(vec![
        json!({"name": "empty", "emptyDir": {}}),
        json!({"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}),
    ]);
    let aliases = list(vec![json!({"ip": "10.96.0.1", "hostnames": ["kubernetes.default.svc"]})]);
    let spec = (containers.clone(), prop::option::of(containers), volumes, aliases, any::<Option<bool>>())
        .prop_flat_map(move |(containers, init, volumes, aliases, automount)| {
            object(vec![
                ("containers", Some(containers)),
                ("initContainers", init),
                ("volumes", volumes),
                ("hostAliases", aliases),
                ("automountServiceAccountToken", automount.map(Value::from)),
            ])
        });
    let metadata = select(vec![None, Some(json!({"name": "a"})), Some(json!({"labels": {"app": "a"}}))]);
    (metadata, spec).prop_flat_map(move |(metadata, spec)| {
        object(vec![("kind", Some("Pod".into())), ("metadata", metadata), ("spec", Some(spec))])
    })
}

fn notations(value: &Value) -> [String; 6] {
    let block = json_to_yaml(value).unwrap();
    [
        value.to_string(),
        serde_json::to_string_pretty(value).unwrap().replace('\n', "\r\n"),
        YAML.flow((None, value), None),
        YAML.flow((None, value), Some(Indentation { entry: "", step: " " })),
        block.replace('\n', "\r\n"),
        block,
    ]
}

#[test]
fn remove_restores_every_byte() {
    for original in RESTORED {
        let injected = run(original, INJECT);
        assert!(injected.contains("status.hostIP") && check(original.as_bytes()), "{injected}");
        assert_eq!(run(&injected, Change::Remove), original);
    }
}

#[test]
fn aliases_merges_and_empty_fields_give_the_same_objects_as_json() {
    for original in REWRITTEN {
        let json = objects(original.as_bytes())[0].to_string().replace("null", "{}");
        let injected = run(original, INJECT);
        assert_eq!(objects(injected.as_bytes()), objects(run(&json, INJECT).as_bytes()), "{injected}");
        assert!(check(original.as_bytes()), "{injected}");
    }
}

#[test]
fn added_lines_can_be_removed_after_kubectl_has_sorted_them() {
    let original = "kind: Pod\nspec:\n  containers:\n  - name: a\n";
    let mut pod = objects(run(original, INJECT).as_bytes()).remove(0);
    pod.sort_all_objects();
    assert_eq!(run(&json_to_yaml(&pod).unwrap(), Change::Remove), original);
}

#[test]
fn memory_is_bounded_for_all_documents_together() {
    let document = format!("kind: List\na: &a {}\nb: [{}]\n---\n", "x".repeat(100_000), "*a,".repeat(100));
    assert!(filter(document.as_bytes(), INJECT).is_ok());
    let containers = format!("kind: Pod\nspec: {{containers: [{}]}}", "{},".repeat(40_000));
    for input in [document.repeat(30), containers] {
        let error = filter(input.as_bytes(), INJECT).unwrap_err();
        assert!(error.message.contains("more than 256 MiB"), "{error:?}");
    }
    let error = filter("- ".repeat(100_000).as_bytes(), INJECT).unwrap_err();
    assert!(error.message.contains("nest more than 128 deep"), "{error:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 200, ..ProptestConfig::default() })]
    #[test]
    fn every_notation_gives_the_same_pod_once_and_gives_it_back(pod in pods()) {
        let expected = objects(run(&pod.to_string(), INJECT).as_bytes());
        for original in notations(&pod) {
            let injected = run(&original, INJECT);
            prop_assert_eq!(&objects(injected.as_bytes()), &expected);
            prop_assert_eq!(&run(&injected, INJECT), &injected);
            prop_assert_eq!(run(&injected, Change::Remove), original);
        }
    }
}

proptest! {
    #[test]
    fn damaged_manifests_are_refused_or_keep_the_properties(
        original in select([&RESTORED[..], &REWRITTEN[..]].concat()),
        damages in prop::collection::vec((any::<Index>(), 0..3_usize, "[-:#&*!|>?,\\[\\]{}'\"a é\t\r\n]{0,2}"), 1..4),
    ) {
        let mut input = original.as_bytes().to_vec();
        for (index, length, text) in damages {
            let start = index.index(input.len());
            input.splice(start..input.len().min(start + length), text.bytes());
        }
        check(&input);
    }
}

/// The arguments of the only container after `inject`.
fn injected_arguments(arguments: &str) -> Value {
    let input = format!("kind: Pod\nspec:\n  containers:\n  - args:{arguments}");
    assert!(check(input.as_bytes()), "{input}");
    let output = filter(input.as_bytes(), INJECT).unwrap().output;
    objects(&output)[0]["spec"]["containers"][0]["args"].clone()
}

#[test]
fn last_line_is_ended_as_kubectl_does() {
    assert_eq!(injected_arguments("\n    - |\n      a"), json!(["a\n"]));
    assert_eq!(injected_arguments("\n    - |+\n      a\n   "), json!(["a\n\n"]));
    assert_eq!(injected_arguments("\n    - |+\n      a\n      "), json!(["a\n\n"]));
}

#[test]
fn notations_of_go_yaml_are_injected() {
    assert_eq!(injected_arguments(" [\n\t\"it\\'s\", -]# why\n"), json!(["it's", "-"]));
}
