//! Bounds the requests of callers who are not root that are worked on at a time.
//!
//! One request may copy every task of the cluster, walk the files of every container, or call every
//! node. A response that streams gives up its turn once its headers are ready.

use crate::caller::Caller;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// For all clients of the read-only socket together.
const READER_TURNS: usize = 8;
/// For all viewers and deployers together.
const TEAM_TURNS: usize = 24;
/// For one of them, so that a request that stalls keeps only its own identity waiting.
const IDENTITY_TURNS: usize = 4;

/// The queues of one daemon. Readers and the team have separate ones, so neither can starve the
/// other.
pub(crate) struct Turns {
    readers: Arc<Semaphore>,
    team: Arc<Semaphore>,
    /// Only the identities that have requests now.
    identities: Mutex<BTreeMap<Arc<str>, Weak<Semaphore>>>,
}

/// Ends when it is dropped.
pub(crate) struct Turn {
    _permits: Vec<OwnedSemaphorePermit>,
}

impl Turns {
    pub(crate) fn new() -> Self {
        Self {
            readers: Arc::new(Semaphore::new(READER_TURNS)),
            team: Arc::new(Semaphore::new(TEAM_TURNS)),
            identities: Mutex::default(),
        }
    }

    /// Waits for the caller's turn. `None` at once if this request needs none. The port bounds
    /// strangers by itself.
    pub(crate) async fn take(&self, caller: &Caller, path: &str) -> Option<Turn> {
        let queues = if caller.is_reader() && !is_free_for_readers(path) {
            vec![Arc::clone(&self.readers)]
        } else if caller.is_admin() || caller.is_stranger() || is_free_for_team(path) {
            return None;
        } else {
            vec![self.of_identity(&caller.name), Arc::clone(&self.team)]
        };
        let mut permits = Vec::new();
        for queue in queues {
            // Acquiring fails only if the semaphore is closed, and nothing closes it.
            permits.extend(queue.acquire_owned().await);
        }
        Some(Turn { _permits: permits })
    }

    fn of_identity(&self, name: &Arc<str>) -> Arc<Semaphore> {
        let mut identities = self.identities.lock();
        if let Some(queue) = identities.get(name).and_then(Weak::upgrade) {
            return queue;
        }
        identities.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Semaphore::new(IDENTITY_TURNS));
        identities.insert(Arc::clone(name), Arc::downgrade(&queue));
        queue
    }
}

/// A ping costs nothing. Statistics mostly wait for their second sample, and a monitor asks for all
/// of them at once.
fn is_free_for_readers(path: &str) -> bool {
    path == "/_ping" || (path.starts_with("/containers/") && path.ends_with("/stats"))
}

/// The requests of one build wait for each other, so in a queue they could wait forever. The
/// builder has its own bounds.
fn is_free_for_team(path: &str) -> bool {
    matches!(path, "/_ping" | "/build" | "/build/cancel" | "/session" | "/grpc")
        || path.starts_with("/shoal/v1/build/contexts/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::Permission;
    use futures_util::FutureExt as _;
    use shoal_model::CredentialId;
    use shoal_model::access::{Access, Grant, Role};

    fn viewer(name: &str) -> Caller {
        let access = Arc::new(Access::new(name, [Grant::new(Role::Viewer, Vec::new())]));
        let credential = Some(CredentialId::from_bits(1));
        Caller { access, credential, ..Caller::new(name, Permission::Write) }
    }

    #[test]
    fn only_pings_and_statistics_skip_the_queue_of_readers() {
        assert!(is_free_for_readers("/_ping") && is_free_for_readers("/containers/web/stats"));
        assert!(
            !["/tasks", "/tasks/stats", "/containers/json"].into_iter().any(is_free_for_readers)
        );
    }

    #[test]
    fn an_identity_that_holds_all_its_turns_keeps_nobody_else_waiting() {
        let turns = Turns::new();
        let take = |caller: &Caller| turns.take(caller, "/tasks").now_or_never();
        let mut held: Vec<_> = (0..IDENTITY_TURNS).map(|_| take(&viewer("ann"))).collect();
        assert!(held.iter().all(|turn| matches!(turn, Some(Some(_)))));
        assert!(take(&viewer("ann")).is_none());
        assert!(matches!(take(&viewer("bob")), Some(Some(_))));
        assert!(matches!(take(&Caller::new("proxy", Permission::Read)), Some(Some(_))));
        assert!(matches!(take(&Caller::new("root", Permission::Write)), Some(None)));
        held.pop();
        assert!(take(&viewer("ann")).is_some());
    }
}
