//! Queries about affinities, and about the services whose tasks may be rebalanced.

use super::indexes::Indexes;
use super::state::State;
use super::tasks::holds_node;
use shoal_model::spec::placement::{Affinity, AffinityKind, Move};
use shoal_model::{Service, ServiceId, Task, TaskState};
use shoal_scheduler::Relation;
use std::sync::Arc;

/// Whether the leader must consider rebalancing the service's tasks.
fn is_levelled(service: &Service) -> bool {
    service.spec.auto_rebalance
        || service.rebalance.requested_at.is_some()
        || service.spec.affinities.iter().any(|affinity| !affinity.is_preference)
}

/// Indexes a service that is not being removed.
pub(crate) fn add(service: &Service, indexes: &mut Indexes) {
    for affinity in &service.spec.affinities {
        indexes.affinities.insert((affinity.service.clone(), service.id));
    }
    indexes.services_levelled.extend(is_levelled(service).then_some(service.id));
    indexes.services_moving.extend(service.rebalance.current.map(|_| service.id));
}

pub(crate) fn remove(service: &Service, indexes: &mut Indexes) {
    for affinity in &service.spec.affinities {
        indexes.affinities.remove(&(affinity.service.clone(), service.id));
    }
    indexes.services_levelled.remove(&service.id);
    indexes.services_moving.remove(&service.id);
}

pub(crate) fn is_indexed_alike(one: &Service, other: &Service) -> bool {
    one.spec.affinities == other.spec.affinities
        && is_levelled(one) == is_levelled(other)
        && one.rebalance.current.is_some() == other.rebalance.current.is_some()
}

impl State {
    /// Whether any service has an affinity. Most clusters have none, so the other affinity queries
    /// can be skipped.
    pub fn has_affinities(&self) -> bool {
        !self.indexes.affinities.is_empty()
    }

    /// The affinities that apply to the service's tasks: its own, other services' anti-affinities
    /// to it, and a preference to avoid the nodes of its replica group.
    pub fn relations(&self, service: &Service) -> Vec<Relation> {
        let own = service.spec.affinities.iter().map(|affinity| Relation {
            affinity: affinity.clone(),
            declared_by: None,
            other: self.service_by_name(&affinity.service).map(|other| other.id),
        });
        // Use the group's candidates rather than a complete group, because a deployment may create
        // the services of a group one after the other.
        let peers = self.group_candidates(service).into_iter().filter(|it| it.id != service.id);
        let peers = peers.map(|peer| Relation {
            affinity: Affinity {
                kind: AffinityKind::Apart,
                service: peer.spec.name.clone(),
                label: None,
                is_preference: true,
            },
            declared_by: None,
            other: Some(peer.id),
        });
        own.chain(self.relations_to(service, AffinityKind::Apart)).chain(peers).collect()
    }

    /// The affinities of one kind that other services declare towards this service.
    pub fn relations_to(&self, service: &Service, kind: AffinityKind) -> Vec<Relation> {
        if !self.has_affinities() {
            return Vec::new();
        }
        let name = &service.spec.name;
        let range = (name.clone(), ServiceId::MIN)..=(name.clone(), ServiceId::MAX);
        let others = self.indexes.affinities.range(range).filter_map(|(_, id)| self.service(*id));
        let relations = others.filter(|other| other.id != service.id).flat_map(|other| {
            let all = other.spec.affinities.iter();
            all.filter(move |affinity| affinity.kind == kind && affinity.service == *name).map(
                move |affinity| Relation {
                    affinity: affinity.clone(),
                    declared_by: Some(other.spec.name.clone()),
                    other: Some(other.id),
                },
            )
        });
        relations.collect()
    }

    /// The services that are rebalanced automatically or on request, or that declare a required
    /// affinity.
    pub fn services_levelled(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.indexes.services_levelled.iter().filter_map(|id| self.service(*id))
    }

    /// The services that have a task being moved.
    pub fn services_moving(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.indexes.services_moving.iter().filter_map(|id| self.service(*id))
    }

    /// Returns the service's current task move (rebalancing), as long as the old task is still
    /// serving. During that time the new task is on trial, and does not count as its slot's task.
    /// Afterwards it is an ordinary task.
    pub fn move_on_trial(&self, service: &Service) -> Option<Move> {
        let is_present = |old: &Arc<Task>| {
            let node = old.node_id.and_then(|id| self.node(id));
            old.desired == TaskState::Running
                && holds_node(old)
                && node.is_some_and(|node| Relation::counts(node))
        };
        service.rebalance.current.filter(|it| self.task(it.old).is_some_and(is_present))
    }
}
