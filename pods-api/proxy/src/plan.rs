//! Decides who answers a request of an agent. No I/O.
//!
//! [`decide`] is the only place that chooses between the cache and the API server. These rules hold in every
//! state:
//!
//! 1. **A struggling API server gets no more requests than without pods-api.** 429, 5xx and timeouts are
//!    reasons to stay at the cache. An agent leaves it only on evidence that it does better at the API
//!    server.
//! 2. **A version that was just given out can be watched.** The two have different resource versions for
//!    pods, so a read and the watch after it have one source. If that watch would get 410, the read gets the
//!    API server's error.
//! 3. **No list or watch goes back in time.** An informer would delete running pods. So after a list or a
//!    watch that may have had newer pods, the agent gets neither from the cache. For a single pod, an older
//!    answer is better than none.
//! 4. **No watch ends to offer the cache.** Only a watch of the cache is planned again while it is open.
//! 5. **A read from the cache costs at most one request.** [`permissions`](super::permissions) sees to that.
//! 6. **In an outage, a known agent gets every cached pod that it asks for by name**, whatever came before.
//!    An agent that has just started also gets its list and its watch, also beside a sidecar and in a crash
//!    loop.
//!
//! No request shows which container of a pod has sent it, so rule 6 holds only for the [default
//! container](super::restart). After its restart, rule 3 still holds for another container that continues
//! from its last resource version, as an informer does. One that lists without a version can get older pods.
//!
//! This list says who answers a read of this node's pods. The first case that applies counts. If the API
//! server is unhealthy or unreachable, a request that the first four cases forward gets an error. In the
//! other cases, the cache then answers.
//!
//! - The server is down, and its standby serves: the API server answers, unless an access rule applies.
//! - An access rule applies to the agent: the cache answers.
//! - The access review has failed, and no earlier RBAC decision holds: the API server answers.
//! - The request is a list or a watch, and the agent has seen newer pods than the cache has: the API server
//!   answers.
//! - The request has a parameter that this server does not know: the API server answers.
//! - The cache is *stale*, because a ready API server has refused this server for 15 s, for example because
//!   it has lost its `ClusterRole`: the API server answers.
//! - The agent has the mode pass-through: the API server answers, but `/pods` comes from the cache.
//! - The request continues from a recent resource version of the API server, or gets a pod that the agent has
//!   just written: the API server answers.
//! - Otherwise, the cache answers.
//!
//! Suppose that the cache has lost its watch, and the agent meanwhile lists pods at the API server. The cache
//! may then lack a pod that the agent has seen, and a list from it would make an informer delete that pod. So
//! the server forwards this agent's lists and watches until the cache has caught up, or until the default
//! container of the agent's pod restarts.

use pods_api_core::apiserver::Health;

/// A request, as far as the decision depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) subject: Subject,
    pub(super) coverage: Coverage,
    pub(super) version: Version,
    pub(super) is_watch: bool,
    /// Whether it is about one pod.
    pub(super) is_by_name: bool,
    /// Whether it is a get, and neither a list nor a watch.
    pub(super) is_get: bool,
    /// Whether its access review has failed, and no earlier decision holds.
    pub(super) is_undecided: bool,
}

/// What a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    /// The health of this process.
    Health,
    /// Pods, for an agent under an access rule.
    RuledPods,
    /// Pods of this node.
    Pods,
    /// The kubelet's `/pods`, which no watch follows.
    KubeletPods,
    /// Anything else. Cached objects have the versions of the API server, so a client can continue at either
    /// source.
    Other,
}

/// How well the cache can answer a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    Exact,
    /// It lacks something recent, such as the agent's own write.
    Outdated,
    /// It would ignore a parameter.
    Approximate,
    Nothing,
}

/// The resource version of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    /// The newest state satisfies it at both sources.
    Any,
    /// It needs the history of the cache.
    CacheHistory,
    /// It is the API server's, and the newest state satisfies it.
    ApiServer,
    /// It needs the history of the API server. For pods, the cache answers it with 410.
    ApiServerHistory,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AgentState {
    pub(super) mode: Mode,
    /// Whether the API server has sent it a list, or an event that the cache lacks, while the cache got no
    /// changes.
    pub(super) is_ahead: bool,
    /// Whether its default container has restarted since then.
    pub(super) has_restarted: bool,
    /// Whether its watch continues a list of the API server: one of a moment ago, or one that the cache
    /// cannot answer.
    pub(super) continues_list: bool,
    /// Whether the cache has just answered its watch with 410, so that it lists again here.
    pub(super) is_recalled: bool,
}

