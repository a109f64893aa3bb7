//! Repeats a lookup until it finds a pod, or until the time is up that the caller wants to wait.

use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::admission::{CallKind, Service};
use super::caller::Caller;
use super::lookup::{FoundPod, LookupError, Search};
use super::lookup_key::LookupKey;
use super::reader::{PodReader, VisibleFields};
use super::refusal::Refusal;
use crate::access::{Operation, Resource, Share};

/// The longest wait.
pub const MAX_WAIT: Duration = Duration::from_secs(60);

/// The longest wait for the name of a new container. It is short, because a cgroup that is no container never
/// gets one.
const MAX_NAME_WAIT: Duration = Duration::from_secs(1);
/// How often a waiting lookup searches for a process again. Without eBPF, the server gets no event when a
/// process moves or ends. Each search opens files in `/proc`, so publications do not cause further searches.
const PROCESS_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait until the server has read the events of new cgroups. A lookup without `wait` has it, too.
const MAX_EVENT_WAIT: Duration = Duration::from_millis(200);

/// Looks up pods for callers that can wait for them.
///
/// Wakes the waiting lookups when the store publishes a snapshot, or when the `kernel` thread publishes its
/// tables. All of them then search again, so their number is limited.
#[derive(Debug, Default)]
pub struct Lookups(Notify);

impl Wake for Lookups {
    fn wake(self: Arc<Self>) {
        self.0.notify_waiters();
    }
}

impl PodReader<'_> {
    /// Finds a pod, as [`Lookups::find`] does, but does not wait. Returns a failure only if it can no longer
    /// change. `None` if there is no such pod yet, if only the kernel shows the container, if only `/proc` shows
    /// the process, or if the caller may not make this lookup.
    pub fn answer_at_once(
        &self,
        key: &LookupKey,
        fields: &VisibleFields,
    ) -> Option<Result<FoundPod, Refusal>> {
        if !self.grant.allows(Operation::Lookup) {
            return None;
        }
        self.grant.require_visible(key.fields()).ok()?;
        self.require_node_pids(key).ok()?;
        let found = self.with_search(fields, !key.is_reused(), |search| search.find_at_once(key));
        match found? {
            Ok(found) if found.unreported_id.is_some() => None,
            Ok(found) => Some(Ok(found)),
            Err(LookupError::Final(refusal)) => Some(Err(refusal)),
            Err(LookupError::NotYet(_)) => None,
        }
    }

    /// Checks that a process ID means the same process to the caller and to the server.
    fn require_node_pids(&self, key: &LookupKey) -> Result<(), LookupError> {
        let LookupKey::Process(_) = key else { return Ok(()) };
        let by_process = || self.service.identify.shares_pid_namespace(self.caller.peer.pid?);
        match self.caller.has_node_pids(&self.service.policy, &self.service.store).or_else(by_process) {
            Some(true) => Ok(()),
            Some(false) => Err(LookupError::Final(Refusal::OtherPidNamespace)),
            None => Err(LookupError::NotYet(Refusal::UnknownPod(
                "the caller's pod is not known to this server yet, so it may lack hostPID; retry the call"
                    .to_owned(),
            ))),
        }
    }

    fn search(
        &self,
        key: &LookupKey,
        fields: &VisibleFields,
        finds_ended: bool,
    ) -> Result<FoundPod, LookupError> {
        self.with_search(fields, finds_ended, |search| search.find(key))
    }

    /// Calls `find` with a search in the current snapshot.
    fn with_search<T>(
        &self,
        fields: &VisibleFields,
        finds_ended: bool,
        find: impl FnOnce(&Search<'_>) -> T,
    ) -> T {
        let Service { store, locate, has_sandboxes, .. } = self.service;
        let search = Search {
            pods: &store.load_full(),
            locate: &**locate,
            has_sandboxes: *has_sandboxes,
            grant: self.grant,
            fields,
            finds_ended,
            released_for: store.released_for(),
        };
        find(&search)
    }
}

impl Lookups {
    /// Registers for the publications that wake waiting lookups.
    #[must_use]
    pub fn new(service: &Service) -> Arc<Self> {
        let lookups = Arc::<Self>::default();
        let waker = Waker::from(lookups.clone());
        service.hub.add_waker(&waker);
        service.locate.add_waker(&waker);
        lookups
    }

    /// Waits up to `wait` for the caller's own pod, if the policy depends on it. Returns what is left of `wait`.
    ///
    /// # Errors
    /// The caller has too many waiting lookups.
    pub async fn wait_for_caller(
        &self,
        service: &Service,
        caller: &Caller,
        wait: Duration,
    ) -> Result<Duration, Refusal> {
        let wait = wait.min(MAX_WAIT);
        let start = Instant::now();
        let has_arrived = || match service.awaits_pod(caller) {
            true => Err(LookupError::NotYet(Refusal::UnknownPod(String::new()))),
            false => Ok(()),
        };
        match self.until_found(wait, false, &caller.share, has_arrived).await {
            // If the pod is still missing, the policy explains that.
            Ok(()) | Err(Refusal::UnknownPod(_)) => Ok(wait.saturating_sub(start.elapsed())),
            Err(refusal) => Err(service.log_if_exhausted(caller, refusal)),
        }
    }

