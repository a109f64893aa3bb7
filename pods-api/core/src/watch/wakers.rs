//! The tasks to wake after each publication.

use std::sync::Arc;
use std::task::Waker;

use super::sync::Mutex;

const HOLDERS: &str = "no holder of the wakers panics";

/// Identifies a registered waker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WakerId(u64);

/// The registered wakers. Workers add and remove them, and the store's thread wakes them.
#[derive(Debug)]
pub(super) struct Wakers(Mutex<RegisteredWakers>);

#[derive(Debug, Default)]
struct RegisteredWakers {
    wakers: Vec<RegisteredWaker>,
    /// A copy of the wakers, so that [`Wakers::wake`] does not lock the mutex while it wakes tasks.
    list: Arc<[Waker]>,
    last_id: u64,
}

#[derive(Debug)]
struct RegisteredWaker {
    waker: Waker,
    id: WakerId,
    /// How often it was added and not removed.
    uses: usize,
}

impl Wakers {
    pub(super) fn new() -> Self {
        Self(Mutex::new(RegisteredWakers::default()))
    }

    pub(super) fn add(&self, waker: &Waker) -> WakerId {
        let mut registered = self.0.lock().expect(HOLDERS);
        if let Some(known) = registered.wakers.iter_mut().find(|known| known.waker.will_wake(waker)) {
            known.uses += 1;
            return known.id;
        }
        registered.last_id += 1;
        let id = WakerId(registered.last_id);
        registered.wakers.push(RegisteredWaker { waker: waker.clone(), id, uses: 1 });
        registered.update_list();
        id
    }

    pub(super) fn remove(&self, id: WakerId) {
        let mut registered = self.0.lock().expect(HOLDERS);
        let Some(index) = registered.wakers.iter().position(|known| known.id == id) else { return };
        registered.wakers[index].uses -= 1;
        if registered.wakers[index].uses == 0 {
            registered.wakers.swap_remove(index);
            registered.update_list();
        }
    }

    pub(super) fn wake(&self) {
        let wakers = self.0.lock().expect(HOLDERS).list.clone();
        for waker in wakers.iter() {
            waker.wake_by_ref();
        }
    }
}

impl RegisteredWakers {
    fn update_list(&mut self) {
        self.list = self.wakers.iter().map(|known| known.waker.clone()).collect();
    }
}
