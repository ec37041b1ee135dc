//! Polls the nodes in rounds. A [`Poller`] defines the queries, the pause between rounds, and how
//! responses are handled.

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use shoal_spawn::beat;
use shoal_store::{Change, Store, WatchItem, Watcher};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The most queries that one round has in flight.
pub(crate) const QUERIES_AT_ONCE_MAX: usize = 64;

/// The time between the end of one round and the start of the next.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pause {
    /// Exactly this long.
    Fixed(Duration),
    /// Until the next [`beat`] of this period.
    Beat(Duration),
    /// Pause for `min`, and then for up to `idle` more. The second part is skipped or cut short
    /// once a [relevant](Poller::is_relevant) change has happened since the round began.
    UntilChange { min: Duration, idle: Duration },
}

/// A loop that queries nodes.
pub(crate) trait Poller: Send {
    /// Runs one round. `is_early` is true if a relevant change has ended the last pause.
    fn round(&mut self, is_early: bool) -> BoxFuture<'_, Pause>;

    /// Whether this change of the store ends a [`Pause::UntilChange`].
    fn is_relevant(_change: &Change) -> bool {
        false
    }
}

/// Runs rounds until the future is dropped. The first starts at once.
pub(crate) async fn poll<P: Poller>(store: &Store, mut poller: P) {
    let mut is_early = false;
    loop {
        let watcher = store.watch();
        is_early = match poller.round(is_early).await {
            Pause::Fixed(time) => {
                drop(watcher);
                sleep(time).await;
                false
            }
            Pause::Beat(period) => {
                drop(watcher);
                beat::pause(period).await;
                false
            }
            Pause::UntilChange { min, idle } => {
                sleep(min).await;
                timeout(idle, relevant_change::<P>(watcher)).await.is_ok()
            }
        };
    }
}

/// Waits for a relevant change. Also returns if the watcher has missed changes, since one of those
/// may have been relevant.
async fn relevant_change<P: Poller>(mut watcher: Watcher) {
    loop {
        match watcher.next().await {
            Some(WatchItem::Changes(batch)) if !batch.changes.iter().any(P::is_relevant) => {}
            Some(_) => return,
            None => std::future::pending().await,
        }
    }
}

/// Runs the queries of one round, [`QUERIES_AT_ONCE_MAX`] at a time. The results are in no
/// particular order.
pub(crate) fn ask_each<'a, T: Send + 'a>(
    queries: impl IntoIterator<Item = BoxFuture<'a, T>>,
) -> BoxFuture<'a, Vec<T>> {
    let queries = stream::iter(Vec::from_iter(queries));
    Box::pin(queries.buffer_unordered(QUERIES_AT_ONCE_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const QUERY_TIME: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn a_round_has_a_limited_number_of_queries_in_flight() {
        for (queries, batches) in [(QUERIES_AT_ONCE_MAX, 1), (QUERIES_AT_ONCE_MAX + 1, 2)] {
            let start = tokio::time::Instant::now();
            let responses =
                ask_each((0..queries).map(|_| async { sleep(QUERY_TIME).await }.boxed()));
            assert_eq!(responses.await.len(), queries);
            assert_eq!(start.elapsed(), QUERY_TIME * batches);
        }
    }
}
