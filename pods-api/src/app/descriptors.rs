//! The limit of open files (RLIMIT_NOFILE). Clients must not use up the file descriptors that the server
//! needs to read manifests and to connect to its sources.

use pods_api_core::access::{ResourceLimits, Shares};
use pods_api_kubernetes::max_new_connections;
use pods_api_net::transport::MAX_UNREAD_SOCKETS;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::app::admin;
use crate::config::Config;

/// File descriptors for the server itself, which uses about 60, and for 64 connections that it is about to
/// reject.
const OWN: u64 = 128;

/// Raises the limit as far as possible. Returns shares with the configured limits, or with lower ones that
/// fit into it.
pub(crate) fn make_room(config: &Config) -> Shares {
    let limit = raise_limit();
    let room = room(limit, config.workers.get());
    let wanted = config.limits.connections;

    let can_forward = config.kubernetes_tls.is_some();
    let (connections, forwarded_streams) = if can_forward {
        // A new connection, which no share counts yet, can have a second one to the API server, too.
        divide(room.saturating_sub(max_new_connections(limit)), wanted)
    } else {
        (room.min(wanted), 0)
    };
    if connections < wanted {
        tracing::warn!(
            limit,
            max_connections = connections,
            "the limit of open files is too low for --max-connections={wanted}; raise RLIMIT_NOFILE"
        );
    }

    let limits = ResourceLimits { connections, ..config.limits };
    Shares::with_forwarded_streams(limits, config.rates, forwarded_streams)
        .with_default_rate(config.is_default_rate)
}

/// Tries to raise the soft limit to the hard one. Returns the limit that applies, or `None` if there is none.
fn raise_limit() -> Option<u64> {
    let before = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: before.maximum, ..before };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => raised.current,
        Err(_) => before.current,
    }
}

/// Divides descriptors between connections and forwarded streams. Each can need a second one, to the API
/// server.
fn divide(room: usize, wanted: usize) -> (usize, usize) {
    let connections = wanted.min(room / 3).max(1);
    (connections, (room / 2).saturating_sub(connections).max(1))
}

/// Returns the number of connections that a limit allows. `None` means that there is no limit.
fn room(limit: Option<u64>, workers: usize) -> usize {
    let Some(limit) = limit else { return usize::MAX };
    let reserved = OWN
        + (admin::MAX_CONNECTIONS + max_new_connections(Some(limit)) + workers * MAX_UNREAD_SOCKETS) as u64;
    let free = usize::try_from(limit.saturating_sub(reserved)).unwrap_or(usize::MAX);
    // Callers without a rule can have as many connections as the others, up to their own limit.
    let unadmitted = free.div_ceil(2).min(ResourceLimits::MAX_UNADMITTED_CONNECTIONS);
    (free - unadmitted).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_descriptors_are_reserved_for_the_server() {
        assert_eq!(room(Some(1024), 2), 1024 - 3 * 128 - 64 - 36);
        assert_eq!(room(Some(8192), 2), 8192 - 2 * 128 - 1024 - 64 - 36);
        assert_eq!(room(Some(436), 2), 8);
        assert_eq!(room(Some(100), 2), 1);
        assert_eq!(room(None, 2), usize::MAX);
    }

    #[test]
    fn forwarded_streams_get_what_connections_leave() {
        assert_eq!(divide(10_000, 1024), (1024, 3976));
        assert_eq!(divide(600, 1024), (200, 100));
    }
}
