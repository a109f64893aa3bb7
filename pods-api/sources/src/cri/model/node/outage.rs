//! The server's own probes, and the times in which no report of the kubelet arrives.
//!
//! Probes run whenever the server asks for them, so the other checks cover them. Each run also ends with each
//! [`Cut`], in which no report is late, because only then is the right readiness known.

use std::time::{Duration, Instant};

use pods_api_core::pod::outage::{NodeReadiness, ProbeOutcome};
use pods_api_core::pod::status::is_marked;
use pods_api_core::pod::{RuntimeHint, SourceId, SourcePod};
use prost::Message as _;

use super::super::spec::UID;
use super::ModelStep::{Call, Exit, List, Probe, Wait};
use super::{Checked, ModelNode, Update, encode, entries, source_pod, v1};

/// The default `failureThreshold`.
const THRESHOLD: usize = 3;

/// Why the kubelet's reports stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cut {
    /// The whole node is cut off, and the node controller marks the pod.
    Node,
    /// Only the kubelet is, and the Node says so.
    Kubelet,
    /// The same, but the server cannot read the Node.
    KubeletOfUnreadNode,
    /// The mirror is deleted, and admission refuses a new one.
    Mirror,
}

pub(super) struct ProbeState {
    /// Another generator, so that probes leave the steps of the rare seeds as they are.
    random: fastrand::Rng,
    /// Whether a firewall drops the server's probes, but not the kubelet's.
    has_firewall: bool,
    /// Since when the store knows that the API server is down.
    down_since: Option<Instant>,
    /// The last time at which that had lasted for five seconds since the server has started, or the kubelet
    /// was cut off.
    outage_at: Option<Instant>,
    /// Whether the last pod that the store got from the API server has a report without the mark.
    has_report: bool,
}

impl ProbeState {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(!seed);
        Self {
            has_firewall: random.u8(..4) == 0,
            random,
            down_since: None,
            outage_at: None,
            has_report: false,
        }
    }

    pub(super) fn observe(&mut self, update: &Update, now: Instant) {
        self.advance(now);
        match update {
            Update::Disconnected(SourceId::ApiServer) | Update::Saved { .. } => {
                self.down_since.get_or_insert(now);
            }
            Update::Connected(SourceId::ApiServer) => self.down_since = None,
            Update::Set { source: SourceId::ApiServer, pods }
            | Update::Changes { source: SourceId::ApiServer, pods, .. } => {
                let status = |pod: &SourcePod| v1::Pod::decode(&*pod.pod).unwrap().status.unwrap_or_default();
                self.has_report =
                    pods.iter().any(|pod| status(pod).start_time.is_some() && !is_marked(&pod.pod));
            }
            _ => {}
        }
    }

    pub(super) fn restart_server(&mut self) {
        self.down_since = None;
        self.outage_at = None;
        self.has_report = false;
    }

    fn advance(&mut self, now: Instant) {
        if self.down_since.is_some_and(|since| (now - since).as_secs() >= 5) {
            self.outage_at = Some(now);
        }
    }
}

impl ModelNode {
    /// Checks that the server probes only a pod whose reports do not arrive, and runs the probes at random.
    pub(super) fn advance_probes(&mut self) -> Checked {
        self.probes.advance(self.now.instant);
        if !self.is_probing() || !self.can_take(Wait) {
            return Ok(());
        }
        if self.probes.has_report && self.probes.outage_at.is_none() {
            return Err("the server probes a pod whose reports arrive".into());
        }
        if self.probes.random.u8(..8) == 0 { self.run_probes() } else { Ok(()) }
    }

    fn is_probing(&self) -> bool {
        !self.server.store.outage_reports().borrow().targets.is_empty()
    }

    fn run_probes(&mut self) -> Checked {
        let targets = self.server.store.outage_reports().borrow().targets.clone();
        let runs = targets.into_iter().map(|target| {
            let id = &target.probe.container;
            let outcome = match self.kubelet.ready.contains(id) && !self.runtime.dead.contains_key(id) {
                _ if self.probes.has_firewall => ProbeOutcome::Inconclusive,
                true => ProbeOutcome::Success,
                false => ProbeOutcome::Failure,
            };
            self.trace.push(format!("probe of {id}: {outcome:?}"));
            (target, outcome)
        });
        self.server.store.apply_probes(runs, self.now);
        self.check_served(Probe)
    }

    /// Lets time pass, in which the probes reach their thresholds.
    pub(super) fn probe_for(&mut self, seconds: u8) -> Checked {
        self.now.instant += Duration::from_secs(seconds.into());
        self.now.unix_seconds += i64::from(seconds);
        for _ in 0..=THRESHOLD {
            self.run_probes()?;
        }
        Ok(())
    }

    /// Stops the reports of a quiet node in each way, and changes its pod meanwhile.
    pub(super) fn live_without_reports(&mut self) -> Checked {
        let of_kubelet = if self.probes.random.bool() { Cut::Kubelet } else { Cut::KubeletOfUnreadNode };
        self.live_through(Cut::Node)?;
        self.live_through(of_kubelet)?;
        if self.spec.is_static {
            self.live_through(Cut::Mirror)?;
        }
        Ok(())
    }

