//! Reads events from the ring buffer of the eBPF programs. Used on the `kernel` thread.
//!
//! The programs count the events that they could not send. [`EventRing`] reports an increase of these
//! counters as [`KernelEvent::EventsLost`], but only when the buffer is empty. The event causes a scan, and
//! older events must not follow the scan: one of them could add a cgroup whose removal was lost.

use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::{Arc, Mutex};

use aya::Ebpf;
use aya::maps::{MapData, RingBuf};
use aya_log::EbpfLogger;
use pods_api_common::{EventHeader, EventKind};
use pods_api_core::pod::{CgroupId, Pid};
use tracing::warn;

use super::event::{Feed, KernelEvent};
use super::logger::ToTracing;
use super::pins::Pins;
use super::status::EbpfStatus;

/// The number of events that one [`Feed::drain`] reads, so that the thread can do other work in between.
const BATCH: usize = 2048;

/// The ring buffer and the attached programs. Dropping this removes their pins. The programs are detached
/// when the maps of processes are dropped, too.
pub struct EventRing {
    pub(super) events: RingBuf<MapData>,
    pub(super) logger: Option<EbpfLogger<ToTracing>>,
    pub(super) status: Arc<EbpfStatus>,
    /// What the paths of the events lack of a path in the hierarchy.
    pub(super) mounted_path: String,
    /// The number of lost events that were reported.
    pub(super) reported_lost: u64,
    pub(super) _programs: Arc<Ebpf>,
    pub(super) _pins: Arc<Mutex<Option<Pins>>>,
}

impl EventRing {
    /// Reports the events that were lost since the last call. `lost` is the number of all lost events.
    fn report_losses(&mut self, lost: u64, apply: &mut dyn FnMut(KernelEvent)) {
        // `lost` is 0 if the counters could not be read.
        if lost > self.reported_lost {
            let count = lost - self.reported_lost;
            self.reported_lost = lost;
            apply(KernelEvent::EventsLost(count));
        }
    }
}

impl Feed for EventRing {
    fn fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }

    /// Passes up to [`BATCH`] events from the ring buffer to `apply`. Returns whether the buffer is empty.
    /// Only then, it also reports the events that the eBPF programs have lost.
    fn drain(&mut self, apply: &mut dyn FnMut(KernelEvent)) -> bool {
        // Count the lost events first. When the loop below has emptied the buffer, it has then read every
        // event that is older than these losses.
        let lost = self.status.lost();

        let mut is_empty = false;
        for _ in 0..BATCH {
            let Some(bytes) = self.events.next() else {
                is_empty = true;
                break;
            };
            match parse(&bytes, &self.mounted_path) {
                Some((kind, event)) => {
                    self.status.count_received(kind);
                    apply(event);
                }
                None => warn!(bytes = bytes.len(), "ignored an unknown event of the eBPF programs"),
            }
        }

        if is_empty {
            self.report_losses(lost, apply);
        }
        if let Some(logger) = &mut self.logger {
            logger.flush();
        }
        is_empty
    }
}

/// Parses a record of the ring buffer. `None` if it is malformed or of an unknown kind. `mounted_path` is put
/// before the path of a new cgroup.
fn parse(bytes: &[u8], mounted_path: &str) -> Option<(EventKind, KernelEvent)> {
    let (kind, header, path) = EventHeader::parse(bytes)?;
    let id = CgroupId(header.cgroup_id);
    let pid = || Pid::new(i32::try_from(header.pid).ok()?);
    let event = match kind {
        EventKind::CgroupCreated => KernelEvent::CgroupCreated {
            id,
            path: format!("{mounted_path}{}", String::from_utf8_lossy(path)),
        },
        EventKind::CgroupPopulated => KernelEvent::CgroupPopulated { id, is_populated: header.value != 0 },
        EventKind::CgroupReleased => KernelEvent::CgroupReleased(id),
        EventKind::ProcessAttached => KernelEvent::ProcessAttached(id, pid()?),
        EventKind::ProcessExecuted => KernelEvent::ProcessExecuted(id, pid()?),
        EventKind::ProcessExited => KernelEvent::ProcessExited(id, pid()?),
        EventKind::FirstProcessExited => KernelEvent::FirstProcessExited(id, pid()?, header.value),
        EventKind::OomKilled => KernelEvent::OomKilled(id, pid()?),
    };
    Some((kind, event))
}
