//! What one connection uses of its caller's share.

use std::sync::Arc;

use crate::access::{Exhausted, Resource, Share, Taken};

/// The step in which a connection counts its memory. Ordinary calls need less than one step, so they do not
/// write to the share.
const COUNTED_BYTES: usize = 64 << 10;

/// The part of a caller's share that one connection uses. Dropping it returns the part.
#[derive(Debug)]
pub struct ConnectionShare {
    /// An open or a rejected connection. `None` if the caller has too many of both.
    connection: Option<Taken>,
    /// Set if the caller has too many connections.
    rejection: Option<Exhausted>,
    bytes: Taken,
    /// Whether the connection counts as one of a caller that a rule admits. Others have limits of their own.
    is_admitted: bool,
}

impl ConnectionShare {
    /// Takes a connection from the share of an admitted caller. If the caller has too many, takes a rejected
    /// connection, which stays open until the client has read the reason.
    #[must_use]
    pub fn new(share: &Arc<Share>) -> Self {
        Self::take(share, true)
    }

    /// As [`ConnectionShare::new`], for any caller.
    pub(super) fn take(share: &Arc<Share>, is_admitted: bool) -> Self {
        let (connections, bytes) = if is_admitted {
            (Resource::Connections, Resource::Bytes)
        } else {
            (Resource::UnadmittedConnections, Resource::UnadmittedBytes)
        };
        let (connection, rejection) = match share.take(connections) {
            Ok(connection) => (Some(connection), None),
            Err(reason) => (share.take(Resource::Rejections).ok(), Some(reason)),
        };
        Self { connection, rejection, bytes: share.take_none(bytes), is_admitted }
    }

    /// Moves the connection to the limits of admitted callers. Rejects it if the caller has too many there.
    pub(super) fn admit(&mut self) {
        let mut admitted = Self::new(self.bytes.share());
        admitted.bytes.set(self.bytes.amount());
        // The connection stays open until it has sent the reason, so something must count it.
        admitted.connection = admitted.connection.or(self.connection.take());
        *self = admitted;
    }

    /// Whether the connection counts as one of a caller that a rule admits.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Whether the caller has too many connections. All calls of this one fail, and it closes after the
    /// first.
    #[must_use]
    pub fn is_rejected(&self) -> bool {
        self.rejection.is_some()
    }

    /// Whether the connection must close at once, because the caller has too many rejected connections.
    #[must_use]
    pub fn must_close(&self) -> bool {
        self.connection.is_none()
    }

    /// Updates how much memory the connection uses for unfinished requests and unread answers.
    pub(crate) fn set_bytes(&mut self, bytes: usize) {
        self.bytes.set(bytes - bytes % COUNTED_BYTES);
    }

    /// Whether the connection uses so much memory that the share counts it.
    #[must_use]
    pub(crate) fn has_counted_bytes(&self) -> bool {
        self.bytes.amount() > 0
    }

    /// Checks whether the connection may serve another call, or store more of a request.
    ///
    /// # Errors
    /// The caller, or all callers together, have reached a limit.
    pub fn check(&self) -> Result<(), Exhausted> {
        match self.rejection {
            Some(reason) => Err(reason),
            None => self.bytes.check(),
        }
    }
}
