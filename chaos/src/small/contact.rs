//! Works out from the faults whether there is a leader, and which nodes can reach it.

use super::injector::ActiveFaults;
use super::schedule::{ClusterShape, FaultKind};
use crate::world::World;
use shoal_guarantees::{Contact, Node};
use shoal_model::messages::session::HELD_LEASE;
use shoal_model::{Availability, NodeState};
use shoal_store::State;
use shoal_store::consensus::Leadership;
use std::collections::BTreeMap;
use std::time::Duration;

const PARTITIONS: [FaultKind; 3] =
    [FaultKind::Partition, FaultKind::InboundPartition, FaultKind::OutboundPartition];

/// Identifies a leader with a quorum: its node, its term, and its manager's start count.
pub(super) type Reign = (u64, u64, u64);

/// The manager that really leads. One that is paused or has no quorum may still believe that it
/// does.
pub(super) fn reign(world: &World, cluster: ClusterShape, faults: &ActiveFaults) -> Option<Reign> {
    let node = world.leader()?;
    let is_sound = |node: &u64| {
        !faults.is_halted(*node) && (cluster.managers == 1 || !faults.has(*node, &PARTITIONS))
    };
    let has_quorum = (1..=cluster.managers).filter(is_sound).count() as u64 > cluster.managers / 2;
    let Leadership::Leader { term } = world.leadership(node)? else { return None };
    let (start, _) = world.store(node)?;
    (is_sound(&node) && has_quorum).then_some((node, term, start))
}

/// Remembers the faults of each node until it has recovered from them.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    /// For each node, the last time at which it had a fault, and the `Contact` state that the fault
    /// caused.
    troubled: BTreeMap<u64, (Duration, Contact)>,
    /// For each node, the last time at which the store showed it in an announced restart. Removing
    /// the node does not shorten the lease that it was granted for the restart.
    held_at: BTreeMap<u64, Duration>,
}

impl Contacts {
    /// Updates each node's contact state. A fault counts as active until the node gets a response
    /// to a later heartbeat, because until then the managers can't tell that it is over. It also
    /// stays active during a container start that the node began while out of contact.
    pub(super) fn follow(
        &mut self,
        world: &World,
        cluster: ClusterShape,
        faults: &ActiveFaults,
        now: Duration,
    ) {
        let state = world.newest();
        self.held_at.retain(|_, at| now < *at + HELD_LEASE);
        for node in 1..=cluster.nodes() {
            let stored = world.node_id(node).and_then(|id| state.as_ref()?.node(id));
            if stored.is_some_and(|it| it.hold_until.is_some()) {
                self.held_at.insert(node, now);
            } else if stored.is_some() {
                self.held_at.remove(&node);
            }
            if let Some(contact) = trouble(node, cluster, faults) {
                self.troubled.insert(node, (now, contact));
            } else if let Some((at, _)) = self.troubled.get(&node)
                && let Some(grant) = world.agent(node).and_then(|agent| agent.lease())
                && Duration::from_nanos(grant.asked_at_ns) > *at
                && !world.machine(node).engine.is_starting(now)
            {
                self.troubled.remove(&node);
            }
        }
    }

    pub(super) fn is_connected(&self, node: u64) -> bool {
        !self.troubled.contains_key(&node)
    }

    pub(super) fn describe(&self, world: &World, state: &State, number: u64) -> Node {
        let is_removed = world.with_plan(|plan| plan.removed.contains(&number));
        let stored = world.node_id(number).and_then(|id| state.node(id));
        // The managers drain a node that is up before they remove it, and wait for its tasks.
        if is_removed && stored.is_some_and(|it| it.spec.availability != Availability::Active) {
            let contact = Contact::Delayed;
            return Node {
                number,
                contact,
                is_eligible: false,
                is_declared_down: true,
                is_drain_overdue: false,
                is_unreachable: false,
            };
        }
        let is_declared_down = stored.is_none_or(|node| node.status.state == NodeState::Down);
        let contact = match (stored, self.troubled.get(&number)) {
            (None, _) if self.held_at.contains_key(&number) => Contact::Delayed,
            (None, _) => Contact::Lost,
            (Some(_), None) => Contact::Connected,
            (Some(_), Some(_)) if is_declared_down => Contact::Lost,
            (Some(node), Some(_)) if node.hold_until.is_some() => Contact::Delayed,
            (Some(_), Some((_, contact))) => *contact,
        };
        let is_eligible = stored.is_some_and(|node| node.spec.availability == Availability::Active);
        let is_unreachable = stored.is_some_and(|node| node.is_unreachable);
        Node {
            number,
            contact,
            is_eligible,
            is_declared_down,
            is_drain_overdue: false,
            is_unreachable,
        }
    }
}

/// Returns the `Contact` state that the active faults cause for a node, or `None` if it has no
/// fault.
fn trouble(node: u64, cluster: ClusterShape, faults: &ActiveFaults) -> Option<Contact> {
    let is_cut = |from, to| {
        let kinds = |one_way| [FaultKind::Partition, one_way];
        from != to
            && (faults.has(from, &kinds(FaultKind::OutboundPartition))
                || faults.has(to, &kinds(FaultKind::InboundPartition)))
    };
    let mut managers = (1..=cluster.managers).filter(|it| *it != node || cluster.managers == 1);
    if faults.has(node, &[FaultKind::Restart]) {
        Some(Contact::Delayed)
    } else if faults.is_halted(node) || managers.clone().all(|manager| is_cut(node, manager)) {
        Some(Contact::Lost)
    } else {
        // If only packets to the node are blocked, its heartbeats still arrive until it closes its
        // session.
        managers.all(|manager| is_cut(manager, node)).then_some(Contact::Delayed)
    }
}
