//! The warnings about volumes that every client gets for a new spec, both in a plan and in a real
//! change. Does no I/O.

use super::{mount_changes, nested, protection, writers};
use shoal_model::{RecordedStack, ServiceSpec, is_named_after};
use shoal_store::State;

/// Returns the warnings to show before a service is updated to `spec`. `is_rollback` is true if
/// `spec` is an earlier spec of the service.
pub fn warnings(state: &State, spec: &ServiceSpec, is_rollback: bool) -> Vec<String> {
    warnings_in_file(state, spec, is_rollback, &[])
}

/// Like [`warnings`], for a service in a stack file. `in_file` contains the names of all services
/// in that file.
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
    // Remove duplicate warnings: several nodes may have a volume with the same name, and a spec may
    // mount one volume twice.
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
