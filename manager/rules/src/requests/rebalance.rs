//! Which services are rebalanced when a user asks for it.

use crate::Failure;
use crate::service::{live_service, written};
use shoal_model::spec::placement::Rebalance;
use shoal_model::store::command::StoreAction;
use shoal_model::{Service, ServiceId, Timestamp};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns the named services, or all services that can be rebalanced if none are named.
pub fn chosen(state: &State, named: &[ServiceId]) -> Result<Vec<ServiceId>, Failure> {
    let obstacle = |service: &Service| {
        let updating = is_updating(service).then_some("its update has not finished");
        service.spec.why_immovable().or(updating)
    };
    if named.is_empty() {
        let able = state.services().filter(|it| !it.pending_delete && obstacle(it).is_none());
        return Ok(able.map(|service| service.id).collect());
    }
    let checked = BTreeSet::from_iter(named).into_iter().map(|&id| {
        let service = live_service(state, id)?;
        let Some(why) = obstacle(service) else { return Ok(id) };
        let name = &service.spec.name;
        Err(Failure::precondition(format!("the tasks of service `{name}` are not moved: {why}")))
    });
    checked.collect()
}

/// Asks the control loop to rebalance these services. A service that is already being rebalanced
/// keeps its request, so repeating the request changes nothing.
pub fn requests(state: &State, ids: &[ServiceId], now: Timestamp) -> Vec<StoreAction> {
    let services = ids.iter().filter_map(|id| live_service(state, *id).ok());
    let requested = services.filter(|it| it.rebalance.requested_at.is_none()).map(|service| {
        let current = service.rebalance.current;
        let rebalance = Rebalance { requested_at: Some(now), current, ..Rebalance::default() };
        written(Service { rebalance, ..Service::clone(service) })
    });
    requested.collect()
}

/// Whether an update or a canary is replacing the service's tasks.
pub fn is_updating(service: &Service) -> bool {
    service.unfinished_update().is_some()
}