/// Where an agent reads pods while all is well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Cache,
    /// Its annotation asks for the cache, so its mode cannot change.
    PinnedToCache,
    PassThrough,
}

/// The state of both sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClusterState {
    pub(super) cache: CacheState,
    /// The result of the last health check.
    pub(super) health: Health,
    /// Whether the API server has been unhealthy for a while, and has not been ready for long.
    pub(super) is_outage: bool,
}

/// The state of the cache of pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum CacheState {
    /// It is current, or agents would get no newer pods with their own credentials.
    #[default]
    Usable,
    /// The API server works, but turns pods-api away.
    Stale,
    /// This process is the standby.
    Missing,
}

/// The decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) source: Source,
    pub(super) fallback: Fallback,
    pub(super) reason: Reason,
}

/// Who is asked first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Cache,
    ApiServer,
    /// The client must try again later.
    Nobody,
}

/// When the cache answers in place of the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    Never,
    /// The request fails or is slow, and a health check fails, too.
    IfUnhealthy,
    /// The request fails, is throttled, or is slow.
    IfUnanswered,
}

/// Why that source is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Mode,
    AccessRule,
    NoCache,
    Undecided,
    Coverage,
    Version,
    Ahead,
    Stale,
    Unhealthy,
}

impl Read {
    /// A plain list of this node's pods.
    pub(super) const LIST: Self = Self {
        subject: Subject::Pods,
        coverage: Coverage::Exact,
        version: Version::Any,
        is_watch: false,
        is_by_name: false,
        is_get: false,
        is_undecided: false,
    };

    /// Whether rule 3 applies. By rule 2, it cannot apply to the watch that continues a get from the cache.
    fn must_not_go_back(self) -> bool {
        let continues_get = self.is_by_name && self.is_watch && self.version == Version::CacheHistory;
        !self.is_get && !continues_get
    }
}

impl AgentState {
    /// Whether the sender of a read may have seen newer pods. A process that has just started has no version
    /// of the API server.
    fn may_be_ahead(self, read: Read) -> bool {
        let is_new_process =
            self.has_restarted && matches!(read.version, Version::Any | Version::CacheHistory);
        self.is_ahead && !is_new_process
    }
}

impl Plan {
    fn without_fallback(source: Source, reason: Reason) -> Self {
        Self { source, fallback: Fallback::Never, reason }
    }

    fn api_server_first(fallback: Fallback, reason: Reason) -> Self {
        Self { source: Source::ApiServer, fallback, reason }
    }
}

/// Chooses whether the cache or the API server is asked first, and in which cases the cache answers after the
/// API server has failed. If both can answer, the cache does, unless there is a reason to forward.
pub(super) fn decide(read: Read, agent: AgentState, cluster: ClusterState) -> Plan {
    if let Some((source, reason)) = only_source(read, agent, cluster) {
        return Plan::without_fallback(source, reason);
    }

    let reason_to_forward = reason_for_api_server(read, agent, cluster);
    if let Some(reason) = reason_to_forward {
        // Suppose that a watch resumes from a resource version of the API server. The cache could only answer
        // with 410. After a short failure, the client should rather retry, which needs no list. In an outage,
        // the 410 is useful: the client lists again, and the cache answers.
        if read.version == Version::ApiServerHistory {
            let fallback = if cluster.is_outage { Fallback::IfUnhealthy } else { Fallback::Never };
            return Plan::api_server_first(fallback, reason);
        }

        // Any other read is forwarded only to a healthy API server.
        let is_available = cluster.health == Health::Ready && !cluster.is_outage;
        if is_available {
            // A list from the cache has a version that only the cache can watch (rule 2). So the cache may
            // stand in for a healthy API server only if no watch follows, as after `/pods`, or if it will
            // answer that watch, too. It will if the API server's version was the only reason to forward.
            let is_never_watched = read.subject == Subject::KubeletPods;
            let is_forwarded_only_for_version = reason == Reason::Version;
            let may_fall_back = is_never_watched || is_forwarded_only_for_version;
            let fallback = if may_fall_back { Fallback::IfUnanswered } else { Fallback::IfUnhealthy };
            return Plan::api_server_first(fallback, reason);
        }
    }

    // If the cache lacks something recent, such as the agent's own write, it is only the fallback.
    if read.coverage == Coverage::Outdated && cluster.health != Health::Unreachable {
        return Plan::api_server_first(Fallback::IfUnanswered, Reason::Coverage);
    }

    // If there was a reason to forward, only the bad health of the API server has prevented it.
    let reason = if reason_to_forward.is_some() { Reason::Unhealthy } else { Reason::Mode };
    Plan::without_fallback(Source::Cache, reason)
}

