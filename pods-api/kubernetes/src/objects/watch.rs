//! A watch of the cached objects. It is a position in their history, so it keeps no events in memory.

use std::collections::VecDeque;

use bytes::Bytes;
use pods_api_core::objects::{CachedObjects, ListedObject, ObjectCache, VersionExpired};
use pods_api_core::pod::Revision;
use tokio::sync::watch::{Receiver, Ref};

use super::super::options::{StartAt, WatchParameters};
use super::super::status::KubernetesStatus;
use super::super::unsent::{ListClient, Unsent};
use super::super::watch_timer::WatchTimer;
use super::ObjectRequest;
use super::format::error_event;

/// An open watch.
pub(super) struct ObjectWatch {
    request: ObjectRequest,
    cached: Receiver<CachedObjects>,
    /// [`CachedObjects::replacements`] and [`CachedObjects::failures`] at the start.
    replacements: u64,
    failures: u64,
    initial: Option<InitialObjects>,
    /// After the initial objects, the client has every change up to this version.
    version: Revision,
    timer: WatchTimer,
    end: Option<WatchEnd>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchEnd {
    /// The client can continue from its version.
    Closed,
    /// The client must list again.
    Expired,
}

struct InitialObjects {
    unsent: Unsent<ListedObject>,
    marks_end: bool,
}

impl ObjectWatch {
    /// Opens a watch of the cached objects. `current` is the value that `cache` has now.
    ///
    /// Returns `None` if the client asks for initial objects at a newer resource version than the cache has.
    pub(super) fn new(
        request: ObjectRequest,
        parameters: WatchParameters,
        current: Ref<'_, CachedObjects>,
        cache: &ObjectCache,
        client: ListClient,
    ) -> Option<Self> {
        // The watch first sends the `initial` objects, if any, and then the changes after `version`.
        let (initial, version) = match parameters.start {
            // `StartAt` is shared with the watches of pods. Here, `AllPods` means all objects.
            StartAt::AllPods { .. } if current.version < request.not_older_than => return None,
            StartAt::AllPods { marks_end } => {
                (Some((request.objects_in(&current), marks_end)), current.version)
            }
            StartAt::Newest => (None, current.version),
            StartAt::After(version) => (None, request.start_in(&current, version)),
        };
        let CachedObjects { replacements, failures, .. } = *current;
        let cached = cache.subscribe();
        drop(current);

        let initial = initial.map(|(objects, marks_end)| InitialObjects {
            unsent: request.selected_in(&objects, cache, client),
            marks_end,
        });
        Some(Self {
            request,
            cached,
            replacements,
            failures,
            initial,
            version,
            timer: WatchTimer::start(parameters),
            end: None,
        })
    }

    /// Whether all initial objects have been sent.
    pub(super) fn is_synced(&mut self) -> bool {
        self.initial.as_mut().is_none_or(|initial| initial.unsent.read(|rest| rest.is_empty()) == Ok(true))
    }

    pub(super) fn has_expired(&self) -> bool {
        self.end == Some(WatchEnd::Expired)
    }

    /// Waits for the next event for the client: first the initial objects, then changes and bookmarks.
    /// Returns `None` at the end of the watch.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        if let Some(event) = self.next_initial() {
            return Some(event);
        }

        // `failures` grows when this server can no longer follow the objects at the API server. The watch
        // then ends. The next watch of a moved agent goes to the API server.
        while self.end.is_none() && self.cached.borrow().failures == self.failures {
            match self.next_change() {
                Ok(Some(event)) => return Some(event),
                Ok(None) => {}
                // The history lacks changes that the client needs. It gets 410, and lists again.
                Err(VersionExpired) => return Some(self.expire()),
            }

            // The client has all changes. Wait for another one, for the next bookmark, or for the timeout.
            tokio::select! {
                changed = self.cached.changed() => self.end = changed.is_err().then_some(WatchEnd::Closed),
                alarm = self.timer.elapsed() => {
                    self.end = alarm.ends.then_some(WatchEnd::Closed);
                    if alarm.sends_bookmark {
                        return Some(self.bookmark(false));
                    }
                }
            }
        }
        None
    }

    /// Returns the event for the next initial object, and after the last one the bookmark that marks their
    /// end, if the client wants it. `None` after that.
    fn next_initial(&mut self) -> Option<Bytes> {
        let InitialObjects { unsent, marks_end } = self.initial.as_mut()?;
        let marks_end = *marks_end;
        let next = unsent.read(VecDeque::pop_front);
        if let Ok(Some(object)) = next {
            return Some(self.request.format().event("ADDED", &object));
        }

        self.initial = None;
        if next.is_err() {
            // The initial objects have broken off, so the client must list again.
            return Some(self.expire());
        }
        marks_end.then(|| self.bookmark(true))
    }

    /// Ends the watch, and returns the event that makes the client list again.
    fn expire(&mut self) -> Bytes {
        self.end = Some(WatchEnd::Expired);
        error_event(&KubernetesStatus::expired(format!("too old resource version: {}", self.version)))
    }

    /// Returns the event for the next change that the request selects, and moves past that change. `None` if
    /// the client has all changes so far.
    ///
    /// # Errors
    /// The history lacks changes after the client's version, or a new list has replaced the objects.
    fn next_change(&mut self) -> Result<Option<Bytes>, VersionExpired> {
        let cached = self.cached.borrow_and_update();
        if cached.replacements != self.replacements {
            return Err(VersionExpired);
        }

        for change in cached.changes_after(self.version)? {
            let was_selected = change.before.as_ref().is_some_and(|before| self.request.selects(before));
            let is_selected = !change.is_deleted && self.request.selects(&change.after);
            let kind = match (was_selected, is_selected) {
                (false, false) => continue,
                (false, true) => "ADDED",
                (true, true) => "MODIFIED",
                (true, false) => "DELETED",
            };
            self.version = Revision(change.after.version);

            // Suppose that an object still exists, but its labels no longer match. As at the API server, its
            // DELETED event has the last state that matched, with the version of this change.
            let leaves_selection = !is_selected && !change.is_deleted;
            let last_selected = match &change.before {
                Some(before) if leaves_selection => before.with_version(self.version),
                _ => None,
            };
            let object = last_selected.as_ref().unwrap_or(&change.after);
            return Ok(Some(self.request.format().event(kind, object)));
        }
        self.version = self.version.max(cached.version);
        Ok(None)
    }

    fn bookmark(&self, ends_initial_events: bool) -> Bytes {
        self.request.format().bookmark_event(self.version, ends_initial_events)
    }
}
