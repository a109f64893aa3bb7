//! The status of the simulated kubelet. It shares no code with the rules under test.

use pods_api_core::pod::status::{Container, RunState};
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::Time;

use super::kubelet::{ModelKubelet, PodEnding, is_done};
use super::runtime::ModelRuntime;
use super::spec::{ContainerKind, ModelContainer, ModelSpec};
use super::v1;

pub(super) const NEWER_REASON: &str = "Newer";
const RESTARTING_ALL: &str = "RestartingAllContainers";

impl ModelKubelet {
    pub(super) fn update_status(&mut self, spec: &ModelSpec, runtime: &ModelRuntime) {
        let entries: Vec<_> = spec.containers.iter().map(|it| (it, self.entry(it, runtime))).collect();
        let of_kind = |kind| entries.iter().filter(move |(it, _)| it.kind == kind).map(|(_, entry)| entry);
        let has_stopped = self.ending.is_some() && !runtime.has_sandbox() && runtime.running().is_empty();
        let phase = match phase(spec, &entries, has_stopped) {
            _ if self.is_final() => self.status.phase(),
            _ if matches!(self.ending, Some(PodEnding::Evicted | PodEnding::ShutDown)) => "Failed",
            "Succeeded" | "Failed" if self.is_restarting_all => self.status.phase(),
            "Pending" if has_stopped => "Failed",
            "Succeeded" | "Failed" if self.outlasts_containers && !has_stopped && is_done(spec, runtime) => {
                "Running"
            }
            "Succeeded" if spec.has_newer_kubelet => "Failed",
            phase => phase,
        };
        let is_initialized = self.status.conditions.get(1).is_some_and(|it| it.status() == "True")
            || of_kind(ContainerKind::Regular).any(|entry| entry.container_id.is_some())
            || (of_kind(ContainerKind::Init).all(v1::ContainerStatus::ready)
                && of_kind(ContainerKind::Sidecar).all(v1::ContainerStatus::started));
        let is_ready = phase == "Running"
            && entries.iter().all(|(it, entry)| it.kind == ContainerKind::Init || entry.ready());
        let conditions = [
            ("PodReadyToStartContainers", runtime.has_sandbox()),
            ("Initialized", is_initialized),
            ("Ready", is_ready),
            ("ContainersReady", is_ready),
            ("PodScheduled", true),
        ];
        let conditions = conditions.map(|(kind, holds)| v1::PodCondition {
            r#type: Some(kind.into()),
            status: Some(if holds { "True" } else { "False" }.into()),
            ..Default::default()
        });
        let host_ip = format!("192.0.2.{}", self.address);
        let own_ip = (!runtime.sandboxes.is_empty()).then(|| "10.0.0.1".to_owned());
        let ip = if spec.is_on_host_network { Some(host_ip.clone()) } else { own_ip };
        let init = entries.iter().filter(|(it, _)| it.kind != ContainerKind::Regular);
        self.status = v1::PodStatus {
            phase: Some(phase.into()),
            conditions: conditions.into(),
            start_time: self.status.start_time.or(Some(time(runtime.seconds))),
            pod_i_ps: ip.iter().map(|ip| v1::PodIp { ip: Some(ip.clone()) }).collect(),
            pod_ip: ip,
            host_i_ps: vec![v1::HostIp { ip: Some(host_ip.clone()) }],
            host_ip: Some(host_ip),
            init_container_statuses: init.map(|(_, entry)| entry.clone()).collect(),
            container_statuses: of_kind(ContainerKind::Regular).cloned().collect(),
            volume_statuses: vec![Default::default()],
            ..Default::default()
        };
        if spec.has_newer_kubelet {
            self.apply_newer_rules(runtime);
        }
    }

    fn apply_newer_rules(&mut self, runtime: &ModelRuntime) {
        let has_begun = self.status.container_statuses.iter().any(v1::ContainerStatus::started);
        let for_sandbox = self.is_final() || (runtime.has_sandbox() && !has_begun);
        self.status.conditions[0].status = Some(if for_sandbox { "True" } else { "False" }.into());
        self.status.conditions[2].status = Some("False".into());
        for condition in &mut self.status.conditions {
            condition.reason = Some(NEWER_REASON.into());
        }
        self.status.reason = Some(NEWER_REASON.into());
    }

