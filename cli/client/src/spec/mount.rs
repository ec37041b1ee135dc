//! The flag `--mount` of containers and services.

use super::parse::{self, invalid, is_true};
use crate::error::{CliError, Result};
use shoal_wire::docker::mount::{BindOptions, Mount, MountType, VolumeOptions};

const FLAG: &str = "--mount";

/// Parses a mount such as `type=volume,source=data,target=/data,readonly`.
pub(crate) fn mount(text: &str) -> Result<Mount> {
    let mut mount = Mount { kind: Some(MountType::Volume), ..Mount::default() };
    for field in parse::fields(text) {
        let (key, value) = field.split_once('=').unwrap_or((&field, ""));
        match key.to_ascii_lowercase().as_str() {
            "type" => {
                mount.kind =
                    Some(parse::value(FLAG, &value.to_lowercase(), "bind, volume, tmpfs or image")?)
            }
            "source" | "src" => mount.source = source(value)?,
            "target" | "dst" | "destination" => mount.target = value.to_owned(),
            "readonly" | "ro" => mount.read_only = is_true(FLAG, value)?,
            "consistency" => mount.consistency = value.to_lowercase(),
            "image-subpath" => mount.image_options.subpath = value.to_owned(),
            "tmpfs-size" => mount.tmpfs_options.size_bytes = parse::bytes(FLAG, value)?,
            "tmpfs-mode" => {
                let mode = u32::from_str_radix(value, 8)
                    .map_err(|_| invalid(FLAG, value, "the mode must be octal"))?;
                mount.tmpfs_options.mode = mode;
            }
            key if key.starts_with("bind-") => bind_option(&mut mount.bind_options, key, value)?,
            key => volume_option(&mut mount.volume_options, key, value)?,
        }
    }
    if mount.target.is_empty() {
        return Err(invalid(FLAG, text, "target is required"));
    }
    Ok(mount)
}

/// Makes a mount source absolute if it starts with `.`. As in Docker, no other relative source is
/// treated as a path.
pub(crate) fn source(text: &str) -> Result<String> {
    if !text.starts_with('.') {
        return Ok(text.to_owned());
    }
    let path =
        std::path::absolute(text).map_err(CliError::file("resolve the path", text.as_ref()))?;
    Ok(path.display().to_string())
}

fn bind_option(bind: &mut BindOptions, key: &str, value: &str) -> Result<()> {
    match (key, value) {
        ("bind-propagation", _) => {
            bind.propagation = Some(parse::value(FLAG, value, "[r]private, [r]shared or [r]slave")?)
        }
        ("bind-create-src", _) => bind.create_mountpoint = is_true(FLAG, value)?,
        ("bind-nonrecursive", _) => bind.non_recursive = is_true(FLAG, value)?,
        ("bind-recursive", "enabled") => {}
        ("bind-recursive", "disabled") => bind.non_recursive = true,
        ("bind-recursive", "writable") => bind.read_only_non_recursive = true,
        ("bind-recursive", "readonly") => bind.read_only_force_recursive = true,
        ("bind-recursive", _) => {
            return Err(invalid(FLAG, value, "expected enabled, disabled, writable or readonly"));
        }
        _ => return Err(invalid(FLAG, key, "unknown field")),
    }
    Ok(())
}

fn volume_option(volume: &mut VolumeOptions, key: &str, value: &str) -> Result<()> {
    let pair = || parse::pairs(&[value.to_owned()]);
    match key {
        "volume-nocopy" => volume.no_copy = is_true(FLAG, value)?,
        "volume-subpath" => volume.subpath = value.to_owned(),
        "volume-label" => volume.labels.extend(pair()),
        "volume-driver" => volume.driver_config.name = value.to_owned(),
        "volume-opt" => volume.driver_config.options.extend(pair()),
        _ => return Err(invalid(FLAG, key, "unknown field")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_need_a_target() {
        assert!(mount("type=volume,source=data").is_err());
        let parsed = mount("type=tmpfs,target=/t,tmpfs-size=1m").unwrap();
        assert_eq!(parsed.tmpfs_options.size_bytes, 1 << 20);
    }
}
