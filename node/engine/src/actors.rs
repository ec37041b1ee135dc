//! Infrastructure for all actors: arbiters (their threads), mailboxes, and panic handling.

use actix::{Actor, Addr, Arbiter, ArbiterHandle, Context, System};
use std::sync::mpsc;

/// The number of messages that an actor's mailbox can hold before senders have to wait.
pub(crate) const MAILBOX_CAPACITY: usize = 64;
/// The number of threads that the container actors share.
const CONTAINER_ARBITERS: usize = 2;

/// Declares a message and its response type.
macro_rules! message {
    ($name:ty => $answer:ty) => {
        impl actix::Message for $name {
            type Result = $answer;
        }
    };
}
pub(crate) use message;

/// The threads on which actors live.
#[derive(Debug)]
pub(crate) struct Arbiters {
    system: System,
    /// The thread for the supervisor, image, pull, volume and event actors.
    shared: ArbiterHandle,
    containers: Vec<ArbiterHandle>,
}

impl Arbiters {
    /// Starts the threads.
    pub(crate) fn start() -> std::io::Result<Self> {
        let (sender, receiver) = mpsc::sync_channel(1);
        std::thread::Builder::new().name("engine-system".to_owned()).spawn(move || {
            let runner = System::new();
            let arbiters = runner.block_on(async {
                let containers = (0..CONTAINER_ARBITERS).map(|_| start_arbiter());
                Ok(Self {
                    system: System::current(),
                    shared: start_arbiter()?,
                    containers: containers.collect::<std::io::Result<_>>()?,
                })
            });
            if sender.send(arbiters).is_ok()
                && let Err(err) = runner.run()
            {
                tracing::error!(%err, "the actor system ended with an error");
            }
        })?;
        receiver.recv().map_err(|_| std::io::Error::other("the actor system did not start"))?
    }

    /// Starts a singleton actor on the shared thread.
    pub(crate) fn start_shared<A>(&self, actor: A) -> Addr<A>
    where
        A: Actor<Context = Context<A>> + Send,
    {
        A::start_in_arbiter(&self.shared, |_| actor)
    }

    /// Starts a container's actor on one of the threads for containers, which `key` selects.
    pub(crate) fn start_container<A>(&self, key: usize, actor: A) -> Addr<A>
    where
        A: Actor<Context = Context<A>> + Send,
    {
        A::start_in_arbiter(&self.containers[key % self.containers.len()], |_| actor)
    }

    /// Ends all threads.
    pub(crate) fn stop(&self) {
        self.system.stop();
    }
}

fn start_arbiter() -> std::io::Result<ArbiterHandle> {
    Ok(Arbiter::try_with_tokio_rt(|| shoal_spawn::runtime::current_thread().build())?.handle())
}

/// Ends the process when its owner is dropped by a panic.
///
/// A panic in a handler kills the arbiter and every actor on it, and nothing would restart them.
/// The daemon would keep running but stop responding. So the process aborts immediately, is
/// restarted, and recovers its containers through their shims.
#[derive(Debug, Default)]
pub(crate) struct AbortOnPanic(());

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!("an actor panicked; the daemon is exiting");
            std::process::abort();
        }
    }
}
