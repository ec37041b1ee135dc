//! The state of a node's proxy: a pure function of the network state and the node's local
//! knowledge.

use crate::probe::Outlook;
use shoal_model::messages::netstate::{
    EndpointId, NetChange, NetEndpoint, NetKey, NetRouted, NetState,
};
use shoal_model::route::ProxySettings;
use shoal_model::route::proxy::{Backend, Backends, IngressState, ProxyRoute, Silence};
use shoal_model::spec::OnPartition;
use shoal_model::{NodeId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};

/// The inputs from which the proxy's last state was computed. The default value means that no state
/// has been computed yet.
#[derive(Debug, Default)]
pub struct IngressBasis {
    net: NetState,
    suspects: BTreeSet<NodeId>,
    leased: bool,
}

impl IngressBasis {
    /// Stores these inputs, and returns whether they may change the proxy's state. The cost is
    /// proportional to what has changed in them.
    pub(super) fn advance(&mut self, net: &NetState, outlook: Outlook<'_>) -> bool {
        let now =
            Self { net: net.clone(), suspects: outlook.suspects.clone(), leased: outlook.leased };
        let before = std::mem::replace(self, now);
        let matters = |change: &NetChange| {
            let key = match change {
                NetChange::Put(record) => record.key(),
                NetChange::Remove(key) => *key,
            };
            [&before.net, net].into_iter().any(|net| is_read(net, key, outlook))
        };
        before.suspects != self.suspects
            || before.leased != self.leased
            || before.net.proxy != net.proxy
            || net.changes_since(&before.net).iter().any(matters)
    }
}

/// Whether the record with this key affects the [`state`] of a proxy.
fn is_read(net: &NetState, key: NetKey, outlook: Outlook<'_>) -> bool {
    match key {
        NetKey::Service(id) | NetKey::Routed(id) => net.routed.contains_key(&id),
        NetKey::Endpoint(id) => net.endpoints.get(&id).is_some_and(|endpoint| {
            endpoint.last_resort
                || outlook.suspects.contains(&endpoint.node_id)
                || endpoint.service.is_some_and(|(id, _)| net.routed.contains_key(&id))
        }),
        NetKey::Proxy(_) | NetKey::Routes(_) | NetKey::Site(_) => true,
        NetKey::Node(_) | NetKey::Network(_) | NetKey::Lease(..) | NetKey::Daemon(_) => false,
    }
}

pub(super) fn state(
    net: &NetState,
    settings: &ProxySettings,
    outlook: Outlook<'_>,
) -> IngressState {
    let mut state = IngressState { settings: settings.clone(), ..IngressState::default() };
    let ids: BTreeMap<&str, ServiceId> =
        net.routed.values().map(|routed| (routed.name.as_str(), routed.id)).collect();
    for service in net.proxy.routes.values() {
        for (key, route) in &service.routes {
            let names = service.auth_names(route);
            let auth_service_id = names.iter().find_map(|name| ids.get(name.as_str()).copied());
            state.routes.insert(key.clone(), ProxyRoute { auth_service_id, ..route.clone() });
        }
    }
    for (id, routed) in &net.routed {
        let on_partition =
            net.services.get(id).map_or(OnPartition::Keep, |service| service.on_partition);
        let members = Vec::from_iter(net.endpoints.with_key(*id));
        state.services.insert(*id, backends(routed, on_partition, &members, outlook));
    }
    for site in net.proxy.sites.values() {
        state
            .certificates
            .extend(site.certificate.clone().map(|certificate| (site.host.clone(), certificate)));
        state.challenges.extend(site.challenge.clone());
    }
    state.silent_nodes = silent_nodes(net, outlook);
    state
}

fn silent_nodes(net: &NetState, outlook: Outlook<'_>) -> BTreeMap<NodeId, Silence> {
    let mut silent: BTreeMap<_, _> =
        outlook.suspects.iter().map(|node_id| (*node_id, Silence::Down)).collect();
    for endpoint in net.endpoints.values().filter(|endpoint| endpoint.node_id != outlook.node_id) {
        let is_suspect = outlook.suspects.contains(&endpoint.node_id);
        let is_heard_by_one_side =
            if is_suspect { endpoint.in_rotation } else { endpoint.last_resort };
        if is_heard_by_one_side {
            silent.insert(endpoint.node_id, Silence::Suspected);
        }
    }
    silent
}

