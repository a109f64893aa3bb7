//! Counts the old states of pods that open lists have yet to send.
//!
//! A list of current pods needs no memory for them, because the snapshot has them, too. Once the store has
//! replaced or deleted a pod, its old state is *outdated*. It counts for the lists while at least one of them
//! has yet to send it, and it counts once, however many do. Any thread can hold and release a record, and the
//! store's thread marks it as outdated.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use super::byte_meter::Charge;
use super::record::Record;

/// The bit of a [`ListedState`] that is set once its owner is outdated. The other bits count the lists.
const OUTDATED: u32 = 1 << 31;

/// Whether a pod or another object is outdated, and how many lists have yet to send it.
///
/// It is one word, so that exactly one thread sees each time at which its owner begins or ceases to count for
/// the lists. Relaxed, because no other memory depends on it.
#[derive(Debug, Default)]
pub(crate) struct ListedState(AtomicU32);

/// Counts the buffer of a record in the meter: for the lists, or with all other pods.
#[derive(Debug)]
pub(super) struct BufferUse {
    charge: Charge,
    state: ListedState,
}

/// A pod that a list has yet to send.
#[derive(Debug)]
pub struct ListedRecord(Arc<Record>);

impl ListedState {
    /// Returns whether the owner counts for the lists from now on.
    pub(crate) fn mark_outdated(&self) -> bool {
        (1..OUTDATED).contains(&self.0.fetch_or(OUTDATED, Ordering::Relaxed))
    }

    /// Returns whether the owner counts for the lists from now on.
    pub(crate) fn add_list(&self) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed) == OUTDATED
    }

    /// Returns whether the owner has counted for the lists until now.
    pub(crate) fn remove_list(&self) -> bool {
        self.0.fetch_sub(1, Ordering::Relaxed) == OUTDATED + 1
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= OUTDATED
    }
}

impl BufferUse {
    pub(super) fn new(charge: Charge) -> Self {
        Self { charge, state: ListedState::default() }
    }

    pub(super) fn mark_outdated(&self) {
        let was_current_and_listed = self.state.mark_outdated();
        if was_current_and_listed {
            self.charge.move_to_lists();
        }
    }
}

impl ListedRecord {
    pub fn new(record: &Arc<Record>) -> Self {
        let buffer = record.buffer_use();
        let is_first_list_of_outdated = buffer.state.add_list();
        if is_first_list_of_outdated {
            buffer.charge.move_to_lists();
        }
        Self(record.clone())
    }

    pub fn record(&self) -> &Arc<Record> {
        &self.0
    }

    /// The size of the pod if it is outdated, and otherwise 0.
    pub fn outdated_bytes(&self) -> usize {
        if self.0.buffer_use().state.is_outdated() { self.0.held_bytes() } else { 0 }
    }
}

impl Deref for ListedRecord {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0
    }
}

impl Drop for ListedRecord {
    fn drop(&mut self) {
        let buffer = self.0.buffer_use();
        let is_last_list_of_outdated = buffer.state.remove_list();
        if is_last_list_of_outdated {
            buffer.charge.move_from_lists();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, new_record};
    use crate::pod::{ByteMeter, Revision};

    fn record(meter: &ByteMeter) -> Arc<Record> {
        Arc::new(new_record(&PodSketch::new("a").source_pod(), &[], Revision(1), meter))
    }

    #[test]
    fn outdated_pod_counts_once_and_only_while_a_list_has_it() {
        let meter = ByteMeter::default();
        let counts = || (meter.bytes(), meter.bytes_of_lists());
        let record = record(&meter);
        let size = record.held_bytes();
        let with_containers = Arc::new(record.with_containers(&[]));

        let [first, second] = [&record, &with_containers].map(ListedRecord::new);
        assert_eq!((counts(), first.outdated_bytes()), ((size, 0), 0));
        with_containers.mark_outdated();
        assert_eq!((counts(), first.outdated_bytes()), ((0, size), size));
        drop(first);
        assert_eq!(counts(), (0, size));
        drop(second);
        assert_eq!(counts(), (size, 0));

        let _of_an_old_revision = ListedRecord::new(&record);
        assert_eq!(counts(), (0, size));
    }

    #[test]
    fn count_is_right_if_lists_come_and_go_while_pods_change() {
        let meter = ByteMeter::default();
        let records: Vec<_> = (0..2000).map(|_| record(&meter)).collect();
        let list = || records.iter().map(ListedRecord::new).collect::<Vec<_>>();
        let open = std::thread::scope(|scope| {
            let lists = [(); 2].map(|()| scope.spawn(|| (0..20).fold(Vec::new(), |_, _| list())));
            records.iter().for_each(|record| record.mark_outdated());
            lists.map(|list| list.join().unwrap())
        });
        assert_eq!(meter.bytes_of_lists(), 2000 * records[0].held_bytes());
        drop(open);
        assert_eq!(meter.bytes_of_lists(), 0);
    }
}
