//! `pods-bench node`: compares pods-api with the kubelet on the user's node. It only reads.
//!
//! A running kubelet does much more than to answer calls. So each call is followed by an equally long time
//! without one, and the cost of a call is the difference of their medians.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::ensure;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use serde::Serialize;
use tonic::{Code, Status};

use super::load::TargetOptions;
use crate::client::EncodedCall;
use crate::load::{self, Channels, LoadOutcome, SingleCaller, Target};
use crate::measure::{Cost, Spread};
use crate::process::catch_signals;
use crate::random::Random;
use crate::text::{TextTable, print, print_json, progress, progress_done};
use crate::units::Unit;

const CALLS: [&str; 3] = ["GetPod", "ListPods", "initial sync"];
/// The calls of each kind in a round. The kubelet allows 100 calls a second to all its clients together.
const CALLS_OF_ROUND: [usize; 3] = [10, 1, 1];
const ROUND: Duration = Duration::from_secs(1);
/// The time in which a server finishes its work after a response.
const SETTLE: Duration = Duration::from_millis(10);

/// Options of `node`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct NodeOptions {
    #[command(flatten)]
    target: TargetOptions,
    /// Socket of the kubelet's Pods API.
    #[arg(long, default_value = load::KUBELET_SOCKET)]
    kubelet_socket: PathBuf,
    /// Seconds to measure.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
}

/// One kind of call at one server.
struct Series {
    target: Target,
    caller: SingleCaller,
    /// For each answered call, in microseconds: its latency, the server's CPU time during it, and that in the
    /// time after it.
    samples: Vec<[f64; 3]>,
}

/// The medians of a series. The CPU time is `None` if the server is hidden, or if its other work decides.
#[derive(Serialize)]
struct Medians {
    calls: usize,
    latency_micros: Option<f64>,
    /// `None` with fewer than 100 calls.
    latency_p99_micros: Option<f64>,
    cpu_micros: Option<f64>,
}

pub(super) fn node(options: &NodeOptions) -> anyhow::Result<()> {
    let mut servers =
        vec![("pods-api", series(&Target::of_socket(&options.target.socket)?, &options.target)?)];
    let mut notes = Vec::new();
    match kubelet(&options.kubelet_socket).and_then(|target| series(&target, &options.target)) {
        Ok(series) => servers.push(("kubelet", series)),
        Err(error) => notes.push(format!(
            "The kubelet is left out: {error:#}.\nIt serves the Pods API to root, from Kubernetes 1.37 on."
        )),
    }
    let interrupted = catch_signals()?;
    let start = Instant::now();
    let mut all: Vec<_> = servers.iter_mut().flat_map(|(_, series)| series).collect();
    let mut order = Vec::from_iter((0..all.len()).flat_map(|it| vec![it; CALLS_OF_ROUND[it % CALLS.len()]]));
    let mut random = Random::new(1);
    while start.elapsed().as_secs() < options.seconds && !interrupted.load(Ordering::Relaxed) {
        progress(&format!("{} of {} s", start.elapsed().as_secs(), options.seconds));
        let round = Instant::now();
        // The first call after the pause finds cold CPU caches, so the order is random.
        for last in 1..order.len() {
            order.swap(last, random.below(last + 1));
        }
        for index in &order {
            all[*index].measure()?;
        }
        std::thread::sleep(ROUND.saturating_sub(round.elapsed()));
    }
    progress_done();
    let results: Vec<_> =
        servers.iter().map(|(name, series)| (*name, series.each_ref().map(Series::medians))).collect();
    if options.target.json {
        let by_call = |medians| CALLS.into_iter().zip(medians).collect::<BTreeMap<_, _>>();
        for note in &notes {
            progress(&format!("{note}\n"));
        }
        return print_json(
            &results.iter().map(|(name, medians)| (name, by_call(medians))).collect::<BTreeMap<_, _>>(),
        );
    }
    let mut table =
        TextTable::new("", &["call", "server", "calls", "p50", "p99", "CPU time", "share of the kubelet's"]);
    for (index, call) in CALLS.into_iter().enumerate() {
        for (name, medians) in &results {
            let Medians { calls, latency_micros, latency_p99_micros, cpu_micros } = medians[index];
            let of_kubelet =
                results.get(1).filter(|(other, _)| other != name).and_then(|(_, it)| it[index].cpu_micros);
            let share = cpu_micros
                .zip(of_kubelet)
                .map(|(own, other)| Unit::Percent.format_two_digits(own / other * 1e2));
            let [latency, cpu] = [latency_micros, cpu_micros]
                .map(|it| it.map_or("?".to_owned(), |it| Unit::Micros.format(it)));
            table.row(vec![
                call.to_owned(),
                (*name).to_owned(),
                calls.to_string(),
                latency,
                latency_p99_micros.map_or("-".to_owned(), |it| Unit::Micros.format(it)),
                cpu,
                share.unwrap_or_default(),
            ]);
        }
    }
    notes.push("The CPU time is a median, and excludes the server's other work.".to_owned());
    if results.iter().flat_map(|(_, medians)| medians).any(|medians| medians.latency_p99_micros.is_none()) {
        let seconds = options.seconds.max(100);
        notes.push(format!("A p99 needs 100 calls. For a row with a -, set --seconds above {seconds}."));
    }
    if servers.iter().any(|(_, series)| series[0].target.pid == 0) {
        notes.push(
            "A server's process is hidden, so its CPU time is not known. In a pod, set hostPID.".to_owned(),
        );
    } else if results.iter().flat_map(|(_, medians)| medians).any(|medians| medians.cpu_micros.is_none()) {
        notes.push(
            "A ? means that noise decides: the other work varies by more than a call costs.".to_owned(),
        );
    }
    print(&format!("{table}\n{}\n", notes.join("\n")));
    Ok(())
}

