//! A service with a canary: two versions side by side, each planned like a service of its own.
//!
//! Both count their slots from 1. A promotion therefore finds a new task beside an old one, as in an update that starts
//! first, and the updater goes on from there.

use super::inputs::{DownNodes, Inputs, is_wanted};
use super::places::end;
use super::{global, replicated};
use crate::rules::Pass;
use shoal_model::service::Canary;
use shoal_model::{Service, ServiceMode, TaskState};

/// Keeps the stable version at its full size, and the canary at its share.
pub(super) fn plan(inputs: &Inputs<'_>, canary: Canary) -> Pass {
    let service = inputs.service;
    let Some(spec) = service.stable_spec() else { return Pass::default() };
    let stable = Service { spec, spec_version: canary.stable_version, ..service.clone() };
    let side = |service, versions| Inputs {
        service,
        versions,
        down_nodes: DownNodes::clone(&inputs.down_nodes),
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
    pass.actions.extend(superseded.map(|task| end(task, TaskState::Shutdown)));
    pass
}
