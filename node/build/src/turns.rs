//! Bounds the builds for stacks that run on a node at once. An admin's other builds never wait.

use shoal_spawn::semaphores::{Permit, Semaphores};

/// A node with more cores runs one build for each.
const BUILDS_AT_ONCE_MIN: usize = 4;

/// How many builds for stacks this node runs at a time.
pub fn builds_at_once() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).max(BUILDS_AT_ONCE_MIN)
}

/// The queue of the builds for stacks. One stack gets at most half of the turns, so that others
/// pass it.
pub(crate) struct Turns {
    all: Semaphores<()>,
    stacks: Semaphores<String>,
}

/// Lets one build run until it is dropped.
pub(crate) struct Turn {
    _permits: [Permit; 2],
}

impl Turns {
    pub(crate) fn of_machine() -> Self {
        Self::new(builds_at_once())
    }

    const fn new(count: usize) -> Self {
        Self { all: Semaphores::new(count), stacks: Semaphores::new(count / 2) }
    }

    /// Waits for a turn, in the order of arrival.
    pub(crate) async fn take(&self, stack: &str) -> Turn {
        Turn { _permits: [self.stacks.take(stack.to_owned()).await, self.all.take(()).await] }
    }

    /// A turn, if there is one without waiting.
    pub(crate) fn try_take(&self, stack: &str) -> Option<Turn> {
        Some(Turn { _permits: [self.stacks.try_take(stack.to_owned())?, self.all.try_take(())?] })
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
