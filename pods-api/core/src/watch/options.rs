//! What a client chooses when it opens a watch.

use std::sync::Arc;

use crate::access::{Peer, Share};
use crate::pod::{Revision, Selector};

/// The client's options, except for the view.
#[derive(Debug, Clone)]
pub struct WatchOptions {
    /// The number of events that can wait before the watch is slow.
    pub queue_capacity: usize,
    /// Whether a slow watch continues with the newest state of each pod instead of ending.
    pub coalesce: bool,
    /// Selects the pods to watch. `None` selects all.
    pub selector: Option<Arc<Selector>>,
    /// Continues after this revision. `None` starts with all pods.
    pub after: Option<Revision>,
    /// Whether an initial sync ends with the deleted pods.
    pub with_deleted: bool,
    /// Who opens the watch.
    pub caller: Peer,
    /// The caller's share of the server's resources. The watch uses a part of it.
    pub share: Arc<Share>,
}

impl Default for WatchOptions {
    fn default() -> Self {
        Self {
            queue_capacity: 1024,
            coalesce: false,
            selector: None,
            after: None,
            with_deleted: false,
            caller: Peer::unknown(0, 0),
            share: Share::alone(),
        }
    }
}
