//! Ends the connections to tasks whose machine has died.
//!
//! The kernel can't do that quickly enough for an upload or a stream, because its timeout does not
//! distinguish a dead machine from a program that reads slowly. So a connection is aborted only if
//! two conditions hold: the node is [silent](Silence), that is, unreachable, and its kernel does
//! not respond to a new connection to the task either.

use crate::exchange::is_unreachable;
use crate::limits::Limits;
use crate::link::Cutter;
use crate::task::Task;
use shoal_model::NodeId;
use shoal_model::route::proxy::Silence;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// The pause between two attempts to connect to a task on an unreachable node.
const PAUSE: Duration = Duration::from_millis(500);

/// The checks of the tasks on unreachable nodes.
#[derive(Default)]
pub(crate) struct Checks {
    /// The tasks that were removed from the state but still have connections.
    removed: Vec<Arc<Task>>,
    running: Vec<Check>,
}

/// A running check, which stops when this is dropped.
struct Check {
    task: Weak<Task>,
    silence: Silence,
    handle: shoal_spawn::JoinHandle<()>,
}

impl Drop for Check {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Checks {
    /// Starts to track tasks that were removed and get no new requests.
    pub(crate) fn remember(&mut self, removed: &[Arc<Task>]) {
        self.removed.extend_from_slice(removed);
        // A task with active requests is kept even without connections, because a request may still
        // be connecting.
        self.removed.retain(|task| task.active() > 0 || !task.connections().is_empty());
    }

    /// Starts and stops checks so that exactly the tasks on `silent_nodes` (the unreachable nodes)
    /// are checked. This covers both the `present` tasks and the removed ones.
    ///
    /// # Panics
    /// If called outside of a runtime while there is such a task.
    pub(crate) fn follow(
        &mut self,
        silent_nodes: &BTreeMap<NodeId, Silence>,
        present: impl Iterator<Item = Arc<Task>>,
        limits: &Limits,
    ) {
        let mut before = std::mem::take(&mut self.running);
        if silent_nodes.is_empty() {
            return;
        }
        for task in present.chain(self.removed.iter().cloned()) {
            let Some(&silence) = task.node_id.and_then(|id| silent_nodes.get(&id)) else {
                continue;
            };
            let task = Arc::downgrade(&task);
            let same = before
                .iter()
                .position(|check| check.task.ptr_eq(&task) && check.silence == silence);
            let check = if let Some(at) = same {
                before.swap_remove(at)
            } else {
                let patience = match silence {
                    Silence::Down => limits.connect,
                    Silence::Suspected => limits.unacknowledged,
                };
                let handle = shoal_spawn::spawn(cut_when_dead(Weak::clone(&task), patience));
                Check { task, silence, handle }
            };
            self.running.push(check);
        }
    }
}

/// Aborts the task's connections whenever its machine does not respond to a new connection within
/// `patience`.
async fn cut_when_dead(task: Weak<Task>, patience: Duration) {
    while let Some(connections) = task.upgrade().map(|task| task.connections()) {
        if let Some(first) = connections.first()
            && timeout(patience, answer_of(first.address)).await.is_err()
        {
            connections.iter().for_each(Cutter::cut);
        }
        sleep(PAUSE).await;
    }
}

/// Waits until the remote machine accepts or refuses a connection. Also returns if a local error
/// prevents the attempt.
async fn answer_of(address: SocketAddr) {
    while TcpStream::connect(address).await.is_err_and(|error| is_unreachable(&error)) {
        sleep(PAUSE).await;
    }
}
