//! Decides whether each relative bind mount of a stack is an uploaded bind mount or a data
//! directory, and checks that switching between the two does not start a service without its data.
//! See docs/reference/bind-mounts.md.

use super::steps::Steps;
use crate::Failure;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::stack::Stack;
use shoal_model::storage::uploaded_mount::{PATH_LABEL, VOLUME_KEY_PREFIX, repository_of};
use shoal_model::{ContainerSpec, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

/// See [`shoal_model::stack::StackBasis::path_sources`].
pub fn sources(state: &State, stack: &str) -> Vec<String> {
    let versions = state.stack_by_name(stack).into_iter().flat_map(Stack::versions).rev();
    let parts = versions.flat_map(|version| state.parts_of(version.deployment_id));
    let declared = parts.filter_map(|part| Some(&part.item.service()?.spec));
    let running = state.services_of_stack(stack).into_iter().map(|service| &service.spec);
    let mut all = Vec::<&str>::new();
    for spec in declared.chain(running) {
        let container = &spec.task.container;
        all.extend(container.mounts.iter().filter_map(|mount| Some(data_directory(mount)?.0)));
        let images = container.image_mounts.iter().map(|mount| mount.image.as_str());
        all.extend(images.filter(|image| repository_of(image).is_some()));
    }
    // Check the volumes too: a volume outlives its stack, and an adopted one exists before the
    // stack's first version.
    let start = format!("{stack}_{VOLUME_KEY_PREFIX}");
    let own = state.volumes().filter(|volume| volume.stack().is_none_or(|owner| owner == stack));
    all.extend(own.map(|volume| volume.name.as_str()).filter(|name| name.starts_with(&start)));
    // Also include uploaded bind mounts that tasks have modified, because they outlive their stack
    // too.
    let copies = state.project_copies().filter(|copy| copy.stack.as_deref() == Some(stack));
    all.extend(copies.filter(|copy| copy.written.is_some()).map(|copy| copy.image.as_str()));
    let mut seen = BTreeSet::new();
    all.retain(|source| seen.insert(repository_of(source).unwrap_or(source).to_owned()));
    all.into_iter().map(str::to_owned).collect()
}

/// The warnings about the mounts that `spec` replaces with files of the project.
///
/// # Errors
/// The service would start without data that it has now, and the file does not ask for that.
pub(crate) fn check(
    state: &State,
    spec: &ServiceSpec,
    steps: &Steps<'_>,
) -> Result<Vec<String>, Failure> {
    let service = &spec.name;
    let Some(stored) = state.service_by_name(service) else { return Ok(Vec::new()) };
    let new = &spec.task.container;
    let mut warnings = Vec::new();
    for old in &stored.spec.task.container.mounts {
        let target = &old.target;
        if let MountKind::Bind { source, .. } = &old.kind
            && !old.read_only
            && has_files_at(new, target)
        {
            warnings.push(format!(
                "service `{service}` now gets `{target}` from the project. What it has written \
                 there stays in `{source}` on its nodes"
            ));
        }
        if let Some((volume, path)) = data_directory(old)
            && has_files_at(new, target)
        {
            if steps.is_rollback {
                return Err(Failure::precondition(format!(
                    "in that version `{path}` was not a volume, so service `{service}` would run \
                     without the data in `{volume}`: deploy that version's files instead"
                )));
            }
            warnings.push(format!(
                "service `{service}` no longer gets the data of `{path}`, which is kept in volume \
                 `{volume}`"
            ));
        }
    }
    Ok(warnings)
}

/// The name of the volume and the path of its directory, if the mount is a data directory.
fn data_directory(mount: &Mount) -> Option<(&str, &str)> {
    let MountKind::Volume { name, labels, .. } = &mount.kind else { return None };
    Some((name.as_str(), labels.get(PATH_LABEL)?.as_str()))
}

/// Whether the spec has an uploaded bind mount or a data directory.
pub(super) fn has_any(spec: &ContainerSpec) -> bool {
    spec.mounts.iter().any(|mount| data_directory(mount).is_some())
        || spec.image_mounts.iter().any(|mount| repository_of(&mount.image).is_some())
}

fn has_files_at(spec: &ContainerSpec, target: &str) -> bool {
    let mut mounts = spec.image_mounts.iter();
    mounts.any(|mount| mount.target == target && repository_of(&mount.image).is_some())
}
