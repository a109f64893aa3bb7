//! The open calls of a connection by stream.

use pods_api_net::http2::StreamId;

/// A map from streams to values, without a search. HTTP/2 gives each open stream a slot, and reuses the slots
/// of closed streams, so the slot is the index. Most connections have one call at a time, and its value is
/// stored inline.
///
/// The owner must remove the value of a stream before it inserts that of another stream in the same slot.
pub(super) struct StreamMap<T> {
    first: Option<(StreamId, T)>,
    /// The values of the other slots. Boxed, so that a client that has closed a thousand streams keeps little
    /// memory.
    others: Vec<Option<Box<(StreamId, T)>>>,
    len: usize,
}

impl<T> Default for StreamMap<T> {
    fn default() -> Self {
        Self { first: None, others: Vec::new(), len: 0 }
    }
}

impl<T> StreamMap<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, stream: StreamId, value: T) {
        let entry = (stream, value);
        let was_free = match index_in_others(stream) {
            None => self.first.replace(entry).is_none(),
            Some(other) => {
                if self.others.len() <= other {
                    self.others.resize_with(other + 1, || None);
                }
                self.others[other].replace(Box::new(entry)).is_none()
            }
        };
        debug_assert!(was_free, "the owner removes calls before their streams close");
        self.len += usize::from(was_free);
    }

    pub(super) fn get(&self, stream: StreamId) -> Option<&T> {
        let (found, value) = match index_in_others(stream) {
            None => self.first.as_ref()?,
            Some(other) => self.others.get(other)?.as_deref()?,
        };
        (*found == stream).then_some(value)
    }

    pub(super) fn get_mut(&mut self, stream: StreamId) -> Option<&mut T> {
        let (found, value) = match index_in_others(stream) {
            None => self.first.as_mut()?,
            Some(other) => self.others.get_mut(other)?.as_deref_mut()?,
        };
        (*found == stream).then_some(value)
    }

    pub(super) fn remove(&mut self, stream: StreamId) -> Option<T> {
        // The slot can be empty, or have the value of another stream.
        self.get(stream)?;
        let (_, value) = match index_in_others(stream) {
            None => self.first.take()?,
            Some(other) => *self.others[other].take()?,
        };
        self.len -= 1;
        if self.len == 0 {
            self.others = Vec::new();
        }
        Some(value)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (StreamId, &mut T)> {
        let others = self.others.iter_mut().flatten().map(|entry| &mut **entry);
        self.first.iter_mut().chain(others).map(|(stream, value)| (*stream, value))
    }
}

/// Where [`StreamMap::others`] has the slot of a stream. `None` for the first slot.
fn index_in_others(stream: StreamId) -> Option<usize> {
    stream.slot().checked_sub(1)
}
