//! Reboots of the simulated node. Afterwards, kubelet, server and API server return in any order.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Checked, ModelKubelet, ModelNode, ModelStep, PodEnding, encode, entries, status, v1};

/// A reboot begins after one in this many steps.
const STEPS_PER_REBOOT: u32 = 250;
/// A part that is down starts after one in this many steps.
const STEPS_PER_START: u32 = 40;
const DOWNTIME_SECONDS: u8 = 60;

#[derive(Default)]
pub(super) struct BootState {
    is_kubelet_down: bool,
    is_server_down: bool,
    pub(super) is_api_server_down: bool,
    /// Whether a graceful shutdown has begun. It fails a pod whose containers exit with 0.
    pub(super) has_shut_down: bool,
    /// Whether a kubelet has started without knowing of an end of the pod.
    pub(super) may_run_again: bool,
    /// Whether a kubelet has started without the last attempt of a container, which has its restart count.
    pub(super) may_count_again: bool,
    /// When the node has booted, in seconds since 1970.
    pub(super) booted_at: i64,
    /// The boot in which the pod was saved.
    pub(super) saved_in: usize,
    /// The containers that the saved pod showed as running when the node went down.
    interrupted: BTreeSet<String>,
}

impl ModelNode {
    /// Begins or continues a reboot, at random.
    pub(in crate::cri::model) fn advance_reboots(&mut self) {
        let has_stopped = self.kubelet.ending == Some(PodEnding::ShutDown) && !self.runtime.has_sandbox();
        match self.random.u32(..STEPS_PER_START) {
            0 => self.boot.is_kubelet_down = false,
            1 => self.start_server(),
            2 if self.random.bool() => self.boot.is_api_server_down = false,
            3 if has_stopped => self.reboot(),
            _ => {}
        }
        match self.random.u32(..2 * STEPS_PER_REBOOT) {
            0 => self.reboot(),
            1 => {
                self.trace.push("the node shuts down".into());
                self.kubelet.ending.get_or_insert(PodEnding::ShutDown);
                self.boot.has_shut_down = true;
            }
            _ => {}
        }
    }

    /// Starts all parts that are down.
    pub(super) fn finish_boot(&mut self) {
        self.boot.is_kubelet_down = false;
        self.boot.is_api_server_down = false;
        self.start_server();
    }

    /// Whether the kubelet runs, and has received the pod.
    pub(super) fn has_kubelet(&self) -> bool {
        !self.boot.is_kubelet_down && (self.spec.is_static || !self.boot.is_api_server_down)
    }

    /// Whether the parts that a step needs are up.
    pub(super) fn can_take(&self, step: ModelStep) -> bool {
        use ModelStep::*;
        match step {
            Kubelet | RestartKubelet | Evict => self.has_kubelet(),
            WriteToApiServer => self.has_kubelet() && !self.boot.is_api_server_down,
            Exit | NoticeExit | Probe | OutOfMemory | KillMonitor | KillSandbox | Delete => true,
            _ => !self.boot.is_server_down,
        }
    }

    /// Checks that no container of an earlier boot is shown as running. Without the runtime, the server can
    /// know that only of the containers that it has saved.
    pub(super) fn check_boot(&mut self) -> Checked {
        self.boot.saved_in = self.runtime.boot;
        let is_known = |id: &&str| self.server.has_read_pod || self.boot.interrupted.contains(*id);
        match running(&self.shown).filter(is_known).find(|id| self.runtime.is_of_earlier_boot(id)) {
            Some(id) => Err(format!("{id} runs after a reboot")),
            None => Ok(()),
        }
    }

    fn start_server(&mut self) {
        if std::mem::take(&mut self.boot.is_server_down) {
            self.trace.push("the server starts".into());
            self.restart_server();
        }
    }

    fn reboot(&mut self) {
        let wipes = self.random.bool();
        let is_in_outage = self.random.bool();
        let is_blocked = self.random.u8(..4) == 0;
        self.trace.push(format!("REBOOT, wiped: {wipes}, outage: {is_in_outage}, blocked: {is_blocked}"));
        self.runtime.reboot(wipes);
        if wipes && self.random.bool() {
            self.runtime.attempts.clear();
        }
        self.now.instant += Duration::from_secs(DOWNTIME_SECONDS.into());
        self.now.unix_seconds += i64::from(DOWNTIME_SECONDS);
        self.runtime.seconds = self.now.unix_seconds;

        // The kubelet saves no status. From the mirror of a static pod, it takes at most the start time.
        let start_time = self.written.start_time.filter(|_| self.random.bool());
        let of_mirror = v1::PodStatus { start_time, ..Default::default() };
        self.kubelet = ModelKubelet {
            status: if self.spec.is_static { of_mirror } else { self.written.clone() },
            ending: self
                .pod
                .metadata
                .as_ref()
                .and_then(|it| it.deletion_timestamp)
                .map(|_| PodEnding::Deleted),
            has_started_over: true,
            is_blocked,
            address: self.kubelet.address + self.random.u8(..2),
            ..ModelKubelet::default()
        };
        self.socket.report(Some(encode(&self.pod, &status("Pending").build())));

        let boot = &mut self.boot;
        boot.is_kubelet_down = true;
        boot.is_server_down = true;
        boot.is_api_server_down = is_in_outage;
        boot.booted_at = self.now.unix_seconds;
        boot.may_run_again |= !self.kubelet.is_final();
        boot.may_count_again |= wipes || self.runtime.has_lost_last_attempt();
        boot.interrupted.extend(running(&self.shown).map(str::to_owned));
    }
}

/// The IDs of the running containers.
fn running(status: &v1::PodStatus) -> impl Iterator<Item = &str> {
    let running = entries(status).filter(|entry| entry.state.as_ref().is_some_and(|it| it.running.is_some()));
    running.map(v1::ContainerStatus::container_id)
}
