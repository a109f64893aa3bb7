//! The body of a list, in parts.
//!
//! A list refers to the pods of its revision until it has sent them, so it stays whole while pods change.
//! That costs no memory as long as the timeline has those pods, too. After that, they count in the caller's
//! share, and the list breaks off if the share is used up. Runs on the thread `http`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::connection::STALL_TIMEOUT;
use super::format::PodFormat;
use super::mirrors::Mirrors;
use super::served_pod::ServedPod;
use super::timeline::{NotInHistory, PodKey, PodTimeline, Steps};
use crate::access::{Exhausted, Resource, Share, Taken};
use crate::pod::Revision;
use crate::service::Selection;
use crate::util::lock;

/// The size of a part. With the framing of HTTP and TLS, it fits into the 64 KiB that rustls encrypts for one
/// write.
const PART_BYTES: usize = 63 << 10;

/// The most bytes of a part's last pod that wait for the next part. A larger pod makes its part longer.
const MAX_EXCESS_BYTES: usize = 16 << 10;

/// How often the pods that a list keeps are counted.
const CHARGE_INTERVAL: Duration = Duration::from_secs(1);

/// Why the server has ended a list before its last pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum BrokenList {
    #[error(
        "its pods have changed while the client read slowly, and {0}; --max-pinned-bytes sets this limit"
    )]
    Memory(Exhausted),
    #[error("the client has read nothing for {} s", STALL_TIMEOUT.as_secs())]
    Stalled,
}

/// The client of a list.
pub(super) struct ListClient {
    pub(super) share: Arc<Share>,
    /// Called once if the list breaks off.
    pub(super) report: Box<dyn Fn(BrokenList) + Send + Sync>,
}

/// Writes the selected pods of one revision, in parts.
pub(super) struct PodList {
    unsent: Arc<Mutex<UnsentPods>>,
    format: PodFormat,
    progress: ListProgress,
    /// The bytes of the last pod that did not fit into its part.
    excess: Vec<u8>,
    /// Hyper asks for no part while the client does not read, so a task counts the pods. Dropping this ends
    /// it.
    _charging: JoinSet<()>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListProgress {
    Start,
    /// No item has been written yet.
    FirstItem,
    LaterItems,
    End,
}

/// What a list has yet to send. The list and its task lock it, both on the thread `http`.
struct UnsentPods {
    revision: Revision,
    /// The error once the list has had to drop them.
    pods: Result<VecDeque<Arc<ServedPod>>, BrokenList>,
    /// The bytes of the pods that have been replaced or deleted.
    charged: Taken,
    last_read: Instant,
    client: ListClient,
}

impl PodList {
    /// Creates a list of the pods at `revision`. `None` is the newest revision.
    pub(super) fn new(
        timeline: &PodTimeline,
        revision: Option<Revision>,
        selection: &Selection,
        format: PodFormat,
        mirrors: Option<&Mirrors>,
        client: ListClient,
    ) -> Result<Self, NotInHistory> {
        let steps = timeline.load();
        let revision = revision.unwrap_or(steps.newest().revision);
        let step = steps.at(revision)?;
        let withheld = mirrors.map(|mirrors| mirrors.withheld(step, &steps)).unwrap_or_default();
        let is_listed =
            |pod: &ServedPod| selection.selects(&pod.record) && !withheld.contains(pod.record.uid());
        let pods = step.pods_after(None).map(|(_, pod)| pod).filter(|pod| is_listed(pod)).cloned().collect();

        let unsent = Arc::new(Mutex::new(UnsentPods {
            revision,
            pods: Ok(pods),
            charged: client.share.take_none(Resource::Bytes),
            last_read: Instant::now(),
            client,
        }));

        let mut charging = JoinSet::new();
        charging.spawn(keep_charged(unsent.clone(), timeline.clone()));
        Ok(Self { unsent, format, progress: ListProgress::Start, excess: Vec::new(), _charging: charging })
    }

    /// Writes pods until the part has [`PART_BYTES`], or the list is complete. Fails if the list has had to
    /// drop its pods.
    fn next_part(&mut self) -> Result<Bytes, BrokenList> {
        let unsent = &mut *lock(&self.unsent);
        unsent.last_read = Instant::now();
        let pods = unsent.pods.as_mut().map_err(|broken| *broken)?;

        let mut text = Vec::with_capacity(PART_BYTES + MAX_EXCESS_BYTES);
        text.append(&mut self.excess);
        if self.progress == ListProgress::Start {
            text.extend(self.format.list_start(unsent.revision, pods.iter().map(Arc::as_ref)));
            self.progress = ListProgress::FirstItem;
        }

        let (separator, end) = self.format.list_separator_and_end();
        while let Some(pod) = pods.pop_front() {
            if self.progress == ListProgress::LaterItems {
                text.extend_from_slice(separator);
            }
            self.progress = ListProgress::LaterItems;
            self.format.put_item(&pod, &mut text);
            if text.len() >= PART_BYTES {
                // A small excess waits for the next part. A large one makes this part longer.
                if text.len() - PART_BYTES <= MAX_EXCESS_BYTES {
                    self.excess = text.split_off(PART_BYTES);
                }
                return Ok(text.into());
            }
        }
        text.extend_from_slice(end);
        self.progress = ListProgress::End;
        Ok(text.into())
    }
}

impl Iterator for PodList {
    type Item = Result<Bytes, BrokenList>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.progress == ListProgress::End {
            return None;
        }
        let part = self.next_part();
        if part.is_err() {
            self.progress = ListProgress::End;
        }
        Some(part)
    }
}

impl Drop for PodList {
    /// Reports a list whose connection has timed out. A client that closes it earlier knows why.
    fn drop(&mut self) {
        let mut unsent = lock(&self.unsent);
        if unsent.pods.is_ok() && unsent.last_read.elapsed() >= STALL_TIMEOUT {
            unsent.break_off(BrokenList::Stalled);
        }
    }
}

impl UnsentPods {
    /// Counts the pods that only lists keep in memory. Drops all pods if the caller may not keep that many.
    fn charge(&mut self, steps: &Steps) {
        let Ok(pods) = &mut self.pods else { return };
        let timeline_keeps_pods = steps.at(self.revision).is_ok();
        if timeline_keeps_pods {
            return;
        }

        let mut bytes = 0;
        for pod in pods {
            let current = steps.newest().pods.get(&PodKey::of(&pod.record));
            let is_current = current.is_some_and(|current| Arc::ptr_eq(current, pod));
            if !is_current {
                // Keep a copy without the cached JSON, which is twice as large, and which no sweep would
                // find any more.
                *pod = Arc::new(ServedPod::new(pod.record.clone(), pod.revision));
                bytes += pod.record.held_bytes();
            }
        }

        self.charged.set(bytes);
        if bytes > 0
            && let Err(exhausted) = self.charged.check()
        {
            self.break_off(BrokenList::Memory(exhausted));
        }
    }

    fn break_off(&mut self, reason: BrokenList) {
        self.pods = Err(reason);
        self.charged.set(0);
        (self.client.report)(reason);
    }
}

async fn keep_charged(unsent: Arc<Mutex<UnsentPods>>, timeline: PodTimeline) {
    let share = lock(&unsent).client.share.clone();
    loop {
        sleep(CHARGE_INTERVAL).await;
        // One caller can have hundreds of lists.
        share.take_turn().await;
        lock(&unsent).charge(&timeline.load());
    }
}
