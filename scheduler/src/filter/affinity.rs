//! The filter for nodes that satisfy the task's affinity and anti-affinity rules.

use super::rule::{Filter, names};
use crate::cluster::Cluster;
use crate::node::{Candidate, NodeEntry};
use crate::relation::{AffinityDomain, Relation};
use crate::request::TaskRequest;
use shoal_model::task::RefusalKind;
use shoal_model::{Node, ServiceId};
use std::collections::BTreeMap;

pub(crate) struct AffinityFilter<'a> {
    request: &'a TaskRequest,
    others: Vec<Presence<'a>>,
    /// Whether the task is exempt from this filter, because it can run on only one node. Rejecting
    /// that node would not move the task, but would cause an outage.
    is_exempt: bool,
}

/// The number of one service's tasks in each affinity domain of a relation.
pub(crate) struct Presence<'a> {
    pub(crate) relation: &'a Relation,
    tasks: BTreeMap<AffinityDomain, u32>,
}

impl<'a> Presence<'a> {
    pub(crate) fn of(
        cluster: &Cluster,
        relation: &'a Relation,
        service: Option<ServiceId>,
    ) -> Self {
        let mut tasks = BTreeMap::new();
        for (&index, &count) in service.into_iter().flat_map(|id| cluster.service_use(id)) {
            if let Some(node) = cluster.node(index).node().filter(|node| Relation::counts(node)) {
                *tasks.entry(relation.place_of(node)).or_default() += count;
            }
        }
        Self { relation, tasks }
    }

    /// Returns how many of the tasks are in the same affinity domain as the node, according to the
    /// affinity's label.
    pub(crate) fn beside(&self, node: &Node) -> u32 {
        self.tasks.get(&self.relation.place_of(node)).copied().unwrap_or(0)
    }
}

impl<'a> AffinityFilter<'a> {
    pub(crate) fn new(cluster: &Cluster, request: &'a TaskRequest) -> Self {
        let relations = request.relations.iter();
        let others: Vec<_> =
            relations.map(|relation| Presence::of(cluster, relation, relation.other)).collect();
        let is_exempt =
            !others.is_empty() && (request.slot == 0 || cluster.volumes.has_one_home(request));
        Self { request, others, is_exempt }
    }

    /// Returns each relation with the number of violations for a task on `node`. For anti-affinity,
    /// that is the number of tasks that it should be apart from. For affinity, it is 1 if the task
    /// is not near the other service. The service's own task on `leaving` is not counted.
    pub(crate) fn misses(
        &self,
        node: &Node,
        leaving: Option<&Node>,
    ) -> impl Iterator<Item = (&'a Relation, u32)> {
        self.others.iter().map(move |presence| {
            let relation = presence.relation;
            let is_own_place = self.request.is_own(relation)
                && leaving.is_some_and(|it| relation.place_of(it) == relation.place_of(node));
            let tasks = presence.beside(node).saturating_sub(is_own_place.into());
            (relation, if relation.is_near() { u32::from(tasks == 0) } else { tasks })
        })
    }

    /// Returns the sum of [`Self::misses`] over the hard rules if `of_rules` is set, and otherwise
    /// over the preferences.
    pub(crate) fn missed(&self, of_rules: bool, node: &Node, leaving: Option<&Node>) -> u32 {
        let chosen = self.misses(node, leaving).filter(|(it, _)| it.is_rule() == of_rules);
        chosen.fold(0, |sum, (_, misses)| sum.saturating_add(misses))
    }

    /// Returns how badly a new task on the node would violate the affinity preferences.
    pub(crate) fn rank(&self, candidate: Candidate<'_>) -> u16 {
        let node = candidate.node.node().filter(|_| !self.others.is_empty());
        node.map_or(0, |node| self.missed(false, node, None).try_into().unwrap_or(u16::MAX))
    }

    /// The advice for a user whose task can't meet `relation`. `lacks_label` says that a refused
    /// node does not have the relation's label.
    fn fix(&self, relation: &Relation, lacks_label: bool) -> String {
        let owner = relation.declared_by.as_ref().unwrap_or(&self.request.service_name);
        let other = relation.other_name();
        let remedy = match (relation.is_near(), &relation.affinity.label) {
            (true, _) if relation.other.is_none() => format!("create service `{other}`"),
            (_, Some(label)) if lacks_label => format!(
                "give each node the label `{label}` with `shoal node update --label-add \
                 {label}=VALUE NODE`"
            ),
            (true, _) => {
                format!("see `shoal svc ps {other}`, and free up capacity next to its tasks")
            }
            (false, None) => "add a node".to_owned(),
            (false, Some(label)) => format!("add a node with another value of the label `{label}`"),
        };
        let flag = relation.affinity.to_string().replacen(' ', "-add ", 1);
        format!("{remedy}, or make the rule a preference: `shoal svc update {flag},prefer {owner}`")
    }
}

impl Filter for AffinityFilter<'_> {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Affinity
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        self.others.is_empty()
            || self.is_exempt
            || candidate.node.node().is_some_and(|node| self.missed(true, node, None) == 0)
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let mut reasons = Vec::new();
        let mut fix = None;
        for presence in self.others.iter().filter(|it| it.relation.is_rule()) {
            let relation = presence.relation;
            let other = presence.relation.other_name();
            let breaks = |entry: &&NodeEntry| {
                entry.node().is_none_or(|node| (presence.beside(node) > 0) != relation.is_near())
            };
            let nodes = names(refused.iter().copied().filter(breaks));
            if nodes.is_empty() {
                continue;
            }
            let place = relation.affinity.label.as_ref();
            let place = place.map_or("on".to_owned(), |label| format!("in the same `{label}` as"));
            let fact = match (relation.is_near(), relation.other) {
                (true, None) => format!("there is no service `{other}`"),
                (true, Some(_)) => format!("`{other}` has no task {place} {nodes}"),
                (false, _) => format!("`{other}` has a task {place} {nodes}"),
            };
            reasons.push(format!("{relation}: {fact}"));
            let lacks_label = relation.affinity.label.as_ref().is_some_and(|label| {
                let mut nodes = refused.iter().copied().filter(breaks).filter_map(NodeEntry::node);
                nodes.any(|node| !node.spec.labels.contains_key(label))
            });
            fix.get_or_insert_with(|| self.fix(relation, lacks_label));
        }
        (reasons.join("; "), fix.unwrap_or_default())
    }
}
