//! The warnings about volumes that every client gets with a new spec, in a plan and in a real
//! change. Pure.

use super::{mount_changes, nested, protection, writers};
use shoal_model::{RecordedStack, ServiceSpec, is_named_after};
use shoal_store::State;

/// What the user should know before a service gets `spec`. `is_rollback`: that is an earlier spec
/// of the service.
pub fn warnings(state: &State, spec: &ServiceSpec, is_rollback: bool) -> Vec<String> {
    warnings_in_file(state, spec, is_rollback, &[])
}

/// As [`warnings`], for a service of a file. `in_file` are the names of all its services.
pub(crate) fn warnings_in_file(
    state: &State,
    spec: &ServiceSpec,
    is_rollback: bool,
    in_file: &[&str],
) -> Vec<String> {
    let mut warnings = Vec::from_iter(nested::update_warning(state, spec));
    warnings.extend(mount_changes::warnings(state, spec));
    if spec.task.named_volumes().next().is_some() {
        warnings.extend(writers::warnings(state, spec, in_file));
        warnings.extend(taken_names(state, spec));
        warnings.extend(if is_rollback {
            protection::rollback_warnings(state, spec)
        } else {
            protection::warnings(state, spec)
        });
    }
    // Several nodes may have a volume of one name, and a spec may mount one volume twice.
    let mut seen = std::collections::BTreeSet::new();
    warnings.retain(|warning| seen.insert(warning.clone()));
    warnings
}

/// Warns about each volume that `spec` mounts and that is named after its stack, but belongs to
/// another stack. For example, the deployers of `shop` may have made `shop_eu_data` before there
/// was a stack `shop_eu`, and can still mount it.
fn taken_names(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let Some(stack) = RecordedStack::asked_by(&spec.labels) else { return Vec::new() };
    let found = state.volumes().filter_map(|volume| {
        let name = &volume.name;
        let owner = volume.stack().filter(|owner| is_named_after(stack, owner))?;
        (is_named_after(name, stack) && spec.task.mount_of(name).is_some()).then(|| {
            format!(
                "volume `{name}` belongs to stack `{owner}`, whose deployers can read and write it: \
                 give the volume or the stack another name"
            )
        })
    });
    found.collect()
}
