//! Checks that an earlier version's images are still available. `is_lost` returns true for an image
//! that no node and no registry has.

use crate::Failure;
use shoal_model::ServiceSpec;
use shoal_model::control::Steering;
use shoal_model::control::request::{SteerService, UpdateService};
use shoal_model::image::reference::Reference;
use shoal_model::stack::StackVersion;
use shoal_store::State;

/// Refuses a rollback to `version` of a stack if its tasks could not start.
pub fn check_version(
    state: &State,
    version: &StackVersion,
    is_lost: &dyn Fn(&Reference) -> bool,
) -> Result<(), Failure> {
    let mut services = state.parts_of(version.deployment_id).filter_map(|it| it.item.service());
    services.try_for_each(|service| check_spec(state, &service.spec, version.number, is_lost))
}

/// Refuses a request that returns one service to a version whose images are lost.
pub fn check_steering(
    state: &State,
    request: &SteerService,
    is_lost: &dyn Fn(&Reference) -> bool,
) -> Result<(), Failure> {
    let Steering::RollBackTo(number) = request.steering else { return Ok(()) };
    let version = state.service(request.id).and_then(|service| service.version_shown_as(number));
    version.map_or(Ok(()), |version| check_spec(state, &version.spec, number, is_lost))
}

/// Refuses a rollback that skips over a scaling change if the previous version's images are lost.
/// Nodes keep the images of the previous spec, and scaling replaces that spec.
pub fn check_rollback(
    state: &State,
    request: &UpdateService,
    is_lost: &dyn Fn(&Reference) -> bool,
) -> Result<(), Failure> {
    let service = state.service(request.id).filter(|_| request.rollback && request.is_strict);
    let version =
        service.filter(|it| it.was_scaled_last()).and_then(|it| it.history.earlier.last());
    version.map_or(Ok(()), |it| check_spec(state, &it.spec, it.shown_number(), is_lost))
}

/// Refuses a spec that names a lost image, unless the service has that image now.
fn check_spec(
    state: &State,
    spec: &ServiceSpec,
    number: u64,
    is_lost: &dyn Fn(&Reference) -> bool,
) -> Result<(), Failure> {
    let present = state.service_by_name(&spec.name).map(|service| &service.spec.task.container);
    let others = spec
        .task
        .container
        .images()
        .filter(|image| !present.is_some_and(|it| it.images().any(|own| own == *image)));
    if !others.filter_map(|image| Reference::parse(image).ok()).any(|image| is_lost(&image)) {
        return Ok(());
    }
    Err(Failure::precondition(format!(
        "version {number} can't be restored, because no running node still has that version's \
         image for service `{}`: choose another version with `--to`, or check out that version's \
         source code and deploy it",
        spec.name
    )))
}
