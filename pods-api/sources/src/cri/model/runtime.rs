//! The simulated container runtime, and the kernel below it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use pods_api_core::pod::status::testing::{at, view};
use pods_api_core::pod::status::{Container, Exit, RunState, Sandbox};
use pods_api_core::pod::{ContainerId, RuntimeHint};

use super::spec::UID;
use crate::cri::client::ListedPod;
use crate::cri::events::RuntimeEvent;

#[derive(Default)]
pub(super) struct ModelRuntime {
    /// Oldest first, like the containers.
    pub(super) sandboxes: Vec<Sandbox>,
    pub(super) containers: Vec<Container>,
    /// Whether the last sandbox is listed, and has yet to become ready.
    is_creating_sandbox: bool,
    /// How many sandboxes have ended.
    pub(super) sandbox_ends: usize,
    /// The first processes that have ended, with their codes. The runtime notices that later.
    pub(super) dead: BTreeMap<ContainerId, i32>,
    /// The containers in which the OOM killer has ended a process.
    pub(super) out_of_memory: BTreeSet<ContainerId>,
    /// What the server has not received yet.
    pub(super) events: VecDeque<RuntimeEvent>,
    pub(super) hints: VecDeque<RuntimeHint>,
    /// The time, in seconds since 1970.
    pub(super) seconds: i64,
    /// How often the node has rebooted.
    pub(super) boot: usize,
    /// The last attempt of each container. The kubelet finds it in the names of the log files.
    pub(super) attempts: BTreeMap<&'static str, i32>,
}

impl ModelRuntime {
    pub(super) fn has_sandbox(&self) -> bool {
        self.sandboxes.last().is_some_and(|sandbox| sandbox.is_ready)
    }

    /// The containers of one name, the newest first.
    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = &Container> {
        self.containers.iter().rev().filter(move |container| &*container.name == name)
    }

    /// The newest container of one name in the sandbox that is ready.
    pub(super) fn active(&self, name: &str) -> Option<&Container> {
        let sandbox = self.sandboxes.last().filter(|sandbox| sandbox.is_ready)?;
        self.named(name).find(|container| container.sandbox == sandbox.id)
    }

    /// The containers that the runtime shows as running.
    pub(super) fn running(&self) -> Vec<ContainerId> {
        self.containers.iter().filter(|it| it.state == RunState::Running).map(|it| it.id.clone()).collect()
    }

    /// A new ID. It ends with one mark for each reboot.
    fn id(&self, name: &str, attempt: i32) -> String {
        format!("{name}{attempt}{}", "'".repeat(self.boot))
    }

    pub(super) fn is_of_earlier_boot(&self, id: &str) -> bool {
        id.matches('\'').count() < self.boot
    }

    pub(super) fn has_lost_last_attempt(&self) -> bool {
        self.attempts.iter().any(|(name, last)| self.named(name).all(|it| it.restart_count != *last))
    }

    /// Ends all processes. containerd keeps their containers, and CRI-O wipes them.
    pub(super) fn reboot(&mut self, wipes: bool) {
        self.start();
        for id in self.running() {
            self.end_process(&id, 137);
            self.notice_end(&id, true);
        }
        self.stop_sandbox();
        if wipes {
            self.sandboxes.clear();
            self.containers.clear();
        }
        self.boot += 1;
    }

    /// Lists the next sandbox as not ready, until [`Self::run_sandbox`].
    pub(super) fn create_sandbox(&mut self) {
        let sandbox = self.next_sandbox();
        self.sandboxes.push(Sandbox { is_ready: false, ips: Vec::new(), ..sandbox });
        self.is_creating_sandbox = true;
    }

    pub(super) fn run_sandbox(&mut self) {
        if std::mem::take(&mut self.is_creating_sandbox) {
            self.sandboxes.pop();
        }
        let sandbox = self.next_sandbox();
        self.events.push_back(RuntimeEvent::Started(sandbox.id.as_str().into()));
        self.sandboxes.push(sandbox);
    }

