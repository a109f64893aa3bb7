//! The soak: pods-api on a real node, with changing pods, many clients and random faults.
//!
//! It runs in rounds. In each, pods change while up to three faults last. Then the faults end and the changes
//! pause. At this *quiet moment*, every client must have the pods of the API server, a tracer their
//! containers, and a watch of metadata their namespace and the Node.
//!
//! The main thread causes the faults. It enters the node's network, and so do the threads of the clients.
//!
//! The soak fails in these cases:
//!
//! - No quiet moment comes within four minutes.
//! - A client sees a revision or a status go back, loses a pod that is never deleted, or gets a pod again
//!   after its end.
//! - A watch of metadata loses an object, or gets an event without a change.
//! - During a fault of the API server, a moved agent does not get `/livez` and its pods within 45 s. In an
//!   overload, and from the standby, it only needs to get what the API server would give it.
//! - In an overload, a read-only agent does not get its pods from the cache of a running server.
//! - The server waits on a silent connection for more than 65 s, or a forwarded get fails because its
//!   connection closed.
//! - DNS is slow while an agent polls and the API server gets another address, and then the agent lacks
//!   answers, or the server does not reconnect.
//! - On a sick node, an agent cannot start with a new token, or `doctor` is silent about the disk or the
//!   clock.
//! - A client lacks a pod or a label for a minute while `doctor` says that all is ok.
//! - The server exits, a saved file is damaged, or an unfinished one stays.
//! - Resident memory or descriptors grow by more than 10% in the second half of a run of 20 minutes or more.

mod api_faults;
mod churn;
mod clients;
mod dns;
mod faults;
mod gauges;
mod pods;
mod relay;
mod server;
mod sickness;
mod summary;

use std::fs::{self, File};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use pods_api_testnode::{Component, Options, TestNode};
use pods_bench::text::{print, progress, progress_done};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::runtime::Runtime;

use crate::setup::ExperimentSetup;
use api_faults::ApiFaults;
use churn::Churn;
use clients::Clients;
use faults::{Fault, FaultPlan, leave_port_to_standby};
use gauges::Gauges;
use relay::Relay;
use server::SoakServer;
use summary::{QuietMoment, SoakSummary};

/// From this duration on, one server runs for the whole second half, and must not grow in it.
const LONG: Duration = Duration::from_mins(20);
/// The part of a long soak in which servers are replaced. The last one fills its history of changes before
/// the middle.
const WITH_NEW_SERVERS: f64 = 0.4;
/// How long the clients and the API server may differ after a round. The kubelet can take two minutes to
/// connect again.
const QUIET_TIMEOUT: Duration = Duration::from_secs(240);
/// After this time, a moment also counts as quiet if a pod still starts or stops.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a client may be wrong while `doctor` reports nothing.
const SILENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node is sick at least. The server's periodic work runs meanwhile, and a stalled write becomes
/// overdue.
const SICKNESS: Duration = Duration::from_secs(25);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(500);

/// Options of `soak`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SoakOptions {
    /// The pods-api program.
    #[arg(long, value_name = "PROGRAM")]
    ours: PathBuf,
    /// For how long new faults begin.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_080))]
    minutes: u32,
    /// Chooses the faults and the changes [default: a random one].
    #[arg(long)]
    seed: Option<u64>,
    /// Turn the kubelet's Pods API off, so that the server probes pods in an outage.
    #[arg(long)]
    without_kubelet_api: bool,
    /// The directory for the plot and the logs.
    #[arg(long, value_name = "DIR")]
    results: PathBuf,
}

/// The running parts, in the order in which they end.
struct Soak<'a> {
    setup: &'a ExperimentSetup,
    runtime: Runtime,
    churn: Churn,
    clients: Clients,
    api: ApiFaults,
    server: SoakServer,
    node: TestNode,
    started: Instant,
    duration: Duration,
}

