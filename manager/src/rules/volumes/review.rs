//! The warnings about volumes that every client gets with a new spec, in a plan and in earnest. Pure.

use super::{nested, protection, writers};
use crate::store::State;
use shoal_model::ServiceSpec;

/// What the user should know before a service gets `spec`. `is_rollback`: that is an earlier spec of the service.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec, is_rollback: bool) -> Vec<String> {
    let mut warnings = Vec::from_iter(nested::update_warning(state, spec));
    if spec.task.named_volumes().next().is_some() {
        warnings.extend(writers::warnings(state, spec));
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
