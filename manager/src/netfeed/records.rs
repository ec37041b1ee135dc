//! Pure conversion of stored objects into records for nodes.

use super::ingress;
use super::ports::{is_ingress, own_targets};
use shoal_model::messages::netstate::{
    EndpointId, GUARDED_PORT_MIN, NetDaemon, NetEndpoint, NetKey, NetLease, NetNetwork, NetNode,
    NetRecord, NetRouted, NetService, STACK_LABEL,
};
use shoal_model::spec::lifecycle::Lifecycle;
use shoal_model::{
    AddressLease, Attachment, Network, Node, NodeDescription, NodeId, NodeRole, Service, Task,
    TaskState,
};
use shoal_rules::ingress::runs_proxy;
use shoal_rules::orchestrator::is_current;
use shoal_rules::task::defaults::{moved_port, route_ports};
use shoal_rules::task::{in_rotation, is_lost, served_at_last_report};
use shoal_store::{State, address_owner, role_now};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The longest host name that Linux takes.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Whether other nodes send connections to `task`: it has addresses in networks, or ports on every
/// node.
pub fn is_reachable(task: &Task) -> bool {
    !task.endpoints.is_empty() || task.ports.iter().any(is_ingress)
}

/// Whether the service is reached by ports on every node.
pub(super) fn has_ingress(service: &Service) -> bool {
    service.ports.iter().any(is_ingress)
}

/// Builds the record for `key` from `state`. Returns `None` if there is nothing to send.
pub(crate) fn record(state: &State, key: NetKey) -> Option<NetRecord> {
    match key {
        NetKey::Node(id) => node(state, state.node(id)?).map(NetRecord::Node),
        NetKey::Daemon(id) => daemon(state.node(id)?).map(NetRecord::Daemon),
        NetKey::Routed(id) => routed(state, state.service(id)?).map(NetRecord::Routed),
        NetKey::Proxy(id) => ingress::proxy(state, state.node(id)?).map(NetRecord::Proxy),
        NetKey::Routes(id) => ingress::routes(state, state.service(id)?).map(NetRecord::Routes),
        NetKey::Site(id) => ingress::site(state, state.certificate(id)?).map(NetRecord::Site),
        NetKey::Network(id) => Some(NetRecord::Network(network(state.network(id)?))),
        NetKey::Lease(network, node) => Some(NetRecord::Lease(lease(state.lease(network, node)?))),
        NetKey::Service(id) => service(state.service(id)?).map(NetRecord::Service),
        NetKey::Endpoint(EndpointId::Task(id)) => {
            task(state, state.task(id)?).map(NetRecord::Endpoint)
        }
        NetKey::Endpoint(EndpointId::Container(id)) => {
            Some(NetRecord::Endpoint(attachment(state, state.attachment(id)?)))
        }
    }
}

/// Builds a node's mesh record. A node is part of the mesh once it has a WireGuard key and a mesh
/// address.
fn node(state: &State, node: &Node) -> Option<NetNode> {
    let description = node.description.as_ref()?;
    let wireguard = description.wireguard.as_ref()?;
    let port = wireguard.port;
    // The address that the node reports comes first; the one that the leader observes helps behind
    // NAT.
    let reported = description.data_path_addr.or(description.control_addr.map(|addr| addr.ip()));
    let seen = node.status.addr.parse().ok().filter(|_| description.data_path_addr.is_none());
    let mut addrs: Vec<SocketAddr> = Vec::new();
    for ip in reported.into_iter().chain(seen) {
        let addr = SocketAddr::new(ip, port);
        if !ip.is_unspecified() && !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }
    let daemon = description.control_addr.into_iter().chain(description.bulk_addr);
    Some(NetNode {
        id: node.id,
        name: node.display_name(),
        public_key: wireguard.public_key,
        next_key: wireguard.next_key,
        addrs,
        machine_addrs: machine_addrs(node, description),
        mesh: node.mesh?,
        relay: node.manager.is_some(),
        daemon_ports: daemon.map(|addr| addr.port()).collect(),
        is_ingress: runs_proxy(state, node),
    })
}

