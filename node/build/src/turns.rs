//! Limits how many stack-confined builds run on a node at once. An admin's unconfined builds never
//! wait.

use crate::error::{Result, invalid};
use futures_util::future::BoxFuture;
use shoal_spawn::semaphores::{Permit, Semaphores};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The maximum time for which one build may occupy a build slot.
pub(crate) const TURN_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);
/// The minimum number of concurrent stack-confined builds that a node allows. A node with more
/// cores than this allows one build per core.
const BUILDS_AT_ONCE_MIN: usize = 4;

/// Returns how many stack-confined builds this node runs at a time.
pub fn builds_at_once() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).max(BUILDS_AT_ONCE_MIN)
}

/// The queue of stack-confined builds. One user's builds for one stack get at most half of the
/// build slots. This leaves slots for other stacks, and for an admin who is repairing that stack.
pub(crate) struct Turns {
    all: Semaphores<()>,
    requesters: Semaphores<Requester>,
}

/// The user and the stack that a build is for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Requester {
    pub(crate) user: String,
    pub(crate) stack: String,
}

/// A build slot. It lets one build run, and is released when dropped.
pub(crate) struct Turn {
    _permits: [Permit; 2],
}

impl Turns {
    pub(crate) fn of_machine() -> Self {
        Self::new(builds_at_once())
    }

    const fn new(count: usize) -> Self {
        Self { all: Semaphores::new(count), requesters: Semaphores::new(count / 2) }
    }

    /// Waits for a build slot. Slots are granted in order of arrival.
    pub(crate) async fn take(&self, requester: &Requester) -> Turn {
        Turn { _permits: [self.requesters.take(requester.clone()).await, self.all.take(()).await] }
    }

    /// Returns a build slot if one is free immediately.
    pub(crate) fn try_take(&self, requester: &Requester) -> Option<Turn> {
        Some(Turn {
            _permits: [self.requesters.try_take(requester.clone())?, self.all.try_take(())?],
        })
    }
}

/// Cancels a build after `limit`, and waits until it has cleaned up.
pub(crate) async fn within<T>(
    limit: Duration,
    cancel: &CancellationToken,
    mut build: BoxFuture<'_, Result<T>>,
) -> Result<T> {
    if let Ok(built) = tokio::time::timeout(limit, &mut build).await {
        return built;
    }
    cancel.cancel();
    build.await.map_err(|_| {
        invalid(format!(
            "a build for a stack is limited to {} hours: build again to continue from its cached \
             steps, or build the image elsewhere and push it to a registry",
            limit.as_secs() / 3_600
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_build_that_outlasts_its_turn_is_cancelled_and_told_why() {
        let cancel = CancellationToken::new();
        let endless = cancel.cancelled().map(|()| Err(crate::error::BuildError::Cancelled));
        let ended = within::<()>(Duration::ZERO, &cancel, endless.boxed()).await;
        assert!(ended.unwrap_err().to_string().contains("is limited to"));
    }

    #[test]
    fn one_stack_leaves_turns_to_others_and_all_share_a_bound() {
        let turns = Turns::new(4);
        let of = |user: &str, stack: &str| Requester { user: user.into(), stack: stack.into() };
        let dan = of("dan", "shop");
        let shop = [(); 2].map(|()| turns.try_take(&dan).unwrap());
        let mut third = Box::pin(turns.take(&dan));
        assert!(third.as_mut().now_or_never().is_none());
        let _others =
            [of("dan", "bank"), of("root", "shop")].map(|it| turns.try_take(&it).unwrap());
        assert!(turns.try_take(&of("dan", "wiki")).is_none());
        drop(shop);
        assert!(third.now_or_never().is_some());
    }
}
