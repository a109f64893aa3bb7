//! The latency and the cost of lookups, beside those of GetPod.

use std::process::{Child, Stdio};
use std::time::Duration;

use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_testnode::stop_child;

use super::command_in;
use super::sandbox::SandboxCgroup;
use crate::client::EncodedCall;
use crate::launch::RunningServer;
use crate::load::{self, RequestPace, RequestPlan};
use crate::report::{Figures, Unit};

const PER_SECOND: f64 = 1_000.0;

/// A process in a pod. Dropping it ends the process.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        stop_child(&mut self.0, Duration::from_secs(5));
    }
}

/// Measures a server once. Each kind of call adds to its own row. Returns the CPU time of a lookup by process over
/// that of a GetPod.
pub(super) fn look_up(
    figures: &mut Figures,
    server: &RunningServer,
    uid: &str,
    cgroup: &SandboxCgroup,
    seconds: f64,
) -> anyhow::Result<f64> {
    let process = command_in(Some(cgroup), "sleep".as_ref()).arg("infinity").stdin(Stdio::null()).spawn()?;
    let process = Process(process);
    let mut costs = Vec::new();
    for (row, call) in [
        ("by process", EncodedCall::lookup(Key::Pid(process.0.id().cast_signed()))),
        ("by container", EncodedCall::lookup(Key::ContainerId(cgroup.container_id()))),
        ("by UID", EncodedCall::lookup(Key::PodUid(uid.to_owned()))),
        ("GetPod", EncodedCall::get(uid)),
    ] {
        let pace = RequestPace::Open { rate: PER_SECOND, is_poisson: false };
        let plan = RequestPlan::new(vec![call], pace, Duration::from_secs_f64(seconds));
        let outcome = load::request(&server.target, &RequestPlan { streams: 8, ..plan })?;
        let (latency, sample) = (outcome.latency.clone(), outcome.sample()?);
        figures.add(row, "p50", Unit::Micros, latency.p50 as f64 / 1e3);
        figures.add(row, "p99", Unit::Micros, latency.p99 as f64 / 1e3);
        figures.add(row, "CPU of the server for each", Unit::Micros, sample.cpu_micros);
        costs.push(sample.cpu_micros);
    }
    Ok(costs[0] / costs[costs.len() - 1])
}
