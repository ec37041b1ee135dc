//! Determines which host paths a stack version needs on which nodes. A task without placement rules
//! for its paths can run on any node.

use shoal_model::control::NeededBind;
use shoal_model::spec::{MountKind, TaskSpec};
use shoal_model::stack::Item;
use shoal_model::storage::host_path::{DOCKER_SOCKETS, is_of_system};
use shoal_model::{Node, NodeId, ServiceMode, ServiceSpec};
use shoal_scheduler::{constraint, platform_matches};
use shoal_store::State;

/// Maximum number of binds that one deployment queries the nodes about. `NODES_MAX` limits the
/// number of nodes. Further binds and nodes are not checked.
const BINDS_MAX: usize = 100;
const NODES_MAX: usize = 50;

/// Returns the bind mounts in `items` that have no placement rule, each with the nodes on which its
/// tasks may run.
pub(crate) fn needed(state: &State, items: &[&Item]) -> Vec<NeededBind> {
    let services = items.iter().filter_map(|item| Some((&item.place, &item.service()?.spec)));
    let binds = services.flat_map(|(place, spec)| {
        let has_rule = move |source: &str| {
            spec.task.host_binds().any(|it| it.source == source && it.rule.is_some())
        };
        sources(&spec.task).filter(move |source| !has_rule(source)).map(move |source| NeededBind {
            place: place.clone(),
            service: spec.name.clone(),
            source: source.clone(),
            nodes: possible_nodes(state, spec)
                .iter()
                .take(NODES_MAX)
                .map(|node| (node.id, node.display_name()))
                .collect(),
        })
    });
    binds.take(BINDS_MAX).collect()
}

/// Warns about each service, in a stack with Swarm's defaults, that could move to another node
/// without its bind mount's data.
pub fn warnings(state: &State, items: &[&Item]) -> Vec<String> {
    let specs = items.iter().filter_map(|item| Some(&item.service()?.spec));
    let warning = |spec: &ServiceSpec| {
        let mut loose = spec.task.host_binds().filter(|bind| bind.rule.is_none());
        let bind = loose.find(|bind| bind.is_writable && !is_of_system(bind.source))?;
        (spec.mode != ServiceMode::Global && possible_nodes(state, spec).len() > 1).then(|| {
            format!(
                "service `{}` would start on another node without the data it has written to \
                 `{}`: set `x-dialect: compose` at the top of the file to keep the service on the \
                 node with its data, or set `x-shared: true` on the mount if the path is shared \
                 storage",
                spec.name, bind.source
            )
        })
    };
    specs.filter_map(warning).collect()
}

/// Returns the bind sources that must exist. Sources with a template are omitted, since they differ
/// per task.
pub fn sources(task: &TaskSpec) -> impl Iterator<Item = &String> {
    task.container.mounts.iter().filter_map(|mount| {
        let MountKind::Bind { source, .. } = &mount.kind else { return None };
        let is_provided = mount.options.create_source || DOCKER_SOCKETS.contains(&source.as_str());
        (!is_provided && !source.contains("{{")).then_some(source)
    })
}

/// The nodes that could get a task of the service now.
pub(crate) fn possible_nodes<'a>(state: &'a State, spec: &ServiceSpec) -> Vec<&'a Node> {
    let placement = &spec.task.placement;
    let Ok(constraints) = constraint::parse(&placement.constraints) else { return Vec::new() };
    let eligible = state.nodes().filter(|node| {
        node.takes_tasks()
            && platform_matches(&placement.platforms, node)
            && constraints.iter().all(|constraint| constraint.matches(node))
    });
    let mut nodes: Vec<_> = eligible.map(|node| &**node).collect();
    // A service with a single replica stays on a node that already has its volume.
    let has_data = |id: NodeId| {
        spec.task.named_volumes().any(|volume| state.volume_by_name(id, volume).is_some())
    };
    let is_single = spec.mode == ServiceMode::Replicated { replicas: 1 };
    if is_single && nodes.iter().any(|node| has_data(node.id)) {
        nodes.retain(|node| has_data(node.id));
    }
    nodes
}
