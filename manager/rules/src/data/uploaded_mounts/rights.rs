//! Prevents a service with an admin's rights from mounting a copy that deployers may have modified.

use super::scan::mounts;
use crate::{Failure, access};
use shoal_model::control::request::DeployStack;
use shoal_model::primitives::error::escaped;
use shoal_model::stack::Item;
use shoal_store::State;

/// Checks an admin's version, which consists of `items`. A copy counts even if its node has
/// detected no write, because a deployer's process can write until its task has stopped.
pub fn check(state: &State, request: &DeployStack, items: &[&Item]) -> Result<(), Failure> {
    let stack = request.name.as_str();
    if !access::has_deployers(state, stack)
        || (request.restores.is_some() && access::is_locked(state, stack))
    {
        return Ok(());
    }
    for (spec, right) in access::privileged(state, stack, items) {
        let present = state.service_by_name(&spec.name).map(|service| &service.spec);
        let trusted = present.filter(|present| access::is_privileged(state, stack, present));
        let gained = state.project_copies().find(|copy| {
            mounts(&spec.task, copy) && trusted.is_none_or(|had| !mounts(&had.task, copy))
        });
        if let Some(copy) = gained.filter(|_| !request.spared.contains(&spec.name)) {
            return Err(Failure::precondition(escaped(&format!(
                "deployers could write to the uploaded bind mount at `{}` on node `{}`, and its \
                 files would be used with an admin's rights ({right}). To get a fresh copy of the \
                 files, add `:ro` to all mounts of that path, or change a file in it. If you \
                 trust the current copy, grant the right with `shoal svc update` first",
                copy.target,
                state.node_name(copy.node_id)
            ))));
        }
    }
    Ok(())
}
