//! The placement rules, checked against the store. Every scheduler filter has a counterpart here,
//! except the filter for mesh membership: a node never leaves the mesh, so a stale plan can't be
//! wrong about that.

use super::state::State;
use super::tasks::{holds_node, host_ports, slot_of};
use shoal_model::cluster::node::DiskShortage;
use shoal_model::primitives::resources::{GenericResource, generic_need};
use shoal_model::spec::PublishMode;
use shoal_model::spec::placement::AffinityKind;
use shoal_model::volume::claimed;
use shoal_model::{Node, NodeId, Service, ServiceId, Task, TaskId, TaskSpec, TaskState};
use shoal_scheduler::{AffinityDomain, PathObstacle, Relation, constraint, platform_matches};
use std::collections::BTreeSet;

/// Why a node can't take a task.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Misfit {
    #[error("the task is no longer wanted")]
    Unwanted,
    #[error("the task belongs to another node")]
    OtherNode,
    #[error("the node has left")]
    NodeGone,
    #[error("the node is shutting down")]
    ShuttingDown,
    #[error("the node is {state} and {availability}")]
    Unavailable { state: &'static str, availability: &'static str },
    #[error("the node is {shortage}")]
    Disk { shortage: DiskShortage },
    #[error("it would break {relation}")]
    Affinity { relation: String },
    #[error("its reservations exceed the free resources")]
    Resources,
    #[error("the node has less than {wanted} of `{kind}` free")]
    GenericResource { wanted: u64, kind: String },
    #[error("port {port}/{protocol} is used by task `{holder}`")]
    Port { port: u16, protocol: &'static str, holder: TaskId },
    #[error("its volume `{name}` is on node `{home}`")]
    Volume { name: String, home: NodeId },
    #[error("it bind-mounts `{path}`, which is not known to exist on the node")]
    MissingPath { path: String },
    #[error("its data in `{path}` is on another node: see `shoal node assign-path --help`")]
    PathElsewhere { path: String },
    #[error("its image is for another platform")]
    Platform,
    #[error(transparent)]
    InvalidConstraint(#[from] constraint::ConstraintError),
    #[error("the node does not satisfy `{broken}`")]
    Constraint { broken: String },
    #[error("the limit of {limit} replicas per node is reached")]
    ReplicaLimit { limit: u64 },
    #[error("the node is not part of the mesh")]
    OutsideOfMesh,
}

/// The task that will stop before `task` starts. It does not count against the limit per node for
/// `task`.
pub fn predecessor<'a>(state: &'a State, task: &'a Task) -> Option<&'a Task> {
    let service = state.service(task.service_id)?;
    if task.desired != TaskState::Ready || service.starts_first() {
        return None;
    }
    state.tasks_beside(task).find(|old| stays(old))
}

/// The node of the most recent earlier task that was assigned in the same slot as `task`.
pub fn last_node(state: &State, task: &Task) -> Option<NodeId> {
    let assigned = state.tasks_beside(task).filter(|task| task.status.state >= TaskState::Assigned);
    assigned
        .filter_map(|task| Some((task.meta.created_at, task.id, task.node_id?)))
        .max()
        .map(|it| it.2)
}

/// Checks that the node can take the task, now or once `without`, a task on that node, has stopped.
pub fn check_fit(
    state: &State,
    task: &Task,
    node_id: NodeId,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    if task.desired > TaskState::Running {
        return Err(Misfit::Unwanted);
    }
    if task.node_id.is_some_and(|own| own != node_id) {
        return Err(Misfit::OtherNode);
    }
    let node = state.node(node_id).ok_or(Misfit::NodeGone)?;
    if node.is_shutting_down() {
        return Err(Misfit::ShuttingDown);
    }
    if !node.takes_tasks() {
        return Err(Misfit::Unavailable {
            state: node.status.state.as_str(),
            availability: node.spec.availability.as_str(),
        });
    }
    check_disk(state, task, node)?;
    check_space(state, task, node, without)?;
    check_affinities(state, task, node, without)?;
    check_homes(state, task, node_id)
}

/// Checks the affinity and anti-affinity rules (`--near` and `--apart`). They never exclude the
/// only node on which a task can run.
pub fn check_affinities(
    state: &State,
    task: &Task,
    node: &Node,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    if !state.has_affinities() || task.slot == 0 || task.one_off.is_some() {
        return Ok(());
    }
    let slot = slot_of(task);
    let mut volumes =
        task.spec.named_volumes().filter_map(|volume| state.volume_by_name(node.id, volume));
    if volumes.any(|volume| {
        volume.bound_slots.contains(&slot)
            || claimed([&**volume].into_iter(), slot, &task.service_name).is_some()
    }) {
        return Ok(());
    }
    let without = without.or_else(|| predecessor(state, task));
    let relations = state.service(task.service_id).map(|service| state.relations(service));
    let mut rules = relations.iter().flatten().filter(|it| it.is_rule());
    rules.try_for_each(|rule| check_relation(state, rule, node, without))
}

/// Whether tasks with an affinity to `service` run in the affinity domain of `node`, and depend on
/// `task` being placed there. An older task of `service` does not satisfy their affinity, because
/// the update replaces that task too.
pub fn is_followed(state: &State, service: &Service, task: &Task, node: &Node) -> bool {
    let is_peer = |it: &Task| it.slot != task.slot && it.spec_version == task.spec_version;
    state.relations_to(service, AffinityKind::Near).iter().any(|relation| {
        relation.other.is_some_and(|id| has_task(state, id, relation, node, |_| true))
            && !has_task(state, service.id, relation, node, is_peer)
    })
}

/// Whether the service has a task that passes the `counts` filter and will stay in the affinity
/// domain of `node`. The relation defines the domain: a node, or a label value.
fn has_task(
    state: &State,
    service_id: ServiceId,
    relation: &Relation,
    node: &Node,
    counts: impl Fn(&Task) -> bool,
) -> bool {
    let counts = |task: &Task| task.service_id == service_id && stays(task) && counts(task);
    match relation.place_of(node) {
        AffinityDomain::Node(id) => state.tasks_by_node(id).any(|task| counts(task)),
        place @ AffinityDomain::Label(_) => {
            let tasks = state.tasks_by_service(service_id).filter(|task| counts(task));
            let mut nodes = tasks.filter_map(|task| state.node(task.node_id?));
            nodes.any(|node| Relation::counts(node) && relation.place_of(node) == place)
        }
    }
}

/// Checks that one more task on the node meets the relation, once `without` has stopped.
pub fn check_relation(
    state: &State,
    relation: &Relation,
    node: &Node,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    let counts = |other: &Task| without.is_none_or(|gone| gone.id != other.id);
    let is_present = relation.other.is_some_and(|id| has_task(state, id, relation, node, counts));
    if is_present == relation.is_near() {
        Ok(())
    } else {
        Err(Misfit::Affinity { relation: relation.to_string() })
    }
}

/// The part of [`check_fit`] that does not depend on where the task and its volumes are now.
pub fn check_space(
    state: &State,
    task: &Task,
    node: &Node,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    check_resources(state, task, node, without)?;
    check_generic_resources(state, task, node, without)?;
    check_ports(state, task, node.id, without)?;
    check_replicas(state, task, node.id, without)?;
    check_properties(task, node)?;
    check_paths(state, &task.service_name, &task.spec, task.slot, node)
}

/// Checks that the source paths of this slot's bind mounts exist on the node, and that their data
/// is not on another node.
pub fn check_paths(
    state: &State,
    service: &str,
    spec: &TaskSpec,
    slot: u64,
    node: &Node,
) -> Result<(), Misfit> {
    for limit in state.path_limits(spec, (service, slot)) {
        let Some(obstacle) = limit.obstacle(node.id) else { continue };
        let path = limit.bind.source.to_owned();
        return Err(match obstacle {
            PathObstacle::Missing | PathObstacle::Unanswered => Misfit::MissingPath { path },
            PathObstacle::DataElsewhere => Misfit::PathElsewhere { path },
        });
    }
    Ok(())
}

/// Checks the node's free disk space. A node that is low on space accepts a task only if it has the
/// task's data, or ran the task's predecessor.
fn check_disk(state: &State, task: &Task, node: &Node) -> Result<(), Misfit> {
    let Some(shortage) = node.disk_shortage() else { return Ok(()) };
    let is_here = |name| state.volume_by_name(node.id, name).is_some();
    if task.spec.named_volumes().any(is_here) || last_node(state, task) == Some(node.id) {
        return Ok(());
    }
    Err(Misfit::Disk { shortage })
}

fn check_resources(
    state: &State,
    task: &Task,
    node: &Node,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    let description = node.description.as_ref();
    let total = description.map_or_else(Default::default, |known| known.resources);
    let wanted = task.spec.resources.reservations;
    let mut usage = state.usage(node.id);
    if let Some(gone) = without.filter(|gone| holds_node(gone)) {
        usage.subtract(gone);
    }
    if usage.leaves_capacity(total, wanted) {
        return Ok(());
    }
    Err(Misfit::Resources)
}

fn check_generic_resources(
    state: &State,
    task: &Task,
    node: &Node,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    let reserved = &task.spec.generic_resources;
    let kinds_of_units = reserved.keys().filter_map(|key| Some(key.split_once('=')?.0));
    for kind in kinds_of_units.chain(reserved.keys().map(String::as_str)) {
        let wanted = generic_need(reserved, kind);
        let held = holders(state, node.id, without).map(|it| match kind.split_once('=') {
            Some(unit) => u64::from(
                it.named_resources.iter().any(|(kind, name)| kind == unit.0 && name == unit.1),
            ),
            None => generic_need(&it.spec.generic_resources, kind),
        });
        if held.fold(wanted, u64::saturating_add) > node.generic_count(kind) {
            return Err(Misfit::GenericResource { wanted, kind: kind.to_owned() });
        }
    }
    Ok(())
}

/// The named resource units that a task gets on a node where it fits: the units that it requests by
/// name, and then the first units that no other task uses.
pub(crate) fn named_resources(state: &State, task: &Task, node: &Node) -> Vec<(String, String)> {
    let named = task.spec.generic_resources.keys().filter_map(|key| key.split_once('='));
    let named: Vec<_> = named.map(|(kind, name)| (kind.to_owned(), name.to_owned())).collect();
    let mut chosen = named.clone();
    for (kind, wanted) in &task.spec.generic_resources {
        let Some(GenericResource::Named(names)) = node.generic_resource(kind) else { continue };
        let held: BTreeSet<_> = holders(state, node.id, None)
            .flat_map(|it| &it.named_resources)
            .chain(&named)
            .collect();
        let units = names.iter().map(|name| (kind.clone(), name.clone()));
        let wanted = usize::try_from(*wanted).unwrap_or(usize::MAX);
        chosen.extend(units.filter(|unit| !held.contains(unit)).take(wanted));
    }
    chosen
}

fn check_ports(
    state: &State,
    task: &Task,
    node_id: NodeId,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    for (protocol, port) in host_ports(task) {
        let declared = state
            .port_holder(node_id, protocol, port)
            .filter(|&id| without.is_none_or(|gone| gone.id != id));
        // A port that the node chose dynamically is recorded only in the task's status.
        let has_picked = |other: &&Task| {
            let mut ports = other.status.ports.iter().filter(|port| port.mode == PublishMode::Host);
            ports.any(|other| (other.protocol, other.published) == (protocol, port))
        };
        let picked = || holders(state, node_id, without).find(has_picked).map(|other| other.id);
        if let Some(holder) = declared.or_else(picked) {
            let protocol = protocol.as_str();
            return Err(Misfit::Port { port, protocol, holder });
        }
    }
    Ok(())
}

/// Checks that the slot's volumes are on this node. Slot 0 belongs to a global service, which has
/// separate volumes on each node.
fn check_homes(state: &State, task: &Task, node_id: NodeId) -> Result<(), Misfit> {
    if task.slot == 0 {
        return Ok(());
    }
    for name in task.spec.named_volumes() {
        match state.home_of(slot_of(task), name) {
            Some(home) if home != node_id => {
                return Err(Misfit::Volume { name: name.to_owned(), home });
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

/// Checks the platform and the constraints.
pub fn check_properties(task: &Task, node: &Node) -> Result<(), Misfit> {
    let placement = &task.spec.placement;
    if !platform_matches(&placement.platforms, node) {
        return Err(Misfit::Platform);
    }
    let constraints = constraint::parse(&placement.constraints)?;
    match constraints.iter().find(|constraint| !constraint.matches(node)) {
        Some(broken) => Err(Misfit::Constraint { broken: broken.to_string() }),
        None => Ok(()),
    }
}

fn check_replicas(
    state: &State,
    task: &Task,
    node_id: NodeId,
    without: Option<&Task>,
) -> Result<(), Misfit> {
    let limit = task.spec.placement.max_replicas_per_node;
    if limit == 0 {
        return Ok(());
    }
    let others = holders(state, node_id, without.or_else(|| predecessor(state, task)));
    let replicas = others.filter(|other| other.service_id == task.service_id && stays(other));
    if replicas.count() as u64 >= limit {
        return Err(Misfit::ReplicaLimit { limit });
    }
    Ok(())
}

fn holders<'a>(
    state: &'a State,
    node_id: NodeId,
    without: Option<&'a Task>,
) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_by_node(node_id).map(|task| &**task);
    tasks.filter(move |task| holds_node(task) && without.is_none_or(|gone| gone.id != task.id))
}

fn stays(task: &Task) -> bool {
    holds_node(task) && task.desired <= TaskState::Running && task.one_off.is_none()
}
