//! Which files, access rules and mode of the sockets follow from the values below `access`.

use std::collections::BTreeMap;

use pods_api_core::access::Rule;

use super::*;
use crate::harness::Setup;

const ENTRY: &str = "accounts: {a: {serviceAccount: one/a}}";

/// The value of a variable of the server, or the empty text.
fn variable(objects: &[Value], name: &str) -> String {
    let server = objects.iter().find(|object| object["kind"] == "DaemonSet").unwrap();
    let variables = &server.pointer(CONTAINER).unwrap()["env"];
    named(variables, name)["value"].as_str().unwrap_or_default().to_owned()
}

/// The rules and the mode of the sockets. Checks that the server accepts the rules.
fn access(values: &str) -> [String; 2] {
    let objects = render(VERSION, &format!("{{{values}}}")).unwrap();
    let [rules, mode] = ["PODS_API_ALLOW", "PODS_API_SOCKET_MODE"].map(|name| variable(&objects, name));
    for rule in rules.split_terminator(';') {
        rule.parse::<Rule>().unwrap();
    }
    [rules, mode]
}

/// The files that the ConfigMap of the entries has with these values.
fn files(values: &str) -> BTreeMap<String, String> {
    serde_json::from_value(object("ConfigMap", values)["data"].take()).unwrap_or_default()
}

fn entries(values: &str) -> Vec<Value> {
    files(values).values().map(|text| serde_json::from_str(text).unwrap()).collect()
}

#[test]
fn each_entry_is_a_file_and_no_rule() {
    if !has_helm() {
        return;
    }
    let two = "access: {accounts: {a: {serviceAccount: one/a}, gone: null, b: {serviceAccount: two/b}}}";
    assert_eq!(access(two), ["", "0666"]);
    assert_eq!(
        entries(two),
        [json!({"name": "a", "serviceAccount": "one/a"}), json!({"name": "b", "serviceAccount": "two/b"})]
    );
    assert_eq!(
        access(&format!("access: {{{ENTRY}, rules: [gid=7], socketMode: '0660'}}")),
        ["gid=7", "0660"]
    );
    assert_eq!(
        access(&format!("access: {{{ENTRY}, rules: [node-root, 'uid=0,profile=no-env']}}")),
        ["node-root;uid=0,profile=no-env", "0666"]
    );
}

#[test]
fn only_the_first_entry_changes_the_pods() {
    if !has_helm() {
        return;
    }
    let pods = |accounts: &str| {
        let values = format!("{{agents: {{enabled: true}}, access: {{accounts: {{{accounts}}}}}}}");
        let mut objects = render(VERSION, &values).unwrap();
        objects.retain(|object| object["kind"] == "DaemonSet");
        objects
    };
    let first = pods("a: {serviceAccount: one/a}");
    for accounts in [
        "a: {serviceAccount: one/a, namespaces: [shop], profile: ''}",
        "a: {serviceAccount: one/a, enabled: false}",
        "a: {serviceAccount: one/a}, b: {serviceAccount: two/b}",
    ] {
        assert_eq!(pods(accounts), first, "{accounts}");
    }
    assert_eq!(pods("")[1], first[1], "the standby has no sockets");
    for daemonset in &first {
        assert_eq!(daemonset.pointer(CONTAINER).unwrap()["args"][1], ACCOUNTS_FLAG);
        let volume = named(&daemonset["spec"]["template"]["spec"]["volumes"], "pods-api-accounts");
        assert_eq!(
            volume["projected"]["sources"],
            json!([{"configMap": {"name": "pods-api-accounts"}}]),
            "it is not optional"
        );
    }
}

#[test]
fn server_reads_each_entry_whatever_its_name_is() {
    if !has_helm() {
        return;
    }
    let long = "x".repeat(300);
    let names = ["plain", "1e3", "on", "a/b", "a_b", "a b", ".hidden", "..data", "Error", "größe", &long];
    let options = json!({"methods": ["watch"], "namespaces": ["shop"], "profile": "", "enabled": true,
        "fields": ["metadata", "spec.nodeSelector.`a.b/c`"]});
    let mut accounts = json!({});
    for (index, name) in names.into_iter().enumerate() {
        accounts[name] = options.clone();
        accounts[name]["serviceAccount"] = format!("shop/account-{index}").into();
    }
    let files = files(&json!({"access": {"accounts": accounts}}).to_string());
    assert_eq!(files.len(), names.len());

    let directory = tempfile::tempdir().unwrap();
    for (key, text) in &files {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        assert!(key.len() <= 253 && key.chars().all(is_allowed), "{key} is no key of a ConfigMap");
        fs::write(directory.path().join(key), text).unwrap();
    }
    let server = Setup::new().argument(&format!("--accounts-dir={}", directory.path().display())).start();
    let findings = succeed(&mut server.client_command(&["doctor"]));
    for name in &names[..names.len() - 1] {
        assert!(findings.contains(name), "{name}: {findings}");
    }
}

