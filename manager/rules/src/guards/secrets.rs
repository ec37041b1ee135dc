//! The refusal to remove a secret or config that a rollback needs.

use crate::Failure;
use crate::deployment::reversal;
use shoal_model::monitoring::sentence::{Sentence, ToSentence as _};
use shoal_model::sentence;
use shoal_model::{Secret, Service, ServiceSpec};
use shoal_store::State;

/// Refuses the removal while an unfinished update or deployment may return to a spec that names the
/// secret. Once that has completed, removing the old secret is the last step of a rotation.
pub fn check_removal(state: &State, secret: &Secret) -> Result<(), Failure> {
    let needs_it = |service: &&Service| {
        rollback_specs(state, service).iter().any(|spec| names(state, spec, secret))
    };
    let users: Vec<_> = state.live_services().filter(needs_it).map(|it| it.to_sentence()).collect();
    if users.is_empty() {
        return Ok(());
    }
    Err(Failure::blocked(sentence!(
        "{kind} `{name}` is needed to roll back the following service{plural}: {users}; wait until \
         the update or deployment has completed, or use `--force`",
        kind = Sentence::public(secret.spec.kind),
        name = Sentence::name(&secret.spec.name),
        plural = if users.len() == 1 { "" } else { "s" },
        users = Sentence::join(users, ", ")
    )))
}

/// The specs to which a failure, an abort or a user's rollback would return the service, as long as
/// its update or its stack's deployment is unfinished.
fn rollback_specs(state: &State, service: &Service) -> Vec<ServiceSpec> {
    let mut specs = Vec::from_iter(reversal::possible_target(state, service).cloned());
    let update = service.update_status.as_ref().map(|status| status.state);
    if let Some(update) = update.filter(|update| update.is_moving() || update.is_paused()) {
        specs.extend(service.history.last_completed().map(|it| ServiceSpec::clone(&it.spec)));
        // Skip the previous version during a rollback, because it is the version that the service
        // is rolling back from.
        specs.extend(service.rollback_spec(true).filter(|_| !update.is_rollback()));
    }
    specs
}

fn names(state: &State, spec: &ServiceSpec, secret: &Secret) -> bool {
    spec.task.revision_of(secret.id).is_some()
        || spec.routes.iter().any(|route| state.route_uses(route, secret))
}
