//! What the commands that load a running server print.

use std::collections::BTreeMap;

use serde::Serialize;
use tonic::Code;

use crate::load::LoadOutcome;
use crate::measure::Sample;
use crate::units::{Unit, count};

const BAR_WIDTH: u64 = 40;
const RATE_LIMIT: &str = "\
The server's limits have decided this result. The latencies are those of the answered calls. To load pods-api harder,
raise its --rate-limit-qps and --rate-limit-burst. The kubelet's limit is fixed, and all its clients share it.
";

/// The result of a load. In JSON, the operations of a sync are its pods, and an unknown cost is `null`.
#[derive(Serialize)]
pub(super) struct LoadReport {
    #[serde(flatten)]
    sample: Sample,
    seconds: f64,
    /// The number of calls with each gRPC status.
    statuses: BTreeMap<String, u64>,
    is_rate_limited: bool,
    /// Upper bounds of latencies in nanoseconds, and the calls between each and the one before.
    histogram: Vec<(u64, u64)>,
    #[serde(skip)]
    cpu: String,
}

impl LoadReport {
    /// `slow` has further calls below the rate limit.
    pub(super) fn new(
        load: &LoadOutcome,
        slow: Option<&LoadOutcome>,
        pods: Option<u64>,
        sees_server: bool,
    ) -> Self {
        let operations = pods.unwrap_or(load.answered);
        let seconds = load.elapsed.as_secs_f64();
        let measured =
            Some(slow.unwrap_or(load)).filter(|it| sees_server && it.answered > 0 && it.failed.is_empty());
        let per_call = |total: fn(&LoadOutcome) -> u64| {
            measured.map_or(f64::NAN, |it| total(it) as f64 / it.answered as f64)
        };
        let micros = per_call(|it| it.costs.server.cpu_nanos) / 1e3;
        let calls_per_operation = load.answered as f64 / operations as f64;
        let cpu = match (measured, slow) {
            (Some(_), None) => format!("{} for a call", Unit::Micros.format(micros)),
            (Some(_), Some(slow)) => format!(
                "{} for a call, from {} further calls below the limit",
                Unit::Micros.format(micros),
                slow.answered
            ),
            (None, _) if sees_server => "not known, because it would include failed calls".to_owned(),
            (None, _) => {
                "not known, because the server's process is hidden; in a pod, set hostPID".to_owned()
            }
        };
        let statuses = load.failed.iter().chain([(&Code::Ok, &load.answered)]);
        Self {
            sample: Sample {
                operations,
                cpu_micros: micros * calls_per_operation,
                per_second: operations as f64 / seconds,
                context_switches: per_call(|it| it.costs.server.context_switches) * calls_per_operation,
                client_utilisation: load.costs.client.utilisation(),
                latency: load.latency.summary(),
            },
            seconds,
            statuses: statuses
                .map(|(code, calls)| (format!("{code:?}").replace("Ok", "OK"), *calls))
                .collect(),
            is_rate_limited: load.failed.contains_key(&Code::ResourceExhausted),
            histogram: load.latency.histogram(),
            cpu,
        }
    }

    pub(super) fn text(&self, title: &str) -> String {
        let time = |nanos: u64| Unit::Micros.format(nanos as f64 / 1e3);
        let mut text = format!("{title}, for {}\n\n", Unit::Micros.format(self.seconds * 1e6));
        for (status, calls) in self.statuses.iter().map(|(status, calls)| (status, *calls as f64)) {
            text +=
                &format!("{status:<19}{} calls, {} a second\n", count(calls), count(calls / self.seconds));
        }
        let latency = &self.sample.latency;
        if latency.count > 0 {
            let [p50, p90, p99, max] = [latency.p50, latency.p90, latency.p99, latency.max].map(time);
            text += &format!("{:<19}p50 {p50}, p90 {p90}, p99 {p99}, max {max}\n", "Latency");
            text += &format!("{:<19}{}\n\n", "CPU of the server", self.cpu);
        }
        let most = self.histogram.iter().map(|(_, calls)| *calls).max().unwrap_or(1);
        for (bound, calls) in &self.histogram {
            let bar = "#".repeat((calls * BAR_WIDTH).div_ceil(most) as usize);
            text += format!("up to {:>8} {:>9}  {bar}", time(*bound), count(*calls as f64)).trim_end();
            text.push('\n');
        }
        if self.is_rate_limited { format!("{text}\n{RATE_LIMIT}") } else { text }
    }
}
