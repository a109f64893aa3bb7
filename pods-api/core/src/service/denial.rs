//! Why the access policy refuses a call, and how that is explained to the caller.
//!
//! Operators follow the advice as it is printed. So it names an entry where one can work, and otherwise a rule
//! with a profile.

use std::sync::Arc;

use super::caller::Caller;
use super::refusal::Refusal;
use crate::access::{DEFAULT_PROFILE, Entry, Grant, Operation, Peer, Policy, Subject, Undecided};
use crate::pod::Snapshot;

const UNKNOWN_ROOT: &str = "the server cannot see whether this process of root runs on the host or in a pod; give the \
    server hostPID and the node's cgroups, as the check kernel of pods-api doctor describes, and keep the process running \
    that opens the connection; or make uid=0 the first --allow rule, which also gives root everything in each pod \
    without an entry";

/// Why the policy refuses a call.
#[derive(Debug)]
pub(super) enum Denial {
    /// No rule and no entry is about the caller.
    NoRule,
    /// The entry of the caller's account is invalid or turned off.
    Entry(Arc<Entry>),
    /// The server does not know the caller's pod, or not whether it runs in one.
    Undecided(Undecided),
    /// This rule is about the caller and does not allow the operation.
    Operation(Arc<Grant>, Operation),
}

impl Denial {
    /// Explains the denial. `pods` is the current snapshot.
    pub(super) fn refusal(&self, policy: &Policy, caller: &Caller, pods: &Snapshot) -> Refusal {
        let peer = &caller.peer;
        let reason = match self {
            Self::NoRule | Self::Undecided(Undecided::Entries) if peer.uid == 0 && !peer.is_known() => {
                UNKNOWN_ROOT.to_owned()
            }
            Self::NoRule | Self::Undecided(Undecided::DeniedForNow) => {
                let advice = how_to_admit(policy, &policy.narrowest_subject(peer, pods));
                format!("no --allow rule matches this caller{advice}")
            }
            Self::Entry(entry) => entry.to_string(),
            Self::Undecided(undecided) if !peer.is_known() => explain_unknown(policy, undecided, peer),
            // The API server can report a pod after its container has called, for example when this server
            // reconnects later than the kubelet.
            Self::Undecided(undecided) => {
                return Refusal::UnknownPod(format!(
                    "the caller's pod is not known to this server yet, and {} on it; retry the call, and if this lasts, check the \
                     server's sources with pods-api doctor (seen as: {peer})",
                    what_depends(undecided)
                ));
            }
            Self::Operation(grant, operation) => {
                let method = operation.as_str();
                match caller.decision().and_then(|decision| decision.entry()) {
                    Some(entry) => format!(
                        "the entry {:?} leaves {method} out of its methods; add it there to allow the call",
                        entry.name
                    ),
                    None => format!(
                        "the rule for this caller, --allow {:?}, leaves {method} out of its methods; give it the option \
                         methods={} to allow the call",
                        grant.rule,
                        methods_with(grant, *operation)
                    ),
                }
            }
        };
        Refusal::Forbidden(format!("{reason} (seen as: {peer})"))
    }
}

fn methods_with(grant: &Grant, operation: Operation) -> String {
    let allowed = Operation::ALL.into_iter().filter(|other| *other == operation || grant.allows(*other));
    allowed.map(Operation::as_str).collect::<Vec<_>>().join("+")
}

fn what_depends(undecided: &Undecided) -> String {
    match undecided {
        Undecided::Rule(grant) => format!("--allow {:?} depends", grant.rule),
        Undecided::Entries | Undecided::DeniedForNow => "the entries depend".to_owned(),
    }
}

