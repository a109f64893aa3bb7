//! One run: all parts take steps in a random order, and a client checks each status that it gets.

mod outage;
mod quiet;
mod reboot;
mod rest;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use pods_api_core::pod::status::revise_saved;
use pods_api_core::pod::status::testing::{containers, status};
use pods_api_core::pod::testing::StatusHistory;
use pods_api_core::pod::{ContainerId, Now, RuntimeHint, SourceId, Update, status_of};
use prost::Message as _;

use super::kubelet::{KubeletAction, ModelKubelet, PodEnding, SandboxStart};
use super::kubelet_status::{exit, time};
use super::reports::{ReportWatch, encode, future_fields, source_pod};
use super::runtime::ModelRuntime;
use super::server::ModelServer;
use super::spec::{ModelSpec, RULE_CODE};
use super::{ModelStep, v1};
use outage::ProbeState;
use reboot::BootState;

/// An error says which invariant is broken.
type Checked = Result<(), String>;

pub(super) struct ModelNode {
    pub(super) random: Rng,
    /// What has happened, for the report of a failure.
    pub(super) trace: Vec<String>,
    spec: ModelSpec,
    pod: v1::Pod,
    has_socket: bool,
    has_events: bool,
    has_ebpf: bool,
    now: Now,
    runtime: ModelRuntime,
    kubelet: ModelKubelet,
    socket: ReportWatch,
    api_server: ReportWatch,
    /// The last status that the kubelet has written to the API server.
    written: v1::PodStatus,
    server: ModelServer,
    boot: BootState,
    probes: ProbeState,
    /// Whether all reports are being delivered before a dispute ends.
    is_catching_up: bool,
    /// The last pod that the client got, which is also the saved one, and its status.
    served: Option<Bytes>,
    shown: v1::PodStatus,
    history: StatusHistory,
    /// The containers whose OOM kill the server has learned of while it showed them as running.
    known_oom_kills: BTreeSet<String>,
}

