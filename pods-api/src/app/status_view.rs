//! Collects the state of all modules for `/readyz`, `/status`, `/metrics` and the call `Status`. Runs on the threads
//! `admin` and `control`.

use std::sync::{Arc, Weak};
use std::time::Instant;

use prometheus_client::registry::Registry;

use super::clients::ClientServer;
use super::cpu_wait::CpuWait;
use super::decoding;
use super::kubelet_socket::KubeletSocket;
use super::kubernetes::KubernetesEndpoint;
use super::memory;
use super::overdue;
use super::own_socket::OwnSocket;
use super::pipeline::Pipeline;
use super::sources::SourceReports;
use super::speed;
use super::stage::{SharedStage, Stage};
use crate::api::grpc::GrpcServer;
use crate::app::metrics;
use crate::app::telemetry::LogOutput;
use crate::net::transport::{ReactorMonitor, ReactorStatus};
use crate::pod::{SourceId, shows_running_container};
use crate::service::{CheckState, ReadinessCheck, ReportStatus, ServerStatus, Service};
use crate::source::kernel::{EbpfState, KernelView, MemoryCgroup};
use crate::source::kubelet::UpstreamLink;
use crate::state::oldest_write;
use crate::util::commit::commit;

/// The reports of all modules.
pub(super) struct StatusView {
    service: Arc<Service>,
    server: Arc<GrpcServer>,
    sources: SourceReports,
    kernel: Arc<KernelView>,
    memory: Arc<MemoryCgroup>,
    pub(super) ebpf: EbpfState,
    reactor: ReactorMonitor,
    main_socket: Arc<OwnSocket>,
    kubelet_socket: Arc<KubeletSocket>,
    /// Weak, because the server stops when its last strong reference is dropped.
    kubernetes: Option<Weak<KubernetesEndpoint>>,
    pub(super) cpu_wait: CpuWait,
    log: LogOutput,
    stage: Arc<SharedStage>,
    started: Instant,
}

impl StatusView {
    pub(super) fn new(
        pipeline: &Pipeline,
        clients: &ClientServer,
        ebpf: EbpfState,
        log: LogOutput,
        stage: Arc<SharedStage>,
    ) -> Self {
        Self {
            service: clients.service.clone(),
            server: clients.server.clone(),
            sources: pipeline.sources.reports(),
            kernel: pipeline.kernel.view.clone(),
            memory: pipeline.memory.clone(),
            ebpf,
            reactor: clients.reactor.monitor(),
            main_socket: clients.main_socket.clone(),
            kubelet_socket: clients.kubelet_socket.clone(),
            kubernetes: clients.kubernetes.as_ref().map(Arc::downgrade),
            cpu_wait: CpuWait::of_threads(
                clients.serving_threads().into_iter().map(|thread| thread.name).collect(),
            ),
            log,
            stage,
            started: Instant::now(),
        }
    }

