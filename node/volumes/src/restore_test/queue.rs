//! The order in which a node runs its restore tests: one at a time, and stack by stack.

use shoal_spawn::semaphores::{Permit, Semaphores};

/// The queue of a node's restore tests. Each stack has a single entry in the queue, however many of
/// its volumes are due.
pub(super) struct Queue {
    stacks: Semaphores<Option<String>>,
    node: Semaphores<()>,
}

impl Queue {
    pub(super) const fn new() -> Self {
        Self { stacks: Semaphores::new(1), node: Semaphores::new(1) }
    }

    /// Waits for the exclusive right to run a test on this node. The caller has it until the
    /// permits are dropped.
    pub(super) async fn turn(&self, stack: Option<String>) -> [Permit; 2] {
        [self.stacks.take(stack).await, self.node.take(()).await]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn a_stack_passes_the_further_restore_tests_of_another() {
        let queue = Queue::new();
        let [first, mut second, mut other] =
            ["shop", "shop", "bank"].map(|stack| queue.turn(Some(stack.to_owned())).boxed());
        let running = first.now_or_never().unwrap();
        assert!((&mut second).now_or_never().is_none() && (&mut other).now_or_never().is_none());
        drop(running);
        assert!((&mut second).now_or_never().is_none() && other.now_or_never().is_some());
    }
}
