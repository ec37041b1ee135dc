//! Reads and writes the resources of tasks and nodes.

use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_model::primitives::resources::{self as model, GenericResources, ResourceRequirements};
use shoal_model::{Resources, Task, TaskSpec};
use shoal_wire::docker::task_spec::{self as wire, GenericResource};
use std::collections::BTreeMap;

/// Reads the limits and reservations, and the reserved generic resources in the form of
/// [`TaskSpec::generic_resources`].
pub(super) fn read(
    spec: wire::ResourceRequirements,
    at: &BodyPath,
) -> ApiResult<(ResourceRequirements, BTreeMap<String, u64>)> {
    let wire::ResourceRequirements { limits, reservations, swap_bytes, memory_swappiness } = spec;
    let requirements = ResourceRequirements {
        limits: Resources { nano_cpus: limits.nano_cpus, memory_bytes: limits.memory_bytes },
        pids_limit: limits.pids,
        reservations: Resources {
            nano_cpus: reservations.nano_cpus,
            memory_bytes: reservations.memory_bytes,
        },
        swap_bytes,
        swappiness: memory_swappiness.filter(|percent| *percent != -1),
    };
    let mut generic = BTreeMap::new();
    at.each("Reservations.GenericResources", reservations.generic_resources, |entry, at| {
        let discrete = entry.discrete_resource_spec.unwrap_or_default();
        let (field, key, count) = match entry.named_resource_spec {
            Some(named) => {
                let is_both = discrete != wire::DiscreteResource::default();
                at.refuse(
                    "DiscreteResourceSpec",
                    is_both,
                    "a generic resource must be either named or discrete, not both",
                )?;
                ("NamedResourceSpec.Kind", format!("{}={}", named.kind, named.value), 1)
            }
            None => ("DiscreteResourceSpec.Kind", discrete.kind, discrete.value),
        };
        generic
            .insert(key, count)
            .map_or(Ok(()), |_| Err(at.error(field, "duplicate generic resource")))
    })?;
    Ok((requirements, generic))
}

pub(super) fn write(spec: &TaskSpec) -> wire::ResourceRequirements {
    let ResourceRequirements { limits, pids_limit, reservations, swap_bytes, swappiness } =
        spec.resources;
    let generic = spec.generic_resources.iter().map(|(key, count)| match key.split_once('=') {
        Some((kind, name)) => GenericResource::named(kind, name),
        None => GenericResource::discrete(key, *count),
    });
    wire::ResourceRequirements {
        limits: wire::Limits {
            nano_cpus: limits.nano_cpus,
            memory_bytes: limits.memory_bytes,
            pids: pids_limit,
        },
        reservations: amounts(reservations, generic.collect()),
        swap_bytes,
        memory_swappiness: swappiness,
    }
}

/// Converts a node's resources to their API form.
pub(super) fn of_node(resources: Resources, generic: &GenericResources) -> wire::Reservations {
    let entries = generic.iter().flat_map(|(kind, resource)| match resource {
        model::GenericResource::Discrete(count) => vec![GenericResource::discrete(kind, *count)],
        model::GenericResource::Named(names) => {
            names.iter().map(|name| GenericResource::named(kind, name)).collect()
        }
    });
    amounts(resources, entries.collect())
}

/// Writes the generic resources that were allocated to a task on its node.
pub(super) fn of_task(task: &Task) -> Vec<GenericResource> {
    let units = &task.named_resources;
    let reserved = task.spec.generic_resources.iter().filter(|(key, _)| !key.contains('='));
    let unnamed = reserved.filter(|(kind, _)| units.iter().all(|(own, _)| own != *kind));
    let unnamed = unnamed.map(|(kind, count)| GenericResource::discrete(kind, *count));
    unnamed.chain(units.iter().map(|(kind, name)| GenericResource::named(kind, name))).collect()
}

fn amounts(resources: Resources, generic_resources: Vec<GenericResource>) -> wire::Reservations {
    let Resources { nano_cpus, memory_bytes } = resources;
    wire::Reservations { nano_cpus, memory_bytes, generic_resources }
}
