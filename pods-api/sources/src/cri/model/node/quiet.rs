//! The end of a run: all reports arrive, and the status is compared with two others.

use std::time::Duration;

use super::super::kubelet_status::NEWER_REASON;
use super::ModelStep::{Call, Connect, FromApiServer, FromKubelet, FromRuntime, List, ReceiveAnswer, Wait};
use super::{Checked, ModelNode, StatusHistory, describe, v1};

/// More than one step and the delivery of all reports take together.
const DISPUTE_MARGIN: Duration = Duration::from_secs(9);

impl ModelNode {
    /// Lets all become quiet. Then the status must be the kubelet's, and that of a server without saved
    /// state.
    pub(in crate::cri::model) fn settle(&mut self) -> Checked {
        self.trace.push("all becomes quiet".into());
        self.finish_boot();
        self.report_current_state();
        self.read_all_sources()?;
        // The probes of an outage can still contradict the kubelet.
        self.probe_for(0)?;
        let shown = std::mem::take(&mut self.shown);

        self.trace.push("a server without saved state starts".into());
        self.served = None;
        self.history = StatusHistory::default();
        self.restart_server();
        self.read_all_sources()?;
        compare(&shown, &self.shown, "that of a server without saved state")?;
        compare(&shown, &self.kubelet.status, "the kubelet's")?;
        self.live_without_reports()?;
        if self.has_events { Ok(()) } else { self.rest_without_events() }
    }

    /// Lets the kubelet finish its plan, and report the result.
    pub(super) fn report_current_state(&mut self) {
        self.finish_kubelet_plan();
        if !self.boot.is_api_server_down {
            self.write_to_api_server();
        }
    }

    pub(super) fn finish_kubelet_plan(&mut self) {
        loop {
            for id in self.runtime.running() {
                self.runtime.notice_end(&id, false);
            }
            if !self.run_kubelet() && !self.is_report_early() {
                break;
            }
        }
    }

    /// Lets the store's wait for a newer report end, if it has lasted a while.
    ///
    /// The store assumes that a running kubelet's report arrives within that wait, so this delivers it first.
    /// At all other times, reports can be late without a limit.
    pub(super) fn end_dispute(&mut self) -> Checked {
        let is_due =
            self.server.store.next_dispute_end().is_some_and(|end| end <= self.now.instant + DISPUTE_MARGIN);
        if !is_due || !self.can_take(Wait) || std::mem::replace(&mut self.is_catching_up, true) {
            return Ok(());
        }
        self.trace.push("a dispute ends".into());
        if self.has_kubelet() {
            self.report_current_state();
        }
        self.deliver_all()?;
        self.is_catching_up = false;
        self.pass_dispute_end()
    }

    fn pass_dispute_end(&mut self) -> Checked {
        let Some(end) = self.server.store.next_dispute_end() else { return Ok(()) };
        self.now.instant = self.now.instant.max(end);
        self.server.store.apply([], self.now);
        self.check_served(Wait)
    }

    fn read_all_sources(&mut self) -> Checked {
        self.is_catching_up = true;
        for _ in 0..4 {
            self.take(Connect)?;
            self.deliver_all()?;
            self.pass_dispute_end()?;
            for step in [Wait, Wait, List, Call] {
                self.take(step)?;
            }
        }
        self.deliver_all()
    }

    pub(super) fn deliver_all(&mut self) -> Checked {
        while !(self.server.answers.is_empty()
            && [&self.socket.updates, &self.api_server.updates, &self.server.updates]
                .iter()
                .all(|it| it.is_empty()))
        {
            for step in [FromKubelet, FromApiServer, ReceiveAnswer, FromRuntime, Call] {
                self.take(step)?;
            }
        }
        Ok(())
    }
}

fn compare(shown: &v1::PodStatus, expected: &v1::PodStatus, whose: &str) -> Checked {
    // A finished pod keeps the address and the start time that a new kubelet has forgotten.
    let is_final = matches!(expected.phase(), "Succeeded" | "Failed");
    let start = |status: &v1::PodStatus| status.start_time.map(|time| time.seconds());
    let is_newer = |status: &v1::PodStatus| status.reason() == NEWER_REASON;
    let parts = [
        ("phase", shown.phase() == expected.phase()),
        ("status", describe(shown) == describe(expected)),
        ("reason", !is_newer(expected) || reasons(shown).eq(reasons(expected))),
        ("host IP", shown.host_i_ps == expected.host_i_ps),
        ("pod IP", shown.pod_i_ps == expected.pod_i_ps || (is_final && expected.pod_i_ps.is_empty())),
        ("start time", start(shown) == start(expected) || is_final),
    ];
    match parts.into_iter().find(|(_, is_equal)| !is_equal) {
        Some((part, _)) => Err(format!("the {part} is not {whose}")),
        None => Ok(()),
    }
}

fn reasons(status: &v1::PodStatus) -> impl Iterator<Item = &str> {
    status.conditions.iter().map(v1::PodCondition::reason).chain([status.reason()])
}
