//! Computes the differences between two specs of a service, in terms of the fields of Docker's API.

use super::service_spec;
use serde_json::Value;
use shoal_model::network::NetworkSpec;
use shoal_model::spec::placement::AffinityKind;
use shoal_model::{NetworkId, ServiceSpec};
use shoal_wire::v1::plan::Change;
use std::collections::{BTreeMap, BTreeSet};

const CONTAINER: &str = "TaskTemplate.ContainerSpec";

type Leaves = BTreeMap<String, Value>;

/// Returns the `Field`, `Old` and `New` of each difference. Unset values are null. If `old` is
/// `None`, the spec is compared with the defaults.
pub(crate) fn changes(
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
    networks: &[(NetworkId, NetworkSpec)],
) -> Vec<Change> {
    let mut plain = ServiceSpec { name: new.name.clone(), ..ServiceSpec::default() };
    plain.update.monitor_ns = 0;
    let before = leaves(old.unwrap_or(&plain), networks);
    let after = leaves(new, networks);
    let fields: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let changed = fields.into_iter().filter_map(|field| {
        let was = before.get(field);
        let is = after.get(field);
        let shown = was.filter(|_| old.is_some());
        let [old, new] = [shown, is].map(|value| value.cloned().unwrap_or_default());
        (was != is && shown != is).then(|| Change { field: field.clone(), old, new })
    });
    let mut changes: Vec<_> = changed.collect();
    // Merely reordering a list in the task template replaces the tasks, so that is reported as a
    // change too.
    if changes.is_empty() && old.is_some_and(|old| old.task != new.task) {
        let field = "TaskTemplate".to_owned();
        let new = "in another order".into();
        changes.push(Change { field, old: Value::Null, new });
    }
    changes
}

/// Flattens a spec into its values, keyed by field path. Lists of named items are split into one
/// entry per item.
fn leaves(spec: &ServiceSpec, networks: &[(NetworkId, NetworkSpec)]) -> Leaves {
    let mut all = Leaves::new();
    flatten(
        "",
        serde_json::to_value(service_spec::write_whole(spec)).unwrap_or_default(),
        &mut all,
    );
    for list in ["Env", "Secrets", "Configs"] {
        all.remove(&format!("{CONTAINER}.{list}"));
    }
    all.remove("Shoal.Routes");
    for declared in &spec.routes {
        let text = super::route::write(declared).to_string();
        all.insert(format!("Shoal.Routes.{}", declared.key), text.into());
    }
    for (field, kind) in [("Shoal.Near", AffinityKind::Near), ("Shoal.Apart", AffinityKind::Apart)]
    {
        if let Some(value) = all.get_mut(field) {
            let own = super::service_settings::write_affinities(spec, kind);
            *value = Vec::from_iter(own.iter().map(ToString::to_string)).join("; ").into();
        }
    }
    for variable in &spec.task.container.env {
        let (name, value) = variable.split_once('=').unwrap_or((variable, ""));
        all.insert(format!("{CONTAINER}.Env.{name}"), value.into());
    }
    for used in &spec.task.container.secrets {
        let name = &used.name;
        let revision = used.revision;
        if used.is_variable {
            let text = format!("{name} version {revision}");
            all.insert(format!("Shoal.SecretEnv.{}", used.target), text.into());
            continue;
        }
        let text =
            format!("{name} version {revision}, {}:{} {:04o}", used.uid, used.gid, used.mode);
        all.insert(format!("{CONTAINER}.{}s.{}", used.kind.field(), used.path()), text.into());
    }
    for list in [&format!("{CONTAINER}.Mounts"), "TaskTemplate.Networks"] {
        let Some(Value::Array(items)) = all.remove(list) else { continue };
        for mut item in items {
            let target = item.as_object_mut().and_then(|fields| fields.remove("Target"));
            let target = target.as_ref().and_then(Value::as_str).unwrap_or_default();
            let network = networks.iter().find(|(id, _)| id.to_string() == target);
            all.insert(format!("{list}.{}", network.map_or(target, |(_, spec)| &spec.name)), item);
        }
    }
    all
}

fn flatten(path: &str, value: Value, all: &mut Leaves) {
    match value {
        // An empty object below `Mode`, such as `Mode.Global`, selects the mode by its presence, so
        // it is kept as a leaf.
        Value::Object(fields) if !fields.is_empty() || !path.starts_with("Mode.") => {
            for (name, value) in fields {
                let dot = if path.is_empty() { "" } else { "." };
                flatten(&format!("{path}{dot}{name}"), value, all);
            }
        }
        value => drop(all.insert(path.to_owned(), value)),
    }
}
