//! The pod of one run.

use fastrand::Rng;
use pods_api_core::pod::status::testing::pod;

use super::v1;

pub(super) const UID: &str = "pod";
/// The exit code that restart rules are about.
pub(super) const RULE_CODE: i32 = 42;

#[derive(Debug)]
pub(super) struct ModelSpec {
    pub(super) policy: &'static str,
    pub(super) is_static: bool,
    pub(super) has_deadline: bool,
    pub(super) is_on_host_network: bool,
    /// Whether the kubelet is a later one, whose conditions, reasons and final phase differ from our rules.
    pub(super) has_newer_kubelet: bool,
    pub(super) containers: Vec<ModelContainer>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ModelContainer {
    pub(super) name: &'static str,
    pub(super) kind: ContainerKind,
    pub(super) rule: Option<RuleAction>,
    /// For readiness and liveness.
    pub(super) has_probes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ContainerKind {
    Init,
    Sidecar,
    Regular,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleAction {
    Restart,
    RestartAll,
}

impl ModelSpec {
    pub(super) fn random(random: &mut Rng) -> Self {
        use ContainerKind::{Init, Regular, Sidecar};
        let mut containers = Vec::new();
        for (name, kind) in [("i", Init), ("s", Sidecar), ("j", Init), ("a", Regular), ("b", Regular)] {
            if name == "a" || random.u8(..3) == 0 {
                let rule = [RuleAction::Restart, RuleAction::RestartAll].get(random.usize(..7)).copied();
                containers.push(ModelContainer {
                    name,
                    kind,
                    rule,
                    has_probes: kind != Init && random.u8(..3) == 0,
                });
            }
        }
        let policy = ["Always", "OnFailure", "Never"][random.usize(..3)];
        let is_static = random.u8(..4) == 0;
        let has_deadline = !is_static && random.u8(..6) == 0;
        // A copy of the generator leaves the steps of the rare seeds as they are.
        Self {
            policy,
            is_static,
            has_deadline,
            is_on_host_network: random.clone().u64(..).is_multiple_of(3),
            has_newer_kubelet: random.clone().u64(..) % 15 >= 12,
            containers,
        }
    }

    /// Whether the kubelet starts a container again after this exit code.
    pub(super) fn restarts(&self, container: &ModelContainer, code: i32) -> bool {
        let by_policy = match container.kind {
            ContainerKind::Sidecar => true,
            ContainerKind::Regular if self.policy == "Always" => true,
            _ => self.policy != "Never" && code != 0,
        };
        by_policy || (container.rule.is_some() && code == RULE_CODE)
    }

    pub(super) fn to_pod(&self) -> v1::Pod {
        let mut builder = if self.is_static { pod().static_pod() } else { pod() }.policy(self.policy);
        for container in &self.containers {
            builder = match container.kind {
                ContainerKind::Init => builder.init(container.name),
                ContainerKind::Sidecar => builder.sidecar(container.name),
                ContainerKind::Regular => builder.regular(container.name),
            };
            builder = match container.rule {
                Some(RuleAction::Restart) => builder.restart_rule("In", &[RULE_CODE]),
                Some(RuleAction::RestartAll) => builder.restarts_all_after(RULE_CODE),
                None => builder,
            };
            if container.has_probes {
                let grpc = Some(v1::GrpcAction { port: Some(80), ..Default::default() });
                let probe = v1::Probe {
                    handler: Some(v1::ProbeHandler { grpc, ..Default::default() }),
                    ..Default::default()
                };
                builder = builder
                    .with(|it| (it.readiness_probe, it.liveness_probe) = (Some(probe.clone()), Some(probe)));
            }
        }
        let mut pod = if self.is_on_host_network { builder.host_network() } else { builder }.build();
        pod.spec.get_or_insert_default().active_deadline_seconds = self.has_deadline.then_some(60);
        let metadata = pod.metadata.get_or_insert_default();
        metadata.uid = Some(UID.into());
        metadata.name = Some(UID.into());
        metadata.namespace = Some(UID.into());
        pod
    }
}
