//! A queue that rarely has more than one element.

use std::collections::VecDeque;

/// A first-in-first-out queue that stores its first element inline. So a connection that sends one event at a
/// time does not access other memory for its queues. That memory would often not be in the processor's
/// caches.
#[derive(Debug)]
pub struct ShortQueue<T> {
    /// `None` only if the queue is empty.
    first: Option<T>,
    rest: VecDeque<T>,
}

impl<T> Default for ShortQueue<T> {
    fn default() -> Self {
        Self { first: None, rest: VecDeque::new() }
    }
}

impl<T> ShortQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(crate) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    pub fn push_back(&mut self, element: T) {
        if self.first.is_none() {
            self.first = Some(element);
        } else {
            self.rest.push_back(element);
        }
    }

    pub fn pop_front(&mut self) -> Option<T> {
        std::mem::replace(&mut self.first, self.rest.pop_front())
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.first.as_ref()
    }

    pub(crate) fn front_mut(&mut self) -> Option<&mut T> {
        self.first.as_mut()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.first.iter().chain(&self.rest)
    }

    /// Removes the elements for which `keep` returns false.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.rest.retain(&mut keep);
        if self.first.as_ref().is_some_and(|first| !keep(first)) {
            self.pop_front();
        }
    }

    /// Removes all elements. Keeps memory for at most `kept` of them.
    pub(crate) fn clear(&mut self, kept: usize) {
        self.first = None;
        self.rest.clear();
        if self.rest.capacity() > kept {
            self.rest = VecDeque::new();
        }
    }

    /// The size of the queue's allocated memory, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.rest.capacity() * size_of::<T>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_leave_in_the_order_in_which_they_came() {
        let mut queue = ShortQueue::default();
        assert_eq!(queue.pop_front(), None::<u8>);
        (1..=5).for_each(|number| queue.push_back(number));
        assert_eq!(queue.pop_front(), Some(1));
        queue.push_back(6);
        assert!(queue.iter().copied().eq(2..=6));
        queue.retain(|number| number % 2 == 1);
        assert!(queue.iter().copied().eq([3, 5]));
        assert_eq!([queue.pop_front(), queue.pop_front(), queue.pop_front()], [Some(3), Some(5), None]);
        assert!(queue.is_empty());
    }

    #[test]
    fn one_element_at_a_time_needs_no_memory() {
        let mut queue = ShortQueue::default();
        for number in 0..3 {
            queue.push_back(number);
            assert_eq!(queue.pop_front(), Some(number));
        }
        assert_eq!(queue.held_bytes(), 0);
        (0..100).for_each(|number| queue.push_back(number));
        queue.clear(16);
        assert_eq!((queue.front(), queue.held_bytes()), (None, 0));
    }
}
