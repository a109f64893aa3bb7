//! Decides what a caller may do. The first rule about the caller counts. No I/O.
//!
//! For a rule about pods, the server must know whether the caller runs in a pod, and a caller can prevent
//! that. For a rule about namespaces or service accounts, it must also have received that pod. If it does not
//! know enough, it refuses the call, and decides again for the next one. It does not try later rules, because
//! one of them could grant more.

use std::cell::OnceCell;
use std::sync::Arc;

use super::grant::Grant;
use super::identity::Identity;
use super::peer::Peer;
use super::rule::{Rule, Subject};
use crate::pod::{Record, Snapshot};
use crate::wire::number;
use crate::wire::varint::text_of;

/// The access policy.
#[derive(Debug, Clone)]
pub struct Policy {
    rules: Vec<Rule>,
    /// The name of the chart's value `access.accounts`, if the chart has set the rules.
    chart_accounts: Option<String>,
}

/// The policy's decision about a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The first rule about the caller allows this.
    Granted(Arc<Grant>),
    /// No rule is about the caller.
    Refused,
    /// The decision depends on this rule about pods, and the server does not know the caller's pod yet. Or it
    /// does not know whether the caller runs in a pod, which does not change later.
    Undecided(Arc<Grant>),
}

impl Policy {
    /// Creates a policy with these rules, in order.
    pub fn new(rules: Vec<Rule>) -> Self {
        Self { rules, chart_accounts: None }
    }

    /// Creates a policy that allows everything for root and for the user of the server.
    pub fn for_root_and(uid: u32) -> Self {
        let mut rules = vec![Rule::everything_for_uid(0)];
        if uid != 0 {
            rules.push(Rule::everything_for_uid(uid));
        }
        Self::new(rules)
    }

    /// Records `--chart-accounts`.
    pub(crate) fn set_by_chart(self, chart_accounts: Option<String>) -> Self {
        Self { chart_accounts, ..self }
    }

    /// Returns the chart's value that admits a subject, as Helm's `--set` takes it.
    pub(crate) fn chart_value_for(&self, subject: &Subject) -> Option<String> {
        let accounts = self.chart_accounts.as_ref()?;
        let Subject::ServiceAccount { namespace, name } = subject else { return None };
        // The entry must replace no other one, and Helm splits a key at its dots. No name has a `_`.
        let entry = format!("{namespace}_{}", name.replace('.', "_"));
        Some(format!("{accounts}.{entry}.serviceAccount={namespace}/{name}"))
    }

    /// The rules, in order.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Describes rules that restrict less than they seem to.
    pub fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        let after_root = self.rules.iter().skip_while(|rule| rule.subject != Subject::Uid(0));
        for rule in after_root {
            if rule.is_about_pods() && !rule.grant.is_unrestricted() {
                remarks.push(format!(
                    "--allow {:?} does not restrict pods whose processes run as root, because uid=0 comes before it",
                    rule.grant.rule
                ));
            }
        }
        remarks.extend(self.unused_rules());
        remarks
    }

    /// Describes the rules that never apply, because an earlier one is about all their callers.
    fn unused_rules(&self) -> impl Iterator<Item = String> {
        self.rules.iter().enumerate().filter_map(|(position, rule)| {
            let earlier_rules = &self.rules[..position];
            let earlier = earlier_rules.iter().find(|earlier| includes(&earlier.subject, &rule.subject))?;
            Some(format!(
                "--allow {:?} has no effect, because {:?} comes before it",
                rule.grant.rule, earlier.grant.rule
            ))
        })
    }

    /// Whether a rule is about pods.
    pub fn is_about_pods(&self) -> bool {
        self.rules.iter().any(Rule::is_about_pods)
    }

    /// Whether a rule is about the members of a group.
    pub fn is_about_group(&self, gid: u32) -> bool {
        self.rules.iter().any(|rule| rule.subject == Subject::Gid(gid))
    }

    /// Decides about a caller with the current pods. Only [`Decision::Undecided`] can change later.
    pub fn decide(&self, peer: &Peer, pods: &Snapshot) -> Decision {
        // Read at most once, because a pod can have a megabyte of labels.
        let account = OnceCell::new();
        for rule in &self.rules {
            let is_about = match (&rule.subject, &peer.identity) {
                (Subject::Uid(uid), _) => peer.uid == *uid,
                (Subject::Gid(gid), _) => peer.is_in_group(*gid),
                (Subject::Unknown, identity) => *identity == Identity::Unknown,
                // The other rules are about pods.
                (_, Identity::Host) => false,
                // The caller may run in that pod. A process can make itself unknown by exiting after it has
                // connected.
                (_, Identity::Unknown) => return Decision::Undecided(rule.grant.clone()),
                (Subject::PodUid(wanted), Identity::Pod { uid, .. }) => wanted == uid,
                // A rule about a namespace or a service account needs the pod itself.
                (subject, Identity::Pod { uid, .. }) => {
                    let Some(pod) = pods.get(uid.as_str()) else {
                        return Decision::Undecided(rule.grant.clone());
                    };
                    let names_its_namespace = *subject == Subject::Namespace(pod.namespace().clone());
                    names_its_namespace || subject == account.get_or_init(|| account_of(pod))
                }
            };
            if is_about {
                return Decision::Granted(rule.grant.clone());
            }
        }
        Decision::Refused
    }

    /// Returns the subject of the narrowest rule that would be about a caller.
    pub fn narrowest_subject(peer: &Peer, pods: &Snapshot) -> Subject {
        let Some(uid) = peer.pod() else { return peer.user().map_or(Subject::Unknown, Subject::Uid) };
        match pods.get(uid.as_str()) {
            Some(pod) => account_of(pod),
            None => Subject::PodUid(uid.clone()),
        }
    }
}

