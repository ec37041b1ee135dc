//! Finds the services that are affected when an admin removes an exception.

use shoal_model::access::StackPattern;
use shoal_model::access::allowance::{Allowed, bind_path};
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images;
use shoal_model::secret::SecretKind;
use shoal_model::spec::MountKind;
use shoal_model::stack::{Stack, Stage};
use shoal_model::{Service, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

/// The maximum number of services that one warning names.
const NAMES_MAX: usize = 20;

/// Lists the services in `stacks` whose current spec, rollback spec or pending spec uses `entry`,
/// unless another exception covers them.
pub(crate) fn warnings(state: &State, stacks: &StackPattern, entry: &Allowed) -> Vec<String> {
    let others = state.allowances().filter(|other| other.stacks != *stacks);
    let covering: Vec<_> = others.filter(|other| other.allowed.contains(entry)).collect();
    let loses_it = |stack: &str| {
        stacks.matches(stack) && !covering.iter().any(|other| other.stacks.matches(stack))
    };
    let has_it = |spec: &ServiceSpec| uses(state, spec, entry);
    let (mut having, mut returning) = (BTreeSet::new(), BTreeSet::new());
    for service in state.live_services().filter(|service| service.stack().is_some_and(loses_it)) {
        if has_it(&service.spec) {
            having.insert(service.spec.name.as_str());
        } else if service.specs().chain(before_deployment(state, service)).any(has_it) {
            returning.insert(service.spec.name.as_str());
        }
    }
    let deployed = state.stacks().filter(|stack| loses_it(&stack.name));
    let held_back = deployed.flat_map(|stack| waiting_specs(state, stack));
    let waiting = held_back.filter(|spec| has_it(spec)).map(|spec| spec.name.as_str()).collect();
    let groups = [
        (
            having,
            "is still used by",
            "nothing is stopped automatically, so update or remove any service that must lose \
             this access",
        ),
        (
            returning,
            "is in an earlier version of",
            "a rollback by an admin would bring this access back",
        ),
        (
            waiting,
            "is in a pending deployment of",
            "the deployment can continue with this access only if an admin runs it",
        ),
    ];
    let named = groups.into_iter().filter(|(names, ..)| !names.is_empty());
    named
        .map(|(names, how, advice)| format!("`{entry}` {how} {}: {advice}", list(&names)))
        .collect()
}

fn list(names: &BTreeSet<&str>) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_MAX).map(|name| format!("`{name}`")).collect();
    match names.len() {
        1 => format!("service {}", shown.concat()),
        ..=NAMES_MAX => format!("services {}", shown.join(", ")),
        count => format!("services {} and {} more", shown.join(", "), count - NAMES_MAX),
    }
}

/// Returns the spec that the service reverts to if its stack's last deployment is rolled back.
fn before_deployment<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceSpec> {
    let members = &state.stack_by_name(service.stack()?)?.deployment.members;
    let number = members.iter().find(|member| member.id == Some(service.id))?.change?.returns_to?;
    Some(&service.history.earlier.iter().find(|version| version.number == number)?.spec)
}

fn waiting_specs<'a>(state: &'a State, stack: &'a Stack) -> impl Iterator<Item = &'a ServiceSpec> {
    let services =
        state.parts_of(stack.current.deployment_id).filter_map(|part| part.item.service());
    let members = services.zip(&stack.deployment.members);
    members
        .filter(move |(_, member)| {
            stack.current.state.is_running() && member.stage == Stage::Waiting
        })
        .map(|(service, _)| &service.spec)
}

fn uses(state: &State, spec: &ServiceSpec, entry: &Allowed) -> bool {
    let task = &spec.task;
    let mut routes = spec.routes.iter();
    let has_file = |kind: SecretKind, name: &String| {
        task.container.secrets.iter().any(|used| used.kind == kind && used.name == *name)
    };
    match entry {
        Allowed::Bind { path, .. } => task.container.mounts.iter().any(|mount| {
            matches!(&mount.kind, MountKind::Bind { source, .. } if bind_path(source).as_ref() == Some(path))
        }),
        Allowed::Network(name) => state.network_by_name(name).is_some_and(|network| {
            task.networks.iter().any(|used| used.network_id == network.id)
                || task.local_networks.iter().any(|used| used.network_id == network.id)
        }),
        Allowed::Secret(name) => {
            has_file(SecretKind::Secret, name)
                || routes.any(|route| route.basic_auth.as_ref() == Some(name))
        }
        Allowed::Config(name) => {
            has_file(SecretKind::Config, name)
                || routes.any(|route| route.options.page_configs().any(|page| page == name))
        }
        Allowed::Volume(name) => task.named_volumes().any(|used| used == name),
        Allowed::ForwardAuth(name) => routes.any(|route| {
            route.options.forward_auth.as_ref().is_some_and(|auth| auth.service == *name)
        }),
        Allowed::Image(pattern) => task.container.images().any(|image| {
            Reference::parse(image).is_ok_and(|name| stack_images::matches(pattern, &name))
        }),
        Allowed::Backup { location, .. } => spec.volumes.values().any(|policy| {
            policy.backup.as_ref().is_some_and(|backup| backup.repository.location == *location)
        }),
    }
}