/// Returns the tasks that a virtual IP would route to, and the canaries whose nodes are reachable.
fn backends(
    routed: &NetRouted,
    on_partition: OnPartition,
    members: &[&NetEndpoint],
    outlook: Outlook<'_>,
) -> Backends {
    let backend = |member: &NetEndpoint| {
        let EndpointId::Task(task_id) = member.id else { return None };
        let addr = member.endpoints.first()?.ipv4.into();
        Some(Backend {
            task_id,
            addr,
            is_canary: routed.canaries.contains(&task_id),
            version: member.version,
            moved_port: routed.moved_ports.get(&task_id).copied(),
            node_id: Some(member.node_id),
            is_local: member.node_id == outlook.node_id,
            is_outdated: routed.outdated_versions.contains(&member.version),
        })
    };
    let rotation = outlook.rotation(on_partition, members.iter().copied());
    let stable = rotation.into_iter().filter_map(backend).filter(|it| !it.is_canary);
    let trusted =
        members.iter().copied().filter(|member| !outlook.suspects.contains(&member.node_id));
    let canaries = trusted.filter_map(backend).filter(|it| it.is_canary);
    Backends { tasks: stable.chain(canaries).collect(), canary_percent: routed.canary_percent }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::messages::netstate::{NetRecord, NetRoutes};
    use shoal_model::network::Endpoint;
    use shoal_model::route::{ForwardAuth, RouteOptions};
    use shoal_model::{NetworkId, TaskId};

    const CANARY: u8 = 4;

    fn routed(number: u128, name: &str) -> NetRecord {
        NetRecord::Routed(NetRouted {
            id: ServiceId::from_bits(number),
            name: name.to_owned(),
            networks: BTreeSet::new(),
            canaries: [TaskId::from_bits(CANARY.into())].into(),
            canary_percent: 10,
            ports: None,
            moved_ports: BTreeMap::new(),
            outdated_versions: Default::default(),
        })
    }

    /// Returns task `number` of service 1, which runs on the node with the same number.
    fn task(number: u8, in_rotation: bool) -> NetRecord {
        let network_id = NetworkId::from_bits(1);
        let ipv4 = [10, 0, 0, number].into();
        NetRecord::Endpoint(NetEndpoint {
            id: EndpointId::Task(TaskId::from_bits(number.into())),
            node_id: NodeId::from_bits(number.into()),
            service: Some((ServiceId::from_bits(1), number.into())),
            name: String::new(),
            endpoints: vec![Endpoint { network_id, ipv4, ipv6: None, aliases: Vec::new() }],
            in_rotation,
            last_resort: false,
            answers_unready: false,
            given_up: None,
            last_exit_at: None,
            targets: None,
            version: 0,
            hostname: String::new(),
        })
    }

    fn state_of(records: &[NetRecord], suspects: &[u128]) -> IngressState {
        let mut net = NetState::default();
        records.iter().cloned().for_each(|record| net.put(record));
        let suspects = &suspects.iter().copied().map(NodeId::from_bits).collect();
        let outlook = Outlook { node_id: NodeId::from_bits(9), suspects, leased: true };
        state(&net, &ProxySettings::default(), outlook)
    }

    #[test]
    fn ready_tasks_and_canaries_get_requests_unless_their_node_is_silent() {
        let records =
            [routed(1, "shop"), task(1, true), task(2, true), task(3, false), task(CANARY, false)];
        for (suspects, wanted) in [
            (&[][..], &[(1, false), (2, false), (4, true)][..]),
            (&[2, 4], &[(1, false)]),
            (&[1, 2], &[(2, false), (4, true)]),
        ] {
            let state = state_of(&records, suspects);
            let tasks = state.services[&ServiceId::from_bits(1)].tasks.iter();
            let tasks: Vec<_> = tasks.map(|task| (task.task_id.bits(), task.is_canary)).collect();
            assert_eq!(tasks, wanted, "{suspects:?}");
        }
    }

    #[test]
    fn the_state_is_computed_again_exactly_after_the_changes_that_alter_it() {
        let other = |number, last_resort| {
            let NetRecord::Endpoint(task) = task(number, true) else { unreachable!() };
            let service = Some((ServiceId::from_bits(2), 1));
            NetRecord::Endpoint(NetEndpoint { service, last_resort, ..task })
        };
        let (mut net, mut basis) = (NetState::default(), IngressBasis::default());
        let mut last = IngressState::default();
        for (record, suspect, wanted) in [
            (routed(1, "shop"), 7, true),
            (task(1, true), 7, true),
            (other(5, false), 7, false),
            (other(5, true), 7, true),
            (other(5, false), 7, true),
            (other(7, false), 7, true),
            (other(6, false), 7, false),
            (other(6, false), 8, true),
            (routed(2, "other"), 8, true),
        ] {
            net.put(record.clone());
            let suspects = &BTreeSet::from([NodeId::from_bits(suspect)]);
            let outlook = Outlook { node_id: NodeId::from_bits(9), suspects, leased: true };
            let now = state(&net, &ProxySettings::default(), outlook);
            assert_eq!((basis.advance(&net, outlook), now != last), (wanted, wanted), "{record:?}");
            last = now;
        }
    }

    #[test]
    fn a_node_counts_as_down_only_if_the_managers_agree() {
        let state =
            state_of(&[routed(1, "shop"), task(1, true), task(2, false), task(3, false)], &[1, 2]);
        let wanted =
            [(NodeId::from_bits(1), Silence::Suspected), (NodeId::from_bits(2), Silence::Down)];
        assert_eq!(state.silent_nodes, BTreeMap::from(wanted));
    }

    #[test]
    fn a_route_asks_the_service_of_its_own_stack_first() {
        let id = ServiceId::from_bits(1);
        let service = "auth".to_owned();
        let path = "/".to_owned();
        let forward_auth = Some(ForwardAuth { service, port: 80, path, copy_headers: Vec::new() });
        let route = ProxyRoute {
            service_id: id,
            service_name: String::new(),
            port: 80,
            options: RouteOptions { forward_auth, ..RouteOptions::default() },
            htpasswd: None,
            auth_service_id: None,
            stopped: None,
            error_page: None,
        };
        let routes = [("shop.test".parse().unwrap(), route)].into();
        let routes = NetRecord::Routes(NetRoutes { id, stack: "shop".to_owned(), routes });
        let records = [routes, routed(2, "auth"), routed(3, "shop_auth")];
        for (count, wanted) in [(1, None), (2, Some(2)), (3, Some(3))] {
            let route = state_of(&records[..count], &[]).routes.into_values().next().unwrap();
            assert_eq!(route.auth_service_id, wanted.map(ServiceId::from_bits));
        }
    }
}
