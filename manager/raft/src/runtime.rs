//! The runtime that Raft runs on: a dedicated thread with real-time priority in production, and the
//! caller's runtime in simulation.
//!
//! Elections depend on timers of tens of milliseconds. On a machine with busy CPUs, an ordinary
//! thread can be scheduled hundreds of milliseconds late, which would make a healthy leader look
//! dead. The control port's socket must be on the same thread, because a heartbeat that is delayed
//! in the transport has the same effect as one that was never sent.

use super::error::StartError;
use super::types::Rt;
use parking_lot::Mutex;
use shoal_spawn::{spawn_blocking, spawn_on};
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// How the kernel schedules a thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    Normal,
    /// Raft runs ahead of all ordinary work, so that a busy machine does not cause elections.
    Realtime,
}

/// Sets the priority of the calling thread.
pub type SetPriority = fn(Priority) -> io::Result<()>;

/// A thread with a tokio runtime, for Raft and the control port's sockets. Clones refer to the same
/// thread, which exits when [`RaftRuntime::stop`] is called or the last clone is dropped.
#[derive(Debug, Clone)]
pub struct RaftRuntime(Arc<Thread>);

#[derive(Debug)]
struct Thread {
    handle: Handle,
    set_priority: SetPriority,
    stop: Mutex<Option<oneshot::Sender<()>>>,
    join: Mutex<Option<JoinHandle<()>>>,
}

impl RaftRuntime {
    /// Starts the thread. Without permission to use real-time priority, it runs at normal priority
    /// and logs that.
    ///
    /// # Errors
    /// [`StartError::Thread`] if the thread can't be created.
    pub fn start(set_priority: SetPriority) -> Result<Self, StartError> {
        const NAME: &str = "shoal-raft";
        let fail = |err| StartError::Thread { name: NAME, err };
        let runtime = shoal_spawn::runtime::current_thread()
            .on_thread_start(move || leave_realtime(set_priority))
            .build()
            .map_err(fail)?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        let join = std::thread::Builder::new()
            .name(NAME.to_owned())
            .spawn(move || {
                enter_realtime(NAME, set_priority);
                // An error means that every handle was dropped, which also means that the thread
                // should stop.
                drop(runtime.block_on(stopped));
                runtime.shutdown_background();
            })
            .map_err(fail)?;
        Ok(Self(Arc::new(Thread {
            handle,
            set_priority,
            stop: Mutex::new(Some(stop)),
            join: Mutex::new(Some(join)),
        })))
    }

    /// Returns a handle for spawning onto Raft's thread, where the control port's endpoint must be
    /// bound.
    pub fn handle(&self) -> &Handle {
        &self.0.handle
    }

    /// Ends the thread and everything that runs on it, and waits for that. Not to be called on the
    /// thread itself.
    pub fn stop(&self) {
        drop(self.0.stop.lock().take());
        let join = self.0.join.lock().take();
        if let Some(join) = join
            && join.join().is_err()
        {
            tracing::error!("the Raft thread panicked");
        }
    }
}

/// Where the parts of one Raft member run.
#[derive(Debug, Clone)]
pub enum Placement {
    /// Raft runs on the given thread, the log's writer on a dedicated thread, and heavy work on the
    /// caller's runtime.
    Threads(RaftRuntime),
    /// Everything on the caller's runtime, and nothing on a thread: for simulation.
    Caller,
}

/// Spawns tasks according to the placement, with a seed that makes Raft's random numbers
/// reproducible.
#[derive(Debug, Clone)]
pub(crate) struct Executor {
    placement: Placement,
    /// The caller's runtime.
    caller: Handle,
    seed: Arc<AtomicU64>,
}

impl Executor {
    /// Creates an executor that uses the current runtime as the caller's runtime.
    pub(crate) fn new(placement: Placement, seed: u64) -> Self {
        Self { placement, caller: Handle::current(), seed: Arc::new(AtomicU64::new(seed)) }
    }

    /// Whether threads may be used.
    pub(crate) fn has_threads(&self) -> bool {
        match self.placement {
            Placement::Threads(_) => true,
            Placement::Caller => false,
        }
    }

    /// Spawns a future on the runtime that Raft runs on.
    pub(crate) fn spawn<F>(&self, future: F) -> shoal_spawn::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let seed = self.seed.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        let future = Rt::scope(seed, future);
        let runtime = match &self.placement {
            Placement::Threads(runtime) => runtime.handle(),
            Placement::Caller => &self.caller,
        };
        spawn_on(runtime, future)
    }

    /// Starts an additional thread with the same priority as Raft's thread.
    pub(crate) fn start_thread(
        &self,
        name: &'static str,
        run: impl FnOnce() + Send + 'static,
    ) -> Result<(), StartError> {
        let set_priority = match &self.placement {
            Placement::Threads(runtime) => runtime.0.set_priority,
            Placement::Caller => |_| Ok(()),
        };
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                enter_realtime(name, set_priority);
                run();
            })
            .map(drop)
            .map_err(|err| StartError::Thread { name, err })
    }

    /// Runs slow work off Raft's thread, at normal priority.
    pub(crate) async fn heavy<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if !self.has_threads() {
            return work();
        }
        // Spawn via a task on the caller's runtime, because a thread inherits the priority of the
        // thread that starts it.
        let done = spawn_on(&self.caller, async move { spawn_blocking(work).await });
        done.await.map_err(io::Error::other)?.map_err(io::Error::other)?
    }
}

fn enter_realtime(name: &'static str, set_priority: SetPriority) {
    if let Err(err) = set_priority(Priority::Realtime) {
        tracing::warn!(
            thread = name,
            %err,
            "Raft is running without real-time priority: unnecessary elections may occur under \
             load"
        );
    }
}

/// Gives the calling thread normal priority. Helper threads of the runtime are started by the
/// real-time thread, and would otherwise keep its priority.
fn leave_realtime(set_priority: SetPriority) {
    if let Err(err) = set_priority(Priority::Normal) {
        tracing::debug!(?err, "a helper thread keeps the priority of its parent");
    }
}
