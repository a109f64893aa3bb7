//! The body of a list, and the objects that it has yet to send. A watch that begins with all objects has
//! those, too.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use pods_api_core::access::{Resource, Share, Taken};
use pods_api_core::objects::ClusterObject;
use pods_api_core::pod::Revision;

use super::super::list::PART_BYTES;
use super::format::ObjectFormat;

/// Objects in the order in which they are sent.
pub(super) struct UnsentObjects {
    objects: VecDeque<Arc<ClusterObject>>,
    /// Their memory in the caller's share. `None` for a moved agent.
    counted: Option<Taken>,
}

/// Writes the selected objects of one resource version, in parts.
pub(super) struct ObjectList {
    pub(super) unsent: UnsentObjects,
    pub(super) version: Revision,
    format: ObjectFormat,
    progress: ListProgress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListProgress {
    Start,
    LaterItems,
    End,
}

impl UnsentObjects {
    pub(super) fn new(objects: VecDeque<Arc<ClusterObject>>) -> Self {
        Self { objects, counted: None }
    }

    /// Counts each object in a share until it is sent. The cache shares its memory for now, but can replace it
    /// at any time while the client does not read.
    pub(super) fn count_in(&mut self, share: &Arc<Share>) {
        let mut counted = share.take_none(Resource::Bytes);
        counted.set(self.objects.iter().map(|object| object.memory_bytes()).sum());
        self.counted = Some(counted);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Removes the object that is sent now.
    pub(super) fn pop(&mut self) -> Option<Arc<ClusterObject>> {
        let object = self.objects.pop_front()?;
        if let Some(counted) = &mut self.counted {
            counted.set(counted.amount() - object.memory_bytes());
        }
        Some(object)
    }
}

impl ObjectList {
    pub(super) fn new(unsent: UnsentObjects, format: ObjectFormat, version: Revision) -> Self {
        Self { unsent, version, format, progress: ListProgress::Start }
    }
}

impl Iterator for ObjectList {
    type Item = Bytes;

    /// Writes objects until the part has [`PART_BYTES`], or the list is complete.
    fn next(&mut self) -> Option<Bytes> {
        let mut text = match self.progress {
            ListProgress::Start => self.format.list_start(self.version),
            ListProgress::LaterItems => String::with_capacity(PART_BYTES),
            ListProgress::End => return None,
        };
        while let Some(object) = self.unsent.pop() {
            if self.progress == ListProgress::LaterItems {
                text.push(',');
            }
            self.progress = ListProgress::LaterItems;
            self.format.put_item(&object, &mut text);

            // A part ends before the object that would exceed it.
            let next_bytes = self.unsent.objects.front().map(|next| next.memory_bytes());
            if next_bytes.is_some_and(|bytes| text.len() + bytes > PART_BYTES) {
                return Some(text.into());
            }
        }
        self.progress = ListProgress::End;
        Some((text + "]}\n").into())
    }
}
