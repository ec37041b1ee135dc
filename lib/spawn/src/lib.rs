//! Starts tokio tasks with their types erased, which saves build time.
//!
//! tokio compiles about 300 functions for each type of future that is spawned, and half as many for
//! each blocking closure. Through this crate it sees only one type of each, and clippy refuses
//! tokio's own functions everywhere else. The price is one allocation for the task, and one for a
//! result other than `()`. Everything else is as in [`tokio::task`]. For the same reason, give a
//! `JoinSet` or a `TaskTracker` a boxed future.
//!
//! Long computations must not block other tasks. `poll_blocking` moves a CPU-heavy future to a
//! blocking thread. `compute` runs a closure on the current thread, and moves that thread's other
//! tasks away.
//!
//! A loop that checks something periodically takes its pauses from [`beat`]. [`semaphores`] limits
//! the work of each user separately.

#![forbid(unsafe_code)]
#![expect(
    clippy::disallowed_methods,
    reason = "all other crates reach these methods through this one"
)]

pub mod beat;
pub mod runtime;
pub mod semaphores;

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinError};

/// Runs `future` on the current runtime.
///
/// # Panics
/// Outside of a runtime.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    spawn_on(&Handle::current(), future)
}

/// Runs `future` on `runtime`.
pub fn spawn_on<F>(runtime: &Handle, future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    JoinHandle { task: start(runtime, Box::pin(future)), output: PhantomData }
}

/// Runs `work` on a thread of the current runtime where it may block.
///
/// # Panics
/// Outside of a runtime.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    spawn_blocking_on(&Handle::current(), work)
}

/// Runs `work` on a thread of `runtime` where it may block.
pub fn spawn_blocking_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    JoinHandle { task: start_blocking(runtime, Box::new(|| Box::new(work()))), output: PhantomData }
}

/// Runs `work`, which may fail, on a thread where it may block, and waits for it. The work goes on
/// if the caller is cancelled.
///
/// # Errors
/// Returns the error of `work`, or the [`JoinError`] if the runtime shuts down before the work has
/// started.
pub async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, E>
where
    T: Send + 'static,
    E: From<JoinError> + Send + 'static,
{
    spawn_blocking(work).await?
}

/// Awaits `future`, but polls it on threads where it may block. It can then compute for long
/// between two waits without holding up other tasks. It occupies no thread while it waits.
///
/// # Panics
/// Panics outside of a runtime, or if the future panics.
pub async fn poll_blocking<T: Send + 'static>(
    mut future: Pin<Box<dyn Future<Output = T> + Send>>,
) -> T {
    let woken = Arc::new(Woken(Notify::new()));
    loop {
        let waker = Waker::from(Arc::clone(&woken));
        let poll = move || (future.as_mut().poll(&mut Context::from_waker(&waker)), future);
        future = match spawn_blocking(poll).await.map_err(JoinError::try_into_panic) {
            Ok((Poll::Ready(output), _)) => return output,
            Ok((Poll::Pending, future)) => future,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The blocking task was cancelled, so the runtime is shutting down. Wait until it drops
            // this task too.
            Err(Err(_)) => return std::future::pending().await,
        };
        woken.0.notified().await;
    }
}

/// Runs a long computation on this thread, after the thread's other tasks have moved to another
/// one. A runtime with a single thread, such as the simulation's, just runs it.
pub fn compute<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Yields the result of a task. Dropping it leaves the task running.
#[derive(Debug)]
pub struct JoinHandle<T> {
    task: Task,
    output: PhantomData<fn() -> T>,
}

impl<T> JoinHandle<T> {
    /// Drops the task's future at its next `await`. Blocking work that has started runs to its end.
    pub fn abort(&self) {
        self.task.abort();
    }

    /// Returns a handle that can abort the task without awaiting it.
    pub fn abort_handle(&self) -> AbortHandle {
        self.task.abort_handle()
    }

    /// Whether the task has ended, in any way.
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}

