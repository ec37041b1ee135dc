//! Resolves conflicts over host names and WireGuard keys: each stays with the node that already has
//! it.

use super::description::NODE_HOSTNAME_BYTES_MAX;
use shoal_model::spec::MountKind;
use shoal_model::{Node, NodeDescription, NodeId, Service, Timestamp};
use shoal_store::{State, cut_off_from_its_data, key_holder, name_holder, substitute_suffix};

/// Removes from the validated description of `node` whatever already belongs to other nodes, and
/// lists that in its `corrections`. `addr` is the source address of the node's session.
///
/// The result depends on the other nodes, so it must be recomputed for as long as it has
/// corrections.
pub fn yield_to_rivals(
    state: &State,
    node: &Node,
    (mut description, addr): (NodeDescription, &str),
    now: Timestamp,
) -> NodeDescription {
    let holder = |name: &str| name_holder(state, node, (name, addr), now);
    let wanted = &description.hostname;
    let substitute = substitute(&description.hostname, node.id);
    let has_substitute =
        node.description.as_ref().is_some_and(|description| description.hostname == substitute);
    let correction = if let Some(other) = holder(wanted) {
        Some(format!(
            "its host name `{wanted}` belongs to node `{id}`: start its daemon with another \
             `--hostname`, or run `shoal node rm {id}` if that machine is gone",
            id = other.id
        ))
    } else if has_substitute {
        let relying = state.services().find(|service| relies_on(service, &substitute));
        let relying = relying.map(|service| &**service);
        relying.or_else(|| cut_off_from_its_data(state, node, &description)).map(|service| {
            format!(
                "its host name `{wanted}` is free now, but service `{}` depends on its current \
                 name: start its daemon with `--hostname {substitute}`, or change the service",
                service.spec.name
            )
        })
    } else {
        None
    };
    if let Some(correction) = correction {
        description.corrections.push(correction);
        // A node without a host name is identified by its id.
        description.hostname = holder(&substitute).map_or(substitute, |_| String::new());
    }
    yield_keys(state, node, &mut description);
    description
}

/// Returns the substitute name for a node whose host name is taken: for `debian`, that is `debian-`
/// followed by the start of the node's id.
fn substitute(wanted: &str, node_id: NodeId) -> String {
    let suffix = substitute_suffix(node_id);
    let end = wanted.floor_char_boundary(NODE_HOSTNAME_BYTES_MAX - suffix.len());
    format!("{}{suffix}", &wanted[..end])
}

/// Whether tasks of the service would move, or get other data, if the node called `name` were
/// renamed.
fn relies_on(service: &Service, name: &str) -> bool {
    let task = &service.spec.task;
    let name = name.to_ascii_lowercase();
    let mut sources = task.container.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Bind { source, .. } | MountKind::Volume { name: source, .. } => Some(source),
        MountKind::Tmpfs { .. } => None,
    });
    task.placement
        .constraints
        .iter()
        .any(|constraint| constraint.to_ascii_lowercase().contains(&name))
        || sources.any(|source| source.contains(".Node.Hostname"))
}

fn yield_keys(state: &State, node: &Node, description: &mut NodeDescription) {
    let Some(keys) = &mut description.wireguard else {
        return;
    };
    let holder = |key| key_holder(state, node, key).map(|other| other.id);
    let (other, consequence) = if let Some(other) = holder(keys.public_key) {
        description.wireguard = None;
        (other, "it is left out of overlay networks")
    } else if let Some(other) = keys.next_key.and_then(holder) {
        keys.next_key = None;
        (other, "it can't change its key")
    } else {
        return;
    };
    description.corrections.push(format!(
        "it reports the same WireGuard key as node `{other}`, so {consequence}. If one machine is \
         a clone of the other, make the clone leave and join again; otherwise remove the node \
         that you don't trust"
    ));
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::store::command::{Command, StoreAction};
    use shoal_model::volume::SlotKey;
    use shoal_model::{ServiceId, Task, TaskId, Volume, VolumeId, testing};
    use shoal_store::Entity;

    const NODE: NodeId = NodeId::from_bits(1);

    #[test]
    fn a_node_gets_no_name_that_would_bar_a_service_from_its_data() {
        assert_eq!(next_name("node.hostname!=edge", NODE), substitute("edge", NODE));
        assert_eq!(next_name("node.hostname!=edge", NodeId::from_bits(2)), "edge");
        assert_eq!(next_name("node.hostname!=other", NODE), "edge");
    }

    #[test]
    fn a_name_that_was_granted_just_before_the_data_came_is_not_stored() {
        for (holder, stored) in
            [(NODE, substitute("edge", NODE)), (NodeId::from_bits(2), "edge".to_owned())]
        {
            let (mut state, node) = with_substitute("node.hostname!=edge", holder);
            let description = Some(named("edge".to_owned()).into());
            let report =
                StoreAction::SetNodeStatus { node_id: NODE, status: node.status, description };
            let actions =
                vec![StoreAction::RaiseFeatureLevel(shoal_model::cluster::level::V0_3), report];
            state.apply(1, &Command { time: Timestamp(0), author: None, actions });
            assert_eq!(state.node(NODE).unwrap().description.as_ref().unwrap().hostname, stored);
        }
    }

    fn named(hostname: String) -> NodeDescription {
        NodeDescription { hostname, ..NodeDescription::default() }
    }

    /// Returns the next host name of a node that has been using a substitute for `edge`, once
    /// `edge` is free.
    fn next_name(constraint: &str, holder: NodeId) -> String {
        let (state, node) = with_substitute(constraint, holder);
        yield_to_rivals(&state, &node, (named("edge".to_owned()), ""), Timestamp(0)).hostname
    }

    /// Builds a state with a node that uses a substitute for the host name `edge`, and a database
    /// whose volume is on `holder`.
    fn with_substitute(constraint: &str, holder: NodeId) -> (State, Node) {
        let description = Some(named(substitute("edge", NODE)));
        let node = Node { description, ..testing::ready_node(NODE) };
        let mut spec = testing::mounting("db", &[("data", "/data")]);
        spec.task.placement.constraints.push(constraint.to_owned());
        let service = testing::service(ServiceId::from_bits(1), spec);
        let task = Task { slot: 1, ..testing::task_of(TaskId::from_bits(1), &service) };
        let mut volume = Volume::new(VolumeId::from_bits(1), "data".to_owned(), holder);
        volume.bound_slots.insert(SlotKey { service_id: service.id, slot: 1 });
        let state = State::unchecked(vec![
            Entity::Node(node.clone().into()),
            Entity::Service(service.into()),
            Entity::Task(task.into()),
            Entity::Volume(volume.into()),
        ]);
        (state, node)
    }
}
