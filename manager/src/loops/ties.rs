//! The part of the scheduler's pass that keeps each [group](shoal_rules::data::colocation) on one
//! node.
//!
//! A *placeholder* is a request that reserves the resources of several members. The scheduler
//! places it like a task. That either chooses a group's node, or reserves capacity there for
//! members that `depends_on` releases later. A placeholder exists only in the scheduler's view, and
//! only during one pass.

use shoal_model::{NodeId, ServiceId, Task, TaskId, TaskSpec, Timestamp};
use shoal_rules::data::colocation::{Group, Groups, Needs};
use shoal_rules::data::preferred_node;
use shoal_rules::data::uploaded_mounts::placement;
use shoal_rules::task::capacity;
use shoal_scheduler::{Cluster, TaskRequest, Tie, schedule};
use shoal_store::State;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The nodes of the groups during one pass.
pub(super) struct Ties<'a> {
    state: &'a State,
    now: Timestamp,
    groups: Groups<'a>,
    /// The groups that were looked at, by the name of the first member.
    known: BTreeMap<&'a str, (Rc<Group<'a>>, Arc<Tie>)>,
    /// The services of the placeholders that are in the view. Their ids count from 1.
    placeholders: Vec<ServiceId>,
}

impl<'a> Ties<'a> {
    /// Starts with the groups that already have a node and are waiting for more members.
    pub(super) fn new(state: &'a State, now: Timestamp) -> Self {
        let mut groups = Groups::new(state);
        let mut known = BTreeMap::new();
        for stack in state.stacks().filter(|stack| stack.current.state.is_running()) {
            for group in groups.of_stack(&stack.name) {
                if awaited(group) != Needs::default() && group.home(state).is_some() {
                    known.insert(key(group), (Rc::clone(group), Arc::new(group.tie(state))));
                }
            }
        }
        Self { state, now, groups, known, placeholders: Vec::new() }
    }

    /// Returns a task's co-location constraint. If its group has no node yet, the first task
    /// chooses one for all members.
    pub(super) fn of(
        &mut self,
        cluster: &mut Cluster,
        task: &Task,
        request: &TaskRequest,
    ) -> Option<Arc<Tie>> {
        let state = self.state;
        let group = self.groups.of_service(task.service_id).filter(|it| it.binds(state, task))?;
        if let Some((_, tie)) = self.known.get(key(&group)) {
            return Some(Arc::clone(tie));
        }
        let mut tie = group.tie(state);
        if group.home(state).is_none() {
            let needs = group.needs(|_| true);
            let mut whole = self.placeholder(ServiceId::MAX, &group, needs, Arc::new(tie.clone()));
            whole.networked = request.networked;
            whole.relations.extend(request.relations.iter().filter(|it| !it.is_rule()).cloned());
            whole.last_node = request.last_node;
            // With only one candidate node there is nothing to choose, and that node's own refusals
            // are more informative.
            let only = tie.nodes.first().copied().filter(|_| tie.nodes.len() == 1);
            let mut members = state.tasks_unassigned().filter(|it| group.has(it.service_id));
            let node_id =
                members.find_map(|member| preferred_node::of(state, member)).or_else(|| {
                    group
                        .members
                        .iter()
                        .find_map(|it| placement::written_node(state, &it.spec.task))
                });
            let services = group.members.iter().filter_map(|member| member.service);
            let need = services.map(|service| capacity::need(state, service.id)).sum();
            cluster.memory.set_need(ServiceId::MAX, need);
            let at_home =
                node_id.and_then(|_| self.place(cluster, TaskRequest { node_id, ..whole.clone() }));
            let chosen = at_home.or_else(|| self.place(cluster, whole)).or(only);
            cluster.memory.set_need(ServiceId::MAX, 0);
            if chosen.is_none() && !tie.nodes.is_empty() {
                tie.reason.push_str(", but no node currently has enough capacity for all of them");
            }
            tie.nodes = Vec::from_iter(chosen);
            // Add a placeholder for the task on the chosen node. The task itself is placed later,
            // but the next group may prefer to avoid its node.
            if !request.relations.is_empty() {
                let tie = Arc::new(tie.clone());
                let marker = self.placeholder(task.service_id, &group, Needs::default(), tie);
                self.place(cluster, marker);
            }
        }
        let tie = Arc::new(tie);
        self.known.insert(key(&group), (group, Arc::clone(&tie)));
        Some(tie)
    }

    /// Whether any group takes part in this pass.
    pub(super) fn has_groups(&self) -> bool {
        !self.known.is_empty()
    }

    /// Keeps capacity for the members that do not exist yet, until [`Self::free_capacity`].
    pub(super) fn keep_capacity(&mut self, cluster: &mut Cluster) {
        for (group, tie) in self.known.clone().into_values() {
            let needs = awaited(&group);
            if needs != Needs::default() {
                let request = self.placeholder(ServiceId::MAX, &group, needs, tie);
                self.place(cluster, request);
            }
        }
    }

    /// Takes all placeholders out of the view.
    pub(super) fn free_capacity(&mut self, cluster: &mut Cluster) {
        for (bits, service_id) in (1..).zip(std::mem::take(&mut self.placeholders)) {
            cluster.release(service_id, TaskId::from_bits(bits));
        }
    }

    fn place(&self, cluster: &mut Cluster, request: TaskRequest) -> Option<NodeId> {
        schedule(cluster, &[request], self.now).placements.pop().map(|(_, node_id)| node_id)
    }

    fn placeholder(
        &mut self,
        service_id: ServiceId,
        group: &Group<'_>,
        needs: Needs,
        tie: Arc<Tie>,
    ) -> TaskRequest {
        self.placeholders.push(service_id);
        let mut spec = TaskSpec { generic_resources: needs.generic, ..TaskSpec::default() };
        spec.resources.reservations = needs.resources;
        // Add the members' plugin mounts, because the node must have the plugins of all members.
        // The placeholder has no slot, so this binds no volume.
        let mounts = group.members.iter().flat_map(|member| &member.spec.task.container.mounts);
        spec.container.mounts.extend(mounts.filter(|mount| mount.plugin().is_some()).cloned());
        TaskRequest {
            task_id: TaskId::from_bits(self.placeholders.len() as u128),
            service_id,
            service_name: key(group).to_owned(),
            slot: 0,
            spec_version: 0,
            spec: Arc::new(spec),
            host_ports: needs.ports,
            networked: false,
            node_id: None,
            last_node: None,
            is_followed: false,
            relations: Vec::new(),
            tie: Some(tie),
        }
    }
}

fn awaited(group: &Group<'_>) -> Needs {
    group.needs(|member| member.service.is_none())
}

fn key<'a>(group: &Group<'a>) -> &'a str {
    group.members.first().map_or("", |member| member.spec.name.as_str())
}
