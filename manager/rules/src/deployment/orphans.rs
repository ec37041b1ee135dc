//! Finds orphans: the services of a stack that its current version does not declare.

use shoal_model::stack::{Content, DeploymentState, Item, Stack};
use shoal_model::{Service, ServiceSpec};
use shoal_store::State;

/// Returns the name of the service that the item declares, even if the service's profile is not
/// enabled.
pub(crate) fn declared(item: &Item) -> Option<&String> {
    match &item.content {
        Content::Service(service) => Some(&service.spec.name),
        Content::Disabled(name) => Some(name),
        Content::File(_)
        | Content::Network(_)
        | Content::Secret(_)
        | Content::Template(_)
        | Content::Fillings(_)
        | Content::BuildLog(_) => None,
    }
}

/// Returns the stack of a service that was left out of a completed deployment. A failed deployment
/// doesn't count, since the old service may then be the only one that works.
pub fn stack_of<'a>(state: &'a State, service: &Service) -> Option<&'a Stack> {
    let (stack, name) = (state.stack_by_name(service.stack()?)?, &service.spec.name);
    let is_orphan = stack.current.state == DeploymentState::Completed
        && !stack.is_removing
        && stack.deployment.members.iter().all(|member| member.name != *name)
        && !state
            .parts_of(stack.current.deployment_id)
            .any(|part| declared(&part.item) == Some(name));
    is_orphan.then_some(stack)
}

/// Whether `new` is the omitted service `old` under another name: `new` does not exist yet, and has
/// one of the routes of `old`. A route can belong to only one service, so `old` is then removed
/// even without `--prune`.
pub(crate) fn is_renamed(state: &State, old: &Service, new: &ServiceSpec) -> bool {
    let is_olds = |key| state.own_route(key).is_some_and(|route| route.service.id == old.id);
    state.service_by_name(&new.name).is_none() && new.routes.iter().any(|it| is_olds(&it.key))
}
