//! Caches answers next to the pods that they are made from.
//!
//! The first reader that needs an answer makes it. No reader waits for another, so concurrent readers can
//! make the same answer twice. An answer is kept only if the [`CacheBudget`] has room for it.

use std::fmt;
use std::sync::{Arc, OnceLock};

use crate::sizing::cache_budget::CacheBudget;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use pods_api_wire::Mask;

use super::idle::IdleCountdown;

/// The number of masks whose answers are cached. A node has a few agents, each with its own mask. A cached
/// answer is at most as large as the answer without a mask.
const MAX_MASKS: usize = 8;

/// The answer with whole pods, and one for each of the last masks.
pub struct MaskCache<T> {
    /// The oldest first. Readers add answers, and the control thread evicts them.
    ///
    /// The first answer creates the cell. Dropping a cell visits all threads, and the store drops unused
    /// caches with each change.
    answers: OnceLock<ArcSwapOption<Vec<(Mask, T)>>>,
    pub(super) idle: IdleCountdown,
}

/// An answer that has its own copy of a pod.
pub trait CachedAnswer: Clone {
    fn copy_mut(&mut self) -> &mut Bytes;
}

impl CachedAnswer for Bytes {
    fn copy_mut(&mut self) -> &mut Bytes {
        self
    }
}

impl<T: CachedAnswer> MaskCache<T> {
    /// Returns the cached answer for this field mask. If there is none, calls `make`, and caches its result
    /// if there is room.
    pub fn get_or_make(&self, mask: &Mask, make: impl FnOnce() -> T) -> T {
        if let Some(answer) = self.get(mask) {
            return answer;
        }
        let mut answer = make();
        let copy = answer.copy_mut();
        if let Some(room) = CacheBudget::of_process().take(copy.len()) {
            *copy = room.fill(std::mem::take(copy));
            self.insert(mask, answer.clone());
        }
        answer
    }

    /// Like [`Self::get_or_make`], but an idle cache does not keep the answer. Most agents list once and then
    /// watch, and new memory for all pods would cost a third of that list.
    pub fn get_or_make_if_in_use(&self, mask: &Mask, make: impl FnOnce() -> T) -> T {
        if self.idle.is_idle() {
            self.idle.record_use();
            return make();
        }
        self.get_or_make(mask, make)
    }
}

impl<T: Clone> MaskCache<T> {
    pub(super) fn get(&self, mask: &Mask) -> Option<T> {
        let cached = self.answers.get()?.load();
        let (_, answer) = cached.as_deref()?.iter().find(|(known, _)| known == mask)?;
        // A miss is no use. Otherwise, a caller that finds no room would keep the answers that take it.
        self.idle.record_use();
        Some(answer.clone())
    }

    pub(super) fn for_each(&self, mut visit: impl FnMut(&T)) {
        let Some(answers) = self.answers.get().and_then(ArcSwapOption::load_full) else { return };
        for (_, answer) in answers.iter() {
            visit(answer);
        }
    }

    /// Keeps an answer whose bytes count in the budget already.
    pub(super) fn insert(&self, mask: &Mask, answer: T) {
        self.idle.record_use();
        let cell = self.answers.get_or_init(ArcSwapOption::empty);
        let cached = cell.load();
        let others = cached.as_deref().into_iter().flatten().filter(|(known, _)| known != mask);
        let mut answers: Vec<_> = others.cloned().chain([(mask.clone(), answer)]).collect();
        // Evict the oldest answer if more than `MAX_MASKS` have a mask. The answer with whole pods does not
        // count, and always stays.
        let mut masked_newest_first = (0..answers.len()).rev().filter(|index| !answers[*index].0.is_all());
        if let Some(oldest) = masked_newest_first.nth(MAX_MASKS) {
            answers.remove(oldest);
        }
        // This may drop an answer that another reader has stored meanwhile. It is made again when it is
        // needed.
        cell.store(Some(Arc::new(answers)));
    }

    /// Evicts the answers if the cache has become idle, or the budget is exceeded. Returns whether it did.
    pub fn sweep(&self) -> bool {
        let has_become_idle = self.idle.count_sweep() == Some(0);
        if !has_become_idle && !CacheBudget::of_process().is_exceeded() {
            return false;
        }
        self.answers.get().is_some_and(|cell| cell.swap(None).is_some())
    }
}

impl<T> Default for MaskCache<T> {
    fn default() -> Self {
        Self { answers: OnceLock::new(), idle: IdleCountdown::default() }
    }
}

impl<T> fmt::Debug for MaskCache<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MaskCache").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_the_second_list_fills_the_cache() {
        let cache = MaskCache::default();
        let list = |text| cache.get_or_make_if_in_use(&Mask::All, || Bytes::from(text));
        assert_eq!(["1", "2", "3"].map(list), ["1", "2", "2"]);
    }

    #[test]
    fn answer_is_kept_only_while_the_budget_has_room() {
        let budget = CacheBudget::for_this_test();
        let cache = MaskCache::default();
        let get = |text| cache.get_or_make(&Mask::All, || Bytes::from(text));
        budget.set_limit(0);
        assert_eq!(["1", "2"].map(get), ["1", "2"]);

        budget.set_limit(1_000);
        assert_eq!(["3", "4"].map(get), ["3", "3"]);
        assert!(!cache.sweep() && budget.used_bytes() > 0);

        budget.set_limit(0);
        assert!(cache.sweep() && budget.used_bytes() == 0);
    }

    #[test]
    fn caller_without_room_keeps_no_unused_answer() {
        let budget = CacheBudget::for_this_test();
        let cache = MaskCache::default();
        cache.get_or_make(&Mask::All, || Bytes::from("unused"));
        budget.set_limit(budget.used_bytes());
        let mask = Mask::parse("metadata.name").unwrap();
        let poll_and_sweep = |_| {
            cache.get_or_make(&mask, || Bytes::from("wanted"));
            cache.sweep()
        };
        assert!((0..crate::pod::idle::IDLE_SWEEPS).any(poll_and_sweep));
    }

    #[test]
    fn answer_is_made_once_for_each_mask_and_the_oldest_is_dropped() {
        let cache = MaskCache::default();
        let made = Cell::new(0);
        let get = |path: &str| {
            let mask = Mask::parse(path).unwrap();
            cache.get_or_make(&mask, || {
                made.set(made.get() + 1);
                Bytes::from(path.to_owned())
            })
        };
        let paths =
            ["name", "namespace", "uid", "labels", "annotations", "generation", "finalizers", "selfLink"]
                .map(|name| format!("metadata.{name}"));
        for _ in 0..2 {
            paths.iter().for_each(|path| assert_eq!(get(path), *path));
        }
        assert_eq!(made.get(), MAX_MASKS);
        get("spec.nodeName");
        get(&paths[1]);
        assert_eq!(made.get(), MAX_MASKS + 1);
        get(&paths[0]);
        assert_eq!(made.get(), MAX_MASKS + 2);
    }
}
