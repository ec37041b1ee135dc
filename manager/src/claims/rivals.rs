//! Host names and WireGuard keys stay with the node that has them.

use super::description::NODE_HOSTNAME_BYTES_MAX;
use shoal_model::spec::MountKind;
use shoal_model::{Node, NodeDescription, NodeId, Service, Timestamp};
use shoal_store::{State, key_holder, name_holder};

/// Takes out of a bounded description of `node` what belongs to other nodes, and says so in its
/// `corrections`. `addr` is where the node's session comes from.
///
/// The result depends on the other nodes, so it must be made again while it has corrections.
pub(crate) fn yield_to_rivals(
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
        state.services().find(|service| relies_on(service, &substitute)).map(|service| {
            format!(
                "its host name `{wanted}` is free now, but service `{}` depends on the present \
                 one: start its daemon with `--hostname {substitute}`, or change the service",
                service.spec.name
            )
        })
    } else {
        None
    };
    if let Some(correction) = correction {
        description.corrections.push(correction);
        // Without a host name, a node goes by its id.
        description.hostname = holder(&substitute).map_or(substitute, |_| String::new());
    }
    yield_keys(state, node, &mut description);
    description
}

/// The name of a node whose host name is taken: `debian-` and the beginning of its id.
fn substitute(wanted: &str, node_id: NodeId) -> String {
    const ID_CHARS: usize = 8;
    let end = wanted.floor_char_boundary(NODE_HOSTNAME_BYTES_MAX - ID_CHARS - 1);
    format!("{}-{:.ID_CHARS$}", &wanted[..end], node_id.to_string())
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
        "it reports a WireGuard key of node `{other}`, so {consequence}: if one machine is a copy \
         of the other, make it leave and join again; otherwise remove the one that you don't trust"
    ));
}
