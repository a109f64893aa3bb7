//! Which service accounts the chart creates, and which of them its pods use.

use super::*;

const WIDE: [&str; 2] = ["pods-api", "pods-api-standby"];
const NARROW: [&str; 2] = ["pods-api-narrow", "pods-api-standby-narrow"];

fn of_kind<'a>(objects: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    objects.iter().filter(move |object| object["kind"] == kind)
}

/// Renders the chart with both DaemonSets, and with more values.
fn with_standby(kubernetes: &str, values: &str) -> Vec<Value> {
    render(kubernetes, &format!("{{agents: {{enabled: true}}, {values}}}")).unwrap()
}

/// The account of each DaemonSet. Checks that exactly the narrow ones have the flag.
fn used_accounts(objects: &[Value]) -> Vec<&str> {
    let account = |daemonset| {
        let account = Value::pointer(daemonset, "/spec/template/spec/serviceAccountName").unwrap();
        let account = account.as_str().unwrap();
        let arguments = daemonset.pointer(CONTAINER).unwrap()["args"].as_array().unwrap();
        assert_eq!(arguments.contains(&json!("--impersonate-node")), NARROW.contains(&account), "{account}");
        account
    };
    of_kind(objects, "DaemonSet").map(account).collect()
}

#[test]
fn pods_are_narrow_from_1_36_on_unless_a_kubeconfig_or_the_value_says_otherwise() {
    if !has_helm() {
        return;
    }
    for (kubernetes, values, used, existing) in [
        (VERSION, "", NARROW, 4),
        (VERSION, "impersonateNode: null", NARROW, 4),
        (VERSION, "impersonateNode: false", WIDE, 4),
        (VERSION, "extraArgs: [--kubeconfig=/a]", WIDE, 4),
        (VERSION, "extraArgs: [--kubeconfig, /a]", WIDE, 4),
        (VERSION, "extraEnv: [{name: KUBECONFIG, value: /a}]", WIDE, 4),
        (VERSION, "extraEnv: [{name: PODS_API_KUBECONFIG, value: /a}]", WIDE, 4),
        (VERSION, "extraEnv: [{name: NOTE, value: --kubeconfig}]", NARROW, 4),
        (VERSION, "extraArgs: [--kubeconfig=/a], impersonateNode: true", NARROW, 4),
        (OLDEST_VERSION, "", WIDE, 2),
        ("1.35.9", "", WIDE, 2),
        ("1.36.0-eks-7f9249a", "", NARROW, 4),
        ("1.37", "", NARROW, 4),
        ("1.35.0", "impersonateNode: true", NARROW, 4),
    ] {
        let objects = with_standby(kubernetes, values);
        assert_eq!(used_accounts(&objects), used, "{kubernetes}: {values}");
        for kind in ["ServiceAccount", "ClusterRole", "ClusterRoleBinding"] {
            assert_eq!(of_kind(&objects, kind).count(), existing, "{kubernetes}: {values}: {kind}");
        }
    }
}

#[test]
fn notes_say_which_token_the_servers_have() {
    if !has_helm() {
        return;
    }
    assert!(notes("impersonateNode=true").contains("account pods-api-narrow, which reads no more pods"));
    assert!(notes("impersonateNode=false").contains("account pods-api, which reads the pods of all nodes"));
}

#[test]
fn choice_of_the_accounts_changes_no_role() {
    if !has_helm() {
        return;
    }
    let [narrow, wide] = ["", "impersonateNode: false"].map(|values| with_standby(VERSION, values));
    assert!(of_kind(&narrow, "ClusterRole").eq(of_kind(&wide, "ClusterRole")));
    let oldest = with_standby(OLDEST_VERSION, "");
    assert!(of_kind(&oldest, "ClusterRole").all(|role| narrow.contains(role)));
}

#[test]
fn subchart_is_narrow_and_only_its_wide_role_reads_workloads() {
    if !has_helm() {
        return;
    }
    let objects = render_as_subchart(&["--set=pods-api.agents.enabled=true", "--kube-version", VERSION]);

    assert_eq!(used_accounts(&objects), NARROW);
    for role in of_kind(&objects, "ClusterRole") {
        let reads_workloads = role["rules"].to_string().contains("daemonsets");
        assert_eq!(reads_workloads, role["metadata"]["name"] == "pods-api", "{role}");
    }
}

#[test]
fn rule_for_the_own_account_is_repeated_for_the_narrow_one() {
    if !has_helm() {
        return;
    }
    let own = "serviceaccount=kube-system/pods-api";
    for (rules, expected) in [
        (own.to_owned(), format!("{own};{own}-narrow")),
        (
            format!("uid=7;{own},methods=get;uid=0"),
            format!("uid=7;{own},methods=get;{own}-narrow,methods=get;uid=0"),
        ),
        (
            format!("{own}-agent;serviceaccount=shop/pods-api"),
            format!("{own}-agent;serviceaccount=shop/pods-api"),
        ),
    ] {
        let container =
            |values: Value| object("DaemonSet", &values.to_string()).pointer(CONTAINER).unwrap().clone();
        let as_value = container(json!({"access": {"rules": rules.split(';').collect::<Vec<_>>()}}));
        assert_eq!(named(&as_value["env"], "PODS_API_ALLOW")["value"], expected);
        let as_variable = container(json!({"extraEnv": [{"name": "PODS_API_ALLOW", "value": rules}]}));
        assert_eq!(named(&as_variable["env"], "PODS_API_ALLOW")["value"], expected);
        let as_flag = container(json!({"extraArgs": [format!("--allow={rules}")]}));
        assert_eq!(as_flag["args"][4], format!("--allow={expected}"));
    }
}

#[test]
fn narrow_overlay_is_the_chart_on_a_current_cluster() {
    if !has_helm() {
        return;
    }
    let Some(narrow) = overlay("narrow") else { return };
    let mut chart = render(VERSION, "").unwrap();
    let daemonset = chart.iter_mut().find(|object| object["kind"] == "DaemonSet").unwrap();
    // The manifests have the annotation alone.
    daemonset.pointer_mut(CONTAINER).unwrap()["securityContext"]
        .as_object_mut()
        .unwrap()
        .remove("appArmorProfile");
    assert_eq!(comparable(narrow), comparable(chart));
}