/// Runs the soak, and prints its summary. Fails if a client had a wrong pod, or if the server has grown.
pub(crate) fn soak(options: &SoakOptions) -> anyhow::Result<()> {
    let setup = ExperimentSetup::new(Some(&options.ours), None, false)?;
    let seed =
        options.seed.unwrap_or_else(|| jiff::Timestamp::now().subsec_microsecond().unsigned_abs().into());
    let duration = Duration::from_mins(options.minutes.into());
    let results = options.results.join(format!("seed-{seed}"));
    fs::create_dir_all(&results).with_context(|| format!("creating {}", results.display()))?;

    setup.step(&format!("starting a node for the seed {seed}"))?;
    let kubelet_pods_api = !options.without_kubelet_api;
    let node = TestNode::start_with(Options { kubelet_pods_api, ..Options::default() })?;
    let etcd = node.pid(Component::Etcd).context("etcd does not run")?.as_raw_nonzero();
    let network = File::open(format!("/proc/{etcd}/ns/net"))?;
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
        .context("entering the network of the node")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    node.install(setup.pods_api()?)?;
    let relay = runtime.block_on(Relay::start()).context("starting the load balancer")?;
    dns::use_on_node(&node)?;
    // The open directory outlasts this process of etcd.
    let root = File::open(format!("/proc/{etcd}/root"))?;
    let server =
        SoakServer::start(&node, format!("/proc/self/fd/{}", root.as_raw_fd()).into(), results.clone())?;
    let (churn, agent_tokens) = Churn::start(&node, &runtime, seed, duration)?;
    let api = ApiFaults::new(&node, runtime.handle().clone(), &server, relay, agent_tokens.clone())?;
    let clients = Clients::start(&node, &runtime, &server, agent_tokens)?;

    let mut soak =
        Soak { setup: &setup, runtime, churn, clients, api, server, node, started: Instant::now(), duration };
    let mut summary = SoakSummary::new(seed, (duration >= LONG).then_some(duration / 2));
    let outcome = soak.run(FaultPlan::new(seed), &mut summary);
    progress_done();
    summary.events = soak.clients.events();
    summary.findings = soak.clients.findings();
    summary.findings.extend(outcome.err().map(|error| format!("{error:#}")));
    summary.check_growth();
    fs::write(results.join("kubelet.log"), soak.node.log(Component::Kubelet))?;
    let plot = results.join("soak.svg");
    fs::write(&plot, summary.plot())?;
    print(&format!("{summary}\nThe plot is {}, and the logs are beside it.\n", plot.display()));
    ensure!(summary.findings.is_empty(), "the soak has failed:\n{}", summary.findings.join("\n"));
    Ok(())
}

