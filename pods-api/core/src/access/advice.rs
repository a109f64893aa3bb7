//! What the policy tells operators: rules that do less than they seem to, and what would admit a caller. No
//! decision depends on this.

use super::account::AccountName;
use super::peer::Peer;
use super::place::Place;
use super::policy::Policy;
use super::rule::Subject;
use crate::pod::Snapshot;

impl Policy {
    /// Returns the chart's value that admits an account, as Helm's `--set` takes it.
    pub(crate) fn chart_value_for(&self, account: &AccountName) -> Option<String> {
        let accounts = self.chart_accounts.as_ref()?;
        // The entry must replace no other one, and Helm splits a key at its dots. No name has a `_`.
        let entry = format!("{}_{}", account.namespace(), account.name().replace('.', "_"));
        Some(format!("{accounts}.{entry}.serviceAccount={account}"))
    }

    /// Describes rules that restrict less than they seem to.
    pub fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        let after_root = self.rules().iter().skip_while(|rule| rule.subject != Subject::Uid(0));
        for rule in after_root {
            if rule.subject.is_about_pods() && !rule.grant.is_unrestricted() {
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
        self.rules().iter().enumerate().filter_map(|(position, rule)| {
            let earlier_rules = &self.rules()[..position];
            let earlier = earlier_rules.iter().find(|earlier| includes(&earlier.subject, &rule.subject))?;
            Some(format!(
                "--allow {:?} has no effect, because {:?} comes before it",
                rule.grant.rule, earlier.grant.rule
            ))
        })
    }

    /// Describes the rules that can apply to the pods of an account in place of its entry.
    pub fn rules_before(&self, account: &AccountName) -> Vec<String> {
        let subject = Subject::ServiceAccount(account.clone());
        let mut remarks = Vec::new();
        let mut binds_root = false;
        for rule in self.rules() {
            let callers = &rule.subject;
            if *callers == Subject::Uid(0) {
                binds_root = true;
            } else if includes(callers, &subject) {
                let exception = if binds_root { ", except for root" } else { "" };
                remarks.push(format!("the rule for {callers} applies instead{exception}"));
                break;
            } else if let Subject::Uid(_) | Subject::Gid(_) = callers {
                remarks.push(format!("the rule for {callers} applies instead to processes with that ID"));
            } else if *callers == Subject::NodeRoot && !binds_root && self.own_pods.accounts.contains(account)
            {
                remarks.push(format!("the rule for {callers} applies instead to root"));
            }
        }
        remarks
    }

    /// Returns the subject of the narrowest rule that would be about a caller.
    pub(crate) fn narrowest_subject(&self, peer: &Peer, pods: &Snapshot) -> Subject {
        match Place::of(peer, pods, &self.own_pods) {
            Place::Host if peer.uid == 0 => Subject::NodeRoot,
            Place::Host | Place::Unknown => peer.user().map_or(Subject::Unknown, Subject::Uid),
            Place::Pod(pod) if pod.is_node_root => Subject::NodeRoot,
            Place::Pod(pod) => match pod.account {
                Some(account) if account.name().is_empty() => Subject::Namespace(account.namespace().into()),
                Some(account) => Subject::ServiceAccount(account),
                None => Subject::PodUid(pod.uid.clone()),
            },
        }
    }
}

/// Whether each caller of `narrow` is one of `wide`.
fn includes(wide: &Subject, narrow: &Subject) -> bool {
    match (wide, narrow) {
        (Subject::Namespace(wide), Subject::ServiceAccount(account)) => wide.as_str() == account.namespace(),
        (Subject::Uid(0), Subject::NodeRoot) => true,
        _ => wide == narrow,
    }
}
