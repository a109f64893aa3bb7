//! Decides which streams may send, in which order, and writes their queues as frames (RFC 9113 sections 5.2
//! and 6.9).
//!
//! Streams take turns, one DATA frame each. If the window of a stream is used up, the stream has no turns
//! until the peer opens that window. If only the connection's window is used up, the stream waits in a list
//! until the peer opens that.

use std::collections::VecDeque;

use bytes::BytesMut;

use super::connection::FrameMeters;
use super::error::ConnectionError;
use super::events::StreamId;
use super::flow::{DEFAULT_WINDOW, SendWindow};
use super::frame::{FrameHeader, FrameKind, flag};
use super::settings::PeerSettings;
use super::streams::{SendItem, SendState, Stream, Streams};
use super::writer::FrameWriter;
use crate::transport::ShortQueue;

/// The most bytes that a stream sends in one turn, even if the peer allows larger frames, because other
/// streams wait.
const MAX_TURN: usize = 64 << 10;

/// The most closed streams in the two lists. When there are more, the sender removes them.
const MAX_STALE: usize = 256;

/// The payload of the PING with which grpc-go estimates the bandwidth. It sends one after each response,
/// unless the last one is unanswered, and sets no time limit for it. So the answer waits for
/// [`PING_DELAY_WRITES`], or until data has to wait. That saves most PINGs with their wake-ups. Keepalives
/// have another payload.
pub(super) const BANDWIDTH_PING: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];
pub(super) const PING_DELAY_WRITES: u8 = 16;

/// The sending half of a connection.
#[derive(Debug)]
pub(super) struct Sender {
    /// Encoded frames of the connection itself. They are sent first.
    pub(super) control: Vec<u8>,
    /// For how many more writes the answer to a [`BANDWIDTH_PING`] waits.
    pub(super) owed_ping: Option<u8>,
    peer: PeerSettings,
    window: SendWindow,
    /// Streams that can send, the next one first. Can contain closed streams.
    ready: ShortQueue<StreamId>,
    /// Streams that wait for the connection's window, in order. Can contain closed streams.
    starved: VecDeque<StreamId>,
    /// The number of closed streams in the two lists.
    stale: usize,
    /// The buffer of the [`FrameWriter`].
    pub(super) buffer: BytesMut,
}

impl Sender {
    pub(super) fn new() -> Self {
        Self {
            control: Vec::new(),
            owed_ping: None,
            peer: PeerSettings::DEFAULT,
            window: SendWindow::new(DEFAULT_WINDOW),
            ready: ShortQueue::default(),
            starved: VecDeque::new(),
            stale: 0,
            buffer: BytesMut::new(),
        }
    }