    /// Registers all metrics. A scrape reads their current values.
    pub(super) fn registry(self: Arc<Self>) -> Arc<Registry> {
        let mut registry = Registry::default();
        let families = metrics::Families(move |scrape: &mut metrics::Scrape<'_>| self.metrics(scrape));
        registry.register_collector(Box::new(families));
        Arc::new(registry)
    }

    /// A check is degraded only if clients get wrong, missing or much later answers, or lack a feature that was asked for. A
    /// fallback that works is `ok`, and its text names the cost and the setting that would avoid it.
    fn checks(&self) -> Vec<ReadinessCheck> {
        let status = self.reactor.status();
        let (report, now) = (self.kernel.report(), Instant::now());
        let kernel = if report.is_degraded() { CheckState::Degraded } else { CheckState::Ok };
        let runtime = self.sources.container_runtime.as_ref().filter(|_| self.kernel.can_watch_exits());
        let ebpf = match (&self.ebpf, runtime) {
            (Ok(status), Some(runtime)) => format!(
                "{}; watching {} containers; {}",
                status.summary(),
                self.kernel.report().first_processes,
                runtime.report().kernel_exits.summary()
            ),
            (Ok(status), None) => status.summary(),
            (Err(reason), _) => format!("not used: {reason}"),
        };
        let is_degraded = self.ebpf.as_ref().is_ok_and(|status| status.is_degraded(Instant::now()));
        let mut checks = self.sources();
        if self.sources.api_server.is_some() {
            checks.push(super::outage::check(
                &self.service.store.outage().borrow(),
                &self.service.store.load(),
                self.sources.has_prober,
            ));
        }
        checks.extend(decoding::check(self.service.store.stats(), self.sources.container_runtime.as_deref()));
        checks.extend(decoding::check_schema(self.service.store.stats()));
        checks.extend(self.sources.save.as_ref().map(|report| {
            let report = report.load();
            let state = if report.problem.is_none() { CheckState::Ok } else { CheckState::Degraded };
            with_problems(check("state", state, report.summary(now)), overdue::write(oldest_write(), now))
        }));
        checks.extend([
            with_problems(
                check("kernel", kernel, self.kernel.summary(now)),
                overdue::scan(report.last_scan, now),
            ),
            // Without eBPF, the server works, but notices changes later.
            check("ebpf", if is_degraded { CheckState::Degraded } else { CheckState::Ok }, ebpf),
            self.listener(status.accepting),
            transport(&status, self.reactor.copy_reason(), self.stage.get()),
        ]);
        if let Some(kubernetes) = self.kubernetes.as_ref().and_then(Weak::upgrade) {
            checks.push(kubernetes.status());
            checks.extend(kubernetes.agents.as_ref().map(|agents| agents.check(&self.service.store.load())));
        }
        if let Some(limit) = memory::cgroup_limit(&self.memory) {
            let pod_bytes = self.service.store.load().held_bytes() as u64;
            checks.push(memory::check(limit, pod_bytes, self.ebpf.is_ok()));
        }
        checks.extend(super::own_delays::checks());
        checks.extend(super::clock::check());
        checks.extend(super::rollout::check(&self.service.store.load()));
        checks.extend(self.log.problem().map(|problem| check("log", CheckState::Ok, problem)));
        checks
    }

    /// One check for each source in use.
    fn sources(&self) -> Vec<ReadinessCheck> {
        let waiting = self.service.store.readiness().waiting_for();
        let (now, successes) = (Instant::now(), self.last_successes());
        let source = |source: SourceId, works: bool, detail: String| {
            // Once a source has been read, its problems do not make the server unready.
            let state = match (waiting.contains(&source.as_str()), works) {
                (true, _) => CheckState::Failed,
                (false, true) => CheckState::Ok,
                (false, false) => CheckState::Degraded,
            };
            // A source that fails names the cause itself, and a kubelet may have lost its Pods API.
            let is_read = works && (source != SourceId::Upstream || self.is_kubelet_connected());
            let last = successes.iter().find(|(id, _)| is_read && *id == source).and_then(|(_, last)| *last);
            with_problems(
                check(&format!("source/{}", source.as_str()), state, detail),
                overdue::source(source, last, now),
            )
        };
        let mut checks = Vec::new();
        if let Some(report) = self.sources.api_server.as_ref().map(|source| source.load()) {
            let address = self.sources.api_server_address.load_full();
            let address =
                address.as_ref().as_ref().map_or_else(String::new, |address| format!("{address}: "));
            let detail = format!("{address}{}", report.summary(now));
            checks.push(source(SourceId::ApiServer, report.works(), detail));
        }
        if let Some(report) = self.sources.upstream.as_ref().map(|source| source.load()) {
            // It is no problem if the kubelet has no Pods API. If that API fails, the kubelet has usually stopped or hangs, and
            // then the API server gets no results of probes either.
            let works = !matches!(report.link, UpstreamLink::Failing(_));
            let detail = format!("the kubelet's Pods API: {}", report.summary(now));
            checks.push(source(SourceId::Upstream, works, detail));
        }
        if let Some(report) = self.sources.manifests.as_ref().map(|source| source.load()) {
            let mut works = report.path_problem.is_none() && report.failing == 0 && report.duplicates == 0;
            let mut detail = report.summary(now);
            if report.last_scan.is_some() && waiting.contains(&SourceId::Manifest.as_str()) {
                detail += "; waiting a few seconds for the kubelet's UIDs of these pods";
            } else if report.is_path_unused(&self.service.store.load()) {
                works = true;
                detail += "\n    the kubelet's configuration has no staticPodPath, so a manifest here counts only while \
                           the kubelet or the runtime has its pod";
            } else {
                for pod in report.refused_pods(&self.service.store.load()) {
                    works = false;
                    detail += &format!(
                        "\n    {pod}: the kubelet has not started this pod; if this lasts, its log shows the reason"
                    );
                }
            }
            checks.push(with_problems(
                source(SourceId::Manifest, works, detail),
                self.sources.manifests_problem.clone(),
            ));
        }
        if let Some(runtime) = &self.sources.container_runtime {
            let (report, store) = (runtime.report(), &self.service.store);
            let lacks_pods = report.is_answering()
                && !waiting.contains(&SourceId::Cri.as_str())
                && !store.stats().is_runtime_confirmed()
                && store.load().iter().any(|pod| shows_running_container(pod.pod_bytes()));
            let mut detail = report.summary(now);
            if lacks_pods {
                detail += "\n    it has none of the pods that the kubelet reports as running, so their status is the \
                           kubelet's: give the socket of the kubelet's runtime with ";
                detail += crate::source::cri::socket_setting();
            }
            let check = source(SourceId::Cri, report.is_answering() && !lacks_pods, detail);
            checks.push(with_problems(check, runtime.hanging_pods(&store.load(), now)));
        }
        checks
    }

    /// When each source has last been known to be current.
    fn last_successes(&self) -> [(SourceId, Option<Instant>); 4] {
        let SourceReports { api_server, upstream, manifests, container_runtime, .. } = &self.sources;
        [
            (SourceId::ApiServer, api_server.as_ref().and_then(|it| it.load().last_response)),
            (SourceId::Upstream, upstream.as_ref().and_then(|it| it.load().current_at)),
            (SourceId::Manifest, manifests.as_ref().and_then(|it| it.load().last_scan)),
            (SourceId::Cri, container_runtime.as_ref().and_then(|it| it.report().last_list)),
        ]
    }

    fn is_kubelet_connected(&self) -> bool {
        self.sources
            .upstream
            .as_ref()
            .is_some_and(|source| matches!(source.load().link, UpstreamLink::Connected(_)))
    }

    fn listener(&self, is_accepting: bool) -> ReadinessCheck {
        let problem = match self.main_socket.problem() {
            Some(problem) => Some(format!("clients cannot connect: {problem}")),
            // After a handover, the new server accepts them.
            None if is_accepting || self.stage.get() == Stage::Replaced => None,
            None => Some("not accepting connections: out of file descriptors or memory; retrying".into()),
        };
        let state = if problem.is_none() { CheckState::Ok } else { CheckState::Failed };
        let socket = self.main_socket.path.display();
        let mut detail = problem.unwrap_or_else(|| format!("accepting connections at {socket}"));
        if let Some(second) = self.kubelet_socket.summary() {
            detail = format!("{detail}\n    {second}");
        }
        check("listener", state, detail)
    }

    fn metrics(&self, scrape: &mut metrics::Scrape<'_>) -> std::fmt::Result {
        metrics::process(scrape, self.started)?;
        self.cpu_wait.total().map_or(Ok(()), |wait| metrics::cpu_wait(scrape, wait))?;
        metrics::memory_limit(scrape, self.memory.limit().map(|limit| limit.bytes))?;
        metrics::log(scrape, self.log.dropped_lines())?;
        let checks = self.checks();
        metrics::checks(scrape, checks.iter().map(|check| (&*check.name, check.state == CheckState::Ok)))?;
        let Service { store, hub, shares, refusals, .. } = &*self.service;
        metrics::requests(scrape, self.server.counters())?;
        if let Some(kubernetes) = self.kubernetes.as_ref().and_then(Weak::upgrade) {
            metrics::kubernetes_requests(scrape, kubernetes.server.requests())?;
            metrics::agents(scrape, kubernetes.agents.as_deref())?;
        }
        metrics::refusals(scrape, refusals)?;
        let closed_at_once = self.reactor.status().workers.iter().map(|worker| worker.counters.refused).sum();
        metrics::shares(scrape, shares, closed_at_once)?;
        metrics::watch(scrape, hub)?;
        metrics::store(
            scrape,
            store,
            decoding::total(store.stats(), self.sources.container_runtime.as_deref()),
        )?;
        let SourceReports { api_server, upstream, manifests, container_runtime, .. } = &self.sources;
        metrics::source_ages(scrape, self.last_successes())?;
        if let Some(status) = api_server {
            metrics::api_server(scrape, &status.load())?;
            metrics::clock(scrape)?;
            metrics::outage(scrape, store)?;
        }
        if let Some(status) = upstream {
            metrics::upstream(scrape, &status.load())?;
        }
        if let Some(status) = manifests {
            metrics::manifests(scrape, &status.load(), &store.load())?;
        }
        if let Some(status) = container_runtime {
            metrics::runtime(scrape, status)?;
        }
        metrics::kernel(scrape, &self.kernel, &self.ebpf)?;
        metrics::ebpf(scrape, &self.ebpf)?;
        metrics::transport(scrape, &self.reactor.status())
    }
}

impl ReportStatus for StatusView {
    fn status(&self) -> ServerStatus {
        let kubernetes = self.kubernetes.as_ref().and_then(Weak::upgrade);
        let requests = kubernetes.as_ref().map(|kubernetes| kubernetes.server.requests());
        let mut checks = self.checks();
        checks.push(speed::check(
            self.server.counters(),
            requests,
            self.service.store.stats(),
            self.cpu_wait.advice(),
        ));
        ServerStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: commit().to_owned(),
            checks,
            is_kubelet_connected: self.is_kubelet_connected(),
        }
    }
}

