//! Counts the pods that cannot be decoded, and remembers those that are still affected, for `doctor`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use pods_api_process::lock;
use pods_api_wire::number::{META_UID, POD_METADATA};
use pods_api_wire::varint::{text_of, values_of};

/// How many pods are remembered. Further ones are only counted.
const MAX_PODS: usize = 256;
/// How much of a UID and of an error is kept. A source can send any text.
const MAX_TEXT_CHARS: usize = 200;

/// The failures of one part of the server. One thread records them, and any thread reads them.
#[derive(Debug, Default)]
pub struct Undecodable {
    /// Relaxed: only the thread that writes it depends on its value.
    total: AtomicU64,
    /// The last error by UID, which is empty if it is not known. Locked only to read or change the map.
    current: Mutex<BTreeMap<String, String>>,
}

impl Undecodable {
    /// Records that the pod with this UID cannot be decoded.
    pub fn record(&self, uid: &str, error: &dyn Display) {
        self.total.fetch_add(1, Ordering::Relaxed);
        let mut current = self.current();
        if current.len() < MAX_PODS {
            current.insert(shorten(uid).to_owned(), shorten(&error.to_string()).to_owned());
        }
    }

    /// Records that the pod with this UID was decoded, or is gone.
    pub fn resolve(&self, uid: &str) {
        self.retain(|affected| affected != shorten(uid));
    }

    /// Forgets the pods whose UIDs `keep` rejects.
    pub fn retain(&self, keep: impl Fn(&str) -> bool) {
        if self.total() > 0 {
            self.current().retain(|uid, _| keep(uid));
        }
    }

    /// Forgets all pods, because a complete list replaces them.
    pub fn clear(&self) {
        self.retain(|_| false);
    }

    /// Records the result of reading an encoded pod, and returns it.
    pub fn check<T, E: Display>(&self, pod: &[u8], result: Result<T, E>) -> Result<T, E> {
        let uid = text_of(values_of(pod, POD_METADATA).last().unwrap_or_default(), META_UID);
        match &result {
            Ok(_) => self.resolve(uid),
            Err(error) => self.record(uid, error),
        }
        result
    }

    /// The number of failures since the start.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Describes the pods that are still affected. `None` if there are none.
    pub fn problem(&self) -> Option<String> {
        let current = self.current();
        let (uid, error) = current.last_key_value()?;
        let pod = if uid.is_empty() { "one with an unknown UID".to_owned() } else { format!("{uid:?}") };
        Some(format!("pods affected: {}, such as {pod}: {error:?}", current.len()))
    }

    fn current(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        lock(&self.current)
    }
}

fn shorten(text: &str) -> &str {
    match text.char_indices().nth(MAX_TEXT_CHARS) {
        Some((end, _)) => &text[..end],
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::PodSketch;

    #[test]
    fn pod_is_a_problem_until_it_decodes_and_stays_counted() {
        let (undecodable, pod) = (Undecodable::default(), PodSketch::new("a\nb").encode());
        assert!(undecodable.check(&pod, Err::<(), _>("damaged")).is_err());
        undecodable.resolve("another");
        assert_eq!(undecodable.problem().unwrap(), r#"pods affected: 1, such as "a\nb": "damaged""#);
        assert!(undecodable.check(&pod, Ok::<_, &str>(())).is_ok());
        assert_eq!((undecodable.total(), undecodable.problem()), (1, None));
    }

    #[test]
    fn pod_with_a_shortened_uid_is_resolved() {
        let undecodable = Undecodable::default();
        let uid = "u".repeat(MAX_TEXT_CHARS + 1);
        undecodable.record(&uid, &"damaged");
        undecodable.resolve(&uid);
        assert_eq!(undecodable.problem(), None);
    }

    #[test]
    fn memory_is_bounded() {
        let undecodable = Undecodable::default();
        for number in 0..2 * MAX_PODS {
            undecodable.record(&format!("{number}{}", "u".repeat(9_000)), &"e".repeat(9_000));
        }
        assert_eq!((undecodable.total(), undecodable.current().len()), (2 * MAX_PODS as u64, MAX_PODS));
        assert!(undecodable.problem().unwrap().len() < 3 * MAX_TEXT_CHARS);
    }
}
