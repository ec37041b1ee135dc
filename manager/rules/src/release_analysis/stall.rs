//! Finds a new version that answers some requests and leaves the others hanging.
//!
//! This is the most common kind of hang: a lock or a connection pool is stuck, but probes still
//! succeed because the front page needs neither.

use super::evidence::{Evidence, Window};
use super::statistics::{
    LARGE_SHARE, at_worst, is_clearly_worse, leaves_unanswered, unanswered_share,
};
use shoal_model::NodeId;
use shoal_model::route::traffic_poll::{Counts, Tally, Versions};
use std::collections::BTreeSet;
use std::time::Duration;

/// The number of successful responses that show that a version has finished loading, provided that
/// few requests among them went unanswered.
const ANSWERS_FOR_RECOVERY: u64 = 5;
/// The time spans, in seconds, that are searched for `ANSWERS_FOR_RECOVERY` successful responses. A
/// quiet site needs a long span to get that many; a busy site needs only a short one.
const RECOVERY_SPANS_S: [u64; 4] = [2, 4, 8, 16];

/// Stall detection for one set of serving tasks. All times are by the loop's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Stall {
    /// The requests since the new version's first response, or since it last responded normally.
    /// Before its first response the version counts as silent, which is handled separately.
    evidence: Option<Evidence>,
    since: Option<Duration>,
}

impl Stall {
    pub(super) fn add(&mut self, node_id: NodeId, tallies: &Versions<Tally>) {
        if tallies.new.users().ended() > 0 || tallies.new.probes.served > 0 {
            self.evidence.get_or_insert_default();
        }
        if let Some(evidence) = &mut self.evidence {
            evidence.add(node_id, tallies);
        }
    }

    /// Records whether the new version is stalling now. `recent` contains the last few seconds of
    /// requests to the same tasks.
    pub(super) fn assess(
        &mut self,
        recent: &Window<Evidence>,
        nodes: &BTreeSet<NodeId>,
        now: Duration,
    ) {
        let Some(evidence) = &mut self.evidence else { return };
        let answers_well = |seconds: u64| {
            let latest = Evidence::joined(recent.last(Duration::from_secs(seconds), now));
            let new = latest.score().users.new;
            new.served >= ANSWERS_FOR_RECOVERY && unanswered_share(new) < LARGE_SHARE
        };
        if RECOVERY_SPANS_S.into_iter().any(answers_well) {
            *evidence = Evidence::default();
        }
        evidence.keep(nodes);
        let stalls = leaves_unanswered(evidence.score().users);
        self.since = stalls.then_some(self.since.unwrap_or(now));
    }

    /// Returns how long the new version has been stalling. `None` if it is not stalling.
    pub(super) fn lasted(&self, now: Duration) -> Option<Duration> {
        self.since.map(|since| now.saturating_sub(since))
    }

    /// Whether most requests have failed or hang since the new version last answered well.
    pub(super) fn is_most(&self) -> bool {
        self.evidence.as_ref().is_some_and(|all| is_worse(all.score().users))
    }

    /// Whether most requests have failed or hang, even if any single client, path or node is
    /// excluded.
    pub(super) fn is_widespread(&self, has_second_node: bool) -> bool {
        let evidence = self.evidence.as_ref();
        evidence.is_some_and(|all| all.client_views(has_second_node).into_iter().all(is_worse))
    }
}

fn is_worse(view: Versions<Counts>) -> bool {
    is_clearly_worse(Versions { new: at_worst(view.new), ..view }, false)
}
