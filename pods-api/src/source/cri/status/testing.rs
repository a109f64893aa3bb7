//! Builders for the inputs of the status tests, and short texts that describe a status.

mod pod;
mod status;
mod text;
mod view;

use std::net::IpAddr;

use super::view::{RuntimePod, UnixNanos};
use super::{StatusInputs, derive, v1};

pub(in crate::source::cri) use pod::{PodBuilder, pod, requirements};
pub(in crate::source::cri) use status::{StatusBuilder, status};
pub(in crate::source::cri) use text::{condition, containers, ips, transition};
pub(in crate::source::cri) use view::{RuntimeView, view};

/// The time at which the tests derive a status, in seconds since the epoch.
pub(in crate::source::cri) const NOW: i64 = 10_000;

pub(in crate::source::cri) fn at(seconds: i64) -> Option<UnixNanos> {
    UnixNanos::new(seconds * 1_000_000_000 + 999_999_999)
}

/// All inputs of one derivation.
#[derive(Debug, Clone)]
pub(in crate::source::cri) struct Scene {
    pub(in crate::source::cri) pod: v1::Pod,
    pub(in crate::source::cri) runtime: RuntimePod,
    pub(in crate::source::cri) base: Option<v1::PodStatus>,
    pub(in crate::source::cri) is_base_newer: bool,
    pub(in crate::source::cri) previous: Option<v1::PodStatus>,
    pub(in crate::source::cri) node_addresses: Vec<IpAddr>,
}

pub(in crate::source::cri) fn scene(pod: PodBuilder, runtime: RuntimeView) -> Scene {
    let (pod, runtime) = (pod.build(), runtime.build());
    Scene { pod, runtime, base: None, is_base_newer: false, previous: None, node_addresses: Vec::new() }
}

impl Scene {
    pub(in crate::source::cri) fn base(mut self, status: StatusBuilder) -> Self {
        self.base = Some(status.build());
        self
    }

    pub(in crate::source::cri) fn newer_base(self, status: StatusBuilder) -> Self {
        Self { is_base_newer: true, ..self.base(status) }
    }

    pub(in crate::source::cri) fn previous(mut self, status: StatusBuilder) -> Self {
        self.previous = Some(status.build());
        self
    }

    pub(in crate::source::cri) fn node_ips(mut self, ips: &[&str]) -> Self {
        self.node_addresses = ips.iter().map(|ip| ip.parse().unwrap()).collect();
        self
    }

    pub(in crate::source::cri) fn inputs(&self) -> StatusInputs<'_> {
        StatusInputs {
            pod: &self.pod,
            base: self.base.as_ref(),
            last_base: self.base.as_ref(),
            is_base_newer: self.is_base_newer,
            previous: self.previous.as_ref(),
            runtime: &self.runtime,
            runtime_name: "containerd",
            node_addresses: &self.node_addresses,
            now: NOW,
        }
    }

    pub(in crate::source::cri) fn derive(&self) -> v1::PodStatus {
        let status = derive(&self.inputs());
        let again = derive(&StatusInputs { previous: Some(&status), ..self.inputs() });
        assert_eq!(again, status, "the same status is derived again");
        status
    }
}

/// A row in a table of cases: a description, the inputs, and the expected text.
pub(in crate::source::cri) type StatusCase = (&'static str, Scene, &'static str);

/// Derives the status of every case and compares its text. Reports all differences together.
pub(in crate::source::cri) fn check(cases: &[StatusCase], text: impl Fn(&v1::PodStatus) -> String) {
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
