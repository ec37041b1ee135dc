//! Bounds the builds for stacks that run on a node at once. An admin's other builds never wait.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A node with more cores runs one build for each.
const BUILDS_AT_ONCE_MIN: usize = 4;

/// The queue of the builds for stacks. One stack gets at most half of the turns, so that others
/// pass it.
pub(crate) struct Turns {
    all: Arc<Semaphore>,
    per_stack: usize,
    stacks: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// Lets one build run until it is dropped.
pub(crate) struct Turn {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Turns {
    pub(crate) fn of_machine() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new(cores.max(BUILDS_AT_ONCE_MIN))
    }

    fn new(count: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(count)),
            per_stack: count / 2,
            stacks: Mutex::default(),
        }
    }

    /// Waits for a turn, in the order of arrival.
    pub(crate) async fn take(&self, stack: &str) -> Turn {
        // Nothing closes the semaphores.
        let own = self.of_stack(stack).acquire_owned().await.ok();
        Turn { _permits: [own, Arc::clone(&self.all).acquire_owned().await.ok()] }
    }

    /// A turn, if there is one without waiting.
    pub(crate) fn try_take(&self, stack: &str) -> Option<Turn> {
        let own = self.of_stack(stack).try_acquire_owned().ok()?;
        let shared = Arc::clone(&self.all).try_acquire_owned().ok()?;
        Some(Turn { _permits: [Some(own), Some(shared)] })
    }

    fn of_stack(&self, stack: &str) -> Arc<Semaphore> {
        let mut stacks = self.stacks.lock();
        stacks.retain(|_, turns| turns.strong_count() > 0);
        let known = stacks.get(stack).and_then(Weak::upgrade);
        let turns = known.unwrap_or_else(|| Arc::new(Semaphore::new(self.per_stack)));
        stacks.insert(stack.to_owned(), Arc::downgrade(&turns));
        turns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn one_stack_leaves_turns_to_others_and_all_share_a_bound() {
        let turns = Turns::new(4);
        let shop = [(); 2].map(|()| turns.try_take("shop").unwrap());
        let mut third = Box::pin(turns.take("shop"));
        assert!(third.as_mut().now_or_never().is_none());
        let _others = ["bank", "blog"].map(|stack| turns.try_take(stack).unwrap());
        assert!(turns.try_take("wiki").is_none());
        drop(shop);
        assert!(third.now_or_never().is_some());
    }
}
