//! Collects the state of all modules for `/readyz`, `/status`, `/metrics` and the call `Status`. Runs on the
//! threads `admin` and `control`.

use std::sync::{Arc, Weak};
use std::time::Instant;

use pods_api_core::grpc::GrpcServer;
use pods_api_core::objects::ClusterObjects;
use pods_api_core::service::{CheckState, ReadinessCheck, ReportStatus, ServerStatus, Service};
use pods_api_core::sizing::cache_budget::CacheBudget;
use pods_api_core::sizing::memory::MemoryUse;
use pods_api_core::state::{SaveReport, oldest_write};
use pods_api_net::transport::{ReactorMonitor, ReactorStatus};
use pods_api_process::commit::commit;
use pods_api_sources::kernel::{EbpfState, EbpfUnavailable, KernelView, MemoryCgroup};
use prometheus_client::registry::Registry;

use super::access_check::{self, Audience};
use super::clients::ClientServer;
use super::cpu_wait::CpuWait;
use super::decoding;
use super::kubelet_socket::KubeletSocket;
use super::kubernetes::KubernetesEndpoint;
use super::memory;
use super::overdue;
use super::own_socket::OwnSocket;
use super::pipeline::Pipeline;
use super::seccomp::Filters;
use super::source_checks;
use super::sources::SourceReports;
use super::speed;
use super::stage::{SharedStage, Stage};
use crate::app::metrics;
use crate::app::telemetry::LogOutput;

/// Follows a finding that the server does not check again.
pub(super) const UNTIL_RESTART: &str = "(checked only at the start)";

