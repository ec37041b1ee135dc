//! The state of a node's proxy: a pure function of the network state and the node's local knowledge.

use crate::probe::Outlook;
use shoal_model::ServiceId;
use shoal_model::ingress::{Backend, Backends, IngressState, ProxyRoute};
use shoal_model::netstate::{EndpointId, NetEndpoint, NetRouted, NetState};
use shoal_model::route::ProxySettings;
use shoal_model::spec::OnPartition;
use std::collections::BTreeMap;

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
    let mut members: BTreeMap<ServiceId, Vec<&NetEndpoint>> = BTreeMap::new();
    for endpoint in net.endpoints.values() {
        if let Some((id, _)) = endpoint.service {
            members.entry(id).or_default().push(endpoint);
        }
    }
    for (id, routed) in &net.routed {
        let on_partition = net.services.get(id).map_or(OnPartition::Keep, |it| it.on_partition);
        let members = members.remove(id).unwrap_or_default();
        state.services.insert(*id, backends(routed, on_partition, &members, outlook));
    }
    for site in net.proxy.sites.values() {
        state.certificates.extend(site.certificate.clone().map(|it| (site.host.clone(), it)));
        state.challenges.extend(site.challenge.clone());
    }
    state
}

/// The tasks that a virtual address would lead to, and the canaries whose nodes answer.
fn backends(
    routed: &NetRouted,
    on_partition: OnPartition,
    members: &[&NetEndpoint],
    outlook: Outlook<'_>,
) -> Backends {
    let backend = |member: &NetEndpoint| {
        let EndpointId::Task(task_id) = member.id else { return None };
        let addr = member.endpoints.first()?.ipv4.into();
        Some(Backend { task_id, addr, is_canary: routed.canaries.contains(&task_id) })
    };
    let rotation = outlook.rotation(on_partition, members.iter().copied());
    let stable = rotation.into_iter().filter_map(backend).filter(|it| !it.is_canary);
    let trusted = members.iter().copied().filter(|it| !outlook.suspects.contains(&it.node_id));
    let canaries = trusted.filter_map(backend).filter(|it| it.is_canary);
    Backends { tasks: stable.chain(canaries).collect(), canary_percent: routed.canary_percent }
}
