//! Caches answers next to the pods that they are made from.
//!
//! The first reader that needs an answer makes it. No reader waits for another, so concurrent readers can
//! make the same answer twice.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;

use super::idle::IdleCountdown;
use crate::wire::Mask;

/// The number of masks whose answers are cached. A node has a few agents, each with its own mask. A cached
/// answer is at most as large as the answer without a mask.
const MAX_MASKS: usize = 8;

/// The answer with whole pods, and one for each of the last masks. A clone is empty, because chunks are
/// cloned to be changed.
pub(crate) struct MaskCache<T> {
    /// The oldest first. Readers add answers, and the control thread evicts them.
    answers: ArcSwapOption<Vec<(Mask, T)>>,
    pub(super) idle: IdleCountdown,
}

impl<T: Clone> MaskCache<T> {
    /// Returns the cached answer for this field mask. If there is none, calls `make`, and caches its result.
    pub(crate) fn get_or_make(&self, mask: &Mask, make: impl FnOnce() -> T) -> T {
        self.idle.record_use();
        let cached = self.answers.load();
        let cached = cached.as_deref().map_or(&[][..], Vec::as_slice);
        if let Some((_, answer)) = cached.iter().find(|(known, _)| known == mask) {
            return answer.clone();
        }

        let answer = make();
        let mut answers: Vec<_> = cached.iter().cloned().chain([(mask.clone(), answer.clone())]).collect();
        // Evict the oldest answer if more than `MAX_MASKS` have a mask. The answer with whole pods does not
        // count, and always stays.
        let mut masked_newest_first = (0..answers.len()).rev().filter(|index| !answers[*index].0.is_all());
        if let Some(oldest) = masked_newest_first.nth(MAX_MASKS) {
            answers.remove(oldest);
        }
        // This may drop an answer that another reader has stored meanwhile. It is made again when it is
        // needed.
        self.answers.store(Some(Arc::new(answers)));
        answer
    }

    /// Like [`Self::get_or_make`], but an idle cache does not keep the answer. Most agents list once and then
    /// watch, and new memory for all pods would cost a third of that list.
    pub(crate) fn get_or_make_for_list(&self, mask: &Mask, make: impl FnOnce() -> T) -> T {
        if self.idle.is_idle() {
            self.idle.record_use();
            return make();
        }
        self.get_or_make(mask, make)
    }

    /// Evicts the answers if the cache has become idle. Returns whether it did.
    pub(crate) fn sweep(&self) -> bool {
        let has_become_idle = self.idle.count_sweep() == Some(0);
        if !has_become_idle {
            return false;
        }
        self.answers.swap(None).is_some()
    }
}

impl<T> Default for MaskCache<T> {
    fn default() -> Self {
        Self { answers: ArcSwapOption::empty(), idle: IdleCountdown::default() }
    }
}

impl<T> Clone for MaskCache<T> {
    fn clone(&self) -> Self {
        Self::default()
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
        assert_eq!([1, 2, 3].map(|list| cache.get_or_make_for_list(&Mask::All, || list)), [1, 2, 2]);
    }

    #[test]
    fn answer_is_made_once_for_each_mask_and_the_oldest_is_dropped() {
        let cache = MaskCache::default();
        let made = Cell::new(0);
        let get = |path: &str| {
            let mask = Mask::parse(path).unwrap();
            cache.get_or_make(&mask, || {
                made.set(made.get() + 1);
                path.to_owned()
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
        assert!(cache.clone().answers.load().is_none());
    }
}