/// The reports of all modules.
pub(super) struct StatusView {
    service: Arc<Service>,
    server: Arc<GrpcServer>,
    sources: SourceReports,
    kernel: Arc<KernelView>,
    memory: Arc<MemoryCgroup>,
    objects: Arc<ClusterObjects>,
    pub(super) ebpf: EbpfState,
    filters: Filters,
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
        filters: Filters,
        log: LogOutput,
        stage: Arc<SharedStage>,
    ) -> Self {
        Self {
            service: clients.service.clone(),
            server: clients.server.clone(),
            sources: pipeline.sources.reports(),
            kernel: pipeline.kernel.view.clone(),
            memory: pipeline.memory.clone(),
            objects: pipeline.objects.clone(),
            ebpf,
            filters,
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

    /// Returns all checks but `speed`, in the order in which `doctor` shows them.
    ///
    /// A check is degraded only if clients get wrong, missing or much later answers, or lack a feature that
    /// was asked for. A fallback that works is `ok`, and its text names the cost and the setting that would
    /// avoid it.
    fn checks(&self) -> Vec<ReadinessCheck> {
        let store = &self.service.store;
        let reactor = self.reactor.status();
        let now = Instant::now();

        let mut checks = source_checks::all(&self.sources, store);
        if self.sources.api_server.is_some() {
            checks.push(super::outage::check(
                &store.outage().borrow(),
                &store.load(),
                self.sources.has_prober,
                store.stats().is_manifest_path_unused(),
            ));
        }
        if let Some(check) = decoding::check(store.stats(), self.sources.container_runtime.as_deref()) {
            checks.push(check);
        }
        if let Some(check) = decoding::check_schema(store.stats()) {
            checks.push(check);
        }
        if let Some(report) = &self.sources.save {
            checks.push(state_check(&report.load(), now));
        }

        checks.push(self.kernel_check(now));
        checks.push(self.ebpf_check());
        checks.push(self.listener_check(reactor.accepting));
        checks.push(access_check::access(&self.service, &self.kernel, Audience::Public, now));
        checks.push(transport_check(&reactor, self.reactor.copy_reason(), self.stage.get()));
        checks.push(self.filters.check());
        if let Some(kubernetes) = self.kubernetes() {
            checks.push(kubernetes.status());
            if let Some(agents) = &kubernetes.agents {
                checks.extend(agents.check(&store.load()));
            }
        }

        checks.extend(super::objects::check(self.service.hub.metadata()));
        checks.extend(self.memory_check());
        checks.extend(super::own_delays::checks());
        if let Some(check) = super::clock::check() {
            checks.push(check);
        }
        if let Some(check) = super::rollout::check(&store.load()) {
            checks.push(check);
        }
        if let Some(problem) = self.log.problem() {
            checks.push(check("log", CheckState::Ok, problem));
        }
        checks
    }

    /// Without a limit, there is a check only while a list is refused.
    fn memory_check(&self) -> Option<ReadinessCheck> {
        let SourceReports { api_server, upstream, .. } = &self.sources;
        let is_list_refused = api_server.as_ref().is_some_and(|report| report.load().is_list_refused)
            || upstream.as_ref().is_some_and(|report| report.load().is_list_refused);
        let limit = if is_list_refused {
            memory::available_for_lists(&self.memory)
        } else {
            memory::cgroup_limit(&self.memory)?
        };
        Some(memory::check(limit, &self.memory_use(), is_list_refused))
    }

    fn memory_use(&self) -> MemoryUse {
        let runtime = self.sources.container_runtime.as_ref();
        MemoryUse {
            pod_bytes: self.service.store.load().held_bytes() as u64,
            namespace_bytes: self.objects.namespace_bytes() as u64,
            runtime_pods: runtime.map_or(0, |runtime| runtime.report().pods as u64),
            has_ebpf: self.ebpf.is_ok(),
            heap_bytes: memory::heap_bytes(),
        }
    }

    /// Gives the caches the memory that the server can spare now.
    pub(super) fn limit_caches(&self) {
        let bytes = self.memory_use().cache_bytes(memory::available(&self.memory));
        CacheBudget::of_process().set_limit(bytes.try_into().unwrap_or(usize::MAX));
    }

    /// The server of the Kubernetes API, if there is one and it has not stopped.
    fn kubernetes(&self) -> Option<Arc<KubernetesEndpoint>> {
        self.kubernetes.as_ref()?.upgrade()
    }

    fn kernel_check(&self, now: Instant) -> ReadinessCheck {
        let report = self.kernel.report();
        let state = if report.is_degraded() { CheckState::Degraded } else { CheckState::Ok };
        with_problems(check("kernel", state, self.kernel.summary(now)), overdue::scan(report.last_scan, now))
    }

    fn ebpf_check(&self) -> ReadinessCheck {
        let status = match &self.ebpf {
            Ok(status) => status,
            // Without eBPF, the server works, but notices changes later.
            Err(reason @ (EbpfUnavailable::Off | EbpfUnavailable::NotBuilt)) => {
                return check("ebpf", CheckState::Ok, format!("not used: {reason}"));
            }
            Err(reason) => {
                return check("ebpf", CheckState::Ok, format!("not used: {reason} {UNTIL_RESTART}"));
            }
        };

        let mut detail = status.summary();
        if let Some(runtime) = &self.sources.container_runtime
            && self.kernel.can_watch_exits()
        {
            let containers = self.kernel.report().first_processes;
            detail +=
                &format!("; watching {containers} containers; {}", runtime.report().kernel_exits.summary());
        }
        let state = if status.is_degraded(Instant::now()) { CheckState::Degraded } else { CheckState::Ok };
        check("ebpf", state, detail)
    }

    /// Whether clients can connect to the server's own socket. The kubelet's socket only adds a line.
    fn listener_check(&self, is_accepting: bool) -> ReadinessCheck {
        let problem = match self.main_socket.problem() {
            Some(problem) => Some(format!("clients cannot connect: {problem}")),
            // After a handover, the new server accepts them.
            None if is_accepting || self.stage.get() == Stage::Replaced => None,
            None => Some("not accepting connections: out of file descriptors or memory; retrying".into()),
        };
        let (state, mut detail) = match problem {
            Some(problem) => (CheckState::Failed, problem),
            None => (CheckState::Ok, format!("accepting connections at {}", self.main_socket.path.display())),
        };
        if let Some(second) = self.kubelet_socket.summary() {
            detail = format!("{detail}\n    {second}");
        }
        check("listener", state, detail)
    }

    /// Writes all metrics.
    fn metrics(&self, scrape: &mut metrics::Scrape<'_>) -> std::fmt::Result {
        metrics::process(scrape, self.started)?;
        if let Some(wait) = self.cpu_wait.total() {
            metrics::cpu_wait(scrape, wait)?;
        }
        metrics::memory_limit(scrape, self.memory.limit().map(|limit| limit.bytes))?;
        metrics::caches(scrape)?;
        metrics::log(scrape, self.log.dropped_lines())?;
        let checks = self.checks();
        metrics::checks(scrape, checks.iter().map(|check| (&*check.name, check.state == CheckState::Ok)))?;

        self.client_metrics(scrape)?;
        self.pod_metrics(scrape)?;

        metrics::kernel(scrape, &self.kernel, &self.ebpf)?;
        metrics::ebpf(scrape, &self.ebpf)?;
        metrics::transport(scrape, &self.reactor.status())
    }

    /// Writes the metrics of requests, limits and watches.
    fn client_metrics(&self, scrape: &mut metrics::Scrape<'_>) -> std::fmt::Result {
        metrics::requests(scrape, self.server.counters())?;
        if let Some(kubernetes) = self.kubernetes() {
            metrics::kubernetes_requests(scrape, kubernetes.server.requests())?;
            metrics::agents(scrape, kubernetes.agents.as_deref())?;
        }
        metrics::access(scrape, &self.service.policy)?;
        metrics::refusals(scrape, &self.service.refusals)?;
        let closed_at_once = self.reactor.status().workers.iter().map(|worker| worker.counters.refused).sum();
        metrics::shares(scrape, &self.service, closed_at_once)?;
        metrics::watch(scrape, &self.service.hub)
    }

    /// Writes the metrics of the store, and of each source in use.
    fn pod_metrics(&self, scrape: &mut metrics::Scrape<'_>) -> std::fmt::Result {
        let store = &self.service.store;
        let SourceReports { api_server, upstream, manifests, container_runtime, .. } = &self.sources;
        let undecodable = decoding::total(store.stats(), container_runtime.as_deref());
        metrics::store(scrape, store, undecodable)?;
        metrics::namespaces(scrape, &self.objects)?;

        metrics::source_ages(scrape, self.sources.last_successes())?;
        if let Some(status) = api_server {
            metrics::api_server(scrape, &status.load())?;
            metrics::clock(scrape)?;
            metrics::outage(scrape, store)?;
        }
        if let Some(status) = upstream {
            metrics::upstream(scrape, &status.load())?;
        }
        if let Some(status) = manifests {
            metrics::manifests(scrape, &status.load(), store)?;
        }
        if let Some(status) = container_runtime {
            metrics::runtime(scrape, status)?;
        }
        Ok(())
    }
}

impl ReportStatus for StatusView {
    fn detailed_check(&self) -> Option<ReadinessCheck> {
        Some(access_check::access(&self.service, &self.kernel, Audience::Unrestricted, Instant::now()))
    }

    fn status(&self) -> ServerStatus {
        let kubernetes = self.kubernetes();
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
            is_kubelet_connected: self.sources.is_kubelet_connected(),
        }
    }
}

