//! An entry of a view's log, and the event that it is for a client with a selector.
//!
//! A pod that starts to match the selector is ADDED for this client, and one that no longer matches is
//! DELETED.

use std::sync::Arc;

use super::message::EventMessage;
use super::view::View;
use crate::pod::{ByteMeter, ChangeKind, Charge, PodChange, Record, Selector};

/// An entry of a view's log: a change of one pod.
#[derive(Debug)]
pub(super) struct LogEntry {
    pub(super) change: Arc<PodChange>,
    /// False if no field of the view has changed, but the labels have, so that a selector can start or stop
    /// to match the pod.
    is_shown: bool,
    /// The message for clients whose selector does not make the change another event. Without it, each watch
    /// encodes its own.
    message: Option<EventMessage>,
    charge: Option<Charge>,
}

impl LogEntry {
    /// Creates the entry for a change. `message` is the result of [`View::event`]. Returns `None` if no
    /// client gets an event: the change affects neither a field of the view nor a label, which a selector
    /// could use.
    pub(super) fn new(message: Option<EventMessage>, change: &Arc<PodChange>) -> Option<Self> {
        let is_shown = message.is_some();
        let is_needed = is_shown || has_other_labels(change);
        is_needed.then(|| Self { change: change.clone(), is_shown, message, charge: None })
    }

    /// Like [`LogEntry::new`], but keeps no message.
    pub(super) fn without_message(view: &View, change: &Arc<PodChange>) -> Option<Self> {
        let is_shown = !view.hides(change);
        let is_needed = is_shown || has_other_labels(change);
        is_needed.then(|| Self { change: change.clone(), is_shown, message: None, charge: None })
    }

    /// Counts the message in `meter` until the entry is dropped.
    pub(super) fn count_in(&mut self, meter: &ByteMeter) {
        let own_bytes = self.message.as_ref().map_or(0, |message| message.own_bytes(self.change.record()));
        if own_bytes > 0 {
            self.charge = Some(meter.charge(own_bytes));
        }
    }

    /// Returns the kind of event that the change is for a client with this selector. `None` if the client
    /// gets no event.
    pub(super) fn kind_for(&self, selector: Option<&Selector>) -> Option<ChangeKind> {
        let is_visible =
            |state: Option<&Arc<Record>>| state.is_some_and(|record| is_selected(selector, record));
        match (is_visible(self.change.old_state()), is_visible(self.change.new_state())) {
            (false, true) => Some(ChangeKind::Added),
            (true, true) => self.is_shown.then_some(ChangeKind::Modified),
            (true, false) => Some(ChangeKind::Deleted),
            (false, false) => None,
        }
    }

    /// Returns the message for a client for which the change is an event of this kind.
    pub(super) fn message(&self, view: &View, kind: ChangeKind) -> EventMessage {
        match &self.message {
            Some(message) if kind == self.change.kind() => message.clone(),
            _ => view.message(kind, &self.change, Some(self.change.revision())),
        }
    }
}

fn has_other_labels(change: &PodChange) -> bool {
    change.old_state().is_none_or(|old| old.labels() != change.record().labels())
}

pub(super) fn is_selected(selector: Option<&Selector>, record: &Record) -> bool {
    selector.is_none_or(|selector| record.is_selected_by(selector))
}
