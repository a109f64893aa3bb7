//! Connections to one server, which one thread drives with epoll.

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use tonic::Code;

use super::target::Target;
use crate::client::{CallEvent, EncodedCall, Session};

const READ_BYTES: usize = 256 * 1024;
/// If a server sends nothing for this time while the client waits for it, it has failed.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Open connections to one server.
pub struct Channels {
    epoll: OwnedFd,
    channels: Vec<Channel>,
    events: Vec<epoll::Event>,
    buffer: Vec<u8>,
    is_blocking: bool,
}

struct Channel {
    stream: UnixStream,
    session: Box<dyn Session>,
    /// Whether the socket's buffer was full at the last write.
    is_full: bool,
}

impl Channels {
    /// Opens `count` connections.
    pub fn connect(target: &Target, count: usize) -> anyhow::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let mut channels = Vec::with_capacity(count);
        for index in 0..count {
            let stream = UnixStream::connect(&target.socket)
                .with_context(|| format!("connecting to {} ({index} are open)", target.socket.display()))?;
            stream.set_nonblocking(true)?;
            epoll::add(&epoll, &stream, epoll::EventData::new_u64(index as u64), epoll::EventFlags::IN)?;
            let session = (target.open_session)(target.settings);
            channels.push(Channel { stream, session, is_full: false });
        }
        Ok(Self {
            epoll,
            channels,
            events: Vec::with_capacity(count.clamp(1, 1024)),
            buffer: vec![0; READ_BYTES],
            is_blocking: false,
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.channels.len()
    }

    /// Makes a single connection wait in `read` in place of epoll. This saves two system calls per response.
    pub fn block_on_read(&mut self) -> anyhow::Result<()> {
        if let [channel] = &mut self.channels[..] {
            channel.stream.set_nonblocking(false)?;
            channel.stream.set_read_timeout(Some(STALL_TIMEOUT))?;
            self.is_blocking = true;
        }
        Ok(())
    }

    /// Queues a call, which [`Channels::flush`] sends. Returns false if the server's limits do not allow it
    /// now.
    pub fn start(&mut self, channel: usize, call: &EncodedCall, tag: u64) -> bool {
        self.channels[channel].session.start(call, tag)
    }

    /// Waits until connections can be read, or written after their buffer was full. Returns their indices.
    ///
    /// Without a timeout, it is an error if the server sends nothing for 20 s.
    pub fn wait(&mut self, timeout: Option<Duration>) -> anyhow::Result<Vec<usize>> {
        if self.is_blocking {
            return Ok(vec![0]);
        }
        // The timeout of epoll_wait is in milliseconds, that of ppoll in nanoseconds.
        let limit = timeout.unwrap_or(STALL_TIMEOUT);
        if !limit.is_zero() {
            let timespec = Timespec { tv_sec: limit.as_secs() as i64, tv_nsec: limit.subsec_nanos().into() };
            let mut descriptors = [PollFd::new(&self.epoll, PollFlags::IN)];
            let polled = rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&timespec)))?;
            if polled == 0 && timeout.is_none() {
                bail!("the server has sent nothing for {} s", STALL_TIMEOUT.as_secs());
            }
        }
        self.events.clear();
        let now = Timespec { tv_sec: 0, tv_nsec: 0 };
        epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut self.events), Some(&now))?;
        Ok(self.events.iter().map(|event| event.data.u64() as usize).collect())
    }

    /// Makes one call on the first connection, and waits for its end. Returns the captured start of the last
    /// message.
    pub fn call(&mut self, call: &EncodedCall) -> anyhow::Result<Bytes> {
        ensure!(self.start(0, call, 0), "the server allows no call on a new connection");
        self.flush(0)?;
        let mut response = Bytes::new();
        let mut end = None;
        while end.is_none() {
            if self.wait(None)?.is_empty() {
                continue;
            }
            self.read(0, &mut |event| match event {
                CallEvent::Message { head, .. } => response = Bytes::copy_from_slice(head),
                CallEvent::End { code, message, .. } => end = Some((code, message.to_owned())),
            })?;
            self.flush(0)?;
        }
        match end {
            Some((code, message)) if code != Code::Ok => {
                Err(tonic::Status::new(code, message)).context(call.method.path())
            }
            _ => Ok(response),
        }
    }

    /// Reads once from a connection, and passes complete events to `on`.
    pub fn read(&mut self, channel: usize, on: &mut dyn FnMut(CallEvent<'_>)) -> anyhow::Result<()> {
        let Channel { stream, session, .. } = &mut self.channels[channel];
        match stream.read(&mut self.buffer) {
            Ok(0) => bail!("the server closed connection {channel}"),
            Ok(read) => session.receive(&self.buffer[..read], on),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && !self.is_blocking => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(error).with_context(|| format!("reading from connection {channel}")),
        }
    }

    /// Writes the output of a connection until the socket's buffer is full.
    pub fn flush(&mut self, channel: usize) -> anyhow::Result<()> {
        let Channel { stream, session, is_full } = &mut self.channels[channel];
        let output = session.output();
        let mut written = 0;
        while written < output.len() {
            match stream.write(&output[written..]) {
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => {
                    return Err(error).with_context(|| format!("writing to connection {channel}"));
                }
            }
        }
        output.drain(..written);
        let was_full = std::mem::replace(is_full, !output.is_empty());
        if *is_full != was_full {
            let mut interest = epoll::EventFlags::IN;
            interest.set(epoll::EventFlags::OUT, *is_full);
            epoll::modify(&self.epoll, &*stream, epoll::EventData::new_u64(channel as u64), interest)?;
        }
        Ok(())
    }
}
