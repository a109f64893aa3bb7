//! The caller of a connection, and what the access policy grants it.

use std::sync::{Arc, OnceLock};

use pods_api_wire::number;
use pods_api_wire::varint::last_field;

use super::denial::Denial;
use crate::access::{Decision, Grant, Peer, PeerKey, Policy, Share, Undecided};
use crate::pod::{PodStore, Snapshot};

/// The caller of a connection. It stores the policy's decision as soon as there is one, which for most
/// callers is at once. Later calls only read it. If a change of the entries outdates it, the connection ends.
#[derive(Debug)]
pub struct Caller {
    /// Who connected.
    pub peer: Peer,
    /// The caller's share of the server's resources.
    pub share: Arc<Share>,
    /// The connection's thread or the control thread sets it, whichever decides first. The entries change on
    /// the control thread, so neither stores an outdated decision after the connection has checked it.
    decision: OnceLock<Decision>,
    /// Stands in for `decision` while that would be provisional.
    provisional: OnceLock<Decision>,
    is_admitted_by_label: bool,
    /// The first lookup of a process sets it, because it never changes.
    has_host_pid: OnceLock<bool>,
}

impl Caller {
    pub(super) fn new(peer: Peer, share: Arc<Share>) -> Self {
        Self {
            peer,
            share,
            decision: OnceLock::new(),
            provisional: OnceLock::new(),
            is_admitted_by_label: false,
            has_host_pid: OnceLock::new(),
        }
    }

    /// Grants everything, without an access rule.
    pub(super) fn admitted_by_label(mut self) -> Self {
        if let Some(decision) = self.decision.get_mut() {
            decision.grant = Some(Arc::new(Grant::of_everything("the label pods-api/view")));
        }
        Self { is_admitted_by_label: true, ..self }
    }

    /// Whether no access rule restricts the caller, so that the cluster must allow each of its requests.
    pub fn is_admitted_by_label(&self) -> bool {
        self.is_admitted_by_label
    }

    /// Returns what the policy grants the caller.
    pub(super) fn grant(&self, policy: &Policy, store: &PodStore) -> Result<&Arc<Grant>, Denial> {
        let decision = self.decide(policy, store).map_err(Denial::Undecided)?;
        decision.grant.as_ref().ok_or_else(|| decision.entry().cloned().map_or(Denial::NoRule, Denial::Entry))
    }

    /// Returns the stored decision, or else asks the policy.
    pub(super) fn decide(&self, policy: &Policy, store: &PodStore) -> Result<&Decision, Undecided> {
        if let Some(decision) = self.decision.get() {
            return Ok(decision);
        }
        self.decide_with(policy, &store.load())
    }

    fn decide_with(&self, policy: &Policy, pods: &Snapshot) -> Result<&Decision, Undecided> {
        let decision = policy.decide(&self.peer, pods)?;
        let stored = if decision.is_provisional { &self.provisional } else { &self.decision };
        Ok(stored.get_or_init(|| decision))
    }

    /// Whether the caller has the process IDs of the server, as far as its pod tells. `None` while the server
    /// lacks that pod.
    pub(super) fn has_node_pids(&self, policy: &Policy, store: &PodStore) -> Option<bool> {
        let Some(uid) = self.peer.pod().filter(|uid| policy.own_pod() != Some(*uid)) else {
            return Some(true);
        };
        if let Some(known) = self.has_host_pid.get() {
            return Some(*known);
        }
        let pods = store.load();
        let host_pid = last_field(pods.get_or_deleted(uid.as_str())?.view().spec, number::SPEC_HOST_PID);
        Some(*self.has_host_pid.get_or_init(|| host_pid.is_some_and(|field| field.varint() == Some(1))))
    }

    /// The stored decision.
    pub(super) fn decision(&self) -> Option<&Decision> {
        self.decision.get().or_else(|| self.provisional.get())
    }
}

/// Whether two processes are in the same pod or, outside of pods, run the same executable as the same user.
/// If an executable is unknown, only the programs of root are compared, by their names.
pub(super) fn is_same_program(one: &Peer, other: &Peer) -> bool {
    if one.pod().is_some() || other.pod().is_some() {
        return one.pod() == other.pod();
    }
    let is_same_of_root = matches!(one.key(), PeerKey::RootProgram(_))
        && one.key() == other.key()
        && one.is_known()
        && other.is_known();
    let has_same_executable = one.executable.is_some() && one.executable == other.executable;
    is_same_of_root || (one.uid == other.uid && has_same_executable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Identity;
    use crate::pod::testing::{PodSketch, snapshot_of};

    #[test]
    fn rule_about_a_static_pod_applies_once_that_pod_has_arrived() {
        const UID: &str = "0123456789abcdef0123456789abcdef";
        let rules = ["namespace=kube-system,profile=redacted", "uid=0"];
        let policy = Policy::new(rules.iter().map(|rule| rule.parse().unwrap()).collect());
        let identity = Identity::Pod { uid: UID.into(), container: None };
        let caller = Caller::new(Peer { identity, ..Peer::unknown(0, 0) }, Share::alone());
        let rule = |pods: &[PodSketch]| {
            let decision = caller.decide_with(&policy, &snapshot_of(pods)).unwrap();
            decision.grant.as_ref().unwrap().rule.to_string()
        };

        assert_eq!(rule(&[]), rules[1]);
        assert_eq!(rule(&[PodSketch::new(UID).namespace("kube-system")]), rules[0]);
        assert!(!caller.decision().unwrap().is_provisional);
    }

    #[test]
    fn program_is_the_pod_or_the_executable_and_the_user() {
        let run = |executable: &str, peer: Peer| Peer { executable: Some(executable.into()), ..peer };
        let agent = run("/bin/agent", Peer::on_host(1000, 0));
        assert!(is_same_program(&agent, &agent));
        assert!(!is_same_program(&agent, &run("/bin/other", Peer::on_host(1000, 0))));
        assert!(!is_same_program(&agent, &run("/bin/agent", Peer::on_host(1001, 0))));
        let pod = Peer::of_pod("u1".into());
        assert!(!is_same_program(&agent, &run("/bin/agent", pod.clone())));
        assert!(is_same_program(&run("/bin/other", pod.clone()), &pod));
        // Unknown executables may be different.
        assert!(!is_same_program(&Peer::on_host(1000, 0), &Peer::on_host(1000, 0)));
    }
}
