//! Authorises a deployer's requests about the versions of a stack.

use super::sight::{Sight, id_taken, name_taken, needs_admin};
use crate::Failure;
use shoal_model::access::Role;
use shoal_model::rpc::ErrorCode;
use shoal_model::stack::Item;
use shoal_model::{DeploymentId, RecordedStack};

/// Checks that the caller may read the named stack. A hidden stack gives the same error as one that
/// was never deployed.
pub(super) fn look(sight: Sight<'_>, name: &str, role: Role) -> Result<(), Failure> {
    if sight.sees(Some(name)) { sight.require(role, Some(name)) } else { Err(no_versions(name)) }
}

/// Returns the error for a stack that is not in the store.
pub(crate) fn no_versions(name: &str) -> Failure {
    let text = format!("stack `{name}` has no versions: run `shoal stack deploy` to create one");
    Failure::new(ErrorCode::NotFound, text)
}

/// Checks that the caller may change the stack that it has named.
pub(super) fn open(sight: Sight<'_>, name: &str) -> Result<(), Failure> {
    sight.require(Role::Deployer, Some(name))?;
    sight.open(Some(name)).map(drop)
}

/// As [`open`], for a request that writes, commits or discards the parts with this id. Their
/// content is checked by [`version`].
pub(super) fn deploy(sight: Sight<'_>, name: &str, id: DeploymentId) -> Result<(), Failure> {
    open(sight, name)?;
    if sight.state.parts_of(id).any(|part| part.stack != name) { Err(id_taken(id)) } else { Ok(()) }
}

/// Checks all items of a version against the rights of the caller who commits it, regardless of who
/// staged or first deployed them.
pub(super) fn version<'a>(
    sight: Sight<'a>,
    name: &'a str,
    items: &[&Item],
    is_preview: bool,
) -> Result<(), Failure> {
    sight.check(name, |check| {
        if is_preview {
            check.creates_preview();
        }
        check.items(items.iter().copied());
    })
}

/// As [`open`], for a request that promotes or aborts the services of the running deployment.
pub(super) fn steer(sight: Sight<'_>, name: &str) -> Result<(), Failure> {
    open(sight, name)?;
    let state = sight.state;
    let members = state.stack_by_name(name).into_iter().flat_map(|stack| &stack.deployment.members);
    let mut services = members.filter_map(|member| state.service_by_name(&member.name));
    if services.any(|service| service.stack() != Some(name)) {
        return Err(needs_admin("the deployment has a service from outside of the stack"));
    }
    Ok(())
}

/// Checks a request for warnings, which compare each service and volume with the stored one of the
/// same name. Everything else is checked at deployment.
pub(super) fn review(sight: Sight<'_>, items: &[Item]) -> Result<(), Failure> {
    sight.require_anywhere(Role::Deployer)?;
    let state = sight.state;
    for spec in items.iter().filter_map(|item| Some(&item.service()?.spec)) {
        let stack = RecordedStack::asked_by(&spec.labels);
        sight.require(Role::Deployer, stack)?;
        let Some(stack) = stack else { continue };
        if state.service_by_name(&spec.name).is_some_and(|stored| !sight.deploys(stored.stack())) {
            sight.check(stack, |check| check.service(spec))?;
            return Err(name_taken("service", &spec.name));
        }
        let is_foreign = |name: &&str| {
            state.volumes().any(|volume| volume.name == *name && !sight.deploys(volume.stack()))
        };
        let foreign = spec.task.named_volumes().filter(is_foreign);
        sight.check(stack, |check| check.mounted_volumes(&spec.name, foreign))?;
    }
    Ok(())
}
