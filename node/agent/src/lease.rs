//! The fencing lease: until when tasks with `--on-partition stop` may run.
//!
//! A lease starts when the heartbeat was sent, not when its response arrived, because the manager
//! can't have received the heartbeat any earlier than that. It is measured in CLOCK_BOOTTIME, which
//! keeps counting while the machine is suspended. The shim of each fenced container enforces the
//! deadline, even if this process is dead or frozen.

use crate::runtime::TaskRuntime;
use shoal_model::primitives::fencing;
use shoal_model::spec::OnPartition;
use shoal_model::{ContainerId, Task};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::warn;

/// One grant of the lease. All times are nanoseconds of CLOCK_BOOTTIME.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// When the node sent the heartbeat that requested this grant.
    pub asked_at_ns: u64,
    /// From this time on, fenced containers get their stop signal, and none is started.
    pub expires_at_ns: u64,
    /// When fenced containers are killed.
    pub kill_at_ns: u64,
}

impl Grant {
    /// Creates the grant from the response to a heartbeat that was sent at `asked_at_ns`.
    pub fn new(asked_at_ns: u64, fence_timeout: Duration) -> Self {
        let after = |time: Duration| {
            asked_at_ns.saturating_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
        };
        Self {
            asked_at_ns,
            expires_at_ns: after(fencing::signal_after(fence_timeout)),
            kill_at_ns: after(fence_timeout),
        }
    }

    /// Whether this grant replaces `held`. Responses may arrive out of order, and a deadline must
    /// never move backwards.
    pub fn replaces(self, held: Option<Self>) -> bool {
        held.is_none_or(|held| self.kill_at_ns > held.kill_at_ns)
    }

    /// Whether a container of the task may start at `now_ns`: either the task is not fenced, or the
    /// grant `held` has not expired.
    pub fn lets_run(held: Option<Self>, task: &Task, now_ns: u64) -> bool {
        task.on_partition != OnPartition::Stop || held.is_some_and(|grant| grant.is_alive(now_ns))
    }

    const fn is_alive(self, now_ns: u64) -> bool {
        now_ns < self.expires_at_ns
    }
}

/// The newest grant. Clones share it.
#[derive(Debug, Clone)]
pub struct Lease(Arc<watch::Sender<Option<Grant>>>);

impl Default for Lease {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Lease {
    /// Renews the lease, because a heartbeat that was sent at `asked_at_ns` has been answered.
    pub fn renew(&self, asked_at_ns: u64, fence_timeout: Duration) {
        let grant = Grant::new(asked_at_ns, fence_timeout);
        self.0.send_if_modified(|held| {
            let later = grant.replaces(*held);
            if later {
                *held = Some(grant);
            }
            later
        });
    }

    /// Returns the newest grant, or `None` if the agent has received none since it started.
    pub fn grant(&self) -> Option<Grant> {
        *self.0.borrow()
    }

    /// Returns the time at which fenced containers are killed unless the lease is renewed.
    pub fn deadline(&self) -> Option<u64> {
        self.grant().map(|grant| grant.kill_at_ns)
    }

    /// Whether the lease is valid at `now_ns`.
    pub fn is_alive(&self, now_ns: u64) -> bool {
        self.grant().is_some_and(|grant| grant.is_alive(now_ns))
    }

    /// Returns a receiver that is notified of each lease renewal.
    pub fn subscribe(&self) -> watch::Receiver<Option<Grant>> {
        self.0.subscribe()
    }

    /// Extends a container's fencing deadline after each lease renewal. Runs until dropped.
    pub(crate) async fn extend(&self, runtime: &dyn TaskRuntime, id: ContainerId) -> ! {
        let mut deadlines = self.subscribe();
        loop {
            let deadline = deadlines.borrow_and_update().map(|grant| grant.kill_at_ns);
            if let Some(deadline) = deadline
                && let Err(err) = runtime.renew(id, deadline).await
            {
                // The next renewal tries again; if none succeeds, the container dies at its
                // deadline.
                warn!(container_id = %id, err = %err, "failed to renew the fencing deadline of a \
                     container");
            }
            if deadlines.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_from_the_question_and_never_moves_back() {
        let lease = Lease::default();
        assert!(!lease.is_alive(0));
        lease.renew(1_000, Duration::from_nanos(500));
        lease.renew(400, Duration::from_nanos(500));
        assert_eq!(lease.deadline(), Some(1_500));
        assert!(lease.is_alive(1_499));
        assert!(!lease.is_alive(1_500));
    }

    #[test]
    fn a_lease_expires_with_the_stop_signal() {
        const SECOND_NS: u64 = 1_000_000_000;
        let lease = Lease::default();
        lease.renew(0, fencing::TIMEOUT_DEFAULT);
        assert!(lease.is_alive(10 * SECOND_NS - 1) && !lease.is_alive(10 * SECOND_NS));
        assert_eq!(lease.deadline(), Some(15 * SECOND_NS));
    }
}
