//! The body of a list of namespaces or Nodes, in parts.

use std::collections::VecDeque;

use bytes::Bytes;
use pods_api_core::objects::ListedObject;
use pods_api_core::pod::Revision;

use super::super::list::PART_BYTES;
use super::super::unsent::{BrokenList, Unsent};
use super::format::ObjectFormat;

/// Writes the selected objects of one resource version, in parts.
pub(super) struct ObjectList {
    unsent: Unsent<ListedObject>,
    pub(super) version: Revision,
    format: ObjectFormat,
    progress: ObjectListProgress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ObjectListProgress {
    Start,
    LaterItems,
    End,
}

impl ObjectList {
    pub(super) fn new(unsent: Unsent<ListedObject>, format: ObjectFormat, version: Revision) -> Self {
        Self { unsent, version, format, progress: ObjectListProgress::Start }
    }
}

impl Iterator for ObjectList {
    type Item = Result<Bytes, BrokenList>;

    fn next(&mut self) -> Option<Self::Item> {
        let text = match self.progress {
            ObjectListProgress::Start => self.format.list_start(self.version),
            ObjectListProgress::LaterItems => String::with_capacity(PART_BYTES),
            ObjectListProgress::End => return None,
        };
        let part = self.unsent.read(|objects| fill_part(text, objects, self.format, &mut self.progress));
        if part.is_err() {
            self.progress = ObjectListProgress::End;
        }
        Some(part)
    }
}

/// Appends objects until the part has [`PART_BYTES`], or the list is complete.
fn fill_part(
    mut text: String,
    objects: &mut VecDeque<ListedObject>,
    format: ObjectFormat,
    progress: &mut ObjectListProgress,
) -> Bytes {
    while let Some(object) = objects.pop_front() {
        if *progress == ObjectListProgress::LaterItems {
            text.push(',');
        }
        *progress = ObjectListProgress::LaterItems;
        format.put_item(&object, &mut text);

        // A part ends before the object that would exceed it.
        if objects.front().is_some_and(|next| text.len() + next.memory_bytes() > PART_BYTES) {
            return text.into();
        }
    }
    *progress = ObjectListProgress::End;
    (text + "]}\n").into()
}
