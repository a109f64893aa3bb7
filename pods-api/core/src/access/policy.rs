//! Decides what a caller may do. No I/O.
//!
//! The first rule about the caller counts. If there is none, or if it is one for `uid=0`, the entry of the
//! caller's service account takes its place. A caller with neither is denied.
//!
//! A rule or an entry can depend on the caller's pod. If the server lacks that pod, the caller must retry, and
//! the policy decides again. It does not try later rules, because one of them could grant more. Only root of the
//! node never waits, because `doctor` and the control plane must work when no pod arrives.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::account::AccountName;
use super::decision::{Binding, Decision, Undecided};
use super::entries::{CurrentEntries, Entries};
use super::entry::EntryEffect;
use super::peer::Peer;
use super::place::{OwnPods, Place, PodOfCaller};
use super::rule::{Rule, Subject};
use super::usage::Usage;
use crate::pod::{PodUid, Snapshot};

/// The access policy. Clones share the entries and the counters.
#[derive(Debug, Clone)]
pub struct Policy {
    rules: Vec<Rule>,
    /// For each rule, in the same order.
    pub(super) usage_of_rules: Arc<[Usage]>,
    /// For the callers that no rule and no entry is about.
    pub(super) usage_of_others: Arc<Usage>,
    entries: Arc<CurrentEntries>,
    /// `None` if there are never entries.
    entry_directory: Option<PathBuf>,
    /// The name of the chart's value `access.accounts`, if the chart has set the rules.
    pub(super) chart_accounts: Option<String>,
    pub(super) own_pods: Arc<OwnPods>,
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
            own_pods: Arc::default(),
        }
    }

    /// Creates a policy with the default rules, which allow everything for root of the node and for the user of
    /// the server. `kubelet_rule` is about root at the kubelet's socket path, if the server has that.
    pub fn with_default_rules(kubelet_rule: Option<Subject>, own_user: u32) -> Self {
        let mut subjects = Vec::from_iter(kubelet_rule);
        if !subjects.contains(&Subject::Uid(0)) {
            subjects.push(Subject::NodeRoot);
        }
        if own_user != 0 {
            subjects.push(Subject::Uid(own_user));
        }
        Self::new(subjects.into_iter().map(Rule::without_options).collect())
    }

    /// Records `--chart-accounts`.
    pub fn set_by_chart(self, chart_accounts: Option<String>) -> Self {
        Self { chart_accounts, ..self }
    }

    /// Records `--accounts-dir`.
    pub fn with_entry_directory(self, entry_directory: Option<PathBuf>) -> Self {
        Self { entry_directory, ..self }
    }

    /// Records `--own-accounts`.
    pub fn with_own_accounts(self, accounts: Vec<AccountName>) -> Self {
        Self { own_pods: Arc::new(OwnPods { accounts, ..OwnPods::default() }), ..self }
    }

    /// Records the pod in which this process runs.
    pub fn set_own_pod(&self, pod: PodUid) {
        self.own_pods.uid.get_or_init(|| pod);
    }

    pub(crate) fn own_pod(&self) -> Option<&PodUid> {
        self.own_pods.uid.get()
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

    /// The rules, in order.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Whether a rule is about pods, or there is an entry.
    pub fn is_about_pods(&self) -> bool {
        self.rules.iter().any(|rule| rule.subject.is_about_pods()) || !self.entries.load().is_empty()
    }

    /// Whether a rule is about the members of a group.
    pub(super) fn is_about_group(&self, gid: u32) -> bool {
        self.rules.iter().any(|rule| rule.subject == Subject::Gid(gid))
    }

    /// Decides about a caller with the current pods and entries.
    pub fn decide(&self, peer: &Peer, pods: &Snapshot) -> Result<Decision, Undecided> {
        let place = Place::of(peer, pods, &self.own_pods);
        let position = self.first_rule(peer, &place)?;
        if position.is_none()
            && matches!(place, Place::Pod(PodOfCaller { is_node_root: true, account: None, .. }))
        {
            return Err(Undecided::DeniedForNow);
        }

        let lacks_pod = matches!(place, Place::Pod(PodOfCaller { account: None, .. }));
        let needs_pod =
            |rule: &Rule| matches!(rule.subject, Subject::Namespace(_) | Subject::ServiceAccount(_));
        let is_provisional = lacks_pod && self.rules[..position.unwrap_or_default()].iter().any(needs_pod);

        let entries = self.entries.load();
        let rule = position.map(|position| &self.rules[position]);
        let follows_entries =
            self.entry_directory.is_some() && rule.is_none_or(|rule| rule.subject.yields_to_entry());
        let binding = match place {
            Place::Pod(pod) if follows_entries => Some(bind(pod, &entries)?),
            // Nothing admits such a process either way, but it should learn why no entry does.
            Place::Unknown if rule.is_none() && peer.user().is_some() && !entries.is_empty() => {
                return Err(Undecided::Entries);
            }
            _ => None,
        };

        let account = binding.as_ref().and_then(|binding| binding.account.as_ref());
        let (grant, usage) = match (account.and_then(|account| entries.get(account)), position) {
            (Some(known), _) => match &known.entry.effect {
                EntryEffect::Admits(grant) => (Some(grant), &*known.usage),
                EntryEffect::Disabled | EntryEffect::Invalid(_) => (None, &*known.usage),
            },
            (None, Some(position)) => (Some(&self.rules[position].grant), &self.usage_of_rules[position]),
            (None, None) => (None, &*self.usage_of_others),
        };
        Ok(Decision { grant: grant.cloned(), meter: usage.meter().clone(), binding, is_provisional })
    }

    /// Whether the entries now say something else about a caller than when the policy decided.
    pub(crate) fn is_outdated(&self, decision: &Decision, peer: &Peer, pods: &Snapshot) -> bool {
        let Some(then) = &decision.binding else { return false };
        let entries = self.entries.load();
        let entry = match &then.account {
            // The pod may be gone by now.
            Some(account) => entries.get(account).map(|known| known.entry.clone()),
            None => {
                let Place::Pod(pod) = Place::of(peer, pods, &self.own_pods) else { return false };
                let Ok(now) = bind(pod, &entries) else { return true };
                now.entry
            }
        };
        entry.as_ref().map(|entry| &entry.effect) != then.entry.as_ref().map(|entry| &entry.effect)
    }

    /// Returns the position of the first rule that is about a caller.
    fn first_rule(&self, peer: &Peer, place: &Place<'_>) -> Result<Option<usize>, Undecided> {
        for (position, rule) in self.rules.iter().enumerate() {
            match is_about(&rule.subject, peer, place) {
                Some(true) => return Ok(Some(position)),
                Some(false) => {}
                None => return Err(Undecided::Rule(rule.grant.clone())),
            }
        }
        Ok(None)
    }
}

