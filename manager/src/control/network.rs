//! Networks: list, create, remove; addresses of containers that no service owns.

use super::handler::{Call, Handler};
use crate::claims::{Checked, Lane, Reporter};
use crate::netfeed;
use shoal_model::command::{ACTIONS_PER_COMMAND_MAX, Object, ObjectKey, StoreAction};
use shoal_model::control::NetworkView;
use shoal_model::control::request::{
    AttachContainer, CreateNetwork, DetachContainer, GetNetwork, ListNetworks, RemoveNetwork,
};
use shoal_model::netstate::{EndpointId, NetKey, NetRecord};
use shoal_model::network::{Attachment, NetworkAttachment};
use shoal_model::rpc::ErrorCode;
use shoal_model::{Cluster, ContainerId, Meta, Network, NetworkId, NodeId, NodeState, Service};
use shoal_rules::allocator::Addresses;
use shoal_rules::network::{creation, idle_leases};
use shoal_rules::{Failure, no_cluster, validate};
use shoal_store::State;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Users of a network that a refusal names before it says "and n more".
const NAMES_MAX: usize = 3;

/// How long the removal of a network waits for stopping tasks: their default grace and a margin.
const EMPTYING_WAIT_MAX: Duration = Duration::from_secs(15);

/// The entry that removes a network also has that action, and one for the cluster.
const LEASES_PER_REMOVAL_MAX: usize = ACTIONS_PER_COMMAND_MAX - 2;

impl Handler for ListNetworks {
    async fn handle(self, call: Call<'_>) -> Result<Vec<NetworkView>, Failure> {
        let Call { state, .. } = call;
        let views = state.networks().map(|network| NetworkView {
            network: Network::clone(network),
            leases: Vec::new(),
            services: Vec::new(),
            endpoints: Vec::new(),
        });
        Ok(views.collect())
    }
}

impl Handler for GetNetwork {
    async fn handle(self, call: Call<'_>) -> Result<NetworkView, Failure> {
        let Self(id) = self;
        let Call { state, .. } = call;
        let network = state.network(id).ok_or_else(|| Failure::not_found("network", id))?;
        Ok(view(state, network))
    }
}

impl Handler for CreateNetwork {
    async fn handle(self, call: Call<'_>) -> Result<NetworkId, Failure> {
        let Self { id, spec } = self;
        let Call { context, state, .. } = call;
        context
            .propose_decided(state, |state| {
                let actions = creation(state, id, &spec)?;
                Ok((actions, id))
            })
            .await
    }
}

impl Handler for RemoveNetwork {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let Call { context, state, repeated, .. } = call;
        if state.network(id).is_none() && repeated {
            return Ok(());
        }
        // `docker stack rm` removes networks right after their services.
        let mut changes = context.store.watch();
        let emptied = async {
            while is_emptying(&context.store.view(), id) && changes.next().await.is_some() {}
        };
        if tokio::time::timeout(EMPTYING_WAIT_MAX, emptied).await.is_err() {
            tracing::debug!(network_id = %id, "tasks in the network are still stopping");
        }
        let state = &*context.store.view();
        // Leases that don't fit in one entry are removed first. They are unused, so this is safe whatever happens to
        // the rest.
        let surplus = idle_leases(state, removable(state, id)?).skip(LEASES_PER_REMOVAL_MAX);
        context.propose_chunks(surplus.collect()).await?;
        context
            .propose_decided(state, |state| {
                let network = removable(state, id)?;
                let mut actions: Vec<StoreAction> =
                    idle_leases(state, network).take(LEASES_PER_REMOVAL_MAX).collect();
                if network.spec.ingress {
                    let mut cluster = Cluster::clone(state.cluster().ok_or_else(no_cluster)?);
                    cluster.spec.manual_ingress = true;
                    actions.push(StoreAction::Update(Object::Cluster(Box::new(cluster))));
                }
                actions.push(StoreAction::Remove { key: ObjectKey::Network(id), version: None });
                Ok((actions, ()))
            })
            .await
    }
}

impl Handler for AttachContainer {
    async fn handle(self, call: Call<'_>) -> Result<Attachment, Failure> {
        let Call { context, state, caller, .. } = call;
        let request = Reporter { state, node_id: caller, now: context.clock.now() }.check(self)?;
        context.budgets.admit(caller, Lane::Attachments, &*request)?;
        let attachment =
            context.propose_decided(state, |state| attachment(state, caller, &request)).await?;
        // The answer is the stored attachment, because only that has its version.
        let view = context.store.view();
        let stored = view.attachment(request.container_id);
        let attachment = stored.map_or(attachment, |stored| Attachment::clone(stored));
        Ok(attachment)
    }
}

impl Handler for DetachContainer {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let Call { context, state, caller, .. } = call;
        let Some(stored) = state.attachment(id) else {
            return Ok(());
        };
        own_container(stored, caller)?;
        context
            .propose_decided(state, |state| {
                let key = ObjectKey::Attachment(id);
                let removal = StoreAction::Remove { key, version: None };
                let there = state.attachment(id).is_some();
                Ok((there.then_some(removal).into_iter().collect(), ()))
            })
            .await
    }
}

