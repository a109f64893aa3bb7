//! The body of a list, in parts.
//!
//! Like a watch, a list is a position in the timeline. So a client that reads slowly keeps no pods in memory. If the
//! timeline no longer has the list's revision, the response breaks off, and the client lists again.

use bytes::Bytes;

use super::format::PodFormat;
use super::mirrors::{Mirrors, WithheldPods};
use super::timeline::{NotInHistory, PodKey, PodTimeline};
use crate::pod::{Record, Revision};
use crate::service::Selection;

/// The size of a part. With the framing of HTTP and TLS, it fits into the 64 KiB that rustls encrypts for one write.
const PART_BYTES: usize = 63 << 10;

/// The most bytes of a part's last pod that wait for the next part. A larger pod makes its part longer.
const MAX_EXCESS_BYTES: usize = 16 << 10;

/// Writes the selected pods of one revision, in parts.
#[derive(Debug)]
pub(super) struct PodList {
    timeline: PodTimeline,
    revision: Revision,
    selection: Selection,
    withheld: WithheldPods,
    format: PodFormat,
    progress: ListProgress,
    /// The last pod in the parts so far.
    last: Option<PodKey>,
    /// The bytes of that pod that did not fit.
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
        selection: Selection,
        format: PodFormat,
        mirrors: Option<&Mirrors>,
    ) -> Result<Self, NotInHistory> {
        let steps = timeline.load();
        let revision = revision.unwrap_or(steps.newest().revision);
        let step = steps.at(revision)?;
        let withheld = mirrors.map(|mirrors| mirrors.withheld(step, &steps)).unwrap_or_default();
        let timeline = timeline.clone();
        Ok(Self {
            timeline,
            revision,
            selection,
            withheld,
            format,
            progress: ListProgress::Start,
            last: None,
            excess: Vec::new(),
        })
    }

    fn next_part(&mut self) -> Result<Bytes, NotInHistory> {
        let timeline = self.timeline.load();
        let step = timeline.at(self.revision)?;
        let selects =
            |record: &Record| self.selection.selects(record) && !self.withheld.contains(record.uid());
        let mut text = Vec::with_capacity(PART_BYTES + MAX_EXCESS_BYTES);
        text.append(&mut self.excess);
        if self.progress == ListProgress::Start {
            let items = step.pods_after(None).map(|(_, pod)| &**pod).filter(|pod| selects(&pod.record));
            text.extend(self.format.list_start(self.revision, items));
            self.progress = ListProgress::FirstItem;
        }
        let (separator, end) = self.format.list_separator_and_end();
        for (key, pod) in step.pods_after(self.last.as_ref()).filter(|(_, pod)| selects(&pod.record)) {
            if self.progress == ListProgress::LaterItems {
                text.extend_from_slice(separator);
            }
            self.progress = ListProgress::LaterItems;
            self.format.put_item(pod, &mut text);
            if let Some(excess) = text.len().checked_sub(PART_BYTES) {
                if excess <= MAX_EXCESS_BYTES {
                    self.excess = text.split_off(PART_BYTES);
                }
                self.last = Some(key.clone());
                return Ok(text.into());
            }
        }
        text.extend_from_slice(end);
        self.progress = ListProgress::End;
        Ok(text.into())
    }
}

impl Iterator for PodList {
    type Item = Result<Bytes, NotInHistory>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.progress != ListProgress::End)
            .then(|| self.next_part().inspect_err(|_| self.progress = ListProgress::End))
    }
}