fn transport(status: &ReactorStatus, copy_reason: Option<String>, stage: Stage) -> ReadinessCheck {
    let drivers: Vec<_> = status.workers.iter().map(|worker| worker.driver.label()).collect();
    let mut detail =
        format!("{}; workers: {}, connections: {}", drivers[0], drivers.len(), status.connections);
    if let Some(refusal) = status.workers.iter().find_map(|worker| worker.refusal.as_ref()) {
        detail = format!("{detail}; io_uring is not used: {refusal}");
    }
    detail = match copy_reason {
        None => format!("{detail}; zero-copy lists"),
        Some(reason) => format!("{detail}; lists are copied, which takes up to twice the CPU time: {reason}"),
    };
    let works = stage == Stage::Replaced || status.workers.iter().all(|worker| worker.is_running);
    check("transport", if works { CheckState::Ok } else { CheckState::Failed }, detail)
}

fn check(name: &str, state: CheckState, detail: String) -> ReadinessCheck {
    ReadinessCheck { name: name.to_owned(), state, detail }
}

/// Adds a line for each problem, and makes the check at least degraded then.
fn with_problems(mut check: ReadinessCheck, problems: impl IntoIterator<Item = String>) -> ReadinessCheck {
    for problem in problems {
        check.detail += &format!("\n    {problem}");
        if check.state == CheckState::Ok {
            check.state = CheckState::Degraded;
        }
    }
    check
}
