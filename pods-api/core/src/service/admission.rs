//! Admits calls: checks the caller's share, its permissions, its rate limit, and whether the server is ready.

use std::fmt::Display;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, OnceLock, Weak};

use super::caller::{Caller, is_same_program};
use super::connection_share::ConnectionShare;
use super::denial::Denial;
use super::open_lists::OpenLists;
use super::reader::PodReader;
use super::refusal::Refusal;
use super::refusal_log::{RefusalLog, RefusalReason};
use super::status::ReportStatus;
use crate::access::{
    Grant, Identify, MeteredConnection, Operation, Peer, Policy, RateClass, Resource, Shares, Undecided,
    UsageMeter,
};
use crate::pod::{Locate, PodStore};
use crate::watch::{Hub, WatcherInfo};

/// What calls are answered from. All protocols and threads share it.
#[derive(Debug)]
pub struct Service {
    /// The pods.
    pub store: PodStore,
    /// The open watches.
    pub hub: Hub,
    /// The lists that are being sent.
    pub lists: OpenLists,
    /// Who may call, and what they may see.
    pub policy: Policy,
    /// Finds the pod in which a caller runs.
    pub identify: Arc<dyn Identify>,
    /// Finds the pods of processes, cgroups and containers.
    pub locate: Arc<dyn Locate>,
    /// Whether a container runtime reports the sandboxes of pods.
    pub has_sandboxes: bool,
    /// What each caller uses, and its rate limits.
    pub shares: Shares,
    /// Counts and logs refused calls.
    pub refusals: RefusalLog,
    /// How many events can wait for a slow watch.
    pub watch_buffer: usize,
    /// Reports the status of the server. It is set after the workers have started, because it describes them,
    /// too. Weak, because it refers to this service.
    pub reporter: OnceLock<Weak<dyn ReportStatus>>,
}

/// A kind of call: which permission the caller needs, and which rate limit counts the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// Lists pods.
    List,
    /// Reads one pod.
    Get,
    /// Opens a watch.
    Watch,
    /// Opens a watch of namespaces and the Node.
    WatchMetadata,
    /// Looks a pod up.
    Lookup,
    /// Lists the open watches.
    Watchers,
    /// Shows the status of the server. Every rule allows this.
    Status,
    /// Shows no pods except the caller's own, so every caller may make it.
    Other,
}

impl CallKind {
    /// The operation that a rule must allow.
    fn operation(self) -> Option<Operation> {
        match self {
            Self::List => Some(Operation::List),
            Self::Get => Some(Operation::Get),
            Self::Watch | Self::Watchers => Some(Operation::Watch),
            Self::WatchMetadata => Some(Operation::Metadata),
            Self::Lookup => Some(Operation::Lookup),
            Self::Status | Self::Other => None,
        }
    }

    fn rate_class(self) -> RateClass {
        match self {
            Self::List | Self::Get => RateClass::Pods,
            Self::Lookup => RateClass::Lookups,
            Self::Watch | Self::WatchMetadata => RateClass::Watches,
            Self::Watchers | Self::Status | Self::Other => RateClass::Others,
        }
    }
}

impl Service {
    /// Identifies the process that opened a UNIX socket.
    #[must_use]
    pub fn caller_of(&self, socket: BorrowedFd<'_>) -> Caller {
        self.caller(Peer::of(socket, &*self.identify, &self.policy))
    }

    /// Creates the caller of a connection. Locks the shares for a moment.
    #[must_use]
    pub fn caller(&self, peer: Peer) -> Caller {
        let share = self.shares.of(&peer.key());
        Caller::new(peer, share)
    }

    /// Creates the caller for a pod with the label `pods-api/view`. If no rule is about it, it sees
    /// everything, so the protocol must ask the cluster before each call.
    pub fn labelled_caller(&self, peer: Peer) -> Caller {
        let caller = self.caller(peer);
        match caller.grant(&self.policy, &self.store) {
            Err(Denial::NoRule) => caller.admitted_by_label(),
            _ => caller,
        }
    }

    /// Whether a rule admits the caller. If not, one still can when the server has received the caller's pod.
    #[must_use]
    pub fn is_admitted(&self, caller: &Caller) -> bool {
        caller.grant(&self.policy, &self.store).is_ok()
    }

