//! Decides what a caller may do. No I/O.
//!
//! The first rule about the caller counts. If there is none, or if it is `uid=0` without an option, the entry
//! of the caller's service account takes its place.
//!
//! For a rule about pods, the server must know whether the caller runs in a pod, and a caller can prevent
//! that. For a rule about namespaces or service accounts, it must also have received that pod. If it does not
//! know enough, it refuses the call, and decides again for the next one. It does not try later rules, because
//! one of them could grant more. The same holds for entries, except that root is never refused for good.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use pods_api_base::wire::number;
use pods_api_base::wire::varint::text_of;

use super::awaited_pods::AwaitedPods;
use super::decision::{Binding, Decision, Undecided};
use super::deleted_pods::DeletedPods;
use super::entries::{CurrentEntries, Entries};
use super::entry::{AccountName, Entry, EntryEffect};
use super::identity::Identity;
use super::peer::Peer;
use super::rule::{Rule, Subject};
use super::usage::{Usage, UsageMeter, UsageTotals};
use crate::pod::{Record, Snapshot};

/// The access policy. Clones share the entries, the counters, and what is known about missing pods.
#[derive(Debug, Clone)]
pub struct Policy {
    rules: Vec<Rule>,
    /// For each rule, in the same order.
    usage_of_rules: Arc<[Usage]>,
    /// For the callers that no rule and no entry is about.
    usage_of_others: Arc<Usage>,
    entries: Arc<CurrentEntries>,
    /// `None` if there are never entries.
    entry_directory: Option<PathBuf>,
    /// The name of the chart's value `access.accounts`, if the chart has set the rules.
    chart_accounts: Option<String>,
    awaited_pods: Arc<AwaitedPods>,
    /// The store's thread replaces them.
    deleted_pods: Arc<ArcSwap<DeletedPods>>,
}

/// What the callers of one rule or entry have done.
#[derive(Debug)]
pub struct UsageReport {
    pub source: UsageSource,
    pub totals: UsageTotals,
}

/// Whose callers a [`UsageReport`] counts.
#[derive(Debug)]
pub enum UsageSource {
    Rule(Rule),
    Entry(AccountName, Arc<Entry>),
    /// The callers that no rule and no entry is about.
    Others,
}