impl Soak<'_> {
    fn run(&mut self, mut plan: FaultPlan, summary: &mut SoakSummary) -> anyhow::Result<()> {
        summary.moments.push(self.quiet_moment()?);
        // Only a known agent can start in an outage.
        self.api.check_agent()?;
        while self.started.elapsed() < self.duration {
            let may_replace_server =
                self.duration < LONG || self.started.elapsed() < self.duration.mul_f64(WITH_NEW_SERVERS);
            let (faults, duration) =
                plan.next_round(may_replace_server, self.duration.saturating_sub(self.started.elapsed()));
            let names: Vec<_> = faults.iter().map(Fault::to_string).collect();
            let names = names.join(", ");
            let seconds = self.started.elapsed().as_secs();
            self.setup.step(&format!(
                "{}:{:02} of {} minutes, after {} faults: {names}",
                seconds / 60,
                seconds % 60,
                self.duration.as_secs() / 60,
                summary.faults.len()
            ))?;
            let moment = self.cause(&faults, duration).and_then(|()| self.quiet_moment());
            summary.faults.extend(faults);
            summary.moments.push(moment.with_context(|| format!("after these faults: {names}"))?);
        }
        Ok(())
    }

    /// Lets the faults last for a while. Pods change before, meanwhile and afterwards.
    fn cause(&mut self, faults: &[Fault], duration: Duration) -> anyhow::Result<()> {
        self.churn.resume();
        self.clients.set_slow(true);
        std::thread::sleep(duration);
        for fault in faults {
            fault.begin(&mut self.node, &mut self.server, &mut self.api)?;
        }
        std::thread::sleep(duration);
        // The cache needs no API server, and the standby needs no cache. The agent may write pods, so it is
        // in pass-through, and gets the 429 of an overload.
        let lacks_cache = leave_port_to_standby(faults) || faults.contains(&Fault::Overload);
        match (faults.iter().any(|fault| fault.is_of_api_server()), lacks_cache) {
            (true, false) | (false, true) => self.api.check_agent()?,
            (true, true) => self.api.check_agent_is_no_worse_off()?,
            (false, false) => {}
        }
        if faults.contains(&Fault::Overload) && !leave_port_to_standby(faults) {
            self.api.check_reader()?;
        }
        if faults.iter().any(|fault| fault.is_sickness()) {
            self.setup.wait(SICKNESS)?;
            self.server.check_running()?;
            if !faults.iter().any(|fault| fault.is_of_api_server()) {
                self.api.check_new_token(&self.node)?;
                ensure!(
                    faults.contains(&Fault::NoPids) || !self.is_doctor_content(),
                    "doctor says that all is ok"
                );
            }
        }
        for fault in faults.iter().rev() {
            fault.end(&mut self.node, &mut self.server, &mut self.api)?;
        }
        self.server.end_replaced()?;
        std::thread::sleep(duration / 2);
        self.runtime.block_on(self.churn.pause());
        self.clients.set_slow(false);
        Ok(())
    }

    /// Waits until the node is at rest, and every client has the pods of the API server.
    fn quiet_moment(&mut self) -> anyhow::Result<QuietMoment> {
        let start = Instant::now();
        let mut next_progress = PROGRESS_INTERVAL;
        let mut silent_since = start;
        while let Some(problem) = self.problem(start.elapsed() < SETTLE_TIMEOUT) {
            self.setup.check_for_signal()?;
            self.server.check_running()?;
            ensure!(start.elapsed() < QUIET_TIMEOUT, "{problem}");
            let listed = self.runtime.block_on(self.churn.list()).ok();
            match listed
                .and_then(|expected| self.clients.outdated(&expected))
                .filter(|_| self.is_doctor_content())
            {
                Some(wrong) => ensure!(
                    silent_since.elapsed() < SILENT_TIMEOUT,
                    "{wrong}, while doctor says that all is ok"
                ),
                None => silent_since = Instant::now(),
            }
            if start.elapsed() > next_progress {
                progress(&format!(
                    "  not quiet after {} s: {:.400}",
                    next_progress.as_secs(),
                    problem.replace('\n', "")
                ));
                next_progress += PROGRESS_INTERVAL;
            }
            std::thread::sleep(POLL);
        }
        self.server.check_files()?;
        Ok(QuietMoment {
            at: self.started.elapsed(),
            waited: start.elapsed(),
            gauges: Gauges::read(&self.server)?,
        })
    }

    fn is_doctor_content(&self) -> bool {
        let output =
            self.node.command("timeout").map(|mut it| it.args(["20", "pods-api", "doctor"]).output());
        matches!(output, Ok(Ok(output)) if output.status.success())
    }

    /// Why this is no quiet moment.
    fn problem(&self, must_be_at_rest: bool) -> Option<String> {
        let expected = async { anyhow::Ok((self.churn.list().await?, self.churn.metadata().await?)) };
        match self.runtime.block_on(expected) {
            Ok((pods, metadata)) => {
                let difference =
                    self.clients.difference(&pods).or_else(|| self.clients.metadata_difference(&metadata));
                difference.or_else(|| {
                    let busy = pods.values().find(|pod| must_be_at_rest && !pod.is_at_rest())?;
                    Some(format!("the pod {} starts or stops", busy.name))
                })
            }
            Err(error) => Some(format!("the API server does not answer: {error:#}")),
        }
    }
}
