//! The open streams of a connection, and how recent ones have ended (RFC 9113 section 5.1).
//!
//! New streams reuse the slots and queues of closed ones, so that a request usually allocates nothing.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use bytes::Bytes;
use smallvec::SmallVec;

use super::error::ErrorCode;
use super::events::StreamId;
use super::flow::{ReceiveWindow, SendWindow};
use super::shared_frame::SharedFrame;
use crate::transport::ShortQueue;

/// A queue is kept for the next stream up to this capacity.
const KEPT_QUEUE_CAPACITY: usize = 16;
/// The most slots that are kept while no stream is open.
const KEPT_SLOTS: usize = 32;
/// The number of closed streams whose end is remembered.
const REMEMBERED: usize = 128;

/// An item in the send queue of a stream.
#[derive(Debug)]
pub(crate) enum SendItem {
    /// An encoded field block: header section or trailers.
    Headers(Bytes),
    /// A part of the body.
    Data(Bytes),
    /// A part of the body that other connections send, too.
    Shared(SharedFrame),
}

impl SendItem {
    /// The size of this part of the body.
    pub(crate) fn body_len(&self) -> usize {
        match self {
            Self::Headers(_) => 0,
            Self::Data(data) => data.len(),
            Self::Shared(frame) => frame.payload_len(),
        }
    }

    /// This part of the body, without a frame header.
    pub(crate) fn data_mut(&mut self) -> Option<&mut Bytes> {
        if let Self::Shared(frame) = self {
            *self = Self::Data(frame.payload());
        }
        match self {
            Self::Data(data) => Some(data),
            Self::Headers(_) | Self::Shared(_) => None,
        }
    }
}

/// Whether a stream can send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendState {
    /// It has nothing to send.
    Idle,
    /// It is in the list of streams that can send.
    Ready,
    /// It is in the list of streams that wait for the connection's window.
    Starved,
    /// It waits for its own window.
    Blocked,
}

/// An open or half-closed stream, or a free slot for one.
#[derive(Debug)]
pub(crate) struct Stream {
    /// 0 in a free slot.
    number: u32,
    /// Whether the peer can send more, because it has not sent END_STREAM.
    pub(crate) is_receiving: bool,
    /// Whether the owner has received the request. It does not receive requests whose header section is too
    /// large.
    pub(crate) is_reported: bool,
    /// Whether the last item in the queue ends the stream.
    pub(crate) is_ending: bool,
    pub(crate) send_state: SendState,
    pub(crate) receive_window: ReceiveWindow,
    /// Received bytes that the owner has not consumed.
    pub(crate) unconsumed: u32,
    /// The part of content-length that has not arrived.
    pub(crate) content_left: Option<u64>,
    pub(crate) send_window: SendWindow,
    pub(crate) queue: ShortQueue<SendItem>,
    /// The size of the body in the queue.
    pub(crate) queued: usize,
    /// The number of parts of the body that have been sent completely. Wraps around.
    pub(crate) parts_sent: u32,
    /// Whether [`StallChecks`](super::stalls::StallChecks) has a check for this stream.
    pub(crate) has_stall_check: bool,
}

impl Stream {
    /// Counts a DATA frame with `length` bytes of the body, and `flow_len` bytes including its padding.
    ///
    /// # Errors
    /// If the peer was not allowed to send the frame, returns the code with which to reset the stream.
    #[inline]
    pub(super) fn count_data(
        &mut self,
        length: u64,
        flow_len: u32,
        end_stream: bool,
    ) -> Result<(), ErrorCode> {
        if !self.is_receiving {
            return Err(ErrorCode::STREAM_CLOSED);
        }
        let is_within_window = self.receive_window.receive(flow_len as usize);
        if !is_within_window {
            return Err(ErrorCode::FLOW_CONTROL_ERROR);
        }
        if let Some(left) = self.content_left {
            // The body must have the size that content-length has announced (section 8.1.1).
            let is_too_long = length > left;
            let is_too_short = end_stream && length < left;
            if is_too_long || is_too_short {
                return Err(ErrorCode::PROTOCOL_ERROR);
            }
            self.content_left = Some(left - length);
        }

        self.is_receiving = !end_stream;
        self.unconsumed += flow_len;
        Ok(())
    }

    /// Whether the stream waits for its own window, although that has opened.
    pub(super) fn can_unblock(&self) -> bool {
        self.send_state == SendState::Blocked && self.send_window.available() > 0
    }
}

/// How a stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamEnd {
    /// Both sides have sent END_STREAM, or the peer has reset the stream. The peer must not send more frames.
    ByPeer,
    /// The server has reset the stream. Frames that the peer sent before it received the reset are ignored.
    ByServer,
}

/// The streams of a connection.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    /// Most connections have one stream at a time, so the first is stored inline.
    slots: SmallVec<[Stream; 1]>,
    free: Vec<u32>,
    /// The slots of open streams, by stream identifier.
    index: HashMap<u32, u32, BuildHasherDefault<NumberHasher>>,
    /// How recent streams have ended. A new entry overwrites the oldest one.
    ended: Vec<(u32, StreamEnd)>,
    next_ended: usize,
}

impl Streams {
    /// The memory of the streams in bytes, without queued bodies.
    pub(crate) fn held_bytes(&self) -> usize {
        let queues: usize = self.slots.iter().map(|slot| slot.queue.held_bytes()).sum();
        queues
            + self.slots.capacity() * size_of::<Stream>()
            + self.index.capacity() * 2 * size_of::<(u32, u32)>()
            + self.ended.capacity() * size_of::<(u32, StreamEnd)>()
    }

