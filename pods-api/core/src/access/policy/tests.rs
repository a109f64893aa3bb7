//! Tests of the decisions, and of the advice about them.

mod table;

use pods_api_process::testing::cpu_time;

use super::*;
use crate::access::Identity;
use crate::pod::testing::{PodSketch, snapshot_of};

fn policy(rules: &[&str]) -> Policy {
    Policy::new(rules.iter().map(|rule| rule.parse().unwrap()).collect())
}

fn peer(identity: Identity) -> Peer {
    Peer { identity, ..Peer::unknown(1000, 100) }
}

fn in_pod(uid: &str) -> Peer {
    peer(Identity::Pod { uid: uid.into(), container: None })
}

fn pods() -> Snapshot {
    let agent = PodSketch::new("u-agent").namespace("monitoring").service_account("agent");
    let plain = PodSketch::new("u-plain").namespace("shop");
    snapshot_of(&[agent, plain])
}

/// The text of the rule that counts, `-` for refused, `?rule` for undecided.
fn decision(policy: &Policy, peer: &Peer) -> String {
    match policy.decide(peer, &pods()) {
        Ok(Decision { grant: Some(grant), .. }) => grant.rule.to_string(),
        Ok(_) => "-".to_owned(),
        Err(Undecided::Rule(grant)) => format!("?{}", grant.rule),
        Err(Undecided::Entries) => "?".to_owned(),
        Err(Undecided::DeniedForNow) => "- for now".to_owned(),
    }
}

#[test]
fn first_rule_about_the_caller_counts() {
    let policy = policy(&[
        "serviceaccount=monitoring/agent",
        "namespace=monitoring,methods=list",
        "pod-uid=u-plain",
        "gid=100,methods=get",
        "uid=1000",
        "unknown",
    ]);
    assert_eq!(decision(&policy, &in_pod("u-agent")), "serviceaccount=monitoring/agent");
    assert_eq!(decision(&policy, &in_pod("u-plain")), "pod-uid=u-plain");
    assert_eq!(decision(&policy, &peer(Identity::Host)), "gid=100,methods=get");
    let other = Peer { gid: 5, ..peer(Identity::Host) };
    assert_eq!(decision(&policy, &other), "uid=1000");
    let supplementary = Peer { gid: 5, groups: [7, 100].into_iter().collect(), ..peer(Identity::Host) };
    assert_eq!(decision(&policy, &supplementary), "gid=100,methods=get");
    assert_eq!(decision(&policy, &Peer::unknown(2, 2)), "?serviceaccount=monitoring/agent");
    assert_eq!(decision(&policy, &Peer { uid: 2, gid: 2, ..peer(Identity::Host) }), "-");
}

// A pod can connect again and again, and other callers wait meanwhile.
#[test]
fn pod_is_read_once_for_all_rules() {
    let labels = (1_000..2_000).map(|number| format!("label-{number}"));
    let pod = labels.fold(PodSketch::new("u-1"), |pod, label| pod.label(&label, ""));
    let pods = snapshot_of(&[pod]);
    let [one, many] = [1, 100].map(|rules| {
        let policy = policy(&vec!["serviceaccount=shop/other"; rules]);
        cpu_time(|| assert!(policy.decide(&in_pod("u-1"), &pods).unwrap().grant.is_none()))
    });
    assert!(many < 10 * one, "{one:?} for one rule, {many:?} for 100");
}

#[test]
fn unknown_caller_is_rejected_by_a_rule_about_pods() {
    let unknown = peer(Identity::Unknown);
    for rule in ["namespace=shop,fields=metadata.name", "pod-uid=u-plain", "serviceaccount=shop/x"] {
        // Rules about users come first.
        for (rules, expected) in [
            (vec![rule, "uid=1000", "unknown"], format!("?{rule}")),
            (vec!["uid=2", rule], format!("?{rule}")),
            (vec!["uid=1000", rule], "uid=1000".into()),
            (vec!["unknown,methods=get", rule], "unknown,methods=get".into()),
        ] {
            assert_eq!(decision(&policy(&rules), &unknown), expected, "{rules:?}");
        }
        // A process of the host certainly runs in no pod.
        assert_eq!(decision(&policy(&[rule, "uid=1000"]), &peer(Identity::Host)), "uid=1000");
        assert_eq!(decision(&policy(&[rule]), &peer(Identity::Host)), "-");
    }
    assert_eq!(decision(&policy(&["unknown"]), &peer(Identity::Host)), "-");
    assert_eq!(decision(&policy(&["unknown"]), &in_pod("u-agent")), "-");
}