    /// Finds a pod, and returns these fields of it. If there is none, waits for it up to `wait`, but at most
    /// a minute. By name, returns a deleted pod only after the wait, because the next pod can have the same
    /// name. The same holds for the former owner of an address, if the key asks for it.
    ///
    /// # Errors
    /// There is no such pod, several pods match, or the caller's rule hides the field that the key names.
    pub async fn find(
        &self,
        reader: PodReader<'_>,
        key: &LookupKey,
        fields: &VisibleFields,
        wait: Duration,
    ) -> Result<FoundPod, Refusal> {
        let PodReader { service, caller, grant } = reader;
        service.require(caller, CallKind::Lookup)?;
        grant.require_visible(key.fields()).map_err(|hidden| reader.forbid("finding", hidden))?;
        let start = Instant::now();
        let wait = wait.min(MAX_WAIT);
        self.until_found(wait, false, &caller.share, || reader.require_node_pids(key)).await?;
        let left = wait.saturating_sub(start.elapsed());
        if key.is_process() || matches!(key, LookupKey::Cgroup(_)) {
            let _ = tokio::time::timeout(MAX_EVENT_WAIT, self.until_events_are_read(service)).await;
        }

        // If the next pod can have the same key, a pod that has ended counts only after the wait.
        let finds_ended = !key.is_reused();
        let search = || reader.search(key, fields, finds_ended);
        let found = match self.until_found(left, key.is_process(), &caller.share, search).await {
            Ok(found) => found,
            Err(refusal) => {
                if !finds_ended && let Ok(ended) = reader.search(key, fields, true) {
                    return match key {
                        LookupKey::Ip(ip) if ended.is_address_released => Err(Refusal::Released(*ip)),
                        _ => Ok(ended),
                    };
                }
                return Err(service.log_if_exhausted(caller, refusal));
            }
        };

        // If only the kernel shows the container so far, wait a moment for its name.
        if let Some(id) = &found.unreported_id
            && !wait.is_zero()
        {
            // Search by the ID from now on: a process can end, and reading `/proc` is slow.
            let by_id = LookupKey::Container(id.to_string());
            let left = wait.saturating_sub(start.elapsed());
            let named = self.until_named(left, &caller.share, || reader.search(&by_id, fields, true)).await;
            return Ok(named.unwrap_or(found));
        }
        Ok(found)
    }

    /// Waits until searches find each cgroup that the kernel has reported. Usually they do already.
    async fn until_events_are_read(&self, service: &Service) {
        loop {
            let published = self.0.notified();
            if !service.locate.is_behind() {
                return;
            }
            published.await;
        }
    }

    /// Repeats a search until a source has reported its container, but at most for [`MAX_NAME_WAIT`].
    async fn until_named(
        &self,
        wait: Duration,
        share: &Arc<Share>,
        search: impl Fn() -> Result<FoundPod, LookupError>,
    ) -> Option<FoundPod> {
        let search_named = || {
            let found = search()?;
            if found.unreported_id.is_some() {
                // Nobody reads the message of this refusal.
                return Err(LookupError::NotYet(Refusal::NotFound(String::new())));
            }
            Ok(found)
        };
        self.until_found(wait.min(MAX_NAME_WAIT), false, share, search_named).await.ok()
    }

    /// Repeats a search until it has an answer: for a process at each [`PROCESS_INTERVAL`], and otherwise
    /// after each publication. Searches for the last time when the wait is over.
    async fn until_found<T>(
        &self,
        wait: Duration,
        is_process: bool,
        share: &Arc<Share>,
        mut search: impl FnMut() -> Result<T, LookupError>,
    ) -> Result<T, Refusal> {
        let end = Instant::now() + wait;
        let mut taken = None;
        loop {
            // Subscribes before the search, so that it does not miss a publication in between.
            let mut published = std::pin::pin!(self.0.notified());
            published.as_mut().enable();
            match search() {
                Ok(found) => return Ok(found),
                Err(LookupError::NotYet(refusal)) if Instant::now() >= end => return Err(refusal),
                Err(LookupError::Final(refusal)) => return Err(refusal),
                Err(LookupError::NotYet(_)) => {}
            }

            // This counts against the caller's limit of waiting lookups until the call ends or is cancelled.
            if taken.is_none() {
                taken = Some(share.take(Resource::Lookups)?);
            }
            if is_process {
                tokio::time::sleep_until(end.min(Instant::now() + PROCESS_INTERVAL)).await;
            } else {
                let _ = tokio::time::timeout_at(end, published).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
