//! Why the access policy refuses a call, and how that is explained to the caller.

use std::sync::Arc;

use super::refusal::Refusal;
use crate::access::{Grant, Operation, Peer, Policy, Subject};
use crate::pod::Snapshot;

/// Why the policy refuses a call.
#[derive(Debug)]
pub(super) enum Denial {
    /// No rule is about the caller.
    NoRule,
    /// This rule may be about the caller, but the server does not know the caller's pod, or not whether it
    /// runs in one.
    Undecided(Arc<Grant>),
    /// This rule is about the caller and does not allow the operation.
    Operation(Arc<Grant>, Operation),
}

impl Denial {
    /// Explains the denial. `pods` is the current snapshot.
    pub(super) fn refusal(&self, policy: &Policy, peer: &Peer, pods: &Snapshot) -> Refusal {
        let reason = match self {
            Self::NoRule => {
                let subject = Policy::narrowest_subject(peer, pods);
                let advice = how_to_admit(policy, &subject);
                format!("no --allow rule matches this caller; add the rule {subject} to allow it{advice}")
            }
            // A TCP connection without a token.
            Self::Undecided(grant) if !peer.is_known() && peer.user().is_none() => format!(
                "the server cannot know who calls, and --allow {:?} depends on it; put --allow unknown before that rule",
                grant.rule
            ),
            Self::Undecided(grant) if peer.needs_newer_kernel() => format!(
                "before Linux 6.5, the server can identify a caller that has started after it only with eBPF and while the \
                 process that connected runs, and --allow {:?} depends on the caller's pod; check the line ebpf of \
                 pods-api doctor, or put a rule for its user or group before that rule",
                grant.rule
            ),
            Self::Undecided(grant) if !peer.is_known() => format!(
                "the server cannot find out whether this caller runs in a pod, and --allow {:?} depends on it; check \
                 the server with pods-api doctor, and keep the process running that opens the connection, or put \
                 --allow unknown or a rule for its user before that rule",
                grant.rule
            ),
            // The API server can report a pod after its container has called, for example when this server
            // reconnects later than the kubelet.
            Self::Undecided(grant) => {
                return Refusal::UnknownPod(format!(
                    "the caller's pod is not known to this server yet, and --allow {:?} depends on it; retry the call \
                     (seen as: {peer})",
                    grant.rule
                ));
            }
            Self::Operation(grant, operation) => format!(
                "the rule for this caller, --allow {:?}, leaves {} out of its methods; change it to {} to allow the \
                 call",
                grant.rule,
                operation.as_str(),
                grant.rule_with(*operation)
            ),
        };
        Refusal::Forbidden(format!("{reason} (seen as: {peer})"))
    }
}

/// Returns the end of the sentence that names the rule for a subject.
fn how_to_admit(policy: &Policy, subject: &Subject) -> String {
    let advice = match policy.chart_value_for(subject) {
        Some(value) => format!(", with helm upgrade --reset-then-reuse-values --set {value}"),
        None if *subject == Subject::Uid(0) => String::new(),
        // The first --allow replaces the default rules.
        None => ", and keep uid=0 for root".to_owned(),
    };
    match subject {
        Subject::ServiceAccount { name, .. } if &**name == "default" => {
            format!("{advice}; other pods share that service account, so better give this one its own")
        }
        _ => advice,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_keeps_the_other_values_and_warns_of_the_default_account() {
        let policy = Policy::new(Vec::new()).set_by_chart(Some("access.accounts".to_owned()));
        let advice = |name: &str| {
            how_to_admit(&policy, &Subject::ServiceAccount { namespace: "shop".into(), name: name.into() })
        };
        assert_eq!(
            advice("agent"),
            ", with helm upgrade --reset-then-reuse-values --set access.accounts.shop_agent.serviceAccount=shop/agent"
        );
        assert!(advice("default").ends_with("give this one its own"));
    }
}