/// Whether `wide` is the same subject as `narrow`, or the namespace of that service account.
fn includes(wide: &Subject, narrow: &Subject) -> bool {
    match (wide, narrow) {
        (Subject::Namespace(wide), Subject::ServiceAccount { namespace, .. }) => wide == namespace,
        _ => wide == narrow,
    }
}

/// The service account of a pod. If the pod has none, its namespace.
fn account_of(pod: &Record) -> Subject {
    let namespace = pod.namespace().clone();
    let spec = pod.view().spec;
    match text_of(spec, number::SPEC_SERVICE_ACCOUNT) {
        "" => Subject::Namespace(namespace),
        name => Subject::ServiceAccount { namespace, name: name.into() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, snapshot_of};
    use crate::testing::cpu_time;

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
            Decision::Granted(grant) => grant.rule.to_string(),
            Decision::Refused => "-".to_owned(),
            Decision::Undecided(grant) => format!("?{}", grant.rule),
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
            cpu_time(|| assert_eq!(policy.decide(&in_pod("u-1"), &pods), Decision::Refused))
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
        assert_eq!(
            decision(&policy(&["pod-uid=u-new", "namespace=shop"]), &in_pod("u-new")),
            "pod-uid=u-new"
        );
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

    #[test]
    fn documented_example_matches_each_caller() {
        let page = include_str!("../../../docs/access.md");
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
        for place in [Identity::Host, in_pod("u-plain").identity] {
            assert_eq!(decision(&policy, &Peer { gid: 990, ..peer(place.clone()) }), group);
            assert_eq!(decision(&policy, &Peer { uid: 0, ..peer(place) }), root);
        }
        assert_eq!(policy.remarks(), [""; 0]);
    }

    #[test]
    fn chart_has_a_value_only_for_a_service_account() {
        let subject = |rule: &str| rule.parse::<Rule>().unwrap().subject;
        let account = subject("serviceaccount=shop/web.v2");
        assert_eq!(policy(&["uid=0"]).chart_value_for(&account), None);

        let of_chart = policy(&["uid=0"]).set_by_chart(Some("parent.access.accounts".to_owned()));
        let value = of_chart.chart_value_for(&account).unwrap();
        assert_eq!(value, "parent.access.accounts.shop_web_v2.serviceAccount=shop/web.v2");
        assert_eq!(of_chart.chart_value_for(&subject("uid=7")), None);
    }

    #[test]
    fn rule_after_a_wider_one_gets_a_remark() {
        let (wide, narrow) = ("namespace=shop", "serviceaccount=shop/web,profile=no-env");
        for rules in [[wide, narrow], ["gid=7,methods=get", "gid=7,methods=list"]] {
            assert!(policy(&rules).remarks().concat().contains("has no effect"), "{rules:?}");
        }
        for policy in [policy(&[narrow, wide]), policy(&["namespace=other", narrow]), Policy::for_root_and(0)]
        {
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
    fn default_rules_are_about_root_and_the_user_of_the_server() {
        let rules =
            |uid| Policy::for_root_and(uid).rules().iter().map(|rule| rule.subject.to_string()).collect();
        let (root, other): (Vec<_>, Vec<_>) = (rules(0), rules(1000));
        assert_eq!(
            (root, other),
            (vec!["uid=0".to_owned()], vec!["uid=0".to_owned(), "uid=1000".to_owned()])
        );
    }

    #[test]
    fn suggested_rule_is_the_narrowest() {
        for (peer, expected) in [
            (in_pod("u-agent"), "serviceaccount=monitoring/agent"),
            (in_pod("u-plain"), "namespace=shop"),
            (in_pod("u-new"), "pod-uid=u-new"),
            (peer(Identity::Host), "uid=1000"),
            (peer(Identity::Unknown), "uid=1000"),
            (Peer::of_pod("u-agent".into()), "serviceaccount=monitoring/agent"),
            (Peer::anonymous(), "unknown"),
        ] {
            let subject = Policy::narrowest_subject(&peer, &pods());
            assert_eq!(subject.to_string(), expected);
            let rule = expected.parse().unwrap();
            assert!(matches!(Policy::new(vec![rule]).decide(&peer, &pods()), Decision::Granted(_)));
        }
    }
}