    /// Counts a connection for the caller's rule or entry.
    pub fn meter_connection(&self, caller: &Caller) -> MeteredConnection {
        self.meter(caller).open_connection()
    }

    fn meter<'a>(&'a self, caller: &'a Caller) -> &'a UsageMeter {
        match caller.decide(&self.policy, &self.store) {
            Ok(decision) => &decision.meter,
            Err(_) => self.policy.meter_of_undecided(),
        }
    }

    /// Counts a new connection. One of a caller that no rule admits takes nothing that admitted callers can
    /// use.
    #[must_use]
    pub fn open_connection(&self, caller: &Caller) -> ConnectionShare {
        let connection = ConnectionShare::take(&caller.share, self.is_admitted(caller));
        if connection.must_close() {
            // The client gets no reason, so only the log has it.
            let _ = self.check_share(caller, &connection);
        }
        connection
    }

    /// Counts a connection as an admitted one if a rule admits its caller by now. Call this before each call.
    pub fn update_connection(&self, caller: &Caller, connection: &mut ConnectionShare) {
        if !connection.is_admitted() && self.is_admitted(caller) {
            connection.admit();
        }
    }

    /// Checks whether a connection may use more of its caller's share. Slow lists end if the calls so far have
    /// left them too little memory.
    ///
    /// # Errors
    /// The caller, or all callers together, have reached a limit. If it is that of connections without an
    /// access rule, the error says why no rule admits the caller.
    pub fn check_share(&self, caller: &Caller, connection: &ConnectionShare) -> Result<(), Refusal> {
        self.lists.enforce_limit();
        let Err(exhausted) = connection.check() else { return Ok(()) };
        if exhausted.resource == Resource::UnadmittedConnections {
            self.grant(caller)?;
        }
        Err(self.limit(caller, RefusalReason::Share, exhausted.into()))
    }

    /// Checks whether the caller may receive another answer. Its calls may have waited for their messages
    /// since [`Service::check_share`], and their answers can need much more memory than their requests.
    ///
    /// # Errors
    /// The caller, or all callers together, have reached a limit.
    pub fn check_memory(&self, caller: &Caller) -> Result<(), Refusal> {
        let checked = caller.share.check(Resource::Bytes);
        checked.map_err(|exhausted| self.limit(caller, RefusalReason::Share, exhausted.into()))
    }

    /// Logs a refusal if the caller has too many calls of this kind. [`Shares`] has counted it already.
    pub fn log_if_exhausted(&self, caller: &Caller, refusal: Refusal) -> Refusal {
        if let Refusal::Exhausted(_) = refusal {
            self.refusals.log(&caller.peer, &self.store, "call refused by a limit", &refusal);
        }
        refusal
    }

    /// Logs that the server has ended a list before its last pod.
    pub fn log_broken_list(&self, peer: &Peer, reason: &dyn Display) {
        self.refusals.log(peer, &self.store, "a list broke off", reason);
    }

    /// Counts and logs a call that a limit refuses.
    #[cold]
    fn limit(&self, caller: &Caller, reason: RefusalReason, refusal: Refusal) -> Refusal {
        self.refusals.count(reason);
        self.refusals.log(&caller.peer, &self.store, "call refused by a limit", &refusal);
        refusal
    }

    /// Checks whether the caller may make a call: first the policy, then the rate limit. Protocols do this
    /// as soon as they know the method, before they store any of the request.
    ///
    /// # Errors
    /// The policy refuses the call, or the caller calls too often.
    pub fn admit(&self, caller: &Caller, kind: CallKind) -> Result<(), Refusal> {
        self.admit_as(caller, kind, kind.rate_class())
    }

    /// As [`Service::admit`], with the rate limits of the Kubernetes API.
    ///
    /// # Errors
    /// The policy refuses the request, or the caller sends too many.
    pub fn admit_http(&self, caller: &Caller, kind: CallKind) -> Result<(), Refusal> {
        let class = match kind {
            CallKind::List => RateClass::HttpLists,
            CallKind::Watch | CallKind::Lookup => kind.rate_class(),
            _ => RateClass::HttpGets,
        };
        self.admit_as(caller, kind, class)
    }

