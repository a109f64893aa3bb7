//! Decides when a watch sends a bookmark, and when it ends.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::options::WatchParameters;

/// How often a client that understands bookmarks gets one while there are no events for it.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);

/// How long a watch takes at most. Clients ask for 5 to 10 minutes.
const MAX_DURATION: Duration = Duration::from_secs(3600);

/// The deadlines of one watch.
#[derive(Debug)]
pub(crate) struct WatchTimer {
    /// `None` if the client does not understand bookmarks.
    pub(crate) next_bookmark: Option<Instant>,
    end: Instant,
}

/// What a watch has to do when its timer elapses. If both are set, the bookmark is its last event.
pub(crate) struct WatchAlarm {
    pub(crate) sends_bookmark: bool,
    pub(crate) ends: bool,
}

impl WatchTimer {
    pub(crate) fn start(parameters: WatchParameters) -> Self {
        let now = Instant::now();
        Self {
            next_bookmark: parameters.has_bookmarks.then(|| now + BOOKMARK_INTERVAL),
            end: now + parameters.timeout.map_or(MAX_DURATION, |timeout| timeout.min(MAX_DURATION)),
        }
    }

    /// Waits for the next deadline. Dropping the future changes nothing.
    pub(crate) async fn elapsed(&mut self) -> WatchAlarm {
        sleep_until(self.next_bookmark.map_or(self.end, |next| next.min(self.end))).await;
        let now = Instant::now();
        self.next_bookmark = self.next_bookmark.map(|_| now + BOOKMARK_INTERVAL);
        WatchAlarm { sends_bookmark: self.next_bookmark.is_some(), ends: now >= self.end }
    }
}