/// Whether the pods can be saved in the state directory.
fn state_check(report: &SaveReport, now: Instant) -> ReadinessCheck {
    let state = if report.problem.is_none() { CheckState::Ok } else { CheckState::Degraded };
    with_problems(check("state", state, report.summary(now)), overdue::write(oldest_write(), now))
}

/// Describes how the workers do I/O. Fails if one of them has ended, unless the server has been replaced.
fn transport_check(status: &ReactorStatus, copy_reason: Option<String>, stage: Stage) -> ReadinessCheck {
    let drivers: Vec<_> = status.workers.iter().map(|worker| worker.driver.label()).collect();
    let mut detail =
        format!("{}; workers: {}, connections: {}", drivers[0], drivers.len(), status.connections);
    if let Some(refusal) = status.workers.iter().find_map(|worker| worker.refusal.as_ref()) {
        detail = format!("{detail}; io_uring is not used: {refusal} {UNTIL_RESTART}");
    }
    detail = match copy_reason {
        None => format!("{detail}; zero-copy lists"),
        Some(reason) => format!("{detail}; lists are copied, which takes up to twice the CPU time: {reason}"),
    };
    let works = stage == Stage::Replaced || status.workers.iter().all(|worker| worker.is_running);
    check("transport", if works { CheckState::Ok } else { CheckState::Failed }, detail)
}

pub(super) fn check(name: &str, state: CheckState, detail: String) -> ReadinessCheck {
    ReadinessCheck { name: name.to_owned(), state, detail }
}

/// Adds a line for each problem, and makes the check at least degraded then.
pub(super) fn with_problems(
    mut check: ReadinessCheck,
    problems: impl IntoIterator<Item = String>,
) -> ReadinessCheck {
    for problem in problems {
        check.detail += &format!("\n    {problem}");
        if check.state == CheckState::Ok {
            check.state = CheckState::Degraded;
        }
    }
    check
}
