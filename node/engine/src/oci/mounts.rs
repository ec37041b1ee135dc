//! Converts a container's mounts to their OCI form.

use crate::config::mount::Submounts;
use crate::config::security::Security;
use crate::config::{HostConfig, IpcSharing};
use crate::info::{MountPoint, MountPointKind};
use oci_spec::runtime::Mount;
use shoal_runtime::{IdMap, spec as base};
use std::path::{Path, PathBuf};

pub(crate) const SHARED_MEMORY: &str = "/dev/shm";

/// Returns the system mounts: `/proc`, `/sys`, `/dev`, and the mounts below them.
pub(crate) fn system(
    host: &HostConfig,
    security: &Security<'_>,
    memory: Option<&Path>,
) -> Vec<Mount> {
    let mut mounts = base::mounts(host.shm_bytes());
    if memory.is_some() || host.ipc_sharing == Some(IpcSharing::NoMemory) {
        mounts.retain(|mount| mount.destination() != Path::new(SHARED_MEMORY));
        mounts
            .extend(memory.map(|source| bind(source, SHARED_MEMORY, &["rbind", "rprivate", "rw"])));
    }
    for mount in &mut mounts {
        let writable = match mount.typ().as_deref() {
            Some("sysfs") => host.privileged,
            Some("cgroup") => security.writable_cgroups.unwrap_or(host.privileged),
            _ => false,
        };
        mount.options_mut().get_or_insert_default().retain(|word| !writable || word != "ro");
    }
    mounts
}

/// Adds the files in `/etc`, the device mounts, and the user's mounts. A user's mount replaces any
/// other mount on the same target.
pub(crate) fn add_own(
    mounts: &mut Vec<Mount>,
    host: &HostConfig,
    etc_files: &[(PathBuf, &str)],
    of_devices: &[Mount],
    points: &[MountPoint],
) {
    let is_free =
        |mount: &Mount| points.iter().all(|point| mount.destination() != Path::new(&point.target));
    mounts.retain(is_free);
    let first_own = mounts.len();
    let idmap = host.id_map.as_ref().map(|_| "idmap");
    let mut options = vec!["rbind", "rprivate", if host.read_only_rootfs { "ro" } else { "rw" }];
    options.extend(idmap);
    let files = etc_files.iter().map(|(source, target)| bind(source, target, &options));
    mounts.extend(files.chain(of_devices.iter().cloned()).filter(is_free));
    mounts.extend(points.iter().map(|point| user_mount(point, idmap, host.owns_binds)));
    // Sort by path depth, because a mount on a directory would hide earlier mounts below it.
    mounts[first_own..].sort_by_key(|mount| mount.destination().components().count());
    if let Some(map) = &host.id_map {
        for word in mounts.iter_mut().flat_map(|mount| mount.options_mut().iter_mut().flatten()) {
            if let Some(shifted) = shifted_owner(word, map) {
                *word = shifted;
            }
        }
    }
}

/// Translates a `uid=` or `gid=` mount option to the host's id. The runtime mounts from outside the
/// user namespace, so an option such as `gid=5` must name the host's id.
fn shifted_owner(option: &str, map: &IdMap) -> Option<String> {
    let (key, id) = option.split_once('=')?;
    let ranges = match key {
        "uid" => &map.users,
        "gid" => &map.groups,
        _ => return None,
    };
    Some(format!("{key}={}", ranges.to_host(id.parse().ok()?)?))
}

fn bind(source: &Path, target: &str, options: &[&str]) -> Mount {
    base::mount(target, "bind", &source.to_string_lossy(), options)
}

fn user_mount(point: &MountPoint, idmap: Option<&str>, owns_binds: bool) -> Mount {
    if point.kind == MountPointKind::Tmpfs {
        let mut options = vec!["nosuid", "nodev", "noexec"];
        options.extend(point.mode.split(',').filter(|word| !word.is_empty()));
        return base::mount(&point.target, "tmpfs", "tmpfs", &options);
    }
    let subpath = format!("{}{}", base::SUBPATH_OPTION, point.subpath);
    let mut options = vec![
        if point.submounts == Submounts::Excluded { "bind" } else { "rbind" },
        if point.propagation.is_empty() { "rprivate" } else { &point.propagation },
        if point.writable { "rw" } else { "ro" },
    ];
    options.extend((!point.subpath.is_empty()).then_some(subpath.as_str()));
    options.extend(
        (point.submounts == Submounts::Writable).then_some(base::WRITABLE_SUBMOUNTS_OPTION),
    );
    // Only the engine's own directories are idmapped. Otherwise the container's root user would own
    // files on the host.
    options.extend(
        idmap.filter(|_| owns_binds || (point.kind == MountPointKind::Volume && !point.has_device)),
    );
    bind(Path::new(&point.source), &point.target, &options)
}