    fn live_through(&mut self, cut: Cut) -> Checked {
        // Few random runs end with a healthy backend.
        if self.random.u8(..4) > 0 {
            self.kubelet.ready.extend(self.runtime.running());
            self.report_current_state();
            self.read_pod_again()?;
        }
        let is_lasting =
            self.kubelet.ending.is_none() && self.kubelet.plan.is_empty() && self.runtime.has_sandbox();
        if !is_lasting || self.shown.phase() != "Running" || self.spec.has_newer_kubelet {
            return Ok(());
        }
        self.trace.push(format!("{cut:?} is cut off, firewall: {}", self.probes.has_firewall));
        let before = readiness(&self.shown);
        let mut marked = self.written.clone();
        marked.conditions[2].status = Some("False".into());
        if cut == Cut::Node {
            self.socket.disconnect();
            self.api_server.disconnect();
        }
        self.read_node(cut, NodeReadiness::Unknown)?;
        self.api_server.report((cut != Cut::Mirror).then(|| encode(&self.pod, &marked)));
        self.deliver_all()?;
        if readiness(&self.shown) != before {
            return Err("readiness changes although the pod has not".into());
        }
        let is_probed = match cut {
            Cut::Node => true,
            Cut::Kubelet | Cut::Mirror => !self.has_socket,
            // The node controller marks only a ready pod.
            Cut::KubeletOfUnreadNode => !self.has_socket && before.0,
        };
        if !is_probed && self.is_probing() {
            return Err("the server probes a pod whose reports arrive".into());
        }
        for _ in 0..if is_probed { self.random.u8(1..5) } else { 0 } {
            self.change_without_reports(cut)?;
        }

        self.trace.push("the server is connected, but not yet the kubelet".into());
        let before = readiness(&self.shown);
        self.api_server.connect();
        self.read_node(cut, NodeReadiness::Reported)?;
        for seconds in [0, 5] {
            self.deliver_all()?;
            self.probe_for(seconds)?;
            self.read_pod_again()?;
            if readiness(&self.shown) != before {
                return Err("readiness changes at the end of the partition".into());
            }
        }
        self.connect();
        self.write_to_api_server();
        self.deliver_all()?;
        if self.is_probing() {
            return Err("the server probes although the kubelet agrees".into());
        }
        // From here on, the outage is no reason for a probe.
        self.probe_for(125)?;
        self.probes.outage_at = None;
        Ok(())
    }

    /// Gives the store the Node's condition, if the server reads it in this cut.
    fn read_node(&mut self, cut: Cut, readiness: NodeReadiness) -> Checked {
        if cut != Cut::Kubelet {
            return Ok(());
        }
        self.trace.push(format!("the Node's readiness is {readiness:?}"));
        self.probes.outage_at = Some(self.now.instant);
        self.server.store.apply_node_readiness(readiness, self.now);
        self.check_served(Probe)
    }

    /// Delivers all reports, and makes the store decide the status anew.
    fn read_pod_again(&mut self) -> Checked {
        self.server.receive_hint(RuntimeHint::UnknownContainer(UID.into()), self.now);
        self.take(Call)?;
        self.deliver_all()
    }

    fn change_without_reports(&mut self, cut: Cut) -> Checked {
        let (_, before) = readiness(&self.shown);
        match self.random.u8(..6) {
            0 => {
                self.trace.push("the server restarts".into());
                self.restart_server();
                self.server.connect();
                let pods = self.served.iter().map(|pod| source_pod(pod)).collect();
                self.api_server.updates.push_front(Update::Saved { pods });
                if cut != Cut::Node {
                    self.api_server.connect();
                }
                self.read_node(cut, NodeReadiness::Unknown)?;
            }
            1 => self.take(Exit)?,
            _ => self.take(Probe)?,
        }
        self.finish_kubelet_plan();
        for _ in 0..2 {
            self.take(List)?;
            self.take(Call)?;
            self.deliver_all()?;
            self.probe_for(if cut == Cut::Mirror { 30 } else { 5 })?;
        }
        let (_, shown) = readiness(&self.shown);
        let (_, healthy) = readiness(&self.kubelet.status);
        if before.iter().any(|id| healthy.contains(id) && !shown.contains(id)) {
            return Err("a healthy container is no longer ready".into());
        }
        if shown != healthy && !self.probes.has_firewall {
            return Err("readiness does not follow the probes".into());
        }
        Ok(())
    }
}

/// Whether the pod is ready, and the IDs of its containers that run and are ready.
fn readiness(status: &v1::PodStatus) -> (bool, Vec<String>) {
    let is_ready = status.conditions.iter().any(|it| (it.r#type(), it.status()) == ("Ready", "True"));
    let ready = entries(status).filter(|entry| entry.ready() && entry.started());
    (is_ready, ready.map(|entry| entry.container_id().to_owned()).collect())
}
