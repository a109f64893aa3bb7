//! Builds pods.

use super::NOW;
use crate::pod::status::{ApiQuantity, convert, v1};

/// Builds a pod. Methods that describe a container apply to the one that was added last.
#[derive(Debug, Clone, Default)]
pub struct PodBuilder {
    pod: v1::Pod,
}

pub fn pod() -> PodBuilder {
    let mut builder = PodBuilder::default();
    builder.spec().restart_policy = Some("Always".to_owned());
    builder.generation(1)
}

impl PodBuilder {
    fn spec(&mut self) -> &mut v1::PodSpec {
        self.pod.spec.get_or_insert_default()
    }

    pub fn build(self) -> v1::Pod {
        self.pod
    }

    pub fn regular(mut self, name: &str) -> Self {
        self.spec().containers.push(container(name));
        self
    }

    pub fn init(mut self, name: &str) -> Self {
        self.spec().init_containers.push(container(name));
        self
    }

    pub fn sidecar(mut self, name: &str) -> Self {
        let sidecar = v1::Container { restart_policy: Some("Always".to_owned()), ..container(name) };
        self.spec().init_containers.push(sidecar);
        self
    }

    pub(crate) fn ephemeral(mut self, name: &str) -> Self {
        let common = v1::EphemeralContainerCommon {
            name: Some(name.to_owned()),
            image: Some(format!("{name}:1")),
            ..Default::default()
        };
        let ephemeral =
            v1::EphemeralContainer { ephemeral_container_common: Some(common), ..Default::default() };
        self.spec().ephemeral_containers.push(ephemeral);
        self
    }

    /// Changes the last regular container, or the last init container if there is no regular one.
    pub fn with(mut self, change: impl FnOnce(&mut v1::Container)) -> Self {
        let spec = self.spec();
        let last = match spec.containers.last_mut() {
            Some(last) => last,
            None => spec.init_containers.last_mut().unwrap(),
        };
        change(last);
        self
    }

    pub(crate) fn resources(self, resources: &[(&str, &str)]) -> Self {
        self.with(|container| container.resources = Some(requirements(resources)))
    }

    pub(crate) fn startup_probe(self) -> Self {
        self.with(|container| container.startup_probe = Some(v1::Probe::default()))
    }

    pub(crate) fn readiness_probe(self) -> Self {
        self.with(|container| container.readiness_probe = Some(v1::Probe::default()))
    }

    /// Gives the container a `postStart` hook.
    pub(crate) fn start_hook(self) -> Self {
        self.with(|container| {
            container.lifecycle = Some(v1::Lifecycle {
                post_start: Some(v1::LifecycleHandler::default()),
                ..Default::default()
            });
        })
    }

    pub(crate) fn mount(self, path: &str, is_read_only: bool) -> Self {
        self.with(|container| {
            container.volume_mounts.push(v1::VolumeMount {
                name: Some("volume".to_owned()),
                mount_path: Some(path.to_owned()),
                read_only: is_read_only.then_some(true),
                ..Default::default()
            });
        })
    }

    pub fn restart_rule(self, operator: &str, codes: &[i32]) -> Self {
        self.with(|container| {
            container.restart_policy_rules.push(v1::ContainerRestartRule {
                action: Some("Restart".to_owned()),
                exit_codes: Some(v1::ContainerRestartRuleOnExitCodes {
                    operator: Some(operator.to_owned()),
                    values: codes.to_vec(),
                }),
            });
        })
    }

    pub fn restarts_all_after(self, code: i32) -> Self {
        self.restart_rule("In", &[code]).with(|container| {
            container.restart_policy_rules[0].action = Some("RestartAllContainers".to_owned());
        })
    }

    pub(crate) fn container_policy(self, policy: &str) -> Self {
        self.with(|container| container.restart_policy = Some(policy.to_owned()))
    }

    pub fn policy(mut self, policy: &str) -> Self {
        self.spec().restart_policy = Some(policy.to_owned());
        self
    }

    /// Sets the resources of the pod as a whole.
    pub(crate) fn pod_resources(mut self, resources: &[(&str, &str)]) -> Self {
        self.spec().resources = Some(requirements(resources));
        self
    }

    pub fn host_network(mut self) -> Self {
        self.spec().host_network = Some(true);
        self
    }

    pub(crate) fn gate(mut self, kind: &str) -> Self {
        self.spec().readiness_gates.push(v1::PodReadinessGate { condition_type: Some(kind.to_owned()) });
        self
    }

    pub(crate) fn deleted(mut self) -> Self {
        self.pod.metadata.get_or_insert_default().deletion_timestamp = Some(convert::time_from_seconds(NOW));
        self
    }

    pub fn static_pod(mut self) -> Self {
        let annotations = &mut self.pod.metadata.get_or_insert_default().annotations;
        annotations.insert("kubernetes.io/config.source".to_owned(), "file".to_owned());
        self
    }

    pub(crate) fn generation(mut self, generation: i64) -> Self {
        self.pod.metadata.get_or_insert_default().generation = Some(generation);
        self
    }
}

fn container(name: &str) -> v1::Container {
    v1::Container { name: Some(name.to_owned()), image: Some(format!("{name}:1")), ..Default::default() }
}

/// Creates requirements from pairs of `l.NAME` (a limit) or `r.NAME` (a request) and a quantity.
pub(crate) fn requirements(resources: &[(&str, &str)]) -> v1::ResourceRequirements {
    let mut requirements = v1::ResourceRequirements::default();
    for (name, quantity) in resources {
        let quantity = ApiQuantity { string: Some((*quantity).to_owned()) };
        let (list, name) = match name.split_once('.').unwrap() {
            ("l", name) => (&mut requirements.limits, name),
            (_, name) => (&mut requirements.requests, name),
        };
        list.insert(name.to_owned(), quantity);
    }
    requirements
}