/// Explains the denial of a caller of which the server does not know whether it runs in a pod.
fn explain_unknown(policy: &Policy, undecided: &Undecided, peer: &Peer) -> String {
    let depends = what_depends(undecided);
    let Some(uid) = peer.user() else {
        // A TCP connection without a token.
        return format!(
            "the server cannot know who calls, and {depends} on it; put --allow unknown,profile={DEFAULT_PROFILE} \
             before that rule"
        );
    };

    let warning = warning_of_user_rule(policy, &Subject::Uid(uid));
    let rule = format!("make uid={uid},profile={DEFAULT_PROFILE} the first --allow rule{warning}");
    if peer.lacks_proof {
        return format!(
            "before Linux 6.5, the server can identify a caller that has started after it only with eBPF and while the \
             process that connected runs, and {depends} on the caller's pod; check the line ebpf of pods-api doctor, or \
             {rule}"
        );
    }
    format!(
        "the server cannot find out whether this caller runs in a pod, and {depends} on it; check the server with \
         pods-api doctor, and keep the process running that opens the connection, or {rule}"
    )
}

/// Rules come before entries, and a rule for a user does not ask where that user runs.
fn warning_of_user_rule(policy: &Policy, subject: &Subject) -> &'static str {
    if matches!(subject, Subject::Uid(_)) && policy.entry_directory().is_some() {
        "; that rule also replaces the entries of pods that run as this user, even with enabled: false, so use \
         a user that no pod has"
    } else {
        ""
    }
}

/// Returns the end of the sentence which says that no rule matches a subject.
fn how_to_admit(policy: &Policy, subject: &Subject) -> String {
    let Subject::ServiceAccount(account) = subject else {
        // The first --allow replaces the default rules.
        let admits_root = policy.rules().iter().any(|rule| rule.subject.is_root());
        let order = if admits_root { ", before the rule for root" } else { "" };
        let warning = warning_of_user_rule(policy, subject);
        return format!("; add the rule {subject},profile={DEFAULT_PROFILE} to allow it{order}{warning}");
    };

    let entry = format!("a file with the line \"serviceAccount: {account}\"");
    let step = match (policy.chart_value_for(account), policy.entry_directory()) {
        (Some(value), _) => format!(
            "a new one takes a minute to arrive, and pods-api doctor shows how each is spelled; to add one, give helm \
             upgrade the flags --reset-then-reuse-values --set {value}"
        ),
        (None, Some(directory)) => format!("add {entry} to {}", directory.display()),
        (None, None) => format!("start the server with --accounts-dir, and add {entry} to that directory"),
    };
    let warning = match account.name() {
        "default" => "; other pods share that service account, so better give this one its own",
        _ => "",
    };
    format!(", and the service account {account} has no entry; {step}{warning}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(policy: &Policy, subject: &str) -> String {
        how_to_admit(policy, &subject.parse().unwrap())
    }

    #[test]
    fn advice_keeps_the_other_values_and_warns_of_the_default_account() {
        let policy = Policy::new(Vec::new()).set_by_chart(Some("access.accounts".to_owned()));
        assert_eq!(
            advice(&policy, "serviceaccount=shop/agent"),
            ", and the service account shop/agent has no entry; a new one takes a minute to arrive, and pods-api doctor \
             shows how each is spelled; to add one, give helm upgrade the flags --reset-then-reuse-values \
             --set access.accounts.shop_agent.serviceAccount=shop/agent"
        );
        assert!(advice(&policy, "serviceaccount=shop/default").ends_with("give this one its own"));
    }

    #[test]
    fn advice_without_the_chart_is_an_entry_or_a_rule_with_a_profile() {
        let policy = Policy::for_root_and(0);
        assert!(
            advice(&policy, "serviceaccount=shop/agent").contains("start the server with --accounts-dir")
        );
        let policy = policy.with_entry_directory(Some("/accounts".into()));
        assert!(advice(&policy, "serviceaccount=shop/agent").ends_with("shop/agent\" to /accounts"));
        assert!(advice(&policy, "uid=7").contains("also replaces the entries of pods that run as this user"));
        for subject in ["uid=7", "node-root", "namespace=shop", "pod-uid=u1", "unknown"] {
            assert!(advice(&policy, subject).contains(&format!("the rule {subject},profile=redacted to")));
        }
    }
}
