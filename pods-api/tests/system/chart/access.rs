//! Which access rules and which mode of the sockets follow from `access.accounts`.

use pods_api::access::Rule;

use super::*;

const DEFAULTS: &str = "methods=list+get+watch+lookup+metadata,profile=no-env";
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

#[test]
fn entries_come_after_root_or_after_the_rules() {
    if !has_helm() {
        return;
    }
    let two = "access: {accounts: {a: {serviceAccount: one/a}, gone: null, b: {serviceAccount: two/b}}}";
    let rules = format!("uid=0;serviceaccount=one/a,{DEFAULTS};serviceaccount=two/b,{DEFAULTS}");
    assert_eq!(access(two), [&rules, "0666"]);

    let with_rules = format!("access: {{{ENTRY}, rules: [gid=7], socketMode: '0660'}}");
    assert_eq!(access(&with_rules), [&format!("gid=7;serviceaccount=one/a,{DEFAULTS}"), "0660"]);
}

#[test]
fn nothing_changes_without_an_entry() {
    if !has_helm() {
        return;
    }
    for accounts in ["{}", "null", "{gone: null}"] {
        assert_eq!(access(&format!("access: {{accounts: {accounts}}}")), ["", ""]);
        assert_eq!(access(&format!("access: {{accounts: {accounts}, rules: [gid=7]}}")), ["gid=7", ""]);
    }
}

#[test]
fn entry_can_name_options() {
    if !has_helm() {
        return;
    }
    let example = code_blocks("docs/access.md", "### The options of an entry", "yaml").remove(0);
    assert_eq!(
        variable(&render(VERSION, &example).unwrap(), "PODS_API_ALLOW"),
        "uid=0;serviceaccount=monitoring/agent,methods=watch+metadata,namespaces=shop+web,fields=metadata+status,\
         profile=no-env"
    );
    for (profile, is_hidden) in [("''", false), ("null", true), ("no-env", true)] {
        let [rules, _] =
            access(&format!("access: {{accounts: {{a: {{serviceAccount: a/a, profile: {profile}}}}}}}"));
        assert_eq!(rules.contains("profile=no-env"), is_hidden, "{profile}");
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
        (format!("access: {{{ENTRY}}}, extraArgs: [--allow=uid=0]"), "move those to access.rules"),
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
    assert_eq!(name(render(VERSION, "extraArgs: [--allow=uid=0]").unwrap()), "");
}
