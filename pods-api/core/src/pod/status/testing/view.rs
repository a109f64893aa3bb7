//! Builds the runtime's view of a pod.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use super::at;
use crate::pod::status::view::{
    Container, ContainerMount, Exit, RunState, RuntimePod, Sandbox, SandboxNetwork, UnixNanos,
};
use crate::pod::status::{RuntimeFacts, StatusDecision};
use crate::pod::{DecisionSink, KubeletIdentity, RuntimeLink, RuntimeState};

/// Counts the decisions.
impl DecisionSink for AtomicUsize {
    fn receive(&self, _: &[u8], _: &StatusDecision) {
        self.fetch_add(1, Ordering::Relaxed);
    }
}

/// A connection to containerd that counts the decisions.
pub(crate) fn link(decisions: Arc<AtomicUsize>) -> Arc<RuntimeLink> {
    Arc::new(RuntimeLink {
        facts: RuntimeFacts { name: "containerd".into(), ..Default::default() },
        decisions,
    })
}

/// Builds the runtime's view of a pod. A container belongs to the sandbox that was added last.
#[derive(Debug, Clone, Default)]
pub struct RuntimeView {
    sandboxes: Vec<Sandbox>,
    containers: Vec<Container>,
}

pub fn view() -> RuntimeView {
    RuntimeView::default()
}

impl RuntimeView {
    pub fn build(self) -> RuntimePod {
        RuntimePod::new(Instant::now(), self.sandboxes, self.containers)
    }

    /// Builds the view for an update of the store.
    pub fn live(self) -> Arc<RuntimeState> {
        link(Arc::default()).wrap(Some(self.build()))
    }

    /// Adds a sandbox without addresses. That of a static pod has an identity.
    pub fn identified(self, id: &str, is_ready: bool, identity: Option<KubeletIdentity>) -> Self {
        self.stopped(id).sandbox(|it| (it.is_ready, it.kubelet_identity) = (is_ready, identity.map(Box::new)))
    }

    /// Adds a ready sandbox with the address 10.0.0.N. N is the number of the sandbox, starting at 1.
    pub fn ready(mut self, id: &str) -> Self {
        let attempt = self.sandboxes.len() as u32;
        self.sandboxes.push(Sandbox {
            id: id.into(),
            attempt,
            created_at: at(100 + 100 * i64::from(attempt)),
            is_ready: true,
            is_on_host: true,
            network: Some(SandboxNetwork::Pod),
            has_network_status: true,
            ips: vec![[10, 0, 0, attempt as u8 + 1].into()],
            kubelet_identity: None,
        });
        self
    }

    pub fn stopped(self, id: &str) -> Self {
        self.ready(id).sandbox(|sandbox| {
            sandbox.is_ready = false;
            sandbox.ips.clear();
        })
    }

    pub fn sandbox(mut self, change: impl FnOnce(&mut Sandbox)) -> Self {
        change(self.sandboxes.last_mut().unwrap());
        self
    }

    pub fn ips(self, ips: &[&str]) -> Self {
        self.sandbox(|sandbox| sandbox.ips = ips.iter().map(|ip| ip.parse().unwrap()).collect())
    }

    fn container(mut self, name: &str, id: &str, state: RunState) -> Self {
        let attempt = self.containers.iter().filter(|other| &*other.name == name).count();
        let start = 1_000 + 100 * attempt as i64;
        self.containers.push(Container {
            id: id.into(),
            sandbox: self.sandboxes.last().map_or_else(|| "gone".into(), |sandbox| sandbox.id.clone()),
            name: name.into(),
            attempt: attempt as u32,
            restart_count: attempt as i32,
            state,
            created_at: at(start),
            started_at: None,
            finished_at: None,
            exit_code: 0,
            reason: "".into(),
            message: "".into(),
            image: format!("docker.io/library/{name}:1").into(),
            image_ref: format!("sha256:{name}").into(),
            spec_image: None,
            resources: None,
            user: None,
            mounts: Vec::new(),
            stop_signal: None,
            unconfirmed_exit: None,
            had_oom_kill: false,
        });
        self
    }

    /// Changes the last container.
    pub fn with(mut self, change: impl FnOnce(&mut Container)) -> Self {
        change(self.containers.last_mut().unwrap());
        self
    }

    pub fn created(self, name: &str, id: &str) -> Self {
        self.container(name, id, RunState::Created)
    }

    pub fn running(self, name: &str, id: &str) -> Self {
        self.container(name, id, RunState::Running)
            .with(|container| container.started_at = container.created_at)
    }

    pub fn exited(self, name: &str, id: &str, code: i32) -> Self {
        self.running(name, id).with(|container| {
            container.state = RunState::Exited;
            container.finished_at = UnixNanos::new(
                container.created_at.map_or(0, UnixNanos::seconds) * 1_000_000_000 + 50_000_000_000,
            );
            container.exit_code = code;
        })
    }

    pub(crate) fn unknown(self, name: &str, id: &str) -> Self {
        self.container(name, id, RunState::Unknown)
    }

    pub fn reason(self, reason: &str) -> Self {
        self.with(|container| container.reason = reason.into())
    }

    pub fn restarts(self, count: i32) -> Self {
        self.with(|container| {
            container.restart_count = count;
            container.attempt = count as u32;
        })
    }

    pub(crate) fn mounted(self, path: &str, is_recursive_read_only: bool) -> Self {
        self.with(|container| {
            container.mounts.push(ContainerMount { path: path.into(), is_recursive_read_only });
        })
    }

    /// Adds an exit of the last container that only an event has reported.
    pub(crate) fn event_exit(self, code: i32) -> Self {
        self.with(|container| container.unconfirmed_exit = Some(Exit { code: Some(code), at: at(9_000) }))
    }

    /// Only the kernel has reported the end of the last container.
    pub(crate) fn kernel_end(self) -> Self {
        self.with(|container| container.unconfirmed_exit = Some(Exit { code: None, at: at(9_000) }))
    }
}