    /// The number of open streams.
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// Opens a stream with a new number.
    pub(crate) fn open(
        &mut self,
        number: u32,
        receive_window: ReceiveWindow,
        send_window: SendWindow,
    ) -> (StreamId, &mut Stream) {
        let new = |queue| Stream {
            number,
            is_receiving: true,
            is_reported: false,
            is_ending: false,
            send_state: SendState::Idle,
            receive_window,
            unconsumed: 0,
            content_left: None,
            send_window,
            queue,
            queued: 0,
            parts_sent: 0,
            has_stall_check: false,
        };

        let slot = match self.free.pop() {
            Some(slot) => {
                // Keep the memory of the slot's queue.
                let free = &mut self.slots[slot as usize];
                *free = new(std::mem::take(&mut free.queue));
                slot
            }
            None => {
                self.slots.push(new(ShortQueue::default()));
                self.slots.len() as u32 - 1
            }
        };
        self.index.insert(number, slot);
        (StreamId { number, slot }, &mut self.slots[slot as usize])
    }

    /// Finds the open stream with this number.
    pub(crate) fn find(&self, number: u32) -> Option<StreamId> {
        self.index.get(&number).map(|&slot| StreamId { number, slot })
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<&Stream> {
        self.slots.get(id.slot as usize).filter(|stream| stream.number == id.number)
    }

    pub(crate) fn get_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.slots.get_mut(id.slot as usize).filter(|stream| stream.number == id.number)
    }

    /// Closes a stream and drops its queue. Returns the number of received bytes that were not consumed.
    pub(crate) fn close(&mut self, id: StreamId, end: StreamEnd) -> u32 {
        let Some(stream) = self.get_mut(id) else { return 0 };
        stream.number = 0;
        stream.queue.clear(KEPT_QUEUE_CAPACITY);
        let unconsumed = stream.unconsumed;
        self.index.remove(&id.number);
        self.free.push(id.slot);
        if self.index.is_empty() && self.slots.len() > KEPT_SLOTS {
            self.slots = SmallVec::new();
            self.free = Vec::new();
            self.index = HashMap::default();
        }
        self.remember(id.number, end);
        unconsumed
    }

    /// Remembers how a stream has ended, or that it was refused.
    pub(crate) fn remember(&mut self, number: u32, end: StreamEnd) {
        match self.ended.get_mut(self.next_ended) {
            Some(oldest) => *oldest = (number, end),
            None => self.ended.push((number, end)),
        }
        self.next_ended = (self.next_ended + 1) % REMEMBERED;
    }

    /// Returns how a recent stream has ended.
    pub(crate) fn end_of(&self, number: u32) -> Option<StreamEnd> {
        self.ended.iter().find(|(ended, _)| *ended == number).map(|&(_, end)| end)
    }

    /// All open streams, in any order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (StreamId, &mut Stream)> {
        self.slots
            .iter_mut()
            .enumerate()
            .filter(|(_, stream)| stream.number != 0)
            .map(|(slot, stream)| (StreamId { number: stream.number, slot: slot as u32 }, stream))
    }
}

/// Hashes stream numbers. A client that chooses numbers with equal hashes only slows down its own connection,
/// which has at most a thousand streams.
#[derive(Debug, Default)]
struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u32(u32::from(byte));
        }
    }

    fn write_u32(&mut self, number: u32) {
        // Multiplying by the golden ratio spreads consecutive numbers over the high bits. The hash map also
        // uses the low ones, so fold the high bits onto these.
        let product = (self.0 ^ u64::from(number)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = product ^ product >> 32;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(streams: &mut Streams, number: u32) -> StreamId {
        streams.open(number, ReceiveWindow::new(10), SendWindow::new(10)).0
    }

    #[test]
    fn id_of_a_closed_stream_does_not_find_the_next_one_in_its_slot() {
        let mut streams = Streams::default();
        let first = open(&mut streams, 1);
        let other = open(&mut streams, 3);
        streams.close(first, StreamEnd::ByPeer);
        let second = open(&mut streams, 5);
        assert_eq!((second.slot, streams.len()), (first.slot, 2));
        assert!(streams.get(first).is_none());
        assert_eq!(streams.find(1), None);
        assert_eq!(streams.find(5), Some(second));
        assert!(streams.get(other).is_some());
    }

    #[test]
    fn memory_of_many_streams_is_released_when_all_have_closed() {
        let mut streams = Streams::default();
        let ids: Vec<_> = (1..).step_by(2).take(1000).map(|number| open(&mut streams, number)).collect();
        for id in ids {
            streams.close(id, StreamEnd::ByPeer);
        }
        let held = streams.held_bytes();
        assert!(held < 4 << 10, "{held} bytes");
        let next = open(&mut streams, 3001);
        assert!(streams.get(next).is_some());
    }

    #[test]
    fn ends_of_recent_streams_are_remembered() {
        let mut streams = Streams::default();
        for number in (1..).step_by(2).take(REMEMBERED) {
            let id = open(&mut streams, number);
            streams.close(id, StreamEnd::ByServer);
        }
        assert_eq!(streams.end_of(1), Some(StreamEnd::ByServer));
        streams.remember(1001, StreamEnd::ByPeer);
        assert_eq!(streams.end_of(1), None);
        assert_eq!(streams.end_of(3), Some(StreamEnd::ByServer));
        assert_eq!(streams.end_of(1001), Some(StreamEnd::ByPeer));
    }
}