/// The addresses that the node reports, and the one that the leader sees.
fn machine_addrs(node: &Node, description: &NodeDescription) -> BTreeSet<IpAddr> {
    let local = description.local_addresses.iter().copied();
    let advertised = description.control_addr.map(|addr| addr.ip());
    let all = local.chain(advertised).chain(description.data_path_addr);
    all.chain(node.status.addr.parse().ok()).filter(|ip| !ip.is_unspecified()).collect()
}

/// Builds the record with the addresses of a node's daemon. A worker's ports are accepted only at
/// the source address of its session, because that is the only address that it has proved to own.
fn daemon(node: &Node) -> Option<NetDaemon> {
    let description = node.description.as_ref()?;
    let machine_addrs = machine_addrs(node, description);
    let listening = description.control_addr.into_iter().chain(description.bulk_addr);
    let wireguard = description.wireguard.as_ref().map(|wireguard| wireguard.port);
    let ports = listening.map(|addr| addr.port()).chain(wireguard);
    let all = ports.flat_map(|port| machine_addrs.iter().map(move |ip| SocketAddr::new(*ip, port)));
    let seen = node.status.addr.parse::<IpAddr>().ok();
    let is_proved = |socket_addr: &SocketAddr| {
        Some(socket_addr.ip()) == seen && socket_addr.port() >= GUARDED_PORT_MIN
    };
    let sockets = all.filter(|it| role_now(node) == NodeRole::Manager || is_proved(it)).collect();
    Some(NetDaemon { id: node.id, machine_addrs, sockets })
}

fn network(network: &Network) -> NetNetwork {
    NetNetwork {
        id: network.id,
        name: network.spec.name.clone(),
        subnets: network.subnets,
        internal: network.spec.internal,
        ingress: network.spec.ingress,
        mtu: network.spec.mtu,
    }
}

fn lease(lease: &AddressLease) -> NetLease {
    NetLease { network_id: lease.network_id, node_id: lease.node_id, blocks: lease.blocks.clone() }
}

/// Builds a service's record. Returns `None` for a service that is being removed, because another
/// service may already have its name.
fn service(service: &Service) -> Option<NetService> {
    let spec = &service.spec;
    (!service.pending_delete).then(|| NetService {
        id: service.id,
        name: spec.name.clone(),
        mode: spec.endpoint.mode,
        sticky_s: spec.endpoint.sticky_s,
        networks: spec.task.networks.clone(),
        vips: service.vips.clone(),
        ports: service.ports.iter().filter(|port| is_ingress(port)).cloned().collect(),
        // The catalogue fills these in, because they also depend on other services.
        former_ports: Vec::new(),
        on_partition: spec.effective_on_partition(),
        stack: spec.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
    })
}

fn routed(state: &State, service: &Service) -> Option<NetRouted> {
    // Only tasks with an address count, because this record is not recomputed when a task without
    // an address changes.
    let has_address = |task: &Task| !task.status.state.is_terminal() && !task.endpoints.is_empty();
    let tasks = || state.tasks_by_service(service.id).filter(|task| has_address(task));
    let canaries = tasks().filter(|task| service.is_canary(task) && in_rotation(state, task));
    let ports = route_ports(state, service);
    let earlier = tasks().filter(|task| task.spec_version < service.spec_version);
    let moved_ports = earlier.filter_map(|task| Some((task.id, moved_port(task, &ports)?)));
    let outdated = tasks().filter(|task| !is_current(state, service, task));
    (!service.pending_delete).then(|| NetRouted {
        id: service.id,
        name: service.spec.name.clone(),
        networks: tasks().filter_map(|task| Some(task.endpoints.first()?.network_id)).collect(),
        canaries: canaries.map(|task| task.id).collect(),
        canary_percent: service.canary().map_or(0, |canary| canary.percent),
        // The catalogue fills in the ports, because they also depend on the routes of other
        // services.
        ports: Some(BTreeSet::new()),
        moved_ports: moved_ports.collect(),
        outdated_versions: outdated.map(|task| task.version).collect(),
    })
}

