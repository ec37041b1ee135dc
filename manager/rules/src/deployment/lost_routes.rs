//! Finds the running services that would lose their routes in a new version of a stack.

use shoal_model::Service;
use shoal_model::stack::{Loss, LossKind};
use shoal_store::State;

/// Returns the routes lost by the deployment that turns the state `before` into `after`. A service
/// has lost nothing if another service has taken over one of its routes, as happens after a rename.
pub fn of(stack: &str, before: &State, after: &State) -> Vec<Loss> {
    let serving = after.services_of_stack(stack).into_iter().filter(|it| !it.pending_delete);
    let serving: Vec<_> = serving.flat_map(|service| after.routes_of(service.id)).collect();
    let loss = |old: &Service| {
        let keys: Vec<_> = before.routes_of(old.id).map(|route| &route.spec.key).collect();
        let is_kept =
            serving.iter().any(|new| new.service.id == old.id || keys.contains(&&new.spec.key));
        let runs = !old.pending_delete && !old.spec.is_scaled_to_zero();
        let key = keys.first().filter(|_| runs && !is_kept)?;
        let service = old.spec.name.clone();
        let text =
            format!("service `{service}` would lose its last route, so `{key}` would go offline");
        Some(Loss { kind: LossKind::LastRoute, service, text })
    };
    before.services_of_stack(stack).into_iter().filter_map(loss).collect()
}
