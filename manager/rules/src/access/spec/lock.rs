//! Locked stacks: if an admin has given a stack settings that deployers may not use, its deployers
//! can't change it.
//!
//! A deployer could gain those privileges by running a command in the privileged container, but
//! also through a config that it reads, a volume that it shares, or a failure that rolls it back.
//! So the whole stack is locked for as long as such a spec is running or can be restored
//! automatically.

use super::check::{Check, Occasion};
use crate::Failure;
use shoal_model::access::{Access, Role};
use shoal_model::control::LockedStack;
use shoal_model::rpc::ErrorCode;
use shoal_model::{Service, Task};
use shoal_store::State;
use std::collections::BTreeSet;

/// Checks that deployers may change the stack and access its containers.
///
/// # Errors
/// The stack is locked. The message gives the first reason.
pub(crate) fn unlocked(state: &State, stack: &str) -> Result<(), Failure> {
    let mut check = Check::on(Occasion::Stored, state, stack);
    add_stack(&mut check);
    outcome(&check)
}

/// Returns the locked stacks among those that `access` may deploy, each with the first reason why
/// it is locked.
pub fn locked_stacks(state: &State, access: &Access) -> Vec<LockedStack> {
    let mut names: BTreeSet<&str> = state.stacks().map(|stack| stack.name.as_str()).collect();
    names.extend(state.services().filter_map(|service| service.stack()));
    names.retain(|name| access.role_in(Some(*name)) >= Some(Role::Deployer));
    let locked = |name: &str| {
        let mut check = Check::on(Occasion::Stored, state, name);
        add_stack(&mut check);
        let reason = check.refusals.first()?.clone();
        Some(LockedStack { name: name.to_owned(), reason })
    };
    names.into_iter().filter_map(locked).collect()
}

/// Checks that deployers may access a task's container. This also matters for an ended task, since
/// files can still be copied through its mounts.
///
/// # Errors
/// The stack is locked, or the task was created while it was locked.
pub(crate) fn enterable(state: &State, stack: &str, task: &Task) -> Result<(), Failure> {
    let mut check = Check::on(Occasion::Stored, state, stack);
    add_stack(&mut check);
    add_task(&mut check, task);
    outcome(&check)
}

/// Whether the task belongs to the stack and uses only settings that its deployers may set.
pub(crate) fn is_confined(state: &State, stack: &str, task: &Task) -> bool {
    let mut check = Check::on(Occasion::Stored, state, stack);
    add_task(&mut check, task);
    task.stack() == Some(stack) && check.refusals.is_empty()
}

impl Check<'_> {
    /// Whether the caller may not change the objects in `stack`, because it lacks the role there or
    /// that stack is locked.
    pub(super) fn is_foreign(&self, stack: Option<&str>) -> bool {
        let deploys = |access: &Access| access.role_in(stack) >= Some(Role::Deployer);
        let is_open = |name: &str| self.caller().is_some_and(deploys) && !self.is_locked(name);
        !self.is_own(stack) && !stack.is_some_and(is_open)
    }

    fn is_locked(&self, stack: &str) -> bool {
        let mut locks = self.locks.borrow_mut();
        *locks.entry(stack.to_owned()).or_insert_with(|| unlocked(self.state, stack).is_err())
    }
}

fn add_stack(check: &mut Check<'_>) {
    let (state, stack) = (check.state, check.stack);
    for service in state.services_of_stack(stack) {
        add_service(check, service);
    }
    let Some(deployed) = state.stack_by_name(stack) else { return };
    if !deployed.current.state.is_running() {
        return;
    }
    // The deployment may still release its pending specs, or roll its services back.
    check.items(state.parts_of(deployed.current.deployment_id).map(|part| &part.item));
    for member in &deployed.deployment.members {
        let number = member.change.and_then(|change| change.returns_to);
        let earlier =
            check.own_service(&member.name).into_iter().flat_map(|own| &own.history.earlier);
        for version in earlier.filter(|version| Some(version.number) == number) {
            check.service(&version.spec);
        }
    }
}

fn add_service(check: &mut Check<'_>, service: &Service) {
    let state = check.state;
    if !service.pending_delete {
        check.service(&service.spec);
        let update = service.update_status.as_ref().map(|status| status.state);
        if update.is_some_and(|update| update.is_moving() || update.is_paused()) {
            let completed = service.history.last_completed().map(|version| &*version.spec);
            for spec in service.previous_spec.as_deref().into_iter().chain(completed) {
                check.service(spec);
            }
        }
    }
    // The tasks of one version differ only in their placeholders, so each version is checked once,
    // unless the service has a schedule.
    let mut seen = BTreeSet::from_iter(
        (!service.pending_delete && service.spec.schedule.is_none())
            .then_some(service.spec_version),
    );
    let tasks = state.tasks_by_service(service.id).chain(state.one_offs_of(service.id));
    for task in tasks.filter(|task| !task.status.state.is_terminal()) {
        if seen.insert(task.spec_version) || service.spec.schedule.is_some() {
            add_task(check, task);
        }
    }
}

fn add_task(check: &mut Check<'_>, task: &Task) {
    check.begin("a task of service", &task.service_name);
    check.task(&task.spec, &task.service_name);
}

fn outcome(check: &Check<'_>) -> Result<(), Failure> {
    let Some(reason) = check.refusals.first() else { return Ok(()) };
    let stack = check.stack;
    let message = format!(
        "permission denied: only admins can change or enter stack `{stack}`, because it has more \
         than a deployer may set: {reason}"
    );
    Err(Failure::new(ErrorCode::PermissionDenied, message))
}