#[test]
fn undecided_rule_is_not_skipped() {
    let strict_first = policy(&["namespace=untrusted,fields=metadata.name", "uid=1000"]);
    assert_eq!(decision(&strict_first, &in_pod("u-new")), "?namespace=untrusted,fields=metadata.name");
    assert_eq!(decision(&policy(&["uid=1000", "namespace=shop"]), &in_pod("u-new")), "uid=1000");
    assert_eq!(decision(&policy(&["pod-uid=u-new", "namespace=shop"]), &in_pod("u-new")), "pod-uid=u-new");
    assert_eq!(decision(&policy(&["uid=1"]), &in_pod("u-new")), "-");
}

#[test]
fn only_rules_about_pods_admit_a_pod_that_is_known_by_its_token() {
    let peer = Peer::of_pod("u-agent".into());
    assert_eq!(decision(&policy(&["uid=0", "gid=0", "uid=65534", "unknown"]), &peer), "-");
    assert_eq!(decision(&policy(&["uid=0", "namespace=monitoring"]), &peer), "namespace=monitoring");
    assert_eq!(decision(&policy(&["uid=0", "gid=0", "uid=65534"]), &Peer::anonymous()), "-");
    assert_eq!(decision(&policy(&["uid=0", "unknown"]), &Peer::anonymous()), "unknown");
    assert_eq!(decision(&policy(&["namespace=shop", "uid=0"]), &Peer::on_host(0, 0)), "uid=0");
}

const AGENT: &str = "{serviceAccount: monitoring/agent, methods: [get], profile: ''}";
const AGENT_RULE: &str = "serviceaccount=monitoring/agent,methods=get";

fn with_entry(rules: &[&str], entry: &str) -> Policy {
    let policy = policy(rules).with_entry_directory(Some("/accounts".into()));
    policy.entries.replace_by_texts(&[("agent", entry)]);
    policy
}

fn root(peer: Peer) -> Peer {
    Peer { uid: 0, ..peer }
}

#[test]
fn entry_applies_without_a_rule_and_in_place_of_each_rule_for_uid_0() {
    let agent = in_pod("u-agent");
    for (rule, of_user, of_root) in [
        ("uid=0", AGENT_RULE, AGENT_RULE),
        ("uid=7", AGENT_RULE, AGENT_RULE),
        ("uid=0,methods=list", AGENT_RULE, AGENT_RULE),
        ("node-root,methods=list", AGENT_RULE, AGENT_RULE),
        ("gid=100", "gid=100", "gid=100"),
        ("namespace=monitoring", "namespace=monitoring", "namespace=monitoring"),
    ] {
        let policy = with_entry(&[rule], AGENT);
        assert_eq!(decision(&policy, &agent), of_user, "{rule}");
        assert_eq!(decision(&policy, &root(agent.clone())), of_root, "{rule}");
    }
    assert_eq!(decision(&with_entry(&["uid=0"], AGENT), &Peer::of_pod("u-agent".into())), AGENT_RULE);
}

#[test]
fn rules_that_replace_an_entry_are_named() {
    let account = AccountName::of(pods().get("u-agent").unwrap());
    for (rules, expected) in [
        (["uid=0", "namespace=shop"], ""),
        (["namespace=monitoring", "uid=0"], "the rule for namespace=monitoring applies instead"),
        (
            ["uid=0", "namespace=monitoring"],
            "the rule for namespace=monitoring applies instead, except for root",
        ),
        (["uid=7", "uid=0"], "the rule for uid=7 applies instead to processes with that ID"),
    ] {
        assert_eq!(policy(&rules).rules_before(&account).concat(), expected, "{rules:?}");
    }
}

#[test]
fn entry_that_denies_its_account_denies_root_there_and_nowhere_else() {
    for rest in ["enabled: false", "methods: [put]"] {
        let policy = with_entry(&["uid=0"], &format!("{{serviceAccount: monitoring/agent, {rest}}}"));
        assert_eq!(decision(&policy, &in_pod("u-agent")), "-");
        assert_eq!(decision(&policy, &root(in_pod("u-agent"))), "-");
        for other in [in_pod("u-plain"), peer(Identity::Host), peer(Identity::Unknown)] {
            assert_eq!(decision(&policy, &root(other)), "uid=0");
        }
    }
}

const STATIC_UID: &str = "0123456789abcdef0123456789abcdef";

