//! Many open watches of one server.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use pods_api_proto::v1alpha1::WatchPodsEvent;
use prost::Message as _;
use tonic::Code;

use super::channels::Channels;
use super::target::Target;
use crate::client::{CallEvent, EncodedCall};

const ADDED: u8 = 1;
const INITIAL_SYNC_COMPLETE: u8 = 4;

/// The start of each event that is read: its type and the pod's annotations.
const CAPTURE_BYTES: usize = 2_048;

/// Watches of one server.
pub struct Watchers {
    channels: Channels,
    watches: Vec<WatchState>,
    opened: Instant,
}

/// What one watch has received.
#[derive(Clone, Debug, Default)]
pub struct WatchState {
    /// Pods of the initial sync.
    pub added: u64,
    /// Events after the initial sync.
    pub changes: u64,
    /// The size of all events so far.
    pub message_bytes: u64,
    /// Time from the first connection to INITIAL_SYNC_COMPLETE.
    pub synced_after: Option<Duration>,
    /// The revision of INITIAL_SYNC_COMPLETE. 0 if events have none.
    pub revision: u64,
    /// The gRPC code and message, if the server has ended the watch.
    pub ended: Option<(Code, String)>,
}

/// An event after the initial sync.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    /// When the client has read it.
    pub at: Instant,
    /// The start of the encoded event.
    pub head: &'a [u8],
}

impl Watchers {
    /// Opens `streams` watches on each of `connections` connections. Does not wait for their pods.
    pub fn open(target: &Target, connections: usize, streams: usize) -> anyhow::Result<Self> {
        Self::open_with(target, connections, streams, &EncodedCall::watch())
    }

    /// Like [`Watchers::open`], but each watch starts with `call`.
    pub(super) fn open_with(
        target: &Target,
        connections: usize,
        streams: usize,
        call: &EncodedCall,
    ) -> anyhow::Result<Self> {
        let mut target = target.clone();
        target.settings.capture_bytes = CAPTURE_BYTES;
        let opened = Instant::now();
        let mut channels = Channels::connect(&target, connections)?;
        for channel in 0..connections {
            for stream in 0..streams {
                let tag = (channel * streams + stream) as u64;
                let is_started = channels.start(channel, call, tag);
                ensure!(is_started, "the server does not allow {streams} watches on a connection");
            }
            channels.flush(channel)?;
        }
        Ok(Self { channels, watches: vec![WatchState::default(); connections * streams], opened })
    }

    /// The watches, in the order in which they were opened.
    pub fn all(&self) -> &[WatchState] {
        &self.watches
    }

    /// The number of watches that the server has ended.
    pub fn ended(&self) -> usize {
        self.watches.iter().filter(|watch| watch.ended.is_some()).count()
    }

    /// Receives until each watch has completed its initial sync.
    pub fn sync(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            let incomplete = self.watches.iter().filter(|watch| watch.synced_after.is_none()).count();
            if incomplete == 0 {
                return Ok(());
            }
            let left = deadline.checked_duration_since(Instant::now()).with_context(|| {
                format!("{incomplete} watches did not receive their initial sync within {timeout:?}")
            })?;
            self.receive(left, &mut |_| {})?;
            if let Some((code, message)) = self.watches.iter().find_map(|watch| watch.ended.as_ref()) {
                bail!("the server ended a watch that waited for its initial sync: {code:?}, {message}");
            }
        }
    }

    /// Waits for events at most for the timeout. Passes those after the initial sync to `on`.
    pub fn receive(&mut self, timeout: Duration, on: &mut dyn FnMut(Delivery<'_>)) -> anyhow::Result<()> {
        for channel in self.channels.wait(Some(timeout))? {
            let watches = &mut self.watches;
            let opened = self.opened;
            let mut at = None;
            self.channels.read(channel, &mut |event| {
                // All events of one read have arrived at the same time.
                let at = *at.get_or_insert_with(Instant::now);
                match event {
                    CallEvent::Message { tag, length, head } => {
                        let watch = &mut watches[tag as usize];
                        watch.message_bytes += length as u64;
                        // The first field of a WatchPodsEvent is its type, a varint of one byte.
                        match head {
                            [0x08, INITIAL_SYNC_COMPLETE, ..] => {
                                watch.synced_after = Some(at - opened);
                                watch.revision =
                                    WatchPodsEvent::decode(head).map_or(0, |event| event.revision);
                            }
                            [0x08, ADDED, ..] if watch.synced_after.is_none() => watch.added += 1,
                            _ => {
                                watch.changes += 1;
                                on(Delivery { at, head });
                            }
                        }
                    }
                    CallEvent::End { tag, code, message } => {
                        watches[tag as usize].ended = Some((code, message.to_owned()));
                    }
                }
            })?;
            self.channels.flush(channel)?;
        }
        Ok(())
    }
}
