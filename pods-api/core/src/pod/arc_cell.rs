//! A value that one thread replaces while others read it without waiting.

use std::sync::Arc;

/// Holds the newest value in an [`Arc`]. In loom models a mutex replaces arc-swap, which loom does not
/// support.
#[derive(Debug)]
pub struct ArcCell<T> {
    #[cfg(not(feature = "loom"))]
    value: arc_swap::ArcSwap<T>,
    #[cfg(feature = "loom")]
    value: loom::sync::Mutex<Arc<T>>,
}

/// A borrowed value of an [`ArcCell`].
#[cfg(not(feature = "loom"))]
pub type ArcCellGuard<T> = arc_swap::Guard<Arc<T>>;
#[cfg(feature = "loom")]
#[allow(missing_docs)]
pub type ArcCellGuard<T> = Arc<T>;

#[cfg(not(feature = "loom"))]
impl<T> ArcCell<T> {
    /// Creates the cell with its first value.
    pub fn new(value: T) -> Self {
        Self { value: arc_swap::ArcSwap::from_pointee(value) }
    }

    /// Borrows the newest value, without a lock or a contended counter. For short reads only: to keep a
    /// value, use [`ArcCell::load_full`].
    pub fn load(&self) -> ArcCellGuard<T> {
        self.value.load()
    }

    /// Returns the newest value.
    pub fn load_full(&self) -> Arc<T> {
        self.value.load_full()
    }

    /// Replaces the value. A thread that loads it also sees everything that this thread wrote before.
    pub fn store(&self, value: Arc<T>) {
        self.value.store(value);
    }

    /// Replaces the value with the result of `change`. For values with several writers: if another writer
    /// replaces the value meanwhile, `change` is called again.
    pub fn update(&self, mut change: impl FnMut(&T) -> T) {
        self.value.rcu(|value| change(value));
    }
}

impl<T: Default> Default for ArcCell<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

#[cfg(feature = "loom")]
#[allow(missing_docs)]
impl<T> ArcCell<T> {
    pub fn new(value: T) -> Self {
        Self { value: loom::sync::Mutex::new(Arc::new(value)) }
    }

    pub fn load(&self) -> ArcCellGuard<T> {
        self.load_full()
    }

    pub fn load_full(&self) -> Arc<T> {
        Arc::clone(&self.value.lock().expect("no holder panics"))
    }

    pub fn store(&self, value: Arc<T>) {
        *self.value.lock().expect("no holder panics") = value;
    }

    pub fn update(&self, mut change: impl FnMut(&T) -> T) {
        let mut value = self.value.lock().expect("no holder panics");
        *value = Arc::new(change(&value));
    }
}