/// Fails if pods-api serves the socket, as it does on a node whose kubelet has no Pods API.
fn kubelet(socket: &Path) -> anyhow::Result<Target> {
    let target = Target::of_socket(socket)?;
    let answer = Channels::connect(&target, 1)?.call(&EncodedCall::lookup(Key::PodUid("none".to_owned())));
    let code = answer.map_or_else(anyhow::Error::downcast, |_| Ok(Status::ok("")))?.code();
    ensure!(code == Code::Unimplemented, "pods-api itself serves {}", socket.display());
    Ok(target)
}

fn series(target: &Target, options: &TargetOptions) -> anyhow::Result<[Series; 3]> {
    let of = |calls, reconnects| {
        let caller = SingleCaller::new(target, options.with_fields(calls), reconnects)?;
        anyhow::Ok(Series { target: target.clone(), caller, samples: Vec::new() })
    };
    Ok([
        of(load::get_calls(target)?, false)?,
        of(vec![EncodedCall::list()], false)?,
        of(vec![EncodedCall::watch()], true)?,
    ])
}

impl Series {
    /// Leaves out a call that the rate limit rejects, and the `GetPod` of a pod that has been deleted.
    fn measure(&mut self) -> anyhow::Result<()> {
        let mut call = LoadOutcome::start(&self.target)?;
        self.caller.call(&mut call)?;
        std::thread::sleep(SETTLE);
        let call = call.finish()?;
        let is_usual = |code: &Code| matches!(code, Code::ResourceExhausted | Code::NotFound);
        ensure!(call.failed.keys().all(is_usual), "a call has failed{}", call.first_failure);
        if call.answered > 0 {
            let pid = Some(self.target.pid).filter(|pid| *pid != 0);
            let idle =
                pid.map_or(Ok(Cost::default()), |pid| Cost::without_load(pid, call.costs.server.elapsed()))?;
            self.samples.push([
                call.latency.summary().max as f64 / 1e3,
                call.costs.server.micros_per(1),
                idle.micros_per(1),
            ]);
        }
        Ok(())
    }

    fn medians(&self) -> Medians {
        let [mut latency, mut busy, mut idle] =
            [0, 1, 2].map(|index| self.samples.iter().map(|it| it[index]).collect::<Vec<_>>());
        let median = |values: &[f64]| Some(Spread::of(values)?.median);
        // The difference counts if three quarters of the calls cost more than three quarters of the times
        // without one.
        busy.sort_by(f64::total_cmp);
        idle.sort_by(|a, b| b.total_cmp(a));
        let is_clear = busy.get(busy.len() / 4) > idle.get(idle.len() / 4);
        let cpu_micros =
            median(&busy).zip(median(&idle)).filter(|_| is_clear).map(|(busy, idle)| busy - idle);
        latency.sort_by(|a, b| b.total_cmp(a));
        let latency_p99_micros = (latency.len() >= 100).then(|| latency[latency.len() / 100]);
        Medians { calls: latency.len(), latency_micros: median(&latency), latency_p99_micros, cpu_micros }
    }
}
