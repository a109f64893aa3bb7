//! The parts of a pod's metadata and spec that its status depends on.

use pods_api_wire::annotations::CONFIG_SOURCE;
use v1::ContainerRestartRule;

use super::entry::RESTARTING_ALL;
use super::v1;

/// The action of a restart rule that removes all containers of the pod, and starts them again in the same
/// sandbox.
const RESTART_ALL: &str = "RestartAllContainers";

/// The kind of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// An init container that ends before the next one starts.
    Init,
    /// An init container with `restartPolicy: Always`. It runs beside the regular ones.
    Sidecar,
    Regular,
    Ephemeral,
}

/// One container of the spec.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpecContainer<'a> {
    pub(super) name: &'a str,
    pub(super) role: Role,
    pub(super) image: &'a str,
    pub(super) has_startup_probe: bool,
    pub(super) has_readiness_probe: bool,
    pub(super) has_liveness_probe: bool,
    /// Whether the kubelet runs a `postStart` hook before the container counts as started.
    pub(super) has_start_hook: bool,
    pub(super) resources: Option<&'a v1::ResourceRequirements>,
    pub(super) volume_mounts: &'a [v1::VolumeMount],
    /// Whether the spec has a stop signal. Otherwise the kubelet reports none.
    pub(super) has_stop_signal: bool,
    /// The container's own restart policy, or else the pod's.
    pub(super) restart_policy: &'a str,
    restart_rules: &'a [ContainerRestartRule],
}

/// The facts about a pod that several rules use.
#[derive(Debug)]
pub(super) struct PodFacts<'a> {
    pub(super) spec: &'a v1::PodSpec,
    /// Init containers and sidecars in spec order, then regular ones, then ephemeral ones.
    pub(super) containers: Vec<SpecContainer<'a>>,
    pub(super) is_static: bool,
    pub(super) is_deleted: bool,
    /// `metadata.generation`; 0 if the pod has none.
    pub(super) generation: i64,
}

static EMPTY_SPEC: std::sync::LazyLock<v1::PodSpec> = std::sync::LazyLock::new(v1::PodSpec::default);

impl<'a> PodFacts<'a> {
    pub(super) fn new(pod: &'a v1::Pod) -> Self {
        let spec = pod.spec.as_ref().unwrap_or(&EMPTY_SPEC);
        let init = spec.init_containers.iter().map(|container| {
            let is_sidecar = container.restart_policy() == "Always";
            let role = if is_sidecar { Role::Sidecar } else { Role::Init };
            SpecContainer::new(container, role, spec.restart_policy())
        });
        let regular =
            spec.containers.iter().map(|it| SpecContainer::new(it, Role::Regular, spec.restart_policy()));
        let ephemeral = spec
            .ephemeral_containers
            .iter()
            .filter_map(|container| container.ephemeral_container_common.as_ref())
            .map(SpecContainer::ephemeral);

        let metadata = pod.metadata.as_ref();
        let source = metadata.and_then(|metadata| metadata.annotations.get(CONFIG_SOURCE));
        Self {
            spec,
            containers: init.chain(regular).chain(ephemeral).collect(),
            // The kubelet notes in this annotation where it got the pod. Any source but the API server means
            // a static pod.
            is_static: source.is_some_and(|source| source != "api"),
            is_deleted: metadata.is_some_and(|metadata| metadata.deletion_timestamp.is_some()),
            generation: metadata.map_or(0, |metadata| metadata.generation()),
        }
    }

    /// Whether the spec is known to be that of the pod's creation. Before Kubernetes 1.33, pods have no
    /// generation to show that.
    pub(super) fn is_unedited(&self) -> bool {
        // The deletion of a pod can count as a generation.
        self.is_static || self.generation == 1 || (self.is_deleted && self.generation == 2)
    }

    /// Whether the exit of one container can restart all of them.
    pub(super) fn can_restart_all(&self) -> bool {
        self.containers
            .iter()
            .flat_map(|container| container.restart_rules)
            .any(|rule| rule.action() == RESTART_ALL)
    }

    pub(super) fn with_role(&self, role: Role) -> impl Iterator<Item = &SpecContainer<'a>> {
        self.containers.iter().filter(move |container| container.role == role)
    }
}

fn rule_restarts(rule: &ContainerRestartRule, exit_code: i32) -> bool {
    let Some(codes) = &rule.exit_codes else { return false };
    let is_listed = codes.values.contains(&exit_code);
    let matches = match codes.operator() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        _ => false,
    };
    matches && matches!(rule.action(), "Restart" | RESTART_ALL)
}

impl<'a> SpecContainer<'a> {
    fn new(container: &'a v1::Container, role: Role, pod_policy: &'a str) -> Self {
        let own_policy = container.restart_policy();
        let lifecycle = container.lifecycle.as_ref();
        Self {
            name: container.name(),
            role,
            image: container.image(),
            has_startup_probe: container.startup_probe.is_some(),
            has_readiness_probe: container.readiness_probe.is_some(),
            has_liveness_probe: container.liveness_probe.is_some(),
            has_start_hook: lifecycle.is_some_and(|lifecycle| lifecycle.post_start.is_some()),
            resources: container.resources.as_ref(),
            volume_mounts: &container.volume_mounts,
            has_stop_signal: lifecycle.is_some_and(|lifecycle| lifecycle.stop_signal.is_some()),
            restart_policy: if own_policy.is_empty() { pod_policy } else { own_policy },
            restart_rules: &container.restart_policy_rules,
        }
    }

    fn ephemeral(container: &'a v1::EphemeralContainerCommon) -> Self {
        Self {
            name: container.name(),
            role: Role::Ephemeral,
            image: container.image(),
            has_startup_probe: false,
            has_readiness_probe: false,
            has_liveness_probe: false,
            has_start_hook: false,
            resources: container.resources.as_ref(),
            volume_mounts: &container.volume_mounts,
            has_stop_signal: false,
            restart_policy: "Never",
            restart_rules: &[],
        }
    }

    /// Whether the kubelet restarts the container after this exit.
    pub(super) fn restarts_after(&self, exit: &v1::ContainerStateTerminated) -> bool {
        let exit_code = exit.exit_code();
        if self.role == Role::Sidecar
            || exit.reason() == RESTARTING_ALL
            || self.restart_rules.iter().any(|rule| rule_restarts(rule, exit_code))
        {
            return true;
        }
        match self.restart_policy {
            "Never" => false,
            "OnFailure" => exit_code != 0,
            // An init container that has succeeded is not restarted, whatever the pod's policy.
            _ => self.role == Role::Regular || exit_code != 0,
        }
    }
}
