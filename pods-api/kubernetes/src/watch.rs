//! A watch. Each event is one chunk of HTTP/1.1, as from the API server, because some clients parse each
//! chunk.
//!
//! A watch is a position in the timeline. It takes the next event when the client has read the last one, so
//! it keeps no events in memory. If the timeline no longer has the position, the client gets the error
//! `Expired` and lists again. The initial pods are kept as those of a list are, so a watch can expire only
//! after them, unless the caller's share is used up.
//!
//! That error is an event, as from the API server. Some clients repeat a request with the HTTP status 410 for
//! ever.

use std::sync::Arc;

use bytes::Bytes;
use pods_api_core::pod::{ChangeKind, Revision};
use pods_api_core::service::Selection;

use super::format::PodFormat;
use super::mirrors::{MirrorFilter, Mirrors};
use super::open_watch::OpenWatch;
use super::options::{StartAt, WatchParameters};
use super::publications::Publications;
use super::served_pod::ServedPod;
use super::status::KubernetesStatus;
use super::timeline::{NotInHistory, PodKey, PodTimeline, Steps};
use super::unsent::{ListClient, Unsent, UnsentPod};
use super::watch_timer::WatchTimer;

/// An open watch.
#[derive(Debug)]
pub(super) struct PodWatch {
    timeline: PodTimeline,
    publications: Publications,
    selection: Selection,
    /// Set for an agent.
    filter: Option<MirrorFilter>,
    /// The watch expires at the first revision that lacks this pod.
    ends_with: Option<PodKey>,
    format: PodFormat,
    progress: WatchProgress,
    /// The client has every event up to this revision.
    revision: Revision,
    timer: WatchTimer,
    /// Whether an object was sent: the first table has the column definitions.
    has_sent: bool,
    open: OpenWatch,
}

#[derive(Debug)]
enum WatchProgress {
    /// Sends the selected pods of the step at `revision`.
    InitialPods {
        unsent: Unsent<UnsentPod>,
        marks_end: bool,
    },
    Live,
    /// Has yet to send the error that `revision` has expired.
    Expired,
    Ended,
}

impl PodWatch {
    /// Creates a watch at the position that `parameters` ask for. A revision that the timeline does not have
    /// is no error here: the first event reports it.
    pub(super) fn new(
        timeline: PodTimeline,
        publications: Publications,
        parameters: WatchParameters,
        selection: Selection,
        format: PodFormat,
        open: OpenWatch,
        client: ListClient,
    ) -> Self {
        let newest = timeline.load().newest().clone();
        let (progress, revision) = match parameters.start {
            StartAt::AllPods { marks_end } => {
                let pods = newest.iter().filter(|pod| selection.selects(&pod.record));
                let unsent = Unsent::new(pods.map(UnsentPod::new), client);
                (WatchProgress::InitialPods { unsent, marks_end }, newest.revision)
            }
            StartAt::Newest => (WatchProgress::Live, newest.revision),
            StartAt::After(revision) => (WatchProgress::Live, revision),
        };
        open.set_revision(revision);
        Self {
            timeline,
            publications,
            selection,
            filter: None,
            ends_with: None,
            format,
            progress,
            revision,
            timer: WatchTimer::start(parameters),
            has_sent: false,
            open,
        }
    }

    /// Leaves out the static pods that an agent does not get.
    pub(super) fn filtered_by(self, mirrors: Option<&Arc<Mirrors>>) -> Self {
        let Some(mirrors) = mirrors else { return Self { filter: None, ..self } };
        let is_resumed = matches!(self.progress, WatchProgress::Live);
        let filter = MirrorFilter::new(mirrors.clone(), &self.timeline.load(), self.revision, is_resumed);
        Self { filter: Some(filter), ..self }
    }

    /// With `is_expired`, the only event is the error that makes the client list again.
    pub(super) fn expired_if(self, is_expired: bool) -> Self {
        if is_expired { Self { progress: WatchProgress::Expired, ..self } } else { self }
    }

    pub(super) fn ending_with(self, ends_with: Option<PodKey>) -> Self {
        Self { ends_with, ..self }
    }

