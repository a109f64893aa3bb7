//! Queues responses, and gathers the frames that can be sent now.

use std::time::Instant;

use bytes::Bytes;

use super::block::FieldBlock;
use super::connection::Connection;
use super::error::{ErrorCode, StreamClosed};
use super::events::{ConnectionEvent, StreamId};
use super::flow::DEFAULT_WINDOW;
use super::frame::{self, FrameKind, flag};
use super::sender::BANDWIDTH_PING;
use super::shared_frame::SharedFrame;
use super::streams::{SendItem, SendState, StreamEnd};
use super::writer::FrameWriter;
use crate::transport::Outgoing;

impl Connection {
    /// Queues the header section of a response, or its trailers.
    ///
    /// # Errors
    /// If the stream has closed, or its end is already queued.
    pub fn send_headers(
        &mut self,
        stream: StreamId,
        fields: FieldBlock,
        end_stream: bool,
    ) -> Result<(), StreamClosed> {
        self.queue(stream, SendItem::Headers(fields.into_bytes()), end_stream)
    }

    /// Queues a part of a response's body. The connection sends it when the windows allow it, and copies it
    /// only if it is small.
    ///
    /// # Errors
    /// If the stream has closed, or its end is already queued.
    pub fn send_data(&mut self, stream: StreamId, data: Bytes, end_stream: bool) -> Result<(), StreamClosed> {
        self.queue(stream, SendItem::Data(data), end_stream)
    }

    /// Queues a part of a response's body that many connections send.
    ///
    /// # Errors
    /// If the stream has closed, or its end is already queued.
    pub fn send_shared(&mut self, stream: StreamId, frame: SharedFrame) -> Result<(), StreamClosed> {
        self.queue(stream, SendItem::Shared(frame), false)
    }

    /// Appends an item to the queue of a stream, and gives an idle stream a turn to send it.
    fn queue(&mut self, id: StreamId, item: SendItem, end_stream: bool) -> Result<(), StreamClosed> {
        let stream = self.streams.get_mut(id).filter(|stream| !stream.is_ending).ok_or(StreamClosed)?;
        stream.is_ending = end_stream;
        let is_needed = match &item {
            SendItem::Headers(_) | SendItem::Shared(_) => true,
            // Empty data only carries END_STREAM, and any other queued item can do that.
            SendItem::Data(data) => !data.is_empty() || (end_stream && stream.queue.is_empty()),
        };
        if !is_needed {
            return Ok(());
        }

        stream.queued += item.body_len();
        self.queued += item.body_len();
        stream.queue.push_back(item);
        if stream.send_state == SendState::Idle {
            self.send.make_ready(id, stream);
        }
        Ok(())
    }

    /// Resets a stream, and drops what is queued on it.
    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        if self.streams.get(stream).is_some() {
            frame::append_reset(&mut self.send.control, stream.number, code);
            self.close_stream(stream, StreamEnd::ByServer);
        }
    }

    /// The size of the body that is queued on a stream. 0 if the stream has closed.
    #[must_use]
    pub fn queued(&self, stream: StreamId) -> usize {
        self.streams.get(stream).map_or(0, |open| open.queued)
    }

    /// Whether [`Connection::gather`] has something to do.
    #[must_use]
    pub fn wants_write(&self) -> bool {
        !self.send.control.is_empty() || self.send.has_ready()
    }

    /// Whether the connection's window is no larger than the default, and more data waits than it lets pass.
    /// Round trips then decide how long that data takes.
    pub fn is_held_by_small_window(&self) -> bool {
        let window_bytes = self.send.window_bytes();
        window_bytes <= DEFAULT_WINDOW as usize && self.queued > window_bytes
    }

    /// When the next check for unread responses is due.
    pub(super) fn next_stall_check(&self) -> Option<Instant> {
        self.stalls.since().map(|since| since + self.config.stall_timeout)
    }

    /// Runs the checks that are due, and resets the streams whose responses the peer does not read.
    pub(super) fn reset_stalled(&mut self) {
        let Some(since) = self.now.checked_sub(self.config.stall_timeout) else { return };
        for stream in self.stalls.check(since, self.now, &mut self.streams) {
            frame::append_reset(&mut self.send.control, stream.number, ErrorCode::ENHANCE_YOUR_CALM);
            self.abort_stream(stream, ErrorCode::ENHANCE_YOUR_CALM, StreamEnd::ByServer);
        }
    }

    /// Moves frames that can be sent now into `out`, until it has about `budget` bytes: first control frames,
    /// then those of the streams in turn.
    pub fn gather(&mut self, out: &mut Outgoing, budget: usize, now: Instant) {
        self.now = now;
        let mut buffer = std::mem::take(&mut self.send.buffer);
        let mut writer = FrameWriter::new(&mut buffer, out);
        writer.copy(&self.send.control);
        self.send.control.clear();

        while writer.len() < budget
            && let Some(id) = self.send.next_stream(&self.streams)
        {
            self.write_stream(id, &mut writer, budget, now);
        }
        self.count_down_owed_ping(writer.len() > 0);

        // Ending a stream can add a reset.
        writer.copy(&self.send.control);
        self.send.control.clear();
        writer.finish();
        self.send.buffer = buffer;
    }

    /// Gives a stream one turn to send. Tells the owner if the stream's queue has become short, and closes
    /// the stream if its response is complete.
    fn write_stream(&mut self, id: StreamId, writer: &mut FrameWriter<'_>, budget: usize, now: Instant) {
        let Some(stream) = self.streams.get_mut(id) else { return };
        let queued_before = stream.queued;
        self.send.take_turn(id, stream, writer, &mut self.meters, budget);
        self.queued -= queued_before - stream.queued;

        let low_water = self.config.send_low_water;
        let has_become_writable = queued_before > low_water && stream.queued <= low_water;
        if has_become_writable && !stream.is_ending {
            self.events.push_back(ConnectionEvent::Writable { stream: id });
        }

        if !stream.queue.is_empty() {
            self.stalls.schedule(id, stream, now);
        } else if stream.is_ending {
            self.end_stream(id);
        }
    }

    /// Queues the answer to a [`BANDWIDTH_PING`] if it has waited for enough writes, or if data has to wait.
    fn count_down_owed_ping(&mut self, has_written: bool) {
        let Some(writes_left) = &mut self.send.owed_ping else { return };
        if has_written {
            *writes_left = writes_left.saturating_sub(1);
        }
        let is_due = *writes_left == 0 || self.queued > 0;
        if is_due {
            self.send.owed_ping = None;
            frame::append(&mut self.send.control, FrameKind::PING, flag::ACK, 0, &BANDWIDTH_PING);
        }
    }

    /// Closes a stream after its response. If its request is incomplete, asks the peer to stop (RFC 9113
    /// section 8.1).
    fn end_stream(&mut self, id: StreamId) {
        let is_receiving = self.streams.get(id).is_some_and(|stream| stream.is_receiving);
        if is_receiving {
            frame::append_reset(&mut self.send.control, id.number, ErrorCode::NO_ERROR);
        }
        let end = if is_receiving { StreamEnd::ByServer } else { StreamEnd::ByPeer };
        self.close_stream(id, end);
    }
}