impl ModelNode {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let spec = ModelSpec::random(&mut random);
        let has_socket = random.bool();
        let has_events = random.bool();
        let has_ebpf = random.u8(..4) > 0;
        // A store reads the real clock when it starts. All simulated times are later.
        let now = Now { instant: Instant::now() + Duration::from_secs(3_600), unix_seconds: 1_000 };
        let mut node = Self {
            trace: vec![format!("{spec:?}, socket: {has_socket}, events: {has_events}, eBPF: {has_ebpf}")],
            pod: spec.to_pod(),
            server: ModelServer::new(has_events, has_ebpf, 0, now),
            random,
            spec,
            has_socket,
            has_events,
            has_ebpf,
            now,
            runtime: ModelRuntime::default(),
            kubelet: ModelKubelet::default(),
            socket: ReportWatch::new(SourceId::Upstream),
            api_server: ReportWatch::new(SourceId::ApiServer),
            written: v1::PodStatus::default(),
            boot: BootState::default(),
            probes: ProbeState::new(seed),
            is_catching_up: false,
            served: None,
            shown: v1::PodStatus::default(),
            history: StatusHistory::default(),
            known_oom_kills: BTreeSet::new(),
        };
        node.api_server.report(Some(encode(&node.pod, &status("Pending").build())));
        node.restart_server();
        node.connect();
        node
    }

    pub(super) fn set_sandbox_start(&mut self, start: SandboxStart) {
        self.trace.push(format!("{start:?}"));
        self.kubelet.sandbox_start = start;
    }

    pub(super) fn take(&mut self, step: ModelStep) -> Checked {
        self.now.instant += Duration::from_millis(10);
        self.runtime.seconds = self.now.unix_seconds;
        if !self.can_take(step) {
            return Ok(());
        }
        self.end_dispute()?;
        self.advance_probes()?;
        if step >= ModelStep::LoseHints {
            self.trace.push(format!("{step:?}"));
        }
        let running = self.random.choice(self.runtime.running());
        match (step, running) {
            (ModelStep::Kubelet, _) => _ = self.run_kubelet(),
            (ModelStep::WriteToApiServer, _) => self.write_to_api_server(),
            (ModelStep::Exit, Some(id)) => {
                self.runtime.end_process(&id, [0, 0, 0, 1, RULE_CODE, 137][self.random.usize(..6)]);
                self.trace.push(format!("{id} exits with {}", self.runtime.dead[&id]));
            }
            (ModelStep::NoticeExit, Some(id)) => self.runtime.notice_end(&id, false),
            (ModelStep::Probe, Some(id)) if !self.kubelet.ready.remove(&id) => {
                self.kubelet.ready.extend([id]);
            }
            (ModelStep::ReceiveHint, _) => self.receive_hint()?,
            (ModelStep::ReceiveEvent, _) => {
                if let Some(event) = self.runtime.events.pop_front() {
                    self.server.receive_event(event, self.now);
                }
            }
            (ModelStep::Call, _) => self.server.call(&self.runtime, self.now),
            (ModelStep::ReceiveAnswer | ModelStep::FailRead, _) if !self.server.answers.is_empty() => {
                let index = self.random.usize(..self.server.answers.len());
                self.server.receive_answer(index, step == ModelStep::FailRead, self.now);
            }
            (ModelStep::FromRuntime | ModelStep::FromKubelet | ModelStep::FromApiServer, _) => {
                self.update_store(step)?;
            }
            (ModelStep::List, _) => self.server.tracker.request_list(),
            (ModelStep::Connect, _) => self.connect(),
            (ModelStep::Wait, _) => {
                let seconds = self.random.u8(1..8);
                self.now.instant += Duration::from_secs(seconds.into());
                self.now.unix_seconds += i64::from(seconds);
            }
            (ModelStep::LoseHints, _) => self.runtime.hints = [RuntimeHint::Everything].into(),
            (ModelStep::LoseEvents, _) => self.runtime.events.clear(),
            (ModelStep::OutOfMemory, Some(id)) => self.runtime.kill_for_memory(&id),
            (ModelStep::KillMonitor, Some(id)) => {
                // An init container that had succeeded then runs again.
                self.kubelet.has_started_over |= self.runtime.dead.get(&id) == Some(&0);
                self.runtime.notice_end(&id, true);
            }
            // Without any report of the kubelet, a static pod that has lost its sandbox looks as if it had
            // ended.
            (ModelStep::KillSandbox, _) if !self.spec.is_static || self.spec.policy == "Always" => {
                self.runtime.stop_sandbox();
            }
            (ModelStep::Delete, _) if self.spec.is_static => {
                let new_mirror = encode(&self.pod, &status("Pending").build());
                self.api_server.report(None);
                self.api_server.report(Some(new_mirror));
            }
            (ModelStep::Delete, _) => {
                self.pod.metadata.get_or_insert_default().deletion_timestamp = Some(time(1));
                self.kubelet.ending.get_or_insert(PodEnding::Deleted);
            }
            // Only the kubelet's report shows that a pod which exits with 0 was evicted, and here it can be
            // late.
            (ModelStep::Evict, _)
                if self.spec.has_deadline || (self.spec.policy == "Always" && !self.spec.is_static) =>
            {
                self.kubelet.ending.get_or_insert(PodEnding::Evicted);
            }
            (ModelStep::RestartRuntime, _) => self.server.disconnect(),
            (ModelStep::RestartKubelet, _) if self.has_socket => {
                self.socket.disconnect();
                self.socket.report(Some(encode(&self.pod, &status("Pending").build())));
                self.kubelet.backing_off.clear();
            }
            (ModelStep::RestartApiServer, _) => self.api_server.disconnect(),
            (ModelStep::RestartServer, _) => self.restart_server(),
            _ => {}
        }
        let is_final = matches!(self.shown.phase(), "Succeeded" | "Failed") && !self.boot.may_run_again;
        match self.runtime.running().iter().find(|id| is_final && !self.runtime.dead.contains_key(*id)) {
            Some(id) => Err(format!("{id} runs after a final phase")),
            None => Ok(()),
        }
    }

    /// Returns whether the kubelet has changed the runtime. Otherwise it has made a new status.
    fn run_kubelet(&mut self) -> bool {
        if let Some(action) = self.kubelet.act(&mut self.runtime, &mut self.random) {
            self.trace.push(format!("kubelet: {action:?}"));
            if matches!(action, KubeletAction::ReportSandbox) {
                self.socket.report(Some(encode(&self.pod, &self.kubelet.status)));
            }
            return true;
        }
        self.kubelet.outlasts_containers = self.spec.has_newer_kubelet && self.has_socket;
        self.kubelet.sync(&self.spec, &self.runtime, &mut self.random);
        self.trace.push(format!("kubelet: {}", describe(&self.kubelet.status)));
        self.socket.report(Some(encode(&self.pod, &self.kubelet.status)));
        false
    }

    /// Whether the kubelet's status has a final phase although the pod has not stopped. Only its own socket
    /// shows that phase, and the API server keeps the one that it has.
    fn is_report_early(&self) -> bool {
        self.kubelet.is_final()
            && (self.runtime.has_sandbox() || entries(&self.kubelet.status).any(v1::ContainerStatus::started))
    }

    fn write_to_api_server(&mut self) {
        if self.kubelet.status.phase.is_some() {
            let before = std::mem::replace(&mut self.written, self.kubelet.status.clone());
            if self.is_report_early() {
                self.written.phase = before.phase.or(Some("Pending".into()));
            }
            self.api_server.report(Some(encode(&self.pod, &self.written)));
        }
    }

    fn connect(&mut self) {
        self.server.connect();
        if !self.boot.is_api_server_down {
            self.api_server.connect();
        }
        if self.has_socket && self.has_kubelet() {
            self.socket.connect();
        }
    }

    fn restart_server(&mut self) {
        self.server = ModelServer::new(self.has_events, self.has_ebpf, self.boot.booted_at, self.now);
        self.known_oom_kills.clear();
        self.probes.restart_server();
        self.runtime.hints.clear();
        self.runtime.events.clear();
        let has_rebooted = self.boot.saved_in != self.runtime.boot;
        let saved: Vec<_> =
            self.served.iter().map(|pod| revise_saved(source_pod(pod), has_rebooted, self.now)).collect();
        let pods = if self.spec.is_static {
            vec![encode(&self.pod, &status("Pending").build())]
        } else {
            Vec::new()
        };
        self.server.store.apply(
            [Update::Shown(saved.clone()), Update::Set { source: SourceId::Manifest, pods }],
            self.now,
        );
        self.socket.is_connected = false;
        self.socket.updates.clear();
        self.api_server.disconnect();
        if !saved.is_empty() && (self.boot.is_api_server_down || self.random.bool()) {
            self.api_server.updates.push_front(Update::Saved { pods: saved });
        }
    }

    fn receive_hint(&mut self) -> Checked {
        let Some(hint) = self.runtime.hints.pop_front() else { return Ok(()) };
        self.trace.push(format!("kernel: {hint:?}"));
        self.server.receive_hint(hint.clone(), self.now);
        let (RuntimeHint::Exited(id, _) | RuntimeHint::OutOfMemory(id)) = &hint else { return Ok(()) };
        if !self.server.watched.contains(id) || !self.server.has_sent_all {
            return Ok(());
        }
        while !self.server.updates.is_empty() {
            self.update_store(ModelStep::FromRuntime)?;
        }
        if !self.shows_running(id) || !self.runtime.running().contains(id) {
            return Ok(());
        }
        self.known_oom_kills.insert(format!("containerd://{id}"));
        // Nothing that has happened before turns the kernel's help off.
        if matches!(hint, RuntimeHint::Exited(..)) {
            Err(format!("the kernel's exit of {id} is not shown"))
        } else {
            Ok(())
        }
    }

    fn shows_running(&self, id: &ContainerId) -> bool {
        self.server.served().is_some()
            && entries(&self.shown)
                .any(|entry| entry.started() && entry.container_id().ends_with(id.as_str()))
    }

    fn update_store(&mut self, from: ModelStep) -> Checked {
        let updates = match from {
            ModelStep::FromKubelet => &mut self.socket.updates,
            ModelStep::FromApiServer => &mut self.api_server.updates,
            _ => &mut self.server.updates,
        };
        let Some(update) = updates.pop_front() else { return Ok(()) };
        if let Update::Live { pods } | Update::LiveSet { pods, .. } = &update {
            self.server.has_read_pod =
                pods.iter().all(|(_, it)| !it.is_running() || !it.containers().is_empty());
        }
        self.probes.observe(&update, self.now.instant);
        self.server.store.apply([update], self.now);
        self.check_served(from)
    }

    fn check_served(&mut self, from: ModelStep) -> Checked {
        let Some(pod) = self.server.served() else { return Ok(()) };
        if self.served.as_ref() != Some(&pod) {
            self.check_change(pod, from)?;
        }
        self.check_boot()
    }

    fn check_change(&mut self, pod: Bytes, from: ModelStep) -> Checked {
        let status = status_of(self.served.insert(pod)).unwrap_or_default();
        let had_sandbox = has_sandbox(&self.shown);
        self.shown = v1::PodStatus::decode(status).unwrap();
        self.trace.push(format!("  SHOWN {from:?}: {}", describe(&self.shown)));
        if self.spec.has_newer_kubelet
            || self.boot.may_run_again
            || self.boot.has_shut_down && self.shown.phase() == "Failed"
        {
            self.history.forget_phase();
        }
        if self.boot.may_count_again {
            self.history.forget_restart_counts();
        }
        self.history.add(&self.shown, self.kubelet.has_started_over)?;
        // A newer kubelet has other rules for this condition. Without the runtime, a late report from another
        // source looks like the end of the sandbox.
        let loses_sandbox = had_sandbox && !has_sandbox(&self.shown) && !self.spec.has_newer_kubelet;
        if loses_sandbox && self.server.has_read_pod && self.runtime.sandbox_ends == 0 {
            return Err("the pod is shown as having lost a sandbox that is ready".into());
        }
        let mut exits = entries(&self.shown).filter_map(|entry| exit(entry.state.as_ref()));
        if exits.any(|it| self.known_oom_kills.contains(it.container_id()) && it.reason() == "Completed") {
            return Err("a container is completed after an OOM kill".into());
        }
        if future_fields(status).any(|count| count > 1 || count != self.shown.volume_statuses.len()) {
            return Err("a field of the kubelet's status does not come once".into());
        }
        Ok(())
    }
}

fn entries(status: &v1::PodStatus) -> impl Iterator<Item = &v1::ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses)
}

fn has_sandbox(status: &v1::PodStatus) -> bool {
    status.conditions.iter().any(|it| it.r#type() == "PodReadyToStartContainers" && it.status() == "True")
}

fn describe(status: &v1::PodStatus) -> String {
    let conditions: String = status.conditions.iter().flat_map(|it| it.status().chars().next()).collect();
    format!("{} {conditions} {}", status.phase(), containers(status))
}
