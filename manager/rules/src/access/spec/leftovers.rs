//! Helpers for checking an admin's deployment, so that nothing that a deployer left in the stack
//! gains the admin's rights.

use super::check::{Check, Occasion};
use super::lock::unlocked;
use shoal_model::access::{Access, Role};
use shoal_model::stack::{Item, StackVersion};
use shoal_model::{IdentityId, ServiceSpec};
use shoal_store::State;
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// Whether only admins can change the stack.
pub(crate) fn is_locked(state: &State, stack: &str) -> bool {
    unlocked(state, stack).is_err()
}

/// Whether the stack has a deployer, or keeps a version that a deployer created.
pub(crate) fn has_deployers(state: &State, stack: &str) -> bool {
    let mut versions = state.stack_by_name(stack).into_iter().flat_map(|it| it.versions());
    versions.any(|version| deployer_of(version).is_some())
        || state.identities().any(|it| it.access().role_in(Some(stack)) == Some(Role::Deployer))
}

/// Returns the reasons why the deployer could not deploy `items` directly, ignoring the services'
/// images.
pub(crate) fn beyond_deployer(
    state: &State,
    stack: &str,
    deployer: Option<IdentityId>,
    items: &[&Item],
) -> Option<String> {
    let access = rights(state, deployer);
    if access.is_admin() {
        return None;
    }
    let mut check = Check::new(state, &access, stack);
    check.takes_any_image = true;
    check.items(items.iter().copied());
    (!check.refusals.is_empty()).then(|| check.refusals.join("\n"))
}

/// Returns the services among `items` that would lock the stack, each with the first reason why.
pub(crate) fn privileged<'a>(
    state: &State,
    stack: &str,
    items: &[&'a Item],
) -> Vec<(&'a ServiceSpec, String)> {
    let mut check = Check::on(Occasion::Stored, state, stack);
    check.items(items.iter().copied().filter(|item| item.service().is_none()));
    let mut found = Vec::new();
    for service in items.iter().copied().filter_map(Item::service) {
        check.refusals.clear();
        check.service(&service.spec);
        found.extend(check.refusals.first().map(|why| (&service.spec, why.clone())));
    }
    found
}

/// Whether a stored spec locks the stack.
pub(crate) fn is_privileged(state: &State, stack: &str, spec: &ServiceSpec) -> bool {
    let mut check = Check::on(Occasion::Stored, state, stack);
    check.service(spec);
    !check.refusals.is_empty()
}

/// Drops source hashes that can't be trusted. A source hash is a deployer's claim that an image was
/// built from certain sources. It is trusted only while that deployer could deploy any image
/// anyway. Without it, an admin's client rebuilds the image.
pub fn drop_void_stamps(state: &State, stack: &str, versions: &mut [StackVersion]) {
    let is_closed = LazyCell::new(|| is_locked(state, stack));
    let is_void =
        |id| rights(state, Some(id)).role_in(Some(stack)) < Some(Role::Deployer) || *is_closed;
    let mut seen = BTreeSet::new();
    let mut void = BTreeSet::new();
    for version in versions {
        // Evaluate each source hash only in the first version that has it. Later versions just
        // repeat the hashes of the images that they keep.
        for stamp in &version.release.stamps {
            if seen.insert(stamp.clone()) && deployer_of(version).is_some_and(is_void) {
                void.insert(stamp.clone());
            }
        }
        version.release.stamps.retain(|stamp| !void.contains(stamp));
    }
}

fn deployer_of(version: &StackVersion) -> Option<IdentityId> {
    version.author.as_ref()?.deployer
}

/// Returns the rights of an identity. A deleted identity has none.
fn rights(state: &State, id: Option<IdentityId>) -> Access {
    id.and_then(|id| state.identity(id)).map_or_else(Access::stranger, |it| it.access())
}
