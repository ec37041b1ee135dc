//! Quotas that keep non-admin users from using up the concurrent calls from a manager to a node.
//!
//! A node accepts 256 ordinary calls from each manager, and 128 tunnels from all managers together.
//! The leader's own queries and those of admins need some of them.

use shoal_model::NodeId;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_spawn::semaphores::{Permit, Semaphores};
use std::sync::Arc;

/// The most ordinary calls that one user may have open to one node. All users together may have
/// twice as many.
const CALLS_PER_USER_MAX: usize = 96;
/// The most long calls that one user may have open to one node. All users together may have twice
/// as many.
const LONG_CALLS_PER_USER_MAX: usize = 40;

/// Counts the open calls that one manager has made for users who are not admins.
pub struct CallShares {
    ordinary: OpenCalls,
    long: OpenCalls,
}

/// One user's quota within [`CallShares`].
#[derive(Clone)]
pub struct CallShare {
    pub all: Arc<CallShares>,
    pub user: Arc<str>,
}

struct OpenCalls {
    of_user: Semaphores<(Arc<str>, Option<NodeId>)>,
    of_team: Semaphores<Option<NodeId>>,
}

impl Default for CallShares {
    fn default() -> Self {
        let calls = |count: usize| OpenCalls {
            of_user: Semaphores::new(count),
            of_team: Semaphores::new(2 * count),
        };
        Self { ordinary: calls(CALLS_PER_USER_MAX), long: calls(LONG_CALLS_PER_USER_MAX) }
    }
}

impl CallShare {
    /// Counts one more call, until the permits are dropped.
    pub(super) fn take(
        &self,
        node: Option<NodeId>,
        is_long: bool,
    ) -> Result<[Permit; 2], RpcError> {
        let (calls, what) = match is_long {
            true => (&self.all.long, "terminals, file transfers and forwarded connections"),
            false => (&self.all.ordinary, "log and event streams"),
        };
        let full = |who: &str| {
            let text = format!("{who} have too many {what} open to this node: close some of them");
            RpcError::new(ErrorCode::Unavailable, text)
        };
        let own =
            calls.of_user.try_take((Arc::clone(&self.user), node)).ok_or_else(|| full("you"))?;
        Ok([own, calls.of_team.try_take(node).ok_or_else(|| full("deployers and viewers"))?])
    }
}