    fn entry(&self, container: &ModelContainer, runtime: &ModelRuntime) -> v1::ContainerStatus {
        let mut entries = self.status.init_container_statuses.iter().chain(&self.status.container_statuses);
        let mut entry = entries.find(|entry| entry.name() == container.name).cloned().unwrap_or_default();
        let old = entry.state.clone().unwrap_or_else(|| waiting(""));
        let mut runs = runtime.named(container.name);
        let newest = runs.next();
        if let Some(newest) = newest {
            entry.container_id = Some(id_of(newest));
            entry.restart_count = Some(newest.restart_count);
            entry.state = Some(state(newest));
            if let Some(previous) = runs.next() {
                entry.last_state = Some(state(previous));
            }
            if self.backing_off.contains(container.name) && self.ending.is_none() {
                entry.last_state = entry.state.replace(waiting("CrashLoopBackOff"));
            }
        } else if self.is_restarting_all && old.waiting.is_none() {
            entry.last_state = Some(killed(RESTARTING_ALL));
            entry.state = Some(waiting(RESTARTING_ALL));
            entry.restart_count = Some(entry.restart_count() + 1);
            if old.terminated.is_none() {
                entry.container_id = None;
            }
        } else if old.terminated.is_none() {
            entry.state = Some(waiting("PodInitializing"));
            entry.container_id = None;
            if old.running.is_some() && entry.last_state.is_none() {
                entry.last_state = Some(killed("ContainerStatusUnknown"));
                entry.restart_count = Some(entry.restart_count() + 1);
            }
        }
        if newest.is_none() && self.is_blocked && runtime.has_sandbox() {
            let state = entry.state.replace(waiting("CreateContainerConfigError"));
            entry.last_state = state.filter(|it| it.terminated.is_some()).or(entry.last_state);
        }
        let running = newest.filter(|it| it.state == RunState::Running);
        let is_ready = match container.kind {
            ContainerKind::Init => exit(entry.state.as_ref()).is_some_and(|exit| exit.exit_code() == 0),
            _ => running.is_some_and(|it| !container.has_probes || self.ready.contains(&it.id)),
        };
        v1::ContainerStatus {
            name: Some(container.name.into()),
            ready: Some(is_ready),
            started: Some(running.is_some()),
            ..entry
        }
    }
}

fn phase(
    spec: &ModelSpec,
    entries: &[(&ModelContainer, v1::ContainerStatus)],
    has_stopped: bool,
) -> &'static str {
    let mut is_pending = false;
    let mut continues = false;
    let mut has_failed = false;
    for (container, entry) in entries {
        let exit =
            exit(entry.state.as_ref()).or(exit(entry.last_state.as_ref())).filter(|_| !entry.started());
        let Some(exit) = exit else {
            is_pending |= container.kind == ContainerKind::Init || !entry.started();
            continues = true;
            continue;
        };
        let restarts = spec.restarts(container, exit.exit_code()) || exit.reason() == RESTARTING_ALL;
        if container.kind == ContainerKind::Regular {
            continues |= restarts && !has_stopped;
            has_failed |= exit.exit_code() != 0;
        } else if exit.exit_code() != 0 && !restarts {
            return "Failed";
        }
    }
    match (is_pending, continues, has_failed) {
        (true, ..) => "Pending",
        (_, true, _) => "Running",
        (.., true) => "Failed",
        _ => "Succeeded",
    }
}

fn state(container: &Container) -> v1::ContainerState {
    let started_at = container.started_at.map(|at| time(at.seconds()));
    let is_running = container.state == RunState::Running;
    let terminated = (!is_running).then(|| v1::ContainerStateTerminated {
        exit_code: Some(container.exit_code),
        reason: Some(container.reason.to_string()),
        container_id: Some(id_of(container)),
        started_at,
        ..Default::default()
    });
    v1::ContainerState {
        waiting: None,
        running: is_running.then_some(v1::ContainerStateRunning { started_at }),
        terminated,
    }
}

/// The exit that the kubelet makes up for a container that the runtime no longer has.
fn killed(reason: &str) -> v1::ContainerState {
    let exit = v1::ContainerStateTerminated {
        exit_code: Some(137),
        reason: Some(reason.into()),
        ..Default::default()
    };
    v1::ContainerState { terminated: Some(exit), ..Default::default() }
}

fn waiting(reason: &str) -> v1::ContainerState {
    let waiting = v1::ContainerStateWaiting { reason: Some(reason.into()), message: None };
    v1::ContainerState { waiting: Some(waiting), ..Default::default() }
}

pub(super) fn exit(state: Option<&v1::ContainerState>) -> Option<&v1::ContainerStateTerminated> {
    state?.terminated.as_ref()
}

pub(super) fn time(seconds: i64) -> Time {
    Time { seconds: Some(seconds), nanos: None }
}

fn id_of(container: &Container) -> String {
    format!("containerd://{}", container.id)
}
