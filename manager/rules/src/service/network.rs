//! The writes that create and remove a network, and the checks that can reject a new one.

use crate::{Failure, allocator, no_cluster, validate};
use shoal_model::network::NetworkSpec;
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Meta, Network, NetworkId};
use shoal_store::State;

/// The actions that create a network; none if it already exists.
pub fn creation(
    state: &State,
    id: NetworkId,
    spec: &NetworkSpec,
) -> Result<Vec<StoreAction>, Failure> {
    if let Some(stored) = state.network(id) {
        if stored.spec == *spec {
            return Ok(Vec::new());
        }
        let name = &stored.spec.name;
        let message = format!("network id `{id}` belongs to network `{name}`");
        return Err(Failure::new(ErrorCode::AlreadyExists, message));
    }
    validate::network(spec)?;
    if let Some(holder) = state.network_by_name(&spec.name) {
        let message =
            format!("network with name {} already exists (ID `{}`)", spec.name, holder.id);
        return Err(Failure::new(ErrorCode::AlreadyExists, message));
    }
    if let Some(other) = state.ingress_network().filter(|_| spec.ingress) {
        let message =
            format!("ingress network `{}` is already present: remove it first", other.spec.name);
        return Err(Failure::new(ErrorCode::AlreadyExists, message));
    }
    let cluster = state.cluster().ok_or_else(no_cluster)?;
    let network = Network {
        id,
        meta: Meta::default(),
        stack: Default::default(),
        freed_vips: Vec::new(),
        spec: spec.clone(),
        subnets: allocator::subnets::choose(state, cluster, spec)?,
    };
    Ok(vec![StoreAction::Create(Object::Network(Box::new(network)))])
}

/// Returns the actions that remove the leases of a network in which no address is in use any more.
pub(crate) fn idle_leases<'a>(
    state: &'a State,
    network: &Network,
) -> impl Iterator<Item = StoreAction> + use<'a> {
    state.leases_in(network.id).map(|lease| StoreAction::Remove {
        key: ObjectKey::Lease(lease.network_id, lease.node_id),
        version: None,
    })
}
