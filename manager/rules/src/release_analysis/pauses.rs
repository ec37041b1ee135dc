//! The periods in which requests say nothing about a release, so that its analysis must pause.

use shoal_model::NodeId;
use shoal_model::route::traffic_poll::Compared;
use std::collections::BTreeSet;
use std::time::Duration;

/// The maximum total length of a trial's pauses. It is long enough for a reboot, or for the proxy
/// to drop a client that reads nothing, and is within an update's default deadline.
const PAUSED_MAX: Duration = Duration::from_secs(180);
/// The proxies count as unavailable if none has responded to a poll for this long.
const AWAY_AFTER: Duration = Duration::from_millis(2_500);

/// The pauses of one trial. All times are by the loop's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The nodes whose last response reported that clients [hold](Compared::is_held) the new tasks,
    /// that is, keep them busy.
    holders: BTreeSet<NodeId>,
    /// The new version stopped responding while clients kept it busy, and has served nothing since.
    is_blocked: bool,
    answered_at: Option<Duration>,
    assessed_at: Option<Duration>,
    paused_for: Duration,
}

impl Pauses {
    pub(super) fn add(&mut self, node_id: NodeId, answer: &Compared, now: Duration) {
        self.answered_at = Some(now);
        if answer.is_held {
            self.holders.insert(node_id);
        } else {
            self.holders.remove(&node_id);
        }
        let new = &answer.tallies.new;
        self.is_blocked &= new.users().plus(new.probes).served == 0;
    }

    /// Whether downloads may be occupying all workers of the new version. A version that still
    /// responds, even with errors, has a free worker.
    pub(super) fn is_blocked(&mut self, is_silent: bool, nodes: &BTreeSet<NodeId>) -> bool {
        self.is_blocked = (self.is_blocked || is_silent) && !self.holders.is_disjoint(nodes);
        self.is_blocked
    }

    /// Whether no proxy counts requests or sends probes. `nodes` are those that should answer.
    pub(super) fn lacks_proxy(&self, nodes: &BTreeSet<NodeId>, now: Duration) -> bool {
        nodes.is_empty() || self.answered_at.is_none_or(|at| now >= at + AWAY_AFTER)
    }

    /// Counts the time since the last call as paused, and returns it. Returns `None` if `is_wanted`
    /// is false or the limit on pauses is reached.
    pub(super) fn take(&mut self, is_wanted: bool, now: Duration) -> Option<Duration> {
        let step = now.saturating_sub(self.assessed_at.replace(now).unwrap_or(now));
        let pause = (is_wanted && self.paused_for < PAUSED_MAX).then_some(step)?;
        self.paused_for += pause;
        Some(pause)
    }
}