/// Gives a policy the pod `u-own`, and the accounts of the chart.
fn of_chart(policy: Policy) -> Policy {
    let accounts = ["kube-system/pods-api", "kube-system/pods-api-narrow"].map(|name| name.parse().unwrap());
    let policy = policy.with_own_accounts(accounts.into());
    policy.set_own_pod("u-own".into());
    policy
}

#[test]
fn root_of_the_node_never_waits_for_its_pod() {
    for (rules, of_static, of_own) in [
        (&["node-root"][..], "node-root", "node-root"),
        (&["uid=0"], "uid=0", "uid=0"),
        (&["namespace=shop", "serviceaccount=shop/web", "node-root"], "node-root", "node-root"),
        (&["serviceaccount=kube-system/pods-api"], "- for now", "serviceaccount=kube-system/pods-api"),
        (&["gid=7"], "- for now", "-"),
    ] {
        let policy = of_chart(with_entry(rules, AGENT));
        for (uid, expected) in [(STATIC_UID, of_static), ("u-own", of_own)] {
            assert_eq!(decision(&policy, &root(in_pod(uid))), expected, "{rules:?}");
            assert!(decision(&policy, &in_pod(uid)).starts_with('?'), "another user waits under {rules:?}");
        }
        assert!(decision(&policy, &root(in_pod("u-new"))).starts_with('?'), "{rules:?}");
    }
}

#[test]
fn pod_of_another_server_and_static_pod_with_its_own_uid_have_root_of_the_node() {
    let next = PodSketch::new("u-next").namespace("kube-system").service_account("pods-api-narrow");
    let namesake = PodSketch::new("u-namesake").namespace("shop").service_account("pods-api");
    let of_file = PodSketch::new("u-file").of_file();
    let pods = snapshot_of(&[next, namesake, of_file]);
    let policy = of_chart(policy(&["node-root"]));
    let is_admitted = |peer: Peer| policy.decide(&peer, &pods).unwrap().grant.is_some();
    for (uid, expected) in [("u-next", true), ("u-file", true), ("u-namesake", false)] {
        assert_eq!(is_admitted(root(in_pod(uid))), expected, "{uid}");
        assert!(!is_admitted(in_pod(uid)) && !is_admitted(Peer::of_pod(uid.into())), "{uid}");
    }
}

#[test]
fn rule_for_unknown_callers_also_matches_root_without_a_proof() {
    let unproven = Peer { lacks_proof: true, ..root(in_pod("u-plain")) };
    assert_eq!(decision(&policy(&["unknown,methods=get", "uid=0"]), &unproven), "unknown,methods=get");
    assert_eq!(decision(&policy(&["namespace=shop", "unknown"]), &unproven), "namespace=shop");
}

#[test]
fn decision_is_outdated_only_if_the_entry_of_its_account_has_changed() {
    let other = ("other", "serviceAccount: shop/other");
    let commented = format!("{AGENT} # comment");
    for (files, expected) in [
        (vec![("agent", AGENT), other], false),
        (vec![("renamed", &*commented)], false),
        (vec![("agent", "serviceAccount: monitoring/agent")], true),
        (vec![("agent", "{")], true),
        (vec![other], true),
    ] {
        let policy = with_entry(&["gid=7", "uid=0"], AGENT);
        let by_rule = Peer { gid: 7, ..in_pod("u-agent") };
        let peers = [root(in_pod("u-agent")), root(in_pod("u-plain")), by_rule];
        let decisions = peers.each_ref().map(|peer| (peer, policy.decide(peer, &pods()).unwrap()));
        policy.entries.replace_by_texts(&files);
        // The pods are gone.
        let outdated = decisions.map(|(peer, then)| policy.is_outdated(&then, peer, &Snapshot::default()));
        assert_eq!(outdated, [expected, false, false], "{files:?}");
    }
}

#[test]
fn first_entry_outdates_root_that_has_connected_before_its_pod_arrived() {
    let policy = policy(&["uid=0"]).with_entry_directory(Some("/accounts".into()));
    let peers = ["u-agent", "u-new", "u-plain"].map(|uid| root(in_pod(uid)));
    let decisions = peers.each_ref().map(|peer| (peer, policy.decide(peer, &Snapshot::default()).unwrap()));
    policy.entries.replace_by_texts(&[("agent", AGENT)]);
    assert_eq!(decisions.map(|(peer, then)| policy.is_outdated(&then, peer, &pods())), [true, true, false]);
}