/// The record of a task's network endpoint. It exists from when the task gets its addresses until
/// the task has ended. For an inherited address, only the task that currently uses the address has
/// a record.
fn task(state: &State, task: &Task) -> Option<NetEndpoint> {
    let node_id = task.node_id?;
    if task.endpoints.is_empty()
        || task.status.state.is_terminal()
        || address_owner(state, task).is_some()
    {
        return None;
    }
    // Only a proxy can send a canary its percentage of the traffic, so none of the service's
    // addresses or DNS names leads to a canary.
    let is_stable = state.service(task.service_id).is_none_or(|service| !service.is_canary(task));
    Some(NetEndpoint {
        id: EndpointId::Task(task.id),
        node_id,
        // `SLOT.SERVICE` must not lead to a one-off task.
        service: Some((task.service_id, if task.one_off.is_some() { 0 } else { task.slot })),
        name: task.name(),
        endpoints: task.endpoints.clone(),
        in_rotation: is_stable && in_rotation(state, task),
        last_resort: is_stable && served_at_last_report(task) && is_lost(state, node_id),
        answers_unready: is_stable && answers_unready(state, task) && !is_lost(state, node_id),
        hostname: hostname(state, task, node_id).unwrap_or_default(),
        version: task.version,
        given_up: (task.desired > TaskState::Running && is_lost(state, node_id))
            .then_some(task.on_partition),
        last_exit_at: task.status.exits.last().map(|exit| exit.at),
        targets: own_targets(state, task),
    })
}

/// Whether DNS resolves to the task even while it is not ready. Under Compose a name resolves to a
/// container regardless of its health, and two programs may need each other to become healthy. With
/// a readiness probe, the user has stated explicitly which tasks may get connections. The exception
/// is a replica group, where no member becomes ready without its peers.
fn answers_unready(state: &State, task: &Task) -> bool {
    let is_member = || {
        let service = state.service(task.service_id).filter(|_| task.one_off.is_none());
        service.is_some_and(|service| state.replica_group(service).is_some())
    };
    task.desired == TaskState::Running
        && !task.status.ready
        && task.status.container.as_ref().is_some_and(|container| container.pid != 0)
        && ((task.spec.lifecycle == Lifecycle::Compose && task.spec.readiness.is_none())
            || is_member())
}

/// The task's host name, if other containers are to find it by that name.
fn hostname(state: &State, task: &Task, node_id: NodeId) -> Option<String> {
    let name = task.hostname();
    // A replacement may need its peers to become ready, so the name must stop pointing at the lost
    // node at once.
    let is_started = |other: &Task| other.desired == TaskState::Running && other.occupies_node();
    let is_replaced = is_lost(state, node_id)
        && (task.desired > TaskState::Running || state.tasks_beside(task).any(is_started));
    // A worker that calls itself `api.example.com` must not get the traffic for that server.
    let may_be_forged = name.contains('.')
        && state.service(task.service_id).is_none_or(|service| is_named_by_node(service));
    (!is_replaced && !may_be_forged && name.len() <= HOSTNAME_BYTES_MAX).then_some(name)
}

/// Whether the host names of the service's tasks contain text that their nodes have reported.
pub(super) fn is_named_by_node(service: &Service) -> bool {
    let template = &service.spec.task.container.hostname;
    template.contains(".Node.Hostname") || template.contains(".Node.Platform")
}

fn attachment(state: &State, attachment: &Attachment) -> NetEndpoint {
    NetEndpoint {
        id: EndpointId::Container(attachment.container_id),
        node_id: attachment.node_id,
        service: None,
        name: attachment.name.clone(),
        endpoints: attachment.endpoints.clone(),
        in_rotation: !is_lost(state, attachment.node_id),
        last_resort: state.node(attachment.node_id).is_some() && is_lost(state, attachment.node_id),
        answers_unready: false,
        given_up: None,
        last_exit_at: None,
        targets: None,
        hostname: String::new(),
        version: 0,
    }
}