    /// Waits for the next event. Returns `None` at the end of the watch.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        let bytes = self.wait_for_next().await?;
        self.open.count_sent(bytes.len());
        Some(bytes)
    }

    /// Waits for the next event: a pod, a bookmark, or the error of an expired watch. Returns `None` once the
    /// watch has ended.
    async fn wait_for_next(&mut self) -> Option<Bytes> {
        loop {
            match self.take_next() {
                Ok(Some(bytes)) => return Some(bytes),
                Ok(None) if matches!(self.progress, WatchProgress::Ended) => return None,
                Ok(None) => {}
                Err(expired) => {
                    self.progress = WatchProgress::Ended;
                    self.open.count_expired();
                    return Some(self.format.error_event(&KubernetesStatus::from(expired)));
                }
            }

            // The timeline has nothing more for the client.
            tokio::select! {
                is_open = self.publications.next() => {
                    if !is_open {
                        // The server stops. Clients open their next watch at the last revision that they
                        // know.
                        self.progress = WatchProgress::Ended;
                    }
                }
                // The watch of an agent may have a correction to send.
                Some(()) = async { self.filter.as_mut()?.changed().await } => {}
                alarm = self.timer.elapsed() => {
                    if alarm.ends {
                        self.progress = WatchProgress::Ended;
                    }
                    if alarm.sends_bookmark {
                        return Some(self.bookmark(false));
                    }
                }
            }
        }
    }

    /// Returns the next event that the timeline has for this client. `None` if there is none yet, or the
    /// watch has ended.
    fn take_next(&mut self) -> Result<Option<Bytes>, NotInHistory> {
        if let Some(event) = self.take_initial_event()? {
            return Ok(Some(event));
        }
        match self.progress {
            WatchProgress::Live => {}
            WatchProgress::Expired => return Err(NotInHistory(self.revision)),
            WatchProgress::InitialPods { .. } | WatchProgress::Ended => return Ok(None),
        }
        self.open.set_synced();

        let steps = self.timeline.load();
        if let Some(event) = self.take_correction(&steps) {
            return Ok(Some(event));
        }
        self.take_change(&steps)
    }

    /// Returns the event of the next initial pod. After the last one, makes the watch live, and returns the
    /// bookmark that marks their end if the client wants it. `None` if no initial event is left.
    fn take_initial_event(&mut self) -> Result<Option<Bytes>, NotInHistory> {
        let WatchProgress::InitialPods { unsent, marks_end } = &mut self.progress else { return Ok(None) };
        let marks_end = *marks_end;

        let is_withheld =
            |pod: &ServedPod| self.filter.as_ref().is_some_and(|filter| filter.withholds(&pod.record));
        let next = unsent.read(|pods| {
            let mut served = std::iter::from_fn(|| Some(pods.pop_front()?.served()));
            served.find(|pod| !is_withheld(pod))
        });
        // If the list has broken off, the client must list again, as after an expired revision.
        if let Some(pod) = next.map_err(|_| NotInHistory(self.revision))? {
            return Ok(Some(self.event(ChangeKind::Added, &pod)));
        }

        self.progress = WatchProgress::Live;
        if marks_end { Ok(Some(self.bookmark(true))) } else { Ok(None) }
    }

    /// Returns the event for a selected static pod that an agent should now get, or no longer have.
    fn take_correction(&mut self, steps: &Steps) -> Option<Bytes> {
        loop {
            let (kind, record) = self.filter.as_mut()?.correction(steps, self.revision)?;
            if self.selection.selects(&record) {
                return Some(self.event(kind, &ServedPod::new(record, self.revision)));
            }
        }
    }

    /// Advances the watch to the next step that the client sees, and returns its event. `None` once the watch
    /// is at the newest step. Fails if the timeline lacks its revision, or the pod `ends_with` is gone.
    fn take_change(&mut self, steps: &Steps) -> Result<Option<Bytes>, NotInHistory> {
        loop {
            if let Some(pod) = &self.ends_with
                && !steps.at(self.revision)?.pods.contains_key(pod)
            {
                return Err(NotInHistory(self.revision));
            }

            let Some(step) = steps.after(self.revision)? else { return Ok(None) };
            self.revision = step.revision;
            self.open.set_revision(step.revision);

            if let Some(filter) = &mut self.filter
                && !filter.passes(step, steps)
            {
                continue;
            }
            let event = step.event(|record| self.selection.selects(record), &self.format.visible);
            if let Some((kind, pod)) = event {
                return Ok(Some(self.event(kind, pod)));
            }
        }
    }

    fn event(&mut self, kind: ChangeKind, pod: &ServedPod) -> Bytes {
        let is_first = !self.has_sent;
        self.has_sent = true;
        self.format.event(kind.as_str(), &self.format.object(pod, is_first))
    }

    fn bookmark(&self, ends_initial_events: bool) -> Bytes {
        self.format.bookmark_event(self.revision, ends_initial_events)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pods_api_core::access::{Peer, PeerKey, RateConfig, Resource, ResourceLimits, Shares};
    use pods_api_core::pod::{ArcCell, ByteMeter};
    use pods_api_core::service::OpenLists;
    use pods_api_core::watch::Hub;
    use pods_api_wire::Mask;
    use serde_json::Value;
    use tokio::time::Instant;

    use super::super::form::Form;
    use super::super::open_watch::WatchDescription;
    use super::super::publications::WatchNotifier;
    use super::*;

    #[tokio::test]
    async fn quiet_watch_gets_a_bookmark_each_minute() {
        let (hub, _publisher) = Hub::new(Arc::new(ArcCell::default()), ByteMeter::default(), 0);
        let (timeline, _recorder) = PodTimeline::new(Revision(7));
        let shares = Shares::new(ResourceLimits::default(), RateConfig::default());
        let taken = shares.of(&PeerKey::User(0)).take(Resource::Watches).unwrap();
        let description = WatchDescription {
            kind: pods_api_core::watch::WatchKind::KubernetesPods,
            timeline: Some(timeline.clone()),
            caller: Peer::unknown(0, 0),
            selector: None,
            fields: Mask::All,
        };
        let open = OpenWatch::new(&hub, Arc::default(), taken, description);
        let parameters = WatchParameters { start: StartAt::Newest, has_bookmarks: true, timeout: None };
        let format = PodFormat::new(Form::Pod);
        let notifier = WatchNotifier::new();
        let selection = Selection::everything();
        let lists = OpenLists::new(ByteMeter::default(), &shares);
        let client =
            ListClient { lists, share: pods_api_core::access::Share::alone(), report: Arc::new(drop) };
        let mut watch =
            PodWatch::new(timeline, notifier.subscribe(), parameters, selection, format, open, client);
        for _ in 0..2 {
            assert!(watch.timer.next_bookmark.unwrap() <= Instant::now() + Duration::from_secs(60));
            // Let the minute be over.
            watch.timer.next_bookmark = Some(Instant::now());
            let bytes = watch.next().await.unwrap();
            let event: Value = serde_json::from_slice(&bytes).unwrap();
            assert_eq!(
                (&event["type"], &event["object"]["metadata"]["resourceVersion"]),
                (&"BOOKMARK".into(), &"7".into())
            );
            assert!(watch.timer.next_bookmark.unwrap() > Instant::now());
        }
    }
}
