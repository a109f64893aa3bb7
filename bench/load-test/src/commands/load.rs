//! The commands that load a running server: get, list, sync and connect.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tonic::Code;

use super::load_report::LoadReport;
use crate::client::{EncodedCall, Settings};
use crate::load::{self, LoadOutcome, Observer, RequestPace, RequestPlan, SingleCaller, Target};
use crate::process::{STEP, catch_signals};
use crate::text::{print, print_json, progress, progress_done};

/// How many connections `connect` opens.
const CONNECTIONS: u64 = 1_000;
/// If calls were rejected, this many further ones measure the CPU time, each after a pause of [`STEP`] / 4.
const SLOW_CALLS: u32 = 20;

/// Options that all of these commands have.
#[derive(Clone, Debug, clap::Args)]
pub struct TargetOptions {
    /// Socket of the server.
    #[arg(long, env = "PODS_API_SOCKET", default_value = load::PODS_API_SOCKET)]
    pub(super) socket: PathBuf,
    /// Field mask of each call, such as metadata.name,status.podIPs. The kubelet sends whole pods anyway.
    #[arg(long, value_name = "PATHS")]
    fields: Option<String>,
    /// Print the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Options of `get` and `list`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct RequestOptions {
    #[command(flatten)]
    target: TargetOptions,
    /// Number of connections.
    #[arg(long, default_value_t = 1)]
    connections: usize,
    /// Concurrent requests on each connection.
    #[arg(long, default_value_t = 1)]
    concurrency: usize,
    /// Requests per second, whatever the server does (open loop). Without it, each response starts the next
    /// request (closed loop).
    #[arg(long)]
    rate: Option<f64>,
    /// Seconds to measure.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
}

/// Options of `sync`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct SyncOptions {
    #[command(flatten)]
    target: TargetOptions,
    /// Number of watches, each on its own connection.
    #[arg(long, default_value_t = 1)]
    watches: usize,
}

pub(super) fn get(options: &RequestOptions) -> anyhow::Result<()> {
    let target = options.target.target()?;
    request(options, &target, "GetPod", load::get_calls(&target)?)
}

pub(super) fn list(options: &RequestOptions) -> anyhow::Result<()> {
    request(options, &options.target.target()?, "ListPods", vec![EncodedCall::list()])
}

fn request(
    options: &RequestOptions,
    target: &Target,
    title: &str,
    calls: Vec<EncodedCall>,
) -> anyhow::Result<()> {
    let pace = match options.rate {
        Some(rate) => {
            ensure!(rate > 0.0 && rate <= 1e6, "--rate must be above 0 and at most 1,000,000");
            RequestPace::Open { rate, is_poisson: false }
        }
        None => RequestPace::Closed,
    };
    let plan = RequestPlan {
        connections: options.connections.max(1),
        streams: options.concurrency.max(1),
        warm_up: Duration::ZERO,
        ..RequestPlan::new(
            options.target.with_fields(calls),
            pace,
            Duration::try_from_secs_f64(options.seconds)?,
        )
    };
    let caller = || SingleCaller::new(target, plan.calls.clone(), false);
    options
        .target
        .run(target, title, caller, |observer| Ok((load::observed_request(target, &plan, observer)?, None)))
}

pub(super) fn sync(options: &SyncOptions) -> anyhow::Result<()> {
    let target = options.target.target()?;
    let calls = options.target.with_fields(vec![EncodedCall::watch()]);
    let caller = || SingleCaller::new(&target, calls.clone(), true);
    options.target.run(&target, "initial sync of WatchPods", caller, |observer| {
        let mut outcome = LoadOutcome::start(&target)?;
        let pods = load::initial_sync(&target, &calls[0], options.watches, &mut outcome, observer)?;
        Ok((outcome.finish()?, Some(pods)))
    })
}

/// Runs the command `connect`.
pub fn connect(options: &TargetOptions) -> anyhow::Result<()> {
    let target = options.target()?;
    let calls = options.with_fields(load::get_calls(&target)?);
    let caller = || SingleCaller::new(&target, calls[..1].to_vec(), true);
    options.run(&target, "GetPod on a new connection", caller, |observer| {
        let mut caller = caller()?;
        let mut outcome = LoadOutcome::start(&target)?;
        for _ in 0..CONNECTIONS {
            caller.call(&mut outcome)?;
            if !observer(&outcome) {
                break;
            }
        }
        Ok((outcome.finish()?, None))
    })
}

impl TargetOptions {
    /// The server, with the settings of common gRPC clients.
    fn target(&self) -> anyhow::Result<Target> {
        Ok(Target { settings: Settings::default(), ..Target::of_socket(&self.socket)? })
    }

    pub(super) fn with_fields(&self, calls: Vec<EncodedCall>) -> Vec<EncodedCall> {
        calls.into_iter().map(|call| EncodedCall { fields: self.fields.clone(), ..call }).collect()
    }

    /// Runs a load with a line of progress, and prints the result. The load also returns the pods of a sync.
    fn run(
        &self,
        target: &Target,
        title: &str,
        caller: impl Fn() -> anyhow::Result<SingleCaller>,
        load: impl FnOnce(Observer<'_>) -> anyhow::Result<(LoadOutcome, Option<u64>)>,
    ) -> anyhow::Result<()> {
        let interrupted = catch_signals()?;
        let start = Instant::now();
        let mut shown = 0;
        let (outcome, pods) = load(&mut |outcome| {
            let seconds = start.elapsed().as_secs();
            if shown < seconds {
                shown = seconds;
                let failed: u64 = outcome.failed.values().sum();
                progress(&format!(
                    "{seconds} s: {} calls answered, {failed} rejected or failed",
                    outcome.answered
                ));
            }
            !interrupted.load(Ordering::Relaxed)
        })?;
        // The server's CPU time includes that for rejected calls, so only a load without any can measure it.
        let is_rejected = outcome.answered > 0 && outcome.failed.contains_key(&Code::ResourceExhausted);
        let mut slow = None;
        if is_rejected && target.pid != 0 && !interrupted.load(Ordering::Relaxed) {
            progress("measuring the CPU time below the rate limit");
            let mut caller = caller()?;
            std::thread::sleep(STEP);
            let mut calls = LoadOutcome::start(target)?;
            for _ in 0..SLOW_CALLS {
                caller.call(&mut calls)?;
                std::thread::sleep(STEP / 4);
            }
            slow = Some(calls.finish()?);
        }
        progress_done();
        let report = LoadReport::new(&outcome, slow.as_ref(), pods, target.pid != 0);
        if self.json {
            print_json(&report)?;
        } else {
            print(&report.text(&format!("{title} at {}", self.socket.display())));
        }
        ensure!(
            outcome.answered > 0 || outcome.failed.is_empty(),
            "no call has succeeded{}",
            outcome.first_failure
        );
        Ok(())
    }
}
