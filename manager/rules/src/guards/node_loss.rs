//! Describes what would be lost if a node failed, in addition to its tasks and named volumes.

use crate::data::inventory::{self, NodeData};
use crate::ingress::dns_lookups::Advice;
use crate::problems::needs;
use shoal_model::control::ServicePlan;
use shoal_model::{NodeId, Service};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns the host names whose service would lose all its replicas or a service that it [`needs`],
/// and the host names that resolve to no other node.
pub fn sites(state: &State, plans: &[ServicePlan], records: &[Advice]) -> Vec<String> {
    let away = plans.iter().filter(|plan| plan.serving_min == 0);
    let services = away.filter_map(|plan| state.service_by_name(&plan.before.as_ref()?.name));
    let cut_off = records.iter().filter(|advice| advice.loses_all_clients());
    let mut hosts = BTreeSet::from_iter(cut_off.flat_map(|advice| advice.names.clone()));
    for service in with_dependents(state, services.map(|service| &**service).collect()) {
        hosts.extend(state.routes_of(service.id).map(|it| it.spec.key.host.as_str().to_owned()));
    }
    hosts.into_iter().collect()
}

/// Adds the services that depend on one of `lost`, directly or indirectly. No service depends on a
/// job to keep running.
fn with_dependents<'a>(state: &'a State, mut lost: Vec<&'a Service>) -> Vec<&'a Service> {
    let mut known = BTreeSet::from_iter(lost.iter().map(|service| service.id));
    let mut next = 0;
    while let Some(&service) = lost.get(next) {
        next += 1;
        let stack = service.stack().filter(|_| service.spec.job.is_none());
        let others = stack.into_iter().flat_map(|stack| state.services_of_stack(stack));
        lost.extend(others.filter(|other| needs(state, other, service) && known.insert(other.id)));
    }
    lost
}

/// Describes the data on the node that is outside named volumes, and so has no standby copy and no
/// backup.
pub fn other_data(state: &State, node_id: NodeId) -> Vec<String> {
    let found = inventory::on_node(state, node_id).into_iter().filter_map(|data| match data {
        NodeData::Volume(_) => None,
        NodeData::HostPath { path, service } => {
            Some(format!("the server's path `{path}` of service `{service}`"))
        }
        NodeData::Unmanaged(files) => Some(files.to_string()),
    });
    found.collect::<BTreeSet<_>>().into_iter().collect()
}
