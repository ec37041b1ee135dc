//! Bounds the builds for stacks that run on a node at once. An admin's other builds never wait.

use crate::error::{Result, invalid};
use futures_util::future::BoxFuture;
use shoal_spawn::semaphores::{Permit, Semaphores};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long one build keeps its turn.
pub(crate) const TURN_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);
/// How many builds for stacks even a small node runs at once. A node with more cores than this runs
/// one for each core.
const BUILDS_AT_ONCE_MIN: usize = 4;

/// How many builds for stacks this node runs at a time.
pub fn builds_at_once() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).max(BUILDS_AT_ONCE_MIN)
}

/// The queue of the builds for stacks. What one user builds for one stack gets at most half of the
/// turns, so that other stacks pass it, and so does an admin who repairs that stack.
pub(crate) struct Turns {
    all: Semaphores<()>,
    requesters: Semaphores<Requester>,
}

/// Who builds, and for which stack.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Requester {
    pub(crate) user: String,
    pub(crate) stack: String,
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
        Self { all: Semaphores::new(count), requesters: Semaphores::new(count / 2) }
    }

    /// Waits for a turn, in the order of arrival.
    pub(crate) async fn take(&self, requester: &Requester) -> Turn {
        Turn { _permits: [self.requesters.take(requester.clone()).await, self.all.take(()).await] }
    }

    /// A turn, if there is one without waiting.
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
            "a build for a stack ends after {} hours: build again to continue from its cached \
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
        assert!(ended.unwrap_err().to_string().contains("ends after"));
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