    /// The memory of the lists and buffers, in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        let starved = self.starved.capacity() * size_of::<StreamId>();
        self.control.capacity() + self.buffer.capacity() + self.ready.held_bytes() + starved
    }

    /// How much the connection's window lets all streams send.
    pub(super) fn window_bytes(&self) -> usize {
        self.window.available()
    }

    /// The send window of a new stream.
    pub(super) fn new_window(&self) -> SendWindow {
        SendWindow::new(self.peer.initial_window)
    }

    /// Applies the peer's SETTINGS. A new initial window also changes the windows of open streams (section
    /// 6.9.2).
    pub(super) fn apply_settings(
        &mut self,
        payload: &[u8],
        streams: &mut Streams,
    ) -> Result<(), ConnectionError> {
        let before = i64::from(self.peer.initial_window);
        self.peer.apply(payload)?;
        let change = i64::from(self.peer.initial_window) - before;
        if change == 0 {
            return Ok(());
        }

        for (id, stream) in streams.iter_mut() {
            let is_within_maximum = stream.send_window.change(change);
            if !is_within_maximum {
                return Err(ConnectionError::flow_control("SETTINGS_INITIAL_WINDOW_SIZE overflows a window"));
            }
            if stream.can_unblock() {
                self.make_ready(id, stream);
            }
        }
        Ok(())
    }

    /// Widens the connection's window. The streams that waited for it can send again.
    pub(super) fn widen(&mut self, increment: u32, streams: &mut Streams) -> Result<(), ConnectionError> {
        let is_within_maximum = self.window.change(i64::from(increment));
        if !is_within_maximum {
            return Err(ConnectionError::flow_control("the connection's window overflows"));
        }
        if self.window.available() > 0 {
            while let Some(id) = self.starved.pop_front() {
                match streams.get_mut(id) {
                    Some(stream) => self.make_ready(id, stream),
                    None => self.stale -= 1,
                }
            }
        }
        Ok(())
    }

    /// Appends a stream to the list of those that can send, unless it is already there.
    pub(super) fn make_ready(&mut self, id: StreamId, stream: &mut Stream) {
        if stream.send_state != SendState::Ready {
            stream.send_state = SendState::Ready;
            self.ready.push_back(id);
        }
    }

    /// The number of entries in both lists, including closed streams.
    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        self.ready.len() + self.starved.len()
    }

    /// Whether a stream can send.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Counts a stream that closes while it is in one of the lists. Removes closed streams from the lists
    /// when there are many. Otherwise, the lists would grow if a peer opened and reset streams without
    /// reading anything.
    pub(super) fn count_closed(&mut self, state: SendState, streams: &Streams) {
        if matches!(state, SendState::Ready | SendState::Starved) {
            self.stale += 1;
            if self.stale > MAX_STALE {
                self.ready.retain(|&id| streams.get(id).is_some());
                self.starved.retain(|&id| streams.get(id).is_some());
                self.stale = 0;
            }
        }
    }

    /// Removes the next stream that can send from its list.
    pub(super) fn next_stream(&mut self, streams: &Streams) -> Option<StreamId> {
        while let Some(id) = self.ready.pop_front() {
            if streams.get(id).is_some() {
                return Some(id);
            }
            self.stale -= 1;
        }
        None
    }

    /// Removes all streams, because the connection has closed.
    pub(super) fn remove_streams(&mut self) {
        self.ready = ShortQueue::default();
        self.starved = VecDeque::new();
        self.stale = 0;
    }

    /// Writes one DATA frame of a stream and the field blocks around it. If the queue has more, adds the
    /// stream to the list where it waits for its next turn. If the queue is empty and the stream is ending,
    /// END_STREAM was sent.
    ///
    /// While no other stream can send, the turn continues until the writer has `budget` bytes.
    pub(super) fn take_turn(
        &mut self,
        id: StreamId,
        stream: &mut Stream,
        writer: &mut FrameWriter<'_>,
        meters: &mut FrameMeters,
        budget: usize,
    ) {
        stream.send_state = self.write(id.number, stream, writer, meters);
        while stream.send_state == SendState::Ready && self.ready.is_empty() && writer.len() < budget {
            stream.send_state = self.write(id.number, stream, writer, meters);
        }
        match stream.send_state {
            SendState::Idle | SendState::Blocked => {}
            SendState::Ready => self.ready.push_back(id),
            SendState::Starved => self.starved.push_back(id),
        }
    }

    /// Writes the frames of a turn: at most one DATA frame, and the field blocks before and after it. Returns
    /// the state of the stream after the turn.
    fn write(
        &mut self,
        number: u32,
        stream: &mut Stream,
        writer: &mut FrameWriter<'_>,
        meters: &mut FrameMeters,
    ) -> SendState {
        let frame_size = (self.peer.max_frame_size as usize).min(MAX_TURN);
        let mut has_sent_data = false;
        loop {
            match stream.queue.front() {
                None => return SendState::Idle,
                Some(SendItem::Headers(block)) => {
                    let end_stream = stream.queue.len() == 1 && stream.is_ending;
                    self.write_block(number, block, end_stream, writer);
                    stream.queue.pop_front();
                    // gRPC clients may send a PING for each frame that they receive, to estimate the
                    // bandwidth.
                    meters.pings.earn(1);
                }
                Some(_) if has_sent_data => return SendState::Ready,
                Some(_) => {
                    let window = stream.send_window.available().min(self.window.available());
                    let Some(frame) = next_frame(&stream.queue, frame_size.min(window)) else {
                        let is_own_window_closed = stream.send_window.available() == 0;
                        return if is_own_window_closed { SendState::Blocked } else { SendState::Starved };
                    };
                    let end_stream = frame.empties_queue && stream.is_ending;
                    self.write_data(number, frame.length, end_stream, stream, writer);
                    has_sent_data = true;

                    meters.pings.earn(1);
                    // The client opens the windows of the stream and of the connection again, perhaps after
                    // each kilobyte that it reads.
                    let kilobytes = (frame.length / 1024) as u32;
                    meters.window_updates.earn(4 + 2 * kilobytes);
                }
            }
        }
    }

    /// Writes a HEADERS frame, and CONTINUATION frames if the block is larger than a frame.
    fn write_block(&mut self, number: u32, block: &[u8], end_stream: bool, writer: &mut FrameWriter<'_>) {
        // A table size update to zero (RFC 7541 section 4.2), because this server uses no table.
        let size_update: &[u8] = if self.peer.must_shrink_table { &[0x20] } else { &[] };
        self.peer.must_shrink_table = false;

        let frame_size = self.peer.max_frame_size as usize;
        let (first, mut rest) = block.split_at(block.len().min(frame_size - size_update.len()));
        let mut flags = if end_stream { flag::END_STREAM } else { 0 };
        if rest.is_empty() {
            flags |= flag::END_HEADERS;
        }
        let length = size_update.len() + first.len();
        writer.copy(&FrameHeader { length, kind: FrameKind::HEADERS, flags, stream: number }.encode());
        writer.copy(size_update);
        writer.copy(first);

        while !rest.is_empty() {
            let (part, after) = rest.split_at(rest.len().min(frame_size));
            let flags = if after.is_empty() { flag::END_HEADERS } else { 0 };
            let header =
                FrameHeader { length: part.len(), kind: FrameKind::CONTINUATION, flags, stream: number };
            writer.copy(&header.encode());
            writer.copy(part);
            rest = after;
        }
    }

    /// Writes a DATA frame of `length` bytes, from as many parts of the body as it takes.
    fn write_data(
        &mut self,
        number: u32,
        length: usize,
        end_stream: bool,
        stream: &mut Stream,
        writer: &mut FrameWriter<'_>,
    ) {
        stream.send_window.take(length);
        self.window.take(length);
        stream.queued -= length;

        // A shared frame has its own header. If that is the right one, send the frame as it is.
        let is_shared_frame = match stream.queue.front() {
            Some(SendItem::Shared(frame)) => !end_stream && frame.is_frame_of(number, length),
            _ => false,
        };
        if is_shared_frame && let Some(SendItem::Shared(frame)) = stream.queue.pop_front() {
            stream.parts_sent = stream.parts_sent.wrapping_add(1);
            writer.share(frame.into_bytes());
            return;
        }

        let flags = if end_stream { flag::END_STREAM } else { 0 };
        writer.copy(&FrameHeader { length, kind: FrameKind::DATA, flags, stream: number }.encode());
        let mut left = length;
        while let Some(data) = stream.queue.front_mut().and_then(SendItem::data_mut) {
            if data.len() > left {
                // The rest of this part stays in the queue.
                if left > 0 {
                    writer.share(data.split_to(left));
                }
                return;
            }
            left -= data.len();
            writer.share(std::mem::take(data));
            stream.queue.pop_front();
            stream.parts_sent = stream.parts_sent.wrapping_add(1);
        }
    }
}

/// The next DATA frame of a stream.
struct NextFrame {
    length: usize,
    /// Whether nothing is left in the stream's queue after this frame.
    empties_queue: bool,
}

/// Plans a DATA frame of at most `limit` bytes, from the data before the next field block. `None` if the
/// limit is 0 and there is data.
fn next_frame(queue: &ShortQueue<SendItem>, limit: usize) -> Option<NextFrame> {
    let mut length = 0;
    for item in queue.iter() {
        if matches!(item, SendItem::Headers(_)) {
            return Some(NextFrame { length, empties_queue: false });
        }
        length += item.body_len();
        if length > limit {
            return (limit > 0).then_some(NextFrame { length: limit, empties_queue: false });
        }
    }
    Some(NextFrame { length, empties_queue: true })
}