impl Policy {
    /// Creates a policy with these rules, in order.
    pub fn new(rules: Vec<Rule>) -> Self {
        Self {
            usage_of_rules: rules.iter().map(|_| Usage::default()).collect(),
            rules,
            usage_of_others: Arc::default(),
            entries: Arc::default(),
            entry_directory: None,
            chart_accounts: None,
            awaited_pods: Arc::default(),
            deleted_pods: Arc::default(),
        }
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
    pub fn set_by_chart(self, chart_accounts: Option<String>) -> Self {
        Self { chart_accounts, ..self }
    }

    /// Records `--accounts-dir`.
    pub fn with_entry_directory(self, entry_directory: Option<PathBuf>) -> Self {
        Self { entry_directory, ..self }
    }

    /// Returns a policy with the same entries, in which `first` come before the rules of this one.
    pub fn after_rules(&self, first: &[Rule]) -> Self {
        let Self { rules, usage_of_rules, .. } = Self::new([first, &self.rules].concat());
        Self { rules, usage_of_rules, ..self.clone() }
    }

    pub fn entry_directory(&self) -> Option<&Path> {
        self.entry_directory.as_deref()
    }

    pub fn entries(&self) -> &Arc<CurrentEntries> {
        &self.entries
    }

    pub fn awaited_pods(&self) -> &AwaitedPods {
        &self.awaited_pods
    }

    pub fn deleted_pods(&self) -> &ArcSwap<DeletedPods> {
        &self.deleted_pods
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

    /// Describes the rules that can apply to the pods of an account in place of its entry.
    pub fn rules_before(&self, account: &AccountName) -> Vec<String> {
        let Ok(Rule { subject, .. }) = account.subject().parse::<Rule>() else { return Vec::new() };
        let mut remarks = Vec::new();
        let mut binds_root = false;
        for rule in &self.rules {
            let callers = &rule.subject;
            if is_plain_root(rule) {
                binds_root = true;
            } else if includes(&rule.subject, &subject) {
                let exception = if binds_root { ", except for root" } else { "" };
                remarks.push(format!("the rule for {callers} applies instead{exception}"));
                break;
            } else if let Subject::Uid(_) | Subject::Gid(_) = rule.subject {
                remarks.push(format!("the rule for {callers} applies instead to processes with that ID"));
            }
        }
        remarks
    }

    /// Whether a rule is about pods, or there is an entry.
    pub fn is_about_pods(&self) -> bool {
        self.rules.iter().any(Rule::is_about_pods) || !self.entries.load().is_empty()
    }

    /// Whether a rule is about the members of a group.
    pub fn is_about_group(&self, gid: u32) -> bool {
        self.rules.iter().any(|rule| rule.subject == Subject::Gid(gid))
    }

    /// Decides about a caller with the current pods and entries.
    pub fn decide(&self, peer: &Peer, pods: &Snapshot) -> Result<Decision, Undecided> {
        let position = self.first_rule(peer, pods)?;
        let rule = position.map(|position| &self.rules[position]);
        let entries = self.entries.load();
        let follows_entries = self.entry_directory.is_some() && rule.is_none_or(is_plain_root);
        let binding = if follows_entries { self.bind(peer, pods, &entries, rule.is_some())? } else { None };

        let account = binding.as_ref().and_then(|binding| binding.account.as_ref());
        let (grant, usage) = match (account.and_then(|account| entries.get(account)), position) {
            (Some(known), _) => match &known.entry.effect {
                EntryEffect::Admits(grant) => (Some(grant), &*known.usage),
                EntryEffect::Disabled | EntryEffect::Invalid(_) => (None, &*known.usage),
            },
            (None, Some(position)) => (Some(&self.rules[position].grant), &self.usage_of_rules[position]),
            (None, None) => (None, &*self.usage_of_others),
        };
        Ok(Decision { grant: grant.cloned(), meter: usage.meter().clone(), binding })
    }

    /// Whether the entries now say something else about a caller than when the policy decided.
    pub(crate) fn is_outdated(&self, decision: &Decision, peer: &Peer, pods: &Snapshot) -> bool {
        let Some(then) = &decision.binding else { return false };
        let entries = self.entries.load();
        let entry = match &then.account {
            // The pod may be gone by now.
            Some(account) => entries.get(account).map(|known| known.entry.clone()),
            None => match self.bind(peer, pods, &entries, decision.grant.is_some()) {
                Ok(now) => now.and_then(|now| now.entry),
                Err(_) => return true,
            },
        };
        entry.as_ref().map(|entry| &entry.effect) != then.entry.as_ref().map(|entry| &entry.effect)
    }

    /// Finds the account and the entry of a caller. Returns `None` if no entry can ever apply to it.
    /// `is_admitted_as_root` is whether the rule for root admits it otherwise.
    fn bind(
        &self,
        peer: &Peer,
        pods: &Snapshot,
        entries: &Entries,
        is_admitted_as_root: bool,
    ) -> Result<Option<Binding>, Undecided> {
        let Some(uid) = peer.pod() else {
            // Nothing admits such a process either way, but it should learn why no entry does.
            let is_unidentified = !peer.is_known() && peer.user().is_some();
            let may_have_entry = is_unidentified && !is_admitted_as_root && !entries.is_empty();
            return if may_have_entry { Err(Undecided::Entries) } else { Ok(None) };
        };

        let account = match pods.get_or_deleted(uid.as_str()) {
            Some(pod) => Some(AccountName::of(pod)),
            // The entry limits root there. It admits nobody else to a pod that was deleted so long ago.
            None if is_admitted_as_root => self.deleted_pods.load().account_of(uid).cloned(),
            None => None,
        };
        let Some(account) = account else {
            let must_wait = !entries.is_empty() && (!is_admitted_as_root || self.awaited_pods.contains(uid));
            if must_wait {
                return Err(Undecided::Entries);
            }
            return Ok(Some(Binding { account: None, entry: None }));
        };
        let entry = entries.get(&account).map(|known| known.entry.clone());
        Ok(Some(Binding { account: Some(account), entry }))
    }

    /// Returns the position of the first rule that is about a caller.
    fn first_rule(&self, peer: &Peer, pods: &Snapshot) -> Result<Option<usize>, Undecided> {
        // Read at most once, because a pod can have a megabyte of labels.
        let account = OnceCell::new();
        for (position, rule) in self.rules.iter().enumerate() {
            let is_about = match (&rule.subject, &peer.identity) {
                (Subject::Uid(uid), _) => peer.uid == *uid,
                (Subject::Gid(gid), _) => peer.is_in_group(*gid),
                (Subject::Unknown, identity) => *identity == Identity::Unknown,
                // The other rules are about pods.
                (_, Identity::Host) => false,
                // The caller may run in that pod. A process can make itself unknown by exiting after it has
                // connected.
                (_, Identity::Unknown) => return Err(Undecided::Rule(rule.grant.clone())),
                (Subject::PodUid(wanted), Identity::Pod { uid, .. }) => wanted == uid,
                // A rule about a namespace or a service account needs the pod itself.
                (subject, Identity::Pod { uid, .. }) => {
                    let Some(pod) = pods.get(uid.as_str()) else {
                        return Err(Undecided::Rule(rule.grant.clone()));
                    };
                    let names_its_namespace = *subject == Subject::Namespace(pod.namespace().clone());
                    names_its_namespace || subject == account.get_or_init(|| account_of(pod))
                }
            };
            if is_about {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// Counts for the callers about which the policy cannot decide yet.
    pub(crate) fn meter_of_undecided(&self) -> &UsageMeter {
        self.usage_of_others.meter()
    }

    /// Returns what the callers of each rule, those of each entry, and all others have done. Leaves out a rule
    /// that has the subject of an earlier one, because it has no callers.
    pub fn usage(&self) -> Vec<UsageReport> {
        let mut reports = Vec::new();
        let mut add = |source, usage: &Usage| reports.push(UsageReport { source, totals: usage.totals() });
        for (position, rule) in self.rules.iter().enumerate() {
            if self.rules[..position].iter().all(|earlier| earlier.subject != rule.subject) {
                add(UsageSource::Rule(rule.clone()), &self.usage_of_rules[position]);
            }
        }
        for (account, known) in self.entries.load().of_accounts() {
            add(UsageSource::Entry(account.clone(), known.entry.clone()), &known.usage);
        }
        add(UsageSource::Others, &self.usage_of_others);
        reports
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

/// Whether a rule is `uid=0` without an option.
fn is_plain_root(rule: &Rule) -> bool {
    rule.subject == Subject::Uid(0) && !rule.grant.rule.contains(',')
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
    use pods_api_base::testing::cpu_time;

    use super::*;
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
    fn entry_applies_without_a_rule_and_in_place_of_plain_root() {
        let agent = in_pod("u-agent");
        for (rule, of_user, of_root) in [
            ("uid=0", AGENT_RULE, AGENT_RULE),
            ("uid=7", AGENT_RULE, AGENT_RULE),
            ("uid=0,methods=list", AGENT_RULE, "uid=0,methods=list"),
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

    #[test]
    fn root_waits_only_for_a_pod_that_can_arrive_with_an_entry() {
        let policy = with_entry(&["uid=0"], AGENT);
        policy.awaited_pods.set_own("u-own".into());
        let static_uid = "0123456789abcdef0123456789abcdef";
        for (uid, expected) in [("u-new", "?"), ("u-own", "uid=0"), (static_uid, "uid=0")] {
            assert_eq!(decision(&policy, &root(in_pod(uid))), expected, "{uid}");
            assert_eq!(decision(&policy, &in_pod(uid)), "?", "{uid}");
        }

        policy.awaited_pods.limit_to(["u-saved".into()].into());
        assert_eq!(decision(&policy, &root(in_pod("u-new"))), "uid=0");
        assert_eq!(decision(&policy, &root(in_pod("u-saved"))), "?");
        policy.entries.replace_by_texts(&[]);
        assert_eq!(decision(&policy, &root(in_pod("u-saved"))), "uid=0");
    }

    #[test]
    fn entry_binds_root_in_a_forgotten_pod_and_admits_nobody_else_there() {
        let policy = with_entry(&["uid=0"], AGENT);
        let agent = PodSketch::new("u-old").namespace("monitoring").service_account("agent");
        let forgotten = snapshot_of(&[agent, PodSketch::new("u-other")]);
        let deleted = DeletedPods::default().next(forgotten.iter().map(Arc::as_ref), |_| true);
        policy.deleted_pods.store(Arc::new(deleted));

        assert_eq!(decision(&policy, &root(in_pod("u-old"))), AGENT_RULE);
        assert_eq!(decision(&policy, &root(in_pod("u-other"))), "uid=0");
        assert_eq!(decision(&policy, &in_pod("u-old")), "?");
        assert_eq!(decision(&policy, &Peer::of_pod("u-old".into())), "?");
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
            let outdated =
                decisions.map(|(peer, then)| policy.is_outdated(&then, peer, &Snapshot::default()));
            assert_eq!(outdated, [expected, false, false], "{files:?}");
        }
    }

    #[test]
    fn first_entry_outdates_root_that_has_connected_before_its_pod_arrived() {
        let policy = policy(&["uid=0"]).with_entry_directory(Some("/accounts".into()));
        let peers = ["u-agent", "u-new", "u-plain"].map(|uid| root(in_pod(uid)));
        let decisions =
            peers.each_ref().map(|peer| (peer, policy.decide(peer, &Snapshot::default()).unwrap()));
        policy.entries.replace_by_texts(&[("agent", AGENT)]);
        assert_eq!(
            decisions.map(|(peer, then)| policy.is_outdated(&then, peer, &pods())),
            [true, true, false]
        );
    }

    #[test]
    fn documented_example_matches_each_caller() {
        let page = include_str!("../../../../docs/reference/access.md");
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
            assert!(Policy::new(vec![rule]).decide(&peer, &pods()).unwrap().grant.is_some());
        }
    }
}
