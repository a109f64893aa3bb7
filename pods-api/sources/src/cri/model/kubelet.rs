//! The simulated kubelet: looks at the runtime, reports a status, and then acts on what it saw, however old
//! that gets.

use std::collections::{BTreeSet, VecDeque};

use fastrand::Rng;
use pods_api_core::pod::ContainerId;
use pods_api_core::pod::status::RunState;

use super::runtime::ModelRuntime;
use super::spec::{ContainerKind, ModelContainer, ModelSpec, RULE_CODE, RuleAction};
use super::v1;

#[derive(Default)]
pub(super) struct ModelKubelet {
    /// The last status. [`ModelKubelet::update_status`] makes the next one.
    pub(super) status: v1::PodStatus,
    /// Why the pod has to end.
    pub(super) ending: Option<PodEnding>,
    /// The containers whose readiness probe succeeds.
    pub(super) ready: BTreeSet<ContainerId>,
    /// The names of the containers that wait before a restart.
    pub(super) backing_off: BTreeSet<&'static str>,
    pub(super) is_restarting_all: bool,
    /// Whether init containers may have run a second time.
    pub(super) has_started_over: bool,
    /// Whether it cannot create containers, for example because a Secret is gone.
    pub(super) is_blocked: bool,
    /// Whether a newer kubelet leaves a pod running after its last container.
    pub(super) outlasts_containers: bool,
    /// The last byte of the node's address.
    pub(super) address: u8,
    pub(super) sandbox_start: SandboxStart,
    pub(super) plan: VecDeque<KubeletAction>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodEnding {
    Deleted,
    Evicted,
    /// The node shuts down gracefully.
    ShutDown,
}

/// What others can see of a sandbox before its first container.
#[derive(Debug, Default, Clone, Copy)]
pub(super) enum SandboxStart {
    /// The kubelet reports it together with that container.
    #[default]
    Unreported,
    /// The kubelet reports it as soon as it is ready.
    Reported,
    /// Before that, the runtime also lists it as not ready, as cri-dockerd does.
    ListedAndReported,
}

#[derive(Debug)]
pub(super) enum KubeletAction {
    CreateSandbox,
    RunSandbox,
    ReportSandbox,
    StopSandbox,
    Create(&'static str),
    Start,
    Kill(ContainerId),
    Remove(ContainerId),
}

impl ModelKubelet {
    pub(super) fn is_final(&self) -> bool {
        matches!(self.status.phase(), "Succeeded" | "Failed")
    }

    /// Does the next thing that it has planned. `None` if there is none.
    pub(super) fn act(&mut self, runtime: &mut ModelRuntime, random: &mut Rng) -> Option<KubeletAction> {
        let action = self.plan.pop_front()?;
        match &action {
            KubeletAction::CreateSandbox => runtime.create_sandbox(),
            KubeletAction::RunSandbox => runtime.run_sandbox(),
            KubeletAction::ReportSandbox => self.status.conditions[0].status = Some("True".into()),
            KubeletAction::StopSandbox => runtime.stop_sandbox(),
            KubeletAction::Create(_) if self.is_blocked => {}
            KubeletAction::Create(name) => runtime.create(name),
            KubeletAction::Start => runtime.start(),
            KubeletAction::Kill(id) => {
                runtime.end_process(id, if random.bool() { 0 } else { 137 });
                runtime.notice_end(id, false);
            }
            KubeletAction::Remove(id) => runtime.remove(id),
        }
        Some(action)
    }

