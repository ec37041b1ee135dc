//! One semaphore per key, so that a caller that exhausts its own permits does not block any other.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore for each key, all with the same number of permits. A key's semaphore is removed once
/// nobody holds or awaits a permit.
#[derive(Debug)]
pub struct Semaphores<K> {
    permits: usize,
    used: Mutex<BTreeMap<K, Weak<Semaphore>>>,
}

/// A permit, which is released when dropped.
pub struct Permit {
    _held: Option<OwnedSemaphorePermit>,
}

impl<K: Ord> Semaphores<K> {
    /// Creates the semaphores, with this many permits for each key.
    pub const fn new(permits: usize) -> Self {
        Self { permits, used: Mutex::new(BTreeMap::new()) }
    }

    /// Waits for a permit, in the order of arrival.
    pub async fn take(&self, key: K) -> Permit {
        // Acquiring fails only if the semaphore is closed, and nothing closes it.
        Permit { _held: self.of(key).acquire_owned().await.ok() }
    }

    /// Returns a permit if one is available immediately.
    pub fn try_take(&self, key: K) -> Option<Permit> {
        Some(Permit { _held: Some(self.of(key).try_acquire_owned().ok()?) })
    }

    fn of(&self, key: K) -> Arc<Semaphore> {
        let mut used = self.used.lock();
        if let Some(known) = used.get(&key).and_then(Weak::upgrade) {
            return known;
        }
        used.retain(|_, semaphore| semaphore.strong_count() > 0);
        let new = Arc::new(Semaphore::new(self.permits));
        used.insert(key, Arc::downgrade(&new));
        new
    }
}
