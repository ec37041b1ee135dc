//! Background jobs for a loop's slow work, which run concurrently with its passes.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_spawn::AbortOnDropHandle;
use std::collections::BTreeMap;
use std::task::Poll;

/// Running jobs, at most one for each key. Dropping the set aborts them, so no job outlives its
/// loop or its term.
pub(crate) struct Jobs<K, T>(BTreeMap<K, AbortOnDropHandle<T>>);

impl<K, T> Default for Jobs<K, T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Copy + Ord, T: Send + 'static> Jobs<K, T> {
    /// Starts a job, and aborts the one that had this key.
    pub(crate) fn start(&mut self, key: K, job: BoxFuture<'static, T>) {
        self.0.insert(key, AbortOnDropHandle::new(shoal_spawn::spawn(job)));
    }

    /// Aborts the job with this key, if there is one.
    pub(crate) fn abort(&mut self, key: K) {
        self.0.remove(&key);
    }

    /// Whether a job has this key. A job counts until [`Self::next_ended`] has returned its result.
    pub(crate) fn contains(&self, key: K) -> bool {
        self.0.contains_key(&key)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Waits until a job has ended, and returns its key and its result. Cancelling the wait loses
    /// no result.
    pub(crate) async fn next_ended(&mut self) -> (K, T) {
        loop {
            let (key, ended) = std::future::poll_fn(|waker| {
                for (key, job) in &mut self.0 {
                    if let Poll::Ready(ended) = job.poll_unpin(waker) {
                        return Poll::Ready((*key, ended));
                    }
                }
                Poll::Pending
            })
            .await;
            self.0.remove(&key);
            match ended {
                Ok(result) => return (key, result),
                Err(err) if err.is_panic() => std::panic::resume_unwind(err.into_panic()),
                // A job that is still in the set is cancelled only when the runtime shuts down.
                Err(_) => {}
            }
        }
    }
}
