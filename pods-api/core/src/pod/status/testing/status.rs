//! Builds the statuses that the kubelet reports.

use crate::pod::status::{convert, v1};

/// Builds a status. Methods that describe a container entry apply to the one that was added last.
#[derive(Debug, Clone, Default)]
pub struct StatusBuilder {
    status: v1::PodStatus,
    last_is_init: bool,
}

pub fn status(phase: &str) -> StatusBuilder {
    let status = v1::PodStatus { phase: Some(phase.to_owned()), ..Default::default() };
    StatusBuilder { status, last_is_init: false }
}

impl StatusBuilder {
    pub fn build(self) -> v1::PodStatus {
        self.status
    }

    fn entry(mut self, is_init: bool, name: &str, id: &str, state: v1::ContainerState) -> Self {
        self.last_is_init = is_init;
        let entries = if is_init {
            &mut self.status.init_container_statuses
        } else {
            &mut self.status.container_statuses
        };
        entries.push(v1::ContainerStatus {
            name: Some(name.to_owned()),
            state: Some(state),
            container_id: (!id.is_empty()).then(|| format!("containerd://{id}")),
            restart_count: Some(0),
            ready: Some(false),
            started: Some(false),
            image: Some("image as reported by the kubelet".to_owned()),
            ..Default::default()
        });
        self
    }

    /// Moves the last entry to the init containers.
    pub(crate) fn of_init(mut self) -> Self {
        self.last_is_init = true;
        let entry = self.status.container_statuses.pop().unwrap();
        self.status.init_container_statuses.push(entry);
        self
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut v1::ContainerStatus)) -> Self {
        let Self { status, last_is_init } = &mut self;
        let entries =
            if *last_is_init { &mut status.init_container_statuses } else { &mut status.container_statuses };
        change(entries.last_mut().unwrap());
        self
    }

    pub(crate) fn change(mut self, change: impl FnOnce(&mut v1::PodStatus)) -> Self {
        change(&mut self.status);
        self
    }

    pub(crate) fn waiting(self, name: &str, id: &str, reason: &str) -> Self {
        self.entry(false, name, id, convert::waiting_state(reason, ""))
    }

    pub(crate) fn running(self, name: &str, id: &str) -> Self {
        let running = v1::ContainerStateRunning { started_at: Some(convert::time_from_seconds(1_000)) };
        self.entry(false, name, id, v1::ContainerState { running: Some(running), ..Default::default() })
    }

    pub(crate) fn terminated(self, name: &str, id: &str, code: i32, reason: &str) -> Self {
        self.entry(false, name, id, terminated_state(id, code, reason))
    }

    pub(crate) fn last(self, id: &str, code: i32, reason: &str) -> Self {
        self.with(|entry| entry.last_state = Some(terminated_state(id, code, reason)))
    }

    pub(crate) fn restarts(self, count: i32) -> Self {
        self.with(|entry| entry.restart_count = Some(count))
    }

    pub(crate) fn started(self) -> Self {
        self.with(|entry| entry.started = Some(true))
    }

    pub(crate) fn ready(self) -> Self {
        self.started().with(|entry| entry.ready = Some(true))
    }

    pub(crate) fn pod_ips(self, ips: &[&str]) -> Self {
        self.change(|status| {
            status.pod_ip = ips.first().map(|ip| (*ip).to_owned());
            status.pod_i_ps = ips.iter().map(|ip| v1::PodIp { ip: Some((*ip).to_owned()) }).collect();
        })
    }

    pub(crate) fn host_ips(self, ips: &[&str]) -> Self {
        self.change(|status| {
            status.host_i_ps = ips.iter().map(|ip| v1::HostIp { ip: Some((*ip).to_owned()) }).collect();
        })
    }

    pub(crate) fn condition(self, kind: &str, value: &str, seconds: i64) -> Self {
        self.change(|status| {
            status.conditions.push(v1::PodCondition {
                r#type: Some(kind.to_owned()),
                status: Some(value.to_owned()),
                last_transition_time: Some(convert::time_from_seconds(seconds)),
                ..Default::default()
            });
        })
    }
}

fn terminated_state(id: &str, code: i32, reason: &str) -> v1::ContainerState {
    let terminated = v1::ContainerStateTerminated {
        exit_code: Some(code),
        reason: Some(reason.to_owned()),
        container_id: (!id.is_empty()).then(|| format!("containerd://{id}")),
        ..Default::default()
    };
    v1::ContainerState { terminated: Some(terminated), ..Default::default() }
}
