//! Removing a network, and giving addresses to standalone containers.

use crate::allocator::Addresses;
use crate::service::network::idle_leases;
use crate::{Failure, no_cluster, validate};
use shoal_model::control::request::AttachContainer;
use shoal_model::messages::netstate::EndpointId;
use shoal_model::monitoring::sentence::{Sentence, ToSentence as _};
use shoal_model::network::{Attachment, NetworkAttachment};
use shoal_model::rpc::ErrorCode;
use shoal_model::sentence;
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, Object, ObjectKey, StoreAction};
use shoal_model::{Cluster, ContainerId, Meta, Network, NetworkId, NodeId, NodeState, Service};
use shoal_store::State;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many of a network's users an error message lists before it says "and n more".
const NAMES_MAX: usize = 3;

/// The maximum number of leases that are removed in the same log entry as their network. That entry
/// also needs one action for the network, and one for the cluster.
const LEASES_PER_REMOVAL_MAX: usize = ACTIONS_PER_COMMAND_MAX - 2;

/// Removes a network with its last leases.
pub fn removal(state: &State, id: NetworkId) -> Result<Vec<StoreAction>, Failure> {
    let network = removable(state, id)?;
    let mut actions: Vec<StoreAction> =
        idle_leases(state, network).take(LEASES_PER_REMOVAL_MAX).collect();
    if network.spec.ingress {
        let mut cluster = Cluster::clone(state.cluster().ok_or_else(no_cluster)?);
        cluster.spec.manual_ingress = true;
        actions.push(StoreAction::Update(Object::Cluster(Box::new(cluster))));
    }
    actions.push(StoreAction::Remove { key: ObjectKey::Network(id), version: None });
    Ok(actions)
}

/// Removes the leases that don't fit into the entry of [`removal`].
pub fn surplus_leases(state: &State, id: NetworkId) -> Result<Vec<StoreAction>, Failure> {
    let surplus = idle_leases(state, removable(state, id)?).skip(LEASES_PER_REMOVAL_MAX);
    Ok(surplus.collect())
}

/// The network, if nothing uses it.
fn removable(state: &State, id: NetworkId) -> Result<&Network, Failure> {
    let network = state.network(id).ok_or_else(|| Failure::not_found("network", id))?;
    let name = &network.spec.name;
    let refuse = |what: Sentence| {
        Err(Failure::blocked(sentence!(
            "network `{name}` is in use by {what}",
            name = Sentence::name(name),
            what
        )))
    };
    let publishes = |service: &&Arc<Service>| {
        network.spec.ingress && !service.pending_delete && service.spec.needs_ingress_network()
    };
    let publishers =
        names("service", state.services().filter(publishes).map(|it| it.to_sentence()));
    if !publishers.is_empty() {
        return refuse(sentence!(
            "the published ports of {publishers}: remove them first",
            publishers
        ));
    }
    let (leaving, staying): (Vec<_>, Vec<_>) =
        state.services_in(id).partition(|service| service.pending_delete);
    if !staying.is_empty() {
        let names = names("service", staying.iter().map(|service| service.to_sentence()));
        return refuse(sentence!("{names}: remove them first", names));
    }
    let users = state.endpoints_in(id, network.subnets.ipv4);
    let users: Vec<_> = users.map(|(_, holder)| holder).collect();
    let tasks = users.iter().filter_map(|holder| match holder {
        EndpointId::Task(id) => Some(state.task(*id)?.to_sentence()),
        EndpointId::Container(_) => None,
    });
    let containers = users.iter().filter_map(|holder| match holder {
        EndpointId::Task(_) => None,
        EndpointId::Container(id) => Some(Sentence::name(&state.attachment(*id)?.name)),
    });
    let containers = names("container", containers);
    if !containers.is_empty() {
        return refuse(sentence!("{containers}: remove or disconnect them first", containers));
    }
    let tasks = names("task", tasks);
    if !tasks.is_empty() {
        let silent = users.iter().filter_map(|holder| silent_node(state, *holder));
        let silent = names("node", silent.map(Sentence::public));
        return refuse(if silent.is_empty() {
            sentence!("{tasks}, still stopping: try again", tasks)
        } else {
            sentence!(
                "{tasks}, which may still be running on {silent}: bring it back, or remove it \
                 with `node rm --force`",
                tasks,
                silent
            )
        });
    }
    if leaving.iter().any(|service| !service.vips.is_empty()) {
        let names = names("service", leaving.iter().map(|service| service.to_sentence()));
        return refuse(sentence!("{names}, still being removed: try again", names));
    }
    Ok(network)
}

/// Whether only removed services use the network, and their nodes are able to report when their
/// tasks end.
pub fn is_emptying(state: &State, id: NetworkId) -> bool {
    let Some(network) = state.network(id) else { return false };
    let will_go =
        |holder| matches!(holder, EndpointId::Task(_)) && silent_node(state, holder).is_none();
    state.services_in(id).next().is_some()
        && state.services_in(id).all(|service| service.pending_delete)
        && state.endpoints_in(id, network.subnets.ipv4).all(|(_, holder)| will_go(holder))
}