    /// Checks the policy, and then takes a token from the rate limit `class`. A call that needs no permission
    /// counts against a limit of its own if no rule admits the caller.
    #[inline]
    fn admit_as(&self, caller: &Caller, kind: CallKind, mut class: RateClass) -> Result<(), Refusal> {
        self.meter(caller).count_call();
        match kind {
            CallKind::Other if self.is_admitted(caller) => {}
            CallKind::Other => class = RateClass::Unadmitted,
            // A lookup can wait for that pod, and checks the policy afterwards.
            CallKind::Lookup if self.awaits_pod(caller) => class = RateClass::Unadmitted,
            _ => self.require(caller, kind)?,
        }
        let admitted = caller.share.take_token(class);
        admitted.map_err(|limited| self.limit(caller, RefusalReason::RateLimit, limited.into()))
    }

    /// Checks whether the policy allows the caller this kind of call.
    #[inline]
    pub(super) fn require(&self, caller: &Caller, kind: CallKind) -> Result<(), Refusal> {
        let grant = self.grant(caller)?;
        match kind.operation() {
            Some(operation) if !grant.allows(operation) => {
                Err(self.deny(caller, &Denial::Operation(grant.clone(), operation)))
            }
            _ => Ok(()),
        }
    }

    /// Whether the policy cannot decide about the caller until the server has received its pod.
    pub fn awaits_pod(&self, caller: &Caller) -> bool {
        let decision = caller.decide(&self.policy, &self.store);
        matches!(decision, Err(Undecided::Rule(_) | Undecided::Entries)) && caller.peer.is_known()
    }

    /// Returns a reader that shows an admitted caller what its rule grants.
    ///
    /// # Errors
    /// The server is not ready.
    pub fn reader<'a>(&'a self, caller: &'a Caller) -> Result<PodReader<'a>, Refusal> {
        let grant = self.grant(caller)?;
        self.require_ready()?;
        Ok(PodReader { service: self, caller, grant })
    }

    /// Checks that all required sources have been read.
    ///
    /// # Errors
    /// Some have not.
    pub fn require_ready(&self) -> Result<(), Refusal> {
        let readiness = self.store.readiness();
        if readiness.is_ready() { Ok(()) } else { Err(Refusal::NotReady(readiness.waiting_for())) }
    }

    /// Lists the open watches. A caller with restrictions sees only those of its own program.
    ///
    /// # Errors
    /// The policy refuses the call.
    pub fn watchers(&self, caller: &Caller) -> Result<Vec<WatcherInfo>, Refusal> {
        let grant = self.grant(caller)?;
        let mut watches = self.hub.watchers();
        if !grant.is_unrestricted() {
            watches.retain(|watch| is_same_program(&watch.caller, &caller.peer));
        }
        Ok(watches)
    }

    pub(super) fn grant<'a>(&self, caller: &'a Caller) -> Result<&'a Arc<Grant>, Refusal> {
        caller.grant(&self.policy, &self.store).map_err(|denial| self.deny(caller, &denial))
    }

    /// Refuses a call because of the policy.
    #[cold]
    fn deny(&self, caller: &Caller, denial: &Denial) -> Refusal {
        // Until the sources are ready, they are the reason why the caller's pod is missing.
        if matches!(denial, Denial::Undecided(_))
            && caller.peer.is_known()
            && let Err(not_ready) = self.require_ready()
        {
            return not_ready;
        }
        self.refuse(caller, denial.refusal(&self.policy, caller, &self.store.load()))
    }

    /// Counts and logs a call that the policy refuses.
    pub(super) fn refuse(&self, caller: &Caller, refusal: Refusal) -> Refusal {
        // A caller that is asked to retry is not denied.
        if let Refusal::UnknownPod(_) = refusal {
            self.refusals.log_retry(&caller.peer, &refusal);
            return refusal;
        }
        self.refusals.count(RefusalReason::Policy);
        self.meter(caller).count_denial();
        self.refusals.record_denial(&caller.peer, &self.store);
        self.refusals.log(&caller.peer, &self.store, "call refused by the access policy", &refusal);
        refusal
    }
}
