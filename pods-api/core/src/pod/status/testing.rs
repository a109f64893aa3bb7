//! Builders for the inputs of the status tests, and short texts that describe a status.
#![allow(dead_code, unused_imports, clippy::unwrap_used, reason = "test code; other crates use a part of it")]

mod pod;
mod status;
mod text;
mod view;

use std::net::IpAddr;

use super::view::{RuntimePod, UnixNanos};
use super::{StatusInputs, derive, v1};
use crate::pod::BaseOrigin;

pub use pod::pod;
pub(crate) use pod::{PodBuilder, requirements};
pub(crate) use status::StatusBuilder;
pub use status::status;
pub use text::containers;
pub(crate) use text::{condition, ips, transition};
pub(crate) use view::link;
pub use view::{RuntimeView, view};

/// The time at which the tests derive a status, in seconds since the epoch.
pub(crate) const NOW: i64 = 10_000;

pub fn at(seconds: i64) -> Option<UnixNanos> {
    UnixNanos::new(seconds * 1_000_000_000 + 999_999_999)
}

/// All inputs of one derivation.
#[derive(Debug, Clone)]
pub(crate) struct Scene {
    pub(crate) pod: v1::Pod,
    pub(crate) runtime: RuntimePod,
    pub(crate) base: Option<v1::PodStatus>,
    pub(crate) origin: BaseOrigin,
    pub(crate) is_base_newer: bool,
    pub(crate) previous: Option<v1::PodStatus>,
    pub(crate) node_addresses: Vec<IpAddr>,
}

pub(crate) fn scene(pod: PodBuilder, runtime: RuntimeView) -> Scene {
    Scene {
        pod: pod.build(),
        runtime: runtime.build(),
        base: None,
        origin: BaseOrigin::Kubelet,
        is_base_newer: false,
        previous: None,
        node_addresses: Vec::new(),
    }
}

impl Scene {
    pub(crate) fn base(mut self, status: StatusBuilder) -> Self {
        self.base = Some(status.build());
        self
    }

    pub(crate) fn newer_base(self, status: StatusBuilder) -> Self {
        Self { is_base_newer: true, ..self.base(status) }
    }

    pub(crate) fn previous(mut self, status: StatusBuilder) -> Self {
        self.previous = Some(status.build());
        self
    }

    pub(crate) fn node_ips(mut self, ips: &[&str]) -> Self {
        self.node_addresses = ips.iter().map(|ip| ip.parse().unwrap()).collect();
        self
    }

    pub(crate) fn inputs(&self) -> StatusInputs<'_> {
        StatusInputs {
            pod: &self.pod,
            base: self.base.as_ref(),
            origin: self.origin,
            is_base_newer: self.is_base_newer,
            is_base_newer_than_read: self.is_base_newer,
            previous: self.previous.as_ref(),
            runtime: &self.runtime,
            has_runtime: true,
            runtime_name: "containerd",
            node_addresses: &self.node_addresses,
            expects_report: false,
            is_running_reported: true,
            probe_results: None,
            is_marked: false,
            booted_at: None,
            now: NOW,
        }
    }

    pub(crate) fn derive(&self) -> v1::PodStatus {
        let status = derive(&self.inputs());
        let again = derive(&StatusInputs { previous: Some(&status), ..self.inputs() });
        assert_eq!(again, status, "the same status is derived again");
        status
    }
}

/// A row in a table of cases: a description, the inputs, and the expected text.
pub(crate) type StatusCase = (&'static str, Scene, &'static str);

/// Derives the status of every case and compares its text. Reports all differences together.
pub(crate) fn check(cases: &[StatusCase], text: impl Fn(&v1::PodStatus) -> String) {
    let differences: Vec<String> = cases
        .iter()
        .filter_map(|(description, scene, expected)| {
            let actual = text(&scene.derive());
            (actual != *expected)
                .then(|| format!("{description}:\n  actual   {actual}\n  expected {expected}"))
        })
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Converts seconds since 1970 to the monotonic clock.
pub fn instant_of(unix_seconds: i64, now: crate::pod::Now) -> Option<std::time::Instant> {
    now.instant.checked_sub(std::time::Duration::from_secs((now.unix_seconds - unix_seconds).unsigned_abs()))
}
