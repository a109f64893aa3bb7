//! A node at rest, whose runtime has no events: the server relists only where the kernel would miss a change.

use std::time::Duration;

use super::ModelStep::{Call, List};
use super::{Checked, ModelNode, entries};
use crate::cri::relist::Relist;

/// The longest pause between two relists, in seconds.
const MAX_PAUSE: u64 = 30;

impl ModelNode {
    /// All reports must have arrived.
    pub(super) fn rest_without_events(&mut self) -> Checked {
        self.trace.push("the node rests".into());
        let relist = &mut Relist::new(Duration::from_secs(MAX_PAUSE), self.now.instant);
        if self.count_relists(relist, 10)? < 10 {
            return Err("relists pause right after a change".into());
        }
        let relists = self.count_relists(relist, MAX_PAUSE)?;
        let running = self.runtime.running();
        let is_unwatched = !self.has_ebpf && !running.is_empty();
        let states = || entries(&self.kubelet.status).flat_map(|entry| &entry.state);
        let awaits_start = !self.kubelet.is_final() && states().any(|state| state.waiting.is_some());
        if (is_unwatched || awaits_start) && relists < MAX_PAUSE {
            return Err("relists pause although the kernel can miss an exit or a start error".into());
        }
        let is_settled = self.kubelet.is_final() || states().all(|state| state.running.is_some());
        if is_settled && !is_unwatched && relists > 1 {
            return Err("the runtime is polled at rest".into());
        }

        let Some(id) = running.first() else { return Ok(()) };
        self.trace.push(format!("{id} exits, and no report arrives"));
        self.runtime.end_process(id, 1);
        self.runtime.notice_end(id, false);
        self.count_relists(relist, MAX_PAUSE)?;
        if self.shows_running(id) {
            Err("an exit that the kernel has lost is not shown".into())
        } else {
            Ok(())
        }
    }

    fn count_relists(&mut self, relist: &mut Relist, seconds: u64) -> Result<u64, String> {
        let start = self.now.instant;
        let mut count = 0;
        for second in 1..=seconds {
            self.now.instant = self.now.instant.max(start + Duration::from_secs(second));
            self.now.unix_seconds += 1;
            let is_watched = || self.server.tracker.is_watched(|_| self.has_ebpf);
            if !relist.can_skip(&self.server.published.load(), 0, is_watched, self.now.instant) {
                count += 1;
                self.take(List)?;
                self.take(Call)?;
                self.deliver_all()?;
            }
        }
        Ok(count)
    }
}
