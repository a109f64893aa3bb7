//! Checks that the statuses of one pod never go back. The model test and the soak use it.

use std::collections::{HashMap, HashSet};

use pods_api_proto::k8s::io::api::core::v1;

/// What a client has seen of one pod.
#[derive(Debug, Clone, Default)]
pub struct StatusHistory {
    /// The IDs of the containers that were shown as ended.
    ended: HashSet<String>,
    restart_counts: HashMap<String, i32>,
    phase: String,
    is_initialized: bool,
}

impl StatusHistory {
    /// Lets the next status have any phase.
    pub fn forget_phase(&mut self) {
        self.phase.clear();
    }

    /// Lets the next status have lower restart counts.
    pub fn forget_restart_counts(&mut self) {
        self.restart_counts.clear();
    }

    /// Adds the next status. `may_start_over` is whether the kubelet may run the pod's init containers again.
    ///
    /// # Errors
    /// Describes how the status goes back, or contradicts itself.
    pub fn add(&mut self, status: &v1::PodStatus, may_start_over: bool) -> Result<(), String> {
        let holds = |kind| status.conditions.iter().any(|it| it.r#type() == kind && it.status() == "True");
        let phase = status.phase();
        let before = std::mem::replace(&mut self.phase, phase.to_owned());
        let was_initialized = std::mem::replace(&mut self.is_initialized, holds("Initialized"));

        let mut names = HashSet::new();
        for entry in status.init_container_statuses.iter().chain(&status.container_statuses) {
            self.add_container(entry, phase)?;
            let name = entry.name();
            forbid(!names.insert(name), format_args!("the container {name} comes twice"))?;
        }
        for kind in status.conditions.iter().map(v1::PodCondition::r#type) {
            forbid(!names.insert(kind), format_args!("the condition {kind} comes twice"))?;
        }

        let is_pending_again = before == "Running" && phase == "Pending" && !may_start_over;
        let leaves_final = is_final(&before) && phase != before;
        forbid(is_pending_again || leaves_final, format_args!("the phase goes from {before} to {phase}"))?;
        let is_ready = status.container_statuses.iter().all(v1::ContainerStatus::ready);
        forbid(holds("Ready") && !is_ready, format_args!("the pod is ready, and a container is not"))?;
        forbid(
            was_initialized && !self.is_initialized && !may_start_over,
            format_args!("the pod is no longer initialized"),
        )
    }

    /// Adds the next entry of a container. `phase` is that of its pod.
    fn add_container(&mut self, entry: &v1::ContainerStatus, phase: &str) -> Result<(), String> {
        let name = entry.name();
        let id = entry.container_id();
        let count = entry.restart_count();
        let exits = [&entry.state, &entry.last_state].into_iter().flatten().flat_map(|it| &it.terminated);
        self.ended.extend(exits.map(|exit| exit.container_id().to_owned()));
        let last_count = self.restart_counts.insert(name.to_owned(), count).unwrap_or_default();

        let is_running = entry.state.as_ref().is_some_and(|state| state.running.is_some());
        forbid(is_running && self.ended.contains(id), format_args!("{id} runs after its end"))?;
        forbid(is_running && is_final(phase), format_args!("{id} runs in a final phase"))?;
        forbid(count < last_count, format_args!("the restart count of {name} falls"))
    }
}

fn is_final(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

fn forbid(happens: bool, description: std::fmt::Arguments<'_>) -> Result<(), String> {
    if happens { Err(description.to_string()) } else { Ok(()) }
}