/// Whether a subject includes a caller. `None` if the server does not know enough.
fn is_about(subject: &Subject, peer: &Peer, place: &Place<'_>) -> Option<bool> {
    match (subject, place) {
        (Subject::Uid(uid), _) => Some(peer.uid == *uid),
        (Subject::Gid(gid), _) => Some(peer.is_in_group(*gid)),
        (Subject::RootAtKubeletPath, _) => Some(peer.uid == 0 && peer.is_at_kubelet_path),
        (Subject::Unknown, _) => Some(!peer.is_known() || peer.lacks_proof),

        (Subject::NodeRoot, Place::Host) => Some(peer.uid == 0),
        (Subject::NodeRoot, Place::Unknown) => Some(false),
        (Subject::NodeRoot, Place::Pod(pod)) => {
            let may_turn_out_so = peer.uid == 0 && !pod.is_node_root && pod.account.is_none();
            if may_turn_out_so { None } else { Some(pod.is_node_root) }
        }

        // The other subjects are about pods.
        (_, Place::Host) => Some(false),
        // The caller may run in that pod. A process can make itself unknown by exiting after it has connected.
        (_, Place::Unknown) => None,
        (Subject::PodUid(uid), Place::Pod(pod)) => Some(uid == pod.uid),
        (_, Place::Pod(pod)) if !pod.exists && !pod.is_node_root => None,
        (Subject::Namespace(namespace), Place::Pod(pod)) => {
            Some(pod.account.as_ref().is_some_and(|account| account.namespace() == namespace.as_str()))
        }
        (Subject::ServiceAccount(account), Place::Pod(pod)) => Some(pod.account.as_ref() == Some(account)),
    }
}

/// Finds the entry of a caller's pod.
fn bind(pod: PodOfCaller<'_>, entries: &Entries) -> Result<Binding, Undecided> {
    let may_have_entry = pod.account.is_none() && !pod.is_node_root && !entries.is_empty();
    if may_have_entry {
        return Err(Undecided::Entries);
    }
    let known = pod.account.as_ref().and_then(|account| entries.get(account));
    Ok(Binding { entry: known.map(|known| known.entry.clone()), account: pod.account })
}

#[cfg(test)]
mod tests;
