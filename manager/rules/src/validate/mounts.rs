//! Mounts.

use super::{Invalid, ensure, labels, list_bound, names, no_nul};
use shoal_model::ContainerSpec;
use shoal_model::spec::MountKind;
use shoal_model::volume::sharing;
use std::collections::BTreeSet;
use std::path::{Component, Path};

const PROPAGATIONS: [&str; 7] = ["", "private", "rprivate", "shared", "rshared", "slave", "rslave"];

/// The highest valid file mode: all permission bits set.
const MODE_MAX: u32 = 0o7777;

const FIELD: &str = "TaskTemplate.ContainerSpec.Mounts";

/// Checks the mounts. In error messages, image mounts are numbered after the other mounts, as the
/// API shows them.
pub(super) fn mounts(spec: &ContainerSpec) -> Result<(), Invalid> {
    list_bound(FIELD, &spec.mounts)?;
    list_bound(FIELD, &spec.image_mounts)?;
    let mut targets = BTreeSet::new();
    for (index, mount) in spec.mounts.iter().enumerate() {
        let field = format!("{FIELD}[{index}]");
        target(&field, &mount.target, &mut targets)?;
        kind(&field, &mount.kind)?;
    }
    for (index, mount) in spec.image_mounts.iter().enumerate() {
        let field = format!("{FIELD}[{}]", spec.mounts.len() + index);
        target(&field, &mount.target, &mut targets)?;
        names::image_reference(&mount.image)
            .map_err(|wrong| Invalid::new(format!("{field}.Source"), wrong.problem))?;
        let mut parts = Path::new(&mount.subpath).components();
        let is_inside = parts.all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        ensure(is_inside, &format!("{field}.ImageOptions.Subpath"), || {
            format!("`{}`: use a relative path without `..`", mount.subpath.escape_debug())
        })?;
    }
    Ok(())
}

fn target(field: &str, target: &str, taken: &mut BTreeSet<String>) -> Result<(), Invalid> {
    let field = format!("{field}.Target");
    absolute(&field, target)?;
    let path = normal(target);
    ensure(path != "/", &field, || "`/` is the container's root: mount below it".to_owned())?;
    ensure(taken.insert(path), &field, || {
        format!("`{target}` is mounted twice: give each mount its own target")
    })
}

fn kind(field: &str, kind: &MountKind) -> Result<(), Invalid> {
    match kind {
        MountKind::Bind { source, propagation } => {
            absolute(&format!("{field}.Source"), source)?;
            let known = PROPAGATIONS.contains(&propagation.as_str());
            ensure(known, &format!("{field}.BindOptions.Propagation"), || {
                let shown = propagation.escape_debug();
                format!("`{shown}` is unknown: use {}", PROPAGATIONS[1..].join(", "))
            })
        }
        MountKind::Volume { name, driver, labels: set, .. } => {
            if !name.is_empty() {
                names::volume_name(&format!("{field}.Source"), name)?;
            }
            if !driver.is_empty() {
                names::volume_name(&format!("{field}.VolumeOptions.DriverConfig.Name"), driver)?;
            }
            let label = sharing::LABEL;
            let values = sharing::LABEL_VALUES;
            let is_known = set.get(label).is_none_or(|value| values.contains(&value.as_str()));
            ensure(is_known, &format!("{field}.VolumeOptions.Labels"), || {
                format!("`{label}` must be one of {}", values.join(", "))
            })?;
            labels(&format!("{field}.VolumeOptions.Labels"), set)
        }
        MountKind::Tmpfs { size_bytes, mode } => {
            ensure(*size_bytes >= 0, &format!("{field}.TmpfsOptions.SizeBytes"), || {
                format!("{size_bytes}: use a positive number, or 0 for no limit")
            })?;
            ensure(*mode <= MODE_MAX, &format!("{field}.TmpfsOptions.Mode"), || {
                format!("{mode:o}: permission bits must not exceed {MODE_MAX:o} (octal)")
            })
        }
    }
}

fn absolute(field: &str, path: &str) -> Result<(), Invalid> {
    no_nul(field, path)?;
    ensure(path.starts_with('/'), field, || {
        format!("`{}` is not an absolute path: it must start with `/`", path.escape_debug())
    })
}

/// Normalizes a mount target as the engine does.
fn normal(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}
