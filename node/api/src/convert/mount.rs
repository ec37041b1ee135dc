//! Mounts in the long form, for containers and services, in both directions.

use crate::body::BodyPath;
use crate::error::{ApiError, ApiResult};
use shoal_engine::{ContainerMount, MountOptions, MountSource, Submounts};
use shoal_model::spec::mount::ImageMount;
use shoal_model::spec::{Mount, MountKind};
use shoal_wire::docker::mount::{self as wire, MountType};
use shoal_wire::docker::value::Driver;
use shoal_wire::go::is_default;

/// Reads a container's `Mounts`. The engine checks paths and names.
pub(crate) fn of_container(
    mounts: Vec<wire::Mount>,
    at: &BodyPath,
) -> ApiResult<Vec<ContainerMount>> {
    at.each("Mounts", mounts, read)
}

/// Reads the `Mounts` of a service's container.
pub(super) fn of_service(
    given: Vec<wire::Mount>,
    at: &BodyPath,
) -> ApiResult<(Vec<Mount>, Vec<ImageMount>)> {
    let mut mounts = Vec::new();
    let mut images = Vec::new();
    at.each("Mounts", given, |mount, at| {
        let ContainerMount { kind, target, read_only, options } = read(mount, at)?;
        match kind {
            MountSource::Common(kind) => {
                mounts.push(service_mount(at, Mount { kind, target, read_only, options })?);
            }
            MountSource::Image(image) => {
                images.push(ImageMount { image, target, read_only, subpath: options.subpath });
            }
        }
        Ok(())
    })?;
    Ok((mounts, images))
}

fn service_mount(at: &BodyPath, mount: Mount) -> ApiResult<Mount> {
    let Mount { kind, target, read_only, options } = mount;
    let relative =
        |name, path: &str| Err(at.error(name, format!("`{path}` is not an absolute path")));
    match &kind {
        _ if !target.starts_with('/') => return relative("Target", &target),
        MountKind::Bind { source, .. } if !source.starts_with('/') => {
            return relative("Source", source);
        }
        _ => {}
    }
    // The `consistency` hint has no effect on Linux. It is cleared, so that a change of it does not
    // replace the tasks.
    Ok(Mount {
        kind,
        target,
        read_only,
        options: MountOptions { consistency: String::new(), ..options },
    })
}

/// Reads one element of `Mounts`.
pub(super) fn read(mount: wire::Mount, at: &BodyPath) -> ApiResult<ContainerMount> {
    let own = mount.kind.ok_or_else(|| at.error("Type", wire::unknown_type("")))?;
    for (kind, field, is_empty) in [
        (MountType::Bind, "BindOptions", is_default(&mount.bind_options)),
        (MountType::Volume, "VolumeOptions", is_default(&mount.volume_options)),
        (MountType::Tmpfs, "TmpfsOptions", is_default(&mount.tmpfs_options)),
        (MountType::Image, "ImageOptions", is_default(&mount.image_options)),
    ] {
        if kind != own && !is_empty {
            return Err(
                at.error(field, format!("{field} must not be specified on mount type \"{own}\""))
            );
        }
    }
    at.disregard("ClusterOptions", mount.cluster_options.is_set(), "there are no cluster volumes");
    let source = mount.source;
    let mut options = MountOptions { consistency: mount.consistency, ..MountOptions::default() };
    let kind = match own {
        MountType::Bind => MountSource::Common(bind(source, &mount.bind_options, &mut options)?),
        MountType::Volume => {
            let wire::VolumeOptions { no_copy, labels, subpath, driver_config } =
                mount.volume_options;
            options.subpath = subpath;
            let Driver { name: driver, options } = driver_config;
            MountSource::Common(MountKind::Volume {
                name: source,
                driver,
                options,
                labels,
                no_copy,
            })
        }
        MountType::Image => {
            options.subpath = mount.image_options.subpath;
            MountSource::Image(source)
        }
        MountType::Tmpfs if !source.is_empty() => {
            return Err(at.error("Source", "field Source must not be specified for a tmpfs mount"));
        }
        MountType::Tmpfs => {
            let wire::TmpfsOptions { size_bytes, mode, options: flags } = mount.tmpfs_options;
            options.tmpfs_flags = flags.iter().map(|pair| pair.join("=")).collect();
            MountSource::Common(MountKind::Tmpfs { size_bytes, mode })
        }
    };
    Ok(ContainerMount { kind, target: mount.target, read_only: mount.read_only, options })
}

fn bind(
    source: String,
    given: &wire::BindOptions,
    options: &mut MountOptions,
) -> ApiResult<MountKind> {
    options.create_source = given.create_mountpoint;
    let writable = given.read_only_non_recursive;
    let forced = given.read_only_force_recursive;
    options.submounts = match (given.non_recursive, writable, forced) {
        (_, true, true) => {
            return Err(ApiError::bad_request(
                "ReadOnlyNonRecursive conflicts with ReadOnlyForceRecursive",
            ));
        }
        (true, ..) => Submounts::Excluded,
        (_, true, _) => Submounts::Writable,
        (.., true) => Submounts::ReadOnly,
        _ => Submounts::Included,
    };
    let propagation = given.propagation.map(|it| it.to_string()).unwrap_or_default();
    Ok(MountKind::Bind { source, propagation })
}

/// Writes one element of `Mounts`.
pub(crate) fn write(mount: &ContainerMount) -> wire::Mount {
    let ContainerMount { kind, target, read_only, options } = mount.clone();
    let MountOptions { subpath, submounts, create_source, tmpfs_flags, consistency } = options;
    let mut out = wire::Mount { target, read_only, consistency, ..wire::Mount::default() };
    let (kind, source) = match kind {
        MountSource::Common(MountKind::Bind { source, propagation }) => {
            out.bind_options = wire::BindOptions {
                propagation: propagation.parse().ok(),
                create_mountpoint: create_source,
                non_recursive: submounts == Submounts::Excluded,
                read_only_non_recursive: submounts == Submounts::Writable,
                read_only_force_recursive: submounts == Submounts::ReadOnly,
            };
            (MountType::Bind, source)
        }
        MountSource::Common(MountKind::Volume { name, driver, options, labels, no_copy }) => {
            let driver_config = Driver { name: driver, options };
            out.volume_options = wire::VolumeOptions { no_copy, labels, subpath, driver_config };
            (MountType::Volume, name)
        }
        MountSource::Common(MountKind::Tmpfs { size_bytes, mode }) => {
            let options =
                tmpfs_flags.iter().map(|flag| flag.splitn(2, '=').map(str::to_owned).collect());
            out.tmpfs_options = wire::TmpfsOptions { size_bytes, mode, options: options.collect() };
            (MountType::Tmpfs, String::new())
        }
        MountSource::Image(name) => {
            out.image_options.subpath = subpath;
            (MountType::Image, name)
        }
    };
    wire::Mount { kind: Some(kind), source, ..out }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::tests::read as read_body;
    use serde_json::json;

    #[test]
    fn a_service_shows_the_mount_of_an_image_as_it_was_given() {
        let given = json!({
            "Type": "image",
            "Source": "site:1",
            "Target": "/site",
            "ReadOnly": true,
            "ImageOptions": { "Subpath": "www" },
        });
        let (mounts, mut images) =
            read_body(&given, |mount, at| of_service(vec![mount], at)).unwrap();
        assert!(mounts.is_empty());
        assert_eq!(json!(write(&images.remove(0).into())), given);
    }
}
