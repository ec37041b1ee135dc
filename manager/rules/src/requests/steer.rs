//! Pausing, resuming and aborting a service's update, returning to an earlier version, and running
//! a job now.

use super::service::check_data;
use crate::Failure;
use crate::data::volumes::mount_changes;
use crate::data::volumes::protection::for_rollback;
use crate::service::canary;
use crate::service::{live_service, revived, update, written};
use shoal_model::control::Steering;
use shoal_model::control::request::SteerService;
use shoal_model::rpc::ErrorCode;
use shoal_model::service::history::{self, SpecVersion};
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::store::command::StoreAction;
use shoal_model::{Service, Timestamp};
use shoal_store::State;

type Decision = Result<Vec<StoreAction>, Failure>;

/// The writes that carry out the request.
pub fn steer(
    state: &State,
    request: &SteerService,
    repeated: bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let stored = live_service(state, request.id)?;
    match request.steering {
        Steering::Pause => pause(stored),
        Steering::Resume => resume(stored, repeated, now),
        Steering::Promote => promote(stored, repeated, now),
        Steering::Abort => abort(state, stored, repeated, now),
        Steering::RollBackTo(number) => roll_back_to(state, stored, number, repeated, now),
        Steering::Run { request } => run(stored, request, now),
    }
}

fn unfinished(service: &Service) -> Result<&UpdateStatus, Failure> {
    let status = service.update_status.as_ref();
    status.filter(|status| status.state.is_moving() || status.state.is_paused()).ok_or_else(|| {
        let name = &service.spec.name;
        Failure::precondition(format!(
            "service `{name}` has no unfinished update: `shoal svc history {name}` shows its versions"
        ))
    })
}

fn pause(stored: &Service) -> Decision {
    let mut status = unfinished(stored)?.clone();
    if status.state.is_moving() {
        let (state, what) = if status.state.is_rollback() {
            (UpdateState::RollbackPaused, "rollback")
        } else {
            (UpdateState::Paused, "update")
        };
        (status.state, status.message) = (state, format!("{what} paused by the user"));
    }
    status.held = true;
    Ok(vec![written(Service { update_status: Some(status), ..stored.clone() })])
}

/// Resumes a paused update. Earlier failures are forgotten, and the deadline starts again.
fn resume(stored: &Service, repeated: bool, now: Timestamp) -> Decision {
    if stored.canary().is_some() {
        return Err(canary::undecided(stored));
    }
    let status = match unfinished(stored) {
        Err(_) if repeated => return Ok(Vec::new()),
        status => status?.state,
    };
    let status = match status {
        UpdateState::Paused => UpdateStatus::updating(now),
        UpdateState::RollbackPaused => {
            UpdateStatus::rolling_back(now, "rollback resumed by the user".to_owned())
        }
        _ => return Ok(Vec::new()),
    };
    Ok(vec![written(Service { update_status: Some(status), ..stored.clone() })])
}

/// Promotes the service's canary. Its tasks stay, and take over their slots as the first batch of
/// an ordinary update.
fn promote(stored: &Service, repeated: bool, now: Timestamp) -> Decision {
    let name = &stored.spec.name;
    match stored.canary() {
        Some(_) => {
            let update_status = Some(UpdateStatus::updating(now));
            Ok(vec![written(Service { update_status, ..stored.clone() })])
        }
        None if repeated => Ok(Vec::new()),
        None => Err(Failure::precondition(format!(
            "service `{name}` has no canary: start one with `shoal svc update --canary 10% … \
             {name}`"
        ))),
    }
}

fn abort(state: &State, stored: &Service, repeated: bool, now: Timestamp) -> Decision {
    // A retry is done only once the rollback has completed. One in progress may lead to another
    // version, which `restore` checks.
    let status = stored.update_status.as_ref();
    if repeated && status.is_none_or(|status| status.state == UpdateState::RollbackCompleted) {
        return Ok(Vec::new());
    }
    unfinished(stored)?;
    let name = &stored.spec.name;
    let version = stored.history.last_completed().ok_or_else(|| {
        Failure::precondition(format!(
            "service `{name}` has no completed version in its history: use `shoal svc rollback {name}`"
        ))
    })?;
    restore(state, stored, version, repeated, now)
}

/// Returns the service to the version with this number.
pub fn roll_back_to(
    state: &State,
    stored: &Service,
    number: u64,
    repeated: bool,
    now: Timestamp,
) -> Decision {
    let name = &stored.spec.name;
    let version = stored.version_shown_as(number).ok_or_else(|| {
        let message = format!(
            "service `{name}` has no version {number}: list its versions with `shoal svc history \
             {name}`"
        );
        Failure::new(ErrorCode::NotFound, message)
    })?;
    mount_changes::check_rollback(state, &history::restored(&version.spec, &stored.spec))?;
    restore(state, stored, &version, repeated, now)
}

fn restore(
    state: &State,
    stored: &Service,
    version: &SpecVersion,
    repeated: bool,
    now: Timestamp,
) -> Decision {
    let spec = revived(state, stored, &history::restored(&version.spec, &stored.spec));
    match for_rollback(state, &spec) == stored.spec {
        false => {
            let actions = update(state, stored, spec, true, now)?;
            check_data(state, &actions, true)?;
            Ok(actions)
        }
        true if repeated => Ok(Vec::new()),
        true if spec != stored.spec => Err(Failure::precondition(format!(
            "version {} of service `{}` differs only in the settings of its volumes, which a rollback does \
             not change: deploy them instead",
            version.shown_number(),
            spec.name
        ))),
        true => Err(Failure::precondition(format!(
            "service `{}` already has the spec of version {}",
            spec.name,
            version.shown_number()
        ))),
    }
}

fn run(stored: &Service, request: u64, now: Timestamp) -> Decision {
    if stored.runs.log.iter().any(|run| run.request == Some(request)) {
        return Ok(Vec::new());
    }
    let mut service = stored.clone();
    crate::service::request_run(&mut service, request, now)?;
    Ok(vec![written(service)])
}
