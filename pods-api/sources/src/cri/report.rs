//! The state of the connection to the container runtime, for /readyz, /metrics and `pods-api doctor`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use pods_api_core::pod::Undecodable;
use pods_api_core::pod::{PodUid, Snapshot};
use pods_api_process::causes::with_causes;
use pods_api_process::durations::{describe_next_attempt, format_age};
use pods_api_process::lock;

use super::choice::RuntimeUse;
use super::client::{CriError, Listing, RuntimeVersion};
use super::events::EventSource;
use super::session::TaskResult;

/// The state of the connection to the runtime.
#[derive(Debug, Clone, Default)]
pub struct RuntimeReport {
    /// The connected runtime. `None` while there is no connection.
    pub runtime: Option<RuntimeVersion>,
    /// The runtime's socket.
    pub socket: Option<PathBuf>,
    /// Where events come from.
    pub events: EventSource,
    /// Whether the server subscribes to events until the runtime refuses every source.
    pub expects_events: bool,
    /// When the last full list arrived.
    pub last_list: Option<Instant>,
    /// How long the last full list took.
    pub last_list_took: Duration,
    /// The number of pods with sandboxes or containers in the runtime.
    pub pods: usize,
    /// The last error. Cleared by the next successful list.
    pub error: Option<String>,
    /// When the next attempt to connect begins. `None` before the first one has failed.
    pub next_attempt: Option<Instant>,
    /// What has happened since the start.
    pub counts: RuntimeCounts,
    /// How often each field of the kubelet's status of a pod differed from the one derived from the runtime.
    /// Empty before the first comparison.
    pub differences: BTreeMap<&'static str, u64>,
    /// What the runtime has answered to the exits that the kernel has reported.
    pub kernel_exits: KernelExitReport,
}

impl RuntimeReport {
    /// Whether a runtime is connected, and the last calls have succeeded.
    pub fn is_answering(&self) -> bool {
        self.runtime.is_some() && self.error.is_none()
    }

    /// Describes the connection in one line.
    pub fn summary(&self, now: Instant) -> String {
        let error = match &self.error {
            Some(error) => format!("; {error}"),
            None => String::new(),
        };
        let age = match self.last_list {
            Some(at) => format!("listed {} ago", format_age(at, now)),
            None => "never listed".to_owned(),
        };
        let Some(RuntimeVersion { name, version }) = &self.runtime else {
            let next_attempt = describe_next_attempt(self.next_attempt, now);
            return format!("no runtime answers, {age}, {next_attempt}{error}");
        };

        let events = match self.events {
            EventSource::None if self.expects_events => "connecting",
            source => source.as_str(),
        };
        let socket = self.socket.clone().unwrap_or_default();
        let pods = self.pods;
        format!("{name} {version}, events: {events}, {pods} pods at {}, {age}{error}", socket.display())
    }
}

/// Counters since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RuntimeCounts {
    /// Successful full lists.
    pub lists: u64,
    /// Reads of single pods.
    pub reads: u64,
    /// Failed lists, reads and lookups.
    pub failures: u64,
    /// Events from the runtime.
    pub events: u64,
    /// Event streams that ended or were refused.
    pub streams_lost: u64,
    /// Hints from other threads to read a pod or container.
    pub hints: u64,
    /// Hints that were dropped because the queue was full. A full list replaced them.
    pub hints_dropped: u64,
    /// Connections made to a runtime.
    pub sessions: u64,
    /// Comparisons of the kubelet's status of a pod with the one derived from the runtime.
    pub comparisons: u64,
}

/// What the runtime has answered to the exits that the kernel has reported with their code.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KernelExitReport {
    /// The runtime has reported the same code.
    pub confirmed: u64,
    /// The runtime has reported another code.
    pub other_code: u64,
    /// The runtime has still shown the container as running after five seconds.
    pub still_running: u64,
    /// Always empty: an answer about one container changes nothing for others.
    pub ignored_handlers: BTreeSet<Arc<str>>,
}

impl KernelExitReport {
    /// Describes the answers in one line.
    pub fn summary(&self) -> String {
        let Self { confirmed, other_code, still_running, .. } = self;
        format!(
            "exits: the runtime confirmed {confirmed}, contradicted {other_code}, was late with {still_running}"
        )
    }
}

/// The report, which several threads read and change. The lock is held only to copy the report or to set
/// fields.
#[derive(Debug, Default)]
pub struct RuntimeStatus {
    report: Mutex<RuntimeReport>,
    /// The most that any chosen runtime has shown. Only the `runtime` thread uses it.
    usage: Mutex<RuntimeUse>,
    /// The pods whose last read has timed out, each with the time of the first such read. The `runtime`
    /// thread writes it.
    hanging_reads: Mutex<BTreeMap<PodUid, Instant>>,
    /// The responses that the `runtime` thread cannot decode.
    pub undecodable_responses: Undecodable,
    /// The pods whose status the store's thread cannot derive, because it cannot decode them.
    pub undecodable_pods: Undecodable,
}

impl RuntimeStatus {
    /// A copy of the current report.
    pub fn report(&self) -> RuntimeReport {
        self.update(|report| report.clone())
    }

    pub(super) fn update<T>(&self, update: impl FnOnce(&mut RuntimeReport) -> T) -> T {
        update(&mut lock(&self.report))
    }

    /// Describes the pods that the runtime does not answer about, although it lists them.
    pub fn hanging_pods(&self, served: &Snapshot, now: Instant) -> Vec<String> {
        const MAX_NAMED: usize = 10;
        let describe = |(uid, since): (&PodUid, &Instant)| {
            let pod = match served.get(uid.as_str()) {
                Some(pod) => format!("{}/{}", pod.namespace(), pod.name()),
                None => uid.to_string(),
            };
            format!(
                "{}: its reads at the runtime have timed out for {}, so its status can be outdated; check its shim",
                pod.escape_debug(),
                format_age(*since, now)
            )
        };
        lock(&self.hanging_reads).iter().take(MAX_NAMED).map(describe).collect()
    }

    pub(super) fn usage(&self) -> MutexGuard<'_, RuntimeUse> {
        lock(&self.usage)
    }

    /// Records what the result of a call shows: whether reads hang, how much the runtime is in use, and
    /// whether its responses can be decoded.
    pub(super) fn record_result(&self, result: &TaskResult) {
        match result {
            TaskResult::List(Ok(list)) => self.record_list(list),
            TaskResult::Read(uid, Ok(_)) => {
                lock(&self.hanging_reads).remove(uid);
                self.undecodable_responses.resolve(uid.as_str());
            }
            TaskResult::Read(uid, Err(CriError::Timeout { .. })) => {
                lock(&self.hanging_reads).entry(uid.clone()).or_insert_with(Instant::now);
            }
            TaskResult::Read(uid, Err(error)) if error.is_undecodable() => {
                self.undecodable_responses.record(uid.as_str(), &with_causes(error));
            }
            // These responses belong to no known pod, so they have an empty UID.
            TaskResult::List(Err(error)) | TaskResult::Lookup(_, Err(error)) if error.is_undecodable() => {
                self.undecodable_responses.record("", &with_causes(error));
            }
            _ => {}
        }
    }

    /// Records the runtime's use, and forgets the problems of pods that the list lacks.
    fn record_list(&self, list: &Listing) {
        lock(&self.hanging_reads).retain(|uid, _| list.pods.contains_key(uid));

        let mut usage = self.usage();
        *usage = RuntimeUse::of(list).max(*usage);

        self.undecodable_responses.retain(|uid| list.pods.contains_key(uid));
        self.undecodable_pods.retain(|uid| list.pods.contains_key(uid));
    }
}