/// Returns who must answer a read, and why, if there is no choice. `None` if both the cache and the API
/// server can answer.
fn only_source(read: Read, agent: AgentState, cluster: ClusterState) -> Option<(Source, Reason)> {
    let has_cache = cluster.cache != CacheState::Missing;
    match read.subject {
        // The request is about the health of this process, which counts as part of the cache.
        Subject::Health => return Some((Source::Cache, Reason::Coverage)),
        // An access rule of pods-api limits which pods the agent sees. The API server would not apply it.
        Subject::RuledPods if has_cache => return Some((Source::Cache, Reason::AccessRule)),
        Subject::RuledPods => return Some((Source::Nobody, Reason::NoCache)),
        Subject::Pods | Subject::KubeletPods | Subject::Other => {}
    }

    // The access review has failed, so the cache must not answer. The API server checks the permission
    // itself, but it cannot continue from a resource version of the cache.
    if read.is_undecided {
        let can_forward = cluster.health != Health::Unreachable && read.version != Version::CacheHistory;
        let source = if can_forward { Source::ApiServer } else { Source::Nobody };
        return Some((source, Reason::Undecided));
    }
    if !has_cache {
        return Some((Source::ApiServer, Reason::NoCache));
    }
    if read.coverage == Coverage::Nothing {
        return Some((Source::ApiServer, Reason::Coverage));
    }

    // If the agent may have got newer pods from the API server, a list or a watch from the cache would take
    // it back in time (rule 3).
    let is_about_pods = matches!(read.subject, Subject::Pods | Subject::KubeletPods);
    if is_about_pods && agent.may_be_ahead(read) && read.must_not_go_back() {
        return Some((Source::ApiServer, Reason::Ahead));
    }
    None
}

/// Why a healthy API server should answer a read that the cache could answer, too. `None` if it should not.
fn reason_for_api_server(read: Read, agent: AgentState, cluster: ClusterState) -> Option<Reason> {
    // Such an agent lists from the cache again after each 410, so its watch would never begin.
    let must_stay_at_cache = agent.mode == Mode::PinnedToCache && read.version == Version::CacheHistory;
    if read.coverage == Coverage::Approximate && !must_stay_at_cache {
        return Some(Reason::Coverage);
    }
    match read.subject {
        Subject::Pods | Subject::KubeletPods if cluster.cache == CacheState::Stale => Some(Reason::Stale),
        Subject::Pods if agent.mode == Mode::PassThrough => Some(Reason::Mode),
        Subject::Pods if continues_at_api_server(read, agent) => Some(Reason::Version),
        _ => None,
    }
}

/// Whether a read of pods should go to the API server because its resource version is from there. The cache
/// has other versions, so it answers with 410 if a read needs the changes since such a version.
fn continues_at_api_server(read: Read, agent: AgentState) -> bool {
    let needs_history = match read.version {
        Version::Any | Version::CacheHistory => return false,
        // The read only needs a state that is not older than its version.
        Version::ApiServer => false,
        // The read resumes a watch, or needs the state at exactly its version.
        Version::ApiServerHistory => true,
    };
    // A read of one pod continues where the agent has got that pod.
    if read.is_by_name {
        return true;
    }
    if read.is_watch {
        // A watch goes there only to continue a list that the API server has answered. The cache answers any
        // other resumed watch with 410, which makes an informer list again and return to the cache.
        return needs_history && agent.continues_list;
    }

    // The read is a list. Only the API server has the state at exactly one of its versions.
    if needs_history {
        return true;
    }
    // `is_recalled` says that the cache has just sent such a 410. The informer then lists with its last
    // version, which is still the API server's, and the cache must answer that list.
    !agent.is_recalled
}

#[cfg(test)]
mod tests;
