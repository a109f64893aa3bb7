//! The body of a list, in parts. Runs on the thread `http`.

use bytes::Bytes;
use pods_api_core::pod::Revision;
use pods_api_core::service::Selection;

use super::format::PodFormat;
use super::mirrors::Mirrors;
use super::served_pod::ServedPod;
use super::timeline::{NotInHistory, PodTimeline};
use super::unsent::{BrokenList, ListClient, PodQueue, Unsent, UnsentPod};

/// The size of a part. With the framing of HTTP and TLS, it fits into the 64 KiB that rustls encrypts for one
/// write.
pub(super) const PART_BYTES: usize = 63 << 10;

/// The most bytes of a part's last pod that wait for the next part. A larger pod makes its part longer.
const MAX_EXCESS_BYTES: usize = 16 << 10;

/// Writes the selected pods of one revision, in parts.
pub(super) struct PodList {
    unsent: Unsent<UnsentPod>,
    writer: ListWriter,
}

struct ListWriter {
    revision: Revision,
    format: PodFormat,
    progress: ListProgress,
    /// The bytes of the last pod that did not fit into its part.
    excess: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListProgress {
    Start,
    /// No item has been written yet.
    FirstItem,
    LaterItems,
    End,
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
        let pods = step.iter().filter(|pod| is_listed(pod));

        Ok(Self {
            unsent: Unsent::new(pods.map(UnsentPod::new), client),
            writer: ListWriter { revision, format, progress: ListProgress::Start, excess: Vec::new() },
        })
    }
}

impl ListWriter {
    /// Writes pods until the part has [`PART_BYTES`], or the list is complete.
    fn next_part(&mut self, pods: &mut PodQueue) -> Bytes {
        let mut text = Vec::with_capacity(PART_BYTES + MAX_EXCESS_BYTES);
        text.append(&mut self.excess);
        if self.progress == ListProgress::Start {
            text.extend(self.format.list_start(self.revision, pods.iter().map(UnsentPod::served)));
            self.progress = ListProgress::FirstItem;
        }

        let (separator, end) = self.format.list_separator_and_end();
        while let Some(pod) = pods.pop_front() {
            if self.progress == ListProgress::LaterItems {
                text.extend_from_slice(separator);
            }
            self.progress = ListProgress::LaterItems;
            self.format.put_item(&pod.served(), &mut text);
            if text.len() >= PART_BYTES {
                // A small excess waits for the next part. A large one makes this part longer.
                if text.len() - PART_BYTES <= MAX_EXCESS_BYTES {
                    self.excess = text.split_off(PART_BYTES);
                }
                return text.into();
            }
        }
        text.extend_from_slice(end);
        self.progress = ListProgress::End;
        text.into()
    }
}

impl Iterator for PodList {
    type Item = Result<Bytes, BrokenList>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.writer.progress == ListProgress::End {
            return None;
        }
        let part = self.unsent.read(|pods| self.writer.next_part(pods));
        if part.is_err() {
            self.writer.progress = ListProgress::End;
        }
        Some(part)
    }
}
