//! A service with a canary: two versions side by side, each planned like a service of its own.
//!
//! Both versions number their slots from 1. After a promotion, a slot therefore has a new task
//! beside an old one, as in a start-first update, and the updater continues from that state.

use super::desired::stop;
use super::inputs::{DownNodes, Inputs, is_wanted};
use super::updater::{fail_by_requests, with_status};
use super::{global, replicated};
use crate::Pass;
use crate::access::Later;
use crate::release_analysis::AnalysisResult;
use shoal_model::service::{Canary, UpdateStatus};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Service, ServiceMode};

/// Keeps the stable version at its full size, and the canary at its share, until release analysis
/// ends the canary.
pub(super) fn plan(inputs: &Inputs<'_>, canary: Canary) -> Pass {
    if let Some(actions) = follow_outcome(inputs) {
        return Pass { actions, wake_after: None };
    }
    let service = inputs.service;
    let Some(spec) = service.stable_spec() else { return Pass::default() };
    let stable = Service { spec, spec_version: canary.stable_version, ..service.clone() };
    let side = |service, versions| Inputs {
        service,
        versions,
        down_nodes: DownNodes::clone(&inputs.down_nodes),
        members: inputs.members.clone(),
        ..*inputs
    };
    let old = side(&stable, 0..=canary.stable_version);
    let new = side(service, service.spec_version..=service.spec_version);
    let (mut pass, own) = match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            (replicated::plan(&old, replicas), replicated::plan(&new, canary.task_count(replicas)))
        }
        ServiceMode::Global => {
            let stable_tasks = old.tasks().filter(|task| is_wanted(task)).count() as u64;
            (global::plan(&old, u64::MAX), global::plan(&new, canary.task_count(stable_tasks)))
        }
    };
    pass.actions.extend(own.actions);
    own.wake_after.into_iter().for_each(|wait| pass.wake_after(wait));
    let superseded = inputs.tasks().filter(|task| {
        is_wanted(task) && service.is_canary(task) && task.spec_version < service.spec_version
    });
    pass.actions.extend(superseded.map(|task| stop(inputs, task)));
    pass
}

/// Aborts or promotes the canary if release analysis says so.
fn follow_outcome(inputs: &Inputs<'_>) -> Option<Vec<StoreAction>> {
    let service = inputs.service;
    // If the status already has a score, an earlier abort of the canary was not possible. The
    // canary then waits for the user.
    let status = service.update_status.as_ref().filter(|status| status.score.is_none())?;
    match inputs.outcome {
        AnalysisResult::Failed(score) => {
            let mut actions = fail_by_requests(inputs, status, score);
            let ends_canary = |action: &StoreAction| matches!(action, StoreAction::Update(Object::Service(new)) if new.canary().is_none());
            // Stop the canary's tasks in the same log entry. Otherwise they would briefly receive
            // traffic through the virtual IP.
            if actions.iter().any(ends_canary) {
                let own = inputs.tasks().filter(|task| is_wanted(task) && service.is_canary(task));
                actions.extend(own.map(|task| stop(inputs, task)));
            }
            Some(actions)
        }
        AnalysisResult::Proven(score) => {
            if let Err(refusal) = Later::new(inputs.state).promotion(service) {
                let message = format!(
                    "the canary is not promoted: {}; use `shoal svc rollout promote {name}` or `shoal svc rollout abort {name}`",
                    refusal.error.message,
                    name = service.spec.name
                );
                let is_news = status.message != message;
                let held = UpdateStatus { message, ..status.clone() };
                return is_news.then(|| vec![with_status(service, held)]);
            }
            let message = format!("the canary was promoted: {score}");
            let promoted = UpdateStatus {
                message,
                score: Some(score),
                ..UpdateStatus::updating(inputs.now.wall)
            };
            Some(vec![with_status(service, promoted)])
        }
        AnalysisResult::NoObjection
        | AnalysisResult::Pending
        | AnalysisResult::Probing
        | AnalysisResult::Unconfirmed(_) => None,
    }
}
