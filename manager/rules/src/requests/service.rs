//! Updating a service, and the warnings about a new spec.

use crate::data::colocation;
use crate::data::second_writer::SpecChange;
use crate::data::volumes::{mount_changes, review};
use crate::deployment::dialect;
use crate::ingress::{access_bypass, traefik_labels};
use crate::orchestrator::group_waits;
use crate::service::{
    live_service, pinned, previous_spec, revived, try_out, update, written_specs,
};
use crate::{Failure, guards, validate};
use shoal_model::cluster::level;
use shoal_model::control::request::{ReviewService, UpdateService};
use shoal_model::service::history::{Rollout, SpecVersion, restored};
use shoal_model::store::command::{Command, StoreAction};
use shoal_model::{Service, ServiceSpec, Timestamp, Version};
use shoal_store::State;
use std::collections::BTreeSet;

/// Updates a service, rolls it back or starts a canary. `is_current` says whether a version that
/// the caller has read still has the current spec.
pub fn change(
    state: &State,
    request: &UpdateService,
    repeated: bool,
    is_current: &dyn Fn(Version) -> bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let UpdateService { id, ref spec, rollback, canary, .. } = *request;
    let stored = live_service(state, id)?;
    let is_current = is_current(stored.meta.version);
    let wanted = pinned(state, spec, Some(&stored.spec));
    let has_effect = match rollback {
        false => {
            wanted == stored.spec
                && canary.is_none_or(|_| canary == stored.canary().map(|canary| canary.percent))
        }
        true => {
            !is_current
                && stored
                    .previous_spec
                    .as_deref()
                    .is_some_and(|old| pinned(state, spec, Some(old)) == *old)
        }
    };
    if repeated && has_effect {
        return Ok(Vec::new());
    }
    if !is_current {
        return Err(Failure::out_of_date("service", &stored.spec.name));
    }
    if !rollback {
        dialect::check_update(state, stored, &wanted)?;
    }
    let actions = match (rollback, canary) {
        (false, None) => update(state, stored, wanted, false, now),
        (false, Some(percent)) => try_out(state, stored, wanted, percent, now),
        (true, None) => roll_back(state, stored, request.is_strict, now),
        (true, Some(_)) => Err(Failure::invalid("a rollback can't have a canary")),
    }?;
    check_data(state, &actions, request.is_strict)?;
    if request.is_strict && state.replica_group(stored).is_some() {
        let mut after = state.clone();
        let command = Command { time: now, author: None, actions: actions.clone() };
        after.apply(state.version().0 + 1, &command);
        let service = after.service(id).map(|service| &**service);
        group_waits::check_updates(state, &after, service.into_iter(), now.into())?;
    }
    Ok(actions)
}

/// Returns the service to its previous version, or for Docker's clients to its previous spec.
/// `is_strict` is as in [`UpdateService`].
pub fn roll_back(
    state: &State,
    stored: &Service,
    is_strict: bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let mut previous = previous_spec(stored, is_strict)?;
    // Reject a second rollback only in strict mode, because Docker's clients expect it to undo the
    // first.
    if is_strict {
        refuse_second_rollback(state, stored, &previous)?;
        let revived = revived(state, stored, &previous);
        if revived == stored.spec && previous != stored.spec && stored.was_scaled_last() {
            return Err(Failure::precondition(format!(
                "the previous version of service `{}` differs only in the data of a secret or \
                 config, which can't be restored any more: set that data again",
                stored.spec.name
            )));
        }
        previous = revived;
    }
    mount_changes::check_rollback(state, &previous)?;
    update(state, stored, previous, true, now)
}

/// Whether the current version came from a rollback of the service or of its stack.
fn is_rolled_back(state: &State, stored: &Service) -> bool {
    let history = &stored.history;
    let stack = stored.stack().and_then(|name| state.stack_by_name(name));
    let mut versions = stack.into_iter().flat_map(|stack| stack.versions());
    // Below feature level `V0_4`, scaling erases the record of a preceding rollback. So any return
    // to an earlier version counts as a rollback.
    let seems_so = || {
        let is_current = |it: &SpecVersion| restored(&it.spec, &stored.spec) == stored.spec;
        history.earlier.iter().any(is_current)
            || history.earlier.last().is_some_and(|left| left.rollout == Rollout::Failed)
    };
    history.is_rollback
        || stored.update_status.as_ref().is_some_and(|status| status.state.is_rollback())
        || versions.any(|it| it.restores.is_some() && Some(it.number) == history.number_in_stack)
        || (state.feature_level() < level::V0_4 && stored.was_scaled_last() && seems_so())
}

/// Rejects a rollback that would undo the last rollback, because `previous` is the version that was
/// rolled back.
fn refuse_second_rollback(
    state: &State,
    stored: &Service,
    previous: &ServiceSpec,
) -> Result<(), Failure> {
    let undoes_it = is_rolled_back(state, stored) && previous.task != stored.spec.task;
    let Some(left) = stored.history.earlier.last().filter(|_| undoes_it) else {
        return Ok(());
    };
    let (name, number) = (&stored.spec.name, left.shown_number());
    Err(Failure::precondition(format!(
        "service `{name}` is rolled back already, and a second rollback would return to version \
         {number}: list all versions with `shoal svc history {name}`, and choose one with `--to`"
    )))
}

/// Rejects a request for individual services if its writes add a second writer, or prevent services
/// that share data from running on the same node. `is_strict` is as in [`UpdateService`].
pub fn check_data(state: &State, actions: &[StoreAction], is_strict: bool) -> Result<(), Failure> {
    written_specs(actions).try_for_each(|spec| {
        SpecChange::of(state, spec).check(is_strict)?;
        let stored = state.service_by_name(&spec.name);
        stored.map_or(Ok(()), |stored| colocation::check_service(state, stored, spec))
    })
}

/// Whether the spec writes to a volume or a host path, so that the check for a second writer
/// applies.
pub fn is_writer(spec: &ServiceSpec) -> bool {
    spec.task.written_volumes().chain(spec.task.written_paths()).next().is_some()
}

/// Returns the warnings to show the user before the spec is written.
pub fn warnings(state: &State, request: &ReviewService) -> Vec<String> {
    // An invalid spec is reported by the create or update request that follows.
    if validate::service(&request.spec, 0).is_err() {
        return Vec::new();
    }
    let before = state.service_by_name(&request.spec.name).map(|service| &service.spec);
    let spec = pinned(state, &request.spec, before);
    let mut warnings = Vec::new();
    if !request.rollback {
        warnings.extend(guards::services::warnings(state, &request.spec, &BTreeSet::new()));
    }
    warnings.extend(review::warnings(state, &spec, request.rollback));
    warnings.extend(SpecChange::of(state, &spec).path_warnings());
    warnings.extend(access_bypass::warnings(state, &spec));
    warnings.extend(crate::orchestrator::rollback::withheld_data_warnings(state, &spec));
    warnings.extend(traefik_labels::review(state, &spec));
    warnings
}