    fn next_sandbox(&self) -> Sandbox {
        let attempt = self.sandboxes.len() as u32;
        let id = self.id("sandbox", attempt.cast_signed());
        let sandbox = view()
            .ready(&id)
            .sandbox(|it| (it.attempt, it.created_at, it.network) = (attempt, at(self.seconds), None));
        sandbox.build().sandboxes()[0].clone()
    }

    pub(super) fn stop_sandbox(&mut self) {
        if let Some(sandbox) = self.sandboxes.last_mut().filter(|sandbox| sandbox.is_ready) {
            sandbox.is_ready = false;
            sandbox.ips = Vec::new();
            self.sandbox_ends += 1;
            self.events.push_back(RuntimeEvent::Stopped(sandbox.id.as_str().into()));
        }
    }

    pub(super) fn create(&mut self, name: &'static str) {
        let Some(sandbox) = self.sandboxes.last().filter(|sandbox| sandbox.is_ready) else { return };
        let attempt = *self.attempts.entry(name).and_modify(|attempt| *attempt += 1).or_default();
        let id = self.id(name, attempt);
        let container = view().ready(sandbox.id.as_str()).created(name, &id).restarts(attempt);
        self.containers
            .extend_from_slice(container.with(|it| it.created_at = at(self.seconds)).build().containers());
        self.events.push_back(RuntimeEvent::Created(id.into()));
    }

    /// Starts the container that was created last.
    pub(super) fn start(&mut self) {
        let Some(container) = self.containers.last_mut().filter(|it| it.state == RunState::Created) else {
            return;
        };
        container.state = RunState::Running;
        container.started_at = at(self.seconds);
        self.hints.push_back(RuntimeHint::Appeared(UID.into(), container.id.clone()));
        self.events.push_back(RuntimeEvent::Started(container.id.clone()));
    }

    pub(super) fn kill_for_memory(&mut self, id: &ContainerId) {
        if !self.dead.contains_key(id) && self.out_of_memory.insert(id.clone()) {
            self.hints.push_back(RuntimeHint::OutOfMemory(id.clone()));
            self.events.push_back(RuntimeEvent::OutOfMemory(id.clone()));
        }
    }

    pub(super) fn end_process(&mut self, id: &ContainerId, code: i32) {
        if !self.dead.contains_key(id) {
            self.dead.insert(id.clone(), code);
            self.hints.extend([RuntimeHint::Exited(id.clone(), code), RuntimeHint::Ended(id.clone())]);
        }
    }

    /// Lets the runtime notice that a first process has ended. Without the process that waits for it, the
    /// runtime makes up a code.
    pub(super) fn notice_end(&mut self, id: &ContainerId, has_lost_code: bool) {
        let container = self.containers.iter_mut().find(|it| it.id == *id && it.state == RunState::Running);
        let Some((container, code)) = container.zip(self.dead.get(id)) else { return };
        let code = if has_lost_code { 255 } else { *code };
        container.state = RunState::Exited;
        container.exit_code = code;
        container.finished_at = at(self.seconds);
        container.reason = match code {
            _ if self.out_of_memory.contains(id) => "OOMKilled".into(),
            0 => "Completed".into(),
            _ => "Error".into(),
        };
        let exit = Exit { code: Some(code), at: container.finished_at };
        self.events.extend([RuntimeEvent::Exited(id.clone(), exit), RuntimeEvent::Stopped(id.clone())]);
    }

    pub(super) fn remove(&mut self, id: &ContainerId) {
        self.containers.retain(|container| container.id != *id);
        self.events.push_back(RuntimeEvent::Removed(id.clone()));
    }

    pub(super) fn list(&self) -> ListedPod {
        let entry = |it: &Container| (it.id.clone(), it.into());
        ListedPod {
            sandboxes: self.sandboxes.iter().map(|it| (it.id.clone(), i32::from(!it.is_ready))).collect(),
            containers: self.containers.iter().map(entry).collect(),
        }
    }
}
