//! The connections and the requests that nodes send to tasks.
//!
//! Each proxy keeps sending requests to every task that it has in rotation. So after a task has
//! left, its last request stays open for the whole length of a request.

use super::contact::Contacts;
use crate::checks::{lease, lease_end};
use crate::world::World;
use shoal_model::TaskId;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// When the newest lease of each node ends, and the last time at which it had none.
    leases: BTreeMap<u64, (Duration, Duration)>,
}

impl Traffic {
    /// Records the nodes' leases. Discards the requests of a proxy whose node has a fault or no
    /// lease, because the managers can't learn of them.
    pub(super) fn follow(&mut self, world: &World, contacts: &Contacts, now: Duration) {
        for (number, machine) in world.machines() {
            let (until, lapsed_at) = self.leases.entry(number).or_default();
            *until = (*until).max(lease_end(world, number).unwrap_or_default());
            if *until <= now {
                *lapsed_at = now;
            }
            let is_heard = now < *until && contacts.is_connected(number);
            machine.overlay.with_requests(|open| open.retain(|_, end| is_heard && now < *end));
        }
    }

    /// Returns the nodes with a lease that still send new connections to a task that left rotation
    /// at `left_at`. As in the large scenario, the managers need not wait longer than one lease,
    /// nor for a node whose lease has lapsed since then. A removed node is excluded, because the
    /// other nodes drop it from the overlay.
    pub(super) fn senders(
        &self,
        world: &World,
        task: TaskId,
        left_at: Option<Duration>,
        now: Duration,
    ) -> impl Iterator<Item = u64> {
        let is_removed = move |number: u64| {
            let stored = world.newest().zip(world.node_id(number));
            world.with_plan(|plan| plan.removed.contains(&number))
                && stored.is_none_or(|(state, id)| state.node(id).is_none())
        };
        let sends = move |number: u64, lapsed_at: Duration| {
            world.machine(number).overlay.sends_to(task)
                && !is_removed(number)
                && lease_end(world, number).is_some_and(|end| now < end)
                && left_at.is_none_or(|left_at| lapsed_at < left_at && now < left_at + lease())
        };
        let leases = self.leases.iter();
        leases.filter(move |(number, (_, lapsed_at))| sends(**number, *lapsed_at)).map(|it| *it.0)
    }
}

/// Sends a request that ends at `end` from a node, if that has a proxy.
pub(super) fn send_request(world: &World, from: u64, task: TaskId, end: Duration) {
    let overlay = &world.machine(from).overlay;
    if overlay.state().proxy.own.is_some() {
        overlay.with_requests(|open| open.insert(task, end));
    }
}

pub(super) fn has_request(world: &World, task: TaskId) -> bool {
    world.machines().any(|(_, it)| it.overlay.with_requests(|open| open.contains_key(&task)))
}

pub(super) fn end_requests(world: &World, task: TaskId) {
    for (_, machine) in world.machines() {
        machine.overlay.with_requests(|open| open.remove(&task));
    }
}