impl<T: 'static> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // Use `match`, because it compiles to one function for each `T`, whereas `map` compiles to
        // five.
        match Pin::new(&mut self.get_mut().task).poll(context) {
            Poll::Ready(Ok(output)) => match output.downcast() {
                Ok(output) => Poll::Ready(Ok(*output)),
                Err(_) => unreachable!("a handle is made with the type of its task's output"),
            },
            Poll::Ready(Err(err)) => Poll::Ready(Err(err)),
            Poll::Pending => Poll::Pending,
        }
    }
}

/// A [`JoinHandle`] that aborts its task when dropped.
#[derive(Debug)]
#[must_use = "dropping the handle aborts the task"]
pub struct AbortOnDropHandle<T>(JoinHandle<T>);

impl<T> AbortOnDropHandle<T> {
    /// Wraps `handle`, so that dropping the result aborts the task.
    pub fn new(handle: JoinHandle<T>) -> Self {
        Self(handle)
    }
}

impl<T: 'static> Future for AbortOnDropHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.get_mut().0).poll(context)
    }
}

impl<T> Drop for AbortOnDropHandle<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

type Output = Box<dyn Any + Send>;
type Task = tokio::task::JoinHandle<Output>;

/// A future with its output type erased. Wrapping the future in an `async` block instead would
/// reserve memory for it twice.
trait ErasedFuture {
    fn poll_erased(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Output>;
}

impl<F: Future<Output: Send + 'static>> ErasedFuture for F {
    fn poll_erased(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Output> {
        match self.poll(context) {
            Poll::Ready(output) => Poll::Ready(Box::new(output)),
            Poll::Pending => Poll::Pending,
        }
    }
}

fn start(runtime: &Handle, mut future: Pin<Box<dyn ErasedFuture + Send>>) -> Task {
    runtime.spawn(std::future::poll_fn(move |context| future.as_mut().poll_erased(context)))
}

fn start_blocking(runtime: &Handle, work: Box<dyn FnOnce() -> Output + Send>) -> Task {
    runtime.spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_result_keeps_its_type() {
        assert_eq!(spawn(async { "text".to_owned() }).await.unwrap(), "text");
        assert_eq!(spawn_blocking(|| Some(7_u8)).await.unwrap(), Some(7));
        // A task that itself returns a type-erased box gets that box back, not the wrapper around
        // it.
        let nested = spawn_blocking(|| -> Output { Box::new(7_u8) }).await.unwrap();
        assert_eq!(nested.downcast_ref(), Some(&7_u8));
    }

    #[tokio::test]
    async fn a_future_that_is_polled_elsewhere_may_wait_and_block() {
        let (ask, asked) = oneshot::channel();
        let (answer, answered) = std::sync::mpsc::channel();
        // The test's runtime has one thread, so this task runs only if the future leaves that
        // thread free.
        drop(spawn(async move { answer.send(asked.await.unwrap()) }));
        let future = async move {
            tokio::task::yield_now().await;
            ask.send(7).unwrap();
            answered.recv().unwrap()
        };
        assert_eq!(poll_blocking(Box::pin(future)).await, 7);
    }

    #[tokio::test]
    async fn a_task_outlives_its_handle() {
        let (sender, receiver) = oneshot::channel();
        drop(spawn(async move { sender.send(()) }));
        receiver.await.unwrap();
    }

    #[tokio::test]
    async fn a_task_ends_with_a_handle_that_aborts_on_drop() {
        let (sender, receiver) = oneshot::channel();
        drop(AbortOnDropHandle::new(spawn(async move { sender.send(()) })));
        receiver.await.unwrap_err();
    }

    #[tokio::test]
    async fn the_handle_tells_an_abort_from_a_panic() {
        let aborted = spawn(std::future::pending::<()>());
        aborted.abort();
        assert!(aborted.await.unwrap_err().is_cancelled());
        assert!(spawn_blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
    }
}
