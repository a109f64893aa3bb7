//! The checks `source/*`, one for each source in use. Runs on the threads that report the status.

use std::time::Instant;

use pods_api_core::pod::{PodStore, SourceId, shows_running_container};
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_sources::apiserver::ApiServerReport;
use pods_api_sources::cri::{RuntimeStatus, socket_setting};
use pods_api_sources::kubelet::{UpstreamLink, UpstreamReport};
use pods_api_sources::manifest::ManifestReport;

use super::overdue;
use super::sources::SourceReports;
use super::status_view::{UNTIL_RESTART, check, with_problems};

/// Follows the line of a server that has the wide token on a cluster that does not need it.
const NARROW_TOKEN_ADVICE: &str = "\n    this cluster is new enough for the narrow token, which reads only \
    the pods of this node; to get it, run helm upgrade with impersonateNode=null, or apply deploy/narrow";

/// What all checks of one report are based on.
struct SourceChecks<'a> {
    reports: &'a SourceReports,
    store: &'a PodStore,
    /// The names of the required sources that have not been read yet.
    awaited: &'a [&'a str],
    now: Instant,
    last_successes: [(SourceId, Option<Instant>); 4],
}

/// Returns one check for each source in use.
pub(super) fn all(reports: &SourceReports, store: &PodStore) -> Vec<ReadinessCheck> {
    let awaited = store.readiness().waiting_for();
    let sources = SourceChecks {
        reports,
        store,
        awaited: &awaited,
        now: Instant::now(),
        last_successes: reports.last_successes(),
    };

    let mut checks = Vec::new();
    if let Some(report) = &reports.api_server {
        checks.push(sources.api_server(&report.load()));
    }
    if let Some(report) = &reports.upstream {
        checks.push(sources.upstream(&report.load()));
    }
    if let Some(report) = &reports.manifests {
        checks.push(sources.manifests(&report.load()));
    }
    if let Some(status) = &reports.container_runtime {
        checks.push(sources.container_runtime(status));
    }
    checks
}

impl SourceChecks<'_> {
    fn api_server(&self, report: &ApiServerReport) -> ReadinessCheck {
        let mut detail = report.summary(self.now);
        if let Some(login) = &*self.reports.login.load_full() {
            detail = format!("{}: {detail}", login.address);
            if login.is_service_account && report.could_impersonate_node() {
                detail += NARROW_TOKEN_ADVICE;
            }
        }
        let check = self.check(SourceId::ApiServer, report.works(), detail);
        if report.is_impersonation_refused() {
            return ReadinessCheck { state: CheckState::Failed, ..check };
        }
        check
    }

    fn upstream(&self, report: &UpstreamReport) -> ReadinessCheck {
        // It is no problem if the kubelet has no Pods API. If that API fails, the kubelet has usually stopped
        // or hangs, and then the API server gets no results of probes either.
        let works = !matches!(report.link, UpstreamLink::Failing(_));
        let detail = format!("the kubelet's Pods API: {}", report.summary(self.now));
        self.check(SourceId::Upstream, works, detail)
    }

    /// The manifests work if all files are usable and the kubelet has started their pods, or if nothing shows
    /// that the kubelet reads their path.
    fn manifests(&self, report: &ManifestReport) -> ReadinessCheck {
        let are_files_usable = report.path_problem.is_none() && report.failing == 0 && report.duplicates == 0;
        let awaits_uids = report.last_scan.is_some() && self.is_awaited(SourceId::Manifest);

        let mut detail = report.summary(self.now);
        let works = if awaits_uids {
            detail += "; waiting a few seconds for the kubelet's UIDs of these pods";
            are_files_usable
        } else if self.store.stats().is_manifest_path_unused() {
            detail += &format!(
                "\n    the kubelet's configuration has no staticPodPath {UNTIL_RESTART}, and it has no pod \
                 from here; if a pod is listed that the kubelet does not run, remove its manifest"
            );
            true
        } else {
            let refused = report.refused_pods(self.store);
            for pod in &refused {
                detail += &format!(
                    "\n    {pod}: the kubelet has not started this pod; if this lasts, its log shows the reason"
                );
            }
            are_files_usable && refused.is_empty()
        };
        if report.is_path_found && report.files == 0 && !report.is_path_guessed {
            detail += "; if the kubelet has got another staticPodPath, restart pods-api";
        }
        with_problems(self.check(SourceId::Manifest, works, detail), self.reports.manifests_problem.clone())
    }

    /// The runtime works if it answers, unless it seems to be another one than the kubelet's.
    fn container_runtime(&self, status: &RuntimeStatus) -> ReadinessCheck {
        let report = status.report();
        let has_been_read = report.is_answering() && !self.is_awaited(SourceId::Cri);
        let lacks_pods = has_been_read
            && !self.store.stats().is_runtime_confirmed()
            && self.store.load().iter().any(|pod| shows_running_container(pod.pod_bytes()));

        let mut detail = report.summary(self.now);
        if lacks_pods {
            detail += "\n    it has none of the pods that the kubelet reports as running, so their status is the \
                       kubelet's: give the socket of the kubelet's runtime with ";
            detail += socket_setting();
        }
        let check = self.check(SourceId::Cri, report.is_answering() && !lacks_pods, detail);
        with_problems(check, status.hanging_pods(&self.store.load(), self.now))
    }

    /// Returns the check of a source. It is degraded if the source does not work or is overdue, and fails
    /// while the server waits for the source.
    fn check(&self, source: SourceId, works: bool, detail: String) -> ReadinessCheck {
        // Once a source has been read, its problems do not make the server unready.
        let state = match (self.is_awaited(source), works) {
            (true, _) => CheckState::Failed,
            (false, true) => CheckState::Ok,
            (false, false) => CheckState::Degraded,
        };
        let check = check(&format!("source/{}", source.as_str()), state, detail);

        // A source that fails names the cause itself, and a kubelet may have lost its Pods API.
        let can_be_overdue = works && (source != SourceId::Upstream || self.reports.is_kubelet_connected());
        if !can_be_overdue {
            return check;
        }
        with_problems(check, overdue::source(source, self.last_success(source), self.now))
    }

    fn is_awaited(&self, source: SourceId) -> bool {
        self.awaited.contains(&source.as_str())
    }

    fn last_success(&self, source: SourceId) -> Option<Instant> {
        let (_, last) = self.last_successes.iter().find(|(id, _)| *id == source)?;
        *last
    }
}
