//! The warnings about the services of a stack.

use super::services;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::spec::MountKind;
use shoal_model::stack::Item;
use shoal_model::{Labels, ServiceSpec};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The warnings about the services among `items`. `names` has all services that are deployed
/// together.
pub(super) fn warnings(state: &State, items: &[Item], names: &BTreeSet<String>) -> Vec<String> {
    let mut warnings = option_warnings(state, items);
    for item in items {
        let Some(service) = item.service() else { continue };
        let mut spec = service.spec.clone();
        if let Some(stored) = state.service_by_name(&spec.name).filter(|_| service.keeps_replicas) {
            spec.mode = stored.spec.mode.clone();
        }
        let own = services::warnings(state, &spec, names);
        warnings.extend(own.iter().map(|text| format!("{}: {text}", item.place)));
    }
    warnings
}

/// Warns of each volume whose options the version changes. A volume gets its options when a node
/// creates it, and keeps them.
fn option_warnings(state: &State, items: &[Item]) -> Vec<String> {
    let specs = items.iter().filter_map(|item| Some(&item.service()?.spec));
    let wanted: BTreeMap<_, _> = specs.flat_map(declared_volumes).collect();
    let created = state.volumes().map(|volume| (volume.name.as_str(), &volume.options));
    let deployed = state.services().flat_map(|service| declared_volumes(&service.spec));
    let changed: BTreeSet<_> = created
        .chain(deployed)
        .filter(|(name, old)| wanted.get(name).is_some_and(|new| new != old))
        .map(|(name, _)| name)
        .collect();
    let warning = |name| {
        format!(
            "volume `{name}` keeps its old `driver_opts` on the nodes that have it: rename the \
             volume; or remove the stack, then delete the volume and its data with `shoal volume \
             rm {name}` on each of those nodes"
        )
    };
    changed.into_iter().map(warning).collect()
}

/// The name and the driver's options of each volume that a service mounts, and that is not external
/// to its stack.
fn declared_volumes(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &Labels)> {
    spec.task.container.mounts.iter().filter_map(|mount| {
        let MountKind::Volume { name, options, labels, .. } = &mount.kind else { return None };
        labels.contains_key(STACK_LABEL).then_some((name.as_str(), options))
    })
}
