//! Reads and writes what services get of their nodes: generic resources, devices and privileges.
//!
//! Docker's spec has no fields for the last two, so labels of the service carry them.

use crate::error::ApiResult;
use crate::fields::Fields;
use serde_json::{Value, json};
use shoal_model::resources::{GenericResource, GenericResources};
use shoal_model::{ContainerSpec, Labels, Task};
use std::collections::BTreeMap;

const LABEL_PRIVILEGED: &str = "shoal.privileged";
/// Values of `--device`, with commas between them.
const LABEL_DEVICES: &str = "shoal.devices";
const LABEL_SHM_SIZE: &str = "shoal.shm-size";

/// Moves settings from the labels into the container's spec.
pub(super) fn take_labels(
    body: &Fields,
    labels: &mut Labels,
    spec: &mut ContainerSpec,
) -> ApiResult<()> {
    let error = |name: &str, text: &str, expected: &str| {
        body.error(&format!("Labels.{name}"), format!("`{text}`: expected {expected}"))
    };
    if let Some(text) = labels.remove(LABEL_PRIVILEGED) {
        spec.privileged =
            text.parse().map_err(|_| error(LABEL_PRIVILEGED, &text, "true or false"))?;
    }
    if let Some(text) = labels.remove(LABEL_SHM_SIZE) {
        let bytes = shoal_engine::parse_size(&text).and_then(|bytes| i64::try_from(bytes).ok());
        spec.shm_size_bytes =
            bytes.ok_or_else(|| error(LABEL_SHM_SIZE, &text, "a size such as 256m"))?;
    }
    let devices = labels.remove(LABEL_DEVICES).unwrap_or_default();
    spec.devices = devices.split_terminator(',').map(|text| text.trim().to_owned()).collect();
    Ok(())
}

/// The reverse of [`take_labels`].
pub(super) fn put_labels(spec: &ContainerSpec, labels: &mut Labels) {
    for (name, text, is_set) in [
        (LABEL_PRIVILEGED, "true".to_owned(), spec.privileged),
        (LABEL_SHM_SIZE, spec.shm_size_bytes.to_string(), spec.shm_size_bytes != 0),
        (LABEL_DEVICES, spec.devices.join(","), !spec.devices.is_empty()),
    ] {
        labels.extend(is_set.then(|| (name.to_owned(), text)));
    }
}

/// Reads `GenericResources` of a task's reservations.
pub(super) fn read_reservations(fields: &mut Fields) -> ApiResult<BTreeMap<String, u64>> {
    let mut wanted = BTreeMap::new();
    for mut entry in fields.objects("GenericResources")? {
        let (one, key, count) = match entry.object("NamedResourceSpec")? {
            Some(mut named) => {
                let key = format!("{}={}", named.string("Kind")?, named.string("Value")?);
                (named, key, 1)
            }
            None => {
                let mut discrete = entry.object_or_empty("DiscreteResourceSpec")?;
                let (kind, count) = (discrete.string("Kind")?, discrete.int("Value")?);
                (discrete, kind, count)
            }
        };
        if wanted.insert(key, count).is_some() {
            return Err(one.error("Kind", "duplicate generic resource"));
        }
        entry.refuse(&[("DiscreteResourceSpec", "an entry is either named or discrete")])?;
        one.done()?;
        entry.done()?;
    }
    Ok(wanted)
}

/// Writes a task's reservations.
pub(super) fn reservations(wanted: &BTreeMap<String, u64>) -> Value {
    let write = |(key, count): (&String, &u64)| match key.split_once('=') {
        Some((kind, name)) => named(kind, name),
        None => discrete(key, *count),
    };
    wanted.iter().map(write).collect()
}

/// Writes what a node has.
pub(super) fn of_node(resources: &GenericResources) -> Value {
    let entries = resources.iter().flat_map(|(kind, resource)| match resource {
        GenericResource::Discrete(count) => vec![discrete(kind, *count)],
        GenericResource::Named(names) => names.iter().map(|name| named(kind, name)).collect(),
    });
    entries.collect()
}

/// Writes what a task has got.
pub(super) fn of_task(task: &Task) -> Value {
    let units = &task.named_resources;
    let reserved = task.spec.generic_resources.iter().filter(|(key, _)| !key.contains('='));
    let unnamed = reserved.filter(|(kind, _)| units.iter().all(|(own, _)| own != *kind));
    let unnamed = unnamed.map(|(kind, count)| discrete(kind, *count));
    unnamed.chain(units.iter().map(|(kind, name)| named(kind, name))).collect()
}

fn discrete(kind: &str, count: u64) -> Value {
    json!({ "DiscreteResourceSpec": { "Kind": kind, "Value": count } })
}

fn named(kind: &str, name: &str) -> Value {
    json!({ "NamedResourceSpec": { "Kind": kind, "Value": name } })
}