/// Returns the name of a task's node, if that node is unreachable.
fn silent_node(state: &State, holder: EndpointId) -> Option<String> {
    let EndpointId::Task(id) = holder else {
        return None;
    };
    let node = state.node(state.task(id)?.node_id?)?;
    (node.status.state != NodeState::Ready).then(|| node.display_name())
}

/// Formats a list such as ``services `a`, `b` and 4 more``. The result is empty if there are no
/// names.
fn names(kind: &'static str, names: impl Iterator<Item = Sentence>) -> Sentence {
    let mut names: Vec<_> = names.map(|name| sentence!("`{name}`", name)).collect();
    names.sort_by_cached_key(Sentence::to_string);
    names.dedup();
    let count = names.len();
    let plural = if count == 1 { "" } else { "s" };
    let shown = Sentence::join(names.into_iter().take(NAMES_MAX), ", ");
    match count.saturating_sub(NAMES_MAX) {
        _ if count == 0 => Sentence::default(),
        0 => sentence!("{kind}{plural} {shown}", kind, plural, shown),
        more => sentence!("{kind}{plural} {shown} and {more} more", kind, plural, shown, more),
    }
}

/// Rejects a node's request about another node's container.
pub fn own_container(stored: &Attachment, caller: NodeId) -> Result<(), Failure> {
    if stored.node_id == caller {
        return Ok(());
    }
    let id = stored.container_id.short();
    let node = stored.node_id;
    let message = format!("container `{id}` belongs to node `{node}`");
    Err(Failure::new(ErrorCode::PermissionDenied, message))
}

/// The actions that give a container its addresses, including those it already has.
pub fn attachment(
    state: &State,
    node_id: NodeId,
    request: &AttachContainer,
) -> Result<(Vec<StoreAction>, Attachment), Failure> {
    validate::attachment(&request.name, &request.attachments)?;
    let node = state.node(node_id).ok_or_else(|| Failure::not_found("node", node_id))?;
    if node.mesh.is_none() {
        let message = format!(
            "node `{}` has no address in the mesh yet: its WireGuard is not up",
            node.display_name()
        );
        return Err(Failure::new(ErrorCode::Unavailable, message));
    }
    let stored = state.attachment(request.container_id);
    stored.map_or(Ok(()), |stored| own_container(stored, node_id))?;
    let mut addresses = Addresses::new(state);
    let mut endpoints = Vec::with_capacity(request.attachments.len());
    let mut seen = BTreeSet::new();
    for requested in &request.attachments {
        let network = attachable(state, &requested.network)?;
        if !seen.insert(network.id) {
            return Err(Failure::invalid(format!(
                "network `{}` is specified twice",
                network.spec.name
            )));
        }
        let had = stored.and_then(|stored| {
            let mut all = stored.endpoints.iter();
            all.find(|endpoint| endpoint.network_id == network.id)
        });
        let had = had.filter(|had| requested.ipv4.is_none_or(|wanted| wanted == had.ipv4));
        let place =
            NetworkAttachment { network_id: network.id, aliases: requested.aliases.clone() };
        let mut endpoint = match (had, requested.ipv4) {
            (Some(had), _) => had.clone(),
            (None, Some(wanted)) => addresses.fixed(&place, node_id, wanted)?,
            (None, None) => {
                let seed = seed(request.container_id);
                let given = addresses.endpoints(std::slice::from_ref(&place), node_id, seed)?;
                endpoints.extend(given);
                continue;
            }
        };
        endpoint.aliases = place.aliases;
        endpoints.push(endpoint);
    }
    let attachment = Attachment {
        container_id: request.container_id,
        meta: stored.map_or_else(Meta::default, |stored| stored.meta),
        node_id,
        name: request.name.clone(),
        endpoints,
    };
    if stored.is_some_and(|stored| **stored == attachment) {
        return Ok((Vec::new(), attachment));
    }
    let object = Object::Attachment(Box::new(attachment.clone()));
    let mut actions = addresses.into_actions();
    actions.push(match stored {
        Some(_) => StoreAction::Update(object),
        None => StoreAction::Create(object),
    });
    Ok((actions, attachment))
}

fn seed(id: ContainerId) -> u128 {
    let bytes = id.as_bytes().iter().take(16);
    bytes.fold(0, |seed, byte| (seed << 8) | u128::from(*byte))
}

/// Looks up a network by name, id or unique id prefix, and checks that containers may be attached
/// to it.
fn attachable<'a>(state: &'a State, wanted: &str) -> Result<&'a Arc<Network>, Failure> {
    let by_id = || {
        let mut found = state
            .networks()
            .filter(|network| !wanted.is_empty() && network.id.to_string().starts_with(wanted));
        found.next().filter(|_| found.next().is_none())
    };
    let network = state.network_by_name(wanted).or_else(by_id);
    let network = network.ok_or_else(|| Failure::not_found("network", wanted))?;
    if network.spec.local.is_some() {
        return Err(Failure::precondition(format!(
            "network `{}` exists only on nodes that have a task in it: start one here first, or \
             create a local network",
            network.spec.name
        )));
    }
    if network.spec.attachable {
        return Ok(network);
    }
    Err(Failure::precondition(format!(
        "network `{}` is not attachable: only services can use it; create one with `--attachable`",
        network.spec.name
    )))
}
