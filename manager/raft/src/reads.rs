//! Linearizable reads. Concurrent readers share one round of messages that confirms leadership with
//! the other members.
//!
//! Every round contacts the other members (Raft's read index). A leader lease would avoid that, but
//! can't be trusted here. A member that restarts during the lease forgets its promise to the leader
//! and may vote for another. A virtual machine that was paused resumes with a clock that says its
//! lease is still valid. With many concurrent readers, sharing makes rounds as cheap as a lease,
//! and assumes nothing about clocks.

use shoal_store::consensus::ProposeError;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// Counts rounds, so that a reader can detect whether one began after it arrived.
#[derive(Debug, Default)]
pub(crate) struct ReadRounds {
    /// Rounds that were begun.
    begun: AtomicU64,
    /// The last finished round. The lock is held while a round is in progress.
    finished: Mutex<Finished>,
}

#[derive(Debug)]
struct Finished {
    number: u64,
    result: Result<(), ProposeError>,
}

impl Default for Finished {
    fn default() -> Self {
        Self { number: 0, result: Ok(()) }
    }
}

impl ReadRounds {
    /// Returns the result of a round that began after this call, whether this caller or another ran
    /// it. A round that is already in progress can't be used: a write may have been acknowledged
    /// elsewhere since it began.
    pub(crate) async fn share<F>(&self, round: impl FnOnce() -> F) -> Result<(), ProposeError>
    where
        F: Future<Output = Result<(), ProposeError>>,
    {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut finished = self.finished.lock().await;
        if finished.number > begun_before {
            return finished.result.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let result = round().await;
        *finished = Finished { number, result: result.clone() };
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;
    use std::sync::Arc;
    use tokio::sync::Semaphore;

    /// A test helper whose read rounds finish only when the test adds a permit to `gate`.
    #[derive(Clone)]
    struct Rounds {
        shared: Arc<ReadRounds>,
        gate: Arc<Semaphore>,
        ran: Arc<AtomicU64>,
    }

    impl Rounds {
        fn new() -> Self {
            Self { shared: Arc::default(), gate: Arc::new(Semaphore::new(0)), ran: Arc::default() }
        }

        async fn read(&self) -> Result<(), ProposeError> {
            let round = || async {
                self.gate.acquire().await.unwrap().forget();
                match self.ran.fetch_add(1, Ordering::SeqCst) {
                    0 => Ok(()),
                    _ => {
                        Err(ProposeError::NoQuorum { reason: "test".to_owned(), is_lasting: true })
                    }
                }
            };
            self.shared.share(round).await
        }
    }

    #[tokio::test]
    async fn readers_share_the_round_that_begins_after_they_came_and_never_an_older_one() {
        let rounds = Rounds::new();
        let mut first = Box::pin(rounds.read());
        assert!(first.as_mut().now_or_never().is_none());
        // These readers arrive while the first round is in progress, so they must wait for a second
        // round.
        let mut later = Box::pin(join_all((0..10).map(|_| rounds.read())));
        assert!(later.as_mut().now_or_never().is_none());
        rounds.gate.add_permits(1);
        assert!(first.await.is_ok());
        assert!(later.as_mut().now_or_never().is_none());
        rounds.gate.add_permits(1);
        let results = later.await;
        assert!(results.iter().all(Result::is_err), "{results:?}");
        assert_eq!(rounds.ran.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn a_reader_that_gives_up_its_round_leaves_it_to_the_next() {
        let rounds = Rounds::new();
        let mut first = Box::pin(rounds.read());
        assert!(first.as_mut().now_or_never().is_none());
        let mut second = Box::pin(rounds.read());
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        rounds.gate.add_permits(1);
        assert!(second.await.is_ok());
    }
}