    /// Makes a status and a plan from the state of the runtime.
    pub(super) fn sync(&mut self, spec: &ModelSpec, runtime: &ModelRuntime, random: &mut Rng) {
        self.is_restarting_all |= self.ending.is_none()
            && !self.is_final()
            && spec.containers.iter().any(|it| {
                it.rule == Some(RuleAction::RestartAll)
                    && runtime.named(it.name).next().is_some_and(|newest| newest.exit_code == RULE_CODE)
            });
        self.update_status(spec, runtime);
        self.is_restarting_all &= !runtime.containers.is_empty();
        self.has_started_over |= self.is_restarting_all;
        let kills = runtime.running().into_iter().map(KubeletAction::Kill);
        let removals = runtime.containers.iter().rev().map(|it| KubeletAction::Remove(it.id.clone()));
        let is_running = runtime.has_sandbox() || kills.len() > 0;
        let can_continue = runtime.has_sandbox() || runtime.containers.is_empty() || spec.policy != "Never";
        if self.is_restarting_all {
            self.plan.extend(kills.chain(removals));
        } else if self.ending.is_some_and(|it| it != PodEnding::ShutDown) && !is_running {
            self.plan.extend(removals);
        } else if self.ending.is_some() || self.is_final() || !can_continue || is_done(spec, runtime) {
            self.plan.extend(kills.chain([KubeletAction::StopSandbox]));
        } else if runtime.has_sandbox() {
            self.plan_starts(spec, runtime, random);
        } else {
            self.has_started_over |= !runtime.sandboxes.is_empty();
            self.backing_off.clear();
            if self.is_blocked {
                // It removes the init containers that have to run again. That shows only if no others replace
                // them.
                let init = spec.containers.iter().filter(|it| it.kind == ContainerKind::Init);
                let old = init.flat_map(|it| runtime.named(it.name));
                self.plan.extend(old.map(|it| KubeletAction::Remove(it.id.clone())));
            }
            self.plan.extend(kills);
            self.plan_sandbox();
            self.plan.extend([KubeletAction::Create(spec.containers[0].name), KubeletAction::Start]);
        }
    }

    fn plan_sandbox(&mut self) {
        use KubeletAction::{CreateSandbox, ReportSandbox, RunSandbox};
        match self.sandbox_start {
            SandboxStart::Unreported => self.plan.push_back(RunSandbox),
            SandboxStart::Reported => self.plan.extend([RunSandbox, ReportSandbox]),
            SandboxStart::ListedAndReported => self.plan.extend([CreateSandbox, RunSandbox, ReportSandbox]),
        }
    }

    fn plan_starts(&mut self, spec: &ModelSpec, runtime: &ModelRuntime, random: &mut Rng) {
        let is_initialized = is_initialized(spec, runtime);
        for container @ &ModelContainer { name, kind, has_probes, .. } in &spec.containers {
            let old = runtime.named(name).skip(2);
            self.plan.extend(old.map(|it| KubeletAction::Remove(it.id.clone())));
            let newest = if kind == ContainerKind::Regular {
                runtime.named(name).next()
            } else {
                runtime.active(name)
            };
            let mut starts = newest
                .is_none_or(|it| it.state == RunState::Exited && spec.restarts(container, it.exit_code));
            let is_waiting = starts && newest.is_some() && random.bool();
            let running = newest.filter(|it| it.state == RunState::Running);
            if let Some(unhealthy) = running.filter(|_| has_probes && random.u8(..8) == 0) {
                self.plan.push_back(KubeletAction::Kill(unhealthy.id.clone()));
                starts = spec.restarts(container, 1);
            }
            if is_waiting {
                self.backing_off.insert(name);
            } else if starts {
                self.backing_off.remove(name);
                self.plan.extend([KubeletAction::Create(name), KubeletAction::Start]);
            }
            let blocks = match kind {
                ContainerKind::Init => {
                    newest.is_none_or(|it| it.state != RunState::Exited || it.exit_code != 0)
                }
                ContainerKind::Sidecar => running.is_none(),
                ContainerKind::Regular => false,
            };
            if blocks && !is_initialized {
                return;
            }
        }
    }
}

/// Whether a regular container exists in the sandbox that is ready.
fn is_initialized(spec: &ModelSpec, runtime: &ModelRuntime) -> bool {
    spec.containers.iter().any(|it| it.kind == ContainerKind::Regular && runtime.active(it.name).is_some())
}

/// Whether all regular containers have ended for good.
pub(super) fn is_done(spec: &ModelSpec, runtime: &ModelRuntime) -> bool {
    spec.containers.iter().filter(|it| it.kind == ContainerKind::Regular).all(|container| {
        let newest = runtime.named(container.name).next();
        newest.is_some_and(|it| it.state == RunState::Exited && !spec.restarts(container, it.exit_code))
    })
}
