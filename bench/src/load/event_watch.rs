//! A watch on its own thread, which records the time at which each event arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::v1alpha1::{EventType, WatchPodsEvent};
use pods_bench::client::{CallEvent, EncodedCall};
use pods_bench::load::{Channels, Target};
use prost::Message as _;

/// How many bytes of each event the thread can decode. The pods of the experiments are smaller.
const CAPTURE_BYTES: usize = 64 * 1024;
/// How often the thread checks whether to stop.
const STOP_CHECK: Duration = Duration::from_millis(100);

/// A watch whose thread turns each event into observations of type `T`.
pub(crate) struct EventWatch<T> {
    /// Set on drop; the thread reads it.
    stop: Arc<AtomicBool>,
    observations: Receiver<T>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

/// Turns an event into observations.
type ReadEvent<T> = fn(EventType, Pod, Instant) -> Vec<T>;

impl<T: Send + 'static> EventWatch<T> {
    pub(crate) fn open(target: &Target, read_event: ReadEvent<T>) -> anyhow::Result<Self> {
        let mut target = target.clone();
        target.settings.capture_bytes = CAPTURE_BYTES;
        let stop = Arc::new(AtomicBool::new(false));
        let (sender, observations) = std::sync::mpsc::channel();
        let thread = std::thread::Builder::new().name("watch".to_owned()).spawn({
            let stop = Arc::clone(&stop);
            move || run(&target, &stop, read_event, &sender)
        })?;
        Ok(Self { stop, observations, thread: Some(thread) })
    }

    /// Returns the next observation, or `None` if there is none before the deadline.
    pub(crate) fn next(&mut self, deadline: Instant) -> anyhow::Result<Option<T>> {
        match self.observations.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(observation) => Ok(Some(observation)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => {
                let ended = self.thread.take().context("the watch has ended before")?.join();
                ended.ok().context("the thread of the watch panicked")??;
                bail!("the watch has ended")
            }
        }
    }
}

impl<T> Drop for EventWatch<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run<T>(
    target: &Target,
    stop: &AtomicBool,
    read_event: ReadEvent<T>,
    observations: &Sender<T>,
) -> anyhow::Result<()> {
    let mut channels = Channels::connect(target, 1)?;
    let channel = 0;
    let tag = 0;
    ensure!(channels.start(channel, &EncodedCall::watch(), tag), "the server allows no watch");
    channels.flush(channel)?;
    while !stop.load(Ordering::Relaxed) {
        for channel in channels.wait(Some(STOP_CHECK))? {
            let mut end = None;
            channels.read(channel, &mut |event| match event {
                CallEvent::Message { head, .. } => {
                    let at = Instant::now();
                    let Ok(event) = WatchPodsEvent::decode(head) else { return };
                    let Ok(pod) = Pod::decode(event.pod.clone()) else { return };
                    for observation in read_event(event.r#type(), pod, at) {
                        // This cannot fail: `EventWatch` drops the receiver only after this thread has ended.
                        let _ = observations.send(observation);
                    }
                }
                CallEvent::End { code, message, .. } => end = Some((code, message.to_owned())),
            })?;
            if let Some((code, message)) = end {
                bail!("the server ended the watch: {code:?}, {message}");
            }
            channels.flush(channel)?;
        }
    }
    Ok(())
}