/// The network, if nothing uses it.
fn removable(state: &State, id: NetworkId) -> Result<&Network, Failure> {
    let network = state.network(id).ok_or_else(|| Failure::not_found("network", id))?;
    let name = &network.spec.name;
    let refuse =
        |what: String| Err(Failure::precondition(format!("network `{name}` is in use by {what}")));
    let publishes = |service: &&Arc<Service>| {
        network.spec.ingress && !service.pending_delete && service.spec.needs_ingress_network()
    };
    let publishers = names("service", state.services().filter(publishes).map(|it| &it.spec.name));
    if !publishers.is_empty() {
        return refuse(format!("the published ports of {publishers}: remove them first"));
    }
    let (leaving, staying): (Vec<_>, Vec<_>) =
        state.services_in(id).partition(|service| service.pending_delete);
    if !staying.is_empty() {
        let names = names("service", staying.iter().map(|service| &service.spec.name));
        return refuse(format!("{names}: remove them first"));
    }
    let users = state.endpoints_in(id, network.subnets.ipv4);
    let users: Vec<_> = users.map(|(_, holder)| holder).collect();
    let tasks = users.iter().filter_map(|holder| match holder {
        EndpointId::Task(id) => Some(state.task(*id)?.name()),
        EndpointId::Container(_) => None,
    });
    let containers = users.iter().filter_map(|holder| match holder {
        EndpointId::Task(_) => None,
        EndpointId::Container(id) => Some(state.attachment(*id)?.name.clone()),
    });
    let containers = names("container", containers);
    if !containers.is_empty() {
        return refuse(format!("{containers}: remove or disconnect them first"));
    }
    let tasks = names("task", tasks);
    if !tasks.is_empty() {
        let silent = users.iter().filter_map(|holder| silent_node(state, *holder));
        let silent = names("node", silent);
        return refuse(if silent.is_empty() {
            format!("{tasks}, still stopping: try again")
        } else {
            format!(
                "{tasks}, which may still be running on {silent}: bring it back, or remove it \
                 with `node rm --force`"
            )
        });
    }
    if leaving.iter().any(|service| !service.vips.is_empty()) {
        let names = names("service", leaving.iter().map(|service| &service.spec.name));
        return refuse(format!("{names}, still being removed: try again"));
    }
    Ok(network)
}

/// Only removed services use the network, and their nodes can report the end of their tasks.
fn is_emptying(state: &State, id: NetworkId) -> bool {
    let Some(network) = state.network(id) else { return false };
    let will_go =
        |holder| matches!(holder, EndpointId::Task(_)) && silent_node(state, holder).is_none();
    state.services_in(id).next().is_some()
        && state.services_in(id).all(|service| service.pending_delete)
        && state.endpoints_in(id, network.subnets.ipv4).all(|(_, holder)| will_go(holder))
}

/// The name of the node of a task, if that node does not answer.
fn silent_node(state: &State, holder: EndpointId) -> Option<String> {
    let EndpointId::Task(id) = holder else {
        return None;
    };
    let node = state.node(state.task(id)?.node_id?)?;
    (node.status.state != NodeState::Ready).then(|| node.display_name())
}

/// ``services `a`, `b` and 4 more``; empty for none.
fn names(kind: &str, names: impl Iterator<Item = impl AsRef<str>>) -> String {
    let mut names: Vec<String> = names.map(|name| format!("`{}`", name.as_ref())).collect();
    names.sort();
    names.dedup();
    let plural = if names.len() == 1 { "" } else { "s" };
    match names.len().checked_sub(NAMES_MAX) {
        _ if names.is_empty() => String::new(),
        None | Some(0) => format!("{kind}{plural} {}", names.join(", ")),
        Some(more) => {
            names.truncate(NAMES_MAX);
            format!("{kind}{plural} {} and {more} more", names.join(", "))
        }
    }
}

fn own_container(stored: &Attachment, caller: NodeId) -> Result<(), Failure> {
    if stored.node_id == caller {
        return Ok(());
    }
    let id = stored.container_id.short();
    let node = stored.node_id;
    let message = format!("container `{id}` belongs to node `{node}`");
    Err(Failure::new(ErrorCode::PermissionDenied, message))
}

/// The actions that give a container its addresses, including those it already has.
fn attachment(
    state: &State,
    node_id: NodeId,
    request: &Checked<AttachContainer>,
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

/// The network of that name, id or unique beginning of an id, if containers may be attached to it.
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

pub(super) fn view(state: &State, network: &Network) -> NetworkView {
    let vip = |service: &Service| {
        let mut vips = service.vips.iter();
        vips.find(|vip| vip.network_id == network.id).copied()
    };
    NetworkView {
        network: network.clone(),
        leases: state.leases_in(network.id).map(|lease| (**lease).clone()).collect(),
        services: state
            .services_in(network.id)
            .filter(|service| !service.pending_delete)
            .map(|service| (service.id, service.spec.name.clone(), vip(service)))
            .collect(),
        endpoints: state
            .endpoints_in(network.id, network.subnets.ipv4)
            .filter_map(|(_, holder)| match netfeed::record(state, NetKey::Endpoint(holder))? {
                NetRecord::Endpoint(endpoint) => Some(endpoint),
                NetRecord::Node(_)
                | NetRecord::Network(_)
                | NetRecord::Lease(_)
                | NetRecord::Service(_)
                | NetRecord::Daemon(_)
                | NetRecord::Routed(_)
                | NetRecord::Proxy(_)
                | NetRecord::Routes(_)
                | NetRecord::Site(_) => None,
            })
            .collect(),
    }
}
