//! Tracks how long each node has been silent. Has no clock of its own: `now` is passed in.

use shoal_model::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Time between two checks of all nodes while one of them is suspected to be down.
pub const TICK_PERIOD: Duration = Duration::from_millis(50);

/// How long a node that has announced a restart may be silent.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(60);

/// If a check runs more than this late, the leader was stalled, and could not receive anything
/// during that time either.
const LATENESS_IGNORED: Duration = Duration::from_millis(20);

/// A leader that was stalled for this long has lost its connections, so every node gets a fresh
/// node timeout.
const LATENESS_FORGIVEN_ALL: Duration = Duration::from_secs(1);

/// When each node was last heard from, counting only time in which this leader could receive.
///
/// A leader whose own timer fired late, because its process was stopped or its machine was busy,
/// must not declare nodes down because of that delay. So the delay is subtracted from every node's
/// time since last contact.
#[derive(Debug, Clone)]
pub struct Liveness {
    /// The contact time that is assumed for nodes that have not been heard yet.
    started: LastContact,
    /// The last call of [`Self::extend_grace`].
    arrival: Option<LastContact>,
    nodes: BTreeMap<NodeId, LastContact>,
    last_look: Instant,
    /// The total time for which this leader was stalled.
    deaf: Duration,
}

#[derive(Debug, Clone, Copy)]
struct LastContact {
    at: Instant,
    deaf: Duration,
    /// The last contact was the node's shutdown notice.
    signed_off: bool,
}

impl Liveness {
    /// Starts when the leader starts: every node has a full node timeout from here.
    pub fn new(now: Instant) -> Self {
        Self {
            started: LastContact { at: now, deaf: Duration::ZERO, signed_off: false },
            arrival: None,
            nodes: BTreeMap::new(),
            last_look: now,
            deaf: Duration::ZERO,
        }
    }

    /// Records that the node was heard from.
    pub fn record_contact(&mut self, node_id: NodeId, now: Instant) {
        let deaf = self.deaf;
        self.nodes.insert(node_id, LastContact { at: now, deaf, signed_off: false });
    }

    /// Gives all nodes that have not been heard yet a full node timeout from `now`.
    pub fn extend_grace(&mut self, now: Instant) {
        self.arrival = Some(LastContact { at: now, deaf: self.deaf, signed_off: false });
    }

    /// Whether the node has contacted this leader at all, even if only to announce its shutdown.
    pub fn knows(&self, node_id: NodeId) -> bool {
        self.nodes.contains_key(&node_id)
    }

    /// Records that the node has announced its shutdown. It no longer counts as in contact, but its
    /// node timeout starts only now. Otherwise the watchdog could declare it down while the
    /// announcement is being committed, and overwrite it.
    pub fn signed_off(&mut self, node_id: NodeId, now: Instant) {
        self.nodes.insert(node_id, LastContact { at: now, deaf: self.deaf, signed_off: true });
    }

    /// Stops tracking a node that was removed.
    pub fn forget(&mut self, node_id: NodeId) {
        self.nodes.remove(&node_id);
    }

    /// Detects stalls of this leader. It must be called regularly, `pause` after the last call. Any
    /// extra delay is not counted towards the node timeouts.
    pub fn look(&mut self, now: Instant, pause: Duration) {
        let late = now.saturating_duration_since(self.last_look).saturating_sub(pause);
        self.last_look = now;
        if late >= LATENESS_FORGIVEN_ALL {
            self.started = LastContact { at: now, deaf: self.deaf, signed_off: false };
            self.nodes.clear();
        } else if late > LATENESS_IGNORED {
            self.deaf += late;
        }
    }

    /// Returns how long the node has not been heard from, excluding time in which this leader could
    /// not receive.
    pub fn silence(&self, node_id: NodeId, now: Instant) -> Duration {
        let contact = self.nodes.get(&node_id).copied().unwrap_or(self.started);
        self.since(contact, now)
    }

    /// Returns the part of [`Self::silence`] that counts towards the node timeout: see
    /// [`Self::extend_grace`].
    pub fn unexcused_silence(&self, node_id: NodeId, now: Instant) -> Duration {
        let arrival = self.arrival.filter(|_| !self.knows(node_id));
        self.silence(node_id, now)
            .min(arrival.map_or(Duration::MAX, |arrival| self.since(arrival, now)))
    }

    /// Whether the node has contacted this leader during its term, and has not announced its
    /// shutdown.
    pub fn is_in_contact(&self, node_id: NodeId) -> bool {
        self.nodes.get(&node_id).is_some_and(|contact| !contact.signed_off)
    }

    fn since(&self, contact: LastContact, now: Instant) -> Duration {
        now.saturating_duration_since(contact.at)
            .saturating_sub(self.deaf.saturating_sub(contact.deaf))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::from_bits(1);

    fn at(start: Instant, ms: u64) -> Instant {
        start + Duration::from_millis(ms)
    }

    fn look_until(liveness: &mut Liveness, start: Instant, from: u64, until: u64) {
        for ms in (from..=until).step_by(50) {
            liveness.look(at(start, ms), TICK_PERIOD);
        }
    }

    #[test]
    fn silence_counts_from_the_last_sign_of_life() {
        let start = Instant::now();
        let mut liveness = Liveness::new(start);
        look_until(&mut liveness, start, 50, 1000);
        assert_eq!(liveness.silence(NODE, at(start, 1000)), Duration::from_secs(1));
        liveness.record_contact(NODE, at(start, 1000));
        assert!(liveness.is_in_contact(NODE));
        look_until(&mut liveness, start, 1050, 4000);
        assert_eq!(liveness.silence(NODE, at(start, 4000)), Duration::from_secs(3));
    }

    #[test]
    fn the_silence_of_a_node_that_signs_off_begins_with_its_goodbye() {
        let start = Instant::now();
        let mut liveness = Liveness::new(start);
        liveness.signed_off(NODE, at(start, 9000));
        assert!(!liveness.is_in_contact(NODE));
        assert_eq!(liveness.silence(NODE, at(start, 9050)), Duration::from_millis(50));
    }

    #[test]
    fn own_lateness_is_nobodys_silence() {
        let start = Instant::now();
        let mut liveness = Liveness::new(start);
        liveness.record_contact(NODE, start);
        look_until(&mut liveness, start, 50, 500);
        liveness.look(at(start, 1000), TICK_PERIOD);
        assert_eq!(liveness.silence(NODE, at(start, 1000)), Duration::from_millis(550));
    }

    #[test]
    fn a_long_stall_gives_everybody_a_fresh_limit() {
        let start = Instant::now();
        let mut liveness = Liveness::new(start);
        liveness.record_contact(NODE, start);
        liveness.look(at(start, 10_000), TICK_PERIOD);
        assert_eq!(liveness.silence(NODE, at(start, 10_000)), Duration::ZERO);
        look_until(&mut liveness, start, 10_050, 12_000);
        assert_eq!(liveness.silence(NODE, at(start, 12_000)), Duration::from_secs(2));
    }
}
