//! The server's limited resources, and their limits.

use std::fmt;

/// A resource that callers use and the server limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// Connections of callers that a rule admits.
    Connections,
    /// Connections beyond the caller's share. They stay open for a moment, so that the client can read the
    /// reason.
    Rejections,
    /// Open watches.
    Watches,
    /// Different field masks of open watches. A mask counts for the caller that used it first, as long as any
    /// watch uses it.
    Masks,
    /// Lookup calls that wait for a pod.
    Lookups,
    /// Memory for unfinished requests and for answers that the client has not read, in bytes.
    Bytes,
    /// Connections of callers that no rule admits, or not yet. They can ask why, and check the server's
    /// health.
    UnadmittedConnections,
    /// As [`Resource::Bytes`], for these connections.
    UnadmittedBytes,
    /// Those of the [`Resource::Connections`] that only a label admits. The rest is kept for callers with a
    /// rule.
    AgentConnections,
    /// Forwarded requests that may never end, such as watches, followed logs and exec. They count as no
    /// connection.
    ForwardedStreams,
}

impl Resource {
    /// Every resource.
    pub const ALL: [Self; 10] = [
        Self::Connections,
        Self::Rejections,
        Self::Watches,
        Self::Masks,
        Self::Lookups,
        Self::Bytes,
        Self::UnadmittedConnections,
        Self::UnadmittedBytes,
        Self::AgentConnections,
        Self::ForwardedStreams,
    ];

    /// The name in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Rejections => "rejected_connections",
            Self::Watches => "watches",
            Self::Masks => "field_masks",
            Self::Lookups => "waiting_lookups",
            Self::Bytes => "bytes",
            Self::UnadmittedConnections => "unadmitted_connections",
            Self::UnadmittedBytes => "unadmitted_bytes",
            Self::AgentConnections => "agent_connections",
            Self::ForwardedStreams => "forwarded_streams",
        }
    }

    /// The words that follow the limit in messages to callers, as in "64 watches".
    fn description(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Rejections => "rejected connections",
            Self::Watches => "watches",
            Self::Masks => "different field masks of watches",
            Self::Lookups => "waiting lookups",
            Self::Bytes => "KiB of unfinished requests and unread answers",
            Self::UnadmittedConnections => "connections without an access rule",
            Self::UnadmittedBytes => "KiB of unfinished requests and unread answers without an access rule",
            Self::AgentConnections => "connections of agents",
            Self::ForwardedStreams => "forwarded watches, logs and tunnels",
        }
    }
}

/// What a limit applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scope {
    /// Each caller has its own limit.
    Peer,
    /// All callers share one limit.
    Server,
}

/// A caller cannot use more of a resource, because a limit is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exhausted {
    /// The resource.
    pub resource: Resource,
    /// Whether the caller has used up its share, or all callers together have used up the resource.
    pub scope: Scope,
    /// The limit that is reached.
    pub limit: usize,
}

impl fmt::Display for Exhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_memory = matches!(self.resource, Resource::Bytes | Resource::UnadmittedBytes);
        let limit = if is_memory { self.limit >> 10 } else { self.limit };
        let things = self.resource.description();
        match self.scope {
            Scope::Peer => {
                write!(f, "this caller has used up its share of {limit} {things}; finish some first")
            }
            Scope::Server => {
                write!(f, "all callers together have reached the limit of {limit} {things}; try again later")
            }
        }
    }
}

impl std::error::Error for Exhausted {}

/// The limits of the resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceLimits {
    /// [`Resource::Connections`].
    pub connections: usize,
    /// [`Resource::Watches`].
    pub watches: usize,
    /// [`Resource::Bytes`].
    pub bytes: usize,
    /// How much of each limit one caller may use, in percent. Every caller may use at least one of each
    /// resource.
    pub share_percent: u8,
}

impl Default for ResourceLimits {
    fn default() -> Self {
        Self { connections: 1024, watches: 4096, bytes: 256 << 20, share_percent: 25 }
    }
}

impl ResourceLimits {
    /// The most [`Resource::UnadmittedConnections`].
    pub const MAX_UNADMITTED_CONNECTIONS: usize = 64;

    /// What all callers together may use.
    pub(super) fn of_server(&self, resource: Resource) -> usize {
        match resource {
            Resource::Connections => self.connections,
            Resource::Rejections => 64,
            Resource::Watches => self.watches,
            Resource::Masks | Resource::Lookups => 256,
            Resource::Bytes => self.bytes,
            Resource::UnadmittedConnections => self.connections.min(Self::MAX_UNADMITTED_CONNECTIONS),
            Resource::UnadmittedBytes => self.bytes.min(16 << 20),
            Resource::AgentConnections => self.connections / 2,
            // By default, one agent can follow the logs of 1,000 containers, beside its watches.
            Resource::ForwardedStreams => self.connections.saturating_mul(5),
        }
    }

    /// What one caller may use, if all together may use `bound`.
    pub(super) fn of_caller(&self, bound: usize) -> usize {
        let share = bound as u128 * u128::from(self.share_percent) / 100;
        usize::try_from(share).unwrap_or(bound).max(1)
    }
}
