//! Rules about node roles, and about the host names and keys that must be unique to one node.

use super::fit::check_properties;
use super::state::State;
use shoal_model::cluster::level;
use shoal_model::network::WireGuardDescription;
use shoal_model::primitives::id::bits_with_prefix;
use shoal_model::{Node, NodeDescription, NodeId, NodeRole, Service, Timestamp};
use std::time::Duration;

/// For this long after it joins, a node may be the same machine as another node that was
/// reinstalled or has left.
const NEWCOMER_FOR: Duration = Duration::from_secs(300);

/// The minimum length at which a host name is compared with node id prefixes. Shorter names, such
/// as `db`, would too often match by chance.
const ID_PREFIX_CHARS_MIN: usize = 4;

/// The role that a node should have at this moment. A manager remains a manager until it has left
/// Raft.
pub fn role_now(node: &Node) -> NodeRole {
    match (node.spec.role, &node.manager) {
        (NodeRole::Manager, _) | (NodeRole::Worker, Some(_)) => NodeRole::Manager,
        (NodeRole::Worker, None) => NodeRole::Worker,
    }
}

/// Returns the other node that prevents `node`, whose session comes from `addr`, from using the
/// host name `name`.
///
/// A node keeps its current name. A node that has just joined may also take the name of a down node
/// that was last seen at the same address. That requires a join token and the address, and an
/// attacker who has stolen a worker has neither.
pub fn name_holder<'a>(
    state: &'a State,
    node: &Node,
    (name, addr): (&str, &str),
    now: Timestamp,
) -> Option<&'a Node> {
    // Compare host names case-insensitively, as placement constraints do.
    let is_called = |node: &Node| {
        node.description
            .as_ref()
            .is_some_and(|description| description.hostname.eq_ignore_ascii_case(name))
    };
    if name.is_empty() || is_called(node) {
        return None;
    }
    let is_new = node.description.is_none() || now.since(node.meta.created_at) < NEWCOMER_FOR;
    let is_replaced = |other: &Node| is_new && other.is_down() && other.status.addr == addr;
    // Commands match names before id prefixes, so a name that looks like an id prefix would capture
    // commands meant for the node with that id.
    let ids = bits_with_prefix(name).filter(|_| name.len() >= ID_PREFIX_CHARS_MIN);
    let ids = ids.map(|bits| NodeId::from_bits(*bits.start())..=NodeId::from_bits(*bits.end()));
    let begun = ids.into_iter().flat_map(|ids| state.nodes_within(ids));
    let namesakes = state.nodes_at(&state.indexes.nodes_by_any_name, name.to_ascii_lowercase());
    let holders = namesakes.filter(|other| {
        (is_called(other) && !is_replaced(other)) || other.spec.name.eq_ignore_ascii_case(name)
    });
    holders.chain(begun).map(|other| &**other).find(|other| other.id != node.id)
}

/// Returns the other node that prevents `node` from using the WireGuard key `key` as its current or
/// next key.
///
/// A node keeps the key that it has in use. It also keeps its next key, unless another node has
/// that in use.
pub fn key_holder<'a>(state: &'a State, node: &Node, key: [u8; 32]) -> Option<&'a Node> {
    let uses = |node: &Node| wireguard(node).is_some_and(|keys| keys.public_key == key);
    let will_use = |node: &Node| wireguard(node).is_some_and(|keys| keys.next_key == Some(key));
    if uses(node) {
        return None;
    }
    let holders = state.nodes_at(&state.indexes.nodes_by_wireguard_key, key);
    let mut others = holders.map(|other| &**other).filter(|other| other.id != node.id);
    others.find(|other| uses(other) || (will_use(other) && !will_use(node)))
}

/// Whether `description` would give `node` the host name or a WireGuard key of another node.
pub(crate) fn takes_from_others(
    state: &State,
    node: &Node,
    (description, addr): (&NodeDescription, &str),
    now: Timestamp,
) -> bool {
    let keys = description.wireguard.iter().flat_map(|it| [Some(it.public_key), it.next_key]);
    keys.flatten().any(|key| key_holder(state, node, key).is_some())
        || name_holder(state, node, (&description.hostname, addr), now).is_some()
}

/// Returns the suffix that is appended to a node's host name while another node has that name.
pub fn substitute_suffix(node_id: NodeId) -> String {
    format!("-{:.8}", node_id.to_string())
}

/// Whether `description` replaces the node's substitute host name with its real one, and thereby
/// cuts a service off from its data.
pub(crate) fn strands_data(state: &State, node: &Node, description: &NodeDescription) -> bool {
    let substitute = description.hostname.clone() + &substitute_suffix(node.id);
    state.feature_level() >= level::V0_3
        && node.description.as_ref().is_some_and(|before| before.hostname == substitute)
        && cut_off_from_its_data(state, node, description).is_some()
}

/// Returns a service that has data on the node, or data being moved there, and that could no longer
/// run there if the node had this description. For example, `node.hostname != NAME` is true while
/// the node has the substitute for that name.
pub fn cut_off_from_its_data<'a>(
    state: &'a State,
    node: &Node,
    description: &NodeDescription,
) -> Option<&'a Service> {
    let renamed = Node { description: Some(description.clone()), ..node.clone() };
    let volumes = state.volumes_concerning(node.id).filter(|volume| {
        let target = volume.status.operation.as_ref().map(|operation| operation.target);
        volume.node_id == node.id || target == Some(node.id)
    });
    volumes.flat_map(|volume| state.volume_claimants(volume)).find_map(|(service, task)| {
        let may_run_on = |node| check_properties(task, node).is_ok();
        (may_run_on(node) && !may_run_on(&renamed)).then_some(service)
    })
}

fn wireguard(node: &Node) -> Option<&WireGuardDescription> {
    node.description.as_ref()?.wireguard.as_ref()
}
