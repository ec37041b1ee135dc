//! The paths that a version needs on nodes. The store does not know which of them exist.

use shoal_model::control::NeededBind;
use shoal_model::spec::{MountKind, TaskSpec};
use shoal_model::stack::Item;
use shoal_model::{NodeId, ServiceMode, ServiceSpec};
use shoal_scheduler::{constraint, platform_matches};
use shoal_store::State;

/// Bounds on the questions that one deployment causes. Further binds and nodes are not checked.
const BINDS_MAX: usize = 100;
const NODES_MAX: usize = 50;

/// A node that lacks these paths gives the task the socket of its own daemon.
const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// The binds of the services among `items`, each with the nodes on which its tasks may run.
pub(crate) fn needed(state: &State, items: &[&Item]) -> Vec<NeededBind> {
    let services = items.iter().filter_map(|item| Some((&item.place, &item.service()?.spec)));
    let binds = services.flat_map(|(place, spec)| {
        sources(&spec.task).map(move |source| NeededBind {
            place: place.clone(),
            service: spec.name.clone(),
            source: source.clone(),
            nodes: possible_nodes(state, spec),
        })
    });
    binds.take(BINDS_MAX).collect()
}

/// The sources that must exist. One with a template differs from task to task, and is left out.
pub fn sources(task: &TaskSpec) -> impl Iterator<Item = &String> {
    task.container.mounts.iter().filter_map(|mount| {
        let MountKind::Bind { source, .. } = &mount.kind else { return None };
        let is_provided = mount.options.create_source || DOCKER_SOCKETS.contains(&source.as_str());
        (!is_provided && !source.contains("{{")).then_some(source)
    })
}

fn possible_nodes(state: &State, spec: &ServiceSpec) -> Vec<(NodeId, String)> {
    let placement = &spec.task.placement;
    let Ok(constraints) = constraint::parse(&placement.constraints) else { return Vec::new() };
    let eligible = state.nodes().filter(|node| {
        node.takes_tasks()
            && platform_matches(&placement.platforms, node)
            && constraints.iter().all(|constraint| constraint.matches(node))
    });
    let mut nodes: Vec<_> = eligible.collect();
    // A single task stays with the data of its volume.
    let has_data = |id: NodeId| {
        spec.task.named_volumes().any(|volume| state.volume_by_name(id, volume).is_some())
    };
    let is_single = spec.mode == ServiceMode::Replicated { replicas: 1 };
    if is_single && nodes.iter().any(|node| has_data(node.id)) {
        nodes.retain(|node| has_data(node.id));
    }
    nodes.iter().take(NODES_MAX).map(|node| (node.id, node.display_name())).collect()
}