#[test]
fn entry_for_the_own_account_is_repeated_for_the_narrow_one() {
    if !has_helm() {
        return;
    }
    let own = "own: {serviceAccount: kube-system/pods-api, enabled: false}";
    let narrow = |accounts: &str| {
        let mut entries = entries(&format!("access: {{accounts: {{{accounts}}}}}"));
        entries.retain(|entry| entry["serviceAccount"] == "kube-system/pods-api-narrow");
        entries.iter().map(|entry| json!([entry["name"], entry["enabled"]])).collect::<Value>()
    };
    assert_eq!(narrow(own), json!([["own (narrow)", false]]));
    assert_eq!(
        narrow(&format!("{own}, b: {{serviceAccount: kube-system/pods-api-narrow}}")),
        json!([["b", null]])
    );
}

#[test]
fn notes_list_the_entries() {
    if !has_helm() {
        return;
    }
    let values =
        "a.serviceAccount=one/a,b.serviceAccount=two/b,b.enabled=false,c.serviceAccount=three/c,c.profile=";
    let notes = notes(
        &values.split(',').map(|value| format!("access.accounts.{value}")).collect::<Vec<_>>().join(","),
    );
    for line in [
        "a: one/a is admitted with the profile redacted",
        "b: two/b is denied",
        "c: three/c is admitted without a profile",
    ] {
        assert!(notes.contains(line), "{line}: {notes}");
    }
    let with_rule = "access.accounts.a.serviceAccount=one/a,access.rules={uid=7},access.socketGroup=7";
    assert!(super::notes(with_rule).contains("Your access rules come first"));
}

#[test]
fn nothing_changes_without_an_entry() {
    if !has_helm() {
        return;
    }
    for accounts in ["{}", "null", "{gone: null}"] {
        assert_eq!(access(&format!("access: {{accounts: {accounts}}}")), ["", ""]);
        assert_eq!(access(&format!("access: {{accounts: {accounts}, rules: [gid=7]}}")), ["gid=7", ""]);
        assert_eq!(files(&format!("access: {{accounts: {accounts}}}")), BTreeMap::new());
    }
}

#[test]
fn entry_can_name_options() {
    if !has_helm() {
        return;
    }
    let example = code_blocks("docs/reference/access.md", "## The options of an entry", "yaml").remove(0);
    let mut expected =
        serde_saphyr::from_str::<Value>(&example).unwrap()["access"]["accounts"]["agent"].take();
    expected["name"] = "agent".into();
    assert_eq!(entries(&example), [expected]);
    for (option, value) in [
        ("profile", json!("")),
        ("profile", json!("no-env")),
        ("resources", json!(["namespaces", "nodes"])),
        ("profile", Value::Null),
        ("enabled", json!(false)),
    ] {
        let values = json!({"access": {"accounts": {"a": {"serviceAccount": "a/a", option: value}}}});
        assert_eq!(entries(&values.to_string())[0].get(option), Some(&value).filter(|it| !it.is_null()));
    }
}

#[test]
fn sockets_stay_as_the_operator_has_chosen() {
    if !has_helm() {
        return;
    }
    for choice in [
        ", socketGroup: 0}",
        "}, extraArgs: [--socket-mode=0600]",
        "}, extraEnv: [{name: PODS_API_SOCKET_GROUP, value: '7'}]",
    ] {
        for rules in ["[]", "[uid=0]"] {
            let [_, mode] = access(&format!("access: {{{ENTRY}, rules: {rules}{choice}"));
            assert_eq!(mode, "", "{choice}");
        }
    }
}

#[test]
fn entry_that_could_admit_too_much_or_nobody_is_refused() {
    if !has_helm() {
        return;
    }
    let entry = |fields: &str| format!("access: {{accounts: {{a: {{{fields}}}}}}}");
    for (values, reason) in [
        (format!("access: {{{ENTRY}, rules: [uid=1000]}}"), "access.socketMode=0666"),
        (format!("access: {{{ENTRY}, rules: [uid=0, uid=01000]}}"), "access.socketMode=0666"),
        (format!("access: {{{ENTRY}}}, extraArgs: [--allow=uid=0]"), "access.socketMode=0666"),
        (
            "access: {accounts: {a: {serviceAccount: a/b}, b: {serviceAccount: a/b, enabled: false}}}"
                .to_owned(),
            r#""a" and "b" of access.accounts both name the service account a/b"#,
        ),
        // A mistyped name must not look as if it had turned an agent off.
        (entry("enabled: false"), "serviceAccount"),
        (entry("serviceAccount: a/b, enabled: 'false'"), "enabled"),
        (entry("methods: [get]"), "serviceAccount"),
        (entry("serviceAccount: agent"), "serviceAccount"),
        (entry("serviceAccount: 'a/b;uid=7'"), "serviceAccount"),
        (entry("serviceAccount: a/b, namespaces: []"), "namespaces"),
        (entry("serviceAccount: a/b, namespace: [shop]"), "namespace"),
        (entry("serviceAccount: a/b, profile: none"), "profile"),
    ] {
        let error = render(VERSION, &format!("{{{values}}}")).unwrap_err();
        assert!(error.contains(reason), "{values}: {error}");
    }
}

#[test]
fn server_gets_the_name_of_the_value() {
    if !has_helm() {
        return;
    }
    let name = |objects: Vec<Value>| variable(&objects, "PODS_API_CHART_ACCOUNTS");
    assert_eq!(name(render(VERSION, "").unwrap()), "access.accounts");
    assert_eq!(name(render_as_subchart(&[])), "pods-api.access.accounts");
    assert_eq!(name(render(VERSION, "extraArgs: [--allow=uid=0]").unwrap()), "access.accounts");
}
