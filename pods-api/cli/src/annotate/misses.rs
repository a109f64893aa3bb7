//! Limits the lookups of keys that the caches lack.
//!
//! Only the server knows the containers and pods that were removed before this command started. But most such
//! keys belong to no pod, and a log can have millions. So a key that was not found is not asked again, and
//! the time for such lookups has a budget. If that key gets a pod later, the caches have it.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use super::keys::LineKey;
use crate::lookup_key::ID_CHARS;

/// The time that lookups without a result can take at once. It is enough for some thousands.
const BURST: Duration = Duration::from_secs(1);
/// After that, they take one in this many seconds.
const TIME_SHARE: u32 = 50;
const MAX_KEYS: usize = 16_384;

#[derive(Default)]
pub(super) struct Misses {
    keys: HashSet<LineKey>,
    /// When each budget is whole again. Whole container IDs have their own, which times and request IDs
    /// cannot use up.
    refilled_at: [Option<Instant>; 2],
}

impl Misses {
    pub(super) fn contains(&self, key: &LineKey) -> bool {
        self.keys.contains(key)
    }

    pub(super) fn has_time_for(&self, key: &LineKey, now: Instant) -> bool {
        self.refilled_at[budget_of(key)] < Some(now + BURST * TIME_SHARE)
    }

    /// Records a lookup that has found no pod.
    pub(super) fn insert(&mut self, key: &LineKey, start: Instant, took: Duration) {
        let refilled_at = self.refilled_at[budget_of(key)].get_or_insert(start);
        *refilled_at = start.max(*refilled_at) + took * TIME_SHARE;
        if self.keys.len() == MAX_KEYS {
            self.keys.clear();
        }
        self.keys.insert(key.clone());
    }
}

fn budget_of(key: &LineKey) -> usize {
    matches!(key, LineKey::ContainerId(id) if id.len() == ID_CHARS).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_unknown_keys_takes_a_second_and_leaves_the_time_for_container_ids() {
        let (mut misses, start, took) = (Misses::default(), Instant::now(), Duration::from_millis(1));
        let mut now = start;
        for key in (0..100_000).map(|number| LineKey::Uid(format!("{number}"))) {
            if misses.has_time_for(&key, now) {
                misses.insert(&key, now, took);
                now += took;
            }
        }
        assert_eq!((now - start).as_millis(), 1_021);
        assert!(misses.has_time_for(&LineKey::ContainerId("a".repeat(64)), now));
        assert!(misses.has_time_for(&LineKey::Uid("later".into()), now + BURST));
    }
}