#[test]
fn documented_example_matches_each_caller() {
    let page = include_str!("../../../../../docs/reference/access.md");
    let (_, after) = page.split_once("pods-api serve").unwrap();
    let (example, _) = after.split_once("```").unwrap();
    let rules: Vec<_> = example
        .split("--allow")
        .skip(1)
        .map(|rule| rule.trim_matches(|letter: char| letter.is_whitespace() || "'\\".contains(letter)))
        .collect();
    let [account, group, root] = rules[..] else { panic!("{rules:?}") };
    let policy = policy(&rules);
    assert_eq!(decision(&policy, &in_pod("u-agent")), account);
    assert_eq!(decision(&policy, &in_pod("u-plain")), "-");
    let root_of_agent = Peer { uid: 0, ..in_pod("u-agent") };
    assert_eq!(decision(&policy, &root_of_agent), account, "the rule also restricts root");
    for (place, of_root) in [(Identity::Host, root), (in_pod("u-plain").identity, "-")] {
        assert_eq!(decision(&policy, &Peer { gid: 990, ..peer(place.clone()) }), group);
        assert_eq!(decision(&policy, &Peer { uid: 0, ..peer(place) }), of_root);
    }
    assert_eq!(policy.remarks(), [""; 0]);
}

#[test]
fn only_the_chart_has_a_value_for_a_service_account() {
    let account = "shop/web.v2".parse().unwrap();
    assert_eq!(policy(&["uid=0"]).chart_value_for(&account), None);

    let of_chart = policy(&["uid=0"]).set_by_chart(Some("parent.access.accounts".to_owned()));
    let value = of_chart.chart_value_for(&account).unwrap();
    assert_eq!(value, "parent.access.accounts.shop_web_v2.serviceAccount=shop/web.v2");
}

#[test]
fn rule_after_a_wider_one_gets_a_remark() {
    let (wide, narrow) = ("namespace=shop", "serviceaccount=shop/web,profile=no-env");
    for rules in [[wide, narrow], ["uid=0", "node-root"], ["gid=7,methods=get", "gid=7,methods=list"]] {
        assert!(policy(&rules).remarks().concat().contains("has no effect"), "{rules:?}");
    }
    let defaults = Policy::with_default_rules(Some(Subject::RootAtKubeletPath), 1000);
    for policy in [policy(&[narrow, wide]), policy(&["namespace=other", narrow]), defaults] {
        assert_eq!(policy.remarks(), [""; 0]);
    }
}

#[test]
fn restriction_of_pods_after_root_gets_a_remark() {
    for (rule, remarks) in
        [("namespace=shop,methods=get", 1), ("namespace=shop", 0), ("gid=7,methods=get", 0)]
    {
        let policy = policy(&["uid=0", rule]);
        assert_eq!(policy.remarks().len(), remarks, "{rule}");
        assert_eq!(policy.is_about_pods(), rule.starts_with("namespace"), "{rule}");
    }
}

#[test]
fn rule_about_one_pod_admits_no_other() {
    assert_eq!(decision(&policy(&["pod-uid=u-plain"]), &in_pod("u-agent")), "-");
}

#[test]
fn default_rules_are_about_root_of_the_node_and_the_user_of_the_server() {
    let subjects = |kubelet_rule, user| -> Vec<_> {
        Policy::with_default_rules(kubelet_rule, user).rules.into_iter().map(|rule| rule.subject).collect()
    };
    assert_eq!(subjects(None, 0), [Subject::NodeRoot]);
    assert_eq!(subjects(None, 1000), [Subject::NodeRoot, Subject::Uid(1000)]);
    assert_eq!(subjects(Some(Subject::Uid(0)), 0), [Subject::Uid(0)]);
}

#[test]
fn suggested_rule_is_the_narrowest() {
    for (peer, expected) in [
        (in_pod("u-agent"), "serviceaccount=monitoring/agent"),
        (in_pod("u-plain"), "namespace=shop"),
        (in_pod("u-new"), "pod-uid=u-new"),
        (peer(Identity::Host), "uid=1000"),
        (root(peer(Identity::Host)), "node-root"),
        (root(in_pod("u-agent")), "serviceaccount=monitoring/agent"),
        (peer(Identity::Unknown), "uid=1000"),
        (Peer::of_pod("u-agent".into()), "serviceaccount=monitoring/agent"),
        (Peer::anonymous(), "unknown"),
    ] {
        let subject = policy(&[]).narrowest_subject(&peer, &pods());
        assert_eq!(subject.to_string(), expected);
        let rule = expected.parse().unwrap();
        assert!(Policy::new(vec![rule]).decide(&peer, &pods()).unwrap().grant.is_some());
    }
}
