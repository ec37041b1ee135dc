//! Mounts in the long form, for containers and services, in both directions.

use crate::error::{ApiError, ApiResult};
use crate::fields::Fields;
use serde_json::{Value, json};
use shoal_engine::{ContainerMount, MountOptions, MountSource, Submounts};
use shoal_model::mount::ImageMount;
use shoal_model::spec::{Mount, MountKind};

/// Each type of mount, and the field with its options.
const TYPES: [(&str, &str); 4] = [
    ("bind", "BindOptions"),
    ("volume", "VolumeOptions"),
    ("tmpfs", "TmpfsOptions"),
    ("image", "ImageOptions"),
];

/// Reads a container's `Mounts`. The engine checks paths and names.
pub(crate) fn of_container(fields: &mut Fields) -> ApiResult<Vec<ContainerMount>> {
    let read = |mut fields: Fields| {
        let mount = read(&mut fields)?;
        fields.done().map(|()| mount)
    };
    fields.objects("Mounts")?.into_iter().map(read).collect()
}

/// Reads a service's `Mounts`.
pub(crate) fn of_service(fields: &mut Fields) -> ApiResult<(Vec<Mount>, Vec<ImageMount>)> {
    let (mut mounts, mut images) = (Vec::new(), Vec::new());
    for mut fields in fields.objects("Mounts")? {
        let ContainerMount { kind, target, read_only, options } = read(&mut fields)?;
        match kind {
            MountSource::Common(kind) => {
                mounts.push(service_mount(&fields, Mount { kind, target, read_only, options })?);
            }
            MountSource::Image(image) => {
                images.push(ImageMount { image, target, read_only, subpath: options.subpath });
            }
        }
        fields.done()?;
    }
    Ok((mounts, images))
}

fn service_mount(fields: &Fields, mount: Mount) -> ApiResult<Mount> {
    let Mount { kind, target, read_only, options } = mount;
    let relative =
        |name, path: &str| Err(fields.error(name, format!("`{path}` is not an absolute path")));
    match &kind {
        _ if !target.starts_with('/') => return relative("Target", &target),
        MountKind::Bind { source, .. } if !source.starts_with('/') => {
            return relative("Source", source);
        }
        MountKind::Volume { driver, .. } if !matches!(driver.as_str(), "" | "local") => {
            let reason = format!("`{driver}`: only `local` is supported");
            return Err(fields.error("VolumeOptions.DriverConfig.Name", reason));
        }
        _ => {}
    }
    // The hint has no effect on Linux, and must not keep a service from a cluster with older nodes.
    Ok(Mount {
        kind,
        target,
        read_only,
        options: MountOptions { consistency: String::new(), ..options },
    })
}

fn read(fields: &mut Fields) -> ApiResult<ContainerMount> {
    let word = fields.string("Type")?.to_ascii_lowercase();
    let Some((_, own)) = TYPES.iter().find(|(name, _)| *name == word) else {
        return Err(fields.error(
            "Type",
            format!("mount type unknown: `{word}`; use bind, volume, tmpfs or image"),
        ));
    };
    for (_, other) in TYPES.iter().filter(|(_, field)| field != own) {
        fields
            .object_or_empty(other)?
            .refuse_rest(&format!("{other} must not be specified on mount type {word:?}"))?;
    }
    let (source, mut given) = (fields.string("Source")?, fields.object_or_empty(own)?);
    let mut options =
        MountOptions { consistency: fields.string("Consistency")?, ..MountOptions::default() };
    if matches!(word.as_str(), "volume" | "image") {
        options.subpath = given.string("Subpath")?;
    }
    let kind = match word.as_str() {
        "bind" => MountSource::Common(bind(source, &mut given, &mut options)?),
        "volume" => MountSource::Common(volume(source, &mut given)?),
        "image" => MountSource::Image(source),
        _ if !source.is_empty() => {
            return Err(
                fields.error("Source", "field Source must not be specified for a tmpfs mount")
            );
        }
        _ => {
            options.tmpfs_flags =
                given.string_lists("Options")?.iter().map(|pair| pair.join("=")).collect();
            MountSource::Common(MountKind::Tmpfs {
                size_bytes: given.int("SizeBytes")?,
                mode: given.int("Mode")?,
            })
        }
    };
    given.done()?;
    Ok(ContainerMount {
        kind,
        target: fields.string("Target")?,
        read_only: fields.bool("ReadOnly")?,
        options,
    })
}

