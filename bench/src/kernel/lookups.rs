//! The latency and the cost of lookups, beside those of GetPod.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_testnode::cgroups;
use pods_bench::client::EncodedCall;
use pods_bench::load::{self, RequestPace, RequestPlan};
use pods_bench::units::Unit;
use tonic::Code;

use super::sandbox::SandboxCgroup;
use crate::launch::RunningServer;
use crate::report::Figures;

const PER_SECOND: f64 = 1_000.0;
const OF_HOST: &str = "by cgroup of the host";

/// Measures a server once. Each kind of call adds to its own row.
pub(super) fn look_up(
    figures: &mut Figures,
    ratios: &mut Figures,
    server: &RunningServer,
    uid: &str,
    cgroup: &SandboxCgroup,
    seconds: f64,
) -> anyhow::Result<()> {
    let process = cgroup.start_process()?;
    let by_cgroup = |path: &Path| anyhow::Ok(EncodedCall::lookup(Key::CgroupId(path.metadata()?.ino())));
    let mut costs = Vec::new();
    for (row, call) in [
        ("by process", EncodedCall::lookup(Key::Pid(process.0.id().cast_signed()))),
        ("by cgroup of a pod", by_cgroup(cgroup.path())?),
        (OF_HOST, by_cgroup(&cgroups::mount()?)?),
        ("by container", EncodedCall::lookup(Key::ContainerId(cgroup.container_id()))),
        ("by UID", EncodedCall::lookup(Key::PodUid(uid.to_owned()))),
        ("GetPod", EncodedCall::get(uid)),
    ] {
        let pace = RequestPace::Open { rate: PER_SECOND, is_poisson: false };
        let plan = RequestPlan::new(vec![call], pace, Duration::from_secs_f64(seconds));
        let mut outcome = load::request(&server.target, &RequestPlan { streams: 8, ..plan })?;
        if row == OF_HOST {
            outcome.answered = outcome.failed.remove(&Code::NotFound).unwrap_or_default();
        }
        let latency = outcome.latency.summary();
        let sample = outcome.sample()?;
        // Only calls that succeed have a latency.
        if row != OF_HOST {
            figures.add(row, "p50", Unit::Micros, latency.p50 as f64 / 1e3);
            figures.add(row, "p99", Unit::Micros, latency.p99 as f64 / 1e3);
        }
        figures.add(row, "CPU of the server for each", Unit::Micros, sample.cpu_micros);
        costs.push(sample.cpu_micros);
    }
    let [by_process, of_pod, of_host, .., get] = costs[..] else { unreachable!("each call has a cost") };
    ratios.add("lookup by process, over GetPod", "ratio", Unit::Factor, by_process / get);
    ratios.add("cgroup of the host, over one of a pod", "ratio", Unit::Factor, of_host / of_pod);
    Ok(())
}
