//! Compares templates with the output of kubectl 1.37 for the same pod
//! (`kubectl label --local -o jsonpath=...`).

use serde_json::json;

use super::*;

fn pod() -> Value {
    json!({
        "metadata": {"labels": {"app.kubernetes.io/name": "x", "tier": "web"}, "name": "web"},
        "spec": {"containers": [
            {"image": "i1", "name": "a"},
            {"image": "i2", "name": "b", "ports": [{"containerPort": 80}]},
        ]},
        "status": {
            "conditions": [{"status": "True", "type": "Ready"}, {"status": "False", "type": "Initialized"}],
            "containerStatuses": [
                {"name": "a", "ready": true, "restartCount": 3},
                {"name": "b", "ready": false, "restartCount": 0},
            ],
            "phase": "Running",
        },
    })
}

#[test]
fn templates_print_what_kubectl_prints() {
    for (template, expected) in [
        ("{.metadata.name}", "web"),
        ("{.metadata.labels}", r#"{"app.kubernetes.io/name":"x","tier":"web"}"#),
        (r"{.metadata.labels.app\.kubernetes\.io/name}", "x"),
        (r"{.metadata.labels['app\.kubernetes\.io/name']}", "x"),
        (r#"{.spec.containers[*].name}{"\n"}"#, "a b\n"),
        ("{.spec.containers[*].ports}", r#"[{"containerPort":80}]"#),
        (r#"{range .spec.containers[*]}{.name}{"\t"}{$.image}{"\n"}{end}"#, "a\ti1\nb\ti2\n"),
        ("{range .spec.containers[*]}{.name}: {@.image}, {end}!", "a: i1, b: i2, !"),
        (r#"{.status.conditions[?(@.type=="Ready")].status}"#, "True"),
        ("{.status.containerStatuses[?(@.restartCount>1)].name}", "a"),
        ("{.status.containerStatuses[?(@.ready==true)].name}", "a"),
        (r#"{.status.containerStatuses[?(@.name!="a")].name}"#, "b"),
        ("{range .spec.containers[?(@.ports)]}{.name};{end}", "b;"),
        ("{..image}", "i1 i2"),
        ("{.spec.containers[-1].name}", "b"),
        ("{.spec.containers[0:1].name}", "a"),
        ("{.nope}x", "x"),
        ("{.nope[0]}x", "x"),
        ("{.spec.containers[*].ports[0].containerPort}", "80"),
        ("{.spec.containers[*]['name','image']}", "a b i1 i2"),
        ("{['metadata.name', 'status.phase']}", "web Running"),
        (".metadata.name", ".metadata.name"),
        ("name is {.metadata.name}", "name is web"),
        ("{.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}", "3 true"),
        (r"{.metadata.name}{'\t'}{.status.phase}{'}\n'}", "web\tRunning}\n"),
        ("{range .spec.containers[*]}{.name}", "ab"),
    ] {
        assert_eq!(
            template.parse::<JsonPathTemplate>().unwrap().fill(&pod()).unwrap(),
            expected,
            "{template}"
        );
    }
}

#[test]
fn index_beyond_the_end_of_a_list_is_an_error() {
    for index in [2, -3] {
        let template: JsonPathTemplate = format!("{{.spec.containers[{index}].name}}").parse().unwrap();
        let error = template.fill(&pod()).unwrap_err().to_string();
        assert!(error.ends_with(&format!("out of bounds: index {index}, length 2")), "{error}");
    }
}

#[test]
fn ranges_can_be_nested() {
    let list = json!({"items": [pod(), pod()]});
    let template = "{range .items[*]}{.metadata.name}={range .spec.containers[*]}{.name},{end};{end}";
    assert_eq!(template.parse::<JsonPathTemplate>().unwrap().fill(&list).unwrap(), "web=a,b,;web=a,b,;");
}

#[test]
fn invalid_templates_are_rejected_with_the_reason() {
    for (template, expected) in [
        ("{.metadata.name", "a brace is not closed"),
        ("{metadata.name}", "{metadata.name} is neither a path"),
        ("{end}", "without {range}"),
        ("{.spec.containers[}", "a bracket is not closed"),
        ("{.spec.containers[x]}", "no index, slice, name or filter"),
        ("{.metadata.,name}", "a name is missing"),
        ("{.metadata.name .status.phase}", r#"" .status.phase" is not expected"#),
    ] {
        let error = template.parse::<JsonPathTemplate>().unwrap_err().to_string();
        assert!(error.contains(expected), "{template}: {error}");
    }
}

#[test]
fn columns_and_sorting_accept_paths_without_dot_and_braces() {
    for path in ["metadata.name", ".metadata.name", "{.metadata.name}", "{metadata.name}"] {
        assert_eq!(JsonPath::parse_relaxed(path).unwrap().find(&pod()), ["web"], "{path}");
    }
    assert!(JsonPath::parse_relaxed("{}").is_err());
}