fn bind(source: String, given: &mut Fields, options: &mut MountOptions) -> ApiResult<MountKind> {
    let words =
        ["private", "rprivate", "shared", "rshared", "slave", "rslave"].map(|word| (word, word));
    let propagation = given.word("Propagation", &words)?.unwrap_or_default().to_owned();
    options.create_source = given.bool("CreateMountpoint")?;
    let (writable, forced) =
        (given.bool("ReadOnlyNonRecursive")?, given.bool("ReadOnlyForceRecursive")?);
    options.submounts = match (given.bool("NonRecursive")?, writable, forced) {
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
    Ok(MountKind::Bind { source, propagation })
}

fn volume(name: String, given: &mut Fields) -> ApiResult<MountKind> {
    let mut config = given.object_or_empty("DriverConfig")?;
    let (driver, options) = (config.string("Name")?, config.labels("Options")?);
    config.done()?;
    Ok(MountKind::Volume {
        name,
        driver,
        options,
        labels: given.labels("Labels")?,
        no_copy: given.bool("NoCopy")?,
    })
}

/// Writes one element of `Mounts`.
pub(crate) fn write(mount: &ContainerMount) -> Value {
    let [bind, volume, tmpfs, image] = TYPES;
    let more = &mount.options;
    let ((word, field), source, options) = match &mount.kind {
        MountSource::Common(MountKind::Bind { source, propagation }) => {
            let options = json!({
                "Propagation": propagation,
                "CreateMountpoint": more.create_source,
                "NonRecursive": more.submounts == Submounts::Excluded,
                "ReadOnlyNonRecursive": more.submounts == Submounts::Writable,
                "ReadOnlyForceRecursive": more.submounts == Submounts::ReadOnly,
            });
            (bind, source.as_str(), options)
        }
        MountSource::Common(MountKind::Volume { name, driver, options, labels, no_copy }) => {
            let options = json!({
                "NoCopy": no_copy,
                "Labels": labels,
                "Subpath": more.subpath,
                "DriverConfig": without_empty(json!({ "Name": driver, "Options": options })),
            });
            (volume, name.as_str(), options)
        }
        MountSource::Common(MountKind::Tmpfs { size_bytes, mode }) => {
            let flags: Vec<_> =
                more.tmpfs_flags.iter().map(|it| Vec::from_iter(it.splitn(2, '='))).collect();
            (tmpfs, "", json!({ "SizeBytes": size_bytes, "Mode": mode, "Options": flags }))
        }
        MountSource::Image(name) => (image, name.as_str(), json!({ "Subpath": more.subpath })),
    };
    without_empty(json!({
        "Type": word,
        "Source": source,
        "Target": mount.target,
        "ReadOnly": mount.read_only,
        "Consistency": more.consistency,
        field: without_empty(options),
    }))
}

/// Leaves out the fields that Go's `omitempty` would.
pub(super) fn without_empty(mut object: Value) -> Value {
    let empty = [Value::Null, json!(false), json!(0), json!(""), json!([]), json!({})];
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !empty.contains(value));
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_shows_the_mount_of_an_image_as_it_was_given() {
        let given = json!({
            "Type": "image",
            "Source": "site:1",
            "Target": "/site",
            "ReadOnly": true,
            "ImageOptions": { "Subpath": "www" },
        });
        let mut fields = Fields::of(json!({ "Mounts": [given] })).unwrap();
        let (mounts, mut images) = of_service(&mut fields).unwrap();
        assert!(mounts.is_empty());
        assert_eq!(write(&images.remove(0).into()), given);
    }
}
