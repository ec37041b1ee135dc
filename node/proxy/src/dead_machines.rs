//! Ends the connections to tasks whose machine has died.
//!
//! The kernel can't do that in time for an upload or a stream, because its timeout does not tell a
//! dead machine from a program that is slow to read. So a connection is cut only if two things
//! agree: the node is [silent](Silence), and its kernel does not answer a new connection to the
//! task either.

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

/// The pause between two attempts to connect to a task on a silent node.
const PAUSE: Duration = Duration::from_millis(500);

/// The checks of the tasks on silent nodes.
#[derive(Default)]
pub(crate) struct Checks {
    /// The tasks that states have removed, while they have connections.
    removed: Vec<Arc<Task>>,
    running: Vec<Check>,
}

/// Stops when it is dropped.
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
    /// Notes tasks that get no more requests.
    pub(crate) fn remember(&mut self, removed: &[Arc<Task>]) {
        self.removed.extend_from_slice(removed);
        // A task with active requests is kept even without connections, because a request may still
        // be connecting.
        self.removed.retain(|task| task.active() > 0 || !task.connections().is_empty());
    }

    /// Checks exactly the tasks on `silent_nodes`, among the `present` ones and the removed ones.
    ///
    /// # Panics
    /// Outside of a runtime, if there is such a task.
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

/// Cuts the task's connections whenever its machine answers no new one within `patience`.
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

/// Returns when the other machine has accepted or refused a connection, or if this machine can't
/// try.
async fn answer_of(address: SocketAddr) {
    while TcpStream::connect(address).await.is_err_and(|error| is_unreachable(&error)) {
        sleep(PAUSE).await;
    }
}
